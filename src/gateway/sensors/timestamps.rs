//! The times of one sensor's readings. The history stores one reading per millisecond, so each needs its own.

use std::time::Duration;

use sensorctl_core::reading::Reading;
use sensorctl_core::time::Wall;

/// Readings that arrive together get successive timestamps. The source waits once those are this far in the future.
pub(super) const AHEAD_MAX_MS: i64 = 20;

/// Assigns the times of one sensor.
#[derive(Default)]
pub(super) struct Timestamps {
    /// When its last reading arrived, or a little later if several came at once.
    pub heard: Wall,
    stated: Option<Stated>,
}

/// The last time that a device has stated for a channel.
struct Stated {
    time: Wall,
    /// When this timestamp was first received.
    since: Wall,
    /// The last value received with this timestamp, and the time assigned to it.
    last: (Option<f64>, Wall),
}

impl Timestamps {
    /// The time for a reading with a device timestamp. The same timestamp and value are a duplicate. A new value with
    /// the same timestamp indicates a clock with whole seconds or, if that persists, a timestamp that is not the
    /// measurement time.
    pub(super) fn stated_time(&mut self, reading: &Reading, now: Wall) -> Wall {
        self.heard = self.heard.max(now);
        let Some(stated) = self.stated.as_mut().filter(|stated| stated.time == reading.time) else {
            self.stated = Some(Stated { time: reading.time, since: now, last: (reading.value, reading.time) });
            return reading.time;
        };
        let (value, time) = stated.last;
        if value != reading.value {
            let next = time + Duration::from_millis(1);
            stated.last = (reading.value, if now.millis_after(stated.since) < 2000 { next } else { now.max(next) });
        }
        stated.last.1
    }

    /// A unique timestamp for a reading that arrives `now`: the history stores one reading per millisecond.
    pub(super) fn next_time(&mut self, now: Wall) -> Wall {
        let is_taken = (0..=2 * AHEAD_MAX_MS).contains(&self.heard.millis_after(now));
        self.heard = if is_taken { self.heard + Duration::from_millis(1) } else { now };
        self.heard
    }
}
