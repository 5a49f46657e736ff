//! Metered regions (M1 to M7).

use super::top::{names, region};
use super::*;
use crate::data::alarm::rule::{Rule, When};
use crate::interface::message::UplinkMessage;
use crate::interface::message::uplink::UplinkBatch;
use crate::interface::params::AlarmParams;
use crate::interface::view::Liveness;

pub(super) fn first() -> BTreeMap<RegionId, Vec<NodeId>> {
    BTreeMap::from([(region("main"), THREE.map(name).to_vec())])
}

/// A hub of three, of which `gw-1` can notify, and metered sites of these sizes. All keep a history.
fn hub_and(sites: &[(&str, usize)]) -> World {
    with_rule(sites, &Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() })
}

fn with_rule(sites: &[(&str, usize)], rule: &Rule) -> World {
    in_world(World::empty(), sites, rule)
}

fn in_world(mut world: World, sites: &[(&str, usize)], rule: &Rule) -> World {
    for (store, node) in (1..).zip(THREE) {
        let mut params = params_of(node, "main");
        (params.bootstrap, params.initial_voters) = (THREE.map(Into::into).to_vec(), first());
        if node == "gw-1" {
            params.alarms = AlarmParams { rules: vec![rule.clone()], sends: ["duty".to_owned()].into() };
        }
        world.pasts.insert(node.to_owned(), MemoryHistory::default());
        world.start_with(node, params, store);
    }
    world.run_until(SECONDS(30), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    world.insist("gw-1", &Command::Grow);
    let mut stores = 10..;
    for (site, size) in sites {
        for node in names(site, *size) {
            world.metered.insert(node.to_string());
            world.pasts.insert(node.to_string(), MemoryHistory::default());
            world.start_at(node.as_str(), site, &first(), stores.next().unwrap(), &["gw-2".to_owned()]);
        }
        world.pass(SECONDS(6));
        world.insist("gw-1", &Command::AddRegion { region: region(site), voters: names(site, 1) });
    }
    world.pass(SECONDS(60));
    world
}

/// The links between a site and other regions, by their ends.
pub(super) fn uplinks(world: &World, site: &str) -> Vec<(String, String)> {
    let crosses = |(from, to, _): &&(String, String, LinkId)| from.starts_with(site) && !to.starts_with(site);
    world.links.values().filter(crosses).map(|(from, to, _)| (from.clone(), to.clone())).collect()
}

pub(super) fn put(world: &mut World, node: &str, value: f64, ack: Ack) -> RequestId {
    let readings = vec![(Channel::new("temp").unwrap(), Reading::new(value, world.now.wall))];
    world.ask(node, Command::Put { readings, ack })
}

pub(super) fn held(world: &World, at: &str, origin: &str) -> Option<f64> {
    world.nodes[at].replica().get(&Key::new(name(origin), Channel::new("temp").unwrap()))?.value.reading()?.value
}

fn global(world: &World) -> Document {
    world.global_document(&world.top_leader().unwrap())
}

#[test]
#[ignore = "long"]
fn a_site_has_one_link_is_never_dialed_and_does_not_stop_the_top() {
    let mut world = hub_and(&[("a", 3), ("b", 1)]);
    assert_eq!((uplinks(&world, "a").len(), uplinks(&world, "b").len()), (1, 1));
    let header = global(&world).header().clone();
    assert_eq!(header.voters.regions().keys().collect::<Vec<_>>(), [&region("main")]);
    assert_eq!(header.metered.values().map(BTreeSet::len).collect::<Vec<_>>(), [3, 1]);
    assert!(header.regions.len() == 3 && header.regions.values().all(|named| named.stale_ms.is_none()));
    world.dialed.clear();
    ["a1", "a2", "a3", "b1"].into_iter().for_each(|node| world.kill(node));
    world.run_until(SECONDS(30), |w| {
        ["a1", "a2", "a3", "b1"].iter().all(|n| w.nodes["gw-3"].liveness_of(&name(n)) == Some(Liveness::Dead))
    });
    world.run_until(SECONDS(30), |w| {
        global(w).header().regions.values().filter(|it| it.stale_ms.is_some()).count() == 2
    });
    assert_eq!(world.dialed, []);
}

#[test]
#[ignore = "long"]
fn the_readings_of_a_site_do_not_stop_between_its_batches_although_most_other_sites_are_lost() {
    let mut world = hub_and(&[("a", 3), ("b", 1)]);
    ["a1", "a2", "a3"].into_iter().for_each(|node| world.kill(node));

    for step in 0..40 {
        put(&mut world, "b1", f64::from(step % 3), Ack::Memory);
        world.pass(SECONDS(5));
        assert!(THREE.iter().all(|hub| !world.nodes[*hub].losses(world.now).is_lost(&name("b1"))), "step {step}");
    }
    assert!(THREE.iter().all(|hub| world.nodes[*hub].losses(world.now).is_lost(&name("a1"))));
}

#[test]
#[ignore = "long"]
fn a_site_returns_to_the_hub_although_its_token_named_another_site() {
    let mut world = hub_and(&[]);
    let token_peers = ["gw-2".to_owned(), "s1".to_owned()];
    world.metered.insert("a1".to_owned());
    for (store, site, peers) in [(10, "s", &token_peers[..1]), (11, "a", &token_peers[..])] {
        world.undialable = [("a1".to_owned(), "s1".to_owned())].into();
        world.start_at(&format!("{site}1"), site, &first(), store, peers);
        world.pass(SECONDS(6));
        world.insist("gw-1", &Command::AddRegion { region: region(site), voters: names(site, 1) });
    }
    world.pass(SECONDS(60));

    world.undialable = THREE.map(|hub| ("a1".to_owned(), hub.to_owned())).into();
    let link = world.links.iter().find(|(_, (from, ..))| from == "a1").map(|(link, _)| *link).unwrap();
    world.cut(link);
    world.dialed.clear();
    world.pass(SECONDS(15));
    assert!(!world.dialed.contains(&("a1".to_owned(), "s1".to_owned())), "that link would only be closed again");
    world.undialable.clear();
    world.run_until(SECONDS(120), |w| matches!(&uplinks(w, "a")[..], [(_, hub)] if hub.starts_with("gw-")));
}

#[test]
#[ignore = "long"]
fn a_site_that_has_joined_through_another_site_moves_its_uplink_to_the_hub() {
    let mut world = hub_and(&[]);
    let token_peers = ["gw-2".to_owned(), "s1".to_owned()];
    world.metered.insert("a1".to_owned());
    world.undialable = THREE.map(|hub| ("a1".to_owned(), hub.to_owned())).into();
    for (store, site, peers) in [(10, "s", &token_peers[..1]), (11, "a", &token_peers[..])] {
        world.start_at(&format!("{site}1"), site, &first(), store, peers);
        world.pass(SECONDS(6));
        world.insist("gw-1", &Command::AddRegion { region: region(site), voters: names(site, 1) });
    }
    world.pass(SECONDS(60));
    world.undialable.clear();
    world.run_until(SECONDS(120), |w| matches!(&uplinks(w, "a")[..], [(_, hub)] if hub.starts_with("gw-")));
}

#[test]
#[ignore = "long"]
fn a_site_is_not_lost_because_its_hub_gateway_is() {
    let rule = Rule { name: "lost".into(), region: Some("*".into()), when: Some(When::Lost), ..Rule::default() };
    let mut world = with_rule(&[("a", 1)], &rule);
    let (_, silent) = uplinks(&world, "a").remove(0);
    world.nodes.remove(&silent);
    world.pass(SECONDS(150));
    assert_eq!(world.notified, []);
    world.kill("a1");
    world.run_until(SECONDS(30), |w| !w.notified.is_empty());
    assert_eq!(world.notified[0].1.id, "main:1");
}

#[test]
#[ignore = "long"]
fn a_site_learns_that_a_hub_gateway_is_dead_although_readings_stay_in_their_regions() {
    let mut world = World::empty();
    world.configure = Box::new(|params| params.scope = Scope::Region);
    let rule = Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() };
    let mut world = in_world(world, &[("a", 1)], &rule);
    let (_, hub) = uplinks(&world, "a").remove(0);
    let dead = THREE.into_iter().find(|node| *node != hub).unwrap();
    world.kill(dead);
    world.run_until(SECONDS(120), |w| w.nodes["a1"].liveness_of(&name(dead)) == Some(Liveness::Dead));
}

#[test]
#[ignore = "long"]
fn readings_wait_for_the_next_batch_and_only_go_up() {
    let mut world = hub_and(&[("a", 3), ("b", 1)]);
    world.messages.clear();
    let rounds = 96;
    for _ in 0..rounds {
        for node in ["a3", "b1", "gw-3"] {
            put(&mut world, node, 1.0, Ack::Memory);
        }
        world.pass(SECONDS(5));
    }
    assert!(world.messages.iter().filter(|(from, _)| from == "b1").count() <= rounds / 4, "two frames in 48 s");
    put(&mut world, "a3", 2.0, Ack::Memory);
    world.run_until(SECONDS(49), |w| THREE.iter().all(|node| held(w, node, "a3") == Some(2.0)));
    assert_eq!((held(&world, "b1", "a3"), held(&world, "a1", "gw-3")), (None, None));
    world.run_until(SECONDS(65), |w| global(w).header().fused.as_ref().is_some_and(|fused| fused.of.is_empty()));
    assert_eq!(global(&world).header().counts.readings, 3);
}

#[test]
#[ignore = "long"]
fn alarms_and_writers_that_wait_go_at_once() {
    let mut world = hub_and(&[("a", 3), ("b", 1)]);
    let request = put(&mut world, "b1", 1.0, Ack::Peers(1));
    world.run_until(SECONDS(1), |w| matches!(w.reply(request), Some(Reply::Put { .. })));
    assert_eq!(held(&world, "gw-1", "b1"), Some(1.0));
    put(&mut world, "a3", 9.0, Ack::Memory);
    world.run_until(SECONDS(3), |w| {
        w.notified.iter().any(|(by, notification)| by == "gw-1" && notification.id.starts_with("a:"))
    });
    assert_eq!(held(&world, "gw-1", "a3"), Some(9.0));
}

#[test]
fn a_site_whose_request_for_an_uplink_was_dropped_dials_again() {
    let mut world = hub_and(&[("a", 1)]);
    world.messages.clear();
    let is_dropped = std::cell::Cell::new(false);
    world.tamper = Box::new(move |_, _, message| {
        let is_request = matches!(message, Message::Uplink(UplinkMessage::UplinkSync(_)));
        (!is_request || is_dropped.replace(true)).then_some(message)
    });
    let link = world.links.iter().find(|(_, (from, ..))| from == "a1").map(|(link, _)| *link).unwrap();
    world.cut(link);
    world.drain();
    world.run_until(SECONDS(10), |w| uplinks(w, "a").len() == 1);
    put(&mut world, "a1", 9.0, Ack::Memory);
    world.run_until(SECONDS(15), |w| held(w, "gw-1", "a1") == Some(9.0));
    let closes =
        |message: &Message| matches!(message, Message::Uplink(UplinkMessage::UplinkSync(it)) if it.held.is_none());
    assert!(world.messages.iter().any(|(from, message)| from.starts_with("gw-") && closes(message)));
}

#[test]
#[ignore = "long"]
fn either_end_of_an_uplink_is_replaced_and_nothing_is_lost() {
    let mut world = hub_and(&[("a", 3)]);
    for (value, is_hub) in [(1.0, true), (2.0, false)] {
        let (holder, hub) = uplinks(&world, "a").remove(0);
        let writer = ["a1", "a2"].into_iter().find(|node| *node != holder).unwrap();
        put(&mut world, writer, value, Ack::Memory);
        let gone = if is_hub { hub } else { holder };
        world.kill(&gone);
        let all_hold = |w: &World| w.nodes.keys().all(|node| held(w, node, writer) == Some(value));
        world.run_until(SECONDS(20), all_hold);
        world.pass(SECONDS(60));
        assert_eq!(uplinks(&world, "a").len(), 1);
        for (at, node) in &world.nodes {
            assert_eq!(node.liveness_of(&name(&gone)), Some(Liveness::Dead), "{gone} at {at}");
            assert!(
                world.nodes.keys().all(|other| other == at || node.liveness_of(&name(other)) == Some(Liveness::Alive)),
                "{at}"
            );
        }
    }
}

#[test]
#[ignore = "long"]
fn an_entry_that_a_batch_has_lost_comes_after_the_next_comparison() {
    let mut world = hub_and(&[("b", 1)]);
    put(&mut world, "b1", 1.0, Ack::Memory);
    world.tamper = Box::new(|from, _, message| match message {
        Message::Uplink(_) if from == "b1" => Some(UplinkMessage::UplinkBatch(UplinkBatch::of(&[], true)).into()),
        other => Some(other),
    });
    world.pass(SECONDS(48));
    world.tamper = Box::new(|_, _, message| Some(message));
    assert_eq!(held(&world, "gw-1", "b1"), None);
    world.run_until(SECONDS(660), |w| held(w, "gw-1", "b1") == Some(1.0));
}

#[test]
#[ignore = "long"]
fn the_hub_keeps_the_history_of_a_site_of_one_gateway() {
    assert_hub_keeps_history(Sealing::AtOnce);
}

#[test]
#[ignore = "long"]
fn the_hub_keeps_the_hourly_block_of_a_site_of_one_gateway() {
    assert_hub_keeps_history(Sealing::Hourly);
}

fn assert_hub_keeps_history(sealing: Sealing) {
    let mut world = hub_and(&[("b", 1)]);
    let chain = world.nodes["b1"].identity().chain();
    put(&mut world, "b1", 1.0, Ack::Memory);
    let tail = |w: &World, node: &str| w.nodes[node].history().unwrap().segments_after(&chain, Default::default());
    world.pass(SECONDS(50));
    assert!(tail(&world, "b1").len() == 2 && tail(&world, "gw-2") == tail(&world, "b1"));
    let holders =
        |w: &World| THREE.iter().filter(|node| w.pasts[**node].blocks.contains_key(&(chain.clone(), 1))).count();
    if sealing == Sealing::AtOnce {
        world.seal("b1");
    }
    world.run_until(SECONDS(3800), |w| holders(w) >= 2);
    assert!(world.pasts["b1"].blocks.keys().all(|(of, _)| *of == chain), "and the site none of the hub's");
}

#[test]
#[ignore = "long"]
fn a_region_gives_up_its_vote_when_all_its_gateways_are_metered_and_gets_it_back() {
    let voters: BTreeMap<_, _> = [("a", 1), ("b", 3)].map(|(home, size)| (region(home), names(home, size))).into();
    let mut world = World::empty();
    (1..).zip(["a1", "b1", "b2", "b3"]).for_each(|(store, node)| world.start_in(node, &node[..1], &voters, store));
    world.run_until_named(&["a", "b"]);
    for (node, is_metered, votes) in [("b1", true, true), ("b2", true, true), ("b3", true, false), ("b2", false, true)]
    {
        let _ = if is_metered { world.metered.insert(node.to_owned()) } else { world.metered.remove(node) };
        world.kill(node);
        world.restart_in(node, "b", &voters);
        world.pass(SECONDS(45));
        assert_eq!(global(&world).header().voters.regions().contains_key(&region("b")), votes, "after {node}");
        assert_eq!(uplinks(&world, "b").len() == 1, !votes, "after {node}");
        assert!(world.nodes.values().all(|node| node.view(world.now).regions.len() == 2));
    }
}

/// A hub of three, and sites without a vote. `is_filtered` says which gateways have the setting.
pub(super) fn filtered(mut world: World, sites: &[(&str, usize)], is_filtered: fn(&str) -> bool) -> World {
    let gateways = sites.iter().flat_map(|(site, size)| names(site, *size)).chain(THREE.map(name));
    let keys = gateways.map(|node| (key_of(node.as_str()), Grant::Gateway(Assignment { node, region: None })));
    let no_votes = world.roster.setting_note(crate::data::roster::Setting::SitesVote, false);
    world
        .roster
        .merge(keys.chain([no_votes]).map(|(id, grant)| (id, Line::new(grant, &name("gw-1"), Wall::default()))));
    world.configure = Box::new(move |params| {
        params.uplink.filtered = std::mem::take(&mut params.uplink.metered) && is_filtered(params.node.as_str());
    });
    in_world(
        world,
        sites,
        &Rule { name: "lost".into(), region: Some("*".into()), when: Some(When::Lost), ..Rule::default() },
    )
}

/// Whether a site's gateway gets a new reading of the hub. Its own must be at the hub at once in any case.
fn gets_readings_of_the_hub(world: &mut World, node: &str) -> bool {
    let value = world.now.mono.as_micros() as f64;
    put(world, "gw-1", value, Ack::Memory);
    put(world, node, value, Ack::Memory);
    world.pass(Duration::from_millis(100));
    assert_eq!(held(world, "gw-3", node), Some(value));
    world.pass(SECONDS(10));
    held(world, node, "gw-1") == Some(value)
}

#[test]
#[ignore = "long"]
fn a_filtered_site_sends_at_once_gets_no_readings_and_is_missed_soon() {
    let mut world = filtered(World::empty(), &[("a", 3), ("b", 1)], |_| true);
    assert_eq!((uplinks(&world, "a").len(), uplinks(&world, "b").len()), (1, 1));
    for node in ["a1", "a2", "a3", "b1"] {
        assert!(!gets_readings_of_the_hub(&mut world, node));
    }
    assert_eq!(
        world.nodes["b1"].history.as_ref().unwrap().hosting().host(),
        None,
        "it has no copy at the hub unless that is set"
    );
    assert_eq!(world.notified, []);
    world.nodes.remove("b1");
    world.run_until(SECONDS(20), |w| w.nodes["gw-3"].liveness_of(&name("b1")) == Some(Liveness::Dead));
}

#[test]
#[ignore = "long"]
fn a_site_is_unfiltered_while_one_of_its_gateways_lacks_the_setting() {
    let mut world = filtered(World::empty(), &[("a", 3)], |node| node != "a3");
    assert!(gets_readings_of_the_hub(&mut world, "a1") && gets_readings_of_the_hub(&mut world, "a3"));
    assert_eq!(world.notified, []);
}

#[test]
#[ignore = "long"]
fn a_site_with_a_vote_is_unfiltered() {
    let mut world = filtered(World::empty(), &[("a", 1)], |_| true);
    let (token, grant) = world.roster.setting_note(crate::data::roster::Setting::Votes(&region("a")), true);
    world.ask("gw-1", Command::Grant { token, grant });
    world.pass(SECONDS(30));
    assert!(global(&world).header().metered.is_empty() && gets_readings_of_the_hub(&mut world, "a1"));
    assert!(world.nodes["a1"].gets_readings_of(&name("gw-1")));

    let (token, grant) =
        world.nodes["gw-1"].roster().setting_note(crate::data::roster::Setting::Votes(&region("a")), false);
    world.ask("gw-1", Command::Grant { token, grant });
    world.run_until(SECONDS(60), |w| !w.nodes["a1"].gets_readings_of(&name("gw-1")));
    assert!(world.nodes["a1"].gets_readings_of(&name("a1")));
}

#[test]
#[ignore = "long"]
fn a_gateway_that_has_not_met_the_others_of_its_site_sends_no_history_to_the_hub() {
    let mut world = World::empty();
    let unmet = Grant::Gateway(Assignment { node: name("a2"), region: Some(region("a")) });
    world.roster.merge([(key_of("a2"), Line::new(unmet, &name("gw-1"), Wall::default()))]);
    let mut world = filtered(world, &[("a", 1)], |_| true);
    let (token, grant) = world.roster.setting_note(crate::data::roster::Setting::CopyAtHub(&region("a")), true);
    world.insist("gw-1", &Command::Grant { token, grant });
    let has_host = |w: &World| w.nodes["a1"].history().unwrap().hosting().host().is_some();

    world.pass(SECONDS(5));
    assert!(!has_host(&world));
    world.insist("gw-1", &Command::Revoke { about: vec![key_of("a2")] });
    world.run_until(SECONDS(5), has_host);
}
