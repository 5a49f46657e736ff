//! The sensors of one source, whatever its kind: which channel each has, and which of them have gone.
//!
//! | a message | effect |
//! |---|---|
//! | has a known sensor | it keeps its channel |
//! | has a new sensor whose name is taken, or one whose position in a list has changed | its channel gets a digest: see `naming` |
//! | copies a sensor that has another channel | it is skipped |
//! | has no number for a sensor, or lacks one that the device always lists | that sensor is bad; once more if alarms wait for that message |
//!
//! Invariant: two sensors never get the same channel, unless the user has named it.

mod device_clock;
mod lag;
mod sensor;
mod naming;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use crate::sensors::held::Held;
use crate::sensors::owners::Claims;
use sensorctl_formats::Readings;
use sensorctl_formats::payload::{Decoded, Measured};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

pub(super) use lag::{TimesOf, Ttl};
pub(super) use sensor::{Health, TrackedSensor};

/// Maximum device-named channels per source, since a broker may carry any number of topics. Telegraf, which
/// sends hundreds of numbers for each machine, has as many again.
pub(super) const CHANNELS_MAX: usize = 1000;
/// A channel that has been silent for this long, and for two of its intervals, may be evicted for a new one.
const SILENCE_MS: i64 = 3_600_000;
/// Zigbee's name for what a thermostat measures, which is also its quantity beside a thermometer.
pub(super) const LOCAL: &str = "local_temperature";
pub(super) const TEMPERATURE: &str = "temperature";

/// The channels of one source.
#[derive(Default)]
pub(super) struct Tracker {
    known: BTreeMap<Channel, TrackedSensor>,
    claims: Claims,
    /// Whether the persisted channels are out of date.
    is_changed: bool,
}

impl Tracker {
    /// A tracker with the stored sensors, whose channels it claims for the source.
    pub(super) fn restore(mut known: BTreeMap<Channel, TrackedSensor>, claims: Claims, now: Wall) -> Self {
        for (channel, known) in &mut known {
            known.times.heard = Wall::from_millis(now.as_millis().saturating_sub(1));
            if let Some(suspended) = known.held.as_ref().map(Held::reading) {
                known.cache.restore(&suspended);
            }
            // The files of version 0.1.5 lack this flag.
            known.telegraf.is_telegraf |= known.identity.profile.as_deref() == Some("telegraf");
            claims.claim(channel, known.metadata.reading_device.as_ref(), known.identity.key.as_ref());
        }
        Self { known, claims, ..Self::default() }
    }

    /// Takes note of the latest reading that the gateway has of a sensor, before the source sends its first.
    pub(super) fn restore_value(&mut self, channel: Channel, latest: &Reading) {
        self.known.entry(channel).or_default().restore(latest);
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    pub(super) fn mark_changed(&mut self) {
        self.is_changed = true;
    }

    /// The serialized state, if it has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.is_changed)
            .then(|| serde_json::to_vec(&self.known).expect("the value serializes to JSON"))
    }

    /// The channels that have had a reading since the source started.
    pub(super) fn fed(&self) -> impl Iterator<Item = (&Channel, &TrackedSensor)> {
        self.known.iter().filter(|(_, known)| known.activity.is_fed)
    }

    pub(super) fn sensors_mut(&mut self) -> impl Iterator<Item = (&Channel, &mut TrackedSensor)> {
        self.known.iter_mut()
    }

    pub(super) fn get(&self, channel: &Channel) -> Option<&TrackedSensor> {
        self.known.get(channel)
    }

    /// Whether a sensor is behind this bridge.
    pub(super) fn has_bridge(&self, bridge: &str) -> bool {
        self.known.values().any(|known| known.device.bridge.as_deref() == Some(bridge))
    }

    /// The sensor that a value is of, if it is known.
    pub(super) fn sensor_of(&mut self, value: &Measured) -> Option<(&Channel, &mut TrackedSensor)> {
        self.known.iter_mut().find(|(_, known)| known.identity.has_key_of(value))
    }

    /// The same, without its channel and to read only.
    pub(super) fn known_of(&self, value: &Measured) -> Option<&TrackedSensor> {
        // Most sensors have the channel that their values name, which spares the search.
        let by_channel = self.known.get(&value.channel).filter(|known| known.identity.has_key_of(value));
        by_channel.or_else(|| self.known.values().find(|known| known.identity.has_key_of(value)))
    }

    /// What is wrong with a device whose messages keep arriving, and give no usable readings.
    pub(super) fn fault(&self, ttl: Ttl<'_>, now: Wall) -> Option<String> {
        self.fed().find_map(|(channel, known)| {
            let name = if known.device.name.is_empty() { channel.written() } else { known.device.name.as_str().into() };
            let clock = known.device.bridge.as_deref().unwrap_or(&name);
            let fault = known.lag.describe(clock).or_else(|| known.cache.describe(&name))?;

            // A device that was removed must not fail its source for ever.
            let heard = known.lag.heard.max(known.times.heard);
            let is_recent = now.millis_after(heard) < SILENCE_MS;
            (is_recent || now <= heard + ttl(channel, known.metadata.interval_s)).then_some(fault)
        })
    }

    /// The channels that repeat the measurement of an earlier one.
    pub(super) fn copies(&self) -> impl Iterator<Item = &Channel> {
        let mut seen = BTreeSet::new();
        let stated = self
            .fed()
            .filter(|(_, known)| known.metadata.reading_device.is_some() && known.metadata.quantity.is_some());
        stated.filter(move |(_, known)| !seen.insert(known.metadata.reading_device.clone())).map(|(channel, _)| channel)
    }

    /// Takes note of a new connection: of `client` to the listener, or without one, of this gateway to the broker.
    /// `is_resumed` says whether it delivers what was queued meanwhile.
    pub(super) fn on_connected(&mut self, client: Option<&str>, is_resumed: bool) {
        for known in self.known.values_mut().filter(|known| known.connection.client.as_deref() == client) {
            known.connection.is_live = false;
            if known.changes.on_change && !is_resumed {
                known.changes.may_lose_changes = true;
                self.is_changed = true;
            }
        }
    }

    /// Takes note of a reading that the source sends.
    pub(super) fn record(&mut self, channel: &Channel, reading: &Reading) {
        let known = self.known.entry(channel.clone()).or_default();
        self.is_changed |= known.record(reading);
    }

    /// Takes note of readings that no device has sent.
    pub(super) fn record_inferred(&mut self, readings: &Readings) {
        for (channel, reading) in readings {
            if let Some(known) = self.known.get_mut(channel) {
                known.times.record(reading);
            }
        }
    }

    /// The bad readings that report sensors as gone.
    pub(super) fn fail(
        &mut self,
        has_gone: impl Fn(&Channel, &TrackedSensor) -> bool,
        why: &str,
        now: Wall,
    ) -> Readings {
        let gone = self.known.iter_mut().filter(|(channel, known)| has_gone(channel, known));
        gone.map(|(channel, known)| (channel.clone(), known.fail(why, now))).collect()
    }

    /// The readings of a message that has arrived `now`, and bad ones for what it lacks. `interval` is the source's setting.
    pub(super) fn take(&mut self, message: &mut Decoded, interval: Option<Duration>, now: Wall) -> Readings {
        if message.is_copy && !message.is_picked {
            message.skip("another topic has it too", |value| {
                self.get(&value.channel).is_none()
                    && self.fed().any(|(_, known)| known.metadata.reading_device == value.reading.device)
            });
        }

        let values = std::mem::take(&mut message.values);
        let contents = Contents::of(&values);
        let count = values.len();
        let mut readings: Readings =
            values.into_iter().filter_map(|value| self.admit(value, message, contents, interval, now)).collect();
        if readings.len() < count {
            let channels = if message.is_telegraf { "channels of Telegraf" } else { "channels" };
            let why = format!("feeds {CHANNELS_MAX} {channels}, and has no room for those of {}", message.device);
            message.refused.push(format!("{why}; select fewer, or use several sources"));
        }

        let given: VecSet<Channel> = readings.iter().map(|(channel, _)| channel.clone()).collect();
        readings.extend(self.fail_missing(&given, message, contents, interval, now));
        readings
    }

    /// The bad readings for the device's sensors that are not `given` in a message, if it shows that they have gone.
    fn fail_missing(
        &mut self,
        given: &VecSet<Channel>,
        message: &Decoded,
        contents: Contents,
        interval: Option<Duration>,
        now: Wall,
    ) -> Readings {
        let mut readings = Readings::new();
        for (channel, known) in &mut self.known {
            let is_reported = known.activity.health == Health::Failed;
            if known.device.name != message.device || is_reported || given.contains(channel) {
                continue;
            }

            // The first message that lacks a sensor clears `is_listed`, but alarms may wait for a second one.
            let awaits_retry = known.activity.health == Health::AwaitsRetry;
            let was_listed = known.listing.is_listed || (awaits_retry && known.listing.unlisted_hash.is_some());
            let is_same_kind =
                known.listing.unlisted_hash == Some(contents.unlisted_hash) && message.refused.is_empty();

            let why = if known.identity.is_below(&message.empty) {
                "the device sends no number for it"
            } else if known.identity.is_below(&message.lists) || known.identity.is_position_in(&message.named_lists) {
                "its list has changed, so its position no longer tells which sensor it is"
            } else if was_listed && (contents.has_listed || is_same_kind) {
                // Otherwise each restart would restore a channel that the user has removed.
                known.listing.is_listed = false;
                self.is_changed = true;
                "the device no longer lists it"
            } else {
                continue;
            };

            let retry_s = known.retry_s(interval, now);
            readings.push((channel.clone(), Reading { retry_s, ..known.fail(why, now) }));
        }
        readings
    }

    /// Gives a value its channel and its time. `None` if there is no room for another channel.
    fn admit(
        &mut self,
        value: Measured,
        message: &Decoded,
        contents: Contents,
        interval: Option<Duration>,
        now: Wall,
    ) -> Option<(Channel, Reading)> {
        let channel = if message.is_picked { value.channel.clone() } else { self.channel_for(&value, message) };
        if !self.known.contains_key(&channel) && !self.make_room(message.is_telegraf, now) {
            self.claims.release(&channel);
            return None;
        }

        let known = self.known.entry(channel.clone()).or_default();
        if known.identity.has_moved(&value) {
            let why =
                "its list has changed, so this may be another sensor; pick it by FIELD=VALUE, or as a new channel";
            return Some((channel, known.fail(why, now)));
        }

        self.is_changed |= known.update(&value, message, contents.unlisted_hash);

        let Measured { mut reading, has_time, has_bad_status, .. } = value;
        if reading.value.is_none() && reading.unit.is_none() {
            reading.unit.clone_from(&known.metadata.unit);
        }
        known.keep_valve_quantity(&mut reading);
        known.cache.mark_if_disputed(&mut reading);
        if (reading.value.is_none() || reading.may_be_error_code()) && !message.is_offline {
            let stated = reading.interval_s.map(|seconds| Duration::from_secs(seconds.into()));
            reading.retry_s = known.retry_s(interval.or(stated), now);
        }

        reading.time = if !message.has_time && !has_time {
            known.times.next_time(now)
        } else if has_bad_status {
            known.times.time_of_bad_status(&reading, known.held.as_ref(), now)
        } else {
            known.times.stated_time(&reading, now)
        };
        Some((channel, reading))
    }

    /// Returns whether there is room for one more channel, and at the limit evicts the one that has been silent longest.
    /// Otherwise one-off senders, such as the tyre sensors of passing cars, would use up all channels.
    fn make_room(&mut self, is_telegraf: bool, now: Wall) -> bool {
        let counted = self.known.iter().filter(|(_, known)| known.telegraf.is_telegraf == is_telegraf);
        if self.known.len() < CHANNELS_MAX || counted.clone().count() < CHANNELS_MAX {
            return true;
        }

        let silent = counted.filter(|(_, known)| {
            let two_intervals_ms = 2000 * i64::from(known.metadata.interval_s.unwrap_or(0));
            now.millis_after(known.times.heard) >= SILENCE_MS.max(two_intervals_ms)
        });
        let Some((oldest, _)) = silent.min_by_key(|(_, known)| known.times.heard) else { return false };

        let oldest = oldest.clone();
        self.known.remove(&oldest);
        self.claims.release(&oldest);
        true
    }
}

/// Which values a message has. A device may send several kinds of message, and only some list its sensors.
#[derive(Clone, Copy)]
struct Contents {
    /// Whether any value is of a sensor that the device always lists.
    has_listed: bool,
    /// A hash of the channels of the other values, in any order. It is the same for all messages of one kind.
    unlisted_hash: u64,
}

impl Contents {
    fn of(values: &[Measured]) -> Self {
        let unlisted = values.iter().filter(|value| !value.is_listed);
        Self {
            has_listed: values.iter().any(|value| value.is_listed),
            unlisted_hash: unlisted.fold(0, |hash, value| hash ^ xxh3_64(value.channel.as_str().as_bytes())),
        }
    }
}

/// Whether a name is `above`, or lies below it.
pub(super) fn is_within(name: &str, above: &str) -> bool {
    name.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
