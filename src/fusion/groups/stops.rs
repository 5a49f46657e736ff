//! Readings that count as expired before their `ttl` is over, since their gateway is or was lost.
//!
//! Invariant: the history's estimates have no stops, and a checkpoint records those of its estimates. So anybody can
//! recompute both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::groups::{GroupKey, Groups};
use crate::member::{Member, Terms};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// The time of a stop is derived from a monotonic clock, so it varies by less than this without a change.
const JITTER_MS: u64 = 1000;

/// The end of a gateway's readings. An estimate as of an earlier time still has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// From this time on, none of them counts.
    All(Wall),
    /// After this time, only those count that were measured later.
    UpTo(Wall),
}

/// The stops by gateway.
pub type Stops = BTreeMap<NodeId, Stop>;

impl Stop {
    /// Whether a reading of this `time` has stopped.
    pub fn applies(self, time: Wall) -> bool {
        match self {
            Self::All(_) => true,
            Self::UpTo(last) => time <= last,
        }
    }

    fn holds_at(self, at: Wall) -> bool {
        match self {
            Self::All(from) => from <= at,
            Self::UpTo(last) => last < at,
        }
    }

    fn is_like(self, other: Self) -> bool {
        matches!((self, other), (Self::All(one), Self::All(other)) if one.millis_after(other).unsigned_abs() < JITTER_MS)
    }
}

impl Groups {
    /// Lets the readings of these gateways be stale, unless another gateway reads their device for the same group.
    pub fn set_stops(&mut self, mut stops: Stops) {
        for (node, stop) in &mut stops {
            *stop = self.stops.get(node).copied().filter(|former| former.is_like(*stop)).unwrap_or(*stop);
        }
        if stops == self.stops {
            return;
        }

        let changed = self.placements.iter().filter(|(it, _)| stops.get(&it.node) != self.stops.get(&it.node));
        let changed: BTreeSet<&GroupKey> =
            changed.flat_map(|(_, placement)| &placement.groups).map(|(key, _)| key).collect();
        self.revision += 1;
        for key in changed {
            for members in self.groups.get_mut(key).into_iter().flat_map(|regions| regions.values_mut()) {
                members.revision = self.revision;
            }
        }
        self.stops = stops;
    }
}

/// Marks the members of a group whose readings have stopped.
pub(super) fn mark_stopped(members: &mut [Member], stops: &Stops, terms: &Terms, at: Wall) {
    for member in stopped(members, stops, terms, at) {
        member.has_stopped = true;
    }
}

/// Ends the `ttl` of the members whose readings have stopped. Unlike a mark, that is part of a share which is sent.
pub fn expire_stopped(members: &mut [Member], stops: &Stops, terms: &Terms, at: Wall) {
    for member in stopped(members, stops, terms, at) {
        let last_valid_ms = at.millis_after(member.time).saturating_sub(1).max(0).unsigned_abs();
        member.ttl_ms = Some(last_valid_ms.min(member.ttl_ms.unwrap_or(terms.ttl_ms)));
    }
}

/// The members whose readings have stopped, and whose devices have no live reader.
fn stopped<'a>(members: &'a mut [Member], stops: &Stops, terms: &Terms, at: Wall) -> Vec<&'a mut Member> {
    if stops.is_empty() {
        return Vec::new();
    }

    let live = members.iter().filter(|member| is_live(member, stops, terms, at));
    let still_read: BTreeSet<Arc<str>> = live.filter_map(|member| member.device.clone()).collect();
    let is_still_read = |member: &Member| member.device.as_ref().is_some_and(|device| still_read.contains(device));
    members.iter_mut().filter(|member| is_stopped(member, stops, at) && !is_still_read(member)).collect()
}

fn is_stopped(member: &Member, stops: &Stops, at: Wall) -> bool {
    stops.get(&member.sensor.node).is_some_and(|stop| stop.holds_at(at) && stop.applies(member.time))
}

/// Whether a member has a current value that may be true.
fn is_live(member: &Member, stops: &Stops, terms: &Terms, at: Wall) -> bool {
    let has_value = member.value.is_some() && (member.fault.is_none() || member.is_suspect());
    has_value && !member.is_stale(terms, at) && !is_stopped(member, stops, at)
}
