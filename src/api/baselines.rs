//! The JSON of `GET /v1/baselines`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/baselines`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Baselines {
    /// `sensorctl/baselines/v1`.
    pub schema: String,
    /// The gateway that has the sensors.
    pub node: String,
    /// The sensors that have a baseline or a fault mark.
    pub sensors: Vec<DiagnosisRow>,
}

/// What a gateway has found out about one of its sensors.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosisRow {
    pub channel: String,
    /// The sensor's unit, which is that of all numbers.
    pub unit: Option<String>,
    /// Null if it has no peers.
    pub baseline: Option<BaselineRow>,
    /// The mark of its latest reading, with the reason.
    pub mark: Option<String>,
}

/// How a sensor usually differs from its peers. It serves to find faults, and corrects no value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BaselineRow {
    /// The usual distance from the peers.
    pub offset: f64,
    /// The latest average of that distance.
    pub distance: f64,
    /// How far `distance` may be from `offset`; null in the first hours.
    pub limit: Option<f64>,
    /// The range of the peers' values in which it was learned; null in the first hours.
    pub levels: Option<[f64; 2]>,
    /// Whether it is still being learned.
    pub learning: bool,
}

/// The sensors that one request is for.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SensorList {
    /// Each as `GATEWAY:CHANNEL`.
    pub sensors: Vec<String>,
}

impl SensorList {
    /// The most sensors of a list.
    pub const MAX: usize = 1000;
}
