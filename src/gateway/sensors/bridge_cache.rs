//! Tells the reports of Zigbee devices from the cache of zigbee2mqtt, which sends each device's last state when it or Home
//! Assistant starts.
//!
//! The cache is no copy of the last message: it lacks `linkquality`, and may have nulls. So values are compared. After a
//! crash it is up to five minutes older than that message, so a changed value may be from the cache too.
//!
//! | a message | is |
//! |---|---|
//! | JSON without `linkquality`, of a device that has ever sent that field | the cache |
//! | a single value of such a device, right after its JSON | a copy of that JSON |
//! | the first on its topic since the bridge has started, or any while its device is offline | possibly the cache |
//!
//! The bridge also merges its cache into every later report. So an on/off value in which the cache contradicts the last
//! good reading is *disputed* until it changes.
//!
//! Invariant: a value that may be from the cache never becomes a good reading with a new time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use crate::formats::payload::{Decoded, Measured, mark_uncertain};
use crate::formats::profile::Origin;
use crate::sensors::cache_state::{CHANGES_MAX, CacheState, Disputed};
use crate::sensors::tracker::{CHANNELS_MAX, Tracker};
use sensorctl_core::reading::Quality;
use sensorctl_core::reading::note::CACHED;
use sensorctl_core::time::{Mono, Wall};

/// Where a bridge with the usual base topic says that it has started or stopped.
pub(super) const BRIDGE_STATE: &str = "zigbee2mqtt/bridge/state";
/// For how long after its start a bridge may be sending its cache.
const SENDING_TIME: Duration = Duration::from_secs(30);
/// With `output: attribute_and_json`, each value follows the JSON on a topic of its own within this time.
const COPY_TIME: Duration = Duration::from_secs(5);
/// Maximum topics remembered after a start. A device may have one for each value.
const TOPICS_MAX: usize = 10 * CHANNELS_MAX;
const REPEATED: &str = "its bridge repeats it from its cache";

/// What the bridges of a source have just sent.
#[derive(Default)]
pub(super) struct BridgeCache {
    /// By the name of the bridge.
    starts: BTreeMap<String, Start>,
    /// By topic: when a device that sends a link quality has last sent JSON.
    last_json: BTreeMap<String, Mono>,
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

    /// Takes note of the JSON of a device that sends a link quality.
    pub(super) fn on_json(&mut self, topic: &str, now: Mono) {
        if self.last_json.len() >= TOPICS_MAX {
            self.last_json.retain(|_, last| now.since(*last) <= COPY_TIME);
        }
        if self.last_json.len() < TOPICS_MAX {
            self.last_json.insert(topic.to_owned(), now);
        }
    }

    /// The topic of the JSON that a message copies one value of, if it does.
    pub(super) fn copied_topic<'a>(&self, topic: &'a str, message: &Value, now: Mono) -> Option<&'a str> {
        let (device, _) = topic.rsplit_once('/')?;
        (!message.is_object() && now.since(*self.last_json.get(device)?) <= COPY_TIME).then_some(device)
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

/// Whether a message is from the cache.
#[derive(Clone, Copy)]
pub(super) struct Doubt {
    /// It lacks the link quality that its device has sent before, so it is.
    pub is_cache: bool,
    /// It is the first on its topic since its bridge has started, so it may be.
    pub is_after_start: bool,
    /// Its device is reported offline, so it may be.
    pub is_offline: bool,
    /// It has a `linkquality`, so the bridge has heard the device since its start.
    pub is_heard: bool,
}

impl Doubt {
    pub(super) fn may_be_cached(self) -> bool {
        self.is_cache || self.is_after_start || self.is_offline
    }
}

/// Whether a message has the link quality of a radio transmission.
pub(super) fn has_link_quality(message: &Value) -> bool {
    message.get("linkquality").is_some_and(Value::is_number)
}

/// Whether a message is JSON without a link quality, of a device that has sent one.
pub(super) fn is_cache(origin: &Origin<'_>, message: &Value, tracker: &mut Tracker) -> bool {
    let has_bridge = origin.bridge.is_some();
    message.is_object()
        && !has_link_quality(message)
        && states_of(origin, tracker).any(|state| state.has_link_quality && (has_bridge || state.heard_without_bridge))
}

/// Takes note of a message with a link quality, once its device's sensors are known.
pub(super) fn on_heard(origin: &Origin<'_>, tracker: &mut Tracker) {
    let lacks_bridge = origin.bridge.is_none();
    let mut is_new = false;
    for state in states_of(origin, tracker) {
        is_new |= !state.has_link_quality || state.cached_changes > 0 || state.heard_without_bridge != lacks_bridge;
        state.has_link_quality = true;
        state.heard_without_bridge = lacks_bridge;
        state.cached_changes = 0;
    }
    if is_new {
        tracker.mark_changed();
    }
}

/// Disputes the on/off values in which a message from the cache contradicts the last good ones.
pub(super) fn dispute_switches(message: &Decoded, tracker: &mut Tracker, now: Wall) {
    for switch in message.values.iter().filter(|value| value.is_switch) {
        if let Some(value) = switch.reading.value
            && let Some((_, known)) = tracker.sensor_of(switch)
            && known.cache.disputed.is_none()
            && known.cache.last_good.is_some_and(|good| good != value)
        {
            known.cache.disputed = Some(Disputed { value, since: now });
            tracker.mark_changed();
        }
    }
}

/// The states of all sensors of a message's device.
fn states_of<'a>(origin: &'a Origin<'_>, tracker: &'a mut Tracker) -> impl Iterator<Item = &'a mut CacheState> {
    let (device, bridge) = (&origin.device, &origin.bridge);
    let sensors = tracker.sensors_mut().map(|(_, known)| known);
    sensors.filter(move |known| known.device.name == *device && known.device.bridge == *bridge).map(|it| &mut it.cache)
}

/// What a message shows about its device.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Liveness {
    /// The device has just reported.
    Alive,
    /// The bridge may have sent the message without hearing from the device.
    Unknown,
}

/// Filters a message that is or may be from the cache: skips the values that are known already, and marks those as
/// uncertain that may be old.
pub(super) fn filter_cached(
    origin: &Origin<'_>,
    message: &mut Decoded,
    doubt: Doubt,
    tracker: &mut Tracker,
    now: Wall,
) -> Liveness {
    if doubt.is_cache {
        filter_certain_cache(origin, message, tracker);
        Liveness::Unknown
    } else if !doubt.may_be_cached() {
        Liveness::Alive
    } else if message.has_time {
        filter_by_time(message, doubt, now)
    } else {
        filter_by_last_values(message, doubt, tracker)
    }
}

/// For a message that lacks its device's link quality. Its `last_seen` is stored apart from its values, so it may be
/// later than they are.
fn filter_certain_cache(origin: &Origin<'_>, message: &mut Decoded, tracker: &mut Tracker) {
    if message.has_time {
        message.skip(REPEATED, |value| tracker.known_of(value).is_some_and(|it| value.reading.time <= it.times.newest));
    }

    let is_changed =
        |value: &Measured| value.reading.value.is_some() && Comparison::of(value, tracker) == Comparison::Changed;
    let has_changed = message.values.iter().any(is_changed);
    if count_change(origin, has_changed, tracker) >= CHANGES_MAX {
        for Measured { reading, .. } in &mut message.values {
            reading.value = None;
            reading.quality = Quality::Bad;
            reading.note = Some("its device has stopped sending linkquality".to_owned());
        }
        return;
    }

    message.skip(REPEATED, |value| Comparison::of(value, tracker) == Comparison::Same);
    mark_uncertain(&mut message.values, CACHED);
}

/// Counts a message from the cache, and returns how many in a row have changed a value. A device that has failed stays so.
fn count_change(origin: &Origin<'_>, has_changed: bool, tracker: &mut Tracker) -> u8 {
    let before = states_of(origin, tracker).map(|state| state.cached_changes).max().unwrap_or(0);
    let count = match before {
        CHANGES_MAX.. => before,
        _ if has_changed => before + 1,
        _ => 0,
    };

    if count != before {
        for state in states_of(origin, tracker) {
            state.cached_changes = count;
        }
        tracker.mark_changed();
    }
    count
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

    message.skip(REPEATED, |value| compare(value) == Comparison::Same);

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
        match tracker.known_of(value).and_then(|known| known.held.as_ref()) {
            None => Self::NoLastValue,
            Some(last) if Some(last.value) == value.reading.value => Self::Same,
            Some(_) => Self::Changed,
        }
    }
}
