//! The trees of push over time, and across the borders of regions (P21, B1 to B6).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use super::tests::plan;
use super::*;
use sensorctl_core::notice::Notice;

const SECOND: u64 = 1_000_000;

/// A cluster with default timers, and the number of updates that it has written.
struct Fleet {
    sim: ScaleSim,
    written: u64,
}

impl Fleet {
    /// Starts the gateways, and lets each write until its tree is learned.
    fn new(nodes: usize, regions: usize, seed: u64) -> Self {
        let plan = Plan { regions, seed, ..plan(nodes) };
        let places = Places::new(regions, &plan);
        Self::warmed_up(ScaleSim::at_places(plan, 1000, places))
    }

    /// Like [`Fleet::new`], with a hub and regions that have joined it.
    fn around_hub(nodes: usize, regions: usize, seed: u64, is_behind_nat: bool) -> Self {
        let plan = Plan { regions, seed, ..plan(nodes) };
        let places = Places::new(regions, &plan);
        let places = if is_behind_nat { places.behind_nat() } else { places };
        Self::warmed_up(ScaleSim::around_hub(plan, 1000, places).unwrap())
    }

    fn warmed_up(sim: ScaleSim) -> Self {
        let mut fleet = Self { sim, written: 0 };
        fleet.pass(20 * SECOND);
        assert!(fleet.sim.are_equal());

        fleet.write_in_turn(&fleet.all(), 2 * fleet.sim.plan.nodes as u64, 20_000);
        fleet
    }

    fn all(&self) -> Vec<usize> {
        (0..self.sim.plan.nodes).collect()
    }

    fn pass(&mut self, time_us: u64) {
        self.sim.run_until(self.sim.now() + time_us);
    }

    /// Lets `gateways` write `count` updates in turn. Returns for each when it was written, and how long it took until
    /// all of them held it or a newer one, in µs.
    fn write_in_turn(&mut self, gateways: &[usize], count: u64, interval_us: u64) -> Vec<(u64, u64)> {
        self.sim.take_held();
        let mut writes = Vec::new();
        for writer in gateways.iter().cycle().take(count as usize) {
            self.written += 1;
            let now = self.sim.now();
            self.sim.write_at(now, *writer, Reading::new(self.written as f64, ScaleSim::wall_at(now)));
            writes.push((self.written, *writer, now));
            self.pass(interval_us);
        }
        self.pass(3 * SECOND);

        let held = self.sim.take_held();
        let arrival = |node: usize, update: u64, writer: usize| {
            let first = held[node].iter().find(|(other, from, _)| *from == writer && *other >= update);
            first.unwrap_or_else(|| panic!("n{node} lacks update {update} of n{writer}")).2
        };
        let last_arrival = |update, writer| gateways.iter().map(|node| arrival(*node, update, writer)).max().unwrap();
        writes.into_iter().map(|(update, writer, at)| (at, last_arrival(update, writer) - at)).collect()
    }

    /// The median and the p99 of the time to all, in µs.
    fn measure(&mut self, count: u64, interval_us: u64) -> (u64, u64) {
        let delays = self.write_in_turn(&self.all(), count, interval_us);
        let mut delays: Vec<u64> = delays.into_iter().map(|(_, delay)| delay).collect();
        delays.sort_unstable();
        (delays[delays.len() / 2], delays[delays.len() * 99 / 100])
    }

    /// How often a reading of any running gateway enters each other region.
    fn copies_per_region(&mut self) -> f64 {
        let running: Vec<usize> = self.all().into_iter().filter(|node| self.sim.node(*node).is_some()).collect();
        self.sim.take_crossings();
        self.write_in_turn(&running, running.len() as u64, 10_000);
        self.sim.take_crossings().readings as f64 / (running.len() * (self.sim.plan.regions - 1)) as f64
    }

    /// The ends of all border links.
    fn border_links(&self) -> BTreeSet<(usize, usize)> {
        let mut links = BTreeSet::new();
        for node in self.all() {
            let peers = self.sim.node(node).map(|running| running.view(self.sim.clock()).border_links);
            links.extend(peers.unwrap_or_default().iter().map(|peer| (node, index_of(peer.as_str()).unwrap())));
        }
        links.into_iter().filter(|(one, other)| one < other).collect()
    }

    /// Collects the gateways that any but `witness_aside` declares dead from now on.
    fn watch_deaths(&mut self, witness_aside: usize) -> Rc<RefCell<BTreeSet<NodeId>>> {
        let deaths = Rc::new(RefCell::new(BTreeSet::new()));
        let noted = Rc::clone(&deaths);
        self.sim.look_on(Box::new(move |_, witness, activity| {
            if let Activity::Notice(Notice::Died { node }) = activity
                && witness != witness_aside
            {
                noted.borrow_mut().insert(node.clone());
            }
        }));
        deaths
    }

    /// Lets `victim` fail while all others write for 20 s. Returns the longest delay of an update, and the time after
    /// which none was late any more.
    fn fail(&mut self, victim: usize, hangs: bool) -> (u64, u64) {
        const LATE_US: u64 = 200_000;

        let deaths = self.watch_deaths(victim);
        let failed_at = self.sim.now();
        if hangs {
            self.sim.split(|node| node == victim);
        } else {
            self.sim.kill(victim);
        }

        let others: Vec<usize> = self.all().into_iter().filter(|node| *node != victim).collect();
        let delays = self.write_in_turn(&others, 500, 40_000);
        assert_eq!(*deaths.borrow(), BTreeSet::from([name(victim)]), "no other gateway is taken for dead");

        let late = delays.iter().filter(|(_, delay)| *delay > LATE_US);
        let recovered = late.map(|(at, delay)| at + delay - failed_at).max().unwrap_or(0);
        (delays.iter().map(|(_, delay)| *delay).max().unwrap(), recovered)
    }
}

#[test]
fn a_reading_enters_each_of_three_regions_once() {
    let mut fleet = Fleet::new(12, 3, 1);
    assert_eq!(fleet.border_links().len(), 3);
    assert_eq!(fleet.copies_per_region(), 1.0);
}

#[test]
#[ignore = "long"]
fn a_reading_crosses_once_between_any_two_of_ten_regions() {
    for seed in 1..=3 {
        let mut fleet = Fleet::new(40, 10, seed);
        assert_eq!(fleet.border_links().len(), 45);
        assert_eq!(fleet.copies_per_region(), 1.0);

        let direct_us = (0..10).filter_map(|node| fleet.sim.places.farthest_us(node)).max().unwrap();
        let (_, p99_us) = fleet.measure(200, 10_000);
        assert!(p99_us * 10 <= direct_us * 13, "seed {seed}: {p99_us} µs against {direct_us}");
    }
}

fn assert_readings_cross_after_a_border_fails(nodes: usize, regions: usize, seed: u64) {
    for (hangs, limit_us) in [(false, 2 * SECOND), (true, 15 * SECOND)] {
        let mut fleet = Fleet::new(nodes, regions, seed);
        let before = fleet.border_links();
        let (border, _) = *before.first().unwrap();

        let (longest_us, recovered_us) = fleet.fail(border, hangs);
        println!("{nodes} gateways, seed {seed}, hangs: {hangs}: the longest delay is {longest_us} µs");
        assert!(recovered_us <= limit_us, "seed {seed}, hangs: {hangs}: updates were late for {recovered_us} µs");

        // A gateway that hangs still reports its old links.
        fleet.sim.kill(border);
        let after = fleet.border_links();
        assert_eq!(after.len(), before.len(), "another gateway has taken over");
        assert!(before.iter().all(|link| link.0 == border || after.contains(link)), "the other links stay");
    }
}

#[test]
fn readings_cross_again_soon_after_a_border_gateway_is_killed_or_hangs() {
    assert_readings_cross_after_a_border_fails(6, 2, 1);
}

#[test]
#[ignore = "long"]
fn readings_cross_again_soon_after_the_border_gateway_of_a_larger_region_fails() {
    for (nodes, regions, seed) in [(36, 3, 1), (36, 3, 2), (30, 10, 3)] {
        assert_readings_cross_after_a_border_fails(nodes, regions, seed);
    }
}

#[test]
fn a_reading_enters_each_joined_region_once_and_as_fast_as_the_way_through_the_hub() {
    for is_behind_nat in [false, true] {
        let mut fleet = Fleet::around_hub(12, 3, 1, is_behind_nat);
        assert_eq!(fleet.border_links(), BTreeSet::from([(0, 1), (0, 2)]));
        assert_eq!(fleet.copies_per_region(), 1.0);

        let through_hub_us = fleet.sim.places.behind_nat().farthest_us(1).unwrap();
        let (_, p99_us) = fleet.measure(48, 10_000);
        assert!(p99_us * 10 <= through_hub_us * 13, "{p99_us} µs against {through_hub_us}");
    }
}

#[test]
fn sites_behind_nat_exchange_readings_soon_after_a_border_gateway_is_killed_or_hangs() {
    for (border, hangs, limit_us) in [(0, false, 2 * SECOND), (1, false, 2 * SECOND), (0, true, 15 * SECOND)] {
        let mut fleet = Fleet::around_hub(9, 3, 2, true);

        let (_, recovered_us) = fleet.fail(border, hangs);
        assert!(recovered_us <= limit_us, "n{border}, hangs: {hangs}: updates were late for {recovered_us} µs");

        fleet.sim.kill(border);
        assert_eq!(fleet.border_links().len(), 2, "another gateway has taken over");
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

/// Compares a flat cluster that is `age_s` old with the new one, and again after each gateway has restarted.
fn assert_trees_stay_fast(nodes: usize, interval_us: u64, age_s: u64, seed: u64) {
    const WRITES: u64 = 1000;

    let mut fleet = Fleet::new(nodes, 1, seed);
    // As many writes as later, since the p99 of fewer rests on one or two. They come faster, so that the cluster stays new.
    let (new_median, new_p99) = fleet.measure(WRITES, interval_us / 5);
    println!("seed {seed}, new: median {new_median} µs, p99 {new_p99} µs");

    let assert_fast = |fleet: &mut Fleet, when: &str| {
        fleet.sim.take_traffic();
        let (median, p99) = fleet.measure(WRITES, interval_us);
        let copies = fleet.sim.take_traffic()["SENSOR_UPDATE"].0 as f64 / (WRITES as f64 * (nodes - 1) as f64);
        println!("seed {seed}, {when}: median {median} µs, p99 {p99} µs, {copies:.2} copies");

        assert!(median * 10 <= new_median * 12 && p99 * 10 <= new_p99 * 15, "{when}: too slow");
        assert!(copies < 1.2, "{when}: too many copies");
    };

    let aged_at = fleet.sim.now() + age_s * SECOND;
    while fleet.sim.now() < aged_at {
        fleet.measure(10 * nodes as u64, interval_us);
    }
    assert_fast(&mut fleet, "aged");

    for node in fleet.all() {
        fleet.sim.kill(node);
        fleet.pass(SECOND);
        fleet.sim.start(node);
        fleet.pass(5 * SECOND);
        fleet.measure(3 * nodes as u64, interval_us);
    }
    assert_fast(&mut fleet, "after restarts");
}

#[test]
#[ignore = "long"]
fn trees_stay_fast_while_neighbours_are_swapped_and_gateways_restart() {
    for seed in 1..=2 {
        assert_trees_stay_fast(20, SECOND / 2, 20 * 60, seed);
    }
}

#[test]
#[ignore = "takes minutes"]
fn opt_in_trees_stay_fast_with_twenty_seeds() {
    for seed in 1..=20 {
        assert_trees_stay_fast(20, SECOND / 2, 20 * 60, seed);
    }
}

#[test]
#[ignore = "takes minutes: `cargo test --release -p sensorctl-sim -- --ignored --nocapture six_hours`"]
fn opt_in_trees_of_forty_gateways_stay_fast_for_six_hours_and_after_restarts() {
    for seed in 1..=3 {
        assert_trees_stay_fast(40, SECOND / 4, 6 * 3600, seed);
    }
}
