//! Reduces idle traffic between regions: heartbeat timing, links between leaders, and which nodes fetch global
//! documents from where (H14 to H16).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::archive::Archive;
use crate::cluster::consensus::Group;
use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::{LeaderClaim, Outline, TopClaim};
use crate::interface::cx::Cx;
use crate::interface::hard_state::Position;
use crate::interface::message::agreement::CheckpointPropose;
use crate::interface::message::relay::Carried;
use crate::interface::message::{AgreementMessage, Message, RelayMessage};
use crate::interface::view::Liveness;
use crate::node::Node;
use crate::node::topology::{Topology, topology};
use sensorctl_values::id::{NodeId, Term};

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
    claim: Option<LeaderClaim>,
    /// The `@top` with the newest checkpoint.
    top: Option<TopClaim>,
    /// The newest term whose top-level leader has said that it stepped down.
    pub(super) resigned_term: Option<Term>,
}

impl Quiet {
    /// This node's claim to lead its region, if it differs from the one published last.
    fn take_changed_claim(&mut self, topology: Topology<'_>) -> Option<LeaderClaim> {
        let lead = topology.region.lead();
        if !lead.leads {
            self.claim = None;
            return None;
        }

        let mut members = topology.replication.local_members().map(|(_, info)| info).filter(|info| !info.left);
        let metered = topology.params.uplink.metered && members.all(|info| info.metered.is_some());
        let claim = LeaderClaim { region: topology.params.region.clone(), term: lead.term, metered };

        if self.claim.as_ref() == Some(&claim) {
            return None;
        }
        self.claim = Some(claim.clone());
        Some(claim)
    }

    /// Stores a `@top` entry, unless a known one names a newer checkpoint.
    pub(super) fn on_top_claim(&mut self, claim: &TopClaim) {
        if claim.resigned {
            self.resigned_term = self.resigned_term.max(Some(claim.term));
        }

        let Some((known, _)) = self.top.as_ref().and_then(|known| known.committed) else {
            self.top = Some(claim.clone());
            return;
        };
        if claim.committed.is_some_and(|(index, _)| known <= index) {
            self.top = Some(claim.clone());
        }
    }

    /// The outline in the newest `@top`.
    pub(super) fn outline(&self) -> Option<&Outline> {
        self.top.as_ref()?.outline.as_deref()
    }

    /// The outline of the newest global checkpoint, if this node has not fetched it and will not (H16).
    pub(super) fn newest_outline(&self, topology: Topology<'_>) -> Option<(Position, &Outline)> {
        if topology.follows_top() {
            return None;
        }
        let claim = self.top.as_ref()?;
        let (index, hash) = claim.committed.filter(|(index, _)| {
            topology.top().and_then(|top| top.hard().committed).is_none_or(|current| current.index < *index)
        })?;
        Some((Position { index, hash }, claim.outline.as_deref()?))
    }
}

impl Node {
    /// True if this node fetches every global document. Otherwise the top-level leader serves that ledger (H16).
    pub fn follows_top(&self) -> bool {
        self.topology().follows_top()
    }

    /// Does what depends on who leads the top: called every second, and whenever that may have changed.
    pub(super) fn tick_top(&mut self, cx: &mut Cx<'_>) {
        self.note_top_resignation(cx);

        let topology = self.topology();
        let own = own_heartbeat_interval(topology);
        let of_leader = leader_heartbeat_interval(topology);
        self.replication.has_many_regions = topology.has_top() && topology.has_many_regions();

        let Some(hierarchy) = &mut self.hierarchy else { return };
        let top = hierarchy.group_mut(cx, self.region.lead());
        top.set_idle_interval(cx.now.mono, own);
        top.set_leader_interval(cx, of_leader);
        self.send_news(cx);
    }

    /// Publishes this node's claim to lead its region, if it has changed.
    pub(super) fn publish_leader(&mut self, cx: &mut Cx<'_>) {
        if let Some(claim) = self.quiet.take_changed_claim(topology!(self)) {
            self.replication.publish(cx, system::channel(system::LEADER), Value::of(&claim));
            self.on_leader_claim(cx, &self.me.node.clone(), &claim);
        }
    }

    /// Handles a gateway's claim to lead a region.
    pub(super) fn on_leader_claim(&mut self, cx: &mut Cx<'_>, origin: &NodeId, claim: &LeaderClaim) {
        self.succeed_at_top(cx, origin, claim);

        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.on_region_leader(&claim.region, claim.term, origin);
        hierarchy.regions_mut().describe(claim);
        self.tick_top(cx);
    }
}

/// The global checkpoint that `@top` names, unless this node can do without it (H16).
pub(super) fn checkpoint_to_fetch(topology: Topology<'_>, claim: &TopClaim) -> Option<Position> {
    let (index, hash) = claim.committed?;
    let is_needed = topology.follows_top()
        || claim.outline.as_ref().is_none_or(|outline| {
            Some(outline.layout) != topology.top().and_then(Group::committed).map(Outline::layout_of)
        });
    is_needed.then_some(Position { index, hash })
}

/// Our region's rank among the candidates for the top, if it is to campaign after the preferred regions.
pub(super) fn campaign_rank(topology: Topology<'_>) -> Option<usize> {
    let waits = topology.has_top()
        && topology.has_many_regions()
        && !topology.preferred_regions().contains(&topology.params.region);
    if waits { topology.rank() } else { None }
}

/// The leaders of other regions to which this node keeps a link while it leads its own (H15).
pub(super) fn leaders_to_pin(topology: Topology<'_>) -> BTreeSet<NodeId> {
    let Some(hierarchy) = topology.hierarchy else { return BTreeSet::new() };
    if !topology.is_leader() {
        return BTreeSet::new();
    }
    if hierarchy.group().is_leader() {
        return hierarchy.regions().leaders().cloned().collect();
    }
    let preferred = topology.preferred_regions();
    let preferred = preferred.iter().filter_map(|region| hierarchy.regions().leader(region));
    let leaders = preferred.map(|claim| &claim.node).chain(source(topology)).cloned();
    leaders.chain(topology.top_leader()).collect()
}

/// A message of the top as it is sent to `to`. Among many regions a proposal goes without its document (H15).
pub(super) fn shortened_for_top(
    topology: Topology<'_>,
    archive: &mut Archive,
    to: &NodeId,
    mut message: Message,
) -> Message {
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
            if propose.leader == topology.me.node && forwards_documents(topology) =>
        {
            propose.document = "".into();
            message
        }
        _ => archive.shortened(&topology.me.node, to, message),
    }
}

/// Begins to fetch the document of a proposal that came without one, from the `sender` if that is of our region.
pub(super) fn fetch_proposed(
    cx: &Cx<'_>,
    topology: Topology<'_>,
    archive: &mut Archive,
    sender: &NodeId,
    propose: &CheckpointPropose,
) {
    if !propose.document.is_empty() || !propose.difference.is_empty() {
        return;
    }
    let Some(top) = topology.top() else {
        return;
    };
    let source = source(topology)
        .filter(|source| topology.replication.is_remote(sender) && topology.sessions.link_of(source).is_some());
    let source = source.unwrap_or(sender).clone();
    let base = top.newest().clone();
    archive.fetch_forwarded(cx, propose.hash, &base, source, propose.leader.clone());
}

/// The time between this node's heartbeats while it leads an idle top.
fn own_heartbeat_interval(topology: Topology<'_>) -> Duration {
    topology.params.uplink.keepalive_interval * IDLE_KEEPALIVES
}

/// The time between the heartbeats of an idle top-level leader. Zero if it may be dead, or is gone.
fn leader_heartbeat_interval(topology: Topology<'_>) -> Duration {
    if topology.top().is_some_and(Group::is_leader_gone) {
        return Duration::ZERO;
    }
    let leader = topology.top().and_then(Group::leader);
    let alive = leader.filter(|leader| topology.replication.liveness_of(leader) == Some(Liveness::Alive));
    let timers = alive.and_then(|leader| topology.replication.info_of(leader)?.cross_ms);
    Duration::from_millis(timers.map_or(0, |(keepalive, _)| keepalive.into())) * IDLE_KEEPALIVES
}

fn forwards_documents(topology: Topology<'_>) -> bool {
    topology.top().is_some_and(|top| top.voters().regions().len() > MANY_REGIONS)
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
