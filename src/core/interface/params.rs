//! The parameters of a node: its name, the other nodes, and every number of the protocol.
//!
//! `shell::config` has checked them. Nobody checks them again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::rule::Rule;
use crate::data::ledger::document::PROTOCOL_VERSION;
use crate::data::state::entry::Scope;
use crate::data::system::Addr;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Channel, Hash, NodeId, RegionId};

/// Up to this many nodes on one machine keep the usual timeouts.
pub const CROWD: usize = 100;

/// Factor for the timeouts and intervals of each node where this many share one machine.
///
/// Above [`CROWD`] nodes, each is scheduled later, which must not be mistaken for a failure.
pub const fn crowd_factor(nodes: usize) -> u32 {
    if nodes < CROWD { 1 } else { (nodes / CROWD) as u32 }
}

/// A node's parameters.
#[derive(Clone, Debug, PartialEq)]
pub struct Params {
    /// This node.
    pub node: NodeId,
    /// The region it belongs to.
    pub region: RegionId,
    /// The region's display label.
    pub region_label: Option<String>,
    /// The cluster's name; part of its genesis.
    pub cluster: String,
    /// Where peers connect to this node.
    pub addr: Addr,
    /// Where clients connect, if it serves them.
    pub api: Option<Addr>,
    /// Bootstrap addresses.
    pub bootstrap: Vec<Addr>,
    /// The first voters of every region.
    pub initial_voters: BTreeMap<RegionId, Vec<NodeId>>,
    /// Scope of this node's readings.
    pub scope: Scope,
    /// Its key, if it has one.
    pub key: Option<Hash>,
    /// Software version, for people.
    pub software: String,
    /// Lowest and highest protocol version spoken.
    pub versions: (u32, u32),
    /// Stamps further ahead of our wall clock than this are refused.
    pub clock_skew_max: Duration,
    /// How long an entry is kept after its stamp, unless its node writes it again (S8).
    pub retain: Duration,
    /// How often own entries are written to disk, unless a client waits for that.
    pub store_interval: Duration,
    /// The number of own channels from which clients can create no more.
    pub channels_max: usize,
    /// Largest frame, in bytes.
    pub frame_bytes_max: usize,
    /// Spreading and repair.
    pub gossip: GossipParams,
    /// Failure detection.
    pub liveness: LivenessParams,
    /// Agreement in the region.
    pub consensus: ConsensusParams,
    /// How readings are fused.
    pub fusion: Rules,
    /// True if the checkpoints of this node have estimates.
    pub estimates: bool,
    /// Agreement between regions.
    pub top: ConsensusParams,
    /// Links to other regions.
    pub uplink: UplinkParams,
    /// How a history of readings is kept.
    pub history: HistoryParams,
    /// Alarm rules and receivers.
    pub alarms: AlarmParams,
}

/// How the replicated state spreads.
#[derive(Clone, Debug, PartialEq)]
pub struct GossipParams {
    /// Number of neighbours in the node's own region. A region with at most one more node than this is a full mesh.
    pub overlay_degree: usize,
    /// Neighbours a voter keeps in other regions.
    pub cross_links: usize,
    /// Longest wait between two flushes to a busy neighbour.
    pub push_delay: Duration,
    /// Byte budget of one flush.
    pub flush_bytes: usize,
    /// False leaves readings to repair alone, which benchmarks measure. No setting of a gateway changes it.
    pub pushes_readings: bool,
    /// Time between repairs, jittered.
    pub repair_interval: Duration,
    /// Entries younger than this are left to push.
    pub settle_after: Duration,
    /// Beyond this many coded symbols the whole state is streamed.
    pub sketch_symbols_max: usize,
    /// First wait before an address is dialed again; doubles up to `redial_max`.
    pub redial_min: Duration,
    /// Longest wait before an address is dialed again.
    pub redial_max: Duration,
    /// Mean time after which a node replaces one of the neighbours that it chose, in a region of up to a hundred nodes;
    /// longer in a larger one.
    pub swap_interval: Duration,
}

/// Failure detector timings.
#[derive(Clone, Debug, PartialEq)]
pub struct LivenessParams {
    /// Keepalive on an idle link.
    pub keepalive_interval: Duration,
    /// A link silent for this long makes its peer suspect.
    pub silence_max: Duration,
    /// A suspicion not refuted for this long is a death.
    pub suspicion_timeout: Duration,
}

/// Links to other regions.
#[derive(Clone, Debug, PartialEq)]
pub struct UplinkParams {
    /// Keepalive on an idle link to another region.
    pub keepalive_interval: Duration,
    /// Such a link that is silent for this long makes its peer suspect.
    pub silence_max: Duration,
    /// While no region has new readings, global checkpoints are this many times rarer (H13).
    pub idle_factor: u32,
    /// True if each new reading is a reason for a checkpoint at both levels, since the top's interval was chosen (H13).
    pub follows_readings: bool,
    /// True if the region is to keep one link to a hub, and to send in batches (M1).
    pub metered: bool,
    /// True if the region is to have such a link, but to send at once (M8).
    pub filtered: bool,
    /// Whether a joined region wants border links to other joined ones. `None` leaves it to their number (B7).
    pub direct_links: Option<bool>,
}

/// What a region's link to other regions carries, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UplinkKind {
    Unmetered,
    Metered,
    Filtered,
}

impl UplinkKind {
    /// The value of the setting `node.uplink`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unmetered => "unmetered",
            Self::Metered => "metered",
            Self::Filtered => "filtered",
        }
    }
}

impl Params {
    /// Whether this is the one gateway that names newcomers `gw-2`, `gw-3` and so on.
    pub fn numbers_newcomers(&self) -> bool {
        self.initial_voters.values().flatten().min() == Some(&self.node)
    }

    /// The uplink of this gateway after it has joined `region` again, with a token for the kind `of_token`.
    pub fn uplink_after_rejoin(&self, region: &RegionId, of_token: UplinkKind) -> UplinkKind {
        if of_token == UplinkKind::Unmetered && self.region == *region { self.uplink.kind() } else { of_token }
    }
}

impl UplinkParams {
    pub fn kind(&self) -> UplinkKind {
        if self.metered {
            UplinkKind::Metered
        } else if self.filtered {
            UplinkKind::Filtered
        } else {
            UplinkKind::Unmetered
        }
    }
}

impl Default for UplinkParams {
    fn default() -> Self {
        Self {
            keepalive_interval: Duration::from_secs(5),
            silence_max: Duration::from_secs(12),
            idle_factor: 6,
            follows_readings: false,
            metered: false,
            filtered: false,
            direct_links: None,
        }
    }
}

/// How a group agrees.
#[derive(Clone, Debug, PartialEq)]
pub struct ConsensusParams {
    /// Time between a leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// A follower campaigns after this long without a leader, plus random jitter of up to `election_spread`.
    pub election_timeout: Duration,
    /// Maximum jitter of the election timeout, in thousandths of the minimum.
    pub election_spread: u32,
    /// Time between checkpoints, unless they are needed sooner.
    pub checkpoint_interval: Duration,
    /// Time between checkpoints while a writer waits for one, or other regions depend on them.
    pub checkpoint_wait: Duration,
    /// At most this many nodes of a region vote.
    pub voters_max: usize,
    /// A voter dead for this long is replaced by a live observer.
    pub voter_replace_after: Duration,
    /// Bodies of this many newest checkpoints are kept.
    pub bodies_kept: usize,
    /// All documents are kept for this long, and then the first of each day.
    pub documents_kept: Duration,
}

/// A node's own alarm configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlarmParams {
    /// Its rules, which it publishes to all nodes.
    pub rules: Vec<Rule>,
    /// The names of its receivers.
    pub sends: BTreeSet<String>,
}

/// How a history of readings is kept.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryParams {
    /// How often the tail is written to disk. A power failure loses at most this much data, and none for which a client
    /// waited for the disk.
    pub keep_interval: Duration,
    /// A tail of this many bytes is sealed before its hour is over.
    pub tail_bytes_max: usize,
    /// Delay before a failed history write is retried.
    pub try_again: Duration,
    /// Whether a write that names no level gets `history`. Otherwise it gets `memory`.
    pub flushes_by_default: bool,
}

impl Default for HistoryParams {
    fn default() -> Self {
        Self {
            keep_interval: Duration::from_secs(60),
            tail_bytes_max: 1_000_000,
            try_again: Duration::from_secs(60),
            flushes_by_default: true,
        }
    }
}

impl Default for GossipParams {
    fn default() -> Self {
        Self {
            overlay_degree: 6,
            cross_links: 2,
            push_delay: Duration::from_millis(2),
            flush_bytes: 256 * 1024,
            pushes_readings: true,
            repair_interval: Duration::from_secs(1),
            settle_after: Duration::from_secs(1),
            sketch_symbols_max: 8192,
            redial_min: Duration::from_millis(100),
            redial_max: Duration::from_secs(10),
            swap_interval: Duration::from_secs(600),
        }
    }
}

impl GossipParams {
    /// True if push carries the entries of this channel.
    pub(crate) fn pushes(&self, channel: &Channel) -> bool {
        self.pushes_readings || channel.is_system()
    }
}

impl Default for LivenessParams {
    fn default() -> Self {
        Self {
            keepalive_interval: Duration::from_millis(500),
            silence_max: Duration::from_secs(2),
            suspicion_timeout: Duration::from_secs(3),
        }
    }
}

impl LivenessParams {
    /// The defaults for one of `nodes` nodes on one machine.
    pub fn of_crowd(nodes: usize) -> Self {
        let times = crowd_factor(nodes);
        let Self { keepalive_interval, silence_max, suspicion_timeout } = Self::default();
        Self {
            keepalive_interval: keepalive_interval * times,
            silence_max: silence_max * times,
            suspicion_timeout: suspicion_timeout * times,
        }
    }
}

impl Default for ConsensusParams {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(500),
            election_spread: 1000,
            checkpoint_interval: Duration::from_secs(60),
            checkpoint_wait: Duration::from_secs(5),
            voters_max: 5,
            voter_replace_after: Duration::from_secs(30),
            bodies_kept: 100,
            documents_kept: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

impl ConsensusParams {
    /// Defaults of the top group, whose round trips cross regions: keep its election timeout above ten of them.
    pub fn top() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(500),
            election_timeout: Duration::from_secs(3),
            election_spread: election_spread(Duration::from_secs(3), TOP_ELECTION_TIMEOUT_MAX),
            checkpoint_interval: Duration::from_secs(10),
            ..Self::default()
        }
    }

    /// These timers for one of `nodes` nodes on one machine.
    #[must_use]
    pub fn of_crowd(self, nodes: usize) -> Self {
        let times = crowd_factor(nodes);
        Self {
            heartbeat_interval: self.heartbeat_interval * times,
            election_timeout: self.election_timeout * times,
            checkpoint_interval: self.checkpoint_interval * times,
            checkpoint_wait: self.checkpoint_wait * times,
            ..self
        }
    }

    /// Time between checkpoints while they are in demand.
    pub fn checkpoint_interval_min(&self) -> Duration {
        self.checkpoint_interval.min(self.checkpoint_wait)
    }

    /// An election timeout at its longest.
    pub(crate) fn election_timeout_max(&self) -> Duration {
        self.election_timeout + self.election_timeout * self.election_spread / 1000
    }
}

/// The longest election timeout of the top group, by default.
pub const TOP_ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The election spread of timeouts between these two, in parts per thousand of the shortest.
pub fn election_spread(least: Duration, most: Duration) -> u32 {
    let spread = (most.saturating_sub(least).as_micros() * 1000).div_ceil(least.as_micros().max(1));
    u32::try_from(spread).unwrap_or(u32::MAX)
}

impl Params {
    /// Defaults for everything but the names; addresses and voters are still to be filled in.
    pub fn new(cluster: &str, node: NodeId, region: RegionId, addr: Addr) -> Self {
        Self {
            node,
            region,
            region_label: None,
            cluster: cluster.to_owned(),
            addr,
            api: None,
            bootstrap: Vec::new(),
            initial_voters: BTreeMap::new(),
            scope: Scope::Global,
            key: None,
            software: env!("CARGO_PKG_VERSION").to_owned(),
            versions: (PROTOCOL_VERSION, PROTOCOL_VERSION),
            clock_skew_max: Duration::from_secs(10),
            retain: Duration::from_secs(24 * 3600),
            store_interval: Duration::from_secs(60),
            channels_max: 120_000,
            frame_bytes_max: 4 * 1024 * 1024,
            gossip: GossipParams::default(),
            liveness: LivenessParams::default(),
            consensus: ConsensusParams::default(),
            fusion: Rules::default(),
            estimates: true,
            top: ConsensusParams::top(),
            uplink: UplinkParams::default(),
            history: HistoryParams::default(),
            alarms: AlarmParams::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_scale_with_the_nodes_per_machine() {
        let usual = LivenessParams::default();
        assert_eq!(LivenessParams::of_crowd(2 * CROWD - 1), usual);
        let many = LivenessParams::of_crowd(9 * CROWD);
        assert_eq!(many.keepalive_interval, usual.keepalive_interval * 9);
        assert_eq!(many.silence_max, usual.silence_max * 9);
        assert_eq!(many.suspicion_timeout, usual.suspicion_timeout * 9);
    }
}
