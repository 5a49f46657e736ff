//! Reduces idle traffic between regions: heartbeat timing, links between leaders, and which nodes fetch global
//! documents from where (H12, H14 to H16).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::consensus::Group;
use crate::cx::Cx;
use crate::hard_state::Position;
use crate::id::NodeId;
use crate::message::agreement::CheckpointPropose;
use crate::message::relay::Carried;
use crate::message::{AgreementMessage, Message, RelayMessage};
use crate::node::Node;
use crate::node::compat;
use crate::node::topology::Topology;
use crate::state::entry::Value;
use crate::system;
use crate::system::{Feature, LeaderClaim, Outline, TopClaim};
use crate::view::Liveness;

/// Above this many regions, leaders forward global documents to each other.
const MANY_REGIONS: usize = 32;
/// Number of regions to which a leader forwards global documents.
const FANOUT: usize = 8;
/// Rounds of heartbeats are this many keepalive intervals apart.
const IDLE_KEEPALIVES: u32 = 2;

/// This node's state for reducing idle traffic.
#[derive(Debug, Default)]
pub(super) struct Quiet {
    /// What this node has last published as its region's leader.
    pub claim: Option<LeaderClaim>,
    /// The `@top` with the newest checkpoint.
    pub top: Option<TopClaim>,
    /// True if the region of the top-level leader has had an election since that one was last heard.
    pub is_leader_deposed: bool,
    /// True if no reading of the region has changed since its last checkpoint was begun.
    pub awaits_change: bool,
}

impl Node {
    /// True if this node fetches every global document. Otherwise the top-level leader serves that ledger (H16).
    #[doc(hidden)]
    pub fn follows_top(&self) -> bool {
        self.topology().follows_top()
    }

    /// Does what depends on who leads the top: called every second, and whenever that may have changed.
    pub(super) fn tick_top(&mut self, cx: &mut Cx<'_>) {
        let is_quiet = self.topology().is_quiet();
        let lead = self.region.lead();
        let leader = if is_quiet && !self.quiet.is_leader_deposed { self.top().and_then(Group::leader) } else { None };
        let trusted = leader.filter(|leader| self.replication.liveness_of(leader) == Some(Liveness::Alive));
        let theirs = trusted.and_then(|leader| self.replication.info_of(leader)?.cross_ms);
        let theirs = Duration::from_millis(theirs.map_or(0, |(keepalive, _)| keepalive.into())) * IDLE_KEEPALIVES;
        let own = if is_quiet { self.params.uplink.keepalive_interval * IDLE_KEEPALIVES } else { Duration::ZERO };
        self.replication.has_many_regions = is_quiet && self.topology().has_many_regions();
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let top = hierarchy.group_mut(cx, lead);
        top.set_idle_interval(cx.now.mono, own);
        top.set_leader_interval(cx, theirs);
        self.send_news(cx);
    }

    /// Publishes this node's claim to lead its region, if it has changed.
    pub(super) fn publish_leader(&mut self, cx: &mut Cx<'_>) {
        let lead = self.region.lead();
        if !lead.leads {
            self.quiet.claim = None;
            return;
        }
        let members = self.replication.local_members().map(|(_, info)| info).filter(|info| !info.left);
        let (quiet, metered) = members.fold((true, self.params.uplink.metered), |(quiet, metered), info| {
            (quiet && info.supports(Feature::Uplinks), metered && info.metered.is_some())
        });
        let claim = LeaderClaim { region: self.params.region.clone(), term: lead.term, quiet, metered };
        if self.quiet.claim.as_ref() != Some(&claim) {
            self.replication.publish(cx, system::channel(system::LEADER), Value::of(&claim));
            self.on_leader_claim(cx, &self.me.node.clone(), &claim);
            self.quiet.claim = Some(claim);
        }
    }

    /// Handles a gateway's claim to lead a region.
    pub(super) fn on_leader_claim(&mut self, cx: &mut Cx<'_>, origin: &NodeId, claim: &LeaderClaim) {
        let was_quiet = self.topology().is_quiet();
        let Some(hierarchy) = &mut self.hierarchy else { return };
        let top = hierarchy.group();
        let is_of_top_leader = top.leader().is_some_and(|leader| top.voters().region_of(leader) == Some(&claim.region));
        let is_election = hierarchy.regions().leader(&claim.region).is_some_and(|known| known.term < claim.term);
        // A node that loses its region's leadership steps down at the top (H1).
        self.quiet.is_leader_deposed |= is_of_top_leader && is_election;
        hierarchy.on_region_leader(&claim.region, claim.term, origin);
        hierarchy.regions_mut().describe(claim);
        if was_quiet && !self.topology().is_quiet() {
            compat::checkpoint_for_outdated_region(cx, &mut self.region);
        }
        self.tick_top(cx);
    }

    /// Learns the global checkpoint that `@top` names, unless this node can do without it (H16).
    pub(super) fn follow_top(&mut self, cx: &mut Cx<'_>, claim: &TopClaim, from: &NodeId) {
        let Some((index, hash)) = claim.committed else { return };
        let current = || self.top().and_then(Group::committed).map(Outline::layout_of);
        if self.follows_top() || claim.outline.as_ref().is_none_or(|outline| Some(outline.layout) != current()) {
            let Some(hierarchy) = &mut self.hierarchy else { return };
            hierarchy.group_mut(cx, self.region.lead()).learn(cx, &mut self.archive, Position { index, hash }, from);
        }
    }

    /// The leaders of other regions to which this leader keeps a link (H15). Also sets its rank among the candidates.
    pub(super) fn leaders_to_pin(&mut self) -> BTreeSet<NodeId> {
        let preferred = self.topology().preferred_regions();
        let is_quiet = self.topology().is_quiet();
        let waits = is_quiet && self.topology().has_many_regions() && !preferred.contains(&self.params.region);
        let rank = if waits { self.topology().rank() } else { None };
        let Some(hierarchy) = &mut self.hierarchy else { return BTreeSet::new() };
        hierarchy.set_rank(rank);
        if !self.is_leader() {
            return BTreeSet::new();
        }
        let Some(hierarchy) = self.hierarchy.as_ref() else { return BTreeSet::new() };
        if !is_quiet || hierarchy.group().is_leader() {
            return hierarchy.regions().leaders().cloned().collect();
        }
        let preferred = preferred.iter().filter_map(|region| hierarchy.regions().leader(region));
        let leaders = preferred.map(|claim| &claim.node).chain(source(self.topology())).cloned();
        leaders.chain(self.topology().top_claim().map(|claim| claim.node)).collect()
    }

    /// A message of the top as it is sent to `to`. Among many regions a proposal goes without its document (H15).
    pub(super) fn shortened_for_top(&mut self, to: &NodeId, mut message: Message) -> Message {
        let agreement = match &mut message {
            Message::Agreement(message) => Some(message),
            Message::Relay(RelayMessage::Relay(relay)) => match &mut relay.message {
                Carried::Agreement(message) => Some(&mut **message),
                Carried::Content(_) => None,
            },
            _ => None,
        };
        match agreement {
            Some(AgreementMessage::CheckpointPropose(propose))
                if propose.leader == self.me.node && forwards_documents(self.topology()) =>
            {
                propose.document = "".into();
                message
            }
            _ => self.archive.shortened(&self.me.node, to, message),
        }
    }

    /// Begins to fetch the document of a proposal that came without one, from the `sender` if that is of our region.
    pub(super) fn fetch_proposed(&mut self, cx: &Cx<'_>, sender: &NodeId, propose: &CheckpointPropose) {
        if !propose.document.is_empty() || !propose.difference.is_empty() {
            return;
        }
        let Some(top) = self.top() else {
            return;
        };
        let source = source(self.topology())
            .filter(|source| self.replication.is_remote(sender) && self.sessions.link_of(source).is_some());
        let source = source.unwrap_or(sender).clone();
        let base = top.newest().clone();
        self.archive.fetch_forwarded(cx, propose.hash, &base, source, propose.leader.clone());
    }
}

fn forwards_documents(topology: Topology<'_>) -> bool {
    topology.is_quiet() && topology.top().is_some_and(|top| top.voters().regions().len() > MANY_REGIONS)
}

/// The leader of the region from which ours gets global documents, unless that is the top-level leader (H15).
fn source(topology: Topology<'_>) -> Option<&NodeId> {
    if !forwards_documents(topology) {
        return None;
    }
    let hierarchy = topology.hierarchy?;
    let voters = hierarchy.group().voters();
    let region = voters.regions().keys().nth((topology.rank()? / FANOUT).checked_sub(1)?)?;
    hierarchy.regions().leader(region).map(|claim| &claim.node)
}
