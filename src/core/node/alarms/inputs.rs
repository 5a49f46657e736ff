//! Builds alerting's read-only view of the topology: the documents, the leader, and the other gateways and regions.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::alerting::{Cluster, Inputs, RegionState};
use crate::cluster::consensus::Group;
use crate::data::alarm::losses::Loss;
use crate::data::alarm::state::Alarms;
use crate::data::ledger::document::Document;
use crate::data::system::Outline;
use crate::interface::view::Liveness;
use crate::node::leadership::leadership;
use crate::node::losses;
use crate::node::rules::RuleState;
use crate::node::topology::Topology;
use sensorctl_values::id::{NodeId, RegionId, StoreId, Voter};
use sensorctl_values::time::{Mono, Now, Wall};

/// A global document's list of overdue regions is trusted until the next document is this late.
const GLOBAL_LATE_MAX: Duration = Duration::from_secs(60);

/// Calls a function with the inputs of alerting. `None` until the node has started.
pub(super) fn with_inputs<T>(
    topology: Topology<'_>,
    rules: &RuleState,
    outline: Option<&Outline>,
    call: impl FnOnce(&Inputs<'_>) -> T,
) -> Option<T> {
    let Topology { params, access, .. } = topology;
    let none = Alarms::default();
    let committed = topology.group().and_then(Group::committed);
    let index = committed.map(|document| document.header().index);
    let (rule_set, agreed_rules) = rules.for_alerting(&params.region, index);

    Some(call(&Inputs {
        params,
        started: topology.replication.began()?,
        replica: topology.replica(),
        roster: access.roster(),
        cluster: &ClusterState { topology, outline },
        leadership: leadership(topology),
        index,
        taken_at: committed.map(|document| document.header().taken_at.time.wall()),
        committed: topology.committed_alarms().unwrap_or(&none),
        accepted: topology.accepted_alarms().unwrap_or(&none),
        rule_set,
        agreed_rules,
        fusion: rules.fusion(),
        has_other_regions: has_other_regions(topology),
    }))
}

/// Whether the cluster has other regions, or had them before a restore.
pub(super) fn has_other_regions(topology: Topology<'_>) -> bool {
    topology.count_regions() > 1 || topology.access.roster().awaits_sites(&topology.params.region)
}

/// Answers the questions of alerting about other gateways and regions.
struct ClusterState<'a> {
    topology: Topology<'a>,
    /// The newest global checkpoint that gossip has announced. This node may lack its document (H16).
    outline: Option<&'a Outline>,
}

impl ClusterState<'_> {
    /// Whether a region's report is overdue according to the newest global document. `None` if that document is stale
    /// itself.
    fn is_overdue(&self, region: &RegionId, now: Wall) -> Option<bool> {
        let by_document = self.topology.top()?.committed().map(Document::header).map(|header| {
            let is_stale = header.regions.get(region).is_none_or(|referenced| referenced.stale_ms.is_some());
            (header.taken_at.time.wall(), is_stale)
        });
        let by_outline = self.outline.map(|outline| (outline.taken_at, outline.stale.contains(region)));
        let (taken, is_stale) = by_document.max(by_outline)?;

        let interval = self.topology.params.top.checkpoint_interval * self.topology.params.uplink.idle_factor;
        (now < taken + interval + GLOBAL_LATE_MAX).then_some(is_stale)
    }
}

impl Cluster for ClusterState<'_> {
    fn liveness(&self, node: &NodeId) -> Option<Liveness> {
        self.topology.replication.liveness_of(node)
    }

    fn loss_of(&self, node: &NodeId, now: Now) -> Option<Loss> {
        losses::loss_of(self.topology, node, None, now)
    }

    fn start_of(&self, node: &NodeId) -> Option<Wall> {
        losses::start_of(self.topology, node)
    }

    fn is_remote(&self, node: &NodeId) -> bool {
        if self.topology.replication.is_remote(node) {
            return true;
        }
        if self.topology.top().is_none() {
            return false;
        }
        // What others say about a gateway gives it a liveness even after its `@node` has expired.
        let is_known = self.topology.replica().member(node).is_some() || self.topology.is_running(node);
        if *node == self.topology.me.node || is_known {
            return false;
        }

        match self.region_of(node) {
            Some(region) => region != self.topology.params.region,
            None => self.topology.committed_alarms().is_some_and(|alarms| alarms.departed.contains_key(node)),
        }
    }

    fn region_of(&self, node: &NodeId) -> Option<RegionId> {
        if let Some(info) = self.topology.replica().member(node) {
            return Some(info.region.clone());
        }

        // The `@node` of a dead gateway expires before its readings and its alarms do.
        let mut listed = self.topology.top().into_iter().flat_map(|top| top.newest().header().all_regions());
        let voting =
            listed.find(|(_, voters)| voters.iter().any(|voter| voter.node == *node)).map(|(region, _)| region);
        let roster = self.topology.access.roster();
        voting
            .or_else(|| roster.keys_of(node).find_map(|key| roster.gateway(&key)?.region.as_ref()))
            .cloned()
            .or_else(|| self.topology.restored_region_of(node))
    }

    fn is_hub_of(&self, hub: &RegionId, site: &RegionId) -> bool {
        let has_no_vote = self.topology.top().is_some_and(|top| !top.voters().regions().contains_key(site));
        has_no_vote && self.topology.preferred_regions().contains(hub)
    }

    fn is_restored_here(&self, node: &NodeId) -> bool {
        self.topology.restored_region_of(node).is_some_and(|region| region == self.topology.params.region)
    }

    fn epoch_of(&self, region: &RegionId) -> u64 {
        self.topology.top().and_then(Group::committed).map_or(0, |global| global.epoch_of(region))
    }

    fn peers(&self) -> BTreeMap<NodeId, Mono> {
        let sessions = self.topology.sessions;
        sessions.peers().into_iter().filter_map(|peer| Some((peer.clone(), sessions.heard(&peer)?))).collect()
    }

    fn regions(&self, now: Wall) -> BTreeMap<RegionId, RegionState> {
        let absent = self.topology.absent_regions();
        let mut hubs = self.topology.preferred_regions();
        if hubs.is_empty() && !absent.is_empty() {
            hubs.push(self.topology.params.region.clone());
        }
        let state = |region: &RegionId, voters| RegionState {
            voters,
            is_hub: hubs.contains(region),
            needs_hub: self.topology.is_region_metered(region),
            is_overdue: self.is_overdue(region, now),
        };

        let mut regions = BTreeMap::new();
        if let Some(hierarchy) = self.topology.hierarchy {
            for (region, listed) in hierarchy.group().newest().header().all_regions() {
                let voters = hierarchy.regions().voters(region).unwrap_or(listed);
                regions.insert(region.clone(), state(region, voters.clone()));
            }
        }
        for (region, nodes) in absent {
            let voters = nodes.into_iter().map(|node| Voter { node, store: StoreId(0) }).collect();
            regions.insert(region, RegionState { voters, is_hub: false, needs_hub: false, is_overdue: None });
        }
        if let Some(group) = self.topology.group() {
            let own = &self.topology.params.region;
            regions.insert(own.clone(), state(own, group.voters().iter().cloned().collect()));
        }
        regions
    }
}
