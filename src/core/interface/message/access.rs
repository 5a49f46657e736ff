//! Membership messages of a closed cluster.

use serde::{Deserialize, Serialize};

use crate::data::roster::Change;
use sensorctl_values::id::Hash;
use sensorctl_values::time::Wall;

/// Lines of the roster that have changed, or all that the sender has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// Fingerprint of the sender's roster. A receiver with a different one replies with all its lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<Hash>,
    /// The lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<Change>,
    /// The hub's wall clock, sent to a site (T10).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hub_time: Option<Wall>,
}
