//! Very many full gateways in virtual time, to measure how updates spread.
//!
//! To be small and quick, it has no oracles; [`crate::cluster`] checks the rules with fewer gateways. Handling a
//! message takes no time: the results show what the links and the protocol cost, not the processors. Links behave as
//! TCP does: they keep the order, and a lost message arrives late and delays those behind it.
//!
//! Invariant: runs of the same plan are identical.

mod fault;
mod hub;
mod links;
mod partition;
mod places;

use std::collections::BTreeMap;

use crate::crowd::fault::Incident;
use crate::crowd::partition::Partition;
use crate::queue::Queue;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::roster::Roster;
use sensorctl_core::data::state::entry::{Key, KeyedEntry};
use sensorctl_core::data::system::{self, Addr};
use sensorctl_core::interface::effect::{Effect, StopReason};
use sensorctl_core::interface::event::{Command, Event, Reply};
use sensorctl_core::interface::hard_state::{Record, Recovered, StoreIdentity};
use sensorctl_core::interface::message::Message;
use sensorctl_core::interface::message::content::Content;
use sensorctl_core::interface::params::{GossipParams, Params};
use sensorctl_core::interface::view::Activity;
use sensorctl_core::interface::work::Done;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, Hash, LinkId, NodeId, PersistSeq, RegionId, RequestId, StoreId};
use sensorctl_values::reading::Reading;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Mono, Now, Wall};

pub use fault::{Aftermath, Failure, WRITING_AFTER_FAULT_US};
pub use hub::Sites;
pub use links::Links;
pub use places::{Crossings, HUB, Places};

/// Time after which a gateway gives up a dial, in µs.
const DIAL_TIMEOUT_US: u64 = 3_000_000;
/// Usual time until a write is durable, in µs.
pub const DISK_US: u64 = 200;
/// What all wall clocks show at the start, in ms since 1970.
const WALL_MS: u64 = 1_700_000_000_000;

/// Settings of a scale simulation.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// Number of gateways.
    pub nodes: usize,
    /// Number of regions, among which the gateways are distributed evenly.
    pub regions: usize,
    /// Number of voters of each region.
    pub voters: usize,
    pub gossip: GossipParams,
    pub links: Links,
    /// Time until a write is durable, in µs.
    pub disk_us: u64,
    pub seed: u64,
}

impl Plan {
    pub fn region_of(&self, node: usize) -> usize {
        node % self.regions
    }

    fn region(&self, node: usize) -> RegionId {
        RegionId::new(&format!("r{}", self.region_of(node))).expect("a good name")
    }

    /// The first voters of a region.
    fn voters_of(&self, region: usize) -> Vec<NodeId> {
        (region..self.nodes).step_by(self.regions).take(self.voters).map(name).collect()
    }

    /// The settings of a gateway in a cluster that was founded by this many regions.
    fn params(&self, node: usize, first_regions: usize) -> Params {
        let voters: BTreeMap<RegionId, Vec<NodeId>> =
            (0..first_regions.min(self.nodes)).map(|region| (self.region(region), self.voters_of(region))).collect();
        let mut params = Params::new("crowd", name(node), self.region(node), addr(node));
        params.bootstrap = voters.values().flatten().map(|id| id.as_str().into()).collect();
        params.initial_voters = voters;
        params.gossip = self.gossip.clone();
        params
    }
}

fn name(node: usize) -> NodeId {
    NodeId::new(&format!("n{node}")).expect("a good name")
}

fn addr(node: usize) -> Addr {
    format!("n{node}").as_str().into()
}

fn index_of(addr: &str) -> Option<usize> {
    addr.strip_prefix('n')?.parse().ok()
}

/// An event of the simulation.
enum ScaleEvent {
    Start { node: usize },
    Wake { node: usize },
    Dial { from: usize, to: usize },
    DialTimeout { from: usize, to: usize },
    Accept { conn: usize, dialed: Addr },
    Deliver { conn: usize, side: usize, message: Box<Message> },
    Down { conn: usize, side: usize },
    ClosedByPeer { conn: usize, side: usize },
    Ready { node: usize, link: LinkId },
    Persisted { node: usize, seq: PersistSeq },
    Loaded { node: usize, content: Content, hash: Hash },
    Computed { node: usize, done: Box<Done> },
    Write { node: usize, update: Box<Reading> },
}

struct Conn {
    /// Each end: the gateway, and its number for the link. The side that dialed comes first.
    ends: [(usize, LinkId); 2],
    least_us: u64,
    /// For each direction, when its last message arrives. Later messages arrive no earlier.
    last: [u64; 2],
    /// For each direction, when its last message was sent.
    last_sent: [Option<u64>; 2],
    open: bool,
    /// For each end, whether its gateway has got `LinkDown`.
    is_down: [bool; 2],
}

/// A simulated gateway.
struct Gateway {
    node: Option<Node>,
    /// Connection and side of each link, in the order of the link numbers.
    links: Vec<(usize, usize)>,
    wake_at: u64,
    /// Its dials wait until then.
    dials_from: u64,
    /// Gateways share equal documents.
    documents: BTreeMap<Hash, Document>,
    bodies: BTreeMap<Hash, Vec<u8>>,
}

/// Called with everything that gateways send, receive and change: the time in µs, the gateway, and what it was.
pub type Onlooker = Box<dyn FnMut(u64, usize, Activity<'_>)>;

/// Changes the parameters of a gateway.
type Tuning = Box<dyn Fn(&mut Params)>;

/// Number of messages and bytes of each type.
pub type Traffic = BTreeMap<&'static str, (u64, u64)>;

/// A running scale simulation.
pub struct ScaleSim {
    plan: Plan,
    places: Places,
    /// Number of regions that found the cluster. The others join later.
    first_regions: usize,
    sites: Sites,
    /// The roster with which each gateway starts. It is empty in an open cluster.
    roster: Roster,
    /// True if regions make checkpoints as often as while a client waits for one.
    has_frequent_checkpoints: bool,
    /// What was sent since the last [`ScaleSim::take_crossings`].
    crossings: Crossings,
    partition: Option<Partition>,
    incident: Incident,
    members: Vec<Gateway>,
    conns: Vec<Conn>,
    queue: Queue<ScaleEvent>,
    rng: Rng,
    fx: Vec<Effect>,
    channel: Channel,
    /// For each gateway, the updates that reached it: number, writer, and time of arrival in µs.
    held: Vec<Vec<(u64, usize, u64)>>,
    /// What was sent since the last [`ScaleSim::take_traffic`].
    traffic: Traffic,
    /// Answers to commands since the last [`ScaleSim::take_replies`].
    replies: Vec<(RequestId, Reply)>,
    onlooker: Option<Onlooker>,
    tuning: Option<Tuning>,
    scratch: Vec<u8>,
    steps: u64,
}

impl ScaleSim {
    /// A simulation whose gateways start one after another, voters first, `apart_us` apart. Each region is at a place of
    /// its own, and makes checkpoints as often as while a client waits for one.
    pub fn new(plan: Plan, apart_us: u64) -> Self {
        let places = Places::new(plan.regions, &plan);
        Self { has_frequent_checkpoints: true, ..Self::at_places(plan, apart_us, places) }
    }

    /// Like [`ScaleSim::new`], at these places and with default timers.
    pub fn at_places(plan: Plan, apart_us: u64, places: Places) -> Self {
        let mut scale_sim = Self::unstarted(plan, places);
        scale_sim.start_in_turn(0..scale_sim.plan.nodes, apart_us);
        scale_sim
    }

    fn start_in_turn(&mut self, nodes: impl Iterator<Item = usize>, apart_us: u64) {
        for (turn, node) in (0..).zip(nodes) {
            self.queue.after(turn * apart_us, ScaleEvent::Start { node });
        }
    }

    fn unstarted(plan: Plan, places: Places) -> Self {
        let members = (0..plan.nodes).map(|_| Gateway {
            node: None,
            links: Vec::new(),
            wake_at: u64::MAX,
            dials_from: 0,
            documents: BTreeMap::new(),
            bodies: BTreeMap::new(),
        });
        Self {
            members: members.collect(),
            conns: Vec::new(),
            queue: Queue::default(),
            rng: Rng::new(plan.seed),
            fx: Vec::new(),
            channel: Channel::new("bench").expect("a good name"),
            held: vec![Vec::new(); plan.nodes],
            traffic: Traffic::new(),
            replies: Vec::new(),
            onlooker: None,
            tuning: None,
            scratch: Vec::new(),
            steps: 0,
            places,
            has_frequent_checkpoints: false,
            crossings: Crossings::default(),
            partition: None,
            incident: Incident::default(),
            first_regions: plan.regions,
            sites: Sites::default(),
            roster: Roster::default(),
            plan,
        }
    }

    /// Like [`ScaleSim::at_places`], but every gateway knows all others before it dials. Otherwise the news of each
    /// gateway crosses all links, which takes most of the processor time of a large simulation.
    ///
    /// `on_prepared` is called with the number of gateways that are ready.
    pub fn with_known_members(plan: Plan, apart_us: u64, places: Places, mut on_prepared: impl FnMut(usize)) -> Self {
        // A gateway publishes its `@node` entry after its first write to disk.
        let published_us = plan.disk_us;
        let mut scale_sim = Self::at_places(plan, 0, places);
        for (node, member) in (1..).zip(&mut scale_sim.members) {
            member.dials_from = published_us + node * apart_us;
        }
        scale_sim.run_until(published_us);

        let entries: Vec<KeyedEntry> =
            (0..scale_sim.plan.nodes).filter_map(|node| scale_sim.node_entry(node)).collect();

        let now = scale_sim.clock();
        for node in 0..scale_sim.plan.nodes {
            if let Some(running) = &mut scale_sim.members[node].node {
                running.preload_members(&entries, now);
            }
            scale_sim.step(node, Event::Wake);
            on_prepared(node + 1);
        }
        scale_sim
    }

    /// The `@node` entry that a gateway has published.
    fn node_entry(&self, node: usize) -> Option<KeyedEntry> {
        let key = Key::new(name(node), system::channel(system::NODE));
        Some(KeyedEntry::new(&key, self.node(node)?.replica().get(&key)?))
    }

    /// Virtual time in µs.
    pub fn now(&self) -> u64 {
        self.queue.now()
    }

    /// Number of events that gateways have handled.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The gateway with this number, if it runs.
    pub fn node(&self, index: usize) -> Option<&Node> {
        self.members[index].node.as_ref()
    }

    /// Calls `onlooker` from now on.
    pub fn look_on(&mut self, onlooker: Onlooker) {
        self.onlooker = Some(onlooker);
    }

    /// Lets `tuning` change the parameters of each gateway that starts from now on.
    pub fn tune(&mut self, tuning: impl Fn(&mut Params) + 'static) {
        self.tuning = Some(Box::new(tuning));
    }

    /// Ends the process of a gateway. Its host closes the connections, and messages on their way are lost.
    pub fn kill(&mut self, node: usize) {
        self.members[node].node = None;
        for link in 1..=self.members[node].links.len() {
            self.hang_up(node, LinkId(link as u64));
        }
    }

    /// Shuts a gateway down in order: it says goodbye, and ends soon after.
    pub fn stop(&mut self, node: usize) {
        self.step(node, Event::Leave);
    }

    /// Lets a gateway write an update at a later time. The value of the reading is the number of the update.
    pub fn write_at(&mut self, at_us: u64, node: usize, update: Reading) {
        self.queue.at(at_us, ScaleEvent::Write { node, update: Box::new(update) });
    }

    /// Hands a gateway a command of a client.
    pub fn ask(&mut self, node: usize, request: RequestId, command: Command) {
        self.step(node, Event::Asked { request, command });
    }

    /// Takes the answers to commands.
    pub(crate) fn take_replies(&mut self) -> Vec<(RequestId, Reply)> {
        std::mem::take(&mut self.replies)
    }

    /// What the wall clocks show at a virtual time.
    pub fn wall_at(at_us: u64) -> Wall {
        Wall::from_millis(WALL_MS + at_us / 1000)
    }

    /// Lets virtual time pass up to and including `until_us`.
    pub fn run_until(&mut self, until_us: u64) {
        while let Some(event) = self.queue.pop_until(until_us) {
            if let Some(event) = self.unless_partitioned(event) {
                self.handle_event(event);
            }
        }
    }

    /// True if every gateway runs, and all hold the same number of entries, at least as many as there are gateways.
    pub fn is_whole(&self) -> bool {
        let mut counts = (0..self.members.len()).map(|index| self.node(index).map(|node| node.replica().len()));
        let Some(first) = counts.next().flatten() else { return false };
        first >= self.plan.nodes && counts.all(|count| count == Some(first))
    }

    /// True if each region has a leader.
    pub fn has_all_leaders(&self) -> bool {
        let leads = |node: usize| self.node(node).is_some_and(Node::is_leader);
        (0..self.plan.regions).all(|region| (region..self.plan.nodes).step_by(self.plan.regions).any(leads))
    }

    /// The share of all pairs of gateways in which the first knows the second, roughly.
    pub fn share_known(&self) -> f64 {
        let nodes = self.plan.nodes;
        let known: usize = (0..nodes).filter_map(|node| Some(self.node(node)?.replica().len().min(nodes))).sum();
        known as f64 / (nodes * nodes) as f64
    }

    /// True if this update has reached a gateway since the last [`ScaleSim::take_held`].
    pub fn holds(&self, node: usize, update: u64) -> bool {
        self.held[node].iter().rev().any(|(noted, _, _)| *noted == update)
    }

    /// Takes the updates that have reached each gateway: number, writer, and time of arrival in µs.
    pub fn take_held(&mut self) -> Vec<Vec<(u64, usize, u64)>> {
        self.held.iter_mut().map(std::mem::take).collect()
    }

    /// Returns and resets the traffic counters.
    pub fn take_traffic(&mut self) -> Traffic {
        std::mem::take(&mut self.traffic)
    }

    /// Returns and resets the counters of the traffic between places.
    pub fn take_crossings(&mut self) -> Crossings {
        std::mem::take(&mut self.crossings)
    }

    fn clock(&self) -> Now {
        Now { mono: Mono::from_micros(self.now()), wall: Self::wall_at(self.now()) }
    }

    fn handle_event(&mut self, event: ScaleEvent) {
        match event {
            ScaleEvent::Start { node } => self.start(node),
            ScaleEvent::Wake { node } => {
                if self.members[node].wake_at <= self.now() {
                    self.members[node].wake_at = u64::MAX;
                    self.step(node, Event::Wake);
                }
            }
            ScaleEvent::Dial { from, to } => self.connect(from, to),
            ScaleEvent::DialTimeout { from, to } => {
                self.step(from, Event::DialFailed { addr: addr(to), refused: false });
            }
            ScaleEvent::Accept { conn, dialed } => {
                let [(from, near), (to, far)] = self.conns[conn].ends;
                self.step(to, Event::LinkUp { link: far, dialed: None, key: self.key_of(from) });
                self.step(from, Event::LinkUp { link: near, dialed: Some(dialed), key: self.key_of(to) });
            }
            ScaleEvent::Deliver { conn, side, message } => {
                let (node, link) = self.conns[conn].ends[1 - side];
                if self.conns[conn].open {
                    self.notify_observer(node, Activity::Received(&message));
                    self.step(node, Event::Received { link, message });
                }
            }
            ScaleEvent::Down { conn, side } | ScaleEvent::ClosedByPeer { conn, side } => {
                let (node, link) = self.conns[conn].ends[side];
                if !std::mem::replace(&mut self.conns[conn].is_down[side], true) {
                    self.step(node, Event::LinkDown { link });
                }
            }
            ScaleEvent::Ready { node, link } => self.step(node, Event::LinkReady { link }),
            ScaleEvent::Persisted { node, seq } => self.step(node, Event::Persisted { seq }),
            ScaleEvent::Loaded { node, content, hash } => {
                let member = &self.members[node];
                let bytes = if content == Content::Document {
                    member.documents.get(&hash).map(|document| document.bytes().as_bytes().to_vec())
                } else {
                    member.bodies.get(&hash).cloned()
                };
                self.step(node, Event::Loaded { content, hash, bytes });
            }
            ScaleEvent::Computed { node, done } => self.step(node, Event::Computed { done }),
            ScaleEvent::Write { node, update } => {
                self.step(node, Event::Sensed { readings: vec![(self.channel.clone(), *update)] });
            }
        }
    }

    fn start(&mut self, node: usize) {
        let store = StoreId((u128::from(self.rng.bits()) << 64) | u128::from(self.rng.bits()));
        let identity = StoreIdentity { id: store, fresh: true };
        let seed = self.rng.bits();
        let mut params = self.plan.params(node, self.first_regions);
        params.software = crate::SOFTWARE.to_owned();
        params.key = self.key_of(node);
        if self.plan.region_of(node) >= self.first_regions {
            params.uplink.filtered = self.sites.are_filtered;
        }
        params.uplink.direct_links = self.sites.direct_links;
        if self.has_frequent_checkpoints {
            params.consensus.checkpoint_interval = params.consensus.checkpoint_wait;
        }
        if let Some(tuning) = &self.tuning {
            tuning(&mut params);
        }
        let recovered = Recovered { roster: self.roster.clone(), ..Recovered::default() };
        let started = Node::recover(params, identity, recovered, seed, self.clock());
        self.members[node].node = Some(started);
        self.step(node, Event::Wake);
    }

    fn connect(&mut self, from: usize, to: usize) {
        if !self.places.can_dial(from, to) {
            return self.queue.after(DIAL_TIMEOUT_US, ScaleEvent::DialTimeout { from, to });
        }
        if self.members[to].node.is_none() {
            return self.step(from, Event::DialFailed { addr: addr(to), refused: true });
        }

        let least_us = self.places.delay_us(from, to).unwrap_or_else(|| self.plan.links.draw(&mut self.rng, false));
        let conn = self.conns.len();
        let ends = [(from, 0), (to, 1)].map(|(node, side)| {
            let links = &mut self.members[node].links;
            links.push((conn, side));
            (node, LinkId(links.len() as u64))
        });
        self.conns.push(Conn { ends, least_us, last: [0; 2], last_sent: [None; 2], open: true, is_down: [false; 2] });
        self.queue.after(least_us, ScaleEvent::Accept { conn, dialed: addr(to) });
    }

    fn step(&mut self, node: usize, event: Event) {
        let now = self.clock();
        let Some(running) = self.members[node].node.as_mut() else { return };
        let mut fx = std::mem::take(&mut self.fx);
        running.handle(event, now, &mut fx);
        let deadline = running.deadline().as_micros();
        self.steps += 1;

        for effect in fx.drain(..) {
            self.perform(node, effect);
        }
        self.fx = fx;

        if deadline < self.members[node].wake_at {
            self.members[node].wake_at = deadline;
            self.queue.at(deadline, ScaleEvent::Wake { node });
        }
    }

    fn notify_observer(&mut self, node: usize, seen: Activity<'_>) {
        if let Some(onlooker) = &mut self.onlooker {
            onlooker(self.queue.now(), node, seen);
        }
    }

    fn perform(&mut self, node: usize, effect: Effect) {
        match effect {
            Effect::Dial { addr: to } => match index_of(&to).filter(|to| *to < self.plan.nodes) {
                Some(to) => {
                    let begins = self.now().max(self.members[node].dials_from);
                    self.queue.at(begins + self.plan.links.near_us, ScaleEvent::Dial { from: node, to });
                }
                None => debug_assert!(false, "no gateway has the address {to}"),
            },
            Effect::Send { link, message, notify } => self.send(node, link, message, notify),
            Effect::Hangup { link } => self.hang_up(node, link),
            Effect::Persist { seq, records } => {
                for record in records {
                    keep(&mut self.members[node], record);
                }
                self.queue.after(self.plan.disk_us, ScaleEvent::Persisted { node, seq });
            }
            Effect::Load { content, hash } => {
                self.queue.after(self.plan.disk_us, ScaleEvent::Loaded { node, content, hash })
            }
            // Gateways in this simulation keep no history.
            Effect::Keep { .. } | Effect::ReadBlock { .. } | Effect::SumUp { .. } => {}
            Effect::Compute { work } => {
                let done = Box::new(work.run());
                self.queue.after(0, ScaleEvent::Computed { node, done });
            }
            Effect::Changed { key, entry } => {
                self.notify_observer(node, Activity::Changed(&key, &entry));
                if key.channel == self.channel
                    && let Some(update) = entry.value.reading().and_then(|reading| reading.value)
                    && let Some(writer) = index_of(key.origin.as_str())
                {
                    self.held[node].push((update as u64, writer, self.queue.now()));
                }
            }
            Effect::Notice(notice) => {
                self.note_death(&notice);
                self.notify_observer(node, Activity::Notice(&notice));
            }
            Effect::Reply { request, reply } => self.replies.push((request, reply)),
            Effect::Roster { .. } | Effect::Notify { .. } | Effect::Query { .. } => {}
            Effect::Stop { why: StopReason::Left } => self.kill(node),
            Effect::Stop { why } => panic!("n{node} stops in a simulation without faults: {why:?}"),
        }
    }

    fn send(&mut self, node: usize, link: LinkId, message: Message, notify: bool) {
        let (conn, side) = self.members[node].links[link.0 as usize - 1];
        if !self.conns[conn].open {
            return;
        }

        self.notify_observer(node, Activity::Sent(&message));
        let bytes = self.count_frame(conn, &message);

        // Places lose messages on their uplinks, and not on their local networks.
        let is_far = self.is_between_places(conn);
        let loss = if is_far || !self.places.are_several() { self.plan.links.loss } else { 0.0 };
        let now = self.now();
        let gap_us = self.conns[conn].last_sent[side].replace(now).map(|sent| now - sent);
        let transit = Links { loss, ..self.plan.links }.transit(&mut self.rng, self.conns[conn].least_us, gap_us);
        if transit.is_retransmitted {
            self.traffic.entry(message.type_name()).or_default().1 += bytes;
            self.crossings.bytes += if is_far { bytes } else { 0 };
        }

        let last = &mut self.conns[conn].last[side];
        let arrives = (now + transit.delay_us).max(*last);
        *last = arrives;
        self.queue.at(arrives, ScaleEvent::Deliver { conn, side, message: Box::new(message) });
        if notify {
            self.queue.after(0, ScaleEvent::Ready { node, link });
        }
    }

    /// Adds a message on a connection to the traffic. Returns its size in bytes.
    fn count_frame(&mut self, conn: usize, message: &Message) -> u64 {
        self.scratch.clear();
        message.encode(&mut self.scratch);
        let bytes = 4 + self.scratch.len();

        let sent = self.traffic.entry(message.type_name()).or_default();
        *sent = (sent.0 + 1, sent.1 + bytes as u64);
        if self.is_between_places(conn) {
            self.crossings.count(message, bytes);
        }
        bytes as u64
    }

    fn is_between_places(&self, conn: usize) -> bool {
        let [(one, _), (other, _)] = self.conns[conn].ends;
        self.places.are_apart(one, other)
    }

    fn hang_up(&mut self, node: usize, link: LinkId) {
        let (conn, side) = self.members[node].links[link.0 as usize - 1];
        // Also if the peer has hung up first: a partition may hold that news back.
        if !self.conns[conn].is_down[side] {
            self.queue.after(0, ScaleEvent::Down { conn, side });
        }
        if std::mem::replace(&mut self.conns[conn].open, false) {
            let arrival = (self.now() + self.conns[conn].least_us).max(self.conns[conn].last[side]);
            self.queue.at(arrival, ScaleEvent::ClosedByPeer { conn, side: 1 - side });
        }
    }
}

/// Keeps documents and bodies, which the gateway may load later.
fn keep(member: &mut Gateway, record: Record) {
    match record {
        Record::Document(document) => {
            member.documents.insert(document.hash(), document);
        }
        Record::Body(body) => {
            member.bodies.insert(body.hash(), body.packed().to_vec());
        }
        Record::DropBody(hash) => {
            member.bodies.remove(&hash);
        }
        Record::Cluster(_)
        | Record::NoCluster
        | Record::Hard(..)
        | Record::Committed(..)
        | Record::ClockMark(_)
        | Record::Own(_)
        | Record::KeepBody(_)
        | Record::DropOwn(_)
        | Record::LastSeen(_)
        | Record::Roster(..) => {}
    }
}

#[cfg(test)]
mod border_tests;
#[cfg(test)]
mod healing_tests;
#[cfg(test)]
mod takeover_tests;
#[cfg(test)]
mod test_entry_tests;
#[cfg(test)]
mod rules_tests;
#[cfg(test)]
mod test_fleet;
#[cfg(test)]
mod tree_tests;

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn plan(nodes: usize) -> Plan {
        let links = Links { near_us: 1000, far_us: 30_000, jitter: 0.1, loss: 0.0 };
        Plan { nodes, regions: 1, voters: 3, gossip: GossipParams::default(), links, disk_us: DISK_US, seed: 7 }
    }

    /// Lets a gateway write an update after `after_us`.
    fn write(sim: &mut ScaleSim, after_us: u64, node: usize, update: u64) {
        let due = sim.now() + after_us;
        sim.write_at(due, node, Reading::new(update as f64, ScaleSim::wall_at(due)));
    }

    /// A simulation in which every gateway has joined and written three updates.
    pub(super) fn warmed_up(plan: Plan) -> ScaleSim {
        let mut sim = ScaleSim::new(plan, 1000);
        while !sim.is_whole() {
            assert!(sim.now() < 60_000_000, "the gateways never hold the same");
            sim.run_until(sim.now() + 500_000);
        }
        // Until every gateway has chosen the neighbours that it keeps.
        sim.run_until(sim.now() + 10_000_000);
        for node in (0..sim.plan.nodes).cycle().take(3 * sim.plan.nodes) {
            write(&mut sim, 20_000, node, 0);
            sim.run_until(sim.now() + 20_000);
        }
        sim.run_until(sim.now() + 1_000_000);
        sim.take_held();
        sim.take_traffic();
        sim
    }

    #[test]
    #[ignore = "long"]
    fn updates_go_along_trees_and_take_a_few_links() {
        let mut sim = warmed_up(plan(40));
        let begun = sim.now();
        for i in 0..50u64 {
            write(&mut sim, i * 20_000, i as usize % 40, 1 + i);
        }
        sim.run_until(begun + 2_000_000);
        let received = sim.take_held();
        assert!(received.iter().all(|received| received.len() == 50), "every gateway holds every update");
        let pushes = sim.take_traffic()["SENSOR_UPDATE"].0 as f64 / (50.0 * 40.0);
        // Flooding would take about seven copies. While the overlay still changes, each new link is flooded once.
        assert!((0.95..2.0).contains(&pushes), "{pushes} copies per gateway and update");
        let late = received.iter().flatten().map(|(update, _, at)| at - (begun + (update - 1) * 20_000)).max();
        assert!((1_000..12_000).contains(&late.unwrap()), "{late:?}");
    }

    #[test]
    #[ignore = "long"]
    fn gateways_with_known_members_form_one_cluster_with_fewer_pushes() {
        let plan = Plan { regions: 2, ..plan(30) };
        let places = Places::new(2, &plan);
        let pushes = |mut sim: ScaleSim| {
            sim.run_until(8_000_000);
            assert!(sim.is_whole() && (0..30).all(|node| sim.node(node).unwrap().group().is_some()));
            sim.take_traffic()["SENSOR_UPDATE"].1
        };

        let known = ScaleSim::with_known_members(plan.clone(), 1000, places.clone(), |_| {});
        assert_eq!(known.share_known(), 1.0);
        assert!(pushes(known) < pushes(ScaleSim::at_places(plan, 1000, places)));
    }

    #[test]
    #[ignore = "long"]
    fn nothing_crosses_a_partition_until_it_heals() {
        // Links survive the short partition, and are closed in the long one.
        for split_us in [500_000, 20_000_000] {
            let mut sim = warmed_up(plan(6));
            sim.split(|node| node < 2);
            write(&mut sim, 0, 0, 1);
            write(&mut sim, 0, 5, 2);
            sim.run_until(sim.now() + split_us);

            let updates = |held: Vec<(u64, usize, u64)>| held.iter().map(|(update, ..)| *update).collect::<Vec<_>>();
            let received: Vec<Vec<u64>> = sim.take_held().into_iter().map(updates).collect();
            assert_eq!(received, [[1], [1], [2], [2], [2], [2]]);
            assert!(!sim.are_equal());

            sim.heal();
            sim.run_until(sim.now() + 400);
            assert!(sim.take_held().iter().all(Vec::is_empty), "no link is faster than half a millisecond");

            sim.run_until(sim.now() + 15_000_000);
            let received: Vec<Vec<u64>> = sim.take_held().into_iter().map(updates).collect();
            assert_eq!(received, [[2], [2], [1], [1], [1], [1]]);
            assert!(sim.are_equal());
        }
    }

    #[test]
    fn the_scale_simulation_is_deterministic() {
        let run = || {
            let mut sim = ScaleSim::new(Plan { links: Links { loss: 0.01, ..plan(1).links }, ..plan(12) }, 1000);
            sim.run_until(3_000_000);
            (sim.steps(), sim.take_traffic())
        };
        assert_eq!(run(), run());
    }
}
