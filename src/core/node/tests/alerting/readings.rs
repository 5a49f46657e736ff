//! Excursions are notified once, however their readings arrive, and through restarts and elections.

use super::*;

#[test]
#[ignore = "long"]
fn an_excursion_during_an_election_is_sent_once() {
    for rule in [warm(), Rule { sensor: None, group: Some("main".into()), ..warm() }] {
        let mut fleet = Fleet::new(FLAT, rule);
        let leader = fleet.world.leader().unwrap();
        let other = if leader == "gw-2" { "gw-3" } else { "gw-2" };
        fleet.put(other, 1.0);
        fleet.states(25);
        fleet.world.kill(&leader);
        fleet.put(other, 9.0);
        fleet.put(other, 1.0);
        fleet.world.pass(SECONDS(5));
        fleet.restart(&leader);
        assert_eq!(fleet.states(20), [State::Ringing, State::Over]);
    }
}

#[test]
fn late_readings_give_one_notification_about_the_past() {
    let mut fleet = Fleet::new(SINGLE, Rule { for_ms: 600_000, ..warm() });
    fleet.put("gw-1", 1.0);
    let now = fleet.world.now.wall;
    for minutes in 1..300 {
        let is_warm = matches!(minutes, 20..25 | 61..=120 | 181..=240);
        fleet.put_reading("gw-1", "temp", Reading::new(if is_warm { 9.0 } else { 1.0 }, now - SECONDS(60 * minutes)));
    }
    fleet.world.pass(SECONDS(20));
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(20));
    let sent: Vec<_> =
        fleet.world.notified.iter().map(|(_, it)| (it.alarm.ended, it.alarm.since, it.alarm.ended_at)).collect();
    assert_eq!(sent, [(Some(Ending::Past), now - SECONDS(4 * 3600), Some(now - SECONDS(3600)))]);
}

#[test]
fn the_first_readings_after_a_start_are_one_excursion() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.restart("gw-1");
    for _ in 0..10 {
        fleet.put("gw-1", 9.0);
        fleet.world.now = Now {
            mono: fleet.world.now.mono + Duration::from_millis(50),
            wall: fleet.world.now.wall + Duration::from_millis(50),
        };
    }
    assert_eq!(fleet.states(20), [State::Ringing]);
}

#[test]
fn an_imported_archive_is_no_missing_sensor() {
    let any = Rule { sensor: Some("**".into()), ..warm() };
    for rule in [any.clone(), Rule { above: None, when: Some(When::Silent), ..any }] {
        let mut fleet = Fleet::new(SINGLE, rule);
        fleet.put_batch("gw-1", &[(1.0, 30 * 24 * 3600)]);
        assert_eq!(fleet.states(200), [], "neither at once, nor when its entry expires");
    }
}

#[test]
fn an_upload_that_crosses_both_limits_reports_both() {
    for values in [&[5.0, 12.0, 5.0, -1.0, 5.0, 13.0, 5.0][..], &[12.0, -1.0, 5.0]] {
        let mut fleet = Fleet::new(SINGLE, Rule { above: Some(8.0), below: Some(2.0), ..warm() });
        fleet.put("gw-1", 5.0);
        let upload: Vec<_> = values.iter().zip(0..).map(|(value, index)| (*value, 900 - 60 * index)).collect();
        fleet.put_batch("gw-1", &upload);
        assert_eq!(fleet.causes(20), [Cause::Above, Cause::Below].map(|cause| (Some(cause), Some(Ending::Past))));
    }
}

/// The delay before a request in seconds, and the request's values with their ages.
type Request<'a> = (u64, &'a [(f64, u64)]);

/// The values of the alarms that these requests cause, which must be the same on every gateway.
fn alarms_of_requests(for_s: u64, requests: &[Request<'_>]) -> Vec<f64> {
    let [first, others @ ..] = THREE.map(|node| {
        let mut fleet = Fleet::with(FLAT, Rule { for_ms: for_s * 1000, ..warm() }, |it| it.retain = SECONDS(3600));
        for (after, values) in requests {
            fleet.world.pass(SECONDS(*after));
            fleet.put_batch(node, values);
        }
        fleet.world.pass(SECONDS(15));
        let first = fleet.world.notified.iter().filter(|(_, it)| it.alarm.revision == 1);
        first.filter_map(|(_, it)| it.alarm.observation.value).collect::<Vec<_>>()
    });
    assert!(others.iter().all(|other| *other == first), "{first:?}, {others:?}");
    first
}

#[test]
#[ignore = "long"]
fn a_reading_beyond_the_limit_is_notified_once_however_it_arrives() {
    let arrivals: [&[Request<'_>]; 7] = [
        &[(0, &[(1.0, 7), (30.0, 4), (1.0, 1)])],
        &[(0, &[(1.0, 0), (30.0, 4)])],
        &[(0, &[(1.0, 0)]), (0, &[(30.0, 5)])],
        &[(0, &[(1.0, 0)]), (2, &[(30.0, 5)])],
        &[(0, &[(30.0, 0)]), (0, &[(1.0, 0)])],
        &[(0, &[(30.0, 12), (1.0, 0)])],
        &[(0, &[(1.0, 4), (30.0, 0)]), (5, &[(1.0, 0)])],
    ];
    for requests in arrivals {
        assert_eq!(alarms_of_requests(0, requests), [30.0], "{requests:?}");
    }
}

#[test]
#[ignore = "long"]
fn an_excursion_counts_from_its_first_reading_in_a_batch() {
    let across = [(9.0, 26), (9.0, 18), (9.0, 11), (9.0, 8), (9.0, 2), (1.0, 0)];
    assert_eq!(alarms_of_requests(20, &[(0, &across)]), [9.0]);
    assert_eq!(alarms_of_requests(20, &[(0, &across[1..])]), [0.0; 0]);
    let goes_on = |seconds| [(0, &across[3..5]), (5, &[(9.0, 0)][..]), (seconds, &[(1.0, 0)][..])];
    assert_eq!(alarms_of_requests(20, &goes_on(5)), [0.0; 0]);
    assert_eq!(alarms_of_requests(20, &goes_on(9)), [9.0]);
    assert_eq!(alarms_of_requests(20, &goes_on(19)), [9.0]);
}

#[test]
fn an_excursion_in_a_batch_is_notified_although_the_value_is_not_back_at_until() {
    let mut fleet = Fleet::new(SINGLE, Rule { until: Some(3.0), ..warm() });
    fleet.put_batch("gw-1", &[(4.0, 0), (9.0, 3)]);
    assert_eq!(fleet.states(10), [State::Ringing]);
    fleet.put("gw-1", 1.0);
    assert_eq!(fleet.states(10), [State::Over]);
}

#[test]
#[ignore = "long"]
fn good_readings_within_batches_restart_the_delay() {
    let batch = [(1.0, 4), (1.0, 3), (1.0, 2), (1.0, 1), (9.0, 0)];
    let mut requests: Vec<Request<'_>> = vec![(5, &batch); 10];
    requests.push((1, &[(1.0, 0)]));
    assert_eq!(alarms_of_requests(10, &requests), [0.0; 0]);
}

#[test]
#[ignore = "long"]
fn readings_that_take_longer_than_the_delay_to_arrive_do_not_shorten_it() {
    let warm_for = |count| {
        let mut requests: Vec<Request<'_>> = vec![(5, &[(9.0, 40)]); count];
        requests.push((5, &[(1.0, 40)]));
        alarms_of_requests(20, &requests)
    };
    assert_eq!([warm_for(3), warm_for(6)], [vec![], vec![9.0]]);
}

#[test]
fn a_restart_between_two_uploads_does_not_restart_the_delay() {
    for has_newer_reading in [false, true] {
        let mut fleet = Fleet::with(SINGLE, Rule { for_ms: 1_800_000, ..warm() }, |it| it.retain = SECONDS(7200));
        if has_newer_reading {
            fleet.put("gw-1", 1.0);
        }
        let warm = |minutes: std::ops::Range<u64>| minutes.map(|age| (9.0, 60 * age)).collect::<Vec<_>>();
        fleet.put_batch("gw-1", &warm(30..50));
        assert_eq!(fleet.states(10), []);
        fleet.restart("gw-1");
        fleet.put_batch("gw-1", &warm(10..30));
        assert_eq!(fleet.causes(20)[..1], [(Some(Cause::Above), Some(Ending::Past))], "{has_newer_reading}");
    }
}

#[test]
fn an_upload_that_is_repeated_is_notified_once() {
    let mut fleet = Fleet::new(SINGLE, warm());
    for (age, expected) in [(900, &[State::Over][..]), (920, &[])] {
        fleet.put_batch("gw-1", &[(9.0, age), (1.0, age - 60), (1.0, 0)]);
        assert_eq!(fleet.states(20), expected);
    }
}

#[test]
fn the_leader_raises_the_alarm_of_a_gateway_that_dies_before_the_delay_is_over() {
    let mut fleet = Fleet::new(&[("main", &["gw-1"])], Rule { for_ms: 20_000, ..warm() });
    fleet.world.start_in("gw-2", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(10));
    fleet.put("gw-2", 9.0);
    fleet.world.pass(SECONDS(2));
    fleet.world.kill("gw-2");
    assert_eq!(fleet.causes(30), [(Some(Cause::Above), None)]);
}

#[test]
fn a_step_of_the_clock_does_not_shorten_the_delay() {
    let mut fleet = Fleet::with(SINGLE, Rule { for_ms: 60_000, ..warm() }, |it| it.retain = SECONDS(3600));
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(10));
    fleet.world.ahead.insert("gw-1".to_owned(), SECONDS(120));
    assert_eq!(fleet.states(40), []);
    assert_eq!(fleet.states(15), [State::Ringing]);
}

#[test]
fn the_excursions_that_an_older_version_has_stored_are_notified() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.world.kill("gw-1");
    let episode = r#"{"rule":"warm","about":{"sensor":"gw-1:temp"},"since":SINCE,"until":SINCE,
        "peak":{"value":9.0,"cause":"above","limit":5.0},"follows":3}"#;
    let [listed, open] = ["1700000001000", "1700000009000"].map(|since| episode.replace("SINCE", since));
    let missed: serde_json::Value =
        serde_json::from_str(&format!(r#"{{"episodes":[[7,{listed}]],"open":[{open}]}}"#)).unwrap();
    fleet.restart("gw-1");
    let node = fleet.world.nodes.get_mut("gw-1").unwrap();
    node.alerting.recall(&system::channel(system::MISSED), &crate::data::state::entry::Value::of(&missed));
    assert_eq!(fleet.causes(20), [(Some(Cause::Above), Some(Ending::Past)); 2]);
}

#[test]
#[ignore = "long"]
fn a_late_reading_does_not_last_beyond_a_newer_one_that_came_first() {
    let requests: [Request<'_>; 3] = [(0, &[(1.0, 0)]), (10, &[(9.0, 15)]), (10, &[(1.0, 0)])];
    assert_eq!(alarms_of_requests(20, &requests), [0.0; 0]);
}

#[test]
#[ignore = "long"]
fn a_probe_that_two_gateways_read_has_one_alarm_and_outlasts_either() {
    for rule in [warm(), Rule { for_ms: 2000, ..warm() }] {
        let mut fleet = Fleet::with(FLAT, rule, |params| {
            params.fusion = Rules::new(FusionParams { ttl_ms: 10_000, ..FusionParams::default() }).unwrap();
        });
        let read = |fleet: &mut Fleet, readers: &[&str], value: f64, seconds: usize| {
            for node in readers.iter().cycle().take(seconds) {
                let reading = Reading { device: Some("probe".into()), ..Reading::new(value, fleet.world.now.wall) };
                fleet.put_reading(node, "temp", reading);
                fleet.world.pass(SECONDS(1));
            }
            fleet.states(0)
        };
        assert_eq!(read(&mut fleet, &["gw-2", "gw-3"], 9.0, 10), [State::Ringing]);
        assert_eq!(read(&mut fleet, &["gw-3"], 9.0, 20), []);
        assert_eq!(read(&mut fleet, &["gw-3"], 1.0, 5), [State::Over]);
        assert_eq!(read(&mut fleet, &["gw-3"], 1.0, 90), [], "the reading of gw-2 has expired");
        assert_eq!(fleet.causes(20 + 45), [(Some(Cause::CannotTell), None)]);
    }
}

#[test]
fn two_alarms_become_one_once_their_sensors_are_known_to_be_one_probe() {
    let mut fleet = Fleet::new(FLAT, warm());
    let mut read = |node: &str, device: &str| {
        let reading = Reading { device: Some(device.into()), ..Reading::new(9.0, fleet.world.now.wall) };
        fleet.put_reading(node, "temp", reading);
        fleet.world.pass(SECONDS(5));
        let notified = fleet.world.notified.drain(..);
        notified.map(|(_, it)| (it.alarm.about.to_string(), it.alarm.ended)).collect::<Vec<_>>()
    };
    assert_eq!(read("gw-3", "probe"), [("gw-3:temp".to_owned(), None)]);
    assert_eq!(read("gw-2", "another"), [("gw-2:temp".to_owned(), None)]);
    assert_eq!(read("gw-2", "probe"), [("gw-2:temp".to_owned(), Some(Ending::Replaced))]);
}

#[test]
fn a_limit_keeps_its_first_unit_through_a_restart() {
    let mut fleet = Fleet::new(SINGLE, Rule { above: None, below: Some(2.0), ..warm() });
    for (value, unit, expected) in [(8.0, "°C", 0), (46.4, "°F", 0), (26.6, "°F", 1)] {
        let reading = Reading { unit: Some(unit.into()), ..Reading::new(value, fleet.world.now.wall) };
        fleet.put_reading("gw-1", "temp", reading);
        assert_eq!(fleet.states(10).len(), expected);
        fleet.restart("gw-1");
    }
}

#[test]
fn an_orderly_restart_loses_no_excursion_and_repeats_none() {
    let both = [State::Ringing, State::Over];
    for (age, wait, expected) in [(0, 0, &both[..]), (0, 8, &both[..]), (900, 0, &both[1..])] {
        let mut fleet = Fleet::new(SINGLE, warm());
        fleet.put("gw-1", 1.0);
        for value in [9.0, 1.0] {
            fleet.put_reading("gw-1", "temp", Reading::new(value, fleet.world.now.wall - SECONDS(age)));
        }
        fleet.world.pass(SECONDS(wait));
        fleet.world.queue.push_back(("gw-1".into(), Event::Leave));
        fleet.world.pass(SECONDS(2));
        fleet.restart("gw-1");
        assert_eq!(fleet.states(20), expected, "age {age}, wait {wait}");
    }
}

#[test]
fn an_excursion_in_an_unfinished_upload_outlasts_a_crash() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.put("gw-1", 1.0);
    fleet.put_batch("gw-1", &[(9.0, 900), (1.0, 800)]);
    fleet.world.pass(Duration::from_millis(1500));
    fleet.restart("gw-1");
    assert_eq!(fleet.causes(20), [(Some(Cause::Above), Some(Ending::Past))]);
}

#[test]
fn an_excursion_uploaded_during_a_shutdown_is_sent_after_the_restart() {
    let mut fleet = Fleet::new(SINGLE, warm());
    fleet.put("gw-1", 1.0);
    fleet.world.queue.push_back(("gw-1".into(), Event::Leave));
    fleet.put_batch("gw-1", &[(9.0, 900), (1.0, 800)]);
    fleet.world.pass(SECONDS(2));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(20), [State::Over]);
}

#[test]
fn an_excursion_is_notified_amid_more_readings_than_can_wait() {
    let both = [State::Ringing, State::Over];
    for (age_s, batches_before, batches_after, expected) in [(7200, 21, 0, &both[1..]), (3, 0, 3, &both[..])] {
        let mut fleet = Fleet::new(SINGLE, warm());
        let other = (Channel::new("other").unwrap(), Reading::new(1.0, fleet.world.now.wall - SECONDS(age_s)));
        let flood = |fleet: &mut Fleet, batches| {
            for _ in 0..batches {
                fleet.world.ask("gw-1", Command::Import { readings: vec![other.clone(); 10_000] });
            }
        };
        flood(&mut fleet, batches_before);
        fleet.put_batch("gw-1", &[(1.0, 0), (9.0, age_s), (1.0, age_s - 1)]);
        flood(&mut fleet, batches_after);
        assert_eq!(fleet.states(15), expected, "{age_s} s old");
    }
}

#[test]
fn a_pending_alarm_that_fires_for_the_next_excursion_does_not_hide_the_first() {
    let mut fleet = Fleet::new(&[("main", &["gw-2"])], Rule { for_ms: 12_000, ..warm() });
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.put("gw-1", 20.0);
    assert_eq!(fleet.states(10), []);
    fleet.world.kill("gw-2");
    fleet.world.tamper = losing_entries(|entry| entry.channel.as_str() == system::MISSED);
    for value in [20.0, 20.0, 1.0, 9.0] {
        assert_eq!(fleet.states(1), []);
        fleet.put("gw-1", value);
    }
    fleet.restart("gw-2");
    fleet.world.pass(SECONDS(3));
    fleet.world.tamper = losing_entries(|_| false);
    fleet.put("gw-1", 9.0);
    fleet.world.pass(SECONDS(20));
    let sent: Vec<_> = fleet.world.notified.iter().map(|(_, it)| it.alarm.observation.value).collect();
    assert!(sent.contains(&Some(20.0)) && sent.contains(&Some(9.0)), "{sent:?}");
    assert_eq!(fleet.world.notified.last().unwrap().1.alarm.state, State::Ringing);
}

#[test]
#[ignore = "long"]
fn an_alarm_that_fires_on_through_the_next_excursion_keeps_its_start_until_its_receiver_has_it() {
    for is_delivered in [true, false] {
        let mut fleet = Fleet::retaining(FLAT, warm());
        fleet.world.failing.extend((!is_delivered).then(|| "duty".to_owned()));
        let first = fleet.world.now.wall;
        fleet.put("gw-2", 9.0);
        fleet.states(5);
        let second = fleet.world.now.wall;
        fleet.put_batch("gw-2", &[(1.0, 1), (9.0, 0)]);
        fleet.world.pass(SECONDS(3));
        fleet.world.failing.clear();
        fleet.world.pass(SECONDS(40));
        let since = fleet.world.notified.last().unwrap().1.alarm.since;
        assert_eq!(since, if is_delivered { second } else { first });
    }
}

#[test]
fn an_excursion_is_notified_although_the_same_leader_is_elected_again() {
    let mut fleet = Fleet::new(&[("main", &["gw-2"])], warm());
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.world.tamper = losing_entries(|entry| !entry.channel.is_system());
    for value in [9.0, 1.0] {
        fleet.put("gw-1", value);
        fleet.world.pass(SECONDS(2));
    }
    fleet.world.tamper = losing_entries(|_| false);
    fleet.restart("gw-2");
    assert_eq!(fleet.states(30), [State::Ringing, State::Over]);
}

#[test]
fn an_excursion_is_notified_although_its_rule_is_committed_only_afterwards() {
    let mut fleet = Fleet::with(FLAT, warm(), |params| params.alarms.rules.clear());
    fleet.world.tamper = Box::new(|_, _, message| (!matches!(message, Message::Agreement(_))).then_some(message));
    fleet.world.configure =
        Box::new(|params| params.alarms = AlarmParams { rules: vec![warm()], sends: ["duty".to_owned()].into() });
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(3));
    // Only the sensor's gateway, which has no rule in its file, sees the excursion.
    fleet.world.kill("gw-1");
    fleet.world.kill("gw-3");
    for value in [9.0, 1.0] {
        fleet.put("gw-2", value);
        fleet.world.pass(SECONDS(2));
    }
    fleet.world.tamper = Box::new(|_, _, message| Some(message));
    fleet.restart("gw-1");
    assert_eq!(fleet.states(60), [State::Ringing, State::Over]);
}

#[test]
fn an_excursion_that_outlasts_the_handover_is_kept_until_its_alarm_is_committed() {
    let mut fleet = Fleet::new(&[("main", &["gw-2"])], warm_anywhere());
    fleet.world.start_in("gw-1", "main", &fleet.voters, 9);
    fleet.world.pass(SECONDS(30));
    fleet.world.tamper = losing_entries(|entry| !entry.channel.is_system());
    fleet.restart("gw-2");
    // The first excursion prolongs the handover. The second one begins during the first, and ends after it.
    for (channel, value, seconds) in [("temp1", 9.0, 15), ("temp2", 8.0, 2), ("temp1", 1.0, 2), ("temp2", 1.0, 20)] {
        fleet.put_reading("gw-1", channel, Reading::new(value, fleet.world.now.wall));
        fleet.world.pass(SECONDS(seconds));
    }
    let firing = fleet.world.notified.iter().filter(|(_, it)| it.alarm.state == State::Ringing);
    assert_eq!(firing.map(|(_, it)| it.alarm.observation.value).collect::<Vec<_>>(), [Some(9.0), Some(8.0)]);
}
