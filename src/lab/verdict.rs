//! The verdict of a run: each threshold with its measured value, and whatever else fails the run. The table, the JSON,
//! the page and the exit code all come from it.
//!
//! Invariant: a figure that is invalid or was not measured meets no threshold.

use std::io::Write as _;

use serde::Serialize;

use crate::figure;
use crate::figure::Figure;
use crate::report::html::Page;
use crate::threshold::Threshold;
use sensorctl_cli::error::{CliError, Kind};
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, Format, NONE, number, print_note, text};

/// Whether a run has passed, and why not.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict {
    passed: bool,
    thresholds: Vec<Check>,
    /// The reasons why the run fails, apart from its thresholds.
    failures: Vec<String>,
    /// Replaces the error of missed thresholds.
    #[serde(skip)]
    error: Option<CliError>,
}

/// One threshold, compared with one result.
#[derive(Debug, Serialize)]
pub(crate) struct Check {
    threshold: String,
    /// The setting, if there can be several.
    #[serde(skip_serializing_if = "String::is_empty")]
    setting: String,
    figure: &'static str,
    /// The unit of `limit` and `value`.
    unit: &'static str,
    limit: f64,
    value: Option<f64>,
    passed: bool,
    /// Why it has not passed.
    reason: Option<String>,
    /// The value for people.
    #[serde(skip)]
    shown: String,
    /// False if the value is missing or invalid.
    #[serde(skip)]
    is_known: bool,
}

/// A result to which thresholds apply.
pub(crate) struct Measured<'a, T> {
    /// The setting, if there can be several.
    pub setting: String,
    /// The result; `None` if it has no figures.
    pub of: Option<&'a T>,
    /// Why the figures are invalid, if they are.
    pub invalid_reason: Option<String>,
}

impl<'a, T> Measured<'a, T> {
    pub(crate) fn valid(setting: String, of: &'a T) -> Self {
        Self { setting, of: Some(of), invalid_reason: None }
    }
}

/// A result's JSON, with the verdict at its end if there are thresholds.
#[derive(Serialize)]
pub(crate) struct WithVerdict<'a, D> {
    #[serde(flatten)]
    document: &'a D,
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<&'a Verdict>,
}

impl Default for Verdict {
    fn default() -> Self {
        Self { passed: true, thresholds: Vec::new(), failures: Vec::new(), error: None }
    }
}

impl Verdict {
    /// Compares all results with all thresholds. `setting` names a result, if there can be several.
    pub(crate) fn of<'a, T: 'a>(
        thresholds: &[Threshold],
        figures: &[Figure<T>],
        results: impl IntoIterator<Item = &'a T>,
        setting: fn(&T) -> String,
    ) -> Self {
        let results: Vec<_> = results.into_iter().map(|of| Measured::valid(setting(of), of)).collect();
        let mut verdict = Self::default();
        for threshold in thresholds {
            verdict.compare(threshold, figures, &results);
        }
        verdict
    }

    /// Adds a threshold, which all these results have to meet. Without a result, it is missed.
    pub(crate) fn compare<T>(&mut self, threshold: &Threshold, figures: &[Figure<T>], results: &[Measured<'_, T>]) {
        let nothing = [Measured { setting: String::new(), of: None, invalid_reason: None }];
        for result in if results.is_empty() { &nothing } else { results } {
            let check = Check::of(threshold, figures, result);
            self.passed &= check.passed;
            self.thresholds.push(check);
        }
    }

    /// Fails the run as a missed threshold does.
    pub(crate) fn fail(&mut self, reason: String) {
        self.passed = false;
        self.failures.push(reason);
    }

    /// Fails the run with the exit code of this error, whatever the thresholds say.
    pub(crate) fn fail_with(&mut self, reason: String, error: CliError) {
        self.fail(reason);
        self.error.get_or_insert(error);
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.passed
    }

    pub(crate) fn has_thresholds(&self) -> bool {
        !self.thresholds.is_empty()
    }

    /// Why the run has failed, a line for each reason.
    pub(crate) fn reasons(&self) -> Vec<String> {
        let missed = self.thresholds.iter().filter_map(|check| {
            let colon = if check.setting.is_empty() { "" } else { ": " };
            Some(format!("{}{colon}{}", check.setting, check.reason.as_ref()?))
        });
        missed.chain(self.failures.iter().cloned()).collect()
    }

    /// An error with exit code 5 if a threshold is missed.
    pub(crate) fn into_result(self) -> Result<(), CliError> {
        match self.error {
            Some(error) => Err(error),
            None if self.passed => Ok(()),
            None => Err(CliError::new(Kind::Threshold, self.reasons().join("\n"))),
        }
    }

    pub(crate) fn added_to<'a, D>(&'a self, document: &'a D) -> WithVerdict<'a, D> {
        WithVerdict { document, verdict: self.has_thresholds().then_some(self) }
    }

    /// Prints the table of thresholds, if there are any. Beside data for programs, it goes to standard error.
    pub(crate) fn print(&self, format: Format) -> Result<(), CliError> {
        if !self.has_thresholds() {
            return Ok(());
        }

        let table = output::table(&self.columns(), &self.thresholds, false);
        let text = format!("\n{table}\nverdict: {}", self.word());
        if format.is_for_people() {
            writeln!(std::io::stdout(), "{text}")?;
        } else {
            print_note(&text);
        }
        Ok(())
    }

    /// Adds the table of thresholds to a page, if there are any.
    pub(crate) fn write_to(&self, page: &mut Page) {
        if !self.has_thresholds() {
            return;
        }

        page.heading(&format!("Verdict: {}", self.word()));
        for reason in self.reasons() {
            page.warning(&reason);
        }
        page.table(&self.columns(), &self.thresholds);
    }

    fn word(&self) -> &'static str {
        if self.passed { "passed" } else { "failed" }
    }

    fn columns(&self) -> Vec<Column<Check>> {
        let mut columns: Vec<Column<Check>> = vec![
            text("threshold", |check| check.threshold.clone()),
            number("measured", |check| check.shown.clone()),
            text("result", |check| check.word().to_owned()),
        ];
        if self.thresholds.iter().any(|check| !check.setting.is_empty()) {
            columns.push(text("setting", |check| check.setting.clone()));
        }
        columns
    }
}

impl Check {
    fn of<T>(threshold: &Threshold, figures: &[Figure<T>], result: &Measured<'_, T>) -> Self {
        let figure = figure::find(figures, threshold.figure()).expect("thresholds are checked before the run");
        let value = result.of.and_then(|of| figure::value(figures, figure.name, of));
        let shown = value.map_or_else(|| NONE.to_owned(), |value| figure.unit.show(value));

        let reason = match (&result.invalid_reason, value) {
            (Some(why), _) => Some(format!("{threshold} is unknown: {why}")),
            (None, None) => Some(format!("{threshold} was not measured")),
            (None, Some(value)) if threshold.is_met_by(value) => None,
            (None, Some(_)) => Some(format!("{} is {shown}, not {threshold}", figure.name)),
        };

        Self {
            threshold: threshold.to_string(),
            setting: result.setting.clone(),
            figure: figure.name,
            unit: figure.unit.name(),
            limit: threshold.limit(),
            value,
            passed: reason.is_none(),
            reason,
            shown,
            is_known: value.is_some() && result.invalid_reason.is_none(),
        }
    }

    fn word(&self) -> &'static str {
        match (self.passed, self.is_known) {
            (true, _) => "met",
            (false, true) => "missed",
            (false, false) => "unknown",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    type Figures = (f64, Option<f64>);

    const FIGURES: &[Figure<Figures>] =
        &[figure::time("p99", |of| Some(of.0)), figure::number("ratio", "factor", 2, |of| of.1)];

    fn verdict(threshold: &str, invalid_reason: Option<&str>) -> Verdict {
        let invalid_reason = invalid_reason.map(str::to_owned);
        let measured = Measured { setting: "N=3".into(), of: Some(&(5807.0, None)), invalid_reason };
        let mut verdict = Verdict::default();
        verdict.compare(&threshold.parse().unwrap(), FIGURES, &[measured]);
        verdict
    }

    #[test]
    fn a_missed_threshold_names_setting_figure_and_unit() {
        let text = |threshold, why| verdict(threshold, why).into_result().err().map(|error| error.message);
        assert_eq!(text("p99<6ms", None), None);
        assert_eq!(text("p99<5ms", None).unwrap(), "N=3: p99 is 5.81 ms, not p99<5ms");
        assert_eq!(text("ratio<2", None).unwrap(), "N=3: ratio<2 was not measured");
        assert_eq!(text("p99<6ms", Some("too slow")).unwrap(), "N=3: p99<6ms is unknown: too slow");
        assert!(!Verdict::of(&["p99<1s".parse().unwrap()], FIGURES, [], |_| String::new()).has_passed());
    }

    #[test]
    fn json_has_the_verdict_beside_its_other_fields_only_if_there_are_thresholds() {
        let document = json!({ "seed": 1 });
        assert_eq!(json!(Verdict::default().added_to(&document)), document);

        let check = json!({
            "threshold": "p99<6ms", "setting": "N=3", "figure": "p99", "unit": "us", "limit": 6000.0, "value": 5807.0,
            "passed": true, "reason": null
        });
        assert_eq!(
            json!(verdict("p99<6ms", None).added_to(&document)),
            json!({ "seed": 1, "verdict": { "passed": true, "thresholds": [check], "failures": [] } })
        );
    }

    #[test]
    fn an_incomplete_run_fails_with_its_own_exit_code_although_its_thresholds_are_met() {
        let mut verdict = verdict("p99<6ms", None);
        verdict.fail_with("gw-3 is missing".into(), CliError::unreachable("gw-3 is missing"));
        assert!(!verdict.has_passed());
        assert_eq!(verdict.into_result().unwrap_err().kind, Kind::Unreachable);
    }
}
