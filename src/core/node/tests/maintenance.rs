//! What an administrator does to a running fleet: new disks, and changes that have to wait (C7, H9, M6).

use super::fleet::{fleet, fleet_in, set, start, voting};
use super::top::{names, region};
use super::*;
use crate::data::roster::Setting;
use crate::data::state::entry::Scope;
use crate::interface::message::ContentMessage;
use sensorctl_values::id::Voter;

#[test]
fn a_region_that_cannot_leave_yet_holds_up_no_other() {
    let mut world = fleet(&[("a", 1), ("b", 1)]);
    set(&mut world, Setting::SitesVote, true);
    world.run_until(SECONDS(30), |w| voting(w).len() == 3);
    world.kill("b1");
    // The last answer of b1 is still recent.
    world.run_until(SECONDS(30), |w| w.nodes["hub1"].liveness_of(&name("b1")) == Some(Liveness::Dead));

    set(&mut world, Setting::Votes(&region("a")), false);
    world.pass(SECONDS(30));
    assert_eq!(voting(&world), ["a", "b", "hub"], "hub and b would have no majority");

    set(&mut world, Setting::Votes(&region("b")), false);
    world.run_until(SECONDS(30), |w| voting(w) == ["hub"]);
}

#[test]
#[ignore = "long"]
fn a_new_disk_is_unreplaced_until_both_levels_have_their_voters_back() {
    for (size, votes) in [(3, false), (3, true), (4, true)] {
        let mut world = site_of_three_voters(size, votes);
        let old = follower(&world);
        let node = old.node.to_string();
        let witness = world.region_leader("a").unwrap();

        world.kill(&node);
        world.disks.remove(&node);
        world.pass(SECONDS(5));
        start(&mut world, &node, 100);
        let is_reported = |w: &World| ["hub1", &witness].map(|viewer| !unreplaced(w, viewer).is_empty());
        world.run_until(SECONDS(10), |w| is_reported(w) == [true; 2]);

        world.run_until(SECONDS(120), |w| is_reported(w).contains(&false));
        let is_whole = |voters: &[Voter]| voters.len() == 3 && !voters.contains(&old);
        assert!(is_whole(&site_voters(&world)), "{size} gateways: {:?}", site_voters(&world));
        let at_top = world.global_document("hub1").header().voters.regions().get(&region("a")).cloned();
        assert_eq!(at_top.map(|voters| is_whole(&Vec::from_iter(voters))), votes.then_some(true), "{size} gateways");

        world.run_until(SECONDS(10), |w| is_reported(w) == [false; 2]);
    }
}

#[test]
fn a_region_that_has_become_smaller_waits_for_no_voter() {
    let mut world = site_of_three_voters(3, true);
    let leader = world.region_leader("a").unwrap();
    let node = follower(&world).node;

    world.insist(&leader, &Command::RemoveVoter { node });

    assert_eq!(site_voters(&world).len(), 2);
    for _ in 0..5 {
        assert!(unreplaced(&world, "hub1").is_empty() && unreplaced(&world, &leader).is_empty());
        world.pass(SECONDS(1));
    }
}

#[test]
fn the_hub_adopts_the_tail_of_a_removed_guest_at_once_and_waits_for_one_that_is_off() {
    let mut world = World::empty();
    world.pasts = ["hub1", "a1"].map(|node| (node.to_owned(), MemoryHistory::default())).into();
    let mut world = fleet_in(world, &[("a", 1)]);
    set(&mut world, Setting::CopyAtHub(&region("a")), true);
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(4.0, world.now.wall))];
    world.ask("a1", Command::Put { readings, ack: Ack::Disk });
    let owners = |w: &World| {
        let tails = w.nodes["hub1"].history().unwrap().tails().into_iter();
        let filled =
            tails.filter(|tail| tail.segments.iter().any(|segment| sensorctl_series::count(&segment.samples) > 0));
        filled.map(|tail| tail.chain.node.to_string()).collect::<Vec<_>>()
    };
    world.run_until(SECONDS(60), |w| owners(w) == ["a1"]);

    world.kill("a1");
    world.pass(SECONDS(60));
    assert_eq!(owners(&world), ["a1"]);

    world.insist("hub1", &Command::Revoke { about: vec![key_of("a1")] });
    world.run_until(SECONDS(20), |w| owners(w) == ["hub1"]);
}

#[test]
fn a_new_disk_of_a_filtered_founder_awaits_the_hub_before_it_learns_that_its_vote_is_gone() {
    let mut world = filtered_founder();
    set(&mut world, Setting::Votes(&region("a")), false);
    world.run_until(SECONDS(30), |w| voting(w) == ["hub"]);
    let readings = vec![(Channel::new("kühlraum").unwrap(), Reading::new(4.0, world.now.wall))];
    world.ask("a1", Command::Put { readings, ack: Ack::Disk });
    world.seal("a1");
    let chain = world.nodes["a1"].identity().chain();
    let has_block = |w: &World, node: &str| w.pasts[node].blocks.contains_key(&(chain.clone(), 1));
    world.run_until(SECONDS(120), |w| has_block(w, "hub1"));

    // Only the founding document arrives, in which the site has a vote.
    world.tamper = Box::new(|from, _, message| match message {
        Message::Content(ContentMessage::CheckpointFetch(fetch)) if from == "a1" && fetch.base.is_some() => None,
        other => Some(other),
    });
    replace_disk_of_founder(&mut world);
    world.pass(SECONDS(10));
    assert!(!has_block(&world, "a1"));
    assert!(world.nodes["a1"].history_lag_of(&name("a1")).is_some_and(|lag| lag.is_filling && lag.waits_for_hub));

    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(120), |w| w.pasts["a1"].is_filled);
    assert!(has_block(&world, "a1"));
}

#[test]
fn a_new_disk_of_a_filtered_founder_that_keeps_its_vote_awaits_no_hub_that_cannot_have_a_copy() {
    let mut world = filtered_founder();
    replace_disk_of_founder(&mut world);
    world.run_until(SECONDS(10), |w| w.pasts["a1"].is_filled);
}

#[test]
fn founders_that_are_all_metered_end_their_filling() {
    let mut world = World::empty();
    world.metered = ["hub1", "a1"].map(str::to_owned).into();
    start_founder(&mut world, "hub", 1);
    start_founder(&mut world, "a", 2);
    world.run_until(SECONDS(120), |w| w.pasts.values().all(|past| past.is_filled));
    assert_eq!(voting(&world).len(), 1);
}

#[test]
fn a_metered_founder_shows_another_as_filling_for_as_long_as_that_is() {
    let mut world = World::empty();
    world.metered = ["a1", "b1"].map(str::to_owned).into();
    world.tamper = Box::new(|_, to, message| match message {
        Message::History(_) | Message::Uplink(_) if to == "b1" => None,
        other => Some(other),
    });
    let first = ["a", "b", "hub"].map(|id| (region(id), names(id, 1))).into();
    for (store, home) in (1..).zip(["a", "b", "hub"]) {
        world.pasts.insert(format!("{home}1"), MemoryHistory::default());
        world.start_in(&format!("{home}1"), home, &first, store);
    }
    let is_shown = |w: &World| w.nodes["a1"].history_lag_of(&name("b1")).is_some_and(|lag| lag.is_filling);
    world.run_until(SECONDS(30), |w| w.pasts["a1"].is_filled);
    world.pass(SECONDS(5));
    assert_eq!(voting(&world), ["hub"]);
    assert!(!world.pasts["b1"].is_filled && is_shown(&world));

    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(120), |w| w.pasts["b1"].is_filled);
    world.run_until(SECONDS(1), |w| !is_shown(w));
}

/// A hub that announces its chains only in its region, and the filtered site `a`, which is to have a copy there. Both
/// have one gateway, and have founded the cluster.
fn filtered_founder() -> World {
    let mut world = World::empty();
    world.configure = Box::new(|params| match params.node.as_str() {
        "hub1" => params.scope = Scope::Region,
        _ => params.uplink.filtered = true,
    });
    for node in ["hub1", "a1"] {
        let grant = Grant::Gateway(Assignment { node: name(node), region: None });
        world.roster.merge([(key_of(node), Line::new(grant, &name(node), Wall::default()))]);
    }
    start_founder(&mut world, "hub", 1);
    start_founder(&mut world, "a", 2);
    world.pass(SECONDS(30));
    set(&mut world, Setting::CopyAtHub(&region("a")), true);
    world
}

fn replace_disk_of_founder(world: &mut World) {
    world.kill("a1");
    world.disks.remove("a1");
    world.roster = world.nodes["hub1"].roster().clone();
    world.pass(SECONDS(5));
    start_founder(world, "a", 100);
}

/// Starts the gateway of a first region on an empty disk.
fn start_founder(world: &mut World, home: &str, store: u128) {
    let first = ["hub", "a"].map(|id| (region(id), names(id, 1))).into();
    let node = format!("{home}1");
    world.pasts.insert(node.clone(), MemoryHistory::default());
    world.start_in(&node, home, &first, store);
}

/// A hub, and the site `a` of this many gateways.
fn site_of_three_voters(size: usize, votes: bool) -> World {
    let mut world = fleet(&[("a", size)]);
    set(&mut world, Setting::Votes(&region("a")), votes);
    world.pass(SECONDS(15));
    assert_eq!(site_voters(&world).len(), 3);
    world
}

/// The committed voters of the site.
fn site_voters(world: &World) -> Vec<Voter> {
    let leader = &world.nodes[&world.region_leader("a").unwrap()];
    leader.group().unwrap().committed().unwrap().header().voters.iter().cloned().collect()
}

fn follower(world: &World) -> Voter {
    site_voters(world).into_iter().find(|voter| !world.nodes[voter.node.as_str()].is_leader()).unwrap()
}

fn unreplaced(world: &World, viewer: &str) -> Vec<NodeId> {
    world.nodes[viewer].view(world.now).regions.into_iter().flat_map(|region| region.unreplaced).collect()
}
