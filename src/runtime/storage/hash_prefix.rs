//! Looks up checkpoints by a prefix of their hash, as printed in command output.

use crate::storage::{ReadError, Storage};
use sensorctl_core::interface::hard_state::Position;
use sensorctl_values::id::{GroupId, Index};

/// Minimum length of a hash prefix.
const DIGITS_MIN: usize = 4;
/// Digits that tables print: enough to be unique among all checkpoints ever taken.
pub const DIGITS_UNIQUE: usize = 12;
/// Checkpoints read at a time.
const PAGE: u64 = 10_000;
/// How many of the newest checkpoints are searched: two months at the default interval.
const SEARCHED_MAX: u64 = 1_000_000;

/// Finds the checkpoint of a ledger whose hash begins with `text`. The inner error says why `text` identifies no
/// checkpoint.
pub fn find(storage: &Storage, group: &GroupId, text: &str) -> Result<Result<Position, String>, ReadError> {
    let text = text.to_lowercase();
    if !(DIGITS_MIN..64).contains(&text.len()) || !text.chars().all(|c| c.is_ascii_hexdigit()) {
        return Ok(Err(format!("{text:?} is neither the index of a checkpoint nor the beginning of its hash")));
    }
    let mut found: Option<Position> = None;
    let mut next = storage.newest(group)?.map(|newest| newest.index.get());
    let oldest = next.unwrap_or(0).saturating_sub(SEARCHED_MAX);
    while let Some(to) = next {
        let from = (to + 1).saturating_sub(PAGE).max(oldest);
        for position in storage.positions(group, Index(from), Index(to))?.into_iter().rev() {
            if !position.hash.to_string().starts_with(&text) {
                continue;
            }
            if text.len() >= DIGITS_UNIQUE {
                return Ok(Ok(position));
            }
            if let Some(other) = found.replace(position) {
                let a = other.index.get();
                let b = position.index.get();
                return Ok(Err(format!("the hashes of checkpoints {a} and {b} begin with {text}: give more digits")));
            }
        }
        next = from.checked_sub(1).filter(|next| *next >= oldest);
    }
    let checkpoint = match group {
        GroupId::Region(region) => format!("checkpoint of region {region}"),
        GroupId::Top => "global checkpoint".to_owned(),
    };
    Ok(found.ok_or_else(|| format!("no {checkpoint} has a hash that begins with {text}")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use sensorctl_core::data::ledger::document::Document;
    use sensorctl_core::interface::hard_state::Record;
    use sensorctl_values::id::{NodeId, PersistSeq, RegionId, StoreId, Voter};

    #[test]
    fn the_digits_that_tables_print_name_a_checkpoint() {
        let region = RegionId::new("main").unwrap();
        let voter = Voter { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
        let genesis = Document::genesis("lab", BTreeMap::from([(region.clone(), vec![voter])])).unwrap();
        let (hash, group) = (genesis.hash(), GroupId::Region(region));
        let storage = Storage::in_memory().storage;
        let records =
            vec![Record::Document(genesis), Record::Committed(group.clone(), Position { index: Index(0), hash })];
        storage.commit(vec![(PersistSeq(1), records)]).unwrap();
        let find_by_prefix = |text: &str| find(&storage, &group, text).unwrap();
        let expected = Ok(Position { index: Index(0), hash });
        assert_eq!(find_by_prefix(&hash.to_string()[..12]), expected);
        assert_eq!(find_by_prefix(&hash.to_string()[..4].to_uppercase()), expected);
        let other = if hash.to_string().starts_with('0') { "1111" } else { "0000" };
        assert!(find_by_prefix(other).unwrap_err().contains("begins with"));
        assert!(find_by_prefix("latest").unwrap_err().contains("neither"));
    }
}
