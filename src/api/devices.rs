//! The JSON of `GET /v1/sensors/conflicts` and `GET /v1/sensors/devices`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/sensors/conflicts`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceConflicts {
    /// `sensorctl/device-conflicts/v1`.
    pub schema: String,
    /// One for each `device` that stands for several probes.
    pub conflicts: Vec<DeviceConflict>,
}

/// Two channels of one gateway that count as one sensor, although their values contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceConflict {
    /// The `device` that the readings of both name.
    pub device: String,
    pub channels: [String; 2],
}

/// `GET /v1/sensors/devices`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Devices {
    /// `sensorctl/devices/v1`.
    pub schema: String,
    /// The `device` of each latest reading that has one, by gateway and channel.
    pub devices: BTreeMap<String, BTreeMap<String, String>>,
}
