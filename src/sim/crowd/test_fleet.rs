//! A simulated cluster for the tests of trees and borders.

use std::collections::BTreeSet;

use super::tests::plan;
use super::*;

pub(super) const SECOND: u64 = 1_000_000;

/// A cluster with default timers, and the number of updates that it has written.
pub(super) struct Fleet {
    pub(super) sim: ScaleSim,
    written: u64,
}

impl Fleet {
    /// Starts the gateways, and lets each write until its tree is learned.
    pub(super) fn new(nodes: usize, regions: usize, seed: u64) -> Self {
        let plan = Plan { regions, seed, ..plan(nodes) };
        let places = Places::new(regions, &plan);
        Self::warmed_up(ScaleSim::at_places(plan, 1000, places))
    }

    /// Like [`Fleet::new`], with a hub and regions that have joined it.
    pub(super) fn around_hub(nodes: usize, regions: usize, seed: u64, is_behind_nat: bool) -> Self {
        let plan = Plan { regions, seed, ..plan(nodes) };
        let places = Places::new(regions, &plan);
        let places = if is_behind_nat { places.behind_nat() } else { places };
        Self::warmed_up(ScaleSim::around_hub(plan, 1000, places, Sites::default()).unwrap())
    }

    pub(super) fn warmed_up(sim: ScaleSim) -> Self {
        let mut fleet = Self { sim, written: 0 };
        fleet.pass(20 * SECOND);
        // Among a hundred regions, some entry is under way most of the time.
        let end = fleet.sim.now() + 5 * SECOND;
        while !fleet.sim.are_equal() {
            assert!(fleet.sim.now() < end, "the gateways do not become equal");
            fleet.pass(SECOND / 50);
        }

        fleet.write_in_turn(&fleet.all(), 2 * fleet.sim.plan.nodes as u64, 20_000);
        fleet
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.sim.plan.nodes).collect()
    }

    pub(super) fn pass(&mut self, time_us: u64) {
        self.sim.run_until(self.sim.now() + time_us);
    }

    /// Lets `gateways` write `count` updates in turn. Returns for each when it was written, and how long it took until
    /// all of them held it or a newer one, in µs.
    pub(super) fn write_in_turn(&mut self, gateways: &[usize], count: u64, interval_us: u64) -> Vec<(u64, u64)> {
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
    pub(super) fn measure(&mut self, count: u64, interval_us: u64) -> (u64, u64) {
        let delays = self.write_in_turn(&self.all(), count, interval_us);
        let mut delays: Vec<u64> = delays.into_iter().map(|(_, delay)| delay).collect();
        delays.sort_unstable();
        (delays[delays.len() / 2], delays[delays.len() * 99 / 100])
    }

    /// How often a reading of any running gateway enters each other region.
    pub(super) fn copies_per_region(&mut self) -> f64 {
        let running: Vec<usize> = self.all().into_iter().filter(|node| self.sim.node(*node).is_some()).collect();
        self.sim.take_crossings();
        self.write_in_turn(&running, running.len() as u64, 10_000);
        self.sim.take_crossings().readings as f64 / (running.len() * (self.sim.plan.regions - 1)) as f64
    }

    /// The ends of all border links.
    pub(super) fn border_links(&self) -> BTreeSet<(usize, usize)> {
        let mut links = BTreeSet::new();
        for node in self.all() {
            let peers = self.sim.node(node).map(|running| running.view(self.sim.clock()).border_links);
            links.extend(peers.unwrap_or_default().iter().map(|peer| (node, index_of(peer.as_str()).unwrap())));
        }
        links.into_iter().filter(|(one, other)| one < other).collect()
    }

    /// Lets `victim` fail while all others write, and checks that none of them is taken for dead. Returns the longest
    /// delay of an update, and the time after which none was late any more.
    pub(super) fn fail(&mut self, victim: usize, failure: Failure) -> (u64, u64) {
        const INTERVAL_US: u64 = 40_000;

        let others: Vec<usize> =
            self.all().into_iter().filter(|node| *node != victim && self.sim.node(*node).is_some()).collect();
        let mut delays = self.write_in_turn(&others, 25, INTERVAL_US);
        self.sim.fail(victim, failure);
        delays.extend(self.write_in_turn(&others, WRITING_AFTER_FAULT_US / INTERVAL_US, INTERVAL_US));

        let aftermath = self.sim.aftermath(&delays);
        assert_eq!(aftermath.taken_for_dead, []);
        (aftermath.longest_wait_us, aftermath.normal_after_us.expect("delays become normal again"))
    }
}
