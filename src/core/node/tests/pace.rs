//! How often checkpoints are made, with the default intervals.

use super::*;

/// Three gateways with these checkpoint intervals in seconds, after their first checkpoint.
fn content_with(seconds: [u64; 3]) -> World {
    let mut world = World::new(&[]);
    for ((node, store), seconds) in THREE.into_iter().zip(1..).zip(seconds) {
        let main = RegionId::new("main").unwrap();
        let mut params = Params::new("lab", name(node), main.clone(), node.into());
        params.bootstrap = THREE.map(Into::into).to_vec();
        params.initial_voters = BTreeMap::from([(main, THREE.map(name).to_vec())]);
        assert_eq!(params.consensus.checkpoint_interval, SECONDS(60));
        params.consensus.checkpoint_interval = SECONDS(seconds);
        world.start_with(node, params, store);
    }
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let settled = world.now.mono + SECONDS(70);
    world.run_until(SECONDS(71), |w| w.now.mono >= settled);
    world
}

/// How many checkpoints are made in this time.
fn made_in(world: &mut World, seconds: u64) -> u64 {
    let index = |w: &World| w.committed("gw-1").unwrap().get();
    let (before, end) = (index(world), world.now.mono + SECONDS(seconds));
    world.run_until(SECONDS(seconds + 1), |w| w.now.mono >= end);
    index(world) - before
}

#[test]
#[ignore = "long"]
fn checkpoints_are_rare_and_a_writer_that_waits_for_one_gets_it_soon_wherever_it_asks() {
    let mut world = content_with([60; 3]);
    assert_eq!(made_in(&mut world, 600), 10);
    for node in THREE {
        for _ in 0..3 {
            let readings = vec![(Channel::new("t").unwrap(), Reading::new(1.0, world.now.wall))];
            let request = world.ask(node, Command::Put { readings, ack: Ack::Checkpoint });
            world.run_until(SECONDS(6), |w| w.reply(request).is_some());
            assert!(matches!(world.reply(request), Some(Reply::Put { .. })));
        }
    }
    assert!(made_in(&mut world, 600) <= 11, "nobody waits any longer");
}

#[test]
#[ignore = "long"]
fn the_shortest_requested_checkpoint_interval_wins() {
    for seconds in [[60, 60, 5], [5, 60, 60]] {
        assert_eq!(made_in(&mut content_with(seconds), 600), 120);
    }
}
