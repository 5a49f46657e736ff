//! Estimates across regions, from the summaries that the leaders of regions publish.

use std::collections::{BTreeMap, BTreeSet};

use crate::data::fusion::document::{Fused, Summary, fuse_global};
use crate::data::ledger::document::RegionCheckpoint;
use crate::data::system;
use crate::data::system::SystemValue;
use crate::node::replication::Replication;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

impl Replication {
    /// The estimates across these regions at time `at`, from the newest summaries. If a summary is not from the
    /// `referenced` checkpoint, the result records which checkpoint it is from, so that the estimates can be recomputed
    /// from the readings.
    pub(crate) fn fuse_regions(
        &self,
        mut summaries: Vec<Summary>,
        regions: &BTreeSet<RegionId>,
        referenced: &BTreeMap<RegionId, RegionCheckpoint>,
        rules: &Rules,
        at: Wall,
    ) -> Option<Box<Fused>> {
        if !self.params.estimates {
            return None;
        }
        summaries.retain(|summary| regions.contains(&summary.region));
        let mut fused = fuse_global(&summaries, rules, at);
        let of: BTreeMap<&RegionId, _> = summaries.iter().map(|summary| (&summary.region, summary.index)).collect();
        let others = regions.iter().map(|region| (region, of.get(region).copied()));
        let others = others.filter(|(region, of)| *of != referenced.get(*region).map(|checkpoint| checkpoint.index));
        fused.of = others.map(|(region, of)| (region.clone(), of)).collect();
        Some(Box::new(fused))
    }

    /// The newest summary of each region, among those published and those `received` by this node alone.
    pub(crate) fn summaries(&self, received: impl Iterator<Item = Summary>) -> Vec<Summary> {
        let channel = system::channel(system::SUMMARY);
        let announced = self.replica.of_channel(channel.as_str());
        let read = announced.filter_map(|(_, entry)| match system::understand(&channel, &entry.value) {
            Ok(SystemValue::Summary(summary)) => Some(*summary),
            _ => None,
        });
        let mut newest: BTreeMap<_, Summary> = BTreeMap::new();
        for summary in read.chain(received) {
            if newest.get(&summary.region).is_none_or(|current| current.taken < summary.taken) {
                newest.insert(summary.region.clone(), summary);
            }
        }
        newest.into_values().collect()
    }
}
