//! Tells the groups when their leader is gone and who campaigns first (C12, H19), and checks an operator's request to
//! move a leadership (C13).
//!
//! Invariant: the evidence is this node's own, or the leader's own word, or an election. A closed connection and another
//! gateway's suspicion count for nothing here.

use crate::cluster::consensus::Group;
use crate::data::system::LeaderClaim;
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::node::topology::Topology;
use crate::node::{LEAVE_DRAIN, Node};
use sensorctl_values::id::{NodeId, RegionId, RequestId, Voter};

impl Node {
    /// A gateway has announced its shutdown.
    pub(super) fn on_goodbye(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        if self.region.group().and_then(Group::leader) == Some(node) {
            // It may still be sending a notification, which its successor would otherwise assign to another gateway.
            self.alerting.await_receipts(cx.now.mono + LEAVE_DRAIN);
            self.on_region_leader_gone(cx);
        }
        if self.top().and_then(Group::leader) == Some(node) {
            self.on_top_leader_gone(cx);
        }
    }

    /// A gateway's machine has refused our dial. That says nothing about the top's leader: sites refuse each other.
    pub(super) fn on_dial_refused(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        let is_news = self.region.group().is_some_and(|group| group.leader() == Some(node) && !group.is_leader_gone());
        if is_news && self.sessions.link_of(node).is_none() {
            self.on_region_leader_gone(cx);
        }
    }

    /// Acts on a claim to lead a region, if it shows that the top has no leader. Call it before the hierarchy learns of
    /// the claim.
    pub(super) fn succeed_at_top(&mut self, cx: &mut Cx<'_>, origin: &NodeId, claim: &LeaderClaim) {
        let Some(hierarchy) = &self.hierarchy else { return };
        if hierarchy.regions().leader(&claim.region).is_some_and(|known| known.term >= claim.term) {
            return;
        }

        let top = hierarchy.group();
        let voters = top.voters();
        // The top-level leader's own claim may arrive after its first heartbeat, and so is no evidence.
        let replaces_top_leader =
            top.leader().is_some_and(|leader| leader != origin && voters.region_of(leader) == Some(&claim.region));
        // After two quick elections in a region, its first new leader is a candidate that may no longer lead (H1).
        let candidate = top.hard().voted_for.as_ref().map(|voter| &voter.node);
        let replaces_candidate = top.leader().is_none()
            && candidate.is_some_and(|node| node != origin && voters.region_of(node) == Some(&claim.region));
        let has_no_rival = top.is_leader_gone() || replaces_candidate || voters.regions().keys().eq([&claim.region]);

        if replaces_top_leader || (*origin == self.me.node && has_no_rival) {
            self.on_top_leader_gone(cx);
        }
    }

    /// Acts on the announcement that the top's leader has stepped down. It is checked again and again, since a heartbeat
    /// that arrives after it makes the group follow that leader once more.
    pub(super) fn note_top_resignation(&mut self, cx: &mut Cx<'_>) {
        let Some(top) = self.top() else { return };
        let has_resigned = self.quiet.resigned_term == Some(top.hard().term);

        if has_resigned && top.leader().is_some() && !top.is_leader_gone() {
            self.on_top_leader_gone(cx);
        }
    }

    fn on_region_leader_gone(&mut self, cx: &mut Cx<'_>) {
        let rank = rank_in_region(self.topology());
        if let Some(group) = self.region.group_mut() {
            group.on_leader_gone(cx.now.mono, rank);
        }
    }

    fn on_top_leader_gone(&mut self, cx: &mut Cx<'_>) {
        let rank = rank_at_top(self.topology());
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.group_mut(cx, self.region.lead()).on_leader_gone(cx.now.mono, rank);
        }
    }

    /// An operator wants this node to lead its region, or the `top`. The reply says that it leads, or prepares to.
    pub(super) fn on_take_over(&mut self, cx: &mut Cx<'_>, request: RequestId, top: bool) {
        if let Some(why) = take_over_refusal(self.topology(), top) {
            return cx.refuse(request, why);
        }

        // A campaign deposes the leader, so it begins only if it can be won.
        let unreached = if top { unlinked_leaders(self.topology()) } else { unlinked_voters(self.topology()) };
        if !unreached.is_empty() {
            for node in &unreached {
                self.replication.gossip.want(cx.now.mono, node);
            }
            let names: Vec<&str> = unreached.iter().map(NodeId::as_str).collect();
            return cx.refuse(request, RefusedCommand::Unreached(self.me.node.clone(), names.join(", ")));
        }

        let lead = self.region.lead();
        let group = if top {
            self.hierarchy.as_mut().map(|hierarchy| hierarchy.group_mut(cx, lead))
        } else {
            self.region.group_mut()
        };
        if let Some(group) = group {
            group.prepare_take_over(cx);
        }
        cx.reply(request, Reply::Done);
    }
}

/// The number of living voters that campaign before this one. The largest name goes first, since it also wins when two
/// ask at once (C8).
fn rank_in_region(topology: Topology<'_>) -> usize {
    let Some(group) = topology.group() else { return 0 };
    let goes_first =
        |voter: &&Voter| *voter > topology.me && group.leader() != Some(&voter.node) && topology.is_alive(&voter.node);
    group.voters().iter().filter(goes_first).count()
}

/// The number of regions that campaign before this one, of those that can elect a leader. The former leader's region
/// goes first, since no voter can refuse its new leader (H19). The preferred regions follow, and then all others.
fn rank_at_top(topology: Topology<'_>) -> usize {
    let Some(top) = topology.top() else { return 0 };
    let voters = top.voters();
    // A node that has stepped down knows no leader.
    let former = voters.region_of(top.leader().unwrap_or(&topology.me.node));
    let preferred = topology.preferred_regions();
    let order = |region: &RegionId| (Some(region) != former, !preferred.contains(region), region.clone());

    let own = order(&topology.params.region);
    let earlier = voters.regions().iter().filter(|(region, _)| order(region) < own);
    earlier.filter(|(region, voters)| topology.has_majority(region, &Vec::from_iter(voters.iter().cloned()))).count()
}

/// Why this node may not lead its region, or the `top`, whatever its links.
fn take_over_refusal(topology: Topology<'_>, top: bool) -> Option<RefusedCommand> {
    let cannot_lead = |why: &str| Some(RefusedCommand::CannotLead(topology.me.node.clone(), why.to_owned()));
    let Some(group) = topology.group() else { return Some(topology.not_joined()) };
    if !group.is_voter() {
        return cannot_lead("it is an observer");
    }
    if !group.may_campaign() {
        return cannot_lead("it is stopping, or its ledger has forked");
    }
    if !top {
        return None;
    }

    let Some(voters) = topology.top().map(Group::voters) else { return Some(RefusedCommand::IsFlat) };
    if !voters.regions().contains_key(&topology.params.region) {
        return cannot_lead("its region has no vote at the top level");
    }
    if !group.is_leader() {
        return cannot_lead("only the leader of a region can lead the top level");
    }
    if !voters.is_quorum(|voter| topology.is_alive(&voter.node)) {
        return cannot_lead("too few regions are reachable");
    }
    None
}

/// The voters of our region without a link, unless the others are a majority.
fn unlinked_voters(topology: Topology<'_>) -> Vec<NodeId> {
    let Some(voters) = topology.group().map(Group::voters) else { return Vec::new() };
    let is_reached = |voter: &Voter| voter == topology.me || topology.sessions.link_of(&voter.node).is_some();
    if voters.is_quorum(is_reached) {
        return Vec::new();
    }
    voters.iter().filter(|voter| !is_reached(voter)).map(|voter| voter.node.clone()).collect()
}

/// The running leaders of other voting regions without a link. The top's leader needs one to each (H11).
fn unlinked_leaders(topology: Topology<'_>) -> Vec<NodeId> {
    let Some(hierarchy) = topology.hierarchy else { return Vec::new() };
    let voters = hierarchy.group().voters();
    let others = voters.regions().keys().filter(|region| **region != topology.params.region);
    let leaders = others.filter_map(|region| hierarchy.regions().leader(region)).map(|claim| &claim.node);

    leaders.filter(|node| topology.is_running(node) && topology.sessions.link_of(node).is_none()).cloned().collect()
}
