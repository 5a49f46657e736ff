//! Durations as people write them: `500ms`, `2s`, `1h 30m`, `7d`, `1.5 days`. A day has 24 hours.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::{SignedDuration, SpanRelativeTo};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A duration that is not negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Duration);

/// A duration that may be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SignedSpan(pub SignedDuration);

impl Span {
    /// That many milliseconds.
    pub const fn millis(ms: u64) -> Self {
        Self(Duration::from_millis(ms))
    }

    /// That many seconds.
    pub const fn secs(secs: u64) -> Self {
        Self(Duration::from_secs(secs))
    }

    pub(crate) const fn days(days: u64) -> Self {
        Self::secs(days * 24 * 3600)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        let units =
            [(3_600_000_000_000, "h"), (60_000_000_000, "m"), (1_000_000_000, "s"), (1_000_000, "ms"), (1000, "us")];
        match units.iter().find(|(unit, _)| nanos >= *unit && nanos.is_multiple_of(*unit)) {
            Some((unit, name)) => write!(f, "{}{name}", nanos / unit),
            None if nanos == 0 => f.write_str("0s"),
            None => write!(f, "{nanos}ns"),
        }
    }
}

impl fmt::Display for SignedSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0.is_negative() { "-" } else { "" };
        write!(f, "{sign}{}", Span(self.0.unsigned_abs()))
    }
}

/// Why a text is not a duration.
#[derive(Debug, PartialEq, thiserror::Error)]
enum DurationError {
    #[error("{text:?} has no fixed length; write days, for instance \"30d\"")]
    VariableLength { text: String },
    #[error("{text:?} is not a duration; write for instance \"500ms\", \"2s\", \"24h\" or \"7d\"")]
    Malformed { text: String },
}

fn parse(text: &str) -> Result<SignedDuration, DurationError> {
    let plain = text.trim();
    if let Ok(duration) = plain.parse() {
        return Ok(duration);
    }
    // A capital M may be minutes or months.
    let plain = if plain.ends_with('M') { plain.to_owned() } else { plain.to_lowercase() };
    match plain.parse::<jiff::Span>() {
        Ok(span) => span
            .to_duration(SpanRelativeTo::days_are_24_hours())
            .map_err(|_| DurationError::VariableLength { text: text.to_owned() }),
        Err(_) => part_of_days(&plain).ok_or_else(|| DurationError::Malformed { text: text.to_owned() }),
    }
}

/// Parses `1.5 days` or `0,5d`. The library supports fractions only of hours and smaller units.
fn part_of_days(text: &str) -> Option<SignedDuration> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let days = match unit {
        "d" | "day" | "days" => 1.0,
        "w" | "wk" | "wks" | "week" | "weeks" => 7.0,
        _ => return None,
    };
    let number: f64 = number.trim().replace(',', ".").parse().ok()?;
    SignedDuration::try_from_secs_f64((number * days * 86_400.0).round()).ok()
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let span = parse(text).map_err(|error| error.to_string())?;
        Duration::try_from(span).map(Self).map_err(|_| format!("{text:?} is negative"))
    }
}

struct DurationVisitor;

impl Visitor<'_> for DurationVisitor {
    type Value = SignedDuration;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration such as \"500ms\", \"2s\" or \"24h\"")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<SignedDuration, E> {
        parse(text).map_err(E::custom)
    }
}

impl<'de> Deserialize<'de> for SignedSpan {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_str(DurationVisitor).map(Self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let signed = d.deserialize_str(DurationVisitor)?;
        Duration::try_from(signed).map(Self).map_err(|_| de::Error::custom("a duration here must not be negative"))
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl Serialize for SignedSpan {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_weeks_are_durations_as_hours_are() {
        let hours = |text: &str| parse(text).map(|duration| duration.as_secs_f64() / 3600.0);
        for (text, expected) in [
            ("365d", 8760.0),
            ("7 d", 168.0),
            ("1 day", 24.0),
            ("2 weeks", 336.0),
            ("1w", 168.0),
            ("1 day 12h", 36.0),
            ("1d12h", 36.0),
            ("1.5 days", 36.0),
            ("0,5d", 12.0),
            ("-1 day", -24.0),
            ("7D", 168.0),
            (" 24H ", 24.0),
            ("1h 30m", 1.5),
            ("90 minutes", 1.5),
            ("PT1H", 1.0),
            ("01:30:00", 1.5),
        ] {
            assert_eq!(hours(text), Ok(expected), "{text}");
        }
        assert!(parse("1 month").unwrap_err().to_string().contains("write days"));
        for text in ["", "10", "soon", "5 M", "d", "1 day 1", "nan d", "inf d", "1e300 d"] {
            assert!(parse(text).is_err(), "{text}: {:?}", parse(text));
        }
    }
}
