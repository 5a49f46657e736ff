//! Many nodes on fixed links that are congested for a while, so that copies and repairs overtake the trees.

use super::*;
use crate::data::hlc::Hlc;
use crate::data::state::entry::Value;
use crate::interface::effect::Effect;
use crate::interface::message::Message;
use crate::interface::writes::Writes;
use sensorctl_values::id::{Channel, RegionId, StoreId};
use sensorctl_values::reading::Reading;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Now, Wall};

const NODES: usize = 60;
/// The first nodes write.
const ORIGINS: usize = 30;
const TICK: Duration = Duration::from_millis(10);

/// A link has the number of the node at its other end.
struct Mesh {
    nodes: Vec<(Gossip, Replica)>,
    now: Now,
    rng: Rng,
    /// A message takes a random time up to this.
    delay_max: Duration,
    /// Sender, receiver and message, by the time of arrival.
    on_the_way: BTreeMap<Mono, Vec<(usize, usize, GossipMessage)>>,
    /// When the last message from one node to another arrives. None overtakes it.
    last_arrival: BTreeMap<(usize, usize), Mono>,
    /// Number of entries that push has sent.
    pushed: usize,
}

fn name(node: usize) -> NodeId {
    NodeId::new(&format!("n{node}")).unwrap()
}

fn key(origin: usize) -> Key {
    Key::new(name(origin), Channel::new("t").unwrap())
}

impl Mesh {
    /// A ring, and one more link from each node to a random one.
    fn new(seed: u64) -> Self {
        let region = RegionId::new("main").unwrap();
        let node = |node| {
            let params = Params::new("lab", name(node), region.clone(), "a:1".into());
            (Gossip::new(&params, BTreeMap::new()), Replica::new(params.clock_skew_max, params.retain, 256))
        };
        let mut mesh = Self {
            nodes: (0..NODES).map(node).collect(),
            now: Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1_700_000_000_000) },
            rng: Rng::new(seed),
            delay_max: TICK,
            on_the_way: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
            pushed: 0,
        };
        let pairs = (0..NODES).flat_map(|a| [(a, (a + 1) % NODES), (a, mesh.rng.below(NODES))]);
        let ends: BTreeSet<_> = pairs.filter(|(a, b)| a != b).flat_map(|(a, b)| [(a, b), (b, a)]).collect();
        for (here, there) in ends {
            let (link, node, region, addr) = (LinkId(there as u64), name(there), region.clone(), "b:1".into());
            let peer = Peer {
                link,
                node,
                store: StoreId(1),
                region,
                start: Hlc::ZERO,
                addr,
                dialed: None,
                founding: false,
                was_on_trial: false,
            };
            mesh.at(here, &mut |gossip, cx, replica| gossip.on_link_up(cx, replica, peer.clone()));
        }
        mesh
    }

    /// Lets a node act, and sends its messages.
    fn at(&mut self, node: usize, act: &mut dyn FnMut(&mut Gossip, &mut Cx<'_>, &mut Replica)) {
        let ((gossip, replica), now, mut fx) = (&mut self.nodes[node], self.now, Vec::new());
        let writes = &mut Writes::default();
        act(gossip, &mut Cx::for_test(now, &mut self.rng, writes, &mut fx), replica);
        gossip.take_facts();
        for effect in fx {
            let Effect::Send { link, message: Message::Gossip(message), notify } = effect else { continue };
            if let GossipMessage::SensorUpdate(update) = &message {
                self.pushed += update.entries.len();
            }
            let to = link.get() as usize;
            let arrival = self.last_arrival.entry((node, to)).or_insert(Mono::ZERO);
            *arrival = (now.mono + self.rng.between(TICK / 2, self.delay_max)).max(*arrival);
            self.on_the_way.entry(*arrival).or_default().push((node, to, message));
            if notify {
                self.at(node, &mut |gossip, cx, replica| gossip.on_link_ready(cx, replica, link));
            }
        }
    }

    fn pass(&mut self, millis: u64) {
        let end = self.now.mono + Duration::from_millis(millis);
        while self.now.mono < end {
            self.now = Now { mono: self.now.mono + TICK, wall: self.now.wall + TICK };
            while let Some(due) = self.on_the_way.first_entry().filter(|due| *due.key() <= self.now.mono) {
                for (from, to, message) in due.remove() {
                    let link = LinkId(from as u64);
                    self.at(to, &mut |gossip, cx, replica| gossip.on_message(cx, replica, link, message.clone()));
                }
            }
            for node in 0..NODES {
                if self.nodes[node].0.deadline() <= self.now.mono {
                    self.at(node, &mut |gossip, cx, replica| gossip.on_deadline(cx, replica));
                }
            }
        }
    }

    /// Every origin writes once.
    fn write(&mut self) {
        let wall = self.now.wall;
        let entry =
            Entry { value: Value::of(&Reading::new(1.0, wall)), stamp: Hlc::new(wall, 0), scope: Scope::Global };
        for origin in 0..ORIGINS {
            self.at(origin, &mut |gossip, cx, replica| {
                replica.insert_own(key(origin), entry.clone());
                gossip.on_local(cx, replica, &[(key(origin), Scope::Global)], false);
            });
        }
    }

    /// Nodes that lack the newest entry of an origin.
    fn lacking(&self, origin: usize) -> Vec<usize> {
        let held = |node: usize| self.nodes[node].1.held(&key(origin));
        (0..NODES).filter(|node| held(*node) != held(origin)).collect()
    }
}

#[test]
#[ignore = "long"]
fn after_congestion_push_alone_reaches_every_node_with_few_copies() {
    for seed in 0..4 {
        for (delay_ms, period_ms) in [(100, 20), (800, 300), (1000, 1500)] {
            let mut mesh = Mesh::new(seed);
            mesh.pass(3000);
            mesh.delay_max = Duration::from_millis(delay_ms);
            for _ in 0..4 {
                mesh.write();
                mesh.pass(period_ms);
            }
            mesh.pass(3000);
            mesh.delay_max = TICK;
            mesh.pass(6000);
            for _ in 0..2 {
                mesh.pushed = 0;
                mesh.write();
                // Less than `settle_after`, so no repair helps.
                mesh.pass(900);
                for origin in 0..ORIGINS {
                    assert_eq!(mesh.lacking(origin), [0; 0], "origin {origin}, seed {seed}, delay {delay_ms} ms");
                }
            }
            assert!(mesh.pushed * 100 <= ORIGINS * NODES * 105, "{} entries were pushed, seed {seed}", mesh.pushed);
        }
    }
}
