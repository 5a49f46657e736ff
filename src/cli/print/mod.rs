//! How results, times and progress are printed.

pub mod escape;
pub(crate) mod fields;
pub(crate) mod flat;
pub(crate) mod hints;
mod layout;
pub(crate) mod order;
pub mod output;
pub(crate) mod progress;
pub(crate) mod skipped;
pub(crate) mod sources;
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
    let width = wrap::width_of(&std::io::stderr());
    let mut print = |label: &str, text: &str| {
        let text = escape::lines(&hints::in_context(text));
        // A text of several lines, such as an excerpt of a file, is laid out already.
        let _ = match width {
            Some(width) if !text.contains('\n') => writeln!(err, "{}", wrap::hanging(label, &text, width)),
            _ => writeln!(err, "{label}{text}"),
        };
    };

    if !error.message.is_empty() {
        print("\x1b[1;31merror:\x1b[0m ", &error.message);
    }
    if let Some(hint) = &error.hint {
        print("  \x1b[36mhint:\x1b[0m ", hint);
    }
    ExitCode::from(error.kind as u8)
}
