//! How long this region's checkpoints say that its chains are, and which losses this gateway has accepted.
//!
//! A file in the data directory has the result for the older part of the ledger, so that a start reads only the rest.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use sensorctl_core::data::roster::AcceptedLoss;
use sensorctl_core::services::coverage::Checkpointed;
use sensorctl_runtime::file;
use sensorctl_runtime::storage::{ReadError, Storage};
use sensorctl_values::id::{ClusterId, GroupId, Index, RegionId};

const FILE: &str = "history-checkpointed.json";
/// The file is written after this many documents.
const DOCUMENTS_PER_WRITE: usize = 1000;
/// The last documents of a gap reach the disk within this many rounds after it ends.
const ROUNDS_AFTER_GAP: u32 = 2;
/// A gap is given up after this many rounds without a document, since no gateway may have the next one.
const ROUNDS_IN_GAP: u32 = 600;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The ledger that was read. A recovery changes the cluster, and a move the region.
    ledger: Option<(ClusterId, RegionId)>,
    /// All documents before this index are in `chains`.
    next: u64,
    pub chains: Checkpointed,
    /// True until the losses from before the upgrade to version 0.2 are accepted.
    pub is_upgrading: bool,
    /// An outpost cannot put these on the roster.
    pub accepted: Vec<AcceptedLoss>,
}

impl Record {
    /// Writes the file if there is none. Only a store of 0.1.7 or older `has_run_before` without it.
    pub(crate) fn create(dir: &Path, has_run_before: bool) {
        if !dir.join(FILE).exists() {
            Self { is_upgrading: has_run_before, ..Self::default() }.store_or_warn(Some(dir));
        }
    }

    /// Reads the file. If that fails, the whole ledger is read again.
    pub(crate) fn open(dir: Option<&Path>) -> Self {
        let json = dir.and_then(|dir| fs::read(dir.join(FILE)).ok());
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    pub(crate) fn store(&self, dir: Option<&Path>) -> io::Result<()> {
        dir.map_or(Ok(()), |dir| file::replace(&dir.join(FILE), &serde_json::to_vec(self)?))
    }

    fn store_or_warn(&self, dir: Option<&Path>) {
        if let Err(error) = self.store(dir) {
            tracing::warn!(file = FILE, err = %error, "cannot record how long the history should be");
        }
    }
}

/// The record, and a copy of it that can be read while the disk hangs.
#[derive(Debug, Default)]
pub(crate) struct SharedRecord {
    /// Locked during a change, including its reads and writes.
    pub record: tokio::sync::Mutex<Record>,
    published: RwLock<Option<Arc<Record>>>,
}

impl SharedRecord {
    pub(crate) fn publish(&self, record: &Record) {
        if self.published().as_deref() != Some(record) {
            *self.published.write() = Some(Arc::new(record.clone()));
        }
    }

    /// `None` until the ledger has been read once.
    pub(crate) fn published(&self) -> Option<Arc<Record>> {
        self.published.read().clone()
    }
}

/// The state of a region's ledger.
#[derive(Clone, Debug)]
pub(crate) struct Ledger {
    pub id: (ClusterId, RegionId),
    pub committed: Index,
    /// True while older documents are being fetched.
    pub has_gaps: bool,
}

/// Reads each document of a ledger once.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The documents from [`Record::next`] on that were read.
    read: BTreeSet<Index>,
    had_gaps: bool,
    /// The rounds since a gap began or ended, or an older document arrived.
    quiet_rounds: u32,
}

impl Reader {
    /// True if all documents of this ledger are read.
    pub(crate) fn is_done(&self, record: &Record, ledger: &Ledger) -> bool {
        let next = self.read.last().map_or(record.next, |last| last.get() + 1);
        record.ledger.as_ref() == Some(&ledger.id)
            && self.had_gaps == ledger.has_gaps
            && !self.expects_older()
            && next > ledger.committed.get()
    }

    /// Adds the documents that are new on disk. Blocks meanwhile.
    pub(crate) fn read(&mut self, record: &mut Record, storage: &Storage, ledger: &Ledger) -> Result<(), ReadError> {
        if record.ledger.replace(ledger.id.clone()).as_ref() != Some(&ledger.id) {
            record.next = 0;
            record.chains = Checkpointed::default();
            *self = Self::default();
        }

        let newest = self.read.last().copied();
        let mut has_older = false;
        let group = GroupId::Region(ledger.id.1.clone());
        for position in storage.positions(&group, Index(record.next), ledger.committed)? {
            if self.read.insert(position.index) {
                has_older |= Some(position.index) < newest;
                // A damaged document is for `checkpoint verify` to report.
                if let Ok(Some(document)) = storage.document(&position.hash) {
                    record.chains.add(&document);
                }
            }
        }

        self.count_round(ledger.has_gaps, has_older);
        if !self.expects_older() && self.read.len() >= DOCUMENTS_PER_WRITE {
            record.next = std::mem::take(&mut self.read).last().map_or(record.next, |last| last.get() + 1);
            record.store_or_warn(storage.dir());
        }
        Ok(())
    }

    fn count_round(&mut self, has_gaps: bool, has_older: bool) {
        let has_changed = std::mem::replace(&mut self.had_gaps, has_gaps) != has_gaps;
        self.quiet_rounds = if has_changed || has_older { 0 } else { self.quiet_rounds.saturating_add(1) };
    }

    fn expects_older(&self) -> bool {
        self.quiet_rounds < if self.had_gaps { ROUNDS_IN_GAP } else { ROUNDS_AFTER_GAP }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_has_run_without_the_file_is_upgrading() {
        for has_run_before in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let start = |has_run_before| {
                Record::create(dir.path(), has_run_before);
                Record::open(Some(dir.path())).is_upgrading
            };
            assert_eq!(start(has_run_before), has_run_before);
            assert_eq!(start(true), has_run_before, "after a restart");

            fs::write(dir.path().join(FILE), "{").unwrap();
            assert!(!start(true), "a damaged file accepts no loss");
        }
    }

    #[test]
    fn a_gap_is_awaited_while_its_documents_arrive_and_not_for_ever() {
        let mut reader = Reader::default();
        let mut expects_after = |rounds, has_gaps, has_older| {
            (0..rounds).for_each(|_| reader.count_round(has_gaps, has_older));
            reader.expects_older()
        };

        assert!(!expects_after(ROUNDS_AFTER_GAP, false, false));
        assert!(expects_after(2 * ROUNDS_IN_GAP, true, true));
        assert!(!expects_after(ROUNDS_IN_GAP, true, false));
        assert!(expects_after(1, false, false), "its last documents are on their way to the disk");
    }
}
