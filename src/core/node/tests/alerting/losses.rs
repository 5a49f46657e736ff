//! The sensors of a lost gateway (W17). A room has one probe at `gw-1` and two at `gw-3`, whose values last for two hours.

mod records;

use super::*;
use sensorctl_fusion::params::GroupRule;
use sensorctl_values::reading::Quality;

const CANNOT_TELL: (Option<Cause>, Option<Ending>) = (Some(Cause::CannotTell), None);
const ABOVE: (Option<Cause>, Option<Ending>) = (Some(Cause::Above), None);

fn warm_store() -> Rule {
    Rule { group: Some("store".into()), until: Some(4.5), ..warm_room() }
}

fn add_store(params: &mut Params) {
    let store = GroupRule { name: "store".into(), channels: vec!["*/temp".into()], ..GroupRule::default() };
    let derived = [("sum", Operation::Sum), ("warmest", Operation::Maximum)].map(|(name, operation)| DerivedRule {
        name: name.into(),
        operation,
        of: vec!["*/temp".into()],
        quantity: None,
    });
    let fusion =
        FusionParams { ttl_ms: 7_200_000, groups: vec![store], derived: derived.into(), ..FusionParams::default() };
    params.fusion = Rules::new(fusion).unwrap();
    params.retain = SECONDS(24 * 3600);
}

fn store(regions: &[(&str, &[&str])]) -> Fleet {
    let mut fleet = Fleet::with(regions, warm_store(), add_store);
    report(&mut fleet, "gw-1", &[3.0]);
    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    assert_eq!(fleet.causes(2), []);
    fleet
}

fn report(fleet: &mut Fleet, node: &str, values: &[f64]) {
    for (index, value) in values.iter().enumerate() {
        let reading = Reading { unit: Some("°C".into()), ..Reading::new(*value, fleet.world.now.wall) };
        fleet.put_reading(node, &format!("{node}-{index}/temp"), reading);
    }
}

/// The store after `gw-3` has died, and the alarm for its warm live probe has rung.
fn ringing(regions: &[(&str, &[&str])]) -> Fleet {
    let mut fleet = store(regions);
    fleet.world.kill("gw-3");
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(85), []);
    assert_eq!(fleet.causes(15), [ABOVE]);
    fleet
}

/// A rule of each kind. All are satisfied by a probe at 3 °C.
fn rules_of_each_kind() -> [Rule; 4] {
    let of_group = |group: &str| Rule { group: Some(group.into()), until: None, ..warm_store() };
    let of_sensor = Rule { sensor: Some("*/temp".into()), ..warm() };
    [of_sensor, of_group("store"), of_group("sum"), of_group("warmest")]
}

/// A cluster whose only probe is at a gateway that is neither `gw-1` nor the leader. Returns that gateway too.
fn one_probe(rule: Rule) -> (Fleet, &'static str) {
    let mut fleet = Fleet::with(FLAT, rule, add_store);
    let reader = if fleet.world.leader().as_deref() == Some("gw-3") { "gw-2" } else { "gw-3" };
    report(&mut fleet, reader, &[3.0]);
    assert_eq!(fleet.causes(70), []);
    (fleet, reader)
}

fn shut_down(fleet: &mut Fleet, node: &str) {
    fleet.world.queue.push_back((node.into(), Event::Leave));
    fleet.world.pass(SECONDS(5));
    fleet.world.kill(node);
}

fn cut_off(fleet: &mut Fleet, node: &'static str) {
    fleet.world.tamper = Box::new(move |from, to, message| (from != node && to != node).then_some(message));
}

fn heal(fleet: &mut Fleet) {
    fleet.world.tamper = Box::new(|_, _, message| Some(message));
}

#[test]
#[ignore = "long"]
fn the_only_sensor_of_a_lost_gateway_rings_after_90_s_and_is_over_with_its_next_reading() {
    assert_rings_and_ends(&rules_of_each_kind()[..1]);
}

#[test]
#[ignore = "long"]
fn a_mean_a_sum_and_a_maximum_of_a_lost_gateway_ring_and_end_like_a_sensor() {
    assert_rings_and_ends(&rules_of_each_kind()[1..]);
}

fn assert_rings_and_ends(rules: &[Rule]) {
    for rule in rules {
        let (mut fleet, reader) = one_probe(rule.clone());
        fleet.world.kill(reader);
        assert_eq!(fleet.causes(88), [], "{rule:?}");
        fleet.world.pass(SECONDS(15));
        let (_, Notification { alarm, .. }) = fleet.world.notified[0].clone();
        assert!(alarm.observation.detail.unwrap().contains(&format!("gateway {reader} is lost")), "{rule:?}");
        assert_eq!(fleet.causes(0), [CANNOT_TELL], "{rule:?}");

        fleet.restart(reader);
        assert_eq!(fleet.states(100), [], "{rule:?}");
        let detail = fleet.table().alarms[0].observation.detail.clone().unwrap();
        assert!(detail.contains("is back, but no reading since 2023-11-14 22:13 UTC, last 3 °C"), "{detail:?}");

        report(&mut fleet, reader, &[3.0]);
        assert_eq!(fleet.causes(20), [(None, None)], "{rule:?}");
        assert!(fleet.table().stops.is_empty());
    }
}

#[test]
#[ignore = "long"]
fn a_new_reading_ends_the_alarm_at_once() {
    let (mut fleet, reader) = one_probe(warm_store());
    fleet.world.kill(reader);
    assert_eq!(fleet.causes(105), [CANNOT_TELL]);

    fleet.restart(reader);
    fleet.world.pass(SECONDS(5));
    report(&mut fleet, reader, &[3.0]);
    assert_eq!(fleet.states(5), [State::Over]);
}

#[test]
#[ignore = "long"]
fn a_clean_reboot_pages_nobody_and_a_shutdown_rings_after_five_minutes() {
    for rule in rules_of_each_kind() {
        let (mut fleet, reader) = one_probe(rule.clone());
        for seconds in [180, 280] {
            shut_down(&mut fleet, reader);
            assert_eq!(fleet.causes(seconds), [], "{rule:?}");
            fleet.restart(reader);
            assert_eq!(fleet.causes(70), [], "{rule:?}");
        }

        shut_down(&mut fleet, reader);
        assert_eq!(fleet.causes(290), [], "{rule:?}");
        assert_eq!(fleet.causes(15), [CANNOT_TELL], "{rule:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_clean_reboot_pages_nobody_for_more_sensors_than_the_table_holds() {
    let (mut fleet, reader) = one_probe(Rule { sensor: Some("*/temp".into()), ..warm() });
    let reading = Reading::new(3.0, fleet.world.now.wall);
    let readings = (0..530).map(|index| (Channel::new(&format!("kühl-{index}/temp")).unwrap(), reading.clone()));
    fleet.world.ask(reader, Command::Put { readings: readings.collect(), ack: Ack::Memory });
    fleet.world.pass(SECONDS(2));

    shut_down(&mut fleet, reader);
    assert_eq!(fleet.causes(100), []);
    assert_eq!(fleet.table().alarms, []);
}

#[test]
#[ignore = "long"]
fn a_short_split_pages_nobody_on_either_side() {
    for cut in ["gw-1", "gw-3"] {
        let mut fleet = Fleet::with(FLAT, Rule { sensor: Some("*/temp".into()), ..warm() }, add_store);
        for node in THREE {
            report(&mut fleet, node, &[3.0]);
        }
        fleet.world.pass(SECONDS(2));

        cut_off(&mut fleet, cut);
        assert_eq!(fleet.causes(44), [], "{cut}");
        heal(&mut fleet);
        assert_eq!(fleet.causes(120), [], "{cut}");
    }
}

#[test]
#[ignore = "long"]
fn a_new_leader_does_not_count_again() {
    const FIVE: [&str; 5] = ["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"];
    let mut fleet = Fleet::with(&[("main", &FIVE)], warm_store(), add_store);
    let leader = fleet.world.leader().unwrap();
    let reader = if leader == "gw-5" { "gw-4" } else { "gw-5" };
    report(&mut fleet, reader, &[3.0]);
    fleet.world.pass(SECONDS(2));

    fleet.world.kill(reader);
    assert_eq!(fleet.causes(35), []);
    fleet.world.kill(&leader);
    fleet.world.pass(SECONDS(10));
    fleet.restart(&leader);
    assert_ne!(fleet.world.leader(), Some(leader));
    assert_eq!(fleet.causes(60), [CANNOT_TELL]);
}

#[test]
fn the_survivor_of_two_reports_the_sensors_of_the_other() {
    let mut fleet = Fleet::with(&[("main", &["gw-1", "gw-2"])], warm_store(), add_store);
    report(&mut fleet, "gw-2", &[3.0]);
    fleet.world.pass(SECONDS(2));

    fleet.world.kill("gw-2");
    fleet.world.pass(SECONDS(105));
    assert!(fleet.world.notified[0].1.unconfirmed);
    assert_eq!(fleet.causes(0), [CANNOT_TELL]);
}

#[test]
#[ignore = "long"]
fn what_a_minority_could_not_send_is_dropped_when_the_split_ends() {
    let mut fleet = Fleet::with(FLAT, warm_store(), add_store);
    report(&mut fleet, "gw-2", &[3.0]);
    fleet.world.pass(SECONDS(2));

    cut_off(&mut fleet, "gw-3");
    assert_eq!(fleet.causes(120), []);
    assert!(fleet.world.nodes["gw-3"].alarms().unwrap().alarms[0].is_firing());
    heal(&mut fleet);
    assert_eq!(fleet.causes(70), []);
}

#[test]
#[ignore = "long"]
fn a_ringing_alarm_keeps_its_cause_and_the_time_of_its_last_value() {
    let (mut fleet, reader) = one_probe(Rule { sensor: Some("*/temp".into()), ..warm() });
    let read = fleet.world.now.wall;
    report(&mut fleet, reader, &[12.0]);
    assert_eq!(fleet.causes(5), [ABOVE]);

    fleet.world.kill(reader);
    assert_eq!(fleet.causes(85), []);
    assert_eq!(fleet.causes(15), [ABOVE], "that it has no value now");
    let alarm = &fleet.table().alarms[0];
    assert_eq!((alarm.observation.is_outdated(), alarm.evidence), (true, Some(read)));
}

#[test]
#[ignore = "long"]
fn a_room_that_rings_for_the_lost_probes_gets_no_all_clear_and_names_their_gateway() {
    let mut fleet = store(FLAT);
    report(&mut fleet, "gw-1", &[4.4]);
    report(&mut fleet, "gw-3", &[6.0, 6.1]);
    assert_eq!(fleet.causes(5), [ABOVE]);

    fleet.world.kill("gw-3");
    fleet.world.pass(SECONDS(105));
    let detail = fleet.world.notified[0].1.alarm.observation.detail.clone().unwrap();
    assert!(detail.contains("gateway gw-3 is lost"), "{detail:?}");
    assert_eq!(fleet.causes(0), [ABOVE]);
}

#[test]
fn a_whole_lost_site_is_left_to_its_lost_rule() {
    let mut fleet = Fleet::with(&SITES[..2], Rule { sensor: Some("*/temp".into()), ..warm() }, add_store);
    report(&mut fleet, "shop-1", &[3.0]);
    fleet.world.pass(SECONDS(2));
    fleet.world.kill("shop-1");

    assert_eq!(fleet.causes(30), []);
    assert!(!fleet.world.nodes["gw-1"].losses(fleet.world.now).is_lost(&name("shop-1")));
    assert_eq!(fleet.causes(120), []);
    assert!(fleet.world.nodes["gw-1"].losses(fleet.world.now).is_lost(&name("shop-1")));
}

#[test]
#[ignore = "long"]
fn a_site_that_is_cut_off_takes_all_gateways_of_the_hub_for_lost_after_90_s() {
    let mut fleet = Fleet::with(&[("hub", &THREE), ("shop", &["shop-1"])], warm_store(), add_store);
    let lost =
        |fleet: &Fleet| THREE.map(|node| fleet.world.nodes["shop-1"].losses(fleet.world.now).is_lost(&name(node)));

    cut_off(&mut fleet, "shop-1");
    fleet.world.pass(SECONDS(89));
    assert_eq!(lost(&fleet), [false; 3]);
    fleet.world.pass(SECONDS(45));
    assert_eq!(lost(&fleet), [true; 3]);
    heal(&mut fleet);
    fleet.world.pass(SECONDS(45));
    assert_eq!(lost(&fleet), [false; 3]);
}

#[test]
#[ignore = "long"]
fn the_inputs_of_a_sum_outlast_retain_until_they_are_forgotten() {
    let mut fleet = Fleet::with(SINGLE, warm(), |params| {
        add_store(params);
        params.retain = RETAIN;
    });
    let [term, other] = ["küche/temp", "küche/humidity"].map(|channel| {
        fleet.put_reading("gw-1", channel, Reading::new(3.0, fleet.world.now.wall));
        Key::new(name("gw-1"), Channel::new(channel).unwrap())
    });
    let holds = |fleet: &Fleet, key: &Key| fleet.world.nodes["gw-1"].replica().get(key).is_some();

    fleet.world.pass(RETAIN * 4);
    assert!(holds(&fleet, &term) && !holds(&fleet, &other));
    fleet.world.ask("gw-1", Command::ForgetChannels { keys: vec![term.clone()] });
    fleet.world.pass(RETAIN * 3);
    assert!(!holds(&fleet, &term));
}

#[test]
#[ignore = "long"]
fn a_lost_gateway_hides_no_excursion_and_the_live_probe_ends_the_alarm() {
    let mut fleet = ringing(FLAT);
    report(&mut fleet, "gw-1", &[4.9]);
    assert_eq!(fleet.states(3), [], "the live probe is not yet back at `until`");

    report(&mut fleet, "gw-1", &[3.0]);
    assert_eq!(fleet.states(3), [State::Over]);
    assert_eq!(fleet.states(50), [], "a lost gateway alone rings no room");
}

#[test]
#[ignore = "long"]
fn a_site_rings_for_its_lost_gateway() {
    ringing(&[("hub", &["hub-1"]), ("shop", &THREE)]);
}

#[test]
fn a_gateway_without_a_majority_rings_for_the_lost_ones() {
    let mut fleet = store(FLAT);
    fleet.lose_majority();
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(85), [ABOVE]);
}

#[test]
#[ignore = "long"]
fn neither_a_restart_nor_rare_reports_ring_for_an_outvoted_probe() {
    let mut fleet = store(FLAT);
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(600), []);

    for node in THREE {
        fleet.world.kill(node);
        assert_eq!(fleet.causes(80), [], "{node}");
        fleet.restart(node);
        assert_eq!(fleet.causes(60), [], "{node}");
    }
}

#[test]
#[ignore = "long"]
fn only_new_values_end_the_alarm() {
    let mut fleet = store(FLAT);
    cut_off(&mut fleet, "gw-3");
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(105), [ABOVE]);
    heal(&mut fleet);
    assert_eq!(fleet.states(60), [], "its link is back");

    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    assert_eq!(fleet.states(3), [State::Over]);

    let mut fleet = ringing(FLAT);
    for node in ["gw-1", "gw-2", "gw-3"] {
        fleet.restart(node);
        assert!(!fleet.states(70).contains(&State::Over), "{node}");
    }
    fleet.power_cut(0);
    THREE.into_iter().for_each(|node| fleet.restart(node));
    assert!(!fleet.states(120).contains(&State::Over), "after a power cut");

    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    assert_eq!(fleet.states(3), [State::Over]);
}

#[test]
#[ignore = "long"]
fn values_since_a_restart_end_a_later_alarm_although_another_room_has_had_no_value_all_along() {
    let mut fleet = Fleet::with(FLAT, warm_store(), |params| {
        add_store(params);
        params.alarms.rules.push(Rule { name: "other".into(), group: Some("unbuilt".into()), ..warm_room() });
    });
    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    assert_eq!(fleet.causes(30), [CANNOT_TELL], "of the other room");

    fleet.restart("gw-3");
    fleet.states(10);
    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    fleet.states(2);
    report(&mut fleet, "gw-1", &[12.0, 12.1]);
    assert_eq!(fleet.causes(10), [CANNOT_TELL], "the probes contradict each other");

    for channel in ["gw-1-0/temp", "gw-1-1/temp"] {
        let good = Reading { unit: Some("°C".into()), ..Reading::new(0.0, fleet.world.now.wall) };
        fleet.put_reading("gw-1", channel, Reading { value: None, quality: Quality::Bad, ..good });
    }
    assert_eq!(fleet.states(50), [State::Over], "once the failed probes have had their grace");
}

#[test]
#[ignore = "long"]
fn a_gateway_that_does_not_return_after_a_power_cut_is_lost() {
    let mut fleet = store(FLAT);
    fleet.world.pass(SECONDS(70));
    fleet.power_cut(0);
    fleet.restart("gw-1");
    fleet.restart("gw-2");
    assert_eq!(fleet.causes(10), []);

    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(100), [ABOVE]);
}

/// The store rings for three warm probes and is acknowledged. Then `gw-3` dies, and the live probe has this value.
fn held_for_missing_probes(at_first: f64, then: f64) -> Fleet {
    let mut fleet = Fleet::with(FLAT, Rule { until: None, ..warm_store() }, add_store);
    report(&mut fleet, "gw-3", &[7.0, 7.0]);
    report(&mut fleet, "gw-1", &[at_first]);
    assert_eq!(fleet.causes(5), [ABOVE]);
    let leader = fleet.world.leader().unwrap();
    fleet.world.ask(&leader, Command::AcknowledgeAlarm { lost_region: None, number: 1, by: None });

    fleet.world.kill("gw-3");
    fleet.states(100);
    report(&mut fleet, "gw-1", &[then]);
    assert!(!fleet.states(60).contains(&State::Over));
    fleet
}

#[test]
#[ignore = "long"]
fn a_room_that_is_held_for_missing_probes_sends_its_next_excursion_once() {
    for at_first in [6.8, 4.9] {
        let mut fleet = held_for_missing_probes(at_first, 3.0);
        report(&mut fleet, "gw-1", &[9.5]);
        assert_eq!(fleet.causes(5), [ABOVE], "{at_first}");
        assert_eq!(fleet.table().alarms[0].seen, None);

        report(&mut fleet, "gw-1", &[9.6]);
        assert_eq!(fleet.causes(60), [], "{at_first}");
    }
}

#[test]
#[ignore = "long"]
fn the_return_of_the_probes_for_which_a_room_rings_is_no_further_excursion() {
    let mut fleet = held_for_missing_probes(4.9, 4.9);
    fleet.restart("gw-3");
    fleet.states(5);
    report(&mut fleet, "gw-3", &[7.0, 7.0]);
    assert_eq!(fleet.causes(60), []);
    assert!(fleet.table().alarms[0].seen.is_some());
}

#[test]
#[ignore = "long"]
fn a_room_that_a_minority_cannot_end_sends_its_next_excursion() {
    let mut fleet = store(FLAT);
    report(&mut fleet, "gw-1", &[7.0; 7]);
    assert_eq!(fleet.causes(5).last(), Some(&ABOVE));
    fleet.lose_majority();
    fleet.states(100);

    report(&mut fleet, "gw-1", &[3.0; 7]);
    assert_eq!(fleet.states(20), []);
    report(&mut fleet, "gw-1", &[9.0; 7]);
    assert_eq!(fleet.causes(10), [ABOVE]);
}

#[test]
#[ignore = "long"]
fn the_sensors_of_a_dead_gateway_leave_room_for_a_value_beyond_its_limit() {
    let (mut fleet, reader) = one_probe(Rule { sensor: Some("*/temp".into()), ..warm() });
    let reading = Reading { unit: Some("°C".into()), ..Reading::new(3.0, fleet.world.now.wall) };
    let readings = (0..530).map(|index| (Channel::new(&format!("kühl-{index}/temp")).unwrap(), reading.clone()));
    fleet.world.ask(reader, Command::Put { readings: readings.collect(), ack: Ack::Memory });
    fleet.world.pass(SECONDS(2));
    fleet.world.kill(reader);
    fleet.states(110);
    assert_eq!((fleet.table().alarms.len(), fleet.table().omitted), (257, 531 - 256));

    report(&mut fleet, "gw-1", &[12.0; 10]);
    assert_eq!(fleet.causes(10).into_iter().filter(|cause| *cause == ABOVE).count(), 10);

    fleet.restart(reader);
    assert!(!fleet.states(20).contains(&State::Over), "the sensors that are only counted have not reported either");
}
