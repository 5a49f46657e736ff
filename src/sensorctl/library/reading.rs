//! Readings stored by gateways.

use std::time::Duration;

use sensorctl_api::kinds::ReadingQuality;
use sensorctl_api::model::ReadingRow;

/// The latest reading of one channel of one gateway.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Reading {
    /// The gateway that measured it.
    pub gateway: String,
    /// The region of that gateway.
    pub region: String,
    /// The channel.
    pub channel: String,
    /// The value; `None` if the sensor failed.
    pub value: Option<f64>,
    /// The unit of `value` and `sigma`.
    pub unit: Option<String>,
    /// The standard uncertainty, if the source states one.
    pub sigma: Option<f64>,
    /// False if the sensor failed or is considered faulty. `note` has the reason.
    pub is_good: bool,
    /// Why the reading is not good.
    pub note: Option<String>,
    /// The time since it was measured. A gateway holds the last reading of an offline sensor, too.
    pub age: Duration,
}

impl Reading {
    pub(crate) fn of(row: ReadingRow) -> Self {
        let ReadingRow { node, region, channel, value, unit, sigma, quality, note, age_ms, .. } = row;
        let is_good = quality == ReadingQuality::Good;
        Self { gateway: node, region, channel, value, unit, sigma, is_good, note, age: Duration::from_millis(age_ms) }
    }
}
