//! The gateway's own entries: a row for each, and a compressed snapshot below the rows.
//!
//! Rows of a thousand entries take ten times the pages of their snapshot. So a write of many entries replaces the snapshot and
//! deletes all rows. A row is newer than the snapshot, and an empty row is a tombstone.

use std::collections::BTreeMap;

use redb::{ReadableDatabase, ReadableTable};

use crate::storage::Storage;
use crate::storage::change::{Change, TableId};
use crate::storage::compression::{compress, decompress};
use crate::storage::tables::{self, Corrupt, seal, unseal};
use sensorctl_core::data::state::entry::KeyedEntry;
use sensorctl_core::interface::hard_state::Record;
use sensorctl_values::id::Channel;

const WHAT: &str = "own reading";
/// A write replaces the snapshot if it has at least this many entries, and at least a quarter as many entries as the
/// snapshot has.
const SNAPSHOT_MIN: usize = 64;

impl Storage {
    /// All own entries.
    pub(super) fn own_entries(&self) -> Result<BTreeMap<Channel, KeyedEntry>, redb::Error> {
        let rows = self.db().begin_read()?.open_table(tables::OWN)?;
        let mut entries = BTreeMap::new();
        if let Some(stored) = rows.get(tables::OWN_SNAPSHOT)? {
            let sealed = decompress(WHAT, stored.value()).map_err(corrupted)?;
            let snapshot: Vec<KeyedEntry> = unseal(WHAT, &sealed).map_err(corrupted)?;
            entries.extend(snapshot.into_iter().map(|entry| (entry.channel.clone(), entry)));
        }
        for row in rows.iter()? {
            let (channel, sealed) = row?;
            if sealed.value().is_empty() {
                entries.remove(channel.value());
            } else if channel.value() != tables::OWN_SNAPSHOT {
                let entry: KeyedEntry = unseal(WHAT, sealed.value()).map_err(corrupted)?;
                entries.insert(entry.channel.clone(), entry);
            }
        }
        Ok(entries)
    }

    /// Adds the changes for records of own entries.
    pub(super) fn change_own<'a>(
        &self,
        records: &[&'a Record],
        changes: &mut Vec<Change<'a>>,
    ) -> Result<(), redb::Error> {
        if records.is_empty() {
            return Ok(());
        }

        let snapshot_len = self.snapshot_len()?;
        if records.len() < SNAPSHOT_MIN.max(snapshot_len / 4) {
            for record in records {
                match record {
                    Record::DropOwn(channel) if snapshot_len > 0 => {
                        changes.push(Change::put(TableId::Own, channel.as_str().as_bytes(), Vec::new()))
                    }
                    _ => Change::of(record, changes),
                }
            }
            return Ok(());
        }

        // Many entries: a new snapshot replaces all rows.
        let mut entries = self.own_entries()?;
        for record in records {
            match record {
                Record::Own(entry) => entries.insert(entry.channel.clone(), entry.clone()),
                Record::DropOwn(channel) => entries.remove(channel),
                _ => None,
            };
        }

        let sealed = seal(&entries.values().collect::<Vec<_>>());
        changes.push(Change::clear(TableId::Own));
        changes.push(Change::put(TableId::Own, tables::OWN_SNAPSHOT.as_bytes(), compress(&sealed).into_owned()));
        changes.push(Change::put(TableId::Meta, tables::OWN_SNAPSHOT_LEN.as_bytes(), seal(&entries.len())));
        Ok(())
    }

    fn snapshot_len(&self) -> Result<usize, redb::Error> {
        let meta = self.db().begin_read()?.open_table(tables::META)?;
        let stored = meta.get(tables::OWN_SNAPSHOT_LEN)?;
        stored.map_or(Ok(0), |stored| unseal(WHAT, stored.value()).map_err(corrupted))
    }
}

fn corrupted(error: Corrupt) -> redb::Error {
    redb::Error::Corrupted(error.to_string())
}
