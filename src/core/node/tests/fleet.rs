//! A closed fleet: votes of sites, their recovery, and their clocks (H17, H18, T10).

use super::top::{names, region};
use super::*;
use crate::data::alarm::rule::Rule;
use crate::data::alarm::state::State;
use crate::data::ledger::document::Document;
use crate::data::roster::{Restore, Roster, Setting};
use crate::data::state::entry::Scope;
use crate::interface::hard_state::{HardState, Recovered, StoreIdentity};
use crate::interface::keeping::MemoryHistory;
use crate::interface::message::AgreementMessage;
use sensorctl_values::id::{GroupId, StoreId, Voter};
use sensorctl_values::rng::Rng;
use std::collections::BTreeSet;

const HOURS_3: Duration = Duration::from_secs(3 * 3600);

#[test]
fn a_site_votes_only_while_the_roster_says_so_and_a_dead_one_blocks_nothing() {
    let mut world = fleet(&[("a", 1)]);
    assert_eq!(voting(&world), ["hub"]);
    assert!(world.nodes["hub1"].view(world.now).regions.iter().all(|region| !region.metered));
    set(&mut world, Setting::Votes(&region("a")), true);
    world.run_until(SECONDS(30), |w| voting(w) == ["a", "hub"]);
    set(&mut world, Setting::Closed(&region("a")), true);
    world.run_until(SECONDS(30), |w| voting(w) == ["hub"]);
    world.kill("a1");
    world.insist("hub1", &Command::RemoveRegion { region: region("a") });
    assert!(!world.global_document("hub1").header().has_region(&region("a")));
}

#[test]
#[ignore = "long"]
fn the_built_in_rule_rings_for_a_dead_site_unless_it_is_closed_or_removed() {
    let mut world = fleet(&[("a", 1), ("b", 1), ("c", 1)]);
    set(&mut world, Setting::Closed(&region("a")), true);
    ["a1", "b1", "c1"].into_iter().for_each(|node| world.kill(node));
    world.pass(SECONDS(30));
    world.insist("hub1", &Command::RemoveRegion { region: region("b") });
    world.pass(SECONDS(330));

    let alarms = &world.nodes["hub1"].alarms().unwrap().alarms;
    let listed = alarms.iter().map(|alarm| (alarm.about.other_region.as_deref(), alarm.state));
    assert_eq!(Vec::from_iter(listed), [(Some("c"), State::Ringing)]);
}

#[test]
fn the_only_gateway_of_a_voting_site_is_replaced_twice() {
    let mut world = fleet(&[("a", 1), ("b", 1)]);
    set(&mut world, Setting::SitesVote, true);
    world.run_until(SECONDS(30), |w| voting(w).len() == 3);
    let recover = Command::RecoverRegion { region: region("a") };
    let request = world.ask("hub1", recover.clone());
    assert_eq!(world.reply(request), Some(&Reply::Refused { why: RefusedCommand::HasMajority(region("a")) }));
    for epoch in 1..=2 {
        world.kill("a1");
        world.disks.remove("a1");
        world.pass(SECONDS(5));
        start(&mut world, "a1", 100 + u128::from(epoch));
        world.pass(SECONDS(5));
        world.insist("hub1", &recover);
        world.run_until(SECONDS(60), |w| {
            named(w, "a").epoch() == epoch
                && w.global_document("hub1").header().voters.contains(w.nodes["a1"].identity())
        });
    }
}

#[test]
fn an_alarm_of_a_former_epoch_ends_with_the_first_good_reading() {
    let mut world = World::empty();
    world.configure = Box::new(|params| {
        if params.node.as_str() == "hub1" {
            params.alarms.rules =
                vec![Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() }];
            params.alarms.sends = ["duty".to_owned()].into();
        }
    });
    let mut world = fleet_in(world, &[("a", 1)]);
    let put = |world: &mut World, value| {
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(value, world.now.wall))];
        world.ask("a1", Command::Put { readings, ack: Ack::Memory });
    };
    put(&mut world, 9.0);
    world.pass(SECONDS(10));
    world.kill("a1");
    world.disks.remove("a1");
    world.pass(SECONDS(5));
    start(&mut world, "a1", 100);
    world.pass(SECONDS(5));
    put(&mut world, 1.0);
    world.insist("hub1", &Command::RecoverRegion { region: region("a") });
    world.pass(SECONDS(40));
    let sent: Vec<_> = world.notified.iter().map(|(_, it)| (it.alarm.state, it.alarm.observation.value)).collect();
    assert_eq!(sent, [(State::Ringing, Some(9.0)), (State::Over, Some(1.0))]);
}

#[test]
#[ignore = "long"]
fn voters_that_were_only_cut_off_commit_at_other_indexes_and_then_follow() {
    let mut world = fleet(&[("a", 3)]);
    world.run_until(SECONDS(30), |w| w.nodes["a1"].group().is_some_and(|group| group.voters().len() == 3));
    world.pass(SECONDS(5));
    let is_apart = |node: &str| ["a1", "a2"].contains(&node);
    world.tamper = Box::new(move |from, to, message| (is_apart(from) == is_apart(to)).then_some(message));
    world.pass(SECONDS(40));
    world.insist("hub1", &Command::RecoverRegion { region: region("a") });
    let before = world.committed("a1");
    world.run_until(SECONDS(30), |w| named(w, "a").epoch() == 1 && w.committed("a1") > before);

    world.tamper = Box::new(|_, _, message| Some(message));
    world.run_until(SECONDS(90), |w| {
        ["a1", "a2"]
            .iter()
            .all(|node| w.nodes[*node].group().is_some_and(|group| group.epoch() == 1 && group.is_voter()))
    });
    let mut ledger = BTreeMap::new();
    for record in world.disks.values().flatten() {
        if let Record::Committed(group, at) = record {
            assert_eq!(*ledger.entry((group, at.index)).or_insert(at.hash), at.hash);
        }
    }
}

#[test]
fn a_site_that_loses_a_voter_while_adding_it_can_be_recovered() {
    let mut world = World::empty();
    world.tamper = Box::new(|_, to, message| match message {
        Message::Agreement(AgreementMessage::CheckpointPropose(_)) if to == "a2" => None,
        other => Some(other),
    });
    let mut world = fleet_in(world, &[("a", 3)]);
    world.kill("a2");
    world.pass(SECONDS(60));
    assert_eq!(world.nodes["a1"].group().unwrap().voters().len(), 2);
    assert_eq!(world.global_document("hub1").header().metered[&region("a")].len(), 1);
    world.insist("hub1", &Command::RecoverRegion { region: region("a") });
    world.run_until(SECONDS(30), |w| named(w, "a").epoch() == 1);
}

#[test]
#[ignore = "long"]
fn sites_with_wrong_clocks_follow_the_hub_and_do_not_move_it() {
    for ahead in [&["hub1"][..], &["a1", "a2", "a3", "b1"]] {
        let mut world = World::empty();
        world.ahead = ahead.iter().map(|node| ((*node).to_owned(), HOURS_3)).collect();
        world.metered = ["a1", "a2", "a3"].map(str::to_owned).into();
        let mut world = fleet_in(world, &[("a", 3), ("b", 1)]);
        let raw =
            |w: &World, node: &str| Now { wall: w.now.wall + w.ahead.get(node).copied().unwrap_or_default(), ..w.now };
        let time = raw(&world, "hub1").wall;
        for (id, node) in &world.nodes {
            assert_eq!(node.believed(raw(&world, id)).wall, time, "{id}");
        }

        let key = Key::new(name("a3"), Channel::new("temp").unwrap());
        let readings = vec![(key.channel.clone(), Reading::new(1.0, raw(&world, "a3").wall))];
        world.ask("a3", Command::Put { readings, ack: Ack::Memory });
        world.run_until(SECONDS(60), |w| w.nodes["hub1"].replica().get(&key).is_some());
        assert_eq!(world.nodes["hub1"].replica().get(&key).unwrap().value.reading().unwrap().time, time);

        world.kill("hub1");
        world.pass(SECONDS(5));
        assert_eq!(world.nodes["b1"].believed(raw(&world, "b1")).wall, raw(&world, "hub1").wall);
    }
}

#[test]
fn a_region_that_only_the_roster_knows_is_absent_until_one_of_its_gateways_is_heard() {
    let mut world = World::empty();
    let grant = Grant::Gateway(Assignment { node: name("a1"), region: Some(region("a")) });
    world.roster.merge([(key_of("a1"), Line::new(grant, &name("hub1"), Wall::default()))]);
    let mut world = fleet_in(world, &[]);
    assert_eq!(world.nodes["hub1"].absent_regions(), BTreeMap::from([(region("a"), names("a", 1))]));
    start(&mut world, "a1", 2);
    world.run_until(SECONDS(10), |w| w.nodes["hub1"].absent_regions().is_empty());
}

#[test]
fn a_hub_without_its_store_sends_the_alarms_of_its_sites_and_knows_those_that_were_not_removed() {
    let mut world = World::empty();
    for (node, site) in [("a1", "a"), ("b1", "b")] {
        let grant = Grant::Gateway(Assignment { node: name(node), region: Some(region(site)) });
        world.roster.merge([(key_of(node), Line::new(grant, &name("hub1"), Wall::default()))]);
    }
    world.configure = Box::new(|params| {
        if params.node.as_str() == "hub1" {
            params.alarms.sends = ["duty".to_owned()].into();
        } else {
            params.alarms.rules =
                vec![Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() }];
            params.uplink.filtered = true;
        }
    });
    let mut world = fleet_in(world, &[]);
    start(&mut world, "a1", 2);
    world.pass(SECONDS(15));
    world.insist("hub1", &Command::AddRegion { region: region("a"), voters: names("a", 1) });
    world.insist("hub1", &Command::Revoke { about: vec![key_of("b1")] });
    world.pass(SECONDS(30));

    let recovered = Recovered { roster: world.nodes["hub1"].roster().clone(), ..Recovered::default() };
    let params = world.nodes["hub1"].params().clone();
    let identity = StoreIdentity { id: StoreId(100), fresh: true };
    let mut hub = Node::recover(params, identity, recovered, 100, world.now);
    hub.forbid_founding();
    world.kill("hub1");
    world.disks.remove("hub1");
    world.drain();
    world.nodes.insert("hub1".to_owned(), hub);
    world.queue.push_back(("hub1".to_owned(), Event::Wake));
    world.pass(SECONDS(30));
    assert_eq!(world.nodes["hub1"].absent_regions(), BTreeMap::from([(region("a"), names("a", 1))]));

    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(9.0, world.now.wall))];
    world.ask("a1", Command::Put { readings, ack: Ack::Memory });
    world.pass(SECONDS(30));
    let sent: Vec<_> =
        world.notified.iter().map(|(by, notification)| (by.as_str(), notification.id.as_str())).collect();
    assert_eq!(sent, [("hub1", "a:1")]);
}

/// Starts `hub1` on a store of a new cluster, as `restore` makes it from this roster and checkpoint.
fn restore(world: &mut World, mut roster: Roster, from: &Document, store: u128) -> Hash {
    let voters = BTreeMap::from([(region("hub"), vec![Voter { node: name("hub1"), store: StoreId(store) }])]);
    let genesis = Document::recovered_genesis("lab", voters, from).unwrap();
    let cluster = genesis.hash();
    roster.merge([Restore { at: world.now.wall, cluster, by: name("hub1") }.note(true)]);
    let recovered = Recovered {
        cluster: Some(cluster),
        hard: vec![(GroupId::Region(region("hub")), HardState::new(cluster))],
        documents: vec![genesis],
        roster,
        ..Recovered::default()
    };
    world.kill("hub1");
    let mut params = params_of("hub1", "hub");
    params.initial_voters = BTreeMap::from([(region("hub"), vec![name("hub1")])]);
    (world.configure)(&mut params);
    let identity = StoreIdentity { id: StoreId(store), fresh: false };
    world.nodes.insert("hub1".to_owned(), Node::recover(params, identity, recovered, store as u64, world.now));
    world.queue.push_back(("hub1".to_owned(), Event::Wake));
    world.drain();
    cluster
}

/// Starts a superseded node on an empty store with its roster, as its driver does.
fn follow(world: &mut World, node: &str, store: u128) {
    world.roster = world.nodes[node].roster().clone();
    world.kill(node);
    world.disks.remove(node);
    start(world, node, store);
}

#[test]
fn sites_follow_each_restore_of_the_hub_and_bring_later_removals() {
    let mut world = fleet(&[("a", 2), ("b", 1)]);
    let roster = world.nodes["hub1"].roster().clone();
    let checkpoint = world.nodes["hub1"].group().unwrap().committed().unwrap().clone();
    world.kill("b1");
    world.insist("hub1", &Command::Revoke { about: vec![key_of("b1")] });
    // The second restore is from the same backup.
    for store in [100, 200] {
        let cluster = restore(&mut world, roster.clone(), &checkpoint, store);
        assert!(world.nodes["hub1"].roster().gateway(&key_of("b1")).is_some());
        world.run_until(SECONDS(90), |w| ["a1", "a2"].iter().all(|node| w.nodes[*node].is_superseded()));
        follow(&mut world, "a1", store + 1);
        follow(&mut world, "a2", store + 2);
        world.run_until(SECONDS(60), |w| {
            w.nodes.values().all(|node| node.cluster() == Some(cluster) && !node.is_superseded())
                && w.nodes["hub1"].roster().gateway(&key_of("b1")).is_none()
        });
    }
}

/// Nodes that stand still, each with the links that it has lost meanwhile.
type Paused = BTreeMap<&'static str, (Node, Vec<LinkId>)>;

fn pause(world: &mut World, paused: &mut Paused, node: &'static str) {
    let links = world.links.iter().filter(|(_, (from, ..))| from == node).map(|(link, _)| *link).collect();
    paused.extend(world.nodes.remove(node).map(|running| (node, (running, links))));
    world.kill(node);
    world.drain();
}

fn resume(world: &mut World, paused: &mut Paused, node: &str) {
    if let Some((running, links)) = paused.remove(node) {
        world.nodes.insert(node.to_owned(), running);
        world.queue.extend(links.into_iter().map(|link| (node.to_owned(), Event::LinkDown { link })));
    }
}

#[test]
#[ignore = "long"]
fn under_any_order_of_restores_and_outages_no_ledger_forks_and_no_removed_key_stays() {
    const SITES: [&str; 4] = ["a1", "a2", "a3", "b1"];
    for seed in 1..=12 {
        let mut rng = Rng::new(seed);
        let mut world = fleet(&[("a", 3), ("b", 1), ("c", 1)]);
        let roster = world.nodes["hub1"].roster().clone();
        let checkpoint = world.nodes["hub1"].group().unwrap().committed().unwrap().clone();

        // The removed gateway keeps running, and the backup still has its key.
        world.insist("hub1", &Command::Revoke { about: vec![key_of("c1")] });
        world.pass(SECONDS(5));
        let mut stores = 100..;
        let mut cluster = restore(&mut world, roster.clone(), &checkpoint, stores.next().unwrap());

        let mut paused = BTreeMap::new();
        let mut committed = BTreeMap::new();
        for step in 0..60 {
            let node = *rng.pick(&SITES).unwrap();
            match rng.below(10) {
                _ if step >= 20 => SITES.into_iter().for_each(|node| resume(&mut world, &mut paused, node)),
                0 => cluster = restore(&mut world, roster.clone(), &checkpoint, stores.next().unwrap()),
                1..=3 => pause(&mut world, &mut paused, node),
                _ => resume(&mut world, &mut paused, node),
            }
            world.pass(Duration::from_millis(rng.below(8000) as u64));

            for node in world.nodes.values() {
                for (group, at) in
                    node.group().into_iter().chain(node.top()).filter_map(|it| Some((it, it.hard().committed?)))
                {
                    let first = *committed.entry((node.cluster(), group.id().clone(), at.index)).or_insert(at.hash);
                    assert_eq!(first, at.hash, "seed {seed}: {} has forked", group.id());
                }
            }

            let superseded: Vec<String> =
                world.nodes.iter().filter(|(_, node)| node.is_superseded()).map(|(name, _)| name.clone()).collect();
            assert!(!superseded.contains(&"hub1".to_owned()), "seed {seed}: the latest restore has given way");
            superseded.iter().for_each(|node| follow(&mut world, node, stores.next().unwrap()));
        }

        for node in SITES.iter().chain(&["hub1"]).map(|node| &world.nodes[*node]) {
            let found = (node.cluster(), node.roster().gateway(&key_of("c1")).is_some(), node.has_link_to(&name("c1")));
            assert_eq!(found, (Some(cluster), false, false), "seed {seed}: {}", node.params().node);
        }
    }
}

#[test]
fn a_restored_hub_does_not_miss_the_rooms_of_its_sites() {
    for (has_site, alarms) in [(true, 0), (false, 1)] {
        let mut world = fleet(&[]);
        let mut roster = world.nodes["hub1"].roster().clone();
        let grant = Grant::Gateway(Assignment { node: name("a1"), region: Some(region("a")) });
        roster.merge(has_site.then(|| (key_of("a1"), Line::new(grant, &name("hub1"), Wall::default()))));
        let checkpoint = world.nodes["hub1"].group().unwrap().committed().unwrap().clone();
        world.configure = Box::new(|params| {
            params.alarms.rules =
                vec![Rule { name: "warm".into(), group: Some("cellar".into()), above: Some(5.0), ..Rule::default() }];
            params.alarms.sends = ["duty".to_owned()].into();
        });
        restore(&mut world, roster, &checkpoint, 100);
        world.pass(SECONDS(120));
        assert_eq!(world.notified.len(), alarms);
    }
}

#[test]
fn a_cluster_with_a_leader_does_not_follow_a_gateway_that_was_restored_beside_it() {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let restore = Restore { at: world.now.wall, cluster: Hash::of(b"restored"), by: name("gw-3") };
    let recovered = Recovered {
        cluster: Some(restore.cluster),
        roster: world.roster.clone().into_lines().chain([restore.note(true)]).collect(),
        ..Recovered::default()
    };
    world.kill("gw-3");
    world.pass(SECONDS(5));
    let mut params = params_of("gw-3", "main");
    params.bootstrap = vec!["gw-1".into(), "gw-2".into()];
    let identity = StoreIdentity { id: StoreId(100), fresh: false };
    world.nodes.insert("gw-3".to_owned(), Node::recover(params, identity, recovered, 100, world.now));
    world.queue.push_back(("gw-3".to_owned(), Event::Wake));
    world.pass(SECONDS(60));
    assert!(!world.nodes["gw-1"].sessions.refusals(world.now.mono).is_empty() && !world.nodes["gw-1"].is_superseded());
    world.kill("gw-2");
    world.run_until(SECONDS(60), |w| w.nodes["gw-1"].is_superseded());
}

#[test]
#[ignore = "long"]
fn the_hub_keeps_the_history_of_a_site_of_one_gateway_while_the_roster_says_so() {
    assert_hub_copies_by_the_roster(Sealing::AtOnce);
}

#[test]
#[ignore = "long"]
fn the_hub_keeps_the_hourly_blocks_of_a_site_of_one_gateway_while_the_roster_says_so() {
    assert_hub_copies_by_the_roster(Sealing::Hourly);
}

fn assert_hub_copies_by_the_roster(sealing: Sealing) {
    let mut world = World::empty();
    world.pasts = ["hub1", "a1", "b1"].map(|node| (node.to_owned(), MemoryHistory::default())).into();
    world.configure = Box::new(|params| {
        if params.node.as_str() == "b1" {
            params.scope = Scope::Region;
        }
    });
    let mut world = fleet_in(world, &[("a", 1), ("b", 1)]);
    let measure = |world: &mut World| {
        for node in ["a1", "b1"] {
            let readings = vec![(Channel::new("temp").unwrap(), Reading::new(4.0, world.now.wall))];
            world.ask(node, Command::Put { readings, ack: Ack::Memory });
            if sealing == Sealing::AtOnce {
                world.seal(node);
            }
        }
        world.pass(SECONDS(if sealing == Sealing::Hourly { 3700 } else { 120 }));
        let chains = world.pasts["hub1"].blocks.keys().map(|(chain, _)| chain.node.to_string());
        chains.filter(|node| node != "hub1").collect::<BTreeSet<_>>()
    };
    assert_eq!(measure(&mut world), BTreeSet::new());
    for site in ["a", "b"] {
        set(&mut world, Setting::CopyAtHub(&region(site)), true);
    }
    assert_eq!(measure(&mut world), BTreeSet::from(["a1".to_owned()]), "b keeps its readings");
}

pub(super) fn fleet(sites: &[(&str, usize)]) -> World {
    fleet_in(World::empty(), sites)
}

/// A hub of one gateway, and sites of these sizes without a vote.
pub(super) fn fleet_in(mut world: World, sites: &[(&str, usize)]) -> World {
    let nodes: Vec<NodeId> = sites.iter().flat_map(|(site, size)| names(site, *size)).collect();
    for node in nodes.iter().chain([&name("hub1")]) {
        let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
        world.roster.merge([(key_of(node.as_str()), Line::new(grant, node, Wall::default()))]);
    }
    start(&mut world, "hub1", 1);
    world.run_until(SECONDS(30), |w| w.committed("hub1") >= Some(Index(1)));
    set(&mut world, Setting::SitesVote, false);
    world.insist("hub1", &Command::Grow);
    for (store, node) in (2..).zip(&nodes) {
        start(&mut world, node.as_str(), store);
    }
    world.pass(SECONDS(15));
    for (site, _) in sites {
        world.insist("hub1", &Command::AddRegion { region: region(site), voters: names(site, 1) });
    }
    world.pass(SECONDS(30));
    world
}

pub(super) fn start(world: &mut World, node: &str, store: u128) {
    let first = BTreeMap::from([(region("hub"), vec![name("hub1")])]);
    world.start_at(node, &node[..node.len() - 1], &first, store, &["hub1".to_owned()]);
}

pub(super) fn set(world: &mut World, setting: Setting<'_>, is_on: bool) {
    let (token, grant) = world.nodes["hub1"].roster().setting_note(setting, is_on);
    world.insist("hub1", &Command::Grant { token, grant });
}

pub(super) fn voting(world: &World) -> Vec<String> {
    world.global_document("hub1").header().voters.regions().keys().map(ToString::to_string).collect()
}

/// The site's checkpoint in the newest global document.
fn named(world: &World, site: &str) -> Index {
    world.global_document("hub1").header().regions[&region(site)].index
}
