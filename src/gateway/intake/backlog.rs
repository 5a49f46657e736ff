//! Tells an upload of past readings from a write of live ones.
//!
//! A client deletes what it has uploaded, so such a write is answered only once it is on disk. A flush for each live write
//! would wear out a flash card.

use crate::formats::Readings;
use sensorctl_core::id::Channel;
use sensorctl_core::lookup::Lookup;
use sensorctl_core::time::Wall;

/// Readings of one channel that are further apart than this are a backlog.
const APART_MS_MAX: i64 = 60_000;
/// A request with more channels counts as a backlog, which bounds the memory of an endless one.
const CHANNELS_MAX: usize = 1_000_000;

/// Whether the only readings of a request are a backlog.
pub(crate) fn is_backlog(readings: &Readings) -> bool {
    let mut detector = BacklogDetector::default();
    detector.add_only_batch(readings);
    detector.is_backlog()
}

/// Like [`is_backlog`], for a request that is read in batches.
#[derive(Default)]
pub(crate) struct BacklogDetector {
    /// The earliest and the latest time of each channel.
    times: Lookup<Channel, (Wall, Wall)>,
    is_backlog: bool,
}

impl BacklogDetector {
    pub(crate) fn add(&mut self, readings: &Readings) {
        for (channel, reading) in readings {
            if self.is_backlog {
                return;
            }
            let Some((first, last)) = self.times.get_mut(channel) else {
                self.times.insert(channel.clone(), (reading.time, reading.time));
                self.is_backlog = self.times.count() > CHANNELS_MAX;
                continue;
            };
            *first = reading.time.min(*first);
            *last = reading.time.max(*last);
            self.is_backlog = last.millis_after(*first) > APART_MS_MAX;
        }
    }

    /// Like `add`, if no other batch comes. Mostly all its times are close to each other, and then need no table.
    pub(crate) fn add_only_batch(&mut self, readings: &Readings) {
        let times = readings.iter().map(|(_, reading)| reading.time);
        if times.clone().min().zip(times.max()).is_some_and(|(first, last)| last.millis_after(first) > APART_MS_MAX) {
            self.add(readings);
        }
    }

    pub(crate) fn is_backlog(&self) -> bool {
        self.is_backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::reading::Reading;

    fn readings(times: &[(&str, u64)]) -> Readings {
        times.iter().map(|(name, ms)| (name.parse().unwrap(), Reading::new(1.0, Wall::from_millis(*ms)))).collect()
    }

    #[test]
    fn only_readings_of_one_channel_more_than_a_minute_apart_are_a_backlog() {
        assert!(is_backlog(&readings(&[("Öl", 30_000), ("b", 0), ("Öl", 60_001), ("Öl", 0)])));
        assert!(!is_backlog(&readings(&[("Öl", 0), ("Öl", 60_000)])));
        assert!(!is_backlog(&readings(&[("slow-clock", 0), ("b", 3_600_000), ("slow-clock", 10_000)])));
        assert!(!is_backlog(&readings(&[])));
    }

    #[test]
    fn a_backlog_is_found_across_batches() {
        let mut detector = BacklogDetector::default();
        detector.add(&readings(&[("a", 0), ("b", 90_000)]));
        assert!(!detector.is_backlog());

        detector.add(&readings(&[("a", 61_000), ("b", 90_000)]));
        assert!(detector.is_backlog());
    }
}
