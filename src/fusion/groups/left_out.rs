//! The sensors that an estimate leaves out, and how far they are from those that it uses.
//!
//! Such a sensor is probably broken, but it may be the only one beside a fire. Alarms read this; no estimate depends on it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::estimate::{Estimate, OUTLIER};
use crate::gross_error::distance_in_limits;
use crate::groups::{GroupKey, Groups};
use crate::kind::Kind;
use crate::member::{Member, Sensor};
use crate::partial::classify;
use crate::rejection::Rejection;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// A sensor that has no part in the mean of its group.
#[derive(Clone, Debug, PartialEq)]
pub struct LeftOut {
    pub sensor: Sensor,
    /// Why it is left out: the text of a [`Rejection`].
    pub reason: String,
    /// Its last value, in the unit of the group. `None` if it has failed.
    pub value: Option<f64>,
    /// Its distance from the nearest sensor that is used, in multiples of what the two may differ by. Above 1, it
    /// contradicts them all. `None` without a value, or if no sensor is used.
    pub distance: Option<f64>,
}

impl LeftOut {
    pub fn rejection(&self) -> Rejection<'_> {
        Rejection::parse(&self.reason)
    }
}

impl Groups {
    /// The sensors that this estimate of a group at `at` leaves out, stale ones included. A device that several gateways
    /// read is listed once, and only if none of its readings is used.
    ///
    /// Empty unless the estimate is a mean of at most [`EXACT_MAX`](crate::partial::EXACT_MAX) sensors.
    pub fn left_out(&self, key: &GroupKey, region: &RegionId, estimate: &Estimate, at: Wall) -> Vec<LeftOut> {
        let is_mean = matches!(estimate.kind, Kind::Amount | Kind::Direction) && estimate.derived.is_none();
        if !is_mean || (estimate.rejected.is_empty() && estimate.stale == 0) {
            return Vec::new();
        }

        let (partial, unit, terms) = self.partial(key, Some(region), at);
        let classified = classify(partial.members().unwrap_or_default(), &terms, at);
        let is_rejected = |member: &Member| {
            let Sensor { node, channel } = &member.sensor;
            estimate.rejected.iter().any(|rejected| rejected.node == *node && rejected.channel == *channel)
        };
        let (outliers, mut used): (Vec<_>, Vec<_>) =
            classified.fresh.iter().copied().partition(|(member, _)| is_rejected(member));
        let mut devices: BTreeSet<_> = used.iter().filter_map(|(member, _)| member.device.clone()).collect();
        // The sensors beside a reference are neither rejected nor used.
        used.retain(|(member, _)| member.reference || !estimate.reference);

        let mut members = classified.faulty;
        members.extend(outliers.into_iter().map(|(member, _)| (member, OUTLIER.to_owned())));
        members.extend(classified.stale.into_iter().map(|member| (member, Rejection::Stale.to_string())));

        // Of a device's readers, the one with the newest current value stands for it.
        members.sort_by_key(|(member, reason)| {
            let has_no_current_value = matches!(Rejection::parse(reason), Rejection::Failed | Rejection::Stale);
            (has_no_current_value, Reverse(member.time))
        });
        members.retain(|(member, _)| member.device.clone().is_none_or(|device| devices.insert(device)));

        let mut left_out = Vec::with_capacity(members.len());
        for (member, reason) in members {
            let has_failed = member.fault.as_deref().map(Rejection::parse) == Some(Rejection::Failed);
            let value = if has_failed { None } else { member.value };
            let distance = value.and_then(|value| {
                let each = used.iter().map(|used| distance_in_limits((member, value), *used, &terms, unit.as_deref()));
                each.reduce(f64::min)
            });
            left_out.push(LeftOut { sensor: member.sensor.clone(), reason, value, distance });
        }
        left_out.sort_by(|a, b| a.sensor.cmp(&b.sensor));
        left_out
    }
}
