//! `--threshold 'p99<50ms'`: a limit for a measured figure. If the figure is beyond the limit, the exit code is 5.

use std::fmt;
use std::str::FromStr;

use sensorctl_cli::error::{CliError, Kind};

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
        let form = || ThresholdError::Syntax(text.to_owned());
        let at = text.find(['<', '>']).ok_or_else(form)?;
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
        let bound = number.parse::<f64>().map_err(|_| form())? * factor;
        let metric = metric.trim().to_owned();
        if metric.is_empty() {
            return Err(form());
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

    /// Checks that the figure is one of those that are measured.
    ///
    /// # Errors
    /// If not; names the figures that there are.
    pub(crate) fn check(&self, known: &[&str]) -> Result<(), CliError> {
        if known.contains(&self.metric.as_str()) {
            return Ok(());
        }
        Err(CliError::usage(format!("--threshold {self}: there is no figure {:?}", self.metric))
            .hint(format!("there are {}", known.join(", "))))
    }
}

/// Makes an error with exit code 5 of all missed limits.
///
/// # Errors
/// If any limit was missed; one line for each.
pub(crate) fn verdict(missed: &[String]) -> Result<(), CliError> {
    match missed {
        [] => Ok(()),
        missed => Err(CliError::new(Kind::Threshold, missed.join("\n"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(
            "p98<1".parse::<Threshold>().unwrap().check(&["p50", "p99"]).unwrap_err().hint.unwrap().contains("p99")
        );
    }
}
