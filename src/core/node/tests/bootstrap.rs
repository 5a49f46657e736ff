//! Which cluster a new node founds or joins.

use super::*;

/// The first gateways of another site, `b-1` and `b-2`. The first has the address of a gateway that the cluster lost.
fn new_site(world: &mut World, node: &str, address: &str) {
    let main = RegionId::new("main").unwrap();
    let mut params = Params::new("lab", name(node), main.clone(), address.into());
    params.bootstrap = vec!["gw-3".into(), "b-2".into()];
    params.initial_voters = BTreeMap::from([(main, ["b-1", "b-2"].map(name).to_vec())]);
    world.start_with(address, params, 7 + address.len() as u128);
}

#[test]
fn an_address_is_dialed_again_after_a_connection_that_ended_before_its_hello() {
    let mut world = World::empty();
    world.tamper = Box::new(|_, _, _| None);
    for (store, node) in (1..).zip(THREE) {
        world.start(node, &THREE, store);
    }
    world.pass(SECONDS(4));

    world.tamper = Box::new(|_, _, message| Some(message));
    for link in world.links.keys().copied().collect::<Vec<_>>() {
        world.cut(link);
    }
    world.drain();

    world.run_until(SECONDS(20), |w| w.leader().is_some());
}

#[test]
fn a_new_site_founds_its_own_cluster_though_another_of_the_same_name_dials_it() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-1") >= Some(Index(1)));
    world.kill("gw-3");
    new_site(&mut world, "b-1", "gw-3");
    world.run_until(SECONDS(40), |w| !w.nodes["gw-3"].view(w.now).declined.is_empty());
    assert_eq!(world.nodes["gw-3"].view(world.now).cluster, None);
    new_site(&mut world, "b-2", "b-2");
    world.run_until(SECONDS(20), |w| w.committed("b-2") >= Some(Index(1)) && w.committed("gw-3").is_some());
    let cluster = |node: &str| world.nodes[node].view(world.now).cluster;
    assert_eq!(cluster("gw-3"), cluster("b-2"));
    assert_ne!(cluster("gw-3"), cluster("gw-1"));
    // Both sides report which peer they refuse.
    world.run_until(SECONDS(40), |w| !w.nodes["gw-1"].view(w.now).condition.refusals.is_empty());
}

#[test]
fn a_gateway_that_is_not_to_vote_at_first_joins_the_cluster_that_it_dials() {
    let mut world = World::new(&THREE);
    world.run_until(SECONDS(20), |w| w.committed("gw-1") >= Some(Index(1)));
    let main = RegionId::new("main").unwrap();
    for (node, voters) in [("gw-8", vec![]), ("gw-9", vec!["gw-0"])] {
        let voters = BTreeMap::from([(main.clone(), voters.into_iter().map(name).collect())]);
        world.start_at(node, "main", &voters, 30 + node.len() as u128, &["gw-1".to_owned()]);
        world.run_until(SECONDS(20), |w| w.nodes[node].view(w.now).cluster.is_some());
    }
}

#[test]
fn a_gateway_does_not_join_the_cluster_that_it_has_left_for_a_restored_one() {
    for has_left_this_one in [true, false] {
        let mut world = World::new(&THREE);
        world.run_until(SECONDS(30), |w| THREE.iter().all(|node| w.committed(node) >= Some(Index(1))));
        let cluster = world.nodes["gw-1"].sessions.cluster();
        let former = if has_left_this_one { cluster.unwrap() } else { Hash::of(b"another") };
        let key = Key::new(name("gw-3"), Channel::new(crate::data::alarm::carried::FORMER_CLUSTER).unwrap());
        let stamp = crate::data::hlc::Hlc::new(world.now.wall, 0);
        let value = crate::data::state::entry::Value::of(&former);
        let entry = crate::data::state::entry::Entry { value, stamp, scope: Scope::Region };
        world.kill("gw-3");
        let own = Record::Own(crate::data::state::entry::KeyedEntry::new(&key, &entry));
        world.disks.insert("gw-3".to_owned(), vec![own, Record::ClockMark(stamp)]);
        world.restart_in("gw-3", "main", &BTreeMap::from([(super::top::region("main"), THREE.map(name).to_vec())]));
        world.pass(SECONDS(30));
        assert_eq!(world.nodes["gw-3"].sessions.cluster(), if has_left_this_one { None } else { cluster });
    }
}
