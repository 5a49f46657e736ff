//! Turns values of the core into rows of the API.

use jiff::Timestamp;

use crate::status::readings::reading_row;
use sensorctl_api::model::CheckpointRow;
use sensorctl_api::rfc3339;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_values::id::{GroupId, Index, RegionId};
use sensorctl_values::reading::row::Row;
use sensorctl_values::time::Wall;

/// Writes the JSON of a [`reading_row`] without making one: watchers are sent a row for every reading.
#[derive(Default)]
pub(super) struct RowWriter {
    /// The time of the last reading as text.
    time: Vec<u8>,
    /// The minute of that time, if the text ends with seconds and milliseconds.
    minute: Option<u64>,
}

const MINUTE_MS: u64 = 60_000;

impl RowWriter {
    /// Appends a row. Appends nothing, and returns false, if the entry is no reading.
    pub(super) fn write(&mut self, into: &mut Vec<u8>, key: &Key, entry: &Entry, region: &RegionId, now: Wall) -> bool {
        let Some(fields) = entry.value.fields() else {
            return write_any(into, key, entry, region, now);
        };

        let row = Row {
            node: key.origin.as_str(),
            region: region.as_str(),
            channel: &key.channel.written(),
            json: entry.value.as_str(),
            fields,
            stamp: (entry.stamp.wall(), entry.stamp.counter().into()),
            time: self.time_text(fields.time),
            age_ms: now.millis_after(fields.time).max(0) as u64,
        };
        row.write_json(into);
        true
    }

    /// A time as [`rfc3339`] writes it. Within the minute of the last reading, only the seconds are written again.
    fn time_text(&mut self, time: Wall) -> &[u8] {
        let minute = time.as_millis() / MINUTE_MS;
        let millis = time.as_millis() % MINUTE_MS;
        match self.time.last_chunk_mut() {
            Some(seconds) if self.minute == Some(minute) => {
                let digit = |unit: u64| b'0' + (millis / unit % 10) as u8;
                *seconds = [digit(10_000), digit(1000), b'.', digit(100), digit(10), digit(1), b'Z'];
            }
            _ => {
                self.time = String::from(rfc3339(time)).into_bytes();
                // Part of the last minute that a `Timestamp` can hold has no RFC 3339 text.
                let is_in_range = minute < Timestamp::MAX.as_millisecond() as u64 / MINUTE_MS;
                self.minute = is_in_range.then_some(minute);
            }
        }
        &self.time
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
    use sensorctl_api::hash_or_index;
    use sensorctl_core::data::hlc::Hlc;
    use sensorctl_core::data::state::entry::{Scope, Value};
    use sensorctl_values::id::Hash;
    use sensorctl_values::reading::{Quality, Reading};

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
        // Each optional field is absent, empty or present, in every combination.
        let texts = [None, Some(""), Some("°C")].map(|text| text.map(String::from));
        let mut partial = Vec::new();
        for (unit, note) in texts.iter().flat_map(|unit| texts.iter().map(move |note| (unit, note))) {
            let reading = |sigma| Reading { unit: unit.clone(), note: note.clone(), sigma, ..full.clone() };
            partial.extend([None, Some(0.25)].map(reading));
        }
        let mut writer = RowWriter::default();

        let readings = [full, failed, escaped].into_iter().chain(plain).chain(partial);
        let received = |own: &Value| Value::at_start(&format!("{}}},{{", own.as_str())).unwrap().0;
        for value in readings.map(|reading| Value::of(&reading)).flat_map(|own| [received(&own), own]) {
            let entry = Entry { value, stamp: Hlc::new(at, 3), scope: Scope::Global };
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
        assert_eq!(rfc3339(Wall::from_millis(1_700_000_000_007)).as_str(), "2023-11-14T22:13:20.007Z");
        assert_eq!(rfc3339(Wall::from_millis(u64::MAX)).as_str(), "9223372036854775807ms");
    }

    #[test]
    fn a_checkpoint_is_named_by_index_or_hash() {
        assert_eq!(hash_or_index("17"), Ok(Err(Index(17))));
        let hash = Hash::of(b"x");
        assert_eq!(hash_or_index(&hash.to_string()), Ok(Ok(hash)));
        assert!(hash_or_index("latest!").unwrap_err().contains("neither an index"));
    }
}
