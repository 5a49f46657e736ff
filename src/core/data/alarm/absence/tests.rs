use std::time::Duration;

use super::*;
use crate::data::alarm::evaluation::evaluate;
use crate::data::alarm::rule::Rule;
use crate::data::fusion::derived::{DerivedRule, Operation};
use crate::data::fusion::params::{FusionParams, GroupRule, Rules};
use crate::id::{Channel, RegionId};
use crate::reading::Quality;
use crate::rng::Rng;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);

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
    let cold = GroupRule { name: "cold".into(), channels: vec!["cold/**".into()], ..GroupRule::default() };
    let derived = [("sum", Operation::Sum, "cold/*/temp"), ("highest", Operation::Maximum, "cold:temp")]
        .map(|(name, operation, of)| DerivedRule { name: name.into(), operation, of: vec![of.into()], quantity: None });
    let params = FusionParams { groups: vec![cold], derived: derived.into(), ..FusionParams::default() };
    let (region, rules) = (&RegionId::new("main").unwrap(), &Rules::new(params).unwrap());
    let scene = Scene { at: NOW, region, rules, readings, gateways: &BTreeMap::new(), regions: &BTreeMap::new() };

    let checked = [rule.check().unwrap()];
    let mut found = evaluate(&checked, &scene);
    let mut lost: BTreeSet<NodeId> = readings.iter().map(|(key, _)| key.origin.clone()).collect();
    lost.retain(|node| node.as_str() != "live");
    let absences = Absences { lost, ..Absences::default() };
    absences.qualify(&checked, &scene, &mut found);
    found.into_values().next().unwrap()
}

fn cause(readings: &[(Key, Reading)]) -> Option<Cause> {
    finding(warm("cold"), readings).observation.cause
}

#[test]
fn a_room_with_a_lost_gateway_rings_exactly_if_its_live_sensors_are_beyond_the_limit() {
    let mut rng = Rng::new(1);
    for count in (2..=9).cycle().take(200) {
        let live = (rng.unit() * count as f64) as usize;
        let is_warm = live > 0 && rng.unit() < 0.5;
        let level = if is_warm { 5.1 + 10.0 * rng.unit() } else { 2.0 + 2.0 * rng.unit() };
        let live = Vec::from_iter((0..live).map(|_| level + 0.5 * rng.unit()));
        let lost = Vec::from_iter((live.len()..count).map(|_| 3.0 + 0.5 * rng.unit()));

        let found = finding(warm("cold"), &room(&live, &lost));
        let expected = if is_warm { Verdict::Wrong } else { Verdict::Right };
        assert_eq!((found.verdict, found.grace), (expected, Duration::ZERO), "{live:?} and {lost:?}: {found:?}");
    }
}

#[test]
fn the_detail_names_the_gateway_and_the_live_value() {
    let observation = finding(warm("cold"), &room(&[12.0], &[3.0, 3.1])).observation;
    assert_eq!((observation.cause, observation.value), (Some(Cause::CannotTell), None));
    let expected = "within the limit only by the last values of lost gateways (lost); without them: 12 °C";
    assert_eq!(observation.detail.as_deref(), Some(expected));
}

#[test]
fn live_sensors_outvote_a_wrong_one_only_among_themselves() {
    assert_eq!(cause(&room(&[3.0, 3.1, 12.0], &[3.0, 3.1])), None);
    assert_eq!(cause(&room(&[3.0, 12.0], &[3.0, 3.1])), Some(Cause::CannotTell));
    assert_eq!(cause(&room(&[3.0, -9.0], &[3.0, 3.1])), None, "they differ, but none is beyond the limit");
    assert_eq!(cause(&room(&[2.2, 5.4], &[4.2])), None, "the lost value outvotes nobody");
}

#[test]
fn a_marked_live_sensor_counts_and_a_failed_one_does_not() {
    for mark in ["spike", "drift", "stuck"] {
        let mut readings = room(&[12.0], &[3.0, 3.1]);
        readings[0].1.quality = Quality::Uncertain;
        readings[0].1.note = Some(mark.into());
        assert_eq!(cause(&readings), Some(Cause::CannotTell), "{mark}");
    }

    let mut readings = room(&[12.0], &[3.0, 3.1]);
    readings[0].1.quality = Quality::Bad;
    assert_eq!(cause(&readings), None);
}

#[test]
fn a_device_with_a_live_second_reader_is_live() {
    let with_copies = |copies: [f64; 2], age_s: u64| {
        let mut readings = room(&[copies[0], copies[1], 12.0], &[3.0, 3.1]);
        for (index, device) in [(0, "a"), (1, "b"), (3, "a"), (4, "b")] {
            readings[index].1.device = Some(device.into());
        }
        for (_, copy) in &mut readings[..2] {
            copy.time = NOW - Duration::from_secs(age_s);
        }
        cause(&readings)
    };
    assert_eq!(with_copies([3.0, 3.1], 60), None);
    assert_eq!(with_copies([6.0, 6.1], 60), None, "the lost gateway has the newer values");
    assert_eq!(with_copies([3.0, 3.1], 3600), Some(Cause::CannotTell), "the second reader no longer receives them");
}

#[test]
fn another_quantity_of_a_device_does_not_make_its_lost_sensor_live() {
    let mut readings = room(&[12.0], &[3.0, 3.1]);
    for (index, device) in [(1, "a"), (2, "b")] {
        readings[index].1.device = Some(device.into());
        let battery = Key::new(NodeId::new("live").unwrap(), Channel::new(&format!("{device}/battery")).unwrap());
        readings.push((battery, Reading { device: Some(device.into()), ..Reading::new(90.0, NOW) }));
    }
    assert_eq!(cause(&readings), Some(Cause::CannotTell));
}

#[test]
fn sums_extremes_and_counts_keep_the_values_of_a_lost_gateway() {
    let low = |group: &str, limit| Rule { above: None, below: Some(limit), ..warm(group) };
    let readings = room(&[2.0], &[4.0, 4.1]);
    assert_eq!(finding(low("cold", 3.0), &readings).verdict, Verdict::Wrong);
    assert_eq!(finding(low("sum", 3.0), &readings).verdict, Verdict::Right);
    assert_eq!(finding(low("highest", 3.0), &readings).verdict, Verdict::Right);

    let pumps = [("live", "cold/a/running"), ("lost", "cold/b/running")].map(|(node, channel)| {
        (Key::new(NodeId::new(node).unwrap(), Channel::new(channel).unwrap()), Reading::new(1.0, NOW))
    });
    assert_eq!(finding(low("cold", 2.0), &pumps).verdict, Verdict::Right);
}

#[test]
fn warm_probes_that_are_no_gross_errors_ring_and_a_maximum_has_one_that_is() {
    assert_eq!(cause(&room(&[3.1, 4.5, 8.0], &[])), Some(Cause::CannotTell));
    assert_eq!(cause(&room(&[3.0, 3.7, 4.3, 8.1, 8.4], &[])), Some(Cause::Above));

    let with_broken = room(&[3.5, 4.0, 4.5, 11.1], &[]);
    assert_eq!(cause(&with_broken), None);
    assert_eq!(finding(warm("highest"), &with_broken).observation.value, Some(11.1));
}

#[test]
fn the_detail_names_only_the_lost_gateways_of_the_room() {
    let mut readings = [probes("live", &[12.0]), probes("lost", &[3.0]), probes("lost-too", &[3.1])].concat();
    let elsewhere = Key::new(NodeId::new("elsewhere").unwrap(), Channel::new("hall/temp").unwrap());
    readings.push((elsewhere, Reading::new(21.0, NOW)));
    let (key, reading) = probes("for-weeks", &[3.0]).remove(0);
    readings.push((key, Reading { time: NOW - Duration::from_secs(20 * 86_400), ..reading }));

    let detail = finding(warm("cold"), &readings).observation.detail.unwrap();
    assert!(detail.contains("lost gateways (lost, lost-too);"), "{detail:?}");
}
