//! The end of an upgrade.

use super::shared_tree::{as_released, at_level};
use super::*;
use crate::data::fusion::params::Edition;
use crate::interface::params::Params;

/// Whether the store of `node` may take the newest layout.
fn is_finished(world: &World, node: &str) -> bool {
    world.disks.get(node).is_some_and(|disk| disk.contains(&Record::UpgradeFinished))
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

#[test]
fn no_upgrade_is_finished_while_a_gateway_runs_the_version_before() {
    let mut world = World::new(&["gw-1"]);
    world.tamper = Box::new(|_, _, message| Some(as_released("gw-2", message)));
    let old = Params { bootstrap: vec!["gw-1".into()], ..params_of("gw-2", "main") };
    world.start_with("gw-2", old, 2);
    world.run_until(SECONDS(20), |w| w.nodes["gw-1"].view(w.now).members.len() == 2);
    let asked = world.ask("gw-1", Command::FinishUpgrade);
    let why = RefusedCommand::NotUpgraded("gw-2".to_owned());
    assert_eq!(world.reply(asked), Some(&Reply::Refused { why }));
    assert!(!is_finished(&world, "gw-1"));
}

#[test]
fn checkpoints_have_the_edition_that_all_gateways_of_the_region_know() {
    let edition = |world: &World| {
        let document = world.nodes["gw-1"].group()?.committed()?;
        Some(document.header().fused.as_ref()?.params.edition)
    };
    let mut world = World::new(&["gw-1"]);
    world.run_until(SECONDS(120), |w| edition(w) == Some(Edition::NEWEST));
    world.tamper =
        Box::new(|_, _, message| Some(as_released("gw-4", at_level(4, "gw-3", at_level(5, "gw-2", message)))));
    for (node, seed, common) in [("gw-2", 2, Edition::SIXTH), ("gw-3", 3, Edition::FIFTH), ("gw-4", 4, Edition::FOURTH)]
    {
        world.start_with(node, Params { bootstrap: vec!["gw-1".into()], ..params_of(node, "main") }, seed);
        world.run_until(SECONDS(120), |w| edition(w) == Some(common));
    }
}
