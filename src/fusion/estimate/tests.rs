mod calibrated;
mod gross_errors;
mod majority;

use proptest::prelude::*;

use super::*;
use crate::interval::faults_tolerated;
use crate::kind::Measure;
use crate::params::{FusionParams, Rules};
use crate::partial::{Content, EXACT_MAX, Member, Share};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::rng::Rng;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);

fn terms() -> Terms {
    Rules::default().terms(None).of(Some(Kind::Amount), Some("°C"))
}

fn subject() -> Subject {
    Subject { quantity: "temp".into(), group: "main".into(), region: None, unit: Some("°C".into()) }
}

fn member(i: usize, value: f64) -> Member {
    let sensor = Sensor { node: NodeId::new(&format!("gw-{i:05}")).unwrap(), channel: Channel::new("temp").unwrap() };
    Member::new(sensor, value, Some(0.1), NOW)
}

fn region(i: usize) -> RegionId {
    RegionId::new(&format!("r{i}")).unwrap()
}

fn of(members: Vec<Member>) -> Partial {
    Partial::of(region(0), Share::new(members, EXACT_MAX, &terms(), NOW))
}

fn fuse(values: &[f64]) -> Estimate {
    let members = values.iter().enumerate().map(|(i, value)| member(i, *value)).collect();
    estimate(subject(), &of(members), &terms(), NOW)
}

#[test]
fn nine_agree_and_one_does_not() {
    let found = fuse(&[20.0, 20.1, 19.9, 20.05, 19.95, 20.02, 19.98, 20.08, 19.92, 25.0]);
    assert!((found.value.unwrap() - 20.0).abs() < 0.02, "{found:?}");
    assert_eq!((found.n, found.used, found.tolerates, found.status), (10, 9, 3, Status::Ok));
    assert_eq!((found.rejected[0].node.as_str(), found.rejected[0].reason.as_str()), ("gw-00009", "outlier"));
    assert!(found.interval.unwrap().holds(20.0) && found.interval.unwrap().width() <= 0.8 + 1e-9, "{found:?}");
}

#[test]
fn a_sensor_that_is_known_to_be_faulty_has_no_say_and_counts_in_the_budget() {
    let mut members: Vec<Member> = (0..10).map(|i| member(i, 20.0 + 0.01 * i as f64)).collect();
    members[3].fault = Some("drift".into());
    members[4].value = None;
    members[5].time = Wall::from_millis(NOW.as_millis() - 301_000);
    let found = estimate(subject(), &of(members), &terms(), NOW);
    let reasons: Vec<&str> = found.rejected.iter().map(|r| r.reason.as_str()).collect();
    assert_eq!(reasons, ["drift", "failed"]);
    assert_eq!((found.n, found.used, found.stale, found.tolerates), (9, 7, 1, 4));
}

/// Sensors that state no uncertainty.
fn fuse_unstated(values: &[f64]) -> Estimate {
    let members = values.iter().enumerate().map(|(i, value)| Member { sigma: None, ..member(i, *value) }).collect();
    estimate(subject(), &of(members), &terms(), NOW)
}

/// Like `fuse_unstated`, with the given unit and terms.
fn fuse_unstated_in(unit: Option<&str>, terms: Terms, values: &[f64]) -> Estimate {
    let members = values.iter().enumerate().map(|(i, value)| Member { sigma: None, ..member(i, *value) }).collect();
    let subject = Subject { unit: unit.map(str::to_owned), ..subject() };
    estimate(subject, &of(members), &terms.of(Kind::inferred("x", unit), unit), NOW)
}

#[test]
fn of_three_the_value_stays_with_the_two_that_agree() {
    let cases = [
        (Some("°C"), [21.0, 21.2, 60.0], 21.1),
        (Some("°C"), [21.1, 21.2, 25.0], 21.15),
        (Some("°F"), [70.0, 71.0, 32.0], 70.5),
        (Some("%"), [45.0, 48.0, 99.0], 46.5),
        (Some("ppm"), [400.0, 500.0, 2000.0], 450.0),
        (Some("V"), [3.30, 3.31, 5.0], 3.305),
        (Some("°"), [358.0, 4.0, 120.0], 1.0),
        (None, [21.1, 21.2, 35.0], 21.15),
    ];
    for (unit, values, wanted) in cases {
        let found = fuse_unstated_in(unit, terms(), &values);
        assert!((found.value.unwrap() - wanted).abs() < 1e-6, "{found:?}");
        assert_eq!((found.status, found.used, found.tolerates), (Status::Ok, 2, 1), "{found:?}");
        assert_eq!(found.rejected[0].node.as_str(), "gw-00002");
    }
    let stated = fuse(&[21.0, 21.1, 25.0]);
    assert_eq!((stated.status, stated.used, stated.tolerates), (Status::Ok, 2, 1), "{stated:?}");
    assert!(stated.interval.unwrap().holds(21.05) && !stated.interval.unwrap().holds(25.0), "{stated:?}");
    let strict = fuse_unstated_in(Some("°C"), Terms { tolerate: Some(0), ..terms() }, &[21.0, 21.2, 60.0]);
    assert_eq!((strict.status, strict.tolerates), (Status::Inconsistent, 0));
}

#[test]
fn few_sensors_that_differ_as_healthy_ones_do_are_all_used() {
    for (unit, values) in
        [("°C", &[21.0, 21.01, 22.5][..]), ("°C", &[20.0, 22.0]), ("%", &[45.0, 45.0, 53.0]), ("lx", &[0.0, 0.0, 2.0])]
    {
        let found = fuse_unstated_in(Some(unit), terms(), values);
        assert_eq!((found.status, found.used), (Status::Ok, values.len() as u64), "{found:?}");
    }
}

#[test]
fn few_sensors_that_contradict_each_other_are_inconsistent() {
    for (unit, values) in [("°C", &[21.0, 35.0][..]), ("µg/m³", &[0.0, 62.0]), ("°C", &[10.0, 20.0, 31.0])] {
        let found = fuse_unstated_in(Some(unit), terms(), values);
        let span = values[values.len() - 1] - values[0];
        assert_eq!(found.status, Status::Inconsistent, "{found:?}");
        assert!((span / 2.0..span).contains(&found.sigma.unwrap()), "{found:?}");
    }
}

/// Edition 2 must not change, since stored checkpoints are verified by recomputing them.
#[test]
fn edition_two_has_no_rules_for_small_groups() {
    let second = Terms { edition: serde_json::from_str("2").unwrap(), ..terms() };
    let found = fuse_unstated_in(Some("°C"), second, &[21.0, 21.2, 60.0]);
    assert_eq!((found.status, found.used, found.value.map(f64::round)), (Status::Ok, 3, Some(34.0)));
    assert_eq!(fuse_unstated_in(Some("°C"), second, &[21.0]).status, Status::Insufficient);
}

/// The cheapest thermometers report in steps of 1/16 °C or of half a degree.
#[test]
fn coarse_steps_are_no_fault_and_no_certainty() {
    let found = fuse_unstated(&[21.0625, 21.0625, 21.0625, 21.0625, 21.125]);
    assert_eq!((found.used, found.status), (5, Status::Ok), "{found:?}");
    assert!((found.sigma.unwrap() - 0.1 / 5f64.sqrt()).abs() < 1e-9, "no surer than 0.1 K a sensor: {found:?}");
    let found = fuse_unstated(&[21.5, 21.5, 21.5, 21.24]);
    assert_eq!((found.used, found.status), (4, Status::Ok), "the fine one is right: {found:?}");
    assert_eq!(fuse_unstated(&[21.5, 21.5, 21.5, 21.5, 25.0]).rejected.len(), 1);
}

/// The resolution that the gateway has observed applies even if the reading states a smaller sigma.
#[test]
fn a_sensor_is_no_more_certain_than_its_step() {
    let coarse = vec![Member { step: Some(3.0), ..member(0, 20.0) }];
    let found = estimate(subject(), &of(coarse), &terms(), NOW);
    assert!((found.sigma.unwrap() - 3f64.sqrt()).abs() < 1e-9, "{found:?}");
}

#[test]
fn two_disagreeing_clusters_give_no_confident_estimate() {
    let found = fuse(&[20.0, 20.1, 20.05, 30.0, 30.1, 30.05]);
    assert_eq!(found.status, Status::Inconsistent);
    assert!(found.sigma.unwrap() > 5.0 && found.interval.unwrap().holds(20.0) && found.interval.unwrap().holds(30.0));
    assert_eq!(fuse(&[20.0, 30.0]).status, Status::Inconsistent);
}

#[test]
fn no_sensor_is_insufficient_and_one_gives_its_value() {
    let none = fuse(&[]);
    assert_eq!((none.status, none.value, none.interval), (Status::Insufficient, None, None));
    let alone = fuse_unstated(&[20.0]);
    assert_eq!((alone.status, alone.value, alone.sigma, alone.used), (Status::Ok, Some(20.0), None, 1));
    let sure = fuse(&[20.0]);
    assert_eq!((sure.status, sure.tolerates), (Status::Ok, 0));
    assert!((sure.sigma.unwrap() - 0.1).abs() < 1e-6);
}

/// With the default `walk` of 0.1, the variance of a reading doubles in 100 s.
#[test]
fn staleness_widens_and_ends() {
    let aged = |seconds: u64| {
        let mut old = member(0, 20.0);
        old.time = Wall::from_millis(NOW.as_millis() - seconds * 1000);
        estimate(subject(), &of(vec![old]), &terms(), NOW)
    };
    assert!((aged(100).sigma.unwrap() / aged(0).sigma.unwrap() - 2f64.sqrt()).abs() < 1e-6);
    assert_eq!((aged(300).stale, aged(301).stale, aged(301).status), (0, 1, Status::Insufficient));
}

#[test]
fn sensors_that_state_nothing_are_judged_by_how_they_scatter() {
    let silent = |values: &[f64]| {
        let mut members: Vec<Member> = values.iter().enumerate().map(|(i, value)| member(i, *value)).collect();
        members.iter_mut().for_each(|member| member.sigma = None);
        estimate(subject(), &of(members), &terms(), NOW)
    };
    let found = silent(&[50.0, 51.0, 49.0, 50.5, 49.5, 400.0]);
    assert!((found.value.unwrap() - 50.0).abs() < 0.5 && found.used == 5, "{found:?}");
    assert!(found.sigma.unwrap() > 0.2 && found.sigma.unwrap() < 1.0, "{found:?}");
    assert_eq!(silent(&[100.0, 100.0, 100.0]).value, Some(100.0));
}

#[test]
fn explained_weights_add_up_and_name_everybody() {
    let mut members: Vec<Member> = (0..6).map(|i| member(i, 20.0 + 0.01 * i as f64)).collect();
    members[1].value = Some(27.0);
    members[2].fault = Some("stuck".into());
    let (estimate, parts) = explain(subject(), &of(members), &terms(), NOW);
    assert_eq!(parts.len(), 6);
    assert!((parts.iter().map(|part| part.weight).sum::<f64>() - 1.0).abs() < 1e-12);
    let reasons: Vec<Option<&str>> = parts.iter().map(|part| part.reason.as_deref()).collect();
    assert_eq!(reasons, [None, Some("outlier"), Some("stuck"), None, None, None]);
    assert_eq!(estimate.used, 4);
}

/// Value, age in milliseconds, fault.
type State = (f64, u64, Option<String>);

/// Twelve members a region, in any of a few states.
fn any_shares() -> impl Strategy<Value = Vec<Share>> {
    let state = (19.0..21.0f64, 0u64..400_000, prop_oneof![9 => Just(None), 1 => Just(Some("drift".to_owned()))]);
    let members = prop::collection::vec(state, 0..12);
    prop::collection::vec((members, 0u64..3), 4).prop_map(|regions| {
        let share = |(i, (states, taken)): (usize, (Vec<State>, u64))| {
            let of_state = |(j, (value, age, fault)): (usize, (f64, u64, Option<String>))| Member {
                time: Wall::from_millis(NOW.as_millis() - age),
                fault,
                ..member(i * 100 + j, value)
            };
            let members = states.into_iter().enumerate().map(of_state).collect();
            Share::new(members, 8, &terms(), Wall::from_millis(NOW.as_millis() - taken))
        };
        regions.into_iter().enumerate().map(share).collect()
    })
}

proptest! {
    /// Merges shares of three regions, one of them in two versions, in different orders and with repeats.
    #[test]
    fn merging_partials_commutes_associates_and_repeats_harmlessly(shares in any_shares()) {
        let p: Vec<Partial> = shares.into_iter().enumerate().map(|(i, share)| Partial::of(region(i % 3), share)).collect();
        let merged = |order: &[usize]| order.iter().fold(Partial::default(), |mut all, i| { all.merge(&p[*i]); all });
        let all = merged(&[0, 1, 2, 3]);
        prop_assert_eq!(&merged(&[3, 2, 1, 0]), &all);
        prop_assert_eq!(&merged(&[2, 3, 0, 1, 1, 3, 0]), &all);
        let (mut left, right) = (merged(&[0, 3]), merged(&[1, 2]));
        left.merge(&right);
        prop_assert_eq!(&left, &all);
    }

    /// For a small group, any split of the sensors into regions gives a bit-identical estimate.
    #[test]
    fn fused_through_regions_is_fused_flat_exactly(
        values in prop::collection::vec((15.0..25.0f64, 0usize..5), 1..120),
    ) {
        let members: Vec<Member> = values.iter().enumerate().map(|(i, (value, _))| member(i, *value)).collect();
        let mut parts = Partial::default();
        for r in 0..5 {
            let of_region = members.iter().zip(&values).filter(|(_, (_, at))| *at == r).map(|(m, _)| m.clone()).collect();
            parts.merge(&Partial::of(region(r), Share::new(of_region, EXACT_MAX, &terms(), NOW)));
        }
        prop_assert_eq!(estimate(subject(), &parts, &terms(), NOW), estimate(subject(), &of(members), &terms(), NOW));
    }
}

/// Above the limit for exact values, a split into regions gives the same sketch as no split. The estimate is within its
/// stated error of the exact one.
#[test]
fn beyond_the_bound_it_is_approximate_within_the_stated_error() {
    let mut rng = Rng::new(5);
    let values: Vec<f64> =
        (0..3000).map(|i| if i % 4 == 0 { 26.0 + rng.unit() } else { 20.0 + 0.3 * rng.unit() }).collect();
    let members: Vec<Member> = values.iter().enumerate().map(|(i, value)| member(i, *value)).collect();
    let heap = estimate(subject(), &of(members.clone()), &terms(), NOW);
    let mut parts = Partial::default();
    for (r, chunk) in members.chunks(400).enumerate() {
        parts.merge(&Partial::of(region(r), Share::new(chunk.to_vec(), EXACT_MAX, &terms(), NOW)));
    }
    let regions = estimate(subject(), &parts, &terms(), NOW);
    assert_eq!(regions, heap);
    let data: Vec<Datum> = values.iter().map(|value| Datum { value: *value, sigma: 0.1, count: 1 }).collect();
    let exact = locate(&WeightedValues { part: vec![true; data.len()], data, student: None }, 999).unwrap();
    let error = heap.approximate.unwrap();
    assert!(error < 0.05 && (heap.value.unwrap() - exact.value).abs() <= error, "{heap:?} {exact:?}");
    assert_eq!((heap.n, heap.status, heap.tolerates), (3000, Status::Ok, 999));
}

#[test]
fn a_sketch_of_few_faults_to_tolerate_uses_the_exact_ends() {
    let members: Vec<Member> = (0..1000).map(|i| member(i, 20.0 + 0.0001 * i as f64)).collect();
    let terms = Terms { tolerate: Some(5), ..terms() };
    let share = Share::new(members, EXACT_MAX, &terms, NOW);
    assert!(matches!(share.content, Content::Sketch(_)));
    let found = estimate(subject(), &Partial::of(region(0), share), &terms, NOW);
    let interval = found.interval.unwrap();
    assert!((interval.lo - (20.0994 - 0.4)).abs() < 1e-9 && (interval.hi - (20.0005 + 0.4)).abs() < 1e-9, "{found:?}");
    assert_eq!(found.tolerates, 5);
}

fn gauss(rng: &mut Rng) -> f64 {
    (0..12).map(|_| rng.unit()).sum::<f64>() - 6.0
}

/// Counts of outcomes over many groups of sensors whose true value is 20.
#[derive(Debug, Default)]
struct Tally {
    groups: u32,
    ok: u32,
    /// Among the estimates that are OK: how often the true value is within two sigma, how often it is in the interval,
    /// and how often a sensor was rejected.
    within: u32,
    held: u32,
    rejected: u32,
}

impl Tally {
    fn share(&self, of: u32) -> f64 {
        f64::from(of) / f64::from(self.ok)
    }
}

/// `offset` of each of `n` sensors is added to its noise of 0.2.
fn draw(groups: u32, n: usize, stated: bool, offset: impl Fn(usize) -> f64) -> Tally {
    let mut rng = Rng::new(7);
    let mut seen = Tally { groups, ..Tally::default() };
    for _ in 0..groups {
        let member = |i: usize| {
            let value = 20.0 + 0.2 * gauss(&mut rng) + offset(i);
            Member { sigma: stated.then_some(0.2), ..member(i, value) }
        };
        let found = estimate(subject(), &of((0..n).map(member).collect()), &terms(), NOW);
        if found.status != Status::Ok {
            continue;
        }
        let (value, sigma, interval) = (found.value.unwrap(), found.sigma.unwrap(), found.interval.unwrap());
        assert!(interval.holds(value - 2.0 * sigma) && interval.holds(value + 2.0 * sigma), "{found:?}");
        seen.ok += 1;
        seen.within += u32::from((value - 20.0).abs() <= 2.0 * sigma);
        seen.held += u32::from(interval.holds(20.0));
        seen.rejected += u32::from(!found.rejected.is_empty());
    }
    seen
}

/// Two sigma should cover 95%. With 800 draws, the standard error of that share is 0.8%.
#[test]
#[ignore = "long"]
fn two_sigma_hold_the_truth_of_healthy_sensors_in_93_to_97_percent_whether_they_state_one_or_not() {
    for stated in [true, false] {
        for n in [3, 4, 5, 6, 7, 8, 9, 10] {
            let seen = draw(800, n, stated, |_| 0.0);
            assert!((0.92..=0.98).contains(&seen.share(seen.within)), "{n} {stated}: {seen:?}");
            assert!(seen.share(seen.rejected) < 0.05 && seen.share(seen.held) > 0.98, "{n} {stated}: {seen:?}");
            assert!(f64::from(seen.ok) >= 0.97 * f64::from(seen.groups), "{n} {stated}: {seen:?}");
        }
    }
}

#[test]
fn an_interval_holds_the_truth_although_one_of_them_is_a_little_off() {
    for n in [3, 4, 5] {
        for off in [0.4, 0.8, 1.5, 10.0] {
            let seen = draw(300, n, true, |i| if i == 0 { off } else { 0.0 });
            assert!(seen.ok == 0 || seen.share(seen.held) > 0.97, "{n} {off}: {seen:?}");
        }
    }
}

/// Sensors that are wrong but state a small uncertainty. The true value is 21.
#[test]
fn an_interval_never_excludes_the_value_and_more_rejected_than_tolerated_is_inconsistent() {
    let stated = |values: &[f64]| {
        let members = values.iter().enumerate().map(|(i, value)| Member { sigma: Some(0.2), ..member(i, *value) });
        estimate(subject(), &of(members.collect()), &terms(), NOW)
    };
    let found = stated(&[21.0, 21.3, 22.5]);
    assert!(found.interval.unwrap().holds(21.0) && found.interval.unwrap().holds(found.value.unwrap()), "{found:?}");
    let found = stated(&[21.0, 22.55]);
    assert!(found.interval.unwrap().holds(21.0) && found.sigma.unwrap() < 1.0, "{found:?}");
    assert_eq!(stated(&[21.0, 21.2, 20.9, 22.6, 22.5]).status, Status::Inconsistent);
}

#[test]
fn a_precise_reference_among_cheap_sensors_is_heard_and_a_liar_that_claims_precision_is_not() {
    let mut members: Vec<Member> =
        [21.3, 20.8, 21.0, 20.7, 20.9].iter().enumerate().map(|(i, value)| member(i, *value)).collect();
    members[1..].iter_mut().for_each(|member| member.sigma = Some(0.5));
    members[0].sigma = Some(0.05);
    let found = estimate(subject(), &of(members.clone()), &terms(), NOW);
    assert_eq!((found.used, found.status), (5, Status::Ok));
    assert!(found.value.unwrap() > 20.95, "more than the mean of the others: {found:?}");
    (members[0].value, members[0].sigma) = (Some(23.0), Some(0.0002));
    let lied_to = estimate(subject(), &of(members), &terms(), NOW);
    assert!((lied_to.value.unwrap() - 20.85).abs() < 2.0 * lied_to.sigma.unwrap(), "{lied_to:?}");
    assert_eq!(lied_to.rejected.len(), 1);
    assert!((lied_to.rejected[0].off.unwrap() - 2.15).abs() < 0.01, "{lied_to:?}");
}

#[test]
fn tiny_values_keep_their_stated_uncertainty() {
    let terms = Rules::default().terms(None).of(Some(Kind::Amount), Some("A"));
    let pico = |i: usize, value: f64| Member { sigma: Some(1e-14), ..member(i, value) };
    let members = vec![pico(0, 1.00e-12), pico(1, 1.01e-12), pico(2, 0.99e-12)];
    let found = estimate(subject(), &of(members), &terms, NOW);
    assert!(found.status == Status::Ok && found.sigma.unwrap() < 1e-14, "{found:?}");
}

/// Fuses values of the given kind and unit, from sensors that state no uncertainty.
fn fuse_kind(kind: Option<Kind>, unit: Option<&str>, values: &[f64]) -> Estimate {
    let members = values.iter().enumerate().map(|(i, value)| Member { sigma: None, ..member(i, *value) }).collect();
    estimate(subject(), &of(members), &Rules::default().terms(None).of(kind, unit), NOW)
}

#[test]
fn wind_from_350_and_from_10_degrees_is_from_the_north() {
    let wind = |values: &[f64]| fuse_kind(Some(Kind::Direction), Some("°"), values);
    let found = wind(&[350.0, 10.0, 352.0, 8.0]);
    let value = found.value.unwrap();
    assert!(found.status == Status::Ok && !(1.0..=359.0).contains(&value), "{found:?}");
    assert!(found.interval.unwrap().holds(value) && found.sigma.unwrap() < 20.0, "{found:?}");
    let found = wind(&[355.0, 5.0, 0.0, 2.0, 180.0]);
    assert_eq!((found.used, found.rejected.len()), (4, 1), "{found:?}");
    assert!((found.rejected[0].off.unwrap().abs() - 180.0).abs() < 2.0, "{found:?}");
    assert_eq!(wind(&[0.0, 90.0, 180.0, 270.0]).status, Status::Inconsistent);
    let longitude = wind(&[-179.5, 179.5, -179.8, 179.6]).value.unwrap();
    assert!(longitude.abs() > 179.0 && longitude.abs() <= 180.0, "{longitude}");
}

#[test]
fn states_are_counted_counters_are_not_averaged_and_the_loudest_alarm_is_heard() {
    let doors = fuse_kind(None, None, &[0.0, 0.0, 1.0, 0.0, 0.0, 0.0, 0.0, 0.0]);
    assert_eq!((doors.kind, doors.value, doors.sigma, doors.n), (Kind::State, Some(1.0), None, 8));
    assert_eq!(fuse_kind(None, None, &[0.0, 3.0, 1.0]).kind, Kind::Amount);
    let rain = fuse_kind(Some(Kind::Counter), Some("mm"), &[812.0, 1240.0, 15.0]);
    assert_eq!((rain.kind, rain.value, rain.status), (Kind::Counter, None, Status::Insufficient));
    assert_eq!(fuse_kind(Some(Kind::Counter), Some("mm"), &[812.0]).value, Some(812.0));
    let smoke = fuse_kind(Some(Kind::Alarm), Some("ppm"), &[2.0, 2.1, 480.0, 1.9]);
    assert_eq!((smoke.value, smoke.used, smoke.rejected.len(), smoke.status), (Some(480.0), 4, 0, Status::Ok));
    assert_eq!(smoke.from.unwrap().node.as_str(), "gw-00002");
}

/// A detector with a low battery is suspect, but its smoke alarm still counts.
#[test]
fn a_suspect_alarm_reading_still_counts() {
    let mut members: Vec<Member> = [0.0, 0.0, 1.0].iter().enumerate().map(|(i, value)| member(i, *value)).collect();
    members[2].fault = Some("battery".into());
    let terms = Rules::default().terms(None).of(Some(Kind::Alarm), None);
    assert_eq!(estimate(subject(), &of(members.clone()), &terms, NOW).value, Some(1.0));
    members[2].fault = Some("range".into());
    assert_eq!(estimate(subject(), &of(members), &terms, NOW).value, Some(0.0));
}

/// From 513 sensors on, a sketch replaces the individual values. The outlier is still reported by name.
#[test]
fn outliers_among_very_many_are_named() {
    let mut members: Vec<Member> = (0..513).map(|i| member(i, 20.0 + (i % 7) as f64 * 0.05)).collect();
    members[7].value = Some(99.0);
    let found = estimate(subject(), &of(members.clone()), &terms(), NOW);
    assert_eq!((found.rejected.len(), found.unnamed, found.used), (1, 0, 512), "{found:?}");
    assert_eq!((found.rejected[0].node.as_str(), found.rejected[0].reason.as_str()), ("gw-00007", OUTLIER));
    members.iter_mut().take(100).for_each(|member| member.value = Some(30.0));
    let found = estimate(subject(), &of(members), &terms(), NOW);
    assert!(found.rejected.len() >= 16 && found.rejected.len() as u64 + found.unnamed == 100, "{found:?}");
    assert!(2.0 * found.sigma.unwrap() >= found.approximate.unwrap());
}

/// Checks the guarantees for a third of faulty sensors, over windows that mix all kinds of faults.
#[test]
fn with_a_third_arbitrarily_faulty_the_estimate_and_the_interval_hold() {
    let mut rng = Rng::new(11);
    for n in [10, 16, 31] {
        let faulty = faults_tolerated(n) as usize;
        let (mut within, mut covered, mut mean_within) = (0, 0, 0);
        let mut ratio = Vec::new();

        for window in 0..500 {
            let truth = 20.0 + gauss(&mut rng);
            let collusion = (rng.unit() - 0.5) * 20.0;
            let value = |i: usize, rng: &mut Rng| match (i < faulty, window % 4) {
                (false, _) => truth + 0.1 * gauss(rng),
                (true, 0) => truth + collusion,
                (true, 1) => 3.0,
                (true, 2) => truth + 1.0 + rng.unit() * 5.0,
                (true, _) => truth + (rng.unit() - 0.5) * 40.0,
            };
            let values: Vec<f64> = (0..n as usize).map(|i| value(i, &mut rng)).collect();

            let found = fuse(&values);
            let healthy = fuse(&values[faulty..]);
            let sigma = found.sigma.unwrap();
            within += u32::from((found.value.unwrap() - truth).abs() <= 2.0 * sigma);
            covered += u32::from(found.interval.unwrap().holds(truth));
            ratio.push(sigma / healthy.sigma.unwrap());
            let mean = values.iter().sum::<f64>() / n as f64;
            mean_within += u32::from((mean - truth).abs() <= 2.0 * sigma);
        }

        ratio.sort_by(f64::total_cmp);
        assert!(within >= 475, "n {n}: {within}");
        assert!(covered >= 495, "n {n}: {covered}");
        assert!(ratio[250] <= 2.0, "n {n}: {}", ratio[250]);
        assert!(mean_within < 150, "the plain mean is not: {mean_within}");
    }
}

#[test]
fn the_params_of_a_document_are_all_that_is_needed() {
    let measure = Measure { kind: Some(Kind::Amount), least_sigma: 0.1, turn: None };
    let terms_of_default = Rules::new(FusionParams::default()).unwrap().terms(None);
    assert_eq!(Terms { measure, ..terms_of_default }, terms());
}

#[test]
fn the_unnamed_are_counted_the_span_is_stated_and_parts_are_weighed() {
    let mut members: Vec<Member> = (0..30).map(|i| member(i, 20.0)).collect();
    members[..20].iter_mut().for_each(|m| m.fault = Some("drift".into()));
    let found = estimate(subject(), &of(members), &terms(), NOW).naming(16);
    assert_eq!((found.rejected.len(), found.unnamed), (16, 4));
    assert_eq!(serde_json::from_str::<Estimate>(&serde_json::to_string(&found).unwrap()).unwrap(), found);
    assert!((fuse(&[20.0, 30.0]).sigma.unwrap() - 5.4).abs() < 1e-6);
    let pair = vec![member(0, 20.0), Member { sigma: Some(0.2), ..member(1, 20.3) }];
    let (_, parts) = explain(subject(), &of(pair), &terms(), NOW);
    for (part, (weight, residual)) in parts.iter().zip([(0.8, -0.6), (0.2, 1.2)]) {
        assert!((part.weight - weight).abs() < 1e-6 && (part.residual.unwrap() - residual).abs() < 1e-6, "{part:?}");
    }
}

#[test]
fn a_sketchs_interval_is_that_of_its_sensors_and_a_cell() {
    let members: Vec<Member> = (0..1000).map(|i| member(i, 20.0 + 0.0001 * i as f64)).collect();
    let found = estimate(subject(), &of(members.clone()), &terms(), NOW);
    let interval = found.interval.unwrap();
    assert!((interval.lo - (20.0666 - 0.4)).abs() < 0.01 && (interval.hi - (20.0333 + 0.4)).abs() < 0.01, "{found:?}");
    assert_eq!((found.status, found.used, found.unnamed), (Status::Ok, 1000, 0));
    let terms = Terms { tolerate: Some(64), ..terms() };
    let share = Share::new(members, EXACT_MAX, &terms, NOW);
    assert_eq!(estimate(subject(), &Partial::of(region(0), share), &terms, NOW).status, Status::Ok);
}

fn explained(members: Vec<Member>) -> (Estimate, Vec<Contribution>) {
    explain(subject(), &of(members), &terms(), NOW)
}

fn stating(values: &[(f64, f64)]) -> Vec<Member> {
    values.iter().enumerate().map(|(i, (value, sigma))| Member { sigma: Some(*sigma), ..member(i, *value) }).collect()
}

proptest! {
    #[test]
    fn the_weights_that_are_shown_give_the_estimate(
        values in prop::collection::vec((19.0..21.0, prop::option::of(0.01..0.5)), 1..16),
    ) {
        let members = values.iter().enumerate().map(|(i, (value, sigma))| Member { sigma: *sigma, ..member(i, *value) });
        let (found, parts) = explained(members.collect());
        let weighted: f64 = parts.iter().map(|part| part.weight * part.value.unwrap()).sum();
        prop_assert!(found.value.is_none_or(|value| (value - weighted).abs() < 1e-3), "{weighted}: {found:?}");
    }
}

#[test]
fn a_shared_error_is_not_averaged_away_and_explains_no_disagreement() {
    for count in [1, 4, 100, 2 * EXACT_MAX] {
        let (found, _) = explained((0..count).map(|i| Member { shared_sigma: Some(0.5), ..member(i, 20.0) }).collect());
        assert!((0.5..0.52).contains(&found.sigma.unwrap()), "{found:?}");
        assert!((found.shared_sigma.unwrap() - 0.5).abs() < 1e-9 && found.interval.unwrap().holds(21.9), "{found:?}");
    }
    let apart = [20.0, 21.5].iter().enumerate().map(|(i, v)| Member { shared_sigma: Some(0.5), ..member(i, *v) });
    assert_eq!(explained(apart.collect()).0.status, Status::Inconsistent);
    let (partly, _) = explained(vec![Member { shared_sigma: Some(0.5), ..member(0, 20.0) }, member(1, 20.0)]);
    assert!(partly.sigma > Some(0.5) && partly.shared_sigma.is_none(), "{partly:?}");
}

#[test]
fn a_reference_is_not_outvoted_and_the_others_take_over_when_it_fails() {
    let mut members = stating(&[(20.0, 0.02), (22.6, 0.3), (22.5, 0.3), (22.7, 0.3), (22.6, 0.3)]);
    members[0].reference = true;
    let (found, parts) = explained(members.clone());
    assert_eq!((found.value, found.n, found.used, found.tolerates), (Some(20.0), 5, 1, 0));
    assert!(found.reference && found.rejected.is_empty() && found.sigma < Some(0.021), "{found:?}");
    assert_eq!(parts.iter().map(|part| part.weight).collect::<Vec<_>>(), [1.0, 0.0, 0.0, 0.0, 0.0]);
    members[0].fault = Some("stuck".into());
    let (found, _) = explained(members);
    assert!(!found.reference && (found.value.unwrap() - 22.6).abs() < 0.01, "{found:?}");
}

#[test]
fn a_jump_that_most_sensors_share_is_no_spike() {
    let members = |jumped: &[f64], stayed: &[f64]| -> Vec<Member> {
        let marked = |(i, value): (usize, &f64)| Member {
            fault: (i < jumped.len()).then(|| "spike".into()),
            ..member(i, *value)
        };
        jumped.iter().chain(stayed).enumerate().map(marked).collect()
    };
    let value = |jumped: &[f64], stayed: &[f64]| explained(members(jumped, stayed)).0.value.map(f64::round);
    assert_eq!((value(&[40.0, 40.1, 39.9], &[]), value(&[40.0, 40.1], &[20.0])), (Some(40.0), Some(40.0)));
    assert_eq!((value(&[40.0], &[20.0]), value(&[40.0, 40.1], &[20.0, 20.1])), (Some(20.0), Some(20.0)));
    assert_eq!(value(&[40.0, 0.0], &[20.0]), Some(20.0), "not the same way");
    let heard_twice = members(&[40.0, 40.0], &[]).into_iter().map(|m| Member { device: Some("radio".into()), ..m });
    assert_eq!(explained(heard_twice.chain([member(2, 20.0)]).collect()).0.value, Some(20.0));
    let third = Terms { edition: serde_json::from_str("3").unwrap(), ..terms() };
    let alone = [third, terms()].map(|terms| estimate(subject(), &of(members(&[40.0], &[])), &terms, NOW).value);
    assert_eq!(alone, [None, Some(40.0)], "a sensor that is alone keeps its value from edition 4 on");
    let second = Terms { edition: serde_json::from_str("2").unwrap(), ..terms() };
    assert_eq!(estimate(subject(), &of(members(&[40.0, 40.1, 39.9], &[])), &second, NOW).value, None);
}
