//! Disks that are set back to older copies (C9).

use super::*;

fn voters() -> BTreeMap<RegionId, Vec<NodeId>> {
    BTreeMap::from([(RegionId::new("main").unwrap(), THREE.map(name).to_vec())])
}

/// Restarts gw-1 and gw-2 on older copies of their disks, and gw-3 on its current disk once the other two have
/// committed `index`. Also returns the last position that gw-3 had committed before.
fn set_back_two(index: u64) -> (World, Position) {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(3))));
    let copies = world.disks.clone();
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(6))));
    let held = world.nodes["gw-3"].group().unwrap().hard().committed.unwrap();
    THREE.iter().for_each(|node| world.kill(node));
    for node in ["gw-1", "gw-2"] {
        world.disks.insert(node.to_owned(), copies[node].clone());
        world.restart_in(node, "main", &voters());
    }
    world.run_until(SECONDS(120), |w| w.committed("gw-1") >= Some(Index(index)));
    world.restart_in("gw-3", "main", &voters());
    (world, held)
}

#[test]
#[ignore = "long"]
fn a_node_with_commits_that_others_lost_reports_it_and_stops_deciding() {
    for index in [4, 7, 12] {
        let (mut world, held) = set_back_two(index);
        let noticed = |w: &World| w.nodes["gw-3"].group().unwrap().fork().map(|fork| fork.ours);
        world.run_until(SECONDS(120), |w| noticed(w).is_some());
        assert_eq!(noticed(&world), Some(held), "the others had committed {index}");
        let accepted = world.nodes["gw-3"].group().unwrap().hard().accepted;
        let before = world.committed("gw-1").unwrap();
        world.run_until(SECONDS(60), |w| w.committed("gw-1") >= Some(Index(before.get() + 2)));
        assert_eq!(world.nodes["gw-3"].group().unwrap().hard().accepted, accepted);
        // A restart changes nothing.
        world.kill("gw-3");
        world.restart_in("gw-3", "main", &voters());
        assert_eq!(noticed(&world), Some(held));
        world.run_until(SECONDS(60), |w| w.committed("gw-1") >= Some(Index(before.get() + 4)));
        assert_eq!(world.nodes["gw-3"].group().unwrap().hard().accepted, accepted);
    }
}

#[test]
fn one_disk_that_is_set_back_catches_up() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(3))));
    let copy = world.disks["gw-3"].clone();
    world.run_until(SECONDS(60), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(6))));
    world.kill("gw-3");
    world.disks.insert("gw-3".to_owned(), copy);
    world.restart_in("gw-3", "main", &voters());
    world.run_until(SECONDS(60), |w| w.committed("gw-3") >= Some(Index(9)));
    assert!(THREE.iter().all(|node| world.nodes[*node].group().unwrap().fork().is_none()));
}
