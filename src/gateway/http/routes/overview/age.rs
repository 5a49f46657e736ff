//! Which sensors of a room are offline or unreachable, and whether its value is old.

use std::collections::BTreeMap;
use std::time::Duration;

use super::rooms::SENSORS_MAX;
use crate::fusion::EstimateView;
use crate::status::freshness::Freshness;
use crate::status::rooms::{by_region, is_automatic, rounded, size};
use sensorctl_api::model::Stopped;
use sensorctl_api::overview::{OfflineRow, OldValue, RoomRow, UnreachableSensors};
use sensorctl_api::rfc3339;
use sensorctl_fusion::estimate::{Contribution, Estimate, Subject};
use sensorctl_fusion::groups::{GroupKey, Groups};
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// What is not current in a room.
#[derive(Default)]
pub(super) struct Age {
    offline: Vec<Contribution>,
    unreachable: Vec<Contribution>,
    /// True if a sensor's gateway is unreachable, also if another one reads that sensor.
    has_unreachable_gateway: bool,
    /// The number of stale channels whose sensors another gateway reads.
    replaced: u64,
    /// The room's last estimate and its time, if it has no current one.
    last: Option<(Estimate, Wall)>,
}

/// The rooms among these subjects as of `at`, and their ages.
pub(super) fn estimates(
    groups: &Groups,
    subjects: Vec<(GroupKey, Option<RegionId>)>,
    freshness: &Freshness,
    at: Wall,
) -> (Vec<EstimateView>, BTreeMap<Subject, Age>) {
    let mut views = Vec::new();
    // A rule's room may have the name of its region. With one sensor, it would be taken for a plain reading.
    let mut like_readings = Vec::new();
    let mut ages = BTreeMap::new();
    for (key, region) in subjects {
        let Some(region) = region else { continue };
        let explain = |at| groups.explain(&key, Some(&region), at);

        let (mut estimate, mut contributions) = explain(at);
        if let Some(until) = freshness.received_until(&region).filter(|_| estimate.stale > 0) {
            (estimate, contributions) = explain(until);
        }

        let mut age = Age::of_sensors(&contributions, freshness);
        if estimate.n == 0 {
            age.last = groups.newest_of(&key, &region).map(|time| (explain(time).0, time));
        }

        ages.insert(estimate.subject.clone(), age);
        let view = EstimateView { estimate, contributions, smoothed: None };
        if key.rule.is_some() && view.estimate.derived.is_none() && is_automatic(&view) && size(&view) == 1 {
            like_readings.push(view);
        } else {
            views.push(view);
        }
    }

    let mut rooms = by_region(views);
    rooms.extend(like_readings);
    (rooms, ages)
}

impl Age {
    fn of_sensors(parts: &[Contribution], freshness: &Freshness) -> Self {
        let mut age = Self::default();
        for part in parts.iter().filter(|part| part.rejection() != Some(Rejection::Copy)) {
            match freshness.of_part(part) {
                Some(Stopped::Offline) => age.offline.push(part.clone()),
                Some(Stopped::Replaced) => age.replaced += 1,
                None if freshness.is_unreachable(&part.sensor.node, &part.sensor.channel) => {
                    age.unreachable.push(part.clone());
                }
                None => age.has_unreachable_gateway |= freshness.unreachable_since(part.sensor.node.as_str()).is_some(),
            }
        }
        age
    }

    pub(super) fn add_to(self, row: RoomRow) -> RoomRow {
        let old = self.last.map(|(last, time)| {
            let round = |value| rounded(value, last.sigma);
            OldValue {
                time: rfc3339(time),
                value: last.value.map(round),
                sigma: last.sigma.map(round),
                interval: last.interval.map(|interval| (round(interval.lo), round(interval.hi))),
                status: last.status.into(),
                used: last.used,
            }
        });

        let sigma = old.as_ref().map_or(row.sigma, |old| old.sigma);
        // A sensor that the row lists as used or rejected must also be listed as offline.
        let listed = row.sensors.iter().map(|it| (&*it.node, &*it.channel));
        let listed: Vec<(&str, &str)> = listed.chain(row.rejected.iter().map(|it| (&*it.node, &*it.channel))).collect();
        let is_listed =
            |part: &Contribution| listed.contains(&(part.sensor.node.as_str(), &*part.sensor.channel.written()));
        let to_row = |part: &Contribution| OfflineRow {
            node: part.sensor.node.to_string(),
            channel: part.sensor.channel.to_string(),
            value: part.value.map(|value| rounded(value, sigma)),
            time: rfc3339(part.time),
        };

        let shown = self.offline.iter().enumerate().filter(|(index, part)| *index < SENSORS_MAX || is_listed(part));
        let offline = shown.map(|(_, part)| to_row(part)).collect();
        let unreachable = (self.has_unreachable_gateway || !self.unreachable.is_empty()).then(|| UnreachableSensors {
            n: self.unreachable.len() as u64,
            sensors: self.unreachable.iter().filter(|part| is_listed(part)).map(to_row).collect(),
        });

        RoomRow { stale: row.stale.saturating_sub(self.replaced), offline, unreachable, old, ..row }
    }
}

/// Marks a room as old if its whole region is lost, and before that its sensors as unreachable. Its row may be from a
/// cache, or of so many sensors that it has no contributions.
pub(super) fn mark_by_region(row: &mut RoomRow, freshness: &Freshness, at: Wall) {
    let (Some(region), Some(age_ms), None) = (&row.region, row.newest_age_ms, &row.old) else { return };
    let newest = at - Duration::from_millis(age_ms);

    if freshness.is_region_lost(region) {
        let RoomRow { value, sigma, interval, used, .. } = *row;
        row.old = Some(OldValue { time: rfc3339(newest), value, sigma, interval, status: row.status.clone(), used });
        row.lost = row.n;
        row.unreachable = None;
        return;
    }

    let used = row.sensors.iter().map(|it| (&it.node, &it.channel, it.value));
    let listed = used.chain(row.rejected.iter().map(|it| (&it.node, &it.channel, it.value)));
    let to_row = |(node, channel, value): (&String, &String, _)| OfflineRow {
        node: node.clone(),
        channel: channel.clone(),
        value,
        time: rfc3339(freshness.unreachable_since(node).map_or(newest, |since| since.min(newest))),
    };

    if freshness.is_region_unreachable(region) && row.unreachable.as_ref().is_none_or(|it| it.n < row.n) {
        row.unreachable = Some(UnreachableSensors { n: row.n, sensors: listed.map(to_row).collect() });
    } else if row.unreachable.is_none() {
        let sensors =
            Vec::from_iter(listed.filter(|(node, ..)| freshness.unreachable_since(node).is_some()).map(to_row));
        row.unreachable = (!sensors.is_empty()).then_some(UnreachableSensors { n: sensors.len() as u64, sensors });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::routes::overview::rooms;
    use sensorctl_core::data::alarm::losses::{Loss, Losses, STOP_AFTER_LOSS};
    use sensorctl_core::data::state::entry::Key;
    use sensorctl_core::interface::view::{Liveness, MemberView};
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::reading::Reading;

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);
    const TTL_S: u64 = 30;

    fn ago(seconds: u64) -> Wall {
        NOW - Duration::from_secs(seconds)
    }

    fn site() -> RegionId {
        RegionId::new("site").unwrap()
    }

    fn probe_of(node: &str) -> Key {
        Key::new(NodeId::new(node).unwrap(), Channel::new("kühlraum/temp").unwrap())
    }

    /// The row of a room with these probes: `(gateway, value, age in seconds)`.
    fn room(probes: &[(&str, f64, u64)], freshness: &Freshness) -> RoomRow {
        room_with_lost(probes, &[], freshness)
    }

    fn losses(lost: &[&str]) -> Losses {
        lost.iter().map(|node| (node.parse().unwrap(), Loss::lost(NOW - STOP_AFTER_LOSS))).collect()
    }

    fn room_with_lost(probes: &[(&str, f64, u64)], lost: &[&str], freshness: &Freshness) -> RoomRow {
        let rule = GroupRule { name: "kühlraum".into(), channels: vec!["kühlraum/*".into()], ..GroupRule::default() };
        let params = FusionParams { groups: vec![rule], ttl_ms: TTL_S * 1000, ..FusionParams::default() };
        let mut groups = Groups::new(Rules::new(params).unwrap());
        groups.set_stops(losses(lost).stops());
        for (node, value, age) in probes {
            let reading = Reading { unit: Some("°C".into()), sigma: Some(0.1), ..Reading::new(*value, ago(*age)) };
            let key = probe_of(node);
            groups.put(&site(), &key.origin, &key.channel, &reading);
        }

        let (mut views, mut ages) = estimates(&groups, groups.subjects(), freshness, NOW);
        let view = views.remove(0);
        ages.remove(&view.estimate.subject).unwrap().add_to(rooms::row(view, None, NOW))
    }

    fn plain() -> Freshness {
        Freshness::assuming(NOW, &[], &[])
    }

    fn offline(row: &RoomRow) -> Vec<&str> {
        row.offline.iter().map(|sensor| sensor.node.as_str()).collect()
    }

    #[test]
    fn a_silent_room_has_its_last_value_and_the_time_of_that() {
        let row = room(&[("a", -5.0, 7200), ("b", -5.0, 7205), ("c", -20.0, 9000)], &plain());

        let old = row.old.as_ref().unwrap();
        assert_eq!((row.value, old.value, &old.time), (None, Some(-5.0), &rfc3339(ago(7200))));
        assert_eq!((offline(&row), row.stale, row.lost), (vec!["a", "b", "c"], 3, 0));
    }

    #[test]
    fn a_room_is_old_only_if_all_sensors_of_its_value_are_offline() {
        let probes = [("a", -20.0, 10), ("b", -20.0, 12)];

        for lost in ["a", "b"] {
            let row = room_with_lost(&probes, &[lost], &plain());
            assert_eq!((offline(&row), row.stale, &row.old), (vec![lost], 1, &None));
        }
        let old = room_with_lost(&probes, &["a", "b"], &plain()).old.unwrap();
        assert_eq!((old.value, old.time), (Some(-20.0), rfc3339(ago(10))));
        assert_eq!(room_with_lost(&probes, &["other"], &plain()).offline, []);
    }

    #[test]
    fn lost_gateways_do_not_outvote_the_live_sensor() {
        let probes = [("a", -20.0, 10), ("b", -20.0, 10), ("c", -20.0, 10), ("d", -5.0, 1)];

        assert_eq!(room_with_lost(&probes, &["a", "b", "c"], &plain()).value, Some(-5.0));
        assert_eq!(room_with_lost(&probes, &["d"], &plain()).value, Some(-20.0));
    }

    #[test]
    fn a_sensor_that_another_gateway_reads_is_not_offline() {
        let freshness = Freshness::assuming(NOW, &[probe_of("a")], &[]);

        for age in [10, 7200] {
            let row = room_with_lost(&[("a", -20.0, age), ("b", -20.0, 1)], &["a"], &freshness);
            assert_eq!((row.offline.len(), row.stale, row.lost, row.old), (0, 0, 0, None));
        }
    }

    #[test]
    fn the_readings_of_a_metered_site_age_only_up_to_its_last_batch() {
        let freshness = Freshness::assuming(NOW, &[], &[(site(), ago(45))]);

        let row = room(&[("a", -20.0, 46), ("b", -20.0, 46 + TTL_S)], &freshness);
        assert_eq!((row.value, offline(&row), &row.old), (Some(-20.0), vec!["b"], &None));
        assert!(room(&[("a", -20.0, 46)], &plain()).old.is_some());
    }

    #[tokio::test]
    async fn a_row_without_fields_about_its_age_is_old_only_if_its_whole_region_is_lost() {
        let mut view = crate::testing::closed("").await.view_as_member().await;
        let member = |node: &str| MemberView { node: node.parse().unwrap(), region: site(), ..view.members[0].clone() };
        view.members = vec![member("a"), member("b")];

        let released = serde_json::to_string(&room(&[("a", -20.0, 10)], &plain())).unwrap();
        let old_since = |lost: &[&str]| {
            let rules = Rules::new(FusionParams::default()).unwrap().into();
            let mut view = view.clone();
            for member in view.members.iter_mut().filter(|member| lost.contains(&member.node.as_str())) {
                (member.liveness, member.since) = (Liveness::Dead, NOW - STOP_AFTER_LOSS);
            }
            let mut row: RoomRow = serde_json::from_str(&released).unwrap();
            mark_by_region(&mut row, &Freshness::with_lost(&view, losses(lost), rules, NOW), NOW);
            row.old.map(|old| old.time)
        };

        assert_eq!([old_since(&[]), old_since(&["a"]), old_since(&["b"])], [None, None, None]);
        assert_eq!(old_since(&["a", "b"]), Some(rfc3339(ago(10))));
    }

    /// What is current while the gateways `a` and `b` of the site have been in these states for so many seconds.
    async fn freshness_with(states: [(Liveness, u64); 2]) -> Freshness {
        let mut view = crate::testing::closed("").await.view_as_member().await;
        let members = ["a", "b"].into_iter().zip(states).map(|(node, (liveness, seconds))| MemberView {
            node: node.parse().unwrap(),
            region: site(),
            liveness,
            since: ago(seconds),
            ..view.members[0].clone()
        });
        view.members = members.collect();
        Freshness::with_lost(&view, Losses::default(), Rules::new(FusionParams::default()).unwrap().into(), NOW)
    }

    fn unreachable(row: &RoomRow) -> Vec<(&str, &str)> {
        row.unreachable.iter().flat_map(|all| &all.sensors).map(|it| (it.node.as_str(), &*it.time)).collect()
    }

    #[tokio::test]
    async fn a_sensor_is_unreachable_from_its_gateways_death_until_its_reading_stops() {
        let probes = [("a", -20.0, 10), ("b", -20.0, 1)];
        let with = async |state| freshness_with([(state, 5), (Liveness::Alive, 5)]).await;

        let row = room(&probes, &with(Liveness::Dead).await);
        assert_eq!(unreachable(&row), [("a", &*rfc3339(ago(10)))]);
        assert_eq!((row.n, offline(&row), &row.old), (2, vec![], &None));

        let row = room_with_lost(&probes, &["a"], &with(Liveness::Dead).await);
        assert_eq!((offline(&row), &row.unreachable), (vec!["a"], &None));
        for state in [Liveness::Alive, Liveness::Suspect, Liveness::Left] {
            assert_eq!(room(&probes, &with(state).await).unreachable, None, "{state:?}");
        }
    }

    #[tokio::test]
    async fn a_sensor_is_not_unreachable_while_a_running_gateway_reads_it() {
        let readings = ["a", "b"]
            .map(|node| (probe_of(node), Reading { device: Some("radio".into()), ..Reading::new(4.0, ago(1)) }));

        for (other, expected) in [(Liveness::Alive, 0), (Liveness::Dead, 1)] {
            let mut freshness = freshness_with([(Liveness::Dead, 5), (other, 5)]).await;
            freshness.find_replaced(&site(), &readings);
            let mut row = room(&[("a", 4.0, 1)], &freshness);
            mark_by_region(&mut row, &freshness, NOW);
            assert_eq!(row.unreachable.map(|it| it.n), Some(expected), "{other:?}");
        }
    }

    #[tokio::test]
    async fn a_cached_room_has_the_sensors_of_one_dead_gateway_as_unreachable() {
        for (states, expected) in [
            ([Liveness::Dead, Liveness::Alive], vec!["a"]),
            ([Liveness::Alive, Liveness::Dead], vec!["b"]),
            ([Liveness::Suspect, Liveness::Alive], vec![]),
        ] {
            let mut row = room(&[("a", -20.0, 10), ("b", -20.0, 1)], &plain());
            mark_by_region(&mut row, &freshness_with(states.map(|state| (state, 5))).await, NOW);
            let death = rfc3339(ago(5));
            assert_eq!(unreachable(&row), Vec::from_iter(expected.iter().map(|node| (*node, &*death))));
            assert_eq!(row.unreachable.map(|it| it.n), expected.first().map(|_| 1));
        }
    }

    #[tokio::test]
    async fn a_cached_room_is_unreachable_until_the_last_readings_of_its_region_stop() {
        let marks = async |states| {
            let mut row = room(&[("a", -20.0, 10)], &plain());
            mark_by_region(&mut row, &freshness_with(states).await, NOW);
            (row.unreachable.is_some(), row.old.is_some())
        };

        assert_eq!(marks([(Liveness::Suspect, 5), (Liveness::Dead, 200)]).await, (false, false));
        assert_eq!(marks([(Liveness::Dead, 200), (Liveness::Dead, 89)]).await, (true, false));
        assert_eq!(marks([(Liveness::Dead, 200), (Liveness::Dead, 90)]).await, (false, true));
        assert_eq!(marks([(Liveness::Left, 299), (Liveness::Dead, 200)]).await, (true, false));
        assert_eq!(marks([(Liveness::Left, 300), (Liveness::Dead, 200)]).await, (false, true));
    }

    #[test]
    fn a_room_with_the_name_of_its_region_and_one_sensor_is_shown_and_a_sensor_without_a_room_is_not() {
        let rule = GroupRule { name: "site".into(), channels: vec!["kühlraum/*".into()], ..GroupRule::default() };
        let mut groups =
            Groups::new(Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).unwrap());
        for channel in ["kühlraum/temp", "flur/licht"] {
            groups.put(&site(), &"a".parse().unwrap(), &channel.parse().unwrap(), &Reading::new(4.0, NOW));
        }

        let (rooms, _) = estimates(&groups, crate::status::rooms::candidates(&groups), &plain(), NOW);
        assert_eq!(Vec::from_iter(rooms.iter().map(|room| room.estimate.subject.quantity.as_str())), ["temp"]);
    }

    #[test]
    fn a_current_room_has_no_fields_about_its_age() {
        let row = serde_json::to_value(room(&[("a", -20.0, TTL_S - 1)], &plain())).unwrap();

        assert_eq!(["old", "offline", "lost", "unreachable"].map(|field| row.get(field)), [None; 4]);
    }
}
