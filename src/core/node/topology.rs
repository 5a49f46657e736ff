//! A read-only view of the cluster, on which the components of a node base their decisions: leaders, regions, uplinks and
//! which gateways run.

use std::collections::BTreeMap;

use crate::cluster::access::Access;
use crate::cluster::consensus::Group;
use crate::cluster::gossip::HubGateway;
use crate::cluster::hierarchy::{Claim, Hierarchy};
use crate::cluster::session::Sessions;
use crate::data::alarm::state::Alarms;
use crate::data::hlc::Hlc;
use crate::data::replica::Replica;
use crate::data::roster::Setting;
use crate::data::state::entry::Entry;
use crate::data::system;
use crate::data::system::UplinkReport;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::params::Params;
use crate::interface::view::Liveness;
use crate::node::region::Region;
use crate::node::replication::Replication;
use sensorctl_values::id::{LinkId, NodeId, RegionId, Voter};
use sensorctl_values::time::{Now, Wall};

/// Number of preferred regions: the first regions, which campaign first and to whose leaders all other leaders keep a
/// link.
const PREFERRED_REGIONS: usize = 3;

/// Above this many regions, non-preferred ones campaign later, and observers do not fetch every global document.
const FEW_REGIONS: usize = 8;

#[derive(Clone, Copy)]
pub(crate) struct Topology<'a> {
    pub(crate) params: &'a Params,
    pub(crate) me: &'a Voter,
    pub(crate) access: &'a Access,
    pub(crate) sessions: &'a Sessions,
    pub(crate) replication: &'a Replication,
    pub(crate) region: &'a Region,
    pub(crate) hierarchy: Option<&'a Hierarchy>,
}

/// Like `Node::topology`, but borrows only these fields, so that a component can be borrowed mutably beside them.
macro_rules! topology {
    ($node:expr) => {
        $crate::node::topology::Topology {
            params: &$node.params,
            me: &$node.me,
            access: &$node.access,
            sessions: &$node.sessions,
            replication: &$node.replication,
            region: &$node.region,
            hierarchy: $node.hierarchy.as_ref(),
        }
    };
}
pub(crate) use topology;

impl<'a> Topology<'a> {
    pub(crate) fn replica(&self) -> &'a Replica {
        self.replication.replica()
    }

    pub(crate) fn group(&self) -> Option<&'a Group> {
        self.region.group()
    }

    pub(crate) fn top(&self) -> Option<&'a Group> {
        self.hierarchy.map(Hierarchy::group)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.region.is_leader()
    }

    /// The alarms of the region's newest committed document.
    pub(crate) fn committed_alarms(&self) -> Option<&'a Alarms> {
        self.group()?.committed()?.header().alarms.as_deref()
    }

    /// The alarms of the region's newest accepted document.
    pub(crate) fn accepted_alarms(&self) -> Option<&'a Alarms> {
        self.group()?.accepted().header().alarms.as_deref()
    }

    /// False in a flat cluster, and until this gateway has joined the top level.
    pub(crate) fn has_top(&self) -> bool {
        self.hierarchy.is_some()
    }

    /// True while this gateway has no committed document, as after the loss of its store.
    fn lacks_ledger(&self) -> bool {
        self.top().is_none() && self.group().and_then(Group::committed).is_none()
    }

    pub(crate) fn count_regions(&self) -> usize {
        if self.lacks_ledger() {
            return 1 + self.other_regions_of_roster().len();
        }

        let header = self.top().map(|top| top.newest().header());
        header.map_or(1, |header| header.voters.regions().len() + header.metered.len())
    }

    pub(crate) fn has_many_regions(&self) -> bool {
        self.count_regions() > FEW_REGIONS
    }

    /// True if this node fetches every global document. Otherwise the top-level leader serves that ledger (H16).
    pub(crate) fn follows_top(&self) -> bool {
        if self.replication.is_metered() {
            return false;
        }

        !self.has_many_regions() || self.group().into_iter().chain(self.top()).any(Group::is_voter) || !self.has_top()
    }

    /// The top-level leader, and its term.
    pub(crate) fn top_claim(&self) -> Option<Claim> {
        let hierarchy = self.hierarchy?;
        let top = hierarchy.group();
        let claimed = hierarchy.regions().top_claim();
        let followed = top.leader().map(|leader| Claim { term: top.hard().term, node: leader.clone() });
        // A gateway that has lost its vote gets no heartbeats from later leaders.
        let claimed = claimed
            .filter(|claim| !top.is_voter() && followed.as_ref().is_none_or(|followed| followed.term < claim.term));
        claimed.cloned().or(followed)
    }

    /// The leader of the top, as far as this node knows.
    pub(crate) fn top_leader(&self) -> Option<NodeId> {
        self.top_claim().map(|claim| claim.node)
    }

    pub(crate) fn leads_top(&self) -> bool {
        self.hierarchy.is_some_and(|hierarchy| hierarchy.group().is_leader())
    }

    /// The first `PREFERRED_REGIONS` voting regions.
    pub(crate) fn preferred_regions(&self) -> Vec<RegionId> {
        let Some(voters) = self.top().map(Group::voters) else { return Vec::new() };
        let first = self.params.initial_voters.keys().filter(|region| voters.regions().contains_key(*region));
        let first: Vec<RegionId> = first.take(PREFERRED_REGIONS).cloned().collect();
        if first.is_empty() { voters.regions().keys().take(PREFERRED_REGIONS).cloned().collect() } else { first }
    }

    /// Our region's rank among the voting regions.
    pub(crate) fn rank(&self) -> Option<usize> {
        self.top()?.voters().regions().keys().position(|region| *region == self.params.region)
    }

    pub(crate) fn has_live_leader(&self, region: &RegionId) -> bool {
        let leader = self.hierarchy.and_then(|hierarchy| hierarchy.regions().leader(region));
        leader.is_some_and(|claim| claim.node == self.me.node || self.is_running(&claim.node))
    }

    /// The group that decides on rules. `None` while this node has not joined it.
    pub(crate) fn deciding_group(&self) -> Option<&'a Group> {
        self.top().or_else(|| self.group().filter(|group| group.accepted().header().top.is_none()))
    }

    pub(crate) fn is_running(&self, node: &NodeId) -> bool {
        matches!(self.replication.liveness_of(node), Some(Liveness::Alive | Liveness::Suspect))
    }

    /// True for this node, and for one known to be alive. A suspect does not count.
    pub(crate) fn is_alive(&self, node: &NodeId) -> bool {
        *node == self.me.node || self.replication.liveness_of(node) == Some(Liveness::Alive)
    }

    pub(crate) fn is_down(&self, node: &NodeId) -> bool {
        *node != self.me.node && matches!(self.replication.liveness_of(node), Some(Liveness::Dead | Liveness::Left))
    }

    /// When a gateway came into its state by this one's failure detector.
    pub(crate) fn in_state_since(&self, node: &NodeId, now: Now) -> Option<Wall> {
        Some(now.wall - now.mono.since(self.replication.liveness.since(node)?))
    }

    pub(crate) fn runs_in(&self, region: &RegionId, gateway: &Voter) -> bool {
        (gateway.node == self.me.node || self.is_running(&gateway.node))
            && self
                .replication
                .info_of(&gateway.node)
                .is_some_and(|info| info.store == gateway.store && info.region == *region)
    }

    /// True if more than half of these voters are running in the region.
    pub(crate) fn has_majority(&self, region: &RegionId, voters: &[Voter]) -> bool {
        2 * voters.iter().filter(|voter| self.runs_in(region, voter)).count() > voters.len()
    }

    pub(crate) fn is_site(&self, region: &RegionId) -> bool {
        self.access.roster().is_closed() && !self.params.initial_voters.contains_key(region)
    }

    pub(crate) fn is_outpost(&self, node: &NodeId) -> bool {
        self.access.roster().outposts().any(|outpost| outpost == node)
    }

    /// Whether both ends of a link are gateways of one region of a closed cluster, and no outposts (Q6).
    pub(crate) fn may_carry_secrets(&self, link: LinkId) -> bool {
        let is_local = self.sessions.peer_on(link).is_some_and(|peer| peer.region == self.params.region);
        is_local && self.access.may_change_roster(link) && !self.is_outpost(&self.me.node)
    }

    /// Whether a region has no gateway but this one. The roster also knows those that are stopped, or not met yet.
    pub(crate) fn is_alone_in(&self, region: &RegionId, gateway: &NodeId) -> bool {
        let mut members = self.replication.members().filter(|(_, info)| info.region == *region);
        if members.any(|(node, info)| node != gateway && !info.left) {
            return false;
        }

        let admitted = self.access.roster().members();
        !admitted.into_iter().any(|(node, home)| node != gateway && home == Some(region))
    }

    pub(crate) fn sender_on(&self, link: LinkId) -> Option<Voter> {
        self.sessions.peer_on(link).map(|peer| Voter { node: peer.node, store: peer.store })
    }

    /// A link to a node, if possible one in use.
    pub(crate) fn any_link_of(&self, node: &NodeId) -> Option<LinkId> {
        self.sessions.link_of(node).or_else(|| self.sessions.known_link_of(node))
    }

    /// Returns the node if there is a link to it, otherwise any peer: everybody holds committed documents.
    pub(crate) fn linked_or_any_peer(&self, cx: &mut Cx<'_>, node: NodeId) -> NodeId {
        if self.any_link_of(&node).is_some() {
            node
        } else {
            cx.rng.pick(&self.sessions.peers()).cloned().unwrap_or(node)
        }
    }

    pub(crate) fn own_uplink(&self) -> Option<LinkId> {
        self.replication.gossip().uplink_of(&self.params.region)
    }

    /// The voters of the first regions.
    pub(crate) fn hubs(&self) -> Vec<NodeId> {
        let Some(hierarchy) = self.hierarchy else { return Vec::new() };
        let regions = self.preferred_regions();
        let listed = hierarchy.group().voters();
        let voters = regions
            .iter()
            .filter_map(|region| hierarchy.regions().voters(region).or_else(|| listed.regions().get(region)));
        voters.flatten().map(|voter| voter.node.clone()).collect()
    }

    /// The gateways that a metered region may dial: all of the first regions but outposts (M3).
    pub(crate) fn hub_gateways(&self, wants_host: bool) -> Vec<HubGateway> {
        let (regions, voters) = (self.preferred_regions(), self.hubs());
        let members = self.replication.members().filter(|(_, info)| regions.contains(&info.region));
        let observers = members.map(|(node, _)| node).filter(|node| !voters.contains(node) && !self.is_outpost(node));

        let describe = |node: &NodeId| HubGateway {
            node: node.clone(),
            votes: voters.contains(node),
            liveness: self.replication.liveness_of(node),
            drops_copy: wants_host && self.replication.info_of(node).is_some_and(|info| !info.confirms),
        };
        voters.iter().chain(observers).map(describe).collect()
    }

    /// The hub that a live gateway has a link to, by its report.
    pub(crate) fn reported_hub(&self, node: &NodeId, entry: &Entry) -> Option<(NodeId, Hlc)> {
        if !self.is_alive(node) {
            return None;
        }
        let report = entry.value.read::<UplinkReport>().ok()?;
        if self.replication.info_of(node).is_some_and(|info| info.start == report.start) { report.hub } else { None }
    }

    /// For each metered region that has an uplink now, the gateway at its end and what that reports.
    pub(crate) fn uplinks(&self) -> BTreeMap<RegionId, (NodeId, UplinkReport)> {
        let uplinks = self.replica().of_channel(system::UPLINK).filter_map(|(node, entry)| {
            let report = entry.value.read().ok()?;
            let (hub, start) = self.reported_hub(node, entry)?;
            let is_same_run = self.replication.info_of(&hub).is_some_and(|info| info.start == start);
            let is_hub_up = self.is_alive(&hub) && is_same_run;
            if !is_hub_up && !self.replication.is_metered() {
                return None;
            }

            let region = self.replication.info_of(node)?.region.clone();
            Some((region, (node.clone(), report)))
        });
        uplinks.collect()
    }

    /// True if a region has no vote at the top, and its gateways say that they are metered.
    pub(crate) fn is_region_metered(&self, region: &RegionId) -> bool {
        let Some(hierarchy) = self.hierarchy else { return false };
        let Some(voters) = hierarchy.group().newest().header().metered.get(region) else { return false };
        if hierarchy.regions().wants_metering(region) {
            return true;
        }

        let infos = voters.iter().filter_map(|voter| self.replication.info_of(&voter.node));
        let reported = infos.map(|info| info.metered.is_some()).max();
        // Their entries expire when they are silent for long.
        let roster = self.access.roster();
        reported.or_else(|| roster.setting(Setting::Metered(region))).unwrap_or_else(|| roster.may_vote(region, false))
    }

    /// The gateway at our end of a metered region's uplink.
    pub(crate) fn uplink_end(&self, site: &RegionId) -> Option<NodeId> {
        let is_metered = self.is_region_metered(site);
        let is_own = *site == self.params.region;
        let (holder, report) = (is_metered || is_own).then(|| self.uplinks().remove(site))??;
        if is_own { Some(holder) } else { report.hub.map(|(hub, _)| hub) }
    }

    /// The refusal of a node that belongs to no cluster yet.
    pub(crate) fn not_joined(&self) -> RefusedCommand {
        let names: Vec<String> = self.sessions.waiting_for().iter().map(ToString::to_string).collect();
        RefusedCommand::NotJoined(names.join(", "))
    }

    /// True if writes to this node would reach no other: it was removed, or all reachable peers reject its key.
    pub(crate) fn is_excluded(&self) -> bool {
        self.access.roster().is_closed() && (self.sessions.is_denied() || self.access.is_removed())
    }

    /// Whether an operator has removed a gateway, or had it forgotten.
    pub(crate) fn is_removed(&self, node: &NodeId) -> bool {
        self.access.roster().removed_names().contains(node) || self.replica().is_forgotten(node)
    }

    /// The region of a gateway, however long it has been silent.
    pub(crate) fn region_of(&self, node: &NodeId) -> Option<RegionId> {
        let roster = self.access.roster();
        let known = |node| {
            roster.last_region_of(node).cloned().or_else(|| Some(self.replication.info_of(node)?.region.clone()))
        };

        // A key without a region belongs to the region of the gateway that admitted it.
        known(node).or_else(|| self.region_of_voter(node)).or_else(|| known(&roster.last_line_of(node)?.by))
    }

    /// The region that lists a gateway as a voter in the newest document.
    fn region_of_voter(&self, node: &NodeId) -> Option<RegionId> {
        let header = self.top().or(self.group())?.newest().header();
        let (region, _) = header.all_regions().find(|(_, voters)| voters.iter().any(|voter| voter.node == *node))?;
        Some(region.clone())
    }

    /// The region of a gateway that has not run since a restore, and whose readings have come from the backup.
    pub(crate) fn restored_region_of(&self, node: &NodeId) -> Option<RegionId> {
        if self.replication.info_of(node).is_some() {
            return None;
        }
        let newest = self.replica().newest_of(node)?.wall();
        self.region_of(&self.access.roster().last_restore().filter(|restore| newest < restore.at)?.by)
    }

    /// The regions that only the roster knows, with their gateways: after a restore, sites that have not joined again,
    /// and without a ledger all others.
    pub(crate) fn absent_regions(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        let mut absent = self.other_regions_of_roster();
        if !self.lacks_ledger()
            && let Some(header) = self.top().or(self.group()).map(|group| group.newest().header())
        {
            absent.retain(|region, nodes| {
                let is_listed = header.has_region(region) || header.regions.contains_key(region);
                !is_listed && nodes.iter().all(|node| self.replication.info_of(node).is_none())
            });
        }
        absent
    }

    /// The keys of a removed region are revoked, so it is not among these.
    fn other_regions_of_roster(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        let mut regions: BTreeMap<RegionId, Vec<NodeId>> = BTreeMap::new();
        for (node, region) in self.access.roster().members() {
            if let Some(region) = region
                && *region != self.params.region
            {
                regions.entry(region.clone()).or_default().push(node.clone());
            }
        }
        regions
    }
}
