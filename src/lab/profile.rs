//! The cargo profile with which this program was built.

use sensorctl_cli::print::output::print_note;

/// Whether this is the `dev` profile, which does not optimize.
pub(crate) const IS_DEBUG: bool = cfg!(debug_assertions);

/// Warns that measurements of an unoptimized build are not representative.
pub(crate) fn warn_if_unoptimized() {
    if IS_DEBUG {
        print_note(
            "warning: this build is not optimized and is several times slower; measure with `cargo run --release`",
        );
    }
}
