//! The JSON of the HTTP API and of `-o json`. Scripts rely on these names. Times are RFC 3339 in UTC,
//! durations are numbers with the unit in the name.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::api::uplink::UplinkStatus;
use sensorctl_core::id::Hash;
use sensorctl_core::ledger::document::Chain;
use sensorctl_core::message::history::HistoryReturn;
use sensorctl_core::series::Header;

/// `GET /v1/status`, and `sensorctl status -o json` after asking every node for its own part.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// `sensorctl/status/v1`.
    pub schema: String,
    /// True if nothing in `reasons`.
    pub healthy: bool,
    /// What is wrong, one sentence each.
    pub reasons: Vec<String>,
    /// What is as it was set up and yet worth knowing, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// How many alarms of each rule are ringing, as the leaders of regions have said last.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub ringing: std::collections::BTreeMap<String, u64>,
    /// With `rejected=true`: the sensors, `NODE:CHANNEL`, that fusion leaves out of the readings which this gateway has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<String>,
    /// Name and id of the cluster.
    pub cluster: ClusterRef,
    /// `flat` or `hierarchical`.
    pub mode: String,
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
    /// Whether that gateway passes on requests to `/via/NAME/…`. An older version does not.
    #[serde(default)]
    pub forwards: bool,
    /// What that one keeps of the past, if it keeps a history.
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
    /// What that process has written to disks since its start, if the kernel counts it.
    pub written_bytes: Option<u64>,
    /// What is free where its data directory lies; absent in memory.
    pub free_bytes: Option<u64>,
    /// How large the documents of its ledger will be, at the present pace, once the old ones are thinned.
    pub ledger_bytes: u64,
    /// How much they grow in a year after that.
    pub ledger_bytes_a_year: u64,
    /// What its history takes; absent if it keeps none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<HistoryUse>,
}

/// What the history of a gateway takes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryUse {
    /// Bytes on disk.
    pub bytes: u64,
    /// The size limit in bytes; beyond it the oldest readings are deleted.
    pub size_max: u64,
    /// Written within the last day, or since its process has been running.
    pub written_bytes: u64,
    /// The time from which on it has deleted no readings, if it has sealed any.
    pub since: Option<String>,
    /// The same for values that are summed up for each minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minutes_since: Option<String>,
    /// The same for each hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hours_since: Option<String>,
    /// In how many days the oldest readings go, if it grows as before; absent until it holds a day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_in_days: Option<u64>,
    /// In `/v1/disk`: the bytes that the readings will take which rules `keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention_bytes: Option<u64>,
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
    /// Place in its ledger.
    pub index: u64,
    /// Its identity.
    pub hash: String,
    /// Time since it was taken.
    pub age_ms: u64,
}

/// A gateway: what others see of it, and what it says of itself. `GET /v1/node` is the one that answers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// `alive`, `suspect`, `dead` or `left`.
    pub liveness: String,
    /// Time since the answering node last heard it directly.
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
    /// Says so if its configuration file has changes that are not in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_note: Option<String>,
    /// `leader`, `follower`, `candidate` or `observer`.
    pub role: Option<String>,
    /// True if it is the top-level leader.
    #[serde(default)]
    pub leads_top: bool,
    /// Its term.
    pub term: Option<u64>,
    /// Entries it holds.
    pub entries: Option<u64>,
    /// Index of the newest committed checkpoint it knows. Others may have heard of it, too.
    pub checkpoint_index: Option<u64>,
    /// Age of that checkpoint.
    pub checkpoint_age_ms: Option<u64>,
    /// How far it trails: median time from stamp to arrival of the entries it lately received.
    pub lag_ms: Option<f64>,
    /// Process id, in a local cluster.
    pub pid: Option<u32>,
    /// Nodes that it has a direct link with, in its region and others.
    #[serde(default)]
    pub neighbours: Option<Vec<String>>,
    /// What is wrong with it, one sentence each: failing sources, slow disk, clock.
    #[serde(default)]
    pub reasons: Vec<String>,
    /// Its own sensors that are faulty. Their readings are marked; the node itself is healthy.
    #[serde(default)]
    pub faults: Vec<FaultRow>,
}

/// One region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RegionStatus {
    /// Its name.
    pub id: String,
    /// What people call it, if a configuration says so.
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
}

/// `GET /v1/readings`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Readings {
    /// `sensorctl/get/v1`.
    pub schema: String,
    /// The node that answered, or that was asked in another region.
    #[serde(default)]
    pub answered_by: String,
    /// The checkpoint these were taken from, if one was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
    /// By node and channel.
    pub readings: Vec<ReadingRow>,
    /// What other regions were asked for, where their readings stay with them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forwarded: Vec<Forwarded>,
}

/// Readings that came from another region's node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Forwarded {
    /// The region.
    pub region: String,
    /// The node that answered; absent if none did.
    pub node: Option<String>,
    /// How many readings it gave.
    pub readings: u64,
    /// Age of the newest of them.
    pub newest_age_ms: Option<u64>,
    /// Why none answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// One reading with its origin.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReadingRow {
    /// Its gateway.
    pub node: String,
    /// The gateway's region.
    pub region: String,
    /// The sensor.
    pub channel: String,
    /// The value; null if the source failed.
    pub value: Option<f64>,
    /// Unit of value and sigma.
    pub unit: Option<String>,
    /// Standard uncertainty.
    pub sigma: Option<f64>,
    /// `good`, `uncertain` or `bad`.
    pub quality: String,
    /// Why not good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Hybrid time of the write, `milliseconds.counter`.
    pub stamp: String,
    /// When the sensor was read.
    pub time: String,
    /// Time since then.
    pub age_ms: u64,
    /// State of its gateway, as the node that answers sees it: `alive`, `suspect`, `dead` or `left`. Absent in checkpoints
    /// and in events of `watch`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub liveness: Option<String>,
}

/// Answer to `GET /v1/history`: readings within a time, by time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryPage {
    /// `sensorctl/history/v1`.
    pub schema: String,
    /// The node that was asked.
    pub answered_by: String,
    /// The beginning of the time that was asked for.
    pub since: String,
    /// Its end, which does not belong to it.
    pub until: String,
    /// If readings are summed up: the length of each row's time.
    pub every_ms: Option<u64>,
    /// The readings, or what they come to.
    pub rows: Vec<HistoryRow>,
    /// Ask again with this as `since` for more; null if that is all.
    pub next: Option<String>,
    /// Gateways whose readings nobody could be asked for.
    pub silent: Vec<String>,
    /// For each of them, the time from which on readings may be missing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_since: BTreeMap<String, String>,
    /// With `here`: until when this gateway is known to have the newest readings of others.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub covered_until: BTreeMap<String, String>,
}

/// A reading of the past, or what those of some time come to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryRow {
    /// When the sensor was read, or when the time begins that is summed up.
    pub time: String,
    /// Its gateway.
    pub node: String,
    /// The gateway's region.
    pub region: String,
    /// The sensor.
    pub channel: String,
    /// The value, or what `summary` says of all values.
    pub value: Option<f64>,
    /// Unit of all values.
    pub unit: Option<String>,
    /// Standard uncertainty of a reading.
    pub sigma: Option<f64>,
    /// `good`, `uncertain` or `bad`.
    pub quality: String,
    /// Why not good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The smallest of the values that are summed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The largest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// The last value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<f64>,
    /// The number of readings that are summed up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The number of readings that are left out: not good, or in a unit that cannot be converted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excluded: Option<u64>,
    /// How many of `count` are marked `drift`, `spike` or `noise`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marked: Option<u64>,
    /// The share of the span in which a value held, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<f64>,
    /// What `value` is: the `mean` by time, the mean `direction`, the `increase` of a counter, a `sum`, or the `share` of the time in
    /// which a switch was on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// Until when the last value holds if no reading follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<String>,
}

/// Answer to `GET /v1/history/blocks`: the chains of sealed readings of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockChains {
    /// `sensorctl/history-chains/v1`.
    pub schema: String,
    /// The node that was asked.
    pub answered_by: String,
    /// Each with its newest block.
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub chains: Vec<Chain>,
    /// Blocks that the disk of the node that was asked has lost.
    #[serde(default)]
    pub damaged: Vec<DamagedBlock>,
}

/// A block that a gateway's disk has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[doc(hidden)]
pub struct DamagedBlock {
    pub node: String,
    pub store: String,
    pub number: u64,
}

/// Answer to `GET /v1/history/tails`: the readings that are in no block yet, as far as one gateway holds them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[doc(hidden)]
pub struct Tails {
    /// `sensorctl/history-tails/v1`.
    pub schema: String,
    /// For each chain its pieces, as in the message `HISTORY_RETURN`.
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub tails: Vec<HistoryReturn>,
}

/// Answer to `GET /v1/history/blocks/{node}/{store}`: headers of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockHeaders {
    /// `sensorctl/history-blocks/v1`.
    pub schema: String,
    /// By number. The SHA-256 of a header as compact JSON is the id of its block.
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub blocks: Vec<Header>,
    /// Ask again with this as `after` for more; null if that is all.
    pub next: Option<u64>,
}

/// Answer to `POST /v1/readings?ack=memory|disk|peers=K|checkpoint`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PutReply {
    /// `sensorctl/put/v1`.
    pub schema: String,
    /// The node that wrote.
    pub node: String,
    /// `milliseconds.counter` of each reading, in order.
    pub stamps: Vec<String>,
    /// What was acknowledged: `memory`, `disk`, `peers=K` or `checkpoint`.
    pub ack: String,
}

/// Last line of the answer to `POST /v1/readings/stream?ack=`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamReply {
    /// `sensorctl/put-stream/v1`.
    pub schema: String,
    /// The node that wrote.
    pub node: String,
    /// What was acknowledged: `memory`, `disk`, `peers=K` or `checkpoint`.
    pub ack: String,
    /// Readings that were acknowledged.
    pub taken: u64,
    /// Lines that were not.
    pub refused: u64,
    /// Why nothing more was read.
    pub ended: String,
}

/// Any other line of that answer: lines that were refused, or not acknowledged in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedLines {
    /// The line, from 1.
    pub line: u64,
    /// Last line of the range, if several were refused together. Lines inside it that were refused alone are reported by
    /// themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// The reason for the refusal.
    pub error: String,
}

/// `GET /v1/checkpoints`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Checkpoints {
    /// `sensorctl/checkpoint-ls/v1`.
    pub schema: String,
    /// Newest first.
    pub checkpoints: Vec<CheckpointRow>,
}

/// One checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointRow {
    /// `region:NAME` or `top`.
    pub group: String,
    /// Place in its ledger.
    pub index: u64,
    /// SHA-256 of the document.
    pub hash: String,
    /// SHA-256 of the one before.
    pub parent: Option<String>,
    /// When the checkpoint was taken.
    pub taken_at: String,
    /// The gateway that proposed the checkpoint.
    pub proposer: String,
    /// How many readings it covers.
    pub readings: u64,
    /// Whether this node still holds the readings themselves.
    pub body_held: bool,
}

/// `GET /v1/checkpoints/latest?linearizable=true|false`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Latest {
    /// `sensorctl/checkpoint-latest/v1`.
    pub schema: String,
    /// The node that answered.
    pub node: String,
    /// Whether a quorum confirmed, after the question came, that nothing newer is committed.
    pub linearizable: bool,
    /// Null before the first.
    pub checkpoint: Option<CheckpointRow>,
}

/// `GET /v1/sensors`: the answering node's own sources.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Sources {
    /// `sensorctl/sensors/v1`.
    pub schema: String,
    /// The node.
    pub node: String,
    /// In the order of the configuration.
    pub sources: Vec<SourceStatus>,
    /// Its own sensors that are faulty, by channel.
    #[serde(default)]
    pub faults: Vec<FaultRow>,
    /// The calibration records of its own sensors.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calibrations: Vec<crate::api::calibrations::CalibrationRow>,
}

/// A faulty sensor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FaultRow {
    /// The sensor.
    pub channel: String,
    /// `range`, `stuck`, `spike`, `noise`, `drift`, `silent` or `battery`.
    pub fault: String,
    /// How sure that is, 0 to 1.
    pub score: f64,
    /// When the fault began.
    pub since: String,
    /// Why, in words; empty from gateways of earlier versions.
    #[serde(default)]
    pub why: String,
}

/// `GET /v1/fuse`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Estimates {
    /// `sensorctl/fuse/v1`.
    pub schema: String,
    /// The checkpoint that these estimates were taken from, if one was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    /// The time of the estimates.
    pub time: String,
    /// By quantity, unit and group.
    pub estimates: Vec<EstimateRow>,
    /// Regions whose estimates are missing, since no gateway there could be asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
}

/// Estimates over time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PastEstimates {
    /// `sensorctl/fuse-history/v1`.
    pub schema: String,
    /// The earliest time.
    pub since: String,
    /// Until before this time.
    pub until: String,
    /// Length of the times of which the mean values are fused.
    pub every_ms: u64,
    /// Ascending by time.
    pub estimates: Vec<PastEstimate>,
    /// Gateways and regions whose readings are missing, since nobody who keeps them answers.
    pub silent: Vec<String>,
}

/// An estimate of a time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PastEstimate {
    /// When the time begins.
    pub time: String,
    /// The estimate.
    #[serde(flatten)]
    pub estimate: EstimateRow,
}

/// One estimate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EstimateRow {
    /// What is measured.
    pub quantity: String,
    /// A region, or the name that a rule gives the group.
    pub group: String,
    /// What people call that group, if its rule says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// `amount`, `direction`, `state`, `counter` or `alarm`.
    #[serde(default)]
    pub kind: String,
    /// The region whose sensors these are; null if there are several.
    pub region: Option<String>,
    /// The fused value; of states how many are on, of alarms the highest value. Null if there is none.
    pub value: Option<f64>,
    /// Unit of all numbers.
    pub unit: Option<String>,
    /// Standard uncertainty.
    pub sigma: Option<f64>,
    /// Holds the truth while at most `tolerates` sensors are wrong: a statement of safety, and wider than two sigma.
    pub interval: Option<(f64, f64)>,
    /// Sensors with a fresh reading.
    pub n: u64,
    /// Those that are part of `value`.
    pub used: u64,
    /// The sensors that are not part of the value.
    pub rejected: Vec<RejectedRow>,
    /// Rejected ones that are not named.
    #[serde(default)]
    pub unnamed: u64,
    /// Sensors whose last reading is too old.
    pub stale: u64,
    /// How many of the `n` sensors may be wrong without moving `interval` off the truth.
    pub tolerates: u64,
    /// `ok`, `inconsistent` or `insufficient`.
    pub status: String,
    /// How far `value` may be from what all single values would give, if there were too many for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approximate: Option<f64>,
    /// How many times more the sensors disagree than their sigmas explain; 1 if they do not.
    pub inflation: f64,
    /// Age of the oldest reading that takes part.
    pub oldest_age_ms: Option<u64>,
    /// Age of the newest.
    pub newest_age_ms: Option<u64>,
    /// Over time, if smoothing is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smoothed: Option<SmoothedRow>,
    /// The sensor whose value it is, if it is that of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<FromRow>,
    /// The part of `sigma` that the sensors have in common. Without it or a reference, `sigma` only tells how well they agree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
    /// True if it is the value of reference instruments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reference: bool,
    /// The operation of a derived value: `sum`, `difference`, `minimum`, `maximum` or `dew-point`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub derived: Option<String>,
    /// Sensors whose values count although they are outliers, or marked as `drift`, `spike` or `noise`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marked: Vec<RejectedRow>,
    /// The part of each sensor, if asked for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contributions: Vec<ContributionRow>,
}

/// The sensor whose value stands for its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FromRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
}

/// A sensor that an estimate does not use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RejectedRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// `outlier`, or what is wrong with it.
    pub reason: String,
    /// How far an outlier's value lies from the estimate, in the estimate's unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off: Option<f64>,
}

/// An estimate over time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SmoothedRow {
    /// The value.
    pub value: f64,
    /// Its standard uncertainty.
    pub sigma: f64,
    /// Whether the newest estimate fitted; if not it was not taken.
    pub fits: bool,
}

/// One sensor's part in an estimate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ContributionRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// Its value in the group's unit.
    pub value: Option<f64>,
    /// Its standard uncertainty, staleness and place included.
    pub sigma: Option<f64>,
    /// Its share of the estimate, 0 to 1.
    pub weight: f64,
    /// How many of its own uncertainties it lies from the estimate.
    pub residual: Option<f64>,
    /// Its baseline and the reason for its mark, which `fuse --explain` adds from `/v1/baselines`.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagnosis: Option<crate::api::baselines::DiagnosisRow>,
    /// Age of its reading.
    pub age_ms: u64,
    /// Why it is no part of it: `stale`, `outlier`, or what is wrong with it.
    pub reason: Option<String>,
}

/// One local source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SourceStatus {
    /// Its name in the configuration.
    pub name: String,
    /// `system`, `simulated`, …
    pub kind: String,
    /// Whether its last attempt succeeded.
    pub ok: bool,
    /// Its last error.
    pub error: Option<String>,
    /// Readings so far.
    pub readings: u64,
    /// Failures so far.
    pub failures: u64,
    /// Channels it has fed.
    pub channels: Vec<String>,
    /// What some of them measure, where a profile says so.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quantities: BTreeMap<String, String>,
    /// Time since its last reading.
    pub last_reading_ms: Option<u64>,
    /// What it has left out of its input.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedInput>,
}

/// A field, a topic or a line that a source leaves out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SkippedInput {
    /// Its name.
    pub what: String,
    /// The last reason.
    pub why: String,
    /// How often so far.
    pub count: u64,
}

/// `GET /v1/roster`: the gateways of a closed cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayKeys {
    /// `sensorctl/roster/v1`.
    pub schema: String,
    /// False if everybody may use the cluster. Then nobody is listed.
    pub closed: bool,
    /// Every gateway that belongs to it, by name.
    pub gateways: Vec<GatewayKey>,
}

/// A gateway that belongs to a closed cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayKey {
    /// Its name.
    pub id: String,
    /// Its region, if that is known.
    pub region: Option<String>,
    /// The SHA-256 of its public key (SubjectPublicKeyInfo), in hexadecimal digits.
    #[schemars(with = "String")]
    pub key: Hash,
    /// The same as `curl --pinnedpubkey` takes it.
    pub pin: String,
    /// Where its API is, if that is known.
    pub api: Option<String>,
    /// True if it may be stolen: it never votes, and lets nobody in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outpost: bool,
    /// When it was let in.
    pub since: String,
    /// The gateway that let it in.
    pub by: String,
}

/// Any answer that is not 2xx.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiErrorBody {
    /// What went wrong.
    pub error: ApiError,
}

/// An error, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiError {
    /// For programs: `not_found`, `bad_request`, `not_ready`, `redirect`, `gone`, `timeout`, …
    pub kind: String,
    /// For people.
    pub message: String,
    /// The way out, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// With kind `redirect`: HTTP address of the node to ask instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
}

/// Body of `POST /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedToken {
    /// What its holder may do: `join` as a gateway, or `read`, `write` or `admin` as a client.
    pub may: String,
    /// The name of the token; with `join`, the one that the gateway has to take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// With `join`, the region that the gateway has to belong to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// With `join`, how many gateways may use it: one, if nothing is said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// For how long it counts. If nothing is said, that is an hour with `join`, and for good otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_ms: Option<u64>,
    /// With `join`, whether the gateway comes in as an outpost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outpost: bool,
    /// With `join` and a `region`, whether the gateway's uplink is metered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
}

/// Its answer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MadeToken {
    /// `sensorctl/token/v1`.
    pub schema: String,
    /// The token itself. Nobody can show it again.
    pub token: String,
    /// What its holder may do.
    pub may: String,
    /// Its name, if it is a client's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Until when it counts, in milliseconds since 1970, if that is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// Answer to `POST /v1/invitations`: a link that lets one browser in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    /// `sensorctl/invitation/v1`.
    pub schema: String,
    /// Where this gateway's API is, if others can reach it.
    pub api: Option<String>,
    /// What follows the address. Nobody can show it again.
    pub path: String,
    /// Until when it works, in milliseconds since 1970; null in an open cluster, where browsers need no link.
    pub until_ms: Option<u64>,
}

/// `GET /v1/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    /// `sensorctl/tokens/v1`.
    pub schema: String,
    /// False if the cluster is open: tokens mean nothing there.
    #[serde(default)]
    pub closed: bool,
    /// The tokens that still count, the oldest first.
    pub tokens: Vec<TokenRow>,
    /// From `sensorctl token ls`: the gateways that did not tell when tokens were last used there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
}

/// A token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenRow {
    /// Its name.
    pub name: String,
    /// What its holder may do.
    pub may: String,
    /// The gateway that made it.
    pub by: String,
    /// When the token was made.
    pub at: String,
    /// Who asked that gateway for it: `the owner`, `token NAME`, … Older versions did not note that.
    #[serde(default)]
    pub actor: Option<String>,
    /// True if the gateway that made it has been removed.
    #[serde(default)]
    pub by_removed: bool,
    /// When it expires, if it does.
    #[serde(default)]
    pub until: Option<String>,
    /// When it was last used. For a client's token the API tells the last use at the gateway that answers.
    #[serde(default)]
    pub last_used: Option<String>,
    /// With `join`, how many gateways may still use it.
    #[serde(default)]
    pub uses_left: Option<u32>,
}

/// `GET /v1/access`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessState {
    /// `sensorctl/access/v1`.
    pub schema: String,
    /// True if only gateways on the roster may use links between gateways.
    pub links_closed: bool,
    /// True if clients elsewhere need a token.
    pub api_closed: bool,
    /// The gateways that the answering one knows.
    pub gateways: Vec<KeyRow>,
    /// Machines that used the API of the answering gateway within a day, and would need a token if it were closed.
    pub callers: Vec<CallerRow>,
    /// True if of the programs on a gateway's machine only those of root and of the gateway's user may administer.
    #[serde(default)]
    pub admin_closed: bool,
    /// True if every program on the machine of the answering gateway may administer the closed cluster.
    #[serde(default)]
    pub local_admin: bool,
    /// The data directory of the answering gateway, and its configuration with secrets, if every user there can read them.
    #[serde(default)]
    pub public_files: Vec<String>,
}

/// A gateway and its key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRow {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// `alive`, `suspect` or `dead`.
    pub liveness: String,
    /// The key that it says it has; none if its version is too old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub key: Option<Hash>,
}

/// A machine that used the API without a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CallerRow {
    /// Its address.
    pub addr: String,
    /// Milliseconds since its last request.
    pub last_ms: u64,
    /// Number of its requests since the gateway started.
    pub requests: u64,
}

/// The body of `PUT /v1/access`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedAccess {
    /// Whether links between gateways are to be closed.
    pub links_closed: bool,
    /// Whether the API is to be closed.
    pub api_closed: bool,
}

/// Body of `PUT /v1/access/admin`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WantedAdmin {
    /// Whether administration without a token is to be limited to root and the gateway's user.
    pub admin_closed: bool,
}
