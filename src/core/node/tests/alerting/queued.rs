//! Values that have waited at a broker, and have the time of their arrival.

use super::past::{ONE_GATEWAY, THREE_GATEWAYS, celsius, room};
use super::*;
use State::{Over, Ringing};
use sensorctl_values::reading::Quality;

/// Longer than the default `ttl`.
const LONG_S: u32 = 400;

fn deliver_to(fleet: &mut Fleet, (node, channel): (&str, &str), values: &[f64], queued_s: u32) {
    for value in values {
        let reading = Reading { quality: Quality::Uncertain, queued_s: Some(queued_s), ..celsius(fleet, *value, 0) };
        fleet.put_reading(node, channel, reading);
        fleet.world.pass(Duration::from_millis(1));
    }
}

fn deliver(fleet: &mut Fleet, values: &[f64], queued_s: u32) {
    deliver_to(fleet, ("gw-1", "temp"), values, queued_s);
}

fn report(fleet: &mut Fleet, value: f64) {
    fleet.put_reading("gw-1", "temp", celsius(fleet, value, 0));
}

/// A gateway that has just restarted. Its sensor has shown `value` before, and any alarm is acknowledged.
fn restarted(rule: Rule, value: f64) -> Fleet {
    let mut fleet = Fleet::retaining(SINGLE, rule);
    report(&mut fleet, 1.0);
    fleet.states(2);
    report(&mut fleet, value);
    fleet.states(5);
    fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    fleet.states(5);

    fleet.world.kill("gw-1");
    fleet.world.pass(SECONDS(70));
    fleet.restart("gw-1");
    fleet
}

fn is_unacknowledged(fleet: &Fleet) -> bool {
    fleet.world.nodes["gw-1"]
        .alarms()
        .unwrap()
        .alarms
        .iter()
        .any(|alarm| alarm.state == Ringing && alarm.seen.is_none())
}

#[test]
#[ignore = "long"]
fn a_queued_excursion_is_sent_without_a_duration_if_it_may_have_lasted() {
    for (for_ms, queued_s, peak, messages) in
        [(0, 70, 14.0, 1), (600_000, 601, 14.0, 1), (600_000, 70, 14.0, 0), (0, 70, 4.0, 0)]
    {
        for rule in [warm(), warm_room()] {
            let mut fleet = restarted(Rule { for_ms, ..rule }, 1.0);
            deliver(&mut fleet, &[1.0, peak - 2.0, peak, peak - 1.0, 1.0, peak - 3.0, 1.0], queued_s);
            let arrival = fleet.world.now.wall;
            fleet.world.pass(SECONDS(50));

            assert_eq!(fleet.world.notified.len(), messages, "{for_ms} {queued_s} {peak}");
            for (_, Notification { alarm, .. }) in &fleet.world.notified {
                assert_eq!((alarm.ended, alarm.observation.value), (Some(Ending::Past), Some(peak)));
                assert!(alarm.observation.is_undated());
                let outage = [arrival - SECONDS(queued_s.into()), arrival];
                for (stated, bound) in [alarm.since, alarm.ended_at.unwrap()].into_iter().zip(outage) {
                    assert!(stated.millis_after(bound).abs() < 2000, "{stated} is not {bound}");
                }
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn a_queued_excursion_that_goes_on_rings_once_and_its_delay_counts_from_the_arrival() {
    for rule in [warm(), warm_room()] {
        for (for_s, queued_s) in [(0, 70), (60, 70), (60, LONG_S)] {
            let mut fleet = restarted(Rule { for_ms: for_s * 1000, ..rule.clone() }, 1.0);
            deliver(&mut fleet, &[1.0, 8.0, 9.0], queued_s);
            assert_eq!(fleet.states(for_s.saturating_sub(2)), []);
            assert_eq!(fleet.causes(12), [(Some(Cause::Above), None)], "{rule:?} {for_s}");
            assert_eq!(fleet.states(100), []);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_queued_excursion_that_the_next_report_ends_is_sent_if_it_may_have_lasted() {
    for rule in [warm(), warm_room()] {
        for (for_s, report_after_s, messages) in [(0, 1, 1), (100, 40, 1), (100, 10, 0)] {
            let mut fleet = restarted(Rule { for_ms: for_s * 1000, ..rule.clone() }, 1.0);
            deliver(&mut fleet, &[9.0], 70);
            fleet.world.pass(SECONDS(report_after_s));
            report(&mut fleet, 1.0);
            let expected = vec![(Some(Cause::Above), Some(Ending::Past)); messages];
            assert_eq!(fleet.causes(30), expected, "{rule:?} {for_s} {report_after_s}");
        }
    }
}

#[test]
fn a_queued_good_value_ends_an_alarm_and_the_next_crossing_rings() {
    for rule in [warm(), warm_room()] {
        let mut fleet = restarted(rule, 9.0);
        deliver(&mut fleet, &[9.0, 1.0], 70);
        assert_eq!(fleet.causes(20), [(None, None)]);
        report(&mut fleet, 9.0);
        assert_eq!(fleet.states(5), [Ringing]);
    }
}

#[test]
#[ignore = "long"]
fn a_queued_good_value_that_may_be_outdated_gives_no_all_clear_and_hides_no_crossing() {
    for rule in [warm(), warm_room()] {
        for (queued_s, is_offline, next) in [(LONG_S, false, 9.0), (70, true, 9.0), (LONG_S, false, 1.0)] {
            let mut fleet = restarted(rule.clone(), 9.0);
            deliver(&mut fleet, &[1.0], queued_s);
            if is_offline {
                let bad = Reading { value: None, quality: Quality::Bad, ..celsius(&fleet, 0.0, 0) };
                fleet.put_reading("gw-1", "temp", bad);
            }
            assert_eq!(fleet.states(20), [], "{rule:?} {queued_s}");

            report(&mut fleet, next);
            assert_eq!(fleet.states(20), [if next > 5.0 { Ringing } else { Over }], "{rule:?} {queued_s}");
            assert_eq!(is_unacknowledged(&fleet), next > 5.0);
        }
    }
}

#[test]
#[ignore = "long"]
fn an_acknowledged_alarm_rings_again_only_if_the_queue_has_interrupted_it() {
    for rule in [warm(), warm_room()] {
        for (values, messages) in [([9.0, 9.5], 0), ([1.0, 9.0], 1)] {
            let mut fleet = restarted(rule.clone(), 9.0);
            deliver(&mut fleet, &values, 70);
            assert_eq!(fleet.states(60), vec![Ringing; messages], "{rule:?} {values:?}");
            assert_eq!(is_unacknowledged(&fleet), messages == 1);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_queued_good_value_restarts_the_delay() {
    for rule in [warm(), warm_room()] {
        for (values, due_s) in [([9.0, 9.5], 20), ([1.0, 9.0], 100)] {
            let mut fleet = restarted(Rule { for_ms: 100_000, ..rule.clone() }, 9.0);
            deliver(&mut fleet, &values, 70);
            assert_eq!(fleet.states(due_s - 4), [], "{rule:?} {values:?}");
            assert_eq!(fleet.states(10), [Ringing], "{rule:?} {values:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_sensor_has_its_ttl_to_report_again_after_a_queued_value() {
    for rule in [warm(), warm_room(), silent(0)] {
        let mut fleet = restarted(rule, 1.0);
        deliver(&mut fleet, &[1.0], 70);
        assert_eq!(fleet.states(290), []);
        assert_eq!(fleet.states(60), [Ringing]);
    }
}

#[test]
#[ignore = "long"]
fn queued_readings_of_a_room_are_judged_with_all_its_probes() {
    for probes in [ONE_GATEWAY, THREE_GATEWAYS] {
        let mut fleet = room(probes, [3.0, 3.1, 8.0]);
        deliver_to(&mut fleet, probes[2], &[8.2, 3.0, 8.3], 66);
        assert_eq!(fleet.states(30), [], "{probes:?}");

        let mut fleet = room(probes, [3.0, 3.1, 3.0]);
        for value in [9.0, 3.0] {
            for probe in probes {
                deliver_to(&mut fleet, probe, &[value], 66);
            }
        }
        assert_eq!(fleet.causes(30), [(Some(Cause::Above), Some(Ending::Past))], "{probes:?}");
    }
}

#[test]
fn an_excursion_of_a_group_that_arrives_at_a_start_is_sent() {
    for (peak, is_sent) in [(9.0, true), (4.0, false)] {
        let mut fleet = Fleet::retaining(SINGLE, warm_room());
        fleet.put("gw-1", 1.0);
        fleet.states(10);
        fleet.restart("gw-1");
        for value in [peak, 1.0] {
            let readings = vec![(Channel::new("temp").unwrap(), Reading::new(value, fleet.world.now.wall))];
            fleet.world.queue.push_back(("gw-1".into(), Event::Sensed { readings }));
        }
        assert_eq!(fleet.states(20).contains(&State::Ringing), is_sent);
    }
}

#[test]
fn a_late_value_of_a_group_lasts_until_the_next_upload_unless_a_timely_one_follows() {
    for is_followed in [true, false] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms: 60_000, ..warm_room() });
        let put = |fleet: &mut Fleet, value, age_s| {
            let reading = Reading::new(value, fleet.world.now.wall - SECONDS(age_s));
            fleet.put_reading("gw-1", "temp", Reading { interval_s: Some(3600), ..reading });
        };
        // With a newer reading in place, the late ones count only for the past.
        put(&mut fleet, 1.0, 0);
        fleet.states(10);
        put(&mut fleet, 9.0, 300);
        fleet.states(10);
        if is_followed {
            put(&mut fleet, 1.0, 0);
        }
        fleet.states(10);
        put(&mut fleet, 1.0, 100);
        assert_eq!(fleet.states(20).is_empty(), is_followed);
    }
}
