//! A pair of thermometers that report every 14 s: one spike wakes nobody, and a lasting contradiction does.

use super::*;
use sensorctl_values::reading::Quality;

fn pair(rule: Rule) -> Fleet {
    let rule = Rule { sensor: None, group: Some("main".into()), quantity: Some("temp".into()), ..rule };
    Fleet::new(&[("main", &["gw-1", "gw-2"])], rule)
}

/// Lets both report, one after the other, and returns the causes of all messages since the first report.
fn report(fleet: &mut Fleet, first: Reading, second: f64) -> Vec<Option<Cause>> {
    fleet.put_reading("gw-1", "temp", Reading { time: fleet.world.now.wall, ..first });
    fleet.world.pass(SECONDS(7));
    fleet.put_reading("gw-2", "temp", Reading { time: fleet.world.now.wall, ..good(second) });
    fleet.world.pass(SECONDS(7));
    fleet.world.notified.iter().map(|(_, it)| it.alarm.observation.cause).collect()
}

fn begin(rule: Rule, value: f64) -> Fleet {
    let mut fleet = pair(rule);
    report(&mut fleet, good(value), value);
    fleet.world.notified.clear();
    fleet
}

fn good(value: f64) -> Reading {
    Reading { unit: Some("°C".into()), ..Reading::new(value, Wall::default()) }
}

fn spike(value: f64) -> Reading {
    Reading { quality: Quality::Uncertain, note: Some("spike: leapt".into()), ..good(value) }
}

#[test]
#[ignore = "long"]
fn one_spike_sends_nothing_and_a_second_reading_that_contradicts_does() {
    let disagree = Rule { above: None, when: Some(When::Disagree), ..warm() };
    // The second is not marked, as after a restart of its gateway.
    for wrong in [spike(768.0), Reading { interval_s: Some(14), ..good(768.0) }] {
        for (rule, cause) in [(warm(), Cause::CannotTell), (disagree.clone(), Cause::Disagree)] {
            let mut fleet = begin(rule, 1.0);
            assert_eq!(report(&mut fleet, wrong.clone(), 1.0), []);
            assert_eq!(report(&mut fleet, good(1.0), 1.0), []);
            assert_eq!(report(&mut fleet, wrong.clone(), 1.0), []);
            assert_eq!(report(&mut fleet, wrong.clone(), 1.0), [Some(cause)]);
        }
    }
}

#[test]
fn one_spike_does_not_send_a_ringing_alarm_again() {
    let mut fleet = begin(warm(), 9.0);
    assert_eq!(report(&mut fleet, spike(-40.0), 9.0), []);
    assert_eq!(report(&mut fleet, good(9.0), 9.0), []);
    assert_eq!(report(&mut fleet, spike(-40.0), 9.0), []);
    assert_eq!(report(&mut fleet, good(-40.0), 9.0), [Some(Cause::Above)]);
    assert!(fleet.world.notified[0].1.alarm.observation.is_outdated());
}

#[test]
fn a_contradiction_without_a_suspect_does_not_wait_for_the_next_reading() {
    assert_eq!(report(&mut begin(warm(), 1.0), good(40.0), 1.0), [Some(Cause::CannotTell)]);
}

#[test]
fn sensors_that_disagree_have_no_grace() {
    let disagree = Rule { above: None, when: Some(When::Disagree), ..warm() };
    assert_eq!(report(&mut begin(disagree, 1.0), good(40.0), 1.0), [Some(Cause::Disagree)]);
}

#[test]
#[ignore = "long"]
fn an_acknowledged_alarm_of_probes_that_differ_ends_when_both_are_back() {
    let mut fleet = begin(Rule { until: Some(4.5), for_ms: 10_000, ..warm() }, 1.0);
    let mut show = |low: f64, high: f64| {
        for _ in 0..2 {
            report(&mut fleet, good(low), high);
        }
        fleet.world.ask(&fleet.world.leader().unwrap(), Command::SeeAlarm { number: 1 });
        fleet.world.notified.drain(..).next_back().map(|(_, it)| (it.alarm.state, it.alarm.observation.value))
    };
    assert_eq!(show(10.5, 14.3), Some((State::Ringing, Some(10.5))));
    assert_eq!(show(0.5, 4.8), None);
    assert_eq!(show(0.5, 4.3).unwrap().0, State::Over);
    assert_eq!(show(14.5, 18.3), Some((State::Ringing, Some(14.5))));
}

#[test]
fn cannot_tell_has_the_values_of_the_probes() {
    let mut fleet = begin(warm(), -20.0);
    assert_eq!(report(&mut fleet, good(8.0), -20.0), [Some(Cause::CannotTell)]);
    assert_eq!(
        fleet.world.notified[0].1.alarm.observation.detail.as_deref(),
        Some("the sensors differ: gw-1:temp: 8 °C; gw-2:temp: -20 °C")
    );
}

#[test]
#[ignore = "long"]
fn one_of_two_probes_that_flaps_is_held_until_it_is_clearly_worse() {
    let mut fleet = begin(warm(), 0.0);
    for value in [5.1, 4.9].repeat(10) {
        report(&mut fleet, good(value), 0.0);
    }
    assert_eq!(fleet.states(0), [State::Ringing, State::Over].repeat(4)[..7]);
    assert_eq!(report(&mut fleet, good(12.0), 0.0), [None, Some(Cause::CannotTell)]);
}

#[test]
#[ignore = "long"]
fn a_failed_poll_of_the_warm_probe_is_no_all_clear_and_a_dead_probe_delays_none() {
    let failed = Reading { value: None, quality: Quality::Bad, ..good(0.0) };
    let mut fleet = begin(warm(), 1.0);
    for first in [good(40.0), failed.clone(), good(40.0)] {
        assert_eq!(report(&mut fleet, first, 1.0), [Some(Cause::CannotTell)]);
    }
    let mut fleet = begin(warm(), 1.0);
    report(&mut fleet, failed.clone(), 9.0);
    assert_eq!(report(&mut fleet, failed, 1.0), [Some(Cause::Above), None]);
}
