//! Tells the reports of Zigbee devices from the cache of zigbee2mqtt, which sends each device's last state when it starts.
//!
//! The cache is no copy of the last message: it lacks `linkquality`, and may have nulls. So values are compared. After a
//! crash it is up to five minutes older than that message, so a changed value may be from the cache too.
//!
//! The bridge sends its cache again whenever Home Assistant starts. So a device that is known to send `linkquality` is
//! doubted until it does so again. Of other devices, only the first message after the bridge's start can be doubted.
//!
//! Invariant: a value that may be from the cache never becomes a good reading with a new time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use crate::formats::payload::{Decoded, Measured, mark_uncertain};
use crate::formats::profile::Origin;
use crate::sensors::feed::Feed;
use crate::sensors::tracker::{CHANNELS_MAX, TrackedSensor, Tracker};
use sensorctl_core::reading::note::CACHED;
use sensorctl_core::time::Wall;

/// For how long after its start a bridge may be sending its cache.
const SENDING_TIME: Duration = Duration::from_secs(30);
/// Maximum topics remembered after a start. A device may have one for each value.
const TOPICS_MAX: usize = 10 * CHANNELS_MAX;

/// The bridges that have just started, and so may be sending their caches.
#[derive(Default)]
pub(super) struct BridgeCache {
    /// By the name of the bridge.
    starts: BTreeMap<String, Start>,
}

/// The last start of a bridge.
struct Start {
    /// When it has finished sending its cache, at the latest.
    sent_by: Wall,
    /// The topics on which it has published since.
    topics: BTreeSet<String>,
}

impl BridgeCache {
    pub(super) fn on_start(&mut self, bridge: &str, now: Wall) {
        self.starts.retain(|_, start| now < start.sent_by);
        self.starts.insert(bridge.to_owned(), Start { sent_by: now + SENDING_TIME, topics: BTreeSet::new() });
    }

    /// Notes a message, and returns whether it is the first on its topic since its bridge has just started.
    pub(super) fn is_first_since_start(&mut self, origin: &Origin<'_>, now: Wall) -> bool {
        let Some(start) = origin.bridge.as_ref().and_then(|bridge| self.starts.get_mut(bridge)) else {
            return false;
        };
        if now >= start.sent_by {
            return false;
        }

        // Once no more topics can be remembered, any message may be the first.
        start.topics.len() >= TOPICS_MAX || start.topics.insert(origin.topic.clone())
    }
}

/// Removes the nulls of a message. In the cache, a null stands for a value that the bridge has not kept, and not
/// for a failed sensor.
pub(super) fn without_nulls(mut message: Value) -> Value {
    if let Value::Object(fields) = &mut message {
        fields.retain(|_, value| !value.is_null());
    }
    message
}

/// Why a message may be from the cache.
#[derive(Clone, Copy)]
pub(super) struct Doubt {
    /// The bridge may not have heard its device since it has started.
    pub is_after_start: bool,
    /// Its device is reported offline.
    pub is_offline: bool,
    /// It has a `linkquality`, so the bridge has heard the device since its start.
    pub is_heard: bool,
}

/// Whether a message has the link quality of a radio transmission.
pub(super) fn has_link_quality(message: &Value) -> bool {
    message.get("linkquality").is_some_and(Value::is_number)
}

/// Whether a message's device has ever sent a link quality, and has not since its bridge may last have started. A
/// gateway that starts or reconnects may have missed that start.
pub(super) fn awaits_link_quality(origin: &Origin<'_>, message: &Value, feed: &Feed) -> bool {
    // With `output: attribute`, no value comes together with the link quality.
    if origin.bridge.is_none() || !message.is_object() {
        return false;
    }

    let mut has_link_quality = false;
    for (_, known) in feed.tracker().sensors_mut().filter(|(_, known)| is_of_device(known, origin)) {
        if known.connection.is_heard {
            return false;
        }
        has_link_quality |= known.has_link_quality;
    }
    has_link_quality
}

/// Takes note of a message with a link quality.
pub(super) fn on_heard(origin: &Origin<'_>, feed: &Feed) {
    let mut tracker = feed.tracker();
    let mut is_new = false;
    for (_, known) in tracker.sensors_mut().filter(|(_, known)| is_of_device(known, origin)) {
        is_new |= !known.has_link_quality;
        known.has_link_quality = true;
        known.connection.is_heard = true;
    }
    if is_new {
        tracker.mark_changed();
    }
}

/// Takes note that a bridge has started or stopped, at a time that a retained message does not tell.
pub(super) fn on_bridge_state(bridge: &str, feed: &Feed) {
    for (_, known) in feed.tracker().sensors_mut().filter(|(_, known)| known.device.bridge.as_deref() == Some(bridge)) {
        known.connection.is_heard = false;
    }
}

fn is_of_device(known: &TrackedSensor, origin: &Origin<'_>) -> bool {
    known.device.name == origin.device && known.device.bridge == origin.bridge
}

/// What a message shows about its device.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Liveness {
    /// The device has just reported.
    Alive,
    /// The bridge may have sent the message without hearing from the device.
    Unknown,
}

/// Filters a message that may be from the cache: skips the values that are known already, and marks those as uncertain
/// that may be old.
pub(super) fn filter_cached(message: &mut Decoded, doubt: Doubt, feed: &Feed) -> Liveness {
    if message.has_time {
        filter_by_time(message, doubt, feed.now())
    } else {
        filter_by_last_values(message, doubt, &feed.tracker())
    }
}

/// For a message that states when it was measured.
fn filter_by_time(message: &mut Decoded, doubt: Doubt, now: Wall) -> Liveness {
    let is_recent = message.values.first().is_some_and(|value| now < value.reading.time + SENDING_TIME);
    if is_recent {
        return Liveness::Alive;
    }

    // An old value keeps its own time, but must not take the place of an offline device's bad reading.
    if doubt.is_offline {
        message.skip("the device is offline, so this is from the bridge's cache", |_| true);
    }
    Liveness::Unknown
}

/// For a message without a time, whose values can only be compared with the last ones of their sensors.
fn filter_by_last_values(message: &mut Decoded, doubt: Doubt, tracker: &Tracker) -> Liveness {
    let compare = |value: &Measured| Comparison::of(value, tracker);

    // A change is a new report, except after a start: the cache may then be older than the last values.
    let has_changed = message.values.iter().any(|value| compare(value) == Comparison::Changed);
    if has_changed && !doubt.is_after_start {
        return Liveness::Alive;
    }

    message.skip("its bridge repeats it from its cache", |value| compare(value) == Comparison::Same);

    // Only a changed value that comes with a link quality is known to be new.
    let is_new = |value: &Measured| doubt.is_heard && compare(value) == Comparison::Changed;
    mark_uncertain(message.values.iter_mut().filter(|value| !is_new(value)), CACHED);

    if has_changed && doubt.is_heard { Liveness::Alive } else { Liveness::Unknown }
}

/// How a value compares with the last one of its sensor.
#[derive(PartialEq, Eq)]
enum Comparison {
    NoLastValue,
    Same,
    Changed,
}

impl Comparison {
    fn of(value: &Measured, tracker: &Tracker) -> Self {
        match tracker.held_of(value) {
            None => Self::NoLastValue,
            Some(last) if Some(last.value) == value.reading.value => Self::Same,
            Some(_) => Self::Changed,
        }
    }
}
