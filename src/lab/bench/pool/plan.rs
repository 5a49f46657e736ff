//! The gateways of a cluster that is measured, and the schedule of its updates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::bench::pool::spreading::Spreading;
use sensorctl_core::interface::params::CROWD;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::rng::Rng;

/// The channel whose updates are measured.
pub(crate) const CHANNEL: &str = "bench";

/// Where the gateways run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Hosting {
    /// In this many processes, over TCP.
    Processes(usize),
    /// All in this process, over TCP.
    Here,
    /// All in this process, without sockets.
    Memory,
}

/// Settings that all gateways of a cluster share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PoolPlan {
    /// Number of gateways.
    pub nodes: usize,
    /// Number of regions, among which the gateways are distributed evenly.
    pub regions: usize,
    pub hosting: Hosting,
    /// Number of voters of each region.
    pub voters: usize,
    /// Time between checkpoints.
    pub checkpoint_ms: u64,
    /// Time between global checkpoints; `None` for the default.
    pub top_checkpoint_ms: Option<u64>,
    /// True if workers report elections, commits and deaths.
    pub marks: bool,
    /// Time between two readings of a sensor on each gateway; `None` for no sensor.
    pub background_ms: Option<u64>,
    /// Number of neighbours that a gateway keeps in its region; `None` for the default.
    pub degree: Option<usize>,
    pub spreading: Spreading,
    /// True if gateways with a data directory keep a history. The others would need up to 64 MiB of memory each.
    pub history: bool,
    /// True if gateways authenticate with keys over TLS, as in a closed cluster.
    pub closed: bool,
}

impl PoolPlan {
    /// One region in which each gateway has its own process. Up to three of them vote.
    pub(crate) fn processes(nodes: usize) -> Self {
        Self {
            nodes,
            regions: 1,
            hosting: Hosting::Processes(nodes),
            voters: nodes.min(3),
            checkpoint_ms: 5000,
            top_checkpoint_ms: None,
            marks: false,
            background_ms: None,
            degree: None,
            spreading: Spreading::default(),
            history: false,
            closed: false,
        }
    }

    /// Number of the region of a gateway.
    pub(crate) fn region_of(&self, index: usize) -> usize {
        index % self.regions
    }

    /// Name of the region of a gateway.
    pub(crate) fn region_name(&self, index: usize) -> String {
        match self.regions {
            1 => "main".to_owned(),
            _ => format!("r{}", self.region_of(index)),
        }
    }

    pub(super) fn region_id(&self, index: usize) -> RegionId {
        RegionId::new(&self.region_name(index)).expect("a good name")
    }

    pub(super) fn is_voter(&self, index: usize) -> bool {
        index / self.regions < self.voters
    }

    /// The initial voters of every region.
    pub(super) fn initial_voters(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        let mut voters: BTreeMap<RegionId, Vec<NodeId>> = BTreeMap::new();
        for index in (0..self.nodes).filter(|index| self.is_voter(*index)) {
            voters.entry(self.region_id(index)).or_default().push(node_id(index));
        }
        voters
    }

    /// The gateways that a gateway contacts first. A voter contacts all other voters. Any other gateway contacts one
    /// of its region, drawn from the earlier half: three voters could not serve all of them at once, and a link to a
    /// contact stays as one of the gateway's neighbours.
    pub(super) fn contacts(&self, index: usize) -> BTreeSet<usize> {
        if self.is_voter(index) || self.nodes <= CROWD {
            return (0..self.nodes).filter(|at| self.is_voter(*at)).collect();
        }
        let earlier = Rng::new(index as u64).below((index / self.regions / 2).max(self.voters));
        BTreeSet::from([earlier * self.regions + self.region_of(index)])
    }

    pub(super) fn node(&self, index: usize, dir: &Path) -> NodePlan {
        // Runs with many nodes per process measure the network, not the disk.
        let dir = (self.hosting == Hosting::Processes(self.nodes)).then(|| dir.join(name(index)));
        NodePlan { node_index: index, listen: "127.0.0.1:0".to_owned(), dir }
    }

    pub(super) fn workers(&self) -> usize {
        match self.hosting {
            Hosting::Processes(processes) => processes,
            Hosting::Here | Hosting::Memory => 1,
        }
    }
}

/// Settings of one gateway.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodePlan {
    /// Number of the gateway.
    pub node_index: usize,
    /// Address at which it accepts other gateways.
    pub listen: String,
    /// Data directory; `None` to keep everything in memory.
    pub dir: Option<PathBuf>,
}

/// Name of the gateway with this number.
pub(crate) fn name(index: usize) -> String {
    format!("n{index}")
}

pub(super) fn node_id(index: usize) -> NodeId {
    NodeId::new(&name(index)).expect("a good name")
}

/// Number of the gateway with this name.
pub(crate) fn index_of(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.parse().ok()
}

/// Frames and their bytes, by message type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Traffic(pub BTreeMap<String, (u64, u64)>);

impl Traffic {
    /// Adds other traffic.
    pub(crate) fn add(&mut self, other: &Self) {
        for (kind, (frames, bytes)) in &other.0 {
            let sum = self.0.entry(kind.clone()).or_default();
            *sum = (sum.0 + frames, sum.1 + bytes);
        }
    }

    /// The sum of the traffic of several gateways or times.
    pub(crate) fn sum<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        for part in parts {
            sum.add(part);
        }
        sum
    }

    /// The traffic since `before`.
    pub(crate) fn since(&self, before: &Self) -> Self {
        let grown = self.0.iter().map(|(kind, (frames, bytes))| {
            let (frames_before, bytes_before) = before.of(kind);
            (kind.clone(), (frames - frames_before, bytes - bytes_before))
        });
        Self(grown.filter(|(_, (frames, _))| *frames > 0).collect())
    }

    /// Frames and bytes of one type.
    pub(crate) fn of(&self, kind: &str) -> (u64, u64) {
        self.0.get(kind).copied().unwrap_or_default()
    }

    /// Bytes of all types.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.values().map(|(_, bytes)| bytes).sum()
    }
}

/// The schedule of updates, the same for every worker. It says when each update is due and on which gateway.
///
/// As a command, it makes a worker write the updates that are for its gateways, and wait until these hold all updates.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// When the first update is due, by the machine's monotonic clock in µs.
    pub begin_us: u64,
    /// Time between updates in ns, so that high rates are exact.
    pub interval_ns: u64,
    /// Number of the first update.
    pub first: u64,
    /// Number of updates.
    pub count: u64,
    /// Seed from which the gateway of each update is drawn.
    pub seed: u64,
    /// True if gateways are chosen round-robin instead.
    pub in_turn: bool,
    /// Number of gateways.
    pub nodes: usize,
    /// Only the gateways whose numbers are multiples of this write.
    pub writer_step: usize,
    /// Size of an update's value in bytes. The shortest reading is a lower limit.
    pub payload: usize,
}

impl Schedule {
    /// For each update: its number, the gateway to write it on, and when it is due in µs.
    pub(crate) fn updates(self) -> impl Iterator<Item = (u64, usize, u64)> {
        let mut rng = Rng::new(self.seed ^ self.first);
        let writers = self.nodes.div_ceil(self.writer_step);
        (0..self.count).map(move |i| {
            let writer = if self.in_turn { i as usize % writers } else { rng.below(writers) };
            (self.first + i, self.writer_step * writer, self.begin_us + i * self.interval_ns / 1000)
        })
    }

    /// Maximum delay at which a write still counts as on time: one interval, and at least 1 ms.
    pub(crate) fn lateness_allowed_us(self) -> u64 {
        (self.interval_ns / 1000).max(1000)
    }

    /// Length of the schedule in µs, up to the end of the last interval.
    pub(crate) fn duration_us(self) -> u64 {
        self.count * self.interval_ns / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_workers_draw_the_same_writers() {
        let schedule = Schedule {
            begin_us: 5,
            interval_ns: 10_500,
            first: 100,
            count: 300,
            seed: 1,
            in_turn: false,
            nodes: 3,
            writer_step: 1,
            payload: 0,
        };
        let updates: Vec<_> = schedule.updates().collect();
        assert_eq!(updates, schedule.updates().collect::<Vec<_>>());
        assert_eq!((updates[299].0, updates[299].2), (399, 5 + 3139));
        assert!((0..3).all(|node| updates.iter().any(|(_, writer, _)| *writer == node)));
        let in_turn = Schedule { in_turn: true, ..schedule }.updates().map(|(_, writer, _)| writer);
        assert_eq!(in_turn.take(4).collect::<Vec<_>>(), [0, 1, 2, 0]);
        let sampled = Schedule { nodes: 10, writer_step: 3, ..schedule }.updates().map(|(_, writer, _)| writer);
        assert_eq!(sampled.collect::<BTreeSet<_>>(), BTreeSet::from([0, 3, 6, 9]));
    }

    #[test]
    fn traffic_is_the_difference_of_two_counts() {
        let before = Traffic(BTreeMap::from([("A".into(), (2, 20)), ("B".into(), (1, 5))]));
        let mut now = before.clone();
        now.add(&Traffic(BTreeMap::from([("A".into(), (3, 30))])));
        assert_eq!(now.since(&before).0, BTreeMap::from([("A".into(), (3, 30))]));
        assert_eq!((now.bytes(), now.of("B"), now.of("C")), (55, (1, 5), (0, 0)));
    }

    #[test]
    fn a_node_name_maps_back_to_its_index() {
        assert_eq!((index_of(&name(17)), index_of("gw-1")), (Some(17), None));
    }
}
