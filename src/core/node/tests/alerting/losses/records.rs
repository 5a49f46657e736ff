//! After a gateway's return, its stopped readings never count again.

use super::*;
use crate::data::fusion::document::verify;

const PAIR: &[(&str, &[&str])] = &[("main", &["gw-1", "gw-2"])];

fn any_probe() -> Rule {
    Rule { sensor: Some("*/temp".into()), ..warm() }
}

/// Whether the newest reading of a reader's first probe has stopped, as `viewer` shows it.
fn has_stopped(fleet: &Fleet, viewer: &str, reader: &str) -> bool {
    let node = &fleet.world.nodes[viewer];
    let key = Key::new(name(reader), Channel::new(&format!("{reader}-0/temp")).unwrap());
    let reading = node.replica().get(&key).unwrap().value.reading().unwrap();
    node.losses(fleet.world.now).of_reading(&key.origin, reading.time).is_some()
}

/// Kills a gateway, and starts it again after this many seconds.
fn outage(fleet: &mut Fleet, node: &str, seconds: u64) {
    fleet.world.kill(node);
    fleet.world.pass(SECONDS(seconds));
    fleet.restart(node);
}

#[test]
fn old_values_do_not_outvote_the_probe_that_thaws_after_their_gateways_return() {
    let mut fleet = store(FLAT);
    outage(&mut fleet, "gw-3", 100);
    assert_eq!(fleet.causes(10), []);

    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(3), [ABOVE]);
}

#[test]
#[ignore = "long"]
fn without_any_alarm_the_record_reaches_other_regions_and_the_estimates_of_checkpoints() {
    let mut fleet = Fleet::with(&[("hub", &["hub-1"]), ("shop", &THREE)], warm(), |params| {
        add_store(params);
        params.alarms = AlarmParams::default();
    });
    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    fleet.world.pass(SECONDS(2));
    let viewers = ["hub-1", "gw-1", "gw-2", "gw-3"];
    let used = |fleet: &Fleet| {
        let node = &fleet.world.nodes["gw-1"];
        let header = node.group().unwrap().committed().unwrap().header();
        let fused = header.fused.as_ref().unwrap();
        assert_eq!(verify(fused, node.replica().iter(), &region("shop"), header.taken_at.time.wall()), Ok(()));
        fused.estimates[0].used
    };

    outage(&mut fleet, "gw-3", 100);
    for restarted in viewers {
        fleet.world.pass(SECONDS(20));
        assert_eq!((viewers.map(|viewer| has_stopped(&fleet, viewer, "gw-3")), used(&fleet)), ([true; 4], 0));
        fleet.restart(restarted);
    }

    fleet.world.pass(SECONDS(5));
    report(&mut fleet, "gw-3", &[3.1]);
    fleet.world.pass(SECONDS(30));
    assert_eq!((viewers.map(|viewer| has_stopped(&fleet, viewer, "gw-3")), used(&fleet)), ([false; 4], 1));
    assert_eq!(fleet.table().stops.len(), 1, "the second probe has not reported");
}

#[test]
#[ignore = "long"]
fn a_clean_reboot_stops_no_reading_and_pages_nobody_for_the_probe_by_the_door() {
    let mut fleet = store(FLAT);
    report(&mut fleet, "gw-1", &[5.6]);
    for node in ["gw-3", "gw-2", "gw-3"] {
        shut_down(&mut fleet, node);
        assert_eq!(fleet.causes(if node == "gw-2" { 60 } else { 280 }), []);
        fleet.restart(node);
        assert_eq!(fleet.causes(20), []);
    }
    assert!(THREE.iter().all(|viewer| !has_stopped(&fleet, viewer, "gw-3")));
}

#[test]
fn the_outages_of_an_older_document_stop_nothing() {
    let written = r#"{"last":0,"alarms":[],"outages":{"gw-3":{"stopped":1700000045000,"back":1700000060000}}}"#;
    assert_eq!(serde_json::from_str::<Alarms>(written).unwrap(), Alarms::default());
}

#[test]
#[ignore = "long"]
fn for_counts_from_the_stop_also_under_a_leader_that_restarts() {
    let (mut fleet, reader) = one_probe(Rule { for_ms: 120_000, ..any_probe() });
    fleet.world.kill(reader);
    assert_eq!(fleet.causes(130), []);
    for node in THREE.into_iter().filter(|node| *node != reader) {
        fleet.restart(node);
    }
    assert_eq!(fleet.causes(75), []);
    assert_eq!(fleet.causes(15), [CANNOT_TELL]);
}

#[test]
#[ignore = "long"]
fn after_the_return_no_alarm_begins_until_the_ttl_is_over() {
    for rule in rules_of_each_kind() {
        let mut fleet = Fleet::with(FLAT, Rule { for_ms: 60_000, ..rule.clone() }, |params| {
            add_store(params);
            params.fusion = Rules::new(FusionParams { ttl_ms: 400_000, ..params.fusion.to_params() }).unwrap();
        });
        fleet.world.notified.clear();
        report(&mut fleet, "gw-3", &[3.0]);
        fleet.world.pass(SECONDS(2));
        outage(&mut fleet, "gw-3", 110);
        assert_eq!(fleet.causes(20), [], "{rule:?}");

        fleet.power_cut(0);
        fleet.restart("gw-1");
        fleet.restart("gw-2");
        assert_eq!(fleet.causes(70), [], "{rule:?}");
        fleet.restart("gw-3");
        assert_eq!(fleet.causes(190), [], "{rule:?}");
        assert_eq!(fleet.table().alarms, [], "{rule:?}");
        assert_eq!(fleet.causes(80), [CANNOT_TELL], "{rule:?}");
    }
}

#[test]
#[ignore = "long"]
fn the_first_value_after_the_return_gets_the_whole_of_for() {
    let (mut fleet, reader) = one_probe(Rule { for_ms: 60_000, ..any_probe() });
    outage(&mut fleet, reader, 110);
    assert_eq!(fleet.causes(100), []);

    report(&mut fleet, reader, &[12.0]);
    assert_eq!(fleet.causes(55), []);
    assert_eq!(fleet.causes(20), [ABOVE]);
}

#[test]
#[ignore = "long"]
fn an_excursion_that_began_before_the_loss_still_rings_in_time() {
    let (mut fleet, reader) = one_probe(Rule { for_ms: 200_000, ..warm_store() });
    report(&mut fleet, reader, &[12.0]);
    fleet.world.pass(SECONDS(10));
    outage(&mut fleet, reader, 110);
    assert_eq!(fleet.states(70), []);
    assert_eq!(fleet.states(25), [State::Ringing]);
}

#[test]
#[ignore = "long"]
fn a_thaw_that_most_probes_see_is_told_at_once() {
    let mut fleet = store(FLAT);
    fleet.world.kill("gw-1");
    fleet.restart("gw-1");
    report(&mut fleet, "gw-2", &[3.0]);
    fleet.states(10);

    fleet.world.kill("gw-2");
    report(&mut fleet, "gw-1", &[12.0]);
    report(&mut fleet, "gw-3", &[12.1, 12.2]);
    assert_eq!(fleet.causes(5).last(), Some(&ABOVE));
}

#[test]
#[ignore = "long"]
fn a_queued_reading_and_a_second_reader_give_a_stopped_sensor_its_value() {
    for is_queued in [true, false] {
        let mut fleet = Fleet::with(FLAT, warm(), add_store);
        let probe =
            |fleet: &Fleet| Reading { device: Some("sonde-ü".into()), ..Reading::new(3.0, fleet.world.now.wall) };
        fleet.put_reading("gw-3", "temp", probe(&fleet));
        fleet.states(2);
        outage(&mut fleet, "gw-3", 100);
        assert_eq!(fleet.causes(5), [CANNOT_TELL]);

        if is_queued {
            fleet.put_reading("gw-3", "temp", Reading { queued_s: Some(105), ..probe(&fleet) });
        } else {
            fleet.put_reading("gw-2", "temp", probe(&fleet));
        }
        assert_eq!(fleet.states(10), [State::Over], "{is_queued}");
    }
}

#[test]
#[ignore = "long"]
fn a_reading_from_a_clock_that_was_ahead_stays_stopped() {
    let mut fleet = Fleet::with(FLAT, any_probe(), add_store);
    fleet.world.ahead.insert("gw-3".into(), SECONDS(8));
    fleet.put_reading("gw-3", "gw-3-0/temp", Reading::new(3.0, fleet.world.now.wall + SECONDS(8)));
    fleet.world.pass(SECONDS(1));
    outage(&mut fleet, "gw-3", 100);
    assert_eq!(fleet.causes(60), [CANNOT_TELL]);
}

#[test]
#[ignore = "long"]
fn a_split_stops_only_the_readings_of_the_side_that_was_cut_off() {
    for cut in THREE {
        let mut fleet = Fleet::with(FLAT, any_probe(), add_store);
        THREE.into_iter().for_each(|node| report(&mut fleet, node, &[3.0]));
        fleet.world.pass(SECONDS(2));

        cut_off(&mut fleet, cut);
        fleet.world.pass(SECONDS(180));
        assert_eq!(THREE.map(|reader| has_stopped(&fleet, cut, reader)), THREE.map(|reader| reader != cut));
        // Its restart does not confirm what the side that is cut off has seen.
        fleet.restart(if cut == "gw-2" { "gw-3" } else { "gw-2" });
        fleet.world.pass(SECONDS(20));

        heal(&mut fleet);
        fleet.world.pass(SECONDS(60));
        for viewer in THREE {
            assert_eq!(THREE.map(|reader| has_stopped(&fleet, viewer, reader)), THREE.map(|reader| reader == cut));
        }
        let ringing = fleet.table().alarms.iter().filter(|alarm| alarm.is_on());
        let ringing = Vec::from_iter(ringing.map(|alarm| alarm.about.sensor_key().unwrap().origin));
        assert_eq!(ringing, [name(cut)]);
    }
}

#[test]
#[ignore = "long"]
fn a_restart_of_the_majoritys_leader_soon_after_the_stop_confirms_no_loss_of_a_split() {
    for (cut, restart_after) in THREE.into_iter().flat_map(|cut| [(cut, 85), (cut, 100)]) {
        let mut fleet = Fleet::with(FLAT, any_probe(), |params| {
            add_store(params);
            params.consensus.checkpoint_interval = SECONDS(60);
        });
        let majority = Vec::from_iter(THREE.into_iter().filter(|node| *node != cut));
        majority.iter().for_each(|node| report(&mut fleet, node, &[3.0]));
        fleet.world.pass(SECONDS(2));

        cut_off(&mut fleet, cut);
        fleet.world.pass(SECONDS(restart_after));
        let leader = majority.iter().find(|node| fleet.world.nodes[**node].is_leader()).unwrap();
        fleet.restart(leader);
        fleet.world.pass(SECONDS(22));

        heal(&mut fleet);
        fleet.world.pass(SECONDS(60));
        let is_ringing = fleet.table().alarms.iter().any(|alarm| alarm.is_on());
        assert!(fleet.table().stops.is_empty() && !is_ringing, "{cut} {restart_after}");
    }
}

#[test]
#[ignore = "long"]
fn a_leader_records_no_gateway_that_is_the_last_to_reconnect_after_a_split_of_all() {
    let mut fleet = Fleet::with(FLAT, any_probe(), add_store);
    THREE.into_iter().for_each(|node| report(&mut fleet, node, &[3.0]));
    fleet.world.pass(SECONDS(2));
    fleet.world.tamper = Box::new(|_, _, _| None);
    fleet.world.pass(SECONDS(120));

    cut_off(&mut fleet, "gw-3");
    fleet.world.run_until(SECONDS(60), |world| world.leader().is_some());
    fleet.world.pass(SECONDS(3));
    heal(&mut fleet);
    fleet.world.pass(SECONDS(60));
    assert!(fleet.table().stops.is_empty() && fleet.table().alarms.iter().all(|alarm| !alarm.is_on()));
}

#[test]
#[ignore = "long"]
fn in_a_region_of_two_the_next_leader_adopts_the_loss_also_if_the_survivor_has_restarted() {
    for survivor_restarts in [false, true] {
        let mut fleet = Fleet::with(PAIR, any_probe(), add_store);
        report(&mut fleet, "gw-2", &[3.0]);
        fleet.world.pass(SECONDS(10));
        fleet.world.kill("gw-2");
        assert_eq!(fleet.causes(105), [CANNOT_TELL]);

        if survivor_restarts {
            fleet.restart("gw-1");
            assert!(!fleet.states(30).contains(&State::Over));
        }
        fleet.restart("gw-2");
        assert!(!fleet.states(120).contains(&State::Over), "{survivor_restarts}");
        assert!(has_stopped(&fleet, "gw-1", "gw-2") && has_stopped(&fleet, "gw-2", "gw-2"));

        report(&mut fleet, "gw-2", &[3.0]);
        assert_eq!(fleet.states(5), [State::Over]);
    }
}

#[test]
#[ignore = "long"]
fn a_leader_that_has_just_started_gives_no_all_clear_for_a_gateway_that_is_still_lost() {
    let mut fleet = Fleet::with(FLAT, any_probe(), add_store);
    report(&mut fleet, "gw-3", &[3.0]);
    fleet.world.pass(SECONDS(10));
    fleet.lose_majority();
    assert_eq!(fleet.causes(90), [CANNOT_TELL]);

    fleet.restart("gw-1");
    fleet.restart("gw-2");
    assert!(!fleet.states(40).contains(&State::Over));
    fleet.restart("gw-3");
    assert!(!fleet.states(100).contains(&State::Over));
    assert!(has_stopped(&fleet, "gw-2", "gw-3"));
}

#[test]
#[ignore = "long"]
fn nobody_records_a_split_of_two_or_the_outage_of_a_whole_region() {
    let mut fleet = Fleet::with(PAIR, any_probe(), add_store);
    ["gw-1", "gw-2"].into_iter().for_each(|node| report(&mut fleet, node, &[3.0]));
    fleet.world.pass(SECONDS(10));
    let counts = |fleet: &Fleet| !has_stopped(fleet, "gw-1", "gw-2") && !has_stopped(fleet, "gw-2", "gw-1");

    cut_off(&mut fleet, "gw-2");
    assert_eq!(fleet.causes(120), [CANNOT_TELL]);
    heal(&mut fleet);
    assert_eq!(fleet.states(60).last(), Some(&State::Over));
    assert!(counts(&fleet));

    fleet.power_cut(0);
    fleet.world.pass(SECONDS(600));
    fleet.restart("gw-1");
    fleet.world.pass(SECONDS(60));
    fleet.restart("gw-2");
    assert_eq!(fleet.causes(120), []);
    assert!(counts(&fleet));
}
