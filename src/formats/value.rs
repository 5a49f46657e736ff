//! Numbers as people and programs write them: `21.5`, `21,5`, `-5.5 °C`, `45%`, `temp=42.8'C`.
//!
//! A text that can be read in two ways is refused: a wrong value that looks right is worse than none.

use sensorctl_values::reading::UNIT_BYTES_MAX;

/// A parsed text.
#[derive(Clone, Debug, PartialEq)]
pub enum ParsedValue {
    /// A number, and its unit if one follows it.
    Value(f64, Option<String>),
    /// A word that means there is no value.
    Nothing(String),
}

/// Lower-case words that mean that a sensor gave no value.
const NOTHING: &[&str] = &[
    "",
    "-",
    "--",
    "---",
    "n/a",
    "na",
    "nan",
    "-nan",
    "inf",
    "-inf",
    "infinity",
    "-infinity",
    "nil",
    "none",
    "null",
    "unavailable",
    "unknown",
    "offline",
];

/// Reads a text that is one number, with or without a name before it and a unit behind it.
pub fn read(text: &str) -> Result<ParsedValue, String> {
    parse(text).map_err(|error| error.to_string())
}

/// Why a text is not a number with an optional unit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NumberError {
    #[error("it is not a number")]
    NotANumber,
    #[error("it is more than a number and its unit")]
    TrailingText,
    #[error("it has more than one comma or point: write 1234.5, without a thousands separator")]
    SeveralSeparators,
    #[error("{text} may mean {whole}.{decimals} or {whole}{decimals}: write it without a comma")]
    AmbiguousComma { text: String, whole: String, decimals: String },
}

/// [`read`] with a typed error.
pub fn parse(text: &str) -> Result<ParsedValue, NumberError> {
    let text = text.trim();
    if NOTHING.contains(&text.to_lowercase().as_str()) {
        return Ok(ParsedValue::Nothing(text.to_owned()));
    }

    let text = match text.split_once('=') {
        Some((name, rest)) if name.trim().chars().all(|c| c.is_alphanumeric() || "_-.".contains(c)) => {
            rest.trim_start()
        }
        _ => text,
    };
    let end = number_end(text);
    let number = &text[..end];
    let unit = match text[end..].trim() {
        // Programs that print plain ASCII have no degree sign.
        "'C" | "*C" => "°C",
        "'F" | "*F" => "°F",
        other => other,
    };

    let value = number_of(number)?.ok_or(NumberError::NotANumber)?;
    let is_hexadecimal = number == "0" && unit.starts_with(['x', 'X']);
    if !(unit.is_empty() || is_unit(unit)) || is_hexadecimal {
        return Err(NumberError::TrailingText);
    }
    Ok(ParsedValue::Value(value, Some(unit.to_owned()).filter(|unit| !unit.is_empty())))
}

/// 1 or 0, if the word is the state of a switch.
pub(crate) fn switch(word: &str) -> Option<f64> {
    match word.trim().to_ascii_lowercase().as_str() {
        "on" | "open" | "true" | "yes" | "lock" | "locked" | "enable" | "enabled" => Some(1.0),
        "off" | "close" | "closed" | "false" | "no" | "unlock" | "unlocked" | "disable" | "disabled" => Some(0.0),
        _ => None,
    }
}

/// Whether a tag or label called `unit` may hold a unit of measurement, rather than a service name or device number.
pub(crate) fn may_be_unit(text: &str) -> bool {
    let is_service = text.rsplit_once('.').is_some_and(|(_, kind)| kind.len() > 3);
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    text.len() <= UNIT_BYTES_MAX && !is_service && !is_number
}

/// Whether this may be a unit: one word that begins with no digit, and has digits for powers alone, as in `kg/m3`.
fn is_unit(text: &str) -> bool {
    let has_unit_letters = text.chars().all(|c| c.is_alphanumeric() || "%‰°˚℃℉'/·*^-".contains(c));
    let has_number =
        text.chars().zip(text.chars().skip(1)).any(|(c, next)| c.is_ascii_digit() && next.is_alphanumeric());
    has_unit_letters && !has_number && !text.starts_with(|c: char| c.is_numeric() || "-/*^".contains(c))
}

/// Where the number ends that a text begins with.
fn number_end(text: &str) -> usize {
    const SIGNS: [char; 3] = ['+', '-', '−'];
    let mut end = 0;
    let mut before = None;
    for (i, c) in text.char_indices() {
        let follows_exponent = matches!(before, Some('e' | 'E'));
        let is_exponent = matches!(c, 'e' | 'E') && i > 0 && {
            let rest = text[i + 1..].trim_start_matches(SIGNS);
            rest.starts_with(|c: char| c.is_ascii_digit())
        };
        let is_sign = (i == 0 || follows_exponent) && SIGNS.contains(&c);
        if !(c.is_ascii_digit() || ".,".contains(c) || is_exponent || is_sign) {
            break;
        }
        end = i + c.len_utf8();
        before = Some(c);
    }
    end
}

/// Parses a number; `None` if the text is not one.
///
/// # Errors
/// If its comma could be a decimal or a thousands separator.
fn number_of(text: &str) -> Result<Option<f64>, NumberError> {
    let text = text.replace('−', "-");
    let value = |text: &str| text.parse::<f64>().ok().filter(|value| value.is_finite());
    let Some((whole, decimals)) = text.split_once(',') else { return Ok(value(&text)) };

    let digits = whole.trim_start_matches(['+', '-']);
    if decimals.contains([',', '.']) || whole.contains('.') {
        return Err(NumberError::SeveralSeparators);
    }
    if decimals.len() == 3 && !digits.is_empty() && !digits.starts_with('0') {
        return Err(NumberError::AmbiguousComma {
            text: text.clone(),
            whole: whole.to_owned(),
            decimals: decimals.to_owned(),
        });
    }
    Ok(value(&format!("{whole}.{decimals}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_they_are_written() {
        for (text, value, unit) in [
            ("21.5\n", 21.5, None),
            ("-5,5", -5.5, None),
            ("−5", -5.0, None),
            ("0,125", 0.125, None),
            ("4.2e-10 A", 4.2e-10, Some("A")),
            ("1e3", 1000.0, None),
            ("45%", 45.0, Some("%")),
            ("21.5°C", 21.5, Some("°C")),
            ("21.5 C", 21.5, Some("C")),
            ("temp=42.8'C", 42.8, Some("°C")),
            ("21.7*C", 21.7, Some("°C")),
            ("71 *F", 71.0, Some("°F")),
            ("3eV", 3.0, Some("eV")),
            ("12 µg/m³", 12.0, Some("µg/m³")),
            (".5", 0.5, None),
        ] {
            assert_eq!(read(text), Ok(ParsedValue::Value(value, unit.map(Into::into))), "{text}");
        }
    }

    #[test]
    fn ambiguous_numbers_are_refused() {
        for text in [
            "1 234.5 W",
            "1\u{202F}234,5",
            "3 sensors found",
            "1709510400 21.5",
            "0.20 0.18 0.12 1/80 11206",
            "72 01 4b 46 7f ff 0e 10 57 : crc=57 YES\n72 01 4b 46 7f ff 0e 10 57 t=23125",
            "1,234",
            "1,234.5",
            "1.234,5",
            "1.2.3",
            "12:30",
            "2024-03-04",
            "1/80",
            "2*3",
            "warm",
            "1e999",
            "0x1F",
            "0xFF",
            "12h30",
            "21.5;",
        ] {
            assert!(read(text).is_err(), "{text}: {:?}", read(text));
        }
    }

    #[test]
    fn words_for_a_missing_value_are_recognized() {
        for text in ["", "NaN", "N/A", "unavailable", "null", "---"] {
            assert_eq!(read(text), Ok(ParsedValue::Nothing(text.to_owned())));
        }
    }
}
