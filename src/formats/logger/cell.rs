//! What a cell in a column of values holds: a number in the style of its table, a switch, nothing, or a text.

use crate::value::{self, ParsedValue};

/// From here on, a 64-bit float does not hold every integer.
const EXACT_MAX: f64 = (1u64 << 53) as f64;
/// Thousands separators that are valid in any number style.
const GROUP_MARKS: [char; 5] = [' ', '\u{A0}', '\u{202F}', '\'', '’'];

/// What a cell holds.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Content {
    /// A number, with the unit behind it. `rounded` has the digits of an integer that `value` does not hold exactly.
    Number { value: f64, unit: Option<String>, rounded: Option<String> },
    /// On or off.
    Switch(bool),
    /// A word that denotes a missing value.
    Nothing(String),
    /// An ambiguous number, with a hint for resolving it.
    Ambiguous(String),
    /// Anything else, and why it is not a number.
    Text { why: String, is_word: bool },
}

/// The decimal separators seen in the unambiguous numbers of a column or table.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct DecimalMarks {
    pub point: bool,
    pub comma: bool,
}

impl DecimalMarks {
    /// Examines one more cell.
    pub(super) fn learn(&mut self, text: &str) {
        let (_, digits, rest) = split(text);
        let may_point = !self.point && digits.contains('.');
        let may_comma = !self.comma && digits.contains(',');
        if (may_point || may_comma) && (rest.is_empty() || value::read(&format!("1{rest}")).is_ok()) {
            let point = plain(digits, '.', ',').is_some();
            let comma = plain(digits, ',', '.').is_some();
            self.point |= may_point && point && !comma;
            self.comma |= may_comma && comma && !point;
        }
    }

    /// False if the cell contains only separators that were already seen.
    pub(crate) fn may_learn_from(self, cell: &[u8]) -> bool {
        cell.iter().any(|byte| (*byte == b'.' && !self.point) || (*byte == b',' && !self.comma))
    }

    /// These separators, or `others` if none was seen.
    pub(super) fn or(self, others: Self) -> Self {
        if self == Self::default() { others } else { self }
    }
}

/// Reads a cell of a column that has these marks.
pub(super) fn read(text: &str, marks: DecimalMarks) -> Content {
    let only_commas = marks.comma && !marks.point;
    // Most cells are short plain numbers, and this is quick.
    if !only_commas
        && text.len() <= 15
        && let Ok(value) = text.parse::<f64>()
        && value.is_finite()
    {
        return Content::Number { value, unit: None, rounded: None };
    }

    let (sign, digits, rest) = split(text);
    let number = match (plain(digits, '.', ','), plain(digits, ',', '.')) {
        (Some(point), Some(comma)) if point != comma => match (digits.contains(','), only_commas) {
            (true, true) => comma,
            (false, false) => point,
            _ => {
                let why = format!("{text} may mean {sign}{point} or {sign}{comma}: use no thousands separator");
                return Content::Ambiguous(format!("{why}, and the same mark before all decimals"));
            }
        },
        (Some(number), _) => number,
        // `192.168.100.200` counts as a number only in a column that uses decimal commas, where dots separate
        // thousands.
        (None, Some(number)) if marks.comma || digits.contains(',') => number,
        (None, _) => return as_written(text, text, ""),
    };

    if number == digits {
        as_written(text, text, digits)
    } else {
        as_written(text, &format!("{sign}{number}{rest}"), &number)
    }
}

/// The value of a cell such as `-21.5`, without decoding it as a text. It is exact, since both operands of the division are.
pub(crate) fn short_decimal(cell: &[u8]) -> Option<f64> {
    let digits = cell.trim_prefix(b"-");
    if digits.len() > 15 || !digits.first()?.is_ascii_digit() {
        return None;
    }

    let mut integer = 0i64;
    let mut divisor = None;
    for byte in digits {
        match byte {
            b'0'..=b'9' => {
                integer = integer * 10 + i64::from(byte - b'0');
                divisor = divisor.map(|divisor| divisor * 10.0);
            }
            b'.' if divisor.is_none() => divisor = Some(1.0),
            _ => return None,
        }
    }

    let value = integer as f64 / divisor.unwrap_or(1.0);
    Some(if digits.len() < cell.len() { -value } else { value })
}

/// A point of the compass, in degrees.
pub(crate) fn compass_point(text: &str) -> Option<Content> {
    const POINTS: [&str; 16] =
        ["N", "NNE", "NE", "ENE", "E", "ESE", "SE", "SSE", "S", "SSW", "SW", "WSW", "W", "WNW", "NW", "NNW"];
    let is_match = |name: &&str| name.eq_ignore_ascii_case(text);
    let point = POINTS
        .iter()
        .position(is_match)
        .or_else(|| Some(4 * ["north", "east", "south", "west"].iter().position(is_match)?))?;
    Some(Content::Number { value: point as f64 * 22.5, unit: Some("°".to_owned()), rounded: None })
}

/// Whether a cell holds a reading, whatever the style of its table.
pub(crate) fn is_value(text: &str) -> bool {
    !matches!(read(text, DecimalMarks::default()), Content::Nothing(_) | Content::Text { .. })
}

/// Parses `plain`, which is `text` normalized to a decimal point and has these digits.
fn as_written(text: &str, plain: &str, digits: &str) -> Content {
    match value::read(plain) {
        Ok(ParsedValue::Value(value, unit)) => {
            let whole = digits.split('.').next().unwrap_or_default().trim_start_matches('0');
            let is_rounded = value.abs() >= EXACT_MAX && whole.len() > 15 && format!("{:.0}", value.abs()) != whole;
            Content::Number { value, unit, rounded: is_rounded.then(|| text.to_owned()) }
        }
        Ok(ParsedValue::Nothing(word)) => Content::Nothing(word),
        Err(why) => match &*text.to_ascii_lowercase() {
            "on" | "open" | "true" => Content::Switch(true),
            "off" | "closed" | "false" => Content::Switch(false),
            "#n/a" => Content::Nothing(text.to_owned()),
            _ => Content::Text { why: format!("{text:?}: {why}"), is_word: text.starts_with(char::is_alphabetic) },
        },
    }
}

/// The sign, the digits with their marks, and the rest.
fn split(text: &str) -> (&str, &str, &str) {
    let unsigned = text.trim_prefix(['+', '-', '−']);
    let end = unsigned.find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | ',') || GROUP_MARKS.contains(&c)));
    let digits = unsigned[..end.unwrap_or(unsigned.len())].trim_end_matches(GROUP_MARKS);
    (&text[..text.len() - unsigned.len()], digits, &unsigned[digits.len()..])
}

/// Normalizes digits to a decimal point and no thousands separators, if they parse with these separators.
fn plain(digits: &str, decimal: char, group: char) -> Option<String> {
    let (whole, fraction) = digits.split_once(decimal).unwrap_or((digits, ""));
    let is_mark = |c: char| c == group || GROUP_MARKS.contains(&c);

    let is_valid =
        !digits.is_empty() && (is_digits(whole) || are_thousands(whole.split(is_mark))) && is_digits(fraction);
    is_valid.then(|| digits.chars().filter(|c| !is_mark(*c)).map(|c| if c == decimal { '.' } else { c }).collect())
}

/// Whether these are the groups of a number with thousands separators.
fn are_thousands<'a>(mut groups: impl Iterator<Item = &'a str>) -> bool {
    groups.next().is_some_and(|first| (1..=3).contains(&first.len()) && is_digits(first) && !first.starts_with('0'))
        && groups.all(|next| next.len() == 3 && is_digits(next))
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_decimals_are_read_to_the_bit() {
        for text in ["0", "-0.0", "21.", "0.1", "-273.15", "999999999999999", "0.1234567890123", "", "-", "1.2.3"] {
            assert_eq!(short_decimal(text.as_bytes()).map(f64::to_bits), text.parse().ok().map(f64::to_bits), "{text}");
        }
    }

    #[test]
    fn the_decimal_mark_is_inferred_from_the_column() {
        for (others, text, expected) in [
            ("", "1.234", Some(1.234)),
            ("", "1,234", None),
            ("2,5", "-1,234", Some(-1.234)),
            ("2,5", "1.234", None),
            ("2.5", "1,234", None),
            ("", "1.234,5 W", Some(1234.5)),
            ("", "1,234.5", Some(1234.5)),
            ("", "1\u{202F}234,5", Some(1234.5)),
            ("", "1'234", Some(1234.0)),
            ("", "1,5E-3", Some(0.0015)),
            ("", "192.168.100.200", None),
            ("", "12 34", None),
        ] {
            let mut marks = DecimalMarks::default();
            marks.learn(others);
            let value = if let Content::Number { value, .. } = read(text, marks) { Some(value) } else { None };
            assert_eq!(value, expected, "{text} beside {others}");
        }
    }
}
