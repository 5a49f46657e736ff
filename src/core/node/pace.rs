//! Checkpoint frequency. Each checkpoint wears the disks of all voters, so they are rare unless needed.
//!
//! Decides when the next one is due. What is in it, and who agrees to it, is decided elsewhere (see `region`).

use std::time::Duration;

use crate::cx::Cx;
use crate::id::RegionId;
use crate::node::compat;
use crate::params::Params;
use crate::region::{Region, TopLevel};
use crate::replication::Replication;
use crate::state::entry::{Key, Value};
use crate::system;
use crate::system::Waiting;
use crate::topology::Topology;

/// Brings the region's next checkpoint forward when somebody needs it.
#[derive(Debug)]
pub(super) struct Pace {
    region: RegionId,
    interval_min: Duration,
    /// True if there is a top level, and no reading of the region has changed since its last checkpoint was begun.
    awaits_change: bool,
}

impl Pace {
    pub(super) fn new(params: &Params) -> Self {
        Self {
            region: params.region.clone(),
            interval_min: params.consensus.checkpoint_interval_min(),
            awaits_change: false,
        }
    }

    /// Tells the leader that writes of our clients wait for a checkpoint.
    pub(super) fn request_checkpoint(&self, cx: &mut Cx<'_>, region: &mut Region, replication: &mut Replication) {
        let waiting = Waiting { region: self.region.clone() };
        if region.is_leader() {
            self.on_waiting(region, &waiting);
        } else {
            replication.publish(cx, system::channel(system::WAITING), Value::of(&waiting));
        }
    }

    /// A client of some gateway waits for a checkpoint.
    pub(super) fn on_waiting(&self, region: &mut Region, waiting: &Waiting) {
        if waiting.region == self.region
            && let Some(group) = region.group_mut()
        {
            group.checkpoint_within(self.interval_min);
        }
    }

    /// An entry has changed. Other regions are to learn soon of new readings of ours, and of gateways that come or go.
    #[inline]
    pub(super) fn on_entry_changed(&mut self, region: &mut Region, replication: &Replication, key: &Key) {
        let is_relevant =
            || !key.channel.is_system() || key.channel.as_str() == system::NODE || system::is_forget(&key.channel);
        if self.awaits_change && is_relevant() && !replication.is_remote(&key.origin) {
            self.on_region_changed(region);
        }
    }

    /// The next checkpoint will differ from the last.
    pub(super) fn on_region_changed(&mut self, region: &mut Region) {
        if let Some(group) = region.group_mut()
            && std::mem::take(&mut self.awaits_change)
        {
            group.checkpoint_within(self.interval_min);
        }
    }

    pub(super) fn on_checkpoint_begun(&mut self, top: TopLevel) {
        self.awaits_change = top == TopLevel::Present;
    }

    /// For the leader, after a commit: the shortest time to the next checkpoint that any gateway or region needs.
    pub(super) fn next_interval(&self, topology: Topology<'_>) -> Option<Duration> {
        let members = topology.replication.local_members().filter(|(_, info)| !info.left);
        let for_members = members.map(|(_, info)| compat::checkpoint_interval(info)).min();
        // An older version considers a long-silent region stale.
        let must_report = !self.awaits_change || !(topology.is_quiet() || topology.replication.is_metered());
        let for_top = (topology.hierarchy.is_some() && must_report).then_some(self.interval_min);
        for_members.into_iter().chain(for_top).min()
    }
}
