//! How much time passes between readings, although a sensor's clock may be wrong.

use crate::diagnosis::{CONFIRMING_REPEATS, MEMORY};
use sensorctl_values::time::Wall;

/// A sensor's clock may be this much ahead of the gateway's.
const AHEAD_MAX_MS: i64 = 60_000;
/// Readings older than this are not merely delayed: the sensor's clock was never set.
const OLD_MAX_MS: i64 = 366 * 86_400_000;
/// An equal value within this fraction of the typical interval is a duplicate.
const DUPLICATE_WITHIN: f32 = 0.125;

/// When a sensor last reported, and its reporting interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    time: Wall,
    arrived: Wall,
    typical_ms: f32,
    late: u8,
    /// When the first of the `late` readings arrived.
    late_since: Wall,
}

/// The time since the reading before.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Passed {
    /// Time between the measurements, in typical intervals; at least 1.
    pub turns: f64,
    /// Whether the reading is current rather than delayed.
    pub live: bool,
}

impl Pace {
    /// Starts from a sensor's first reading.
    pub(super) fn new(time: Wall, arrived: Wall) -> Self {
        Self { time: possible(time, arrived), arrived, ..Self::default() }
    }

    /// Records the next reading. `None` if it is out of order or a duplicate. An impossible time is replaced by the
    /// arrival time.
    pub(super) fn next(&mut self, time: Wall, arrived: Wall, same_value: bool) -> Option<Passed> {
        let time = possible(time, arrived);
        let measured = time.millis_after(self.time);
        if measured < 0 && self.late < CONFIRMING_REPEATS {
            if self.late == 0 {
                self.late_since = arrived;
            }
            self.late += 1;
            return None;
        }
        let waited = arrived.millis_after(self.arrived).max(0);
        let ms = if measured > 0 { measured } else { waited } as f32;
        if same_value && ms < DUPLICATE_WITHIN * self.typical_ms {
            return None;
        }
        // Older readings that arrive together are an earlier period, and not from a clock that was set back.
        let is_earlier_period = measured < 0 && (arrived.millis_after(self.late_since) as f32) < self.typical_ms;
        let distance_ms = if is_earlier_period { -measured as f32 } else { ms };
        *self = Self { time, arrived, typical_ms: self.typical_ms, ..Self::default() };
        let known = self.typical_ms > 0.0;
        let turns = if known { f64::from(distance_ms / self.typical_ms).max(1.0) } else { 1.0 };
        self.typical_ms =
            if known { self.typical_ms + (ms.min(10.0 * self.typical_ms) - self.typical_ms) / MEMORY } else { ms };
        Some(Passed { turns, live: 2 * waited >= measured })
    }
}

fn possible(time: Wall, arrived: Wall) -> Wall {
    let ahead = time.millis_after(arrived);
    if (-OLD_MAX_MS..=AHEAD_MAX_MS).contains(&ahead) { time } else { arrived }
}
