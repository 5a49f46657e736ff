//! Which releases work together, and the end of an upgrade.

use serde_json::json;

use super::quiet::regions_with;
use super::*;
use crate::data::roster::Restore;
use crate::interface::message::session::ErrorCode;
use crate::interface::params::Params;

/// Whether `node` holds the announcement of gw-1.
fn is_finished(world: &World, node: &str) -> bool {
    world.nodes[node].replica().get(&Key::new(name("gw-1"), system::channel(system::UPGRADE))).is_some()
}

#[test]
fn an_upgrade_is_finished_on_all_gateways_also_on_one_that_comes_later() {
    let mut world = World::new(&["gw-1", "gw-2"]);
    world.run_until(SECONDS(60), |w| ["gw-1", "gw-2"].iter().all(|node| w.committed(node) >= Some(Index(1))));
    assert!(!is_finished(&world, "gw-1"));
    let asked = world.ask("gw-1", Command::FinishUpgrade);
    world.run_until(SECONDS(10), |w| w.reply(asked) == Some(&Reply::Done) && is_finished(w, "gw-2"));
    assert!(is_finished(&world, "gw-1"));
    let late = Params { bootstrap: vec!["gw-2".into()], ..params_of("gw-3", "main") };
    world.start_with("gw-3", late, 3);
    world.run_until(SECONDS(20), |w| is_finished(w, "gw-3"));
}

/// A cluster of gw-1, to which gw-2 with this software connects.
fn joined_by(software: &str) -> World {
    let mut world = World::new(&["gw-1"]);
    world.run_until(SECONDS(20), |w| w.committed("gw-1") >= Some(Index(1)));
    let params = Params { bootstrap: vec!["gw-1".into()], software: software.into(), ..params_of("gw-2", "main") };
    world.start_with("gw-2", params, 2);
    world
}

#[test]
fn a_gateway_older_than_0_3_0_is_refused_with_the_way_out() {
    let advice = "gw-2 runs 0.2.0; upgrade it to 0.3.0 first, or stop all gateways and upgrade them together";
    let mut world = joined_by("0.2.0+287f2b1");
    world.pass(SECONDS(20));

    let is_refusal = |message: &Message| matches!(message, Message::Session(SessionMessage::Error(error)) if error.code == ErrorCode::Version);
    assert!(world.messages.iter().any(|(node, message)| node == "gw-1" && is_refusal(message)));
    let view = world.nodes["gw-1"].view(world.now);
    assert_eq!((view.members.len(), &view.condition.refused_peers[..]), (1, &[name("gw-2")][..]));
    assert!(view.condition.refusals[0].ends_with(advice), "{:?}", view.condition.refusals);
    assert_eq!(world.nodes["gw-2"].view(world.now).refused.as_deref(), Some(advice));
}

#[test]
fn later_releases_and_other_implementations_are_admitted() {
    for software in ["0.3.0", "0.10.0+abc", "peer.py"] {
        let mut world = joined_by(software);
        world.run_until(SECONDS(20), |w| w.committed("gw-2") >= Some(Index(1)));
        assert!(world.nodes["gw-1"].view(world.now).condition.refusals.is_empty(), "{software}");
    }
}

/// This version reads few of these fields, so no other test would miss them.
#[test]
fn the_fields_that_released_versions_send_are_sent() {
    let world = regions_with(2, 1, 0, |params| params.scope = Scope::Region);
    let node = &world.nodes["r0-1"];
    let published = |channel| -> serde_json::Value {
        node.replica().get(&Key::new(name("r0-1"), system::channel(channel))).unwrap().value.read().unwrap()
    };

    let info = published(system::NODE);
    assert!(info["level"].as_u64() >= Some(6), "{info}");
    assert_eq!(info["checkpoint_ms"], node.params().consensus.checkpoint_interval.as_millis() as u64);
    assert_eq!((&info["cross_ms"], &info["regional"]), (&json!([5_000, 12_000]), &json!(true)));

    let own = node.replica().member(&name("r0-1")).unwrap().clone();
    let info = json!(system::NodeInfo { signs: true, confirms: true, ..own });
    assert_eq!((&info["signs"], &info["confirms"]), (&json!(true), &json!(true)));
    assert_eq!((system::UPGRADE, json!(system::Upgrade { finished: 3 })), ("@upgrade", json!({ "finished": 3 })));

    let hello = json!({
        "versions": [1, 1], "cluster": Hash::of(b"lab"), "name": "lab", "node": "gw-1", "store": StoreId(1), "region": "main",
        "start": [1, 0], "life": 1, "addr": "gw-1", "software": "0.3.0", "wall": 5,
    });
    let hello: crate::interface::message::session::Hello = serde_json::from_value(hello).unwrap();
    let restore = Restore { at: Wall::from_millis(3), cluster: hello.cluster.unwrap(), by: name("gw-2") };
    let hello = hello.with_restore(Some(&restore)).with_used_time(Wall::from_millis(9));
    assert_eq!(hello.software, "0.3.0;restored=3,gw-2;time=9");
    assert_eq!(node.params().versions, (1, 1));

    let dictionary = include_bytes!("../../interface/message/uplink_dictionary.txt");
    assert_eq!(Hash::of(dictionary).to_string(), "710025b65e84e29105c4f9ec837a5a07c7f60af745ad6dab3d73d88a60244b78");
}
