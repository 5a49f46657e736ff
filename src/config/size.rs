//! Sizes as people write them: a number of bytes, or a text such as `2GiB` or `500 MB`.

use std::fmt;

use serde::Deserializer;
use serde::de::{self, Unexpected, Visitor};

use sensorctl_fusion::units::Conversion;

/// Reads a size, in bytes.
pub(crate) fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    deserializer.deserialize_any(SizeVisitor)
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of bytes, or a size such as \"2GiB\" or \"500MB\"")
    }

    fn visit_u64<E: de::Error>(self, bytes: u64) -> Result<u64, E> {
        Ok(bytes)
    }

    fn visit_i64<E: de::Error>(self, bytes: i64) -> Result<u64, E> {
        bytes.try_into().map_err(|_| E::invalid_value(Unexpected::Signed(bytes), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        parse(text).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

fn parse(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let number: f64 = number.trim().parse().ok()?;
    // `Gb` may be meant as bits or as bytes.
    if number < 0.0 || !unit.trim().ends_with('B') {
        return None;
    }
    Some(Conversion::between(Some(unit), "B").ok()?.value(number).round() as u64)
}

#[cfg(test)]
mod tests {
    use crate::raw::RawNode;

    #[test]
    fn a_size_is_a_number_of_bytes_or_has_a_unit() {
        let size =
            |value: &str| RawNode::parse(&format!("history.size_max = {value}")).ok().map(|raw| raw.history.size_max);
        for value in ["2147483648", "'2GiB'", "'2 GiB'", "'2048MiB'"] {
            assert_eq!(size(value), Some(2 << 30), "{value}");
        }
        assert_eq!(size("'1.5GB'"), Some(1_500_000_000));
        for value in ["-1", "'2'", "'GiB'", "'-2GiB'", "'2Gb'", "'2 dB'", "'1,5GB'", "true"] {
            assert_eq!(size(value), None, "{value}");
        }
    }
}
