//! Prunes old documents, except the first of each day and those whose readings are still stored.
//!
//! Each document references the last permanently retained one before it, so the remainder is still a chain (see
//! `Document::is_anchor`). Documents of the first build of 0.1.0 reference none and are not pruned. Age is relative to
//! the ledger's newest document, so a wrong clock deletes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use redb::{ReadableDatabase, ReadableTable};

use crate::storage::change::{Change, TableId, ledger_key};
use crate::storage::read::{ReadError, store};
use crate::storage::tables::{seal, unseal};
use crate::storage::{Storage, tables};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::hard_state::{HardState, Position};
use sensorctl_values::id::{GroupId, Hash, Index};

/// Maximum documents scanned per pass, since a leader's writes wait meanwhile.
const SCANNED_MAX: u64 = 1000;

/// The index up to which each ledger has been pruned.
pub(super) type PrunedUpTo = BTreeMap<String, u64>;

impl Storage {
    /// The changes that remove expired documents in one pass.
    pub(super) fn pruning_changes(&self, retention: Duration) -> Result<Vec<Change<'static>>, ReadError> {
        let mut pruned = self.pruned_up_to()?;
        let firsts = self.firsts()?;
        let accepted = self.accepted()?;
        let mut changes = Vec::new();
        let mut has_advanced = false;

        for group in firsts.keys() {
            let Some(newest) = self.newest(group)? else { continue };
            let Some(newest_taken) = self.document(&newest.hash)?.map(|newest| taken_ms(&newest)) else { continue };

            let name = group.to_string();
            let from = match pruned.get(&name) {
                Some(done) => done + 1,
                None => self.first_with_anchor(group, newest.index)?,
            };
            // The ledger of a former epoch no longer grows, and is not pruned.
            let from = from.max(newest.index.epoch_start().get());
            let mut end = (from + SCANNED_MAX).min(newest.index.get());

            for Position { index, hash } in self.positions(group, Index(from), Index(end.saturating_sub(1)))? {
                let Some(document) = self.document(&hash)? else { continue };
                // The checkpoint was taken while the clocks were ahead, so its age is unknown.
                if taken_ms(&document) > newest_taken {
                    continue;
                }
                if taken_ms(&document) + retention.as_millis() as u64 >= newest_taken {
                    end = index.get();
                    break;
                }

                let has_readings = document.header().body.map_or(Ok(false), |body| self.holds_body(&body))?;
                let is_first = firsts.values().any(|first| *first == hash);
                let is_needed = document.is_anchor() || is_first || accepted.contains(&hash) || has_readings;
                if !is_needed {
                    changes.push(Change::remove(TableId::Documents, hash.as_bytes().to_vec()));
                    changes.push(Change::remove(TableId::Ledger, ledger_key(&name, index.get())));
                }
            }

            if end > from {
                pruned.insert(name, end - 1);
                has_advanced = true;
            }
        }

        if has_advanced {
            changes.push(Change::put(TableId::Meta, tables::PRUNED_UP_TO.as_bytes(), seal(&pruned)));
        }
        Ok(changes)
    }

    /// The first ledger index whose document names an anchor. Earlier documents, from the first build of 0.1.0, are
    /// never pruned.
    fn first_with_anchor(&self, group: &GroupId, newest: Index) -> Result<u64, ReadError> {
        let mut without = 0;
        let mut with = newest.get();
        while without < with {
            let middle = without.midpoint(with);
            let at = self.position(group, Index(middle))?;
            let document = at.map(|at| self.document(&at.hash)).transpose()?.flatten();
            if document.is_some_and(|document| document.header().anchor.is_some()) {
                with = middle;
            } else {
                without = middle + 1;
            }
        }
        Ok(with)
    }

    /// How far each ledger has been pruned.
    pub(super) fn pruned_up_to(&self) -> Result<PrunedUpTo, ReadError> {
        let read = self.db().begin_read().map_err(store)?;
        let meta = read.open_table(tables::META).map_err(store)?;
        let pruned = meta.get(tables::PRUNED_UP_TO).map_err(store)?;
        // If it is unreadable, pruning starts over.
        Ok(pruned.and_then(|v| unseal(tables::PRUNED_UP_TO, v.value()).ok()).unwrap_or_default())
    }

    /// The documents that the hard states have accepted, without which the store does not open. An observer's may be very old.
    fn accepted(&self) -> Result<Vec<Hash>, ReadError> {
        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::HARD).map_err(store)?;
        let mut accepted = Vec::new();
        for item in table.iter().map_err(store)? {
            let (_, hard) = item.map_err(store)?;
            accepted.extend(unseal::<HardState>("hard state", hard.value()).map(|hard| hard.accepted.hash));
        }
        Ok(accepted)
    }

    /// The first stored document of each ledger. A ledger may begin with a document of another one.
    fn firsts(&self) -> Result<BTreeMap<GroupId, Hash>, ReadError> {
        let read = self.db().begin_read().map_err(store)?;
        let table = read.open_table(tables::LEDGER).map_err(store)?;
        let mut firsts = BTreeMap::new();
        let mut next = table.first().map_err(store)?.map(|(ledger_key, _)| ledger_key.value().0.to_owned());
        while let Some(name) = next {
            let group: Option<GroupId> = name.parse().ok();
            if let Some(group) = group
                && let Some(first) = self.positions(&group, Index(0), Index(0))?.pop()
            {
                firsts.insert(group, first.hash);
            }
            let mut after = table.range((name.as_str(), u64::MAX)..).map_err(store)?;
            next = after.next().transpose().map_err(store)?.map(|(ledger_key, _)| ledger_key.value().0.to_owned());
        }
        Ok(firsts)
    }
}

fn taken_ms(document: &Document) -> u64 {
    document.header().taken_at.time.wall().as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::hlc::{Hlc, Stamp};
    use sensorctl_core::data::ledger::document::Header;
    use sensorctl_core::interface::hard_state::Record;
    use sensorctl_values::id::{NodeId, PersistSeq, RegionId, StoreId, Voter};
    use sensorctl_values::time::Wall;

    const HOUR_MS: u64 = 3_600_000;

    /// A ledger with a document an hour. The first ones name no anchors, like those of the first build of 0.1.0.
    fn ledger(hours: u64, older: u64) -> Vec<Document> {
        let (node, main) = (NodeId::new("gw-1").unwrap(), RegionId::new("main").unwrap());
        let voter = Voter { node: node.clone(), store: StoreId(1) };
        let mut ledger = vec![Document::genesis("lab", BTreeMap::from([(main.clone(), vec![voter])])).unwrap()];
        for index in 1..hours {
            let last = ledger.last().unwrap();
            ledger.push(Document::seal(Header {
                group: GroupId::Region(main.clone()),
                index: Index(index),
                parent: Some(last.hash()),
                anchor: (index >= older).then(|| last.next_anchor(&GroupId::Region(main.clone()), Index(index - 1))),
                taken_at: Stamp { time: Hlc::new(Wall::from_millis(index * HOUR_MS), 0), node: node.clone() },
                genesis: None,
                epochs: Default::default(),
                metered: Default::default(),
                ..last.header().clone()
            }));
        }
        ledger
    }

    /// The indices of a ledger that remain after the journal has filled often enough to complete pruning.
    fn left(ledger: &[Document], kept_hours: u64) -> Vec<u64> {
        let dir = tempfile::tempdir().unwrap();
        let opened = Storage::open(dir.path()).unwrap();
        opened.storage.prune_after(Duration::from_millis(kept_hours * HOUR_MS));
        let group: GroupId = "region:main".parse().unwrap();
        for (index, document) in (0..).map(Index).zip(ledger) {
            let position = Position { index, hash: document.hash() };
            let records = vec![Record::Document(document.clone()), Record::Committed(group.clone(), position)];
            opened.storage.commit(vec![(PersistSeq(1), records)]).unwrap();
        }
        for _ in 0..=ledger.len() as u64 / SCANNED_MAX {
            let changes = opened.storage.pruning_changes(Duration::from_millis(kept_hours * HOUR_MS)).unwrap();
            let mut writing = opened.storage.writing.lock();
            opened.storage.apply_and_restart(writing.journal.as_mut().unwrap(), changes).unwrap();
        }
        let positions = opened.storage.positions(&group, Index(0), Index(u64::MAX)).unwrap();
        assert!(positions.iter().all(|position| opened.storage.document(&position.hash).unwrap().is_some()));
        positions.into_iter().map(|position| position.index.get()).collect()
    }

    #[test]
    #[ignore = "long"]
    fn old_documents_are_pruned_to_one_a_day_and_those_of_older_versions_stay() {
        let hours = 1500;
        let newest = hours - 1;
        for older in [1, 100] {
            let recent = newest - 48..=newest;
            let days = (0..hours / 24).map(|day| day * 24).filter(|index| *index >= older && index < recent.start());
            let expected: Vec<u64> = (0..older).chain(days).chain(recent.clone()).collect();
            assert_eq!(left(&ledger(hours, older), 48), expected);
        }
        assert_eq!(left(&ledger(30, 1), 48).len(), 30);
    }

    #[test]
    fn an_observer_of_the_top_starts_again_on_an_old_document_without_its_body() {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(dir.path()).unwrap().storage;
        let mut ledger = ledger(100, 1);
        ledger[5] = Document::seal(Header { body: Some(Hash::of(b"of another region")), ..ledger[5].header().clone() });
        let mut records =
            vec![Record::Cluster(ledger[0].hash()), Record::Hard(GroupId::Top, HardState::new(ledger[5].hash()))];
        for (index, document) in (0..).map(Index).zip(ledger) {
            records.push(Record::Committed(GroupId::Top, Position { index, hash: document.hash() }));
            records.push(Record::Document(document));
        }
        storage.commit(vec![(PersistSeq(1), records)]).unwrap();
        let changes = storage.pruning_changes(Duration::from_millis(48 * HOUR_MS)).unwrap();
        storage.apply_and_restart(storage.writing.lock().journal.as_mut().unwrap(), changes).unwrap();
        assert_eq!(storage.position(&GroupId::Top, Index(6)).unwrap(), None);
        drop(storage);
        assert_eq!(Storage::open(dir.path()).unwrap().set_aside, None);
    }

    #[test]
    fn a_pruned_ledger_is_still_a_chain() {
        let ledger = ledger(500, 1);
        let mut anchor = None;
        for index in left(&ledger, 100) {
            let document = &ledger[index as usize];
            assert_eq!(document.header().anchor.map(|anchor| anchor.hash), anchor);
            if document.is_anchor() {
                anchor = Some(document.hash());
            }
        }
    }
}
