//! Which link becomes the parent of an origin, and which links are pruned.

use super::*;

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
fn a_newer_start_clears_what_was_learned_of_an_origin() {
    let mut world = World::new(&["a", "b", "c"]);
    world.push.on_start(&name("z"), Hlc::from_bits(1));
    world.news(1, "z");
    world.duplicate(2, "z");
    world.push.on_prune(LinkId(3), &Prune { origins: vec![name("z")], all_but: None });
    world.flush();
    world.push.on_start(&name("z"), Hlc::from_bits(1));
    assert_eq!(world.sent_kinds(), [], "the same incarnation");
    world.push.on_start(&name("z"), Hlc::from_bits(2));
    assert_eq!(world.sent_kinds(), [(2, "GRAFT")]);
    world.ready();
    world.news(2, "z");
    assert_eq!(world.sent_kinds(), [(1, "SENSOR_UPDATE"), (3, "SENSOR_UPDATE")], "and the second is the parent now");
    world.duplicate(1, "z");
    assert_eq!(world.sent_kinds(), [(1, "PRUNE")]);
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
        let sent = world.sent_kinds();
        assert_eq!((sent.contains(&(1, "PRUNE")), sent.contains(&(2, "GRAFT"))), (true, !late), "{sent:?}");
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
fn a_faster_link_replaces_a_parent_unless_that_is_the_border_link() {
    for (is_border, pruned_link) in [(true, 2), (false, 1)] {
        let mut world = World::new(&["far", "near"]);
        world.news(1, "z");
        world.news(2, "z");

        if is_border {
            world.push.on_border_entry(LinkId(1), &name("z"));
        }
        world.duplicate(1, "z");
        world.duplicate(2, "z");

        let prunes: Vec<_> = world.sent_kinds().into_iter().filter(|(_, kind)| *kind == "PRUNE").collect();
        assert_eq!(prunes, [(pruned_link, "PRUNE")], "border link: {is_border}");
    }
}

#[test]
fn a_border_link_carries_an_origin_of_our_region_although_it_was_pruned_and_other_links_do_not() {
    let mut world = World::new(&["near", "border", "spare"]);
    let prune = Prune { origins: vec![name("z")], all_but: None };
    world.push.on_prune(LinkId(2), &prune);
    world.push.on_prune(LinkId(3), &prune);
    world.push.set_border_links(&[LinkId(2)]);

    world.push.open_border_links(&name("z"));
    world.news(1, "z");

    assert_eq!(world.sent_kinds(), [(2, "SENSOR_UPDATE")]);
}
