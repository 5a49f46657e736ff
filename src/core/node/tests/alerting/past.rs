//! Late readings of a room are judged together with its other probes.

use super::*;
use sensorctl_fusion::params::GroupRule;

const PAST: [(Option<Cause>, Option<Ending>); 1] = [(Some(Cause::Above), Some(Ending::Past))];

/// Three probes of one gateway, and of three gateways.
pub(super) const ONE_GATEWAY: [(&str, &str); 3] = [("gw-1", "a/temp"), ("gw-1", "b/temp"), ("gw-1", "c/temp")];
pub(super) const THREE_GATEWAYS: [(&str, &str); 3] = [("gw-1", "a/temp"), ("gw-2", "b/temp"), ("gw-3", "c/temp")];

/// A room whose probes have shown these values 70 s ago.
pub(super) fn room(probes: [(&str, &str); 3], values: [f64; 3]) -> Fleet {
    let rule = Rule { sensor: None, group: Some("*".into()), ..warm() };
    let mut fleet = Fleet::with(FLAT, rule, |params| {
        let room = GroupRule { name: "room".into(), channels: vec!["*/temp".into()], ..GroupRule::default() };
        params.fusion = Rules::new(FusionParams { groups: vec![room], ..FusionParams::default() }).unwrap();
        params.retain = SECONDS(3600);
    });
    for ((node, channel), value) in probes.into_iter().zip(values) {
        fleet.put_reading(node, channel, celsius(&fleet, value, 0));
    }
    assert_eq!(fleet.states(70), []);
    fleet
}

pub(super) fn celsius(fleet: &Fleet, value: f64, age_s: u64) -> Reading {
    let reading = Reading::new(value, fleet.world.now.wall - SECONDS(age_s));
    Reading { unit: Some("°C".into()), sigma: Some(0.2), ..reading }
}

/// Uploads values that are 60, 40 and 20 s old.
fn upload(fleet: &mut Fleet, (node, channel): (&str, &str), values: [f64; 3]) {
    for (value, age_s) in values.into_iter().zip([60, 40, 20]) {
        fleet.put_reading(node, channel, celsius(fleet, value, age_s));
    }
}

#[test]
#[ignore = "long"]
fn late_readings_of_an_outvoted_probe_send_nothing() {
    for (probes, others_report) in [(ONE_GATEWAY, false), (THREE_GATEWAYS, false), (THREE_GATEWAYS, true)] {
        let mut fleet = room(probes, [3.0, 3.1, 8.0]);
        if others_report {
            for (node, channel) in &probes[..2] {
                fleet.put_reading(node, channel, celsius(&fleet, 3.0, 0));
            }
        }
        fleet.restart(probes[2].0);
        upload(&mut fleet, probes[2], [8.2, 8.3, 8.2]);
        assert_eq!(fleet.states(30), [], "{probes:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_probe_whose_late_readings_begin_first_is_outvoted_too() {
    let mut fleet = room(ONE_GATEWAY, [3.0, 3.1, 8.0]);
    upload(&mut fleet, ONE_GATEWAY[2], [8.2, 8.3, 8.2]);
    for (node, channel) in &ONE_GATEWAY[..2] {
        fleet.put_reading(node, channel, celsius(&fleet, 3.0, 15));
    }
    assert_eq!(fleet.states(30), []);
}

#[test]
#[ignore = "long"]
fn uploads_do_not_outvote_each_other() {
    for (probes, pause_s) in [(ONE_GATEWAY, 0), (ONE_GATEWAY, 6), (THREE_GATEWAYS, 0), (THREE_GATEWAYS, 6)] {
        let mut fleet = room(probes, [3.0, 3.1, 3.0]);
        for (node, channel) in probes {
            upload(&mut fleet, (node, channel), [9.0, 9.0, 3.0]);
            fleet.put_reading(node, channel, celsius(&fleet, 3.0, 0));
            fleet.world.pass(SECONDS(pause_s));
        }
        assert_eq!(fleet.causes(30), PAST, "{probes:?}, {pause_s} s apart");
    }
}

#[test]
#[ignore = "long"]
fn an_excursion_of_a_room_with_a_slow_clock_gives_one_alarm() {
    for (interval_s, warm_readings) in [(1, 8), (1, 70), (5, 1), (5, 10)] {
        let mut fleet = Fleet::retaining(SINGLE, warm_room());
        fleet.put("gw-1", 1.0);
        fleet.states(30);

        for value in [vec![1.0; 3], vec![9.0; warm_readings], vec![1.0; 3]].concat() {
            fleet.put_batch("gw-1", &[(value, 20)]);
            fleet.world.pass(SECONDS(interval_s));
        }
        assert_eq!(fleet.causes(20), [(Some(Cause::Above), None), (None, None)], "{interval_s} s, {warm_readings}");
    }
}

#[test]
fn an_excursion_of_a_room_that_outlasts_a_restart_gives_one_alarm() {
    let mut fleet = Fleet::retaining(SINGLE, warm_room());
    fleet.put("gw-1", 1.0);
    fleet.states(70);

    fleet.restart("gw-1");
    fleet.put_batch("gw-1", &[(1.0, 50), (9.0, 40), (9.0, 20), (9.0, 5), (9.0, 0)]);
    assert_eq!(fleet.causes(20), [(Some(Cause::Above), None)]);
}
