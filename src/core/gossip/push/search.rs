//! The search for a parent: a node that has lost its parent for an origin asks a few neighbours for it (GRAFT), and
//! others if those do not help (P6 to P9).

use std::time::Duration;

use crate::gossip::push::lane::Lane;
use crate::gossip::push::{Origin, Push};
use crate::id::{LinkId, NodeId};
use crate::time::Mono;

/// Number of neighbours that get a GRAFT when a parent is lost. They are chosen among those that do not depend on us
/// for the origin.
pub(super) const ASKED: usize = 3;
/// An entry that seems older than this may come from an origin whose clock is behind.
const LAG_TRUSTED: Duration = Duration::from_secs(4);

impl Push {
    /// A link is gone: looks for new parents of the origins that came over it, or were asked for on it. If there were
    /// any, returns a link on which to repair at once, if possible to a neighbour that does not depend on us.
    pub(super) fn look_for_lost(&mut self, now: Mono, gone: LinkId, was_foreign: bool) -> Option<LinkId> {
        let is_lost = |(number, origin): (u32, &Origin)| {
            (origin.parent == Some(gone) || origin.asked.contains(&gone)).then_some(number)
        };
        let orphans: Vec<u32> = (0..).zip(&self.origins).filter_map(is_lost).collect();
        let partner = orphans.iter().find_map(|number| self.those_without_us(*number).first().copied());
        let partner = partner.or_else(|| self.lanes.keys().next().copied());
        // Only few links lead to other regions, so everybody is asked.
        orphans.iter().for_each(|number| self.look_for_parent(now, *number, was_foreign, None));
        if orphans.is_empty() { None } else { partner }
    }

    /// Lasting links within the region to neighbours that do not depend on us for an origin: neither end sends it to
    /// the other.
    fn those_without_us(&self, number: u32) -> Vec<LinkId> {
        let lasts = |lane: &Lane| !lane.foreign && !lane.temporary;
        let without_us = |lane: &Lane| lane.is_pruned_there(number) && lane.pruned.has(number);
        let those = self.lanes.iter().filter(|(_, lane)| without_us(lane) && lasts(lane));
        those.map(|(link, _)| *link).collect()
    }

    /// Gives up the parent of an origin, and revokes all PRUNEs: the first link that brings something new is the
    /// parent.
    pub(super) fn graft(&mut self, number: u32) {
        let origin = &mut self.origins[number as usize];
        origin.parent = None;
        origin.rival = None;
        origin.doubted = Mono::NEVER;
        origin.asked.clear();
        self.with_lanes(|_, lane| lane.revoke_prune(number));
    }

    /// Changes every lane, and takes note of those that have something to send.
    fn with_lanes(&mut self, mut act: impl FnMut(LinkId, &mut Lane)) {
        for (link, lane) in &mut self.lanes {
            act(*link, lane);
            if lane.has_work() {
                self.busy.insert(*link);
                self.due = self.due.min(lane.due());
            }
        }
    }

    /// Sends GRAFT to [`ASKED`] neighbours that do not depend on us. With `all`, or if there are fewer of those, sends
    /// it to everybody except `but`.
    fn look_for_parent(&mut self, now: Mono, number: u32, all: bool, but: Option<LinkId>) {
        let near = self.those_without_us(number);
        if all || near.len() < ASKED {
            return self.ask_everybody(number, but);
        }
        // Other neighbours for each origin, so that not all origins of a lost link move to the same one.
        let asked: Vec<LinkId> = near.iter().cycle().skip(number as usize % near.len()).take(ASKED).copied().collect();
        self.with_lanes(|link, lane| {
            if asked.contains(&link) || (lane.foreign && !lane.temporary) {
                lane.revoke_prune(number);
            }
        });
        let origin = &mut self.origins[number as usize];
        origin.parent = None;
        origin.rival = None;
        origin.doubted = Mono::NEVER;
        origin.asked = asked;
        origin.asked_at = now;
    }

    /// Sends GRAFT to everybody except `but`, also to neighbours that have the origin from us: there may be no others,
    /// and they then look for another parent themselves.
    fn ask_everybody(&mut self, number: u32, but: Option<LinkId>) {
        self.graft(number);
        self.with_lanes(|link, lane| {
            if !lane.pruned.has(number) && Some(link) != but {
                lane.grafts.insert(number);
            }
        });
    }

    /// A peer asks us for an origin, so it has no better source than us. If it was our parent, or the last one that we
    /// have asked, we have no source either and search again.
    pub(super) fn on_asked(&mut self, now: Mono, link: LinkId, number: u32) {
        let origin = &mut self.origins[number as usize];
        origin.rival = origin.rival.filter(|rival| *rival != link);
        let had_asked = origin.asked.len();
        origin.asked.retain(|asked| *asked != link);
        let in_vain = had_asked > 0 && origin.asked.is_empty();
        let was_parent = origin.parent == Some(link);
        if in_vain || was_parent {
            // The same as if that link were lost.
            let was_foreign = was_parent && self.lanes.get(&link).is_some_and(|lane| lane.foreign);
            self.look_for_parent(now, number, was_foreign, Some(link));
        }
    }

    /// A repair brought an entry of `origin`, `lag` after it was written. If the origin has no parent, sends GRAFT to
    /// those that an `all_but` PRUNE may have stopped, or to others if the ones that were asked do not send it.
    pub fn on_repaired(&mut self, now: Mono, origin: &NodeId, lag: Duration) {
        let number = self.number(origin);
        let origin = &self.origins[number as usize];
        if origin.parent.is_some() {
            return;
        }
        if !origin.asked.is_empty() {
            if origin.was_asked_before(now, lag) {
                self.look_for_parent(now, number, false, None);
            }
            return;
        }
        self.with_lanes(|_, lane| lane.graft_if_uncertain(number));
    }

    /// True while some neighbours are asked for an origin, and there are others left to ask.
    pub fn is_looking_for(&self, origin: &NodeId) -> bool {
        self.known(origin).is_some_and(|number| !self.origins[number as usize].asked.is_empty())
    }

    /// A repair on `link` brought an entry of `origin` that push should have brought, `lag` after it was written (P9).
    ///
    /// If push is quick, the tree does not reach us, and everybody is asked. If push is late, the tree may still work:
    /// only `link` is asked, and the others if the parent stays silent.
    pub fn on_missed(&mut self, now: Mono, link: LinkId, origin: &NodeId, lag: Duration) {
        let number = self.number(origin);
        let is_quick = self.lag.is_quick();
        let origin = &mut self.origins[number as usize];
        if !origin.asked.is_empty() {
            if origin.was_asked_before(now, lag) {
                self.ask_everybody(number, None);
            }
            return;
        }
        if is_quick || origin.parent.is_none() {
            return self.graft(number);
        }
        origin.doubted = origin.doubted.min(now);
        self.doubts_due = self.doubts_due.min(origin.doubted + self.lag.timeout());
        if let Some(lane) = self.lanes.get_mut(&link) {
            lane.revoke_prune(number);
        }
        self.note_work(link);
    }

    /// Gives up doubted parents that have brought nothing in time.
    pub(super) fn judge_parents(&mut self, now: Mono) {
        if self.doubts_due > now {
            return;
        }
        self.doubts_due = Mono::NEVER;
        for number in 0..self.origins.len() as u32 {
            let origin = &self.origins[number as usize];
            if origin.doubted == Mono::NEVER {
                continue;
            }
            match origin.doubted + self.lag.timeout() {
                due if due <= now => self.graft(number),
                due => self.doubts_due = self.doubts_due.min(due),
            }
        }
    }
}

impl Origin {
    /// True if the neighbours were asked before an entry was written that a repair brought `lag` later: then they do
    /// not send the origin. An older entry, for instance of the two seconds before a silent parent is given up, says
    /// nothing about them.
    fn was_asked_before(&self, now: Mono, lag: Duration) -> bool {
        self.asked_at + lag.min(LAG_TRUSTED) < now
    }
}
