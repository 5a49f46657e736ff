//! Finds a `device` that names a whole logger instead of one probe. Its probes count as one sensor, so one hides the others.

use std::collections::BTreeMap;

use crate::data::alarm::about::is_switch_value;
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::readers::are_of_same_sensor;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::{grouping, groups};
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Maximum number of one device's channels that are compared with each other.
const CHANNELS_MAX: usize = 64;

/// For each device among the `readings` of one gateway: two of its channels that count as one sensor, although their
/// current values contradict each other.
pub fn device_conflicts<'a>(
    readings: &'a [(Key, Reading)],
    rules: &[CheckedRule],
    fusion: &Rules,
    region: &RegionId,
    at: Wall,
) -> Vec<(&'a str, [&'a Key; 2])> {
    let scene = Scene::of_readings(at, region, fusion, readings);
    let mut by_device: BTreeMap<&str, Vec<(&Key, &Reading)>> = BTreeMap::new();
    for (key, reading) in readings {
        if let Some(device) = reading.device.as_deref()
            && reading.usable_value().is_some()
            && scene.is_current(key, reading)
        {
            by_device.entry(device).or_default().push((key, reading));
        }
    }

    // One device may measure a temperature and a dew point. That does no harm while no alarm or group has both.
    let indexed = IndexedRules::new(rules.into());
    let count_as_one = |a: (&Key, &Reading), b: (&Key, &Reading)| {
        let [alarms, other_alarms] = [a, b].map(|(key, _)| indexed.of_sensor(region, key));
        let share_alarm = alarms.iter().any(|alarm| other_alarms.contains(alarm));
        are_of_same_sensor(a, b) || share_alarm || share_group(a, b, &scene)
    };

    let mut conflicts = Vec::new();
    for (device, mut channels) in by_device {
        channels.truncate(CHANNELS_MAX);
        let mut pairs =
            channels.iter().enumerate().flat_map(|(at, a)| channels[at + 1..].iter().map(move |b| (*a, *b)));
        if let Some((a, b)) = pairs.find(|(a, b)| contradict(*a, *b, &scene) && count_as_one(*a, *b)) {
            conflicts.push((device, [a.0, b.0]));
        }
    }
    conflicts
}

fn share_group(a: (&Key, &Reading), b: (&Key, &Reading), scene: &Scene<'_>) -> bool {
    let [groups, other_groups] = [a, b].map(|(key, reading)| {
        let all = grouping::groups_of_reading(scene.rules, scene.region, &key.origin, &key.channel, reading);
        all.map(|(group, _)| group.to_key()).collect::<Vec<_>>()
    });
    groups.iter().any(|group| other_groups.contains(group))
}

fn contradict(a: (&Key, &Reading), b: (&Key, &Reading), scene: &Scene<'_>) -> bool {
    let is_switch = |reading: &Reading| reading.unit.is_none() && reading.value.is_some_and(is_switch_value);
    if is_switch(a.1) && is_switch(b.1) {
        return a.1.value != b.1.value;
    }

    let both =
        [a, b].map(|(key, reading)| (Sensor { node: key.origin.clone(), channel: key.channel.clone() }, reading));
    groups::contradict(scene.rules, scene.region, both)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::data::alarm::rule::Rule;
    use sensorctl_fusion::params::{FusionParams, GroupRule};
    use sensorctl_values::id::{Channel, NodeId};

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    #[test]
    fn probes_of_one_device_conflict_if_their_values_contradict_each_other() {
        let dairy = || probe("dairy/temp", 3.0, "°C");
        assert!(is_conflict([dairy(), probe("meat/temp", 9.0, "°C")]));
        assert!(is_conflict([dairy(), probe("meat/temp", 50.0, "°F")]));
        assert!(is_conflict([probe("front/door", 0.0, ""), probe("back/door", 1.0, "")]));

        assert!(!is_conflict([dairy(), probe("meat/temp", 3.4, "°C")]));
        assert!(!is_conflict([dairy(), probe("meat/temp", 37.4, "°F")]));
        assert!(!is_conflict([probe("front/door", 1.0, ""), probe("back/door", 1.0, "")]));
    }

    #[test]
    fn other_quantities_conflict_only_within_one_alarm_or_group() {
        assert!(is_conflict([probe("watched/dairy", 3.0, "°C"), probe("watched/meat", 9.0, "°C")]));
        assert!(is_conflict([probe("grouped/dairy", 3.0, "°C"), probe("grouped/meat", 9.0, "°C")]));

        assert!(!is_conflict([probe("hall/temp", 21.0, "°C"), probe("hall/dew_point", 9.0, "°C")]));
        assert!(!is_conflict([probe("watched/temp", 3.0, "°C"), probe("watched/humidity", 80.0, "%")]));
    }

    #[test]
    fn a_probe_with_a_device_of_its_own_and_a_former_channel_conflict_with_nothing() {
        let (key, meat) = probe("meat/temp", 9.0, "°C");
        let own = Reading { device: Some("logger-7/meat".into()), ..meat.clone() };
        let former = Reading { time: NOW - Duration::from_secs(3600), ..meat };
        for reading in [own, former] {
            assert!(!is_conflict([probe("dairy/temp", 3.0, "°C"), (key.clone(), reading)]));
        }
    }

    fn probe(channel: &str, value: f64, unit: &str) -> (Key, Reading) {
        let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new(channel).unwrap());
        let unit = (!unit.is_empty()).then(|| unit.to_owned());
        (key, Reading { unit, device: Some("logger-7".into()), ..Reading::new(value, NOW) })
    }

    fn is_conflict(readings: [(Key, Reading); 2]) -> bool {
        let rule = Rule { name: "n".into(), sensor: Some("watched/*".into()), above: Some(5.0), ..Rule::default() };
        let channels = vec!["grouped/*".into()];
        let group = GroupRule { name: "g".into(), channels, quantity: Some("temp".into()), ..GroupRule::default() };
        let fusion = Rules::new(FusionParams { groups: vec![group], ..FusionParams::default() }).unwrap();
        let region = RegionId::new("main").unwrap();
        !device_conflicts(&readings, &[rule.check().unwrap()], &fusion, &region, NOW).is_empty()
    }
}
