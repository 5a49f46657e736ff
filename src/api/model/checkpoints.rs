//! Checkpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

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
    /// Index in its ledger.
    pub index: u64,
    /// SHA-256 of the document.
    pub hash: String,
    /// SHA-256 of the one before.
    pub parent: Option<String>,
    /// When the checkpoint was taken.
    pub taken_at: Time,
    /// The gateway that proposed the checkpoint.
    pub proposer: String,
    /// How many readings it covers.
    pub readings: u64,
    /// Whether this node still holds the readings themselves; for a global checkpoint, whether the regions do.
    pub body_held: bool,
}

/// `GET /v1/checkpoints/latest?linearizable=true|false`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Latest {
    /// `sensorctl/checkpoint-latest/v1`.
    pub schema: String,
    /// The node that answered.
    pub node: String,
    /// Whether a quorum confirmed, after the request arrived, that nothing newer is committed.
    pub linearizable: bool,
    /// Null before the first.
    pub checkpoint: Option<CheckpointRow>,
}

/// The checkpoint that an answer is taken from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointInfo {
    /// `region:NAME` or `top`.
    pub group: String,
    /// Index in that ledger.
    pub index: u64,
    /// SHA-256 of the document.
    pub hash: String,
    /// When the checkpoint was taken.
    pub taken_at: Time,
    /// Only for a global checkpoint: its regions, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionPart>,
}

/// A region in a global checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionPart {
    /// Its name.
    pub region: String,
    /// Index of its checkpoint in its own ledger; null if it had none yet.
    pub index: Option<u64>,
    /// Hash of that checkpoint.
    pub hash: Option<String>,
    /// Age of that checkpoint when the global one was taken.
    pub age_ms: Option<u64>,
    /// True if the region had stopped reporting its checkpoints.
    pub stale: bool,
    /// Why the global checkpoint has no readings of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<Omission>,
}

/// Why a global checkpoint has no readings of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Omission {
    Removed,
    Closed,
    NoCheckpoint,
}
