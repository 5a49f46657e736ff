//! The search for a new parent, after one is lost or falls silent.

use super::*;
use crate::cluster::gossip::push::search::GRAFT_FANOUT;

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
        let sent = world.sent_kinds();
        world.ready();
        world.news(2, "z");
        (sent, keys(&world.flush(), link))
    };
    assert_eq!(asked_by(1), (vec![(2, "GRAFT"), (3, "GRAFT")], vec!["z:t".to_owned()]));
    assert_eq!(asked_by(3), (vec![], vec!["z:t".to_owned()]));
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
fn a_tree_counts_as_lost_only_while_its_origin_is_dead_or_has_just_returned() {
    let mut world = World::new(&["a", "b", "c"]);
    let (now, origin) = (world.now, name("z"));
    world.news(1, "z");
    world.push.on_link_down(now, LinkId(1));
    world.push.on_liveness(now, &origin, false);
    assert!(!world.push.has_lost_tree(now, &origin), "its origin lives");

    world.push.on_liveness(now, &origin, true);
    assert!(world.push.has_lost_tree(now + HEALING_TIME, &origin));

    world.push.on_liveness(now, &origin, false);
    assert!(world.push.has_lost_tree(now, &origin));
    assert!(!world.push.has_lost_tree(now + HEALING_TIME, &origin));
}
