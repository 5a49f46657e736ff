//! What this node shares with the others: the replica, gossip that spreads its entries, and liveness.
//!
//! This file drops old entries and those of forgotten nodes, and decides which suspects are asked directly. [`own`] has
//! the entries that this node writes, [`clock`] the clock for their stamps, and [`fusing`] estimates across regions.

mod boot_clock;
mod clock;
mod hub_clock;
mod orphans;
mod own;
mod sources;
mod fusing;
mod health;
mod metered;
mod shared_tree;
mod signing;
mod unwritten;
mod verifying;
mod wall_offset;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::consensus::Member;
use crate::cluster::gossip::Gossip;
use crate::cluster::liveness::FailureDetector;
use crate::cluster::session::Peer;
use crate::cluster::{gossip, liveness};
use crate::data::alarm::config::AlarmConfig;
use crate::data::hlc::Hlc;
use crate::data::ledger::body::Body;
use crate::data::replica::Replica;
use crate::data::state::entry::{Entry, EntryRefusal, Key, KeyedEntry, Scope};
use crate::data::system;
use crate::data::system::{Addr, NodeInfo, SenderState, Suspicion, SystemValue};
use crate::interface::cx::Cx;
use crate::interface::message::GossipMessage;
use crate::interface::notice::{Notice, SuspicionCause};
use crate::interface::params::Params;
use crate::interface::view::{Footprint, Liveness};
use crate::node::replication::orphans::Orphans;
use crate::node::replication::signing::Signing;
use crate::node::replication::verifying::Unverified;
use sensorctl_fusion::grouping::is_input_of_sum;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Channel, LinkId, NodeId, Voter};
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecMap;

pub(crate) use clock::ClockReport;
use clock::Timekeeper;
use hub_clock::HubClock;
use own::Own;

pub(crate) use own::{Retracted, Stamped};

/// Longest time between two searches for entries that are too old.
const AGE_INTERVAL_MAX: Duration = Duration::from_secs(10);
const SKETCH_INTERVAL: Duration = Duration::from_secs(1);

/// The replica with gossip and liveness.
pub(crate) struct Replication {
    params: Arc<Params>,
    me: Voter,
    clock: Timekeeper,
    replica: Replica,
    pub gossip: Gossip,
    pub liveness: FailureDetector,
    own: Own,
    /// True if this node keeps a history.
    pub keeps_history: bool,
    /// What `@node` says about the filling of the history.
    pub is_history_filling: bool,
    /// True if there are so many regions that a gateway's death is reported by its own neighbours (L10).
    pub has_many_regions: bool,
    /// True while our region depends on the top level for new voters, so that the top level must know this node (H17).
    pub needs_top: bool,
    signing: Signing,
    unverified: Unverified,
    orphans: Orphans,
    /// Number of refused entries for each reason, with the origin of the last one.
    refusals: VecMap<&'static str, (u64, NodeId)>,
    /// True once a repair has ended since the start: then the replica has what the others have.
    filled: bool,
    /// When the node has started.
    pub started: Mono,
    /// When old entries are searched for next.
    age_due: Mono,
    sketches_due: Mono,
    /// When entries were last checked for expiry.
    aged: Wall,
    /// Since when the gateway has run without a sleep or a step of its clock.
    awake_since: Wall,
    /// The fusion rules in effect, which say what the inputs of sums are.
    pub(super) fusion: Arc<Rules>,
    /// Readings of our region that have expired, until alerting takes them.
    expired: Vec<(Key, Entry)>,
    /// Own `@output` entries that have expired, and stay on disk until the gateway has run for `retain`.
    expired_outputs: BTreeSet<Channel>,
}

/// The role of this node in its region, as far as it matters for its entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part {
    /// True if it votes. Then other regions know it as well, and it asks suspects of other regions directly.
    pub votes: bool,
    /// True if it leads. Then its claim to lead is published again before it expires.
    pub leads: bool,
}

impl Replication {
    /// An empty replica.
    pub(crate) fn new(
        params: &Arc<Params>,
        me: &Voter,
        mark: Hlc,
        now: Now,
        last_seen: BTreeMap<NodeId, Addr>,
    ) -> Self {
        Self {
            clock: Timekeeper::recover(params, mark, now),
            replica: Replica::new(params.clock_skew_max, params.retain, params.gossip.sketch_symbols_max),
            gossip: Gossip::new(params, last_seen),
            liveness: FailureDetector::new(params),
            own: Own::default(),
            keeps_history: false,
            is_history_filling: false,
            has_many_regions: false,
            needs_top: false,
            signing: Signing::default(),
            unverified: Unverified::default(),
            orphans: Orphans::default(),
            refusals: VecMap::new(),
            started: now.mono,
            filled: false,
            age_due: Mono::ZERO,
            sketches_due: Mono::ZERO,
            aged: Wall::from_millis(0),
            awake_since: Wall::from_millis(0),
            fusion: Arc::default(),
            expired: Vec::new(),
            expired_outputs: BTreeSet::new(),
            params: Arc::clone(params),
            me: me.clone(),
        }
    }

    /// Fills the replica with our own entries from disk, and with the readings of the newest checkpoints.
    pub(crate) fn restore(&mut self, cx: &Cx<'_>, own: Vec<KeyedEntry>, bodies: &[Body]) {
        for keyed in own {
            let (key, entry) = keyed.into_parts();
            self.replica.insert_own(key, entry);
        }

        // Entries of forgotten nodes must not come back, since the forget will not be announced again.
        for (node, up_to) in self.own_forgets() {
            self.replica.forget(&node, up_to);
        }

        for keyed in bodies.iter().filter_map(|body| body.entries().ok()).flatten() {
            if keyed.origin == self.me.node {
                self.restore_agreed(cx, keyed);
            } else if keyed.stamp.wall() < self.replica.horizon(cx.now.wall) {
                self.expired.push(keyed.into_parts());
            } else {
                self.replica.admit(keyed, cx.now.wall);
            }
        }
    }

    /// The nodes that we have forgotten, and up to which stamp.
    fn own_forgets(&self) -> Vec<(NodeId, Hlc)> {
        let own = self.replica.of_origin(&self.me.node);
        own.filter_map(|(key, entry)| match system::understand(key.channel, &entry.value) {
            Ok(SystemValue::Forget(node, forget)) => Some((node, forget.up_to)),
            _ => None,
        })
        .collect()
    }

    /// The replica.
    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The state of another node; `None` if it is not known.
    pub(crate) fn liveness_of(&self, node: &NodeId) -> Option<Liveness> {
        self.liveness.evident_state_of(node)
    }

    /// The nodes whose suspicion of this one is unrefuted, this node included.
    pub(crate) fn accusers_of(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.liveness.accusers(node)
    }

    /// All known nodes, from their `@node` entries.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&NodeId, &NodeInfo)> {
        self.replica.members()
    }

    /// The known nodes of our region.
    pub(crate) fn local_members(&self) -> impl Iterator<Item = (&NodeId, &NodeInfo)> {
        self.members().filter(|(_, info)| info.region == self.params.region)
    }

    /// True if the node is known to be of another region.
    pub(crate) fn is_remote(&self, node: &NodeId) -> bool {
        self.gossip.is_foreign(node)
    }

    /// A node's published `@node` information.
    pub(crate) fn info_of(&self, node: &NodeId) -> Option<&NodeInfo> {
        self.replica.member(node)
    }

    /// Like `info_of`, but only for nodes of our region.
    pub(crate) fn local_info_of(&self, node: &NodeId) -> Option<&NodeInfo> {
        self.info_of(node).filter(|info| info.region == self.params.region)
    }

    /// The nodes of our region, this one included, for the choice of voters.
    pub(crate) fn members_of_region(&self, now: Mono) -> Vec<Member> {
        self.local_members()
            .map(|(node, info)| {
                let own = *node == self.me.node;
                let state = self.liveness.state_of(node).unwrap_or(Liveness::Dead);
                let since = self.liveness.since(node).unwrap_or(now);
                Member {
                    voter: Voter { node: node.clone(), store: info.store },
                    alive: own || state == Liveness::Alive || state == Liveness::Suspect,
                    since: now.since(since),
                }
            })
            .collect()
    }

    /// The nodes of our region that acknowledge history segments.
    pub(crate) fn confirming(&self) -> BTreeSet<NodeId> {
        let able = self.local_members().filter(|(_, info)| info.confirms);
        able.map(|(node, _)| node.clone()).collect()
    }

    /// The entries in which our region's nodes announce their stored history.
    pub(crate) fn chains_of_region(&self) -> impl Iterator<Item = (&NodeId, &Entry)> {
        self.replica.of_channel(system::HISTORY).filter(|(node, _)| !self.is_remote(node))
    }

    /// True if the cluster has other regions, or is configured to have them.
    pub(crate) fn has_other_regions(&self) -> bool {
        self.params.initial_voters.len() > 1 || self.members().any(|(node, _)| self.is_remote(node))
    }

    /// A dial to a member, begun at `since`, failed; `refused` if the connection was refused.
    pub(crate) fn on_dial_failed(&mut self, cx: &mut Cx<'_>, node: &NodeId, since: Mono, refused: bool) {
        if self.has_many_regions && self.is_remote(node) {
            self.liveness.on_remote_dial_failed(cx.now.mono, node, since);
        } else {
            self.liveness.on_dial_failed(cx, &self.me.node, node, since, refused);
        }
    }

    /// There is room for more on a link.
    pub(crate) fn on_link_ready(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        self.gossip.on_link_ready(cx, &self.replica, link);
    }

    /// A link is ready for use. The peer is asked to confirm the `unconfirmed` channels, for which clients wait.
    pub(crate) fn on_peer_up(&mut self, cx: &mut Cx<'_>, peer: Peer, unconfirmed: &BTreeSet<Channel>) {
        let link = peer.link;
        self.liveness.on_link_up(cx, &peer);
        self.gossip.on_link_up(cx, &self.replica, peer);
        self.time_uplink(link);
        self.confirm_with(cx, link, unconfirmed);
    }

    /// A link is no longer in use.
    pub(crate) fn on_peer_down(&mut self, cx: &mut Cx<'_>, peer: &Peer) {
        let parted = self.gossip.on_link_down(cx, &self.replica, peer.link);
        self.liveness.on_link_down(cx, peer.link, parted);
        self.clock.on_peer_down(cx, &peer.node);
    }

    /// Handles a gossip message.
    pub(crate) fn on_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: GossipMessage) {
        self.gossip.on_message(cx, &mut self.replica, link, message);
    }

    /// Takes `@node` entries that all other nodes are given too.
    pub(crate) fn preload_members(&mut self, members: &[KeyedEntry], now: Now) {
        self.gossip.preload_members(&mut self.replica, members, now);
    }

    /// Sets the border links of the cluster.
    pub(crate) fn set_borders(&mut self, cx: &mut Cx<'_>, borders: gossip::BorderMap) {
        self.gossip.set_borders(cx, &self.replica, borders);
    }

    /// True once a repair has ended since the start.
    pub(crate) fn is_filled(&self) -> bool {
        self.filled
    }

    /// The link over which the entries of `origin` come.
    pub(crate) fn parent_of(&self, origin: &NodeId) -> Option<LinkId> {
        self.gossip.parent_of(origin)
    }

    /// Keeps direct links to these nodes. `votes` says whether this node votes in its region.
    pub(crate) fn pin(&mut self, nodes: BTreeSet<NodeId>, votes: bool) {
        self.gossip.pin(nodes);
        self.gossip.set_votes(votes);
    }

    /// When something here is next due.
    pub(crate) fn deadline(&self) -> Mono {
        let signatures = self.signing.deadline().min(self.unverified.deadline());
        self.gossip
            .deadline()
            .min(self.liveness.deadline())
            .min(self.clock.deadline())
            .min(self.own.deadline())
            .min(signatures)
    }

    /// Does all due work except the clock watermark, which goes first (see [`Replication::persist_watermark`]).
    pub(crate) fn on_deadline(&mut self, cx: &mut Cx<'_>, part: Part) {
        if self.sketches_due <= cx.now.mono {
            self.sketches_due = cx.now.mono + SKETCH_INTERVAL;
            self.replica.flush_sketches();
        }
        self.gossip.on_deadline(cx, &self.replica);
        self.liveness.on_deadline(cx, &self.me.node);

        // After a sleep, entries published before the clock watermark is on disk would expire immediately.
        if self.age_due <= cx.now.mono && self.clock.is_current(cx) {
            self.age_due = cx.now.mono + (self.params.retain / 64).min(AGE_INTERVAL_MAX);
            self.expire_entries(cx, part);
        }
        if self.signing.deadline() <= cx.now.mono {
            self.put_own(cx, Vec::new(), false);
        }
        self.expire_unverified(cx);
        self.flush_own(cx);
    }

    /// Takes the readings of our region that have expired since the last call.
    pub(crate) fn take_expired(&mut self) -> Vec<(Key, Entry)> {
        std::mem::take(&mut self.expired)
    }

    /// The wall clock at this node's start, once it may issue stamps.
    pub(crate) fn began(&self) -> Option<Wall> {
        self.own.began()
    }

    /// Drops entries that are too old.
    fn expire_entries(&mut self, cx: &mut Cx<'_>, part: Part) {
        // After a start, a sleep or a step of the clock, much time has passed at once.
        if cx.now.wall > self.aged + self.params.retain / 5 {
            self.awake_since = cx.now.wall;
        }
        self.aged = cx.now.wall;

        // Renew first, since all our own entries may have expired by then.
        self.renew(cx, part);

        let expiring = self.replica.expiring(cx.now.wall).into_iter();
        self.expired.extend(expiring.filter(|(key, _)| !self.gossip.is_foreign(&key.origin)));
        for key in self.replica.expire(cx.now.wall) {
            if key.channel.as_str() == system::NODE {
                self.liveness.on_forgotten(&key.origin);
                self.gossip.on_forgotten(&key.origin);
            }
            if key.origin != self.me.node {
                continue;
            }
            if key.channel.as_str().starts_with(system::OUTPUT) {
                self.expired_outputs.insert(key.channel);
            } else {
                self.note_own_dropped(cx, key.channel);
            }
        }

        // After a long downtime, an output may not have started yet. Without its position it would skip its backlog.
        if self.awake_since + self.params.retain <= cx.now.wall {
            for channel in std::mem::take(&mut self.expired_outputs) {
                self.note_own_dropped(cx, channel);
            }
        }
    }

    /// Republishes own entries that are still valid before they expire. A reading is valid for `retain` after it was
    /// taken. That period restarts when the gateway starts or wakes, since nobody could write meanwhile (S8). The
    /// input of a sum is valid until it is forgotten, since the sum would shrink without it.
    fn renew(&mut self, cx: &mut Cx<'_>, part: Part) {
        // Renew after two fifths of `retain`, before any other node has dropped the entries.
        let renew_before = cx.now.wall - self.params.retain * 2 / 5;
        let own = self.replica.of_origin(&self.me.node);
        let old = own.filter(|(_, entry)| entry.stamp.wall() < renew_before);
        let old: Vec<(Channel, Entry)> = old.map(|(key, entry)| (key.channel.clone(), entry.clone())).collect();

        for (channel, entry) in old {
            let is_valid = match system::understand(&channel, &entry.value) {
                Ok(SystemValue::Node(_)) => {
                    self.publish_self(cx, part, self.is_leaving());
                    continue;
                }
                Ok(SystemValue::Reading(time)) => {
                    time.max(self.awake_since) + self.params.retain > cx.now.wall
                        || self.is_term_of_sum(&channel, &entry)
                }
                Ok(SystemValue::Leader(_) | SystemValue::Voters(_)) => part.leads,
                // Renewed for gateways that have been offline the whole time.
                Ok(SystemValue::Alarms(_) | SystemValue::Upgrade(_)) => true,
                // Without this entry a gateway is not chosen as a history replica, so renew it even if nothing was
                // sealed.
                Ok(SystemValue::History(_)) => true,
                // An output whose target is down has no progress to publish.
                Ok(SystemValue::Serving(progress)) => {
                    progress.start == self.start()
                        && matches!(progress.state, SenderState::Starting | SenderState::Running)
                }
                // The hidden entry may have been renewed by a gateway that was cut off.
                Ok(SystemValue::ForgetChannel(forget)) => self.replica.is_hiding(&forget),
                _ => false,
            };
            if is_valid {
                self.publish_scoped(cx, channel, entry.value, entry.scope);
            }
        }
    }

    fn is_term_of_sum(&self, channel: &Channel, entry: &Entry) -> bool {
        let is_input = |reading| is_input_of_sum(&self.fusion, &self.params.region, &self.me.node, channel, &reading);
        entry.value.reading().is_some_and(is_input)
    }

    /// Takes the facts of gossip and liveness since the last call.
    pub(crate) fn take_facts(&mut self) -> (Vec<gossip::Fact>, Vec<liveness::Fact>) {
        (self.gossip.take_facts(), self.liveness.take_facts())
    }

    /// All facts are handled. If a repair has ended, the replica has what the others have.
    pub(crate) fn on_settled(&mut self) {
        self.filled = self.filled || self.gossip.converged().is_some();
    }

    /// Handles a fact of liveness.
    #[inline(never)]
    pub(crate) fn on_watched(&mut self, cx: &mut Cx<'_>, fact: liveness::Fact, part: Part) {
        match fact {
            liveness::Fact::Changed { node, state, why } => self.on_liveness(cx, &node, state, why),
            liveness::Fact::Publish { channel, value } => {
                let scope = self.scope_of_suspicion(&channel, part);
                self.publish_scoped(cx, channel, value, scope);
            }
            liveness::Fact::Refute => self.publish_self(cx, part, false),
            liveness::Fact::Seek { node } if self.probes_directly(&node, part) => {
                self.gossip.probe_suspect(cx.now.mono, &node);
            }
            liveness::Fact::Seek { .. } => {}
        }
    }

    /// A suspicion must reach the suspect so that it can refute it (L2). Other regions may rely on it too (L10).
    fn scope_of_suspicion(&self, channel: &Channel, part: Part) -> Scope {
        let suspect = system::suspect_in(channel);
        let published =
            suspect.as_ref().and_then(|node| self.replica.get(&Key::new(node.clone(), system::node_channel())));
        let is_known_remotely = published.is_some_and(|entry| entry.scope.is_global());

        // Other regions assign notifications to it for as long as they take it for alive (W5).
        let has_receivers = suspect.as_ref().is_some_and(|node| self.has_receivers(node));

        let is_needed_remotely = is_known_remotely && (self.is_metered() || part.votes || has_receivers);
        if is_needed_remotely || suspect.is_some_and(|node| self.is_remote(&node)) {
            Scope::Global
        } else {
            self.params.scope
        }
    }

    /// True if a gateway has a `[[send]]`.
    pub(crate) fn has_receivers(&self, node: &NodeId) -> bool {
        self.replica.system::<AlarmConfig>(node).is_some_and(|config| !config.sends.is_empty())
    }

    /// True if this node asks a suspect directly (L3). For suspects of other regions only voters do, or every node
    /// would dial each leader that dies.
    fn probes_directly(&self, node: &NodeId, part: Part) -> bool {
        part.votes || self.info_of(node).is_none_or(|info| info.region == self.params.region)
    }

    fn on_liveness(&mut self, cx: &mut Cx<'_>, node: &NodeId, state: Liveness, why: SuspicionCause) {
        self.gossip.on_liveness(cx.now.mono, node, state);
        let node = node.clone();
        cx.notice(match state {
            Liveness::Alive => Notice::Alive { node },
            Liveness::Suspect => Notice::Suspected { node, why },
            Liveness::Dead => Notice::Died { node },
            Liveness::Left => Notice::Left { node },
        });
    }

    /// A node has published its `@node` entry.
    pub(crate) fn on_member(&mut self, cx: &mut Cx<'_>, node: &NodeId, info: &NodeInfo, stamp: Hlc) {
        let was_running = matches!(self.liveness.state_of(node), Some(Liveness::Alive | Liveness::Suspect));
        self.liveness.on_member(cx, &self.me.node, node, info, stamp);
        self.gossip.on_member(node, info, self.liveness.state_of(node));
        if !was_running {
            self.apply_earlier_suspicions(cx, node);
        }
    }

    /// Liveness ignores suspicions of a member that is not known to run, and repair may bring them before the `@node`
    /// entry that they name (L6).
    fn apply_earlier_suspicions(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        let channel = system::suspect_channel(node);
        for (accuser, entry) in self.replica.of_channel(channel.as_str()).filter(|(by, _)| **by != self.me.node) {
            if let Ok(suspicion) = entry.value.read() {
                self.liveness.on_suspicion(cx, (&self.me.node, None), accuser, node, suspicion, false);
            }
        }
    }

    /// A node has published a suspicion.
    pub(crate) fn on_suspicion(
        &mut self,
        cx: &mut Cx<'_>,
        by: &NodeId,
        stamp: Hlc,
        node: &NodeId,
        suspicion: &Suspicion,
    ) {
        let own = self.replica.get(&Key::new(self.me.node.clone(), system::node_channel()));
        let own = (&self.me.node, own.map(|entry| entry.stamp));
        // The suspect may have refuted an old suspicion long ago without our knowing yet (L6).
        let is_recent = self.filled && self.own.began().is_some_and(|began| began <= stamp.wall());
        self.liveness.on_suspicion(cx, own, by, node, suspicion.clone(), is_recent);
    }

    /// Drops the entries of a forgotten node. If that is this node, it is alive, and publishes its entries again.
    pub(crate) fn forget(&mut self, cx: &mut Cx<'_>, node: &NodeId, up_to: Hlc, part: Part) {
        if *node == self.me.node {
            self.clock.observe(up_to);
            self.publish_live_again(cx, part);
        }
        self.replica.forget(node, up_to);
        // The node may have come back since, and its new entry may have reached us first.
        let is_back = self.replica.get(&Key::new(node.clone(), system::node_channel())).is_some();
        if *node != self.me.node && !is_back {
            self.liveness.on_forgotten(node);
            self.gossip.on_forgotten(node);
        }
    }

    /// An entry was refused.
    pub(crate) fn note_refusal(&mut self, cx: &mut Cx<'_>, from: NodeId, key: Key, why: EntryRefusal) {
        let word = match why {
            EntryRefusal::Future { .. } => "future",
            EntryRefusal::Expired => "expired",
            EntryRefusal::Forgotten => "forgotten",
            EntryRefusal::Foreign => "foreign",
            EntryRefusal::Malformed => "malformed",
        };
        self.count_refusal(word, &key.origin);
        cx.notice(Notice::EntryRefused { from, key, why });
    }

    fn count_refusal(&mut self, why: &'static str, origin: &NodeId) {
        let refusal = self.refusals.entry(why).or_insert((0, origin.clone()));
        *refusal = (refusal.0 + 1, origin.clone());
    }

    /// Entries refused so far, by reason, with the last refused origin.
    pub(crate) fn refusals(&self) -> Vec<(&'static str, u64, NodeId)> {
        self.refusals.iter().map(|(why, (n, who))| (*why, *n, who.clone())).collect()
    }

    pub(crate) fn anti_entropy(&self) -> &crate::interface::view::AntiEntropy {
        self.gossip.anti_entropy()
    }

    /// Counts entries, suspects and the like.
    pub(crate) fn count(&self, footprint: &mut Footprint) {
        footprint.entries = self.replica.len();
        footprint.unwritten = self.own.unwritten();
        self.gossip.count(footprint);
        self.liveness.count(footprint);
    }

    /// The time of a checkpoint that is taken at `stamp`, and follows one of `before` (C9).
    pub(crate) fn checkpoint_time(&self, cx: &Cx<'_>, stamp: Option<Hlc>, before: Hlc) -> Hlc {
        let Some(stamp) = stamp else { return before.next() };
        // While a slow disk holds back the watermark, a stamp is as old as the one before it.
        let stamp = stamp.max(Hlc::new(cx.now.wall, 0));

        let was_ahead = self.clock.is_agreed(cx) && stamp.wall() + self.params.clock_skew_max < before.wall();
        if stamp > before || was_ahead { stamp } else { before.next() }
    }

    /// `now` with the wall clock that this node trusts.
    pub(crate) fn believed(&self, now: Now) -> Now {
        self.clock.believed(now)
    }

    /// Milliseconds by which the median of the neighbours' clocks is ahead of ours, and whether ours is too wrong to be
    /// used.
    pub(crate) fn clock_offset(&self) -> (Option<i64>, bool) {
        (self.clock.last_median(), self.clock.is_unused())
    }

    /// Milliseconds by which a neighbour's clock is ahead of ours.
    pub(crate) fn clock_offset_of(&self, now: Now, node: &NodeId) -> Option<i64> {
        self.clock.offset_of(now, node)
    }

    /// A neighbour has sent its wall clock.
    pub(crate) fn on_clock_offset(&mut self, cx: &mut Cx<'_>, node: NodeId, report: ClockReport) {
        self.clock.on_offset(cx, node, report);
    }

    /// True if the time is counted from the clock watermark (T11).
    pub(crate) fn is_time_estimated(&self) -> bool {
        self.clock.is_estimated()
    }

    /// True if the time comes from the hub, or this node has started with a clock that was behind.
    pub(crate) fn has_other_time_source(&self) -> bool {
        self.clock.has_other_source()
    }

    pub(crate) fn on_clock_synchronized(&mut self) {
        self.clock.on_synchronized();
    }

    /// A neighbour has sent the hub's wall clock.
    pub(crate) fn on_hub_time(&mut self, cx: &mut Cx<'_>, from: NodeId, time: Wall, is_of_hub: bool) {
        self.clock.on_hub_time(cx, from, time, is_of_hub);
    }

    /// What this node knows of the hub's clock.
    pub(crate) fn hub_clock(&mut self) -> &mut HubClock {
        &mut self.clock.hub
    }

    /// Persists the next clock watermark, if due.
    pub(crate) fn persist_watermark(&mut self, cx: &mut Cx<'_>) {
        self.clock.on_deadline(cx);
    }

    /// After our wall clock was set, opens a repair with each neighbour, whose digest carries the new time (T4). Otherwise
    /// a neighbour's median would have our old time until a random repair happens to pair us.
    pub(crate) fn announce_clock_step(&mut self, cx: &Cx<'_>) {
        if std::mem::take(&mut self.clock.was_set) {
            self.gossip.repair_with_all(cx);
        }
    }

    /// After our clock has stepped back, drops entries of other nodes that are now in the future (T5). Nobody with a
    /// right clock accepts them, and they would win over newer ones. Returns true if there were any. For our own
    /// entries see [`Replication::retract_future_entries`].
    pub(crate) fn drop_future_entries(&mut self, cx: &mut Cx<'_>) -> bool {
        let Some(bound) = self.clock.steps_back(cx) else { return false };
        // Alarms must treat these sensors as missing, since their next readings may be rejected too.
        let ahead = self.replica.iter().filter(|(key, entry)| !key.channel.is_system() && entry.stamp.wall() > bound);
        let local = ahead.filter(|(key, _)| *key.origin != self.me.node && !self.gossip.is_foreign(key.origin));
        self.expired.extend(local.map(|(key, entry)| (key.to_key(), entry.clone())));

        let dropped = self.replica.drop_future(&self.me.node, bound);
        if dropped > 0 {
            cx.notice(Notice::FutureDropped { entries: dropped });
        }
        dropped > 0
    }
}

#[cfg(test)]
impl Replication {
    /// Mutable access to the replica, to insert entries without gossip.
    pub(crate) fn replica_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }

    /// Restarts with another scope of readings, as far as that matters here.
    pub(crate) fn set_scope(&mut self, scope: crate::data::state::entry::Scope) {
        Arc::make_mut(&mut self.params).scope = scope;
    }
}
