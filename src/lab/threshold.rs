//! A threshold such as `p99<50ms`: a limit for a figure. [`crate::verdict`] compares results with it.
//!
//! Invariant: a threshold that passes [`check`] is written in the unit of its figure.

use std::fmt;
use std::str::FromStr;

use crate::figure;
use crate::figure::{Figure, Unit};
use sensorctl_cli::error::CliError;

/// A limit for one figure.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Threshold {
    figure: String,
    comparison: Comparison,
    /// The limit as it was written, without its suffix.
    number: f64,
    suffix: Suffix,
    text: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Comparison {
    AtMost,
    AtLeast,
    Below,
    Above,
    Equal,
}

impl Comparison {
    /// The longer signs come first, since they begin with the shorter ones.
    const ALL: [Self; 5] = [Self::AtMost, Self::AtLeast, Self::Below, Self::Above, Self::Equal];

    fn sign(self) -> &'static str {
        match self {
            Self::AtMost => "<=",
            Self::AtLeast => ">=",
            Self::Below => "<",
            Self::Above => ">",
            Self::Equal => "=",
        }
    }
}

/// What follows the number.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Suffix {
    None,
    /// A unit of time that has this many µs.
    Time(f64),
    Percent,
    Unknown,
}

/// A text that is not a threshold.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not of the form FIGURE<VALUE, for example 'p99<50ms'; a shell needs the quotes")]
pub(crate) struct SyntaxError(String);

impl FromStr for Threshold {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or_else(|| SyntaxError(text.to_owned()))
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Threshold {
    fn parse(text: &str) -> Option<Self> {
        let (figure, rest) = text.split_at(text.find(['<', '>', '='])?);
        let figure = figure.trim();
        if figure.is_empty() {
            return None;
        }

        let comparison = Comparison::ALL.into_iter().find(|comparison| rest.starts_with(comparison.sign()))?;
        let limit = rest.strip_prefix(comparison.sign())?.trim();
        let digits = limit.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(limit.len());
        let (number, suffix) = limit.split_at(digits);
        let suffix = match suffix.trim() {
            "" => Suffix::None,
            "us" | "µs" => Suffix::Time(1.0),
            "ms" => Suffix::Time(1e3),
            "s" => Suffix::Time(1e6),
            "%" => Suffix::Percent,
            _ => Suffix::Unknown,
        };

        Some(Self {
            figure: figure.to_owned(),
            comparison,
            number: number.parse().ok()?,
            suffix,
            text: text.to_owned(),
        })
    }

    /// Name of the figure.
    pub(crate) fn figure(&self) -> &str {
        &self.figure
    }

    /// The limit in the unit of the figure's values.
    pub(crate) fn limit(&self) -> f64 {
        match self.suffix {
            Suffix::Time(us) => self.number * us,
            Suffix::Percent => self.number / 100.0,
            Suffix::None | Suffix::Unknown => self.number,
        }
    }

    /// True if this value is within the limit.
    pub(crate) fn is_met_by(&self, value: f64) -> bool {
        match self.comparison {
            Comparison::AtMost => value <= self.limit(),
            Comparison::AtLeast => value >= self.limit(),
            Comparison::Below => value < self.limit(),
            Comparison::Above => value > self.limit(),
            Comparison::Equal => value == self.limit(),
        }
    }

    fn check_unit(&self, unit: Unit) -> Result<(), Mismatch> {
        let is_none_of_something = self.number == 0.0 && matches!(unit, Unit::Share | Unit::Count);
        if self.comparison == Comparison::Equal && !is_none_of_something {
            return Err(Mismatch::Equality);
        }

        match (unit, self.suffix) {
            (Unit::Time | Unit::Micros, Suffix::Time(_)) | (Unit::Micros, Suffix::None) => Ok(()),
            (Unit::Time | Unit::Micros, _) => Err(Mismatch::NoTime),
            (Unit::Share, Suffix::None) if self.number >= 1.0 => Err(Mismatch::CountForShare),
            (Unit::Share, Suffix::None | Suffix::Percent) => Ok(()),
            (Unit::Share, _) => Err(Mismatch::NoShare),
            (Unit::Count | Unit::Number { .. } | Unit::Memory, Suffix::None) => Ok(()),
            (Unit::Count | Unit::Number { .. } | Unit::Memory, _) => Err(Mismatch::NoBareNumber(unit.name())),
        }
    }

    /// This threshold in forms that a figure of this unit accepts.
    fn right_forms(&self, unit: Unit) -> String {
        let figure = &self.figure;
        // A number is repeated only where it cannot have meant another amount.
        let number = if self.suffix == Suffix::None || self.number == 0.0 {
            self.number.to_string()
        } else {
            "NUMBER".to_owned()
        };
        let sign = if self.comparison == Comparison::Equal { "<=" } else { self.comparison.sign() };
        match unit {
            Unit::Time | Unit::Micros => format!("'{figure}{sign}{number}ms', or the same with us or s"),
            Unit::Share => format!("'{figure}=0' for none, or a share such as '{figure}{sign}1%'"),
            Unit::Count | Unit::Number { .. } | Unit::Memory => format!("'{figure}{sign}{number}'"),
        }
    }
}

/// How a threshold does not fit its figure. Each message follows the figure's name.
#[derive(Debug, thiserror::Error)]
enum Mismatch {
    #[error("is a time, and needs a unit of time")]
    NoTime,
    #[error("is a share, not a count")]
    CountForShare,
    #[error("is a share")]
    NoShare,
    #[error("takes a bare number ({0})")]
    NoBareNumber(&'static str),
    #[error("cannot be compared like this: = works only as =0, for shares and counts")]
    Equality,
}

/// Checks that the thresholds of this option are about figures that exist, and fit their units.
pub(crate) fn check<T>(option: &str, thresholds: &[Threshold], figures: &[Figure<T>]) -> Result<(), CliError> {
    for threshold in thresholds {
        let name = threshold.figure();
        let Some(figure) = figure::find(figures, name) else {
            let names: Vec<&str> = figures.iter().map(|figure| figure.name).collect();
            let why = format!("{option} {threshold}: there is no figure {name:?}");
            return Err(CliError::usage(why).hint(format!("the figures are: {}", names.join(", "))));
        };

        if let Err(mismatch) = threshold.check_unit(figure.unit) {
            let why = format!("{option} {threshold}: {name} {mismatch}");
            return Err(CliError::usage(why).hint(format!("write {}", threshold.right_forms(figure.unit))));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figure::{count, memory, micros, number, share, time};

    const FIGURES: &[Figure<()>] = &[
        time("p99", |()| None),
        micros("cpu_us", |()| None),
        share("errors", |()| None),
        count("unseen", |()| None),
        number("rate", "readings a second", 0, |()| None),
        memory("rss_kib", |()| None),
    ];

    fn checked(text: &str) -> Result<Threshold, CliError> {
        let thresholds = [text.parse::<Threshold>().unwrap()];
        check("--threshold", &thresholds, FIGURES).map(|()| thresholds[0].clone())
    }

    #[test]
    fn an_accepted_threshold_divides_the_values_at_its_limit() {
        for (text, met, missed) in [
            ("p99<50ms", 49_999.0, 50_000.0),
            ("p99 <= 2 s", 2e6, 2e6 + 1.0),
            ("p99<50µs", 49.0, 50.0),
            ("cpu_us<20", 19.0, 20.0),
            ("cpu_us<1ms", 999.0, 1000.0),
            ("errors <= 1%", 0.01, 0.02),
            ("errors<0.1", 0.09, 0.1),
            ("errors=0", 0.0, 1e-9),
            ("errors=0%", 0.0, 1e-9),
            ("unseen<1", 0.0, 1.0),
            ("unseen<5", 4.0, 5.0),
            ("unseen=0", 0.0, 1.0),
            ("rate>=1000", 1000.0, 999.0),
            ("rate>1000", 1001.0, 1000.0),
            ("rss_kib<900", 899.0, 900.0),
        ] {
            let threshold = checked(text).unwrap();
            assert!(threshold.is_met_by(met) && !threshold.is_met_by(missed), "{text}");
        }
    }

    #[test]
    fn a_threshold_in_the_wrong_unit_is_refused_with_a_form_that_is_accepted() {
        for (text, right) in [
            ("p99<50", "p99<50ms"),
            ("p99<5%", "p99<NUMBERms"),
            ("p99<5分", "p99<NUMBERms"),
            ("p99=0ms", "p99<=0ms"),
            ("cpu_us<5%", "cpu_us<NUMBERms"),
            ("errors<1", "errors=0"),
            ("errors<=5", "errors<=1%"),
            ("errors<1ms", "errors<1%"),
            ("unseen<1%", "unseen<NUMBER"),
            ("unseen=3", "unseen<=3"),
            ("rate>100ms", "rate>NUMBER"),
            ("rate>100/s", "rate>NUMBER"),
            ("rss_kib<9MiB", "rss_kib<NUMBER"),
        ] {
            let hint = checked(text).unwrap_err().hint.unwrap();
            assert!(
                hint.contains(&format!("'{right}'")) && checked(&right.replace("NUMBER", "5")).is_ok(),
                "{text}: {hint}"
            );
        }
    }

    #[test]
    fn an_invalid_threshold_is_refused_with_a_reason() {
        for text in ["p99", "<5", "p99<", "p99<-1ms", "errors==0", "p99<1.2.3ms", "größe<é"] {
            assert!(text.parse::<Threshold>().unwrap_err().to_string().contains("FIGURE<VALUE"), "{text}");
        }
        assert!(checked("p98<1ms").unwrap_err().hint.unwrap().contains("p99"));
    }
}
