//! The alarm rules and the receivers in a gateway's configuration file.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::data::alarm::rule::Rule;
use sensorctl_values::time::Wall;

/// `@alarms`: a gateway's alarm configuration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlarmConfig {
    /// When the gateway read the configuration.
    pub since: Wall,
    /// The alarm rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// The names of the gateway's receivers.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub sends: BTreeSet<String>,
}
