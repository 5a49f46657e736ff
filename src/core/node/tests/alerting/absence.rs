//! A room with one probe at `gw-1` and two at `gw-3`, whose values last for two hours.

use super::*;
use crate::data::fusion::params::GroupRule;
use crate::reading::Quality;

const CANNOT_TELL: (Option<Cause>, Option<Ending>) = (Some(Cause::CannotTell), None);

fn warm_store() -> Rule {
    Rule { group: Some("store".into()), until: Some(4.5), ..warm_room() }
}

fn add_store(params: &mut Params) {
    let store = GroupRule { name: "store".into(), channels: vec!["*/temp".into()], ..GroupRule::default() };
    let fusion = FusionParams { ttl_ms: 7_200_000, groups: vec![store], ..FusionParams::default() };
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
    assert_eq!(fleet.causes(40), []);
    assert_eq!(fleet.causes(20), [CANNOT_TELL]);
    fleet
}

#[test]
fn a_lost_gateway_hides_no_excursion_and_the_live_probe_ends_the_alarm() {
    let mut fleet = ringing(FLAT);
    report(&mut fleet, "gw-1", &[4.9]);
    assert_eq!(fleet.states(3), [], "the live probe is not yet back at `until`");

    report(&mut fleet, "gw-1", &[3.0]);
    assert_eq!(fleet.states(3), [State::Over]);
    assert_eq!(fleet.states(50), [], "a lost gateway alone rings no room");
}

#[test]
fn a_site_rings_for_its_lost_gateway() {
    ringing(&[("hub", &["hub-1"]), ("shop", &THREE)]);
}

#[test]
fn a_gateway_without_a_majority_rings_for_the_lost_ones() {
    let mut fleet = store(FLAT);
    fleet.lose_majority();
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(60), [CANNOT_TELL]);
}

#[test]
#[ignore = "long"]
fn neither_a_restart_nor_rare_reports_ring_for_an_outvoted_probe() {
    let mut fleet = store(FLAT);
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(600), []);

    for node in THREE {
        fleet.world.kill(node);
        assert_eq!(fleet.causes(35), [], "{node}");
        fleet.restart(node);
        assert_eq!(fleet.causes(60), [], "{node}");
    }
}

#[test]
fn only_new_values_end_the_alarm() {
    let mut fleet = store(FLAT);
    fleet.world.tamper = Box::new(|from, to, message| (from != "gw-3" && to != "gw-3").then_some(message));
    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(70), [CANNOT_TELL]);
    fleet.world.tamper = Box::new(|_, _, message| Some(message));
    assert_eq!(fleet.states(60), [], "its link is back");

    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    assert_eq!(fleet.states(3), [State::Over]);

    let mut fleet = ringing(FLAT);
    for node in ["gw-1", "gw-2", "gw-3"] {
        fleet.restart(node);
        assert!(!fleet.states(70).contains(&State::Over), "{node}");
    }

    report(&mut fleet, "gw-3", &[3.1, 3.2]);
    assert_eq!(fleet.states(3), [State::Over]);
}

#[test]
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
fn a_gateway_that_does_not_return_after_a_power_cut_is_lost() {
    let mut fleet = store(FLAT);
    fleet.world.pass(SECONDS(70));
    fleet.power_cut(0);
    fleet.restart("gw-1");
    fleet.restart("gw-2");
    assert_eq!(fleet.causes(10), []);

    report(&mut fleet, "gw-1", &[12.0]);
    assert_eq!(fleet.causes(60), [CANNOT_TELL]);
}
