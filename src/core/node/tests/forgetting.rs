//! Forgetting one channel on all nodes, and across restarts.

use super::retention::{at, wake};
use super::*;

const CHANNEL: &str = "lobby/tmep";

fn key() -> Key {
    Key::new(name("gw-2"), Channel::new(CHANNEL).unwrap())
}

fn forget_of(by: &str) -> Key {
    Key::new(name(by), system::forget_key_channel(&key()))
}

fn put(world: &mut World, value: f64, ack: Ack) {
    let readings = vec![(key().channel, Reading::new(value, world.now.wall))];
    let request = world.ask("gw-2", Command::Put { readings, ack });
    world.run_until(SECONDS(20), |w| w.reply(request).is_some());
    assert!(matches!(world.reply(request), Some(Reply::Put { .. })), "{:?}", world.reply(request));
}

fn shown(world: &World, node: &str) -> Option<f64> {
    world.nodes[node].replica().get(&key())?.value.reading()?.value
}

fn nobody_shows(world: &World) -> bool {
    world.nodes.keys().all(|node| shown(world, node).is_none())
}

fn forget(world: &mut World, at: &str) -> Option<Reply> {
    let request = world.ask(at, Command::ForgetChannels { keys: vec![key()] });
    world.reply(request).cloned()
}

/// Three gateways that hold a reading of gw-2, on disk and in a checkpoint.
fn with_a_mistake() -> World {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-1") >= Some(Index(1)));
    put(&mut world, 1.0, Ack::Disk);
    put(&mut world, 2.0, Ack::Checkpoint);
    world.run_until(SECONDS(5), |w| THREE.iter().all(|node| shown(w, node) == Some(2.0)));
    world
}

fn restart(world: &mut World, node: &str) {
    let main = RegionId::new("main").unwrap();
    world.restart_in(node, "main", &BTreeMap::from([(main, THREE.map(name).to_vec())]));
}

/// Lets `time` pass, and checks the condition throughout.
fn watch(world: &mut World, time: Duration, holds: impl Fn(&World) -> bool) {
    let end = world.now.mono + time;
    world.run_until(time + SECONDS(1), |w| {
        assert!(holds(w), "not {:?} before the end", end.since(w.now.mono));
        w.now.mono >= end
    });
}

#[test]
fn a_forgotten_channel_of_a_live_gateway_is_gone_everywhere_until_it_is_written_again() {
    let mut world = with_a_mistake();
    assert_eq!(forget(&mut world, "gw-1"), Some(Reply::Done));
    assert!(nobody_shows(&world), "at once");
    watch(&mut world, SECONDS(10), nobody_shows);
    let written = |w: &World| {
        w.disks["gw-2"]
            .iter()
            .rfind(|record| match record {
                Record::Own(keyed) => keyed.channel == key().channel,
                Record::DropOwn(channel) => *channel == key().channel,
                _ => false,
            })
            .cloned()
    };
    assert_eq!(written(&world), Some(Record::DropOwn(key().channel)));
    assert_eq!(forget(&mut world, "gw-3"), Some(Reply::Refused { why: RefusedCommand::UnknownChannel(key()) }));
    put(&mut world, 3.0, Ack::Peers(2));
    assert_eq!(THREE.map(|node| shown(&world, node)), [Some(3.0); 3]);
}

#[test]
fn a_forgotten_channel_stays_away_after_restarts_of_its_gateway_of_others_and_of_all() {
    let mut world = with_a_mistake();
    assert_eq!(forget(&mut world, "gw-1"), Some(Reply::Done));
    let before = world.committed("gw-1");
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) > before));
    for node in ["gw-2", "gw-3", "gw-1"] {
        world.kill(node);
        watch(&mut world, SECONDS(2), nobody_shows);
        restart(&mut world, node);
        watch(&mut world, SECONDS(5), nobody_shows);
        assert!(world.nodes[node].replica().get(&forget_of("gw-1")).is_some());
    }
    THREE.iter().for_each(|node| world.kill(node));
    THREE.iter().for_each(|node| restart(&mut world, node));
    watch(&mut world, SECONDS(10), nobody_shows);
}

#[test]
fn a_newcomer_that_hears_of_the_reading_first_hides_it_when_it_hears_the_rest() {
    let mut world = with_a_mistake();
    assert_eq!(forget(&mut world, "gw-3"), Some(Reply::Done));
    world.start("gw-4", &THREE, 4);
    world.run_until(SECONDS(20), |w| w.nodes["gw-4"].replica().held(&key()).is_some());
    world.run_until(SECONDS(20), |w| w.nodes["gw-4"].replica().get(&forget_of("gw-3")).is_some());
    world.run_until(SECONDS(1), nobody_shows);
    watch(&mut world, SECONDS(5), nobody_shows);
}

#[test]
fn a_gateway_that_hides_a_reading_still_holds_it_so_that_repair_is_quiet() {
    let mut world = with_a_mistake();
    let count = |w: &World| THREE.map(|node| w.nodes[node].replica().summary().0);
    let before = count(&world);
    assert_eq!(forget(&mut world, "gw-1"), Some(Reply::Done));
    // Each keeps the reading and the tombstone.
    assert_eq!(count(&world), before.map(|count| count + 1));
    world.messages.clear();
    watch(&mut world, SECONDS(20), nobody_shows);
    let is_sent = |(_, message): &&(String, Message)| match message {
        Message::Gossip(GossipMessage::StateUpdate(update)) => {
            update.entries.iter().any(|keyed| keyed.channel == key().channel)
        }
        _ => false,
    };
    assert_eq!(world.messages.iter().find(is_sent), None);
}

#[test]
fn a_tombstone_expires_with_its_reading() {
    let mut node = back_with(vec![], &[("gw-2", WALL_MS, 4.0)], WALL_MS);
    let reading = Key::new(name("gw-2"), Channel::new("t").unwrap());
    let forget_key = Key::new(name("gw-1"), system::forget_key_channel(&reading));
    let mut fx = Vec::new();
    wake(&mut node, at(0));
    let command = Command::ForgetChannels { keys: vec![reading.clone()] };
    node.handle(Event::Asked { request: RequestId(1), command }, at(0), &mut fx);
    assert!(node.replica().get(&forget_key).is_some(), "{fx:?}");
    let mut lasted = [0, 0];
    for hour in 0..72 {
        [0, 9, 10].into_iter().for_each(|seconds| wake(&mut node, at(hour * 3600 + seconds)));
        assert_eq!(value_of(&node, "gw-2"), None);
        let held = [&reading, &forget_key].map(|key| node.replica().held(key).is_some());
        (0..2).filter(|i| held[*i]).for_each(|i| lasted[i] = hour);
    }
    assert!((23..=24).contains(&lasted[0]) && (lasted[0]..60).contains(&lasted[1]), "{lasted:?}");
}
