//! Many readings as one JSON string. What they have in common is in templates, which are sent beside it.
//!
//! The string is base64 of 20 bytes for each reading, all little-endian:
//!
//! ```text
//! u32    the index of its template
//! u64    milliseconds since 1970
//! f64    the value, or NaN if it has none
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use sensorctl_values::time::Wall;

const ENTRY_BYTES: usize = 20;

/// Readings in their binary form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packed(Vec<u8>);

/// What tells a reading from its template.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Entry {
    pub template: u32,
    pub time: Wall,
    pub value: Option<f64>,
}

impl Packed {
    pub(super) fn push(&mut self, Entry { template, time, value }: Entry) {
        let mut bytes = [0; ENTRY_BYTES];
        bytes[..4].copy_from_slice(&template.to_le_bytes());
        bytes[4..12].copy_from_slice(&time.as_millis().to_le_bytes());
        bytes[12..].copy_from_slice(&value.unwrap_or(f64::NAN).to_le_bytes());
        self.0.extend_from_slice(&bytes);
    }

    pub(super) fn count(&self) -> usize {
        self.0.len() / ENTRY_BYTES
    }

    /// The readings. Their values are finite: like JSON, this form has no others.
    pub(super) fn entries(&self) -> impl Iterator<Item = Entry> {
        self.0.as_chunks::<ENTRY_BYTES>().0.iter().map(|bytes| Entry {
            template: u32::from_le_bytes(field(bytes, 0)),
            time: Wall::from_millis(u64::from_le_bytes(field(bytes, 4))),
            value: Some(f64::from_le_bytes(field(bytes, 12))).filter(|value| value.is_finite()),
        })
    }
}

#[inline]
fn field<const N: usize>(entry: &[u8; ENTRY_BYTES], at: usize) -> [u8; N] {
    *entry[at..].first_chunk().expect("the field is within the entry")
}

impl Serialize for Packed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let bytes =
            STANDARD.decode(text).map_err(|error| D::Error::custom(format!("`packed` is not base64: {error}")))?;
        if !bytes.len().is_multiple_of(ENTRY_BYTES) {
            let length = bytes.len();
            return Err(D::Error::custom(format!("`packed` has {length} bytes, not {ENTRY_BYTES} for each reading")));
        }
        Ok(Self(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readings_have_the_documented_bytes_and_come_back() {
        let entry = |value| Entry { template: 1, time: Wall::from_millis(2), value };
        let mut packed = Packed::default();
        packed.push(entry(Some(1.5)));
        assert_eq!(serde_json::to_string(&packed).unwrap(), r#""AQAAAAIAAAAAAAAAAAAAAAAA+D8=""#);

        [None, Some(f64::INFINITY)].into_iter().for_each(|value| packed.push(entry(value)));
        let back: Packed = serde_json::from_value(serde_json::to_value(&packed).unwrap()).unwrap();
        assert_eq!(back.entries().collect::<Vec<_>>(), [Some(1.5), None, None].map(entry));
    }

    #[test]
    fn a_string_that_is_cut_or_not_base64_is_refused() {
        let why = |text: &str| serde_json::from_value::<Packed>(text.into()).unwrap_err().to_string();
        assert_eq!(why("AQAA"), "`packed` has 3 bytes, not 20 for each reading");
        assert!(why("?").starts_with("`packed` is not base64"));
    }
}
