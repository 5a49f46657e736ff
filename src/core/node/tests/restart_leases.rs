//! Gateways that restart one after another.

use super::*;

/// Whether the restart lease was granted for `request`.
fn has_turn(world: &World, request: RequestId) -> bool {
    world.reply(request) == Some(&Reply::Done)
}

#[test]
fn restart_leases_are_granted_one_at_a_time_and_to_the_leader_last() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let leader = world.leader().unwrap();
    let mut left: Vec<(&str, RequestId)> =
        THREE.iter().map(|node| (*node, world.ask(node, Command::TakeTurn))).collect();
    let voters = [(RegionId::new("main").unwrap(), THREE.map(name).to_vec())].into();
    while !left.is_empty() {
        world.run_until(SECONDS(60), |w| left.iter().any(|(_, request)| has_turn(w, *request)));
        let next: Vec<_> = left.extract_if(.., |(_, request)| has_turn(&world, *request)).collect();
        assert_eq!(next.len(), 1, "one at a time");
        assert!(next[0].0 != leader || left.is_empty(), "the leader comes last");
        if !left.is_empty() {
            world.restart_in(next[0].0, "main", &voters);
        }
    }
}

#[test]
#[ignore = "long"]
fn nobody_restarts_while_the_others_are_too_few() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let leader = world.leader().unwrap();
    let followers: Vec<&str> = THREE.into_iter().filter(|node| *node != leader).collect();
    world.kill(followers[0]);
    let asked = world.ask(followers[1], Command::TakeTurn);
    world.run_until(SECONDS(330), |w| w.reply(asked).is_some());
    assert_eq!(world.reply(asked), Some(&Reply::Refused { why: RefusedCommand::NoTurn }));
}

#[test]
fn a_gateway_that_is_alone_need_not_wait() {
    let mut world = World::new(&["a"]);
    world.run_until(SECONDS(60), |w| w.committed("a") >= Some(Index(1)));
    let asked = world.ask("a", Command::TakeTurn);
    world.run_until(SECONDS(3), |w| has_turn(w, asked));
}
