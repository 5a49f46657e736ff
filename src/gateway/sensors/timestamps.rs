//! The times of one sensor's readings. The history stores one reading per millisecond, so each needs its own.

use std::time::Duration;

use crate::sensors::held::Held;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Readings that arrive together get successive timestamps. The source waits once those are this far in the future.
pub(super) const AHEAD_MAX_MS: i64 = 20;
/// The furthest that they get: a message has at most 1,000 numbers. A later one means that the clock was set back.
const RESERVED_MAX_MS: i64 = 1000 + 2 * AHEAD_MAX_MS;
const MILLISECOND: Duration = Duration::from_millis(1);
/// Alarms ignore a reading that is a week old when it arrives. So a bad status does not follow a value this old.
const FOLLOWED_AGE_MAX: Duration = Duration::from_secs(6 * 24 * 3600);
/// Such a status is dated back by this much instead, which is longer than a value waits for Telegraf's flush.
const BACKDATED_BY: Duration = Duration::from_secs(600);

/// Assigns the times of one sensor.
#[derive(Default)]
pub(super) struct Timestamps {
    /// When its last reading arrived, or a little later if several came at once.
    pub heard: Wall,
    /// The time of its channel's newest reading.
    pub newest: Wall,
    /// The same without the failures since the source has started, which mostly have the time of their arrival.
    pub newest_value: Wall,
    stated: Option<Stated>,
}

/// The last time that a device has stated for a channel.
struct Stated {
    time: Wall,
    /// When this timestamp was first received.
    since: Wall,
    /// The last value received with this timestamp, and the time assigned to it.
    last: (Option<f64>, Wall),
    /// The value that a bad status with this timestamp has followed.
    interrupted: Option<f64>,
}

impl Stated {
    fn new(time: Wall, value: Option<f64>, now: Wall) -> Self {
        Self { time, since: now, last: (value, time), interrupted: None }
    }
}

impl Timestamps {
    /// Takes note of a reading that its channel gets.
    pub(super) fn record(&mut self, reading: &Reading) {
        self.newest = self.newest.max(reading.time);
        if reading.value.is_some() {
            self.newest_value = self.newest_value.max(reading.time);
        }
    }

    /// Whether a device's timestamp is before the channel's newest reading. Its last one is not: the gateway's own readings
    /// follow that by milliseconds.
    pub(super) fn is_step_back(&self, time: Wall) -> bool {
        time < self.newest && self.stated.as_ref().is_none_or(|stated| stated.time != time)
    }

    /// The time for a reading with a device timestamp. The same timestamp and value are a duplicate. A new value with
    /// the same timestamp indicates a clock with whole seconds or, if that persists, a timestamp that is not the
    /// measurement time.
    pub(super) fn stated_time(&mut self, reading: &Reading, now: Wall) -> Wall {
        self.heard = self.heard.max(now);
        let Some(stated) = self.stated.as_mut().filter(|stated| stated.time == reading.time) else {
            self.stated = Some(Stated::new(reading.time, reading.value, now));
            return reading.time;
        };

        let (value, time) = stated.last;
        if value != reading.value {
            let is_same_second = now.millis_after(stated.since) < 2000;
            let is_resumed = stated.interrupted.take().is_some_and(|value| Some(value) == reading.value);
            let next = time + MILLISECOND;
            stated.last = (reading.value, if is_same_second || is_resumed { next } else { now.max(next) });
        }
        stated.last.1
    }

    /// The time for a bad OPC UA status. One that repeats the timestamp of the last value comes right after the channel's
    /// last reading, which is `held`. At its arrival, it would hide a value that was measured before and is sent after it.
    pub(super) fn time_of_bad_status(&mut self, reading: &Reading, held: Option<&Held>, now: Wall) -> Wall {
        // After a restart, only the stored reading tells the last timestamp.
        if self.stated.is_none()
            && let Some(held) = held.filter(|held| held.time == reading.time)
        {
            self.stated = Some(Stated::new(held.time, Some(held.value), now));
        }

        if let Some(stated) = self.stated.as_mut().filter(|stated| stated.time == reading.time)
            && let (Some(value), time) = stated.last
        {
            // The gateway may have repeated the value since, with a later time.
            let last = held.map_or(time, |held| held.time.max(time));
            let is_too_old = last + FOLLOWED_AGE_MAX < now;
            stated.last = (None, if is_too_old { now - BACKDATED_BY } else { last + MILLISECOND });
            stated.interrupted = Some(value);
        }
        self.stated_time(reading, now)
    }

    /// A unique timestamp for a reading that arrives `now`: the history stores one reading per millisecond.
    pub(super) fn next_time(&mut self, now: Wall) -> Wall {
        let is_taken = (0..=RESERVED_MAX_MS).contains(&self.heard.millis_after(now));
        self.heard = if is_taken { self.heard + MILLISECOND } else { now };
        self.heard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEASURED: Wall = Wall::from_millis(1_000_000);
    const NOW: Wall = Wall::from_millis(1_600_000);

    fn held(time: Wall) -> Option<Held> {
        let mut held = None;
        Held::update(&mut held, &Reading::new(4.5, time));
        held
    }

    fn bad_status() -> Reading {
        Reading { value: None, ..Reading::new(0.0, MEASURED) }
    }

    #[test]
    fn a_bad_status_follows_a_value_from_before_a_restart_and_one_that_the_gateway_has_repeated() {
        let mut times = Timestamps::default();
        assert_eq!(times.time_of_bad_status(&bad_status(), held(MEASURED).as_ref(), NOW), MEASURED + MILLISECOND);

        let mut times = Timestamps::default();
        times.stated_time(&Reading::new(4.5, MEASURED), MEASURED);
        let repeated = MEASURED + Duration::from_secs(60);
        assert_eq!(times.time_of_bad_status(&bad_status(), held(repeated).as_ref(), NOW), repeated + MILLISECOND);
    }

    #[test]
    fn a_bad_status_is_recent_enough_for_alarms_however_long_the_value_has_been_steady() {
        let after_days = |days: u64| {
            let now = MEASURED + Duration::from_secs(days * 24 * 3600);
            let mut times = Timestamps::default();
            times.stated_time(&Reading::new(4.5, MEASURED), MEASURED);
            (times.time_of_bad_status(&bad_status(), None, now), now)
        };

        let (time, now) = after_days(9);
        assert_eq!(time, now - BACKDATED_BY);
        assert_eq!(after_days(5).0, MEASURED + MILLISECOND);
    }

    #[test]
    fn new_values_of_a_device_whose_timestamp_never_changes_have_their_arrival() {
        let mut times = Timestamps::default();
        times.stated_time(&Reading::new(4.5, MEASURED), MEASURED);
        times.time_of_bad_status(&bad_status(), None, MEASURED);
        assert_eq!(times.stated_time(&Reading::new(5.0, MEASURED), NOW), NOW);

        let later = NOW + Duration::from_secs(10);
        assert_eq!(times.stated_time(&bad_status(), later), later, "a missing value that is no OPC UA status");
    }

    #[test]
    fn a_value_that_returns_with_its_timestamp_follows_the_bad_status() {
        let mut times = Timestamps::default();
        times.stated_time(&Reading::new(4.5, MEASURED), MEASURED);
        for _ in 0..2 {
            assert_eq!(times.time_of_bad_status(&bad_status(), None, NOW), MEASURED + MILLISECOND);
        }
        assert_eq!(times.stated_time(&Reading::new(4.5, MEASURED), NOW), MEASURED + 2 * MILLISECOND);
    }
}
