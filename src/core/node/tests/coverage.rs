//! An answer has an acknowledged reading, or says that readings are missing.

use super::world::{key_of, losing_entries};
use super::*;
use crate::data::roster::{Grant, Newcomer};
use crate::interface::message::HistoryMessage;
use crate::services::coverage::{self, Coverage, Inquiry};
use sensorctl_series::Sample;
use sensorctl_values::pattern::Pattern;

/// The replicas of gw-5 are gw-3 and gw-4.
const FIVE: [&str; 5] = ["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"];

fn began() -> World {
    let mut world = World::empty();
    world.roster = World::closed(&FIVE).roster;
    for (node, store) in FIVE.into_iter().zip(1..) {
        world.pasts.entry(node.to_owned()).or_default();
        world.start(node, &FIVE, store);
    }
    world.pass(SECONDS(30));
    world
}

fn measure(world: &mut World) {
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(1.0, world.now.wall))];
    world.queue.push_back(("gw-5".into(), Event::Sensed { readings }));
    world.drain();
    world.pass(SECONDS(5));
}

/// Starts gw-5 with a new key and an empty disk.
fn replace_disk(world: &mut World) {
    let [token, key] = ["token", "new key"].map(key_of);
    let until = world.now.wall + SECONDS(60);
    let issuer = key_of("gw-1");
    let grant = Grant::Newcomers { issuer, uses: 1, until, node: Some(name("gw-5")), region: None, outpost: false };
    world.ask("gw-1", Command::Grant { token, grant });
    world.ask("gw-1", Command::Admit { newcomer: Newcomer { key, token, node: None, region: None }, me: issuer });
    world.roster = world.nodes["gw-1"].roster().clone();
    world.keys.insert("gw-5".into(), key);
    world.pasts.entry("gw-5".into()).and_modify(|past| drop(std::mem::take(past)));
    world.start("gw-5", &FIVE, 6);
}

/// Whether the answer of `asker` has the reading of gw-5, and whether it claims to be complete once gw-5 has stopped.
fn answer(world: &World, asker: &str, unreachable: &[&str]) -> (bool, bool) {
    let history = |node: &NodeId| world.nodes[node.as_str()].history().unwrap();
    let of_source = |samples: &[u8]| sensorctl_series::unpack(samples, |origin, _| origin.as_str() == "gw-5").unwrap();
    let has_reading =
        |node| history(node).unsealed_data().0.iter().any(|segment| !of_source(&segment.samples).is_empty());
    let sources = coverage::sources(&world.nodes[asker], &Pattern::parse("gw-5:**").unwrap());
    let asker = name(asker);
    let mut is_shown = has_reading(&asker);
    let Some(source) = sources.first() else { return (is_shown, true) };
    let mut inquiry = Inquiry::new(source, &asker, Wall::default()..world.now.wall, false);
    while let Some((peer, _)) = inquiry.next_request() {
        if world.nodes.contains_key(peer.as_str()) && !unreachable.contains(&peer.as_str()) {
            is_shown |= has_reading(peer);
            inquiry.on_watermarks(&history(peer).watermarks());
            inquiry.on_answer(peer, history(peer).sync_times().get(&source.origin).copied(), true);
        }
    }
    (is_shown, !matches!(inquiry.coverage(), Coverage::MissingSince(_)))
}

#[test]
#[ignore = "long"]
fn a_replica_behind_a_broken_link_does_not_answer_from_its_stale_copy() {
    let mut world = began();
    world.undialable.extend([("gw-3".into(), "gw-5".into()), ("gw-5".into(), "gw-3".into())]);
    world.cut(world.nodes["gw-3"].sessions.link_of(&name("gw-5")).unwrap());
    world.pass(SECONDS(20));
    measure(&mut world);
    assert_eq!(answer(&world, "gw-3", &[]), (true, true));
    assert_eq!(answer(&world, "gw-3", &["gw-4", "gw-5"]), (false, false));
}

#[test]
#[ignore = "long"]
fn a_new_disk_does_not_answer_for_the_lost_one() {
    let mut world = began();
    measure(&mut world);
    FIVE[2..].iter().for_each(|node| world.kill(node));
    replace_disk(&mut world);
    world.pass(SECONDS(30));
    for asker in ["gw-1", "gw-5"] {
        assert_eq!(answer(&world, asker, &[]), (false, false), "{asker}");
    }
}

#[test]
#[ignore = "long"]
fn the_replicas_of_a_removed_gateway_are_asked_for_its_tail() {
    let mut world = began();
    measure(&mut world);
    world.kill("gw-5");
    world.ask("gw-1", Command::Revoke { about: vec![key_of("gw-5")] });
    world.ask("gw-1", Command::Forget { node: name("gw-5") });
    for _ in 0..20 {
        world.pass(SECONDS(1));
        assert_eq!(answer(&world, "gw-1", &[]), (true, true));
    }
}

#[test]
#[ignore = "long"]
fn replicas_that_cannot_return_a_lost_tail_are_asked_for_it() {
    let mut world = began();
    measure(&mut world);
    world.kill("gw-5");
    for replica in ["gw-3", "gw-4"] {
        world.undialable.extend([(replica.into(), "gw-5".into()), ("gw-5".into(), replica.into())]);
    }
    replace_disk(&mut world);
    for seconds in (5..100).step_by(5) {
        for replica in ["gw-3", "gw-4"] {
            let readings = vec![(Channel::new("other").unwrap(), Reading::new(1.0, world.now.wall))];
            world.queue.push_back((replica.into(), Event::Sensed { readings }));
        }
        world.pass(SECONDS(5));
        assert_eq!(answer(&world, "gw-1", &[]), (true, true), "after {seconds} s");
        assert_ne!(answer(&world, "gw-5", &["gw-3", "gw-4"]), (false, true), "after {seconds} s");
    }
}

#[test]
#[ignore = "long"]
fn replicas_that_were_down_do_not_answer_for_a_reading_that_others_know() {
    let mut world = began();
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), FIVE.map(name).to_vec())]);
    // Gossip brings the reading to gw-1, as it does to another region, but no history is copied there.
    world.tamper = Box::new(|_, _, message| (!matches!(message, Message::History(_))).then_some(message));
    FIVE[2..4].iter().for_each(|node| world.kill(node));
    measure(&mut world);
    world.kill("gw-5");
    FIVE[2..4].iter().for_each(|node| world.restart_in(node, "main", &voters));
    world.pass(SECONDS(30));
    for asker in ["gw-1", "gw-3"] {
        assert_eq!(answer(&world, asker, &[]), (false, false), "{asker}");
    }
}

#[test]
#[ignore = "long"]
fn a_gateway_of_which_only_one_entry_is_left_does_not_count_as_stopped() {
    for left in [system::NODE, system::LEADER] {
        let mut world = began();
        let voters = BTreeMap::from([(RegionId::new("main").unwrap(), FIVE.map(name).to_vec())]);
        FIVE[2..4].iter().for_each(|node| world.kill(node));
        measure(&mut world);
        world.kill("gw-5");
        // Like another region, the others give back this entry of gw-5, but neither its `@history` nor its readings.
        world.tamper = losing_entries(move |entry| entry.origin.as_str() == "gw-5" && entry.channel.as_str() != left);
        FIVE[2..4].iter().for_each(|node| world.restart_in(node, "main", &voters));
        world.pass(SECONDS(30));
        assert_eq!(answer(&world, "gw-3", &[]), (false, false), "{left}");
    }
}

#[test]
fn a_gateway_that_only_the_roster_knows_is_missing() {
    let mut world = World::empty();
    let line = |node: &str| {
        let assignment = Assignment { node: name(node), region: RegionId::new("main").ok() };
        (key_of(node), Line::new(Grant::Gateway(assignment), &name(node), Wall::default()))
    };
    world.roster = FIVE.map(line).into_iter().collect();
    for (node, store) in THREE.into_iter().zip(1..) {
        world.pasts.entry(node.to_owned()).or_default();
        world.start(node, &THREE, store);
    }
    world.pass(SECONDS(30));
    assert_eq!(answer(&world, "gw-1", &[]), (false, false));
}

#[test]
fn a_replica_with_a_new_disk_does_not_answer_from_blocks_alone() {
    let mut world = began();
    world.pass(SECONDS(5));
    let correction =
        vec![(Channel::new("other").unwrap(), vec![Sample::of_writer(&Reading::new(1.0, world.now.wall))])];
    // A correction is sealed at once.
    world.ask("gw-1", Command::Correct { samples: correction });
    world.pass(SECONDS(5));
    world.kill("gw-5");
    world.tamper = Box::new(|_, _, message| {
        (!matches!(message, Message::History(HistoryMessage::HistoryTail(_)))).then_some(message)
    });
    replace_disk(&mut world);
    world.run_until(SECONDS(30), |w| w.nodes["gw-5"].history().unwrap().holds_all_of(&name("gw-1")));
    let sources = coverage::sources(&world.nodes["gw-5"], &Pattern::parse("gw-1:**").unwrap());
    let asker = name("gw-5");
    let mut inquiry = Inquiry::new(&sources[0], &asker, Wall::default()..world.now.wall, false);
    assert_eq!(inquiry.next_request().map(|(node, _)| node.as_str()), Some("gw-1"));
}

/// Shuts a gateway down cleanly.
fn stop(world: &mut World, node: &'static str) {
    world.queue.push_back((node.into(), Event::Leave));
    world.run_until(SECONDS(20), |world| !world.nodes.contains_key(node));
}

/// Restarts the replicas of gw-5, one after the other.
fn restart_replicas(world: &mut World) {
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), FIVE.map(name).to_vec())]);
    for replica in ["gw-3", "gw-4"] {
        stop(world, replica);
        world.restart_in(replica, "main", &voters);
        world.pass(SECONDS(30));
    }
}

/// What gw-3 says about the readings of gw-5 before this time.
fn coverage_until(world: &World, until: Wall) -> Coverage {
    let source = coverage::sources(&world.nodes["gw-3"], &Pattern::parse("gw-5:**").unwrap()).remove(0);
    let asker = name("gw-3");
    let mut inquiry = Inquiry::new(&source, &asker, Wall::default()..until, false);
    while let Some((peer, _)) = inquiry.next_request() {
        if let Some(history) = world.nodes.get(peer.as_str()).and_then(Node::history) {
            inquiry.on_watermarks(&history.watermarks());
            inquiry.on_answer(peer, history.sync_times().get(&source.origin).copied(), true);
        }
    }
    inquiry.coverage()
}

#[test]
#[ignore = "long"]
fn a_gateway_that_has_shut_down_stays_complete_when_its_replicas_restart() {
    let mut world = began();
    measure(&mut world);
    stop(&mut world, "gw-5");
    restart_replicas(&mut world);
    assert_eq!(answer(&world, "gw-3", &[]), (true, true));
    assert_eq!(coverage_until(&world, world.now.wall), Coverage::Complete);
}

#[test]
#[ignore = "long"]
fn a_gateway_that_has_died_is_complete_up_to_its_last_copy_when_its_replicas_restart() {
    let mut world = began();
    let measured = world.now.wall;
    measure(&mut world);
    let died = world.now.wall;
    world.kill("gw-5");
    restart_replicas(&mut world);
    for until in [measured, world.now.wall] {
        let coverage = coverage_until(&world, until);
        assert!(matches!(coverage, Coverage::MissingSince(it) if (measured..=died).contains(&it)), "{coverage:?}");
    }
}

#[test]
#[ignore = "long"]
fn after_a_power_cut_a_gateway_that_stays_off_lacks_only_recent_times() {
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), FIVE.map(name).to_vec())]);
    let mut world = began();
    measure(&mut world);
    let cut = world.now.wall;
    FIVE.iter().for_each(|node| world.kill(node));
    FIVE[..4].iter().for_each(|node| world.restart_in(node, "main", &voters));
    world.pass(SECONDS(30));
    let coverage = coverage_until(&world, world.now.wall);
    assert!(matches!(coverage, Coverage::MissingSince(it) if (cut - SECONDS(60)..=cut).contains(&it)), "{coverage:?}");
}

#[test]
#[ignore = "long"]
fn an_answer_about_earlier_times_names_a_gateway_that_is_cut_off() {
    let mut world = began();
    let before = world.now.wall;
    measure(&mut world);
    let cut_off = world.now.wall;
    world.tamper = Box::new(|from, to, message| (from != "gw-5" && to != "gw-5").then_some(message));
    world.pass(SECONDS(60));
    // It may have taken readings of any time, and that its process then ends does not bring them.
    world.kill("gw-5");
    world.pass(SECONDS(5));
    let coverage = coverage_until(&world, before);
    assert!(matches!(coverage, Coverage::MissingSince(it) if (before..=cut_off).contains(&it)), "{coverage:?}");
}

#[test]
#[ignore = "long"]
fn a_clean_stop_counts_only_until_a_later_start_is_known() {
    let mut world = began();
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), FIVE.map(name).to_vec())]);
    stop(&mut world, "gw-5");
    world.tamper = Box::new(|_, _, message| (!matches!(message, Message::History(_))).then_some(message));
    world.restart_in("gw-5", "main", &voters);
    world.pass(SECONDS(10));
    measure(&mut world);
    world.kill("gw-5");
    restart_replicas(&mut world);
    assert_eq!(answer(&world, "gw-3", &[]), (false, false));
    assert_eq!(world.pasts["gw-3"].watermarks[&name("gw-5")].watermark.stopped_start, None);
}

#[test]
#[ignore = "long"]
fn a_watermark_does_not_count_without_its_copy() {
    let mut world = began();
    let voters = BTreeMap::from([(RegionId::new("main").unwrap(), FIVE.map(name).to_vec())]);
    measure(&mut world);
    stop(&mut world, "gw-5");
    for replica in ["gw-3", "gw-4"] {
        stop(&mut world, replica);
        world.pasts.get_mut(replica).unwrap().copies.clear();
    }
    FIVE[2..4].iter().for_each(|replica| world.restart_in(replica, "main", &voters));
    world.pass(SECONDS(30));
    assert_eq!(answer(&world, "gw-3", &[]), (false, false));
}

#[test]
fn readings_that_one_holder_has_deleted_are_sought_at_the_others() {
    let mut world = began();
    measure(&mut world);
    let source = coverage::sources(&world.nodes["gw-3"], &Pattern::parse("gw-5:**").unwrap()).remove(0);
    let asker = name("gw-3");
    for (deleting, is_lost) in [(&["gw-3", "gw-5"][..], false), (&FIVE[..], true)] {
        let mut inquiry = Inquiry::new(&source, &asker, Wall::default()..world.now.wall, false);
        inquiry.on_deleted(&asker);
        while let Some((peer, _)) = inquiry.next_request() {
            if deleting.contains(&peer.as_str()) {
                inquiry.on_deleted(peer);
            }
            inquiry.on_answer(peer, None, true);
        }
        assert_eq!((inquiry.lacks_deleted(), inquiry.coverage()), (is_lost, Coverage::Complete));
    }
}
