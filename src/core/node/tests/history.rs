//! Each history is stored on three nodes, and survives the loss of any one.

use super::world::losing_entries;
use super::*;
use crate::interface::keeping::Block;
use crate::interface::message::HistoryMessage;
use crate::interface::view::Liveness;
use crate::services::coverage::{self, Coverage, Inquiry};
use sensorctl_series::{Kind, Sample, Series};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::NOTE_BYTES_MAX;

/// All history samples that a node stores.
fn held(world: &World, node: &str) -> Series {
    let (segments, fresh) = world.nodes[node].history().unwrap().unsealed_data();
    let raw = world.pasts[node].blocks.values().filter(|block| block.header.kind == Kind::Raw);
    let blocks = raw.filter_map(|block| block.payload.as_deref());
    let mut all = fresh.clone();
    for samples in segments.iter().map(|segment| &*segment.samples).chain(blocks) {
        sensorctl_series::merge(&mut all, sensorctl_series::unpack(samples, |_, _| true).unwrap());
    }
    all
}

fn times(world: &World, node: &str, of: &str, channel: &str) -> Vec<u64> {
    let source = (name(of), Channel::new(channel).unwrap());
    held(world, node).get(&source).into_iter().flatten().map(|sample| sample.time.as_millis()).collect()
}

fn sense(world: &mut World, node: &str, channel: &str, time: u64, note: Option<String>) {
    let reading = Reading { note, ..Reading::new(time as f64, Wall::from_millis(time)) };
    world.queue.push_back((node.into(), Event::Sensed { readings: vec![(Channel::new(channel).unwrap(), reading)] }));
    world.drain();
}

/// Enough readings to seal a block at once.
fn sense_much(world: &mut World, node: &str, from: u64) {
    for i in 0..6_000 {
        let note = format!("{i:0width$}", width = NOTE_BYTES_MAX);
        sense(world, node, "much", from + i, Some(note));
    }
}

fn chains(world: &World, node: &str) -> Vec<(String, u64)> {
    let heads = world.nodes[node].history().unwrap().heads();
    heads.iter().map(|(chain, head)| (chain.node.to_string(), head.number)).collect()
}

fn began() -> World {
    let mut world = World::with_history(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-3").is_some());
    // Replicas are chosen every few seconds.
    world.run_until(SECONDS(20), |w| w.nodes.values().all(|node| node.history().unwrap().replicas().count() == 2));
    world
}

const START: u64 = 1_700_000_000_000;

#[test]
fn readings_of_a_dead_node_are_with_the_others_and_late_ones_at_their_own_time() {
    let mut world = began();
    for time in [START + 20, START + 10, START + 30] {
        sense(&mut world, "gw-1", "temp", time, None);
    }
    let newest = |w: &World| {
        let key = Key::new(name("gw-1"), Channel::new("temp").unwrap());
        w.nodes["gw-2"].replica().get(&key)?.value.reading()?.value
    };
    world.run_until(SECONDS(3), |w| {
        ["gw-2", "gw-3"].iter().all(|node| times(w, node, "gw-1", "temp") == [START + 10, START + 20, START + 30])
    });
    assert_eq!(newest(&world), Some((START + 30) as f64));
    world.kill("gw-1");
    assert_eq!(times(&world, "gw-3", "gw-1", "temp").len(), 3);
}

#[test]
#[ignore = "long"]
fn a_full_tail_becomes_a_block_that_the_replicas_fetch() {
    let mut world = began();
    sense_much(&mut world, "gw-1", START);
    world.run_until(SECONDS(30), |w| THREE.iter().all(|node| chains(w, node) == [("gw-1".to_owned(), 1)]));
    for node in THREE {
        assert_eq!(times(&world, node, "gw-1", "much").len(), 6_000, "{node}");
        let block = world.pasts[node].blocks.values().next().unwrap();
        assert!(block.header.holds(block.payload.as_ref().unwrap()));
    }
}

#[test]
fn replicas_take_over_readings_lost_in_a_crash() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START + 10, None);
    world.run_until(SECONDS(3), |w| times(w, "gw-2", "gw-1", "temp").len() == 1);
    restart(&mut world, "gw-1");
    assert_eq!(times(&world, "gw-1", "gw-1", "temp"), [0; 0], "the power failed before the tail was written");
    world.run_until(SECONDS(20), |w| w.nodes["gw-1"].history().unwrap().replicas().count() == 2);
    sense(&mut world, "gw-1", "temp", START + 20, None);
    world.run_until(SECONDS(5), |w| THREE.iter().all(|node| times(w, node, "gw-1", "temp").len() == 2));
}

/// Kills a node and starts it again on its disk.
fn restart(world: &mut World, node: &str) {
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.iter().map(|n| name(n)).collect())]);
    world.kill(node);
    world.restart_in(node, "main", &voters);
}

#[test]
#[ignore = "long"]
fn the_tail_of_a_removed_gateway_survives_a_crash_of_its_replicas_before_they_adopt_it() {
    for seconds in 0..12 {
        let mut world = began();
        sense(&mut world, "gw-3", "temp", START + 10, None);
        world.run_until(SECONDS(3), |w| THREE.iter().all(|node| times(w, node, "gw-3", "temp").len() == 1));
        world.kill("gw-3");
        world.pass(SECONDS(5));
        let request = world.ask(&world.leader().unwrap(), Command::RemoveVoter { node: name("gw-3") });
        world.run_until(SECONDS(10), |w| w.reply(request).is_some());
        world.pass(SECONDS(1));
        world.ask("gw-1", Command::Forget { node: name("gw-3") });
        world.run_until(SECONDS(10), |w| !has_copy(w, "gw-1", "gw-3"));
        world.pass(SECONDS(seconds));
        world.kill("gw-2");
        restart(&mut world, "gw-1");
        assert_eq!(times(&world, "gw-1", "gw-3", "temp"), [START + 10], "{seconds} s after the removal");
    }
}

#[test]
fn lost_readings_are_taken_over_even_without_new_ones() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START + 10, None);
    world.run_until(SECONDS(3), |w| times(w, "gw-2", "gw-1", "temp").len() == 1);
    restart(&mut world, "gw-1");
    world.run_until(SECONDS(30), |w| THREE.iter().all(|node| times(w, node, "gw-1", "temp").len() == 1));
}

#[test]
fn recovered_readings_stay_on_replicas_until_sealed() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START + 10, None);
    world.run_until(SECONDS(90), |w| w.pasts["gw-1"].tail.len() == 2);
    restart(&mut world, "gw-1");
    sense(&mut world, "gw-1", "temp", START + 20, None);
    world.run_until(SECONDS(30), |w| ["gw-2", "gw-3"].iter().all(|node| times(w, node, "gw-1", "temp").len() == 2));
}

#[test]
fn a_last_segment_that_was_lost_in_flight_comes_again() {
    let mut world = began();
    world.tamper = Box::new(|_, _, message| (!matches!(message, Message::History(_))).then_some(message));
    sense(&mut world, "gw-1", "temp", START + 10, None);
    let sent = world.now.mono + SECONDS(2);
    world.run_until(SECONDS(3), |w| w.now.mono >= sent);
    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(15), |w| THREE.iter().all(|node| times(w, node, "gw-1", "temp").len() == 1));
}

#[test]
#[ignore = "long"]
fn a_node_with_an_empty_disk_fetches_what_it_had_sealed() {
    let mut world = began();
    sense_much(&mut world, "gw-1", START);
    world.run_until(SECONDS(30), |w| chains(w, "gw-2") == [("gw-1".to_owned(), 1)]);
    world.kill("gw-1");
    world.disks.remove("gw-1");
    world.pasts.insert("gw-1".into(), MemoryHistory::default());
    world.start("gw-1", &THREE, 9);
    world.run_until(SECONDS(60), |w| times(w, "gw-1", "gw-1", "much").len() == 6_000);
}

#[test]
#[ignore = "long"]
fn a_damaged_block_is_fetched_again() {
    let mut world = began();
    sense_much(&mut world, "gw-1", START);
    world.run_until(SECONDS(30), |w| chains(w, "gw-1") == [("gw-1".to_owned(), 1)]);
    sense_much(&mut world, "gw-1", START + 10_000);
    world.run_until(SECONDS(90), |w| THREE.iter().all(|node| chains(w, node) == [("gw-1".to_owned(), 2)]));
    let ((chain, number), block) = world.pasts["gw-2"].blocks.first_key_value().unwrap();
    let (chain, number, whole) = (chain.clone(), *number, Arc::clone(block));
    let damaged = Arc::new(Block { payload: None, ..(*whole).clone() });
    world.pasts.get_mut("gw-2").unwrap().blocks.insert((chain.clone(), number), damaged);
    let event = Event::BlockDamaged { chain: chain.clone(), number, id: whole.header.id() };
    world.queue.push_back(("gw-2".into(), event));
    let at = (chain, number);
    world.run_until(SECONDS(30), |w| w.pasts["gw-2"].blocks[&at] == whole);
    assert_eq!(chains(&world, "gw-2"), [("gw-1".to_owned(), 2)]);
}

#[test]
#[ignore = "long"]
fn a_block_that_is_damaged_on_all_its_holders_does_not_pass_for_deleted() {
    let mut world = began();
    sense_much(&mut world, "gw-1", START);
    world.run_until(SECONDS(30), |w| THREE.iter().all(|node| chains(w, node) == [("gw-1".to_owned(), 1)]));
    let (at, whole) = world.pasts["gw-1"].blocks.first_key_value().map(|(at, it)| (at.clone(), it.clone())).unwrap();
    let damaged = Arc::new(Block { payload: None, ..(*whole).clone() });
    for node in THREE {
        // A restart empties the cache of the block that was served last.
        world.kill(node);
        world.pasts.get_mut(node).unwrap().blocks.insert(at.clone(), Arc::clone(&damaged));
    }
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())]);
    THREE.iter().for_each(|node| world.restart_in(node, "main", &voters));
    for node in THREE {
        let event = Event::BlockDamaged { chain: at.0.clone(), number: at.1, id: whole.header.id() };
        world.queue.push_back((node.into(), event));
    }
    world.pass(SECONDS(30));
    assert!(THREE.iter().all(|node| Arc::ptr_eq(&world.pasts[*node].blocks[&at], &damaged)), "none is written again");
}

#[test]
#[ignore = "long"]
fn a_full_disk_pauses_a_history_and_loses_nothing() {
    let mut world = began();
    world.full = Some("gw-1".into());
    sense_much(&mut world, "gw-1", START);
    sense(&mut world, "gw-1", "temp", START + 10, None);
    let trouble = |w: &World| w.nodes["gw-1"].history().unwrap().disk_error().map(str::to_owned);
    world.run_until(SECONDS(90), |w| trouble(w).is_some());
    assert_eq!(trouble(&world).unwrap(), "the disk is full");
    let later = world.now.mono + SECONDS(300);
    world.run_until(SECONDS(301), |w| w.now.mono >= later);
    assert!(chains(&world, "gw-1").is_empty() && world.nodes.len() == 3);
    world.full = None;
    world.run_until(SECONDS(180), |w| trouble(w).is_none() && chains(w, "gw-3") == [("gw-1".to_owned(), 1)]);
    let kept = |world: &World| {
        let past = &world.pasts["gw-1"];
        let blocks = past.blocks.values().filter_map(|block| block.payload.as_deref());
        let tail = past.tail.iter().map(|segment| &*segment.samples);
        blocks
            .chain(tail)
            .map(|samples| sensorctl_series::unpack(samples, |_, _| true).unwrap())
            .map(|all| all.len())
            .sum::<usize>()
    };
    world.run_until(SECONDS(90), |w| kept(w) == 2);
    assert_eq!(times(&world, "gw-1", "gw-1", "much").len(), 6_000);
}

#[test]
#[ignore = "long"]
fn a_node_that_lacks_a_block_does_not_answer_for_it() {
    let mut world = began();
    world.tamper = Box::new(|_, to, message| match message {
        Message::History(HistoryMessage::HistoryBlock(_)) if to == "gw-2" => None,
        other => Some(other),
    });
    sense_much(&mut world, "gw-1", START);
    world.run_until(SECONDS(30), |w| chains(w, "gw-3") == [("gw-1".to_owned(), 1)]);
    let holds = |w: &World, node: &str| w.nodes[node].history().unwrap().holds_all_of(&name("gw-1"));
    world.run_until(SECONDS(30), |w| !holds(w, "gw-2"));
    assert!(holds(&world, "gw-3") && holds(&world, "gw-1"));
    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(60), |w| holds(w, "gw-2"));
}

fn wait(world: &mut World, seconds: u64) {
    let end = world.now.mono + SECONDS(seconds);
    world.run_until(SECONDS(seconds + 60), |w| w.now.mono >= end);
}

#[test]
#[ignore = "long"]
fn restarts_do_not_multiply_readings() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START + 10, None);
    world.run_until(SECONDS(3), |w| THREE.iter().all(|node| times(w, node, "gw-1", "temp").len() == 1));
    // Both replicas return the reading.
    restart(&mut world, "gw-1");
    for _ in 0..4 {
        wait(&mut world, 70);
        THREE.iter().for_each(|node| restart(&mut world, node));
    }
    wait(&mut world, 70);
    let stored = |node: &str| {
        world.pasts[node].tail.iter().map(|segment| sensorctl_series::count(&segment.samples)).sum::<usize>()
    };
    assert_eq!(THREE.map(stored), [1, 0, 0]);
}

#[test]
#[ignore = "long"]
fn replicas_return_a_segment_from_the_middle_of_a_tail() {
    for earlier_restarts in 0..2 {
        let mut world = began();
        for time in 1..=3 {
            sense(&mut world, "gw-1", "temp", START + time, None);
            wait(&mut world, 70);
        }
        for _ in 0..earlier_restarts {
            restart(&mut world, "gw-1");
            wait(&mut world, 70);
        }
        let lost = world.pasts.get_mut("gw-1").unwrap().tail.remove(2);
        assert_eq!(sensorctl_series::count(&lost.samples), 1);
        restart(&mut world, "gw-1");
        wait(&mut world, 70);
        assert_eq!(world.pasts["gw-1"].tail.iter().map(|it| sensorctl_series::count(&it.samples)).sum::<usize>(), 3);
        assert_eq!(times(&world, "gw-1", "gw-1", "temp").len(), 3);
    }
}

/// The samples of a channel that count in the chain of `gw-1`, where the last one of each time wins.
fn counted(world: &World, channel: &str) -> Vec<Sample> {
    let blocks = world.pasts["gw-1"].blocks.values().filter(|block| block.header.node == name("gw-1"));
    let blocks = blocks.filter(|block| block.header.kind == Kind::Raw).filter_map(|block| block.payload.as_deref());
    let (tail, _) = world.nodes["gw-1"].history().unwrap().unsealed_data();
    let payloads = blocks.chain(tail.iter().map(|segment| &*segment.samples));
    let unpacked = payloads.flat_map(|bytes| sensorctl_series::unpack(bytes, |_, of| of.as_str() == channel).unwrap());
    let mut samples = unpacked.flat_map(|(_, samples)| samples).collect();
    sensorctl_series::resolve(&mut samples);
    samples
}

#[test]
fn a_returned_reading_does_not_undo_a_later_write() {
    // After five seconds the correction is sealed, and no longer in the tail.
    for seconds_until_return in [0, 5] {
        let mut world = began();
        for time in 1..=4 {
            sense(&mut world, "gw-1", "temp", START + time, None);
        }
        world.run_until(SECONDS(3), |w| THREE.iter().all(|node| times(w, node, "gw-1", "temp").len() == 4));
        world.tamper = Box::new(|_, _, message| {
            (!matches!(message, Message::History(HistoryMessage::HistoryReturn(_)))).then_some(message)
        });
        restart(&mut world, "gw-1");
        world.run_until(SECONDS(20), |w| w.nodes["gw-1"].history().unwrap().replicas().count() == 2);
        assert_eq!(counted(&world, "temp"), []);

        let at = |time| Wall::from_millis(START + time);
        let samples = vec![Sample::struck(at(2)), Sample::from(&Reading::new(7.0, at(3)))];
        let request = world.ask("gw-1", Command::Correct { samples: vec![(Channel::new("temp").unwrap(), samples)] });
        world.run_until(SECONDS(5), |w| w.reply(request) == Some(&Reply::Done));
        world.pass(SECONDS(seconds_until_return));
        world.tamper = Box::new(|_, _, message| Some(message));
        world.run_until(SECONDS(10), |w| counted(w, "temp").len() == 4);

        let value = |sample: &Sample| if sample.is_struck() { None } else { sample.value };
        let values: Vec<_> = counted(&world, "temp").iter().map(value).collect();
        assert_eq!(values, [Some((START + 1) as f64), None, Some(7.0), Some((START + 4) as f64)]);
    }
}

#[test]
#[ignore = "long"]
fn a_returned_correction_still_replaces_the_reading_before_it() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START, None);
    wait(&mut world, 70);
    let corrected = Reading::new(7.0, Wall::from_millis(START));
    world
        .queue
        .push_back(("gw-1".into(), Event::Sensed { readings: vec![(Channel::new("temp").unwrap(), corrected)] }));
    wait(&mut world, 3);
    restart(&mut world, "gw-1");
    assert_eq!(counted(&world, "temp")[0].value, Some(START as f64), "the power failed before it was written");
    wait(&mut world, 20);
    assert_eq!(counted(&world, "temp")[0].value, Some(7.0));
}

#[test]
#[ignore = "long"]
fn a_needed_rollup_goes_before_the_next_seal() {
    let mut world = began();
    world.waiting = Some(Vec::new());
    for days in [5, 4, 3] {
        sense_much(&mut world, "gw-1", START - days * 86_400_000);
        wait(&mut world, 2);
    }
    world.nodes.get_mut("gw-1").unwrap().request_rollup();
    for (node, work) in world.waiting.take().unwrap() {
        world.queue.push_back((node, Event::Computed { done: Box::new(work.run()) }));
    }
    wait(&mut world, 2);
    let kinds: Vec<_> = world.pasts["gw-1"].blocks.values().map(|block| block.header.kind).collect();
    assert_eq!(kinds[..3], [Kind::Raw, Kind::Minute, Kind::Raw]);
}

#[test]
#[ignore = "long"]
fn no_tail_is_sealed_while_a_rollup_of_its_chain_is_computed() {
    let mut world = began();
    world.stuck_rollups = Some(Vec::new());
    world.nodes.get_mut("gw-1").unwrap().request_rollup();
    sense_much(&mut world, "gw-1", START - 5 * 86_400_000);
    world.run_until(SECONDS(20), |w| w.stuck_rollups.iter().flatten().any(|node| node == "gw-1"));
    let before = chains(&world, "gw-1");
    sense_much(&mut world, "gw-1", START - 4 * 86_400_000);
    wait(&mut world, 10);
    assert_eq!(chains(&world, "gw-1"), before);
    world.queue.push_back(("gw-1".into(), Event::SummedUp { sums: None }));
    world.run_until(SECONDS(120), |w| chains(w, "gw-1") != before);
}

#[test]
#[ignore = "long"]
fn a_dead_holder_does_not_delay_fetching() {
    let mut world = began();
    world.kill("gw-3");
    (1..=40).for_each(|day| sense(&mut world, "gw-1", "temp", START - day * 86_400_000, None));
    sense_much(&mut world, "gw-1", START);
    wait(&mut world, 10);
    world.kill("gw-1");
    wait(&mut world, 20);
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.iter().map(|n| name(n)).collect())]);
    world.restart_in("gw-3", "main", &voters);
    assert!(chains(&world, "gw-2")[0].1 > 40);
    world.run_until(SECONDS(40), |w| chains(w, "gw-3") == chains(w, "gw-2"));
}

#[test]
#[ignore = "long"]
fn a_backlog_refuses_clients_and_counts_what_sensors_lose() {
    let mut world = began();
    world.full = Some("gw-1".into());
    world.tamper = Box::new(|_, _, message| (!matches!(message, Message::History(_))).then_some(message));
    let reading = |n: u64| {
        let note = Some(format!("{n:0NOTE_BYTES_MAX$}"));
        (Channel::new("much").unwrap(), Reading { note, ..Reading::new(1.0, Wall::from_millis(START - n)) })
    };
    for (first, end) in [(0, 100_000), (100_000, 100_007)] {
        world.queue.push_back(("gw-1".into(), Event::Sensed { readings: (first..end).map(reading).collect() }));
        world.drain();
    }
    let condition = world.nodes["gw-1"].condition(world.now);
    assert!(condition.history_refuses);
    assert_eq!(condition.history_dropped, 7);
    world.full = None;
    world.run_until(SECONDS(180), |w| !w.nodes["gw-1"].history().unwrap().is_congested());
    assert_eq!(times(&world, "gw-1", "gw-1", "much").len(), 100_000);
}

#[test]
#[ignore = "long"]
fn the_past_of_a_gateway_that_is_gone_returns_to_three_copies() {
    let all = ["gw-1", "gw-2", "gw-3", "gw-4"];
    let mut world = World::with_history(&all);
    world.run_until(SECONDS(40), |w| w.nodes.values().all(|node| node.history().unwrap().members().count() == 4));
    sense_much(&mut world, "gw-1", START);
    let copies = |w: &World| all[1..].iter().filter(|node| !chains(w, node).is_empty()).count();
    wait(&mut world, 10);
    assert_eq!(copies(&world), 2);
    world.kill("gw-1");
    world.run_until(SECONDS(700), |w| copies(w) == 3);
}

#[test]
fn gateways_that_seal_nothing_stay_replicas_beyond_retain() {
    let mut world = began();
    world.configure = Box::new(|params| params.retain = SECONDS(20));
    THREE.iter().for_each(|node| restart(&mut world, node));
    wait(&mut world, 70);
    assert!(world.nodes.values().all(|node| node.history().unwrap().replicas().count() == 2));
}

#[test]
fn a_replica_that_was_away_gets_the_tail_of_a_dead_gateway_from_the_other() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START + 10, None);
    wait(&mut world, 70);
    world.kill("gw-3");
    sense(&mut world, "gw-1", "temp", START + 20, None);
    wait(&mut world, 3);
    world.kill("gw-1");
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.iter().map(|n| name(n)).collect())]);
    world.restart_in("gw-3", "main", &voters);
    world.run_until(SECONDS(60), |w| times(w, "gw-3", "gw-1", "temp").len() == 2);
}

#[test]
fn a_replica_with_a_new_link_does_not_answer_alone_until_the_tail_has_come() {
    let mut world = began();
    let holds = |w: &World| w.nodes["gw-2"].history().unwrap().holds_all_of(&name("gw-1"));
    let link = |w: &World| w.nodes["gw-2"].sessions.link_of(&name("gw-1"));
    world.run_until(SECONDS(20), holds);
    world.cut(link(&world).unwrap());
    world.drain();
    sense(&mut world, "gw-1", "temp", START, None);
    world.run_until(SECONDS(60), |w| link(w).is_some() && holds(w));
    assert_eq!(times(&world, "gw-2", "gw-1", "temp"), [START]);
}

/// How complete the history of `origin` is in an answer of `asker`, which reaches all running nodes.
fn coverage_at(world: &World, asker: &str, origin: &str) -> Coverage {
    let sources = coverage::sources(&world.nodes[asker], &Pattern::parse("**").unwrap());
    let Some(source) = sources.iter().find(|source| source.origin == name(origin)) else { return Coverage::Complete };
    let asker = name(asker);
    let mut inquiry = Inquiry::new(source, &asker, Wall::default()..world.now.wall, false);
    while let Some((peer, _)) = inquiry.next_request() {
        if let Some(node) = world.nodes.get(peer.as_str()) {
            inquiry.on_answer(peer, node.history().unwrap().sync_times().get(&source.origin).copied(), true);
        }
    }
    inquiry.coverage()
}

#[test]
fn a_gateway_of_which_only_suspicions_are_known_is_missing_from_answers() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START + 10, None);
    world.pass(SECONDS(5));
    world.kill("gw-1");
    world.pass(SECONDS(10));
    world.tamper = losing_entries(|entry| entry.origin == name("gw-1") && entry.channel.as_str() == system::NODE);
    restart(&mut world, "gw-2");
    world.pass(SECONDS(10));
    assert_eq!(world.nodes["gw-2"].liveness_of(&name("gw-1")), Some(Liveness::Left));
    assert_ne!(coverage_at(&world, "gw-2", "gw-1"), Coverage::Complete);
}

#[test]
fn a_gateway_that_died_while_its_replicas_were_stalled_is_missing_from_answers() {
    for (stall, is_missing) in [(SECONDS(0), false), (SECONDS(30), true)] {
        let mut world = began();
        sense(&mut world, "gw-1", "temp", START + 10, None);
        world.pass(SECONDS(5));
        world.now.mono = world.now.mono + stall;
        world.now.wall = world.now.wall + stall;
        world.kill("gw-1");
        world.pass(SECONDS(20));
        // A later stall changes nothing.
        world.now.mono = world.now.mono + SECONDS(30);
        world.now.wall = world.now.wall + SECONDS(30);
        world.pass(SECONDS(5));
        assert_eq!(matches!(coverage_at(&world, "gw-2", "gw-1"), Coverage::MissingSince(_)), is_missing);
    }
}

/// What `gw-1` and `gw-2` know of the lag of `gw-2`: whether it is filling.
fn is_filling(world: &World) -> [Option<bool>; 2] {
    ["gw-1", "gw-2"].map(|node| world.nodes[node].history_lag_of(&name("gw-2")).map(|lag| lag.is_filling))
}

fn withholding_blocks() -> Box<world::Tamper> {
    Box::new(|_, to, message| match message {
        Message::History(HistoryMessage::HistoryBlock(_)) if to == "gw-2" => None,
        other => Some(other),
    })
}

#[test]
fn a_new_disk_is_filling_across_restarts_without_a_problem_that_rings_an_alarm() {
    let mut world = began();
    sense(&mut world, "gw-1", "temp", START, None);
    world.seal("gw-1");
    world.run_until(SECONDS(30), |w| THREE.iter().all(|node| !chains(w, node).is_empty()));

    world.tamper = withholding_blocks();
    world.kill("gw-2");
    world.disks.remove("gw-2");
    world.pasts.insert("gw-2".into(), MemoryHistory::default());
    world.start("gw-2", &THREE, 9);
    world.run_until(SECONDS(10), |w| is_filling(w) == [Some(true); 2]);

    restart(&mut world, "gw-2");
    world.pass(SECONDS(10));
    assert_eq!(is_filling(&world), [Some(true); 2]);
    assert_eq!(world.nodes["gw-1"].replica().health_of(&name("gw-2")).reasons, [""; 0]);

    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(30), |w| is_filling(w) == [None; 2] && w.pasts["gw-2"].is_filled);
    assert_eq!(chains(&world, "gw-2"), chains(&world, "gw-1"));
}

#[test]
fn the_only_gateway_of_a_new_cluster_announces_that_it_is_filled() {
    let mut world = World::with_history(&["gw-1"]);
    world.run_until(SECONDS(5), |w| w.pasts["gw-1"].is_filled);
    assert!(!world.nodes["gw-1"].replica().member(&name("gw-1")).unwrap().filling);
}

#[test]
fn a_gateway_that_misses_blocks_during_a_reboot_is_not_filling() {
    let mut world = began();
    world.run_until(SECONDS(5), |w| w.pasts.values().all(|past| past.is_filled));
    world.tamper = withholding_blocks();
    world.kill("gw-2");
    sense(&mut world, "gw-1", "temp", START, None);
    world.seal("gw-1");
    world.run_until(SECONDS(30), |w| !chains(w, "gw-1").is_empty());

    restart(&mut world, "gw-2");
    world.run_until(SECONDS(90), |w| is_filling(w) != [None; 2]);

    assert_eq!(is_filling(&world), [Some(false); 2]);
}

/// Starts `gw-4` on an empty disk.
fn add_gateway(world: &mut World, region: &str, voters: &BTreeMap<RegionId, Vec<NodeId>>) {
    world.pasts.insert("gw-4".into(), MemoryHistory::default());
    world.start_in("gw-4", region, voters, 4);
}

fn has_copy(world: &World, node: &str, of: &str) -> bool {
    world.nodes[node].history().unwrap().held_chains().iter().any(|chain| chain.node == name(of))
}

#[test]
#[ignore = "long"]
fn a_restarted_replica_adopts_a_tail_once_its_gateway_is_removed_and_a_new_disk_then_gets_it() {
    let mut world = began();
    sense(&mut world, "gw-3", "kühlraum", START + 10, None);
    wait(&mut world, 70);
    world.kill("gw-3");
    world.pass(SECONDS(5));
    let request = world.ask(&world.leader().unwrap(), Command::RemoveVoter { node: name("gw-3") });
    world.run_until(SECONDS(10), |w| w.reply(request).is_some());

    restart(&mut world, "gw-2");
    wait(&mut world, 20);
    assert!(has_copy(&world, "gw-2", "gw-3"), "gw-3 may yet return");

    world.ask("gw-1", Command::Forget { node: name("gw-3") });
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())]);
    add_gateway(&mut world, "main", &voters);
    world.run_until(SECONDS(30), |w| w.pasts["gw-4"].is_filled);
    assert_eq!(times(&world, "gw-4", "gw-3", "kühlraum"), [START + 10]);
}

#[test]
fn a_new_disk_does_not_wait_for_the_tails_that_a_moved_neighbour_has_from_its_former_region() {
    let region = |id: &str, voters: &[&str]| (RegionId::new(id).unwrap(), voters.iter().map(|n| name(n)).collect());
    let voters = BTreeMap::from([region("east", &["gw-1"]), region("west", &["gw-2"])]);
    let mut world = World::empty();
    for (node, region, store) in [("gw-1", "east", 1), ("gw-2", "west", 2), ("gw-3", "east", 3)] {
        world.pasts.insert(node.into(), MemoryHistory::default());
        world.start_in(node, region, &voters, store);
    }
    sense(&mut world, "gw-1", "kühlraum", START + 10, None);
    wait(&mut world, 70);

    world.kill("gw-3");
    wait(&mut world, 30);
    world.restart_in("gw-3", "west", &voters);
    assert!(has_copy(&world, "gw-3", "gw-1"));
    sense(&mut world, "gw-3", "lager", START + 20, None);
    wait(&mut world, 5);
    add_gateway(&mut world, "west", &voters);
    world.run_until(SECONDS(30), |w| w.pasts["gw-4"].is_filled);
    assert_eq!(times(&world, "gw-4", "gw-3", "lager"), [START + 20]);
}
