//! Entries that outposts forward on behalf of other gateways (G1 to G4).

use super::*;
use crate::data::signature::is_batch;
use crate::interface::message::gossip::SensorUpdate;

/// The gateways `hub` and `far`, which reach each other only through the outpost `post`.
fn through_an_outpost() -> World {
    let mut world = World::empty();
    let apart = [("hub", "far"), ("far", "hub")].map(|(from, to)| (from.to_owned(), to.to_owned()));
    world.undialable.extend(apart);
    let line = |node: &str| {
        let assignment = Assignment { node: name(node), region: None };
        let grant = if node == "post" { Grant::Outpost(assignment) } else { Grant::Gateway(assignment) };
        (key_of(node), Line::new(grant, &name("hub"), Wall::default()))
    };
    world.roster = ["hub", "post", "far"].map(line).into_iter().collect();
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), vec![name("hub")])]);
    for (store, (node, first)) in (1..).zip([("hub", "hub"), ("post", "hub"), ("far", "post")]) {
        world.start_at(node, "main", &voters, store, &[first.to_owned()]);
        world.run_until(SECONDS(30), |w| w.committed(node).is_some());
    }
    world.run_until(SECONDS(30), |w| w.nodes["hub"].liveness_of(&name("far")).is_some());
    world
}

fn put(world: &mut World, node: &str, channel: &str, value: f64) {
    let readings = vec![(Channel::new(channel).unwrap(), Reading::new(value, world.now.wall))];
    world.ask(node, Command::Put { readings, ack: Ack::Memory });
}

fn held(world: &World, at: &str, origin: &str, channel: &str) -> Option<f64> {
    let key = Key::new(name(origin), Channel::new(channel).unwrap());
    world.nodes[at].replica().get(&key)?.value.reading()?.value
}

/// The outpost sends an entry to the hub.
fn send(world: &mut World, entry: KeyedEntry) {
    let link = world.nodes["hub"].sessions.link_of(&name("post")).unwrap();
    let message = Box::new(GossipMessage::SensorUpdate(SensorUpdate { entries: vec![entry] }).into());
    world.queue.push_back(("hub".to_owned(), Event::Received { link, message }));
    world.drain();
}

fn forged(world: &World, origin: &str) -> KeyedEntry {
    let (value, stamp) = (Value::of(&Reading::new(99.0, world.now.wall)), Hlc::new(world.now.wall + SECONDS(1), 0));
    KeyedEntry::new(
        &Key::new(name(origin), Channel::new("temp").unwrap()),
        &Entry { value, stamp, scope: Scope::Global },
    )
}

#[test]
fn signed_readings_pass_an_outpost_in_few_batches_however_fast_they_change() {
    let mut world = through_an_outpost();
    put(&mut world, "far", "door", 1.0);
    for value in 0..500 {
        put(&mut world, "far", "temp", f64::from(value));
        world.pass(Duration::from_millis(10));
    }
    assert!(held(&world, "hub", "far", "temp") > Some(480.0), "while it still changes");
    world.run_until(SECONDS(1), |w| held(w, "hub", "far", "temp") == Some(499.0));
    assert_eq!(held(&world, "hub", "far", "door"), Some(1.0));
    let batches = world.nodes["far"].replica().of_origin(&name("far")).filter(|(key, _)| is_batch(key.channel)).count();
    assert!((1..8).contains(&batches), "{batches}");
    world.pass(SECONDS(6));
    assert_eq!(world.nodes["hub"].view(world.now).condition.refused_entries, []);
}

#[test]
fn an_outpost_writes_neither_in_the_name_of_another_nor_of_the_receiver_nor_of_nobody() {
    let mut world = through_an_outpost();
    for origin in ["far", "hub", "nobody", "post"] {
        let entry = forged(&world, origin);
        send(&mut world, entry);
    }
    world.pass(SECONDS(6));
    let taken = ["far", "hub", "nobody", "post"].map(|origin| held(&world, "hub", origin, "temp"));
    assert_eq!(taken, [None, None, None, Some(99.0)]);
    assert_eq!(world.nodes["hub"].view(world.now).condition.refused_entries, [("unsigned", 3, name("nobody"))]);
}

#[test]
fn a_true_batch_is_not_taken_under_a_later_stamp() {
    let mut world = through_an_outpost();
    let replica = world.nodes["post"].replica();
    let (key, entry) = replica.of_origin(&name("far")).find(|(key, _)| is_batch(key.channel)).unwrap();
    let (key, stamp) = (key.to_key(), Hlc::new(world.now.wall + SECONDS(5), 0));
    let again = KeyedEntry::new(&key, &Entry { stamp, ..entry.clone() });
    send(&mut world, again);
    assert!(world.nodes["hub"].replica().get(&key).is_none_or(|held| held.stamp != stamp));
}

#[test]
fn a_restarted_gateway_gets_old_readings_through_an_outpost() {
    let mut world = through_an_outpost();
    put(&mut world, "far", "temp", 4.0);
    world.pass(SECONDS(1));
    world.kill("far");
    world.kill("hub");
    world.restart_in("hub", "main", &BTreeMap::from([(RegionId::new("main").unwrap(), vec![name("hub")])]));
    world.run_until(SECONDS(30), |w| held(w, "hub", "far", "temp") == Some(4.0));
}

#[test]
fn an_outpost_keeps_nothing_of_a_removed_key_that_the_others_refuse() {
    let mut world = through_an_outpost();
    put(&mut world, "far", "temp", 4.0);
    world.run_until(SECONDS(5), |w| held(w, "hub", "far", "temp") == Some(4.0));
    world.tamper = Box::new(|from, _, message| (from != "post").then_some(message));
    put(&mut world, "far", "temp", 99.0);
    world.pass(Duration::from_millis(300));
    assert_eq!(held(&world, "post", "far", "temp"), Some(99.0));
    world.ask("hub", Command::Revoke { about: vec![key_of("far")] });
    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(30), |w| w.nodes["hub"].replica().summary() == w.nodes["post"].replica().summary());
    assert_eq!(held(&world, "post", "far", "temp"), Some(4.0));
}

#[test]
fn an_entry_that_was_retracted_unsigned_is_replaced_at_an_outpost() {
    let mut world = through_an_outpost();
    world.pass(SECONDS(5));
    let skew = world.nodes["far"].params().clock_skew_max;
    let set_clocks = |world: &mut World, post: Duration, far: Duration| {
        world.ahead = [("post".to_owned(), post), ("far".to_owned(), far)].into();
    };
    set_clocks(&mut world, skew * 3 / 4, skew * 3 / 2);
    world.pass(SECONDS(5));
    world.tamper = super::world::losing_entries(|entry| is_batch(&entry.channel));
    put(&mut world, "far", "temp", 4.0);
    world.run_until(SECONDS(1), |w| held(w, "post", "far", "temp") == Some(4.0));

    set_clocks(&mut world, skew * 3 / 4, Duration::ZERO);
    world.run_until(SECONDS(3), |w| w.notices.iter().any(|(_, notice)| matches!(notice, Notice::ClockReset)));
    world.tamper = Box::new(|_, _, message| Some(message));
    put(&mut world, "far", "temp", 5.0);
    world.run_until(SECONDS(60), |w| held(w, "hub", "far", "temp") == Some(5.0));
}
