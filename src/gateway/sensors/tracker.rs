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

mod naming;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::formats::Readings;
use crate::formats::description::bad;
use crate::formats::payload::{Decoded, Measured};
use crate::sensors::held::Held;
use crate::sensors::owners::Claims;
use crate::sensors::succession::Succession;
use crate::sensors::timestamps::Timestamps;
use sensorctl_core::alarm::RETRY_MAX;
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{Meaning, Reading};
use sensorctl_core::time::Wall;
use sensorctl_core::vec_map::VecSet;

use naming::has_moved;

/// Maximum device-named channels per source, since a broker may carry any number of topics. Telegraf, which
/// sends hundreds of numbers for each machine, has as many again.
pub(super) const CHANNELS_MAX: usize = 1000;
/// A channel that has been silent for this long, and for two of its intervals, may be evicted for a new one.
const SILENCE_MS: i64 = 3_600_000;
/// Zigbee's name for what a thermostat measures, which is also its quantity beside a thermometer.
pub(super) const LOCAL: &str = "local_temperature";
pub(super) const TEMPERATURE: &str = "temperature";

/// What is known of a channel. Sources whose devices name their channels store it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrackedSensor {
    /// The name under which its device is reported offline.
    pub device: String,
    pub bridge: Option<String>,
    /// Whether its device disconnects between its reports.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sleeps: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub on_change: bool,
    /// Whether a change may have been missed unless it `is_live`: its messages are not queued, or the queue was lost.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_lose_changes: bool,
    /// Whether it and this gateway have been connected ever since its last message.
    #[serde(skip)]
    pub is_live: bool,
    /// Whether the broker has retained another state than its last one, which is then suspended until the next.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_contradicted: bool,
    #[serde(skip)]
    pub is_relayed: bool,
    /// Whether it counts towards Telegraf's limit of channels.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_telegraf: bool,
    /// One sensor of each topic of Telegraf with channels without tags has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    succession: Option<Box<Succession>>,
    /// Whether its device has ever sent a link quality, and whether it has since its bridge may last have started.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_link_quality: bool,
    #[serde(skip)]
    pub is_heard: bool,
    /// The channel that the sensor would have without a name collision.
    named: Option<Channel>,
    /// See [`Measured::key`].
    #[serde(rename = "sensor")]
    key: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entry_id: Option<Arc<str>>,
    /// The profile that has made that key. Absent in the files of released versions.
    profile: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    shape: Vec<u64>,
    /// The `device` of its readings: sensors with the same one count once in an estimate.
    #[serde(rename = "vote")]
    reading_device: Option<Arc<str>>,
    unit: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    meaning: Option<Meaning>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
    pub is_listed: bool,
    /// Hash of the unlisted channels in a listed channel's message. A message with just those channels is of the same
    /// kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    came_with: Option<u64>,
    /// The MQTT client that has sent its last reading, if that is known.
    #[serde(skip)]
    pub client: Option<String>,
    /// Whether it has had a reading since the source started.
    #[serde(skip)]
    pub is_fed: bool,
    #[serde(skip)]
    pub is_bad: bool,
    /// Whether its last reading has failed, and says when the next one is due.
    #[serde(skip)]
    pub awaits_retry: bool,
    #[serde(skip)]
    machine: bool,
    #[serde(skip)]
    pub times: Timestamps,
    #[serde(skip_serializing_if = "Held::is_not_stored")]
    pub held: Option<Held>,
}

impl TrackedSensor {
    /// Gives a valve's new reading the quantity that the last review has chosen.
    fn keep_valve_quantity(&self, reading: &mut Reading) {
        if self.quantity.as_deref() == Some(LOCAL) && reading.quantity.as_deref() == Some(TEMPERATURE) {
            reading.quantity.clone_from(&self.quantity);
        }
    }

    /// Adds all metadata that groups match the sensor by.
    pub(super) fn label(&self, reading: Reading) -> Reading {
        Reading {
            unit: self.unit.clone(),
            device: self.reading_device.clone(),
            quantity: self.quantity.clone(),
            meaning: self.meaning,
            interval_s: self.interval_s,
            machine: self.machine,
            ..reading
        }
    }

    /// A reading without a value. The last value is not resumed after it.
    pub(super) fn fail(&mut self, why: &str, now: Wall) -> Reading {
        self.is_bad = true;
        self.awaits_retry = false;
        self.held = None;
        let time = self.times.next_time(now);
        self.label(bad(why, time))
    }

    /// The time until the report after one that arrives `now`, in seconds, if alarms are to wait for it. Without a
    /// stated interval, it is as long as the last pause.
    fn retry_s(&self, interval: Option<Duration>, now: Wall) -> Option<u32> {
        if self.on_change {
            return None;
        }
        let stated = self.interval_s.map(|seconds| Duration::from_secs(seconds.into()));
        // The pauses of a door or a leak sensor say nothing about its next report.
        let last = match &self.held {
            _ if self.meaning.is_some() => None,
            Some(held) => Some(held.time),
            None => self.is_fed.then_some(self.times.heard),
        };
        let pause = last.map(|last| Duration::from_millis(now.millis_after(last).unsigned_abs()));

        let next = interval.or(stated).or(pause)?;
        (next <= RETRY_MAX).then_some(next.as_secs() as u32)
    }

    fn is_position_in(&self, lists: &[Channel]) -> bool {
        let Some(named) = &self.named else { return false };
        let mut positions = lists.iter().filter_map(|list| {
            let below = named.as_str().strip_prefix(list.as_str())?.strip_prefix('/')?;
            below.split('/').next()
        });
        !self.shape.is_empty() && positions.any(|position| position.parse::<usize>().is_ok())
    }

    fn is_below(&self, channels: &[Channel]) -> bool {
        self.named.as_ref().is_some_and(|named| channels.iter().any(|above| is_within(named.as_str(), above.as_str())))
    }
}

/// The channels of one source.
#[derive(Default)]
pub(super) struct Tracker {
    known: BTreeMap<Channel, TrackedSensor>,
    claims: Claims,
    /// Whether the persisted channels are out of date.
    is_changed: bool,
}

impl Tracker {
    pub(super) fn restore(mut known: BTreeMap<Channel, TrackedSensor>, claims: Claims, now: Wall) -> Self {
        for (channel, known) in &mut known {
            known.times.heard = Wall::from_millis(now.as_millis().saturating_sub(1));
            // The files of version 0.1.5 lack this flag.
            known.is_telegraf |= known.profile.as_deref() == Some("telegraf");
            claims.claim(channel, known.reading_device.as_ref(), known.key.as_ref());
        }
        Self { known, claims, is_changed: false }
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
        self.known.iter().filter(|(_, known)| known.is_fed)
    }

    pub(super) fn sensors_mut(&mut self) -> impl Iterator<Item = (&Channel, &mut TrackedSensor)> {
        self.known.iter_mut()
    }

    pub(super) fn get(&self, channel: &Channel) -> Option<&TrackedSensor> {
        self.known.get(channel)
    }

    /// The sensor that a value is of, if it is known.
    pub(super) fn sensor_of(&mut self, value: &Measured) -> Option<(&Channel, &mut TrackedSensor)> {
        self.known.iter_mut().find(|(_, known)| known.key.as_ref() == Some(&value.key))
    }

    /// The last value of the sensor that a value is of.
    pub(super) fn held_of(&self, value: &Measured) -> Option<&Held> {
        let is_its = |known: &&TrackedSensor| known.key.as_ref() == Some(&value.key);
        let named = self.known.get(&value.channel);
        named.filter(is_its).or_else(|| self.known.values().find(is_its))?.held.as_ref()
    }

    /// The channels that repeat the measurement of an earlier one.
    pub(super) fn copies(&self) -> impl Iterator<Item = &Channel> {
        let mut seen = BTreeSet::new();
        let stated = self.fed().filter(|(_, known)| known.reading_device.is_some() && known.quantity.is_some());
        stated.filter(move |(_, known)| !seen.insert(known.reading_device.clone())).map(|(channel, _)| channel)
    }

    /// A connection has begun: to the broker, or else of this client. `is_resumed` if it delivers what was queued.
    pub(super) fn on_connected(&mut self, client: Option<&str>, is_resumed: bool) {
        for known in self.known.values_mut().filter(|known| known.client.as_deref() == client) {
            known.is_live = false;
            known.is_heard = false;
            if known.on_change && !is_resumed {
                known.may_lose_changes = true;
                self.is_changed = true;
            }
        }
    }

    /// Takes note of a reading that the source sends.
    pub(super) fn record(&mut self, channel: &Channel, reading: &Reading) {
        let known = self.known.entry(channel.clone()).or_default();
        // A failed reading without a unit leaves the known unit as it is.
        let states_unit = reading.value.is_some() || reading.unit.is_some();
        if states_unit && known.unit != reading.unit {
            known.unit.clone_from(&reading.unit);
            self.is_changed = true;
        }

        known.reading_device.clone_from(&reading.device);
        known.quantity.clone_from(&reading.quantity);
        known.meaning = reading.meaning;
        known.interval_s = reading.interval_s;
        known.machine = reading.machine;
        known.is_bad = reading.value.is_none();
        known.awaits_retry = known.is_bad && reading.retry_s.is_some();
        known.is_fed = true;
        Held::update(&mut known.held, reading);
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
                    && self.fed().any(|(_, known)| known.reading_device == value.reading.device)
            });
        }

        let values = std::mem::take(&mut message.values);
        let has_listed = values.iter().any(|value| value.is_listed);
        let unlisted = values.iter().filter(|value| !value.is_listed);
        let unlisted = unlisted.fold(0, |hash, value| hash ^ xxh3_64(value.channel.as_str().as_bytes()));

        let count = values.len();
        let mut readings: Readings =
            values.into_iter().filter_map(|value| self.admit(value, message, unlisted, interval, now)).collect();
        if readings.len() < count {
            let channels = if message.is_telegraf { "channels of Telegraf" } else { "channels" };
            let why = format!("feeds {CHANNELS_MAX} {channels}, and has no room for those of {}", message.device);
            message.refused.push(format!("{why}; select fewer, or use several sources"));
        }

        // The device's other sensors get a bad reading if this message shows that they are gone.
        let given: VecSet<Channel> = readings.iter().map(|(channel, _)| channel.clone()).collect();
        for (channel, known) in &mut self.known {
            let is_reported = known.is_bad && !known.awaits_retry;
            if known.device != message.device || is_reported || given.contains(channel) {
                continue;
            }

            let is_same_kind = known.came_with == Some(unlisted) && message.refused.is_empty();
            let was_listed = known.is_listed || (known.awaits_retry && known.came_with.is_some());
            let why = if known.is_below(&message.empty) {
                "the device sends no number for it"
            } else if known.is_below(&message.lists) || known.is_position_in(&message.named_lists) {
                "its list has changed, so its position no longer tells which sensor it is"
            } else if was_listed && (has_listed || is_same_kind) {
                // Otherwise each restart would restore a channel that the user has removed.
                known.is_listed = false;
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
        unlisted: u64,
        interval: Option<Duration>,
        now: Wall,
    ) -> Option<(Channel, Reading)> {
        let channel = if message.is_picked { value.channel.clone() } else { self.channel_for(&value, message) };
        if !self.known.contains_key(&channel) && self.make_room(message.is_telegraf, now).is_none() {
            self.claims.release(&channel);
            return None;
        }

        let known = self.known.entry(channel.clone()).or_default();
        if has_moved(known, &value) {
            let why =
                "its list has changed, so this may be another sensor; pick it by FIELD=VALUE, or as a new channel";
            return Some((channel, known.fail(why, now)));
        }

        let has_bad_status = value.has_bad_status;
        let Measured { channel: named, mut reading, key, entry_id, shape, is_listed, on_change, has_time, .. } = value;
        let may_lose_changes = on_change && message.is_at_most_once;
        self.is_changed |= known.profile.as_ref() != Some(&message.profile)
            || known.is_listed != is_listed
            || known.entry_id != entry_id
            || known.on_change != on_change
            || known.may_lose_changes != may_lose_changes
            || known.sleeps != message.sleeps
            || known.is_contradicted;

        known.named = Some(named);
        known.key = Some(key);
        known.entry_id = entry_id;
        known.shape = shape;
        known.is_listed = is_listed;
        known.came_with = is_listed.then_some(unlisted);
        known.on_change = on_change;
        known.may_lose_changes = may_lose_changes;
        known.is_live = true;
        known.is_contradicted = false;

        known.profile = Some(message.profile.clone());
        known.device.clone_from(&message.device);
        known.bridge.clone_from(&message.bridge);
        known.client.clone_from(&message.client);
        known.is_relayed = message.is_relayed;
        known.is_telegraf = message.is_telegraf;
        known.sleeps = message.sleeps;

        if reading.value.is_none() && reading.unit.is_none() {
            reading.unit.clone_from(&known.unit);
        }
        known.keep_valve_quantity(&mut reading);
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

    /// Makes room for one more channel. Otherwise one-off senders, such as the tyre sensors of passing cars, would use
    /// up all channels.
    fn make_room(&mut self, is_telegraf: bool, now: Wall) -> Option<()> {
        let of_limit = self.known.iter().filter(|(_, known)| known.is_telegraf == is_telegraf);
        if self.known.len() >= CHANNELS_MAX && of_limit.clone().count() >= CHANNELS_MAX {
            let silent = of_limit.filter(|(_, known)| {
                let limit_ms = SILENCE_MS.max(2000 * i64::from(known.interval_s.unwrap_or(0)));
                now.millis_after(known.times.heard) >= limit_ms
            });
            let oldest = silent.min_by_key(|(_, known)| known.times.heard)?.0.clone();
            self.known.remove(&oldest);
            self.claims.release(&oldest);
        }
        Some(())
    }
}

/// Whether a name is `above`, or lies below it.
pub(super) fn is_within(name: &str, above: &str) -> bool {
    name.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests;
