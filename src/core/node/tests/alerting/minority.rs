//! Alarms of a region without a majority, and their handover to the next leader.

use super::*;

#[test]
fn a_lost_majority_does_not_resolve_a_silent_sensor() {
    let mut fleet = Fleet::new(FLAT, silent(40));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(45), [State::Ringing]);
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    assert_eq!(fleet.states(60), []);
}

#[test]
fn an_unsent_alarm_is_sent_after_a_restart_without_a_majority() {
    let mut fleet = Fleet::new(FLAT, warm());
    fleet.put("gw-1", 9.0);
    fleet.world.run_until(SECONDS(10), |w| !w.notified.is_empty());
    // No receipt has been recorded yet, so this is equivalent to a failed attempt.
    fleet.world.notified.clear();
    fleet.power_cut(0);
    fleet.restart("gw-1");
    assert_eq!(fleet.states(30), [State::Ringing]);
}

#[test]
fn a_site_without_a_majority_notifies_through_the_hub() {
    let mut fleet = Fleet::new(&[("hub", &["gw-1"]), ("shop", &["shop-1", "shop-2"])], warm());
    fleet.world.kill("shop-1");
    fleet.world.pass(SECONDS(3));
    fleet.put("shop-2", 9.0);
    assert_eq!(fleet.states(30), [State::Ringing]);
    fleet.put("shop-2", 1.0);
    assert_eq!(fleet.states(10), [State::Over]);
    fleet.restart("shop-1");
    assert_eq!(fleet.states(20), []);
}

#[test]
fn an_unconfirmed_alarm_gets_a_number_and_its_end_from_the_next_leader() {
    let mut fleet = Fleet::new(FLAT, Rule { gateway: Some("gw-3".into()), for_ms: 30_000, ..gateways(When::Lost) });
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    assert_eq!(fleet.states(50), [State::Ringing]);
    fleet.restart("gw-2");
    assert_eq!(fleet.states(10), [State::Ringing], "with its number");
    fleet.restart("gw-3");
    assert_eq!(fleet.states(10), [State::Over]);
}

#[test]
fn an_alarm_that_a_minority_has_resolved_is_sent_again_if_the_next_leader_continues_with_it() {
    let mut fleet = Fleet::new(FLAT, Rule { for_ms: 10_000, ..warm() });
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(15), [State::Ringing]);
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    fleet.states(15);
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(5), [State::Over]);
    fleet.put("gw-1", 9.0);
    fleet.states(3);
    fleet.restart("gw-2");
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn an_unconfirmed_alarm_gets_its_end_after_its_sender_has_restarted() {
    for returning in [&["gw-1"][..], &THREE] {
        let mut fleet = Fleet::new(FLAT, warm());
        fleet.world.kill("gw-2");
        fleet.world.kill("gw-3");
        fleet.put("gw-1", 9.0);
        assert_eq!(fleet.states(20), [State::Ringing]);
        fleet.power_cut(0);
        returning.iter().for_each(|node| fleet.restart(node));
        fleet.put("gw-1", 1.0);
        assert_eq!(fleet.states(40).pop(), Some(State::Over), "{returning:?}");
    }
}

#[test]
fn the_heartbeat_stops_while_an_alarm_of_a_site_without_a_leader_is_undelivered() {
    let mut fleet = Fleet::with(&[("hub", &["gw-1"]), ("shop", &["shop-1", "shop-2"])], warm(), |params| {
        params.retain = SECONDS(3600);
    });
    let beats = |w: &World| w.nodes["gw-1"].keeps_guarantees(w.now.wall);
    fleet.world.kill("shop-1");
    fleet.world.failing.insert("duty".to_owned());
    fleet.world.pass(SECONDS(15));
    assert!(beats(&fleet.world));
    fleet.put("shop-2", 9.0);
    fleet.world.run_until(SECONDS(70), |w| !beats(w) && has_undelivered_alarm(&w.nodes["gw-1"], w.now.wall));
    fleet.world.failing.clear();
    fleet.world.run_until(SECONDS(70), beats);
}

#[test]
fn an_excursion_right_after_the_majority_is_lost_is_sent_without_one() {
    let mut fleet = Fleet::new(FLAT, warm());
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    fleet.put("gw-1", 9.0);
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(40), [State::Ringing, State::Over]);
}

#[test]
fn an_excursion_that_nobody_could_be_notified_of_outlasts_a_crash_without_a_majority() {
    let mut fleet = Fleet::new(FLAT, warm());
    fleet.world.kill("gw-1");
    fleet.world.kill("gw-2");
    fleet.world.pass(SECONDS(15));
    fleet.put("gw-3", 9.0);
    assert_eq!(fleet.states(3), []);
    fleet.restart("gw-3");
    fleet.world.pass(SECONDS(3));
    fleet.put("gw-3", 1.0);
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(15));
    assert!(fleet.world.notified.iter().any(|(_, notification)| notification.alarm.observation.value == Some(9.0)));
}

#[test]
fn a_gateway_without_a_vote_notifies_when_its_leader_has_lost_the_majority() {
    let voters = ["gw-2", "gw-3", "gw-4"];
    let mut fleet = Fleet::new(&[("main", &voters)], warm());
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(10));
    let leader = fleet.world.leader().unwrap();
    voters.iter().filter(|node| **node != leader).for_each(|node| fleet.world.kill(node));
    fleet.world.pass(SECONDS(15));
    assert!(!fleet.world.nodes["gw-1"].group().unwrap().is_voter());
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn a_gateway_with_a_new_disk_notifies_in_a_region_that_has_long_been_without_a_leader() {
    for (dead, retentions) in [(&["shop-1", "shop-2"][..], 0), (&["shop-1", "shop-2"], 2), (&["shop-1", "shop-3"], 0)] {
        let mut fleet = Fleet::new(&[("hub", &["gw-1"]), ("shop", &["shop-1", "shop-2", "shop-3"])], warm());
        dead.iter().for_each(|node| fleet.world.kill(node));
        fleet.world.pass(RETAIN * retentions);
        fleet.world.start_in("shop-1", "shop", &fleet.voters, 9);
        fleet.world.pass(SECONDS(20));
        fleet.put("shop-1", 9.0);
        assert_eq!(fleet.states(20), [State::Ringing], "without {dead:?}");
    }
}

#[test]
fn an_unconfirmed_alarm_that_one_receiver_has_is_still_sent_to_the_other() {
    let mut fleet = Fleet::with(FLAT, Rule { for_ms: 20_000, ..warm() }, |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends.extend((params.node.as_str() == "gw-1").then(|| "manager".to_owned()));
    });
    fleet.world.failing.insert("manager".to_owned());
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    fleet.world.pass(SECONDS(15));
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(45), [State::Ringing]);
    fleet.restart("gw-2");
    fleet.world.pass(SECONDS(10));
    fleet.put("gw-1", 1.0);
    fleet.world.failing.clear();
    let has_it = |it: &(String, Notification)| it.1.to == "manager" && it.1.alarm.observation.value == Some(9.0);
    fleet.world.run_until(SECONDS(90), |world| world.notified.iter().any(has_it));
}

#[test]
fn an_alarm_that_begins_without_a_majority_is_not_acknowledged_by_an_earlier_one() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(3), [State::Ringing]);
    fleet.world.ask(&fleet.world.leader().unwrap(), Command::SeeAlarm { number: 1 });
    fleet.world.pass(SECONDS(3));
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    fleet.world.pass(SECONDS(15));
    for (value, state) in [(1.0, State::Over), (20.0, State::Ringing)] {
        fleet.put("gw-1", value);
        assert_eq!(fleet.states(3), [state]);
    }
    fleet.restart("gw-2");
    assert_eq!(fleet.states(25), [State::Ringing]);
    let alarms = &fleet.world.nodes["gw-1"].alarms().unwrap().alarms;
    assert!(alarms.iter().any(|alarm| alarm.is_on() && alarm.seen.is_none()), "{alarms:?}");
}

#[test]
#[ignore = "long"]
fn an_unconfirmed_alarm_gets_its_end_although_its_sender_died_before_the_answer() {
    let mut fleet = Fleet::new(FLAT, Rule { gateway: Some("gw-3".into()), ..gateways(When::Lost) });
    fleet.world.hanging = Some(("gw-1".to_owned(), Vec::new()));
    fleet.world.kill("gw-2");
    fleet.world.kill("gw-3");
    fleet.world.run_until(SECONDS(120), |world| world.hanging.as_ref().is_some_and(|(_, sent)| !sent.is_empty()));
    fleet.world.hanging = None;
    THREE.iter().for_each(|node| fleet.restart(node));
    assert_eq!(fleet.states(60), [State::Ringing, State::Over]);
    fleet.restart("gw-1");
    assert_eq!(fleet.states(30), []);
}

#[test]
#[ignore = "long"]
fn a_reading_older_than_the_delay_does_not_end_a_silence_without_a_majority() {
    let mut fleet = Fleet::new(FLAT, silent(200));
    let slightly_newer = Reading::new(1.0, fleet.world.now.wall + SECONDS(5));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(210), [State::Ringing]);
    fleet.lose_majority();
    fleet.put_reading("gw-1", "temp", slightly_newer);
    assert_eq!(fleet.states(10), []);
}

#[test]
fn a_silent_sensor_is_reported_although_only_its_gateway_was_running() {
    let mut fleet = Fleet::new(FLAT, silent(30));
    fleet.put("gw-3", 1.0);
    fleet.world.kill("gw-1");
    fleet.world.kill("gw-2");
    fleet.world.pass(SECONDS(40));
    fleet.put("gw-3", 1.0);
    fleet.world.pass(SECONDS(5));
    THREE.iter().for_each(|node| fleet.restart(node));
    assert_eq!(fleet.causes(20), [(Some(Cause::Silent), Some(Ending::Past))]);
}

#[test]
#[ignore = "long"]
fn a_lost_majority_is_reported_although_the_receiver_failed_until_it_was_back() {
    let mut fleet = Fleet::new(FLAT, gateways(When::Lost));
    fleet.world.failing.insert("duty".to_owned());
    fleet.lose_majority();
    fleet.world.pass(SECONDS(30));
    fleet.restart("gw-2");
    fleet.restart("gw-3");
    fleet.world.pass(SECONDS(20));
    fleet.world.failing.clear();
    assert_eq!(fleet.causes(40), [(Some(Cause::Lost), Some(Ending::Past)); 2]);
}

#[test]
#[ignore = "long"]
fn a_gateway_that_was_cut_off_does_not_report_the_others_as_lost() {
    let mut fleet = Fleet::new(FLAT, gateways(When::Lost));
    fleet.world.tamper = Box::new(|from, to, message| (from != "gw-3" && to != "gw-3").then_some(message));
    fleet.world.pass(SECONDS(50));
    fleet.world.tamper = losing_entries(|_| false);
    assert_eq!(fleet.causes(60), [(Some(Cause::Lost), None), (None, None)]);
}

#[test]
fn an_alarm_that_fires_again_after_an_unconfirmed_end_is_a_new_unacknowledged_message() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(3), [State::Ringing]);
    fleet.world.ask(&fleet.world.leader().unwrap(), Command::SeeAlarm { number: 1 });
    fleet.world.pass(SECONDS(3));
    fleet.lose_majority();
    fleet.put("gw-1", 1.0);
    fleet.world.pass(SECONDS(3));
    THREE.iter().for_each(|node| fleet.restart(node));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(20));
    let messages: Vec<_> = fleet.world.notified.iter().map(|(_, it)| (it.alarm.state, it.alarm.revision)).collect();
    assert_eq!(messages, [(State::Over, 2), (State::Ringing, 1)]);
    assert_eq!((fleet.world.notified[1].1.alarm.number, fleet.world.notified[1].1.alarm.seen), (Some(2), None));
}

#[test]
#[ignore = "long"]
fn an_agreed_alarm_that_ended_without_a_majority_does_not_hide_the_next_excursion() {
    let mut fleet = Fleet::new(FLAT, warm());
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(5), [State::Ringing]);
    fleet.lose_majority();
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(5), [State::Over]);
    fleet.world.failing.insert("duty".to_owned());
    for value in [99.0, 1.0] {
        fleet.put("gw-1", value);
        fleet.world.pass(SECONDS(5));
    }
    fleet.restart("gw-2");
    fleet.world.pass(SECONDS(10));
    fleet.world.failing.clear();
    fleet.world.pass(SECONDS(40));
    assert!(fleet.world.notified.iter().any(|(_, it)| it.alarm.observation.value == Some(99.0)));
}

#[test]
#[ignore = "long"]
fn hundreds_of_unsent_excursions_outlast_restarts_without_a_majority() {
    let mut fleet = Fleet::with(FLAT, warm_anywhere(), |params| params.retain = SECONDS(3600));
    fleet.world.kill("gw-1");
    fleet.world.kill("gw-2");
    fleet.world.pass(SECONDS(15));
    fleet.excursions("gw-3", 400);
    for _ in 0..2 {
        fleet.restart("gw-3");
        fleet.world.pass(SECONDS(3));
    }
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(30));
    let starts = fleet
        .world
        .notified
        .iter()
        .map(|(_, it)| &it.alarm.observation)
        .filter(|observation| observation.value != Some(1.0));
    assert_eq!(starts.map(|observation| observation.alarm_count()).sum::<f64>(), 400.0);
}

#[test]
#[ignore = "long"]
fn an_unconfirmed_alarm_is_repeated_once_after_a_resolution_that_another_gateway_may_send_too() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends.extend((params.node.as_str() == "gw-2").then(|| "duty".to_owned()));
    });
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(5), [State::Ringing]);
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("gw-1", 1.0);
    fleet.world.pass(SECONDS(5));
    fleet.lose_majority();
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(600));
    fleet.world.failing.clear();
    assert_eq!(fleet.states(840), [State::Over, State::Ringing]);
    assert_eq!(fleet.states(300), [State::Ringing]);
    assert_eq!(fleet.states(1000), []);
}

/// Five gateways, of which `gw-1` follows. Returns the leader too.
fn five_with_another_leader() -> (Fleet, String) {
    let mut fleet = Fleet::new(&[("main", &["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"])], warm());
    fleet.world.kill("gw-1");
    fleet.world.pass(SECONDS(10));
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(10));
    let leader = fleet.world.leader().unwrap();
    assert_ne!(leader, "gw-1");
    (fleet, leader)
}

#[test]
#[ignore = "long"]
fn a_voter_does_not_rely_on_a_former_leader_that_still_runs() {
    for loses_disk in [true, false] {
        let (mut fleet, leader) = five_with_another_leader();
        for node in ["gw-2", "gw-3", "gw-4", "gw-5"].into_iter().filter(|node| *node != leader) {
            fleet.world.kill(node);
        }
        if loses_disk {
            fleet.world.kill(&leader);
            fleet.world.start_in(&leader, "main", &fleet.voters, 9);
        }
        fleet.world.pass(SECONDS(20));
        fleet.put("gw-1", 9.0);
        assert_eq!(fleet.states(30), [State::Ringing], "loses disk: {loses_disk}");
        assert!(fleet.world.nodes["gw-1"].are_alarms_unconfirmed());
        fleet.put("gw-1", 1.0);
        assert_eq!(fleet.states(10), [State::Over], "loses disk: {loses_disk}");
    }
}

impl Fleet {
    /// Acknowledges each alarm that fires on a gateway, as a client does.
    fn acknowledge_at(&mut self, node: &str) {
        let alarms = self.world.nodes[node].alarms().unwrap().alarms.clone();
        for alarm in alarms.iter().filter(|alarm| alarm.state == State::Ringing) {
            self.world.ask(node, Command::SeeAlarm { number: alarm.number.unwrap_or(alarm.handle()) });
            assert_eq!(self.world.replies.last().unwrap().2, Reply::Done);
        }
    }

    /// For each alarm that fires on a gateway, whether it is acknowledged.
    fn seen_at(&self, node: &str) -> Vec<bool> {
        let alarms = self.world.nodes[node].alarms().unwrap().alarms.iter();
        alarms.filter(|alarm| alarm.state == State::Ringing).map(|alarm| alarm.seen.is_some()).collect()
    }
}

#[test]
#[ignore = "long"]
fn an_acknowledgement_without_a_majority_outlasts_a_restart_and_the_next_leader() {
    for (is_agreed, restarts) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut fleet = Fleet::with(FLAT, Rule { repeat_ms: Some(60_000), ..warm() }, |it| it.retain = SECONDS(3600));
        if !is_agreed {
            fleet.lose_majority();
        }
        fleet.put("gw-1", 9.0);
        assert_eq!(fleet.states(8), [State::Ringing]);
        fleet.lose_majority();
        fleet.acknowledge_at("gw-1");
        if restarts {
            fleet.restart("gw-1");
        }
        assert_eq!(fleet.states(100), [], "{is_agreed}, {restarts}");
        fleet.restart("gw-2");
        assert_eq!(fleet.states(100), [], "{is_agreed}, {restarts}");
        assert_eq!(fleet.seen_at("gw-2"), [true]);
        fleet.put("gw-1", 1.0);
        assert_eq!(fleet.states(5), [State::Over]);
    }
}

#[test]
#[ignore = "long"]
fn an_acknowledgement_reaches_the_gateway_that_sends() {
    let rule = Rule { repeat_ms: Some(60_000), gateway: Some("gw-5".into()), ..gateways(When::Lost) };
    let mut fleet = Fleet::new(&[("main", &["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"])], rule);
    ["gw-3", "gw-4", "gw-5"].iter().for_each(|node| fleet.world.kill(node));
    assert_eq!(fleet.states(30), [State::Ringing]);
    fleet.acknowledge_at("gw-2");
    assert_eq!(fleet.states(20), []);
    assert_eq!(fleet.seen_at("gw-1"), [true]);
    fleet.restart("gw-3");
    assert_eq!(fleet.states(100), []);
    assert_eq!(fleet.seen_at("gw-3"), [true]);
}

#[test]
fn an_acknowledgement_without_a_majority_does_not_cover_the_next_excursion() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| params.retain = SECONDS(3600));
    fleet.lose_majority();
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(3));
    fleet.acknowledge_at("gw-1");
    for value in [1.0, 9.0] {
        fleet.put("gw-1", value);
        fleet.world.pass(SECONDS(3));
    }
    assert_eq!(fleet.states(0), [State::Ringing, State::Over, State::Ringing]);
    fleet.restart("gw-2");
    fleet.world.pass(SECONDS(30));
    assert_eq!(fleet.seen_at("gw-2"), [false]);
}

#[test]
fn the_delay_of_a_group_goes_on_through_a_lost_majority_and_its_return() {
    let rule = Rule { sensor: None, group: Some("main".into()), for_ms: 60_000, ..warm() };
    let mut fleet = Fleet::with(FLAT, rule, |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 1.0);
    fleet.lose_majority();
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(40), []);
    fleet.restart("gw-2");
    assert_eq!(fleet.states(18), []);
    assert_eq!(fleet.states(6), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn the_next_leader_learns_of_an_end_although_the_gateway_that_sent_it_has_died() {
    let mut fleet = Fleet::with(&[("hub", &["gw-1"]), ("shop", &["shop-1", "shop-2", "shop-3"])], warm(), |params| {
        params.retain = SECONDS(3600);
        params.alarms.sends = BTreeSet::from_iter(params.node.as_str().starts_with("shop").then(|| "duty".to_owned()));
    });
    fleet.put("shop-1", 9.0);
    assert_eq!(fleet.states(5), [State::Ringing]);
    for node in ["shop-1", "shop-2", "shop-3"] {
        fleet.world.ask(node, Command::SeeAlarm { number: 1 });
    }
    fleet.world.pass(SECONDS(3));
    ["shop-2", "shop-3"].iter().for_each(|node| fleet.world.kill(node));
    fleet.world.pass(SECONDS(16));
    fleet.put("shop-1", 1.0);
    assert_eq!(fleet.states(5), [State::Over]);
    fleet.world.failing.insert("duty".to_owned());
    fleet.put("shop-1", 13.0);
    fleet.world.pass(SECONDS(5));
    fleet.world.kill("shop-1");
    fleet.world.failing.clear();
    ["shop-2", "shop-3"].iter().for_each(|node| fleet.restart(node));
    assert_eq!(fleet.states(60).last(), Some(&State::Ringing));
    assert_eq!(fleet.seen_at("shop-2"), [false]);
}
