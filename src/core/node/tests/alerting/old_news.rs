//! Property: no all-clear rests on a bridge's cache, or on a queue that another reader has overtaken.

use super::readers::{READERS, dequeue, led_by_first, of_probe, report};
use super::*;
use State::{Over, Ringing};
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::note::CACHED;

fn send_cache(fleet: &mut Fleet, nodes: &[&str], value: f64) {
    for node in nodes {
        let reading = of_probe(value, fleet.world.now.wall);
        fleet.put_reading(node, "temp", Reading { quality: Quality::Uncertain, note: Some(CACHED.into()), ..reading });
    }
}

#[test]
#[ignore = "long"]
fn an_alarm_ends_only_with_its_condition() {
    for_timelines(24, |rng| {
        let rule = Rule { for_ms: one_of(rng, &[0, 4000]), ..one_of(rng, &[warm(), warm_room()]) };
        let mut fleet = led_by_first(rule);
        let mut readers = READERS;
        rng.shuffle(&mut readers);
        let [present, absent] = readers;
        report(&mut fleet, &readers, 1.0);
        fleet.states(2);

        // The excursion begins while one reader is off, whose queue has no room for it.
        let from = fleet.world.now.wall;
        fleet.world.kill(absent);
        let queued: Vec<f64> = (0..rng.below(3)).map(|_| one_of(rng, &[1.5, 8.0])).chain([1.2]).collect();
        for value in &queued {
            report(&mut fleet, &[present], *value);
            fleet.states(2);
        }
        fleet.states(2);
        report(&mut fleet, &[present], 9.0);
        let before = fleet.states(14);

        fleet.restart(absent);
        let mut events = Vec::new();
        if rng.chance(0.7) {
            events.push("queue");
            dequeue(&mut fleet, absent, &queued, from);
        }
        for _ in 0..rng.below(4) {
            fleet.world.pass(rng.between(SECONDS(2), SECONDS(7)));
            let event = one_of(rng, &["cache", "cache", "report", "restart"]);
            match event {
                "cache" => send_cache(&mut fleet, &readers[..=rng.below(2)], 1.0),
                "report" => report(&mut fleet, &[one_of(rng, &readers)], 9.1),
                _ => fleet.restart(one_of(rng, &readers)),
            }
            events.push(event);
        }
        let during = fleet.states(9);

        report(&mut fleet, &[one_of(rng, &readers)], 1.3);
        let after = fleet.states(4);
        if before.last() == Some(&Ringing) && during.is_empty() && after == [Over] {
            return Ok(());
        }
        Err(format!("{queued:?} {events:?}: {before:?}, then {during:?}, and {after:?} for a good value"))
    });
}

#[test]
#[ignore = "long"]
fn the_queue_of_a_sole_reader_and_a_resumed_value_give_an_all_clear() {
    for (rule, is_suspended) in [(warm(), false), (warm(), true), (warm_room(), false), (warm_room(), true)] {
        let mut fleet = led_by_first(rule);
        report(&mut fleet, &READERS[usize::from(is_suspended)..], 9.0);
        assert_eq!(fleet.states(5), [Ringing]);
        let from = fleet.world.now.wall;
        fleet.world.kill("gw-2");
        fleet.states(20);

        dequeue(&mut fleet, "gw-3", &[1.0], from);
        if is_suspended {
            let now = fleet.world.now.wall;
            fleet.put_reading("gw-3", "temp", Reading { value: None, quality: Quality::Bad, ..of_probe(0.0, now) });
            assert_eq!(fleet.states(10), []);
            fleet.put_reading("gw-3", "temp", Reading { queued_s: Some(21), ..of_probe(1.0, now + SECONDS(1)) });
        }
        assert_eq!(fleet.states(10), [Over]);
    }
}

#[test]
fn a_cache_starts_an_alarm_only_with_a_value_beyond_the_limit() {
    for rule in [warm(), warm_room()] {
        let mut fleet = Fleet::retaining(SINGLE, rule);
        report(&mut fleet, &["gw-1"], 1.0);
        send_cache(&mut fleet, &["gw-1"], 2.0);
        assert_eq!(fleet.states(60), []);
        send_cache(&mut fleet, &["gw-1"], 9.0);
        assert_eq!(fleet.causes(3), [(Some(Cause::Above), None)]);
    }
}

#[test]
fn a_cache_does_not_end_the_alarm_of_a_silent_sensor() {
    let mut fleet = Fleet::retaining(SINGLE, silent(20));
    report(&mut fleet, &["gw-1"], 1.0);
    assert_eq!(fleet.states(25), [Ringing]);
    send_cache(&mut fleet, &["gw-1"], 2.0);
    assert_eq!(fleet.states(10), []);
    report(&mut fleet, &["gw-1"], 2.0);
    assert_eq!(fleet.states(3), [Over]);
}

#[test]
fn a_good_value_with_the_note_of_the_cache_raises_an_alarm_and_ends_none() {
    for rule in [warm(), warm_room()] {
        let mut fleet = Fleet::retaining(SINGLE, rule);
        let disputed = |fleet: &mut Fleet, value: f64| {
            let now = fleet.world.now.wall;
            let reading = Reading { note: Some(CACHED.into()), cached_since: Some(now), ..Reading::new(value, now) };
            fleet.put_reading("gw-1", "temp", reading);
            fleet.states(10)
        };
        assert_eq!(disputed(&mut fleet, 9.0), [Ringing]);
        assert_eq!(disputed(&mut fleet, 1.0), []);

        fleet.put("gw-1", 1.1);
        assert_eq!(fleet.states(5), [Over]);
    }
}
