//! The JSON of `GET /v1/overview`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::alarms::{AlarmList, AlarmRow, ReportedAlarms};
use crate::events::Event;
use crate::kinds::{EstimateKind, EstimateStatus, GatewayState, RegionState};
use crate::model::ClusterRef;
use crate::open_enum::open_enum;
use crate::problem::Problem;

/// `GET /v1/overview`: what the first screen of the page shows, as of one time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// `sensorctl/overview/v1`.
    pub schema: String,
    /// The time that the overview shows.
    pub time: Time,
    /// True if that time is in the past. What the gateway does not know of it is left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub past: bool,
    /// Name and id of the cluster.
    pub cluster: ClusterRef,
    /// The node that answered.
    pub answered_by: String,
    /// Problems, one sentence each, as in `/v1/status`; for a past time, the alarms and events unresolved then.
    pub reasons: Vec<String>,
    /// The same problems, with their codes and subjects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// When the newest checkpoint was taken: that of the top level, if there is one. Null before the first.
    pub saved: Option<Time>,
    /// The index of that checkpoint; absent in the past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// The top-level leader; absent if there is none, and without regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_leader: Option<String>,
    /// Every region.
    pub regions: Vec<RegionRow>,
    /// All gateways that are known now, and were members at that time.
    pub gateways: Vec<GatewayRow>,
    /// Estimates, by region and group.
    pub rooms: Vec<RoomRow>,
    /// Estimates beyond those in `rooms`.
    #[serde(default)]
    pub more_rooms: u64,
    /// Gateways and regions whose readings may be missing from the charts and from past estimates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history_missing: Vec<String>,
    /// The 12 newest events, newest first.
    #[serde(default)]
    pub events: Vec<Event>,
    /// With `alarms`: those of all regions. In the past, an alarm's `name` is the text of its event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<AlarmList>,
    /// With `alarms`: what needs somebody, one entry for each cause, the most urgent first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<Need>,
}

/// Something that needs somebody.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Need {
    /// `alarm`, `last_known`, `region` or `regions` that cannot be reached, `gateway`, `contradiction` in a `room`,
    /// `missing_alarms` of a region that runs, or `problem`.
    pub kind: NeedKind,
    /// Its region; absent if it is about several, or the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// An alarm that rings, and is neither acknowledged nor silenced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarm: Option<AlarmRow>,
    /// Alarms that were ringing in a region that does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_known: Option<ReportedAlarms>,
    /// Many regions that cannot be reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// A gateway that is dead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// A room whose sensors contradict each other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<RoomRef>,
    /// Any other problem of `status`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

open_enum! {
    /// The kinds of a [`Need`].
    NeedKind {
        Alarm = "alarm",
        LastKnown = "last_known",
        Region = "region",
        Regions = "regions",
        Gateway = "gateway",
        Contradiction = "contradiction",
        MissingAlarms = "missing_alarms",
        Problem = "problem",
    }
}

/// Names a room within its region. The fields are those of its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RoomRef {
    pub group: String,
    pub label: Option<String>,
    pub quantity: String,
    pub unit: Option<String>,
    pub n: u64,
}

impl Need {
    /// An entry with nothing but its kind and its region.
    pub fn new(kind: NeedKind, region: Option<&str>) -> Self {
        let region = region.map(str::to_owned);
        Self {
            kind,
            region,
            alarm: None,
            last_known: None,
            regions: Vec::new(),
            gateway: None,
            room: None,
            problem: None,
        }
    }
}

/// A summary of a region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegionRow {
    /// Its name.
    pub id: String,
    /// Its label, if configured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Its leader.
    pub leader: Option<String>,
    /// The term of its newest known leader; absent before the first election, and in the past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The index of its newest checkpoint; absent before the first, and in the past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// Nodes that vote.
    pub voters: u64,
    /// Voters alive. More than half of the voters must be, or nothing is checkpointed.
    pub voters_alive: u64,
    /// `ok`, `no_leader`, `no_majority`, `unreachable` if none of its gateways answers, or `connecting` if one of them is.
    pub state: RegionState,
    /// True if its uplink is metered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
}

/// A summary of a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayRow {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// `alive`, `suspect`, `dead` or `left`.
    pub liveness: GatewayState,
    /// True if it is `dead` but does not refuse connections, so it may be running behind a network fault.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unreachable: bool,
    /// True if the gateway that answers has just started, and knows nothing of it yet. It is `suspect` meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub connecting: bool,
    /// True if it has been lost or shut down for so long that its readings have stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub readings_stopped: bool,
    /// Time since the responding node last received a message directly from it.
    pub last_heard_ms: Option<u64>,
    /// Its software version.
    pub version: String,
    /// Its sensors, as far as the answering node holds their readings.
    pub sensors: u64,
    /// Its HTTP address.
    pub api: Option<String>,
}

/// An estimate and its sensors. Numbers are rounded to the precision that their uncertainty supports.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RoomRow {
    /// The region whose sensors these are.
    pub region: Option<String>,
    /// A region, or the name that a rule gives the group.
    pub group: String,
    /// The group's label, if its rule sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// What is measured.
    pub quantity: String,
    /// `amount`, `direction`, `state`, `counter` or `alarm`.
    pub kind: EstimateKind,
    /// Unit of all numbers.
    pub unit: Option<String>,
    /// The fused value: for states the number that are on, for alarms the highest value. Null if there is none.
    pub value: Option<f64>,
    /// Standard uncertainty.
    pub sigma: Option<f64>,
    /// Contains the true value while no more than `spare` further sensors are wrong.
    pub interval: Option<(f64, f64)>,
    /// `ok`, `inconsistent` or `insufficient`.
    pub status: EstimateStatus,
    /// Sensors with a fresh reading.
    pub n: u64,
    /// Number of sensors that contribute to `value`.
    pub used: u64,
    /// Sensors whose last reading is too old.
    pub stale: u64,
    /// Those of the `n` sensors whose gateways are lost.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lost: u64,
    /// How many of the accepted sensors may also be wrong with `interval` still containing the true value.
    pub spare: u64,
    /// Time since the newest reading that takes part.
    pub newest_age_ms: Option<u64>,
    /// Sensors that are part of `value`: at most 12, those that count most.
    pub sensors: Vec<PartRow>,
    /// Rejected sensors with a fresh reading: at most 12.
    pub rejected: Vec<DoubtedRow>,
    /// Sensors that are stale or lost: 12 of them, and all that `sensors` and `rejected` list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline: Vec<OfflineRow>,
    /// Set if some of the `n` sensors are unreachable. With `here`, it is set and empty if other gateways read all those
    /// of an unreachable one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<UnreachableSensors>,
    /// Set if the room has no current value, whatever `value` says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<OldValue>,
    /// The room's chart; null if the gateway keeps no history, or the request selects rooms.
    pub past: Option<Line>,
    /// The limits of the alarms that watch it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<LimitRow>,
    /// While its region does not answer: the names of all alarms that watch it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub watched_by: Vec<String>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The last estimate of a room. Its other fields are those of the room.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OldValue {
    /// When its newest reading was taken.
    pub time: Time,
    pub value: Option<f64>,
    pub sigma: Option<f64>,
    pub interval: Option<(f64, f64)>,
    pub status: EstimateStatus,
    pub used: u64,
}

/// The sensors of a room whose readings still count, while their gateways are dead or out of reach.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UnreachableSensors {
    /// Their number.
    pub n: u64,
    /// Those that the room lists in `sensors` and `rejected`.
    pub sensors: Vec<OfflineRow>,
}

/// A sensor that is offline or unreachable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OfflineRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// Its last value, in the group's unit.
    pub value: Option<f64>,
    /// When that was read.
    pub time: Time,
}

/// The limits of one alarm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LimitRow {
    /// The name of the alarm.
    pub name: String,
    /// The alarm fires above this value.
    pub above: Option<f64>,
    /// The alarm fires below this value.
    pub below: Option<f64>,
}

/// An estimate over time: 90 points, null where there were no readings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Line {
    /// When the first point begins.
    pub from: Time,
    /// The interval that each point covers.
    pub step_ms: u64,
    /// The value.
    pub values: Vec<Option<f64>>,
    /// Two sigma below the value; where sensors contradict each other, their lowest value.
    pub low: Vec<Option<f64>>,
    /// The upper end of the interval.
    pub high: Vec<Option<f64>>,
    /// The lowest usable reading of the room's sensors.
    #[serde(default)]
    pub min: Vec<Option<f64>>,
    /// The highest.
    #[serde(default)]
    pub max: Vec<Option<f64>>,
}

/// A sensor that is part of an estimate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PartRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// Its value in the group's unit.
    pub value: Option<f64>,
    /// Its share of the estimate, 0 to 1.
    pub weight: f64,
}

/// A sensor that is rejected.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DoubtedRow {
    /// Its gateway.
    pub node: String,
    /// Its channel.
    pub channel: String,
    /// Its value in the group's unit.
    pub value: Option<f64>,
    /// How far that lies from the estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off: Option<f64>,
    /// `outlier`, or what is wrong with it.
    pub reason: String,
}

/// `GET /v1/overview/stops`: when the readings of gateways had stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StopList {
    /// `sensorctl/stops/v1`.
    pub schema: String,
    /// By gateway and time.
    pub stops: Vec<StopRow>,
}

/// A time in which a gateway's earlier readings did not count. If it was only cut off, it has others from that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StopRow {
    /// The gateway.
    pub gateway: String,
    /// When its readings have stopped.
    pub from: Time,
    /// When it was back, or the present.
    pub until: Time,
}
