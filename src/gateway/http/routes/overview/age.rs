//! Which sensors of a room are offline, and whether its value is old.

use std::collections::BTreeMap;
use std::time::Duration;

use super::rooms::SENSORS_MAX;
use crate::fusion::EstimateView;
use crate::status::freshness::Freshness;
use crate::status::rooms::{by_region, rounded};
use sensorctl_api::model::Stopped;
use sensorctl_api::overview::{OfflineRow, OldValue, RoomRow};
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
        views.push(EstimateView { estimate, contributions, smoothed: None });
    }
    (by_region(views), ages)
}

impl Age {
    fn of_sensors(parts: &[Contribution], freshness: &Freshness) -> Self {
        let mut age = Self::default();
        for part in parts.iter().filter(|part| part.rejection() != Some(Rejection::Copy)) {
            match freshness.of_part(part) {
                Some(Stopped::Offline) => age.offline.push(part.clone()),
                Some(Stopped::Replaced) => age.replaced += 1,
                None => {}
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
        let shown = self.offline.iter().enumerate().filter(|(index, Contribution { sensor, .. })| {
            *index < SENSORS_MAX || listed.contains(&(sensor.node.as_str(), sensor.channel.as_str()))
        });
        let offline = shown.map(|(_, part)| OfflineRow {
            node: part.sensor.node.to_string(),
            channel: part.sensor.channel.to_string(),
            value: part.value.map(|value| rounded(value, sigma)),
            time: rfc3339(part.time),
        });
        let offline = offline.collect();

        RoomRow { stale: row.stale.saturating_sub(self.replaced), offline, old, ..row }
    }
}

/// Marks a room as old if its whole region is lost. Its row may be from a cache, or of so many sensors that it has no
/// contributions.
pub(super) fn mark_if_region_is_lost(row: &mut RoomRow, freshness: &Freshness, at: Wall) {
    let is_lost = row.region.as_deref().is_some_and(|region| freshness.is_region_lost(region));
    let Some(age_ms) = row.newest_age_ms.filter(|_| is_lost && row.old.is_none()) else { return };

    let time = rfc3339(at - Duration::from_millis(age_ms));
    let RoomRow { value, sigma, interval, used, .. } = *row;
    row.old = Some(OldValue { time, value, sigma, interval, status: row.status.clone(), used });
    row.lost = row.n;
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
            mark_if_region_is_lost(&mut row, &Freshness::with_lost(&view, losses(lost), rules, NOW), NOW);
            row.old.map(|old| old.time)
        };

        assert_eq!([old_since(&[]), old_since(&["a"]), old_since(&["b"])], [None, None, None]);
        assert_eq!(old_since(&["a", "b"]), Some(rfc3339(ago(10))));
    }

    #[test]
    fn a_current_room_has_no_fields_about_its_age() {
        let row = serde_json::to_value(room(&[("a", -20.0, TTL_S - 1)], &plain())).unwrap();

        assert_eq!(["old", "offline", "lost"].map(|field| row.get(field)), [None; 3]);
    }
}
