//! Figures of a measurement. Each is described once: its name, its unit and where it comes from. Tables, pages and
//! `--threshold` all use this description.
//!
//! A threshold such as `p99<50ms` is a limit for a figure. If the figure is beyond the limit, the exit code is 5.

use std::fmt;
use std::str::FromStr;

use sensorctl_cli::error::{CliError, Kind};
use sensorctl_cli::print::output::{NONE, duration_us};

/// A figure of a result of type `T`.
pub(crate) struct Figure<T> {
    /// Name for `--threshold`.
    pub name: &'static str,
    unit: Unit,
    value: fn(&T) -> Option<f64>,
}

#[derive(Clone, Copy)]
enum Unit {
    /// A time in µs.
    Time,
    /// A plain number, shown with this many decimals.
    Number(usize),
    /// Memory in KiB.
    Memory,
}

/// A time in µs. `value` is `None` if it was not measured.
pub(crate) const fn time<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Time, value }
}

/// A number that is shown with this many decimals.
pub(crate) const fn number<T>(name: &'static str, decimals: usize, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Number(decimals), value }
}

/// Memory in KiB.
pub(crate) const fn memory<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Memory, value }
}

/// A count, or a time in µs, as the value of a figure.
pub(crate) fn measured(value: u64) -> Option<f64> {
    Some(value as f64)
}

impl Unit {
    fn show(self, value: f64) -> String {
        match self {
            Self::Time => duration_us(value.round() as u64),
            Self::Number(decimals) => format!("{value:.decimals$}"),
            Self::Memory if value < 10_240.0 => format!("{value:.0} KiB"),
            Self::Memory => format!("{:.1} MiB", value / 1024.0),
        }
    }
}

/// The value of the figure with this name; `None` if it was not measured.
pub(crate) fn value<T>(figures: &[Figure<T>], name: &str, result: &T) -> Option<f64> {
    figures.iter().find(|figure| figure.name == name).and_then(|figure| (figure.value)(result))
}

/// The figure with this name, for people.
pub(crate) fn render<T>(figures: &[Figure<T>], name: &str, result: &T) -> String {
    let figure = figures.iter().find(|figure| figure.name == name).expect("the column names a known figure");
    (figure.value)(result).map_or_else(|| NONE.to_owned(), |value| figure.unit.show(value))
}

/// A limit for one figure.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Threshold {
    metric: String,
    above: bool,
    inclusive: bool,
    /// The limit; times are in µs.
    bound: f64,
    text: String,
}

/// Why a text is not a threshold.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ThresholdError {
    #[error("{0:?} is not of the form METRIC<VALUE, for example p99<50ms")]
    Syntax(String),
    #[error("unit {unit:?} in {text:?} is not one of us, ms, s, %")]
    Unit { unit: String, text: String },
}

impl FromStr for Threshold {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let syntax_error = || ThresholdError::Syntax(text.to_owned());
        let at = text.find(['<', '>']).ok_or_else(syntax_error)?;
        let (metric, rest) = text.split_at(at);
        let above = rest.starts_with('>');
        let rest = &rest[1..];
        let (inclusive, value) = rest.strip_prefix('=').map_or((false, rest), |value| (true, value));

        let value = value.trim();
        let unit_at = value.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(value.len());
        let (number, unit) = value.split_at(unit_at);
        let factor = match unit.trim() {
            "" | "us" | "µs" => 1.0,
            "ms" => 1e3,
            "s" => 1e6,
            "%" => 0.01,
            other => return Err(ThresholdError::Unit { unit: other.to_owned(), text: text.to_owned() }),
        };
        let bound = number.parse::<f64>().map_err(|_| syntax_error())? * factor;

        let metric = metric.trim().to_owned();
        if metric.is_empty() {
            return Err(syntax_error());
        }
        Ok(Self { metric, above, inclusive, bound, text: text.to_owned() })
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Threshold {
    /// Name of the figure.
    pub(crate) fn metric(&self) -> &str {
        &self.metric
    }

    /// True if this value is within the limit.
    pub(crate) fn is_met_by(&self, value: f64) -> bool {
        match (self.above, self.inclusive) {
            (false, false) => value < self.bound,
            (false, true) => value <= self.bound,
            (true, false) => value > self.bound,
            (true, true) => value >= self.bound,
        }
    }
}

/// Makes an error with exit code 5 of all missed limits.
pub(crate) fn verdict(missed: &[String]) -> Result<(), CliError> {
    match missed {
        [] => Ok(()),
        missed => Err(CliError::new(Kind::Threshold, missed.join("\n"))),
    }
}

/// Checks that all thresholds are about figures that are measured.
pub(crate) fn check<T>(thresholds: &[Threshold], figures: &[Figure<T>]) -> Result<(), CliError> {
    let names: Vec<&str> = figures.iter().map(|figure| figure.name).collect();
    let Some(unknown) = thresholds.iter().find(|threshold| !names.contains(&threshold.metric())) else { return Ok(()) };
    let why = format!("--threshold {unknown}: there is no figure {:?}", unknown.metric);
    Err(CliError::usage(why).hint(format!("the figures are: {}", names.join(", "))))
}

/// A result to which thresholds apply.
pub(crate) struct Measured<'a, T> {
    /// The setting, if there are several.
    pub setting: String,
    /// The result.
    pub of: &'a T,
    /// Why the figures are invalid, if they are.
    pub invalid_reason: Option<String>,
}

/// Compares all results with all thresholds. `setting` names a result, if there are several.
///
/// # Errors
/// Exit code 5 if a threshold is missed by any result, or cannot be evaluated.
pub(crate) fn check_thresholds<'a, T: 'a>(
    thresholds: &[Threshold],
    figures: &[Figure<T>],
    results: impl IntoIterator<Item = &'a T>,
    setting: fn(&T) -> String,
) -> Result<(), CliError> {
    let measured = results.into_iter().map(|of| Measured { setting: setting(of), of, invalid_reason: None });
    verdict(&missed(thresholds, figures, &measured.collect::<Vec<_>>()))
}

/// A line for each threshold that is missed or cannot be evaluated.
pub(crate) fn missed<T>(thresholds: &[Threshold], figures: &[Figure<T>], measured: &[Measured<'_, T>]) -> Vec<String> {
    let mut missed = Vec::new();
    for threshold in thresholds {
        if measured.is_empty() {
            missed.push(format!("{threshold} was not measured"));
        }
        for result in measured {
            let name = threshold.metric();
            let why = match (&result.invalid_reason, value(figures, name, result.of)) {
                (Some(why), _) => format!("{threshold} is unknown: {why}"),
                (None, None) => format!("{threshold} was not measured"),
                (None, Some(value)) if threshold.is_met_by(value) => continue,
                (None, Some(_)) => format!("{name} is {}, not {threshold}", render(figures, name, result.of)),
            };
            let colon = if result.setting.is_empty() { "" } else { ": " };
            missed.push(format!("{}{colon}{why}", result.setting));
        }
    }
    missed
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIGURES: &[Figure<(f64, Option<f64>)>] =
        &[time("p99", |times| Some(times.0)), number("ratio", 2, |times| times.1)];

    #[test]
    fn a_missed_threshold_names_setting_figure_and_unit() {
        let text = |threshold: &str, invalid_reason: Option<&str>| {
            let result = &(5807.0, None);
            let measured =
                Measured { setting: "N=3".into(), of: result, invalid_reason: invalid_reason.map(str::to_owned) };
            verdict(&missed(&[threshold.parse().unwrap()], FIGURES, &[measured])).err().map(|error| error.message)
        };
        assert_eq!(text("p99<6ms", None), None);
        assert_eq!(text("p99<5ms", None).unwrap(), "N=3: p99 is 5.81 ms, not p99<5ms");
        assert_eq!(text("ratio<2", None).unwrap(), "N=3: ratio<2 was not measured");
        assert_eq!(text("p99<6ms", Some("too slow")).unwrap(), "N=3: p99<6ms is unknown: too slow");
        assert!(check_thresholds(&["p99<1".parse().unwrap()], FIGURES, [], |_| String::new()).is_err());
        assert!(check(&["p98<1".parse().unwrap()], FIGURES).is_err());
    }

    #[test]
    fn thresholds_are_read_with_their_units() {
        let threshold: Threshold = "p99<50ms".parse().unwrap();
        assert_eq!(threshold.metric(), "p99");
        assert!(threshold.is_met_by(49_999.0) && !threshold.is_met_by(50_000.0));
        let threshold: Threshold = "errors <= 1%".parse().unwrap();
        assert!(threshold.is_met_by(0.01) && !threshold.is_met_by(0.02));
        let threshold: Threshold = "rate>=1000".parse().unwrap();
        assert!(threshold.is_met_by(1000.0) && !threshold.is_met_by(999.0));
    }

    #[test]
    fn an_invalid_threshold_is_refused_with_a_reason() {
        let error = |text: &str| text.parse::<Threshold>().unwrap_err().to_string();
        assert!(error("p99").contains("METRIC<VALUE") && error("<5").contains("METRIC<VALUE"));
        assert!(error("p99<5h").contains("not one of us, ms, s"));
        assert!(check(&["p98<1".parse().unwrap()], FIGURES).unwrap_err().hint.unwrap().contains("p99"));
    }
}
