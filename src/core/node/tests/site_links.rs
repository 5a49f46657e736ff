//! The links of joined regions: to each other (B7), and to a second gateway of their hub (B8).

use super::borders::{border_links, pushes_of, put_and_assert_pushed};
use super::top::{names, region};
use super::*;
use crate::data::roster::{Assignment, Grant, Line, Setting};
use crate::data::state::entry::Scope;
use crate::interface::params::Params;

/// A closed fleet whose sites have no vote. The gateways of the region `a` are `a1`, `a2` and so on.
pub(super) struct Chain {
    pub(super) world: World,
    stores: std::ops::RangeFrom<u128>,
}

impl Chain {
    /// A hub of this size, without sites.
    pub(super) fn new(hub_size: usize, configure: fn(&mut Params)) -> Self {
        let mut world = World::empty();
        for node in ["hub", "a", "b", "c", "d", "e", "f"].into_iter().flat_map(|home| names(home, 3)) {
            let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
            world.roster.merge([(key_of(node.as_str()), Line::new(grant, &node, Wall::default()))]);
        }
        let (id, no_votes) = world.roster.setting_note(Setting::SitesVote, false);
        world.roster.merge([(id, Line::new(no_votes, &name("hub1"), Wall::default()))]);
        world.configure = Box::new(move |params| {
            params.initial_voters = first_voters(hub_size);
            let known = if params.region.as_str() == "hub" { hub_size } else { 1 };
            params.bootstrap = names("hub", known).iter().map(|node| node.as_str().into()).collect();
            params.consensus.checkpoint_interval = SECONDS(60);
            configure(params);
        });

        let mut chain = Self { world, stores: 1.. };
        chain.start("hub", hub_size);
        chain.world.run_until(SECONDS(30), |w| w.committed("hub1") >= Some(Index(1)));
        chain.world.insist("hub1", &Command::Grow);
        chain
    }

    /// Adds sites of this size, and lets their links settle.
    pub(super) fn join(&mut self, sites: &[&str], size: usize) {
        for site in sites {
            self.start(site, size);
        }
        self.world.pass(SECONDS(5));

        for site in sites {
            self.world.insist("hub1", &Command::AddRegion { region: region(site), voters: names(site, size) });
        }
        self.world.pass(SECONDS(20));
    }

    fn start(&mut self, home: &str, size: usize) {
        for node in names(home, size) {
            self.world.start_in(node.as_str(), home, &BTreeMap::new(), self.stores.next().unwrap());
        }
    }

    /// The border links between sites, as `a1-b1`.
    fn direct_links(&self) -> Vec<String> {
        let mut links = Vec::new();
        for (node, running) in self.world.nodes.iter().filter(|(node, _)| !node.starts_with("hub")) {
            let peers = running.view(self.world.now).border_links;
            let peers = peers.iter().filter(|peer| node.as_str() < peer.as_str() && !peer.as_str().starts_with("hub"));
            links.extend(peers.map(|peer| format!("{node}-{peer}")));
        }
        links.sort();
        links
    }

    fn hub_peers(&self, node: &str) -> Vec<String> {
        let peers = self.world.nodes[node].sessions.peers();
        let mut peers: Vec<String> = peers.iter().map(ToString::to_string).filter(|it| it.starts_with("hub")).collect();
        peers.sort();
        peers
    }
}

fn first_voters(hub_size: usize) -> BTreeMap<RegionId, Vec<NodeId>> {
    BTreeMap::from([(region("hub"), names("hub", hub_size))])
}

#[test]
fn four_sites_are_linked_directly_and_with_a_fifth_each_uploads_one_copy() {
    let mut chain = Chain::new(1, |_| {});
    chain.join(&["a", "b", "c", "d"], 1);
    assert_eq!(chain.direct_links().len(), 6);
    put_and_assert_pushed(&mut chain.world, "a1", Ack::Memory);
    assert_eq!(pushes_of(&chain.world, "a1"), 4);

    chain.join(&["e"], 1);

    assert_eq!((chain.direct_links().len(), border_links(&chain.world)), (0, 5));
    for node in ["a1", "e1"] {
        put_and_assert_pushed(&mut chain.world, node, Ack::Memory);
        assert_eq!(pushes_of(&chain.world, node), 1, "{node}");
    }
}

#[test]
fn every_reading_arrives_while_the_fifth_site_joins() {
    let mut chain = Chain::new(1, |_| {});
    chain.join(&["a", "b", "c", "d"], 1);
    chain.start("e", 1);
    chain.world.pass(SECONDS(5));
    chain.world.ask("hub1", Command::AddRegion { region: region("e"), voters: names("e", 1) });

    let mut keys = Vec::new();
    for (number, node) in ["a1", "b1", "c1", "d1", "hub1"].into_iter().cycle().take(60).enumerate() {
        let channel = Channel::new(&format!("t{number}")).unwrap();
        let readings = vec![(channel.clone(), Reading::new(4.0, chain.world.now.wall))];
        chain.world.ask(node, Command::Put { readings, ack: Ack::Memory });
        keys.push(Key::new(name(node), channel));
        chain.world.pass(Duration::from_millis(250));
    }

    assert_eq!(chain.direct_links(), [""; 0]);
    let has_all = |node: &Node| keys.iter().all(|key| node.replica().get(key).is_some());
    chain.world.run_until(SECONDS(1), |w| w.nodes.values().all(has_all));
}

#[test]
fn among_many_sites_only_two_that_both_say_yes_are_linked() {
    let mut chain = Chain::new(1, |params| {
        params.uplink.direct_links = ["a", "b"].contains(&params.region.as_str()).then_some(true);
    });
    chain.join(&["a", "b", "c", "d", "e"], 1);

    assert_eq!(chain.direct_links(), ["a1-b1"]);
    put_and_assert_pushed(&mut chain.world, "a1", Ack::Memory);
    assert_eq!(pushes_of(&chain.world, "a1"), 2);
}

#[test]
fn a_site_that_says_no_is_linked_only_to_the_hub_whatever_the_hub_says() {
    let mut chain =
        Chain::new(1, |params| params.uplink.direct_links = Some(["b", "c"].contains(&params.region.as_str())));
    chain.join(&["a", "b", "c"], 1);

    assert_eq!((chain.direct_links(), border_links(&chain.world)), (vec!["b1-c1".to_owned()], 4));
    put_and_assert_pushed(&mut chain.world, "a1", Ack::Memory);
    assert_eq!(pushes_of(&chain.world, "a1"), 1);
}

#[test]
fn a_link_that_an_unwanted_partner_dials_stays_open_and_carries_no_readings() {
    let mut chain = Chain::new(1, |params| params.uplink.direct_links = Some(params.region.as_str() != "a"));
    chain.join(&["a", "b"], 1);

    // A partner that has not learned of the choice keeps its link.
    for _ in 0..300 {
        chain.world.nodes.get_mut("b1").unwrap().replication.gossip_mut().pin_if_reachable(&[name("a1")]);
        chain.world.pass(Duration::from_millis(100));
    }
    let link = chain.world.nodes["a1"].sessions.link_of(&name("b1"));
    chain.world.pass(SECONDS(70));

    assert!(link.is_some() && link == chain.world.nodes["a1"].sessions.link_of(&name("b1")));
    assert_eq!(chain.direct_links(), [""; 0]);
    put_and_assert_pushed(&mut chain.world, "a1", Ack::Memory);
    assert_eq!(pushes_of(&chain.world, "a1"), 1);
}

#[test]
#[ignore = "long"]
fn the_choice_of_a_site_outlasts_the_gateway_that_has_the_setting() {
    for (with_setting, links) in [("a1", 0), ("a3", 0), ("none", 1)] {
        let mut chain = Chain::new(1, |_| {});
        let common = std::mem::replace(&mut chain.world.configure, Box::new(|_| {}));
        chain.world.configure = Box::new(move |params| {
            common(params);
            params.uplink.direct_links = (params.node.as_str() == with_setting).then_some(false);
        });
        chain.join(&["a"], 3);
        chain.join(&["b"], 1);
        assert_eq!(chain.direct_links().len(), links, "{with_setting}");

        chain.world.kill("a1");
        chain.world.pass(SECONDS(15));
        assert_eq!((chain.direct_links().len(), border_links(&chain.world)), (links, 2 + links), "{with_setting}");
    }
}

#[test]
#[ignore = "long"]
fn a_dead_site_counts_also_after_its_entries_have_expired() {
    let mut chain = Chain::new(1, |params| params.retain = SECONDS(30));
    chain.join(&["a", "b", "c", "d", "e"], 1);

    chain.world.kill("e1");
    for _ in 0..10 {
        chain.world.pass(SECONDS(10));
        assert_eq!(chain.direct_links(), [""; 0]);
    }
    assert!(chain.world.nodes["a1"].replica().member(&name("e1")).is_none());

    chain.world.insist("hub1", &Command::RemoveRegion { region: region("e") });
    chain.world.run_until(SECONDS(30), |w| border_links(w) == 10);
}

#[test]
#[ignore = "long"]
fn filtered_and_metered_sites_do_not_count_dead_or_alive_and_keep_their_one_link() {
    let mut chain = Chain::new(3, |params| {
        params.retain = SECONDS(30);
        params.uplink.filtered = params.region.as_str() == "e";
        params.uplink.metered = params.region.as_str() == "f";
        params.uplink.direct_links = (params.uplink.filtered || params.uplink.metered).then_some(true);
    });
    chain.join(&["a", "b", "c", "d", "e", "f"], 1);
    chain.world.pass(SECONDS(20));
    assert_eq!(chain.direct_links().len(), 6);
    for node in ["e1", "f1"] {
        assert_eq!(chain.world.nodes[node].sessions.peers().len(), 1, "{node}");
        let border = Key::new(name(node), system::channel(system::BORDER));
        assert!(chain.world.nodes[node].replica().get(&border).is_none(), "{node}");
    }

    chain.world.kill("e1");
    chain.world.pass(SECONDS(100));
    assert!(chain.world.nodes["a1"].replica().member(&name("e1")).is_none());
    assert_eq!(chain.direct_links().len(), 6);
}

#[test]
#[ignore = "long"]
fn a_site_behind_nat_has_two_links_to_the_hub_after_its_gateways_were_restarted_in_turn() {
    let configurations: [fn(&mut Params); 2] = [|_| {}, |params| params.scope = Scope::Region];
    for configure in configurations {
        let mut chain = Chain::new(3, configure);
        let sites = ["a1", "b1", "c1"];
        for from in sites.into_iter().chain(["hub1", "hub2", "hub3"]) {
            chain.world.undialable.extend(sites.map(|to| (from.into(), to.into())));
        }
        chain.join(&["a", "b", "c"], 1);

        for node in ["hub3", "hub2"] {
            chain.world.kill(node);
            chain.world.pass(SECONDS(20));
            chain.world.restart_in(node, "hub", &first_voters(3));
            chain.world.pass(SECONDS(3));
        }

        for site in sites {
            let peers = chain.hub_peers(site);
            assert!(peers.len() >= 2, "{site}: {peers:?}");
            let has_border = chain.world.nodes[site].params().scope == Scope::Global;
            assert!(!has_border || peers.contains(&"hub2".to_owned()), "{site} lacks the successor: {peers:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_gateway_of_the_hub_that_a_site_cannot_dial_is_seldom_tried_and_not_suspected() {
    let mut chain = Chain::new(3, |params| params.gossip.cross_links = 1);
    chain.world.undialable = [("a1", "hub2"), ("hub2", "a1")].map(|(from, to)| (from.into(), to.into())).into();
    chain.join(&["a"], 1);

    chain.world.dialed.clear();
    chain.world.pass(SECONDS(100));

    assert!(!chain.world.dialed.contains(&("a1".to_owned(), "hub2".to_owned())), "{:?}", chain.world.dialed);
    assert_eq!(chain.world.nodes["a1"].replication.liveness_of(&name("hub2")), Some(Liveness::Alive));
}

#[test]
fn a_gateway_behind_nat_is_not_suspected_for_unanswered_dials_until_its_site_dies() {
    let mut chain = Chain::new(1, |_| {});
    for site in ["a1", "a2", "a3"] {
        chain.world.undialable.extend(["hub1", "b1"].map(|from| (from.into(), site.into())));
        chain.world.undialable.insert((site.into(), "b1".into()));
    }
    chain.join(&["a"], 3);
    chain.join(&["b"], 1);
    let site = ["a1", "a2", "a3"].map(name);

    chain.world.notices.clear();
    chain.world.dialed.clear();
    let dial_site = |world: &mut World| {
        for node in &site {
            world.nodes.get_mut("b1").unwrap().replication.gossip_mut().want(world.now.mono, node);
        }
    };
    dial_site(&mut chain.world);
    chain.world.pass(SECONDS(12));
    let dialed = chain.world.dialed.iter().filter(|(from, to)| from == "b1" && to.starts_with('a'));
    assert!(dialed.map(|(_, to)| to).collect::<BTreeSet<_>>().len() >= 2);
    assert!(!chain.world.notices.iter().any(|(_, notice)| matches!(notice, Notice::Suspected { .. })));

    for node in &site {
        chain.world.kill(node.as_str());
    }
    chain.world.pass(SECONDS(10));
    dial_site(&mut chain.world);
    let is_dead = |w: &World, node| w.nodes["b1"].replication.liveness_of(node) == Some(Liveness::Dead);
    chain.world.run_until(SECONDS(20), |w| site.iter().all(|node| is_dead(w, node)));
}
