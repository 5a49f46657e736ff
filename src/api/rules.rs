//! The JSON of `/v1/rules` and `/v1/silences`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Time;
use crate::kinds::ChangeKind;

/// `GET /v1/rules`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AgreedRules {
    /// `sensorctl/rules/v1`.
    pub schema: String,
    /// The gateway that answered.
    pub answered_by: String,
    /// Counts the changes. 0 if the cluster has never agreed on rules.
    pub number: u64,
    /// The rules as a TOML file.
    pub text: String,
    /// The built-in rules that apply besides, as TOML. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub built_in: Option<String>,
    /// The name of the file that was applied last, without its folder. Absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The last changes, newest first.
    pub history: Vec<RuleChange>,
    /// The running gateways that do not use these rules yet.
    pub behind: Vec<String>,
    /// The gateways that do not answer. They keep the rules that they have until they are back.
    pub offline: Vec<String>,
    /// Always true: the gateway takes `mode` in `PUT /v1/rules`.
    #[serde(default)]
    pub has_modes: bool,
    /// Always true: the gateway takes `file` in `PUT /v1/rules`. Version 0.3.0 sends `file` only then.
    #[serde(default)]
    pub takes_file: bool,
    /// The units that alarms without `unit` have adopted in this gateway's region. With `units=true`, in all regions
    /// that answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<AdoptedUnits>,
}

/// The units in which the limits of an alarm without `unit` count in one region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AdoptedUnits {
    /// The name of the alarm.
    pub alarm: String,
    pub region: String,
    /// One for each kind of quantity that the alarm has seen.
    pub units: Vec<String>,
}

/// One change of the agreed rules.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RuleChange {
    /// The rules' version number after this change.
    pub number: u64,
    pub time: Time,
    /// Who made it, and on which gateway.
    pub by: String,
    pub what: String,
}

/// `PUT /v1/rules`: all agreed rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRules {
    /// A TOML file of `[[fusion.group]]`, `[[fusion.sensor]]` and `[[alarm]]`.
    pub text: String,
    /// Refuse the change unless the newest rules have this number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<u64>,
    /// Check and compare, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
    /// If absent, the text is treated as a file that replaces all rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<ReplaceMode>,
    /// The name of the text's file, without its folder. The rules keep it. If it is absent, a change leaves them
    /// without a name. The mode `edit` ignores it, and keeps the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
}

/// How a replacement treats saved rules, which were created by a command or the web page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ReplaceMode {
    /// The text is a file. Saved rules that the file never contained are kept.
    Keep,
    /// The text contains all rules. Rules that it adds become saved rules.
    Edit,
}

/// `PATCH /v1/rules`: keys of one rule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EditRule {
    /// `fusion.group`, `fusion.sensor` or `alarm`.
    pub table: String,
    /// The keys, as in a file. `name` or `sensors`, together with `regions`, identify the rule, which is created if it
    /// does not exist. A null value removes a key; keys that are not listed are unchanged.
    pub keys: Map<String, Value>,
    /// The keys of further rules of this kind, which are set in the same change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub more: Vec<Map<String, Value>>,
    /// Refuse the change if there is a rule of that name.
    #[serde(default)]
    pub create: bool,
    /// Remove the agreed alarm or group instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove: bool,
}

/// The answer to a change of rules or silences.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RulesApplied {
    /// `sensorctl/rules-applied/v1`.
    pub schema: String,
    /// The number of the newest rules. A new silence has it as its id.
    pub number: u64,
    /// Whether the rules differ from those before; in a dry run, whether they would.
    pub changed: bool,
    pub differences: Vec<RuleDifference>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
    /// The saved rules that the text lacks and that were kept, by kind and name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<String>,
    /// After `PATCH` of an alarm: the silences that hold back its notifications, now or later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub muted_by: Vec<SilenceRow>,
}

/// A rule that a change adds, changes or removes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RuleDifference {
    /// `added`, `changed` or `removed`.
    pub change: ChangeKind,
    pub table: String,
    pub name: String,
    /// The rule as TOML.
    pub before: Option<String>,
    pub after: Option<String>,
}

/// `POST /v1/silences`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSilence {
    /// The name of an alarm rule, or a glob.
    pub alarm: String,
    /// Only alarms about this group, sensor, gateway or lost region, as a glob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// Only alarms of this region, and about it or its gateways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// When it begins, in RFC 3339; now if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// How long it lasts.
    pub for_ms: u64,
    #[serde(default)]
    pub comment: String,
}

/// A silence that is active, or begins later.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SilenceRow {
    pub id: u64,
    pub alarm: String,
    pub about: Option<String>,
    pub region: Option<String>,
    pub from: Time,
    pub until: Time,
    pub comment: String,
    pub by: String,
}

/// `POST /v1/receivers/{name}/test`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverTests {
    /// `sensorctl/receiver-test/v1`.
    pub schema: String,
    /// One for each gateway that has the receiver.
    pub tests: Vec<ReceiverTest>,
}

/// The test message of one gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverTest {
    pub gateway: String,
    /// Why it could not be sent; null if it was.
    pub failed: Option<String>,
}
