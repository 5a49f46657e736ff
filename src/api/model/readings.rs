//! Latest readings, and the answers to writes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::kinds::{GatewayState, ReadingQuality};
use crate::model::checkpoints::CheckpointInfo;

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
    /// That checkpoint's ledger, hash and time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointInfo>,
    /// By node and channel.
    pub readings: Vec<ReadingRow>,
    /// Queries forwarded to regions whose readings are not replicated outside them. For a global checkpoint: the
    /// regions whose readings are missing.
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
    pub quality: ReadingQuality,
    /// Why the quality is not good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// Hybrid time of the write, `milliseconds.counter`.
    pub stamp: String,
    /// When the sensor was read.
    pub time: Time,
    /// Time since then.
    pub age_ms: u64,
    /// State of its gateway, as the node that answers sees it: `alive`, `suspect`, `dead` or `left`. Absent in checkpoints
    /// and in events of `watch`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub liveness: Option<GatewayState>,
    /// Set if the reading is not current: it has outlasted its `ttl`, or its gateway is lost. Only in the latest readings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<Stopped>,
    /// True if it still counts, while its gateway is dead or out of reach, and no other one reads the sensor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
}

/// `offline` if a sensor has no current reading, and `replaced` if another gateway has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Stopped {
    Offline,
    Replaced,
}

/// Answer to `POST /v1/readings?ack=memory|history|disk|mirrored|peers=K|checkpoint`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PutReply {
    /// `sensorctl/put/v1`.
    pub schema: String,
    /// The node that wrote.
    pub node: String,
    /// `milliseconds.counter` of each reading, in order.
    pub stamps: Vec<String>,
    /// What was acknowledged: `memory`, `history`, `disk`, `mirrored`, `peers=K` or `checkpoint`.
    pub ack: String,
}

/// Last line of the answer to `POST /v1/readings/stream?ack=`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamReply {
    /// `sensorctl/put-stream/v1`.
    pub schema: String,
    /// The node that wrote.
    pub node: String,
    /// The lowest level that was acknowledged: `memory`, `history`, `disk`, `mirrored`, `peers=K` or `checkpoint`.
    pub ack: String,
    /// Readings that were acknowledged.
    pub taken: u64,
    /// Lines that were not acknowledged.
    pub refused: u64,
    /// Why nothing more was read.
    pub ended: String,
}

/// Any other line of the stream's response: input lines that were refused, or not acknowledged in time.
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

impl ReadingRow {
    pub fn is_good(&self) -> bool {
        self.quality == ReadingQuality::Good
    }
}
