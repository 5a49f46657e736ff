//! The JSON of `POST /v1/alarms/try`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Time;
use sensorctl_fusion::params::FusionParams;

/// Which rules to evaluate on which part of the history.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BacktestRequest {
    /// A TOML file of rules. Without it, the alarms in use are tried.
    pub text: Option<String>,
    /// Fusion settings in place of those in use, in the form that checkpoints have.
    #[schemars(with = "Option<Map<String, Value>>")]
    pub fusion: Option<FusionParams>,
    /// The period, as in `GET /v1/history`.
    pub since: Option<String>,
    pub until: Option<String>,
}

/// When alarms would have rung.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BacktestReport {
    /// `sensorctl/alarms-try/v1`.
    pub schema: String,
    pub since: Time,
    pub until: Time,
    /// Each time that an alarm would have rung, cut to the period.
    pub rang: Vec<Excursion>,
    /// Alarms that cannot be evaluated from the history.
    pub skipped: Vec<String>,
    /// Alarms that match no sensor with readings.
    pub unmatched: Vec<String>,
    /// The whole hours in which watched sensors have no usable reading.
    pub gaps: Vec<Gap>,
    /// Gateways and regions whose readings may be missing.
    pub silent: Vec<String>,
    /// Remarks for people.
    pub notes: Vec<String>,
}

/// One time that an alarm would have rung.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Excursion {
    pub alarm: String,
    pub about: String,
    pub region: String,
    /// When it would have begun to ring.
    pub from: Time,
    /// Null if it would still ring at the end of the period.
    pub until: Option<Time>,
    pub rang_ms: u64,
    pub cause: String,
    /// The value at `from`.
    pub value: Option<f64>,
    pub sigma: Option<f64>,
    pub unit: Option<String>,
    /// When the condition began.
    pub start: Time,
    /// From `start` to the end.
    pub duration_ms: u64,
    /// The value that was furthest beyond the limit; for a room, of any of its sensors.
    pub worst: Option<f64>,
    /// The part of the duration in which there was no value, which may have been worse.
    pub unmeasured_ms: u64,
    /// Whether `start` is only that of the period.
    pub began_earlier: bool,
}

/// A time in which a sensor has no usable reading.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    /// `GATEWAY:CHANNEL`.
    pub sensor: String,
    pub from: Time,
    pub until: Time,
}
