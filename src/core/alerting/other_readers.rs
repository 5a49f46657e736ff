//! What the other gateways of the region have read of the same devices (W16).
//!
//! A queue is *superseded* if another gateway has read the device throughout the outage. That gateway has had the same
//! values with their true times, and also those for which the queue had no room.
//!
//! # Rule
//!
//! - **W16** If several gateways read a device, each also uses the others' readings to continue and end its episodes.
//!   An episode lists the preceding reading, so that the others see a good value within a batch. The same value within
//!   5 s of that reading counts as a delayed copy. The evaluator skips an episode that another reader's alarm has
//!   covered, and fires without W11's ten seconds if no live reader saw the start. It ignores a queue if another reader
//!   is alive, has had a reading since the outage began, and has neither restarted nor received a queue since. That
//!   reading must equal the queue's last value, or be from the last 15 s or last 1 % of the outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::episode_list::EpisodeList;
use crate::data::alarm::episode::Limits;
use crate::data::alarm::queued;
use crate::data::replica::Replica;
use crate::data::state::entry::{Entry, Key, Value};
use sensorctl_values::id::NodeId;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Wall};

/// A gateway that has just started knows the other readers within this time.
const KNOWN_WITHIN: Duration = Duration::from_secs(60);
/// A reader without a reading for longer than this at the end of an outage may have missed some.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// A queue that has overflowed holds at least this many readings, so its sensor reports this often in the outage.
const QUEUE_CAPACITY_MIN: u32 = 100;

/// A channel's newest reading, prepared for alarm evaluation.
pub(super) fn newest(replica: &Replica, key: &Key) -> Option<Reading> {
    replica.get(key)?.value.reading().map(queued::as_state)
}

/// The channels of the region's gateways that read some devices.
pub(super) struct Readers(BTreeMap<Arc<str>, Vec<Key>>);

impl Readers {
    pub(super) fn of(inputs: &Inputs<'_>, devices: impl Iterator<Item = Arc<str>>) -> Self {
        // Only the text of the entries is searched, since decoding them all would take too long.
        let wanted: BTreeMap<String, Arc<str>> =
            devices.map(|device| (first_string(Value::of(&device).as_str()).to_owned(), device)).collect();
        let mut readers: BTreeMap<Arc<str>, Vec<Key>> = BTreeMap::new();
        if wanted.is_empty() {
            return Self(readers);
        }

        for (key, entry) in inputs.local_members().flat_map(|node| inputs.replica.of_origin(node)) {
            if !key.channel.is_system()
                && let Some((_, rest)) = entry.value.as_str().split_once(r#""device":"#)
                && let Some(device) = wanted.get(first_string(rest))
                && entry.value.reading().is_some_and(|reading| reading.device.as_ref() == Some(device))
            {
                readers.entry(device.clone()).or_default().push(key.to_key());
            }
        }
        Self(readers)
    }

    /// The channels with which gateways other than `node` read the device of this reading.
    pub(super) fn others(&self, node: &NodeId, reading: &Reading) -> impl Iterator<Item = &Key> {
        let keys = reading.device.as_ref().and_then(|device| self.0.get(device));
        keys.into_iter().flatten().filter(move |key| key.origin != *node)
    }
}

/// The text between the first two quotation marks.
fn first_string(json: &str) -> &str {
    json.split('"').nth(1).unwrap_or_default()
}

/// Since when each live gateway of the region has run without getting a queue.
pub(super) struct UninterruptedReaders<'a> {
    replica: &'a Replica,
    since: BTreeMap<&'a NodeId, Wall>,
}

impl<'a> UninterruptedReaders<'a> {
    pub(super) fn new(inputs: &'a Inputs<'a>) -> Self {
        let mut since = BTreeMap::new();
        for node in inputs.local_members().filter(|node| inputs.is_alive(node)) {
            let queue_received = inputs.replica.system::<EpisodeList>(node).and_then(|list| list.upload.queue_received);
            since.extend(
                inputs.info(node).map(|info| (node, info.start.wall().max(queue_received.unwrap_or_default()))),
            );
        }
        Self { replica: inputs.replica, since }
    }

    /// Whether a channel has got all readings of an outage. A channel that has fallen silent may have lost its broker,
    /// or the radio signal, unnoticed. Such a channel counts only if the sensor has had nothing new to report.
    pub(super) fn has_read(&self, key: &Key, outage: ReaderOutage) -> bool {
        let Some(reading) = newest(self.replica, key).filter(is_direct) else { return false };
        let has_run = self.since.get(&key.origin).is_some_and(|since| *since <= outage.from);

        let length = Duration::from_millis(outage.until.millis_after(outage.from).unsigned_abs());
        let is_recent = outage.until <= reading.time + SILENCE_MAX.max(length / QUEUE_CAPACITY_MIN);
        has_run && outage.from <= reading.time && (is_recent || reading.value == outage.last_value)
    }
}

/// The time for which a broker has queued a sensor's readings.
#[derive(Clone, Copy)]
pub(super) struct ReaderOutage {
    pub from: Wall,
    /// When the queue has arrived.
    pub until: Wall,
    pub last_value: Option<f64>,
}

impl ReaderOutage {
    /// The outage whose queue ends with this reading; `None` if that was not queued.
    fn ending_with(reading: &Reading) -> Option<Self> {
        Some(Self { from: queued::earliest(reading)?, until: reading.time, last_value: reading.value })
    }
}

/// Whether a reading has a value that has not waited at a broker.
fn is_direct(reading: &Reading) -> bool {
    reading.usable_value().is_some() && reading.queued_s.is_none()
}

/// The channels whose newest readings are from a superseded queue.
///
/// Every gateway tracks these channels, so that they stay superseded if the other reader or the leader restarts.
#[derive(Debug, Default)]
pub(super) struct SupersededQueues {
    /// The channels with a queued reading that is not known to be superseded, and when it arrived.
    undecided: BTreeMap<Key, Mono>,
    /// The time of each superseded reading, and the channel that has the device's true state.
    decided: BTreeMap<Key, (Wall, Key)>,
}

impl SupersededQueues {
    #[inline]
    pub(super) fn on_reading(&mut self, now: Mono, key: &Key, entry: &Entry) {
        if is_queued(entry) {
            self.undecided.insert(key.clone(), now);
        }
    }

    pub(super) fn tick(&mut self, now: Mono, inputs: &Inputs<'_>) {
        let replica = inputs.replica;
        self.decided.retain(|key, (time, other)| {
            newest(replica, key).is_some_and(|reading| reading.time == *time && reading.queued_s.is_some())
                && newest(replica, other).is_some_and(|reading| is_direct(&reading))
        });

        self.undecided.retain(|key, arrived| now < *arrived + KNOWN_WITHIN && !inputs.cluster.is_remote(&key.origin));
        if self.undecided.is_empty() {
            return;
        }

        let queued: Vec<_> =
            self.undecided.keys().filter_map(|key| Some((key.clone(), newest(replica, key)?))).collect();
        let readers = Readers::of(inputs, queued.iter().filter_map(|(_, reading)| reading.device.clone()));
        let uninterrupted = UninterruptedReaders::new(inputs);
        for (key, reading) in queued {
            let Some(outage) = ReaderOutage::ending_with(&reading) else {
                self.undecided.remove(&key);
                continue;
            };
            let other = readers.others(&key.origin, &reading).find(|other| uninterrupted.has_read(other, outage));
            if let Some(other) = other {
                self.undecided.remove(&key);
                self.decided.insert(key, (reading.time, other.clone()));
            }
        }
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &Key> {
        self.decided.keys()
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.decided.contains_key(key)
    }

    /// Whether an entry of a channel is from its superseded queue.
    pub(super) fn hides(&self, key: &Key, entry: &Entry) -> bool {
        self.contains(key) && is_queued(entry)
    }

    /// The entry that alarms use for a channel: the other reader's if the channel's queue is superseded, and otherwise
    /// `entry`.
    pub(super) fn in_place_of<'a>(&self, replica: &'a Replica, key: &Key, entry: &'a Entry) -> &'a Entry {
        self.decided.get(key).and_then(|(_, other)| replica.get(other)).unwrap_or(entry)
    }
}

/// Drops the readings of this gateway's superseded queues. Only readers that the same rules watch count.
pub(super) fn drop_superseded(
    readings: &mut Vec<(Key, Reading)>,
    limits: &Limits,
    inputs: &Inputs<'_>,
    superseded: &SupersededQueues,
) {
    let devices: BTreeSet<_> = readings.iter().filter_map(|(_, reading)| reading.device.clone()).collect();
    if devices.is_empty() {
        return;
    }

    let readers = Readers::of(inputs, devices.into_iter());
    let uninterrupted = UninterruptedReaders::new(inputs);
    // The readings are in the order of their arrival, so each channel's last one stays in the map.
    let outages: BTreeMap<Key, ReaderOutage> =
        readings.iter().filter_map(|(key, reading)| Some((key.clone(), ReaderOutage::ending_with(reading)?))).collect();

    readings.retain(|(key, reading)| {
        if reading.queued_s.is_none() {
            return true;
        }
        let Some(outage) = outages.get(key) else { return true };
        // A queue is evaluated seconds after its arrival. The other reader may have restarted since.
        let earlier = superseded.decided.get(key).map(|(_, other)| other);
        let present = readers.others(&key.origin, reading).filter(|other| uninterrupted.has_read(other, *outage));
        !earlier.into_iter().chain(present).any(|other| limits.watch_alike(key, other))
    });
}

fn is_queued(entry: &Entry) -> bool {
    entry.value.mentions(r#""queued_s":"#)
}
