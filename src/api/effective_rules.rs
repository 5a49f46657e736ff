//! The JSON of `GET /v1/rules/effective`, `/v1/rules/preview` and `/v1/rules/members`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The alarms and groups in effect, whether agreed or from files, and the receivers.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EffectiveRules {
    /// `sensorctl/effective-rules/v1`.
    pub schema: String,
    pub alarms: Vec<EffectiveRule>,
    pub groups: Vec<EffectiveRule>,
    /// One for each receiver and gateway that has it.
    pub receivers: Vec<ReceiverStatus>,
    /// What `status` reports about rules and receivers.
    pub problems: Vec<String>,
}

/// An alarm or a group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct EffectiveRule {
    /// The rule's keys, as written in a configuration file.
    pub keys: Map<String, Value>,
    /// Whether it is an agreed rule. Only those can be removed through the API.
    pub agreed: bool,
    /// Whether a gateway's file has a rule of this name.
    pub in_file: bool,
    /// True for the alarm that needs no rule. An agreed rule of its name replaces it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub built_in: bool,
    /// What an alarm watches now. Only with `watches=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watches: Option<Watched>,
}

/// The sensors, estimates, gateways or regions that an alarm watches.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Watched {
    pub count: u64,
    /// The names of the first few.
    pub first: Vec<String>,
}

/// What an alarm would watch, if it were saved.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlarmPreview {
    /// `sensorctl/alarm-preview/v1`.
    pub schema: String,
    /// The number of its sensors, estimates, gateways or regions.
    pub count: u64,
    /// The first few.
    pub first: Vec<WatchedValue>,
    /// The regions in which it applies, and which do not answer.
    pub silent: Vec<String>,
    /// The unit of its limit.
    pub unit: Option<String>,
    /// Why `PATCH /v1/rules` would refuse that unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// True if the limit has no unit, and would be compared with different kinds of values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_mixed_units: bool,
}

/// Something that an alarm watches.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WatchedValue {
    /// Its name, for people.
    pub name: String,
    /// Its value, if it has a current one.
    pub value: Option<f64>,
    /// The standard uncertainty of the value.
    pub sigma: Option<f64>,
    /// The unit of both.
    pub unit: Option<String>,
}

/// A receiver on one gateway.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverStatus {
    pub name: String,
    pub gateway: String,
    /// Whether that gateway is alive.
    pub online: bool,
    /// Why its last message failed.
    pub failed: Option<String>,
}

/// The sensors that belong to groups.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupMembers {
    /// `sensorctl/group-members/v1`.
    pub schema: String,
    pub members: Vec<GroupMember>,
    /// Regions that did not answer.
    pub silent: Vec<String>,
}

/// A sensor in one group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupMember {
    /// The name of the rule that makes the group.
    pub rule: String,
    pub group: String,
    pub region: String,
    pub node: String,
    pub channel: String,
}
