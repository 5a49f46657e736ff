//! Checkpoint frequency. Each checkpoint wears the disks of all voters, so they are rare unless needed.
//!
//! Decides when the next one is due. What is in it, and who agrees to it, is decided elsewhere (see `region`).

use std::time::Duration;

use crate::data::fusion::document::Summary;
use crate::data::state::entry::{Key, Value};
use crate::data::system;
use crate::data::system::Waiting;
use crate::interface::cx::Cx;
use crate::interface::message::uplink::BATCH_INTERVAL;
use crate::interface::params::Params;
use crate::node::region::{Region, TopLevel};
use crate::node::replication::Replication;
use crate::node::topology::Topology;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Content;
use sensorctl_values::id::RegionId;

/// Brings the region's next checkpoint forward when somebody needs it.
#[derive(Debug)]
pub(super) struct Pace {
    region: RegionId,
    interval_min: Duration,
    follows_readings: bool,
    /// True if there is a top level, and nothing that it needs soon has changed since the last checkpoint was begun.
    awaits_change: bool,
}

impl Pace {
    pub(super) fn new(params: &Params) -> Self {
        Self {
            region: params.region.clone(),
            interval_min: params.consensus.checkpoint_interval_min(),
            follows_readings: params.uplink.follows_readings,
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

    /// An entry has changed. Other regions are to learn soon of gateways that come or go, and if so configured of new readings.
    #[inline]
    pub(super) fn on_entry_changed(&mut self, region: &mut Region, replication: &Replication, key: &Key) {
        if !self.awaits_change {
            return;
        }

        let is_followed_reading = self.follows_readings && !key.channel.is_system();
        let is_relevant =
            is_followed_reading || key.channel.as_str() == system::NODE || system::is_forget(&key.channel);
        if is_relevant && !replication.is_remote(&key.origin) {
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
    pub(super) fn next_interval(&self, topology: Topology<'_>, rules: &Rules) -> Option<Duration> {
        let members = topology.replication.local_members().filter(|(_, info)| !info.left);
        let for_members = members.filter_map(|(_, info)| info.checkpoint_ms).min().map(Duration::from_millis);

        let for_top = (topology.hierarchy.is_some() && !self.awaits_change).then_some(self.interval_min);

        // The next summary must have reached the top before a sensor of this one expires there.
        let transit = self.interval_min + if topology.params.uplink.metered { BATCH_INTERVAL } else { Duration::ZERO };
        let lifetime = topology.hierarchy.and(topology.region.summary()).and_then(|summary| lifetime(summary, rules));
        let for_estimates = lifetime.map(|lifetime| lifetime.saturating_sub(transit).max(self.interval_min));

        for_members.into_iter().chain(for_top).chain(for_estimates).min()
    }
}

/// For how long a summary has all sound sensors of the region's groups. One that is silent may report at any time, and
/// so counts with its whole `ttl`. Groups without a sensor in this region are not in the summary, and do not count.
fn lifetime(summary: &Summary, rules: &Rules) -> Option<Duration> {
    let general_ms = rules.params().ttl_ms;
    let mut lifetimes_ms = Vec::new();
    for part in &summary.parts {
        if let Some(group) = part.rule.as_deref().and_then(|name| rules.rule_of(name)) {
            lifetimes_ms.push(group.ttl.map_or(general_ms, |ttl| ttl.as_millis()));
        }

        // A sketch does not expire.
        let Content::Members(members) = &part.share.content else { continue };
        for member in members {
            let ttl_ms = member.ttl_ms.unwrap_or(general_ms);
            let age_ms = summary.taken.millis_after(member.time).max(0) as u64;
            lifetimes_ms.push(ttl_ms.checked_sub(age_ms).unwrap_or(ttl_ms));
        }
    }
    lifetimes_ms.into_iter().min().map(Duration::from_millis)
}

/// A region's checkpoint that follows the previous one after this time or later was needed by nobody. Its readings wait
/// for the next global checkpoint of an idle top (H13).
pub(super) fn routine_interval(params: &Params) -> Duration {
    let interval = params.top.checkpoint_interval;
    if params.uplink.follows_readings {
        Duration::MAX
    } else {
        (interval * params.uplink.idle_factor).saturating_sub(interval / 2)
    }
}
