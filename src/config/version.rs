//! The version that gateways report. Only the program knows its commit, so that a new commit rebuilds no library.

use std::sync::OnceLock;

static OF_PROGRAM: OnceLock<&str> = OnceLock::new();

/// Sets the version of the program. The first call counts.
pub fn set(version: &'static str) {
    OF_PROGRAM.get_or_init(|| version);
}

/// The version of the program, or of the library within another program.
pub(crate) fn get() -> &'static str {
    OF_PROGRAM.get().unwrap_or(&env!("CARGO_PKG_VERSION"))
}
