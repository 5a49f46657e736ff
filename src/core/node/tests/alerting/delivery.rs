//! Senders, receivers that fail or are outside their hours, and the heartbeat.

use super::*;
use crate::data::ledger::rules::RuleSet;
use crate::data::ledger::rules_report;

#[test]
fn an_alarm_of_a_site_is_sent_after_days_without_the_hub() {
    let mut fleet = Fleet::new(SITES, warm());
    fleet.world.kill("gw-1");
    for value in [9.0, 1.0] {
        fleet.put("shop-1", value);
        fleet.world.pass(SECONDS(10));
    }
    fleet.power_cut(72);
    fleet.restart("shop-1");
    fleet.put("shop-1", 1.0);
    fleet.restart("gw-1");
    assert_eq!(fleet.states(30), [State::Ringing, State::Over]);
}

#[test]
fn the_heartbeat_goes_on_while_an_alarm_reaches_one_of_its_receivers() {
    let mut fleet = Fleet::with(SITES, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends.extend((params.node.as_str() == "gw-1").then(|| "boss".to_owned()));
    });
    let beats = |w: &World| w.nodes["gw-1"].keeps_guarantees(w.now.wall);
    fleet.world.failing = ["boss".to_owned(), "duty".to_owned()].into();
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(70), |w| !beats(w));
    fleet.world.failing.remove("boss");
    fleet.world.run_until(SECONDS(70), beats);
}

#[test]
#[ignore = "long"]
fn a_receiver_that_is_away_for_seconds_leaves_no_gateway_unhealthy() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.rules.extend((params.node.as_str() == "gw-1").then(|| gateways(When::Unhealthy)));
        params.alarms.sends.insert("duty".to_owned());
    });
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(20));
    fleet.world.failing.clear();
    assert_eq!(fleet.causes(200), [(Some(Cause::Above), None)]);
}

#[test]
#[ignore = "long"]
fn a_sender_lists_what_rings_at_its_receiver_also_while_the_site_is_dead() {
    for node in ["gw-1", "shop-1"] {
        let mut fleet = Fleet::with(SITES, warm(), |params| params.retain = SECONDS(3600));
        let open = |fleet: &Fleet| fleet.world.nodes["gw-1"].open_notifications("duty");
        fleet.put(node, 9.0);
        fleet.world.pass(SECONDS(10));
        fleet.world.kill("shop-1");
        fleet.restart("gw-1");
        fleet.world.pass(SECONDS(20));
        assert_eq!(open(&fleet).iter().map(|it| &it.id).collect::<Vec<_>>(), [&fleet.world.notified[0].1.id]);
        fleet.restart("shop-1");
        fleet.put(node, 1.0);
        fleet.world.run_until(SECONDS(30), |world| world.nodes["gw-1"].open_notifications("duty").is_empty());
    }
}

#[test]
fn other_regions_learn_that_a_firing_alarm_cannot_be_delivered() {
    let mut fleet = Fleet::new(SITES, warm());
    let is_undelivered = |w: &World| has_undelivered_alarm(&w.nodes["yard-1"], w.now.wall);
    fleet.world.kill("gw-1");
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(70), is_undelivered);
    fleet.restart("gw-1");
    fleet.world.run_until(SECONDS(30), |w| !is_undelivered(w));
}

#[test]
fn the_heartbeat_stays_stopped_when_the_site_of_an_undelivered_alarm_dies() {
    let mut fleet = Fleet::with(SITES, warm(), |params| params.retain = SECONDS(3600));
    let beats = |w: &World| w.nodes["gw-1"].keeps_guarantees(w.now.wall);
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(70), |w| !beats(w));
    fleet.world.kill("shop-1");
    fleet.world.pass(SECONDS(20));
    assert!(!beats(&fleet.world));
    fleet.world.failing.clear();
    fleet.world.run_until(SECONDS(70), beats);
}

#[test]
#[ignore = "long"]
fn an_undelivered_alarm_is_sent_although_its_site_has_shut_down() {
    // The shutdown is short, so only some of its start times let a tick fall into it.
    for offset_ms in (0..1000).step_by(100) {
        let mut fleet = Fleet::with(SITES, warm(), |params| params.retain = SECONDS(3600));
        fleet.world.failing.insert("duty".to_owned());
        fleet.put("shop-1", 9.0);
        fleet.world.pass(SECONDS(20) + Duration::from_millis(offset_ms));
        fleet.world.queue.push_back(("shop-1".into(), Event::Leave));
        fleet.world.pass(SECONDS(20));
        assert!(!fleet.world.nodes["gw-1"].keeps_guarantees(fleet.world.now.wall), "offset {offset_ms}");
        fleet.world.failing.clear();
        assert_eq!(fleet.states(40), [State::Ringing], "offset {offset_ms}");
    }
}

#[test]
#[ignore = "long"]
fn a_delivered_alarm_gets_its_end_although_the_backlog_is_merged() {
    let mut fleet = Fleet::with(SINGLE, warm_anywhere(), |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(3), [State::Ringing]);
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-1", 1.0);
    for _ in 0..3 {
        fleet.excursions("gw-1", 400);
    }
    fleet.world.failing.clear();
    fleet.world.run_until(SECONDS(40), |w| !w.notified.is_empty());
    let sent = || fleet.world.notified.iter().map(|(_, it)| &it.alarm);
    assert!(sent().any(|alarm| alarm.observation.cause == Some(Cause::Overflow)));
    assert!(sent().any(|alarm| alarm.number == Some(1) && alarm.state == State::Over));
}

#[test]
fn an_alarm_escalates_at_once_if_its_receivers_are_outside_their_hours() {
    let rule = Rule { escalate: vec!["boss".into()], escalate_after_ms: Some(3_600_000), ..warm() };
    let mut fleet = Fleet::with(SINGLE, rule, |params| params.alarms.sends.extend(["boss".to_owned()]));
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    fleet.world.pass(SECONDS(5));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(10));
    assert_eq!(fleet.world.notified.iter().map(|(_, it)| it.to.as_str()).collect::<Vec<_>>(), ["boss"]);
}

#[test]
fn a_receiver_that_refuses_delays_neither_another_nor_the_escalation() {
    for (failing, expected) in [("pager", &["duty", "boss"][..]), ("nobody", &["duty"])] {
        let (send, escalate) = (vec!["duty".into(), "pager".into()], vec!["boss".into()]);
        let rule = Rule { send, escalate, escalate_after_ms: Some(3_600_000), ..warm() };
        let mut fleet =
            Fleet::with(SINGLE, rule, |params| params.alarms.sends.extend(["boss", "pager"].map(str::to_owned)));
        fleet.world.failing.insert(failing.to_owned());
        fleet.put("gw-1", 9.0);
        fleet.world.pass(SECONDS(30));
        let receivers = fleet.world.notified.iter().map(|(_, it)| it.to.as_str());
        assert_eq!(receivers.filter(|name| *name != "pager").collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_alarm_without_any_receiver_is_undelivered_until_it_is_acknowledged() {
    let mut fleet = Fleet::with(SINGLE, warm(), |params| params.alarms.sends.clear());
    let is_undelivered = |w: &World| has_undelivered_alarm(&w.nodes["gw-1"], w.now.wall);
    fleet.put("gw-1", 9.0);
    fleet.world.run_until(SECONDS(10), is_undelivered);
    fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    fleet.world.run_until(SECONDS(10), |w| !is_undelivered(w));
}

/// A cluster in which the start of an alarm from `gw-1` has just been answered, after `gw-2` has sent its start and its end.
fn fleet_with_an_overtaken_alarm() -> Fleet {
    let mut fleet = Fleet::with(FLAT, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends.extend((params.node.as_str() == "gw-2").then(|| "duty".to_owned()));
    });
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-3", 9.0);
    assert_eq!(fleet.states(40), []);
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.world.run_until(SECONDS(120), |world| world.hanging.as_ref().is_some_and(|(_, sent)| !sent.is_empty()));
    fleet.world.failing.clear();
    fleet.world.ask("gw-2", Command::ReceiverWorks { name: "duty".to_owned() });
    fleet.put("gw-3", 1.0);
    assert_eq!(fleet.states(10), [State::Ringing, State::Over]);
    let (sender, mut unanswered) = fleet.world.hanging.take().unwrap();
    fleet
        .world
        .queue
        .push_back((sender, Event::Notified { notification: Box::new(unanswered.remove(0)), outcome: Ok(()) }));
    fleet
}

#[test]
#[ignore = "long"]
fn an_alarm_that_arrives_after_the_end_from_another_sender_is_ended_again() {
    assert_eq!(fleet_with_an_overtaken_alarm().states(80).last(), Some(&State::Over));
}

#[test]
#[ignore = "long"]
fn an_alarm_that_is_ended_again_hides_no_excursion() {
    let mut fleet = fleet_with_an_overtaken_alarm();
    fleet.world.pass(SECONDS(55));
    fleet.put("gw-3", 1.0);
    assert_eq!(fleet.states(25), [State::Over]);
    fleet.put_batch("gw-3", &[(30.0, 50), (1.0, 45)]);
    fleet.world.pass(SECONDS(15));
    assert!(fleet.world.notified.iter().any(|(_, it)| it.alarm.observation.value == Some(30.0)));
}

#[test]
#[ignore = "long"]
fn the_end_comes_outside_the_hours_although_the_site_has_missed_the_receipt() {
    let mut fleet = Fleet::new(SITES, warm());
    fleet.world.tamper = Box::new(|_, to, message| (to != "shop-1").then_some(message));
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(10), |world| !world.notified.is_empty());
    fleet.world.kill("shop-1");
    fleet.world.tamper = Box::new(|_, _, message| Some(message));
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    assert_eq!(fleet.states(200), [State::Ringing]);
    fleet.restart("gw-1");
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    fleet.restart("shop-1");
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.states(30), [State::Over]);
}

#[test]
fn an_alarm_that_arrives_just_after_the_hours_gets_its_end_although_the_receipt_is_lost() {
    let mut fleet = Fleet::new(SITES, warm());
    fleet.world.tamper = losing_entries(|entry| entry.channel.as_str() == system::RECEIPTS);
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.put("shop-1", 9.0);
    fleet.world.run_until(SECONDS(10), |world| world.hanging.as_ref().is_some_and(|(_, sent)| !sent.is_empty()));
    fleet.world.ask("gw-1", Command::OffHours { receivers: ["duty".to_owned()].into() });
    fleet.world.pass(SECONDS(10));
    let (sender, mut unanswered) = fleet.world.hanging.take().unwrap();
    fleet
        .world
        .queue
        .push_back((sender, Event::Notified { notification: Box::new(unanswered.remove(0)), outcome: Ok(()) }));
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.states(20), [State::Over]);
}

#[test]
#[ignore = "long"]
fn a_restarted_sender_gives_a_site_time_to_reassign_its_request() {
    let mut fleet = Fleet::with(&[("hub", &THREE), ("shop", &["shop-1"])], warm(), |params| {
        params.consensus.checkpoint_interval = Duration::from_millis(500);
    });
    // Another gateway leads the hub, so that no election delays the sender.
    fleet.world.kill("gw-1");
    fleet.world.pass(SECONDS(10));
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(30));
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.put("shop-1", 9.0);
    assert_eq!(fleet.states(5), []);
    fleet.world.hanging = None;
    fleet.restart("gw-1");
    fleet.put("gw-2", 1.0);
    fleet.world.pass(Duration::from_millis(2900));
    assert_eq!(fleet.states(0), []);
    assert_eq!(fleet.states(3), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn other_regions_know_a_gateway_without_a_vote_only_if_it_has_receivers() {
    let mut fleet = Fleet::with(&[("hub", &THREE), ("shop", &["shop-1"])], warm(), |params| {
        params.scope = Scope::Region;
        params.consensus.voters_max = 3;
        params.alarms.sends.extend((params.node.as_str() == "gw-4").then(|| "boss".to_owned()));
    });
    for (node, store) in [("gw-4", 10), ("gw-5", 11)] {
        fleet.world.start_at(node, "hub", &fleet.voters, store, &["gw-1".to_owned()]);
    }
    // What they have published before they knew their role expires.
    fleet.world.pass(3 * RETAIN);
    let set = RuleSet::default().next(Vec::new(), fleet.world.now.wall, String::new(), String::new());
    fleet.world.insist("gw-1", &Command::ApplyRules { set: set.into() });
    fleet.world.pass(SECONDS(20));
    for channel in [system::NODE, rules_report::CHANNEL] {
        let has =
            |at: &str, of| fleet.world.nodes[at].replica().get(&Key::new(name(of), system::channel(channel))).is_some();
        assert_eq!(
            [has("shop-1", "gw-4"), has("shop-1", "gw-5"), has("gw-1", "gw-5")],
            [true, false, true],
            "{channel}"
        );
    }
}
