//! Sources, and the faults of their sensors.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::kinds::{FaultKind, SourceKind};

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
    pub calibrations: Vec<crate::calibrations::CalibrationRow>,
}

/// A faulty sensor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FaultRow {
    /// The sensor.
    pub channel: String,
    /// `range`, `stuck`, `spike`, `noise`, `drift`, `silent` or `battery`.
    pub fault: FaultKind,
    /// Confidence in the diagnosis, 0 to 1.
    pub score: f64,
    /// When the fault began.
    pub since: Time,
    /// Why, in words.
    #[serde(default)]
    pub why: String,
}

/// One local source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SourceStatus {
    /// Its name in the configuration.
    pub name: String,
    /// `system`, `simulated`, …
    pub kind: SourceKind,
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
    /// The quantity of each channel for which a profile or an announcement states one. An announced channel may not
    /// have been fed yet.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quantities: BTreeMap<String, String>,
    /// The channels that repeat the measurement of another one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<String>,
    /// Time since its last reading.
    pub last_reading_ms: Option<u64>,
    /// Input that the source has skipped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedInput>,
    /// Seconds until a poll that has failed once is repeated. The gateway publishes it with the source's problem.
    #[serde(skip)]
    pub retry_s: Option<u32>,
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
