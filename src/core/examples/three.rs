//! Three gateways in memory: `cargo run -p sensorctl-core --example three`.
//!
//! A [`Node`] has no clock, socket or disk. Its driver hands it [`Event`]s with the time, and carries out the
//! [`Effect`]s that it returns. This driver has a virtual clock, a queue for a network, and a map for each disk.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::{Ack, Command, Event};
use sensorctl_core::interface::hard_state::{Record, Recovered, StoreIdentity};
use sensorctl_core::interface::params::Params;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, Hash, LinkId, NodeId, RegionId, RequestId, StoreId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

/// The names of the gateways, which are also their addresses.
const NAMES: [&str; 3] = ["gw-1", "gw-2", "gw-3"];
/// The time that a message, a connection or a write takes.
const DELAY: Duration = Duration::from_millis(1);

fn main() {
    let mut cluster = Cluster::start();

    cluster.run_until(|cluster| cluster.leader().is_some());
    let leader = cluster.leader().expect("it was awaited");
    cluster.print(&format!("{leader} is elected in term {}", cluster.term_of(leader)));

    let key = cluster.write("gw-1", "freezer/temp", -18.5);
    cluster.print("gw-1 writes freezer/temp = -18.5, and asks for a checkpoint");
    cluster.run_until(|cluster| cluster.nodes.values().all(|node| node.replica().get(&key).is_some()));
    cluster.print("gossip has brought the reading to all three");

    cluster.run_until(|cluster| cluster.have_all_committed(1));
    cluster.print("a majority has committed a checkpoint with the reading, and all three hold it");

    let first_term = cluster.term_of(leader);
    cluster.nodes.remove(leader);
    cluster.print(&format!("{leader} loses power"));
    cluster.run_until(|cluster| cluster.leader().is_some());
    let successor = cluster.leader().expect("it was awaited");
    assert!(cluster.term_of(successor) > first_term);
    cluster.print(&format!("{successor} is elected in term {}", cluster.term_of(successor)));

    cluster.write(successor, "fridge/temp", 4.0);
    cluster.run_until(|cluster| cluster.have_all_committed(2));
    cluster.print("the other two have committed a checkpoint with a second reading");
}

type Name = &'static str;

struct Cluster {
    now: Now,
    /// The gateways that run.
    nodes: BTreeMap<Name, Node>,
    /// What happens at the next tick of the clock, in order.
    events: VecDeque<(Name, Event)>,
    /// The two ends of each connection.
    links: BTreeMap<LinkId, [Name; 2]>,
    /// The documents and bodies of checkpoints on each gateway's disk.
    disks: BTreeMap<(Name, Hash), Vec<u8>>,
    last_id: u64,
}

impl Cluster {
    fn start() -> Self {
        let now = Now { mono: Mono::ZERO, wall: Wall::from_millis(1_700_000_000_000) };
        let region = RegionId::new("main").expect("a valid name");

        let mut nodes = BTreeMap::new();
        for (seed, name) in (1..).zip(NAMES) {
            let mut params = Params::new("example", node_id(name), region.clone(), name.into());
            params.bootstrap = NAMES.map(Into::into).into();
            params.initial_voters.insert(region.clone(), NAMES.map(node_id).into());
            let store = StoreIdentity { id: StoreId(u128::from(seed)), fresh: true };
            nodes.insert(name, Node::recover(params, store, Recovered::default(), seed, now));
        }

        let events = NAMES.map(|name| (name, Event::Wake)).into();
        Self { now, nodes, events, links: BTreeMap::new(), disks: BTreeMap::new(), last_id: 0 }
    }

    /// Lets time pass until a condition holds.
    fn run_until(&mut self, holds: impl Fn(&Self) -> bool) {
        let timeout = self.now.mono + Duration::from_secs(30);
        while !holds(self) {
            assert!(self.now.mono < timeout, "the cluster makes no progress");
            self.now = Now { mono: self.now.mono + DELAY, wall: self.now.wall + DELAY };

            let due = self.nodes.iter().filter(|(_, node)| node.deadline() <= self.now.mono);
            self.events.extend(due.map(|(name, _)| (*name, Event::Wake)));
            for (name, event) in std::mem::take(&mut self.events) {
                let Some(node) = self.nodes.get_mut(name) else { continue };
                let mut effects = Vec::new();
                node.handle(event, self.now, &mut effects);
                for effect in effects {
                    self.perform(name, effect);
                }
            }
        }
    }

    /// Does what a node has asked for. The outcome comes back as an event.
    fn perform(&mut self, name: Name, effect: Effect) {
        match effect {
            Effect::Dial { addr } => {
                let Some(peer) = self.nodes.keys().copied().find(|peer| **peer == *addr && *peer != name) else {
                    return self.events.push_back((name, Event::DialFailed { addr, refused: false }));
                };
                let link = LinkId(self.next_id());
                self.links.insert(link, [name, peer]);
                self.events.push_back((peer, Event::LinkUp { link, dialed: None, key: None }));
                self.events.push_back((name, Event::LinkUp { link, dialed: Some(addr), key: None }));
            }
            Effect::Send { link, message, notify } => {
                let Some(&[one, other]) = self.links.get(&link) else { return };
                let peer = if one == name { other } else { one };
                self.events.push_back((peer, Event::Received { link, message: Box::new(message) }));
                self.events.extend(notify.then_some((name, Event::LinkReady { link })));
            }
            Effect::Hangup { link } => {
                let ends = self.links.remove(&link).into_iter().flatten();
                self.events.extend(ends.map(|end| (end, Event::LinkDown { link })));
            }
            Effect::Persist { seq, records } => {
                // A driver that restarts its nodes would also keep their votes, and give them back as `Recovered`.
                for record in records {
                    match record {
                        Record::Document(it) => self.disks.insert((name, it.hash()), it.bytes().into()),
                        Record::Body(it) => self.disks.insert((name, it.hash()), it.packed().to_vec()),
                        _ => None,
                    };
                }
                self.events.push_back((name, Event::Persisted { seq }));
            }
            Effect::Load { content, hash } => {
                let bytes = self.disks.get(&(name, hash)).cloned();
                self.events.push_back((name, Event::Loaded { content, hash, bytes }));
            }
            Effect::Compute { work } => self.events.push_back((name, Event::Computed { done: Box::new(work.run()) })),
            // The others are for clients, logs, alarms and the history.
            _ => {}
        }
    }

    /// Writes a reading as a client that waits for a checkpoint.
    fn write(&mut self, name: Name, channel: &str, value: f64) -> Key {
        let channel = Channel::new(channel).expect("a valid name");
        let readings = vec![(channel.clone(), Reading::new(value, self.now.wall))];
        let request = RequestId(self.next_id());
        self.events
            .push_back((name, Event::Asked { request, command: Command::Put { readings, ack: Ack::Checkpoint } }));
        Key::new(node_id(name), channel)
    }

    fn leader(&self) -> Option<Name> {
        self.nodes.iter().find(|(_, node)| node.is_leader()).map(|(name, _)| *name)
    }

    fn term_of(&self, name: Name) -> u64 {
        self.nodes[name].group().map_or(0, |group| group.hard().term.get())
    }

    /// True if each running gateway knows a committed checkpoint with this many readings.
    fn have_all_committed(&self, readings: u64) -> bool {
        let mut checkpoints = self.nodes.values().map(|node| node.group()?.committed());
        checkpoints.all(|checkpoint| checkpoint.is_some_and(|it| it.header().counts.readings == readings))
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn print(&self, step: &str) {
        println!("{:>6} ms  {step}", self.now.mono.as_micros() / 1000);
    }
}

fn node_id(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid name")
}

#[test]
fn the_example_runs_to_its_end() {
    main();
}
