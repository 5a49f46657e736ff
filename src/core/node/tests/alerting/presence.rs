//! Lost and unhealthy gateways, and sensors that are silent or whose readings expire.

use super::*;

#[test]
#[ignore = "long"]
fn a_dead_site_is_lost_through_expiry_and_restarts_until_it_is_back() {
    for rule in lost_rules() {
        let mut fleet = Fleet::new(SITES, rule);
        fleet.world.kill("shop-1");
        assert_eq!(fleet.states(20), [State::Ringing]);
        fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
        for _ in 0..2 {
            fleet.restart("gw-1");
            assert_eq!(fleet.states(80), []);
        }
        fleet.restart("shop-1");
        assert_eq!(fleet.states(30), [State::Over]);
    }
}

#[test]
#[ignore = "long"]
fn a_site_that_does_not_return_from_a_power_cut_is_lost() {
    for rule in lost_rules() {
        let mut fleet = Fleet::new(SITES, rule);
        fleet.power_cut(48);
        fleet.restart("gw-1");
        fleet.restart("yard-1");
        fleet.world.pass(SECONDS(90));
        let lost: Vec<_> = fleet.world.notified.iter().map(|(_, it)| it.alarm.about.to_string()).collect();
        assert!(lost.len() == 1 && lost[0].starts_with("shop"), "{lost:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_site_that_shuts_down_cleanly_is_lost_unless_it_is_back_soon() {
    for rule in lost_rules() {
        let mut fleet = Fleet::new(SITES, rule);
        for (seconds, expected) in [(30, &[][..]), (60, &[State::Ringing, State::Over])] {
            fleet.world.queue.push_back(("yard-1".into(), Event::Leave));
            fleet.world.pass(SECONDS(2));
            fleet.world.kill("yard-1");
            fleet.world.pass(SECONDS(seconds));
            fleet.restart("yard-1");
            assert_eq!(fleet.states(60), expected);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_site_that_was_cut_off_does_not_report_the_others_through_their_receiver() {
    for rule in lost_rules() {
        let mut fleet = Fleet::with(SITES, rule, |params| params.retain = SECONDS(3600));
        fleet.world.tamper = Box::new(|from, to, message| (from != "shop-1" && to != "shop-1").then_some(message));
        fleet.world.pass(SECONDS(50));
        fleet.world.tamper = losing_entries(|_| false);
        fleet.world.pass(SECONDS(120));
        let lost: Vec<_> = fleet.world.notified.iter().map(|(_, it)| it.alarm.about.to_string()).collect();
        assert!(lost.len() == 2 && lost.iter().all(|about| about.starts_with("shop")), "{lost:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_site_does_not_report_the_hub_through_a_sender_that_it_loses_a_moment_later() {
    let regions: &[(&str, &[&str])] = &[("hub", &THREE), ("shop", &["shop-1"])];
    let cases = lost_rules().into_iter().flat_map(|rule| [1, 3, 6].map(|delay| (rule.clone(), delay)));
    for (rule, delay) in cases {
        let mut fleet = Fleet::with(regions, rule, |params| params.retain = SECONDS(3600));
        fleet.world.pass(SECONDS(30));
        for (lost, seconds) in [(&THREE[1..], delay), (&THREE[..], 100)] {
            let is_cut = move |from: &str, to: &str| from == "shop-1" && lost.contains(&to);
            fleet.world.tamper =
                Box::new(move |from, to, message| (!is_cut(from, to) && !is_cut(to, from)).then_some(message));
            fleet.world.pass(SECONDS(seconds));
        }
        fleet.world.tamper = losing_entries(|_| false);
        fleet.world.pass(SECONDS(120));
        let lost: Vec<_> = fleet.world.notified.iter().map(|(_, it)| it.alarm.about.to_string()).collect();
        assert!(lost.len() == 2 && lost.iter().all(|about| about.starts_with("shop")), "{delay} s: {lost:?}");
    }
}

#[test]
fn a_sensor_is_silent_for_longer_than_its_reading_is_retained() {
    let mut fleet = Fleet::new(SINGLE, silent(300));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(200), []);
    fleet.restart("gw-1");
    assert_eq!(fleet.states(90), []);
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn a_sensor_whose_reading_expires_during_a_power_cut_is_missed() {
    let mut fleet = Fleet::new(FLAT, silent(3600));
    fleet.put("gw-3", 1.0);
    fleet.world.pass(SECONDS(10));
    fleet.power_cut(48);
    fleet.restart("gw-1");
    fleet.restart("gw-2");
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn a_further_problem_of_a_gateway_has_to_be_acknowledged_too() {
    let mut fleet = Fleet::new(SINGLE, gateways(When::Unhealthy));
    let steps: [(&[&str], usize); 3] = [
        (&["the disk has not answered for 3 s"], 1),
        (&["the disk has not answered for 2 min"], 0),
        (&["the disk has not answered for 3 min", "source w1 fails: no device"], 1),
    ];
    for (problems, messages) in steps {
        fleet.world.queue.push_back(("gw-1".into(), problems_event(problems)));
        assert_eq!(fleet.states(50).len(), messages, "{problems:?}");
        assert_eq!(fleet.world.nodes["gw-1"].alarms().unwrap().alarms[0].seen.is_none(), messages == 1);
        fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    }
}

#[test]
fn problems_are_told_apart_by_their_keys_and_not_by_their_texts() {
    let mut fleet = Fleet::new(SINGLE, gateways(When::Unhealthy));
    let steps = [
        ("freezer 1", "source freezer 1 fails: 3 times", 1),
        ("freezer 1", "source freezer 1 fails: 4 times", 0),
        ("freezer 2", "source freezer 2 fails: 4 times", 1),
        ("freezer 2", "other words", 0),
    ];
    for (source, text, messages) in steps {
        let problems = vec![system::Problem::new("source", source, text)];
        fleet.world.queue.push_back(("gw-1".into(), Event::Problems { problems }));
        assert_eq!(fleet.states(50).len(), messages, "{text}");
        fleet.world.ask("gw-1", Command::SeeAlarm { number: 1 });
    }
}

#[test]
fn the_sensors_of_a_dead_site_do_not_become_those_of_the_hub() {
    let mut fleet = Fleet::new(&SITES[..2], warm());
    fleet.put("shop-1", 1.0);
    fleet.states(1);
    fleet.world.kill("shop-1");
    assert_eq!(fleet.states(90), []);
}

#[test]
fn a_gateway_with_a_problem_fires_until_it_has_been_healthy_for_a_while() {
    let mut fleet = Fleet::new(SINGLE, gateways(When::Unhealthy));
    fleet.world.queue.push_back(("gw-1".into(), problems_event(&["its disk is full"])));
    fleet.world.pass(SECONDS(50));
    let observation = fleet.world.notified.remove(0).1.alarm.observation;
    assert_eq!((observation.cause, observation.detail.as_deref()), (Some(Cause::Unhealthy), Some("its disk is full")));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(110), []);
    assert_eq!(fleet.states(20), [State::Over]);
}

#[test]
#[ignore = "long"]
fn a_problem_from_before_a_restart_fires_only_if_it_is_reported_again() {
    let mut fleet = Fleet::with(FLAT, gateways(When::Unhealthy), |params| params.retain = SECONDS(3600));
    let node = if fleet.world.leader().unwrap() == "gw-2" { "gw-3" } else { "gw-2" };
    let report = |fleet: &mut Fleet| {
        fleet.world.queue.push_back((node.into(), problems_event(&["source mq fails"])));
        fleet.world.drain();
    };
    report(&mut fleet);
    fleet.restart(node);
    assert_eq!(fleet.states(60), []);
    report(&mut fleet);
    assert_eq!(fleet.states(50), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn the_expiry_of_the_warm_sensor_of_a_group_is_no_all_clear() {
    let of = |group: &str| Rule { sensor: None, group: Some(group.into()), quantity: Some("temp".into()), ..warm() };
    let disagree = Rule { above: None, when: Some(When::Disagree), ..of("main") };
    for (rule, channel) in [(of("main"), "temp"), (disagree, "temp"), (of("warmest"), "door")] {
        let mut fleet = Fleet::with(&[("main", &["gw-1", "gw-2"])], rule, |params| {
            let of = vec!["temp".into(), "door".into()];
            let warmest = DerivedRule { name: "warmest".into(), operation: Operation::Maximum, of, quantity: None };
            params.fusion =
                Rules::new(FusionParams { derived: vec![warmest], ttl_ms: 60_000, ..FusionParams::default() }).unwrap();
            params.retain = SECONDS(3600);
        });
        let put = |fleet: &mut Fleet, node: &str, channel: &str, value: f64| {
            let reading = Reading { sigma: Some(0.3), ..Reading::new(value, fleet.world.now.wall) };
            fleet.put_reading(node, channel, reading);
        };

        put(&mut fleet, "gw-2", channel, 9.0);
        for _ in 0..9 {
            put(&mut fleet, "gw-1", "temp", 1.0);
            fleet.world.pass(SECONDS(10));
            // The alarm about the group that was missing at first may be replaced.
            assert!(
                fleet.world.notified.drain(..).all(|(_, it)| it.alarm.state != State::Over || it.alarm.ended.is_some())
            );
        }

        let alarm = fleet.world.nodes["gw-1"].alarms().unwrap().alarms.iter().find(|it| it.is_firing()).unwrap();
        if channel == "door" {
            // Like a sensor's, the alarm of a maximum outlasts an acknowledgement while its member is still listed.
            assert!(alarm.observation.is_outdated() && alarm.missing.is_none(), "{alarm:?}");
        } else {
            assert!(alarm.missing.is_some(), "{alarm:?}");
        }

        put(&mut fleet, "gw-2", channel, 1.0);
        assert_eq!(fleet.states(10), [State::Over]);
    }
}

#[test]
fn without_a_delay_a_sensor_is_silent_once_its_reading_has_expired() {
    let mut fleet = Fleet::with(SINGLE, silent(0), |params| params.retain = SECONDS(3600));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(290), []);
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn the_all_clear_for_a_group_that_was_missing_has_no_cause() {
    let mut fleet = Fleet::new(SINGLE, Rule { sensor: None, group: Some("main".into()), ..warm() });
    fleet.world.pass(SECONDS(45));
    fleet.put("gw-1", 1.0);
    fleet.world.pass(SECONDS(10));
    let causes: Vec<_> = fleet.world.notified.iter().map(|(_, it)| it.alarm.observation.cause).collect();
    assert_eq!(causes, [Some(Cause::CannotTell), None]);
}

/// Two gateways, so that neither can tell whose clock is wrong. The follower has a sensor whose value is within the
/// limit.
fn pair_with_clocks_ahead(by: Duration, rule: Rule) -> (Fleet, String, &'static str) {
    let mut fleet = Fleet::with(&[("main", &["gw-1", "gw-2"])], rule, |params| {
        params.fusion = Rules::new(FusionParams { ttl_ms: 20_000, ..FusionParams::default() }).unwrap();
    });
    fleet.world.ahead = ["gw-1", "gw-2"].map(|node| (node.to_owned(), by)).into();
    fleet.world.pass(SECONDS(30));
    let leader = fleet.world.leader().unwrap();
    let follower = if leader == "gw-1" { "gw-2" } else { "gw-1" };
    fleet.put_reading(follower, "temp", Reading::new(1.0, fleet.world.now.wall + by));
    assert_eq!(fleet.states(3), []);
    (fleet, leader, follower)
}

#[test]
#[ignore = "long"]
fn a_leader_whose_clock_is_set_back_misses_the_sensors_that_it_refuses() {
    let (mut fleet, leader, _) = pair_with_clocks_ahead(SECONDS(3 * 3600), warm());
    fleet.world.ahead.remove(&leader);
    assert_eq!(fleet.states(60), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn an_expired_reading_that_its_gateway_repeats_does_not_end_its_silence() {
    let mut fleet = Fleet::new(FLAT, silent(200));
    let reading = Reading::new(1.0, fleet.world.now.wall);
    fleet.put_reading("gw-3", "temp", reading.clone());
    assert_eq!(fleet.states(210), [State::Ringing]);
    // The reading is recent enough for the changed rule.
    fleet.world.configure = Box::new(|params| {
        params.retain = RETAIN;
        params.alarms = AlarmParams { rules: vec![silent(400)], sends: ["duty".to_owned()].into() };
    });
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(15));
    fleet.put_reading("gw-3", "temp", reading);
    assert_eq!(fleet.states(10), []);
}

#[test]
#[ignore = "long"]
fn an_excursion_keeps_its_start_although_the_lost_leader_saw_it_later() {
    let voters = ["gw-2", "gw-3", "gw-4"];
    let mut fleet = Fleet::new(&[("main", &voters)], Rule { for_ms: 12_000, ..warm() });
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.world.tamper = losing_entries(|entry| !entry.channel.is_system());
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(5));
    fleet.world.tamper = losing_entries(|_| false);
    fleet.put("gw-1", 9.0);
    assert_eq!(fleet.states(6), []);
    fleet.world.kill(&fleet.world.leader().unwrap());
    fleet.world.pass(SECONDS(2));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(1));
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(30), [State::Ringing, State::Over]);
}

#[test]
#[ignore = "long"]
fn a_region_is_not_back_when_its_gateway_runs_in_another() {
    let [_, lost_region] = lost_rules();
    let mut fleet = Fleet::new(SITES, lost_region);
    fleet.world.kill("shop-1");
    fleet.world.run_until(SECONDS(60), |w| !w.notified.is_empty());
    assert_eq!(fleet.states(0), [State::Ringing]);
    fleet.world.start_in("shop-1", "yard", &fleet.voters, 9);
    assert_eq!(fleet.states(200), []);
}

#[test]
#[ignore = "long"]
fn a_reading_of_a_clock_that_has_jumped_ahead_does_not_count_as_current_for_hours() {
    let (mut fleet, _, follower) = pair_with_clocks_ahead(Duration::ZERO, Rule { for_ms: 1, ..warm() });
    fleet.world.ahead.insert(follower.to_owned(), SECONDS(3 * 3600));
    fleet.put_reading(follower, "temp", Reading::new(1.0, fleet.world.now.wall + SECONDS(3 * 3600)));
    fleet.world.pass(SECONDS(60));
    // The follower takes its leader for dead for a moment, and sends an unconfirmed alarm too.
    fleet.world.notified.retain(|(_, notification)| !notification.unconfirmed);
    assert_eq!(fleet.states(0), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn the_readings_of_a_sites_dead_observer_raise_no_alarm_in_the_hub() {
    let mut fleet = Fleet::new(SITES, silent(10));
    fleet.world.start_in("shop-2", "shop", &fleet.voters, 9);
    fleet.states(15);

    // Its `@node` expires some time before this reading.
    fleet.put("shop-2", 1.0);
    fleet.world.pass(Duration::from_millis(500));
    fleet.world.kill("shop-2");
    let has_expired = |world: &World| world.nodes["gw-1"].replica().member(&name("shop-2")).is_none();
    fleet.world.run_until(RETAIN, has_expired);
    fleet.restart("gw-1");
    fleet.world.pass(RETAIN);

    let about_observer =
        fleet.world.notified.iter().filter(|(_, message)| message.alarm.about.sensor.as_deref() == Some("shop-2:temp"));
    let regions: BTreeSet<_> = about_observer.map(|(_, message)| message.region.clone()).collect();
    assert_eq!(regions, [Some(region("shop"))].into());
}

#[test]
#[ignore = "long"]
fn a_dead_hub_is_reported_once_although_the_first_site_has_no_other_link() {
    fn add_rule(params: &mut Params) {
        let sends = if params.node.as_str() == "c1" { ["duty".to_owned()].into() } else { [].into() };
        params.alarms = AlarmParams { rules: lost_rules()[1..].to_vec(), sends };
    }
    let configurations: [fn(&mut Params); 3] = [
        add_rule,
        |params| {
            add_rule(params);
            params.uplink.filtered = params.region.as_str() == "a";
        },
        |params| {
            add_rule(params);
            params.uplink.metered = params.region.as_str() == "a";
        },
    ];

    for configure in configurations {
        let mut chain = super::super::site_links::Chain::new(1, configure);
        chain.join(&["a", "b", "c"], 1);
        chain.world.pass(SECONDS(60));
        chain.world.kill("hub1");
        chain.world.pass(SECONDS(60));
        let lost: Vec<_> = chain.world.notified.iter().map(|(_, it)| it.alarm.about.to_string()).collect();
        assert_eq!(lost, ["hub"]);
    }
}
