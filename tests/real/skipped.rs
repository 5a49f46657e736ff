//! Says what a test leaves out on this machine.

use std::io::Write as _;

/// Prints a line that `.ci/run` and `tools/check` repeat in their summaries.
pub(crate) fn report_skipped(what: &str) {
    // The test harness would swallow `eprintln!` of a test that passes.
    std::io::stderr().write_all(format!("\nSKIPPED: {what}\n").as_bytes()).unwrap();
}
