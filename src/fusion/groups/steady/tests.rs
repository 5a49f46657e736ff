use super::*;
use crate::estimate::Contribution;
use crate::params::{FusionParams, GroupRule, Rules, SensorRule};
use crate::partial::Sensor;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::rng::Rng;

const START: Wall = Wall::from_millis(1_700_000_000_000);

/// An estimate, and the reason for which each of its sensors is left out.
#[derive(Clone, Debug)]
struct CheckedEstimate {
    estimate: Estimate,
    reasons: Vec<(Sensor, Option<String>)>,
    steady: Option<Steady>,
}

fn see(groups: &Groups, key: &GroupKey, region: Option<&RegionId>, at: Wall) -> CheckedEstimate {
    let (estimate, parts) = groups.explain(key, region, at);
    let reasons = parts.into_iter().map(|Contribution { sensor, reason, .. }| (sensor, reason)).collect();
    CheckedEstimate { steady: groups.steady(key, region, &estimate, at), estimate, reasons }
}

/// Brings a cache up to date, and returns how many estimates that took.
fn update(cache: &mut SteadyCache<CheckedEstimate>, groups: &Groups, at: Wall) -> usize {
    let mut computed = 0;
    cache.update(groups, groups.subjects(), at, |key, region| {
        computed += 1;
        let seen = see(groups, key, region, at);
        let steady = seen.steady.clone();
        (seen, steady)
    });
    computed
}

fn rooms(params: FusionParams) -> Groups {
    let room = GroupRule { name: "{room}".into(), channels: vec!["{room}/*/temp".into()], ..GroupRule::default() };
    Groups::new(Rules::new(FusionParams { groups: vec![room], ..params }).unwrap())
}

fn sensor(room: usize, probe: usize) -> Sensor {
    let channel = Channel::new(&format!("room-{room}/{probe}/temp")).unwrap();
    Sensor { node: NodeId::new(&format!("gw-{probe}")).unwrap(), channel }
}

fn celsius(value: f64, time: Wall) -> Reading {
    Reading { unit: Some("°C".into()), ..Reading::new(value, time) }
}

fn random_params(rng: &mut Rng) -> FusionParams {
    let default = FusionParams::default();
    let first = SensorRule { sensors: "gw-0:*".into(), spread: Some(0.2), ..SensorRule::default() };
    FusionParams {
        walk: *rng.pick(&[default.walk, 0.03, 1.0]).unwrap(),
        coverage: *rng.pick(&[default.coverage, 1.0]).unwrap(),
        sensors: Vec::from_iter(rng.chance(0.3).then_some(first)),
        ..default
    }
}

/// A reading of a room whose sensors lie up to `width` apart, and state a sigma with this chance.
fn random_reading(rng: &mut Rng, width: f64, sigma_chance: f64, now: Wall) -> Reading {
    let time = now - Duration::from_secs(rng.below(120) as u64);
    let good = Reading {
        sigma: rng.chance(sigma_chance).then(|| *rng.pick(&[0.05, 0.1, 0.5]).unwrap()),
        device: rng.chance(0.05).then(|| "shared".into()),
        ..celsius(20.0 + width * rng.unit(), time)
    };
    match rng.below(30) {
        0 => Reading { value: None, unit: None, quality: Quality::Bad, ..good },
        1 => Reading { quality: Quality::Uncertain, note: Some("drift".into()), ..good },
        2 => Reading { value: good.value.map(|value| value * 1.8 + 32.0), unit: Some("°F".into()), ..good },
        _ => good,
    }
}

#[test]
#[ignore = "long"]
fn a_kept_estimate_has_the_verdict_of_a_new_one_after_any_readings_and_time() {
    let regions = ["eu", "us"].map(|name| RegionId::new(name).unwrap());
    let (mut kept_rooms, mut all_rooms) = (0, 0);

    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut groups = rooms(random_params(&mut rng));
        let probes = 2 + rng.below(8);
        let width = *rng.pick(&[0.1, 0.3, 1.0, 2.9, 5.0]).unwrap();
        let sigma_chance = *rng.pick(&[0.0, 0.5, 1.0]).unwrap();
        let mut cache = SteadyCache::default();
        let mut now = START;

        for _ in 0..40 {
            for _ in 0..*rng.pick(&[0, 0, 1, probes]).unwrap() {
                let Sensor { node, channel } = sensor(0, rng.below(probes));
                let region = &regions[usize::from(rng.chance(0.1))];
                groups.put(region, &node, &channel, &random_reading(&mut rng, width, sigma_chance, now));
            }
            if rng.chance(0.05) {
                groups.remove(&sensor(0, rng.below(probes)));
            }
            let step = Duration::from_secs(*rng.pick(&[1, 1, 10, 30, 100]).unwrap());
            now = if rng.chance(0.05) { now - step } else { now + step };

            update(&mut cache, &groups, now);

            assert_eq!(cache.results().count(), groups.subjects().len());
            for ((key, region), kept) in groups.subjects().iter().zip(cache.results()) {
                let new = see(&groups, key, region.as_ref(), now);
                let verdict = |seen: &CheckedEstimate| (seen.estimate.status, seen.estimate.used, seen.reasons.clone());
                assert_eq!(verdict(kept), verdict(&new), "seed {seed}");
                if let (Some(steady), Some(value)) = (&kept.steady, new.estimate.value) {
                    assert!(
                        steady.values.is_some_and(|values| (values.lo..=values.hi).contains(&value)),
                        "seed {seed}"
                    );
                }

                all_rooms += usize::from(new.estimate.used > 1);
                kept_rooms += usize::from(new.estimate.used > 1 && kept.estimate != new.estimate);
            }
        }
    }
    assert!(kept_rooms * 20 > all_rooms, "only {kept_rooms} of {all_rooms} estimates were kept");
}

#[test]
fn a_room_is_estimated_again_at_its_next_reading_and_when_a_reading_expires() {
    let mut groups = rooms(FusionParams::default());
    let region = RegionId::new("main").unwrap();
    for (room, probe) in (0..100).flat_map(|room| (0..3).map(move |probe| (room, probe))) {
        let Sensor { node, channel } = sensor(room, probe);
        groups.put(&region, &node, &channel, &celsius(20.0 + 0.3 * probe as f64, START));
    }
    let after = |seconds: u64| START + Duration::from_secs(seconds);
    let mut cache = SteadyCache::default();

    // Each sensor is also a group of its own.
    assert_eq!(update(&mut cache, &groups, after(0)), 400);
    assert_eq!(update(&mut cache, &groups, after(100)), 0);

    let Sensor { node, channel } = sensor(7, 0);
    groups.put(&region, &node, &channel, &celsius(20.1, after(100)));
    assert_eq!(update(&mut cache, &groups, after(101)), 2);
    assert_eq!(update(&mut cache, &groups, after(300)), 0);
    assert_eq!(update(&mut cache, &groups, after(301)), 399);
    assert_eq!(update(&mut cache, &groups, after(302)), 0);
}
