//! When the border of a region changes hands, and when it must not (B1, B4).

use std::collections::BTreeSet;

use super::test_fleet::{Fleet, SECOND};
use super::*;

/// A hub and two sites behind NAT. The hub's gateways are 0, 3 and 6, and those of the first site 1, 4 and 7.
fn fleet(seed: u64) -> Fleet {
    Fleet::around_hub(9, 3, seed, true)
}

/// The gateways that have ever claimed a border.
fn claimants(fleet: &Fleet) -> BTreeSet<usize> {
    fleet.all().into_iter().filter(|node| holds_claim(fleet, *node, *node)).collect()
}

fn holds_claim(fleet: &Fleet, node: usize, claimant: usize) -> bool {
    let key = Key::new(name(claimant), system::channel("@border"));
    fleet.sim.node(node).is_some_and(|running| running.replica().get(&key).is_some())
}

/// Cuts gateways off for a time, and lets the cluster come to rest.
fn cut_off(fleet: &mut Fleet, gateways: &[usize], time_us: u64) {
    fleet.sim.split(|node| gateways.contains(&node));
    fleet.pass(time_us);
    fleet.sim.heal();
    fleet.pass(8 * SECOND);
}

#[test]
#[ignore = "long"]
fn readings_wait_at_most_three_seconds_for_a_border_gateway_that_hangs() {
    for (seed, victim) in [(1, 0), (2, 0), (3, 1)] {
        let (longest_us, recovered_us) = fleet(seed).fail(victim, Failure::Hang);
        assert!(longest_us <= 3 * SECOND, "seed {seed}, n{victim}: {longest_us} µs");
        assert!(recovered_us <= 6 * SECOND, "seed {seed}, n{victim}: late for {recovered_us} µs");
    }
}

#[test]
fn the_claim_of_a_successor_reaches_the_sites_by_push() {
    let mut fleet = fleet(1);
    fleet.sim.fail(0, Failure::Hang);
    let end = fleet.sim.now() + 10 * SECOND;
    while !holds_claim(&fleet, 3, 3) {
        assert!(fleet.sim.now() < end, "nobody takes over");
        fleet.pass(1000);
    }

    // One crossing takes up to 42 ms, and a repair at least three.
    fleet.pass(45_000);
    assert!(holds_claim(&fleet, 1, 3) && holds_claim(&fleet, 2, 3));
}

#[test]
#[ignore = "long"]
fn a_short_pause_and_a_bad_uplink_move_no_border() {
    let mut fleet = fleet(1);
    let before = claimants(&fleet);

    for (gateways, time_us) in [(&[0][..], SECOND), (&[1, 4, 7], 20 * SECOND)] {
        cut_off(&mut fleet, gateways, time_us);
        assert_eq!(claimants(&fleet), before, "{gateways:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_voter_that_is_cut_off_does_not_take_the_border_at_its_own_suspicion() {
    for voter in [3, 6] {
        let mut fleet = fleet(1);
        let before = claimants(&fleet);

        fleet.sim.split(|node| node == voter);
        fleet.pass(3 * SECOND);
        fleet.sim.heal();

        // This simulator does not repeat a dial's SYN, so the voter stays alone until it takes the others for dead.
        let end = fleet.sim.now() + 8 * SECOND;
        while fleet.sim.now() < end && !fleet.sim.aftermath(&[]).taken_for_dead.contains(&name(0)) {
            assert_eq!(claimants(&fleet), before, "n{voter}");
            fleet.pass(10_000);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_border_gateway_that_wakes_up_does_not_take_the_border_back() {
    let mut fleet = fleet(2);
    cut_off(&mut fleet, &[0], 3 * SECOND);
    assert_eq!(fleet.border_links(), BTreeSet::from([(1, 3), (2, 3)]));

    // It is the next voter when its successor fails in turn.
    let (longest_us, _) = fleet.fail(3, Failure::Hang);
    assert!(longest_us <= 3 * SECOND, "{longest_us} µs");
    assert_eq!(fleet.sim.border_gateway(HUB), Some(0));
}

#[test]
fn the_last_living_voter_takes_the_border_at_its_own_suspicion() {
    let mut fleet = Fleet::new(6, 2, 1);
    fleet.sim.kill(2);
    fleet.pass(5 * SECOND);

    fleet.sim.fail(0, Failure::Hang);
    fleet.pass(3 * SECOND);
    assert!(claimants(&fleet).contains(&4), "no second accuser is left");
    fleet.pass(12 * SECOND);
    assert_eq!(fleet.sim.border_gateway(0), Some(4));
}

/// Lets twelve sites write a hundred readings each just as the hub's border gateway hangs. Returns the time until all
/// other gateways have them, in µs.
fn time_to_repair_twelve_sites(seed: u64) -> u64 {
    let mut fleet = Fleet::around_hub(39, 13, seed, true);
    let channels: Vec<Channel> = (0..100).map(|n| Channel::new(&format!("sensor-{n}")).unwrap()).collect();
    let sites = 1..=12;
    let write = |fleet: &mut Fleet, value: f64| {
        let reading = Reading::new(value, ScaleSim::wall_at(fleet.sim.now()));
        for site in sites.clone() {
            let readings = channels.iter().map(|channel| (channel.clone(), reading.clone())).collect();
            fleet.sim.step(site, Event::Sensed { readings });
        }
    };
    write(&mut fleet, 1.0);
    fleet.pass(5 * SECOND);

    let failed_us = fleet.sim.now();
    fleet.sim.fail(0, Failure::Hang);
    write(&mut fleet, 2.0);

    let keys: Vec<Key> = sites
        .clone()
        .flat_map(|site| channels.iter().map(move |channel| Key::new(name(site), channel.clone())))
        .collect();
    let is_new = |node: &Node, key: &Key| {
        node.replica().get(key).and_then(|entry| entry.value.reading()?.value).is_some_and(|value| value == 2.0)
    };
    for node in 1..39 {
        while !keys.iter().all(|key| is_new(fleet.sim.node(node).unwrap(), key)) {
            assert!(fleet.sim.now() < failed_us + 20 * SECOND, "n{node} lacks readings");
            fleet.pass(SECOND / 20);
        }
    }
    fleet.sim.now() - failed_us
}

#[test]
#[ignore = "long"]
fn twelve_sites_with_a_hundred_sensors_each_are_repaired_soon_after_the_takeover() {
    for seed in 1..=4 {
        let waited_us = time_to_repair_twelve_sites(seed);
        println!("seed {seed}: all readings have arrived after {waited_us} µs");
        assert!(waited_us <= 7 * SECOND / 2, "seed {seed}: {waited_us} µs");
    }
}
