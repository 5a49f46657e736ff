//! What an administrator does to a running fleet: new disks, and changes that have to wait (C7, H9, M6).

use super::fleet::{fleet, fleet_in, set, start, voting};
use super::top::region;
use super::*;
use crate::data::roster::Setting;
use crate::id::Voter;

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
            tails.filter(|tail| tail.segments.iter().any(|segment| crate::series::count(&segment.samples) > 0));
        filled.map(|tail| tail.chain.node.to_string()).collect::<Vec<_>>()
    };
    world.run_until(SECONDS(60), |w| owners(w) == ["a1"]);

    world.kill("a1");
    world.pass(SECONDS(60));
    assert_eq!(owners(&world), ["a1"]);

    world.insist("hub1", &Command::Revoke { about: vec![key_of("a1")] });
    world.run_until(SECONDS(20), |w| owners(w) == ["hub1"]);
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
