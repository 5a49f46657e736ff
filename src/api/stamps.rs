//! The JSON of `GET /v1/readings/stamps`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A stamp's milliseconds and counter. The larger one is newer.
pub type StampParts = (u64, u16);

/// Which readings a gateway holds. Each is named `GATEWAY:CHANNEL`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Stamps {
    /// `sensorctl/stamps/v1`.
    pub schema: String,
    /// The readings that spread to other regions.
    pub global: BTreeMap<String, StampParts>,
    /// Those that stay in this region.
    pub regional: BTreeMap<String, StampParts>,
    /// Readings whose stamp has fewer milliseconds have expired at this gateway.
    pub horizon_ms: u64,
}
