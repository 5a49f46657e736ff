//! Turns values of the core into rows of the API.

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;

use crate::core::hlc::Hlc;
use crate::core::id::{GroupId, Hash, Index};
use crate::core::ledger::document::Document;
use crate::core::reading::Reading;
use crate::core::reading::json::write_field;
use crate::core::state::entry::{Entry, Key};
use crate::core::time::Wall;
use crate::shell::http::model::{CheckpointRow, ReadingRow};

/// RFC 3339 in UTC, to the millisecond.
pub fn rfc3339(wall: Wall) -> String {
    let millis = i64::try_from(wall.as_millis()).unwrap_or(i64::MAX);
    match Timestamp::from_millisecond(millis) {
        Ok(time) => DateTimePrinter::new().precision(Some(3)).timestamp_to_string(&time),
        Err(_) => format!("{millis}ms"),
    }
}

/// Reads the name of a checkpoint: its hash, or its index.
///
/// # Errors
/// What would be accepted.
pub fn hash_or_index(text: &str) -> Result<Result<Hash, Index>, String> {
    if let Ok(index) = text.parse() {
        return Ok(Err(Index(index)));
    }
    text.parse().map(Ok).map_err(|_| format!("{text:?} is neither an index nor a hash of 64 hexadecimal digits"))
}

/// A row of `get`, or `None` if the entry is no reading.
pub(super) fn reading_row(key: &Key, entry: &Entry, region: &str, now: Wall) -> Option<ReadingRow> {
    if key.channel.is_system() {
        return None;
    }
    let reading: Reading = entry.value.reading()?;
    Some(ReadingRow {
        node: key.origin.to_string(),
        region: region.to_owned(),
        channel: key.channel.to_string(),
        value: reading.value,
        unit: reading.unit,
        sigma: reading.sigma,
        quality: reading.quality.as_str().to_owned(),
        note: reading.note,
        stamp: entry.stamp.to_string(),
        time: rfc3339(reading.time),
        age_ms: now.millis_after(reading.time).max(0) as u64,
        liveness: None,
    })
}

/// Appends the JSON of a [`reading_row`] without making one: watchers are sent a row for every reading.
pub(super) fn write_reading(into: &mut Vec<u8>, key: &Key, stamp: Hlc, reading: &Reading, region: &str, now: Wall) {
    write_field(into, r#"{"node":"#, Some(key.origin.as_str()));
    write_field(into, r#","region":"#, Some(region));
    write_field(into, r#","channel":"#, Some(&*key.channel.written()));
    write_field(into, r#","value":"#, Some(&reading.value));
    write_field(into, r#","unit":"#, Some(&reading.unit));
    write_field(into, r#","sigma":"#, Some(&reading.sigma));
    write_field(into, r#","quality":"#, Some(reading.quality.as_str()));
    write_field(into, r#","note":"#, reading.note.as_deref());
    write_field(into, r#","stamp":""#, Some(&stamp.wall().as_millis()));
    write_field(into, ".", Some(&u64::from(stamp.counter())));
    write_field(into, r#"","time":"#, Some(rfc3339(reading.time).as_str()));
    write_field(into, r#","age_ms":"#, Some(&(now.millis_after(reading.time).max(0) as u64)));
    into.push(b'}');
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
    use crate::core::reading::Quality;
    use crate::core::state::entry::{Scope, Value};

    #[test]
    fn watchers_get_the_same_row_as_those_who_ask() {
        let (at, now) = (Wall::from_millis(1_700_000_000_007), Wall::from_millis(1_700_000_000_020));
        let key = Key::new("gw-1".parse().unwrap(), "küche/temp".parse().unwrap());
        let full = Reading {
            unit: Some("°C".into()),
            sigma: Some(0.1),
            note: Some("a \"b\"\n".into()),
            ..Reading::new(21.0, at)
        };
        let failed =
            Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, Wall::from_millis(1_800_000_000_000)) };
        for reading in [full, failed] {
            let entry = Entry { value: Value::of(&reading), stamp: Hlc::new(at, 3), scope: Scope::Global };
            let mut written = Vec::new();
            write_reading(&mut written, &key, entry.stamp, &reading, "eu", now);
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
