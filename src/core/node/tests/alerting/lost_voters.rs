//! A lost gateway is one alarm, whether its own region or the hub reports it (W6).

use super::*;

const SHOP: [&str; 3] = ["shop-1", "shop-2", "shop-3"];

/// A hub with the receiver `duty`, and a site of three voters with the receiver `staff`.
fn hub_and_shop() -> Fleet {
    let rule = Rule { for_ms: 20_000, ..gateways(When::Lost) };
    Fleet::with(&[("hub", &["gw-1"]), ("shop", &SHOP)], rule, |params| {
        params.retain = SECONDS(3600);
        if params.node.as_str() == "shop-3" {
            params.alarms.sends = ["staff".to_owned()].into();
        }
    })
}

/// Runs for `seconds`, and asserts that both receivers get exactly these messages.
fn assert_both_get(fleet: &mut Fleet, seconds: u64, expected: &[(&str, State)]) {
    fleet.world.pass(SECONDS(seconds));
    let notified = std::mem::take(&mut fleet.world.notified);

    for receiver in ["duty", "staff"] {
        let alarms = notified.iter().filter(|(_, it)| it.to == receiver).map(|(_, it)| &it.alarm);
        let mut got: Vec<_> = alarms.map(|alarm| (alarm.about.gateway.as_deref().unwrap(), alarm.state)).collect();
        got.sort_by_key(|(gateway, _)| *gateway);
        assert_eq!(got, expected, "{receiver}");
    }
}

#[test]
#[ignore = "long"]
fn voters_that_are_lost_together_and_return_in_turn_are_reported_once() {
    let mut fleet = hub_and_shop();
    fleet.world.kill("shop-1");
    fleet.world.kill("shop-2");
    assert_both_get(&mut fleet, 70, &[("shop-1", State::Ringing), ("shop-2", State::Ringing)]);

    fleet.restart("shop-1");
    assert_both_get(&mut fleet, 50, &[("shop-1", State::Over)]);

    fleet.restart("shop-2");
    assert_both_get(&mut fleet, 30, &[("shop-2", State::Over)]);
}

#[test]
#[ignore = "long"]
fn a_voter_is_not_reported_again_when_its_region_loses_the_majority() {
    let mut fleet = hub_and_shop();
    fleet.world.kill("shop-1");
    assert_both_get(&mut fleet, 40, &[("shop-1", State::Ringing)]);

    fleet.world.kill("shop-2");
    assert_both_get(&mut fleet, 70, &[("shop-2", State::Ringing)]);
}

#[test]
fn a_survivor_that_is_cut_off_from_the_hub_notifies_its_own_receiver() {
    let mut fleet = hub_and_shop();
    for node in ["gw-1", "shop-1", "shop-2"] {
        fleet.world.kill(node);
    }
    fleet.world.pass(SECONDS(70));

    let lost: BTreeSet<_> =
        fleet.world.notified.iter().filter_map(|(_, it)| it.alarm.about.gateway.as_deref()).collect();
    assert!(lost.contains("shop-1") && lost.contains("shop-2"), "{lost:?}");
}
