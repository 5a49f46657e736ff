//! The progress of outputs survives restarts and the expiry of entries.

use super::*;
use crate::data::system::OutputSettings;
use crate::history::REPLACED_AFTER;
use crate::services::delivery::{Delivery, channel};

const RETAIN: Duration = Duration::from_secs(20);

fn database() -> Channel {
    channel(&RegionId::new("main").unwrap(), "database")
}

fn output(world: &World) -> Delivery {
    let settings = OutputSettings { name: "database".into(), sensors: "**".into(), address: None };
    Delivery::new(database(), settings, world.now.mono)
}

/// Runs a gateway's output for this time, without sending. Returns the gateways whose readings it was to send.
fn plan_for(world: &mut World, node: &str, delivery: &mut Delivery, time: Duration) -> BTreeSet<NodeId> {
    let mut origins = BTreeSet::new();
    let end = world.now.mono + time;
    while world.now.mono < end {
        let plan = delivery.plan(&world.nodes[node], world.now);
        origins.extend(plan.chains.into_iter().map(|task| task.progress.node));
        for (channel, serving) in plan.publish {
            world.queue.push_back((node.into(), Event::Serving { channel, serving }));
        }
        world.pass(SECONDS(1));
    }
    origins
}

fn restart(world: &mut World, node: &str, all: &[&str]) {
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), all.iter().map(|it| name(it)).collect())]);
    world.kill(node);
    world.restart_in(node, "main", &voters);
}

/// One gateway with a short `retain`, whose output has published its position.
fn gateway_with_position() -> World {
    let mut world = World::empty();
    world.configure = Box::new(|params| params.retain = RETAIN);
    world.pasts.entry("gw-1".into()).or_default();
    world.start("gw-1", &["gw-1"], 1);
    let mut delivery = output(&world);
    plan_for(&mut world, "gw-1", &mut delivery, SECONDS(15));
    world
}

fn has_position_after_a_crash(world: &mut World) -> bool {
    restart(world, "gw-1", &["gw-1"]);
    world.nodes["gw-1"].serving(&database()).is_some()
}

#[test]
fn an_output_without_progress_keeps_its_position_beyond_retain() {
    let mut world = gateway_with_position();
    world.pass(3 * RETAIN);
    assert!(has_position_after_a_crash(&mut world));
}

#[test]
fn a_position_expires_only_while_its_gateway_runs_without_the_output() {
    let mut world = gateway_with_position();
    world.kill("gw-1");
    world.pass(3 * RETAIN);
    for _ in 0..3 {
        assert!(has_position_after_a_crash(&mut world));
        world.pass(RETAIN / 2);
    }
    world.pass(RETAIN);
    assert!(!has_position_after_a_crash(&mut world));
}

#[test]
fn estimates_go_on_from_their_position_however_many_checkpoints_were_not_sent() {
    let mut world = World::with_history(&["gw-1"]);
    let mut delivery = output(&world);
    plan_for(&mut world, "gw-1", &mut delivery, SECONDS(20));
    let position = delivery.plan(&world.nodes["gw-1"], world.now).estimates_after.unwrap();

    plan_for(&mut world, "gw-1", &mut delivery, SECONDS(30));

    assert!(world.committed("gw-1").unwrap().get() > position.get() + 4);
    assert_eq!(delivery.plan(&world.nodes["gw-1"], world.now).estimates_after, Some(position));
}

#[test]
#[ignore = "long"]
fn a_replica_that_starts_first_waits_for_the_progress_of_the_others() {
    let mut world = World::empty();
    // Each segment is sealed at once, so no tail is left to be adopted.
    world.configure = Box::new(|params| params.history.tail_bytes_max = 1);
    for (node, store) in THREE.into_iter().zip(1..) {
        world.pasts.entry(node.into()).or_default();
        world.start(node, &THREE, store);
    }
    world.pass(SECONDS(10));
    for node in THREE {
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(1.0, world.now.wall))];
        world.queue.push_back((node.into(), Event::Sensed { readings }));
    }
    let mut delivery = output(&world);
    plan_for(&mut world, "gw-3", &mut delivery, SECONDS(30));
    ["gw-1", "gw-2"].into_iter().for_each(|node| world.kill(node));
    restart(&mut world, "gw-3", &THREE);
    let mut delivery = output(&world);
    assert_eq!(plan_for(&mut world, "gw-3", &mut delivery, REPLACED_AFTER - SECONDS(1)), [name("gw-3")].into());
    assert_eq!(plan_for(&mut world, "gw-3", &mut delivery, SECONDS(5)), THREE.map(name).into());
}
