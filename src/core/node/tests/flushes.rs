//! The level `history`: which writes wait for a flush, and what a slow, full or hanging disk does to them.

use super::*;
use crate::interface::event::Unconfirmed;

const MILLIS: fn(u64) -> Duration = Duration::from_millis;
const LIVE: Duration = Duration::ZERO;
const PAST: Duration = Duration::from_secs(61);

fn lone() -> World {
    let mut world = World::with_history(&["gw-1"]);
    world.pass(SECONDS(5));
    world.tail_writes = 0;
    world
}

/// A lone gateway whose history writes end only when the test says so.
fn with_manual_disk() -> World {
    World { unkept: Some(VecDeque::new()), ..lone() }
}

/// Lets exactly this much time pass, and not the time until the next deadline after it.
fn advance(world: &mut World, time: Duration) {
    let end = world.now.mono + time;
    world.run_until(time, |w| w.now.mono >= end);
}

fn readings(world: &World, age: Duration) -> Vec<(Channel, Reading)> {
    vec![(Channel::new("temp").unwrap(), Reading::new(world.asked as f64, world.now.wall - age))]
}

fn put(world: &mut World, age: Duration, ack: Ack) -> RequestId {
    world.ask("gw-1", Command::Put { readings: readings(world, age), ack })
}

/// A source hands on a message, and asks for its confirmation.
fn sense(world: &mut World, age: Duration, is_queued: bool) -> RequestId {
    let readings = readings(world, age);
    let unconfirmed = Unconfirmed { is_queued, ..Unconfirmed::of(&readings) };
    world.queue.push_back(("gw-1".into(), Event::Sensed { readings }));
    world.ask("gw-1", Command::ConfirmSensed { unconfirmed })
}

/// The level in a write's answer; `None` while it waits.
fn level(world: &World, request: RequestId) -> Option<Ack> {
    match world.reply(request)? {
        Reply::Put { ack, .. } => Some(*ack),
        other => panic!("the write is refused: {other:?}"),
    }
}

fn put_live(world: &mut World) -> Option<Ack> {
    let request = put(world, LIVE, Ack::Default);
    level(world, request)
}

fn is_not_stored(world: &World, request: RequestId) -> bool {
    matches!(world.reply(request), Some(Reply::Refused { why: RefusedCommand::NotStored(_) }))
}

fn spend_savings(world: &mut World) {
    for _ in 0..60 {
        assert_eq!(put_live(world), Some(Ack::History));
    }
    assert_eq!(put_live(world), Some(Ack::Memory));
}

#[test]
fn a_write_is_answered_after_the_flush_of_the_tail_and_needs_none_of_the_store() {
    let mut world = with_manual_disk();
    world.stalled_disk = Some(("gw-1".into(), Vec::new()));

    let request = put(&mut world, LIVE, Ack::Default);
    assert_eq!(level(&world, request), None);

    world.end_history_writes();
    assert_eq!(level(&world, request), Some(Ack::History));
}

#[test]
fn writes_that_come_during_a_flush_share_the_next_and_pay_for_one() {
    let mut world = with_manual_disk();
    let first = put(&mut world, LIVE, Ack::Default);
    let others: Vec<RequestId> = (0..100).map(|_| put(&mut world, LIVE, Ack::Default)).collect();

    world.end_history_writes();
    assert_eq!(level(&world, first), Some(Ack::History));
    assert!(others.iter().all(|request| level(&world, *request).is_none()));

    world.end_history_writes();
    assert!(others.iter().all(|request| level(&world, *request) == Some(Ack::History)));
    assert_eq!(world.tail_writes, 2);
}

#[test]
fn beyond_its_savings_a_fast_client_gets_one_flush_a_second_and_waits_for_no_other() {
    let mut world = lone();
    spend_savings(&mut world);
    world.tail_writes = 0;

    for _ in 0..1050 {
        assert!(put_live(&mut world).is_some());
        advance(&mut world, MILLIS(10));
    }
    assert_eq!(world.tail_writes, 10);
}

#[test]
fn a_write_from_memory_is_flushed_within_a_second_and_that_flush_counts() {
    let mut world = lone();
    spend_savings(&mut world);

    advance(&mut world, MILLIS(1010));
    assert_eq!(world.tail_writes, 61);
    assert_eq!(put_live(&mut world), Some(Ack::Memory));
}

#[test]
fn a_write_a_second_always_gets_its_flush_and_a_pause_saves_no_more_than_sixty() {
    let mut world = lone();
    for _ in 0..200 {
        assert_eq!(put_live(&mut world), Some(Ack::History));
        advance(&mut world, SECONDS(1));
    }

    world.pass(SECONDS(300));
    spend_savings(&mut world);
}

#[test]
fn past_queued_and_explicit_writes_wait_without_savings_and_spend_none() {
    let mut world = lone();
    for _ in 0..100 {
        put(&mut world, PAST, Ack::Default);
    }
    spend_savings(&mut world);

    let waiting = [
        put(&mut world, PAST, Ack::Default),
        put(&mut world, LIVE, Ack::History),
        sense(&mut world, PAST, false),
        sense(&mut world, LIVE, true),
    ];
    assert_eq!(waiting.map(|request| level(&world, request)), [Some(Ack::History); 4]);

    let others = [
        put(&mut world, SECONDS(59), Ack::Default),
        put(&mut world, PAST, Ack::Memory),
        sense(&mut world, LIVE, false),
    ];
    assert_eq!(others.map(|request| level(&world, request)), [Some(Ack::Memory); 3]);
}

#[test]
fn polled_readings_and_messages_without_readings_cause_no_flush() {
    let mut world = lone();
    let readings = readings(&world, PAST);
    world.queue.push_back(("gw-1".into(), Event::Sensed { readings }));
    let unconfirmed = Unconfirmed { oldest: None, is_queued: true };
    let request = world.ask("gw-1", Command::ConfirmSensed { unconfirmed });

    assert!(level(&world, request).is_some());
    world.pass(SECONDS(30));
    assert_eq!(world.tail_writes, 0);
}

#[test]
fn a_gateway_whose_store_has_failed_still_writes_its_history() {
    let mut world = lone();
    put(&mut world, LIVE, Ack::Memory);
    assert_eq!(world.tail_writes, 0);

    world.queue.push_back(("gw-1".into(), Event::StoreFailed));
    world.drain();
    assert_eq!(world.tail_writes, 1);
}

#[test]
fn live_writes_wait_half_a_second_for_a_slow_disk_and_then_not_until_it_is_fast() {
    let mut world = with_manual_disk();
    let live = put(&mut world, LIVE, Ack::Default);
    advance(&mut world, MILLIS(490));
    assert_eq!(level(&world, live), None);
    advance(&mut world, MILLIS(20));
    assert_eq!(level(&world, live), Some(Ack::Memory));
    assert_eq!(put_live(&mut world), Some(Ack::Memory));

    world.end_history_writes();
    assert_eq!(put_live(&mut world), Some(Ack::Memory));

    // The flush that follows is a fast one.
    world.run_until(SECONDS(2), |w| w.unkept.as_ref().is_some_and(|unkept| !unkept.is_empty()));
    world.end_history_writes();
    assert_eq!(put_live(&mut world), None);
}

#[test]
fn a_flush_that_hangs_shows_after_ten_seconds_although_the_store_is_not_written() {
    let mut world = with_manual_disk();
    let disk_wait = |world: &World| world.nodes["gw-1"].condition(world.now).disk_wait;
    put(&mut world, LIVE, Ack::Default);
    advance(&mut world, SECONDS(9));
    assert_eq!(disk_wait(&world), Duration::ZERO);
    advance(&mut world, SECONDS(2));
    assert!(disk_wait(&world) > SECONDS(10));

    world.end_history_writes();
    assert_eq!(disk_wait(&world), Duration::ZERO);
}

#[test]
fn past_readings_wait_for_a_slow_disk() {
    let mut world = with_manual_disk();
    let waiting = [put(&mut world, PAST, Ack::Default), sense(&mut world, LIVE, true)];
    for _ in 0..2 {
        world.pass(SECONDS(4));
        world.end_history_writes();
    }
    assert_eq!(waiting.map(|request| level(&world, request)), [Some(Ack::History); 2]);
}

#[test]
fn a_full_disk_fails_only_the_uploads_of_clients_until_it_has_room() {
    let mut world = lone();
    world.full = Some("gw-1".into());

    for _ in 0..2 {
        let others = [put(&mut world, LIVE, Ack::Default), sense(&mut world, PAST, true)];
        assert_eq!(others.map(|request| level(&world, request)), [Some(Ack::Memory); 2]);
        let uploads = [put(&mut world, PAST, Ack::Default), put(&mut world, LIVE, Ack::History)];
        assert!(uploads.iter().all(|request| is_not_stored(&world, *request)));
    }

    world.full = None;
    assert_eq!(put_live(&mut world), Some(Ack::Memory));
    world.pass(SECONDS(2));
    assert_eq!(put_live(&mut world), Some(Ack::History));
}

#[test]
fn a_disk_that_hangs_holds_a_queue_up_once_and_confirms_no_upload() {
    let mut world = with_manual_disk();
    let upload = put(&mut world, PAST, Ack::Default);
    let first = sense(&mut world, LIVE, true);
    world.pass(SECONDS(6));
    let second = sense(&mut world, LIVE, true);
    assert_eq!([first, second].map(|request| level(&world, request)), [Some(Ack::Memory); 2]);
    assert_eq!(world.reply(upload), None);

    world.pass(SECONDS(200));
    assert!(is_not_stored(&world, upload));
}

#[test]
fn neighbours_get_a_reading_that_waits_for_its_flush() {
    let mut world = World::with_history(&THREE);
    world.pass(SECONDS(10));
    world.unkept = Some(VecDeque::new());

    let request = put(&mut world, LIVE, Ack::History);
    let key = Key::new(name("gw-1"), Channel::new("temp").unwrap());
    world.run_until(MILLIS(100), |w| w.nodes["gw-3"].replica().get(&key).is_some());
    assert_eq!(level(&world, request), None);
}

#[test]
fn without_a_history_the_default_is_memory_and_the_level_is_refused() {
    let mut world = World::new(&["gw-1"]);
    world.pass(SECONDS(5));

    let defaults = [put(&mut world, PAST, Ack::Default), sense(&mut world, LIVE, true)];
    assert_eq!(defaults.map(|request| level(&world, request)), [Some(Ack::Memory); 2]);
    let explicit = put(&mut world, LIVE, Ack::History);
    assert_eq!(world.reply(explicit), Some(&Reply::Refused { why: RefusedCommand::NoHistory }));
}

#[test]
fn the_setting_changes_only_the_default() {
    let mut world = World::empty();
    world.configure = Box::new(|params| params.history.flushes_by_default = false);
    world.pasts.insert("gw-1".into(), MemoryHistory::default());
    world.start("gw-1", &["gw-1"], 1);

    let requests =
        [put(&mut world, PAST, Ack::Default), sense(&mut world, LIVE, true), put(&mut world, LIVE, Ack::History)];
    assert_eq!(requests.map(|request| level(&world, request)), [Ack::Memory, Ack::Memory, Ack::History].map(Some));
}
