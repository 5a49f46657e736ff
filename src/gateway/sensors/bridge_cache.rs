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
use crate::sensors::tracker::{CHANNELS_MAX, TrackedSensor};
use sensorctl_core::reading::note::CACHED;
use sensorctl_core::time::Wall;

/// For how long after its start a bridge may be sending its cache.
const SENDING: Duration = Duration::from_secs(30);
/// Topics that are remembered of a start. A device may have one for each value.
const TOPICS_MAX: usize = 10 * CHANNELS_MAX;

/// When each bridge has started, and the topics that it has sent since.
#[derive(Default)]
pub(super) struct BridgeCache(BTreeMap<String, (Wall, BTreeSet<String>)>);

impl BridgeCache {
    pub(super) fn on_start(&mut self, bridge: &str, now: Wall) {
        self.0.retain(|_, (started, _)| now < *started + SENDING);
        self.0.insert(bridge.to_owned(), (now, BTreeSet::new()));
    }

    /// Notes a message, and returns whether it is the first on its topic since its bridge has just started.
    pub(super) fn is_first_since_start(&mut self, origin: &Origin<'_>, now: Wall) -> bool {
        let Some((started, topics)) = origin.bridge.as_ref().and_then(|bridge| self.0.get_mut(bridge)) else {
            return false;
        };
        if now >= *started + SENDING {
            return false;
        }
        topics.len() >= TOPICS_MAX || topics.insert(origin.topic.clone())
    }
}

/// In the cache, a null stands for a value that the bridge has not kept, and not for a failed sensor.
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
        if known.is_heard {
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
        known.is_heard = true;
    }
    if is_new {
        tracker.mark_changed();
    }
}

/// Takes note that a bridge has started or stopped, at a time that a retained message does not tell.
pub(super) fn on_bridge_state(bridge: &str, feed: &Feed) {
    for (_, known) in feed.tracker().sensors_mut().filter(|(_, known)| known.bridge.as_deref() == Some(bridge)) {
        known.is_heard = false;
    }
}

fn is_of_device(known: &TrackedSensor, origin: &Origin<'_>) -> bool {
    known.device == origin.device && known.bridge == origin.bridge
}

/// Takes the known values out of a message that may be from the cache, and marks the doubtful ones. Returns whether the
/// message shows that its device is alive.
pub(super) fn drop_repeats(message: &mut Decoded, doubt: Doubt, feed: &Feed) -> bool {
    let Doubt { is_after_start, is_offline, is_heard } = doubt;
    if message.has_time {
        let is_recent = message.values.first().is_some_and(|value| feed.now() < value.reading.time + SENDING);
        // A value keeps its own time, but must not take the place of an offline device's bad reading.
        if !is_recent && is_offline {
            message.skip("the device is offline, so this is from the bridge's cache", |_| true);
        }
        return is_recent;
    }

    let tracker = feed.tracker();
    let held = |value: &Measured| Some(tracker.held_of(value)?.value);
    let has_changed =
        message.values.iter().any(|value| held(value).is_some_and(|held| Some(held) != value.reading.value));
    if has_changed && !is_after_start {
        return true;
    }

    message.skip("its bridge repeats it from its cache", |value| {
        held(value).is_some() && held(value) == value.reading.value
    });
    let doubtful = message.values.iter_mut().filter(|value| !is_heard || held(value).is_none());
    mark_uncertain(doubtful, CACHED);
    has_changed && is_heard
}
