//! How system entries of other regions reach the observers of a large one (P20, L10).

use super::queries::{query, send};
use super::shared_tree::without_repairs;
use super::top::{names, region};
use super::*;
use crate::data::replica::Share;
use crate::interface::message::QueryMessage;

/// The large region, and the number of its gateways.
const HOME: &str = "a-";
const SIZE: usize = 24;

struct Fleet {
    world: World,
    voters: BTreeMap<RegionId, Vec<NodeId>>,
}

impl Fleet {
    /// The large region, `b-` with three voters, and seven regions of one gateway. Readings stay in their regions.
    fn new() -> Self {
        let sizes =
            [(HOME, 3), ("b-", 3)].into_iter().chain(["c-", "d-", "e-", "f-", "g-", "h-", "i-"].map(|it| (it, 1)));
        let voters: BTreeMap<_, _> = sizes.map(|(home, count)| (region(home), names(home, count))).collect();
        let mut world = World::empty();
        let observers = names(HOME, SIZE).split_off(3);
        for (store, node) in (1..).zip(voters.values().flatten().chain(&observers)) {
            let mut params = params_of(node.as_str(), &node.as_str()[..2]);
            let first = if observers.contains(node) {
                &voters[&region(HOME)]
            } else {
                &voters.values().flatten().cloned().collect()
            };
            params.bootstrap = first.iter().map(|n| n.as_str().into()).collect();
            (params.initial_voters, params.scope, params.consensus.voters_max) = (voters.clone(), Scope::Region, 3);
            world.start_with(node.as_str(), params, store);
        }
        world.pass(SECONDS(35));
        Self { world, voters }
    }

    fn observers(&self) -> Vec<String> {
        let observes = |node: &Node| node.group().is_some_and(|group| !group.is_voter());
        self.world.nodes.iter().filter(|(_, node)| observes(node)).map(|(name, _)| name.clone()).collect()
    }

    /// Kills a gateway and starts it again. From now on, whatever arrives in the large region has come by push.
    fn crash(&mut self, node: &str) {
        self.world.tamper =
            Box::new(|from, _, message| if from.starts_with(HOME) { without_repairs(message) } else { Some(message) });
        self.world.kill(node);
        self.world.pass(SECONDS(2));
        self.assert_observers_hold_all();
        self.world.restart_with(node, &node[..2], &self.voters, Scope::Region);
        self.world.pass(SECONDS(1));
        self.assert_observers_hold_all();
    }

    #[track_caller]
    fn assert_observers_hold_all(&mut self) {
        // Longer than a pause of the shared tree, but shorter than the time until the next top-level entry.
        self.world.pass(Duration::from_millis(300));
        let held = |node: &str| -> BTreeSet<(Key, Hlc)> {
            let all = self.world.nodes[node].replica().fingerprints(Share::Global);
            let of_b =
                all.filter(|(_, key, _)| key.origin.as_str().starts_with("b-") && key.channel.as_str() != system::TOP);
            of_b.map(|(_, key, entry)| (key.to_key(), entry.stamp)).collect()
        };
        self.observers().iter().for_each(|node| assert_eq!(held(node), held("c-1"), "{node}"));
    }

    /// The entries that were pushed, with their senders.
    fn pushed(&self) -> impl Iterator<Item = (&String, &KeyedEntry)> {
        self.world.messages.iter().flat_map(|(from, message)| {
            let entries = match message {
                Message::Gossip(GossipMessage::SensorUpdate(update)) => &update.entries[..],
                _ => &[],
            };
            entries.iter().map(move |entry| (from, entry))
        })
    }

    fn root(&self) -> String {
        self.world.nodes["a-10"].replication.shared_tree(self.world.now.mono).root.unwrap().to_string()
    }
}

#[test]
#[ignore = "long"]
fn observers_pass_on_news_of_a_crash_elsewhere_about_once() {
    let mut fleet = Fleet::new();
    fleet.world.messages.clear();
    fleet.crash("b-2");
    let observers = fleet.observers();
    let foreign = || fleet.pushed().filter(|(_, entry)| !entry.origin.as_str().starts_with(HOME));
    let distinct: BTreeSet<_> = foreign().map(|(_, entry)| (&entry.origin, entry.stamp)).collect();
    let sent = foreign().filter(|(from, _)| observers.contains(from)).count();
    assert!(distinct.len() >= 3 && sent <= distinct.len() * observers.len(), "{sent} of {}", distinct.len());
}

#[test]
#[ignore = "long"]
fn news_reach_all_observers_without_a_voter_and_without_the_root() {
    let mut fleet = Fleet::new();
    let root = fleet.root();
    let other = ["a-2", "a-3"].into_iter().find(|node| *node != root).unwrap();
    for (victim, elsewhere) in [(other, "b-2"), (root.as_str(), "b-3")] {
        fleet.world.kill(victim);
        fleet.crash(elsewhere);
        fleet.world.restart_with(victim, HOME, &fleet.voters, Scope::Region);
        fleet.world.tamper = Box::new(|_, _, message| Some(message));
        fleet.world.pass(SECONDS(5));
    }
}

#[test]
#[ignore = "long"]
fn only_voters_tell_other_regions_of_a_suspicion() {
    let mut fleet = Fleet::new();
    fleet.world.messages.clear();
    fleet.world.kill("a-2");
    fleet.world.pass(SECONDS(1));
    let suspicions =
        || fleet.pushed().map(|(_, it)| it).filter(|it| it.channel == system::suspect_channel(&name("a-2")));
    let by = |scope| -> BTreeSet<&str> {
        suspicions().filter(|it| it.scope == scope).map(|it| it.origin.as_str()).collect()
    };
    assert_eq!(by(Scope::Global), BTreeSet::from(["a-1", "a-3"]));
    assert!(!by(Scope::Region).is_empty());
    assert_eq!(fleet.world.nodes["e-1"].liveness_of(&name("a-2")), Some(crate::interface::view::Liveness::Dead));
}

#[test]
#[ignore = "long"]
fn queries_of_all_observers_reach_a_voter_whose_entries_came_on_the_shared_tree() {
    let mut fleet = Fleet::new();
    fleet.crash("b-2");
    for node in fleet.observers() {
        let arrived = send(&mut fleet.world, &node, QueryMessage::Query(query("b-2", Vec::new())));
        assert!(matches!(&arrived[..], [(at, QueryMessage::Query(_))] if at == "b-2"), "{node}: {arrived:?}");
    }
}
