//! Removing and allowing voters on an operator's request.

use super::*;

/// A cluster whose leader has removed another node from the voters, and the names of the two nodes.
fn without_one() -> (World, String, String) {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-1") >= Some(Index(1)) && w.leader().is_some());
    let leader = world.leader().unwrap();
    let removed = THREE.iter().find(|node| **node != leader).unwrap().to_string();
    let request = world.ask(&leader, Command::RemoveVoter { node: name(&removed) });
    world.run_until(SECONDS(20), |w| w.reply(request).is_some());
    assert_eq!(world.reply(request), Some(&Reply::Done));
    assert!(!votes(&world, &leader, &removed));
    (world, leader, removed)
}

fn votes(world: &World, seen_by: &str, node: &str) -> bool {
    world.nodes[seen_by].group().unwrap().voters().of_node(&name(node)).is_some()
}

/// Lets this many checkpoints be committed.
fn commit(world: &mut World, seen_by: &str, more: u64) {
    let before = world.committed(seen_by).unwrap();
    world.run_until(SECONDS(120), |w| w.committed(seen_by) >= Some(Index(before.get() + more)));
}

#[test]
fn a_voter_that_an_operator_removed_stays_removed_when_the_leader_has_restarted() {
    let (mut world, leader, removed) = without_one();
    let main = RegionId::new("main").unwrap();
    let voters = BTreeMap::from([(main, THREE.map(name).to_vec())]);
    world.kill(&leader);
    world.restart_in(&leader, "main", &voters);
    world.run_until(SECONDS(20), |w| w.leader().is_some());
    commit(&mut world, &leader, 4);
    assert!(!votes(&world, &leader, &removed));
}

#[test]
fn a_removed_voter_votes_again_on_another_data_directory() {
    let (mut world, leader, removed) = without_one();
    world.kill(&removed);
    world.run_until(SECONDS(20), |w| w.nodes[&leader].liveness_of(&name(&removed)) == Some(Liveness::Dead));
    world.start(&removed, &THREE, 9);
    world.run_until(SECONDS(120), |w| votes(w, &leader, &removed));
}

#[test]
fn a_removed_voter_votes_again_when_it_is_allowed() {
    let (mut world, leader, removed) = without_one();
    let request = world.ask(&leader, Command::AllowVoter { node: name(&removed) });
    world.run_until(SECONDS(20), |w| w.reply(request).is_some());
    assert_eq!(world.reply(request), Some(&Reply::Done));
    world.run_until(SECONDS(120), |w| votes(w, &leader, &removed));
}

#[test]
fn an_unknown_node_cannot_be_allowed_to_vote() {
    let (mut world, leader, _) = without_one();
    let request = world.ask(&leader, Command::AllowVoter { node: name("gw-7") });
    let unknown = RefusedCommand::UnknownNode(name("gw-7"));
    assert_eq!(world.reply(request), Some(&Reply::Refused { why: unknown }));
}
