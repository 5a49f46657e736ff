//! Estimates, and what each sensor contributes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::backtest::Gap;
use crate::kinds::{Derivation, EstimateKind, EstimateStatus};
use crate::model::checkpoints::CheckpointInfo;
use crate::model::status::CheckpointAge;

/// `GET /v1/fuse`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Estimates {
    /// `sensorctl/fuse/v1`.
    pub schema: String,
    /// The checkpoint that these estimates were taken from, if one was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    /// That checkpoint's ledger, hash and time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointInfo>,
    /// The time of the estimates.
    pub time: Time,
    /// By quantity, unit and group.
    pub estimates: Vec<EstimateRow>,
    /// Regions whose estimates are missing, since no gateway there could be asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// Gateways that do not answer. Their sensors are missing, or count with old values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
}

/// Estimates over time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PastEstimates {
    /// `sensorctl/fuse-history/v1`.
    pub schema: String,
    /// The earliest time.
    pub since: Time,
    /// The end of the range, exclusive.
    pub until: Time,
    /// Length of the intervals whose means are fused.
    pub every_ms: u64,
    /// Ascending by time.
    pub estimates: Vec<PastEstimate>,
    /// Gateways and regions whose readings are missing, since none of their history replicas responds.
    pub silent: Vec<String>,
    /// The whole hours, or shorter intervals, in which a sensor of the estimates has no usable reading. Empty if
    /// readings are missing.
    pub gaps: Vec<Gap>,
    /// The times in which all sensors of an estimate have a gap.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    /// Remarks for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A time in which no sensor of an estimate has a usable reading.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Outage {
    pub quantity: String,
    pub group: String,
    /// Null for an estimate across regions.
    pub region: Option<String>,
    pub from: Time,
    pub until: Time,
}

/// The estimate for one interval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PastEstimate {
    /// The start of the interval.
    pub time: Time,
    /// The estimate.
    #[serde(flatten)]
    pub estimate: EstimateRow,
    /// The lowest usable reading of its sensors in the interval, calibrated, also of a rejected sensor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sensors_min: Option<f64>,
    /// The highest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sensors_max: Option<f64>,
}

/// One estimate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EstimateRow {
    /// What is measured.
    pub quantity: String,
    /// A region, or the name that a rule gives the group.
    pub group: String,
    /// The group's label, if its rule sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// `amount`, `direction`, `state`, `counter` or `alarm`.
    #[serde(default)]
    pub kind: EstimateKind,
    /// The region whose sensors these are; null if there are several.
    pub region: Option<String>,
    /// The fused value: for states the number that are on, for alarms the highest value. Null if there is none.
    pub value: Option<f64>,
    /// Unit of all numbers.
    pub unit: Option<String>,
    /// Standard uncertainty.
    pub sigma: Option<f64>,
    /// Contains the true value while at most `tolerates` sensors are wrong. A safety bound, wider than two sigma.
    pub interval: Option<(f64, f64)>,
    /// Sensors with a fresh reading.
    pub n: u64,
    /// Number of sensors that contribute to `value`.
    pub used: u64,
    /// The sensors that are not part of the value.
    pub rejected: Vec<RejectedRow>,
    /// Number of rejected sensors that are not listed.
    #[serde(default)]
    pub unnamed: u64,
    /// Sensors whose last reading is too old.
    pub stale: u64,
    /// How many of the `n` sensors may be wrong with `interval` still containing the true value.
    pub tolerates: u64,
    /// `ok`, `inconsistent` or `insufficient`.
    pub status: EstimateStatus,
    /// Bound on the approximation error of `value`, if there were too many values to fuse individually.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approximate: Option<f64>,
    /// How many times more the sensors disagree than their sigmas explain; 1 if they do not.
    pub inflation: f64,
    /// Age of the oldest reading that takes part.
    pub oldest_age_ms: Option<u64>,
    /// Age of the newest.
    pub newest_age_ms: Option<u64>,
    /// The estimate smoothed over time, if smoothing is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smoothed: Option<SmoothedRow>,
    /// The source sensor, if the value comes from a single one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<FromRow>,
    /// The part of `sigma` that the sensors have in common. Without it or a reference, `sigma` only tells how well they agree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
    /// True if it is the value of reference instruments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reference: bool,
    /// The operation of a derived value: `sum`, `difference`, `minimum`, `maximum`, `dew-point`,
    /// `vapour-pressure-deficit` or `absolute-humidity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub derived: Option<Derivation>,
    /// Sensors whose values count although they are outliers, or marked as `drift`, `spike` or `noise`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marked: Vec<RejectedRow>,
    /// True if each sensor in a mean has a sigma of its own, stated or from a calibration against a reference.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stated_sigmas: bool,
    /// The gateways of its sensors that are offline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
    /// Only among the latest estimates: the global checkpoint that this estimate of several regions is taken from,
    /// because a region is silent or metered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<CheckpointAge>,
    /// Each sensor's contribution, if requested.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contributions: Vec<ContributionRow>,
}

/// The sensor whose value stands for its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FromRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
}

/// A sensor that an estimate does not use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RejectedRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// `outlier`, or what is wrong with it.
    pub reason: String,
    /// How far an outlier's value lies from the estimate, in the estimate's unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off: Option<f64>,
}

/// An estimate over time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SmoothedRow {
    /// The value.
    pub value: f64,
    /// Its standard uncertainty.
    pub sigma: f64,
    /// Whether the newest estimate fitted the smoothed value; otherwise it was ignored.
    pub fits: bool,
}

/// One sensor's part in an estimate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ContributionRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// Its value in the group's unit.
    pub value: Option<f64>,
    /// Its standard uncertainty, including staleness and location.
    pub sigma: Option<f64>,
    /// Its share of the estimate, 0 to 1.
    pub weight: f64,
    /// The sensor's distance from the estimate, in multiples of its own uncertainty.
    pub residual: Option<f64>,
    /// Its baseline and the reason for its mark, which `fuse --explain` adds from `/v1/baselines`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagnosis: Option<crate::baselines::DiagnosisRow>,
    /// Age of its reading.
    pub age_ms: u64,
    /// Why it is excluded: `stale`, `outlier`, or its fault.
    pub reason: Option<String>,
}
