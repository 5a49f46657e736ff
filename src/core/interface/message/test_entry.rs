//! Answers to a test entry, on their way back to the gateway that wrote it.

use serde::{Deserialize, Serialize};

use crate::data::hlc::Hlc;
use sensorctl_values::id::{NodeId, RegionId};

/// When a test entry reached the sender, or gateways that got it through the sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestEntryAnswer {
    /// The gateway that wrote the test entry.
    pub origin: NodeId,
    /// The stamp of its `@probe` entry.
    pub stamp: Hlc,
    /// True if the sender got it in a repair, and not by push.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_repair: bool,
    /// Time from when the sender got the test entry until it sent this message.
    pub held_us: u64,
    /// The arrivals, with times relative to when the sender got the test entry.
    pub arrivals: Vec<Arrival>,
}

/// A test entry has reached one gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The gateway.
    pub node: NodeId,
    /// Its region.
    pub region: RegionId,
    /// The neighbour that forwarded the test entry. It fills in this field and the next four.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<NodeId>,
    /// Round trip of the link to that neighbour.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub round_trip_us: u64,
    /// Time until it arrived, if each link takes equally long in both directions.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub after_us: u64,
    /// The true time differs by at most this.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub error_us: u64,
    /// True if a repair carried it over a link of its path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repaired: bool,
    /// The previous test entry that the gateway received from the same origin. Any test entries in between were
    /// superseded by this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Hlc>,
}

fn is_zero(us: &u64) -> bool {
    *us == 0
}
