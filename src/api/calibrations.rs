//! The JSON of `GET /v1/calibrations`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Time;

/// `GET /v1/calibrations`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Calibrations {
    /// `sensorctl/calibrations/v1`.
    pub schema: String,
    /// One for each sensor that has a record and a reading.
    pub calibrations: Vec<CalibrationRow>,
}

/// The calibration record of a sensor. Estimates use `gain * value + offset`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CalibrationRow {
    /// The sensor's gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// Its unit, which is that of all numbers.
    pub unit: Option<String>,
    /// Added after the gain.
    pub offset: f64,
    /// The factor.
    pub gain: f64,
    /// The standard uncertainty of a corrected value against its peers.
    pub scatter: Option<f64>,
    /// The standard uncertainty that corrected values have in common.
    pub shared_sigma: Option<f64>,
    /// The least and the greatest raw value that the record was made with.
    pub range: Option<[f64; 2]>,
    /// When the record takes effect.
    pub date: Option<String>,
    /// The reference that the sensor was calibrated against.
    pub origin: Option<String>,
    /// The latest value, corrected.
    pub corrected: Option<f64>,
    /// False if the sensor is marked as drifting, or contradicts a reference in its group.
    pub holds: bool,
    /// Why the record is no longer valid, or a warning that the value is far outside `range`.
    pub note: Option<String>,
}

/// `GET /v1/calibrations/{sensor}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SensorRecords {
    /// `sensorctl/sensor-records/v1`.
    pub schema: String,
    /// The time of the gateway that answered.
    pub time: Time,
    /// The calibration records that the sensor has had, oldest first, with the keys of `[[fusion.sensor]]`.
    pub records: Vec<Map<String, Value>>,
    /// The other rules that name it: its groups, and sensor settings.
    pub rules: Vec<String>,
}
