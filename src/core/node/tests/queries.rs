//! Queries find their way over the links, within their limits (Q1 to Q4).

use super::closed::{admit, admit_at, linked, start_welcomed};
use super::*;
use crate::cluster::queries::PART_BYTES_MAX;
use crate::data::roster::Role;
use crate::interface::message::QueryMessage;
use crate::interface::message::query::{Ask, Outcome, Part, Query, QueryAnswer};

pub(super) fn query(to: &str, body: Vec<u8>) -> Query {
    let ask = Ask::Start { method: "POST".into(), path: "/v1/grow".into(), body };
    Query { id: 7, to: name(to), route: Vec::new(), avoid: Vec::new(), role: Role::Admin, ask }
}

/// Hands a message to a node as its driver does, and returns what has reached any driver.
pub(super) fn send(world: &mut World, from: &str, message: QueryMessage) -> Vec<(String, QueryMessage)> {
    world.queue.push_back((from.to_owned(), Event::Query { message: Box::new(message) }));
    world.drain();
    std::mem::take(&mut world.queried)
}

fn three() -> World {
    let mut world = World::closed(&THREE);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    world
}

/// Takes the link between two nodes away, and keeps them from dialing again.
fn unlink(world: &mut World, from: &str, to: &str) {
    world.tamper = Box::new(|_, _, message| (message.type_name() != "HELLO").then_some(message));
    let link = world.nodes[from].sessions.link_of(&name(to)).unwrap();
    world.cut(link);
    world.drain();
}

#[test]
fn without_a_direct_link_a_query_and_its_answer_pass_a_third_gateway() {
    let mut world = three();
    unlink(&mut world, "gw-1", "gw-3");
    let arrived = send(&mut world, "gw-1", QueryMessage::Query(query("gw-3", Vec::new())));
    let route = vec![name("gw-1"), name("gw-2")];
    let expected = Query { route: route.clone(), ..query("gw-3", Vec::new()) };
    assert_eq!(arrived, [("gw-3".to_owned(), QueryMessage::Query(expected))]);

    let answer = QueryAnswer { id: 7, by: name("gw-3"), route, outcome: Outcome::Part(Part::default()) };
    let arrived = send(&mut world, "gw-3", QueryMessage::QueryAnswer(answer.clone()));
    assert_eq!(arrived, [("gw-1".to_owned(), QueryMessage::QueryAnswer(QueryAnswer { route: Vec::new(), ..answer }))]);
}

#[test]
fn a_link_that_breaks_behind_an_unanswered_query_is_reported_to_its_requester() {
    for (one, other) in [("gw-1", "gw-2"), ("gw-2", "gw-3")] {
        for is_answered in [false, true] {
            let mut world = three();
            unlink(&mut world, "gw-1", "gw-3");
            send(&mut world, "gw-1", QueryMessage::Query(query("gw-3", Vec::new())));
            if is_answered {
                let route = vec![name("gw-1"), name("gw-2")];
                let answer = QueryAnswer { id: 7, by: name("gw-3"), route, outcome: Outcome::Part(Part::default()) };
                send(&mut world, "gw-3", QueryMessage::QueryAnswer(answer));
            }

            unlink(&mut world, one, other);

            let report = QueryMessage::QueryAnswer(QueryAnswer::interruption(7, name(one), Vec::new()));
            let expected = if is_answered { Vec::new() } else { vec![("gw-1".to_owned(), report)] };
            assert_eq!(world.queried, expected, "between {one} and {other}");
        }
    }
}

#[test]
fn a_slow_query_is_not_interrupted_by_time_or_by_a_link_off_its_route() {
    let mut world = three();
    send(&mut world, "gw-1", QueryMessage::Query(query("gw-3", Vec::new())));

    unlink(&mut world, "gw-1", "gw-2");
    world.pass(SECONDS(60));

    assert_eq!(world.queried, []);
}

#[test]
#[ignore = "long"]
fn a_link_is_not_released_while_an_answer_may_come() {
    for (from, to) in [(0, 1), (1, 0)] {
        let mut world = World::new(&THREE);
        (4..=12).for_each(|n| world.start(&format!("gw-{n}"), &THREE, n));
        world.pass(SECONDS(20));
        let peers = world.nodes["gw-12"].sessions.peers();
        let ends = ["gw-12", peers.iter().map(NodeId::as_str).find(|peer| !THREE.contains(peer)).unwrap()];
        let link = world.nodes[ends[0]].sessions.link_of(&name(ends[1])).unwrap();
        let survives_release = |world: &mut World| {
            let message = GossipMessage::Release(crate::interface::message::gossip::Release {}).into();
            world.perform(ends[0], Effect::Send { link, message, notify: false });
            world.drain();
            world.nodes[ends[0]].sessions.link_of(&name(ends[1])) == Some(link)
        };
        send(&mut world, ends[from], QueryMessage::Query(query(ends[to], Vec::new())));
        assert!(survives_release(&mut world));
        world.pass(SECONDS(15));
        assert!(!survives_release(&mut world));
    }
}

#[test]
fn a_query_to_which_no_link_leads_fails_at_once() {
    let mut world = three();
    world.kill("gw-3");
    world.drain();
    let arrived = send(&mut world, "gw-1", QueryMessage::Query(query("gw-3", Vec::new())));
    let outcome = Outcome::Failed("no link leads there".into());
    let answer = QueryAnswer { id: 7, by: name("gw-1"), route: Vec::new(), outcome };
    assert_eq!(arrived, [("gw-1".to_owned(), QueryMessage::QueryAnswer(answer))]);
}

#[test]
fn a_query_past_the_limit_of_size_reaches_no_driver() {
    let mut world = three();
    let mut arrivals = |bytes| send(&mut world, "gw-1", QueryMessage::Query(query("gw-2", vec![0; bytes]))).len();
    assert_eq!([arrivals(PART_BYTES_MAX), arrivals(2 * PART_BYTES_MAX)], [1, 0]);
}

#[test]
fn a_link_carries_one_frame_of_queries_until_the_network_has_taken_it() {
    let mut world = three();
    let node = world.nodes.get_mut("gw-1").unwrap();
    let mut fx = Vec::new();
    for _ in 0..600 {
        let message = Box::new(QueryMessage::Query(query("gw-2", Vec::new())));
        node.handle(Event::Query { message }, world.now, &mut fx);
    }
    let sent = fx.iter().filter(|effect| matches!(effect, Effect::Send { .. })).count();
    let refused = fx.iter().filter(|effect| matches!(effect, Effect::Query { .. })).count();
    assert_eq!((sent, refused), (1, 600 - 1 - 512));
}

#[test]
fn an_outpost_may_only_read_and_only_in_its_own_name() {
    let mut world = three();
    let (token, until) = (Hash::of(b"secret"), world.now.wall + SECONDS(3600));
    let grant = Grant::Newcomers { issuer: key_of("gw-1"), uses: 1, until, node: None, region: None, outpost: true };
    world.ask("gw-1", Command::Grant { token, grant });
    let welcome = admit(&mut world, token, key_of("gw-4")).unwrap();
    start_welcomed(&mut world, &welcome, 4);
    let knows = |w: &World| w.nodes["gw-4"].replication.info_of(&name("gw-2")).is_some();
    world.run_until(SECONDS(20), |w| linked(w, "gw-2", "gw-4") && knows(w));

    let asked = query("gw-2", Vec::new());
    let expected = Query { role: Role::Read, route: vec![name("gw-4")], ..asked.clone() };
    let arrived = send(&mut world, "gw-4", QueryMessage::Query(asked.clone()));
    assert_eq!(arrived, [("gw-2".to_owned(), QueryMessage::Query(expected))]);
    assert_eq!(send(&mut world, "gw-4", QueryMessage::Query(Query { route: vec![name("gw-1")], ..asked })), []);
}

fn copy_for(to: &str) -> Query {
    Query { ask: Ask::Hold(b"secret".to_vec()), ..query(to, Vec::new()) }
}

/// Whether a copy reaches its recipient. Otherwise it must fail at its sender.
fn is_copy_delivered(world: &mut World, from: &str, to: &str) -> bool {
    match &send(world, from, QueryMessage::Query(copy_for(to)))[..] {
        [(at, QueryMessage::Query(_))] if at == to => true,
        [(at, QueryMessage::QueryAnswer(QueryAnswer { outcome: Outcome::Failed(_), .. }))] if at == from => false,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_copy_of_a_receiver_takes_the_direct_link_and_is_never_relayed() {
    let mut world = three();
    assert!(is_copy_delivered(&mut world, "gw-1", "gw-3"));
    unlink(&mut world, "gw-1", "gw-3");
    // The broken link has interrupted the first copy, which got no answer.
    world.queried.clear();
    assert!(!is_copy_delivered(&mut world, "gw-1", "gw-3"));

    let link = world.nodes["gw-2"].sessions.link_of(&name("gw-1")).unwrap();
    for (to, route) in [("gw-3", vec![name("gw-1")]), ("gw-2", vec![name("gw-3"), name("gw-1")])] {
        let message = Box::new(QueryMessage::Query(Query { route, ..copy_for(to) }).into());
        world.queue.push_back(("gw-2".to_owned(), Event::Received { link, message }));
        world.drain();
        assert_eq!(world.queried, []);
    }
}

#[test]
fn the_copy_of_a_receiver_passes_no_link_of_an_outpost_or_of_an_open_cluster() {
    let mut world = three();
    let (token, until) = (Hash::of(b"secret"), world.now.wall + SECONDS(3600));
    let grant = Grant::Newcomers { issuer: key_of("gw-1"), uses: 1, until, node: None, region: None, outpost: true };
    world.ask("gw-1", Command::Grant { token, grant });
    let welcome = admit(&mut world, token, key_of("gw-4")).unwrap();
    start_welcomed(&mut world, &welcome, 4);
    let knows = |w: &World, at: &str, of: &str| w.nodes[at].replication.info_of(&name(of)).is_some();
    world.run_until(SECONDS(20), |w| linked(w, "gw-2", "gw-4") && knows(w, "gw-2", "gw-4") && knows(w, "gw-4", "gw-2"));
    assert!(!is_copy_delivered(&mut world, "gw-2", "gw-4") && !is_copy_delivered(&mut world, "gw-4", "gw-2"));

    assert!(is_copy_delivered(&mut world, "gw-1", "gw-2"));
    world.ask("gw-1", Command::Close { closed: crate::data::roster::Closed { links: false, api: false } });
    assert!(!is_copy_delivered(&mut world, "gw-1", "gw-2"));
}

#[test]
fn two_gateways_that_cannot_reach_each_other_give_different_names() {
    let mut world = three();
    world.tamper = Box::new(|_, _, _| None);
    let names = ["gw-1", "gw-2", "gw-3"].map(|issuer| {
        let (token, until) = (key_of(&format!("token of {issuer}")), world.now.wall + SECONDS(3600));
        let grant =
            Grant::Newcomers { issuer: key_of(issuer), uses: 1, until, node: None, region: None, outpost: false };
        world.ask(issuer, Command::Grant { token, grant });
        admit_at(&mut world, issuer, token, key_of(&format!("new at {issuer}"))).unwrap().node
    });
    assert_eq!(names[0], name("gw-4"));
    assert_eq!(BTreeSet::from(names).len(), 3);
}
