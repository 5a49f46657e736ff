//! Traffic between regions while the cluster is idle, and how quickly changes propagate (H13 to H16).

use super::top::{names, region};
use super::*;
use crate::data::ledger::rules::RuleSet;
use crate::interface::message::RelayMessage;
use crate::interface::message::relay::Carried;

/// Regions `r0-`, `r1-` and so on with this many voters and observers each, and default intervals.
fn regions(count: usize, voters: usize, observers: usize) -> World {
    regions_with(count, voters, observers, |_| {})
}

pub(super) fn regions_with(count: usize, voters: usize, observers: usize, configure: impl Fn(&mut Params)) -> World {
    let homes = (0..count).map(|n| format!("r{n}-"));
    let first: BTreeMap<_, _> = homes.map(|home| (region(&home), names(&home, voters))).collect();
    let mut world = World::empty();
    let all =
        first.keys().flat_map(|home| names(home.as_str(), voters + observers).into_iter().map(move |n| (home, n)));
    for (store, (home, node)) in (1..).zip(all) {
        let mut params = params_of(node.as_str(), home.as_str());
        params.bootstrap = first.values().flatten().map(|n| n.as_str().into()).collect();
        params.initial_voters = first.clone();
        (params.consensus.checkpoint_interval, params.consensus.voters_max) = (SECONDS(60), voters);
        configure(&mut params);
        world.start_with(node.as_str(), params, store);
    }
    world.pass(SECONDS(40));
    world
}

fn global(world: &World) -> Document {
    world.global_document(&world.top_leader().unwrap())
}

fn put(world: &mut World, node: &str) {
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(4.0, world.now.wall))];
    world.ask(node, Command::Put { readings, ack: Ack::Memory });
}

/// The channels of the entries that were pushed.
fn pushed(world: &World) -> BTreeSet<&str> {
    let updates = world.messages.iter().filter_map(|(_, message)| match message {
        Message::Gossip(GossipMessage::SensorUpdate(update)) => Some(&update.entries),
        _ => None,
    });
    updates.flatten().map(|entry| entry.channel.as_str()).collect()
}

#[test]
#[ignore = "long"]
fn idle_regions_make_a_global_checkpoint_a_minute_and_a_new_reading_is_in_one_within_the_chosen_interval() {
    let mut world = regions_with(3, 1, 0, |params| params.uplink.follows_readings = true);
    let before = global(&world).header().index.get();
    world.messages.clear();
    world.pass(SECONDS(300));
    assert_eq!(global(&world).header().index.get() - before, 5);
    assert_eq!(pushed(&world), BTreeSet::from([system::TOP]));
    assert!(global(&world).header().regions.values().all(|named| named.stale_ms.is_none()));
    put(&mut world, "r2-1");
    world.run_until(SECONDS(16), |w| global(w).header().counts.readings == 1);
    assert_eq!(global(&world).header().fused.as_ref().unwrap().of, BTreeMap::new(), "with the summary of each region");
}

#[test]
#[ignore = "long"]
fn a_top_leader_that_is_killed_between_two_heartbeats_is_replaced_within_an_election_timeout() {
    for wait in [0, 4, 8] {
        let mut world = regions(3, 3, 0);
        world.pass(SECONDS(wait));
        let (leader, index) = (world.top_leader().unwrap(), global(&world).header().index);
        world.kill(&leader);
        world.run_until(SECONDS(7), |w| w.top_leader().is_some_and(|_| global(w).header().index > index));
    }
}

#[test]
fn a_region_that_falls_silent_is_stale_before_its_next_news_are_due() {
    let mut world = regions(3, 1, 0);
    let silent = ["r0-1", "r1-1"].into_iter().find(|node| world.top_leader().unwrap() != *node).unwrap();
    world.tamper = Box::new(move |from, to, message| (from != silent && to != silent).then_some(message));
    world.run_until(SECONDS(30), |w| global(w).header().regions[&region(&silent[..3])].stale_ms.is_some());
}

#[test]
#[ignore = "long"]
fn observers_of_many_regions_know_the_newest_global_checkpoint_and_the_rules_without_fetching_each() {
    let mut world = regions_with(9, 1, 1, |params| params.uplink.follows_readings = true);
    let held = world.global_document("r4-2").header().index;
    put(&mut world, "r3-1");
    world.pass(SECONDS(20));
    assert_eq!(world.global_document("r4-2").header().index, held);
    let shown = world.nodes["r4-2"].view(world.now).top.unwrap().checkpoint.unwrap();
    assert_eq!((shown.position.hash, shown.counts.readings), (global(&world).hash(), 1));
    let request = world.ask("r4-2", Command::Latest { linearizable: false, top: true });
    assert_eq!(world.reply(request), Some(&Reply::Redirect { leader: name(&world.top_leader().unwrap()) }));
    world.insist("r4-2", &Command::ApplyRules { set: Arc::new(RuleSet { number: 1, ..RuleSet::default() }) });
    world.run_until(SECONDS(2), |w| w.nodes.values().all(|node| node.rules_in_use().number == 1));
}

#[test]
#[ignore = "long"]
fn among_many_regions_the_top_leader_hands_its_document_to_a_few() {
    let mut world = regions_with(34, 1, 0, |params| params.uplink.follows_readings = true);
    let leader = world.top_leader().unwrap();
    world.messages.clear();
    put(&mut world, "r20-1");
    world.run_until(SECONDS(20), |w| w.nodes.keys().all(|node| w.global_document(node).header().counts.readings == 1));
    let has_document = |message: &Message| match message {
        Message::Content(ContentMessage::CheckpointBody(_)) => true,
        Message::Relay(RelayMessage::Relay(relay)) => matches!(
            &relay.message,
            Carried::Agreement(carried) if matches!(&**carried, AgreementMessage::CheckpointPropose(it) if it.difference.len() + it.document.len() > 0)
        ),
        _ => false,
    };
    let sent = world.messages.iter().filter(|(from, message)| *from == leader && has_document(message)).count();
    assert!((1..=16).contains(&sent), "{sent}");
}

#[test]
fn a_second_gateway_of_one_name_is_refused_although_the_link_to_the_first_is_quiet() {
    let mut world = regions(2, 1, 0);
    let mut params = world.nodes["r1-1"].params().clone();
    (params.addr, params.bootstrap) = ("twin".into(), vec!["r0-1".into()]);
    world.start_with("twin", params, 9);
    world.run_until(SECONDS(5), |w| !w.nodes.contains_key("twin"));
    let hub = &world.nodes["r0-1"].sessions;
    assert_eq!(hub.peer_on(hub.link_of(&name("r1-1")).unwrap()).unwrap().store, StoreId(2));
}

/// Lets each gateway measure every 5 s for five minutes. Returns the number of checkpoints of `r0-` and of the top.
fn checkpoints_while_measuring(world: &mut World, check: impl Fn(&Document)) -> [u64; 2] {
    let indexes = |world: &World| [world.committed("r0-1").unwrap().get(), global(world).header().index.get()];
    let before = indexes(world);
    for round in 0..60 {
        ["r0-1", "r1-1", "r2-1"].into_iter().for_each(|node| put(world, node));
        world.pass(SECONDS(5));
        assert!(global(world).header().regions.values().all(|named| named.stale_ms.is_none()));
        if round > 24 {
            check(&global(world));
        }
    }
    [0, 1].map(|level| indexes(world)[level] - before[level])
}

#[test]
#[ignore = "long"]
fn readings_alone_cost_one_checkpoint_a_minute_at_each_level() {
    let has_all = |document: &Document| assert_eq!(document.header().counts.readings, 3);
    assert_eq!(checkpoints_while_measuring(&mut regions(3, 1, 0), has_all), [5, 5]);
}

#[test]
#[ignore = "long"]
fn one_region_with_a_short_interval_gets_frequent_global_checkpoints_and_the_others_stay_fresh() {
    let mut world = regions_with(3, 1, 0, |params| {
        if params.node.as_str() == "r1-1" {
            params.consensus.checkpoint_interval = SECONDS(5);
        }
    });
    let [own, top] = checkpoints_while_measuring(&mut world, |_| {});
    assert!(own == 5 && top >= 29, "{own} and {top}");
}

#[test]
#[ignore = "long"]
fn no_global_estimate_loses_a_sensor_with_a_short_ttl_and_a_long_one_costs_nothing() {
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
    for (ttl, checkpoints) in [("15s", 30..=60), ("45s", 7..=10), ("5m", 5..=5)] {
        let ttl = Some(ttl.to_owned().try_into().unwrap());
        let groups = vec![GroupRule { name: "all".into(), channels: vec!["temp".into()], ttl, ..GroupRule::default() }];
        let rules = Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap();
        let mut world = regions_with(3, 1, 0, |params| params.fusion = rules.clone());
        // A region learns of its first sensor in a group by the next checkpoint.
        for node in ["r0-1", "r1-1", "r2-1"] {
            put(&mut world, node);
        }
        let index = world.committed("r0-1");
        world.run_until(SECONDS(60), |w| w.committed("r0-1") > index);

        let uses_all = |document: &Document| assert_eq!(document.header().fused.as_ref().unwrap().estimates[0].used, 3);
        let [own, _] = checkpoints_while_measuring(&mut world, uses_all);
        assert!(checkpoints.contains(&own), "{own} checkpoints with {ttl:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_short_ttl_speeds_up_only_the_region_that_has_a_sensor_of_the_group_even_a_silent_one() {
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
    let ttl = Some("10s".to_owned().try_into().unwrap());
    let groups = vec![GroupRule { name: "oven".into(), channels: vec!["temp".into()], ttl, ..GroupRule::default() }];
    let rules = Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap();
    let mut world = regions_with(2, 1, 0, |params| params.fusion = rules.clone());
    put(&mut world, "r0-1");
    world.pass(SECONDS(70));

    let indexes = |world: &World| ["r0-1", "r1-1"].map(|node| world.committed(node).unwrap().get());
    let before = indexes(&world);
    world.pass(SECONDS(120));
    let after = indexes(&world);

    assert_eq!([after[0] - before[0], after[1] - before[1]], [24, 2]);
}

#[test]
fn observers_keep_their_links_to_other_regions_only_while_no_voter_of_theirs_runs() {
    let mut world = regions_with(3, 1, 2, |params| params.scope = Scope::Region);
    let has_remote_link = |world: &World, node: &str| {
        world.nodes[node].sessions.peers().iter().any(|peer| !peer.as_str().starts_with("r0-"))
    };
    // The voters of other regions pick their cross-region links among all gateways. The dialing end has the lower id.
    let keeps_own_link = |world: &World, node: &str| {
        world.links.iter().any(|(id, (from, to, other))| from == node && id < other && !to.starts_with("r0-"))
    };
    assert!(world.dialed.contains(&("r0-2".into(), "r1-1".into())));
    world.run_until(SECONDS(30), |w| !keeps_own_link(w, "r0-2") && !keeps_own_link(w, "r0-3"));
    assert!(has_remote_link(&world, "r0-1"));
    world.kill("r0-1");
    world.run_until(SECONDS(10), |w| has_remote_link(w, "r0-2") && has_remote_link(w, "r0-3"));
}

#[test]
#[ignore = "long"]
fn the_idle_factor_spaces_the_global_checkpoints_of_idle_regions() {
    let mut world =
        regions_with(3, 1, 0, |params| (params.uplink.follows_readings, params.uplink.idle_factor) = (true, 3));
    let before = global(&world).header().index.get();
    world.pass(SECONDS(300));
    let made = global(&world).header().index.get() - before;
    assert!((9..=11).contains(&made), "{made}");
}

#[test]
fn a_region_delivers_its_readings_at_once_when_all_others_have_failed() {
    let mut world = regions(3, 1, 2);
    for other in ["r1-", "r2-"].into_iter().flat_map(|home| names(home, 3)) {
        world.kill(other.as_str());
    }
    put(&mut world, "r0-2");
    let key = Key::new(name("r0-2"), Channel::new("temp").unwrap());
    world.run_until(SECONDS(1), |w| ["r0-1", "r0-3"].iter().all(|node| w.nodes[*node].replica().get(&key).is_some()));
}
