//! Clocks that are wrong, are stepped, or have lost track of the stamps that they issued.

use super::*;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::SensorUpdate;

#[test]
fn future_entries_are_restamped_and_waiting_writers_are_refused() {
    let pair = ["gw-1", "gw-2"];
    let mut world = World::new(&pair);
    world.run_until(SECONDS(20), |w| pair.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let put = |world: &mut World, request: u64, channel: &str, value: f64| {
        let readings = vec![(Channel::new(channel).unwrap(), Reading::new(value, world.now.wall))];
        let command = Command::Put { readings, ack: Ack::Peers(1) };
        world.queue.push_back(("gw-1".into(), Event::Asked { request: RequestId(request), command }));
        world.drain();
    };

    world.tamper =
        Box::new(|_, _, message| (!matches!(message, Message::Gossip(GossipMessage::Confirm(_)))).then_some(message));
    put(&mut world, 1, "kept", 1.0);
    put(&mut world, 2, "temp", 2.0);

    // With two nodes, neither can tell whose clock is wrong: gw-1 stamps by its own clock once its watermark has caught
    // up.
    world.ahead.insert("gw-1".into(), SECONDS(60));
    let later = world.now.mono + Duration::from_millis(1500);
    world.run_until(SECONDS(2), |w| w.now.mono >= later);
    put(&mut world, 3, "temp", 3.0);
    world.ahead.clear();
    let reset = |w: &World| w.notices.iter().any(|(node, notice)| node == "gw-1" && *notice == Notice::ClockReset);
    world.run_until(SECONDS(5), reset);

    assert_eq!(world.reply(RequestId(1)), None, "what stands may be confirmed yet");
    for request in [2, 3] {
        let refusal = Reply::Refused { why: RefusedCommand::ClockSetBack };
        assert_eq!(world.reply(RequestId(request)), Some(&refusal), "write {request}");
    }

    world.tamper = Box::new(|_, _, message| Some(message));
    let key = Key::new(name("gw-1"), Channel::new("temp").unwrap());
    let held = |w: &World, node: &str| w.nodes[node].replica().get(&key).and_then(|entry| entry.value.reading()?.value);
    world.run_until(SECONDS(10), |w| pair.iter().all(|node| held(w, node) == Some(3.0)));
    world.run_until(SECONDS(10), |w| matches!(w.reply(RequestId(1)), Some(Reply::Put { .. })));
}

#[test]
fn checkpoints_have_the_present_time_after_all_clocks_were_ahead() {
    let mut world = World::new(&THREE);
    world.ahead = THREE.iter().map(|node| ((*node).to_owned(), SECONDS(7200))).collect();
    let lead = |w: &World| {
        let newest = w.nodes["gw-1"].group()?.committed()?;
        Some(newest.header().taken_at.time.wall().millis_after(w.now.wall) / 1000)
    };
    world.run_until(SECONDS(60), |w| lead(w) > Some(7000));
    THREE.iter().for_each(|node| world.kill(node));
    world.ahead.clear();
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())]);
    THREE.iter().for_each(|node| world.restart_in(node, "main", &voters));
    world.run_until(SECONDS(60), |w| lead(w).is_some_and(|lead| lead.abs() < 2));
}

#[test]
fn a_clock_moves_above_what_its_node_wrote_and_does_not_remember() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.nodes["gw-1"].sessions.peers().len() == 2);
    let key = Key::new(name("gw-1"), Channel::new("temp").unwrap());
    let stamp = Hlc::new(world.now.wall + SECONDS(5), 0);
    let lost = Entry { value: Value::of(&Reading::new(1.0, world.now.wall)), stamp, scope: Scope::Global };
    let link = world.nodes["gw-1"].sessions.link_of(&name("gw-2")).unwrap();
    let update =
        Message::Gossip(GossipMessage::SensorUpdate(SensorUpdate { entries: vec![KeyedEntry::new(&key, &lost)] }));
    world.queue.push_back(("gw-1".into(), Event::Received { link, message: Box::new(update) }));
    world.drain();
    let readings = vec![(key.channel.clone(), Reading::new(2.0, world.now.wall))];
    let request = world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
    let Some(Reply::Put { stamps, .. }) = world.reply(request).cloned() else { panic!("the write is refused") };
    assert!(stamps[0] > stamp, "{} is not above {stamp}", stamps[0]);
}

#[test]
fn a_clock_that_steps_back_drops_what_it_should_have_refused_and_nothing_else() {
    let mut world = World::new(&THREE);
    world
        .run_until(SECONDS(20), |w| w.nodes.values().all(|node| node.view(w.now).condition.clock_offset_ms == Some(0)));
    world.ahead.insert("gw-2".into(), SECONDS(5));
    let readings = vec![(Channel::new("t").unwrap(), Reading::new(1.0, world.now.wall))];
    world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
    world.run_until(SECONDS(5), |w| value_of(&w.nodes["gw-2"], "gw-1") == Some(1.0));
    let (future, wall) = (reading_of("gw-9", world.now.wall.as_millis() + 14_000, 2.0), world.now.wall + SECONDS(5));
    world.nodes.get_mut("gw-2").unwrap().replication.replica_mut().admit(future, wall);
    assert_eq!(value_of(&world.nodes["gw-2"], "gw-9"), Some(2.0));
    // Nothing happens for three seconds; meanwhile its clock is set right.
    world.now.mono = world.now.mono + SECONDS(3);
    world.now.wall = world.now.wall + SECONDS(3);
    world.ahead.clear();
    world.queue.push_back(("gw-2".into(), Event::Wake));
    world.drain();
    assert_eq!(value_of(&world.nodes["gw-2"], "gw-9"), None);
    assert_eq!(value_of(&world.nodes["gw-2"], "gw-1"), Some(1.0));
    let notices: Vec<_> = world.notices.iter().filter(|(node, _)| node == "gw-2").map(|(_, notice)| notice).collect();
    assert!(notices.contains(&&Notice::FutureDropped { entries: 1 }), "{notices:?}");
}

#[test]
fn stamps_keep_up_with_a_clock_by_which_little_is_written() {
    let mut world = World::new(&["gw-1"]);
    world.run_until(SECONDS(20), |w| w.nodes["gw-1"].is_leader());
    for _ in 0..10 {
        let later = world.now.mono + SECONDS(1);
        world.run_until(SECONDS(2), |w| w.now.mono >= later);
        let readings = vec![(Channel::new("t").unwrap(), Reading::new(1.0, world.now.wall))];
        let request = world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
        let Some(Reply::Put { stamps, .. }) = world.reply(request) else { panic!("the write is refused") };
        let behind = world.now.wall.millis_after(stamps[0].wall());
        assert!(behind.abs() < 100, "stamped {behind} ms behind");
    }
}

#[test]
fn the_clock_of_a_neighbour_that_has_gone_counts_no_more() {
    let mut world = World::new(&["gw-1", "gw-2"]);
    let offset = |w: &World| w.nodes["gw-1"].view(w.now).condition.clock_offset_ms;
    world.run_until(SECONDS(20), |w| offset(w) == Some(0));
    world.kill("gw-2");
    world.run_until(SECONDS(5), |w| offset(w).is_none());
}

#[test]
fn a_neighbour_learns_at_once_that_a_clock_was_set() {
    let mut world = World::empty();
    world.configure = Box::new(|params| params.gossip.repair_interval = SECONDS(3600));
    let pair = ["gw-1", "gw-2"];
    (1..).zip(pair).for_each(|(store, node)| world.start(node, &pair, store));
    let offset = |w: &World| w.nodes["gw-1"].view(w.now).condition.clock_offset_ms;
    world.run_until(SECONDS(20), |w| offset(w) == Some(0) && w.committed("gw-1").is_some());
    world.ahead.insert("gw-2".into(), SECONDS(60));
    world.run_until(SECONDS(5), |w| offset(w) == Some(60_000));
}

#[test]
fn future_entries_are_refused_counted_and_reported() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.nodes["gw-1"].sessions.peers().len() == 2);
    let link = world.nodes["gw-1"].sessions.link_of(&name("gw-2")).unwrap();
    for hours in [1, 2] {
        let entry = reading_of("gw-9", world.now.wall.as_millis() + hours * 3_600_000, 1.0);
        let message = Box::new(GossipMessage::SensorUpdate(SensorUpdate { entries: vec![entry] }).into());
        world.queue.push_back(("gw-1".into(), Event::Received { link, message }));
        world.drain();
    }
    assert_eq!(value_of(&world.nodes["gw-1"], "gw-9"), None);
    assert_eq!(world.nodes["gw-1"].view(world.now).condition.refused_entries, [("future", 2, name("gw-9"))]);
    let is_refusal =
        |(node, notice): &&(String, Notice)| node == "gw-1" && matches!(notice, Notice::EntryRefused { .. });
    assert_eq!(world.notices.iter().filter(is_refusal).count(), 2);
}

const TO_1970: Duration = Duration::from_secs(1_699_999_000);

#[test]
fn a_clock_that_starts_behind_is_not_believed_until_it_is_set() {
    for behind in [TO_1970, SECONDS(3600)] {
        let mut world = after_power_cut(&["gw-1"], &["gw-1"], behind);
        assert!((-62..=-56).contains(&error_s(&world, "gw-1")), "it lacks only the minute without power");
        let before = world.nodes["gw-1"].believed(world.clocks_of("gw-1")).wall;
        let reading = put_by_own_clock(&mut world);
        assert_eq!((reading.time, reading.quality), (before, sensorctl_values::reading::Quality::Good));
        assert!(reading.note.is_some_and(|note| note.starts_with("time estimated")));

        world.behind.clear();
        world.pass(SECONDS(2));
        let reading = put_by_own_clock(&mut world);
        assert_eq!((reading.time, reading.note), (world.now.wall, None));
    }
}

#[test]
fn a_reading_never_replaces_one_whose_time_was_estimated() {
    let mut world = after_power_cut(&["gw-1"], &["gw-1"], TO_1970);
    let estimated = put_by_own_clock(&mut world);
    // The clock is set, and has just passed the millisecond that the estimate had a moment ago.
    let behind_ms = world.now.wall.millis_after(estimated.time) as u64 - 5;
    world.behind.insert("gw-1".to_owned(), Duration::from_millis(behind_ms));
    world.nodes.get_mut("gw-1").unwrap().on_clock_synchronized();
    let next = put_at(&mut world, estimated.time);
    assert_eq!((next.time.millis_after(estimated.time), next.note), (1, None));
}

#[test]
fn a_synchronized_clock_is_believed_although_it_starts_behind() {
    let mut world = after_power_cut(&["gw-1"], &["gw-1"], SECONDS(3600));
    world.nodes.get_mut("gw-1").unwrap().on_clock_synchronized();
    assert_eq!(error_s(&world, "gw-1"), -3600);
}

#[test]
#[ignore = "long"]
fn one_running_gateway_gives_the_time_to_two_that_start_behind() {
    for behind in [TO_1970, SECONDS(3600)] {
        let mut world = after_power_cut(&THREE, &THREE[..2], behind);
        assert_eq!(THREE.map(|node| error_s(&world, node)), [0; 3]);
        world.kill("gw-3");
        world.pass(SECONDS(10));
        assert_eq!(error_s(&world, "gw-1"), 0, "the time outlasts the link");
        assert!(!world.nodes["gw-1"].is_time_estimated());
    }
}

#[test]
fn gateways_that_all_start_in_1970_share_one_estimate_and_keep_their_stamps() {
    let world = after_power_cut(&THREE, &THREE, TO_1970);
    let errors = THREE.map(|node| error_s(&world, node));
    assert!(errors.iter().all(|error| (-62..=-56).contains(error) && error.abs_diff(errors[0]) <= 1), "{errors:?}");
    assert!(world.notices.iter().all(|(_, notice)| *notice != Notice::ClockReset));
}

/// The gateways `off` lose power for a minute, and start 20 s apart with clocks that are `behind`.
fn after_power_cut(all: &[&str], off: &[&str], behind: Duration) -> World {
    let mut world = World::new(all);
    world.run_until(SECONDS(20), |w| all.iter().all(|node| w.committed(node) >= Some(Index(1))));
    off.iter().for_each(|node| world.kill(node));
    if off.len() < all.len() {
        world.pass(SECONDS(60));
    } else {
        world.now = Now { mono: world.now.mono + SECONDS(60), wall: world.now.wall + SECONDS(60) };
    }
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), all.iter().map(|node| name(node)).collect())]);
    for node in off {
        world.behind.insert((*node).to_owned(), behind);
        world.restart_in(node, "main", &voters);
        world.pass(SECONDS(20));
    }
    world
}

/// Seconds by which a gateway's time is ahead of the true one.
fn error_s(world: &World, node: &str) -> i64 {
    world.nodes[node].believed(world.clocks_of(node)).wall.millis_after(world.now.wall) / 1000
}

/// Writes a reading that is dated by the machine of gw-1, and returns it as it is stored.
fn put_by_own_clock(world: &mut World) -> Reading {
    put_at(world, world.clocks_of("gw-1").wall)
}

fn put_at(world: &mut World, time: Wall) -> Reading {
    let key = Key::new(name("gw-1"), Channel::new("t").unwrap());
    let readings = vec![(key.channel.clone(), Reading::new(1.0, time))];
    world.ask("gw-1", Command::Put { readings, ack: Ack::Memory });
    world.nodes["gw-1"].replica().get(&key).unwrap().value.reading().unwrap()
}
