//! Values on the command line, as people write them: `21,5`, `21.5°C`, `10s`, `~/data`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};

use sensorctl_config::{Span, paths};
use sensorctl_formats::value;
use sensorctl_formats::value::{NumberError, ParsedValue};

/// Replaces the hyphen in `-5,5` and `-5°C` with a minus sign. No option begins with a digit, but the option parser
/// recognizes only plain negative numbers.
pub fn escape_negative_number(argument: OsString) -> OsString {
    match argument.to_str().and_then(|text| Some((text, text.strip_prefix('-')?))) {
        Some((text, rest)) if rest.starts_with(|c: char| c.is_ascii_digit()) && text.parse::<f64>().is_err() => {
            format!("−{rest}").into()
        }
        _ => argument,
    }
}

/// A number with an optional unit suffix.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Measured {
    /// The number.
    pub value: f64,
    /// The unit, if there is one.
    pub unit: Option<String>,
}

/// Why an argument is not a sensor value.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum ValueError {
    /// The text has a comma, and the parser's own reason explains how to write it.
    #[error(transparent)]
    WithComma(NumberError),
    #[error("it must be a finite number; if the sensor gave none, leave the value out and pass --quality bad")]
    NotFinite,
    #[error("write {value} alone, without {unit}")]
    UnexpectedUnit { value: f64, unit: String },
}

/// Parses a sensor value.
///
/// # Errors
/// If the text is not a finite number. The message shows the expected format.
pub(crate) fn measured(text: &str) -> Result<Measured, ValueError> {
    if let Some(value) = text.parse().ok().filter(|value: &f64| value.is_finite()) {
        return Ok(Measured { value, unit: None });
    }
    match value::parse(text) {
        Ok(ParsedValue::Value(value, unit)) => Ok(Measured { value, unit }),
        Err(why) if text.contains(',') => Err(ValueError::WithComma(why)),
        Ok(ParsedValue::Nothing(_)) | Err(_) => Err(ValueError::NotFinite),
    }
}

/// Parses a cluster name, which is also the name of the cluster's folder.
pub(crate) fn cluster_name(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if text.is_empty() || text.starts_with('.') || !is_plain {
        Err("use letters, digits, - _ . and do not begin with a dot".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

/// Reads a number that has no unit of its own.
pub(crate) fn number(text: &str) -> Result<f64, ValueError> {
    match measured(text)? {
        Measured { value, unit: None } => Ok(value),
        Measured { value, unit: Some(unit) } => Err(ValueError::UnexpectedUnit { value, unit }),
    }
}

/// Parses seconds from a plain number or a duration with a unit.
pub fn seconds(text: &str) -> Result<f64, String> {
    text.parse::<Span>().map(|span| span.0.as_secs_f64()).or_else(|why| number(text).ok().ok_or(why))
}

/// Parses a path and expands a `~` or `$HOME` that the shell did not, as in `--data-dir=~/data`.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().try_map(|text: OsString| paths::given(text.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_read_as_people_write_it() {
        let read = |text: &str| measured(text).map(|read| (read.value, read.unit));
        for (text, value, unit) in [
            ("21.5", 21.5, None),
            ("-1e3", -1000.0, None),
            ("21,5", 21.5, None),
            ("-5,5", -5.5, None),
            ("21,5 °C", 21.5, Some("°C")),
            ("45%", 45.0, Some("%")),
        ] {
            assert_eq!(read(text), Ok((value, unit.map(Into::into))), "{text}");
        }
        assert!(read("1,234").unwrap_err().to_string().contains("without a comma"));
        for text in ["NaN", "inf", "-inf", "1e999", "warm"] {
            let message = read(text).unwrap_err().to_string();
            assert!(
                message.contains("must be a finite number") && message.contains("--quality bad"),
                "{text}: {message}"
            );
        }
        assert_eq!((number("0,2"), number("0.2 K").is_err()), (Ok(0.2), true));
    }

    #[test]
    fn a_time_is_a_number_of_seconds_or_has_its_unit() {
        let all = ["10", "0,5", "10s", "500ms", "1 day"].map(|text| seconds(text).unwrap());
        assert_eq!(all, [10.0, 0.5, 10.0, 0.5, 86_400.0]);
        assert!(seconds("soon").unwrap_err().contains("is not a duration"));
    }
}
