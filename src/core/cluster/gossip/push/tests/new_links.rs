//! What a new or temporary link carries at first.

use super::*;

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
    let sent = world.flush().into_iter().filter(|(link, _)| *link == 2).map(|(_, message)| message).collect();
    (world, sent)
}

#[test]
fn a_new_link_gets_a_compact_prune_for_many_origins() {
    let (_, sent) = with_a_new_link(40, 2);
    let all_but = Some(vec![name("p0"), name("p1")]);
    assert_eq!(sent, [Message::Gossip(GossipMessage::Prune(Prune { origins: vec![], all_but }))]);
    for (learned, others) in [(31, 0), (40, 11)] {
        let (_, sent) = with_a_new_link(learned, others);
        let [Message::Gossip(GossipMessage::Prune(prune))] = &sent[..] else { panic!("{sent:?}") };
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
    let sent = world.sent_kinds();
    assert!([(1, "PRUNE"), (2, "GRAFT")].iter().all(|word| sent.contains(word)), "{sent:?}");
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
fn the_first_prune_reflects_the_state_at_send_time() {
    let (mut world, _) = with_a_new_link(40, 0);
    world.push.on_link_up(world.now, LinkId(3), &name("c"), false);
    world.missed(3, "o7");
    world.ready();
    let sent: Vec<Message> = world.flush().into_iter().filter(|(link, _)| *link == 3).map(|(_, m)| m).collect();
    let all_but = Some(vec![name("o7")]);
    assert_eq!(sent[0], Message::Gossip(GossipMessage::Prune(Prune { origins: vec![], all_but })));
    world.push.on_forgotten(&name("o8"));
    world.push.on_link_up(world.now, LinkId(4), &name("d"), false);
    let sent: Vec<Message> = world.flush().into_iter().filter(|(link, _)| *link == 4).map(|(_, m)| m).collect();
    let all_but = Some(vec![name("o7")]);
    assert_eq!(sent, [Message::Gossip(GossipMessage::Prune(Prune { origins: vec![], all_but }))], "and of the living");
}
