//! The JSON of `GET /v1/rules/effective` and `GET /v1/rules/members`.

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
