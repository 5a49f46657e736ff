//! What all benchmarks do alike: they show progress, end on Ctrl-C, print their result, write its page and apply
//! thresholds.

use std::cell::OnceCell;
use std::path::Path;

use futures_util::future::LocalBoxFuture;
use indicatif::ProgressBar;
use serde::Serialize;

use crate::bench::progress;
use crate::report::html;
use crate::verdict::Verdict;
use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::print_note;
use sensorctl_cli::signals;

/// The run of one benchmark.
pub(super) struct Driver<'a> {
    pub cx: &'a Context,
    progress: OnceCell<ProgressBar>,
}

/// The result of a benchmark in all its forms.
pub(super) struct Outcome<'a, D, R> {
    /// For `-o json`.
    pub document: &'a D,
    /// For `-o ndjson` and `-o csv`.
    pub rows: &'a [R],
    /// For people. The argument is true for `-o wide`.
    pub table: &'a dyn Fn(bool) -> String,
    /// For people, below the table and on standard error.
    pub notes: &'a [String],
    /// The file of `--report`, and its HTML.
    pub page: Option<(&'a Path, String)>,
    /// Whether the thresholds are met, and the result is complete.
    pub verdict: Verdict,
}

impl<'a> Driver<'a> {
    pub(super) fn new(cx: &'a Context) -> Self {
        Self { cx, progress: OnceCell::new() }
    }

    /// Begins to show progress, which ends with [`Driver::finish`].
    pub(super) fn progress(&self, steps: u64, what: &'static str) -> &ProgressBar {
        self.progress.get_or_init(|| progress::bar(steps, what))
    }

    /// Ends the progress, and prints notes for people ahead of [`Driver::finish`].
    pub(super) fn print_before_table(&self, notes: &[String]) {
        self.end_progress();
        if self.cx.format.is_for_people() {
            print_note(&format!("\n{}\n", notes.join("\n")));
        }
    }

    /// Prints the result before writing the page, so that a wrong path does not lose the figures.
    pub(super) fn finish(&self, outcome: Outcome<'_, impl Serialize, impl Serialize>) -> Result<(), CliError> {
        self.end_progress();

        let document = outcome.verdict.added_to(outcome.document);
        let shown = output::print_with(self.cx.format, &document, outcome.rows, outcome.table);
        if self.cx.format.is_for_people() && !outcome.notes.is_empty() {
            print_note(&format!("\n{}", outcome.notes.join("\n")));
        }

        let saved = outcome.page.map_or(Ok(()), |(path, page)| html::save(path, &page));
        let concluded = outcome.verdict.print(self.cx.format);

        // A reader that has closed the pipe does not make a missed threshold a success.
        outcome.verdict.into_result().and(saved).and(shown).and(concluded)
    }

    fn end_progress(&self) {
        if let Some(progress) = self.progress.get() {
            progress.finish_and_clear();
        }
    }
}

/// Runs a benchmark on all cores, since its gateways may run in this process. Ctrl-C ends it.
pub(super) fn block_on(bench: LocalBoxFuture<'_, Result<(), CliError>>) -> Result<(), CliError> {
    signals::block_on(tokio::runtime::Builder::new_multi_thread(), bench)
}
