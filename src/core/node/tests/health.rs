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

fn warn(world: &mut World, codes: &[&str]) {
    let codes = codes.iter().map(|code| (*code).to_owned()).collect();
    world.queue.push_back(("gw-1".into(), Event::Warnings { codes }));
    world.drain();
}

fn warnings_at_gw_3(world: &World) -> Vec<String> {
    world.nodes["gw-3"].replica().warnings_of(&name("gw-1"))
}

#[test]
fn a_warning_is_sent_once_and_is_no_problem_and_neither_replaces_the_other() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-3").is_some());
    warn(&mut world, &[]);
    assert_eq!(health_updates_sent(&world), 0);

    warn(&mut world, &["disk_slow"]);
    world.run_until(SECONDS(5), |w| warnings_at_gw_3(w) == ["disk_slow"]);
    assert_eq!(ails(&world, "gw-3", "gw-1"), [""; 0]);
    let health = world.nodes["gw-3"].replica().health_of(&name("gw-1"));
    assert_eq!(serde_json::to_string(&health).unwrap(), r#"{"reasons":[],"warnings":["disk_slow"]}"#);

    let before = health_updates_sent(&world);
    warn(&mut world, &["disk_slow"]);
    report(&mut world, &[]);
    assert_eq!(health_updates_sent(&world), before);

    report(&mut world, &["its disk is full"]);
    world.run_until(SECONDS(5), |w| ails(w, "gw-3", "gw-1") == ["its disk is full"]);
    assert_eq!(warnings_at_gw_3(&world), ["disk_slow"]);
    warn(&mut world, &[]);
    world.run_until(SECONDS(5), |w| warnings_at_gw_3(w).is_empty());
    assert_eq!(ails(&world, "gw-3", "gw-1"), ["its disk is full"]);
}

#[test]
fn a_restart_clears_warnings() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-3").is_some());
    warn(&mut world, &["old_program"]);
    world.run_until(SECONDS(5), |w| !warnings_at_gw_3(w).is_empty());

    world.kill("gw-1");
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())]);
    world.restart_in("gw-1", "main", &voters);
    world.run_until(SECONDS(20), |w| warnings_at_gw_3(w).is_empty());
    report(&mut world, &["its disk is full"]);
    world.run_until(SECONDS(5), |w| !ails(w, "gw-3", "gw-1").is_empty());
    assert_eq!(warnings_at_gw_3(&world), [""; 0]);
}

#[test]
fn the_names_of_sources_are_sent_only_when_they_change() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-3").is_some());
    let publish = |world: &mut World, names: &[&str]| {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        world.queue.push_back(("gw-1".into(), Event::Sources { names }));
        world.drain();
        world.nodes["gw-1"].replica().get(&Key::new(name("gw-1"), system::channel(system::SOURCES))).map(|it| it.stamp)
    };
    let known = |world: &World| world.nodes["gw-3"].replica().sources_of(&name("gw-1")).map(|names| names.len());

    assert_eq!(publish(&mut world, &[]), None);
    let stamp = publish(&mut world, &["kühl", "lobby"]);
    world.run_until(SECONDS(5), |w| known(w) == Some(2));
    assert_eq!(publish(&mut world, &["lobby", "kühl"]), stamp);
    publish(&mut world, &[]);
    world.run_until(SECONDS(5), |w| known(w) == Some(0));

    // A metered site gets no names of other regions, and sends its own with a batch.
    let policy = system::policy(&system::channel(system::SOURCES));
    assert!(policy.may_wait && !policy.reaches_sites);
}
