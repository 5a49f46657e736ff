//! Elections without a timeout: a leader that is known to be gone (C12, H19), and one that an operator moves (C13).

use super::quiet::regions_with;
use super::*;
use crate::data::alarm::rule::{Rule, When};
use crate::interface::params::AlarmParams;
use crate::node::queries::next_hop;

const FIVE: [&str; 5] = ["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"];
/// Far below the shortest election timeout of a region, 500 ms.
const AT_ONCE: Duration = Duration::from_millis(40);
const MILLIS: fn(u64) -> Duration = Duration::from_millis;

#[test]
fn a_leader_that_is_killed_or_stopped_is_replaced_at_once_in_one_term() {
    for names in [&THREE[..], &FIVE] {
        for lose in [kill, stop] {
            let mut world = settled(World::new(names));
            let (leader, before) = leader_and_term(&world);

            lose(&mut world, &leader);

            world.run_until(AT_ONCE, |w| w.leader().is_some_and(|next| next != leader));
            let first = names.iter().rfind(|name| **name != leader).unwrap();
            assert_eq!(leader_and_term(&world), ((*first).to_owned(), before + 1));
        }
    }
}

#[test]
fn the_next_voter_campaigns_if_the_first_one_hangs() {
    let mut world = settled(World::new(&FIVE));
    move_to(&mut world, "gw-1");
    hang(&mut world, "gw-5");

    kill(&mut world, "gw-1");

    world.run_until(MILLIS(60), |w| w.leader().is_some());
    assert_eq!(world.leader().unwrap(), "gw-4");
}

#[test]
fn a_pre_vote_that_overtakes_the_evidence_is_repeated() {
    let mut world = settled(World::new(&THREE));
    move_to(&mut world, "gw-1");
    // The link of gw-2 breaks only a moment after that of gw-3.
    world.nodes.remove("gw-1");
    cut(&mut world, "gw-3", "gw-1");
    assert_eq!(world.leader(), None);

    kill(&mut world, "gw-1");

    world.run_until(MILLIS(10), |w| w.leader().as_deref() == Some("gw-3"));
}

#[test]
fn a_candidate_that_is_behind_catches_up_without_a_timeout() {
    let mut world = settled(World::new(&THREE));
    move_to(&mut world, "gw-1");
    leave_behind(&mut world, "gw-3");

    kill(&mut world, "gw-1");

    world.run_until(AT_ONCE, |w| w.leader().as_deref() == Some("gw-3"));
}

#[test]
fn connections_that_are_reset_cause_no_election() {
    let mut world = settled(World::new(&THREE));
    let before = leader_and_term(&world);

    for _ in 0..5 {
        for follower in THREE.iter().filter(|node| **node != before.0) {
            cut(&mut world, follower, &before.0);
        }
        world.pass(SECONDS(2));
    }

    assert_eq!(leader_and_term(&world), before);
}

#[test]
fn dials_that_time_out_do_not_show_that_the_leader_is_gone() {
    let mut world = settled(World::new(&THREE));
    move_to(&mut world, "gw-1");
    world.notices.clear();
    world.dialed.clear();

    hang(&mut world, "gw-1");
    for follower in ["gw-2", "gw-3"] {
        cut(&mut world, follower, "gw-1");
    }
    world.pass(MILLIS(200));

    for follower in ["gw-2", "gw-3"] {
        assert!(world.dialed.contains(&(follower.into(), "gw-1".into())), "{follower} has not dialed");
        assert!(!world.nodes[follower].group().unwrap().is_leader_gone());
    }
    assert_eq!(campaigns(&world), 0);
    world.run_until(SECONDS(2), |w| w.leader().is_some());
}

#[test]
fn one_voter_whose_dials_are_refused_deposes_nobody() {
    let mut world = settled(World::new(&THREE));
    move_to(&mut world, "gw-1");
    let before = leader_and_term(&world);
    world.rejected = [("gw-3", "gw-1"), ("gw-1", "gw-3")].map(|(from, to)| (from.into(), to.into())).into();

    cut(&mut world, "gw-3", "gw-1");
    world.pass(SECONDS(10));

    assert!(world.nodes["gw-3"].group().unwrap().is_leader_gone());
    assert_eq!(leader_and_term(&world), before);
    world.messages.clear();
    world.pass(SECONDS(10));
    let requests = world.messages.iter().filter(|(_, message)| message.type_name() == "ELECTION_REQUEST").count();
    assert!(requests <= 20, "{requests} pre-votes: more than one for each election timeout");
}

#[test]
#[ignore = "long"]
fn losing_a_follower_causes_no_election_in_its_region_or_at_the_top() {
    for lose in [kill, stop] {
        let mut world = regions_with(3, 3, 0, |_| {});
        let top = world.top_leader().unwrap();
        let follower = world.nodes.keys().find(|node| node[..3] == top[..3] && **node != top).unwrap().clone();
        world.notices.clear();

        lose(&mut world, &follower);
        world.pass(SECONDS(20));

        assert_eq!(campaigns(&world), 0);
    }
}

#[test]
#[ignore = "long"]
fn the_top_follows_a_region_whose_leader_is_killed_or_stopped() {
    for lose in [kill, stop] {
        let mut world = regions_with(3, 3, 0, |_| {});
        let top = world.top_leader().unwrap();
        world.notices.clear();

        lose(&mut world, &top);

        world.run_until(AT_ONCE, |w| w.top_leader().is_some_and(|next| next != top));
        assert_eq!(world.top_leader().unwrap()[..3], top[..3]);
        world.pass(SECONDS(20));
        assert_eq!(campaigns(&world), 2, "one in the region, and one at the top");
    }
}

#[test]
fn another_region_takes_the_top_at_once_from_a_stopped_region_of_one() {
    let mut world = regions_with(3, 1, 0, |_| {});
    let top = world.top_leader().unwrap();

    stop(&mut world, &top);

    world.run_until(AT_ONCE, |w| w.top_leader().is_some_and(|next| next != top));
}

#[test]
#[ignore = "long"]
fn another_region_takes_the_top_from_a_leader_whose_region_has_lost_its_majority() {
    for lose in [kill, stop, hang] {
        let mut world = regions_with(3, 3, 0, |_| {});
        move_to(&mut world, "r0-1");
        move_top_to(&mut world, "r0-1");
        world.notices.clear();

        lose(&mut world, "r0-2");
        lose(&mut world, "r0-3");

        world.run_until(SECONDS(2), |w| !w.nodes["r0-1"].is_leader());
        world.run_until(SECONDS(1), |w| w.top_leader().is_some_and(|next| next != "r0-1"));
        world.pass(SECONDS(20));
        assert_eq!(campaigns(&world), 1, "the announcement does not unseat the successor");
    }
}

#[test]
#[ignore = "long"]
fn the_top_waits_for_no_second_timeout_if_its_leader_hangs_and_is_the_border_gateway() {
    let mut world = regions_with(3, 3, 0, |_| {});
    move_to(&mut world, "r0-1");
    move_top_to(&mut world, "r0-1");
    assert_eq!(world.nodes["r0-2"].borders.local_gateway(world.nodes["r0-2"].topology()), Some(name("r0-1")));

    hang(&mut world, "r0-1");

    world.run_until(SECONDS(1), |w| w.region_leader("r0-").is_some());
    world.run_until(AT_ONCE, |w| w.top_leader().is_some());
    let successor = name(&world.top_leader().unwrap());
    for node in world.nodes.values() {
        let hop = next_hop(node.topology(), &successor, &[], &[]).and_then(|link| node.sessions.name_on(link));
        let is_linked = |hop: &NodeId| world.nodes[hop.as_str()].sessions.link_of(&successor).is_some();
        assert!(node.me.node == successor || hop.is_some_and(|hop| *hop == successor || is_linked(hop)), "{hop:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_region_that_lets_others_campaign_first_keeps_its_delay() {
    let mut world = regions_with(9, 3, 0, |_| {});
    let last = world.region_leader("r8-").unwrap();
    move_top_to(&mut world, &last);

    kill(&mut world, &last);

    world.run_until(MILLIS(600), |w| w.top_leader().is_some());
    assert!(world.top_leader().unwrap().starts_with("r0-"));
}

#[test]
#[ignore = "long"]
fn an_election_in_another_region_leaves_the_top_alone() {
    let mut world = regions_with(3, 3, 0, |_| {});
    let top = world.top_leader().unwrap();
    let other = world.nodes.iter().find(|(name, node)| node.is_leader() && **name != top).unwrap().0.clone();
    world.notices.clear();

    kill(&mut world, &other);
    world.pass(SECONDS(20));

    assert_eq!((world.top_leader(), campaigns(&world)), (Some(top), 1));
}

#[test]
fn an_operator_moves_the_leadership_also_to_a_voter_that_is_behind() {
    let mut world = settled(World::new(&THREE));
    move_to(&mut world, "gw-1");
    leave_behind(&mut world, "gw-2");
    let committed = world.nodes["gw-1"].group().unwrap().hard().committed.unwrap();

    world.ask("gw-2", Command::TakeOver { top: false });

    world.run_until(AT_ONCE, |w| w.leader().as_deref() == Some("gw-2"));
    assert!(world.committed("gw-2") >= Some(committed.index));
    let before = leader_and_term(&world);
    move_to(&mut world, "gw-2");
    assert_eq!(leader_and_term(&world), before, "a leader that is to lead holds no election");
}

#[test]
#[ignore = "long"]
fn a_move_that_cannot_succeed_is_refused_and_deposes_nobody() {
    let mut world = regions_with(3, 3, 1, |_| {});
    move_to(&mut world, "r0-1");
    move_to(&mut world, "r1-1");
    move_top_to(&mut world, "r0-1");
    let far_leader = world.region_leader("r2-").unwrap();
    for (one, other) in [("r0-3", "r0-1"), ("r0-3", "r0-2"), ("r1-1", far_leader.as_str())] {
        world.undialable.extend([(one.into(), other.into()), (other.into(), one.into())]);
        cut(&mut world, one, other);
    }
    world.notices.clear();

    let refusals = [
        ("r0-4", false, "it is an observer".to_owned()),
        ("r0-3", false, "it does not reach r0-1, r0-2".to_owned()),
        ("r1-2", true, "only the leader of a region can lead the top level".to_owned()),
        ("r1-1", true, format!("it does not reach {far_leader}")),
    ];
    for (node, top, expected) in refusals {
        let request = world.ask(node, Command::TakeOver { top });
        let Some(Reply::Refused { why }) = world.reply(request) else { panic!("{node} is not refused") };
        assert_eq!(why.to_string(), format!("{node} cannot lead: {expected}"));
    }

    world.pass(SECONDS(2));
    assert_eq!(campaigns(&world), 0);
}

#[test]
fn a_move_to_a_voter_whose_links_are_silent_deposes_nobody_when_they_work_again() {
    let mut world = settled(World::new(&THREE));
    move_to(&mut world, "gw-1");
    let before = leader_and_term(&world);

    world.tamper = Box::new(|from, to, message| (from != "gw-2" && to != "gw-2").then_some(message));
    world.ask("gw-2", Command::TakeOver { top: false });
    world.pass(SECONDS(1));
    world.tamper = Box::new(|_, _, message| Some(message));
    world.pass(SECONDS(5));

    assert_eq!(leader_and_term(&world), before);
}

#[test]
fn a_move_needs_a_disk_that_answers_within_an_election_timeout() {
    for (sync_ms, expected) in [(200, "gw-2"), (700, "gw-1"), (1_500, "gw-1")] {
        let mut world = settled(World::new(&THREE));
        move_to(&mut world, "gw-1");
        world.notices.clear();

        world.stalled_disk = Some(("gw-2".into(), Vec::new()));
        world.ask("gw-2", Command::TakeOver { top: false });
        world.pass(MILLIS(sync_ms));
        assert_eq!(campaigns(&world), 0);
        world.resume_disk();
        world.pass(SECONDS(5));

        assert_eq!((world.leader().unwrap().as_str(), campaigns(&world)), (expected, usize::from(expected == "gw-2")));
    }
}

#[test]
#[ignore = "long"]
fn stopping_all_gateways_sends_no_alarm() {
    let lost = Rule { name: "lost".into(), gateway: Some("*".into()), when: Some(When::Lost), ..Rule::default() };
    for pause_ms in [0, 20, 400] {
        let mut world = with_rule(lost.clone());
        world.pass(SECONDS(60));

        while let Some(next) = world.leader().or_else(|| world.nodes.keys().next().cloned()) {
            stop(&mut world, &next);
            world.pass(MILLIS(pause_ms));
            kill(&mut world, &next);
        }

        assert_eq!(world.notified, []);
    }
}

#[test]
fn a_notification_that_a_stopping_leader_is_sending_is_sent_once_and_an_unfinished_one_again() {
    let warm = Rule { name: "warm".into(), sensor: Some("temp".into()), above: Some(5.0), ..Rule::default() };
    for is_finished in [true, false] {
        let mut world = with_rule(warm.clone());
        move_to(&mut world, "gw-1");
        world.hanging = Some(("gw-1".into(), Vec::new()));
        let readings = vec![(Channel::new("temp").unwrap(), Reading::new(9.0, world.now.wall))];
        world.ask("gw-2", Command::Put { readings, ack: Ack::Memory });
        world.run_until(SECONDS(10), |w| w.hanging.as_ref().is_some_and(|(_, sending)| !sending.is_empty()));

        stop(&mut world, "gw-1");
        world.pass(MILLIS(200));
        if is_finished {
            let notification = Box::new(world.hanging.take().unwrap().1.remove(0));
            world.queue.push_back(("gw-1".into(), Event::Notified { notification, outcome: Ok(()) }));
            world.drain();
        }
        world.pass(SECONDS(10));

        assert_eq!(world.notified.len(), usize::from(!is_finished));
    }
}

/// A cluster whose links are older than a second, and whose voters have all that is committed.
fn settled(mut world: World) -> World {
    world.run_until(SECONDS(30), |w| w.nodes.keys().all(|node| w.committed(node) >= Some(Index(2))));
    world
}

/// Three gateways that all have this rule and a receiver.
fn with_rule(rule: Rule) -> World {
    let mut world = World::empty();
    let alarms = AlarmParams { rules: vec![rule], sends: ["duty".to_owned()].into() };
    world.configure = Box::new(move |params| params.alarms = alarms.clone());
    for (store, node) in (1..).zip(THREE) {
        world.start(node, &THREE, store);
    }
    settled(world)
}

fn leader_and_term(world: &World) -> (String, u64) {
    let leader = world.leader().unwrap();
    let term = world.nodes[&leader].group().unwrap().hard().term.get();
    (leader, term)
}

/// The number of terms that were begun.
fn campaigns(world: &World) -> usize {
    world.notices.iter().filter(|(_, notice)| matches!(notice, Notice::Campaign { pre: false, .. })).count()
}

fn kill(world: &mut World, node: &str) {
    world.kill(node);
    world.drain();
}

fn stop(world: &mut World, node: &str) {
    world.queue.push_back((node.to_owned(), Event::Leave));
    world.drain();
}

/// The gateway does nothing any more, while its links stay open and dials time out.
fn hang(world: &mut World, node: &str) {
    world.nodes.remove(node);
    world.undialable.extend(world.nodes.keys().map(|other| (other.clone(), node.to_owned())));
}

fn cut(world: &mut World, node: &str, peer: &str) {
    if let Some(link) = world.nodes[node].sessions.link_of(&name(peer)) {
        world.cut(link);
        world.drain();
    }
}

/// Lets the other voters commit a checkpoint of which this one hears nothing.
fn leave_behind(world: &mut World, node: &'static str) {
    world.tamper = Box::new(move |_, to, message| (to != node).then_some(message));
    let leader = world.leader().unwrap();
    let before = world.committed(&leader);
    world.ask(&leader, Command::AllowVoter { node: name(node) });
    world.run_until(MILLIS(100), |w| w.committed(&leader) > before);
    world.tamper = Box::new(|_, _, message| Some(message));
}

fn move_to(world: &mut World, node: &str) {
    world.insist(node, &Command::TakeOver { top: false });
    world.pass(SECONDS(2));
    assert!(world.nodes[node].is_leader());
}

fn move_top_to(world: &mut World, node: &str) {
    world.insist(node, &Command::TakeOver { top: true });
    world.pass(SECONDS(2));
    assert_eq!(world.top_leader().as_deref(), Some(node));
}
