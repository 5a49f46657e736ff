//! The times of new readings while this machine's wall clock is not used (T10, T11).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::interface::cx::Cx;
use crate::node::Node;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{NOTE_BYTES_MAX, Reading};
use sensorctl_values::time::{FAST_MAX, Wall};

const ESTIMATED: &str = "time estimated: the gateway's clock was not set";

/// The times of recent readings that were estimated. An estimate may be a few seconds ahead, so the true time may pass
/// them again.
pub(super) type EstimatedTimes = BTreeSet<(Wall, Channel)>;

impl Node {
    /// Gives the gateway's time to readings that a program on this machine has just dated by the wrong clock, and adds
    /// a note if that time is only an estimate.
    #[inline]
    pub(super) fn adjust_times(&mut self, cx: &Cx<'_>, readings: &mut [(Channel, Reading)]) {
        let is_corrected = cx.now.wall != cx.raw_wall && self.corrects_reading_times();
        if !is_corrected && self.estimated_times.is_empty() {
            return;
        }

        let window = self.params.clock_skew_max / 2;
        let is_near = |time: Wall, now: Wall| (now - window..=now + FAST_MAX).contains(&time);

        // Correct only if all readings are this recent: in a recorded series, single readings may fall into the range by
        // chance.
        let are_dated_by_wrong_clock = is_corrected
            && readings
                .iter()
                .all(|(_, reading)| is_near(reading.time, cx.raw_wall) && !is_near(reading.time, cx.now.wall));
        if are_dated_by_wrong_clock {
            let correction = cx.now.wall.millis_after(cx.raw_wall);
            for (_, reading) in &mut *readings {
                reading.time = Wall::from_millis(reading.time.as_millis().saturating_add_signed(correction));
            }
        }

        while self.estimated_times.first().is_some_and(|(time, _)| *time < cx.now.wall - window) {
            self.estimated_times.pop_first();
        }

        let is_estimated = is_corrected && self.replication.is_time_estimated();
        for (channel, reading) in readings.iter_mut().filter(|(_, reading)| is_near(reading.time, cx.now.wall)) {
            if is_estimated {
                add_note(reading);
                self.estimated_times.insert((reading.time, channel.clone()));
                continue;
            }
            // The history keeps one reading of a channel per millisecond.
            while self.estimated_times.contains(&(reading.time, channel.clone())) {
                reading.time = reading.time + Duration::from_millis(1);
            }
        }
    }

    /// True if the time is counted from the last one before this start, since the wall clock is behind that.
    pub fn is_time_estimated(&self) -> bool {
        self.replication.is_time_estimated()
    }

    /// True if readings that are dated by this machine's clock get the gateway's time instead.
    pub fn corrects_reading_times(&self) -> bool {
        self.replication.has_other_time_source()
    }

    /// The operating system reports that the wall clock is synchronized.
    pub fn on_clock_synchronized(&mut self) {
        self.replication.on_clock_synchronized();
    }
}

/// An existing note stays in front, since it may explain the reading's quality.
fn add_note(reading: &mut Reading) {
    let note = reading.note.as_ref().map_or_else(|| ESTIMATED.to_owned(), |note| format!("{note}; {ESTIMATED}"));
    if note.len() <= NOTE_BYTES_MAX {
        reading.note = Some(note);
    }
}
