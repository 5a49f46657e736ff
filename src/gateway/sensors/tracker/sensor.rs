//! What a source knows of one sensor, and which of that it stores.
//!
//! Invariant: the stored JSON is one flat object whose keys 0.3.0 reads and writes too, however the fields are grouped
//! here.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::device_clock::Lag;
use super::{LOCAL, TEMPERATURE, is_within};
use crate::sensors::cache_state::CacheState;
use crate::sensors::held::Held;
use crate::sensors::succession::Succession;
use crate::sensors::timestamps::Timestamps;
use sensorctl_core::data::alarm::RETRY_MAX;
use sensorctl_formats::description::bad;
use sensorctl_formats::payload::{Decoded, Measured};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Meaning, Reading};
use sensorctl_values::time::Wall;

/// The sensor behind one channel. Sources whose devices name their channels store it across restarts.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::sensors) struct TrackedSensor {
    // Stored.
    #[serde(flatten)]
    pub device: Device,
    #[serde(flatten)]
    pub changes: ChangeReporting,
    #[serde(flatten)]
    pub(super) telegraf: TelegrafState,
    #[serde(flatten)]
    pub cache: CacheState,
    #[serde(flatten)]
    pub(super) identity: SensorIdentity,
    #[serde(flatten)]
    pub metadata: Metadata,
    #[serde(flatten)]
    pub listing: Listing,
    /// Its last value. This is stored only while it is suspended.
    #[serde(skip_serializing_if = "Held::is_not_stored")]
    pub held: Option<Held>,

    // Only in memory: these begin with their defaults whenever the source starts.
    #[serde(skip)]
    pub connection: Connection,
    #[serde(skip)]
    pub activity: Activity,
    #[serde(skip)]
    pub times: Timestamps,
    #[serde(skip)]
    pub(super) lag: Lag,
}

/// The device that a sensor is part of.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::sensors) struct Device {
    /// The name under which the device is reported offline.
    #[serde(rename = "device")]
    pub name: String,
    /// The bridge, such as zigbee2mqtt, that publishes for it.
    pub bridge: Option<String>,
    /// Whether it disconnects between its reports.
    #[serde(skip_serializing_if = "is_false")]
    pub sleeps: bool,
}

/// Whether a sensor reports only changes, and whether its last value can be trusted to still hold.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::sensors) struct ChangeReporting {
    /// Whether a value holds until the device reports another.
    #[serde(skip_serializing_if = "is_false")]
    pub on_change: bool,
    /// Whether a change is missed while a connection is down: its messages are not queued, or the queue was lost.
    #[serde(skip_serializing_if = "is_false")]
    pub may_lose_changes: bool,
    /// Whether the broker has retained a state that differs from the last value. That value is then suspended until the
    /// sensor reports again.
    #[serde(skip_serializing_if = "is_false")]
    pub is_contradicted: bool,
}

/// What only the sensors that Telegraf sends have.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TelegrafState {
    /// Whether the sensor counts towards Telegraf's limit of channels.
    #[serde(skip_serializing_if = "is_false")]
    pub is_telegraf: bool,
    /// Which series has the topic's channels without tags. One sensor of each such topic stores this for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub succession: Option<Box<Succession>>,
}

/// What a sensor is recognized by in later messages. See `naming`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SensorIdentity {
    /// The channel that the sensor would have without a name collision.
    #[serde(rename = "named")]
    pub plain_channel: Option<Channel>,
    /// Identifies the sensor within its source.
    #[serde(rename = "sensor")]
    pub key: Option<Arc<str>>,
    /// Identifies it by the `id` of its list entry, whatever that entry is named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry_id: Option<Arc<str>>,
    /// The profile that has made the key. The files of 0.1.0 lack it.
    pub profile: Option<String>,
    /// A fingerprint of the lists in which the sensor is known only by its position. See [`Measured::shape`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub shape: Vec<u64>,
}

/// The fields of a sensor's last [`Reading`] that describe the sensor. Readings that the source makes up repeat them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::sensors) struct Metadata {
    /// The `device` of its readings: sensors with the same one count once in an estimate.
    #[serde(rename = "vote")]
    pub(super) reading_device: Option<Arc<str>>,
    pub(super) unit: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantity: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) meaning: Option<Meaning>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
}

/// Which messages must contain a sensor, so that it has gone if one of them lacks it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::sensors) struct Listing {
    /// Whether the device always lists all sensors of this kind together.
    pub is_listed: bool,
    /// For a listed sensor: the hash of the unlisted channels in its last message. A later message with the same ones
    /// should list the sensor too.
    #[serde(rename = "came_with", skip_serializing_if = "Option::is_none")]
    pub(super) unlisted_hash: Option<u64>,
}

/// How a sensor's messages reach this gateway.
#[derive(Default)]
pub(in crate::sensors) struct Connection {
    /// The MQTT client that has sent its last reading, if that is known.
    pub client: Option<String>,
    /// Whether its messages are sent by something that relays them for the device.
    pub is_relayed: bool,
    /// Whether its device and this gateway have been connected ever since its last message.
    pub is_live: bool,
}

/// What a source has sent for a sensor since it started.
#[derive(Default)]
pub(in crate::sensors) struct Activity {
    /// Whether the sensor has had a reading.
    pub is_fed: bool,
    pub health: Health,
    /// Whether its last reading was a metric of the gateway's own machine.
    is_machine: bool,
}

/// Whether a sensor has failed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sensors) enum Health {
    /// Its last reading had a value, or it has had none.
    #[default]
    Working,
    /// Its last reading had no value, and said when the next one is due. Alarms wait for that one.
    AwaitsRetry,
    /// It has been reported as bad, and no retry is awaited.
    Failed,
}

impl TrackedSensor {
    /// Adds all metadata that groups match the sensor by.
    pub(in crate::sensors) fn label(&self, reading: Reading) -> Reading {
        Reading {
            unit: self.metadata.unit.clone(),
            device: self.metadata.reading_device.clone(),
            quantity: self.metadata.quantity.clone(),
            meaning: self.metadata.meaning,
            interval_s: self.metadata.interval_s,
            machine: self.activity.is_machine,
            ..reading
        }
    }

    /// Marks the sensor as failed, and returns the reading that says so. The last value is not resumed after it.
    pub(in crate::sensors) fn fail(&mut self, why: &str, now: Wall) -> Reading {
        self.activity.health = Health::Failed;
        self.held = None;
        let time = self.times.next_time(now);
        self.label(bad(why, time))
    }

    /// Takes note of a reading that the source sends. Returns whether the sensor must be stored again.
    pub(super) fn record(&mut self, reading: &Reading) -> bool {
        // A failed reading without a unit leaves the known unit as it is.
        let states_unit = reading.value.is_some() || reading.unit.is_some();
        let has_new_unit = states_unit && self.metadata.unit != reading.unit;
        if has_new_unit {
            self.metadata.unit.clone_from(&reading.unit);
        }
        self.metadata.reading_device.clone_from(&reading.device);
        self.metadata.quantity.clone_from(&reading.quantity);
        self.metadata.meaning = reading.meaning;
        self.metadata.interval_s = reading.interval_s;

        self.activity = Activity { is_fed: true, health: Health::after(reading), is_machine: reading.machine };
        if self.lag.is_behind() {
            self.activity.health = Health::Failed;
        } else {
            Held::update(&mut self.held, reading);
        }

        let has_ended_dispute = self.times.newest <= reading.time && self.cache.record(reading);
        self.times.record(reading);
        has_new_unit || has_ended_dispute
    }

    /// Takes note of the latest reading that the gateway has of the sensor when the source starts.
    pub(super) fn restore(&mut self, latest: &Reading) {
        self.times.newest = latest.time;
        self.times.newest_value = latest.time;
        let held = if latest.may_be_cached() {
            latest.clone()
        } else if let Some(value) = latest.usable_value() {
            Reading { sigma: latest.sigma, ..Reading::new(value, latest.time) }
        } else {
            return;
        };
        Held::update(&mut self.held, &held);
        self.cache.restore(&held);
    }

    /// Takes note of what a message says about the sensor, whose value in it is `value`. Returns whether the sensor must
    /// be stored again.
    pub(super) fn update(&mut self, value: &Measured, message: &Decoded, unlisted_hash: u64) -> bool {
        let may_lose_changes = value.on_change && message.is_at_most_once;
        // Another device may take over a picked channel.
        let is_replaced = !self.device.name.is_empty() && self.device.name != message.device;
        let has_forgotten_cache = is_replaced && std::mem::take(&mut self.cache).is_stored();
        let must_store = has_forgotten_cache
            || self.identity.profile.as_ref() != Some(&message.profile)
            || self.identity.entry_id != value.entry_id
            || self.listing.is_listed != value.is_listed
            || self.device.sleeps != message.sleeps
            || self.changes.on_change != value.on_change
            || self.changes.may_lose_changes != may_lose_changes
            || self.changes.is_contradicted;

        self.identity = SensorIdentity {
            plain_channel: Some(value.channel.clone()),
            key: Some(value.key.clone()),
            entry_id: value.entry_id.clone(),
            profile: Some(message.profile.clone()),
            shape: value.shape.clone(),
        };
        self.listing = Listing { is_listed: value.is_listed, unlisted_hash: value.is_listed.then_some(unlisted_hash) };
        self.changes = ChangeReporting { on_change: value.on_change, may_lose_changes, is_contradicted: false };
        self.telegraf.is_telegraf = message.is_telegraf;

        self.device.name.clone_from(&message.device);
        self.device.bridge.clone_from(&message.bridge);
        self.device.sleeps = message.sleeps;

        self.connection.client.clone_from(&message.client);
        self.connection.is_relayed = message.is_relayed;
        self.connection.is_live = true;
        must_store
    }

    /// Gives a valve's new reading the quantity that the last review has chosen.
    pub(super) fn keep_valve_quantity(&self, reading: &mut Reading) {
        if self.metadata.quantity.as_deref() == Some(LOCAL) && reading.quantity.as_deref() == Some(TEMPERATURE) {
            reading.quantity.clone_from(&self.metadata.quantity);
        }
    }

    /// The time until the report after one that arrives `now`, in seconds, if alarms are to wait for it. Without a
    /// stated interval, it is as long as the last pause.
    pub(super) fn retry_s(&self, interval: Option<Duration>, now: Wall) -> Option<u32> {
        if self.changes.on_change {
            return None;
        }

        let stated = self.metadata.interval_s.map(|seconds| Duration::from_secs(seconds.into()));
        let next = interval.or(stated).or_else(|| self.last_pause(now))?;
        (next <= RETRY_MAX).then_some(next.as_secs() as u32)
    }

    /// The time from the previous report until `now`, if the next pause is likely to be as long.
    fn last_pause(&self, now: Wall) -> Option<Duration> {
        // The pauses of a door or a leak sensor say nothing about its next report.
        if self.metadata.meaning.is_some() {
            return None;
        }

        let previous = match &self.held {
            Some(held) => held.time,
            None if self.activity.is_fed => self.times.heard,
            None => return None,
        };
        Some(Duration::from_millis(now.millis_after(previous).unsigned_abs()))
    }
}

impl SensorIdentity {
    /// Whether a value has this sensor's key.
    pub(super) fn has_key_of(&self, value: &Measured) -> bool {
        self.key.as_ref() == Some(&value.key)
    }

    /// Whether a value has this sensor's position, but in a list that has changed.
    pub(super) fn has_moved(&self, value: &Measured) -> bool {
        let are_positions = !self.shape.is_empty() && !value.shape.is_empty();
        are_positions && self.shape != value.shape && self.has_key_of(value)
    }

    /// Whether the sensor is known by its position in one of these lists.
    pub(super) fn is_position_in(&self, lists: &[Channel]) -> bool {
        let Some(channel) = &self.plain_channel else { return false };
        let mut entries = lists.iter().filter_map(|list| {
            let below = channel.as_str().strip_prefix(list.as_str())?.strip_prefix('/')?;
            below.split('/').next()
        });
        !self.shape.is_empty() && entries.any(|entry| entry.parse::<usize>().is_ok())
    }

    /// Whether the sensor is one of these fields of a message, or lies below one.
    pub(super) fn is_below(&self, fields: &[Channel]) -> bool {
        let Some(channel) = &self.plain_channel else { return false };
        fields.iter().any(|field| is_within(channel.as_str(), field.as_str()))
    }
}

impl Health {
    fn after(reading: &Reading) -> Self {
        if reading.value.is_some() {
            Self::Working
        } else if reading.retry_s.is_some() {
            Self::AwaitsRetry
        } else {
            Self::Failed
        }
    }
}

fn is_false(flag: &bool) -> bool {
    !flag
}
