//! A value that crosses its limit again and again sends few messages, and hides no clear change.

use super::*;
use crate::data::alarm::state::flapping::Baseline;
use crate::data::alarm::state::{Alarm, Alarms};
use State::{Over, Ringing};

/// Writes each value and waits. Returns what the receiver has got.
fn play(fleet: &mut Fleet, node: &str, values: &[f64], seconds: u64) -> Vec<State> {
    for value in values {
        fleet.put(node, *value);
        fleet.world.pass(SECONDS(seconds));
    }
    fleet.states(0)
}

/// The fourth all-clear waits, and two further alarms have ended.
fn flapping(regions: &[(&str, &[&str])], node: &str, rule: Rule) -> Fleet {
    let mut fleet = Fleet::retaining(regions, rule);
    assert_eq!(play(&mut fleet, node, &[6.0, 4.0].repeat(6), 6), [Ringing, Over].repeat(4)[..7]);
    fleet
}

/// Writes a value, and returns the alarms as the receiver gets them.
fn sent_for(fleet: &mut Fleet, value: f64, minutes: usize) -> Vec<Alarm> {
    for _ in 0..minutes {
        fleet.put("gw-1", value);
        fleet.world.pass(SECONDS(60));
    }
    fleet.world.notified.drain(..).map(|(_, notification)| notification.alarm).collect()
}

#[test]
#[ignore = "long"]
fn a_flapping_value_sends_at_most_ten_messages_an_hour_at_any_pace() {
    for (warm_minutes, good_minutes) in [(1, 3), (1, 16), (16, 1)] {
        let mut fleet = Fleet::retaining(SINGLE, warm());
        let values = [[5.1].repeat(warm_minutes), [4.9].repeat(good_minutes)].concat().repeat(30);
        let count = play(&mut fleet, "gw-1", &values[..60], 60).len();
        assert!((7..=10).contains(&count), "{count} for {warm_minutes} and {good_minutes}");
        assert!(fleet.world.nodes["gw-1"].alarms().unwrap().alarms.len() <= 2);
    }
}

#[test]
#[ignore = "long"]
fn a_clearly_worse_value_is_sent_at_once_and_is_the_next_to_compare_with() {
    for (regions, node, rule) in [(SINGLE, "gw-1", warm()), (FLAT, "gw-2", warm_room()), (SITES, "shop-1", warm())] {
        let mut fleet = flapping(regions, node, rule);
        assert_eq!(play(&mut fleet, node, &[6.9, -3.0, 6.0], 6), []);
        assert_eq!(play(&mut fleet, node, &[7.1], 7), [Over, Ringing]);
        assert_eq!(play(&mut fleet, node, &[4.0, 9.0, 4.0], 6), []);
        assert_eq!(play(&mut fleet, node, &[9.5], 7), [Over, Ringing]);
    }
}

#[test]
fn the_state_follows_the_value_and_an_acknowledgement_hides_no_thaw() {
    let mut fleet = flapping(SINGLE, "gw-1", warm());
    let ringing =
        |fleet: &Fleet| fleet.world.nodes["gw-1"].alarms().unwrap().alarms.iter().find(|it| it.is_on()).cloned();
    assert_eq!(ringing(&fleet), None);
    assert_eq!(play(&mut fleet, "gw-1", &[6.0], 5), []);
    fleet.world.ask("gw-1", Command::SeeAlarm { number: ringing(&fleet).unwrap().number.unwrap() });
    assert_eq!(play(&mut fleet, "gw-1", &[9.0], 5), [Over, Ringing]);
    assert_eq!(ringing(&fleet).unwrap().seen, None);
}

#[test]
#[ignore = "long"]
fn what_was_held_is_sent_as_one_message_after_15_minutes_on_one_side() {
    for (value, ending, messages) in [(4.5, None, 1), (6.0, Some(Ending::Replaced), 2)] {
        let mut fleet = flapping(SINGLE, "gw-1", warm());
        assert_eq!(play(&mut fleet, "gw-1", &[6.5, 4.5], 5), []);
        assert_eq!(sent_for(&mut fleet, value, 14), []);
        assert!(!has_undelivered_alarm(&fleet.world.nodes["gw-1"], fleet.world.now.wall));

        let sent = sent_for(&mut fleet, value, 2);
        assert_eq!(
            (sent.len(), sent[0].state, sent[0].ended, sent[0].observation.value),
            (messages, Over, ending, Some(4.5))
        );
        assert_eq!(sent[0].observation.detail.as_deref(), Some("3 further alarms were held back, the worst with 6.5"));
    }
}

#[test]
#[ignore = "long"]
fn an_alarm_after_an_all_clear_is_never_held() {
    let mut fleet = flapping(SINGLE, "gw-1", warm());
    assert_eq!(play(&mut fleet, "gw-1", &[4.0; 16], 60), [Over]);
    assert_eq!(play(&mut fleet, "gw-1", &[5.1, 4.0, 5.1], 5), [Ringing]);
}

#[test]
#[ignore = "long"]
fn a_restart_neither_sends_nor_loses_what_is_held() {
    let mut fleet = flapping(FLAT, "gw-2", warm());
    fleet.restart("gw-1");
    assert_eq!(play(&mut fleet, "gw-2", &[4.0, 6.0].repeat(4), 10), []);
    assert_eq!(play(&mut fleet, "gw-2", &[9.0], 5), [Over, Ringing]);
}

#[test]
#[ignore = "long"]
fn an_all_clear_after_a_reboot_waits_only_if_it_is_the_fourth() {
    for (earlier, at_once, later) in [(2, &[Over][..], &[][..]), (3, &[], &[Over])] {
        let mut fleet = Fleet::retaining(&SITES[..2], warm());
        let values = [[6.0, 4.0].repeat(earlier), vec![6.0]].concat();
        assert_eq!(play(&mut fleet, "shop-1", &values, 6).len(), values.len());

        fleet.restart("shop-1");
        assert_eq!(play(&mut fleet, "shop-1", &[4.0], 60), at_once);
        assert_eq!(play(&mut fleet, "shop-1", &[4.0; 15], 60), later);
    }
}

#[test]
#[ignore = "long"]
fn another_cause_is_sent() {
    assert_eq!(flapping(SINGLE, "gw-1", warm()).causes(400).last(), Some(&(Some(Cause::CannotTell), None)));

    let mut fleet = flapping(SINGLE, "gw-1", Rule { below: Some(2.0), ..warm() });
    assert_eq!(play(&mut fleet, "gw-1", &[1.9], 5), [Over, Ringing]);
}

#[test]
#[ignore = "long"]
fn each_opening_of_a_door_is_sent() {
    for limit in [0.0, 0.5, 0.99] {
        let mut fleet = Fleet::retaining(SINGLE, Rule { above: Some(limit), ..warm() });
        assert_eq!(play(&mut fleet, "gw-1", &[1.0, 0.0].repeat(15), 4), [Ringing, Over].repeat(15));
    }
}

#[test]
#[ignore = "long"]
fn uploads_of_a_flapping_value_are_sent_later_as_one_message() {
    let mut fleet = Fleet::retaining(SINGLE, warm());
    let messages = [6.0, 6.0, 6.0, 6.0, 6.5, 6.0, 9.0].map(|peak| {
        fleet.put_batch("gw-1", &[(peak, 30), (4.0, 20)]);
        fleet.states(60).len()
    });
    assert_eq!(messages, [1, 1, 1, 0, 0, 0, 1]);

    let sent = sent_for(&mut fleet, 4.0, 13);
    assert!(
        matches!(&sent[..], [past] if (past.ended, past.observation.value) == (Some(Ending::Past), Some(6.5))),
        "{sent:?}"
    );
}

#[test]
fn a_held_alarm_reaches_its_first_receivers_before_it_escalates() {
    let rule = Rule { escalate: vec!["boss".into()], escalate_after_ms: Some(60_000), ..warm() };
    let mut fleet = Fleet::with(SINGLE, rule, |params| params.alarms.sends.extend(["boss".to_owned()]));
    play(&mut fleet, "gw-1", &[5.1, 4.9].repeat(4), 10);
    assert_eq!(play(&mut fleet, "gw-1", &[5.1, 4.9].repeat(2), 25), []);

    fleet.put("gw-1", 5.1);
    fleet.world.pass(SECONDS(20));
    let sent: Vec<_> =
        fleet.world.notified.iter().map(|(_, message)| (message.to.as_str(), message.alarm.state)).collect();
    assert_eq!(sent, [("duty", Over), ("duty", Ringing), ("boss", Ringing)]);
}

#[test]
fn an_all_clear_that_a_released_version_holds_is_sent() {
    let stored = r#"{"last":2,"hovering":[[["warm",{"sensor":"gw-1:temp"}],{"since":0,"until":1000,"past":null}]],
        "alarms":[{"rule":"warm","about":{"sensor":"gw-1:temp"},"state":"over","since":0,"over":1000,"sight":{"value":4.9},
        "number":2,"news":2,"told":{"duty":{"by":"gw-1","news":1}},"hovers":true,"held":["duty"]}]}"#;
    let mut alarms: Alarms = serde_json::from_str(stored).unwrap();
    let rules = [warm().check().unwrap()];

    let due = [14, 16].map(|minute| {
        let before = Baseline::new(&alarms, &rules, &BTreeMap::new(), &BTreeMap::new());
        alarms.hold_flapping(&rules, &before, Wall::from_millis(minute * 60_000));
        alarms.notifications("").count()
    });
    assert_eq!(due, [0, 1]);
}

#[test]
#[ignore = "long"]
fn the_readers_of_one_probe_share_its_count_and_two_probes_do_not() {
    for (second_device, messages) in [("probe", 7), ("other", 12)] {
        let mut fleet = Fleet::retaining(FLAT, warm());
        for (node, device) in [("gw-2", "probe"), ("gw-3", second_device)].repeat(3) {
            for value in [6.0, 4.0] {
                let reading = Reading { device: Some(device.into()), ..Reading::new(value, fleet.world.now.wall) };
                fleet.put_reading(node, "temp", reading);
                fleet.world.pass(SECONDS(6));
            }
        }

        assert_eq!(fleet.states(0).len(), messages, "{second_device}");
    }
}
