//! How results, times and progress are printed.

pub mod escape;
pub mod fields;
pub mod flat;
pub(crate) mod hints;
pub mod order;
pub mod output;
pub mod progress;
pub mod skipped;
pub mod time;
pub mod wrap;

use crate::error::{CliError, Kind};
use std::io::Write as _;
use std::process::ExitCode;

/// Prints an error with its hint, and returns the exit code.
pub fn report(error: &CliError) -> ExitCode {
    if error.kind == Kind::BrokenPipe {
        return ExitCode::SUCCESS;
    }
    let mut err = anstream::stderr().lock();
    if !error.message.is_empty() {
        let _ = writeln!(err, "\x1b[1;31merror:\x1b[0m {}", escape::lines(&hints::in_context(&error.message)));
    }
    if let Some(hint) = &error.hint {
        let _ = writeln!(err, "  \x1b[36mhint:\x1b[0m {}", escape::lines(&hints::in_context(hint)));
    }
    ExitCode::from(error.kind as u8)
}
