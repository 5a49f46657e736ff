//! Liveness: which nodes are alive, suspect or dead (rules L1 to L11 of the protocol page).
//!
//! A node monitors its neighbours. If one is silent or unreachable, it publishes a suspicion, the entry
//! `@suspect/<node>`. The suspect refutes it by publishing a newer `@node` entry, or is declared dead after a timeout.
//! The state of all other nodes comes from the suspicions that their neighbours publish.
//!
//! Suspicion and refutation are those of SWIM. Lasting links take the place of its random and indirect probes.
//!
//! Invariant: nothing here goes through all members. Suspects are kept in the order of their deadlines.

mod timers;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::liveness::timers::{LinkKind, Timers};
use crate::cluster::session::Peer;
use crate::data::hlc::Hlc;
use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::{NodeInfo, Suspicion};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::message::SessionMessage;
use crate::interface::message::session::Keepalive;
use crate::interface::message::uplink::BATCH_INTERVAL;
use crate::interface::notice::SuspicionCause;
use crate::interface::params::Params;
use crate::interface::view::{Footprint, Liveness};
use sensorctl_values::id::{Channel, LinkId, NodeId};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// Something that the node has to act on.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// A node's state changed. `why` is the reason of the suspicion, if there is one.
    Changed { node: NodeId, state: Liveness, why: SuspicionCause },
    /// Write this entry under our own name.
    Publish { channel: Channel, value: Value },
    /// This node is suspected: publish a newer `@node` entry.
    Refute,
    /// Half of the suspicion timeout has passed: contact the suspect directly (L3).
    Seek { node: NodeId },
}

/// A neighbour whose link broke is suspected unless it is reconnected within this time.
const REDIAL_GRACE: Duration = Duration::from_secs(1);
/// Maximum delay before suspecting a node after repeated false suspicions (L7).
const SUSPICION_DELAY_MAX: Duration = Duration::from_secs(60);
/// Longer than a peer waits for signs of life on the older of two links (T9).
const FAST_KEEPALIVES_FOR: Duration = Duration::from_secs(3);

/// The state of all members, as this node sees it.
#[derive(Debug)]
pub struct FailureDetector {
    params: Params,
    members: Lookup<NodeId, MemberState>,
    links: VecMap<LinkId, Watched>,
    /// The link with the earliest deadline, kept until that deadline changes.
    first: Cell<Option<(Mono, LinkId)>>,
    /// Members with a deadline, the earliest first.
    due: BTreeSet<(Mono, NodeId)>,
    facts: Vec<Fact>,
}

#[derive(Debug)]
struct MemberState {
    state: Liveness,
    since: Mono,
    /// Stamp of its newest `@node` entry, and when that came.
    known: Hlc,
    announced_at: Mono,
    /// Silence that it tolerates on a cross-region link, in milliseconds; 0 if not announced.
    tolerated_silence_ms: u32,
    /// True if it is of another region.
    is_foreign: bool,
    /// True if its uplink is metered.
    is_metered: bool,
    /// Suspicions and the like. Most members have none.
    evidence: Option<Box<FailureEvidence>>,
}

impl MemberState {
    fn has_suspicions(&self) -> bool {
        self.evidence.as_ref().is_some_and(|evidence| !evidence.suspicions.is_empty())
    }
}

/// Signs that a member may be dead.
#[derive(Debug)]
struct FailureEvidence {
    /// The suspicions of its neighbours.
    suspicions: VecMap<NodeId, Suspicion>,
    /// When our link to it broke, or a dial failed; `None` after we have acted on that.
    broken: Option<Mono>,
    /// How many times in a row it has refuted our suspicion.
    refuted: u32,
    /// True once we have contacted the suspect directly, in case its refutation was lost.
    is_probed: bool,
    /// True if a refutation would not wait for a batch, so that a metered site need not wait either (M10).
    is_wait_skipped: bool,
    /// When another node last suspected it while we had a link to it (L5).
    suspected_while_linked: Option<Mono>,
    /// Its deadline, as it stands in [`FailureDetector::due`].
    due: Mono,
}

impl Default for FailureEvidence {
    fn default() -> Self {
        Self {
            suspicions: VecMap::new(),
            broken: None,
            refuted: 0,
            is_probed: false,
            is_wait_skipped: false,
            suspected_while_linked: None,
            due: Mono::NEVER,
        }
    }
}

impl FailureEvidence {
    /// When the peer of a broken link is suspected.
    fn broken_at(&self) -> Mono {
        self.broken.map_or(Mono::NEVER, |at| at + suspicion_delay(self.refuted))
    }

    /// When our working link to a member overrides the suspicions of others (L5).
    fn overruled_at(&self, timeout: Duration) -> Mono {
        self.suspected_while_linked.map_or(Mono::NEVER, |at| at + timeout)
    }
}

#[derive(Debug)]
struct Watched {
    node: NodeId,
    up: Mono,
    last_seen: Mono,
    sent: Mono,
    /// True while its peer does not count as alive. Any message from it changes that.
    is_suspected: bool,
    kind: LinkKind,
    timers: Timers,
    /// Until then keepalives are as frequent as within a region, since the peer is checking that the link is alive
    /// (T9).
    fast_keepalives_until: Mono,
}

impl Watched {
    fn keepalive_due(&self, params: &Params) -> Mono {
        let is_hurried = self.sent < self.fast_keepalives_until;
        self.sent + if is_hurried { params.liveness.keepalive_interval } else { self.timers.keepalive }
    }

    /// When a keepalive is due, or the link has been silent for too long.
    fn deadline(&self, params: &Params) -> Mono {
        self.keepalive_due(params).min(self.last_seen + self.timers.silence)
    }
}

impl FailureDetector {
    /// No members yet.
    pub fn new(params: &Params) -> Self {
        Self {
            params: params.clone(),
            members: Lookup::default(),
            links: VecMap::new(),
            first: Cell::default(),
            due: BTreeSet::new(),
            facts: Vec::new(),
        }
    }

    /// Counts members and suspects.
    pub fn count(&self, footprint: &mut Footprint) {
        footprint.members = footprint.members.max(self.members.count());
        footprint.doubted = self.members.items().iter().filter(|(_, member)| member.has_suspicions()).count();
    }

    /// Takes what happened since the last call, in order.
    pub fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// A node's state; `None` if it is not known.
    pub(crate) fn state_of(&self, node: &NodeId) -> Option<Liveness> {
        self.members.get(node).map(|member| member.state)
    }

    /// Like [`Self::state_of`], except that a node whose `@node` entry has not arrived is alive only while it is linked.
    /// No suspicion of ours can name it (L2).
    pub(crate) fn evident_state_of(&self, node: &NodeId) -> Option<Liveness> {
        let member = self.members.get(node)?;
        let is_unfounded = member.state == Liveness::Alive && member.known == Hlc::ZERO && !self.is_linked(node);
        (!is_unfounded).then_some(member.state)
    }

    /// Whether a suspect's machine has refused a connection: the network works, and the process is not running.
    pub(crate) fn refuses_connections(&self, node: &NodeId) -> bool {
        let evidence = self.members.get(node).and_then(|member| member.evidence.as_ref());
        evidence.is_some_and(|evidence| evidence.suspicions.values().any(|suspicion| suspicion.refused))
    }

    /// The nodes whose suspicion of this one is unrefuted, this node included.
    pub(crate) fn accusers(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        let evidence = self.members.get(node).and_then(|member| member.evidence.as_ref());
        evidence.into_iter().flat_map(|evidence| evidence.suspicions.keys())
    }

    /// When a node came into its state.
    pub fn since(&self, node: &NodeId) -> Option<Mono> {
        self.members.get(node).map(|member| member.since)
    }

    fn member(&mut self, now: Mono, node: &NodeId) -> &mut MemberState {
        if self.members.get(node).is_none() {
            let unknown = MemberState {
                state: Liveness::Left,
                since: now,
                known: Hlc::ZERO,
                announced_at: now,
                tolerated_silence_ms: 0,
                is_foreign: false,
                is_metered: false,
                evidence: None,
            };
            self.members.insert(node.clone(), unknown);
        }
        self.members.get_mut(node).expect("the member was inserted above")
    }

    fn evidence(&mut self, now: Mono, node: &NodeId) -> &mut FailureEvidence {
        self.member(now, node).evidence.get_or_insert_default()
    }

    fn set(&mut self, now: Mono, node: &NodeId, state: Liveness, why: SuspicionCause) {
        let member = self.member(now, node);
        if member.state != state {
            member.state = state;
            member.since = now;
            if let Some(evidence) = &mut member.evidence {
                evidence.is_probed = false;
                evidence.is_wait_skipped = false;
            }
            for watched in self.links.values_mut().filter(|watched| watched.node == *node) {
                watched.is_suspected = state != Liveness::Alive;
            }
            self.facts.push(Fact::Changed { node: node.clone(), state, why });
        }
        self.schedule(node);
    }

    /// Updates a member's position in the deadline queue.
    fn schedule(&mut self, node: &NodeId) {
        let due = self.members.get(node).map_or(Mono::NEVER, |member| self.overdue(member));
        let Some(member) = self.members.get_mut(node) else { return };
        let Some(evidence) = &mut member.evidence else { return };
        let old = std::mem::replace(&mut evidence.due, due);

        let is_settled =
            due == Mono::NEVER && evidence.suspicions.is_empty() && evidence.broken.is_none() && evidence.refuted == 0;
        if is_settled {
            member.evidence = None;
        }

        if old != due {
            self.due.remove(&(old, node.clone()));
            if due != Mono::NEVER {
                self.due.insert((due, node.clone()));
            }
        }
    }

    fn is_linked(&self, node: &NodeId) -> bool {
        self.links.values().any(|watched| watched.node == *node)
    }

    /// A link is ready for use.
    pub fn on_link_up(&mut self, cx: &mut Cx<'_>, peer: &Peer) {
        let now = cx.now.mono;
        let kind = if peer.region == self.params.region { LinkKind::Near } else { LinkKind::Cross };
        let node = peer.node.clone();
        let timers = self.timers(kind, &peer.node);
        let fast_keepalives_until = Mono::ZERO;
        let watched = Watched {
            node,
            up: now,
            last_seen: now,
            sent: now,
            is_suspected: false,
            kind,
            timers,
            fast_keepalives_until,
        };
        self.links.insert(peer.link, watched);
        self.first.take();

        // A gateway that is shutting down may still complete a link. Its death would then be reported (L9).
        let member = self.member(now, &peer.node);
        let is_leaving = member.state == Liveness::Left && member.known != Hlc::ZERO && peer.start <= member.known;
        if is_leaving {
            return;
        }

        if let Some(evidence) = &mut member.evidence {
            evidence.broken = None;
            // A restarted peer's `@node` clears suspicions of its previous incarnation, so they need not be withdrawn.
            evidence.suspicions.retain(|_, suspicion| suspicion.of >= peer.start);
        }
        self.mark_alive(now, &peer.node);
    }

    fn timers(&self, kind: LinkKind, node: &NodeId) -> Timers {
        let reported = self.members.get(node).filter(|member| member.known != Hlc::ZERO);
        Timers::of(&self.params, kind, reported.map(|member| Duration::from_millis(member.tolerated_silence_ms.into())))
    }

    /// The link is the uplink of a metered region.
    pub(crate) fn on_metered(&mut self, link: LinkId) {
        if let Some(watched) = self.links.get_mut(&link) {
            watched.kind = LinkKind::Metered;
            watched.timers = Timers::of(&self.params, LinkKind::Metered, None);
            self.first.take();
        }
    }

    /// The peer has repeated HELLO: it has met another gateway with our name, and checks that we are alive (T9).
    pub(crate) fn speed_up_keepalives(&mut self, now: Mono, link: LinkId) {
        if let Some(watched) = self.links.get_mut(&link) {
            watched.fast_keepalives_until = now + FAST_KEEPALIVES_FOR;
            self.first.take();
        }
    }

    /// Suspects a member that no link leads to (M7).
    pub(crate) fn suspect(&mut self, now: Mono, node: &NodeId) {
        if !self.is_linked(node) {
            self.raise_suspicion(now, &self.params.node.clone(), node, SuspicionCause::Silent);
        }
    }

    /// A site's gateway has an uplink to another gateway, so the loss of the one to us is no sign of its death (M9).
    pub(crate) fn on_site_moved(&mut self, node: &NodeId) {
        if let Some(evidence) = self.members.get_mut(node).and_then(|member| member.evidence.as_mut()) {
            evidence.broken = None;
            self.schedule(node);
        }
    }

    /// The suspects that have had half of their time, and for whose refutation a metered site would wait longer (M7).
    pub(crate) fn awaited_suspects(&self) -> Vec<NodeId> {
        let is_awaited = |node: &&NodeId| {
            let evidence = self.members.get(*node).and_then(|member| member.evidence.as_ref());
            evidence.is_some_and(|evidence| evidence.is_probed && !evidence.is_wait_skipped)
        };
        self.due.iter().map(|(_, node)| node).filter(is_awaited).cloned().collect()
    }

    /// Gives a suspect no more than the usual time (M10).
    pub(crate) fn stop_waiting_for(&mut self, node: &NodeId) {
        if let Some(evidence) = self.members.get_mut(node).and_then(|member| member.evidence.as_mut()) {
            evidence.is_wait_skipped = true;
            self.schedule(node);
        }
    }

    /// We have heard from this node ourselves. That overrides what others suspect.
    fn mark_alive(&mut self, now: Mono, node: &NodeId) {
        let own = self.params.node.clone();
        let suspicions =
            self.member(now, node).evidence.as_mut().map(|evidence| std::mem::take(&mut evidence.suspicions));
        if suspicions.is_some_and(|suspicions| suspicions.contains_key(&own)) {
            let withdrawn = Suspicion { of: Hlc::ZERO, refused: false };
            self.facts.push(Fact::Publish { channel: system::suspect_channel(node), value: Value::of(&withdrawn) });
        }
        self.set(now, node, Liveness::Alive, SuspicionCause::Broken);
    }

    /// Something was sent on a link.
    pub fn on_sent(&mut self, now: Mono, link: LinkId) {
        if let Some(watched) = self.links.get_mut(&link) {
            watched.sent = now;
            self.on_moved(link);
        }
    }

    /// A link's deadline has moved on.
    fn on_moved(&self, link: LinkId) {
        self.first.set(self.first.get().filter(|(_, first)| *first != link));
    }

    /// A link is no longer in use.
    ///
    /// If an end gave it up on purpose (`parted`), that is no reason for a suspicion (L9). But earlier suspicions of
    /// others count again.
    pub fn on_link_down(&mut self, cx: &mut Cx<'_>, link: LinkId, parted: bool) {
        let Some(watched) = self.links.remove(&link) else { return };
        self.first.take();
        if self.is_linked(&watched.node) {
            return;
        }

        let now = cx.now.mono;
        if !parted {
            let stood = now.since(watched.up);
            let evidence = self.evidence(now, &watched.node);
            evidence.broken = Some(now);
            if stood >= SUSPICION_DELAY_MAX {
                evidence.refuted = 0;
            }
        }

        let member = self.member(now, &watched.node);
        if member.has_suspicions() && member.state == Liveness::Alive {
            self.set(now, &watched.node, Liveness::Suspect, SuspicionCause::Broken)
        } else {
            self.schedule(&watched.node)
        }
    }

    /// A dial to a member, begun at `since`, failed. `refused` means that its host refused the connection.
    ///
    /// The dial does not count if the member has published something since then (L8).
    pub(crate) fn on_dial_failed(&mut self, cx: &mut Cx<'_>, own: &NodeId, node: &NodeId, since: Mono, refused: bool) {
        let now = cx.now.mono;
        if !self.is_linked(node) && self.member(now, node).announced_at <= since {
            let evidence = self.evidence(now, node);
            if !refused && evidence.refuted > 0 && evidence.broken.is_none() {
                // We were wrong about it before, so it gets more time (L7).
                evidence.broken = Some(now);
                return self.schedule(node);
            }
            let why = if refused { SuspicionCause::Refused } else { SuspicionCause::Broken };
            self.raise_suspicion(now, own, node, why);
        }
    }

    /// Handles a failed dial to a member whose own neighbours should suspect it first (L10). We suspect it later if
    /// they have not.
    pub(crate) fn on_remote_dial_failed(&mut self, now: Mono, node: &NodeId, since: Mono) {
        if !self.is_linked(node) && self.member(now, node).announced_at <= since {
            self.evidence(now, node).broken.get_or_insert(now);
            self.schedule(node);
        }
    }

    /// Publishes a suspicion, unless we have already, or were wrong a short time ago.
    fn raise_suspicion(&mut self, now: Mono, own: &NodeId, node: &NodeId, why: SuspicionCause) {
        let member = self.member(now, node);
        if member.known == Hlc::ZERO || matches!(member.state, Liveness::Dead | Liveness::Left) {
            return;
        }

        let known = member.known;
        let refused = why == SuspicionCause::Refused;
        let evidence = self.evidence(now, node);
        // The machine of a live process does not refuse connections, so there is no need to wait.
        let wait = if refused || evidence.refuted == 0 { Duration::ZERO } else { suspicion_delay(evidence.refuted) };
        let waited = evidence.broken.is_none_or(|at| at + wait <= now);
        let is_new = evidence
            .suspicions
            .get(own)
            .is_none_or(|suspicion| suspicion.of < known || (refused && !suspicion.refused));
        if !waited || !is_new {
            return self.schedule(node);
        }

        let suspicion = Suspicion { of: known, refused };
        self.facts.push(Fact::Publish { channel: system::suspect_channel(node), value: Value::of(&suspicion) });
        self.record_suspicion(now, own, node, suspicion, (why, true));
    }

    /// Records a suspicion. With `at_once`, the member is dead if two neighbours suspect it and its machine refused one
    /// of them (L4).
    fn record_suspicion(
        &mut self,
        now: Mono,
        accuser: &NodeId,
        node: &NodeId,
        suspicion: Suspicion,
        (why, at_once): (SuspicionCause, bool),
    ) {
        let evidence = self.evidence(now, node);
        evidence.suspicions.insert(accuser.clone(), suspicion);
        let agreed = evidence.suspicions.len() > 1 && evidence.suspicions.values().any(|suspicion| suspicion.refused);
        if self.state_of(node) == Some(Liveness::Alive) {
            self.set(now, node, Liveness::Suspect, why);
        }
        if agreed && at_once && self.state_of(node) == Some(Liveness::Suspect) {
            self.set(now, node, Liveness::Dead, why);
        }
    }

    /// Another node suspects a member. `own` is our name, and the stamp of our newest `@node` entry.
    ///
    /// For an old suspicion (not `is_news`), the refutation may still be in flight (L6).
    pub(crate) fn on_suspicion(
        &mut self,
        cx: &mut Cx<'_>,
        own: (&NodeId, Option<Hlc>),
        accuser: &NodeId,
        node: &NodeId,
        suspicion: Suspicion,
        is_news: bool,
    ) {
        if node == own.0 {
            // One refutation answers all suspicions that came together.
            if own.1.is_some_and(|known| suspicion.of >= known) && !self.facts.contains(&Fact::Refute) {
                self.facts.push(Fact::Refute);
            }
            return;
        }
        if suspicion.of == Hlc::ZERO {
            return self.on_withdrawn(cx.now.mono, accuser, node);
        }

        let member = self.member(cx.now.mono, node);
        if suspicion.of < member.known || matches!(member.state, Liveness::Dead | Liveness::Left) {
            return;
        }

        if self.is_linked(node) {
            // Our link still works, but it may just be the last of the member's links to break. So the suspicion is
            // kept (L5).
            let evidence = self.evidence(cx.now.mono, node);
            evidence.suspicions.insert(accuser.clone(), suspicion);
            evidence.suspected_while_linked = Some(cx.now.mono);
            self.schedule(node);
        } else {
            let why = if suspicion.refused { SuspicionCause::Refused } else { SuspicionCause::Silent };
            self.record_suspicion(cx.now.mono, accuser, node, suspicion, (why, is_news));
        }
    }

    /// A node has reached its suspect after all, and takes back the suspicion.
    fn on_withdrawn(&mut self, now: Mono, accuser: &NodeId, node: &NodeId) {
        let Some(evidence) = self.members.get_mut(node).and_then(|member| member.evidence.as_mut()) else { return };
        let was_last = evidence.suspicions.remove(accuser).is_some() && evidence.suspicions.is_empty();
        if was_last && self.state_of(node) != Some(Liveness::Left) {
            self.set(now, node, Liveness::Alive, SuspicionCause::Broken);
        } else {
            self.schedule(node);
        }
    }

    /// A message came on this link.
    pub(crate) fn on_frame(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let now = cx.now.mono;
        let Some(watched) = self.links.get_mut(&link) else { return };
        watched.last_seen = now;
        let suspected = watched.is_suspected.then(|| watched.node.clone());
        self.on_moved(link);
        if let Some(node) = suspected
            && self.state_of(&node) != Some(Liveness::Left)
        {
            self.mark_alive(now, &node);
        }
    }

    /// A member published an `@node` entry with this stamp.
    pub(crate) fn on_member(&mut self, cx: &mut Cx<'_>, own: &NodeId, node: &NodeId, info: &NodeInfo, stamp: Hlc) {
        let now = cx.now.mono;
        let is_foreign = info.region != self.params.region;
        let member = self.member(now, node);
        let has_restarted = info.start > member.known;
        if stamp > member.known {
            member.known = stamp;
            member.announced_at = now;
        }
        let known = member.known;
        member.is_foreign = is_foreign;
        member.is_metered = info.metered.is_some();
        member.tolerated_silence_ms = info.cross_ms.map_or(0, |(_, silence)| silence);

        if let Some(evidence) = &mut member.evidence {
            if has_restarted {
                // It was dead and has restarted, so the suspicion was correct (L8).
                evidence.refuted = 0;
            } else if evidence.suspicions.get(own).is_some_and(|suspicion| suspicion.of < known) {
                evidence.refuted += 1;
            }
            // The member is alive, whether we have a link to it or not.
            evidence.broken = None;
            evidence.suspicions.retain(|_, suspicion| suspicion.of >= known);
        }
        let suspected = member.has_suspicions();

        if is_foreign {
            let timers = self.timers(LinkKind::Cross, node);
            for watched in
                self.links.values_mut().filter(|watched| watched.kind == LinkKind::Cross && watched.node == *node)
            {
                watched.timers = timers;
                self.first.take();
            }
        }

        if info.left {
            self.set(now, node, Liveness::Left, SuspicionCause::Broken);
        } else if !suspected {
            self.set(now, node, Liveness::Alive, SuspicionCause::Broken);
        } else {
            self.schedule(node);
        }
    }

    /// A node's entries were forgotten, or are too old to be kept.
    pub(crate) fn on_forgotten(&mut self, node: &NodeId) {
        if let Some(evidence) = self.members.remove(node).and_then(|member| member.evidence) {
            self.due.remove(&(evidence.due, node.clone()));
        }
    }

    fn overdue(&self, member: &MemberState) -> Mono {
        let Some(evidence) = &member.evidence else { return Mono::NEVER };
        match member.state {
            Liveness::Suspect => {
                let timeout = self.params.liveness.suspicion_timeout;
                // A site may be switching hubs just when the refutation arrives, and has no link to another site (M7).
                let is_indirect = member.is_metered || !evidence.suspicions.contains_key(&self.params.node);
                let waits = self.params.uplink.metered && member.is_foreign && is_indirect && !evidence.is_wait_skipped;
                let longer = if waits { BATCH_INTERVAL } else { Duration::ZERO };
                member.since + if evidence.is_probed { timeout + longer } else { timeout / 2 }
            }
            Liveness::Alive => evidence.broken_at().min(evidence.overruled_at(self.params.liveness.suspicion_timeout)),
            Liveness::Dead | Liveness::Left => Mono::NEVER,
        }
    }

    /// True if the link to a member broke and was not re-established in time.
    fn is_overdue(&self, now: Mono, node: &NodeId) -> bool {
        let evidence = self.members.get(node).and_then(|member| member.evidence.as_ref());
        evidence.is_some_and(|evidence| evidence.broken_at() <= now)
    }

    /// Drops the suspicions of a member whose link to us has kept working for long enough (L5).
    fn drop_overruled(&mut self, now: Mono, node: &NodeId) {
        let is_linked = self.is_linked(node);
        let timeout = self.params.liveness.suspicion_timeout;
        let evidence = self.members.get_mut(node).and_then(|member| member.evidence.as_mut());
        if let Some(evidence) = evidence.filter(|evidence| evidence.overruled_at(timeout) <= now) {
            evidence.suspected_while_linked = None;
            if is_linked {
                evidence.suspicions.clear();
            }
        }
    }

    /// The next liveness deadline.
    pub fn deadline(&self) -> Mono {
        if self.first.get().is_none() {
            let deadlines = self.links.iter().map(|(link, watched)| (watched.deadline(&self.params), *link));
            self.first.set(deadlines.min());
        }

        let links = self.first.get().map_or(Mono::NEVER, |(due, _)| due);
        links.min(self.due.first().map_or(Mono::NEVER, |(due, _)| *due))
    }

    /// Acts on whatever is due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>, own: &NodeId) {
        self.watch_links(cx, own);
        let now = cx.now.mono;
        while let Some((due, node)) = self.due.first().cloned().filter(|(due, _)| *due <= now) {
            if self.state_of(&node) == Some(Liveness::Suspect) {
                self.probe_or_declare_dead(now, &node);
            } else {
                self.drop_overruled(now, &node);
                if self.is_overdue(now, &node) {
                    self.raise_suspicion(now, own, &node, SuspicionCause::Broken);
                    // If the member is not suspected, the next failed dial starts this anew.
                    let alive = self.members.get_mut(&node).filter(|member| member.state == Liveness::Alive);
                    if let Some(evidence) = alive.and_then(|member| member.evidence.as_mut()) {
                        evidence.broken = None;
                    }
                }
                self.schedule(&node);
            }
            assert!(self.due.first() != Some(&(due, node)), "what was due has been dealt with");
        }
    }

    /// Handles an unrefuted suspicion: contacts the suspect directly at half the timeout (L3), and declares it dead at
    /// the end (L4).
    fn probe_or_declare_dead(&mut self, now: Mono, node: &NodeId) {
        let evidence = self.members.get_mut(node).and_then(|member| member.evidence.as_mut());
        match evidence.filter(|evidence| !evidence.is_probed) {
            Some(evidence) => {
                evidence.is_probed = true;
                self.facts.push(Fact::Seek { node: node.clone() });
                self.schedule(node);
            }
            None => self.set(now, node, Liveness::Dead, SuspicionCause::Silent),
        }
    }

    fn watch_links(&mut self, cx: &mut Cx<'_>, own: &NodeId) {
        let now = cx.now.mono;
        let mut silent = Vec::new();
        self.first.take();
        for (link, watched) in &mut self.links {
            if watched.keepalive_due(&self.params) <= now {
                watched.sent = now;
                cx.send(*link, SessionMessage::Keepalive(Keepalive::default()));
            }
            if watched.last_seen + watched.timers.silence <= now {
                watched.last_seen = now;
                silent.push((*link, watched.node.clone()));
            }
        }

        for (link, node) in silent {
            // The link may be half open, or the process stalled. Closing it makes the overlay redial.
            cx.fx.push(Effect::Hangup { link });
            self.raise_suspicion(now, own, &node, SuspicionCause::Silent);
        }
    }
}

/// Delay before the next suspicion of a member that has refuted `refuted` in a row (L7).
fn suspicion_delay(refuted: u32) -> Duration {
    (REDIAL_GRACE * 2u32.saturating_pow(refuted.min(16))).min(SUSPICION_DELAY_MAX)
}

#[cfg(test)]
mod tests;
