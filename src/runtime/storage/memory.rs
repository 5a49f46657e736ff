//! The store of a gateway without a data directory.
//!
//! It stores only what a running node reads: documents, bodies and ledgers. Other records are needed only after a
//! restart, which an in-memory store does not survive.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::hard_state::{Position, Record};
use sensorctl_values::id::{GroupId, Hash, Index};

/// Documents and bodies share their bytes with those that the node holds.
#[derive(Default)]
pub(super) struct Memory {
    pub documents: BTreeMap<Hash, Document>,
    pub bodies: BTreeMap<Hash, Body>,
    ledgers: BTreeMap<GroupId, BTreeMap<Index, Hash>>,
}

impl Memory {
    pub(super) fn write(&mut self, record: Record) {
        match record {
            Record::Document(document) => drop(self.documents.insert(document.hash(), document)),
            Record::Body(body) => drop(self.bodies.insert(body.hash(), body)),
            Record::DropBody(hash) => drop(self.bodies.remove(&hash)),
            Record::Committed(group, Position { index, hash }) => {
                self.ledgers.entry(group).or_default().insert(index, hash);
            }
            Record::Cluster(_)
            | Record::NoCluster
            | Record::Hard(..)
            | Record::ClockMark(_)
            | Record::Own(_)
            | Record::DropOwn(_)
            | Record::KeepBody(_)
            | Record::Roster(..)
            | Record::LastSeen(_) => {}
        }
    }

    /// Committed positions of a group's ledger, ascending.
    pub(super) fn positions(
        &self,
        group: &GroupId,
        indices: RangeInclusive<Index>,
    ) -> impl DoubleEndedIterator<Item = Position> {
        let found = self.ledgers.get(group).map(|ledger| ledger.range(indices));
        found.into_iter().flatten().map(|(&index, &hash)| Position { index, hash })
    }
}
