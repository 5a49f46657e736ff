//! A test harness: nodes, their disks, and the network between them.

use super::*;
use crate::data::alarm::notification::Notification;
use crate::data::state::entry::KeyedEntry;
use crate::interface::keeping::Keep;
use crate::interface::message::{GossipMessage, QueryMessage};

/// Nodes on a perfect network and perfect disks: every effect happens at once, in order.
pub(super) struct World {
    pub now: Now,
    /// By how much a node's wall clock is ahead.
    pub ahead: BTreeMap<String, Duration>,
    /// By how much it is behind.
    pub behind: BTreeMap<String, Duration>,
    pub nodes: BTreeMap<String, Node>,
    pub disks: BTreeMap<String, Vec<Record>>,
    /// The stored history of each node that keeps one.
    pub pasts: BTreeMap<String, MemoryHistory>,
    /// The node whose history writes fail, if there is one.
    pub full: Option<String>,
    /// The node whose disk does not answer, and the answers that it owes.
    pub stalled_disk: Option<(String, Vec<Event>)>,
    /// If set, the histories' writes are queued here, until a test ends them.
    pub unkept: Option<VecDeque<(String, u64, Vec<Keep>)>>,
    /// Number of writes that have had segments of an own tail.
    pub tail_writes: usize,
    /// The roster that nodes start with.
    pub roster: Roster,
    /// The key with which a node authenticates, if it is not the default derived from its name.
    pub keys: BTreeMap<String, Hash>,
    /// Nodes whose settings say that their uplink is metered.
    pub metered: BTreeSet<String>,
    pub links: BTreeMap<LinkId, (String, String, LinkId)>,
    pub next_link: u64,
    pub queue: VecDeque<(String, Event)>,
    /// Number of commands that clients have given.
    pub asked: u64,
    pub replies: Vec<(String, RequestId, Reply)>,
    pub notices: Vec<(String, Notice)>,
    /// Messages about alarms, and who sent them.
    pub notified: Vec<(String, Notification)>,
    /// Receivers that refuse all messages.
    pub failing: BTreeSet<String>,
    /// The node whose messages to receivers get no answer, and those messages.
    pub hanging: Option<(String, Vec<Notification>)>,
    /// Queries and answers that have reached a driver, and whose driver that is.
    pub queried: Vec<(String, QueryMessage)>,
    pub messages: Vec<(String, Message)>,
    /// Who dialed whom.
    pub dialed: Vec<(String, String)>,
    /// Pairs of nodes of which the first cannot dial the second.
    pub undialable: BTreeSet<(String, String)>,
    /// Pairs of nodes of which a firewall refuses the dials of the first to the second.
    pub rejected: BTreeSet<(String, String)>,
    /// If set, background work is queued here. Otherwise it is done at once.
    pub waiting: Option<Vec<(String, Work)>>,
    /// Like `waiting`, for the evaluations of alarms alone.
    pub evaluations: Option<Vec<(String, Work)>>,
    /// If set, rollups are not computed, and the nodes that have asked for one are listed here.
    pub stuck_rollups: Option<Vec<String>>,
    /// Transforms each message between two nodes, or drops it by returning `None`.
    pub tamper: Box<Tamper>,
    /// Changes the parameters of each node that starts or restarts.
    pub configure: Box<dyn Fn(&mut Params)>,
}

/// When a test has readings sealed into a block. Ticking through an hour takes long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sealing {
    AtOnce,
    Hourly,
}

pub(super) type Tamper = dyn Fn(&str, &str, Message) -> Option<Message>;

/// Removes the entries that `is_lost` selects from every push and repair.
pub(super) fn losing_entries(is_lost: impl Fn(&KeyedEntry) -> bool + 'static) -> Box<Tamper> {
    Box::new(move |_, _, mut message| {
        match &mut message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => update.entries.retain(|entry| !is_lost(entry)),
            Message::Gossip(GossipMessage::StateUpdate(update)) => update.entries.retain(|entry| !is_lost(entry)),
            _ => {}
        }
        Some(message)
    })
}

/// The default key of a node, which it has until its disk is replaced.
pub(super) fn key_of(node: &str) -> Hash {
    Hash::of(node.as_bytes())
}

pub(super) fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

/// The defaults, with checkpoints and writes often enough to see many of them soon.
pub(super) fn params_of(node: &str, region: &str) -> Params {
    let mut params = Params::new("lab", name(node), RegionId::new(region).unwrap(), node.into());
    params.consensus.checkpoint_interval = Duration::from_secs(5);
    params.store_interval = Duration::from_secs(1);
    params.key = Some(key_of(node));
    params
}

impl World {
    /// Nodes that keep a history.
    pub(crate) fn with_history(names: &[&str]) -> Self {
        let mut world = Self::empty();
        world.pasts = names.iter().map(|node| ((*node).to_owned(), MemoryHistory::default())).collect();
        world.start_all(names);
        world
    }

    pub(super) fn new(names: &[&str]) -> Self {
        let mut world = Self::empty();
        world.start_all(names);
        world
    }

    fn start_all(&mut self, names: &[&str]) {
        for (i, node) in names.iter().enumerate() {
            self.start(node, names, i as u128 + 1);
        }
    }

    pub(super) fn empty() -> Self {
        let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1_700_000_000_000) };
        Self {
            now,
            ahead: BTreeMap::new(),
            behind: BTreeMap::new(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            pasts: BTreeMap::new(),
            full: None,
            stalled_disk: None,
            unkept: None,
            tail_writes: 0,
            roster: Roster::default(),
            keys: BTreeMap::new(),
            metered: BTreeSet::new(),
            links: BTreeMap::new(),
            next_link: 0,
            queue: VecDeque::new(),
            asked: 0,
            replies: Vec::new(),
            notices: Vec::new(),
            notified: Vec::new(),
            failing: BTreeSet::new(),
            hanging: None,
            queried: Vec::new(),
            messages: Vec::new(),
            dialed: Vec::new(),
            undialable: BTreeSet::new(),
            rejected: BTreeSet::new(),
            waiting: None,
            evaluations: None,
            stuck_rollups: None,
            tamper: Box::new(|_, _, message| Some(message)),
            configure: Box::new(|_| {}),
        }
    }

    /// Nodes of a closed cluster, each with the key of its name.
    pub(super) fn closed(names: &[&str]) -> Self {
        let mut world = Self::empty();
        let assignment = |node: &str| Assignment { node: name(node), region: None };
        let line = |node: &str| Line::new(Grant::Gateway(assignment(node)), &name(node), Wall::default());
        world.roster = names.iter().map(|node| (key_of(node), line(node))).collect();
        world.start_all(names);
        world
    }

    fn with_signer(&self, mut node: Node) -> Node {
        let name = node.params().node.to_string();
        if self.roster.is_closed() {
            node.set_signer(std::sync::Arc::new(crate::data::signature::SimulatedSigner(self.key(&name))));
        }
        node
    }

    fn key(&self, node: &str) -> Hash {
        self.keys.get(node).copied().unwrap_or_else(|| key_of(node))
    }

    pub(super) fn start(&mut self, node: &str, names: &[&str], store: u128) {
        self.start_speaking(node, names, store, (1, 1));
    }

    pub(super) fn start_speaking(&mut self, node: &str, names: &[&str], store: u128, versions: (u32, u32)) {
        let voters = names.iter().map(|n| name(n)).collect();
        self.start_as(node, "main", &BTreeMap::from([(RegionId::new("main").unwrap(), voters)]), store, versions);
    }

    /// Starts a node of a region on a fresh store.
    pub(super) fn start_in(&mut self, node: &str, region: &str, voters: &BTreeMap<RegionId, Vec<NodeId>>, store: u128) {
        self.start_as(node, region, voters, store, (1, 1));
    }

    pub(super) fn start_as(
        &mut self,
        node: &str,
        region: &str,
        voters: &BTreeMap<RegionId, Vec<NodeId>>,
        store: u128,
        versions: (u32, u32),
    ) {
        let mut params = params_of(node, region);
        params.versions = versions;
        params.bootstrap = voters.values().flatten().map(|n| n.as_str().into()).collect();
        params.initial_voters = voters.clone();
        self.start_with(node, params, store);
    }

    /// Starts a node of a region on a fresh store, with `bootstrap` as its only bootstrap addresses.
    pub(super) fn start_at(
        &mut self,
        node: &str,
        region: &str,
        voters: &BTreeMap<RegionId, Vec<NodeId>>,
        store: u128,
        bootstrap: &[String],
    ) {
        let mut params = params_of(node, region);
        params.bootstrap = bootstrap.iter().map(|node| node.as_str().into()).collect();
        params.initial_voters = voters.clone();
        self.start_with(node, params, store);
    }

    pub(super) fn start_with(&mut self, node: &str, mut params: Params, store: u128) {
        params.uplink.metered = self.metered.contains(node);
        let identity = StoreIdentity { id: StoreId(store), fresh: true };
        let history = self.pasts.get(node).map(MemoryHistory::found);
        let recovered = Recovered { history, roster: self.roster.clone(), ..Recovered::default() };
        (self.configure)(&mut params);
        let started = Node::recover(params, identity, recovered, store as u64, self.now);
        let started = self.with_signer(started);
        self.nodes.insert(node.to_owned(), started);
        self.queue.push_back((node.to_owned(), Event::Wake));
        self.drain();
    }

    /// What the clocks of a node's machine show.
    pub(super) fn clocks_of(&self, node: &str) -> Now {
        let [ahead, behind] = [&self.ahead, &self.behind].map(|by| by.get(node).copied().unwrap_or_default());
        Now { wall: self.now.wall + ahead - behind, ..self.now }
    }

    pub(super) fn drain(&mut self) {
        while let Some((node, event)) = self.queue.pop_front() {
            let now = self.clocks_of(&node);
            let Some(running) = self.nodes.get_mut(&node) else { continue };
            let mut fx = Vec::new();
            running.handle(event, now, &mut fx);
            for effect in fx {
                self.perform(&node, effect);
            }
        }
    }

    pub(super) fn perform(&mut self, node: &str, effect: Effect) {
        if let Effect::Dial { addr } = &effect {
            self.dialed.push((node.to_owned(), addr.to_string()));
        }
        match effect {
            Effect::Dial { addr } if self.undialable.contains(&(node.to_owned(), addr.to_string())) => {
                self.queue.push_back((node.to_owned(), Event::DialFailed { addr, refused: false }));
            }
            Effect::Dial { addr }
                if !self.nodes.contains_key(&*addr) || self.rejected.contains(&(node.to_owned(), addr.to_string())) =>
            {
                self.queue.push_back((node.to_owned(), Event::DialFailed { addr, refused: true }));
            }
            Effect::Dial { addr } => {
                let (a, b) = (LinkId(self.next_link), LinkId(self.next_link + 1));
                self.next_link += 2;
                self.links.insert(a, (node.to_owned(), addr.to_string(), b));
                self.links.insert(b, (addr.to_string(), node.to_owned(), a));
                // Nodes of a closed cluster connect with keys.
                let is_closed = self.nodes[node].roster().is_closed();
                let [ours, theirs] = [node, &*addr].map(|node| is_closed.then(|| self.key(node)));
                self.queue.push_back((addr.to_string(), Event::LinkUp { link: b, dialed: None, key: ours }));
                self.queue.push_back((node.to_owned(), Event::LinkUp { link: a, dialed: Some(addr), key: theirs }));
            }
            Effect::Send { link, message, notify } => {
                if let Some((_, to, other)) = self.links.get(&link) {
                    let mut frame = Vec::new();
                    message.encode(&mut frame);
                    let message = Message::decode(&frame).expect("what we write we can read");
                    let Some(message) = (self.tamper)(node, to, message) else { return };
                    self.messages.push((node.to_owned(), message.clone()));
                    let event = Event::Received { link: *other, message: Box::new(message) };
                    self.queue.push_back((to.clone(), event));
                }
                if notify {
                    self.queue.push_back((node.to_owned(), Event::LinkReady { link }));
                }
            }
            Effect::Hangup { link } => self.cut(link),
            Effect::Persist { seq, records } => {
                self.disks.entry(node.to_owned()).or_default().extend(records);
                match &mut self.stalled_disk {
                    Some((stalled, owed)) if stalled == node => owed.push(Event::Persisted { seq }),
                    _ => self.queue.push_back((node.to_owned(), Event::Persisted { seq })),
                }
            }
            Effect::Load { content, hash } => {
                let mut written = self.disks.get(node).into_iter().flatten();
                let bytes = written.find_map(|record| match record {
                    Record::Body(body) if body.hash() == hash => Some(body.packed().to_vec()),
                    _ => None,
                });
                self.queue.push_back((node.to_owned(), Event::Loaded { content, hash, bytes }));
            }
            Effect::Keep { seq, .. } if self.full.as_deref() == Some(node) => {
                self.queue.push_back((node.to_owned(), Event::Kept { seq, outcome: Err("the disk is full".into()) }));
            }
            Effect::Keep { seq, items } => match &mut self.unkept {
                Some(unkept) => unkept.push_back((node.to_owned(), seq, items)),
                None => self.keep(node, seq, items),
            },
            Effect::ReadBlock { chain, number } => {
                let block = self.pasts[node].blocks.get(&(chain.clone(), number)).cloned();
                self.queue.push_back((node.to_owned(), Event::BlockRead { chain, number, block }));
            }
            Effect::SumUp { now } => {
                if let Some(stuck) = &mut self.stuck_rollups {
                    return stuck.push(node.to_owned());
                }
                let me = self.nodes[node].identity().chain();
                let sums = self.pasts.get(node).and_then(|past| past.sum_up(&me, now));
                self.queue.push_back((node.to_owned(), Event::SummedUp { sums }));
            }
            Effect::Compute { work: work @ Work::Evaluate(_) } if self.evaluations.is_some() => {
                self.evaluations.as_mut().expect("it is there").push((node.to_owned(), work));
            }
            Effect::Compute { work } if self.waiting.is_some() => {
                self.waiting.as_mut().expect("it is there").push((node.to_owned(), work));
            }
            Effect::Compute { work } => {
                let done = Box::new(work.run());
                self.queue.push_back((node.to_owned(), Event::Computed { done }));
            }
            Effect::Reply { request, reply } => self.replies.push((node.to_owned(), request, reply)),
            Effect::Notice(notice) => self.notices.push((node.to_owned(), notice)),
            Effect::Changed { .. } | Effect::Roster { .. } => {}
            Effect::Query { message } => self.queried.push((node.to_owned(), *message)),
            Effect::Notify { notification } => {
                if let Some((_, unanswered)) = self.hanging.as_mut().filter(|(hanging, _)| hanging == node) {
                    return unanswered.push(*notification);
                }
                if self.failing.contains(&notification.to) {
                    let outcome = Err("refused".to_owned());
                    return self.queue.push_back((node.to_owned(), Event::Notified { notification, outcome }));
                }
                self.notified.push((node.to_owned(), (*notification).clone()));
                self.queue.push_back((node.to_owned(), Event::Notified { notification, outcome: Ok(()) }));
            }
            Effect::Stop { .. } => self.kill(node),
        }
    }

    fn keep(&mut self, node: &str, seq: u64, items: Vec<Keep>) {
        self.tail_writes += usize::from(items.iter().any(|item| matches!(item, Keep::Tail(_))));
        let me = self.nodes[node].identity().chain();
        self.pasts.entry(node.to_owned()).or_default().keep(&me, items);
        self.queue.push_back((node.to_owned(), Event::Kept { seq, outcome: Ok(()) }));
    }

    /// Ends the histories' writes that are queued now.
    pub(super) fn end_history_writes(&mut self) {
        for (node, seq, items) in self.unkept.replace(VecDeque::new()).expect("writes are queued") {
            self.keep(&node, seq, items);
        }
        self.drain();
    }

    pub(super) fn resume_disk(&mut self) {
        let (node, owed) = self.stalled_disk.take().expect("a disk has stalled");
        self.queue.extend(owed.into_iter().map(|event| (node.clone(), event)));
        self.drain();
    }

    pub(super) fn cut(&mut self, link: LinkId) {
        if let Some((a, b, other)) = self.links.remove(&link) {
            self.links.remove(&other);
            self.queue.push_back((a, Event::LinkDown { link }));
            self.queue.push_back((b, Event::LinkDown { link: other }));
        }
    }

    pub(super) fn kill(&mut self, node: &str) {
        self.nodes.remove(node);
        let links: Vec<LinkId> = self.links.iter().filter(|(_, (a, ..))| a == node).map(|(id, _)| *id).collect();
        links.into_iter().for_each(|link| self.cut(link));
    }

    /// Lets time pass to the next deadline, until `done` holds or `limit` has passed.
    pub(super) fn run_until(&mut self, limit: Duration, done: impl Fn(&Self) -> bool) {
        let end = self.now.mono + limit;
        while !done(self) {
            assert!(self.now.mono < end, "it did not happen within {limit:?} of virtual time");
            let next = self.nodes.values().map(Node::deadline).min().unwrap_or(end).min(end);
            let step = next.since(self.now.mono).max(Duration::from_micros(100));
            self.now.mono = self.now.mono + step;
            self.now.wall = Wall::from_millis(1_700_000_000_000 + self.now.mono.as_micros() / 1000);
            let due = self.nodes.iter().filter(|(_, node)| node.deadline() <= self.now.mono);
            self.queue.extend(due.map(|(name, _)| (name.clone(), Event::Wake)));
            self.drain();
        }
    }

    /// Makes a gateway seal its tail without waiting for the full hour, as a correction does.
    pub(super) fn seal(&mut self, node: &str) {
        self.ask(node, Command::Correct { samples: Vec::new() });
    }

    /// Lets this much time pass.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now.mono + time;
        self.run_until(time + SECONDS(1), |w| w.now.mono >= end);
    }

    /// Starts a node again on what its disk holds, in this region.
    pub(super) fn restart_in(&mut self, node: &str, home: &str, voters: &BTreeMap<RegionId, Vec<NodeId>>) {
        self.restart_with(node, home, voters, Scope::Global);
    }

    /// Like `restart_in`, with readings of this scope.
    pub(super) fn restart_with(
        &mut self,
        node: &str,
        home: &str,
        voters: &BTreeMap<RegionId, Vec<NodeId>>,
        scope: Scope,
    ) {
        let mut own = BTreeMap::new();
        let mut recovered = Recovered { roster: self.roster.clone(), ..Recovered::default() };
        let mut hard: BTreeMap<GroupId, HardState> = BTreeMap::new();
        for record in &self.disks[node] {
            match record {
                Record::Cluster(cluster) => recovered.cluster = Some(*cluster),
                Record::NoCluster => recovered.cluster = None,
                Record::Hard(group, state) => {
                    hard.insert(group.clone(), state.clone());
                }
                Record::Document(document) => recovered.documents.push(document.clone()),
                Record::Body(body) => recovered.bodies.push(body.clone()),
                Record::Committed(group, at) => recovered.ledger.push((group.clone(), *at)),
                Record::ClockMark(mark) => recovered.clock_mark = *mark,
                Record::KeepBody(held) => recovered.bodies_held.push(*held),
                Record::Own(keyed) => drop(own.insert(keyed.channel.clone(), keyed.clone())),
                Record::DropOwn(channel) => drop(own.remove(channel)),
                Record::Roster(about, line) => drop(recovered.roster.merge([(*about, line.clone())])),
                Record::DropBody(_) | Record::LastSeen(_) => {}
            }
        }
        recovered.own = own.into_values().collect();
        // A store loads the genesis and the documents that the hard states reference. Other documents are loaded on
        // demand.
        let stands_on = |state: &HardState| [Some(state.accepted.hash), state.committed.map(|at| at.hash)];
        let needed: BTreeSet<Hash> = hard.values().flat_map(stands_on).flatten().chain(recovered.cluster).collect();
        recovered.documents.retain(|document| needed.contains(&document.hash()));
        recovered.hard = hard.into_iter().collect();
        recovered.history = self.pasts.get(node).map(MemoryHistory::found);
        let mut params = params_of(node, home);
        params.bootstrap = voters.values().flatten().map(|n| n.as_str().into()).collect();
        params.initial_voters = voters.clone();
        (params.scope, params.uplink.metered) = (scope, self.metered.contains(node));
        // Stores are numbered in the order of the voters. The next number is that of an observer.
        let store = voters.values().flatten().take_while(|n| n.as_str() != node).count() as u128 + 1;
        let identity = StoreIdentity { id: StoreId(store), fresh: false };
        (self.configure)(&mut params);
        let started = Node::recover(params, identity, recovered, store as u64, self.clocks_of(node));
        let started = self.with_signer(started);
        self.nodes.insert(node.to_owned(), started);
        self.queue.push_back((node.to_owned(), Event::Wake));
        self.drain();
    }

    pub(super) fn leader(&self) -> Option<String> {
        self.nodes.iter().find(|(_, node)| node.is_leader()).map(|(name, _)| name.clone())
    }

    pub(super) fn committed(&self, node: &str) -> Option<Index> {
        self.nodes[node].group()?.hard().committed.map(|position| position.index)
    }

    pub(super) fn ask(&mut self, node: &str, command: Command) -> RequestId {
        self.asked += 1;
        let request = RequestId(self.asked + 1000);
        self.queue.push_back((node.to_owned(), Event::Asked { request, command }));
        self.drain();
        request
    }

    pub(super) fn reply(&self, request: RequestId) -> Option<&Reply> {
        self.replies.iter().find(|(_, asked, _)| *asked == request).map(|(_, _, reply)| reply)
    }
}

pub(super) const SECONDS: fn(u64) -> Duration = Duration::from_secs;
pub(super) const THREE: [&str; 3] = ["gw-1", "gw-2", "gw-3"];
