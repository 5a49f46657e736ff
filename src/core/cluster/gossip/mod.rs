//! Gossip: how entries reach every gateway.
//!
//! The [`overlay`] keeps links to some other nodes, [`push`] sends new entries over them at once, and [`repair`] finds
//! and mends what push has missed. Between a metered region and its hub, [`uplink`] does the work of both. These
//! do not know each other. [`merge`] takes the entries that come, and tells the node which of them were new.
//! [`routes`] keeps push off the spare links between regions.

mod answers;
mod border_map;
#[cfg(test)]
mod congestion_tests;
mod merge;
mod metered;
mod overlay;
mod push;
mod repair;
mod routes;
#[cfg(test)]
mod tests;
mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::gossip::overlay::Overlay;
use crate::cluster::gossip::push::{Offer, Push, SharedEntry};
use crate::cluster::gossip::repair::{Merged, Repair};
use crate::cluster::gossip::routes::Routes;
use crate::cluster::gossip::uplink::Uplinks;
use crate::cluster::session::Peer;
use crate::data::hlc::Hlc;
use crate::data::replica::Replica;
use crate::data::state::entry::{Entry, EntryRefusal, Key, KeyedEntry, Scope};
use crate::data::system::{Addr, Metering, NodeInfo, SystemValue, policy};
use crate::interface::cx::Cx;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::{Confirm, Graft, Prune, SensorUpdate, StateDigest, StateUpdate};
use crate::interface::params::Params;
use crate::interface::view::{AntiEntropy, Footprint, Liveness};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

pub(crate) use border_map::{Border, BorderMap};
pub(crate) use overlay::HubGateway;
pub(crate) use push::SharedTreeState;

/// Something that the node has to act on.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// A new entry of another node was merged.
    Accepted { from: NodeId, key: Key, entry: Entry, meaning: SystemValue },
    /// An entry was refused.
    Refused { from: NodeId, key: Key, why: EntryRefusal },
    /// A direct neighbour holds these entries of ours.
    Confirmed { by: NodeId, confirm: Confirm },
    /// A peer sent an entry of ours that we lack: we have lost it in a crash (S4).
    OwnOrigin { key: Key, entry: Entry },
    /// A peer's wall clock is this far ahead of ours.
    ClockOffset { node: NodeId, offset_ms: i64 },
    /// The addresses at which members were last seen have changed, and are to be kept on disk.
    LastSeen { addrs: BTreeMap<NodeId, Addr> },
}

/// Overlay, push and repair.
#[derive(Debug)]
pub struct Gossip {
    params: Params,
    peers: VecMap<LinkId, Peer>,
    overlay: Overlay,
    push: Push,
    repair: Repair,
    routes: Routes,
    uplinks: Uplinks,
    /// The members whose `@node` says that their history is filling.
    filling: BTreeSet<NodeId>,
    /// The node's scheduling lag.
    behind: Duration,
    anti_entropy: AntiEntropy,
    facts: Vec<Fact>,
}

/// The mechanism that delivered entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mechanism {
    Push,
    Repair,
    Uplink,
}

impl Gossip {
    /// Starts with the bootstrap addresses and those where members were last seen before this start.
    pub fn new(params: &Params, last_seen: BTreeMap<NodeId, Addr>) -> Self {
        Self {
            params: params.clone(),
            peers: VecMap::new(),
            overlay: Overlay::new(params, last_seen),
            push: Push::new(params),
            repair: Repair::new(params),
            routes: Routes::new(params.node.clone(), params.region.clone()),
            uplinks: Uplinks::default(),
            filling: BTreeSet::new(),
            behind: Duration::ZERO,
            anti_entropy: AntiEntropy::default(),
            facts: Vec::new(),
        }
    }

    /// Takes what happened since the last call, in order.
    pub fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// A link is ready for use.
    pub fn on_link_up(&mut self, cx: &mut Cx<'_>, replica: &Replica, peer: Peer) {
        let foreign = peer.region != self.params.region;
        if !self.overlay.on_link_up(cx, &peer) {
            return;
        }
        // A metered region pays for its traffic, so neither push nor repair runs on its link to another region.
        if foreign && self.overlay.is_metered() {
            return self.on_hub_up(cx, replica, peer);
        }

        if foreign && self.overlay.is_pinned(&peer.node) && self.routes.has_many_links() {
            self.push.on_surplus_link_up(cx.now.mono, peer.link, &peer.node);
        } else {
            self.push.on_link_up(cx.now.mono, peer.link, &peer.node, foreign);
        }
        self.routes.on_link_up(&peer);
        if self.overlay.is_temporary(peer.link) {
            self.push.on_temporary(peer.link, true);
        }
        self.push.flush(cx, replica);

        self.repair.on_link_up(cx, replica, &peer);
        self.peers.insert(peer.link, peer);
    }

    /// A link is no longer in use. True if one of the two ends gave it up on purpose.
    pub fn on_link_down(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId) -> bool {
        self.peers.remove(&link);
        self.routes.on_link_down(link);
        self.uplinks.close(link);
        self.repair.on_link_down(cx, link);
        let grafted = self.push.on_link_down(cx.now.mono, link);

        self.push.flush(cx, replica);
        if let Some(grafted) = grafted {
            // Fetches what push has missed since the link broke.
            self.repair.start_with(cx, replica, grafted);
        }

        self.overlay.on_link_down(cx, link)
    }

    /// A dial succeeded. The address is not redialed while that link is open, in use or not.
    pub fn on_connected(&mut self, link: LinkId, addr: &Addr) {
        self.overlay.on_connected(link, addr);
    }

    /// A connection is gone.
    pub(crate) fn on_disconnected(&mut self, now: Mono, link: LinkId) {
        self.overlay.on_disconnected(now, link);
    }

    /// A dial failed. Returns the member with this address, if there is one, and when the dial began.
    pub(crate) fn on_dial_failed(&mut self, cx: &mut Cx<'_>, addr: &Addr) -> Option<(NodeId, Mono)> {
        self.overlay.on_dial_failed(cx, addr)
    }

    /// This address is our own.
    pub(crate) fn on_self_dialed(&mut self, addr: &Addr) {
        self.overlay.on_self_dialed(addr);
    }

    /// Records the node's scheduling lag.
    pub(crate) fn on_behind(&mut self, by: Duration) {
        self.push.on_behind(by);
        self.behind = by;
    }

    /// True if a link is to have a first repair, and that has not ended yet.
    pub(crate) fn awaits_first_repair(&self, cx: &Cx<'_>, link: LinkId) -> bool {
        self.repair.awaits_first_result(cx, link)
    }

    /// There is room for more on a link.
    pub(crate) fn on_link_ready(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId) {
        self.push.on_ready(link);
        self.push.flush(cx, replica);
        self.repair.on_link_ready(cx, replica, link);
        self.uplinks.on_ready(link);
    }

    /// A member published its `@node` entry. `liveness` says whether it is thought to be alive.
    pub(crate) fn on_member(&mut self, node: &NodeId, info: &NodeInfo, liveness: Option<Liveness>) {
        if *node != self.params.node {
            let foreign = info.region != self.params.region;
            let metered = info.metered == Some(Metering::On);
            self.overlay.on_member_metered(node, &info.addr, foreign, metered);
        }
        self.overlay.on_member(node, &info.addr, &info.region, liveness);

        // Sites report a filling member as unhealthy, so they get the end of its filling at once (M5).
        if info.filling {
            self.filling.insert(node.clone());
        } else if self.filling.remove(node) {
            self.uplinks.flush_to_sites_soon();
        }
    }

    /// A member's liveness has changed.
    pub(crate) fn on_liveness(&mut self, now: Mono, node: &NodeId, liveness: Liveness) {
        self.overlay.on_liveness(node, liveness);
        self.push.on_liveness(now, node, liveness == Liveness::Dead);
    }

    /// A node's entries were forgotten, or are too old to be kept.
    pub(crate) fn on_forgotten(&mut self, node: &NodeId) {
        self.filling.remove(node);
        self.overlay.on_forgotten(node);
        self.push.on_forgotten(node);
    }

    /// Keeps direct links to these nodes (O6).
    pub(crate) fn pin(&mut self, nodes: BTreeSet<NodeId>) {
        self.overlay.pin(nodes);
    }

    /// Keeps direct links to those of these nodes that can be reached (B2).
    pub(crate) fn pin_if_reachable(&mut self, nodes: &[NodeId]) {
        self.overlay.pin_if_reachable(nodes);
    }

    /// True if a direct link to this node is required, and not only kept if it can be made.
    pub(crate) fn requires_link_to(&self, node: &NodeId) -> bool {
        self.overlay.requires_link_to(node)
    }

    /// Something is to be sent to a node without a link: makes a temporary one (O7).
    pub(crate) fn want(&mut self, now: Mono, node: &NodeId) {
        self.overlay.want(now, node);
    }

    /// A suspect is to be asked directly (L3).
    pub(crate) fn probe_suspect(&mut self, now: Mono, node: &NodeId) {
        self.overlay.probe_suspect(now, node);
    }

    /// Sets whether this node votes. Voters maintain links to other regions (O6).
    pub(crate) fn set_votes(&mut self, votes: bool) {
        self.overlay.set_votes(votes);
    }

    /// Sets whether this node is an observer that may leave the links to other regions to the voters (O6).
    pub(crate) fn set_relies_on_voters(&mut self, relies: bool) {
        self.overlay.set_relies_on_voters(relies);
    }

    /// Our store belongs to a cluster.
    pub(crate) fn on_joined(&mut self) {
        self.overlay.on_joined();
    }

    /// Sends new entries of our own. With `confirm`, neighbours confirm that they hold them.
    pub(crate) fn on_local(&mut self, cx: &mut Cx<'_>, replica: &Replica, keys: &[(Key, Scope)], confirm: bool) {
        for (key, scope) in keys {
            if !self.params.gossip.pushes(&key.channel) {
                continue;
            }

            // Every neighbour is asked to confirm, also on a spare link (P13).
            let is_spare = |link| !confirm && self.routes.is_spare(Some(&self.params.region), link);
            let offer = Offer::Own { confirm };
            // The shared tree reaches only some neighbours directly, and collects entries. A waiting writer avoids it.
            if !confirm
                && policy(&key.channel).suits_shared_tree
                && let Some(entry) = replica.held(key)
            {
                let shared_entry = SharedEntry { key, stamp: entry.stamp, lag: Duration::ZERO, marked_on: None };
                self.push.offer_shared(cx.now.mono, shared_entry, (*scope, offer), is_spare);
            } else {
                self.push.offer(key, *scope, offer, is_spare)
            }

            self.offer_to_uplinks(replica, key, *scope, None, confirm);
        }
        self.push.flush(cx, replica);
    }

    /// Asks one peer to confirm own entries. It may have been asked before on another link, and that or the answer may
    /// have been lost.
    pub(crate) fn confirm_with(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, keys: &[Key]) {
        for key in keys {
            if let Some(entry) = replica.held(key) {
                self.push.offer(key, entry.scope, Offer::Own { confirm: true }, |other| other != link);
                if self.uplinks.has(link) {
                    self.offer_to_uplinks(replica, key, entry.scope, None, true);
                }
            }
        }
        self.push.flush(cx, replica);
    }

    /// Handles a message that came on a link in use.
    pub fn on_message(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, link: LinkId, message: GossipMessage) {
        // Such messages were sent before the peer knew that the link is an uplink.
        if self.uplinks.has(link) && !matches!(message, GossipMessage::Confirm(_)) {
            return;
        }

        match message {
            GossipMessage::SensorUpdate(update) => self.on_sensor_update(cx, replica, link, update),
            GossipMessage::Confirm(confirm) => {
                let by = self.peers.get(&link).map(|peer| peer.node.clone());
                self.facts.extend(by.map(|by| Fact::Confirmed { by, confirm }));
            }
            GossipMessage::Prune(prune) => self.on_prune(link, &prune),
            GossipMessage::Graft(graft) => self.on_graft(cx.now.mono, link, &graft),
            GossipMessage::Release(_) => self.overlay.on_release(cx, link),
            GossipMessage::StateDigest(digest) => self.on_state_digest(cx, replica, link, &digest),
            GossipMessage::StateRequest(request) => self.repair.on_request(cx, replica, link, request),
            GossipMessage::StateUpdate(update) => self.on_state_update(cx, replica, link, update),
        }
    }

    /// Push brought entries.
    fn on_sensor_update(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, link: LinkId, update: SensorUpdate) {
        let _ = self.merge(cx, replica, (link, Mechanism::Push), update.entries);
        self.push.flush(cx, replica);
    }

    /// A peer does not want these origins from us.
    fn on_prune(&mut self, link: LinkId, prune: &Prune) {
        if prune.origins.contains(&self.params.node) {
            // A peer with a permanent link gets our own entries only from us, so this link must be temporary.
            self.overlay.on_temporary(link);
            self.push.on_temporary(link, false);
        }
        self.push.on_prune(link, prune);
    }

    /// A peer wants these origins from us.
    fn on_graft(&mut self, now: Mono, link: LinkId, graft: &Graft) {
        // A peer that asks for our own entries on a temporary link wants to keep that link.
        if graft.origins.contains(&self.params.node) && self.overlay.is_temporary(link) {
            self.overlay.on_permanent(link);
            self.push.on_permanent(link);
        }
        self.push.on_graft(now, link, graft);
    }

    /// Repair brought entries.
    fn on_state_update(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, link: LinkId, update: StateUpdate) {
        if let Some(peer) = self.peers.get(&link) {
            let entries = update.entries.iter().filter(|keyed| is_newer_than_held(replica, keyed)).count() as u64;
            self.anti_entropy.note(&peer.node, update.session, cx.now.mono, entries);
        }

        let settled = self.merge(cx, replica, (link, Mechanism::Repair), update.entries);
        let merged = Merged { session: update.session, settled: &settled, more: update.more };
        self.repair.on_update(cx, replica, link, merged);
        self.repair.answer_deferred(cx, replica, self.routes.border_links().map(|(link, _)| link));
        self.push.flush(cx, replica);
    }

    /// Sets the voters that put other regions' system entries on the shared tree. An empty set turns P20 off.
    pub(crate) fn share_foreign(&mut self, voters: BTreeSet<NodeId>) {
        self.push.share_foreign(voters);
    }

    /// `root` announced at `stamp` whether its tree should carry the readings of all origins (P16).
    pub(crate) fn on_shared_tree(&mut self, now: Mono, root: &NodeId, stamp: Hlc, used: bool) {
        self.push.on_shared_tree(now, root, stamp, used);
    }

    /// What this node knows of the shared tree.
    pub(crate) fn shared_tree(&self, now: Mono) -> SharedTreeState<'_> {
        self.push.shared_tree(now)
    }

    /// Since when there is a permanent link to a node.
    pub(crate) fn linked_since(&self, node: &NodeId) -> Option<Mono> {
        self.overlay.linked_since(node)
    }

    /// The peers whose links we have asked to close.
    pub(crate) fn released_peers(&self, now: Mono) -> Vec<NodeId> {
        self.overlay.released_peers(now)
    }

    /// Opens a repair with each peer, one after the other.
    pub(crate) fn repair_with_all(&mut self, cx: &Cx<'_>) {
        self.repair.start_with_all(cx);
    }

    /// A peer opens or continues a repair.
    fn on_state_digest(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, digest: &StateDigest) {
        let Some(peer) = self.peers.get(&link) else { return };
        let offset_ms = digest.wall.millis_after(cx.raw_wall);
        self.facts.push(Fact::ClockOffset { node: peer.node.clone(), offset_ms });
        self.anti_entropy.note(&peer.node, digest.session, cx.now.mono, 0);
        self.repair.on_digest(cx, replica, link, digest);
    }

    pub(crate) fn anti_entropy(&self) -> &AntiEntropy {
        &self.anti_entropy
    }

    /// The link over which the entries of `origin` come.
    pub(crate) fn parent_of(&self, origin: &NodeId) -> Option<LinkId> {
        self.push.parent_of(origin)
    }

    /// Share of peers found equal by the last repair.
    pub(crate) fn converged(&self) -> Option<f64> {
        self.repair.converged().or_else(|| self.uplinks.is_filled().then_some(1.0))
    }

    /// Number of keys that wait to be sent.
    pub fn waiting(&self) -> usize {
        self.push.waiting()
    }

    /// Adds gossip's in-memory state to `footprint`.
    pub fn count(&self, footprint: &mut Footprint) {
        footprint.outbox = self.push.waiting();
        footprint.origins = self.push.origins();
        footprint.repairs = self.repair.under_way();
        (footprint.members, footprint.dials) = self.overlay.count_stored();
    }

    /// Gossip's next deadline.
    pub fn deadline(&self) -> Mono {
        self.overlay.deadline().min(self.push.deadline()).min(self.repair.deadline()).min(self.uplinks.deadline())
    }

    /// Acts on whatever is due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, replica: &Replica) {
        if let Some(link) = self.uplinks.take_unanswered(cx.now.mono) {
            self.overlay.set_unanswered(link, true);
        }
        self.overlay.on_deadline(cx);
        for link in self.overlay.take_made_permanent() {
            self.push.on_permanent(link);
        }
        let seen = self.overlay.take_last_seen(cx.now.mono);
        self.facts.extend(seen.map(|addrs| Fact::LastSeen { addrs }));

        if self.push.deadline() <= cx.now.mono {
            self.push.flush(cx, replica);
        }
        self.uplinks.flush(cx, replica);

        if self.repair.deadline() <= cx.now.mono {
            // A node that keeps up only because of the shared tree has no time to spare either (R10).
            self.repair.on_behind(if self.push.uses_shared_tree(cx.now.mono) { Duration::MAX } else { self.behind });
            self.repair.check_suspects(cx, replica);
            let links: Vec<LinkId> = self.peers.keys().copied().collect();
            let wants_unlinked_partner = self.repair.on_deadline(cx, replica, &links);
            if wants_unlinked_partner {
                self.dial_repair_partner(cx, replica);
            }
        }
    }

    /// Makes a temporary link to a random member, on which a repair then begins (R1).
    fn dial_repair_partner(&mut self, cx: &mut Cx<'_>, replica: &Replica) {
        let Some(node) = self.overlay.draw_any(cx.rng, self.push.is_served_by_voters()) else { return };

        // The purpose is to find a region without links. One with a border link has repairs on that and on the spares.
        if !replica.member(&node).is_some_and(|info| self.routes.has_border_route_to(&info.region)) {
            self.overlay.want(cx.now.mono, &node);
        }
    }
}

/// True if the replica lacks this entry's key, or holds an older entry for it.
fn is_newer_than_held(replica: &Replica, keyed: &KeyedEntry) -> bool {
    let key = Key::new(keyed.origin.clone(), keyed.channel.clone());
    replica.get(&key).is_none_or(|held| held.stamp < keyed.stamp)
}
