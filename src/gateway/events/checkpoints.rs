//! The alarms of each checkpoint of the region. A short alarm is only in checkpoints that lie between two polls.

use std::time::Duration;

use sensorctl_core::data::alarm::state::Alarms;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_values::id::Hash;
use sensorctl_values::time::Wall;

/// How far before the newest checkpoint others are read. A gateway that was away for longer leaves those to its peers.
const LOOKBACK: Duration = Duration::from_secs(60);
/// This many are read whatever their age, if they are stored: those from just before a stop may be in nobody's events.
const LOOKBACK_COUNT: usize = 32;
/// A follower fetches the checkpoints that it has skipped. It has this many polls for that.
const WAITS_MAX: u32 = 3;

/// The position up to which the checkpoints have been read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CheckpointCursor {
    hash: Option<Hash>,
    taken_at: Wall,
    /// The number of successive polls in which a checkpoint was missing.
    waits: u32,
}

impl CheckpointCursor {
    /// Begins after the checkpoint of this time.
    pub(super) fn after(taken_at: Wall) -> Self {
        Self { taken_at, ..Self::default() }
    }

    /// The time and the alarms of each checkpoint that is new, oldest first. `stored` reads a document from the store.
    pub(super) fn advance(
        &mut self,
        newest: &Document,
        stored: impl Fn(&Hash) -> Option<Document>,
    ) -> Vec<(Wall, Alarms)> {
        if self.hash == Some(newest.hash()) {
            return Vec::new();
        }

        let newest_at = newest.header().taken_at.time.wall();
        let is_recent = |document: &Document| newest_at - LOOKBACK < document.header().taken_at.time.wall();
        let mut listed = Vec::new();
        let mut document = newest.clone();
        loop {
            let header = document.header();
            listed.push((header.taken_at.time.wall(), header.alarms.as_deref().cloned().unwrap_or_default()));

            // The parent of an epoch's first document numbers its alarms differently.
            let Some(parent) = header.parent else { break };
            if self.hash == Some(parent) || header.index == header.index.epoch_start() {
                break;
            }
            match stored(&parent) {
                Some(parent) if parent.header().taken_at.time.wall() <= self.taken_at => break,
                Some(parent) if is_recent(&parent) || listed.len() < LOOKBACK_COUNT => document = parent,
                None if is_recent(&document) && self.waits < WAITS_MAX => {
                    self.waits += 1;
                    return Vec::new();
                }
                _ => break,
            }
        }

        *self = Self { hash: Some(newest.hash()), taken_at: newest_at, waits: 0 };
        listed.reverse();
        listed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::hlc::Hlc;
    use sensorctl_values::id::{Index, NodeId, RegionId, StoreId, Voter};

    /// A ledger with a checkpoint each second, whose last alarm number is its index.
    fn ledger(length: u64) -> Vec<Document> {
        let voter = Voter { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
        let mut ledger = vec![Document::genesis("c", [(RegionId::new("main").unwrap(), vec![voter])].into()).unwrap()];
        for index in 1..length {
            let parent = ledger.last().unwrap();
            let mut header = parent.header().clone();
            header.index = Index(index);
            header.parent = Some(parent.hash());
            header.taken_at.time = Hlc::new(Wall::from_millis(index * 1000), 0);
            header.alarms = Some(Box::new(Alarms { last: index, ..Alarms::default() }));
            ledger.push(Document::seal(header));
        }
        ledger
    }

    fn read(cursor: &mut CheckpointCursor, newest: &Document, stored: &[Document]) -> Vec<u64> {
        let listed = cursor.advance(newest, |hash| stored.iter().find(|document| document.hash() == *hash).cloned());
        listed.into_iter().map(|(_, alarms)| alarms.last).collect()
    }

    #[test]
    fn each_checkpoint_is_read_once_and_in_order() {
        let ledger = ledger(100);
        let mut cursor = CheckpointCursor::after(Wall::from_millis(2000));
        assert_eq!(read(&mut cursor, &ledger[5], &ledger), [3, 4, 5]);
        assert_eq!(read(&mut cursor, &ledger[5], &ledger), [0; 0]);
        assert_eq!(read(&mut cursor, &ledger[8], &ledger), [6, 7, 8]);
        assert_eq!(read(&mut cursor, &ledger[99], &ledger), Vec::from_iter(40..100));
    }

    #[test]
    fn the_checkpoints_from_just_before_a_long_stop_are_read() {
        let ledger = ledger(10);
        let mut header = ledger[9].header().clone();
        header.taken_at.time = Hlc::new(Wall::from_millis(3_600_000), 0);
        let mut cursor = CheckpointCursor::after(Wall::from_millis(6000));
        assert_eq!(read(&mut cursor, &Document::seal(header), &ledger), [7, 8, 9]);
    }

    #[test]
    fn a_skipped_checkpoint_is_awaited_but_not_for_ever() {
        let ledger = ledger(10);
        let mut cursor = CheckpointCursor::after(Wall::from_millis(2000));
        assert_eq!(read(&mut cursor, &ledger[5], &ledger[4..]), [0; 0]);
        assert_eq!(read(&mut cursor, &ledger[5], &ledger), [3, 4, 5]);

        let polls: Vec<_> = (0..=WAITS_MAX).map(|_| read(&mut cursor, &ledger[9], &ledger[8..])).collect();
        assert_eq!(polls.concat(), [8, 9]);
    }
}
