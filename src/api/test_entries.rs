//! Test entries, which measure how long an entry takes to each gateway.
//!
//! The routes and the schemas keep their published names, which begin with "probe".

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Answer of `GET /v1/probes`: the gateways that a test entry of this gateway should reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProbeTargets")]
pub struct TestEntryTargets {
    /// `sensorctl/probe-targets/v1`.
    pub schema: String,
    /// The gateway that was asked, and would write the test entry.
    pub writer: String,
    /// True if its readings stay in its region, and so do its test entries.
    pub regional: bool,
    /// True if the cluster is closed.
    pub closed: bool,
    /// By name, the writer included.
    pub gateways: Vec<TestEntryTarget>,
    /// Metered and filtered regions, which get no readings of others and are left out.
    pub metered: Vec<String>,
    /// Those of them that are filtered.
    #[serde(default)]
    pub filtered: Vec<String>,
    /// Unreachable regions whose gateways are not all known outside them, with the reason.
    pub silent: Vec<String>,
}

/// A gateway that a test entry should reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProbeTarget")]
pub struct TestEntryTarget {
    /// Its name.
    pub node: String,
    /// Its region, if that is known.
    pub region: Option<String>,
    /// Whether it can answer.
    pub state: TargetState,
}

/// Whether a gateway can answer test entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TargetState {
    /// It is alive, or only suspected.
    Online,
    /// It is dead or cut off.
    Offline,
    /// It shut down gracefully.
    Left,
    /// It is a voter or on the roster, but has never been seen.
    Unknown,
}

/// Body of `POST /v1/probes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ProbeRequest")]
pub struct TestEntryRequest {
    /// The answer comes as soon as all these gateways have answered.
    pub wait_for: Vec<String>,
    /// The maximum wait in milliseconds, 1 to 180,000.
    pub timeout_ms: u64,
}

/// The response to `POST /v1/probes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProbeResult")]
pub struct TestEntryResult {
    /// `sensorctl/probe/v1`.
    pub schema: String,
    /// The gateways that have answered, the writer included.
    pub arrivals: Vec<TestEntryArrival>,
    /// The gateways in `wait_for` that have not responded.
    pub silent: Vec<String>,
}

/// When a gateway received the test entry, or a newer one from the same writer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProbeArrival")]
pub struct TestEntryArrival {
    /// The gateway.
    pub node: String,
    /// Its region.
    pub region: String,
    /// The neighbour that sent it the test entry. The writer has none.
    pub from: Option<String>,
    /// Round trip of the link to that neighbour.
    pub round_trip_us: u64,
    /// Time since the test entry was written, if each link takes equally long in both directions.
    pub after_us: u64,
    /// The true time differs by at most this.
    pub error_us: u64,
    /// True if a repair carried the test entry over a link of its path.
    pub repaired: bool,
}
