//! The uplink of a metered region, as `GET /v1/status` shows it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The link between a metered or filtered region and its hub. All fields are missing while there is none, and on other metered gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UplinkStatus {
    /// The gateway at the region's end.
    pub gateway: Option<String>,
    /// The gateway at the other end.
    pub hub: Option<String>,
    /// Bytes a day in both directions, with estimated packet headers, at the rate of the last `counted_ms`.
    pub bytes_per_day: Option<u64>,
    /// The measurement period: since the gateway started, and at most a day.
    pub counted_ms: Option<u64>,
    /// True if the uplink is only filtered, and sends at once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub filtered: bool,
}
