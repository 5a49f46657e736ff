//! Groups that are kept through any changes equal groups that are built anew, and their index misses nothing.

use proptest::prelude::*;

use super::*;
use crate::derived::{DerivedRule, Operation};
use crate::params::{FusionParams, GroupRule};
use sensorctl_values::reading::Quality;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);
const CHANNELS: [&str; 5] = ["a/temp", "b/temp", "a/t1", "power", "door"];

/// No rules, or rules that select by name and by stated quantity, with a derived value.
fn rules(has_any: bool) -> Rules {
    if !has_any {
        return Rules::new(FusionParams::default()).unwrap();
    }

    let rule = |name: &str, channel: &str| GroupRule {
        name: name.into(),
        channels: vec![channel.into()],
        ..GroupRule::default()
    };
    let groups = vec![rule("room", "{room}/*"), GroupRule { unit: Some("°C".into()), ..rule("all", "*/temp") }];
    let of = vec!["*/temp".into()];
    let derived = vec![DerivedRule { name: "hottest".into(), operation: Operation::Maximum, of, quantity: None }];
    Rules::new(FusionParams { groups, derived, ..FusionParams::default() }).unwrap()
}

fn any_sensor() -> impl Strategy<Value = Sensor> {
    (0..3, prop::sample::select(&CHANNELS[..])).prop_map(|(number, channel)| Sensor {
        node: NodeId::new(&format!("gw-{number}")).unwrap(),
        channel: Channel::new(channel).unwrap(),
    })
}

fn any_reading() -> impl Strategy<Value = (RegionId, Reading)> {
    let region = prop::sample::select(&["eu", "eu", "us"][..]);
    let unit = prop::sample::select(&[Some("°C"), Some("°C"), Some("°F"), Some("W"), None][..]);
    let quantity = prop::option::weighted(0.2, Just("temperature"));
    let value = prop::option::weighted(0.8, 18.0..24.0);
    let sigma = prop::option::weighted(0.2, Just(0.1));
    let flags = (prop::bool::weighted(0.1), prop::bool::weighted(0.1), prop::bool::weighted(0.1));

    (region, unit, quantity, value, sigma, flags).prop_map(|(region, unit, quantity, value, sigma, flags)| {
        let (machine, is_marked, is_stale) = flags;
        let quality = match value {
            None => Quality::Bad,
            Some(_) if is_marked => Quality::Uncertain,
            Some(_) => Quality::Good,
        };
        let time = if is_stale { Wall::from_millis(0) } else { NOW };
        let (unit, quantity) = (unit.map(Into::into), quantity.map(Into::into));
        let reading = Reading { value, unit, quantity, sigma, machine, quality, ..Reading::new(0.0, time) };
        (RegionId::new(region).unwrap(), reading)
    })
}

fn estimates(groups: &Groups, subjects: &[(GroupKey, Option<RegionId>)]) -> Vec<Estimate> {
    subjects.iter().map(|(key, region)| groups.estimate(key, region.as_ref(), NOW)).collect()
}

proptest! {
    /// A step without a reading stands for expiry and for `forget`.
    #[test]
    fn kept_groups_equal_groups_that_are_built_anew(
        has_rules: bool,
        steps in prop::collection::vec((any_sensor(), prop::option::weighted(0.8, any_reading())), 1..40),
    ) {
        let mut kept = Groups::new(rules(has_rules));
        let mut newest = BTreeMap::new();
        for (sensor, step) in steps {
            match &step {
                Some((region, reading)) => kept.put(region, &sensor.node, &sensor.channel, reading),
                None => kept.remove(&sensor),
            }
            newest.insert(sensor, step);
        }

        let mut anew = Groups::new(rules(has_rules));
        for (sensor, step) in &newest {
            if let Some((region, reading)) = step {
                anew.put(region, &sensor.node, &sensor.channel, reading);
            }
        }

        let all = estimates(&anew, &anew.subjects());
        prop_assert_eq!(&estimates(&kept, &kept.subjects()), &all);
        prop_assert!(newest.keys().all(|sensor| kept.of(sensor) == anew.of(sensor)));
        prop_assert_eq!(&kept.notable, &anew.notable);
        prop_assert_eq!(&kept.shared_inputs, &anew.shared_inputs);

        let rejections = |estimates: Vec<Estimate>| Vec::from_iter(estimates.into_iter().flat_map(|it| it.rejected));
        prop_assert_eq!(rejections(estimates(&kept, &kept.subjects_that_may_reject())), rejections(all));

        for sensor in newest.keys() {
            let has_peer = kept.of(sensor).iter().any(|(key, region)| kept.len_of(key, Some(region)) > 1);
            prop_assert_eq!(kept.sensors_sharing_a_group(&sensor.node, 0).contains(sensor), has_peer);
        }
    }
}

#[test]
fn single_sensors_whose_estimates_repeat_their_readings_are_not_visited() {
    let mut groups = Groups::new(rules(false));
    let (region, node) = (RegionId::new("eu").unwrap(), NodeId::new("gw-1").unwrap());
    let plain = Reading { unit: Some("°C".into()), ..Reading::new(20.0, NOW) };
    groups.put(&region, &node, &Channel::new("a/temp").unwrap(), &plain);
    groups.put(&region, &node, &Channel::new("b/temp").unwrap(), &Reading { sigma: Some(0.1), ..plain });

    let quantities = Vec::from_iter(groups.informative_subjects(|_| true).into_iter().map(|(key, _)| key.quantity));
    assert_eq!((quantities, groups.notable.len()), (vec!["b/temp".to_owned()], 1));
    assert!(groups.informative_subjects(|_| false).is_empty() && groups.subjects_that_may_reject().is_empty());
}
