//! Push: sends new entries to neighbours at once, so that each node gets each entry once (the P rules of the
//! protocol page; those that only tune push are stated at their functions).
//!
//! The entries of each origin flow along a tree of links. A node has one *parent* for each origin: the link that first
//! brought something of it, or the origin's own link if there is one. If another link brings a copy, the node answers
//! with PRUNE, and that link no longer carries the origin until a GRAFT asks for it again. What push knows of one link
//! is its [`PushLink`].
//!
//! This is Plumtree (epidemic broadcast trees), with a tree for each origin and without its announcements on pruned links:
//! repair finds what a tree misses.
//!
//! Invariants: an origin's parent is never pruned. `prune_sent` at one end of a link equals `pruned` at the other,
//! except for messages in flight; `prune_uncertain` has the origins for which they may differ.

mod bits;
mod border;
mod busy;
mod foreign;
mod lag;
mod push_link;
mod outbox;
mod retest;
mod search;
mod shared;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::gossip::push::busy::Busy;
use crate::cluster::gossip::push::lag::Lag;
use crate::cluster::gossip::push::push_link::PushLink;
use crate::cluster::gossip::push::retest::Retest;
use crate::cluster::gossip::push::shared::SharedTree;
use crate::data::hlc::Hlc;
use crate::data::replica::Replica;
use crate::data::state::entry::{Key, Scope, Travel};
use crate::data::system::has_priority;
use crate::interface::cx::Cx;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::{Graft, Prune, SensorUpdate};
use crate::interface::params::Params;
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::lookup::Positions;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

pub(super) use shared::SharedEntry;
pub(crate) use shared::SharedTreeState;

/// PRUNEs are collected for this many times `push_delay`, since many come at once when trees are learned.
const PRUNE_DELAY_FACTOR: u32 = 5;
/// If a peer still sends a pruned origin after this time, it has lost the PRUNE, for instance because it forgot the
/// origin. It is sent again.
const PRUNE_RETRY: Duration = Duration::from_secs(5);
/// After an origin has returned from being dead, its tree may still be found and lost again for this long.
const HEALING_TIME: Duration = Duration::from_secs(5);
/// A lagging node pauses after sending entries, for this multiple of its lag.
const PAUSE_FACTOR: u32 = 8;
/// Longest such pause. A link that carries some tens of entries a second collects several in this time.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// A link's pause ends once this many entries are queued. Larger batches would save little, since the entries then cost
/// more than the message overhead.
const ENTRIES_ENOUGH: usize = 16;

/// A node with no more links than this can afford a message for each reading, up to [`BURST`] in each `push_delay`.
const FEW_LINKS: usize = 4;
const BURST: u32 = 8;

/// Trees and outboxes of one node.
#[derive(Debug)]
pub(super) struct Push {
    params: Params,
    /// Number of each origin, so that a link needs one bit for each. Hashed, since it is looked up for every entry.
    numbers: Positions,
    /// The number looked up last: many entries of one origin come at once.
    last_number: u32,
    origins: Vec<Origin>,
    /// Numbers of forgotten origins, to be given again.
    free: Vec<u32>,
    push_links: VecMap<LinkId, PushLink>,
    /// Links with something to send. A leader has many links, and most of them have nothing most of the time.
    busy: Busy,
    lag: Lag,
    shared: SharedTree,
    /// The voters that put other regions' system entries on the shared tree. An empty set turns P20 off.
    sharing_voters: BTreeSet<NodeId>,
    /// Time for which entries of others are collected after each message; zero unless the node is behind.
    pause: Duration,
    /// End of the last pause. It is the same for all links, so that the node is woken once for them.
    paused_until: Mono,
    /// When to recheck suspect parents.
    parent_check_due: Mono,
    /// No link is due before this. Kept here, since it is asked for after every event.
    due: Mono,
}

/// The tree of one origin, as this node knows it.
#[derive(Clone, Debug)]
struct Origin {
    node: NodeId,
    parent: Option<LinkId>,
    /// Until when a missing parent is put down to a partition: while the origin counts as dead, and for
    /// [`HEALING_TIME`] afterwards.
    healing_until: Mono,
    /// The link that delivered the newest entry before the parent did. Links that were faster for older entries do not
    /// count, since they may be downstream of us by now.
    faster_link: Option<LinkId>,
    /// During a parent search: the grafted links that have not responded, if others remain to be tried.
    requested: Vec<LinkId>,
    /// When those GRAFTs were sent.
    requested_at: Mono,
    /// When a faster link last replaced the parent.
    replaced: Option<Mono>,
    /// When an entry was first missed that the parent should have brought; `NEVER` if none is.
    missed_at: Mono,
    /// Time of the origin's last start, from its `@node` entry.
    start: Hlc,
    /// The uplink that last brought its entries here.
    uplink: Option<LinkId>,
    retest: Retest,
}

/// Why entries are offered to the neighbours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offer {
    /// They are our own. With `confirm`, each neighbour is to confirm that it holds them.
    Own { confirm: bool },
    /// A neighbour sent them. With `repaired`, a repair or a link other than a parent carried them part of the way
    /// (P14).
    From { link: LinkId, repaired: bool },
}

impl Push {
    /// Knows no origin and no neighbour.
    pub(super) fn new(params: &Params) -> Self {
        Self {
            params: params.clone(),
            numbers: Positions::default(),
            last_number: 0,
            origins: Vec::new(),
            free: Vec::new(),
            push_links: VecMap::new(),
            busy: Busy::default(),
            lag: Lag::new(params.gossip.settle_after),
            shared: SharedTree::default(),
            sharing_voters: BTreeSet::new(),
            pause: Duration::ZERO,
            paused_until: Mono::ZERO,
            parent_check_due: Mono::NEVER,
            due: Mono::NEVER,
        }
    }

    fn number(&mut self, node: &NodeId) -> u32 {
        if self.origins.get(self.last_number as usize).is_some_and(|origin| origin.node == *node) {
            return self.last_number;
        }
        self.last_number = self.known(node).unwrap_or_else(|| self.enroll(node));
        self.last_number
    }

    /// The number of an origin, if it has one.
    fn known(&self, node: &NodeId) -> Option<u32> {
        self.numbers.find(node, |number| &self.origins[number].node)
    }

    /// Gives a number to a new origin.
    fn enroll(&mut self, node: &NodeId) -> u32 {
        let origin = Origin {
            node: node.clone(),
            parent: None,
            healing_until: Mono::ZERO,
            faster_link: None,
            requested: Vec::new(),
            requested_at: Mono::ZERO,
            replaced: None,
            missed_at: Mono::NEVER,
            start: Hlc::ZERO,
            uplink: None,
            retest: Retest::default(),
        };

        let number = match self.free.pop() {
            Some(number) => {
                self.origins[number as usize] = origin;
                number
            }
            None => {
                self.origins.push(origin);
                self.origins.len() as u32 - 1
            }
        };

        self.numbers.add(number, |number| &self.origins[number].node);
        for push_link in self.push_links.values_mut() {
            push_link.on_origin(number);
        }
        number
    }

    /// A link is ready for use. It begins pruned for every origin that has a parent, except the peer's own (P11).
    ///
    /// Otherwise each new link would bring copies of everything: among 200 gateways that write, the next entry of
    /// nearly all 200, each to be answered by a PRUNE. The peer's own entries are wanted, since no path is shorter than
    /// the direct one. Whether the link is faster for other origins is found out later, by [`Push::retest_links`].
    pub(super) fn on_link_up(&mut self, now: Mono, link: LinkId, node: &NodeId, foreign: bool) {
        self.add_link(now, link, node, foreign, |origin| origin.parent.is_some());
    }

    /// Like [`Push::on_link_up`], for a link to another region beside many such. It begins pruned for origins without a
    /// parent too: after a power-up, a hundred border gateways would each get their next entries from all others.
    pub(super) fn on_surplus_link_up(&mut self, now: Mono, link: LinkId, node: &NodeId) {
        self.add_link(now, link, node, true, |_| true);
    }

    fn add_link(&mut self, now: Mono, link: LinkId, node: &NodeId, foreign: bool, is_unwanted: fn(&Origin) -> bool) {
        let numbered = (0..).zip(&self.origins);
        let unwanted = numbered.filter(|(_, origin)| is_unwanted(origin) && origin.node != *node);
        let unwanted: Vec<u32> = unwanted.map(|(number, _)| number).collect();

        let mut push_link = PushLink::new(now, node.clone(), foreign);
        push_link.prune_at_first(now, &unwanted, self.numbers.count());
        self.push_links.insert(link, push_link);
        self.note_work(link);
    }

    /// The link is temporary. `by_us` is false if the peer has said so.
    ///
    /// Own entries of its two ends do not flow over it unless they are asked for. Otherwise it would become the parent,
    /// as every direct link to an origin does, and be missed when it ends.
    pub(crate) fn on_temporary(&mut self, link: LinkId, by_us: bool) {
        let Some((own, number, push_link)) = self.ends(link) else { return };
        push_link.temporary = true;
        push_link.pruned.set(own);
        // A PRUNE of the peer's own entries is what tells it that the link is temporary. The peer that has told us so
        // stops sending them without a PRUNE from us.
        if by_us {
            push_link.send_prune(number)
        } else {
            push_link.prune_sent.set(number)
        }
        self.note_work(link);
    }

    /// The origin numbers of the local and remote ends of a link, and its `PushLink`.
    fn ends(&mut self, link: LinkId) -> Option<(u32, u32, &mut PushLink)> {
        let peer = self.push_links.get(&link)?.node.clone();
        let own = self.number(&self.params.node.clone());
        let number = self.number(&peer);
        Some((own, number, self.push_links.get_mut(&link)?))
    }

    /// A temporary link becomes permanent: it carries both ends' own entries.
    pub(crate) fn on_permanent(&mut self, link: LinkId) {
        let Some((own, number, push_link)) = self.ends(link) else { return };
        push_link.temporary = false;
        push_link.pruned.clear(own);
        push_link.revoke_prune(number);
        // The peer sends its own entries only after a GRAFT.
        push_link.grafts.insert(number);
        self.note_work(link);
    }

    /// Takes note if a link has something to send.
    fn note_work(&mut self, link: LinkId) {
        if let Some(push_link) = self.push_links.get(&link).filter(|push_link| push_link.has_work()) {
            self.busy.insert(link);
            self.due = self.due.min(push_link.due());
        }
    }

    /// A link is no longer in use. Other neighbours are asked for the origins that came over it (P6). If there were
    /// any, returns the link on which a repair is to begin at once.
    pub(super) fn on_link_down(&mut self, now: Mono, link: LinkId) -> Option<LinkId> {
        let gone = self.push_links.remove(&link)?;
        self.busy.retain(|busy| *busy != link);
        self.replace_lost_parents(now, link, gone.foreign)
    }

    /// Records that `link` carries an origin, and returns the origin's number.
    fn record_carried(&mut self, now: Mono, link: LinkId, origin: &NodeId) -> u32 {
        let number = self.number(origin);
        if let Some(push_link) = self.push_links.get_mut(&link) {
            push_link.on_carried(now, number);
        }
        number
    }

    /// A new entry of `origin` came on `link`, `lag` after it was written.
    pub(crate) fn on_new_entry(&mut self, now: Mono, link: LinkId, origin: &NodeId, lag: Duration) {
        self.lag.on_pushed(lag);
        let number = self.record_carried(now, link, origin);
        let origin = &mut self.origins[number as usize];
        if origin.parent == Some(link) {
            // The parent was first, so it works and no other link is faster.
            origin.faster_link = None;
            origin.missed_at = Mono::NEVER;
        }

        if origin.parent.is_none() || (origin.faster_link == Some(link) && origin.parent != Some(link)) {
            // Either there is no parent, or this link delivered first twice in a row with nothing from the parent in
            // between. The parent may be broken then, so its copy is not waited for.
            self.adopt(link, number);
        } else if origin.parent != Some(link)
            && !self.prefer_origin(link, number)
            && self.push_links.get(&link).is_some_and(|push_link| !push_link.temporary)
        {
            // Only a candidate so far: it replaces the parent when the parent's copy arrives (`on_duplicate`).
            self.origins[number as usize].faster_link = Some(link);
        }
    }

    /// A new entry of `origin` came over an uplink: its tree begins here from now on (M4).
    pub(crate) fn on_uplink_entry(&mut self, uplink: LinkId, origin: &NodeId) {
        let number = self.number(origin);
        let origin = &mut self.origins[number as usize];
        let is_new_uplink = origin.uplink.replace(uplink) != Some(uplink);
        // Neighbours pruned us while the origin reached them another way. That way may be gone now.
        if origin.parent.take().is_some() || is_new_uplink {
            for push_link in self.push_links.values_mut() {
                push_link.pruned.clear(number);
            }
        }
    }

    /// The link over which the entries of `origin` come.
    pub(crate) fn parent_of(&self, origin: &NodeId) -> Option<LinkId> {
        self.origins[self.known(origin)? as usize].parent
    }

    /// An origin's liveness has changed.
    pub(super) fn on_liveness(&mut self, now: Mono, origin: &NodeId, is_dead: bool) {
        let Some(number) = self.known(origin) else { return };
        let until = &mut self.origins[number as usize].healing_until;
        *until = if is_dead { Mono::NEVER } else { (*until).min(now + HEALING_TIME) };
    }

    /// True if `origin` has recently counted as dead, and has no parent here, as after a partition. A parent that is
    /// missing for another reason, as in a cluster that starts or is overloaded, is found through the entries that are
    /// pushed.
    pub(crate) fn has_lost_tree(&self, now: Mono, origin: &NodeId) -> bool {
        let known = self.known(origin).map(|number| &self.origins[number as usize]);
        known.is_some_and(|known| now < known.healing_until && known.parent.is_none())
    }

    /// True if `link` is the parent of `origin`.
    pub(crate) fn is_parent(&mut self, link: LinkId, origin: &NodeId) -> bool {
        let number = self.number(origin);
        self.origins[number as usize].parent == Some(link)
    }

    /// A copy of an entry that we hold came on `link`. With `repaired`, it has left its tree on the way (P14).
    pub(crate) fn on_duplicate(&mut self, now: Mono, link: LinkId, origin: &NodeId, repaired: bool) {
        let number = self.record_carried(now, link, origin);
        let origin = &mut self.origins[number as usize];
        let parent = origin.parent;
        // Even a copy shows that the parent still delivers. From the faster link, it shows that it is not always faster.
        if parent == Some(link) {
            origin.missed_at = Mono::NEVER;
        } else if origin.faster_link == Some(link) {
            origin.faster_link = None;
        }

        if self.prefer_origin(link, number) {
            return;
        }

        if parent.is_none() {
            // We have the entry from a repair that was faster than push. If push alone brought this copy, its tree
            // works.
            if !repaired {
                self.claim(link, number);
            }
            return;
        }

        // The parent is never pruned, or the node would eventually be cut off. But a faster link replaces it (P4), and
        // then the old parent is pruned. The faster link must not be pruned: the parent's slower copy may have come
        // through us, and then we would prune our only source.
        if parent == Some(link) && !self.replace_parent(now, number) {
            return;
        }

        debug_assert_ne!(self.origins[number as usize].parent, Some(link), "a parent is never pruned");
        // Copies that were under way when the PRUNE left must not each cause another one.
        if let Some(push_link) = self.push_links.get_mut(&link)
            && (!push_link.prune_sent.has(number) || push_link.prune_sent_at + PRUNE_RETRY <= now)
        {
            push_link.prune_sent_at = now;
            push_link.send_prune(number);
            self.note_work(link);
        }
    }

    /// Makes the faster link the parent. Rate-limited, since two links may alternate in being faster.
    fn replace_parent(&mut self, now: Mono, number: u32) -> bool {
        let origin = &mut self.origins[number as usize];
        let Some(faster_link) = origin.faster_link.take() else { return false };
        if !self.push_links.contains_key(&faster_link) || origin.replaced.is_some_and(|at| now < at + PRUNE_RETRY) {
            return false;
        }

        origin.replaced = Some(now);
        if self.lag.is_quick() {
            self.claim(faster_link, number)
        } else {
            // While push is late, parents change often, and a GRAFT for each change would make it later still.
            self.adopt(faster_link, number)
        }
        true
    }

    /// Makes `link` the parent, and tells it by GRAFT unless it has pruned the origin (P5).
    ///
    /// The peer may have chosen us as its parent at the same time, and each would wait for the other. A node that gets
    /// a GRAFT from its own parent searches for a new one.
    fn claim(&mut self, link: LinkId, number: u32) {
        self.adopt(link, number);
        if let Some(push_link) = self.push_links.get_mut(&link)
            && !push_link.pruned.has(number)
        {
            push_link.grafts.insert(number);
            self.note_work(link);
        }
    }

    fn adopt(&mut self, link: LinkId, number: u32) {
        let Some(push_link) = self.push_links.get_mut(&link) else { return };
        push_link.revoke_prune(number);
        push_link.untested.clear(number);
        self.note_work(link);

        let origin = &mut self.origins[number as usize];
        let former_parent = origin.parent.replace(link);
        origin.faster_link = None;
        origin.missed_at = Mono::NEVER;
        origin.requested.clear();

        if former_parent.is_some_and(|former| former != link) {
            self.on_path_changed(number);
        }
    }

    /// If `link` leads to the origin itself, it becomes the parent (P3): nothing is faster, and it cannot form a cycle.
    /// Returns whether it is the parent.
    fn prefer_origin(&mut self, link: LinkId, number: u32) -> bool {
        let origin = &self.origins[number as usize];
        if self.push_links.get(&link).is_none_or(|push_link| push_link.node != origin.node || push_link.temporary) {
            return false;
        }
        if origin.parent == Some(link) {
            return true;
        }

        if let Some(parent) = origin.parent
            && let Some(old) = self.push_links.get_mut(&parent)
        {
            old.send_prune(number);
            self.note_work(parent);
        }
        self.adopt(link, number);
        true
    }

    /// True if an origin has started since its last `@node` entry, or has none yet.
    pub(crate) fn is_new_start(&self, origin: &NodeId, start: Hlc) -> bool {
        self.known(origin).is_none_or(|number| self.origins[number as usize].start < start)
    }

    /// Records an origin's start time. A restarted origin has new links, so the old tree may no longer lead to it: the
    /// parent and all prunes are dropped, and its next entries build a new tree (P10).
    pub(crate) fn on_start(&mut self, origin: &NodeId, start: Hlc) {
        let number = self.number(origin);
        let known = std::mem::replace(&mut self.origins[number as usize].start, start);
        if known != Hlc::ZERO && known < start {
            self.graft(number);
            for push_link in self.push_links.values_mut() {
                push_link.pruned.clear(number);
            }
        }
    }

    /// A peer has pruned these origins. Drops their entries from its outbox.
    pub(super) fn on_prune(&mut self, link: LinkId, prune: &Prune) {
        for origin in &prune.origins {
            let number = self.number(origin);
            let Some(push_link) = self.push_links.get_mut(&link) else { return };
            push_link.prune(number, origin);
        }

        if let (Some(wanted), Some(push_link)) = (&prune.all_but, self.push_links.get_mut(&link)) {
            let peer = push_link.node.clone();
            // `all_but` never covers the two ends: only a PRUNE by name stops our own entries (`on_temporary`).
            let wanted: VecSet<&NodeId> = wanted.iter().chain([&self.params.node, &peer]).collect();
            for (number, origin) in (0..).zip(&self.origins) {
                let is_enrolled = self.numbers.has(&origin.node, number);
                if is_enrolled && !wanted.contains(&origin.node) {
                    push_link.prune(number, &origin.node);
                }
            }
        }
    }

    /// A peer wants these origins from us: its link carries them again. If it was our parent, we look for another (P8).
    pub(super) fn on_graft(&mut self, now: Mono, link: LinkId, graft: &Graft) {
        for origin in &graft.origins {
            let number = self.number(origin);
            let Some(push_link) = self.push_links.get_mut(&link) else { return };
            push_link.pruned.clear(number);
            self.on_request(now, link, number);
        }
        self.follow_shared_tree(now);
    }

    /// A node's entries were forgotten, or are too old to be kept.
    pub(super) fn on_forgotten(&mut self, origin: &NodeId) {
        let Some(number) = self.known(origin) else { return };
        self.numbers.remove(origin, number);

        let gone = &mut self.origins[number as usize];
        gone.parent = None;
        gone.missed_at = Mono::NEVER;
        gone.requested.clear();

        // The number will be given to another origin, which must inherit nothing.
        self.last_number = u32::MAX;
        self.shared.on_forgotten(number);
        for push_link in self.push_links.values_mut() {
            push_link.on_forgotten(number);
            push_link.outbox.drop_origin(origin);
        }
        self.free.push(number);
    }

    /// Puts an entry into the outboxes of all neighbours that want its origin, except the one that sent it and those
    /// that `skip` names (P1).
    pub(super) fn offer(&mut self, key: &Key, scope: Scope, offer: Offer, skip: impl Fn(LinkId) -> bool) {
        let number = self.number(&key.origin);
        let (from, mark) = match offer {
            Offer::Own { confirm } => (None, if confirm { Travel::ToConfirm } else { Travel::OnTree }),
            Offer::From { link, repaired } => (Some(link), if repaired { Travel::Overtaking } else { Travel::OnTree }),
        };
        // An entry that bypassed the tree will reach the parent anyway (P14). That does not hold across a border link,
        // which is the only way into the other region.
        let parent = if mark == Travel::Overtaking { self.origins[number as usize].parent } else { None };
        // Own entries and system entries end an overload pause: a late refutation would get a living gateway declared
        // dead (L3).
        let is_urgent = from.is_none() || has_priority(&key.channel);

        for (link, push_link) in &mut self.push_links {
            if Some(*link) == from {
                // The sender has this entry, and an outbox would send it the same one back.
                push_link.outbox.remove(key);
                continue;
            }

            // A writer that waits for peers asks every neighbour to confirm, also one that has pruned it: any of them
            // may be the one that answers (P13).
            let is_unwanted = push_link.pruned.has(number) || (parent == Some(*link) && !push_link.is_border);
            let is_wanted = mark == Travel::ToConfirm || !is_unwanted;
            let is_in_scope = scope.is_global() || !push_link.foreign;
            if !is_wanted || !is_in_scope || push_link.node == key.origin || skip(*link) {
                continue;
            }

            let was_empty = push_link.outbox.is_empty();
            push_link.outbox.add(key, mark);
            if was_empty {
                // Only the first entry starts the link's pause. Otherwise a steady stream would extend it for ever.
                push_link.paused_until = self.paused_until;
            }

            let mut is_due_sooner = was_empty;
            if is_urgent || push_link.outbox.len() >= ENTRIES_ENOUGH {
                is_due_sooner |= push_link.paused_until > push_link.next_flush;
                push_link.paused_until = Mono::ZERO;
            }
            if is_due_sooner {
                self.busy.insert(*link);
                self.due = self.due.min(push_link.due());
            }
        }
    }

    /// Sets the pause of an overloaded node (P15).
    ///
    /// A node is *overloaded* if its timers fire more than 20 ms late on average; `by` is the excess. It then pauses
    /// its links after each message, for [`PAUSE_FACTOR`] times `by` and up to 250 ms. A local entry, a system entry or
    /// 16 waiting entries end a link's pause (see [`Push::offer`]).
    ///
    /// A message costs several times what an entry does, so a node that sent each entry alone would fall further
    /// behind. With timers 45 ms late the pause is 200 ms, and a link that carries 50 entries a second sends 5 messages
    /// instead of 50.
    pub(super) fn on_behind(&mut self, by: Duration) {
        self.pause = by.saturating_mul(PAUSE_FACTOR).min(PAUSE_MAX);
    }

    /// The last message on `link` has been handed to the network.
    pub(crate) fn on_ready(&mut self, link: LinkId) {
        if let Some(push_link) = self.push_links.get_mut(&link) {
            push_link.sending = false;
            self.due = self.due.min(push_link.due());
        }
    }

    /// Sends what is due on each link, one message at a time (P12).
    ///
    /// A message has the newest value of each waiting channel in turn, up to `flush_bytes`. An outbox holds channels
    /// and not values: if a sensor writes 1,000 times while a neighbour is stalled, one key waits and one value is
    /// sent. A queue of values would grow for as long as the stall lasts.
    ///
    /// An idle link sends at once, so that a single reading waits at no hop. A busy one sends every `push_delay`: at 2
    /// ms, 5,000 entries a second take 500 messages instead of 5,000. A node with at most [`FEW_LINKS`] links that is
    /// not overloaded may send bursts of [`BURST`] messages within its region.
    pub(super) fn flush(&mut self, cx: &mut Cx<'_>, replica: &Replica) {
        let now = cx.now.mono;
        self.follow_shared_tree(now);
        if self.deadline() > now {
            return;
        }
        self.check_parents(now);

        let params = &self.params.gossip;
        let may_burst = self.push_links.len() <= FEW_LINKS && self.pause.is_zero();
        // GRAFT and PRUNE name neither a forgotten origin nor this node.
        let name = |number: u32| {
            let node = &self.origins[number as usize].node;
            (self.numbers.has(node, number) && *node != self.params.node).then(|| node.clone())
        };

        self.due = Mono::NEVER;
        self.busy.retain(|link| {
            let Some(push_link) = self.push_links.get_mut(link) else { return false };
            if push_link.control_due() <= now {
                push_link.next_control = now + params.push_delay * PRUNE_DELAY_FACTOR;
                push_link.send_control(cx, *link, self.origins.len() as u32, name);
            }

            if push_link.is_due(now) {
                let entries = push_link.outbox.take(replica, params.flush_bytes);
                if !entries.is_empty() {
                    let burst = if may_burst && !push_link.foreign { BURST } else { 1 };
                    push_link.sending = true;
                    push_link.pace(now, params.push_delay, burst);
                    // A running pause is not extended, so that all links end theirs together.
                    if self.paused_until <= now {
                        self.paused_until = now + self.pause;
                    }
                    cx.send_then_notify(*link, GossipMessage::SensorUpdate(SensorUpdate { entries }));
                }
            }

            self.due = self.due.min(push_link.due());
            push_link.has_work()
        });
    }

    /// When to call [`Push::flush`] next. It may turn out that nothing is due.
    pub(super) fn deadline(&self) -> Mono {
        self.due.min(self.parent_check_due)
    }

    /// Number of known origins.
    pub(super) fn origins(&self) -> usize {
        self.numbers.count()
    }

    /// Number of keys in all outboxes.
    pub(super) fn waiting(&self) -> usize {
        self.push_links.values().map(|push_link| push_link.outbox.len()).sum()
    }
}

#[cfg(test)]
mod tests;
