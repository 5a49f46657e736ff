//! How many files and connections this process may have open at once.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::error::CliError;

/// The soft and hard limits.
pub(crate) fn limits() -> (u64, u64) {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    (current.unwrap_or(u64::MAX), maximum.unwrap_or(u64::MAX))
}

/// Raises the limit as far as this process may, if it is lower than `wanted`.
///
/// # Errors
/// If even the highest limit that may be set is lower than `wanted`.
pub fn allow(wanted: u64) -> Result<(), CliError> {
    let (now, highest) = limits();
    if now >= wanted {
        return Ok(());
    }
    if highest < wanted {
        let why = format!("these connections need {wanted} open files, but the limit for this process is {highest}");
        return Err(CliError::failed(why).hint("raise the limit with `ulimit -Hn` as an administrator"));
    }

    // macOS has no hard limit by default, and yet refuses a soft one above a limit of its kernel.
    let maximum = getrlimit(Resource::Nofile).maximum;
    if setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).is_err() {
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
    Ok(())
}
