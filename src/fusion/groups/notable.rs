//! The groups that the work in the background has to visit.
//!
//! Most sensors of a large cluster are alone in their group, and their estimate says no more than their reading. Every
//! other group is *notable*. Those are indexed as they change, so that nothing here goes through all groups.

use std::collections::BTreeSet;

use crate::groups::{GroupKey, Groups};
use crate::kind::Kind;
use crate::members::Members;
use crate::partial::{Member, Sensor};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::vec_map::VecMap;

/// False for a single sensor without a rule that is sound, and whose estimate would only repeat its reading.
pub(super) fn is_notable(key: &GroupKey, members: &Members) -> bool {
    match members.only() {
        Some(only) => key.rule.is_some() || !is_sound(&only.member) || has_informative_estimate(key, &only.member),
        None => !members.is_empty(),
    }
}

/// Brings the index up to date after the members of a group have changed.
pub(super) fn update(
    index: &mut BTreeSet<(GroupKey, RegionId)>,
    group: &(GroupKey, RegionId),
    was_notable: bool,
    members: &Members,
) {
    let is_notable = is_notable(&group.0, members);
    if is_notable && !was_notable {
        index.insert(group.clone());
    } else if was_notable && !is_notable {
        index.remove(group);
    }
}

/// Whether an estimate of this sensor alone cannot reject it.
fn is_sound(member: &Member) -> bool {
    member.fault.is_none() && member.value.is_some() && member.is_computable()
}

/// Whether the estimate of a single sensor has an uncertainty, or is no plain amount or direction.
fn has_informative_estimate(key: &GroupKey, member: &Member) -> bool {
    member.sigma.is_some() || !matches!(key.kind, Some(Kind::Amount | Kind::Direction))
}

impl Groups {
    /// The subjects whose estimate says more than a reading. A single sensor without a rule counts only in the regions for
    /// which `wants_singles` holds.
    pub fn informative_subjects(&self, wants_singles: impl Fn(&RegionId) -> bool) -> Vec<(GroupKey, Option<RegionId>)> {
        self.subjects_among(self.of_notable_quantities(), |key, region, only| {
            !wants_singles(region) || !has_informative_estimate(key, only)
        })
    }

    /// The subjects whose estimate may reject a sensor.
    pub fn subjects_that_may_reject(&self) -> Vec<(GroupKey, Option<RegionId>)> {
        self.subjects_among(self.of_notable_quantities(), |key, region, only| {
            is_sound(only) && self.unitless_failures(key, region).next().is_none()
        })
    }

    /// The sensors of a gateway that share with another sensor a group that has changed after this [`Groups::revision`].
    pub fn sensors_sharing_a_group(&self, node: &NodeId, changed_after: u64) -> BTreeSet<&Sensor> {
        let mut sensors = BTreeSet::new();
        if self.revision <= changed_after {
            return sensors;
        }

        let is_wanted = |members: &Members| members.len() > 1 && members.revision > changed_after;
        for (key, region) in &self.notable {
            for (_, members) in self.regions(key, Some(region)).filter(|(_, members)| is_wanted(members)) {
                sensors.extend(members.iter().map(|held| &held.member.sensor).filter(|sensor| sensor.node == *node));
            }
        }
        sensors
    }

    /// All groups of each quantity that has a notable one, in order. A failed sensor without a unit is notable in one
    /// group, and counts in the estimate of another.
    fn of_notable_quantities(&self) -> impl Iterator<Item = (&GroupKey, &VecMap<RegionId, Members>)> {
        let mut quantities: Vec<&String> = self.notable.iter().map(|(key, _)| &key.quantity).collect();
        quantities.dedup();

        quantities.into_iter().flat_map(|quantity| {
            let first = GroupKey { quantity: quantity.clone(), measures: None, rule: None, kind: None };
            self.groups.range(first..).take_while(move |(key, _)| key.quantity == *quantity)
        })
    }
}
