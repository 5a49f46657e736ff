//! Test entries are answered by all that get them, within their limits (E1 to E6). The simulator checks their times.

use super::*;
use crate::data::system;
use crate::interface::message::TestEntryMessage;
use crate::interface::message::test_entry::Arrival;

fn settled(mut world: World) -> World {
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    world
}

fn send_test_entry(world: &mut World, timeout: Duration) -> RequestId {
    world.ask("gw-1", Command::TestEntry { timeout, awaited: THREE.map(name).to_vec() })
}

fn arrivals(world: &mut World, request: RequestId) -> BTreeMap<String, Arrival> {
    world.run_until(SECONDS(60), |w| w.reply(request).is_some());
    let Some(Reply::TestEntryArrivals { arrivals }) = world.reply(request) else {
        panic!("{:?}", world.reply(request))
    };
    arrivals.iter().map(|arrival| (arrival.node.to_string(), arrival.clone())).collect()
}

fn pass(world: &mut World, time: Duration) {
    let end = world.now.mono + time;
    world.run_until(time * 2, |w| w.now.mono >= end);
}

fn restart(world: &mut World) {
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())]);
    world.restart_in("gw-3", "main", &voters);
}

/// Removes test entries from push messages to `gw-3`, and with `in_repairs` also from repair messages.
fn withhold(world: &mut World, in_repairs: bool) {
    world.tamper = Box::new(move |_, to, mut message| {
        let entries = match &mut message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => &mut update.entries,
            Message::Gossip(GossipMessage::StateUpdate(update)) if in_repairs => &mut update.entries,
            _ => return Some(message),
        };
        entries.retain(|keyed| to != "gw-3" || keyed.channel.as_str() != system::TEST_ENTRY);
        Some(message)
    });
}

#[test]
fn wall_clocks_do_not_enter_the_times_and_a_test_entry_is_no_reading() {
    let mut world = settled(World::closed(&THREE));
    world.ahead.insert("gw-2".into(), SECONDS(3));
    let request = send_test_entry(&mut world, SECONDS(5));
    let arrived = arrivals(&mut world, request);
    assert_eq!(arrived.keys().collect::<Vec<_>>(), THREE);
    assert!(arrived.values().all(|arrival| arrival.after_us < 20_000 && !arrival.repaired), "{arrived:?}");
    assert_eq!(arrived["gw-2"].from, Some(name("gw-1")));

    let index = world.committed("gw-1");
    world.run_until(SECONDS(120), |w| w.committed("gw-1") > index);
    pass(&mut world, SECONDS(6));
    for node in world.nodes.values() {
        let view = node.view(world.now);
        assert_eq!((view.readings, view.group.checkpoint.unwrap().counts.readings), (0, 0));
        assert_eq!(node.test_entries.under_way(), 0, "it is forgotten");
    }
}

#[test]
fn a_dead_gateway_is_missing_when_the_time_is_over() {
    let mut world = settled(World::new(&THREE));
    world.kill("gw-3");
    let (began, request) = (world.now.mono, send_test_entry(&mut world, SECONDS(2)));
    assert_eq!(arrivals(&mut world, request).keys().collect::<Vec<_>>(), ["gw-1", "gw-2"]);
    assert!(world.now.mono.since(began) >= SECONDS(2));
}

#[test]
fn a_test_entry_that_only_a_repair_brings_is_marked_and_late() {
    let mut world = settled(World::new(&THREE));
    withhold(&mut world, false);
    let request = send_test_entry(&mut world, SECONDS(30));
    let arrived = arrivals(&mut world, request);
    let late = &arrived["gw-3"];
    assert!(late.repaired && late.after_us >= 1_000_000 && !arrived["gw-2"].repaired, "{arrived:?}");
}

#[test]
fn a_gateway_that_was_away_gets_the_test_entry_by_repair() {
    let mut world = settled(World::new(&THREE));
    world.kill("gw-3");
    let request = send_test_entry(&mut world, SECONDS(30));
    pass(&mut world, SECONDS(1));
    restart(&mut world);
    let late = arrivals(&mut world, request).remove("gw-3").unwrap();
    assert!(late.repaired && late.after_us >= 1_000_000, "{late:?}");
}

#[test]
fn a_newer_test_entry_stands_for_one_that_it_replaced_but_not_for_a_lost_answer() {
    let mut world = settled(World::new(&THREE));
    withhold(&mut world, true);
    let replaced = send_test_entry(&mut world, SECONDS(5));
    pass(&mut world, Duration::from_millis(300));
    world.tamper = Box::new(|_, _, message| Some(message));
    send_test_entry(&mut world, SECONDS(5));
    assert!(arrivals(&mut world, replaced)["gw-3"].after_us >= 300_000);

    world.tamper =
        Box::new(|from, _, message| (from != "gw-3" || message.type_name() != "PROBE_ANSWER").then_some(message));
    let unanswered = send_test_entry(&mut world, SECONDS(5));
    pass(&mut world, Duration::from_millis(300));
    world.tamper = Box::new(|_, _, message| Some(message));
    send_test_entry(&mut world, SECONDS(5));
    assert!(!arrivals(&mut world, unanswered).contains_key("gw-3"));
}

#[test]
fn an_old_test_entry_is_not_answered() {
    let mut world = settled(World::new(&THREE));
    world.kill("gw-3");
    send_test_entry(&mut world, SECONDS(1));
    pass(&mut world, SECONDS(30));
    restart(&mut world);
    world.run_until(SECONDS(20), |w| w.nodes["gw-3"].replica().of_channel(system::TEST_ENTRY).next().is_some());
    assert_eq!(world.nodes["gw-3"].test_entries.under_way(), 0);
}

#[test]
fn absurd_times_in_an_answer_do_not_overflow() {
    let mut world = settled(World::new(&THREE));
    world.tamper = Box::new(|_, _, mut message| {
        if let Message::TestEntry(TestEntryMessage::TestEntryAnswer(answer)) = &mut message {
            answer.held_us = u64::MAX;
            answer.arrivals.iter_mut().for_each(|arrival| (arrival.after_us, arrival.error_us) = (u64::MAX, u64::MAX));
        }
        Some(message)
    });
    let request = send_test_entry(&mut world, Duration::MAX);
    assert_eq!(arrivals(&mut world, request)["gw-2"].after_us, u64::MAX);
}

#[test]
fn a_gateway_without_a_cluster_measures_nothing() {
    let mut world = World::empty();
    world.start("gw-1", &THREE, 1);
    let request = send_test_entry(&mut world, SECONDS(1));
    assert!(matches!(world.reply(request), Some(Reply::Refused { why: RefusedCommand::NotJoined(_) })));
}

#[test]
fn too_many_test_entries_are_refused() {
    let mut world = settled(World::new(&THREE));
    world.kill("gw-3");
    let refused = Reply::Refused { why: RefusedCommand::TooManyTestEntries };
    let burst = |world: &mut World| {
        let requests: Vec<RequestId> = (0..60).map(|_| send_test_entry(world, SECONDS(60))).collect();
        pass(world, SECONDS(1));
        requests.into_iter().filter(|request| world.reply(*request) != Some(&refused)).count()
    };
    assert_eq!([(); 7].map(|()| burst(&mut world)), [50, 50, 50, 50, 50, 6, 0]);
}
