//! Turns MQTT messages into readings, whether a broker passes them on or devices send them here.
//!
//! Remembers what one message says about others: announced units, and which devices and bridges are offline.
//!
//! Invariant: a possibly stale value never becomes a good, current reading.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;

use crate::config::sources::without_share;
use crate::connect::mqtt::{IncomingMessage, MESSAGE_BYTES_MAX};
use crate::formats::description::Identity;
use crate::formats::payload::Decoded;
use crate::formats::profile::{Availability, Content, Envelope, Origin, Profiles, Transport};
use crate::formats::topics::Pick;
use crate::formats::{payload, topics};
use crate::sensors::feed::Feed;
use crate::sensors::tracker::{CHANNELS_MAX, TrackedSensor, is_within};
use sensorctl_core::id::Hash;
use sensorctl_core::reading::Quality;
use sensorctl_core::time::Wall;

/// For how long after its start zigbee2mqtt may be sending its cache.
const CACHE_MS: i64 = 30_000;
/// Base topics of zigbee2mqtt that are remembered.
const BASES_MAX: usize = 100;
/// Recent ids remembered per topic: fewer than a message counter needs to wrap around.
const RECENT_IDS: usize = 32;

/// How a message has come.
#[derive(Clone, Copy, Default)]
pub(super) struct Delivery<'a> {
    /// Whether it may have waited at the broker for long.
    pub is_late: bool,
    /// The MQTT client that has sent it, if that is known.
    pub client: Option<&'a str>,
}

/// The reader of one source's messages.
pub(super) struct Messages {
    filters: Vec<String>,
    picks: Vec<Pick>,
    profiles: Profiles,
    broker: Identity,
    /// The announced availability topics of the sensors that were read.
    availability_topics: BTreeSet<String>,
    /// Base topics of zigbee2mqtt besides the usual one.
    bases: BTreeSet<String>,
    /// When each zigbee2mqtt was seen to start.
    started: BTreeMap<String, Wall>,
    zigbee: BTreeMap<String, ZigbeeDevice>,
    /// By topic: recent values of an id that may identify messages rather than devices.
    recent_ids: BTreeMap<String, VecDeque<String>>,
}

#[derive(Default)]
struct ZigbeeDevice {
    is_offline: bool,
    /// The digest of its last message, which the cache repeats, and when that came.
    last: Option<(Hash, Wall)>,
}

impl Messages {
    pub(super) fn new(subscriptions: &[String], picks: Vec<Pick>, profiles: Profiles, broker: Identity) -> Self {
        let filters = subscriptions.iter().map(|subscription| without_share(subscription).to_owned()).collect();
        Self {
            filters,
            picks,
            profiles,
            broker,
            availability_topics: BTreeSet::new(),
            bases: BTreeSet::new(),
            started: BTreeMap::new(),
            zigbee: BTreeMap::new(),
            recent_ids: BTreeMap::new(),
        }
    }

    /// Topics outside the source's filters that say whether its sensors are online.
    pub(crate) fn availability_topics(&self) -> &BTreeSet<String> {
        &self.availability_topics
    }

    /// Whether announced units are used. Picks specify their own units.
    pub(crate) fn reads_units(&self) -> bool {
        self.picks.is_empty()
    }

    pub(super) async fn take(&mut self, message: &IncomingMessage, delivery: Delivery<'_>, feed: &Feed) {
        let topic = message.topic.as_str();
        let now = feed.now();
        let base = topic.strip_suffix("/bridge/devices").or_else(|| topic.strip_suffix("/bridge/info"));
        if self.bases.len() < BASES_MAX {
            self.bases.extend(base.map(str::to_owned));
        }
        if self.reads_units() && self.record_announcement(message, feed).await {
            return;
        }
        if topic.starts_with("sensorctl/") {
            return feed.skip("sensorctl/#", "no device publishes there");
        }
        let parsed = if message.payload.len() > MESSAGE_BYTES_MAX {
            Err(topics::PayloadError::TooLarge { topic: topic.to_owned(), bytes_max: MESSAGE_BYTES_MAX })
        } else {
            topics::parse(topic, &message.payload)
        };
        let json = parsed.as_ref().unwrap_or(&Value::Null);
        let is_availability = feed.announced().record_availability(topic, json);
        let is_state = feed.announced().is_state_topic(topic);
        if is_availability {
            feed.offline(|channel, _| feed.announced().is_offline(channel), "it is offline").await;
        }
        if topic.starts_with("homeassistant/") && !is_state && self.reads_units() {
            return feed.skip("homeassistant/#", "no announcement names it as a state topic");
        }
        let Some(open) = self.matched(topic) else {
            if !self.availability_topics.contains(topic) {
                feed.skip(topic, "`topics` does not name it");
            }
            return;
        };
        let profiles = self.profiles.clone();
        let envelope =
            Envelope { transport: Transport::Mqtt, topic, broker: Some(&self.broker), bridges: Some(&self.bases) };
        let (availability, content) = profiles.classify(&envelope, json);
        if let Some(availability) = availability {
            self.on_availability(availability, message, feed).await;
            if !self.picks.is_empty() && self.picks.iter().all(|pick| !pick.path.is_empty()) {
                return;
            }
        }
        if is_availability && !is_state && json.is_string() {
            return;
        }
        let origin = match content {
            Content::Nothing => return,
            Content::Ignored(why, _) if self.picks.is_empty() => return feed.skip(topic, why),
            Content::Data(origin) | Content::Ignored(_, origin) => origin,
        };
        if message.is_retained {
            return feed.skip(topic, "the broker has kept it from before, and nobody knows how old it is");
        }
        let mut decoded = match parsed {
            Ok(json) if self.picks.is_empty() => payload::all(&origin, &json, now),
            Ok(json) => payload::pick(&self.picks, &open, &origin, topic, &json, now),
            Err(error) => return feed.complain(error.to_string()),
        };
        if self.reads_units() {
            self.add_announced(&origin, &mut decoded, feed);
        }
        if let Err(why) = self.check_cache(&origin, &message.payload, &mut decoded, now) {
            return feed.skip(topic, why);
        }
        if delivery.is_late && !decoded.has_time {
            mark_uncertain(&mut decoded, "it has waited at the broker, and has the time of its arrival");
        }
        if self.has_returning_ids(&origin) {
            mark_uncertain(
                &mut decoded,
                "shared topic: several devices seem to differ in `id`; name that in `devices_by` of a profile",
            );
        }
        decoded.client = delivery.client.map(str::to_owned);
        feed.send_message(decoded, now).await;
    }

    fn matched<'a>(&self, topic: &'a str) -> Option<Vec<&'a str>> {
        self.filters.iter().find_map(|filter| topics::matched(filter, topic))
    }

    /// Whether an id has recently recurred after a different one, which message ids do not.
    fn has_returning_ids(&mut self, origin: &Origin<'_>) -> bool {
        let Some(id) = &origin.unclear_id else { return false };
        if self.recent_ids.len() >= CHANNELS_MAX && !self.recent_ids.contains_key(&origin.topic) {
            return false;
        }
        let recent = self.recent_ids.entry(origin.topic.clone()).or_default();
        if recent.front() != Some(id) {
            recent.push_front(id.clone());
            recent.truncate(RECENT_IDS);
        }
        recent.iter().collect::<BTreeSet<_>>().len() < recent.len()
    }

    /// Records a message if it is an announcement, and returns whether it was.
    async fn record_announcement(&self, message: &IncomingMessage, feed: &Feed) -> bool {
        let abandoned = {
            let mut announced = feed.announced();
            announced.profiles.clone_from(&self.profiles);
            if !announced.hear(&message.topic, &message.payload) {
                return false;
            }
            std::mem::take(&mut announced.abandoned)
        };
        feed.state_changed.notify_one();
        for topic in abandoned {
            if let (_, Content::Data(origin)) =
                self.profiles.classify(&Envelope::new(Transport::Mqtt, &topic), &Value::Null)
            {
                feed.offline(
                    |_, known| known.bridge.is_some() && known.device == origin.device,
                    "its device was renamed",
                )
                .await;
            }
        }
        true
    }

    fn add_announced(&mut self, origin: &Origin<'_>, decoded: &mut Decoded, feed: &Feed) {
        let announced = feed.announced();
        for value in &mut decoded.values {
            // A user's profile takes precedence over announced units.
            let own_unit = if origin.profile.is_builtin { None } else { value.reading.unit.clone() };
            announced.complete_one(&value.channel, &mut value.reading);
            value.reading.unit = own_unit.or(value.reading.unit.take());
            announced.fail_if_offline(&value.channel, &mut value.reading);
            for topic in announced.availability_topics(&value.channel) {
                if self.matched(topic).is_none() {
                    self.availability_topics.insert(topic.clone());
                }
            }
        }
    }

    async fn on_availability(&mut self, availability: Availability, message: &IncomingMessage, feed: &Feed) {
        let Availability { name, is_bridge, is_online } = availability;
        if is_bridge {
            if !is_online {
                feed.offline(|_, known| known.bridge.as_ref() == Some(&name), "its bridge is offline").await;
            } else if !message.is_retained {
                self.started.insert(name, feed.now());
            }
            return;
        }
        if let Some(known) = self.zigbee_device(&name) {
            known.is_offline = !is_online;
        }
        if !is_online {
            // A zigbee2mqtt device name may begin with another device's name.
            let is_own = |known: &TrackedSensor| {
                known.device == name || known.bridge.is_none() && is_within(&known.device, &name)
            };
            let gets_value = |known: &TrackedSensor| known.device == message.topic && !message.is_retained;
            feed.offline(|_, known| is_own(known) && !known.sleeps && !gets_value(known), "it is offline").await;
        }
    }

    /// zigbee2mqtt sends the last state of every device again when it starts, word for word.
    ///
    /// # Errors
    /// Why the message is a cached repeat. If that is only suspected, its readings become uncertain.
    fn check_cache(
        &mut self,
        origin: &Origin<'_>,
        payload: &[u8],
        decoded: &mut Decoded,
        now: Wall,
    ) -> Result<(), &'static str> {
        let Some(bridge) = &origin.bridge else { return Ok(()) };
        let started = self.started.get(bridge).copied().filter(|started| now.millis_after(*started) < CACHE_MS);
        let Some(device) = self.zigbee_device(&origin.device) else { return Ok(()) };
        let digest = Hash::of(payload);
        let last = device.last.replace((digest, now));
        let is_new = if decoded.has_time
            && let Some(value) = decoded.values.first()
        {
            Some(now.millis_after(value.reading.time) < CACHE_MS)
        } else {
            last.map(|(before, _)| before != digest)
        };
        device.is_offline &= is_new != Some(true);
        let is_first_since_start = started.is_some_and(|started| last.is_none_or(|(_, at)| at <= started));
        match is_new {
            _ if device.is_offline => return Err("the device is offline, so this is from the bridge's cache"),
            _ if decoded.has_time || !is_first_since_start => {}
            Some(true) => {}
            Some(false) => return Err("the bridge has started, and repeats it from its cache"),
            None => mark_uncertain(decoded, "its bridge has just started, and may have it from its cache"),
        }
        Ok(())
    }

    fn zigbee_device(&mut self, name: &str) -> Option<&mut ZigbeeDevice> {
        let has_room = self.zigbee.len() < CHANNELS_MAX || self.zigbee.contains_key(name);
        has_room.then(|| self.zigbee.entry(name.to_owned()).or_default())
    }
}

fn mark_uncertain(decoded: &mut Decoded, why: &str) {
    for value in decoded.values.iter_mut().filter(|value| value.reading.quality.is_good()) {
        value.reading.quality = Quality::Uncertain;
        value.reading.note = Some(why.to_owned());
    }
}

#[cfg(test)]
mod tests;
