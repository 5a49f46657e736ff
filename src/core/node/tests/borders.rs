//! Which regions have border links, and what that means for the others (B1 to B8). The simulator's tests have the delays.

use super::quiet::regions_with;
use super::*;
use crate::interface::message::GossipMessage;

pub(super) fn border_links(world: &World) -> usize {
    world.nodes.values().map(|node| node.view(world.now).border_links.len()).sum::<usize>() / 2
}

fn remote_peers(world: &World, node: &str) -> Vec<NodeId> {
    let peers = world.nodes[node].sessions.peers();
    peers.into_iter().filter(|peer| peer.as_str()[..3] != node[..3]).collect()
}

/// Writes a reading, and asserts that all gateways have it without any time for a repair.
pub(super) fn put_and_assert_pushed(world: &mut World, node: &str, ack: Ack) {
    let channel = Channel::new(&format!("t{}", world.asked)).unwrap();
    world.messages.clear();
    world.ask(node, Command::Put { readings: vec![(channel.clone(), Reading::new(4.0, world.now.wall))], ack });

    let key = Key::new(name(node), channel);
    world.run_until(Duration::from_millis(50), |w| w.nodes.values().all(|node| node.replica().get(&key).is_some()));
}

/// The number of messages with entries that a gateway has pushed since the last reading was written.
pub(super) fn pushes_of(world: &World, node: &str) -> usize {
    let is_push = |message: &Message| matches!(message, Message::Gossip(GossipMessage::SensorUpdate(_)));
    world.messages.iter().filter(|(from, message)| from == node && is_push(message)).count()
}

fn disconnect_border_gateways(world: &mut World) {
    world.undialable = [("r0-1", "r1-1"), ("r1-1", "r0-1")].map(|(from, to)| (from.into(), to.into())).into();
    world.cut(world.nodes["r0-1"].sessions.link_of(&name("r1-1")).unwrap());
    world.drain();
    world.pass(Duration::from_millis(100));
}

/// Adds the region with this number, which has one gateway.
fn join(world: &mut World, number: u8) {
    let (home, node) = (format!("r{number}-"), format!("r{number}-1"));
    let first = world.nodes["r0-1"].params().initial_voters.clone();
    world.start_in(&node, &home, &first, 1 + u128::from(number));
    world.pass(SECONDS(5));
    world.insist("r0-1", &Command::AddRegion { region: RegionId::new(&home).unwrap(), voters: vec![name(&node)] });
}

#[test]
fn spares_carry_a_reading_only_if_its_writer_waits_for_peers() {
    let mut world = regions_with(2, 3, 0, |_| {});
    assert_eq!((border_links(&world), remote_peers(&world, "r0-2").len()), (1, 3));

    for (ack, pushes) in [(Ack::Memory, 2), (Ack::Peers(5), 5), (Ack::Memory, 2)] {
        put_and_assert_pushed(&mut world, "r0-2", ack);
        assert_eq!(pushes_of(&world, "r0-2"), pushes, "{ack:?}");
        world.pass(Duration::from_millis(100));
    }
}

#[test]
fn readings_take_spares_where_the_border_gateways_cannot_reach_each_other() {
    let mut world = regions_with(2, 3, 0, |_| {});
    put_and_assert_pushed(&mut world, "r0-2", Ack::Memory);

    disconnect_border_gateways(&mut world);

    assert_eq!(border_links(&world), 0);
    put_and_assert_pushed(&mut world, "r0-2", Ack::Memory);
}

#[test]
fn regions_that_keep_their_readings_have_no_border_links() {
    assert_eq!(border_links(&regions_with(3, 1, 0, |params| params.scope = Scope::Region)), 0);
    assert_eq!(border_links(&regions_with(3, 1, 0, |_| {})), 3);
}

#[test]
fn metered_and_filtered_regions_have_no_border_link() {
    let mut world = regions_with(4, 1, 0, |params| params.uplink.filtered = params.region.as_str() == "r3-");
    assert_eq!(border_links(&world), 3);

    let first = world.nodes["r0-1"].params().initial_voters.clone();
    world.metered.insert("r2-1".into());
    world.kill("r2-1");
    world.restart_in("r2-1", "r2-", &first);
    world.run_until(SECONDS(60), |w| w.nodes["r2-1"].view(w.now).metered);
    world.pass(SECONDS(10));

    assert_eq!((border_links(&world), remote_peers(&world, "r2-1").len()), (1, 1));
}

/// Two first regions, and the joined regions `r2-` and `r3-`, of which these are behind NAT.
fn two_sites(behind_nat: &[&str]) -> World {
    let mut world = regions_with(2, 1, 0, |_| {});
    for from in ["r0-1", "r1-1", "r2-1", "r3-1"] {
        world.undialable.extend(behind_nat.iter().map(|to| (from.into(), (*to).into())));
    }
    join(&mut world, 2);
    join(&mut world, 3);
    world.pass(SECONDS(20));
    world
}

#[test]
#[ignore = "long"]
fn two_joined_regions_are_linked_if_one_can_dial_the_other() {
    for (behind_nat, links) in [(&[][..], 6), (&["r2-1"], 6), (&["r3-1"], 6), (&["r2-1", "r3-1"], 5)] {
        let mut world = two_sites(behind_nat);
        assert_eq!(border_links(&world), links, "{behind_nat:?}");

        for node in ["r0-1", "r1-1", "r2-1", "r3-1"] {
            put_and_assert_pushed(&mut world, node, Ack::Memory);
            let pushes: usize = world.nodes.keys().map(|node| pushes_of(&world, node)).sum();
            assert_eq!(pushes, 3, "each other region gets the reading of {node} once");
        }

        world.dialed.clear();
        world.pass(SECONDS(60));
        assert_eq!(world.dialed, [], "{behind_nat:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_link_between_joined_regions_returns_soon_after_a_reset() {
    for behind_nat in [&[][..], &["r2-1"], &["r3-1"]] {
        let mut world = two_sites(behind_nat);
        world.cut(world.nodes["r2-1"].sessions.link_of(&name("r3-1")).unwrap());
        world.drain();
        world.pass(Duration::from_millis(100));
        put_and_assert_pushed(&mut world, "r2-1", Ack::Memory);

        world.run_until(SECONDS(10), |w| border_links(w) == 6);
    }
}

#[test]
#[ignore = "long"]
fn a_site_behind_nat_is_dialed_less_and_less_but_found_when_its_port_opens() {
    let mut world = two_sites(&["r2-1", "r3-1"]);
    world.dialed.clear();
    world.pass(SECONDS(1200));
    let dials = world.dialed.iter().filter(|(from, to)| from == "r2-1" && to == "r3-1").count();
    assert!(dials <= 3, "{dials}");

    world.undialable.clear();
    world.run_until(SECONDS(2500), |w| border_links(w) == 6);
}

#[test]
#[ignore = "long"]
fn a_seventeenth_region_gets_border_links() {
    let mut world = regions_with(16, 1, 0, |_| {});
    join(&mut world, 16);
    world.run_until(SECONDS(30), |w| border_links(w) == 136);
    put_and_assert_pushed(&mut world, "r16-1", Ack::Memory);
}

#[test]
fn a_joined_region_that_is_filtered_or_keeps_its_readings_has_no_border_link() {
    for is_filtered in [false, true] {
        let mut world = regions_with(2, 1, 0, |_| {});
        join(&mut world, 2);
        world.run_until(SECONDS(20), |w| border_links(w) == 3);

        // A restart finds the gateway's store by its position among the voters.
        let first = world.nodes["r0-1"].params().initial_voters.clone();
        let mut all = first.clone();
        all.insert(RegionId::new("r2-").unwrap(), vec![name("r2-1")]);
        world.configure = Box::new(move |params| {
            params.initial_voters = first.clone();
            params.uplink.filtered = is_filtered;
            params.scope = if is_filtered { Scope::Global } else { Scope::Region };
        });
        world.kill("r2-1");
        world.restart_in("r2-1", "r2-", &all);
        world.pass(SECONDS(20));

        assert_eq!(border_links(&world), 1);
    }
}

#[test]
#[ignore = "long"]
fn a_border_gateway_that_was_replaced_stays_replaced_after_its_restart() {
    let mut world = regions_with(2, 3, 0, |_| {});
    let first = world.nodes["r0-1"].params().initial_voters.clone();
    let remote_border = |world: &World| world.nodes["r1-1"].view(world.now).border_links;
    assert_eq!(remote_border(&world), [name("r0-1")]);

    world.kill("r0-1");
    world.pass(SECONDS(10));
    world.restart_in("r0-1", "r0-", &first);
    world.pass(SECONDS(10));

    assert_eq!(remote_border(&world), [name("r0-2")]);
    put_and_assert_pushed(&mut world, "r0-1", Ack::Memory);
}

#[test]
#[ignore = "long"]
fn a_border_link_outlasts_the_expiry_of_entries_and_is_silent_meanwhile() {
    let mut world = regions_with(2, 1, 0, |params| params.retain = SECONDS(100));
    let claim = |world: &World| world.nodes["r1-1"].replica().of_channel(system::BORDER).next().unwrap().1.stamp;
    let mut stamps = BTreeSet::new();
    for _ in 0..200 {
        world.pass(SECONDS(1));
        assert_eq!(border_links(&world), 1);
        stamps.insert(claim(&world));
    }
    assert!(stamps.len() <= 6, "{stamps:?}");
}

#[test]
#[ignore = "long"]
fn every_voter_keeps_its_cross_links_and_the_spares_come_to_rest() {
    for cross_links in [1, 2] {
        let mut world = regions_with(5, 3, 0, |params| params.gossip.cross_links = cross_links);
        world.pass(SECONDS(60));
        assert_eq!(border_links(&world), 10);
        assert!(world.nodes.keys().all(|node| remote_peers(&world, node).len() >= cross_links));

        world.dialed.clear();
        world.pass(SECONDS(150));
        assert_eq!(world.dialed, []);
    }
}

#[test]
#[ignore = "long"]
fn a_repair_dials_into_another_region_only_if_there_is_no_border_link() {
    let mut world = regions_with(2, 1, 1, |params| params.gossip.repair_interval = Duration::from_millis(100));
    let observers_dial_each_other = |world: &mut World| {
        world.dialed.clear();
        world.pass(SECONDS(20));
        world.dialed.iter().any(|(from, to)| from.ends_with('2') && to.ends_with('2'))
    };
    assert!(!observers_dial_each_other(&mut world));

    disconnect_border_gateways(&mut world);
    assert!(observers_dial_each_other(&mut world));
}
