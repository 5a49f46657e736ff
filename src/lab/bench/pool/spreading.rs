//! How the gateways of a benchmark spread readings, in the simulator and in real time.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use sensorctl_core::interface::params::GossipParams;

/// Time within which push brings a reading to all gateways, also on an overloaded machine.
const PUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// Rounds within which anti-entropy does. Few of them cross the border of a region.
const ROUNDS_MAX: u32 = 200;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Spreading {
    /// True if only anti-entropy carries readings.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_push: bool,
    /// The mean time between two repairs that a gateway begins; `None` for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair_interval_ms: Option<u64>,
}

/// It makes no difference whether the default interval was named.
impl PartialEq for Spreading {
    fn eq(&self, other: &Self) -> bool {
        (self.no_push, self.repair_interval()) == (other.no_push, other.repair_interval())
    }
}

impl Spreading {
    /// The length of a round of anti-entropy.
    pub(crate) fn repair_interval(self) -> Duration {
        self.repair_interval_ms.map_or(GossipParams::default().repair_interval, Duration::from_millis)
    }

    /// How long the last updates may take to reach all gateways.
    pub(crate) fn arrival_timeout(self) -> Duration {
        if self.no_push { PUSH_TIMEOUT + self.repair_interval() * ROUNDS_MAX } else { PUSH_TIMEOUT }
    }

    pub(crate) fn apply(self, gossip: &mut GossipParams) {
        gossip.repair_interval = self.repair_interval();
        if self.no_push {
            gossip.pushes_readings = false;
            gossip.settle_after = Duration::ZERO;
        }
    }
}
