//! Why an estimate leaves a sensor out.
//!
//! The reason is text in documents and in the API, and checkpoints are verified with it, so these words must stay.

use std::fmt;

use crate::units;

/// Rejection reason for a sensor that its gateway considers healthy, but whose value lies too far from the others.
pub const OUTLIER: &str = "outlier";
/// Rejection reason for a reading that another gateway has also received from the same device.
pub(crate) const COPY: &str = "copy";
const UNIT: &str = "unit ";

/// The `reason` of a sensor that an estimate does not use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection<'a> {
    /// Its value lies too far from the others.
    Outlier,
    /// Another gateway has a newer reading of the same device.
    Copy,
    /// Its reading has expired.
    Stale,
    /// Its value is beyond what it can measure.
    Range,
    /// It gives no value.
    Failed,
    /// It has no unit, and its group has one.
    NoUnit,
    /// It measures in this unit, which does not convert to that of its group.
    Unit(&'a str),
    /// The first words of its reading's note.
    Other(&'a str),
}

impl<'a> Rejection<'a> {
    /// Reads a reason.
    pub fn parse(text: &'a str) -> Self {
        let fixed = [Self::Outlier, Self::Copy, Self::Stale, Self::Range, Self::Failed, Self::NoUnit];
        let found = fixed.into_iter().find(|it| it.parts() == [text, ""]);
        found.or_else(|| text.strip_prefix(UNIT).map(Self::Unit)).unwrap_or(Self::Other(text))
    }

    fn parts(self) -> [&'a str; 2] {
        match self {
            Self::Outlier => [OUTLIER, ""],
            Self::Copy => [COPY, ""],
            Self::Stale => ["stale", ""],
            Self::Range => ["range", ""],
            Self::Failed => ["failed", ""],
            Self::NoUnit => [units::NONE, ""],
            Self::Unit(unit) => [UNIT, unit],
            Self::Other(words) => [words, ""],
        }
    }
}

impl fmt::Display for Rejection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts().into_iter().try_for_each(|part| f.write_str(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_reasons_are_read_and_written_alike() {
        for (text, rejection) in [
            ("outlier", Rejection::Outlier),
            ("copy", Rejection::Copy),
            ("stale", Rejection::Stale),
            ("range", Rejection::Range),
            ("failed", Rejection::Failed),
            ("no unit", Rejection::NoUnit),
            ("unit hPa", Rejection::Unit("hPa")),
            ("copy room open", Rejection::Other("copy room open")),
        ] {
            assert_eq!((Rejection::parse(text), rejection.to_string().as_str()), (rejection, text));
        }
    }
}
