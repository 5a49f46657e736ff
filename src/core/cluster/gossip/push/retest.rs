//! Retests: a pruned link gets another chance to prove faster than the parent. [`Push::retest_links`] says when.
//!
//! A tree is the fastest one only when it is learned. Later, links come and go, and a node that loses its parent takes
//! the best that it can get. Without retests, trees would only get deeper.
//!
//! A retest is a GRAFT while the parent stays. The next entry then comes twice, and the slower link is pruned.

use std::time::Duration;

use crate::cluster::gossip::push::{Origin, Push};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

/// An origin's links are retested at most at every so many of its readings, which bounds the share of copies.
const READINGS_BETWEEN: u8 = 4;
/// Readings that follow each other within this time count as one.
const READING_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// A link is retested from this age on. While a cluster starts, most links are new and many are soon released.
const LINK_AGE_MIN: Duration = Duration::from_secs(60);
/// After a node's start, origins begin one after the other, within this many further seconds. The links of a new cluster
/// are all of one age, and retesting them for all origins at once would overload gateways that are busy already.
const SPREAD_S: u32 = 60;
/// That time is so many times longer in a region that has needed its shared tree. Such a region may have little
/// processor time to spare, and within one minute the retests add a fifth to its messages.
const BUSY_SPREAD_FACTOR: u32 = 4;

/// When the links of one origin may be retested.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Retest {
    /// Number of readings since the last retest, and when the last of them was counted.
    readings: u8,
    counted_at: Mono,
    /// True if the parent was lost, and the nodes that get the origin through us do not know that yet.
    pub has_lost_parent: bool,
}

impl Retest {
    /// Counts a reading. Returns true if enough have come since the last retest.
    fn count_reading(&mut self, now: Mono) -> bool {
        if self.counted_at + READING_INTERVAL_MIN <= now {
            self.counted_at = now;
            self.readings = self.readings.saturating_add(1);
        }
        self.readings >= READINGS_BETWEEN
    }
}

impl Push {
    /// A reading has overtaken its tree, and came on `link`. If that is the parent, the path has changed before it.
    pub(crate) fn on_overtaking_reading(&mut self, link: LinkId, origin: &NodeId) {
        let number = self.number(origin);
        if self.origins[number as usize].parent == Some(link) {
            self.on_path_changed(number);
        }
    }

    /// The path from an origin has changed, so any other link may be faster now.
    pub(super) fn on_path_changed(&mut self, number: u32) {
        for push_link in self.push_links.values_mut() {
            if push_link.is_independent(number) {
                push_link.untested.set(number);
            }
        }
    }

    /// A reading of `origin` came from its parent: grafts the pruned links within the region that wait for a retest, if
    /// it is time (P21).
    ///
    /// Without retests a detour would stay for ever. Say that readings of A reach us through B, and B restarts. C
    /// becomes the parent, four hops from A. B returns two hops from A, but its new link begins pruned, so no entry
    /// would ever show that it is faster.
    ///
    /// A new link is retested after a minute. All links are when the path from the origin changes: the parent is new,
    /// or delivers a reading marked `repaired`. Each retest costs a copy, so an origin is retested at most every fourth
    /// reading, counting only readings at least 5 s apart, and never under overload. After a start, retests begin
    /// origin by origin in the second minute, or until the fifth in a region that has been overloaded.
    ///
    /// Returns true, once, after we have lost the parent. The reading then gets the mark `repaired`, which tells the
    /// nodes behind us that their path has changed.
    pub(crate) fn retest_links(&mut self, now: Mono, origin: &NodeId) -> bool {
        let number = self.number(origin);
        let is_behind = !self.pause.is_zero();
        let is_too_early = now < self.first_retest(number);
        let Origin { retest, parent, .. } = &mut self.origins[number as usize];
        if !retest.count_reading(now) || is_behind {
            return false;
        }
        // No path is shorter than the origin's own link, so there is nothing to test (P3).
        if parent.and_then(|link| self.push_links.get(&link)).is_some_and(|push_link| push_link.node == *origin) {
            return false;
        }

        let has_lost_parent = std::mem::take(&mut retest.has_lost_parent);
        let mut has_grafted = false;
        for (link, push_link) in &mut self.push_links {
            let is_due = !is_too_early && push_link.untested.has(number) && push_link.up + LINK_AGE_MIN <= now;
            // A GRAFT would make a child look for another parent (P8).
            if is_due && push_link.is_independent(number) {
                push_link.untested.clear(number);
                push_link.revoke_prune(number);
                self.busy.insert(*link);
                self.due = self.due.min(push_link.due());
                has_grafted = true;
            }
        }

        if has_grafted || has_lost_parent {
            retest.readings = 0;
        }
        has_lost_parent
    }

    /// When the retests of an origin begin. The time counts from the oldest link, so it delays only a new node.
    fn first_retest(&self, number: u32) -> Mono {
        let first_up = self.push_links.values().map(|push_link| push_link.up).min();
        let factor = if self.shared.was_used { BUSY_SPREAD_FACTOR } else { 1 };
        first_up.map_or(Mono::NEVER, |up| up + LINK_AGE_MIN + Duration::from_secs((number % SPREAD_S).into()) * factor)
    }
}
