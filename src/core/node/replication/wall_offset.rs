//! Wall clocks are compared by their offsets from our monotonic clock, which change only when a clock is set.

use sensorctl_values::time::Now;

/// A wall clock was set if it has moved this much against the monotonic one.
pub(super) const STEP_MS: u64 = 1000;

/// Milliseconds by which our wall clock is ahead of our monotonic one.
pub(super) fn wall_offset(now: Now) -> i64 {
    now.wall.as_millis() as i64 - (now.mono.as_micros() / 1000) as i64
}
