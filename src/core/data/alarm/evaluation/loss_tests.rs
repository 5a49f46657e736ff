//! Findings while gateways are lost.

use super::*;
use crate::data::alarm::losses::{Loss, Losses, StopRecord};
use crate::data::alarm::rule::{Rule, When};
use sensorctl_fusion::derived::{DerivedRule, Operation};
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, RegionId};
use sensorctl_values::reading::Quality;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);
const LOST_FOR: Duration = Duration::from_secs(100);

/// The probes of the group `cold` at one gateway.
fn probes(node: &str, values: &[f64]) -> Vec<(Key, Reading)> {
    let probe = |(i, value): (usize, &f64)| {
        let key = Key::new(NodeId::new(node).unwrap(), Channel::new(&format!("cold/{i}/temp")).unwrap());
        (key, Reading { unit: Some("°C".into()), ..Reading::new(*value, NOW) })
    };
    values.iter().enumerate().map(probe).collect()
}

fn room(live: &[f64], lost: &[f64]) -> Vec<(Key, Reading)> {
    [probes("live", live), probes("lost", lost)].concat()
}

fn warm(group: &str) -> Rule {
    Rule { name: "warm".into(), group: Some(group.into()), above: Some(5.0), ..Rule::default() }
}

/// The finding of a rule while all gateways except `live` are lost.
fn finding(rule: Rule, readings: &[(Key, Reading)]) -> Finding {
    finding_after(Loss::lost(NOW - LOST_FOR), rule, readings)
}

/// The loss of a gateway that has returned, and whose readings up to now have stopped.
fn returned() -> Loss {
    Loss::from(StopRecord { began: NOW, stopped: NOW, has_returned: true })
}

#[test]
fn a_recorded_loss_lasts_until_the_gateway_has_run_again() {
    let [node, other] = ["gw-1", "gw-2"].map(|name| NodeId::new(name).unwrap());
    for has_returned in [false, true] {
        let record = StopRecord { began: NOW, stopped: NOW, has_returned };
        let losses = Losses::from_iter([(node.clone(), record.into())]);
        assert_eq!((losses.lasts(&node), losses.lasts(&other)), (!has_returned, false));
    }
}

fn finding_after(loss: Loss, rule: Rule, readings: &[(Key, Reading)]) -> Finding {
    let cold = GroupRule { name: "cold".into(), channels: vec!["cold/**".into()], ..GroupRule::default() };
    let derived = [("sum", Operation::Sum, "cold/*/temp"), ("highest", Operation::Maximum, "cold:temp")]
        .map(|(name, operation, of)| DerivedRule { name: name.into(), operation, of: vec![of.into()], quantity: None });
    let params =
        FusionParams { ttl_ms: 1_800_000, groups: vec![cold], derived: derived.into(), ..FusionParams::default() };
    let (region, rules) = (&RegionId::new("main").unwrap(), &Rules::new(params).unwrap());
    let lost = readings.iter().map(|(key, _)| key.origin.clone()).filter(|node| node.as_str() != "live");
    let losses = Losses::from_iter(lost.map(|node| (node, loss)));

    // An evaluation as of the beginning of a loss still has its readings.
    let at = NOW.max(loss.began + Duration::from_millis(1));
    let scene = Scene { losses: &losses, ..Scene::of_readings(at, region, rules, readings) };
    evaluate(&[rule.check().unwrap()], &scene).into_values().next().unwrap()
}

fn cause(readings: &[(Key, Reading)]) -> Option<Cause> {
    finding(warm("cold"), readings).observation.cause
}

#[test]
fn a_mean_goes_on_with_its_live_sensors_and_cannot_tell_without_any() {
    let mut rng = Rng::new(1);
    for count in (2..=9).cycle().take(200) {
        let live = (rng.unit() * count as f64) as usize;
        let is_warm = rng.unit() < 0.5;
        let level = if is_warm { 5.1 + 10.0 * rng.unit() } else { 2.0 + 2.0 * rng.unit() };
        let live = Vec::from_iter((0..live).map(|_| level + 0.5 * rng.unit()));
        let lost = Vec::from_iter((live.len()..count).map(|_| 3.0 + 0.5 * rng.unit()));

        let found = finding(warm("cold"), &room(&live, &lost));
        let expected = if live.is_empty() { Some(Cause::CannotTell) } else { is_warm.then_some(Cause::Above) };
        assert_eq!(found.observation.cause, expected, "{live:?} and {lost:?}: {found:?}");
        assert_eq!(found.held_until.is_some(), live.is_empty(), "only a missing value waits for the gateway");
    }
}

#[test]
fn a_missing_value_names_its_gateway_and_needs_no_grace_but_after_the_return_waits_for_its_ttl() {
    let of_sensor = Rule { group: None, sensor: Some("cold/0/temp".into()), ..warm("") };
    for rule in [of_sensor, warm("cold"), warm("sum"), warm("highest")] {
        let mut readings = room(&[], &[3.0]);
        let found = finding(rule.clone(), &readings);
        assert!(!found.is_held_back(NOW) && found.grace.is_zero(), "{rule:?}");
        assert!(found.observation.detail.unwrap().contains("gateway lost is lost, last 3 °C"), "{rule:?}");

        let found = finding_after(returned(), rule.clone(), &readings);
        assert_eq!(found.held_until, Some(NOW + Duration::from_secs(1800)), "{rule:?}");

        readings[0].1.time = NOW - Duration::from_secs(1830);
        let found = finding_after(returned(), rule.clone(), &readings);
        assert_eq!((found.held_until, found.grace), (None, gap::grace(None)), "{rule:?}");

        readings[0].1.time = NOW + Duration::from_millis(1);
        assert_eq!(finding_after(returned(), rule, &readings).verdict, Verdict::Right);
    }
}

#[test]
fn after_the_return_nothing_waits_that_the_stopped_readings_would_not_prevent() {
    let low = Rule { above: None, below: Some(3.0), ..warm("highest") };
    let disagree = Rule { above: None, when: Some(When::Disagree), ..warm("cold") };
    for (rule, live, stopped, is_held_back) in [
        (low.clone(), &[2.0][..], 4.0, true),
        (low, &[2.0], 2.1, false),
        (disagree, &[3.0, 12.0], 3.0, false),
        (warm("cold"), &[12.0], 3.0, false),
    ] {
        let found = finding_after(returned(), rule, &room(live, &[stopped]));
        assert_eq!((found.verdict, found.is_held_back(NOW)), (Verdict::Wrong, is_held_back), "{live:?} {stopped}");
    }
}

#[test]
fn silence_goes_by_the_ttl_alone() {
    let rule = Rule { group: None, sensor: Some("**".into()), above: None, when: Some(When::Silent), ..warm("") };
    assert_eq!(finding(rule, &room(&[], &[3.0])).verdict, Verdict::Right);
}

#[test]
fn live_sensors_outvote_a_wrong_one_only_among_themselves() {
    assert_eq!(cause(&room(&[3.0, 3.1, 12.0], &[3.0, 3.1])), None);
    assert_eq!(cause(&room(&[3.0, 12.0], &[3.0, 3.1])), Some(Cause::CannotTell));
    assert_eq!(cause(&room(&[3.0, -9.0], &[3.0, 3.1])), None, "they differ, but none is beyond the limit");
}

#[test]
fn a_marked_live_sensor_beyond_the_limit_does_not_wait_for_a_lost_gateway_and_a_failed_one_does() {
    for mark in ["spike", "drift", "stuck"] {
        let mut readings = room(&[12.0], &[3.0, 3.1]);
        readings[0].1.quality = Quality::Uncertain;
        readings[0].1.note = Some(mark.into());
        let found = finding(warm("cold"), &readings);
        assert_eq!((found.verdict, found.held_until), (Verdict::Wrong, None), "{mark}");
    }

    let mut readings = room(&[12.0], &[3.0, 3.1]);
    readings[0].1.quality = Quality::Bad;
    assert!(finding(warm("cold"), &readings).held_until.is_some());
}

#[test]
fn a_device_with_a_live_second_reader_has_not_stopped() {
    let of_sensor = Rule { group: None, sensor: Some("cold/0/temp".into()), ..warm("") };
    for rule in [of_sensor, warm("cold"), warm("sum")] {
        let with_copy = |copy: f64, age_s: u64| {
            let mut readings = room(&[copy], &[3.0]);
            for (_, reading) in &mut readings {
                reading.device = Some("a".into());
            }
            readings[0].1.time = NOW - Duration::from_secs(age_s);
            finding(rule.clone(), &readings).observation.cause
        };
        assert_eq!(with_copy(3.0, 60), None, "{rule:?}");
        assert_eq!(with_copy(6.0, 60), None, "the lost gateway has the newer value");
        assert_eq!(with_copy(3.0, 3600), Some(Cause::CannotTell), "the second reader no longer receives it");
    }
}

#[test]
fn another_quantity_of_a_device_does_not_make_its_lost_sensor_live() {
    let mut readings = room(&[], &[3.0]);
    readings[0].1.device = Some("a".into());
    let battery = Key::new(NodeId::new("live").unwrap(), Channel::new("a/battery").unwrap());
    readings.push((battery, Reading { device: Some("a".into()), ..Reading::new(90.0, NOW) }));
    assert_eq!(cause(&readings), Some(Cause::CannotTell));
}

#[test]
fn a_sum_does_not_shrink_and_a_lower_maximum_waits_for_the_gateway() {
    let low = |group: &str, limit| Rule { above: None, below: Some(limit), ..warm(group) };
    let mut readings = room(&[2.0], &[4.0, 4.1]);
    readings.remove(1);

    let sum = finding(low("sum", 3.0), &readings);
    assert_eq!((sum.observation.cause, sum.held_until.is_some()), (Some(Cause::CannotTell), true));
    assert!(finding(low("highest", 3.0), &readings).held_until.is_some());
    assert_eq!(finding(low("cold", 3.0), &readings).held_until, None, "the live probe is too cold");
}

#[test]
fn warm_probes_that_are_no_gross_errors_ring_and_a_maximum_has_one_that_is() {
    assert_eq!(cause(&room(&[3.1, 4.5, 8.0], &[])), Some(Cause::CannotTell));
    assert_eq!(cause(&room(&[3.0, 3.7, 4.3, 8.1, 8.4], &[])), Some(Cause::Above));

    let with_broken = room(&[3.5, 4.0, 4.5, 11.1], &[]);
    assert_eq!(cause(&with_broken), None);
    assert_eq!(finding(warm("highest"), &with_broken).observation.value, Some(11.1));
}
