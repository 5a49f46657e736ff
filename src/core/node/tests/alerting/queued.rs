//! Values that have waited at a broker, and have the time of their arrival.

use super::*;
use crate::alarm::about::TIME_UNCERTAIN;
use crate::reading::Quality;

fn deliver(fleet: &mut Fleet, values: &[f64], queued_s: u32) {
    for value in values {
        let reading = Reading::new(*value, fleet.world.now.wall);
        fleet.put_reading("gw-1", "temp", Reading { quality: Quality::Uncertain, queued_s: Some(queued_s), ..reading });
        fleet.world.pass(Duration::from_millis(1));
    }
}

#[test]
fn a_queued_excursion_is_reported_as_past_if_it_can_have_lasted() {
    for (for_ms, queued_s, peak, messages) in
        [(0, 70, 14.0, 1), (600_000, 3600, 14.0, 1), (600_000, 70, 14.0, 0), (0, 70, 4.0, 0)]
    {
        for rule in [warm(), warm_room()] {
            let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms, ..rule });
            fleet.put("gw-1", 1.0);
            fleet.states(70);
            deliver(&mut fleet, &[1.0, peak - 2.0, peak, peak - 1.0, 1.0, peak - 3.0, 1.0], queued_s);
            fleet.world.pass(SECONDS(30));
            assert_eq!(fleet.world.told.len(), messages, "{for_ms} {queued_s} {peak}");
            for (_, Notification { alarm, .. }) in &fleet.world.told {
                assert_eq!((alarm.ended, alarm.sight.value), (Some(Ending::Past), Some(peak)));
                assert_eq!(alarm.sight.detail.as_deref(), Some(TIME_UNCERTAIN));
            }
        }
    }
}

#[test]
fn a_sensor_has_its_usual_time_after_a_queued_value_unless_that_is_beyond_the_limit() {
    for rule in [warm(), warm_room()] {
        let after_queued = |value| {
            let mut fleet = Fleet::retaining(SINGLE, rule.clone());
            let reading = Reading { interval_s: Some(120), ..Reading::new(value, fleet.world.now.wall) };
            fleet.put_reading("gw-1", "temp", Reading { quality: Quality::Uncertain, queued_s: Some(130), ..reading });
            fleet
        };
        let mut cold = after_queued(1.0);
        assert_eq!(cold.states(200), []);
        assert_eq!(cold.causes(120), [(Some(Cause::CannotTell), None)], "the sensor has not reported again");
        assert!(after_queued(9.0).states(60).contains(&State::Ringing));
    }
}

#[test]
fn a_queued_value_ends_no_alarm() {
    for rule in [warm(), warm_room(), silent(60)] {
        let mut fleet = Fleet::retaining(SINGLE, rule);
        fleet.put("gw-1", 9.0);
        assert_eq!(fleet.states(70), [State::Ringing]);
        deliver(&mut fleet, &[9.0, 1.0], 70);
        assert_eq!(fleet.states(20), []);
        fleet.put("gw-1", 1.0);
        assert_eq!(fleet.states(5), [State::Over]);
    }
}

#[test]
fn a_queued_excursion_that_goes_on_says_so() {
    let mut fleet = Fleet::retaining(SINGLE, warm());
    deliver(&mut fleet, &[1.0, 9.0], 70);
    fleet.world.pass(SECONDS(1));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(15));
    assert!(fleet.world.told[1].1.alarm.sight.detail.as_ref().unwrap().starts_with("it is still beyond the limit"));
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
fn the_queued_excursion_of_a_slow_sensor_is_sent_once_although_its_values_stay_good() {
    for (for_ms, expected) in [(0, &[State::Ringing, State::Over][..]), (60_000, &[State::Over]), (600_000, &[])] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { for_ms, ..warm() });
        for value in [9.0, 9.0, 1.0] {
            let reading = Reading { queued_s: Some(180), ..Reading::new(value, fleet.world.now.wall) };
            fleet.put_reading("gw-1", "temp", reading);
            fleet.world.pass(Duration::from_millis(1));
        }
        assert_eq!(fleet.states(30), expected);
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
