//! Readings across the borders of regions (B1 to B8).

use std::collections::BTreeSet;

use super::test_fleet::{Fleet, SECOND};
use super::*;

#[test]
fn a_reading_enters_each_of_three_regions_once() {
    let mut fleet = Fleet::new(12, 3, 1);
    assert_eq!(fleet.border_links().len(), 3);
    assert_eq!(fleet.copies_per_region(), 1.0);
}

#[test]
#[ignore = "long"]
fn a_reading_crosses_once_between_any_two_of_many_regions() {
    for (nodes, regions, seed) in [(40, 10, 1), (40, 10, 2), (40, 10, 3), (40, 20, 4)] {
        let mut fleet = Fleet::new(nodes, regions, seed);
        assert_eq!(fleet.border_links().len(), regions * (regions - 1) / 2);
        assert_eq!(fleet.copies_per_region(), 1.0);

        let direct_us = (0..regions).filter_map(|node| fleet.sim.places.farthest_us(node)).max().unwrap();
        let (_, p99_us) = fleet.measure(200, 10_000);
        assert!(p99_us * 10 <= direct_us * 13, "seed {seed}: {p99_us} µs against {direct_us}");
    }
}

fn assert_readings_cross_after_a_border_fails(nodes: usize, regions: usize, seed: u64) {
    for (failure, limit_us) in [(Failure::Kill, SECOND), (Failure::Hang, 8 * SECOND)] {
        let mut fleet = Fleet::new(nodes, regions, seed);
        let before = fleet.border_links();
        let (border, _) = *before.first().unwrap();

        let (longest_us, recovered_us) = fleet.fail(border, failure);
        println!("{nodes} gateways, seed {seed}, {failure:?}: the longest delay is {longest_us} µs");
        assert!(recovered_us <= limit_us, "seed {seed}, {failure:?}: updates were late for {recovered_us} µs");

        let after = fleet.border_links();
        assert_eq!(after.len(), before.len(), "another gateway has taken over");
        assert!(before.iter().all(|link| link.0 == border || after.contains(link)), "the other links stay");
    }
}

#[test]
#[ignore = "long"]
fn readings_cross_again_soon_after_a_border_gateway_is_killed_or_hangs() {
    assert_readings_cross_after_a_border_fails(6, 2, 1);
}

#[test]
#[ignore = "long"]
fn readings_cross_again_soon_after_the_border_gateway_of_a_larger_region_fails() {
    for (nodes, regions, seed) in [(36, 3, 1), (36, 3, 2), (36, 3, 31), (30, 10, 3), (60, 30, 4)] {
        assert_readings_cross_after_a_border_fails(nodes, regions, seed);
    }
}

#[test]
#[ignore = "long"]
fn a_reading_enters_each_joined_region_once_and_on_the_shortest_way() {
    for (is_behind_nat, links) in [(false, 3), (true, 2)] {
        let mut fleet = Fleet::around_hub(12, 3, 1, is_behind_nat);
        assert_eq!(fleet.border_links().len(), links);
        assert_eq!(fleet.copies_per_region(), 1.0);

        // Behind NAT, the shortest way leads through the hub.
        let shortest_us = fleet.sim.places.farthest_us(1).unwrap();
        let (_, p99_us) = fleet.measure(48, 10_000);
        assert!(p99_us * 10 <= shortest_us * 13, "{p99_us} µs against {shortest_us}");
    }
}

#[test]
fn only_the_hub_of_a_fleet_votes_at_the_top() {
    let fleet = Fleet::around_hub(6, 3, 1, true);
    let hub = fleet.sim.node(HUB).unwrap();
    let header = hub.top().unwrap().committed().unwrap().header();

    assert!(hub.roster().is_closed());
    assert_eq!(header.voters.regions().keys().collect::<Vec<_>>(), [&fleet.sim.plan.region(HUB)]);
    assert_eq!(header.all_regions().count(), 3);
}

#[test]
#[ignore = "long"]
fn a_hub_that_falls_silent_delays_no_reading_between_sites_that_reach_each_other() {
    for seed in 1..=3 {
        let mut fleet = Fleet::around_hub(9, 3, seed, false);
        let sites: Vec<usize> = fleet.all().into_iter().filter(|node| node % 3 != 0).collect();

        fleet.sim.split(|node| node % 3 == 0);
        let mut delays = fleet.write_in_turn(&sites, 80, 250_000);
        fleet.sim.heal();
        delays.extend(fleet.write_in_turn(&sites, 60, 250_000));

        assert!(delays.iter().all(|(_, delay)| *delay < 60_000), "seed {seed}: {delays:?}");
    }
}

#[test]
#[ignore = "long"]
fn sites_behind_nat_exchange_readings_soon_after_a_border_gateway_is_killed_or_hangs() {
    for (border, failure, limit_us) in
        [(0, Failure::Kill, SECOND), (1, Failure::Kill, SECOND), (0, Failure::Hang, 8 * SECOND)]
    {
        let mut fleet = Fleet::around_hub(9, 3, 2, true);

        let (_, recovered_us) = fleet.fail(border, failure);
        assert!(recovered_us <= limit_us, "n{border}, {failure:?}: updates were late for {recovered_us} µs");

        assert_eq!(fleet.border_links().len(), 2, "another gateway has taken over");
    }
}

#[test]
#[ignore = "long"]
fn readings_of_twelve_sites_behind_nat_wait_at_most_three_seconds_for_a_hub_gateway_that_hangs() {
    for seed in 1..=3 {
        let mut fleet = Fleet::around_hub(39, 13, seed, true);
        let (longest_us, _) = fleet.fail(0, Failure::Hang);
        println!("seed {seed}: the longest delay is {longest_us} µs");
        assert!(longest_us <= 3 * SECOND, "seed {seed}: {longest_us} µs");
    }
}

#[test]
#[ignore = "takes minutes"]
fn opt_in_a_hundred_sites_behind_nat_exchange_readings_soon_after_the_border_gateway_of_the_hub_hangs() {
    // With seed 4, many sites open their repair while the successor exchanges filters with another.
    for seed in [1, 4] {
        let mut fleet = Fleet::around_hub(303, 101, seed, true);
        assert_eq!(fleet.border_links().len(), 100);

        let (longest_us, recovered_us) = fleet.fail(0, Failure::Hang);
        println!("seed {seed}: the longest delay is {longest_us} µs");
        assert!(longest_us <= 3 * SECOND, "seed {seed}: {longest_us} µs");
        assert!(recovered_us <= 6 * SECOND, "seed {seed}: updates were late for {recovered_us} µs");
    }
}

#[test]
fn sites_that_reach_each_other_exchange_readings_while_the_hub_is_down() {
    for nodes in [3, 9] {
        let mut fleet = Fleet::around_hub(nodes, 3, 1, false);
        let (hub, sites): (Vec<usize>, Vec<usize>) = fleet.all().into_iter().partition(|node| node % 3 == 0);

        hub.into_iter().for_each(|node| fleet.sim.kill(node));
        fleet.pass(5 * SECOND);

        assert!(fleet.write_in_turn(&sites, 12, 100_000).iter().all(|(_, delay)| *delay < 200_000));
    }
}

#[test]
#[ignore = "long"]
fn a_site_whose_uplink_keeps_failing_delays_no_reading_between_the_others() {
    let mut fleet = Fleet::around_hub(8, 4, 1, true);
    let others: Vec<usize> = fleet.all().into_iter().filter(|node| node % 4 != 3).collect();

    for _ in 0..2 {
        fleet.sim.split(|node| node % 4 == 3);
        let mut delays = fleet.write_in_turn(&others, 60, 250_000);
        fleet.sim.heal();
        delays.extend(fleet.write_in_turn(&others, 60, 250_000));

        assert!(delays.iter().all(|(_, delay)| *delay < 100_000), "{delays:?}");
    }
    assert_eq!(fleet.border_links().len(), 3);
}

#[test]
fn an_election_moves_no_border_link() {
    let mut fleet = Fleet::new(9, 3, 1);
    let before = fleet.border_links();
    let leads = |fleet: &Fleet, node: usize| fleet.sim.node(node).is_some_and(Node::is_leader);
    let is_border = |node: usize| before.iter().any(|link| link.0 == node || link.1 == node);
    let leader = (0..9).find(|node| leads(&fleet, *node) && !is_border(*node)).expect("a leader is no border gateway");

    fleet.sim.kill(leader);
    fleet.pass(10 * SECOND);

    assert_eq!((0..9).filter(|node| leads(&fleet, *node)).count(), 3);
    assert_eq!(fleet.border_links(), before);
}

#[test]
fn regions_without_a_majority_get_a_new_border_link() {
    let mut fleet = Fleet::new(6, 2, 1);
    (0..4).for_each(|node| fleet.sim.kill(node));
    fleet.pass(15 * SECOND);

    assert!(!fleet.sim.node(4).unwrap().is_leader() && !fleet.sim.node(5).unwrap().is_leader());
    assert_eq!(fleet.border_links(), BTreeSet::from([(4, 5)]));
    assert!(fleet.write_in_turn(&[4, 5], 4, 10_000).iter().all(|(_, delay)| *delay < 50_000));
}
