//! The uplink of a site with an outpost (M3).

use super::metered::{filtered, first, held, put, uplinks};
use super::top::region;
use super::*;

#[test]
#[ignore = "long"]
fn a_gateway_takes_the_uplink_from_an_outpost_that_has_reached_the_hub_first() {
    let mut world = site_with_outpost();
    world.undialable = THREE.map(|hub| ("a1".to_owned(), hub.to_owned())).into();
    cut_uplink(&mut world);
    world.run_until(SECONDS(30), |w| holders(w) == ["a0"]);
    world.pass(SECONDS(10));

    world.undialable.clear();
    world.run_until(SECONDS(60), |w| holders(w) == ["a1"]);
    world.pass(SECONDS(90));
    assert_eq!(holders(&world), ["a1"], "the site keeps one link");
    assert!(world.nodes["gw-1"].view(world.now).regions.iter().all(|region| !region.stale));
}

#[test]
fn a_new_outpost_finds_its_region_and_then_drops_its_own_link() {
    let mut world = site_with_outpost();
    assert_eq!(holders(&world), ["a1"]);
    put(&mut world, "a0", 2.0, Ack::Memory);
    world.run_until(SECONDS(5), |w| held(w, "a1", "a0") == Some(2.0) && held(w, "gw-1", "a0") == Some(2.0));
}

#[test]
#[ignore = "long"]
fn an_outpost_keeps_an_uplink_while_the_gateway_of_its_site_is_dead() {
    let mut world = site_with_outpost();
    world.kill("a1");
    world.pass(SECONDS(30));
    put(&mut world, "a0", 2.0, Ack::Memory);
    world.run_until(SECONDS(5), |w| held(w, "gw-1", "a0") == Some(2.0));
}

#[test]
#[ignore = "long"]
fn an_uplink_ends_at_an_outpost_of_the_hub_only_if_that_is_the_first_bootstrap_address() {
    for (bootstrap, ends_at_outpost) in [(["gw-2", "post"], false), (["post", "gw-2"], true)] {
        let mut world = World::empty();
        let outpost = Grant::Outpost(Assignment { node: name("post"), region: Some(region("main")) });
        let gateway = Grant::Gateway(Assignment { node: name("a2"), region: Some(region("a")) });
        for (node, grant) in [("post", outpost), ("a2", gateway)] {
            world.roster.merge([(key_of(node), Line::new(grant, &name("gw-1"), Wall::default()))]);
        }
        let mut world = filtered(world, &[("a", 1)], |_| true);
        world.start_at("post", "main", &first(), 50, &["gw-2".to_owned()]);
        world.metered.insert("a2".to_owned());
        world.start_at("a2", "a", &first(), 51, &bootstrap.map(str::to_owned));
        world.pass(SECONDS(10));

        // For a while, only the outpost answers.
        world.undialable = THREE.map(|hub| ("a2".to_owned(), hub.to_owned())).into();
        world.kill("a1");
        world.pass(SECONDS(15));
        world.dialed.clear();
        world.pass(SECONDS(10));
        assert!(world.dialed.iter().all(|(_, to)| to.as_str() != "post"), "{:?}", world.dialed);
        world.undialable.clear();
        world.pass(SECONDS(15));

        let ends: Vec<bool> = uplinks(&world, "a").iter().map(|(_, hub)| hub == "post").collect();
        assert_eq!(ends, [ends_at_outpost], "{bootstrap:?}");
    }
}

/// A filtered site with the gateway `a1` and the outpost `a0`, which knows only the hub's address.
fn site_with_outpost() -> World {
    let mut world = World::empty();
    let grant = Grant::Outpost(Assignment { node: name("a0"), region: Some(region("a")) });
    world.roster.merge([(key_of("a0"), Line::new(grant, &name("gw-1"), Wall::default()))]);
    let mut world = filtered(world, &[("a", 1)], |_| true);
    world.metered.insert("a0".to_owned());
    world.start_at("a0", "a", &first(), 50, &["gw-2".to_owned()]);
    world.pass(SECONDS(30));
    world
}

fn holders(world: &World) -> Vec<String> {
    uplinks(world, "a").into_iter().map(|(holder, _)| holder).collect()
}

fn cut_uplink(world: &mut World) {
    let crosses = |from: &str, to: &str| from.starts_with('a') && to.starts_with("gw-");
    let link = world.links.iter().find(|(_, (from, to, _))| crosses(from, to)).map(|(link, _)| *link).unwrap();
    world.cut(link);
    world.drain();
}
