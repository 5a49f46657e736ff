//! The JSON of `/v1/receivers`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /v1/receivers`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverLocations {
    /// `sensorctl/receivers/v1`.
    pub schema: String,
    /// Whether the gateway that answers may share receivers: its cluster is closed, and it is no outpost.
    pub may_share: bool,
    /// Whether another gateway of its region could take a copy now.
    pub has_peer: bool,
    pub receivers: Vec<ReceiverLocation>,
}

/// A gateway that has a receiver.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverLocation {
    pub name: String,
    pub gateway: String,
    /// The owner, if this is a copy. Null if the receiver is in the gateway's own file.
    pub copy_of: Option<String>,
    /// False for a copy that is on its way, or whose gateway runs a version that ignores it.
    pub sends: bool,
}
