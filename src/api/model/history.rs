//! Past readings, and the blocks that hold them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Time;
use crate::kinds::{ReadingQuality, SummaryKind};
use crate::packed::Packed;
use sensorctl_core::data::ledger::document::Chain;
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_formats::parse_quality;
use sensorctl_series::{Header, Quantity};
use sensorctl_values::reading::SeriesKind;

/// Response to `GET /v1/history`: the readings of a time range, in time order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryPage {
    /// `sensorctl/history/v1`.
    pub schema: String,
    /// The node that was asked.
    pub answered_by: String,
    /// The start of the requested range.
    pub since: Time,
    /// The end of the range, exclusive.
    pub until: Time,
    /// If readings are aggregated: the length of each row's interval.
    pub every_ms: Option<u64>,
    /// The readings or their aggregates.
    pub rows: Vec<HistoryRow>,
    /// With `format=packed`: the template, time and value of each row. `rows` are then the templates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub packed: Option<Packed>,
    /// Ask again with this as `since` for more; null if that is all.
    pub next: Option<Time>,
    /// Gateways for whose readings no replica could be reached.
    pub silent: Vec<String>,
    /// For each gateway in `silent`, the time from which readings may be missing.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_since: BTreeMap<String, Time>,
    /// With `here`: until when this gateway is known to have the newest readings of others.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub covered_until: BTreeMap<String, Time>,
    /// Remarks for people that do not make the answer incomplete, such as a region that was removed since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The sensors of these rows that a calibration corrects in estimates and alarms. Rows have the raw values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calibrated: Vec<String>,
    /// With `here`: how far this gateway's copies of others reach, also those from before its last start.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub watermarks: BTreeMap<String, CopyWatermark>,
}

/// How far the copy of a gateway's history reaches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopyWatermark {
    /// When the copy was last known to be complete.
    pub time: Time,
    /// If the gateway then shut down cleanly: when it had last started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_start: Option<Time>,
}

/// A past reading, or the aggregate of an interval.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryRow {
    /// When the sensor was read, or the start of the aggregated interval.
    pub time: Time,
    /// Its gateway.
    pub node: String,
    /// The gateway's region.
    pub region: String,
    /// The sensor.
    pub channel: String,
    /// The value, or the aggregate that `summary` names.
    pub value: Option<f64>,
    /// Unit of all values.
    pub unit: Option<String>,
    /// Standard uncertainty of a reading.
    pub sigma: Option<f64>,
    /// `good`, `uncertain` or `bad`.
    pub quality: ReadingQuality,
    /// Why the quality is not good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The smallest aggregated value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<f64>,
    /// The largest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<f64>,
    /// The last value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<f64>,
    /// The number of aggregated readings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The number of readings that are left out: not good, or in a unit that cannot be converted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excluded: Option<u64>,
    /// How many of `count` are marked `drift`, `spike` or `noise`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marked: Option<u64>,
    /// The fraction of the span that had a valid value, from 0 to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<f64>,
    /// What `value` is: the `mean` by time, the mean `direction`, the `increase` of a counter, a `sum`, or the `share` of the time in
    /// which a switch was on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<SummaryKind>,
    /// Until when the last value holds if no reading follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Time>,
    /// The number of readings that a correction has struck out: 1 in the row of such a reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub struck: Option<u64>,
    /// The longest time between two readings of the sensor, in seconds, if its source or the import has stated one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
    /// For a reading: `amount`, `counter` or `sum`, if a profile or the import has stated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub kind: Option<SeriesKind>,
    /// For a reading: the kind that a rule gives its channel, which counts before `kind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub kind_by_rule: Option<SeriesKind>,
    /// For a summary: the regular spacing of readings that state no interval, if `coverage` counts by it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inferred_interval_s: Option<u32>,
    /// What is measured, if the sensor's source has stated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub quantity: Option<Quantity>,
}

/// Answer to `GET /v1/history/blocks`: the chains of sealed readings of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockChains {
    /// `sensorctl/history-chains/v1`.
    pub schema: String,
    /// The node that was asked.
    pub answered_by: String,
    /// Each with its newest block.
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub chains: Vec<Chain>,
    /// Blocks lost from the responding node's disk.
    #[serde(default)]
    pub damaged: Vec<DamagedBlock>,
    /// The same for blocks whose loss was accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<DamagedBlock>,
    /// Blocks that checkpoints name and no gateway has, unless their loss was accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingBlocks>,
}

/// The blocks `first` to `last` of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingBlocks {
    pub node: String,
    pub store: String,
    pub first: u64,
    pub last: u64,
}

/// Answer to `DELETE /v1/history/losses/{node}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LossAccepted {
    /// False if the responding gateway knew of no loss.
    pub accepted: bool,
}

/// A block that a gateway's disk has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DamagedBlock {
    pub node: String,
    pub store: String,
    pub number: u64,
}

/// Answer to `GET /v1/history/tails`: the readings that are in no block yet, as far as one gateway holds them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tails {
    /// `sensorctl/history-tails/v1`.
    pub schema: String,
    /// The segments of each chain, as in the message `HISTORY_RETURN`.
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub tails: Vec<HistoryReturn>,
}

/// Answer to `GET /v1/history/blocks/{node}/{store}`: headers of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockHeaders {
    /// `sensorctl/history-blocks/v1`.
    pub schema: String,
    /// By number. The SHA-256 of a header as compact JSON is the id of its block.
    #[schemars(with = "Vec<Map<String, Value>>")]
    pub blocks: Vec<Header>,
    /// Ask again with this as `after` for more; null if that is all.
    pub next: Option<u64>,
}

impl HistoryRow {
    pub fn is_good(&self) -> bool {
        self.quality == ReadingQuality::Good
    }

    /// Whether views show its value, by `Quality::is_usable`. A summary has only such readings.
    pub fn is_usable(&self) -> bool {
        match self.count {
            Some(_) => self.min.is_some(),
            None => parse_quality(self.quality.as_str()).is_some_and(|quality| quality.is_usable(self.note.as_deref())),
        }
    }

    /// The lowest and the highest reading behind a mean. Those of other summaries are not on the scale of their value.
    pub fn range(&self) -> Option<[f64; 2]> {
        matches!(self.summary, None | Some(SummaryKind::Mean)).then_some([self.min?, self.max?])
    }

    /// False for a struck reading, and for a span that has only struck readings or a value of an earlier span.
    pub fn has_readings(&self) -> bool {
        match self.count {
            None => self.struck.is_none(),
            Some(count) => count > 0 || self.excluded != Some(0),
        }
    }
}
