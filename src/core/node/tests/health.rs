//! The health reports that nodes publish about themselves.

use super::*;

fn ails(world: &World, seen_by: &str, node: &str) -> Vec<String> {
    let view = world.nodes[seen_by].view(world.now);
    view.members
        .into_iter()
        .find(|member| member.node == name(node))
        .unwrap()
        .problems
        .into_iter()
        .map(|it| it.text)
        .collect()
}

fn report(world: &mut World, reasons: &[&str]) {
    world.queue.push_back(("gw-1".into(), problems_event(reasons)));
    world.drain();
}

fn health_updates_sent(world: &World) -> usize {
    let is_health = |message: &Message| {
        let Message::Gossip(GossipMessage::SensorUpdate(update)) = message else { return false };
        format!("{update:?}").contains("@health")
    };
    world.messages.iter().filter(|(from, message)| from == "gw-1" && is_health(message)).count()
}

#[test]
fn health_problems_are_gossiped_until_resolved() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-3").is_some());
    report(&mut world, &[]);
    assert_eq!(health_updates_sent(&world), 0, "whoever was always well has nothing to say");
    report(&mut world, &["the disk has not answered for 2 s"]);
    world.run_until(SECONDS(5), |w| ails(w, "gw-3", "gw-1") == ["the disk has not answered for 2 s"]);
    let before = health_updates_sent(&world);
    report(&mut world, &["the disk has not answered for 4 s"]);
    assert_eq!(health_updates_sent(&world), before, "the same, a moment later");
    report(&mut world, &[]);
    world.run_until(SECONDS(5), |w| ails(w, "gw-3", "gw-1").is_empty());
}

#[test]
fn a_restart_clears_health_problems() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-3").is_some());
    report(&mut world, &["has stopped: the disk is full"]);
    world.run_until(SECONDS(5), |w| !ails(w, "gw-3", "gw-1").is_empty());
    world.kill("gw-1");
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())]);
    world.restart_in("gw-1", "main", &voters);
    let has_entry = |w: &World, node: &str| {
        w.nodes[node].replica().system::<system::Health>(&name("gw-1")).is_some_and(|it| !it.reasons.is_empty())
    };
    world.run_until(SECONDS(20), |w| has_entry(w, "gw-1"));
    assert!(["gw-1", "gw-3"].iter().all(|node| ails(&world, node, "gw-1").is_empty()));
    // The entry is ignored, but stays until the gateway's next report replaces it.
    report(&mut world, &[]);
    world.run_until(SECONDS(5), |w| !has_entry(w, "gw-3"));
}
