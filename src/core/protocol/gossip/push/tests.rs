use super::*;
use crate::effect::Effect;
use crate::gossip::push::search::GRAFT_FANOUT;
use crate::id::{Channel, RegionId};
use crate::message::Message;
use crate::reading::Reading;
use crate::rng::Rng;
use crate::state::entry::{Entry, Value};
use crate::time::{Now, Wall};
use crate::writes::Writes;

struct World {
    push: Push,
    replica: Replica,
    now: Mono,
    stamp: u64,
}

fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

impl World {
    /// Links 1, 2, … to the named nodes.
    fn new(neighbours: &[&str]) -> Self {
        let params = Params::new("lab", name("me"), RegionId::new("main").unwrap(), "me".into());
        let replica = Replica::new(params.clock_skew_max, params.retain, 64);
        let mut world = Self { push: Push::new(&params), replica, now: Mono::from_micros(1), stamp: 0 };
        for (link, node) in (1..).zip(neighbours) {
            world.push.on_link_up(world.now, LinkId(link), &name(node), false);
        }
        world
    }

    fn flush(&mut self) -> Vec<(u64, Message)> {
        let (mut rng, mut fx) = (Rng::new(1), Vec::new());
        let now = Now { mono: self.now, wall: Wall::from_millis(1) };
        self.push.flush(
            &mut Cx { now, raw_wall: now.wall, rng: &mut rng, writes: &mut Writes::default(), fx: &mut fx },
            &self.replica,
        );
        let sent = |effect| match effect {
            Effect::Send { link, message, .. } => Some((link.get(), message)),
            _ => None,
        };
        fx.into_iter().filter_map(sent).collect()
    }

    /// Flushes, and returns the link and type of each message sent.
    fn sent_kinds(&mut self) -> Vec<(u64, &'static str)> {
        let sent = self.flush();
        sent.into_iter().map(|(link, message)| (link, message.type_name())).collect()
    }

    fn put(&mut self, origin: &str, channel: &str) -> (Key, Entry) {
        self.stamp += 1;
        let key = Key::new(name(origin), Channel::new(channel).unwrap());
        let value = Value::of(&Reading::new(self.stamp as f64, Wall::from_millis(1)));
        let entry = Entry { value, stamp: Hlc::from_bits(self.stamp), scope: Scope::Global };
        self.replica.insert_own(key.clone(), entry.clone());
        (key, entry)
    }

    fn own(&mut self, channel: &str, confirm: bool) {
        let (key, entry) = self.put("me", channel);
        self.push.offer(&key, entry.scope, Offer::Own { confirm }, |_| false);
    }

    fn news(&mut self, link: u64, origin: &str) {
        let (key, entry) = self.put(origin, "t");
        self.push.on_new_entry(self.now, LinkId(link), &name(origin), Duration::from_millis(1));
        self.push.offer(&key, entry.scope, Offer::From { link: LinkId(link), repaired: false }, |_| false);
    }

    fn duplicate(&mut self, link: u64, origin: &str) {
        self.push.on_duplicate(self.now, LinkId(link), &name(origin), false);
    }

    fn missed(&mut self, link: u64, origin: &str) {
        self.push.on_missed(self.now, LinkId(link), &name(origin), Duration::from_secs(1));
    }

    /// A repair brings something of z, so long after it was written.
    fn repaired(&mut self, lag: Duration) {
        self.now = self.now + Duration::from_millis(1);
        self.push.on_repaired(self.now, &name("z"), lag);
    }

    fn ready(&mut self) {
        (1..9).for_each(|link| self.push.on_ready(LinkId(link)));
        self.now = self.now + Duration::from_millis(20);
    }
}

fn keys(sent: &[(u64, Message)], to: u64) -> Vec<String> {
    let updates = sent.iter().filter(|(link, _)| *link == to);
    let entries = updates.filter_map(|(_, m)| {
        if let Message::Gossip(GossipMessage::SensorUpdate(u)) = m { Some(&u.entries) } else { None }
    });
    entries.flatten().map(|entry| format!("{}:{}", entry.origin, entry.channel)).collect()
}

#[test]
fn a_new_entry_goes_to_all_but_its_sender_and_origin() {
    let mut world = World::new(&["a", "b", "c"]);
    world.news(2, "a");
    assert_eq!(world.sent_kinds(), [(3, "SENSOR_UPDATE")]);
}

#[test]
fn a_duplicate_is_pruned_once_and_the_parent_never() {
    let mut world = World::new(&["a", "b", "c"]);
    world.news(1, "z");
    world.ready();
    world.flush();
    for _ in 0..3 {
        world.duplicate(1, "z");
    }
    assert_eq!(world.sent_kinds(), [], "the first to deliver is the parent");
    for _ in 0..3 {
        world.duplicate(2, "z");
    }
    assert_eq!(world.sent_kinds(), [(2, "PRUNE")]);
}

#[test]
fn a_link_that_is_faster_than_the_parent_takes_its_place_now_and_then() {
    let mut world = World::new(&["a", "b"]);
    world.news(1, "z");
    world.news(2, "z");
    world.flush();
    world.duplicate(1, "z");
    assert_eq!(world.sent_kinds(), [(1, "PRUNE"), (2, "GRAFT")], "what came later may have come by way of us");
    world.ready();
    world.news(1, "z");
    world.duplicate(2, "z");
    assert!(!world.sent_kinds().iter().any(|(_, kind)| *kind != "SENSOR_UPDATE"), "they do not take turns");
    world.now = world.now + PRUNE_RETRY;
    world.news(1, "z");
    world.duplicate(2, "z");
    assert!(world.sent_kinds().contains(&(2, "PRUNE")));
}

#[test]
fn a_silent_parent_is_replaced_by_a_delivering_peer() {
    let mut world = World::new(&["a", "b"]);
    world.news(1, "z");
    world.news(2, "z");
    world.news(2, "z");
    world.flush();
    world.duplicate(1, "z");
    assert_eq!(world.sent_kinds(), [(1, "PRUNE")]);
}

#[test]
fn who_was_faster_once_and_slower_since_is_no_better_parent() {
    for is_pruned in [true, false] {
        let mut world = World::new(&["a", "b"]);
        world.news(1, "z");
        world.news(2, "z");
        world.news(1, "z");
        if is_pruned {
            world.duplicate(2, "z");
        }
        world.flush();
        world.ready();
        world.duplicate(1, "z");
        assert_eq!(world.sent_kinds(), [], "the other may have its news from us by now");
        world.news(2, "z");
        world.duplicate(1, "z");
        assert!(world.sent_kinds().contains(&(1, "PRUNE")), "it is faster again");
    }
}

#[test]
fn an_origins_own_link_takes_the_place_of_any_other_parent() {
    let mut world = World::new(&["a", "z"]);
    world.news(1, "z");
    world.flush();
    world.duplicate(2, "z");
    assert_eq!(world.sent_kinds(), [(1, "PRUNE")]);
}

#[test]
fn a_pruned_link_carries_the_origin_no_more_the_outbox_included_until_it_is_grafted() {
    let mut world = World::new(&["a", "b"]);
    world.news(1, "z");
    world.flush();
    world.news(1, "z");
    let prune = Prune { origins: vec![name("z")], all_but: None };
    world.push.on_prune(LinkId(2), &prune);
    world.ready();
    assert_eq!(world.sent_kinds(), []);
    world.news(1, "z");
    assert_eq!(world.sent_kinds(), []);
    world.push.on_graft(world.now, LinkId(2), &Graft { origins: vec![name("z")] });
    world.news(1, "z");
    assert_eq!(world.sent_kinds(), [(2, "SENSOR_UPDATE")]);
}

#[test]
fn a_lost_parent_is_looked_for_with_others_and_a_repair_is_asked_for() {
    let mut world = World::new(&["a", "b", "c", "d"]);
    world.news(1, "z");
    world.duplicate(2, "z");
    world.push.on_prune(LinkId(4), &Prune { origins: vec![name("z")], all_but: None });
    world.ready();
    world.flush();
    assert_eq!(world.push.on_link_down(world.now, LinkId(1)), Some(LinkId(2)));
    assert_eq!(world.sent_kinds(), [(2, "GRAFT"), (3, "GRAFT")], "who was pruned, and who has it from us");
    assert_eq!(world.push.on_link_down(world.now, LinkId(3)), None, "nobody's parent");
}

/// A node with links to `a`, its parent for origin `z`; to `others`, which get `z` independently; and to one child,
/// which gets `z` from this node.
fn searching(others: &[&str]) -> (World, u64) {
    let mut world = World::new(&["a"]);
    world.news(1, "z");
    for (link, node) in (2..).zip(others) {
        world.push.on_link_up(world.now, LinkId(link), &name(node), node.starts_with("far"));
        if node.starts_with("passing") {
            world.push.on_temporary(LinkId(link), true);
        }
    }
    let below = others.len() as u64 + 2;
    world.push.on_link_up(world.now, LinkId(below), &name("below"), false);
    world.push.on_graft(world.now, LinkId(below), &Graft { origins: vec![name("z")] });
    let prune = Prune { origins: vec![name("z")], all_but: None };
    (2..below).for_each(|link| world.push.on_prune(LinkId(link), &prune));
    world.flush();
    (world, below)
}

fn grafted(world: &mut World) -> Vec<u64> {
    let told = world.sent_kinds();
    told.iter().filter(|(_, kind)| *kind == "GRAFT").map(|(link, _)| *link).collect()
}

#[test]
fn of_many_that_have_an_origin_without_us_some_are_asked_for_it_and_others_when_those_do_not_help() {
    type Fails = fn(&mut World, u64);
    let is_lost: Fails = |world, link| assert!(world.push.on_link_down(world.now, LinkId(link)).is_some());
    let is_silent: Fails = |world, _| world.repaired(Duration::ZERO);
    for fails in [is_lost, is_silent] {
        let (mut world, below) = searching(&["b", "c", "d", "e", "f", "g", "h"]);
        world.push.on_link_down(world.now, LinkId(1));
        let first = grafted(&mut world);
        assert_eq!(first.len(), GRAFT_FANOUT, "{first:?}");
        fails(&mut world, first[0]);
        let second = grafted(&mut world);
        assert_eq!(second.len(), GRAFT_FANOUT, "{second:?}");
        assert!(second.iter().all(|link| !first.contains(link) && *link != below), "{first:?} {second:?}");
        fails(&mut world, second[0]);
        let third = grafted(&mut world);
        assert!(third.contains(&below), "in the end who has it from us as well: {third:?}");
        assert!((2..below).all(|link| [&first, &second, &third].iter().any(|asked| asked.contains(&link))));
    }
}

#[test]
fn a_child_is_grafted_when_all_independent_peers_are_lost() {
    let (mut world, below) = searching(&["b", "c", "d"]);
    for link in [1, 2, 3, 4] {
        world.push.on_link_down(world.now, LinkId(link));
    }
    assert_eq!(grafted(&mut world), [below]);
}

#[test]
fn temporary_and_remote_links_are_not_grafted_first() {
    for (others, asked) in [
        (["passing1", "b", "c", "passing2", "d"], vec![3, 4, 6]),
        (["far1", "b", "c", "far2", "d"], vec![2, 3, 4, 5, 6]),
        (["far1", "far2", "b", "c", "passing1"], vec![2, 3, 4, 5, 6, 7]),
    ] {
        let (mut world, _) = searching(&others);
        world.push.on_link_down(world.now, LinkId(1));
        assert_eq!(grafted(&mut world), asked, "{others:?}");
    }
}

/// A node with one link to another region, which is its parent for origin `z`, and four links within its own region.
fn fed_from_afar() -> World {
    let mut world = World::new(&[]);
    world.push.on_link_up(world.now, LinkId(1), &name("far"), true);
    world.news(1, "z");
    for (link, node) in (2..).zip(["b", "c", "d", "e"]) {
        world.push.on_link_up(world.now, LinkId(link), &name(node), false);
    }
    world
}

#[test]
fn losing_the_only_link_to_a_region_grafts_all_peers() {
    let mut world = fed_from_afar();
    world.flush();
    world.push.on_link_down(world.now, LinkId(1));
    assert_eq!(grafted(&mut world), [2, 3, 4, 5]);
}

#[test]
fn entries_older_than_a_graft_do_not_count_against_it() {
    let since = Duration::from_secs(2);
    for (lag, others) in [(Duration::from_secs(3), 0), (Duration::from_secs(1), GRAFT_FANOUT)] {
        for settled in [false, true] {
            let (mut world, _) = searching(&["b", "c", "d", "e", "f", "g", "h"]);
            world.push.on_link_down(world.now, LinkId(1));
            grafted(&mut world);
            world.now = world.now + since;
            // Several entries in one message count as one miss, and so do several simultaneous messages.
            for _ in 0..3 {
                if settled {
                    world.push.on_missed(world.now, LinkId(3), &name("z"), lag)
                } else {
                    world.push.on_repaired(world.now, &name("z"), lag)
                }
            }
            let everybody = if settled && others > 0 { 2 } else { 0 };
            assert_eq!(grafted(&mut world).len(), others + everybody, "{lag:?} {settled}");
        }
    }
}

#[test]
fn a_search_for_an_origin_whose_clock_is_behind_continues_all_the_same() {
    let (mut world, _) = searching(&["b", "c", "d", "e", "f", "g", "h"]);
    world.push.on_link_down(world.now, LinkId(1));
    grafted(&mut world);
    world.now = world.now + Duration::from_secs(5);
    world.repaired(Duration::from_secs(3600));
    assert_eq!(grafted(&mut world).len(), GRAFT_FANOUT);
}

#[test]
fn who_is_asked_by_one_that_it_has_asked_for_the_same_asks_another() {
    let (mut world, below) = searching(&["b", "c", "d", "e", "f", "g", "h"]);
    world.push.on_link_down(world.now, LinkId(1));
    let first = grafted(&mut world);
    let graft = Graft { origins: vec![name("z")] };
    for link in &first[1..] {
        world.push.on_graft(world.now, LinkId(*link), &graft);
        assert_eq!(grafted(&mut world).len(), 0, "one is left that may have it");
    }
    world.push.on_graft(world.now, LinkId(first[0]), &graft);
    let second = grafted(&mut world);
    assert_eq!(second.len(), GRAFT_FANOUT);
    assert!(second.iter().all(|link| !first.contains(link) && *link != below), "{first:?} {second:?}");
}

#[test]
fn repair_after_a_lost_link_uses_an_independent_peer() {
    // `below` has the lowest link number, and two independent neighbours are too few to be the only ones grafted.
    let mut world = World::new(&["below", "a", "b", "c"]);
    world.news(2, "z");
    let prune = Prune { origins: vec![name("z")], all_but: None };
    for link in [3, 4] {
        world.duplicate(link, "z");
        world.push.on_prune(LinkId(link), &prune);
    }
    world.flush();
    assert_eq!(world.push.on_link_down(world.now, LinkId(2)), Some(LinkId(3)));
    assert_eq!(grafted(&mut world), [1, 3, 4]);
}

#[test]
fn a_graft_from_the_parent_counts_as_losing_it() {
    let (mut world, below) = searching(&["b", "c", "d", "e", "f", "g", "h"]);
    world.push.on_graft(world.now, LinkId(1), &Graft { origins: vec![name("z")] });
    let asked = grafted(&mut world);
    assert_eq!(asked.len(), GRAFT_FANOUT);
    assert!(!asked.contains(&1) && !asked.contains(&below), "{asked:?}");
}

#[test]
fn who_is_asked_by_a_parent_in_another_region_asks_everybody_as_if_that_were_lost() {
    let mut world = fed_from_afar();
    let prune = Prune { origins: vec![name("z")], all_but: None };
    (2..5).for_each(|link| world.push.on_prune(LinkId(link), &prune));
    world.flush();
    world.push.on_graft(world.now, LinkId(1), &Graft { origins: vec![name("z")] });
    assert_eq!(grafted(&mut world), [2, 3, 4, 5], "e has it from us");
}

#[test]
fn a_graft_from_the_parent_grafts_the_other_peers() {
    let asked_by = |link| {
        let mut world = World::new(&["a", "b", "c"]);
        world.news(1, "z");
        world.duplicate(2, "z");
        world.ready();
        world.flush();
        world.push.on_graft(world.now, LinkId(link), &Graft { origins: vec![name("z")] });
        let told = world.sent_kinds();
        world.ready();
        world.news(2, "z");
        (told, keys(&world.flush(), link))
    };
    assert_eq!(asked_by(1), (vec![(2, "GRAFT"), (3, "GRAFT")], vec!["z:t".to_owned()]));
    assert_eq!(asked_by(3), (vec![], vec!["z:t".to_owned()]));
}

#[test]
fn a_newer_start_clears_what_was_learned_of_an_origin() {
    let mut world = World::new(&["a", "b", "c"]);
    world.push.on_start(&name("z"), Hlc::from_bits(1));
    world.news(1, "z");
    world.duplicate(2, "z");
    world.push.on_prune(LinkId(3), &Prune { origins: vec![name("z")], all_but: None });
    world.flush();
    world.push.on_start(&name("z"), Hlc::from_bits(1));
    assert_eq!(world.sent_kinds(), [], "the same life");
    world.push.on_start(&name("z"), Hlc::from_bits(2));
    assert_eq!(world.sent_kinds(), [(2, "GRAFT")]);
    world.ready();
    world.news(2, "z");
    assert_eq!(world.sent_kinds(), [(1, "SENSOR_UPDATE"), (3, "SENSOR_UPDATE")], "and the second is the parent now");
    world.duplicate(1, "z");
    assert_eq!(world.sent_kinds(), [(1, "PRUNE")]);
}

#[test]
fn a_tree_that_does_not_reach_us_is_given_up() {
    let mut world = World::new(&["a", "b", "c"]);
    world.news(1, "z");
    world.duplicate(2, "z");
    world.flush();
    world.missed(3, "z");
    assert_eq!(world.sent_kinds(), [(2, "GRAFT")]);
    world.ready();
    world.news(2, "z");
    world.duplicate(1, "z");
    assert!(world.sent_kinds().contains(&(1, "PRUNE")), "whoever delivers first is the parent");
}

#[test]
fn where_push_is_late_a_parent_is_given_up_only_if_it_brings_nothing_more() {
    for is_late in [true, false] {
        let mut world = World::new(&["a", "b", "c"]);
        world.news(1, "z");
        world.duplicate(2, "z");
        world.duplicate(3, "z");
        world.flush();
        (0..50).for_each(|_| world.push.lag.on_pushed(Duration::from_secs(1)));
        world.missed(2, "z");
        world.ready();
        assert_eq!(world.sent_kinds(), [(2, "GRAFT")], "it has what was missing");
        if is_late {
            world.duplicate(1, "z");
        }
        world.now = world.now + world.push.lag.timeout();
        assert!(world.push.deadline() <= world.now);
        assert_eq!(world.sent_kinds(), if is_late { vec![] } else { vec![(3, "GRAFT")] });
        assert_eq!(world.push.deadline(), Mono::NEVER);
    }
}

#[test]
fn a_new_link_begins_pruned_for_what_has_a_parent() {
    let mut world = World::new(&["a"]);
    world.news(1, "z");
    world.push.on_link_up(world.now, LinkId(2), &name("b"), false);
    assert_eq!(world.sent_kinds(), [(2, "PRUNE")]);
    world.push.on_link_up(world.now, LinkId(3), &name("z"), false);
    assert_eq!(world.sent_kinds(), [], "but for the peer's own");
}

/// A node whose parent for `learned` origins is link 1, and that has no parent for `others` further origins. Link 2 is
/// new.
fn with_a_new_link(learned: usize, others: usize) -> (World, Vec<Message>) {
    let mut world = World::new(&["a"]);
    for n in 0..learned {
        world.news(1, &format!("o{n}"));
    }
    for n in 0..others {
        world.missed(1, &format!("p{n}"));
    }
    world.own("t", false);
    world.push.on_link_up(world.now, LinkId(2), &name("b"), false);
    let told = world.flush().into_iter().filter(|(link, _)| *link == 2).map(|(_, message)| message).collect();
    (world, told)
}

#[test]
fn a_new_link_gets_a_compact_prune_for_many_origins() {
    let (_, told) = with_a_new_link(40, 2);
    let all_but = Some(vec![name("p0"), name("p1")]);
    assert_eq!(told, [Message::Gossip(GossipMessage::Prune(Prune { origins: vec![], all_but }))]);
    for (learned, others) in [(31, 0), (40, 11)] {
        let (_, told) = with_a_new_link(learned, others);
        let [Message::Gossip(GossipMessage::Prune(prune))] = &told[..] else { panic!("{told:?}") };
        assert_eq!((prune.origins.len(), &prune.all_but), (learned, &None), "too few, or too many but them");
    }
}

#[test]
fn prune_all_keeps_listed_own_and_later_origins() {
    let mut world = World::new(&["a", "b"]);
    world.news(1, "x");
    world.news(1, "y");
    world.own("t", false);
    let prune = Prune { origins: vec![], all_but: Some(vec![name("y")]) };
    world.push.on_prune(LinkId(2), &prune);
    let waiting = keys(&world.flush(), 2);
    assert_eq!(waiting, ["me:t", "y:t"], "what waited of the others is dropped");
    for (origin, is_wanted) in [("x", false), ("y", true), ("later", true)] {
        world.ready();
        world.news(1, origin);
        assert_eq!(keys(&world.flush(), 2).len(), usize::from(is_wanted), "{origin}");
    }
}

#[test]
fn an_origin_unknown_at_prune_all_is_grafted_or_pruned_on_discovery() {
    let (mut world, _) = with_a_new_link(40, 0);
    world.missed(1, "unheard");
    assert_eq!(world.sent_kinds(), [(2, "GRAFT")], "the peer may have known it, and have been told not to send it");
    world.ready();
    world.news(1, "new");
    assert!(!world.sent_kinds().iter().any(|(_, kind)| *kind == "GRAFT"), "who brings it has not pruned it");
    world.ready();
    world.duplicate(2, "new");
    assert_eq!(world.sent_kinds(), [(2, "PRUNE")], "nor has who brings it too");
    world.missed(1, "new");
    assert_eq!(world.sent_kinds(), [(2, "GRAFT")]);
}

#[test]
fn a_prune_is_repeated_for_an_origin_that_the_peer_did_not_know() {
    let (mut world, _) = with_a_new_link(40, 0);
    world.ready();
    world.duplicate(2, "o7");
    assert_eq!(world.sent_kinds(), [(2, "PRUNE")]);
    world.duplicate(2, "o7");
    assert_eq!(world.sent_kinds(), []);
}

#[test]
fn a_temporary_link_carries_no_own_entries_unless_grafted() {
    let mut world = World::new(&["a"]);
    for n in 0..40 {
        world.news(1, &format!("o{n}"));
    }
    world.news(1, "b");
    world.flush();
    world.push.on_link_up(world.now, LinkId(2), &name("b"), false);
    world.push.on_temporary(LinkId(2), true);
    let sent = world.flush().into_iter().map(|(_, message)| message).collect::<Vec<_>>();
    let prune = |origins, all_but| Message::Gossip(GossipMessage::Prune(Prune { origins, all_but }));
    assert_eq!(sent, [prune(vec![], Some(vec![])), prune(vec![name("b")], None)]);
    world.ready();
    world.own("t", false);
    assert_eq!(keys(&world.flush(), 2), Vec::<String>::new());
    world.own("u", true);
    assert_eq!(keys(&world.flush(), 2), ["me:u"], "who waits for confirmation asks every neighbour");
    world.ready();
    world.push.on_graft(world.now, LinkId(2), &Graft { origins: vec![name("me")] });
    world.own("v", false);
    assert_eq!(keys(&world.flush(), 2), ["me:v"]);
}

#[test]
fn a_parent_chosen_by_an_entry_that_crossed_a_prune_is_grafted() {
    let (mut world, _) = with_a_new_link(40, 0);
    world.ready();
    world.news(2, "o7");
    world.duplicate(1, "o7");
    let told = world.sent_kinds();
    assert!([(1, "PRUNE"), (2, "GRAFT")].iter().all(|word| told.contains(word)), "{told:?}");
}

#[test]
fn a_temporary_link_does_not_replace_a_parent() {
    let mut world = World::new(&["a", "b"]);
    world.push.on_temporary(LinkId(2), false);
    world.news(1, "b");
    world.news(2, "b");
    world.ready();
    world.flush();
    world.duplicate(1, "b");
    assert_eq!(world.sent_kinds(), [], "what waits for confirmation comes over it as well");
    world.push.on_link_down(world.now, LinkId(1));
    assert_eq!(world.sent_kinds(), [(2, "GRAFT")], "but it is asked when that is lost");
}

#[test]
fn a_copy_that_came_by_trees_alone_makes_a_parent_where_a_repair_was_faster() {
    for (repaired, chosen) in [(false, true), (true, false)] {
        let mut world = World::new(&["a", "b"]);
        world.put("z", "t");
        world.push.on_duplicate(world.now, LinkId(1), &name("z"), repaired);
        world.duplicate(2, "z");
        assert_eq!(world.sent_kinds().contains(&(2, "PRUNE")), chosen);
    }
}

#[test]
fn a_parent_adopted_for_a_duplicate_is_grafted_if_it_may_depend_on_us() {
    for (pruned, asks) in [(false, true), (true, false)] {
        let mut world = World::new(&["a", "b"]);
        world.news(1, "z");
        world.push.on_link_down(world.now, LinkId(1));
        world.flush();
        world.ready();
        world.flush();
        if pruned {
            world.push.on_prune(LinkId(2), &Prune { origins: vec![name("z")], all_but: None });
        }
        world.duplicate(2, "z");
        assert_eq!(world.sent_kinds().contains(&(2, "GRAFT")), asks, "it may have chosen us by another update");
    }
}

#[test]
fn a_new_parent_is_grafted_unless_push_is_late() {
    for late in [false, true] {
        let mut world = World::new(&["a", "b"]);
        world.news(1, "z");
        world.news(2, "z");
        if late {
            (0..100).for_each(|_| world.push.lag.on_pushed(Duration::from_secs(1)));
        }
        world.flush();
        world.duplicate(1, "z");
        let told = world.sent_kinds();
        assert_eq!((told.contains(&(1, "PRUNE")), told.contains(&(2, "GRAFT"))), (true, !late), "{told:?}");
    }
}

#[test]
fn a_peer_that_grafts_us_is_no_better_parent() {
    for asks in [true, false] {
        let mut world = World::new(&["a", "b"]);
        world.news(1, "z");
        world.news(2, "z");
        world.flush();
        if asks {
            world.push.on_graft(world.now, LinkId(2), &Graft { origins: vec![name("z")] });
        }
        world.duplicate(1, "z");
        assert_eq!(world.sent_kinds().contains(&(1, "PRUNE")), !asks);
    }
}

#[test]
fn the_first_prune_reflects_the_state_at_send_time() {
    let (mut world, _) = with_a_new_link(40, 0);
    world.push.on_link_up(world.now, LinkId(3), &name("c"), false);
    world.missed(3, "o7");
    world.ready();
    let told: Vec<Message> = world.flush().into_iter().filter(|(link, _)| *link == 3).map(|(_, m)| m).collect();
    let all_but = Some(vec![name("o7")]);
    assert_eq!(told[0], Message::Gossip(GossipMessage::Prune(Prune { origins: vec![], all_but })));
    world.push.on_forgotten(&name("o8"));
    world.push.on_link_up(world.now, LinkId(4), &name("d"), false);
    let told: Vec<Message> = world.flush().into_iter().filter(|(link, _)| *link == 4).map(|(_, m)| m).collect();
    let all_but = Some(vec![name("o7")]);
    assert_eq!(told, [Message::Gossip(GossipMessage::Prune(Prune { origins: vec![], all_but }))], "and of the living");
}

#[test]
fn a_slow_neighbour_costs_keys_and_gets_the_newest_of_each_system_first() {
    let mut world = World::new(&["a"]);
    world.own("warm-up", false);
    assert_eq!(world.sent_kinds(), [(1, "SENSOR_UPDATE")], "at once when idle");
    for _ in 0..1000 {
        world.own("t1", false);
        world.own("t2", false);
        world.own("@leader", false);
        assert_eq!(world.sent_kinds(), [], "one flush at a time");
    }
    assert_eq!(world.push.waiting(), 3);
    world.push.on_ready(LinkId(1));
    world.now = world.now.max(world.push.deadline());
    let sent = world.flush();
    assert_eq!(keys(&sent, 1), ["me:@leader", "me:t1", "me:t2"]);
    let Some((_, Message::Gossip(GossipMessage::SensorUpdate(update)))) = sent.first() else { panic!("an update") };
    assert!(update.entries.iter().all(|entry| entry.stamp > Hlc::from_bits(2990)), "the newest");
    assert_eq!(world.push.deadline(), Mono::NEVER);
}

#[test]
fn only_a_node_with_few_links_and_time_to_spare_sends_bursts() {
    let messages_at_once = |peers: &[&str], behind_ms| {
        let mut world = World::new(peers);
        world.now = world.now + Duration::from_secs(1);
        world.push.on_behind(Duration::from_millis(behind_ms));
        let mut count = 0;
        for _ in 0..100 {
            world.own("t", false);
            count += keys(&world.flush(), 1).len();
            world.push.on_ready(LinkId(1));
        }
        count
    };
    assert_eq!(messages_at_once(&["a", "b"], 0), BURST as usize);
    assert_eq!(messages_at_once(&["a", "b"], 5), 1);
    assert_eq!(messages_at_once(&["a", "b", "c", "d", "e"], 0), 1);
}

#[test]
fn a_flush_keeps_to_its_bytes() {
    let mut world = World::new(&["a"]);
    world.push.params.gossip.flush_bytes = 1000;
    (0..100).for_each(|n| world.own(&format!("t{n}"), false));
    let first = keys(&world.flush(), 1).len();
    assert!((5..=15).contains(&first), "{first}");
    let mut rest = 0;
    while world.push.waiting() > 0 {
        world.ready();
        rest += keys(&world.flush(), 1).len();
    }
    assert_eq!(first + rest, 100);
}

#[test]
fn a_node_that_waits_for_confirmation_asks_every_neighbour_pruned_or_not() {
    let mut world = World::new(&["a", "b"]);
    world.push.on_prune(LinkId(1), &Prune { origins: vec![name("me")], all_but: None });
    world.own("t", false);
    assert_eq!(world.sent_kinds(), [(2, "SENSOR_UPDATE")]);
    world.ready();
    world.own("t", true);
    world.push.on_prune(LinkId(1), &Prune { origins: vec![name("me")], all_but: None });
    let sent = world.flush();
    assert_eq!((keys(&sent, 1).len(), keys(&sent, 2).len()), (1, 1));
}

#[test]
fn entries_of_region_scope_stay_in_their_region() {
    let mut world = World::new(&["a"]);
    world.push.on_link_up(world.now, LinkId(2), &name("abroad"), true);
    let (key, entry) = world.put("me", "t");
    let entry = Entry { scope: Scope::Region, ..entry };
    world.push.offer(&key, entry.scope, Offer::Own { confirm: false }, |_| false);
    assert_eq!(world.sent_kinds(), [(1, "SENSOR_UPDATE")]);
}

#[test]
fn a_neighbour_whose_flush_is_under_way_waits_whatever_another_gets() {
    let mut world = World::new(&["a", "b"]);
    world.own("t1", false);
    assert_eq!(world.sent_kinds().len(), 2);
    world.push.on_ready(LinkId(2));
    world.now = world.now + Duration::from_millis(20);
    world.own("t2", false);
    assert_eq!(world.sent_kinds(), [(2, "SENSOR_UPDATE")]);
    world.push.on_ready(LinkId(1));
    assert_eq!(world.sent_kinds(), [(1, "SENSOR_UPDATE")]);
}

#[test]
fn a_peer_that_delivers_new_entries_is_never_pruned() {
    let mut world = World::new(&["a", "b"]);
    for link in [1, 2] {
        world.news(link, "z");
        world.news(link, "z");
        world.duplicate(link, "z");
        assert!(!world.sent_kinds().contains(&(link, "PRUNE")), "link {link}");
    }
}

#[test]
fn where_push_is_late_a_parent_that_brings_news_is_kept() {
    let mut world = World::new(&["a", "b", "c"]);
    world.news(1, "z");
    world.duplicate(2, "z");
    world.duplicate(3, "z");
    world.flush();
    (0..50).for_each(|_| world.push.lag.on_pushed(Duration::from_secs(1)));
    world.missed(2, "z");
    world.ready();
    world.flush();
    world.news(1, "z");
    world.now = world.now + Duration::from_secs(11);
    assert!(!world.sent_kinds().contains(&(3, "GRAFT")));
}

#[test]
fn every_channel_gets_its_turn_on_a_link_that_is_too_slow_for_all() {
    let mut world = World::new(&["a"]);
    world.push.params.gossip.flush_bytes = 1;
    let mut sent = Vec::new();
    for _ in 0..6 {
        ["x", "y", "z"].into_iter().for_each(|channel| world.own(channel, false));
        sent.extend(keys(&world.flush(), 1));
        world.ready();
    }
    sent.sort();
    assert_eq!(sent, ["me:x", "me:x", "me:y", "me:y", "me:z", "me:z"]);
}

#[test]
fn a_node_that_is_behind_collects_what_it_passes_on_but_not_its_own() {
    let mut world = World::new(&["a", "b"]);
    world.push.on_behind(Duration::from_secs(3600));
    let forward_shared = |world: &mut World, origin| {
        world.ready();
        world.news(1, origin);
        keys(&world.flush(), 2)
    };
    assert_eq!(forward_shared(&mut world, "x"), ["x:t"], "the link was idle");
    assert!(forward_shared(&mut world, "y").is_empty());
    world.now = world.now + PAUSE_MAX;
    assert_eq!(forward_shared(&mut world, "z"), ["y:t", "z:t"]);
    world.ready();
    world.own("t", false);
    assert_eq!(keys(&world.flush(), 2), ["me:t"]);
    world.push.on_behind(Duration::ZERO);
    // The pause that has begun runs out, and no other follows.
    world.now = world.now + PAUSE_MAX;
    assert_eq!(forward_shared(&mut world, "x"), ["x:t"]);
    assert_eq!(forward_shared(&mut world, "y"), ["y:t"]);
}

#[test]
fn all_links_pause_until_the_same_time_unless_many_entries_wait() {
    let mut world = World::new(&["a", "b"]);
    world.push.on_behind(Duration::from_secs(3600));
    let end = world.now + PAUSE_MAX;
    world.news(1, "x");
    world.flush();
    world.ready();
    world.news(2, "y");
    assert!(keys(&world.flush(), 1).is_empty(), "this link has sent nothing yet, and pauses with the other");
    world.news(1, "z");
    assert_eq!(world.push.deadline(), end);
    (1..ENTRIES_ENOUGH).for_each(|number| world.news(1, &format!("n{number}")));
    let sent = world.flush();
    assert_eq!((keys(&sent, 1).len(), keys(&sent, 2).len()), (0, ENTRIES_ENOUGH));
}

#[test]
fn a_system_entry_of_another_node_ends_the_pause() {
    let mut world = World::new(&["a", "b"]);
    world.push.on_behind(Duration::from_secs(3600));
    world.news(1, "x");
    world.flush();
    world.ready();
    let (key, entry) = world.put("y", "@node");
    world.push.offer(&key, entry.scope, Offer::From { link: LinkId(1), repaired: false }, |_| false);
    assert_eq!(keys(&world.flush(), 2), ["y:@node"]);
}

#[test]
fn a_site_that_moves_its_uplink_here_is_pushed_to_neighbours_that_had_pruned_it() {
    let mut world = World::new(&["a"]);
    world.push.on_prune(LinkId(1), &Prune { origins: vec![name("site")], all_but: None });
    let (key, entry) = world.put("site", "t");
    world.push.on_uplink_entry(LinkId(9), &name("site"));
    world.push.offer(&key, entry.scope, Offer::From { link: LinkId(9), repaired: false }, |_| false);
    assert_eq!(world.sent_kinds(), [(1, "SENSOR_UPDATE")]);
}

/// Lets readings of z come from the parent on link 1, ten seconds apart. Returns the links that were grafted meanwhile,
/// and the number of readings that were to be marked.
fn retested(world: &mut World, readings: usize) -> (Vec<u64>, usize) {
    let (mut links, mut marks) = (Vec::new(), 0);
    for _ in 0..readings {
        world.now = world.now + Duration::from_secs(10);
        marks += usize::from(world.push.retest_links(world.now, &name("z")));
        links.extend(grafted(world));
    }
    (links, marks)
}

#[test]
fn a_new_link_is_tested_once_and_replaces_the_parent_only_if_it_is_faster() {
    for is_faster in [true, false] {
        let (mut world, _) = searching(&["b", "far1", "passing1"]);
        assert_eq!(retested(&mut world, 5), (vec![], 0), "not in its first minute");
        assert_eq!(retested(&mut world, 20), (vec![2], 0), "no child, no temporary link and none to another region");

        let (first, second) = if is_faster { (2, 1) } else { (1, 2) };
        world.news(first, "z");
        world.duplicate(second, "z");
        assert_eq!(world.push.parent_of(&name("z")), Some(LinkId(first)));
        assert!(world.sent_kinds().contains(&(second, "PRUNE")));
    }
}

#[test]
fn links_are_tested_again_when_the_path_has_changed_before_the_parent() {
    let (mut world, _) = searching(&["b"]);
    retested(&mut world, 7);
    world.duplicate(2, "z");

    world.push.on_overtaking_reading(LinkId(2), &name("z"));
    assert_eq!(retested(&mut world, 10), (vec![], 0), "that is not the parent");
    world.push.on_overtaking_reading(LinkId(1), &name("z"));
    assert_eq!(retested(&mut world, 10), (vec![2], 0));
}

#[test]
fn a_node_that_has_lost_its_parent_tests_its_other_links_and_tells_its_children_once() {
    let (mut world, _) = searching(&["b", "c", "d", "e"]);
    world.push.on_link_down(world.now, LinkId(1));
    let asked = grafted(&mut world);
    world.news(asked[0], "z");

    let (links, marks) = retested(&mut world, 20);
    assert!(links.len() == 1 && !asked.contains(&links[0]) && marks == 1, "{links:?} {marks}");
}

#[test]
fn no_link_is_tested_while_the_node_is_behind() {
    let (mut world, _) = searching(&["b"]);
    world.push.on_behind(Duration::from_millis(30));
    assert_eq!(retested(&mut world, 10), (vec![], 0));

    world.push.on_behind(Duration::ZERO);
    assert_eq!(retested(&mut world, 1), (vec![2], 0));
}
