//! Readings that count as expired before their `ttl` is over, since their gateway is lost.
//!
//! Invariant: only live estimates have stops. Anybody must be able to recompute those of checkpoints and of the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::groups::{GroupKey, Groups};
use crate::kind::Kind;
use crate::member::{Member, Terms};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// The time of a stop is derived from a monotonic clock, so it varies by less than this without a change.
const JITTER_MS: u64 = 1000;

/// The end of a gateway's readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop {
    /// From this time on, they count as expired.
    pub at: Wall,
    /// Whether the gateway has returned, so that its readings from then on count.
    pub is_back: bool,
}

/// The stops by gateway.
pub type Stops = BTreeMap<NodeId, Stop>;

impl Stop {
    /// Whether a reading of this `time` has stopped as of `now`.
    pub fn applies(self, time: Wall, now: Wall) -> bool {
        self.at <= now && (!self.is_back || time < self.at)
    }

    fn is_like(self, other: Self) -> bool {
        self.is_back == other.is_back && self.at.millis_after(other.at).unsigned_abs() < JITTER_MS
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
        let changed = changed.flat_map(|(_, placement)| &placement.groups).map(|(key, _)| key.clone()).collect();
        self.stops = stops;
        self.mark_changed(changed);
    }

    /// Like [`Groups::set_stops`] for the means of which these subjects are made, and only while a mean has another
    /// current sensor. So the old readings of a gateway that has returned outvote no live one.
    pub fn withhold(&mut self, subjects: Vec<(GroupKey, Stops)>) {
        let mut withheld: BTreeMap<GroupKey, Stops> = BTreeMap::new();
        for (subject, stops) in &subjects {
            let inputs = match self.derived(subject) {
                Some(derived) => self.inputs(derived, subject, None).collect(),
                None => vec![subject],
            };
            for key in inputs.into_iter().filter(|key| matches!(key.kind, Some(Kind::Amount | Kind::Direction))) {
                withheld.entry(key.clone()).or_default().extend(stops.clone());
            }
        }

        if withheld != self.withheld {
            let changed = withheld.keys().chain(self.withheld.keys()).cloned().collect();
            self.withheld = withheld;
            self.mark_changed(changed);
        }
    }

    fn mark_changed(&mut self, keys: BTreeSet<GroupKey>) {
        self.revision += 1;
        for key in keys {
            for members in self.groups.get_mut(&key).into_iter().flat_map(|regions| regions.values_mut()) {
                members.revision = self.revision;
            }
        }
    }

    /// Marks the members of a group whose readings have stopped as of `at`.
    pub(super) fn mark_stopped(&self, key: &GroupKey, members: &mut [Member], terms: &Terms, at: Wall) {
        if !self.stops.is_empty() {
            mark(members, &self.stops, terms, at);
        }
        if let Some(stops) = self.withheld.get(key)
            && members.iter().any(|member| is_live(member, stops, terms, at))
        {
            mark(members, stops, terms, at);
        }
    }
}

fn mark(members: &mut [Member], stops: &Stops, terms: &Terms, at: Wall) {
    let live = members.iter().filter(|member| is_live(member, stops, terms, at));
    let still_read: BTreeSet<Arc<str>> = live.filter_map(|member| member.device.clone()).collect();

    for member in members {
        let is_still_read = member.device.as_ref().is_some_and(|device| still_read.contains(device));
        member.has_stopped |= is_stopped(member, stops, at) && !is_still_read;
    }
}

fn is_stopped(member: &Member, stops: &Stops, at: Wall) -> bool {
    stops.get(&member.sensor.node).is_some_and(|stop| stop.applies(member.time, at))
}

/// Whether a member has a current value that may be true.
fn is_live(member: &Member, stops: &Stops, terms: &Terms, at: Wall) -> bool {
    let has_value = member.value.is_some() && (member.fault.is_none() || member.is_suspect());
    has_value && !member.is_stale(terms, at) && !is_stopped(member, stops, at)
}
