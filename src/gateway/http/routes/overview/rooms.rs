//! Selects the estimates for the overview, and builds their rows.
//!
//! Sensors grouped by a rule are shown only in that group. Automatic groups, which combine the same channel across a
//! region's gateways, may mix unrelated sensors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::fusion::EstimateView;
use crate::http::ringing_groups::RingingGroups;
use crate::status::rooms::rounded;
use sensorctl_api::kinds::EstimateStatus;
use sensorctl_api::overview::{DoubtedRow, LimitRow, Line, PartRow, RoomRow};
use sensorctl_core::data::alarm::rule::CheckedRule;
use sensorctl_core::node::Node;
use sensorctl_fusion::estimate::{Contribution, Estimate, Status, Subject};
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::id::RegionId;
use sensorctl_values::spelling::written;
use sensorctl_values::time::Wall;

/// Maximum estimates per response.
const ROOMS_MAX: usize = 200;
/// Maximum number of sensors listed per estimate.
pub(super) const SENSORS_MAX: usize = 12;

/// Why a room is kept when there are too many. The order is that of the fields.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Urgency {
    rings: bool,
    is_outside_limits: bool,
    is_inconsistent: bool,
    lacks_sensors: bool,
}

/// The rooms that fit into a response, by region and group, and the number omitted. Rooms with problems are omitted
/// last.
pub(super) fn fitting(
    mut rooms: Vec<EstimateView>,
    ringing: &RingingGroups,
    rules: &RulesByRegion,
) -> (Vec<EstimateView>, u64) {
    rooms.sort_by(|a, b| order(a).cmp(&order(b)));
    let more = keep_most_urgent(&mut rooms, |EstimateView { estimate, .. }| {
        let subject = &estimate.subject;
        Urgency {
            rings: subject.region.as_ref().is_some_and(|region| ringing.contains(region.as_str(), &subject.group)),
            is_outside_limits: is_outside_limits(estimate.value, &rules.limits(estimate)),
            is_inconsistent: estimate.status == Status::Inconsistent,
            lacks_sensors: !estimate.rejected.is_empty() || estimate.stale > 0,
        }
    });

    rooms.sort_by(|a, b| order(a).cmp(&order(b)));
    (rooms, more)
}

/// Like [`fitting`], for the rows of several gateways' answers. Returns the number omitted.
pub(super) fn trim_rows(rooms: &mut Vec<RoomRow>, ringing: &RingingGroups) -> u64 {
    keep_most_urgent(rooms, |room| Urgency {
        rings: room.region.as_ref().is_some_and(|region| ringing.contains(region, &room.group)),
        is_outside_limits: is_outside_limits(room.value, &room.limits),
        is_inconsistent: room.status == EstimateStatus::Inconsistent,
        lacks_sensors: !room.rejected.is_empty() || room.stale > 0,
    })
}

/// Drops the rooms beyond [`ROOMS_MAX`], and returns their number. Of equally urgent ones, the first stay.
fn keep_most_urgent<T>(rooms: &mut Vec<T>, urgency: impl Fn(&T) -> Urgency) -> u64 {
    if rooms.len() <= ROOMS_MAX {
        return 0;
    }

    rooms.sort_by_cached_key(|room| Reverse(urgency(room)));
    rooms.split_off(ROOMS_MAX).len() as u64
}

fn order(view: &EstimateView) -> (Option<&RegionId>, &str, &str) {
    let subject = &view.estimate.subject;
    (subject.region.as_ref(), &subject.group, &subject.quantity)
}

/// The overview row of an estimate, as if all its fresh readings were current.
pub(super) fn row(view: EstimateView, past: Option<Line>, now: Wall) -> RoomRow {
    let EstimateView { estimate, contributions, .. } = view;
    let uncertainty = estimate.sigma;
    let off: BTreeMap<Sensor, Option<f64>> = estimate
        .rejected
        .iter()
        .map(|out| (Sensor { node: out.node.clone(), channel: out.channel.clone() }, out.off))
        .collect();

    // Stale sensors are listed as offline, and a device received by two gateways is one reading.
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
        kind: estimate.kind.into(),
        unit: estimate.subject.unit,
        value: estimate.value.map(|value| rounded(value, uncertainty)),
        sigma: uncertainty.map(|sigma| rounded(sigma, uncertainty)),
        interval: estimate
            .interval
            .map(|interval| (rounded(interval.lo, uncertainty), rounded(interval.hi, uncertainty))),
        status: estimate.status.into(),
        n: estimate.n,
        used: estimate.used,
        stale: estimate.stale,
        lost: 0,
        spare: estimate.tolerates.saturating_sub(estimate.n - estimate.used),
        newest_age_ms: estimate.newest.map(|time| now.millis_after(time).max(0) as u64),
        sensors: sensors.collect(),
        rejected: rejected.collect(),
        offline: Vec::new(),
        unreachable: None,
        old: None,
        past,
        limits: Vec::new(),
        watched_by: Vec::new(),
    }
}

/// The alarm rules that count in each region.
#[derive(Default)]
pub(super) struct RulesByRegion {
    /// Those of this gateway's region, and of all that `differing` lacks.
    own: Vec<CheckedRule>,
    differing: BTreeMap<RegionId, Vec<CheckedRule>>,
}

impl RulesByRegion {
    pub(super) fn of(node: &Node, regions: BTreeSet<RegionId>) -> Self {
        let differing = regions.into_iter().filter_map(|id| node.differing_alarm_rules(&id).map(|rules| (id, rules)));
        Self { own: node.alarm_rules(), differing: differing.collect() }
    }

    /// The alarms that watch a room in its region.
    pub(super) fn watching(&self, of: &Subject) -> Vec<&CheckedRule> {
        let Some(region) = &of.region else { return Vec::new() };
        let alarms = self.differing.get(region).unwrap_or(&self.own);
        alarms
            .iter()
            .filter(|alarm| alarm.watches_group(&of.group, of.group != region.as_str(), &of.quantity))
            .collect()
    }

    /// The limits of those alarms.
    pub(super) fn limits(&self, estimate: &Estimate) -> Vec<LimitRow> {
        let of = &estimate.subject;
        let rows = self.watching(of).into_iter().filter_map(|alarm| {
            let [above, below] = alarm.limits_in(of.unit.as_deref(), estimate.is_difference());
            above.or(below).map(|_| LimitRow { name: alarm.rule().name.clone(), above, below })
        });
        rows.collect()
    }
}

/// Whether a room is beyond a limit of an alarm, or has a limit and no value.
fn is_outside_limits(value: Option<f64>, limits: &[LimitRow]) -> bool {
    let Some(value) = value else { return !limits.is_empty() };
    limits
        .iter()
        .any(|limit| limit.above.is_some_and(|above| value > above) || limit.below.is_some_and(|below| value < below))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::rooms::{by_region, candidates};
    use sensorctl_core::data::alarm::rule::Rule;
    use sensorctl_fusion::groups::Groups;
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::reading::Reading;

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    /// The rooms for these sensors, `(region, gateway, channel, value)`, with a group of these channels.
    fn room_rows(channels: &[&str], sensors: &[(&str, &str, &str, f64)]) -> Vec<RoomRow> {
        let (rooms, _) = fitting(estimates(channels, sensors), &RingingGroups::default(), &RulesByRegion::default());
        rooms.into_iter().map(|room| row(room, None, NOW)).collect()
    }

    fn estimates(channels: &[&str], sensors: &[(&str, &str, &str, f64)]) -> Vec<EstimateView> {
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
        let all = names_of(by_region(groups.subjects().into_iter().map(explain).collect()));
        let rooms = by_region(candidates(&groups).into_iter().map(explain).collect());
        assert_eq!(names_of(rooms.clone()), all, "nothing is left out that is worth a look");
        rooms
    }

    /// One room more than fit, each in a shop of its own. The last shop, `shop-200`, has this temperature.
    fn halls_of_shops(last: f64) -> Vec<EstimateView> {
        let shops: Vec<String> = (0..=ROOMS_MAX).map(|shop| format!("shop-{shop:03}")).collect();
        let mut sensors: Vec<_> = shops.iter().map(|shop| (&**shop, &**shop, "hall/temp", 4.0)).collect();
        sensors[ROOMS_MAX].3 = last;
        estimates(&["hall/**"], &sensors)
    }

    fn above(limit: f64) -> Vec<CheckedRule> {
        let group = Some("hall".into());
        let rule = Rule { name: "warm".into(), group, quantity: Some("temp".into()), ..Rule::default() };
        vec![Rule { above: Some(limit), ..rule }.check().unwrap()]
    }

    /// Whether the room of the last shop is shown. Estimates and the rows of other gateways must be cut alike.
    fn shows_last_shop(rooms: Vec<EstimateView>, ringing: &[(&str, &str)], rules: &RulesByRegion) -> bool {
        let ringing: RingingGroups = ringing.iter().copied().collect();
        let with_limits =
            |room: &EstimateView| RoomRow { limits: rules.limits(&room.estimate), ..row(room.clone(), None, NOW) };
        let mut rows: Vec<RoomRow> = rooms.iter().map(with_limits).collect();

        let (kept, more) = fitting(rooms, &ringing, rules);
        assert_eq!((more, trim_rows(&mut rows, &ringing)), (1, 1));
        rows.sort_by(|a, b| a.region.cmp(&b.region));
        assert_eq!(rows, kept.iter().map(with_limits).collect::<Vec<_>>());
        rows[ROOMS_MAX - 1].region.as_deref() == Some("shop-200")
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
    fn a_ringing_room_is_shown_among_many_and_its_namesakes_in_other_regions_gain_nothing() {
        let shows = |ringing| shows_last_shop(halls_of_shops(4.0), &[ringing], &RulesByRegion::default());
        assert!(shows(("shop-200", "hall")));
        assert!(!shows(("shop-007", "hall")) && !shows(("shop-200", "attic")));
    }

    #[test]
    fn a_room_beyond_a_limit_of_its_own_region_is_shown_among_many() {
        let last = RegionId::new("shop-200").unwrap();
        let shows = |own, of_last: Option<f64>| {
            let differing = of_last.map(|limit| (last.clone(), above(limit))).into_iter().collect();
            shows_last_shop(halls_of_shops(15.0), &[], &RulesByRegion { own: above(own), differing })
        };
        assert!(shows(8.0, None) && shows(20.0, Some(8.0)));
        assert!(!shows(20.0, None) && !shows(8.0, Some(20.0)));
    }

    #[test]
    fn a_ringing_room_comes_before_those_that_are_only_beyond_a_limit() {
        let rules = RulesByRegion { own: above(3.0), ..RulesByRegion::default() };
        assert!(shows_last_shop(halls_of_shops(2.0), &[("shop-200", "hall")], &rules));
    }

    #[test]
    fn a_sensor_is_judged_by_those_of_its_own_region_alone() {
        let rejected = |regions: [&str; 4]| {
            let sensors = [("a", -18.2), ("b", -18.3), ("c", -18.25), ("d", -2.0)];
            let sensors = regions.into_iter().zip(sensors).map(|(home, (node, value))| (home, node, "hall/t", value));
            let rooms = room_rows(&["hall/**"], &sensors.collect::<Vec<_>>());
            rooms.iter().map(|room| room.rejected.len()).collect::<Vec<_>>()
        };
        assert_eq!(rejected(["ap", "eu", "sa", "us"]), [0; 4]);
        assert_eq!(rejected(["eu"; 4]), [1]);
    }

    #[test]
    fn a_group_of_several_regions_is_a_room_in_each() {
        let one_each = [("eu", "a", "hall/temp", 20.0), ("us", "b", "hall/temp", 20.1)];
        assert_eq!(names(&room_rows(&["hall/**"], &one_each)), [("eu", "hall", 1), ("us", "hall", 1)]);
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
        let limits = [LimitRow { name: "mild".into(), above: Some(25.0), below: Some(15.0) }];
        let is_outside = |value| is_outside_limits(value, &limits);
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
