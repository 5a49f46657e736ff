//! Repair of sensors that write faster than `settle_after` (R12).

use super::*;

const MILLIS: fn(u64) -> Duration = Duration::from_millis;

#[test]
#[ignore = "long"]
fn while_push_is_lost_a_value_falls_behind_by_at_most_five_seconds() {
    // Many sensors make the exchange go by filters.
    for (period_ms, sensors) in [(40, 1), (300, 1), (900, 1), (1_500, 1), (500, 250)] {
        let mut world = writing_site();
        write(&mut world, sensors);
        world.tamper = losing_push(|_, to| to == "gw-3");

        for _ in 0..10_000 / period_ms {
            write(&mut world, sensors);
            world.pass(MILLIS(period_ms));

            assert!(age_at(&world, "gw-3") <= 5_000, "{} ms, with a period of {period_ms}", age_at(&world, "gw-3"));
        }
    }
}

#[test]
fn the_tree_of_a_fast_sensor_is_mended() {
    let mut world = writing_site();
    // The two others prune each other's copies. So without its own link, gw-3 gets the origin from nobody.
    for _ in 0..5 {
        write(&mut world, 1);
        world.pass(MILLIS(200));
    }
    world.tamper = losing_push(|from, to| from == "gw-1" && to == "gw-3");

    for _ in 0..30 {
        write(&mut world, 1);
        world.pass(MILLIS(200));
    }

    write(&mut world, 1);
    assert_eq!(age_at(&world, "gw-3"), age_at(&world, "gw-1"), "it comes at once by push, through gw-2");
}

#[test]
fn a_reading_that_push_is_about_to_bring_is_not_repaired() {
    let mut world = writing_site();
    write(&mut world, 1);
    world.pass(SECONDS(3));
    world.messages.clear();

    // The new reading is held up until gw-3 has sent the old one in a repair.
    world.tamper = losing_push(|_, to| to == "gw-3");
    let has_sent_old = |world: &World| {
        world.messages.iter().any(|(from, message)| {
            from == "gw-3"
                && matches!(message, Message::Gossip(GossipMessage::StateUpdate(update)) if !update.entries.is_empty())
        })
    };
    while !has_sent_old(&world) {
        write(&mut world, 1);
        world.pass(MILLIS(100));
    }
    world.tamper = Box::new(|_, _, message| Some(message));
    world.messages.clear();
    for _ in 0..50 {
        write(&mut world, 1);
        world.pass(MILLIS(100));
    }

    let asks_for_young =
        |message: &Message| matches!(message, Message::Gossip(GossipMessage::StateRequest(request)) if request.young);
    assert!(!world.messages.iter().any(|(_, message)| asks_for_young(message)));
}

fn writing_site() -> World {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
    world
}

/// gw-1 reads each of its sensors.
fn write(world: &mut World, sensors: usize) {
    let reading = Reading::new(20.0, world.now.wall);
    let readings = (0..sensors).map(|n| (Channel::new(&format!("temp-{n}")).unwrap(), reading.clone())).collect();
    world.queue.push_back(("gw-1".into(), Event::Sensed { readings }));
    world.drain();
}

/// The age of the first sensor's value at a gateway, in milliseconds.
fn age_at(world: &World, node: &str) -> i64 {
    let key = Key::new(name("gw-1"), Channel::new("temp-0").unwrap());
    world.now.wall.millis_after(world.nodes[node].replica().get(&key).unwrap().stamp.wall())
}

fn losing_push(is_broken: fn(&str, &str) -> bool) -> Box<Tamper> {
    Box::new(move |from, to, mut message| {
        if let Message::Gossip(GossipMessage::SensorUpdate(update)) = &mut message
            && is_broken(from, to)
        {
            update.entries.clear();
        }
        Some(message)
    })
}
