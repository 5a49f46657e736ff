//! The time of a gateway whose wall clock was behind its clock watermark when it started (T11).
//!
//! All numbers are milliseconds by which a wall clock is ahead of our monotonic clock.

use std::time::Duration;

use crate::data::hlc::{Hlc, MARK_STEP};
use crate::node::replication::wall_offset::{STEP_MS, wall_offset};
use sensorctl_values::time::{CLOCKS_SET, Now};

/// Takes the place of the wall clock until that is set, or turns out to be right.
#[derive(Clone, Copy, Debug)]
pub(super) struct BootClock {
    /// Our own wall clock at the start.
    pub own: i64,
    /// The watermark plus the time since the start. It lacks the time for which the gateway was off.
    pub estimate: i64,
    /// What the hub or the neighbours have said last. It outlasts their links.
    pub given: Option<i64>,
}

impl BootClock {
    /// `None` if the wall clock is not behind the watermark.
    pub(super) fn at_start(now: Now, mark: Hlc, skew_max: Duration) -> Option<Self> {
        // After a crash, the watermark of a right clock is up to two steps ahead.
        let is_behind = now.wall + skew_max + MARK_STEP * 2 < mark.wall();
        let estimate = wall_offset(Now { wall: mark.wall(), ..now });
        is_behind.then_some(Self { own: wall_offset(now), estimate, given: None })
    }

    pub(super) fn offset(&self) -> i64 {
        self.given.unwrap_or(self.estimate)
    }

    /// False once the wall clock, which is now `own`, has been set.
    pub(super) fn applies_to(&self, own: i64) -> bool {
        self.own.abs_diff(own) <= STEP_MS || is_unset(own)
    }
}

/// True for a clock that shows a time before 2020.
pub(super) fn is_unset(offset: i64) -> bool {
    offset < CLOCKS_SET.as_millis() as i64
}
