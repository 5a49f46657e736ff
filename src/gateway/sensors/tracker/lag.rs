//! Finds the sensors whose device's clock is behind. Their messages keep arriving, and none gives a current reading.
//!
//! A reading is *outdated* if it is older than its channel's last value, or than its `ttl`. So are those of a backlog, but
//! its lag shrinks as it catches up. Only a clock that is behind gives rising times with a steady lag.
//!
//! Invariant: every reading keeps its time. A sensor that is behind gets a bad reading besides.

use std::collections::BTreeMap;
use std::time::Duration;

use super::device_clock::{Lag, Message, OutdatedMessages, is_steady, rounded};
use super::{TrackedSensor, Tracker};
use sensorctl_formats::Readings;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// The `ttl` of a channel, given the interval that its readings state.
pub(in crate::sensors) type Ttl<'a> = &'a dyn Fn(&Channel, Option<u32>) -> Duration;

/// What the times of readings that arrive together tell about a clock.
#[derive(Clone, Copy)]
pub(in crate::sensors) enum TimesOf {
    /// One device has stated them.
    Device,
    /// They are a part of a device's batch, which counts by its newest time.
    Batch { newest: Wall },
    /// Each channel may be of another device.
    EachChannel,
    /// They are old for another reason: the message was retained, queued or cached.
    DelayedMessage,
}

impl Tracker {
    /// Takes note of readings that have arrived `now`, and returns the bad readings for the sensors that are behind.
    pub(in crate::sensors) fn record_stated(
        &mut self,
        readings: &Readings,
        times_of: TimesOf,
        ttl: Ttl<'_>,
        now: Wall,
    ) -> Readings {
        let suspects = self.find_outdated(readings, times_of, ttl, now);
        for (channel, reading) in readings {
            self.record(channel, reading);
        }

        let failed = suspects.into_iter().filter_map(|channel| {
            let known = self.known.get_mut(&channel)?;
            let ttl = ttl(&channel, known.metadata.interval_s);
            Some((channel, known.fail_if_behind(ttl, now)?))
        });
        failed.collect()
    }

    /// The channels for which a message has no current reading.
    fn find_outdated(&mut self, readings: &Readings, times_of: TimesOf, ttl: Ttl<'_>, now: Wall) -> Vec<Channel> {
        let of_batch = match times_of {
            TimesOf::EachChannel => None,
            TimesOf::Batch { newest } => Some(newest),
            TimesOf::Device | TimesOf::DelayedMessage => newest_stated(readings, now),
        };
        let mut newest = BTreeMap::<&Channel, &Reading>::new();
        for (channel, reading) in readings {
            let entry = newest.entry(channel).or_insert(reading);
            if entry.time < reading.time {
                *entry = reading;
            }
        }

        let mut outdated = Vec::new();
        for (channel, reading) in newest {
            let known = self.known.entry(channel.clone()).or_default();
            let stated = reading.time.max(of_batch.unwrap_or_default());
            // Readings that take a while to arrive are older than a failure that the gateway has dated.
            let latest = if known.lag.is_behind() { known.times.newest } else { known.times.newest_value };
            // A newest reading in the future shows that the gateway's own clock was set back.
            let is_superseded = stated < latest && latest <= now;
            let is_expired = stated < now && stated + ttl(channel, reading.interval_s) < now;
            if !is_superseded && !is_expired {
                known.lag = Lag::default();
                continue;
            }

            if !matches!(times_of, TimesOf::DelayedMessage) {
                OutdatedMessages::add(&mut known.lag.messages, Message { arrived: now, stated });
                known.lag.heard = now;
            }
            outdated.push(channel.clone());
        }
        outdated
    }
}

impl TrackedSensor {
    /// The bad reading of a sensor that is behind, unless it has one already that is valid.
    fn fail_if_behind(&mut self, ttl: Duration, now: Wall) -> Option<Reading> {
        let messages = self.lag.messages?;
        let lag = match (messages.steady_lag(), self.lag.reported) {
            (Some(lag), Some(reported)) if is_steady(lag, reported) => reported,
            (lag, reported) => lag.or(reported)?,
        };

        let is_expired = self.times.newest + ttl <= now;
        if self.lag.reported.replace(lag) == Some(lag) && !is_expired {
            return None;
        }

        // Right after a valid reading, as for an offline device, the bad one hides no current reading that follows.
        // After an expired one, the next outdated reading would take its place.
        let time = if is_expired { now } else { self.times.newest + Duration::from_millis(1) };
        self.times.newest = time;
        Some(Reading { time, ..self.fail(&format!("its device's clock is {} behind", rounded(lag)), now) })
    }
}

/// The newest of the times that are not those of the arrival.
fn newest_stated(readings: &Readings, arrived: Wall) -> Option<Wall> {
    readings.iter().map(|(_, reading)| reading.time).filter(|time| *time < arrived).max()
}

#[cfg(test)]
mod tests;
