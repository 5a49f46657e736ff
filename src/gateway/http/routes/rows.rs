//! Turns values of the core into rows of the API.

use jiff::Timestamp;

use crate::api::model::CheckpointRow;
use crate::api::rfc3339;
use crate::status::readings::reading_row;
use sensorctl_core::id::{GroupId, Index, RegionId};
use sensorctl_core::ledger::document::Document;
use sensorctl_core::reading::json::write_parts;
use sensorctl_core::reading::usual::RawReading;
use sensorctl_core::state::entry::{Entry, Key};
use sensorctl_core::time::Wall;

/// Writes the JSON of a [`reading_row`] without making one: watchers are sent a row for every reading.
#[derive(Default)]
pub(super) struct RowWriter {
    /// The minute of the last reading, and the text of its time up to the seconds.
    minute: Option<(u64, [u8; MINUTE_BYTES])>,
}

/// Length of `2023-11-14T22:13:`.
const MINUTE_BYTES: usize = 17;
const MINUTE_MS: u64 = 60_000;

impl RowWriter {
    /// Appends a row. Appends nothing, and returns false, if the entry is no reading.
    pub(super) fn write(&mut self, into: &mut Vec<u8>, key: &Key, entry: &Entry, region: &RegionId, now: Wall) -> bool {
        let Some(reading) = RawReading::of(entry.value.as_str()) else {
            return write_any(into, key, entry, region, now);
        };

        // Names need no escapes.
        let channel = key.channel.written();
        let names = [r#"{"node":""#, key.origin.as_str(), r#"","region":""#, region.as_str(), r#"","channel":""#];
        write_parts(into, &names);
        write_parts(into, &[&channel, r#"","value":"#, reading.value]);
        match reading.unit {
            Some(unit) => write_parts(into, &[r#","unit":""#, unit, r#"","sigma":"#]),
            None => write_parts(into, &[r#","unit":null,"sigma":"#]),
        }
        write_parts(into, &[reading.sigma.unwrap_or("null"), r#","quality":"good"#]);
        if let Some(note) = reading.note {
            write_parts(into, &[r#"","note":""#, note]);
        }

        let [mut millis, mut counter] = [itoa::Buffer::new(); 2];
        let millis = millis.format(entry.stamp.wall().as_millis());
        let counter = counter.format(u64::from(entry.stamp.counter()));
        write_parts(into, &[r#"","stamp":""#, millis, ".", counter, r#"","time":""#]);
        self.write_time(into, reading.time);
        let age_ms = now.millis_after(reading.time).max(0) as u64;
        write_parts(into, &[r#"","age_ms":"#, itoa::Buffer::new().format(age_ms), "}"]);
        true
    }

    /// Appends a time as [`rfc3339`] writes it.
    fn write_time(&mut self, into: &mut Vec<u8>, time: Wall) {
        let minute = time.as_millis() / MINUTE_MS;
        let millis = time.as_millis() % MINUTE_MS;
        match &self.minute {
            Some((known, text)) if *known == minute => {
                let digit = |unit: u64| b'0' + (millis / unit % 10) as u8;
                into.extend_from_slice(text);
                into.extend_from_slice(&[digit(10_000), digit(1000), b'.', digit(100), digit(10), digit(1), b'Z']);
            }
            _ => {
                let text = rfc3339(time);
                // The last minute that a `Timestamp` can hold is not kept, since part of it has no RFC 3339 text.
                let is_in_range = minute < Timestamp::MAX.as_millisecond() as u64 / MINUTE_MS;
                self.minute =
                    if is_in_range { text.as_bytes().first_chunk().map(|text| (minute, *text)) } else { None };
                into.extend_from_slice(text.as_bytes());
            }
        }
    }
}

#[inline(never)]
fn write_any(into: &mut Vec<u8>, key: &Key, entry: &Entry, region: &RegionId, now: Wall) -> bool {
    let row = reading_row(key, entry, region.as_str(), now);
    row.map(|row| serde_json::to_writer(into, &row).expect("a row serializes to memory")).is_some()
}

/// A row of `checkpoint ls`.
pub(super) fn checkpoint_row(group: &GroupId, index: Index, document: &Document, body_held: bool) -> CheckpointRow {
    let header = document.header();
    CheckpointRow {
        group: group.to_string(),
        index: index.get(),
        hash: document.hash().to_string(),
        parent: header.parent.map(|parent| parent.to_string()),
        taken_at: rfc3339(header.taken_at.time.wall()),
        proposer: header.proposer.to_string(),
        readings: header.counts.readings,
        body_held,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::hash_or_index;
    use sensorctl_core::hlc::Hlc;
    use sensorctl_core::id::Hash;
    use sensorctl_core::reading::{Quality, Reading};
    use sensorctl_core::state::entry::{Scope, Value};

    #[test]
    fn watches_and_queries_return_the_same_row() {
        let (at, now) = (Wall::from_millis(1_700_000_000_007), Wall::from_millis(1_700_000_000_020));
        let key = Key::new("gw-1".parse().unwrap(), "küche/temp".parse().unwrap());
        let full =
            Reading { unit: Some("°C".into()), sigma: Some(0.1), note: Some("a b".into()), ..Reading::new(21.0, at) };
        let failed =
            Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, Wall::from_millis(1_800_000_000_000)) };
        let escaped = Reading { note: Some("a \"b\"\n".into()), ..full.clone() };
        // Within a minute, into the next, back again, and beyond the calendar.
        let last = Timestamp::MAX.as_millisecond() as u64;
        let times = [
            1_700_000_012_345,
            1_700_000_039_999,
            1_700_000_040_000,
            1_700_000_000_000,
            0,
            1,
            last,
            last + 2000,
            u64::MAX,
        ];
        let plain = times.map(|time| Reading::new(-1e-7, Wall::from_millis(time)));
        let mut writer = RowWriter::default();

        for reading in [full, failed, escaped].into_iter().chain(plain) {
            let entry = Entry { value: Value::of(&reading), stamp: Hlc::new(at, 3), scope: Scope::Global };
            let mut written = Vec::new();
            assert!(writer.write(&mut written, &key, &entry, &"eu".parse().unwrap(), now));
            assert_eq!(
                String::from_utf8(written).unwrap(),
                serde_json::to_string(&reading_row(&key, &entry, "eu", now)).unwrap()
            );
        }
    }

    #[test]
    fn times_are_rfc_3339_in_utc() {
        assert_eq!(rfc3339(Wall::from_millis(1_700_000_000_007)), "2023-11-14T22:13:20.007Z");
        assert_eq!(rfc3339(Wall::from_millis(u64::MAX)), "9223372036854775807ms");
    }

    #[test]
    fn a_checkpoint_is_named_by_index_or_hash() {
        assert_eq!(hash_or_index("17"), Ok(Err(Index(17))));
        let hash = Hash::of(b"x");
        assert_eq!(hash_or_index(&hash.to_string()), Ok(Ok(hash)));
        assert!(hash_or_index("latest!").unwrap_err().contains("neither an index"));
    }
}
