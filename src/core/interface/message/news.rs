//! A region's newest checkpoint on its way to the top-level leader, and the answer (H13).

use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use crate::data::state::entry::Value;
use crate::data::system::CheckpointRef;
use sensorctl_values::id::{Index, NodeId, RegionId};

/// A region has committed a checkpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RegionNews {
    /// The top-level leader.
    pub to: NodeId,
    /// The region's leader, and the gateways that have passed this on.
    pub route: Vec<NodeId>,
    pub checkpoint: CheckpointRef,
    /// The newest checkpoint that differs from the one before it in more than its time.
    pub changed: Index,
    /// Milliseconds within which the next report follows if the region is healthy.
    pub next_ms: u64,
    /// The checkpoint's summary, whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Value>,
    /// If `summary` is absent: the earlier checkpoint whose summary is the base of `difference`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<Index>,
    #[serde(default, with = "base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub difference: Vec<u8>,
}

/// The top-level leader acknowledges a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionNewsAck {
    /// The remaining return path.
    pub route: Vec<NodeId>,
    pub region: RegionId,
    pub index: Index,
    /// True if it lacks the base of the difference, and needs the whole summary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_base: bool,
    /// True if the report was not a delta. A metered region sends those immediately, so this reply is sent immediately
    /// too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_whole: bool,
}
