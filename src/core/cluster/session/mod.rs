//! Sessions: which node is at the other end of a link, and whether the link may be used.
//!
//! Decides from the HELLO messages of both ends. It also tells when all first voters have met, so that they can found
//! the cluster (T7).
//!
//! Invariants: at most one link to each peer is in use. A link to a node of another cluster never is. Of two live nodes
//! with the same name, the one that started later is refused (T9).

mod breaks;
mod refusals;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::roster::Restore;
use crate::data::system::{Addr, upgrade_advice};
use crate::interface::cx::Cx;
use crate::interface::effect::{Effect, StopReason};
use crate::interface::message::SessionMessage;
use crate::interface::message::session::{ErrorCode, ErrorMessage, Hello};
use crate::interface::notice::Notice;
use crate::interface::params::Params;
use sensorctl_values::id::{ClusterId, LinkId, NodeId, RegionId, StoreId, Voter};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

use breaks::{Break, Breaks};
use refusals::{FOLLOWS_WITHIN, Refusals};

/// A peer on a link that is ready for use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The link.
    pub link: LinkId,
    /// The node at its other end.
    pub node: NodeId,
    /// Its data directory.
    pub store: StoreId,
    /// Its region.
    pub region: RegionId,
    /// When it started.
    pub start: Hlc,
    /// Its address for peers.
    pub addr: Addr,
    /// The address that we dialed; `None` if the peer dialed us.
    pub dialed: Option<Addr>,
    /// True if one of the two ends belonged to no cluster when they met.
    pub founding: bool,
    /// True if the link has waited for the end of an older one to the same node. Its frames were dropped meanwhile.
    pub was_on_trial: bool,
}

/// Something that the node has to act on.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// This link is ready for use.
    Up(Peer),
    /// This link is no longer in use.
    Down(Peer),
    /// We belong to no cluster, and this peer belongs to one that we may join.
    Shown { cluster: ClusterId, by: LinkId, standing: Standing },
    /// A peer belongs to another cluster with the same name, in which something is committed (T8).
    Outdone { theirs: ClusterId },
    /// We belong to no cluster, and all first voters have met: they found it.
    Complete { voters: BTreeMap<RegionId, Vec<Voter>> },
    /// A peer's wall clock is ahead of ours by this many milliseconds.
    ClockOffset { node: NodeId, offset_ms: i64 },
    /// Like `ClockOffset`, for a peer that knows its clock to be behind, and uses this time instead.
    ClockBehind { node: NodeId, offset_ms: i64, used: sensorctl_values::time::Wall },
    /// The address that we dialed is our own.
    SelfDialed(Addr),
}

/// How a node without a cluster relates to a peer that has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It has dialed us, and our configuration names neither it nor its address.
    Stranger,
    /// We have dialed it, or its address is among those to contact first.
    Addressed,
    /// It is one of the first voters that our configuration names.
    Named,
}

/// A link is closed if no HELLO has come after this time.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
/// HELLO is repeated this often on a link that is not in use yet, since nothing else is sent there.
const HELLO_RETRY: Duration = Duration::from_secs(2);
/// A link that is not in use yet and is silent for this long is half open, and is closed.
const KNOWN_SILENCE_MAX: Duration = Duration::from_secs(7);
/// A frame proves the older link alive only if it arrives this long after the competing link's HELLO.
const TRIAL_GRACE: Duration = Duration::from_millis(600);
/// Frames of a dead peer may arrive late, in one burst. Only two frames this far apart prove that the link is alive.
const TRIAL_FRAME_GAP: Duration = Duration::from_millis(400);
/// A slow link may deliver the frames of a dead peer one by one. So a peer with the same address is refused
/// only if the older link is still alive this long after it has won its first trial.
const RESTART_GRACE: Duration = Duration::from_secs(15);
/// If the older link has not proved alive within this time, the newer one replaces it.
const TRIAL_TIMEOUT: Duration = Duration::from_millis(2500);

/// All links of one node.
#[derive(Debug)]
pub(crate) struct Sessions {
    params: Params,
    store: StoreId,
    start: Option<Hlc>,
    incarnation: u32,
    cluster: Option<ClusterId>,
    /// True if the cluster has committed something.
    committed: bool,
    /// The restore that has founded the cluster.
    pub(crate) restore: Option<Restore>,
    links: VecMap<LinkId, Link>,
    /// Links that are neither in use nor closing, ordered by their earliest possible deadline.
    deadlines: BTreeSet<(Mono, LinkId)>,
    /// Links in [`State::Trial`].
    trials: BTreeSet<LinkId>,
    /// The link in use for each peer.
    in_use: VecMap<NodeId, LinkId>,
    /// A first voter that has not connected yet. Until it does, the others need not be checked.
    awaited: Option<NodeId>,
    refusals: Refusals,
    breaks: Breaks,
    /// The reason that a peer gave when it last refused us.
    refused: Option<String>,
    is_denied: bool,
    facts: Vec<Fact>,
}

#[derive(Debug)]
struct Link {
    dialed: Option<Addr>,
    opened: Mono,
    last_seen: Mono,
    /// When we last sent HELLO.
    greeted: Mono,
    /// True if one of the two ends belonged to no cluster when they met.
    founding: bool,
    peer: Option<Hello>,
    /// A HELLO that came before we could send ours. It is handled right after that.
    early: Option<Hello>,
    state: State,
    /// When the link first won a trial against what may be the same peer after a restart.
    contested: Option<Mono>,
    /// Its time in [`Sessions::deadlines`]; `NEVER` if it is not there.
    queued: Mono,
}

impl Link {
    /// True if the peer's HELLO has this name.
    fn leads_to(&self, node: &NodeId) -> bool {
        self.peer.as_ref().is_some_and(|hello| hello.node == *node)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No HELLO has come yet.
    Greeting,
    /// HELLO has come, but the two ends do not belong to the same cluster yet.
    Known,
    /// In use.
    Ready,
    /// There is an older link, `rival`, to a node of the same name. Waits for two frames on it, which prove that two
    /// live nodes share the name. The first arrived at `last_seen`.
    Trial { rival: LinkId, since: Mono, last_seen: Option<Mono> },
    /// It is being closed.
    Closing,
}

impl Sessions {
    /// No links yet. `cluster` is the one to which this store belongs.
    pub(crate) fn new(params: &Params, store: StoreId, incarnation: u32, cluster: Option<ClusterId>) -> Self {
        Self {
            params: params.clone(),
            store,
            start: None,
            incarnation,
            cluster,
            committed: false,
            restore: None,
            links: VecMap::new(),
            deadlines: BTreeSet::new(),
            trials: BTreeSet::new(),
            in_use: VecMap::new(),
            awaited: None,
            refusals: Refusals::default(),
            breaks: Breaks::default(),
            refused: None,
            is_denied: false,
            facts: Vec::new(),
        }
    }

    /// Takes what happened since the last call, in order.
    pub(crate) fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// The cluster to which this store belongs.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// The reason that a peer gave when it last refused us; `None` once a peer accepts us.
    pub(crate) fn refused(&self) -> Option<&str> {
        self.refused.as_deref()
    }

    /// True if a peer has denied us access while no other link was in use, and none has accepted us since.
    pub(crate) fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Peers that were refused lately, and why.
    pub(crate) fn refusals(&self, now: Mono) -> Vec<String> {
        self.refusals.recent(now).into_iter().map(|(_, why)| why.to_owned()).collect()
    }

    /// The names of those peers, in the same order.
    pub(crate) fn refused_peers(&self, now: Mono) -> Vec<NodeId> {
        self.refusals.recent(now).into_iter().map(|(peer, _)| peer.clone()).collect()
    }

    /// Peers with flapping links.
    pub(crate) fn breaking(&self, now: Mono) -> Vec<NodeId> {
        self.breaks.many(now)
    }

    /// Those of them whose links carry short messages, and stall at the first long one.
    pub(crate) fn stalling(&self, now: Mono) -> Vec<NodeId> {
        self.breaks.many(now).into_iter().filter(|peer| self.breaks.have_stalled(peer)).collect()
    }

    /// The link to `node` that is in use.
    pub(crate) fn link_of(&self, node: &NodeId) -> Option<LinkId> {
        self.in_use.get(node).copied()
    }

    /// A link to `node` that is not in use yet.
    pub(crate) fn known_link_of(&self, node: &NodeId) -> Option<LinkId> {
        let mut links = self.links.iter();
        links.find(|(_, link)| link.state == State::Known && link.leads_to(node)).map(|(id, _)| *id)
    }

    /// The peer on `link`, if it is in use.
    pub(crate) fn peer_on(&self, link: LinkId) -> Option<Peer> {
        let state = self.links.get(&link)?;
        (state.state == State::Ready).then(|| peer(link, state)).flatten()
    }

    /// The name of the peer on `link`, once its HELLO has come.
    pub(crate) fn name_on(&self, link: LinkId) -> Option<&NodeId> {
        self.links.get(&link)?.peer.as_ref().map(|hello| &hello.node)
    }

    /// The region that a peer has named in its HELLO.
    pub(crate) fn region_of(&self, node: &NodeId) -> Option<&RegionId> {
        self.links
            .values()
            .filter_map(|link| link.peer.as_ref())
            .find(|hello| hello.node == *node)
            .map(|hello| &hello.region)
    }

    /// True if no HELLO has come on `link` yet.
    pub(crate) fn awaits_hello(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.state == State::Greeting)
    }

    /// Names of all peers with a link in use.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.in_use.keys().cloned().collect()
    }

    /// Number of links, in use or not.
    pub(crate) fn len(&self) -> usize {
        self.links.len()
    }

    /// When the last frame came from `node` on a link in use.
    pub(crate) fn heard(&self, node: &NodeId) -> Option<Mono> {
        self.links.get(self.in_use.get(node)?).map(|link| link.last_seen)
    }

    /// First voters that have not been met yet; none once this store belongs to a cluster.
    pub(crate) fn waiting_for(&self) -> Vec<NodeId> {
        if self.cluster.is_some() {
            return Vec::new();
        }
        let known: VecSet<&NodeId> = self.known().map(|hello| &hello.node).collect();
        let initial = self.params.initial_voters.values().flatten();
        initial.filter(|node| **node != self.params.node && !known.contains(node)).cloned().collect()
    }

    fn known(&self) -> impl Iterator<Item = &Hello> {
        let usable = self.links.values().filter(|link| matches!(link.state, State::Known | State::Ready));
        usable.filter_map(|link| link.peer.as_ref())
    }

    /// The node may now issue stamps: sends HELLO on the established links.
    pub(crate) fn begin(&mut self, cx: &mut Cx<'_>, start: Hlc) {
        self.start = Some(start);
        self.greet_all(cx);
        let early: Vec<(LinkId, Hello)> =
            self.links.iter_mut().filter_map(|(id, link)| Some((*id, link.early.take()?))).collect();
        for (link, hello) in early {
            self.on_hello(cx, link, hello);
        }
        self.find_founders(None);
    }

    /// A connection is established.
    pub(crate) fn on_link_up(&mut self, cx: &mut Cx<'_>, link: LinkId, dialed: Option<Addr>) {
        let now = cx.now.mono;
        let current = Link {
            dialed,
            opened: now,
            last_seen: now,
            greeted: now,
            founding: self.cluster.is_none(),
            peer: None,
            early: None,
            state: State::Greeting,
            contested: None,
            queued: Mono::NEVER,
        };

        self.links.insert(link, current);
        self.set_state(link, State::Greeting);
        self.greet(cx, link);
    }

    fn greet_all(&mut self, cx: &mut Cx<'_>) {
        for link in self.links.keys().copied().collect::<Vec<_>>() {
            self.greet(cx, link);
        }
    }

    fn greet(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let Some(start) = self.start else { return };
        if let Some(state) = self.links.get_mut(&link) {
            state.greeted = cx.now.mono;
        }
        let hello = Hello {
            versions: self.params.versions,
            cluster: self.cluster,
            committed: self.committed,
            name: self.params.cluster.clone(),
            node: self.params.node.clone(),
            store: self.store,
            region: self.params.region.clone(),
            start,
            incarnation: self.incarnation,
            addr: self.params.addr.clone(),
            software: self.params.software.clone(),
            wall: cx.raw_wall,
        };
        cx.send(link, SessionMessage::Hello(hello.with_restore(self.restore.as_ref()).with_used_time(cx.now.wall)));
    }

    /// A connection is gone. `first_repair` is true if its first repair had not ended.
    pub(crate) fn on_link_down(&mut self, cx: &mut Cx<'_>, link: LinkId, first_repair: bool) {
        let Some(gone) = self.links.remove(&link) else { return };
        self.deadlines.remove(&(gone.queued, link));
        self.trials.remove(&link);
        if gone.state == State::Ready {
            self.retire(cx, link, &gone);
            if let Some(peer) = &gone.peer {
                let at = cx.now.mono;
                let has_stalled = first_repair && at.since(gone.opened) >= self.params.liveness.silence_max / 2;
                self.breaks.note(&peer.node, Break { at, peer_start: peer.start, has_stalled });
            }
        }

        // A link that competed with the closed one replaces it.
        for winner in self.on_trial(|other| matches!(other.state, State::Trial { rival, .. } if rival == link)) {
            self.accept(cx, winner);
        }
    }

    fn retire(&mut self, cx: &mut Cx<'_>, link: LinkId, gone: &Link) {
        let Some(peer) = peer(link, gone) else { return };
        if self.in_use.get(&peer.node) == Some(&link) {
            self.in_use.remove(&peer.node);
        }
        cx.notice(Notice::PeerDown { link, peer: peer.node.clone() });
        self.facts.push(Fact::Down(peer));
    }

    /// Closes a link that is in use.
    fn dismiss(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        if let Some(current) = self.links.remove(&link) {
            self.retire(cx, link, &current);
            self.links.insert(link, current);
            self.close(cx, link);
        }
    }

    /// A frame came on this link. Returns true if the link is in use.
    pub(crate) fn on_frame(&mut self, cx: &mut Cx<'_>, link: LinkId) -> bool {
        let Some(state) = self.links.get_mut(&link) else { return false };
        state.last_seen = cx.now.mono;
        let ready = state.state == State::Ready;
        debug_assert!(
            !ready || state.peer.as_ref().is_some_and(|peer| peer.cluster == self.cluster),
            "no link to another cluster is in use"
        );
        if ready {
            self.evaluate_trials(cx, link);
        }
        ready
    }

    /// A frame came on the older link of a trial. The second one proves that two live nodes share a name, and the newer
    /// is refused.
    fn evaluate_trials(&mut self, cx: &mut Cx<'_>, older: LinkId) {
        let now = cx.now.mono;
        let mut losers = Vec::new();
        for on_trial in &self.trials {
            let Some(Link { state: State::Trial { rival, since, last_seen: heard }, .. }) =
                self.links.get_mut(on_trial)
            else {
                continue;
            };
            if *rival != older || now.since(*since) < TRIAL_GRACE {
                continue;
            }
            if now.since(*heard.get_or_insert(now)) >= TRIAL_FRAME_GAP {
                losers.push(*on_trial);
            }
        }

        for loser in losers {
            let newer = self.links.get(&loser).and_then(|link| link.peer.clone());
            let Some(winner) = self.links.get_mut(&older) else { continue };
            let Some((older, newer)) = winner.peer.clone().zip(newer) else { continue };
            let may_have_restarted = older.addr == newer.addr;
            if may_have_restarted && now < *winner.contested.get_or_insert(now) + RESTART_GRACE {
                self.close(cx, loser);
                continue;
            }

            cx.notice(Notice::DuplicateNode { node: newer.node.clone(), ours: older.store, theirs: newer.store });
            self.refuse(cx, loser, ErrorCode::Duplicate, duplicate_message(&older, &newer));
        }
    }

    /// Handles a HELLO, the first on a link or a repeated one.
    pub(crate) fn on_hello(&mut self, cx: &mut Cx<'_>, link: LinkId, hello: Hello) {
        let Some(state) = self.links.get_mut(&link) else { return };
        if state.state == State::Closing {
            return;
        }
        if self.start.is_none() {
            state.early = Some(hello);
            return;
        }

        let known = state.peer.as_ref();
        if known.is_some_and(|known| known.node != hello.node || incarnation(known) != incarnation(&hello)) {
            return self.refuse(cx, link, ErrorCode::Protocol, "a link does not change its owner".to_owned());
        }

        let dialed = state.dialed.clone();
        state.founding |= hello.cluster.is_none();
        state.peer = Some(hello.clone());
        if hello.node == self.params.node {
            return self.on_same_name(cx, link, dialed, &hello);
        }
        if let Some((code, why)) = self.refusal_reason(&hello) {
            self.note_refusal(cx.now.mono, link, &hello, code, &why);
            return self.refuse(cx, link, code, why);
        }

        let offset_ms = hello.wall.millis_after(cx.raw_wall);
        let node = hello.node.clone();
        self.facts.push(match hello.used_time() {
            Some(used) => Fact::ClockBehind { node, offset_ms, used },
            None => Fact::ClockOffset { node, offset_ms },
        });

        let state = self.links.get(&link).map(|link| link.state);
        if matches!(state, Some(State::Greeting | State::Known)) {
            self.accept(cx, link);
        }
    }

    /// Records the refusal of a peer for `status`, and tells the node if a founder has shown another cluster (T8).
    fn note_refusal(&mut self, now: Mono, link: LinkId, hello: &Hello, code: ErrorCode, why: &str) {
        let has_same_name = hello.name == self.params.cluster;
        if hello.committed
            && has_same_name
            && let Some(theirs) = hello.cluster
            && self.cluster.is_some_and(|ours| ours != theirs)
            && self.standing(link, hello) == Standing::Named
        {
            self.facts.push(Fact::Outdone { theirs });
        }
        if !has_same_name && !self.is_dialed(link) {
            return;
        }

        let may_follow = has_same_name && code == ErrorCode::Cluster && hello.restore() != self.restore;
        let shows_later_restore =
            hello.restore().is_some_and(|theirs| self.restore.as_ref().is_none_or(|ours| *ours < theirs));
        // A former hub may have a leader, and would look healthy although it knows of its successor.
        let is_former_hub = shows_later_restore && self.params.initial_voters.contains_key(&self.params.region);
        let grace = if may_follow && !is_former_hub { FOLLOWS_WITHIN } else { Duration::ZERO };
        self.refusals.note(now, hello.node.clone(), format!("refuses {}: {why}", hello.addr), grace);
    }

    /// The reason to refuse this peer, if there is one.
    fn refusal_reason(&self, hello: &Hello) -> Option<(ErrorCode, String)> {
        // Two nodes speak the highest version that both know. During a rolling upgrade there always is one.
        let (low, high) = hello.versions;
        let (lowest, highest) = self.params.versions;
        if low.max(lowest) > high.min(highest) {
            let why = format!(
                "{} speaks protocol versions {low} to {high}, {} speaks {lowest} to {highest}: upgrade the older of them",
                hello.node, self.params.node
            );
            return Some((ErrorCode::Version, why));
        }

        let me = &self.params.node;
        let other = &hello.node;
        match (self.cluster, hello.cluster) {
            (Some(ours), Some(theirs)) if ours != theirs => Some((
                ErrorCode::Cluster,
                format!(
                    "{me} belongs to cluster {:?} with id {ours}, {other} to {:?} with id {theirs}. If one of the two was \
                     restored, keep all data and wait: the gateways of the other follow once it has no leader. If they \
                     do not, let them join again with a token and --rejoin, or in an open cluster move their \
                     store.redb aside. If none was restored, correct the bootstrap addresses",
                    self.params.cluster, hello.name
                ),
            )),
            _ if self.params.cluster != hello.name => Some((
                ErrorCode::Cluster,
                format!(
                    "{me} is configured for cluster {:?}, {other} for {:?}: correct the name or the bootstrap addresses",
                    self.params.cluster, hello.name
                ),
            )),
            _ => upgrade_advice(other.as_str(), &hello.software).map(|advice| (ErrorCode::Version, advice)),
        }
    }

    /// A peer has our own name: it is ourselves, or another node with the same name, or a copy of our data directory.
    fn on_same_name(&mut self, cx: &mut Cx<'_>, link: LinkId, dialed: Option<Addr>, hello: &Hello) {
        let Some(start) = self.start else { return };
        let ours = Hello {
            start,
            incarnation: self.incarnation,
            store: self.store,
            addr: self.params.addr.clone(),
            ..hello.clone()
        };
        if incarnation(hello) == incarnation(&ours) {
            self.facts.extend(dialed.map(Fact::SelfDialed));
            return self.close(cx, link);
        }
        // The one that started later is refused. After equal starts the random number of each start decides.
        if (hello.start, hello.incarnation) > (start, self.incarnation) {
            return self.refuse(cx, link, ErrorCode::Duplicate, duplicate_message(&ours, hello));
        }
        cx.fx.push(Effect::Stop { why: StopReason::Clone(duplicate_message(hello, &ours)) });
    }

    /// Takes a link into use, if both ends belong to the same cluster and no other link to the peer is in use.
    fn accept(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let now = cx.now.mono;
        let Some(hello) = self.links.get(&link).and_then(|link| link.peer.clone()) else { return };
        if self.cluster.is_none() || self.cluster != hello.cluster {
            self.set_state(link, State::Known);
            match hello.cluster {
                Some(cluster) if self.cluster.is_none() => {
                    let standing = self.standing(link, &hello);
                    self.facts.push(Fact::Shown { cluster, by: link, standing });
                }
                _ => self.find_founders(Some(&hello.node)),
            }
            return;
        }

        if let Some(other_link) = self.link_of(&hello.node)
            && other_link != link
            && let Some(older) = self.links.get(&other_link).and_then(|other| other.peer.clone())
        {
            if incarnation(&older) != incarnation(&hello) {
                if older.region != self.params.region {
                    // Keepalives are rare between regions. A repeated HELLO asks for more.
                    self.greet(cx, other_link);
                }
                return self.set_state(link, State::Trial { rival: other_link, since: now, last_seen: None });
            }
            if !self.prefers(link, other_link, &hello.node) {
                return self.close(cx, link);
            }
            self.dismiss(cx, other_link);
        }

        let was_on_trial = self.trials.contains(&link);
        self.set_state(link, State::Ready);
        self.refused = None;
        self.is_denied = false;
        self.refusals.on_accepted(&hello.node);
        self.in_use.insert(hello.node.clone(), link);
        debug_assert_eq!(
            self.links.values().filter(|link| link.state == State::Ready && link.leads_to(&hello.node)).count(),
            1,
            "one link to each peer is in use"
        );

        cx.notice(Notice::PeerUp { link, peer: hello.node.clone(), addr: hello.addr.clone() });
        let peer = self.links.get(&link).and_then(|state| peer(link, state));
        self.facts.extend(peer.map(|peer| Fact::Up(Peer { was_on_trial, ..peer })));
    }

    /// True if we have dialed this link.
    fn is_dialed(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|link| link.dialed.is_some())
    }

    fn standing(&self, link: LinkId, hello: &Hello) -> Standing {
        if self.params.initial_voters.values().flatten().any(|node| *node == hello.node) {
            Standing::Named
        } else if self.is_dialed(link) || self.params.bootstrap.contains(&hello.addr) {
            Standing::Addressed
        } else {
            Standing::Stranger
        }
    }

    /// True if the new of two links to the same peer is to be kept. Both ends decide alike: they keep the one that the
    /// node with the smaller name dialed, and the newer one if the same end dialed both.
    fn prefers(&self, new: LinkId, old: LinkId, other: &NodeId) -> bool {
        let have_same_dialer = self.is_dialed(new) == self.is_dialed(old);
        have_same_dialer || self.is_dialed(new) == (self.params.node < *other)
    }

    /// Tells the node when all first voters have met, if it is one of them. `met` is the node whose HELLO has just
    /// come.
    fn find_founders(&mut self, met: Option<&NodeId>) {
        if self.cluster.is_some() || self.start.is_none() || (self.awaited.is_some() && met != self.awaited.as_ref()) {
            return;
        }
        let me = &self.params.node;
        if !self.params.initial_voters.values().flatten().any(|node| node == me) {
            return;
        }

        self.awaited = self.waiting_for().pop();
        if self.awaited.is_some() {
            return;
        }

        let mut stores: BTreeMap<&NodeId, StoreId> = self.known().map(|hello| (&hello.node, hello.store)).collect();
        stores.insert(me, self.store);
        let voters = self.params.initial_voters.iter().map(|(region, nodes)| {
            let voters = nodes.iter().filter_map(|node| Some(Voter { node: node.clone(), store: *stores.get(node)? }));
            (region.clone(), voters.collect())
        });
        self.facts.push(Fact::Complete { voters: voters.collect() });
    }

    /// This store belongs to a cluster from now on: says so on every link, and takes links to its other nodes into use.
    pub(crate) fn join(&mut self, cx: &mut Cx<'_>, cluster: ClusterId) {
        assert!(self.cluster.is_none_or(|ours| ours == cluster), "a store joins one cluster");
        self.cluster = Some(cluster);
        self.greet_all(cx);
        let known: Vec<LinkId> =
            self.links.iter().filter(|(_, l)| l.state == State::Known).map(|(id, _)| *id).collect();
        for link in known {
            let objection = self.links.get(&link).and_then(|l| l.peer.as_ref()).and_then(|h| self.refusal_reason(h));
            match objection {
                Some((code, why)) => self.refuse(cx, link, code, why),
                None => self.accept(cx, link),
            }
        }
    }

    /// Something is committed in our cluster, so it will never be given up for another (T8).
    pub(crate) fn on_committed(&mut self) {
        self.committed = true;
    }

    /// This store no longer belongs to a cluster: closes the links to the nodes of that one.
    pub(crate) fn let_go(&mut self, cx: &mut Cx<'_>) {
        self.cluster = None;
        self.awaited = None;
        self.refusals.clear();
        for link in self.in_use.values().copied().collect::<Vec<_>>() {
            self.dismiss(cx, link);
        }
        self.greet_all(cx);
    }

    /// A peer refused us, or one of our messages.
    pub(crate) fn on_error(&mut self, cx: &mut Cx<'_>, link: LinkId, error: &ErrorMessage) {
        let why: String = error.message.chars().take(500).collect();
        cx.notice(Notice::RefusedByPeer { link, why: why.clone() });
        let was_denied = self.is_denied;
        self.is_denied |= error.code == ErrorCode::Access && self.in_use.values().all(|other| *other == link);
        match error.code {
            // The first denial has the cause. Later handshakes fail in TLS, which gives none.
            ErrorCode::Access | ErrorCode::UnknownKey if was_denied => {}
            ErrorCode::Duplicate => cx.fx.push(Effect::Stop { why: StopReason::Clone(why) }),
            ErrorCode::Cluster | ErrorCode::Version | ErrorCode::Access | ErrorCode::UnknownKey => {
                self.refused = Some(why)
            }
            ErrorCode::Protocol | ErrorCode::UnknownType | ErrorCode::Other => {}
        }
    }

    /// Ends the link of a peer that is not on the roster of a closed cluster.
    pub(crate) fn keep_out(&mut self, cx: &mut Cx<'_>, link: LinkId, why: String) {
        let is_in_use = self.links.get(&link).is_some_and(|current| current.state == State::Ready);
        if is_in_use {
            cx.notice(Notice::PeerRefused { link, why: why.clone() });
            cx.send(link, SessionMessage::Error(ErrorMessage { code: ErrorCode::Access, message: why }));
            self.dismiss(cx, link);
        } else {
            self.refuse(cx, link, ErrorCode::Access, why);
        }
    }

    fn refuse(&mut self, cx: &mut Cx<'_>, link: LinkId, code: ErrorCode, message: String) {
        let peer = self.links.get(&link).and_then(|link| link.peer.as_ref()).map(|p| (p.node.clone(), p.store));
        if peer.is_none_or(|peer| self.refusals.should_log(peer)) {
            cx.notice(Notice::PeerRefused { link, why: message.clone() });
        }
        cx.send(link, SessionMessage::Error(ErrorMessage { code, message }));
        self.close(cx, link);
    }

    fn close(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        if self.links.contains_key(&link) {
            self.set_state(link, State::Closing);
            cx.fx.push(Effect::Hangup { link });
        }
    }

    fn set_state(&mut self, link: LinkId, state: State) {
        let Some(current) = self.links.get_mut(&link) else { return };
        current.state = state;
        match state {
            State::Trial { .. } => self.trials.insert(link),
            _ => self.trials.remove(&link),
        };
        self.queue(link);
    }

    /// Updates a link's position in the deadline queue.
    fn queue(&mut self, link: LinkId) {
        let Some(current) = self.links.get_mut(&link) else { return };
        self.deadlines.remove(&(current.queued, link));
        current.queued = due(current);
        if current.queued < Mono::NEVER {
            self.deadlines.insert((current.queued, link));
        }
    }

    fn on_trial(&self, is: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        self.trials.iter().filter(|id| self.links.get(id).is_some_and(&is)).copied().collect()
    }

    /// When to call [`Sessions::on_deadline`] next. It may turn out that nothing is due.
    pub(crate) fn deadline(&self) -> Mono {
        self.deadlines.first().map_or(Mono::NEVER, |(due, _)| *due)
    }

    /// Closes links without HELLO, repeats our own, and ends trials in which the older link stayed silent.
    pub(crate) fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let now_due: Vec<LinkId> =
            self.deadlines.iter().take_while(|(due, _)| *due <= now).map(|(_, link)| *link).collect();
        for link in now_due {
            let Some(current) = self.links.get(&link) else { continue };
            match current.state {
                _ if due(current) > now => {}
                State::Known if current.last_seen + KNOWN_SILENCE_MAX > now => self.greet(cx, link),
                State::Known | State::Greeting => self.close(cx, link),
                State::Trial { rival, .. } => {
                    self.dismiss(cx, rival);
                    self.accept(cx, link);
                }
                State::Ready | State::Closing => {}
            }
            self.queue(link);
        }
    }
}

/// This link's next deadline.
fn due(link: &Link) -> Mono {
    match link.state {
        State::Greeting => link.opened + GREETING_TIMEOUT,
        State::Trial { since, .. } => since + TRIAL_TIMEOUT,
        State::Known => (link.greeted + HELLO_RETRY).min(link.last_seen + KNOWN_SILENCE_MAX),
        State::Ready | State::Closing => Mono::NEVER,
    }
}

/// Identifies one run of a node: it differs after a restart, and for a copy of the data directory (T9).
fn incarnation(hello: &Hello) -> (StoreId, Hlc, u32) {
    (hello.store, hello.start, hello.incarnation)
}

fn peer(link: LinkId, state: &Link) -> Option<Peer> {
    let hello = state.peer.as_ref()?;
    Some(Peer {
        link,
        node: hello.node.clone(),
        store: hello.store,
        region: hello.region.clone(),
        start: hello.start,
        addr: hello.addr.clone(),
        dialed: state.dialed.clone(),
        founding: state.founding,
        was_on_trial: false,
    })
}

fn duplicate_message(older: &Hello, newer: &Hello) -> String {
    if older.store == newer.store {
        format!(
            "{} at {} runs on a copy of the data directory of the live {} at {} (store {}): stop one of them, and start \
             it again on an empty data directory under a name of its own",
            newer.node, newer.addr, older.node, older.addr, older.store
        )
    } else {
        format!(
            "{} at {} has the name of a live node at {}: node ids are unique in a cluster, give one of them another",
            newer.node, newer.addr, older.addr
        )
    }
}

#[cfg(test)]
mod tests;
