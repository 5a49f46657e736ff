//! What goes into the outboxes, and when it is sent.

use super::*;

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

#[test]
fn an_entry_that_bypassed_its_tree_skips_the_parent_unless_that_is_a_border_link() {
    for (border_links, expected) in [(&[][..], &[][..]), (&[LinkId(1)], &["z:t"])] {
        let mut world = World::new(&["a", "b"]);
        world.news(1, "z");
        world.flush();
        world.ready();
        world.push.set_border_links(border_links);

        let (key, entry) = world.put("z", "t");
        world.push.offer(&key, entry.scope, Offer::From { link: LinkId(2), repaired: true }, |_| false);

        assert_eq!(keys(&world.flush(), 1), expected);
    }
}
