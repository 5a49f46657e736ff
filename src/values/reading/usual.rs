//! Locates the fields of a reading in its JSON, without decoding them.
//!
//! A gateway checks each reading that it passes on and shows it to watchers, and needs no numbers for either.

use crate::reading::{DEVICE_BYTES_MAX, NOTE_BYTES_MAX, Quality, Reading, UNIT_BYTES_MAX};
use crate::time::Wall;

/// A number of at most this many bytes is finite, unless it has an exponent.
const FINITE_BYTES_MAX: usize = 300;
/// Bytes of a string that are searched for its end at once.
const BLOCK: usize = 16;

/// A valid reading of good quality, written as [`Reading::write_json`] does and without escapes. Nearly all are.
#[derive(Clone, Copy, Debug)]
pub struct RawReading<'a> {
    /// The JSON of a finite number.
    pub value: &'a str,
    /// Text that needs no escapes.
    pub unit: Option<&'a str>,
    /// The JSON of a finite number.
    pub sigma: Option<&'a str>,
    /// Text that needs no escapes.
    pub note: Option<&'a str>,
    /// When the sensor was read.
    pub time: Wall,
    step: Option<&'a str>,
    device: Option<&'a str>,
    machine: bool,
    interval_s: Option<u32>,
    quantity: Option<&'a str>,
}

impl<'a> RawReading<'a> {
    /// Parses a reading that spans all of `json`. On `None`, fall back to `serde_json` and [`Reading::check`].
    pub fn of(json: &'a str) -> Option<Self> {
        Self::at_start(json).filter(|(_, rest)| rest.is_empty()).map(|(raw, _)| raw)
    }

    /// The reading at the start of any text, and what follows it.
    pub(crate) fn at_start(text: &'a str) -> Option<(Self, &'a str)> {
        let mut rest = Rest(text);
        let raw = Self {
            value: rest.field(r#"{"value":"#, finite)?,
            unit: rest.field(r#","unit":""#, |rest| plain(rest, UNIT_BYTES_MAX)),
            sigma: rest.field(r#","sigma":"#, unsigned),
            note: rest.field(r#","note":""#, |rest| plain(rest, NOTE_BYTES_MAX)),
            time: Wall::from_millis(rest.field(r#","time":"#, integer)?),
            step: rest.field(r#","step":"#, unsigned),
            device: rest.field(r#","device":""#, |rest| plain(rest, DEVICE_BYTES_MAX)),
            machine: rest.field(r#","machine":true"#, |rest| Some(("", rest))).is_some(),
            interval_s: rest.field(r#","interval_s":"#, unsigned).map(str::parse).transpose().ok()?,
            quantity: rest.field(r#","quantity":""#, |rest| plain(rest, UNIT_BYTES_MAX)),
        };
        Some((raw, rest.0.strip_prefix('}')?))
    }
}

impl From<RawReading<'_>> for Reading {
    fn from(raw: RawReading<'_>) -> Self {
        let RawReading { value, unit, sigma, note, time, step, device, machine, interval_s, quantity } = raw;
        let number = |json: &str| json.parse().expect("Rust reads every number of JSON");
        Self {
            value: Some(number(value)),
            unit: unit.map(Into::into),
            sigma: sigma.map(number),
            quality: Quality::Good,
            note: note.map(Into::into),
            time,
            step: step.map(number),
            device: device.map(Into::into),
            machine,
            interval_s,
            quantity: quantity.map(Into::into),
            retry_s: None,
            queued_s: None,
            cached_since: None,
            meaning: None,
            kind: None,
            first_read: None,
        }
    }
}

/// The remaining input. An unparsable field is not consumed, so parsing never reaches the end.
struct Rest<'a>(&'a str);

/// A parsed prefix and the remaining text.
type Cut<'a> = Option<(&'a str, &'a str)>;

impl<'a> Rest<'a> {
    /// Inlined, since a `start` of known length is compared without a call.
    #[inline(always)]
    fn field<T>(&mut self, start: &str, cut: impl FnOnce(&'a str) -> Option<(T, &'a str)>) -> Option<T> {
        let (field, rest) = cut(self.0.strip_prefix(start)?)?;
        self.0 = rest;
        Some(field)
    }
}

/// A finite number (RFC 8259, section 6).
#[inline(never)]
pub(super) fn finite(text: &str) -> Cut<'_> {
    let bytes = text.as_bytes();
    let after_digits = |from: usize| {
        let count = bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(from + count)
    };

    let first = usize::from(text.starts_with('-'));
    let mut end = if bytes.get(first) == Some(&b'0') { first + 1 } else { after_digits(first)? };
    if bytes.get(end) == Some(&b'.') {
        end = after_digits(end + 1)?;
    }
    let has_exponent = matches!(bytes.get(end), Some(b'e' | b'E'));
    if has_exponent {
        end = after_digits(end + 1 + usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-'))))?;
    }

    let (number, rest) = text.split_at(end);
    let is_surely_finite = !has_exponent && end <= FINITE_BYTES_MAX;
    (is_surely_finite || number.parse().is_ok_and(f64::is_finite)).then_some((number, rest))
}

/// The integer at the start of a text, written without sign and leading zeros, and what follows its digits.
pub fn integer(text: &str) -> Option<(u64, &str)> {
    let bytes = text.as_bytes();
    // Times and stamps have thirteen digits.
    let (mut number, mut end) = bytes.first_chunk().and_then(eight_digits).map_or((0, 0), |number| (number, 8));
    while let Some(digit) = bytes.get(end).filter(|byte| byte.is_ascii_digit()) {
        number = number.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
        end += 1;
    }
    (end == 1 || (end > 1 && bytes[0] != b'0')).then(|| (number, &text[end..]))
}

/// Converts eight digits at once, by joining neighbours into pairs, fours and the whole.
fn eight_digits(bytes: &[u8; 8]) -> Option<u64> {
    const EACH: u64 = u64::from_le_bytes([1; 8]);
    let digits = u64::from_le_bytes(*bytes) ^ (EACH * u64::from(b'0'));
    // Adding 6 carries a byte above 9 into its upper half.
    if (digits | digits.wrapping_add(EACH * 6)) & (EACH * 0xf0) != 0 {
        return None;
    }
    let pairs = (digits * 10 + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
    let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_ffff_0000_ffff;
    Some((fours & 0xffff) * 10_000 + (fours >> 32))
}

fn unsigned(text: &str) -> Cut<'_> {
    if text.starts_with('-') { None } else { finite(text) }
}

/// The rest of a string without escapes, and what follows its quotation mark.
#[inline(never)]
pub(super) fn plain(text: &str, bytes_max: usize) -> Cut<'_> {
    let is_end = |byte: &u8| (*byte == b'"') | (*byte == b'\\') | (*byte < 0x20);
    let bytes = &text.as_bytes()[..text.len().min(bytes_max + 1)];
    // Without an early exit, one instruction checks a whole block.
    let blocks = bytes.as_chunks::<BLOCK>().0.iter();
    let within = blocks.take_while(|block| !block.iter().fold(false, |ends, byte| ends | is_end(byte))).count() * BLOCK;

    let end = within + bytes[within..].iter().position(is_end)?;
    let (plain, rest) = text.split_at(end);
    Some((plain, rest.strip_prefix('"')?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_read_as_the_standard_library_does() {
        for digits in ["1234567890123456789012", "9999999999999999999999", "18446744073709551615", "0012345678"] {
            for len in 0..=digits.len() {
                for rest in ["", ",1234567", ":1234567", "/1234567", "ü1234567", ".5"] {
                    let digits = &digits[..len];
                    let expected = digits.parse::<u64>().ok().filter(|number| number.to_string() == digits);
                    assert_eq!(integer(&format!("{digits}{rest}")), expected.map(|number| (number, rest)));
                }
            }
        }
    }

    #[test]
    fn a_string_ends_at_its_quotation_mark_wherever_that_stands() {
        for len in 0..=3 * BLOCK {
            let [ended, escaped, broken] =
                ['"', '\\', '\t'].map(|end| format!("{}{end}\"{}", "x".repeat(len), "y".repeat(BLOCK)));
            assert_eq!(plain(&ended, len), Some((&ended[..len], &ended[len + 1..])));
            assert_eq!((plain(&escaped, 99), plain(&broken, 99)), (None, None));
            assert_eq!(plain(&format!("x{ended}"), len), None, "too long");
        }
    }

    #[test]
    fn a_text_that_is_written_otherwise_is_the_same_valid_reading_or_is_left_to_serde() {
        let json = r#"{"value":-2.5,"unit":"K","sigma":1,"note":"n","time":17,"step":0.5,"device":"d","machine":true}"#;
        assert!(RawReading::of(json).is_some());
        let long =
            [UNIT_BYTES_MAX, DEVICE_BYTES_MAX, NOTE_BYTES_MAX, FINITE_BYTES_MAX + 9].map(|len| "9".repeat(len + 1));
        let short = [
            "", " ", "0", "01", "-", "-1", "+", ".", "1.", "e", "1e", "1E+2", "1e999", "null", "ü", "\"", "\\n", "\n",
            "}",
        ];
        for at in 0..json.len() {
            for new in short.into_iter().chain(["[1,2]", r#","value":1,"#]).chain(long.iter().map(String::as_str)) {
                let changed = [&json[..at], new, &json[at + 1..]].concat();
                if let Some(read) = RawReading::of(&changed).map(Reading::from) {
                    assert_eq!(read.check(), Ok(()), "{changed}");
                    assert_eq!(Some(read), serde_json::from_str(&changed).ok(), "{changed}");
                }
            }
        }
    }
}
