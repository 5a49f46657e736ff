//! The state of the cluster, its gateways and their disks.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::kinds::{ClusterMode, GatewayRole, GatewayState};
use crate::model::sources::FaultRow;
use crate::problem::{self, Code, Problem};
use crate::text::duration;
use crate::uplink::UplinkStatus;

/// `GET /v1/status`, and `sensorctl status -o json` after asking every node for its own part.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// `sensorctl/status/v1`.
    pub schema: String,
    /// True if `reasons` is empty.
    pub healthy: bool,
    /// What is wrong, one sentence each.
    pub reasons: Vec<String>,
    /// Noteworthy conditions that match the configuration, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The same as `reasons`, each with its code and subject.
    #[serde(default)]
    pub problems: Vec<Problem>,
    /// The same as `notes`, each with its code and subject, and then the warnings in the `nodes` that were asked.
    #[serde(default)]
    pub warnings: Vec<Problem>,
    /// The number of firing alarms per rule that are not silenced, as last reported by the region leaders.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub ringing: std::collections::BTreeMap<String, u64>,
    /// The same for the silenced ones.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub silenced: std::collections::BTreeMap<String, u64>,
    /// With `rejected=true`: the sensors, `NODE:CHANNEL`, that fusion leaves out of the readings which this gateway has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<String>,
    /// With `heard=true`: the time since the newest message or entry of each gateway, in milliseconds.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub heard_ms: std::collections::BTreeMap<String, u64>,
    /// Name and id of the cluster.
    pub cluster: ClusterRef,
    /// `flat` or `hierarchical`.
    pub mode: ClusterMode,
    /// The flat or top-level leader.
    pub leader: Option<String>,
    /// Its term.
    pub term: u64,
    /// Newest committed checkpoint.
    pub checkpoint: Option<CheckpointAge>,
    /// All gateways that are known.
    pub nodes: Vec<NodeStatus>,
    /// Every region.
    pub regions: Vec<RegionStatus>,
    /// Share of peers with whom the last repair found no settled difference, 0 to 1.
    pub converged: Option<f64>,
    /// The node that answered.
    pub answered_by: String,
    /// Always true: that gateway passes on requests to `/via/NAME/…`.
    #[serde(default)]
    pub forwards: bool,
    /// That gateway's history storage, if it stores history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryUse>,
}

/// `GET /v1/disk`: what a gateway writes, and how large its ledger will become.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskUse {
    /// `sensorctl/disk/v1`.
    pub schema: String,
    /// The gateway that answers.
    pub node: String,
    /// How long its process has been running.
    pub uptime_ms: u64,
    /// Bytes that the process has written to disk since its start, if the kernel counts them.
    pub written_bytes: Option<u64>,
    /// Bytes of `SENSOR_UPDATE` that it has written to its links since its start.
    #[serde(default)]
    pub pushed_bytes: u64,
    /// Free bytes on the data directory's disk; absent for an in-memory store.
    pub free_bytes: Option<u64>,
    /// Projected size of its ledger documents at the current rate, once old ones are pruned.
    pub ledger_bytes: u64,
    /// Projected yearly growth of the ledger documents after that.
    pub ledger_bytes_a_year: u64,
    /// Disk usage of its history; absent if it stores none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryUse>,
}

/// Disk usage of a gateway's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryUse {
    /// Bytes on disk.
    pub bytes: u64,
    /// The size limit in bytes; beyond it the oldest readings are deleted.
    pub size_max: u64,
    /// Written within the last day, or since its process has been running.
    pub written_bytes: u64,
    /// The time since which no readings were deleted; absent until readings are sealed.
    pub since: Option<Time>,
    /// The same for per-minute rollups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minutes_since: Option<Time>,
    /// The same for per-hour rollups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hours_since: Option<Time>,
    /// Days until the oldest readings are deleted, at the current growth rate; absent until it stores a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_in_days: Option<u64>,
    /// In `/v1/disk`: the projected bytes of the readings that rules `keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_bytes: Option<u64>,
    /// The part of `bytes` that comes on top of `size_max`: headers of blocks beyond a quarter of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excess_header_bytes: Option<u64>,
    /// In `/v1/disk`: the gateways of sites whose copies here lack their oldest part, since the history is full.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pruned_copies: Vec<String>,
    /// The gateways of which blocks are lost: on all gateways of the region, or on this one until they are repaired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incomplete: Vec<String>,
    /// Present while the history lacks blocks that other gateways have. While it is filling, the times are absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<HistoryCopy>,
}

/// How much a gateway has of the history that it is to hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryCopy {
    /// True if it has started with an empty history and has not caught up since, which makes it unhealthy. False for any
    /// other lag of over a minute.
    pub filling: bool,
    /// The blocks that it has.
    pub blocks: u64,
    /// The blocks that it is to hold; 0 while that is not known.
    pub blocks_total: u64,
}

impl std::fmt::Display for HistoryCopy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { blocks, blocks_total, .. } = self;
        match blocks.saturating_mul(100).checked_div(*blocks_total) {
            Some(percent) => write!(f, "{percent}% copied ({blocks} of {blocks_total} blocks)"),
            None => f.write_str("not yet compared with the other gateways"),
        }
    }
}

/// Name and id of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterRef {
    /// Its name in the configuration.
    pub name: String,
    /// Hash of its genesis; absent before there is one.
    pub id: Option<String>,
}

/// A committed checkpoint and how old it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointAge {
    /// Index in its ledger.
    pub index: u64,
    /// Its identity.
    pub hash: String,
    /// Time since it was taken.
    pub age_ms: u64,
}

/// A gateway's status, both as peers see it and self-reported. `GET /v1/node` returns that of the responding gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// `alive`, `suspect`, `dead` or `left`.
    pub liveness: GatewayState,
    /// True if it is `suspect` or `dead` by silence alone, so the fault may be in the network. The machine of a gateway
    /// that is not running refuses connections instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
    /// True if the gateway that answers has just started, and knows nothing of it yet. It is `suspect` meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub connecting: bool,
    /// Time since the responding node last received a message directly from it.
    pub last_heard_ms: Option<u64>,
    /// Its wall clock against the answering node's.
    pub clock_offset_ms: Option<i64>,
    /// Whether it votes.
    pub voter: bool,
    /// Its peer address.
    pub addr: String,
    /// Its HTTP address.
    pub api: Option<String>,
    /// Its software version.
    pub version: String,
    /// The gateway's own report. `sensorctl status` asks each gateway for this part.
    #[serde(flatten)]
    pub own: OwnStatus,
}

/// The part of its status that only the gateway itself knows. All of it is empty if it was not asked or did not answer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OwnStatus {
    /// A notice if the configuration file has changes that are not in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_note: Option<String>,
    /// How long a flush of its disk takes, if that disk is steadily slow. The gateway is healthy all the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_flush_ms: Option<u64>,
    /// A notice, for a day after an internal error has failed a request or a source's message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub internal_error_note: Option<String>,
    /// `leader`, `follower`, `candidate` or `observer`.
    pub role: Option<GatewayRole>,
    /// True if it is the top-level leader.
    #[serde(default)]
    pub leads_top: bool,
    /// Its term.
    pub term: Option<u64>,
    /// Entries it holds.
    pub entries: Option<u64>,
    /// Index of the newest committed checkpoint it knows. Peers may know this index too.
    pub checkpoint_index: Option<u64>,
    /// Age of that checkpoint.
    pub checkpoint_age_ms: Option<u64>,
    /// Replication lag: the median time from stamp to arrival of recently received entries.
    pub lag_ms: Option<f64>,
    /// Process id, in a local cluster.
    pub pid: Option<u32>,
    /// Nodes that it has a direct link with, in its region and others.
    #[serde(default)]
    pub neighbours: Option<Vec<String>>,
    /// Those neighbours whose links carry all readings between its region and theirs. Other links between these regions are spares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub border_links: Vec<String>,
    /// What is wrong with it, one sentence each: failing sources, slow disk, clock.
    #[serde(default)]
    pub reasons: Vec<String>,
    /// The same, each with its code and subject.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Present while its history lacks blocks that other gateways have. Peers may know this too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_copy: Option<HistoryCopy>,
    /// Its own sensors that are faulty. Their readings are marked; the node itself is healthy.
    #[serde(default)]
    pub faults: Vec<FaultRow>,
    /// When anti-entropy last compared its entries with a neighbour's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_comparison: Option<ComparisonRow>,
    /// The last comparison that brought it entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_repair: Option<ComparisonRow>,
}

/// `GET /v1/links`: the connections of a gateway to others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Links {
    /// `sensorctl/links/v1`.
    pub schema: String,
    /// By falling share of retransmitted segments, and then by falling round trip.
    pub links: Vec<LinkRow>,
}

/// One connection. The kernel's figures are known only on Linux.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinkRow {
    /// The gateway at the other end.
    pub peer: String,
    /// The time since it was opened.
    pub age_ms: Option<u64>,
    /// The kernel's smoothed round trip, in microseconds.
    pub round_trip_us: Option<u64>,
    /// The share of retransmissions among the segments with data that this gateway has sent on it, 0 to 1.
    pub retransmitted: Option<f64>,
}

/// One exchange of anti-entropy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ComparisonRow {
    /// The neighbour.
    pub with: String,
    pub age_ms: u64,
    /// The number of entries that it brought.
    pub entries: u64,
}

/// One region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RegionStatus {
    /// Its name.
    pub id: String,
    /// Its label, if configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Its leader.
    pub leader: Option<String>,
    /// Its leader's term.
    pub term: u64,
    /// Its newest committed checkpoint.
    pub checkpoint: Option<CheckpointAge>,
    /// Nodes alive.
    pub alive: u64,
    /// Nodes that vote.
    pub voters: u64,
    /// Voters alive.
    #[serde(default)]
    pub voters_alive: u64,
    /// Nodes alive that do not vote.
    #[serde(default)]
    pub observers_alive: u64,
    /// The largest lag of its nodes that were asked.
    #[serde(default)]
    pub lag_ms: Option<f64>,
    /// Its uplink, if that is metered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uplink: Option<UplinkStatus>,
    /// True if it has no vote among the regions.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub non_voting: bool,
    /// True if it is closed for a season.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub closed: bool,
    /// True if one of its gateways is `connecting`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub connecting: bool,
    /// True if the hub keeps a copy of its history while it has only one gateway.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub copy_at_hub: bool,
}

impl Status {
    /// The region of the gateway that answered.
    pub fn home(&self) -> Option<&String> {
        self.nodes.iter().find(|node| node.id == self.answered_by).map(|node| &node.region)
    }

    /// Changes the problems, and `reasons` and `healthy` with them.
    pub fn edit_problems(&mut self, edit: impl FnOnce(&mut Vec<Problem>)) {
        edit(&mut self.problems);
        self.reasons = problem::texts(&self.problems);
        self.healthy = self.problems.is_empty();
    }
}

impl NodeStatus {
    /// The codes of [`NodeStatus::warnings`].
    pub const WARNING_CODES: [Code; 3] = [Code::DiskSlow, Code::ConfigNotLoaded, Code::InternalError];

    /// The warnings whose details only the gateway itself knows.
    pub fn warnings(&self) -> Vec<Problem> {
        let slow_disk = self.own.slow_flush_ms.map(|flush_ms| {
            format!("slow disk: a flush takes {} on {}", duration(Duration::from_millis(flush_ms)), self.id)
        });
        let texts = [slow_disk, self.own.config_note.clone(), self.own.internal_error_note.clone()];
        let all = Self::WARNING_CODES.into_iter().zip(texts);
        let present = all.filter_map(|(code, text)| Some(Problem::new(code, "", text?)));
        present.map(|warning| warning.reported_by(&self.id, &self.region)).collect()
    }

    pub fn is_alive(&self) -> bool {
        self.liveness == GatewayState::Alive
    }

    /// Its liveness for people, which tells an unreachable gateway from a dead one.
    pub fn state(&self) -> &str {
        if self.connecting {
            "connecting"
        } else if self.unreachable && self.liveness == GatewayState::Dead {
            "unreachable"
        } else {
            self.liveness.as_str()
        }
    }

    pub fn has_left(&self) -> bool {
        self.liveness == GatewayState::Left
    }
}
