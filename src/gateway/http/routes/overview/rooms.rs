//! Selects the estimates for the overview, and builds their rows.
//!
//! Sensors grouped by a rule are shown only in that group. Automatic groups, which combine the same channel across a
//! region's gateways, may mix unrelated sensors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::api::overview::{DoubtedRow, LimitRow, Line, PartRow, RoomRow};
use crate::fusion::EstimateView;
use crate::status::rooms::rounded;
use sensorctl_core::alarm::rule::Checked;
use sensorctl_core::fusion::estimate::{Contribution, Estimate, Status};
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::fusion::rejection::Rejection;
use sensorctl_core::id::RegionId;
use sensorctl_core::spelling::written;
use sensorctl_core::time::Wall;

/// Maximum estimates per response.
pub(super) const ROOMS_MAX: usize = 200;
/// Maximum number of sensors listed per estimate.
const SENSORS_MAX: usize = 12;

/// The rooms that fit into a response, by region and group, and the number omitted. Rooms with problems are omitted
/// last.
pub(super) fn fitting(mut rooms: Vec<EstimateView>, alarmed: &BTreeSet<String>) -> (Vec<EstimateView>, u64) {
    let more = rooms.len().saturating_sub(ROOMS_MAX) as u64;
    if more > 0 {
        let is_healthy = |EstimateView { estimate, .. }: &EstimateView| {
            (
                !alarmed.contains(&estimate.subject.group),
                estimate.status != Status::Inconsistent,
                estimate.rejected.is_empty() && estimate.stale == 0,
            )
        };
        rooms.sort_by(|a, b| (is_healthy(a), order(a)).cmp(&(is_healthy(b), order(b))));
        rooms.truncate(ROOMS_MAX);
    }
    rooms.sort_by(|a, b| order(a).cmp(&order(b)));
    (rooms, more)
}

/// Sorts by region, with multi-region groups last, and then by name.
fn order(view: &EstimateView) -> (bool, Option<&RegionId>, &str, &str) {
    let subject = &view.estimate.subject;
    (subject.region.is_none(), subject.region.as_ref(), &subject.group, &subject.quantity)
}

/// The overview row of an estimate.
pub(super) fn row(view: EstimateView, past: Option<Line>, now: Wall) -> RoomRow {
    let EstimateView { estimate, contributions, .. } = view;
    let uncertainty = estimate.sigma;
    let off: BTreeMap<Sensor, Option<f64>> = estimate
        .rejected
        .iter()
        .map(|out| (Sensor { node: out.node.clone(), channel: out.channel.clone() }, out.off))
        .collect();

    // Silent sensors are only counted, and a device received by two gateways is one reading.
    let reporting = contributions
        .into_iter()
        .filter(|part: &Contribution| !matches!(part.rejection(), Some(Rejection::Stale | Rejection::Copy)));
    let (out, mut parts): (Vec<_>, Vec<_>) = reporting.partition(|part| part.reason.is_some());
    parts.sort_by_key(|part| Reverse((part.weight * 1e9) as u64));
    parts.truncate(SENSORS_MAX);
    parts.sort_by(|a, b| a.sensor.cmp(&b.sensor));

    let rejected = out.into_iter().take(SENSORS_MAX).map(|part| DoubtedRow {
        value: part.value.map(|value| rounded(value, uncertainty)),
        off: off.get(&part.sensor).copied().flatten().map(|off| rounded(off, uncertainty)),
        reason: part.reason.unwrap_or_default(),
        node: part.sensor.node.to_string(),
        channel: part.sensor.channel.to_string(),
    });
    let sensors = parts.into_iter().map(|part| PartRow {
        value: part.value.map(|value| rounded(value, uncertainty)),
        weight: (part.weight * 1000.0).round() / 1000.0,
        node: part.sensor.node.to_string(),
        channel: part.sensor.channel.to_string(),
    });

    RoomRow {
        region: estimate.subject.region.map(|region| region.to_string()),
        group: estimate.subject.group,
        label: None,
        quantity: written(&estimate.subject.quantity).into_owned(),
        kind: estimate.kind.as_str().to_owned(),
        unit: estimate.subject.unit,
        value: estimate.value.map(|value| rounded(value, uncertainty)),
        sigma: uncertainty.map(|sigma| rounded(sigma, uncertainty)),
        interval: estimate
            .interval
            .map(|interval| (rounded(interval.lo, uncertainty), rounded(interval.hi, uncertainty))),
        status: estimate.status.as_str().to_owned(),
        n: estimate.n,
        used: estimate.used,
        stale: estimate.stale,
        spare: estimate.tolerates.saturating_sub(estimate.n - estimate.used),
        newest_age_ms: estimate.newest.map(|time| now.millis_after(time).max(0) as u64),
        sensors: sensors.collect(),
        rejected: rejected.collect(),
        past,
        limits: Vec::new(),
    }
}

/// The alarm limits of an estimate. Each region evaluates its own groups, so a multi-region estimate has none.
pub(super) fn limits(alarms: &[Checked], estimate: &Estimate) -> Vec<LimitRow> {
    let of = &estimate.subject;
    let Some(region) = &of.region else { return Vec::new() };
    let watching =
        alarms.iter().filter(|alarm| alarm.watches_group(&of.group, of.group != region.as_str(), &of.quantity));
    let rows = watching.filter_map(|alarm| {
        let [above, below] = alarm.limits_in(of.unit.as_deref(), estimate.is_difference());
        above.or(below).map(|_| LimitRow { name: alarm.rule().name.clone(), above, below })
    });
    rows.collect()
}

/// Whether a room is beyond a limit of an alarm, or has a limit and no value.
pub(super) fn is_outside_limits(room: &RoomRow) -> bool {
    let Some(value) = room.value else { return !room.limits.is_empty() };
    room.limits
        .iter()
        .any(|limit| limit.above.is_some_and(|above| value > above) || limit.below.is_some_and(|below| value < below))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::rooms::{candidates, worthy};
    use sensorctl_core::fusion::estimate::Subject;
    use sensorctl_core::fusion::groups::Groups;
    use sensorctl_core::fusion::params::{FusionParams, GroupRule, Rules};
    use sensorctl_core::id::{Channel, NodeId};
    use sensorctl_core::reading::Reading;

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    /// The rooms for these sensors, `(region, gateway, channel, value)`, with a group of these channels.
    fn room_rows(channels: &[&str], sensors: &[(&str, &str, &str, f64)]) -> Vec<RoomRow> {
        let channels: Vec<String> = channels.iter().map(ToString::to_string).collect();
        let rule = GroupRule { name: "hall".into(), channels, ..GroupRule::default() };
        let rules = Some(rule).filter(|rule| !rule.channels.is_empty()).into_iter().collect();
        let mut groups = Groups::new(Rules::new(FusionParams { groups: rules, ..FusionParams::default() }).unwrap());
        for (region, node, channel, value) in sensors {
            let reading = Reading { unit: Some("°C".into()), sigma: Some(0.1), ..Reading::new(*value, NOW) };
            let region = RegionId::new(region).unwrap();
            groups.put(&region, &NodeId::new(node).unwrap(), &Channel::new(channel).unwrap(), &reading);
        }
        let explain = |(key, region): (_, Option<RegionId>)| {
            let (estimate, contributions) = groups.explain(&key, region.as_ref(), NOW);
            EstimateView { estimate, contributions, smoothed: None }
        };
        let all = names_of(worthy(groups.subjects().into_iter().map(explain).collect(), false));
        let worthy = worthy(candidates(&groups).into_iter().map(explain).collect(), false);
        assert_eq!(names_of(worthy.clone()), all, "nothing is left out that is worth a look");
        let (rooms, _) = fitting(worthy, &BTreeSet::new());
        rooms.into_iter().map(|room| row(room, None, NOW)).collect()
    }

    fn names_of(rooms: Vec<EstimateView>) -> Vec<Subject> {
        rooms.into_iter().map(|room| room.estimate.subject).collect()
    }

    fn names(rooms: &[RoomRow]) -> Vec<(&str, &str, u64)> {
        rooms.iter().map(|room| (room.region.as_deref().unwrap_or("all"), &*room.group, room.n)).collect()
    }

    #[test]
    fn sensors_that_a_rule_puts_together_are_shown_with_their_group_alone() {
        let sensors =
            [("eu", "a", "hall/n/temp", 20.0), ("eu", "b", "hall/n/temp", 20.1), ("eu", "b", "hall/s/temp", 20.1)];
        assert_eq!(names(&room_rows(&["hall/**"], &sensors)), [("eu", "hall", 3)]);
        assert_eq!(names(&room_rows(&[], &sensors)), [("eu", "eu", 2), ("eu", "eu", 1)]);
        assert_eq!(names(&room_rows(&["hall/s/*"], &sensors)), [("eu", "eu", 2), ("eu", "hall", 1)]);
    }

    #[test]
    fn a_group_of_several_regions_is_a_room_in_each_that_has_several_sensors() {
        let one_each = [("eu", "a", "hall/temp", 20.0), ("us", "b", "hall/temp", 20.1)];
        assert_eq!(names(&room_rows(&["hall/**"], &one_each)), [("all", "hall", 2)]);
        let more = [one_each[0], one_each[1], ("us", "c", "hall/temp", 20.2)];
        assert_eq!(names(&room_rows(&["hall/**"], &more)), [("eu", "hall", 1), ("us", "hall", 2)]);
    }

    #[test]
    fn a_contradiction_is_shown_however_many_rooms_there_are() {
        let channels: Vec<String> = (0..=ROOMS_MAX).map(|room| format!("hall/{room:03}/temp")).collect();
        let both = |(room, channel): (usize, &'_ String)| {
            let wrong = if room == ROOMS_MAX { 90.0 } else { 20.0 };
            [("eu", "a", channel.clone(), 20.0), ("eu", "b", channel.clone(), wrong)]
        };
        let sensors: Vec<_> = channels.iter().enumerate().flat_map(both).collect();
        let sensors: Vec<_> =
            sensors.iter().map(|(region, node, channel, value)| (*region, *node, &**channel, *value)).collect();
        let rooms = room_rows(&[], &sensors);
        assert_eq!((rooms.len(), &rooms[ROOMS_MAX - 1].quantity), (ROOMS_MAX, &channels[ROOMS_MAX]));
    }

    #[test]
    fn a_room_is_outside_its_limits_beyond_either_or_without_a_value() {
        let mut room = room_rows(&["t"], &[("eu", "a", "t", 20.0)]).remove(0);
        room.limits = vec![LimitRow { name: "mild".into(), above: Some(25.0), below: Some(15.0) }];
        let is_outside = |value| is_outside_limits(&RoomRow { value, ..room.clone() });
        assert_eq!([Some(20.0), Some(26.0), Some(14.0), None].map(is_outside), [false, true, true, true]);
    }

    #[test]
    fn a_rejected_sensor_does_not_count_as_spare() {
        let mut sensors =
            vec![("eu", "a", "t", 20.0), ("eu", "b", "t", 20.1), ("eu", "c", "t", 20.05), ("eu", "d", "t", 20.0)];
        assert_eq!(room_rows(&[], &sensors)[0].spare, 1);
        sensors[3].3 = 27.123_456;
        let room = &room_rows(&[], &sensors)[0];
        assert_eq!((room.spare, room.used, room.sensors.len()), (0, 3, 3));
        assert_eq!((room.rejected[0].value, &*room.rejected[0].reason), (Some(27.1235), "outlier"));
        assert!(room.rejected[0].off.is_some_and(|off| off > 7.0));
    }

    #[test]
    fn numbers_keep_their_significant_digits() {
        assert_eq!(rounded(20.123_456_789, Some(0.07)), 20.1235);
        assert_eq!(rounded(-0.000_123_456_789, Some(0.000_01)), -0.000_123_5);
        assert_eq!(rounded(1013.25, None), 1013.25);
        assert_eq!(rounded(123_456_789.4, Some(1e6)), 123_456_789.4);
        assert_eq!((rounded(0.0, None), rounded(3.0, Some(0.0))), (0.0, 3.0));
    }
}
