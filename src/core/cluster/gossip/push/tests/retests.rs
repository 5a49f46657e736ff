//! Pruned links get another chance to prove faster than the parent.

use super::*;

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

/// A node that is `age_s` old gets a second link, while 120 origins write once a second. Returns for each following
/// second for how many origins that link was grafted.
fn retests_per_second(age_s: u64, was_overloaded: bool) -> Vec<usize> {
    let origins: Vec<NodeId> = (0..120).map(|n| name(&format!("o{n}"))).collect();
    let mut world = World::new(&["a"]);
    for origin in &origins {
        world.news(1, origin.as_str());
    }
    world.push.on_shared_tree(world.now, &origins[0], Hlc::ZERO, was_overloaded);

    world.now = world.now + Duration::from_secs(age_s);
    world.push.on_link_up(world.now, LinkId(2), &name("b"), false);
    world.push.on_prune(LinkId(2), &Prune { origins: origins.clone(), all_but: None });
    world.flush();

    let mut counts = vec![0; 310];
    for count in &mut counts {
        for origin in &origins {
            world.push.retest_links(world.now, origin);
        }
        for (_, message) in world.flush() {
            if let Message::Gossip(GossipMessage::Graft(graft)) = message {
                *count += graft.origins.len();
            }
        }
        world.now = world.now + Duration::from_secs(1);
    }
    counts
}

#[test]
fn the_first_retests_are_spread_over_a_minute_and_later_ones_are_not_delayed() {
    assert_eq!(retests_per_second(0, false)[60..120], [2; 60]);
    assert_eq!(retests_per_second(600, false)[60], 120);
}

#[test]
fn a_region_that_has_been_overloaded_spreads_its_first_retests_over_four_minutes() {
    assert_eq!(retests_per_second(0, true)[60..300], [2, 0, 0, 0].repeat(60));
    assert_eq!(retests_per_second(600, true)[60], 120);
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
