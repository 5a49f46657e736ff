//! A node's own entries: writes from clients and sensors, their scope, and forgetting nodes.

use super::*;
use crate::interface::cx::with_test_cx;

#[test]
fn a_write_that_is_not_a_clients_or_cannot_be_as_safe_as_asked_is_refused_at_once() {
    let put = |world: &mut World, channel: &str, ack: Ack| {
        let readings = vec![(Channel::new(channel).unwrap(), Reading::new(21.5, world.now.wall))];
        let request = world.ask("gw-1", Command::Put { readings, ack });
        world.reply(request).cloned()
    };
    let refused = |why: RefusedCommand| Some(Reply::Refused { why });
    let mut world = World::new(&[]);
    world.start("gw-1", &THREE, 1);
    let waits = RefusedCommand::NotJoined("gw-2, gw-3".into());
    assert_eq!(put(&mut world, "temp", Ack::Checkpoint), refused(waits));
    assert_eq!(put(&mut world, "temp", Ack::Peers(1)), refused(RefusedCommand::TooFewPeers { wanted: 1, there: 0 }));
    let own = RefusedCommand::SystemChannel(Channel::new("@node").unwrap());
    assert_eq!(put(&mut world, "@node", Ack::Memory), refused(own));
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.nodes["gw-1"].sessions.peers().len() == 2);
    assert_eq!(put(&mut world, "temp", Ack::Peers(3)), refused(RefusedCommand::TooFewPeers { wanted: 3, there: 2 }));
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(21.5, world.now.wall))];
    let request = world.ask("gw-1", Command::Put { readings, ack: Ack::Peers(1) });
    world.run_until(SECONDS(5), |w| w.reply(request).is_some());
    assert!(matches!(world.reply(request), Some(Reply::Put { .. })), "{:?}", world.reply(request));
}

#[test]
fn sensors_write_no_channel_of_the_systems_and_nothing_that_is_no_reading() {
    let mut world = World::new(&["gw-1"]);
    let (channel, wall) = (|text: &str| Channel::new(text).unwrap(), world.now.wall);
    let readings = vec![
        (channel("@node"), Reading::new(1.0, wall)),
        (channel("wrong"), Reading { sigma: Some(-1.0), ..Reading::new(1.0, wall) }),
        (channel("temp"), Reading::new(1.0, wall)),
    ];
    world.queue.push_back(("gw-1".into(), Event::Sensed { readings }));
    world.drain();
    let held = |text: &str| world.nodes["gw-1"].replica().get(&Key::new(name("gw-1"), channel(text)));
    assert!(held("temp").is_some() && held("wrong").is_none());
    assert!(held("@node").unwrap().value.read::<system::NodeInfo>().is_ok());
}

#[test]
fn a_reading_that_comes_late_does_not_replace_a_newer_one_and_is_acknowledged() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-1").is_some() && w.nodes["gw-1"].sessions.peers().len() == 2);
    let key = Key::new(name("gw-1"), Channel::new("roof/power").unwrap());
    let (now, days) = (world.now.wall, SECONDS(3 * 86_400));
    let reading_at = |value: f64, time: Wall| (key.channel.clone(), Reading::new(value, time));
    let put = |world: &mut World, readings: Vec<(Channel, Reading)>, ack: Ack| {
        let request = world.ask("gw-1", Command::Put { readings, ack });
        world.run_until(SECONDS(20), |w| w.reply(request).is_some());
        match world.reply(request) {
            Some(Reply::Put { stamps, .. }) => stamps.clone(),
            other => panic!("{other:?}"),
        }
    };
    let value = |world: &World, node: &str| world.nodes[node].replica().get(&key)?.value.reading()?.value;
    let first = put(&mut world, vec![reading_at(3514.0, now), reading_at(120.0, now - days)], Ack::Memory);
    assert_eq!(first[0], first[1], "the newer one covers it");
    for ack in [Ack::Memory, Ack::Disk, Ack::Peers(2), Ack::Checkpoint] {
        assert_eq!(put(&mut world, vec![reading_at(121.0, now - days)], ack), first[..1], "{ack:?}");
    }
    world.queue.push_back(("gw-1".into(), Event::Sensed { readings: vec![reading_at(122.0, now - days)] }));
    world.drain();
    assert_eq!(THREE.map(|node| value(&world, node)), [Some(3514.0); 3]);
    put(&mut world, vec![reading_at(3515.0, now)], Ack::Peers(2));
    assert_eq!(THREE.map(|node| value(&world, node)), [Some(3515.0); 3], "of equal times the last counts");
}

#[test]
fn a_reading_from_before_the_clock_was_set_back_is_replaced() {
    let mut world = World::new(&["gw-1"]);
    let key = Key::new(name("gw-1"), Channel::new("temp").unwrap());
    let now = world.now.wall;
    for (value, time) in [(1.0, now + SECONDS(5)), (2.0, now)] {
        let readings = vec![(key.channel.clone(), Reading::new(value, time))];
        world.queue.push_back(("gw-1".into(), Event::Sensed { readings }));
        world.drain();
        assert_eq!(world.nodes["gw-1"].replica().get(&key).unwrap().value.reading().unwrap().value, Some(value));
    }
}

#[test]
fn of_readings_that_wait_for_the_first_stamp_the_newest_is_published() {
    let mut world = World::new(&[]);
    let (now, channel) = (world.now.wall, Channel::new("temp").unwrap());
    let reading = |value: f64, time: Wall| (channel.clone(), Reading::new(value, time));
    // These readings arrive before the node has persisted its clock watermark.
    world.queue.push_back((
        "gw-1".into(),
        Event::Sensed { readings: vec![reading(1.0, now), reading(2.0, now - SECONDS(9))] },
    ));
    let mut params = Params::new("lab", name("gw-1"), RegionId::new("main").unwrap(), "gw-1".into());
    params.initial_voters = BTreeMap::from([(RegionId::new("main").unwrap(), vec![name("gw-1")])]);
    let identity = StoreIdentity { id: StoreId(1), fresh: true };
    let node = Node::recover(params, identity, Recovered::default(), 1, world.now);
    world.nodes.insert("gw-1".into(), node);
    world.drain();
    let held = world.nodes["gw-1"].replica().get(&Key::new(name("gw-1"), channel.clone()));
    assert_eq!(held.unwrap().value.reading().unwrap().value, Some(1.0));
}

#[test]
fn what_a_live_node_has_published_outlives_its_being_forgotten() {
    let mut world = World::new(&THREE);
    world.start("gw-0", &THREE, 4);
    world.run_until(SECONDS(20), |w| w.committed("gw-1").is_some() && w.nodes["gw-0"].sessions.peers().len() == 3);
    let key = Key::new(name("gw-0"), Channel::new("temp").unwrap());
    let readings = vec![(key.channel.clone(), Reading::new(21.5, world.now.wall))];
    world.ask("gw-0", Command::Put { readings, ack: Ack::Memory });
    let held = |w: &World, node: &str| w.nodes[node].replica().get(&key).is_some();
    world.run_until(SECONDS(5), |w| THREE.iter().all(|node| held(w, node)));
    world.tamper = Box::new(|from, to, message| (from != "gw-0" && to != "gw-0").then_some(message));
    world.run_until(SECONDS(30), |w| w.nodes["gw-1"].liveness_of(&name("gw-0")) == Some(Liveness::Dead));
    let request = world.ask("gw-1", Command::Forget { node: name("gw-0") });
    world.run_until(SECONDS(5), |w| w.reply(request) == Some(&Reply::Done));
    world.run_until(SECONDS(5), |w| THREE.iter().all(|node| !held(w, node)));
    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(60), |w| w.nodes.keys().all(|node| held(w, node)));
}

#[test]
fn voters_and_live_nodes_cannot_be_forgotten() {
    let mut world = World::new(&THREE);
    world.start("gw-4", &THREE, 4);
    world.run_until(SECONDS(20), |w| {
        w.committed("gw-1").is_some() && w.nodes["gw-1"].liveness_of(&name("gw-4")) == Some(Liveness::Alive)
    });
    let forget = |world: &mut World, at: &str, node: &str| {
        let request = world.ask(at, Command::Forget { node: name(node) });
        world.reply(request).cloned()
    };
    let refused = |why: RefusedCommand| Some(Reply::Refused { why });
    assert_eq!(forget(&mut world, "gw-1", "gw-2"), refused(RefusedCommand::IsVoter(name("gw-2"))));
    assert_eq!(forget(&mut world, "gw-1", "gw-4"), refused(RefusedCommand::IsAlive(name("gw-4"))));
    assert_eq!(forget(&mut world, "gw-4", "gw-4"), refused(RefusedCommand::IsAlive(name("gw-4"))));
}

#[test]
fn whoever_reads_from_a_leader_that_is_deposed_gets_an_answer() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-1") >= Some(Index(1)) && w.leader().is_some());
    let leader = world.leader().unwrap();
    let alone = leader.clone();
    world.tamper = Box::new(move |from, to, message| (from != alone && to != alone).then_some(message));
    let request = world.ask(&leader, Command::Latest { linearizable: true, top: false });
    assert_eq!(world.reply(request), None);
    world.run_until(SECONDS(20), |w| !w.nodes[&leader].is_leader());
    assert_eq!(world.reply(request), Some(&Reply::Refused { why: RefusedCommand::Deposed }));
}

/// The own entries that a node publishes during `act`.
fn published_by(world: &mut World, node: &str, act: impl FnOnce(&mut Node, &mut Cx<'_>)) -> Vec<(Key, Entry)> {
    let (node, mut fx) = (world.nodes.get_mut(node).unwrap(), Vec::new());
    with_test_cx(world.now, &mut fx, |cx| act(node, cx));
    let changed = |effect| if let Effect::Changed { key, entry } = effect { Some((key, entry)) } else { None };
    fx.into_iter().filter_map(changed).collect()
}

#[test]
fn other_regions_are_told_once_that_a_node_stays_in_its_own_from_now_on() {
    let mut world = World::new(&[]);
    world.start("gw-4", &THREE, 4);
    let words = |entries: Vec<(Key, Entry)>| -> Vec<(Scope, bool)> {
        let own = entries.into_iter().filter(|(key, _)| key.channel.as_str() == system::NODE);
        own.map(|(_, entry)| (entry.scope, entry.value.read::<system::NodeInfo>().unwrap().left)).collect()
    };
    let says = |world: &mut World| {
        words(published_by(world, "gw-4", |node, cx| node.replication.publish_self(cx, node.region.part(), false)))
    };
    let says_if_changed = |world: &mut World| {
        words(published_by(world, "gw-4", |node, cx| node.replication.republish_self(cx, node.region.part())))
    };
    assert_eq!(says(&mut world), [(Scope::Global, false)]);
    world.nodes.get_mut("gw-4").unwrap().replication.set_scope(Scope::Region);
    assert_eq!(says(&mut world), [(Scope::Global, true), (Scope::Region, false)]);
    assert_eq!(says(&mut world), [(Scope::Region, false)]);
    assert_eq!(says_if_changed(&mut world), []);
    world.nodes.get_mut("gw-4").unwrap().replication.set_scope(Scope::Global);
    assert_eq!(says_if_changed(&mut world), [(Scope::Global, false)]);
    assert_eq!(says_if_changed(&mut world), []);
}

#[test]
fn a_start_republishes_only_entries_of_another_scope() {
    let mut world = World::new(&[]);
    world.start("gw-4", &THREE, 4);
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(21.5, world.now.wall))];
    world.ask("gw-4", Command::Put { readings, ack: Ack::Memory });
    let summaries = |world: &mut World| -> Vec<(Scope, Option<f64>)> {
        let entries = published_by(world, "gw-4", |node, cx| node.replication.rescope_own(cx));
        entries.into_iter().map(|(_, e)| (e.scope, e.value.reading().and_then(|reading| reading.value))).collect()
    };
    assert_eq!(summaries(&mut world), []);
    world.nodes.get_mut("gw-4").unwrap().replication.set_scope(Scope::Region);
    assert_eq!(summaries(&mut world), [(Scope::Global, None), (Scope::Region, Some(21.5))]);
    assert_eq!(summaries(&mut world), []);
}

#[test]
fn a_replacement_announces_its_store_again_if_the_lost_one_has_a_later_stamp() {
    use crate::data::system::NodeInfo;
    use crate::interface::message::GossipMessage;

    let mut world = World::new(&THREE);
    world.pass(SECONDS(20));
    let announced = |world: &World, at: &str| world.nodes[at].replica().member(&name("gw-1")).unwrap().clone();
    let current = announced(&world, "gw-1");
    // A reading's stamp is later than that of `@node`, but not ahead of the gateway's clock.
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(1.0, world.now.wall))];
    world.messages.clear();
    world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
    world.pass(SECONDS(1));
    let pushed = world.messages.iter().find_map(|(_, message)| match message {
        Message::Gossip(GossipMessage::SensorUpdate(update)) if !update.entries[0].channel.is_system() => Some(update),
        _ => None,
    });
    let mut update = pushed.unwrap().clone();
    update.entries[0].channel = crate::data::system::channel(crate::data::system::NODE);
    update.entries[0].value = crate::data::state::entry::Value::of(&NodeInfo { store: StoreId(99), ..current.clone() });

    let link = world.nodes["gw-1"].sessions.link_of(&name("gw-2")).unwrap();
    let message = Box::new(Message::Gossip(GossipMessage::SensorUpdate(update)));
    world.queue.push_back(("gw-1".to_owned(), Event::Received { link, message }));
    world.drain();
    for node in THREE {
        assert_eq!(announced(&world, node).store, current.store, "at {node}");
    }
}

#[test]
fn a_gateway_is_starting_for_five_seconds() {
    let mut world = World::new(&["gw-1"]);
    let is_starting = |world: &World| world.nodes["gw-1"].view(world.now).is_starting;

    world.pass(SECONDS(4));
    assert!(is_starting(&world));
    world.pass(SECONDS(1));
    assert!(!is_starting(&world));
}
