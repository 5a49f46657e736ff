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

/// Counts the readings of local sensors for which the tail had no room.
#[derive(Debug)]
pub(super) struct DroppedReadings {
    count: u64,
    last_drop: Mono,
}

impl DroppedReadings {
    pub(super) fn new() -> Self {
        Self { count: 0, last_drop: Mono::ZERO }
    }

    fn add(&mut self, now: Mono, readings: usize) {
        self.count = self.recent_count(now) + readings as u64;
        self.last_drop = now;
    }

    fn recent_count(&self, now: Mono) -> u64 {
        if now.since(self.last_drop) < DROPS_REPORTED_FOR { self.count } else { 0 }
    }
}

impl History {
    /// True if the tail is so long that bulk writers should wait.
    pub fn is_congested(&self) -> bool {
        self.tail.bytes() >= SEAL_BYTES_MAX || self.tail.sample_count() >= 4 * SEAL_SAMPLES
    }

    /// True if writes of clients are refused.
    pub(crate) fn refuses_writes(&self) -> bool {
        self.tail.bytes() >= REFUSE_BYTES
    }

    /// Returns false if there is no room for these readings of local sensors, and counts them as dropped.
    pub(crate) fn admit_sensor_readings(&mut self, now: Mono, readings: usize) -> bool {
        let has_room = self.tail.bytes() < DROP_BYTES;
        if !has_room {
            self.dropped.add(now, readings);
        }
        has_room
    }

    /// The number of readings of local sensors that were dropped. It returns to 0 after a day without drops.
    pub(crate) fn dropped_readings(&self, now: Mono) -> u64 {
        self.dropped.recent_count(now)
    }
}
