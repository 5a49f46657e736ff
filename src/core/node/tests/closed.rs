//! Closed clusters: admission, rejection, and how roster changes spread.

use super::*;

pub(super) fn linked(world: &World, a: &str, b: &str) -> bool {
    world.nodes[a].sessions.link_of(&name(b)).is_some()
}

/// Makes a token at gw-1 and returns its hash.
fn token(world: &mut World, secret: &str, uses: u32, node: Option<&str>) -> Hash {
    let token = Hash::of(secret.as_bytes());
    let until = world.now.wall + SECONDS(3600);
    let grant =
        Grant::Newcomers { issuer: key_of("gw-1"), uses, until, node: node.map(name), region: None, outpost: false };
    let asked = world.ask("gw-1", Command::Grant { token, grant });
    assert_eq!(world.reply(asked), Some(&Reply::Done));
    token
}

/// Asks gw-1 to admit the holder of this key.
pub(super) fn admit(world: &mut World, token: Hash, key: Hash) -> Result<Box<Welcome>, RefusedCommand> {
    admit_at(world, "gw-1", token, key)
}

pub(super) fn admit_at(world: &mut World, at: &str, token: Hash, key: Hash) -> Result<Box<Welcome>, RefusedCommand> {
    let newcomer = Newcomer { key, token, node: None, region: None };
    let asked = world.ask(at, Command::Admit { newcomer, me: key_of(at) });
    match world.reply(asked) {
        Some(Reply::Admitted(welcome)) => Ok(welcome.clone()),
        Some(Reply::Refused { why }) => Err(why.clone()),
        other => panic!("{other:?}"),
    }
}

/// Starts the admitted node with only the contents of its welcome.
pub(super) fn start_welcomed(world: &mut World, welcome: &Welcome, store: u128) {
    let node = welcome.node.to_string();
    world.roster = welcome.roster.iter().cloned().collect();
    let mut params = params_of(&node, welcome.region.as_str());
    params.bootstrap = welcome.peers.iter().map(|addr| addr.as_str().into()).collect();
    params.initial_voters = welcome.voters.clone();
    world.start_with(&node, params, store);
}

#[test]
fn a_newcomer_with_a_token_takes_part_and_a_second_one_with_the_same_is_refused() {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let token = token(&mut world, "secret", 1, None);
    let welcome = admit(&mut world, token, key_of("gw-4")).unwrap();
    assert_eq!((welcome.node.as_str(), welcome.cluster.as_str()), ("gw-4", "lab"));
    assert_eq!(admit(&mut world, token, key_of("gw-4")).unwrap().node, welcome.node, "the first answer was lost");
    let used = NotAdmitted::Used { node: name("gw-4"), at: world.now.wall };
    assert_eq!(admit(&mut world, token, key_of("gw-5")), Err(RefusedCommand::NotAdmitted(used)));

    start_welcomed(&mut world, &welcome, 4);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| linked(w, node, "gw-4")));
    world.run_until(SECONDS(20), |w| w.committed("gw-4") >= Some(Index(1)));
}

#[test]
fn a_peer_without_a_key_or_with_a_wrong_name_is_rejected() {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| linked(w, "gw-1", "gw-2") && linked(w, "gw-1", "gw-3"));
    // A member that claims another's name, and a stranger with a member's name.
    for (key, store) in [(key_of("gw-2"), 7), (Hash::of(b"stranger"), 8)] {
        world.kill("gw-3");
        world.keys.insert("gw-3".to_owned(), key);
        world.start("gw-3", &THREE, store);
        let end = world.now.mono + SECONDS(5);
        world.run_until(SECONDS(6), |w| w.now.mono >= end);
        assert!(!linked(&world, "gw-1", "gw-3") && !linked(&world, "gw-2", "gw-3"));
        assert!(linked(&world, "gw-1", "gw-2"));
    }
}

#[test]
fn a_removed_gateway_loses_its_links_everywhere_and_gets_no_new_ones() {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| linked(w, "gw-3", "gw-1") && linked(w, "gw-3", "gw-2"));
    let asked = world.ask("gw-1", Command::Revoke { about: vec![key_of("gw-3")] });
    assert_eq!(world.reply(asked), Some(&Reply::Done));
    let is_out = |w: &World| !linked(w, "gw-1", "gw-3") && !linked(w, "gw-2", "gw-3");
    assert!(is_out(&world), "at once");
    let why = world.nodes["gw-3"].sessions.refused().unwrap_or_default();
    assert!(why.contains("gw-3 was removed from this cluster"), "{why}");
    let end = world.now.mono + SECONDS(30);
    world.run_until(SECONDS(31), |w| {
        assert!(is_out(w));
        w.now.mono >= end
    });
}

#[test]
fn a_returning_node_learns_of_removals_from_its_first_peer() {
    let names = ["gw-1", "gw-2", "gw-3", "gw-4"];
    let mut world = World::closed(&names);
    world.run_until(SECONDS(20), |w| names[1..].iter().all(|node| linked(w, "gw-1", node)));
    world.kill("gw-2");
    world.ask("gw-1", Command::Revoke { about: vec![key_of("gw-3")] });
    let all = BTreeMap::from([(RegionId::new("main").unwrap(), names.iter().map(|node| name(node)).collect())]);
    world.restart_in("gw-2", "main", &all);
    world.run_until(SECONDS(20), |w| linked(w, "gw-2", "gw-1"));
    let end = world.now.mono + SECONDS(5);
    world.run_until(SECONDS(6), |w| w.now.mono >= end);
    assert!(!linked(&world, "gw-2", "gw-3"));
    let rosters = ["gw-1", "gw-2", "gw-4"].map(|node| world.nodes[node].access.roster().fingerprint());
    assert_eq!(BTreeSet::from(rosters).len(), 1);
}

#[test]
fn a_removed_gateway_acknowledges_no_write_and_one_that_is_alone_does() {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let is_taken = |world: &mut World, node: &str| {
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(1.0, world.now.wall))];
        let asked = world.ask(node, Command::Put { readings, ack: Ack::Memory });
        matches!(world.reply(asked), Some(Reply::Put { .. }))
    };
    assert!(is_taken(&mut world, "gw-3"));
    world.ask("gw-1", Command::Revoke { about: vec![key_of("gw-3")] });
    assert!(!is_taken(&mut world, "gw-3"));
    world.kill("gw-2");
    assert!(is_taken(&mut world, "gw-1"));
}

#[test]
fn an_open_cluster_takes_no_tokens_and_is_not_closed_by_whoever_reaches_it() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| linked(w, "gw-1", "gw-2"));
    let grant = Grant::Client { name: "grafana".to_owned(), role: crate::data::roster::Role::Read, until: None };
    let asked = world.ask("gw-1", Command::Grant { token: Hash::of(b"x"), grant });
    assert_eq!(world.reply(asked), Some(&Reply::Refused { why: RefusedCommand::IsOpen }));
    let line =
        Line::new(Grant::Gateway(Assignment { node: name("gw-9"), region: None }), &name("gw-9"), Wall::default());
    let lines = crate::interface::message::access::Roster {
        hub_time: None,
        fingerprint: None,
        lines: vec![(key_of("gw-9"), line)],
    };
    let link = world.nodes["gw-1"].sessions.link_of(&name("gw-2")).unwrap();
    let message = Box::new(crate::interface::message::AccessMessage::Roster(lines).into());
    world.queue.push_back(("gw-1".to_owned(), Event::Received { link, message }));
    world.drain();
    assert!(!world.nodes["gw-1"].access.roster().is_closed(), "gw-1 is not on that roster");
    assert!(linked(&world, "gw-1", "gw-2"));
}

fn close(world: &mut World, node: &str, links: bool) -> Option<Reply> {
    let asked = world.ask(node, Command::Close { closed: Closed { links, api: false } });
    world.reply(asked).cloned()
}

fn are_closed(world: &World, nodes: &[&str]) -> bool {
    nodes.iter().all(|node| world.nodes[*node].roster().is_closed())
}

#[test]
fn an_open_cluster_is_closed_and_opened_while_it_runs() {
    let names = ["gw-1", "gw-2", "gw-3", "gw-4"];
    let mut world = World::new(&names);
    world.run_until(SECONDS(20), |w| names[1..].iter().all(|node| linked(w, "gw-1", node)));
    world.kill("gw-4");
    assert_eq!(close(&mut world, "gw-2", true), Some(Reply::Done));
    let pairs = [("gw-1", "gw-2"), ("gw-1", "gw-3"), ("gw-2", "gw-3")];
    assert!(are_closed(&world, &THREE), "at once");
    assert!(pairs.iter().all(|(a, b)| linked(&world, a, b) && linked(&world, b, a)), "new links are there already");
    let end = world.now.mono + SECONDS(15);
    world.run_until(SECONDS(16), |w| {
        assert!(pairs.iter().all(|(a, b)| linked(w, a, b)), "and stay");
        w.now.mono >= end
    });

    // gw-4 was offline when the cluster was closed, but its key is on the roster anyway.
    let all = BTreeMap::from([(RegionId::new("main").unwrap(), names.iter().map(|node| name(node)).collect())]);
    world.restart_in("gw-4", "main", &all);
    world.run_until(SECONDS(30), |w| are_closed(w, &names) && linked(w, "gw-1", "gw-4"));

    assert_eq!(close(&mut world, "gw-4", false), Some(Reply::Done));
    assert!(!names.iter().any(|node| world.nodes[*node].roster().is_closed()));
    assert_eq!(close(&mut world, "gw-1", true), Some(Reply::Done));
    assert!(are_closed(&world, &names));
}

#[test]
fn an_outpost_never_votes_and_nobody_listens_to_it_about_the_roster() {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    let token = Hash::of(b"secret");
    let until = world.now.wall + SECONDS(3600);
    let grant = Grant::Newcomers { issuer: key_of("gw-1"), uses: 1, until, node: None, region: None, outpost: true };
    world.ask("gw-1", Command::Grant { token, grant });
    let welcome = admit(&mut world, token, key_of("gw-4")).unwrap();
    start_welcomed(&mut world, &welcome, 4);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| linked(w, node, "gw-4")));

    let asked = world.ask("gw-4", Command::Revoke { about: vec![key_of("gw-1")] });
    assert_eq!(world.reply(asked), Some(&Reply::Refused { why: RefusedCommand::OutpostAsked }));
    let lines = world.nodes["gw-4"].roster().removing([key_of("gw-1")], &name("gw-4"), world.now.wall);
    let link = world.nodes["gw-2"].sessions.link_of(&name("gw-4")).unwrap();
    let message = crate::interface::message::access::Roster { hub_time: None, fingerprint: None, lines };
    let message = Box::new(crate::interface::message::AccessMessage::Roster(message).into());
    world.queue.push_back(("gw-2".to_owned(), Event::Received { link, message }));
    world.drain();
    assert!(linked(&world, "gw-2", "gw-1"));

    let leader = THREE.iter().find(|node| world.nodes[**node].is_leader()).copied().unwrap();
    let asked = world.ask(leader, Command::AllowVoter { node: name("gw-4") });
    assert_eq!(world.reply(asked), Some(&Reply::Refused { why: RefusedCommand::IsOutpost(name("gw-4")) }));
}

#[test]
fn a_fingerprint_that_arrives_before_its_link_is_in_use_is_answered_once() {
    use crate::interface::message::AccessMessage;
    use crate::interface::message::access::Roster as RosterMessage;

    let roster = World::closed(&THREE).roster;
    let mut access = crate::cluster::access::Access::new(roster.clone(), Some(key_of("gw-1")));
    let link = LinkId(1);
    assert!(access.on_link_up(link, Some(key_of("gw-2"))));
    let outdated = RosterMessage { hub_time: None, fingerprint: Some(Hash::of(b"outdated")), lines: Vec::new() };
    access.on_early_message(link, &outdated);

    let full = RosterMessage { hub_time: None, fingerprint: None, lines: roster.into_lines().collect() };
    assert_eq!(access.answer_early_message(link), [AccessMessage::Roster(full)]);
    assert_eq!(access.answer_early_message(link), []);
}
