//! Bounds the tail when sealing falls behind: first bulk writers wait, then clients are refused, and last the readings of
//! local sensors are dropped and counted. Nothing that is in the tail is dropped.

use std::time::Duration;

use crate::history::History;
use crate::history::seal::{SEAL_BYTES_MAX, SEAL_SAMPLES};
use sensorctl_values::time::Mono;

/// Size of the tail from which clients are refused.
const REFUSE_BYTES: usize = 12 << 20;
/// Size of the tail from which readings of local sensors are dropped.
pub(super) const DROP_BYTES: usize = 16 << 20;
/// Dropped readings are reported for this long after the last one.
const DROPS_REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

impl History {
    /// True if writers that can wait should do so.
    pub fn is_congested(&self) -> bool {
        self.tail_bytes >= SEAL_BYTES_MAX || self.tail_samples >= 4 * SEAL_SAMPLES
    }

    /// True if writes of clients are refused.
    pub(crate) fn refuses_writes(&self) -> bool {
        self.tail_bytes >= REFUSE_BYTES
    }

    /// Returns false if there is no room for these readings of local sensors, and counts them as dropped.
    pub(crate) fn admit_sensor_readings(&mut self, now: Mono, readings: usize) -> bool {
        let has_room = self.tail_bytes < DROP_BYTES;
        if !has_room {
            self.dropped = (self.dropped_readings(now) + readings as u64, now);
        }
        has_room
    }

    /// The number of readings of local sensors that were dropped lately.
    pub(crate) fn dropped_readings(&self, now: Mono) -> u64 {
        let (count, last) = self.dropped;
        if now.since(last) < DROPS_REPORTED_FOR { count } else { 0 }
    }
}
