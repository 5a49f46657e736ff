//! Tells the reports of Zigbee devices from the cache of zigbee2mqtt, which sends each device's last state when it or Home
//! Assistant starts.
//!
//! The cache is no copy of the last message: it mostly lacks `linkquality`, and may have nulls. So values are compared.
//! After a crash it is up to five minutes older than that message, so a changed value may be from the cache too.
//!
//! | a message | is |
//! |---|---|
//! | JSON without `linkquality`, of a device that has ever sent that field | suspect |
//! | the first on its topic within [`SENDING_TIME`] of the bridge's start, unless its `last_seen` is after that start | suspect |
//! | the first, however late, after a start that the source has missed | suspect |
//! | a single value right after the JSON of a device that sends `linkquality` | a copy of that JSON |
//! | without a change, soon after the start of Home Assistant or while its device is offline | a repeat |
//!
//! The bridge also merges its cache into every later report. So a suspect value that contradicts the last one is
//! *disputed* until it changes. It is uncertain, unless a missed start is the only reason to doubt it: most such values
//! are real reports.
//!
//! Invariant: a value that may be from the cache never gets a new time without the note that says so.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use crate::sensors::cache_state::{CHANGES_MAX, CacheState};
use crate::sensors::tracker::{CHANNELS_MAX, Tracker};
use sensorctl_formats::payload::{Decoded, Measured, mark_uncertain};
use sensorctl_formats::profile::Origin;
use sensorctl_values::reading::Quality;
use sensorctl_values::reading::note::CACHED;
use sensorctl_values::time::{Mono, Wall};

/// Where a bridge with the usual base topic says that it has started or stopped.
pub(super) const BRIDGE_STATE: &str = "zigbee2mqtt/bridge/state";
/// Where Home Assistant says that it has started.
pub(super) const HOME_ASSISTANT_STATUS: &str = "homeassistant/status";
/// For how long after that a bridge may be sending its cache. It begins after 30 s.
const RESENDING_TIME: Duration = Duration::from_secs(60);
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
    home_assistant_started: Option<Mono>,
}

/// The last start of a bridge.
struct Start {
    /// When the source has learned of it.
    time: Wall,
    /// Whether it was at an unknown time before that.
    is_missed: bool,
    /// The topics on which it has published since.
    topics: BTreeSet<String>,
}

impl BridgeCache {
    pub(super) fn on_start(&mut self, bridge: &str, now: Wall) {
        self.note_start(bridge, now, false);
    }

    fn note_start(&mut self, bridge: &str, now: Wall, is_missed: bool) {
        self.starts.retain(|_, start| now < start.time + SENDING_TIME);
        self.starts.insert(bridge.to_owned(), Start { time: now, is_missed, topics: BTreeSet::new() });
    }

    /// Takes note of a start at an unknown time, whose cache may have been sent to nobody. Only the sensors that are
    /// known have a value that it could contradict.
    pub(super) fn on_missed_start(&mut self, bridge: &str, tracker: &mut Tracker, now: Wall) {
        if !tracker.has_bridge(bridge) {
            return;
        }

        for (_, known) in tracker.sensors_mut().filter(|(_, known)| known.device.bridge.as_deref() == Some(bridge)) {
            known.cache.has_missed_start = true;
        }
        tracker.mark_changed();
        self.note_start(bridge, now, true);
    }

    pub(super) fn on_home_assistant_start(&mut self, now: Mono) {
        self.home_assistant_started = Some(now);
    }

    /// Whether Home Assistant has just started, so that bridges send their caches again.
    pub(super) fn is_resending(&self, now: Mono) -> bool {
        self.home_assistant_started.is_some_and(|started| now.since(started) < RESENDING_TIME)
    }

    /// Notes a message. If it is the first on its topic since its bridge has just started, returns the time of that start.
    pub(super) fn start_before(&mut self, origin: &Origin<'_>, now: Wall) -> Option<Wall> {
        let start = self.starts.get_mut(origin.bridge.as_ref()?)?;
        if now >= start.time + SENDING_TIME {
            return None;
        }

        // Once no more topics can be remembered, any message may be the first.
        let is_first = start.topics.len() >= TOPICS_MAX || start.topics.insert(origin.topic.clone());
        is_first.then_some(start.time)
    }

    /// Whether the source has missed the start of which it has learned last.
    pub(super) fn has_missed_start(&self, origin: &Origin<'_>) -> bool {
        origin.bridge.as_ref().and_then(|bridge| self.starts.get(bridge)).is_some_and(|start| start.is_missed)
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
    /// It is the first on its topic since its bridge has started at this time, so it may be.
    pub start: Option<Wall>,
    /// The source has only learned of that start then. It may have been long before.
    pub is_start_missed: bool,
    /// Its device is reported offline, so it may be.
    pub is_offline: bool,
    /// Its bridge is sending its cache for Home Assistant, so it is if it changes nothing.
    pub is_resent: bool,
    /// It has a `linkquality`, as the report of a device does. So does a cache that an old bridge has saved.
    pub is_heard: bool,
}

impl Doubt {
    pub(super) fn may_be_cached(self) -> bool {
        self.is_suspect() || self.is_offline
    }

    fn is_suspect(self) -> bool {
        self.is_cache || self.start.is_some()
    }

    /// Whether nothing but a missed start speaks against a report of the device.
    fn may_be_report(self) -> bool {
        !self.is_cache && (self.start.is_none() || (self.is_start_missed && self.is_heard))
    }

    /// Clears the doubt of a start if the message states a later time.
    pub(super) fn allow_for_time(&mut self, message: &Decoded) {
        if message.has_time {
            self.start.take_if(|start| message.values.iter().all(|value| value.reading.time >= *start));
        }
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

/// Disputes the suspect values of a message that contradict the last ones.
pub(super) fn dispute(message: &Decoded, doubt: Doubt, is_retained: bool, tracker: &mut Tracker, now: Wall) {
    if !doubt.is_suspect() && message.bridge.is_none() {
        return;
    }

    for measured in &message.values {
        let has_missed_start = tracker.known_of(measured).is_some_and(|known| known.cache.has_missed_start);
        if (doubt.is_suspect() || has_missed_start)
            && let Some(value) = measured.reading.value
            && let Some((_, known)) = tracker.sensor_of(measured)
        {
            // A retained message may be from before the start, so the first one is still to come.
            known.cache.has_missed_start &= is_retained;
            if known.cache.dispute(value, doubt.may_be_report(), now) || has_missed_start {
                tracker.mark_changed();
            }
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
    if doubt.is_suspect() && message.has_time {
        message.skip(REPEATED, |value| tracker.known_of(value).is_some_and(|it| value.reading.time <= it.times.newest));
    }

    if doubt.is_cache {
        filter_certain_cache(origin, message, tracker);
        Liveness::Unknown
    } else if doubt.is_resent && !message.has_time && changes_nothing(message, tracker) {
        message.skip(REPEATED, |_| true);
        Liveness::Unknown
    } else if !doubt.may_be_cached() {
        Liveness::Alive
    } else if message.has_time {
        filter_by_time(message, doubt, now)
    } else {
        filter_by_last_values(message, doubt, tracker)
    }
}

/// Whether all values of a message are the last ones of their sensors. A null may repeat a null.
fn changes_nothing(message: &Decoded, tracker: &Tracker) -> bool {
    message.values.iter().all(|value| match Comparison::of(value, tracker) {
        Comparison::Same => true,
        Comparison::NoLastValue => value.reading.value.is_none(),
        Comparison::Changed => false,
    })
}

/// For a message that lacks its device's link quality. Its `last_seen` is stored apart from its values, so it may be
/// later than they are.
fn filter_certain_cache(origin: &Origin<'_>, message: &mut Decoded, tracker: &mut Tracker) {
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
    if has_changed && !doubt.is_suspect() {
        return Liveness::Alive;
    }

    message.skip(REPEATED, |value| compare(value) == Comparison::Same);
    let is_report = |value: &Measured| tracker.known_of(value).is_some_and(|it| it.cache.is_report(&value.reading));
    mark_uncertain(message.values.iter_mut().filter(|value| !is_report(value)), CACHED);
    Liveness::Unknown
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
