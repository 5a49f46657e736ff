//! Translates records into table changes. The store and its journal use the same list of changes.
//!
//! Invariant: applying a list of changes is idempotent.

use std::borrow::Cow;

use redb::{Key, Table, WriteTransaction};

use crate::storage::compression::compress;
use crate::storage::tables;
use crate::storage::tables::seal;
use sensorctl_core::interface::hard_state::Record;

/// A table, by its number in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum TableId {
    Meta = 0,
    Hard = 1,
    Documents = 2,
    Bodies = 3,
    Ledger = 4,
    Held = 5,
    Own = 6,
}

impl TableId {
    const ALL: [Self; 7] = [Self::Meta, Self::Hard, Self::Documents, Self::Bodies, Self::Ledger, Self::Held, Self::Own];
}

/// One change of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change<'a> {
    table: TableId,
    /// The row's key; `None` means all rows, and is valid only for deletion.
    key: Option<Cow<'a, [u8]>>,
    /// The new value; `None` deletes the key.
    value: Option<Cow<'a, [u8]>>,
}

impl<'a> Change<'a> {
    pub(super) fn put(table: TableId, key: impl Into<Cow<'a, [u8]>>, value: impl Into<Cow<'a, [u8]>>) -> Self {
        Self { table, key: Some(key.into()), value: Some(value.into()) }
    }

    pub(super) fn remove(table: TableId, key: impl Into<Cow<'a, [u8]>>) -> Self {
        Self { table, key: Some(key.into()), value: None }
    }

    /// Removes all rows.
    pub(super) fn clear(table: TableId) -> Self {
        Self { table, key: None, value: None }
    }

    /// Compresses the value if it is a document or a body.
    pub(super) fn compress(&mut self) {
        if let (TableId::Documents | TableId::Bodies, Some(Cow::Borrowed(value))) = (self.table, &self.value) {
            self.value = Some(compress(value));
        }
    }

    /// Adds the changes for a record, except the clock watermark: see `marks`.
    pub(super) fn of(record: &'a Record, all: &mut Vec<Self>) {
        let change = match record {
            Record::Cluster(id) => Self::put(TableId::Meta, tables::CLUSTER.as_bytes(), seal(id)),
            Record::NoCluster => {
                all.push(Self::remove(TableId::Meta, tables::CLUSTER.as_bytes()));
                Self::clear(TableId::Hard)
            }
            Record::Hard(group, state) => Self::put(TableId::Hard, group.to_string().into_bytes(), seal(state)),
            Record::Document(document) => {
                Self::put(TableId::Documents, document.hash().as_bytes().to_vec(), document.bytes().as_bytes())
            }
            Record::Body(body) => Self::put(TableId::Bodies, body.hash().as_bytes().to_vec(), body.packed()),
            Record::Committed(group, position) => {
                let key = ledger_key(&group.to_string(), position.index.get());
                Self::put(TableId::Ledger, key, seal(&position.hash))
            }
            Record::ClockMark(_) => return,
            Record::Own(entry) => Self::put(TableId::Own, entry.channel.as_str().as_bytes(), seal(entry)),
            Record::KeepBody(stored) => Self::put(TableId::Held, stored.hash.as_bytes().to_vec(), seal(stored)),
            Record::DropBody(hash) => {
                all.push(Self::remove(TableId::Bodies, hash.as_bytes().to_vec()));
                Self::remove(TableId::Held, hash.as_bytes().to_vec())
            }
            Record::DropOwn(channel) => Self::remove(TableId::Own, channel.as_str().as_bytes()),
            Record::Roster(about, line) => {
                Self::put(TableId::Meta, format!("{}{about}", tables::ROSTER).into_bytes(), seal(line))
            }
            Record::LastSeen(addrs) => Self::put(TableId::Meta, tables::LAST_SEEN.as_bytes(), seal(addrs)),
        };
        all.push(change);
    }

    /// Size of the change as [`encode`] writes it.
    pub(crate) fn encoded_len(&self) -> usize {
        1 + [&self.key, &self.value]
            .into_iter()
            .map(|part| 4 + part.as_ref().map_or(0, |part| part.len()))
            .sum::<usize>()
    }
}

/// Applies the changes in order.
pub(super) fn apply(write: &WriteTransaction, changes: &[Change<'_>]) -> Result<(), redb::Error> {
    // Most changes are entries of our own, thousands in a row: their table is opened once for all of them.
    for row in changes.chunk_by(|a, b| a.table == b.table) {
        match row[0].table {
            TableId::Meta => change(&mut write.open_table(tables::META)?, row, text)?,
            TableId::Hard => change(&mut write.open_table(tables::HARD)?, row, text)?,
            TableId::Own => change(&mut write.open_table(tables::OWN)?, row, text)?,
            TableId::Documents => change(&mut write.open_table(tables::DOCUMENTS)?, row, |key| key)?,
            TableId::Bodies => change(&mut write.open_table(tables::BODIES)?, row, |key| key)?,
            TableId::Held => change(&mut write.open_table(tables::HELD)?, row, |key| key)?,
            TableId::Ledger => change(&mut write.open_table(tables::LEDGER)?, row, ledger_position)?,
        }
    }
    Ok(())
}

fn change<K: Key>(
    table: &mut Table<'_, K, &'static [u8]>,
    changes: &[Change<'_>],
    read: impl for<'k> Fn(&'k [u8]) -> K::SelfType<'k>,
) -> Result<(), redb::Error> {
    for Change { key, value, .. } in changes {
        match (key, value) {
            (Some(key), Some(value)) => drop(table.insert(read(key), &value[..])?),
            (Some(key), None) => drop(table.remove(read(key))?),
            (None, _) => table.retain(|_, _| false)?,
        }
    }
    Ok(())
}

fn text(key: &[u8]) -> &str {
    std::str::from_utf8(key).expect("names are written as text, and the journal checks its bytes")
}

/// Encodes a ledger position: the index, then the group's name.
pub(super) fn ledger_key(group: &str, index: u64) -> Vec<u8> {
    [&index.to_le_bytes()[..], group.as_bytes()].concat()
}

fn ledger_position(key: &[u8]) -> (&str, u64) {
    let (index, group) = key.split_first_chunk().expect("a ledger position begins with its index");
    (text(group), u64::from_le_bytes(*index))
}

/// Length that marks an absent key or value.
const NO_PART: u32 = u32::MAX;

/// Encodes each change as its table, then its length-prefixed key and value.
pub(super) fn encode(changes: &[Change<'_>]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(changes.iter().map(Change::encoded_len).sum());
    for Change { table, key, value } in changes {
        bytes.push(*table as u8);
        for part in [key, value] {
            let length = part.as_ref().map_or(NO_PART, |part| part.len() as u32);
            bytes.extend(length.to_le_bytes());
            bytes.extend_from_slice(part.as_deref().unwrap_or_default());
        }
    }
    bytes
}

/// Decodes the output of [`encode`]; `None` if the bytes are malformed.
pub(super) fn decode(mut bytes: &[u8]) -> Option<Vec<Change<'_>>> {
    let mut changes = Vec::new();
    while let Some((table, rest)) = bytes.split_first() {
        bytes = rest;
        let table = *TableId::ALL.get(usize::from(*table))?;
        let key = take_part(&mut bytes)?;
        let value = take_part(&mut bytes)?;
        changes.push(Change { table, key, value });
    }
    Some(changes)
}

#[expect(clippy::option_option, reason = "the outer None is invalid input, the inner None an absent part")]
fn take_part<'a>(bytes: &mut &'a [u8]) -> Option<Option<Cow<'a, [u8]>>> {
    let (length, rest) = bytes.split_first_chunk()?;
    let length = u32::from_le_bytes(*length);
    if length == NO_PART {
        *bytes = rest;
        return Some(None);
    }
    let (part, rest) = rest.split_at_checked(length as usize)?;
    *bytes = rest;
    Some(Some(part.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::interface::hard_state::Position;
    use sensorctl_values::id::{GroupId, Hash, Index};

    #[test]
    fn changes_read_back_are_the_same() {
        let records = [
            Record::NoCluster,
            Record::Committed(GroupId::Top, Position { index: Index(7), hash: Hash::of(b"x") }),
            Record::DropBody(Hash::of(b"y")),
        ];
        let mut changes = Vec::new();
        records.iter().for_each(|record| Change::of(record, &mut changes));
        let bytes = encode(&changes);
        assert_eq!(decode(&bytes), Some(changes.clone()));
        assert_eq!(changes.len(), 5);
        assert_eq!(bytes.len(), changes.iter().map(Change::encoded_len).sum::<usize>());
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(ledger_position(changes[2].key.as_deref().unwrap()), ("top", 7));
    }
}
