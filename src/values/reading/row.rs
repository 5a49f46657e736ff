//! Writes the row that a watcher is sent for a reading, by copying parts of the reading's JSON.

use core::fmt::NumBuffer;
use std::num::NonZeroU16;

use crate::reading::json::write_part;
use crate::reading::usual::RawReading;
use crate::time::Wall;

/// What a row needs of a [`RawReading`]. It is kept with the reading's JSON, so that a gateway parses that only once.
#[derive(Clone, Copy, Debug)]
pub struct Fields {
    /// When the sensor was read.
    pub time: Wall,
    value: Span,
    unit: Option<Span>,
    sigma: Option<Span>,
    note: Option<Span>,
}

/// Where a field's text is in the JSON. None begins at its first byte.
#[derive(Clone, Copy, Debug)]
struct Span {
    start: NonZeroU16,
    end: u16,
}

impl Span {
    /// The position of `part`, which is a slice of `json`.
    fn of(part: &str, json: &str) -> Option<Self> {
        let start = part.as_ptr().addr() - json.as_ptr().addr();
        Some(Self { start: NonZeroU16::new(start.try_into().ok()?)?, end: (start + part.len()).try_into().ok()? })
    }

    #[inline]
    fn text(self, json: &str) -> &str {
        &json[usize::from(self.start.get())..usize::from(self.end)]
    }
}

impl Fields {
    /// The fields of the reading at the start of a text, and what follows it. `None` unless that is a [`RawReading`]
    /// with its fields in the first 64 KiB.
    pub fn at_start(text: &str) -> Option<(Self, &str)> {
        let (raw, rest) = RawReading::at_start(text)?;
        let optional = |part: Option<&str>| part.map_or(Some(None), |part| Span::of(part, text).map(Some));
        let fields = Self {
            time: raw.time,
            value: Span::of(raw.value, text)?,
            unit: optional(raw.unit)?,
            sigma: optional(raw.sigma)?,
            note: optional(raw.note)?,
        };
        Some((fields, rest))
    }
}

/// The parts of a row. Its texts need no escapes.
pub struct Row<'a> {
    /// The gateway that has the sensor.
    pub node: &'a str,
    /// The gateway's region.
    pub region: &'a str,
    /// The channel as people write it.
    pub channel: &'a str,
    /// The reading's JSON.
    pub json: &'a str,
    /// The fields that were found in `json`.
    pub fields: &'a Fields,
    /// Wall time and counter of the entry's stamp.
    pub stamp: (Wall, u64),
    /// The reading's time as text.
    pub time: &'a [u8],
    /// Milliseconds since that time.
    pub age_ms: u64,
}

impl Row<'_> {
    /// Appends the row as JSON.
    pub fn write_json(&self, into: &mut Vec<u8>) {
        write_part(into, r#"{"node":""#, self.node);
        write_part(into, r#"","region":""#, self.region);
        write_part(into, r#"","channel":""#, self.channel);

        let Fields { value, unit, sigma, note, .. } = self.fields;
        write_part(into, r#"","value":"#, value.text(self.json));
        match unit {
            Some(unit) => {
                write_part(into, r#","unit":""#, unit.text(self.json));
                into.push(b'"');
            }
            None => write_part(into, r#","unit":"#, "null"),
        }
        match sigma {
            Some(sigma) => write_part(into, r#","sigma":"#, sigma.text(self.json)),
            None => write_part(into, r#","sigma":"#, "null"),
        }
        write_part(into, r#","quality":""#, "good");
        if let Some(note) = note {
            write_part(into, r#"","note":""#, note.text(self.json));
        }

        write_part(into, r#"","stamp":""#, self.stamp.0.as_millis().format_into(&mut NumBuffer::new()));
        write_part(into, ".", self.stamp.1.format_into(&mut NumBuffer::new()));
        into.extend_from_slice(br#"","time":""#);
        into.extend_from_slice(self.time);
        write_part(into, r#"","age_ms":"#, self.age_ms.format_into(&mut NumBuffer::new()));
        into.push(b'}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_up_to_the_largest_offset_and_never_wrap_around() {
        let json = |zeros: usize| format!(r#"{{"value":1.{},"unit":"K","time":7}}"#, "0".repeat(zeros));
        let fitting = usize::from(u16::MAX) - r#"{"value":1.,"unit":"K"#.len();

        let longest = json(fitting);
        let (fields, rest) = Fields::at_start(&longest).unwrap();
        assert_eq!((fields.unit.unwrap().text(&longest), fields.time, rest), ("K", Wall::from_millis(7), ""));
        assert!(Fields::at_start(&json(fitting + 1)).is_none());
    }
}
