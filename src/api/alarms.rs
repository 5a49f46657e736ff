//! The JSON of `GET /v1/alarms`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::rules::SilenceRow;
use sensorctl_core::data::alarm::about::{About, Cause, Observation};
use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_core::data::alarm::state::{Ending, HANDLE_BIT, State as Ring};

/// `GET /v1/alarms`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmList {
    /// `sensorctl/alarms/v1`.
    pub schema: String,
    /// The gateway that answered.
    pub answered_by: String,
    /// Number of rules in effect. Without any, no alarm fires.
    pub rules: usize,
    /// Firing alarms first, then pending ones.
    pub alarms: Vec<AlarmRow>,
    /// Further alarms that did not fit.
    #[serde(default)]
    pub omitted: u64,
    /// Regions in which no gateway responds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent: Vec<String>,
    /// What those regions have last reported of the alarms that `alarms` lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub last_known: Vec<ReportedAlarms>,
    /// Silences that are active, or begin later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silences: Vec<SilenceRow>,
}

/// The alarms of one rule in a region that does not answer. Only their number is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReportedAlarms {
    /// The name of their rule.
    pub name: String,
    /// The region.
    pub region: String,
    /// How many were ringing, and not silenced.
    pub ringing: u64,
    /// How many of those were acknowledged.
    #[serde(default)]
    pub acknowledged: u64,
    /// How many were silenced.
    pub silenced: u64,
    /// When the region was last heard of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Time>,
}

/// An alarm's number as text, or the code of an unconfirmed alarm: `u` and eight hexadecimal digits.
pub fn id_of(number: u64) -> String {
    if number & HANDLE_BIT == 0 { number.to_string() } else { format!("u{:08x}", number ^ HANDLE_BIT) }
}

/// The number or handle that an id without its region stands for.
pub fn number_of(id: &str) -> Option<u64> {
    match id.strip_prefix('u').filter(|digits| digits.len() == 8) {
        Some(digits) => u64::from_str_radix(digits, 16).ok().map(|hash| hash | HANDLE_BIT),
        None => id.parse().ok(),
    }
}

/// True if the subject of the alarm `id` may belong to another region than the alarm. Only an unhealthy gateway is
/// surely in the alarm's region: a lost one may be reported by another.
pub fn may_be_elsewhere(id: &str, about: &About, cause: Option<Cause>) -> bool {
    // An id is a plain number if there is only one region.
    id.parse::<u64>().is_err() && about.gateway.is_some() && cause != Some(Cause::Unhealthy)
}

/// One alarm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AlarmRow {
    /// The id for commands: the number, prefixed by the region if there are several. An unconfirmed alarm has a code in
    /// place of its number. Null until the alarm fires.
    pub id: Option<String>,
    /// Its number in its region.
    pub number: Option<u64>,
    /// The name of its rule.
    pub name: String,
    /// `waiting`, `ringing` or `over`.
    pub state: Ring,
    /// The region.
    pub region: String,
    /// The subject of the alarm: a group and its quantity, a sensor or a gateway.
    #[serde(flatten)]
    pub about: About,
    /// The last value, and the cause of the alarm.
    #[serde(flatten)]
    pub observation: Observation,
    /// Set if there is no reliable value now: when the value was last known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_known: Option<Time>,
    /// When the condition began.
    pub since: Time,
    /// For a pending alarm whose value is beyond a limit: when the `for` of its rule has passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<Time>,
    /// When the alarm fired.
    pub rang: Option<Time>,
    /// When the alarm ended.
    pub over: Option<Time>,
    /// When the alarm was acknowledged.
    pub seen: Option<Time>,
    /// Whether it has lost its subject or its reliable value since then, so that a further acknowledgement may end it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changed_since_seen: bool,
    /// The receivers of its notifications.
    #[serde(rename = "told")]
    pub deliveries: Vec<DeliveryRow>,
    /// `info`, `warning` or `critical`.
    #[serde(default)]
    pub severity: Severity,
    /// Whether a silence holds back its notifications.
    #[serde(default)]
    pub silenced: bool,
    /// Whether its region has no leader, so that no majority has agreed on this state.
    #[serde(default)]
    pub unconfirmed: bool,
    /// If its region does not answer: when that was last heard of. The alarm may have ended since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<Time>,
    /// Why the alarm ended, unless its condition cleared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Ending>,
}

/// A receiver of an alarm's notifications.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename = "ToldRow")]
pub struct DeliveryRow {
    /// The name in `[[send]]`.
    pub to: String,
    /// The gateway that sends the message. Null if none can.
    pub by: Option<String>,
    /// When a message was sent last.
    pub at: Option<Time>,
    /// Why no message could be sent.
    pub failed: Option<String>,
}
