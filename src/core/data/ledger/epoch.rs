//! Epochs: the top restarts the ledger of a region that has lost its majority, with new voters (H17).
//!
//! Invariant: each epoch has its own range of indexes and terms. Whatever former voters still commit, no index gets two
//! documents, and all that belongs to a later epoch compares as newer.

use std::collections::{BTreeMap, BTreeSet};

use crate::data::alarm::state::Alarms;
use crate::data::hlc::Stamp;
use crate::data::ledger::document::{Counts, Document, Header};
use crate::data::voters::Voters;
use sensorctl_values::id::epoch::SPAN;
use sensorctl_values::id::{GroupId, Hash, Index, RegionId, Voter};

/// Size of each epoch's range of alarm numbers. If a number were reused, receivers would mistake the new alarm for one
/// that they already have.
pub(crate) const ALARM_SPAN: u64 = 1_000_000;

impl Document {
    /// The first document of an epoch, with a single voter. `parent` is the region's last checkpoint that the top knows.
    pub fn first_of_epoch(region: &RegionId, epoch: u64, voter: Voter, parent: Hash, taken_at: Stamp) -> Self {
        Self::seal(Header {
            group: GroupId::Region(region.clone()),
            index: Index(epoch * SPAN),
            parent: Some(parent),
            anchor: None,
            proposer: voter.node.clone(),
            taken_at,
            voters: Voters::of_region(region.clone(), [voter]).expect("one voter is enough"),
            metered: BTreeMap::new(),
            epochs: BTreeMap::new(),
            counts: Counts::default(),
            body: None,
            fused: None,
            regions: BTreeMap::new(),
            top: None,
            removed: BTreeSet::new(),
            history: Vec::new(),
            alarms: Some(Box::new(Alarms { last: epoch * ALARM_SPAN, ..Alarms::default() })),
            rules: None,
            genesis: None,
        })
    }

    /// In a global document: the first document of a region's present epoch, if the region was recovered.
    pub fn epoch_document(&self, region: &RegionId) -> Option<Self> {
        let first = Self::parse(self.header().epochs.get(region)?).ok()?;
        (first.header().group == GroupId::Region(region.clone())).then_some(first)
    }

    /// In a global document: the present epoch of a region.
    pub(crate) fn epoch_of(&self, region: &RegionId) -> u64 {
        self.epoch_document(region).map_or(0, |first| first.header().index.epoch())
    }
}
