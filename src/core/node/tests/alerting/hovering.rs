//! A value at its limit sends few messages, and hides no clear change.

use super::*;
use State::{Over, Ringing};

/// Writes each value and waits. Returns what the receiver has got.
fn play(fleet: &mut Fleet, node: &str, values: &[f64], seconds: u64) -> Vec<State> {
    for value in values {
        fleet.put(node, *value);
        fleet.world.pass(SECONDS(seconds));
    }
    fleet.states(0)
}

fn hovering(regions: &[(&str, &[&str])], node: &str, rule: Rule) -> Fleet {
    let mut fleet = Fleet::retaining(regions, rule);
    assert_eq!(play(&mut fleet, node, &[5.1, 4.9].repeat(8), 10), [Ringing, Over, Ringing]);
    fleet
}

#[test]
fn a_hovering_value_sends_at_most_ten_messages_an_hour_at_any_pace() {
    for (warm_minutes, good_minutes) in [(1, 3), (1, 16), (16, 1)] {
        let mut fleet = Fleet::retaining(SINGLE, warm());
        let values = [[5.1].repeat(warm_minutes), [4.9].repeat(good_minutes)].concat().repeat(30);
        let count = play(&mut fleet, "gw-1", &values[..60], 60).len();
        assert!((3..=10).contains(&count), "{count} for {warm_minutes} and {good_minutes}");
        assert!(fleet.world.nodes["gw-1"].alarms().unwrap().alarms.len() <= 2);
    }
}

#[test]
fn clear_excursions_and_recoveries_are_sent_at_once() {
    for (regions, node, rule) in [(SINGLE, "gw-1", warm()), (FLAT, "gw-2", warm_room()), (SITES, "shop-1", warm())] {
        let mut fleet = hovering(regions, node, rule);
        assert_eq!(play(&mut fleet, node, &[1.0], 5), [Over]);
        assert_eq!(play(&mut fleet, node, &[5.1, 4.9, 5.1], 5), [Ringing]);
        assert_eq!(play(&mut fleet, node, &[9.0], 7), [Over, Ringing]);
        assert_eq!(play(&mut fleet, node, &[4.9], 5), [Over]);
    }
}

#[test]
fn the_state_follows_the_value_and_an_acknowledgement_hides_no_thaw() {
    let mut fleet = hovering(SINGLE, "gw-1", warm());
    let ringing =
        |fleet: &Fleet| fleet.world.nodes["gw-1"].alarms().unwrap().alarms.iter().find(|it| it.is_on()).cloned();
    assert_eq!(ringing(&fleet), None);
    assert_eq!(play(&mut fleet, "gw-1", &[5.1], 5), []);
    fleet.world.ask("gw-1", Command::SeeAlarm { number: ringing(&fleet).unwrap().number.unwrap() });
    assert_eq!(play(&mut fleet, "gw-1", &[9.0], 5), [Over, Ringing]);
    assert_eq!(ringing(&fleet).unwrap().seen, None);
}

#[test]
fn a_value_that_stays_on_one_side_is_sent_after_15_minutes_and_is_not_undelivered_meanwhile() {
    for (value, expected) in [(4.9, &[Over][..]), (5.1, &[Over, Ringing])] {
        let mut fleet = hovering(SINGLE, "gw-1", warm());
        assert_eq!(play(&mut fleet, "gw-1", &[value; 14], 60), []);
        assert!(!has_undelivered_alarm(&fleet.world.nodes["gw-1"], fleet.world.now.wall));
        assert_eq!(play(&mut fleet, "gw-1", &[value; 2], 60), expected);
    }
}

#[test]
fn a_restart_neither_sends_nor_loses_what_is_held() {
    let mut fleet = hovering(FLAT, "gw-2", warm());
    fleet.restart("gw-1");
    assert_eq!(play(&mut fleet, "gw-2", &[4.9, 5.1].repeat(4), 10), []);
    assert_eq!(play(&mut fleet, "gw-2", &[1.0], 5), [Over]);
}

#[test]
fn a_probe_that_dies_while_it_hovers_is_sent() {
    assert_eq!(hovering(SINGLE, "gw-1", warm()).causes(400).last(), Some(&(Some(Cause::CannotTell), None)));
}

#[test]
fn each_opening_of_a_door_is_sent() {
    for limit in [0.0, 0.5, 0.99] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { above: Some(limit), ..warm() });
        assert_eq!(play(&mut fleet, "gw-1", &[1.0, 0.0].repeat(15), 4), [Ringing, Over].repeat(15));
    }
}

#[test]
fn uploads_of_a_hovering_value_are_sent_once_and_a_clear_excursion_again() {
    let mut fleet = Fleet::retaining(SINGLE, warm());
    let messages = [5.1, 5.1, 5.1, 9.0].map(|peak| {
        fleet.put_batch("gw-1", &[(peak, 30), (4.9, 20)]);
        fleet.states(60).len()
    });
    assert_eq!(messages, [1, 0, 0, 1]);
}

#[test]
fn a_held_all_clear_has_the_present_value_or_is_replaced_by_the_thaw() {
    for (value, expected) in [(1.0, (None, Some(1.0))), (9.0, (Some(Ending::Replaced), Some(4.9)))] {
        let mut fleet = hovering(SINGLE, "gw-1", warm());
        assert_eq!(play(&mut fleet, "gw-1", &[5.2, 4.6].repeat(3), 5), []);
        fleet.put("gw-1", value);
        fleet.world.pass(SECONDS(5));
        let end = &fleet.world.told[0].1.alarm;
        assert_eq!((end.ended, end.sight.value), expected);
    }
}

#[test]
fn an_alarm_escalates_only_after_it_was_sent() {
    let rule = Rule { escalate: vec!["boss".into()], escalate_after_ms: Some(60_000), ..warm() };
    let mut fleet = Fleet::with(SINGLE, rule, |params| params.alarms.sends.extend(["boss".to_owned()]));
    play(&mut fleet, "gw-1", &[5.1, 4.9].repeat(3), 10);
    assert_eq!(play(&mut fleet, "gw-1", &[5.1; 8], 10), []);
    assert_eq!(play(&mut fleet, "gw-1", &[9.0; 8], 10), [Over, Ringing, Ringing]);
}
