//! Which mutant is switched on. `combine.py` puts this module into a copy of the core.

use std::sync::LazyLock;

static SELECTED: LazyLock<u32> =
    LazyLock::new(|| std::env::var("SWITCH").ok().and_then(|text| text.parse().ok()).unwrap_or(0));

/// Whether the environment variable `SWITCH` selects this mutant.
#[inline]
pub(crate) fn on(mutant: u32) -> bool {
    *SELECTED == mutant
}
