//! A region whose root is short of processor time. Repairs are switched off, so whatever arrives has come by push.

use super::*;
use crate::cluster::gossip::SharedTreeState;
use crate::data::roster::{Assignment, Grant, Line};
use crate::interface::cx::with_test_cx;

const NODES: usize = 24;
/// Time between two writes in the region.
const STEP: Duration = Duration::from_millis(10);
const LATE: Duration = Duration::from_millis(500);

struct Region {
    world: World,
    /// Number of writes so far.
    written: usize,
    /// The channel of each write whose origin still runs. Each has its own, so that none replaces a lost one.
    keys: Vec<Key>,
}

pub(super) fn without_repairs(message: Message) -> Option<Message> {
    (!matches!(message, Message::Gossip(GossipMessage::StateDigest(_)))).then_some(message)
}

impl Region {
    /// Every node has written a few times, so that all trees are learned.
    fn new() -> Self {
        Self::of(NODES)
    }

    fn of(nodes: usize) -> Self {
        Self::in_world(World::new(&THREE), nodes)
    }

    fn in_world(mut world: World, nodes: usize) -> Self {
        (4..=nodes).for_each(|n| world.start(&format!("gw-{n}"), &THREE, n as u128));
        let mut region = Self { world, written: 0, keys: Vec::new() };
        region.pass(SECONDS(8));
        region.write_for(SECONDS(1));
        region.pass(SECONDS(3));
        region.world.tamper = Box::new(|_, _, message| without_repairs(message));
        region
    }

    fn pass(&mut self, time: Duration) {
        let end = self.world.now.mono + time;
        self.world.run_until(time, |world| world.now.mono >= end);
    }

    /// The nodes write in turn.
    fn write_for(&mut self, time: Duration) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            let node = self.world.nodes.keys().nth(self.written % self.world.nodes.len()).unwrap().clone();
            let channel = Channel::new(&format!("c{}", self.written)).unwrap();
            self.written += 1;
            self.keys.push(Key::new(name(&node), channel.clone()));
            let readings = vec![(channel, Reading::new(1.0, self.world.now.wall))];
            self.world.queue.push_back((node, Event::Sensed { readings }));
            self.world.drain();
            self.pass(STEP);
        }
    }

    /// The number of push messages per delivered entry while the nodes write for a second.
    fn messages(&mut self) -> f64 {
        self.world.messages.clear();
        self.write_for(SECONDS(1));
        let pushed = self.world.messages.iter().filter(|(_, message)| message.type_name() == "SENSOR_UPDATE");
        pushed.count() as f64 / (100 * (self.world.nodes.len() - 1)) as f64
    }

    fn tree(&self, node: &str) -> SharedTreeState<'_> {
        self.world.nodes[node].replication.shared_tree(self.world.now.mono)
    }

    fn root(&self) -> String {
        self.tree("gw-10").root.expect("a voter has become the root").to_string()
    }

    fn users(&self) -> usize {
        self.world.nodes.keys().filter(|node| self.tree(node).is_used).count()
    }

    /// The root is behind for this long, while the nodes write.
    fn strain(&mut self, time: Duration) {
        let root = self.root();
        self.world.queue.push_back((root.clone(), Event::Behind { by: LATE }));
        self.write_for(time);
        self.world.queue.push_back((root, Event::Behind { by: Duration::ZERO }));
        self.world.drain();
    }

    fn kill(&mut self, node: &str) {
        self.keys.retain(|key| key.origin.as_str() != node);
        self.world.kill(node);
        self.world.drain();
    }

    #[track_caller]
    fn assert_all_arrive(&mut self) {
        self.pass(Duration::from_millis(500));
        for (name, node) in &self.world.nodes {
            let lacking: Vec<&Key> = self.keys.iter().filter(|key| node.replica().get(key).is_none()).collect();
            assert!(lacking.is_empty(), "{name} lacks {lacking:?}");
        }
    }
}

#[test]
#[ignore = "long"]
fn readings_share_messages_during_a_load_peak_and_return_to_their_own_trees() {
    let mut region = Region::new();
    let before = region.messages();
    assert!(before > 0.9 && region.users() == 0, "{before} messages for each delivery");
    region.strain(SECONDS(2));
    let during = region.messages();
    assert!(during < 0.4 && region.users() == NODES, "{during} messages for each delivery");
    region.write_for(SECONDS(5));
    let after = region.messages();
    assert!((0.9..1.1).contains(&after) && region.users() == 0, "{after} messages for each delivery");
    region.assert_all_arrive();
}

#[test]
#[ignore = "long"]
fn nothing_is_lost_while_only_some_nodes_use_the_tree() {
    let mut region = Region::new();
    region.strain(SECONDS(2));
    let stamp = Hlc::new(region.world.now.wall, u16::MAX);
    let (root, now) = (name(&region.root()), region.world.now);
    // Every second node stops using the shared tree until the root's next announcement.
    for node in region.world.nodes.values_mut().filter(|node| node.me.node != root).step_by(2) {
        let unused = system::SharedTree { used: false };
        with_test_cx(now, &mut Vec::new(), |cx| node.replication.on_shared_tree(cx, &root, stamp, &unused));
    }
    assert_eq!(region.users(), NODES / 2);
    region.write_for(SECONDS(1));
    region.assert_all_arrive();
}

#[test]
#[ignore = "long"]
fn nothing_is_lost_with_a_node_in_the_tree_or_with_its_root() {
    // The overlay is random, and in some trees only voters have children.
    let with_inner_observer = |nodes| {
        let mut region = Region::of(nodes);
        region.strain(SECONDS(5));
        let root = region.root();
        let parent_of = |node: &Node| Some(region.world.links[&node.replication.parent_of(&name(&root))?].1.clone());
        let inner = region.world.nodes.values().filter_map(parent_of).find(|node| !THREE.contains(&node.as_str()))?;
        Some((region, root, inner))
    };
    let (mut region, root, inner) =
        (NODES..NODES + 5).rev().find_map(with_inner_observer).expect("a tree has several levels");
    for victim in [inner, root.clone()] {
        // The victim dies with entries that it has not forwarded.
        let silent = victim.clone();
        region.world.tamper = Box::new(move |from, _, message| without_repairs(message).filter(|_| from != silent));
        region.write_for(Duration::from_millis(300));
        region.kill(&victim);
        region.assert_all_arrive();
    }
    region.write_for(SECONDS(6));
    assert_ne!(region.root(), root);
    let messages = region.messages();
    assert!(messages < 0.4, "{messages} messages for each delivery under the new root");
    region.assert_all_arrive();
}

#[test]
#[ignore = "long"]
fn a_load_peak_that_returns_keeps_the_tree_in_use_until_the_load_ends() {
    let mut region = Region::new();
    region.strain(SECONDS(2));
    region.write_for(SECONDS(6));
    assert_eq!(region.users(), 0);
    region.strain(STEP);
    region.write_for(SECONDS(7));
    assert_eq!(region.users(), NODES);
    region.pass(SECONDS(6));
    assert_eq!(region.users(), 0);
}

#[test]
fn the_tree_is_not_used_after_one_stall_nor_for_few_readings() {
    let mut region = Region::new();
    region.write_for(SECONDS(1));
    region.strain(Duration::from_millis(100));
    assert_eq!(region.users(), 0);
    region.pass(SECONDS(3));
    region.world.queue.push_back((region.root(), Event::Behind { by: LATE }));
    region.pass(SECONDS(3));
    assert_eq!(region.users(), 0);
}

#[test]
#[ignore = "long"]
fn signed_readings_share_messages_and_pass_outposts() {
    let line = |number| {
        let node = format!("gw-{number}");
        let assignment = Assignment { node: name(&node), region: None };
        let grant = if number > THREE.len() { Grant::Outpost(assignment) } else { Grant::Gateway(assignment) };
        (world::key_of(&node), Line::new(grant, &name("gw-1"), Wall::default()))
    };
    let mut world = World::empty();
    world.roster = (1..=NODES).map(line).collect();
    (1..).zip(THREE).for_each(|(store, node)| world.start(node, &THREE, store));
    let mut region = Region::in_world(world, NODES);
    assert!(region.world.nodes.values().all(|node| node.replication.is_signing()));
    region.strain(SECONDS(2));
    let messages = region.messages();
    assert!(messages < 0.4 && region.users() == NODES, "{messages} messages for each delivery");
    region.assert_all_arrive();
}
