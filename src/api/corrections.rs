//! Corrections of the history.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use sensorctl_formats::json::PushReading;
use sensorctl_series::Declared;

/// Body of `POST /v1/history/corrections`: a correction of channels of the gateway that is asked, or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Correction {
    /// What is corrected and why, for the record.
    pub what: String,
    /// For a later part of a correction: the `id` from the response to the first part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Readings to strike out: each channel with their times, in milliseconds since 1970.
    #[serde(default)]
    pub strike: Vec<(String, Vec<u64>)>,
    /// Readings to write at their own times. The latest values stay as they are.
    #[serde(default)]
    pub write: Vec<PushReading>,
    /// For each reading in `write`, its sensor's `interval_s`, `kind` and `quantity`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub declared: Vec<Declared>,
    /// The gateway whose readings are struck out, if it is one of this region that is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gone: Option<String>,
}

/// The response to a correction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Corrected {
    /// `sensorctl/correction/v1`.
    pub schema: String,
    /// The time of its record, in milliseconds since 1970.
    pub id: u64,
}

/// The record of a correction, stored in the history as the note of a sample.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CorrectionRecord {
    pub by: String,
    pub what: String,
}
