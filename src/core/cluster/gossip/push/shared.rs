//! The shared tree: while a region is short of processor time, readings of all origins travel on the tree of one origin,
//! the *root*, so that many of them fit into one message (rules P16 to P19 of the protocol page).
//!
//! The root's own system entries build and mend that tree like any other. This file only reads it.
//!
//! Invariant: a node passes a marked entry on to all other links of the tree once, even if it holds the entry already, and to
//! a link that joins the tree soon after. So the entry reaches everybody while nodes differ in whether they use the tree, and
//! while the tree changes.

use std::collections::VecDeque;
use std::time::Duration;

use smallvec::SmallVec;

use crate::cluster::gossip::push::push_link::PushLink;
use crate::cluster::gossip::push::{ENTRIES_ENOUGH, Offer, Origin, Push};
use crate::data::hlc::Hlc;
use crate::data::state::entry::{Key, Scope, Travel};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

/// The root collects entries for this long after each message. So do links to other regions: each entry that they bring
/// goes to a root at once, and single ones would cost a fifth more messages while processor time is short. Border links
/// do not, since they usually end at the root.
const ROOT_PAUSE: Duration = Duration::from_millis(40);
/// Pauses are twice as long while a node is behind and for this long after, which leaves room for the messages of a crash.
const CAUTIOUS_FOR: Duration = Duration::from_secs(10);
/// Other nodes send when their parent does. If it sends nothing, they wait for this long.
const PAUSE: Duration = Duration::from_millis(60);
/// How long the tree is used after the root's announcement.
const USED_FOR: Duration = Duration::from_secs(10);
/// Entries are remembered for this long, which is more than it takes to give up a silent neighbour by default.
const RECENT_FOR: Duration = Duration::from_secs(3);
/// Maximum number of entries that are remembered.
const RECENT_MAX: usize = 512;

/// The shared tree at one node.
#[derive(Debug, Default)]
pub(super) struct SharedTree {
    /// Number of the root among the origins. It stays when the tree is no longer used: marked entries may be on their way.
    root: Option<u32>,
    is_root: bool,
    /// Stamp and writer of the newest `@shared-tree` entry.
    announced: Option<(Hlc, NodeId)>,
    used_until: Mono,
    /// True if the tree has been in use since this node's start.
    pub was_used: bool,
    /// When entries were last sent away from the root, or are to be next.
    send_at: Mono,
    /// Until when pauses are long.
    cautious_until: Mono,
    /// Entries that were passed on, and when, oldest first.
    recent: VecDeque<(Key, Hlc, Mono)>,
    /// Upper bound of the stamps evicted from `recent`.
    dropped: Hlc,
    /// Number of new entries so far that the tree could have carried.
    suitable: u64,
    /// Number of copies of readings so far that came on their origins' trees.
    copies: u64,
    /// Number of entries of other regions so far that this node has put on the tree.
    pub foreign: u64,
}

/// An entry on its way to the shared tree.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster::gossip) struct SharedEntry<'a> {
    pub key: &'a Key,
    pub stamp: Hlc,
    /// Time since it was written.
    pub lag: Duration,
    /// The link that brought it, if it came with the mark.
    pub marked_on: Option<LinkId>,
}

impl SharedEntry<'_> {
    /// True if the entry may be left to a link's first repair. A newer one is not: that link may be the only way to many nodes.
    pub(super) fn is_old(&self) -> bool {
        self.lag >= RECENT_FOR
    }
}

/// What a node knows of the shared tree, for the root's decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedTreeState<'a> {
    pub root: Option<&'a NodeId>,
    pub is_used: bool,
    /// Number of new entries so far that the tree could have carried.
    pub entries: u64,
    /// Number of copies of readings so far that came on their origins' trees.
    pub copies: u64,
    /// Number of entries of other regions so far that this node has put on the tree (P20).
    pub foreign: u64,
}

impl SharedTree {
    /// True if a link is part of the tree: one of its ends wants the root's entries from the other. While the root is not
    /// known, every link within the region is.
    fn has(&self, push_link: &PushLink, origins: &[Origin]) -> bool {
        let Some(root) = self.root else { return !push_link.foreign && !push_link.temporary };
        let peer_wants = !push_link.pruned.has(root) && push_link.node != origins[root as usize].node;
        let we_want = !self.is_root && !push_link.is_pruned_by_us(root);
        !push_link.foreign && (peer_wants || we_want)
    }

    /// When an entry that comes now is sent away from the root.
    fn schedule(&mut self, now: Mono, is_from_parent: bool, is_behind: bool) -> Mono {
        if is_behind {
            self.cautious_until = now + CAUTIOUS_FOR;
        }

        // The parent has collected these entries already. Waiting again would add a pause at every hop.
        if is_from_parent {
            self.send_at = now;
        } else if self.send_at < now {
            let pause = if self.is_root { ROOT_PAUSE } else { PAUSE };
            let mut due = self.send_at + if now < self.cautious_until { 2 * pause } else { pause };
            if self.is_root {
                // Roots on one machine send at the same times. Otherwise some region would always add a whole pause.
                due = Mono::from_micros(due.as_micros() - due.as_micros() % ROOT_PAUSE.as_micros() as u64);
            }
            self.send_at = now.max(due);
        }
        self.send_at
    }

    /// Evicts recent entries by age and count.
    fn trim(&mut self, now: Mono) {
        while let Some((_, stamp, at)) = self.recent.front()
            && (*at + RECENT_FOR <= now || self.recent.len() > RECENT_MAX)
        {
            self.dropped = self.dropped.max(*stamp);
            self.recent.pop_front();
        }
        if self.recent.is_empty() {
            self.recent.shrink_to_fit();
        }
    }

    /// An origin is forgotten, and another one may get its number.
    pub(super) fn on_forgotten(&mut self, number: u32) {
        if self.root == Some(number) {
            self.root = None;
            self.is_root = false;
            self.used_until = Mono::ZERO;
        }
    }
}

impl Push {
    /// `root` announced at `stamp` whether to use its tree.
    pub(crate) fn on_shared_tree(&mut self, now: Mono, root: &NodeId, stamp: Hlc, used: bool) {
        let announced = (stamp, root.clone());
        if self.shared.announced.as_ref().is_some_and(|newest| announced <= *newest) {
            return;
        }

        self.shared.root = Some(self.number(root));
        self.shared.is_root = *root == self.params.node;
        self.shared.announced = Some(announced);
        self.shared.used_until = if used { now + USED_FOR } else { Mono::ZERO };
        self.shared.was_used |= used;
        self.follow_shared_tree(now);
    }

    /// True if new entries are put on the shared tree.
    pub(crate) fn uses_shared_tree(&self, now: Mono) -> bool {
        now < self.shared.used_until
    }

    /// What this node knows of the shared tree.
    pub(crate) fn shared_tree(&self, now: Mono) -> SharedTreeState<'_> {
        let root = self.shared.root.map(|root| &self.origins[root as usize].node);
        SharedTreeState {
            root,
            is_used: self.uses_shared_tree(now),
            entries: self.shared.suitable,
            copies: self.shared.copies,
            foreign: self.shared.foreign,
        }
    }

    /// A copy of a reading came on its origin's tree.
    pub(crate) fn count_copy(&mut self) {
        self.shared.copies += 1;
    }

    /// True if no `@node` entry of this origin has come yet.
    pub(crate) fn is_newcomer(&self, origin: &NodeId) -> bool {
        self.known(origin).is_none_or(|number| self.origins[number as usize].start == Hlc::ZERO)
    }

    /// Passes a new entry on: along the shared tree if it came on it or the tree is in use, or else as [`Push::offer`] does.
    /// Other regions get it by the links that its origin's tree has.
    pub(crate) fn offer_shared(
        &mut self,
        now: Mono,
        entry: SharedEntry<'_>,
        (scope, offer): (Scope, Offer),
        skip: impl Fn(LinkId) -> bool,
    ) {
        self.shared.suitable += 1;
        if entry.marked_on.is_none() && !self.uses_shared_tree(now) {
            return self.offer(entry.key, scope, offer, skip);
        }

        let foreign = self.push_links.iter().filter(|(_, push_link)| push_link.foreign);
        let foreign: SmallVec<(LinkId, bool), 8> =
            foreign.map(|(link, push_link)| (*link, push_link.outbox.is_empty())).collect();
        if !foreign.is_empty() {
            let offer = match offer {
                // It has left its origin's tree, so it is no reason to choose a parent (P14).
                Offer::From { link, .. } => Offer::From { link, repaired: true },
                own => own,
            };
            self.offer(entry.key, scope, offer, |link| skip(link) || foreign.iter().all(|(other, _)| *other != link));
            // `forward_shared` shortens this pause to `ROOT_PAUSE`.
            for (link, _) in foreign.iter().filter(|(_, was_empty)| *was_empty) {
                if let Some(push_link) = self.push_links.get_mut(link) {
                    push_link.paused_until = Mono::NEVER;
                }
            }
        }

        if entry.marked_on.is_some() {
            self.lag.on_pushed(entry.lag);
        }
        self.forward_shared(now, entry, |link| entry.is_old() && skip(link));
    }

    /// Forwards a marked duplicate of a stored entry, unless it was already forwarded with the mark.
    pub(crate) fn on_marked_copy(&mut self, now: Mono, entry: SharedEntry<'_>) {
        // Whether an evicted entry was forwarded is unknown, so it is not forwarded again.
        if entry.stamp <= self.shared.dropped {
            return;
        }

        let mut recent = self.shared.recent.iter().rev();
        if !recent.any(|(key, stamp, _)| *stamp == entry.stamp && key == entry.key) {
            self.forward_shared(now, entry, |_| false);
        }
    }

    /// Puts an entry into the outboxes of the tree: to be sent at once towards the root, and with others away from it.
    pub(super) fn forward_shared(&mut self, now: Mono, entry: SharedEntry<'_>, skip: impl Fn(LinkId) -> bool) {
        let SharedEntry { key, stamp, marked_on, .. } = entry;
        let shared = &mut self.shared;
        let parent = shared.root.and_then(|root| self.origins[root as usize].parent);
        let send_at = shared.schedule(now, parent.is_some() && marked_on == parent, !self.pause.is_zero());
        shared.recent.push_back((key.clone(), stamp, now));
        shared.trim(now);

        for (link, push_link) in &mut self.push_links {
            let was_empty = push_link.outbox.is_empty();
            if marked_on != Some(*link) && shared.has(push_link, &self.origins) && !skip(*link) {
                push_link.outbox.add(key, Travel::Shared);
            }

            if push_link.outbox.is_empty() {
                continue;
            }
            // Entries go towards the root at once, since the root collects them anyway.
            let may_wait = parent != Some(*link) && !push_link.is_border && push_link.outbox.len() < ENTRIES_ENOUGH;
            let send_at = if push_link.foreign { now + ROOT_PAUSE } else { send_at };
            let until = if may_wait { send_at } else { Mono::ZERO };
            push_link.paused_until = if was_empty { until } else { until.min(push_link.paused_until) };
            self.busy.insert(*link);
            self.due = self.due.min(push_link.due());
        }
    }

    /// Sends the recent entries on links that have joined the tree: the link that they replace may have lost some.
    pub(super) fn follow_shared_tree(&mut self, now: Mono) {
        if self.shared.recent.is_empty() {
            return;
        }
        self.shared.trim(now);

        for (link, push_link) in &mut self.push_links {
            let is_shared = self.shared.has(push_link, &self.origins);
            let has_joined = is_shared && !push_link.is_shared;
            push_link.is_shared = is_shared;
            if has_joined {
                for (key, ..) in &self.shared.recent {
                    push_link.outbox.add(key, Travel::Shared);
                }
                push_link.paused_until = Mono::ZERO;
                self.busy.insert(*link);
                self.due = self.due.min(push_link.due());
            }
        }
    }
}
