//! Compares two results.

use std::path::Path;

use crate::bench::convergence::result::{FIGURES, Report, Run};
use crate::figure;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, NONE, number, text};

/// The run of the baseline with the same settings, if there is one, and the new run.
type Pair<'a> = (Option<&'a Run>, &'a Run);

fn columns<'a>() -> [Column<Pair<'a>>; 9] {
    [
        text("against the baseline", |(_, run)| run.as_run().to_string()),
        number("p50 was", |pair| baseline_text(pair, "p50")),
        number("is", |(_, run)| run.render("p50")),
        number("change", |pair| change(pair, "p50")),
        number("p99 was", |pair| baseline_text(pair, "p99")),
        number("is", |(_, run)| run.render("p99")),
        number("change", |pair| change(pair, "p99")),
        number("messages", |pair| change(pair, "messages")),
        number("bytes", |pair| change(pair, "bytes")),
    ]
}

/// Reads an earlier result.
///
/// # Errors
/// If the file does not exist, or is not the result of this benchmark.
pub(super) fn read(path: &Path) -> Result<Report, CliError> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path).map_err(|error| CliError::because(name.clone(), &error))?;
    serde_json::from_str(&text).map_err(|error| {
        CliError::because(name, &error).hint("a baseline is what `sensorctl bench convergence -o json` printed")
    })
}

/// The run of the baseline with the same settings.
pub(super) fn same<'a>(baseline: &'a Report, run: &Run) -> Option<&'a Run> {
    baseline.runs.iter().find(|old| old.as_run() == run.as_run() && old.invalid_reason().is_none())
}

/// A row for each run: the earlier figures, the new ones, and the change in percent.
pub(super) fn render(report: &Report, baseline: &Report) -> String {
    let compared = report.runs.iter().filter(|run| run.invalid_reason().is_none());
    let pairs: Vec<Pair<'_>> = compared.map(|run| (same(baseline, run), run)).collect();
    output::table(&columns(), &pairs, false)
}

fn baseline_text((old, _): &Pair<'_>, name: &str) -> String {
    old.map_or_else(|| NONE.to_owned(), |old| old.render(name))
}

fn change((old, run): &Pair<'_>, name: &str) -> String {
    let figure = |run| figure::value(FIGURES, name, run);
    let both = old.and_then(figure).zip(figure(run));
    both.map_or_else(|| NONE.to_owned(), |(before, current)| percent(before, current))
}

fn percent(before: f64, current: f64) -> String {
    if before > 0.0 { format!("{:+.0}%", (current / before - 1.0) * 100.0) } else { NONE.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_in_percent_of_the_baseline() {
        assert_eq!((percent(200.0, 150.0).as_str(), percent(100.0, 125.0).as_str()), ("-25%", "+25%"));
        assert_eq!(percent(0.0, 5.0), NONE);
    }
}
