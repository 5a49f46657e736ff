//! The trees of push over time (P21).

use super::test_fleet::{Fleet, SECOND};

/// Compares a flat cluster that is `age_s` old with the new one, and again after each gateway has restarted.
fn assert_trees_stay_fast(nodes: usize, interval_us: u64, age_s: u64, seed: u64) {
    const WRITES: u64 = 2000;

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
