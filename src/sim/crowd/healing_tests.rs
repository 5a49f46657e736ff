//! What a partition leaves behind once it has healed (L3, P22).

use std::cell::Cell;
use std::rc::Rc;

use super::tests::{plan, warmed_up};
use super::*;
use sensorctl_core::interface::message::GossipMessage;
use sensorctl_core::interface::view::Liveness;

const SECOND: u64 = 1_000_000;
const NODES: usize = 20;

/// A flat cluster whose halves take each other for dead, and have each written a reading meanwhile.
fn split_cluster() -> ScaleSim {
    let mut sim = warmed_up(plan(NODES));
    sim.split(|node| node % 2 == 0);
    for node in 0..NODES {
        let due = sim.now() + 8 * SECOND;
        sim.write_at(due, node, Reading::new(1.0, ScaleSim::wall_at(due)));
    }
    sim.run_until(sim.now() + 20 * SECOND);
    assert_eq!(taken_for_dead(&sim, 0).len(), NODES / 2);
    sim
}

fn taken_for_dead(sim: &ScaleSim, witness: usize) -> Vec<NodeId> {
    let members = sim.node(witness).unwrap().view(sim.clock()).members;
    members.into_iter().filter(|member| member.liveness == Liveness::Dead).map(|member| member.node).collect()
}

fn heal_and_assert_equal_soon(sim: &mut ScaleSim) {
    let timeout = sim.now() + 5 * SECOND;
    sim.heal();
    while !sim.are_equal() {
        assert!(sim.now() < timeout, "the replicas still differ");
        sim.run_until(sim.now() + SECOND / 100);
    }
}

#[test]
fn healing_pushes_few_copies_of_the_suspicions_and_readings_of_the_other_side() {
    let mut sim = split_cluster();
    let healed_at = ScaleSim::wall_at(sim.now());
    let pushed = Rc::new(Cell::new(0));
    let counter = Rc::clone(&pushed);
    sim.look_on(Box::new(move |_, _, activity| {
        if let Activity::Sent(Message::Gossip(GossipMessage::SensorUpdate(update))) = activity {
            counter.set(counter.get() + update.entries.iter().filter(|entry| entry.stamp.wall() < healed_at).count());
        }
    }));

    heal_and_assert_equal_soon(&mut sim);

    // A flood brings each gateway each of some 40 entries on every link.
    assert!(pushed.get() < 40 * NODES, "{} copies", pushed.get());
}

#[test]
#[ignore = "long"]
fn after_healing_all_suspects_have_refuted_and_one_that_died_meanwhile_stays_dead() {
    let mut sim = split_cluster();
    sim.kill(1);
    sim.run_until(sim.now() + 5 * SECOND);

    heal_and_assert_equal_soon(&mut sim);
    sim.run_until(sim.now() + 5 * SECOND);

    for witness in (0..NODES).filter(|node| *node != 1) {
        assert_eq!(taken_for_dead(&sim, witness), [name(1)], "n{witness}");
    }
}
