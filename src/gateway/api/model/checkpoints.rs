//! Checkpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// Whether a quorum confirmed, after the request arrived, that nothing newer is committed.
    pub linearizable: bool,
    /// Null before the first.
    pub checkpoint: Option<CheckpointRow>,
}
