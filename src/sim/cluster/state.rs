//! Everything that a running simulation consists of: the gateways, the models of network and disks, and the oracles.
//!
//! The other files of this folder add their methods to [`Cluster`]. They import this file, and this file imports only
//! [`layout`] and [`records`](super::records).

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::NodeClock;
use crate::cluster::layout::{self, RegionLayout};
use crate::cluster::records::{QueryLog, SlowdownRun, Target, Week, Year};
use crate::disk::Disk;
use crate::fault::{Fault, PerFault};
use crate::history_store::HistoryStore;
use crate::network::Network;
use crate::oracles::written::Written;
use crate::oracles::{OracleResult, Oracles, Violation, by_oracle};
use crate::queue::Queue;
use crate::swarm::Plan;
use crate::trace::Trace;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::lateness::Lateness;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::params::Params;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, GroupId, Hash, Index, LinkId, NodeId, RegionId, StoreId, Voter};
use sensorctl_values::rng::Rng;

/// Part of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Faults strike.
    Faults,
    /// A quorum of each group works without faults and must commit, while the other gateways stay broken.
    Quorum,
    /// Everything is healed, and sensors and clients are idle: all gateways must converge.
    Healed,
    /// The run has passed.
    Done,
}

impl Phase {
    /// The phase as shown to the user.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Phase::Faults => "faults strike",
            Phase::Quorum => "a quorum works again",
            Phase::Healed => "everything works again",
            Phase::Done => "passed",
        }
    }
}

/// What the current phase must reach, and by when.
#[derive(Debug, Default)]
pub(super) struct Goal {
    /// When the phase began, in microseconds.
    pub begun: u64,
    /// When the goal must be reached, in microseconds.
    pub deadline: u64,
    /// Newest committed index of every group when the phase began.
    pub committed_before: Vec<(GroupId, Option<Index>)>,
    /// Members that work without faults while the others stay broken.
    pub healthy: BTreeSet<usize>,
    /// Entries written since the convergence phase began.
    pub written: Written,
}

/// How a fault that lasts for a while is ended.
#[derive(Debug)]
pub(super) enum Undo {
    /// Open these paths.
    Open(Vec<(usize, usize)>),
    /// Toggle the path between two members this many more times.
    Flap { pair: (usize, usize), turns: u32, blocked: bool },
    /// Give all paths of a member their usual latency.
    Fast(usize),
    /// Give a member's disk this mean time of a write, in microseconds.
    Disk(usize, u64),
    /// Move a member's wall clock by this many milliseconds.
    Clock(usize, i64),
    /// The fault ends by itself at this time.
    Nothing,
}

/// The contents of the newest committed checkpoints, cached so that the bodies are read only once.
#[derive(Debug, Default)]
pub(super) struct Checkpointed {
    pub documents: Vec<Hash>,
    /// Newest stamp of each key.
    pub stamps: BTreeMap<Key, Hlc>,
}

/// A pending request to join a closed cluster.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The joining member.
    pub member: usize,
    /// The gateway that made the token.
    pub issuer: usize,
    /// Hash of the token.
    pub token: Hash,
    /// The key used to authenticate: the member's own, or an attacker's.
    pub key: Hash,
}

/// A simulated gateway: its clock, its disk, and its process while that runs.
pub(super) struct Gateway {
    pub id: NodeId,
    pub addr: Addr,
    pub params: Params,
    /// The gateway's name with the identity of its present store.
    pub voter: Voter,
    /// The gateway's key, which is lost with the disk.
    pub key: Hash,
    pub clock: NodeClock,
    pub disk: Disk,
    pub store: HistoryStore,
    /// False if its processes start with `history.keep = false`. Its store stays on its disk.
    pub keeps_history: bool,
    /// Mean time of a write, in microseconds.
    pub disk_us: u64,
    /// The time of each flush while the disk is steadily slow, in microseconds.
    pub flush_us: Option<u64>,
    /// The incarnation: the number of processes started so far. Events carry it, so that a new process gets none that
    /// were meant for its predecessor.
    pub incarnation: u32,
    /// The running process; `None` while the gateway is down.
    pub node: Option<Node>,
    /// Until then the process does nothing.
    pub paused_until: u64,
    /// When the earliest `Wake` in the queue is due.
    pub wake_at: u64,
    /// The last instant at which the process was woken, and how often it was woken again at that instant.
    pub spins: (u64, u32),
    /// How late the process's last timers fired.
    pub lateness: Lateness,
    pub next_link: u64,
    /// Until then connections to the gateway time out.
    pub dials_fail_until: u64,
    /// Until then the port of the process that died last accepts connections, and drops them.
    pub lingers_until: u64,
    /// Until then the gateway's sensors report nonsense, and far too often.
    pub babbles_until: u64,
    pub channels: Vec<Channel>,
    /// When the last process ended, in microseconds.
    pub died: u64,
    /// When the last process started, in microseconds.
    pub born: u64,
    /// Members that must still notice the last death.
    pub unseen: BTreeSet<usize>,
}

/// A running simulation. Gateways are identified by their index in `members`.
pub(super) struct Cluster {
    pub plan: Plan,
    pub layout: Vec<RegionLayout>,
    pub queue: Queue,
    pub net: Network,
    pub members: Vec<Gateway>,
    pub by_addr: BTreeMap<Addr, usize>,
    pub by_name: BTreeMap<NodeId, usize>,
    pub oracles: Oracles,
    pub target: Target,
    pub trace: Trace,
    pub phase: Phase,
    /// Virtual time from which messages, updates and deaths are counted, in microseconds.
    pub warm_at: u64,
    /// When the processor's queue will be empty, in microseconds.
    pub busy_until: u64,
    /// Random generator for everything except the network and the faults.
    pub rng: Rng,
    /// One generator for each kind of fault: without one kind, the others still strike at the same times.
    pub fault_rng: Vec<Rng>,
    /// How often each kind of fault has struck.
    pub injected: PerFault<u64>,
    /// How to end each lasting fault; `None` once it has ended.
    pub episodes: Vec<Option<Undo>>,
    /// Voters whose disks are lost.
    pub lost: BTreeSet<Voter>,
    pub next_request: u64,
    /// Requests of clients and operators that were answered.
    pub answered: u64,
    pub elections: u64,
    /// Events that gateways have handled.
    pub steps: u64,
    /// Reusable buffer for the effects of one step.
    pub fx: Vec<Effect>,
    /// Reusable buffer for one encoded message.
    pub frame: Vec<u8>,
    /// The first broken rule.
    pub violation: Option<Violation>,
    /// Commands of operators that are not answered yet, by request.
    pub operations: BTreeMap<u64, Command>,
    /// Pending joins to a closed cluster, by request.
    pub entries: BTreeMap<u64, Entry>,
    /// Removed gateways that are still running.
    pub expelled: BTreeSet<usize>,
    /// Gateways that were cut off from the healthy quorum, which `injected` does not count as a fault.
    pub cut_from_quorum: BTreeSet<usize>,
    /// Connections on which both ends authenticate with keys, until they are accepted.
    pub proving: BTreeSet<usize>,
    /// Links of unknown peers, on which nothing may be sent.
    pub strangers: BTreeSet<(usize, LinkId)>,
    pub checkpointed: Checkpointed,
    pub goal: Goal,
    /// The newest index of every group whose commit has been counted.
    pub newest: BTreeMap<GroupId, Index>,
    pub queries: QueryLog,
    pub week: Week,
    pub year: Year,
    pub slowdown: SlowdownRun,
    /// True if background work takes no time, for a test that measures other delays.
    pub computes_at_once: bool,
}

impl Cluster {
    /// A simulation without gateways, in which nothing is going to happen yet.
    pub(super) fn new(plan: &Plan, trace: Trace) -> Self {
        let mut rng = Rng::new(plan.seed);
        let mut net = Network::new(rng.fork());
        let (least, most) = plan.scenario.wan_ms;
        net.wan_us = (least * 500, most * 500);
        let fault_rng = Fault::ALL.iter().map(|_| rng.fork()).collect();

        Self {
            plan: plan.clone(),
            layout: layout::regions_of(plan),
            queue: Queue::default(),
            net,
            members: Vec::new(),
            by_addr: BTreeMap::new(),
            by_name: BTreeMap::new(),
            oracles: Oracles::default(),
            target: Target::default(),
            trace,
            phase: Phase::Faults,
            warm_at: (plan.scenario.expect.warm_up_s * 1e6) as u64,
            busy_until: 0,
            rng,
            fault_rng,
            injected: PerFault::default(),
            episodes: Vec::new(),
            lost: BTreeSet::new(),
            next_request: 0,
            answered: 0,
            elections: 0,
            steps: 0,
            fx: Vec::new(),
            frame: Vec::new(),
            violation: None,
            operations: BTreeMap::new(),
            entries: BTreeMap::new(),
            expelled: BTreeSet::new(),
            cut_from_quorum: BTreeSet::new(),
            proving: BTreeSet::new(),
            strangers: BTreeSet::new(),
            checkpointed: Checkpointed::default(),
            goal: Goal::default(),
            newest: BTreeMap::new(),
            queries: QueryLog::default(),
            week: Week::default(),
            year: Year::default(),
            slowdown: SlowdownRun::default(),
            computes_at_once: false,
        }
    }

    pub(crate) fn member_by_name(&self, node: &NodeId) -> Option<usize> {
        self.by_name.get(node).copied()
    }

    /// The group of a member's region.
    pub(super) fn group_of(&self, m: usize) -> GroupId {
        GroupId::Region(self.members[m].params.region.clone())
    }

    /// How a region began.
    pub(super) fn layout_of(&self, region: &RegionId) -> &RegionLayout {
        self.layout.iter().find(|layout| layout.id == *region).expect("a region of the scenario")
    }

    /// Number of gateways at the start.
    pub(super) fn initial_size(&self) -> usize {
        self.layout.iter().map(RegionLayout::size).sum()
    }

    pub(crate) fn is_hierarchical(&self) -> bool {
        self.plan.scenario.regions > 1
    }

    /// Records the result of an oracle. The first broken rule ends the run.
    pub(super) fn check(&mut self, oracle: &'static str, answer: OracleResult) {
        self.end_on(by_oracle(oracle, answer));
    }

    /// Ends the run if a rule is broken.
    pub(crate) fn end_on(&mut self, answer: Result<(), Violation>) {
        if let Err(violation) = answer
            && self.violation.is_none()
        {
            let at = self.queue.now();
            self.trace.remark(at, "sim", format_args!("{}: {}", violation.oracle, violation.detail));
            self.violation = Some(violation);
        }
    }
}

/// Draws a waiting time from an exponential distribution with this mean, in microseconds.
pub(super) fn exponential(rng: &mut Rng, mean: f64) -> u64 {
    (-(1.0 - rng.unit()).ln() * mean) as u64
}

/// The key that is made together with a store.
pub(super) fn key_of(store: StoreId) -> Hash {
    Hash::of(&store.0.to_le_bytes())
}
