//! The search for a parent: a node that has lost its parent for an origin asks a few neighbours for it (GRAFT), and
//! others if those do not help (P6 to P8). It also searches when a repair shows that push misses entries (P9).

use std::time::Duration;

use crate::cluster::gossip::push::push_link::PushLink;
use crate::cluster::gossip::push::{Origin, Push};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

/// Number of neighbours that get a GRAFT when a parent is lost. They are chosen among those that do not depend on us
/// for the origin. Asking all would bring the next entries of hundreds of origins over every link.
pub(super) const GRAFT_FANOUT: usize = 3;
/// An entry that seems older than this may come from an origin whose clock is behind.
const PLAUSIBLE_LAG_MAX: Duration = Duration::from_secs(4);

impl Push {
    /// A link is gone: looks for new parents of the origins that came over it, or were asked for on it. If there were
    /// any, returns a link on which to repair at once, if possible to a neighbour that does not depend on us.
    pub(super) fn replace_lost_parents(&mut self, now: Mono, gone: LinkId, was_foreign: bool) -> Option<LinkId> {
        let numbered = (0..).zip(&self.origins);
        let orphans = numbered.filter(|(_, origin)| origin.parent == Some(gone) || origin.requested.contains(&gone));
        let orphans: Vec<u32> = orphans.map(|(number, _)| number).collect();
        let partner = orphans.iter().find_map(|number| self.independent_links(*number).first().copied());
        let partner = partner.or_else(|| self.push_links.keys().next().copied());

        for number in &orphans {
            // Few links lead to other regions, so all neighbours are grafted if such a link is lost.
            self.find_parent(now, *number, was_foreign, None);
        }

        if orphans.is_empty() { None } else { partner }
    }

    /// Permanent links within the region to neighbours that do not depend on us for an origin: neither end sends it to
    /// the other.
    fn independent_links(&self, number: u32) -> Vec<LinkId> {
        let independent = self.push_links.iter().filter(|(_, push_link)| push_link.is_independent(number));
        independent.map(|(link, _)| *link).collect()
    }

    /// Gives up the parent of an origin, and revokes all PRUNEs: the first link that brings something new is the
    /// parent.
    pub(super) fn graft(&mut self, number: u32) {
        self.origins[number as usize].forget_parent();
        self.with_push_links(|_, push_link| push_link.revoke_prune(number));
    }

    /// Applies `act` to every link, and records those that have something to send.
    pub(super) fn with_push_links(&mut self, mut act: impl FnMut(LinkId, &mut PushLink)) {
        for (link, push_link) in &mut self.push_links {
            act(*link, push_link);
            if push_link.has_work() {
                self.busy.insert(*link);
                self.due = self.due.min(push_link.due());
            }
        }
    }

    /// Sends GRAFT to [`GRAFT_FANOUT`] neighbours that do not depend on us. With `all`, or if there are fewer of those, sends
    /// it to everybody except `but`.
    fn find_parent(&mut self, now: Mono, number: u32, all: bool, but: Option<LinkId>) {
        let independent = self.independent_links(number);
        if all || independent.len() < GRAFT_FANOUT {
            return self.graft_all(number, but);
        }

        // Choose different neighbours for each origin, so that the origins of a lost link do not all move to the same
        // one.
        let requested: Vec<LinkId> =
            independent.iter().cycle().skip(number as usize % independent.len()).take(GRAFT_FANOUT).copied().collect();
        self.with_push_links(|link, push_link| {
            // Links to other regions are always asked: they are few, and the origin may be on their side.
            if requested.contains(&link) || (push_link.foreign && !push_link.temporary) {
                push_link.revoke_prune(number);
            }
        });

        let origin = &mut self.origins[number as usize];
        origin.forget_parent();
        origin.requested = requested;
        origin.requested_at = now;

        // The next parent is the first of a few, and may be slow.
        origin.retest.has_lost_parent = true;
        self.on_path_changed(number);
    }

    /// Sends GRAFT to everybody except `but`, also to neighbours that have the origin from us: there may be no others,
    /// and they then look for another parent themselves.
    fn graft_all(&mut self, number: u32, but: Option<LinkId>) {
        self.graft(number);
        self.with_push_links(|link, push_link| {
            if !push_link.pruned.has(number) && Some(link) != but {
                push_link.grafts.insert(number);
            }
        });
    }

    /// A peer grafts an origin, so it has no better source than us. If it was our parent or our last candidate, we have
    /// no source either and search again.
    pub(super) fn on_request(&mut self, now: Mono, link: LinkId, number: u32) {
        let origin = &mut self.origins[number as usize];
        origin.faster_link = origin.faster_link.filter(|faster_link| *faster_link != link);
        let was_searching = !origin.requested.is_empty();
        origin.requested.retain(|requested| *requested != link);
        let was_last_candidate = was_searching && origin.requested.is_empty();
        let was_parent = origin.parent == Some(link);

        if was_last_candidate || was_parent {
            // The same as if that link were lost.
            let was_foreign = was_parent && self.push_links.get(&link).is_some_and(|push_link| push_link.foreign);
            self.find_parent(now, number, was_foreign, Some(link));
        }
    }

    /// A repair brought an entry of `origin`, `lag` after it was written. If the origin has no parent, sends GRAFT to
    /// the neighbours that an `all_but` PRUNE may have stopped, or to further neighbours if those already grafted do
    /// not deliver.
    pub(crate) fn on_repaired(&mut self, now: Mono, origin: &NodeId, lag: Duration) {
        let number = self.number(origin);
        let origin = &self.origins[number as usize];
        if origin.parent.is_some() {
            return;
        }
        if !origin.requested.is_empty() {
            if origin.was_asked_before(now, lag) {
                self.find_parent(now, number, false, None);
            }
            return;
        }
        self.with_push_links(|_, push_link| push_link.graft_if_uncertain(number));
    }

    /// True while some neighbours are asked for an origin, and there are others left to ask.
    pub(crate) fn is_looking_for(&self, origin: &NodeId) -> bool {
        self.known(origin).is_some_and(|number| !self.origins[number as usize].requested.is_empty())
    }

    /// A repair on `link` brought an entry of `origin` that push should have brought, `lag` after it was written (P9).
    ///
    /// Normally the tree does not reach us, so the origin is grafted on all links. Otherwise each of its later readings
    /// would wait for a repair too: a second or more, where push takes milliseconds.
    ///
    /// But if push is late everywhere, by more than a quarter of `settle_after`, the tree may still work. If push takes
    /// 1.5 s and `settle_after` is 1 s, repairs overtake it for most origins. Grafting them all would bring a copy on
    /// every link, and make push later still. So only `link` is grafted, and the others if the parent stays silent (see
    /// [`Push::check_parents`]).
    pub(crate) fn on_missed(&mut self, now: Mono, link: LinkId, origin: &NodeId, lag: Duration) {
        let number = self.number(origin);
        let is_quick = self.lag.is_quick();
        let origin = &mut self.origins[number as usize];
        if !origin.requested.is_empty() {
            // A search is under way. It has failed only if the entry was written after its GRAFTs.
            if origin.was_asked_before(now, lag) {
                self.graft_all(number, None);
            }
            return;
        }

        if is_quick || origin.parent.is_none() {
            return self.graft(number);
        }

        origin.missed_at = origin.missed_at.min(now);
        self.parent_check_due = self.parent_check_due.min(origin.missed_at + self.lag.timeout());
        if let Some(push_link) = self.push_links.get_mut(&link) {
            push_link.revoke_prune(number);
        }
        self.note_work(link);
    }

    /// Drops suspect parents that have delivered nothing in time.
    pub(super) fn check_parents(&mut self, now: Mono) {
        if self.parent_check_due > now {
            return;
        }

        self.parent_check_due = Mono::NEVER;
        for number in 0..self.origins.len() as u32 {
            let origin = &self.origins[number as usize];
            if origin.missed_at == Mono::NEVER {
                continue;
            }
            match origin.missed_at + self.lag.timeout() {
                due if due <= now => self.graft(number),
                due => self.parent_check_due = self.parent_check_due.min(due),
            }
        }
    }
}

impl Origin {
    /// Gives up the parent, and any search for one.
    pub(super) fn forget_parent(&mut self) {
        self.parent = None;
        self.faster_link = None;
        self.missed_at = Mono::NEVER;
        self.requested.clear();
    }

    /// True if the GRAFTs predate an entry that a repair delivered after `lag`: then the grafted neighbours do not
    /// forward the origin. An older entry, such as one from the two seconds before a silent parent is dropped, proves
    /// nothing.
    fn was_asked_before(&self, now: Mono, lag: Duration) -> bool {
        self.requested_at + lag.min(PLAUSIBLE_LAG_MAX) < now
    }
}
