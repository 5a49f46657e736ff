//! Turns MQTT messages into readings, whether a broker passes them on or devices send them here.
//!
//! Remembers what one message says about others: announced units, and which devices and bridges are offline.
//!
//! Invariant: a value that may be old is never a good reading of now.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::sources::without_share;
use crate::connect::mqtt::{IncomingMessage, MESSAGE_BYTES_MAX};
use crate::formats::announced::Announced;
use crate::formats::conventions::Family;
use crate::formats::payload::{Decoded, Origin};
use crate::formats::topics::{Pick, Topic};
use crate::formats::{payload, topics, value};
use crate::sensors::channels::{CHANNELS_MAX, Channels, Known, Sender, is_within};
use crate::sensors::feed::Feed;
use sensorctl_core::id::Hash;
use sensorctl_core::reading::Quality;
use sensorctl_core::time::Wall;

/// What gateways and Home Assistant publish themselves.
const NOT_SENSORS: [&str; 2] = ["sensorctl/", "homeassistant/"];
/// For how long after its start zigbee2mqtt may be sending its cache.
const CACHE_MS: i64 = 30_000;
/// Base topics of zigbee2mqtt that are remembered.
const BASES_MAX: usize = 100;

/// How a message has come.
#[derive(Clone, Copy, Default)]
pub struct Delivery<'a> {
    /// Whether it may have waited at the broker for long.
    pub is_late: bool,
    /// The MQTT client that has sent it, if that is known.
    pub client: Option<&'a str>,
}

/// The reader of one source's messages.
pub struct Messages {
    filters: Vec<String>,
    picks: Vec<Pick>,
    channels: Channels,
    announced: Announced,
    /// Base topics of zigbee2mqtt besides the usual one.
    bases: BTreeSet<String>,
    /// When each zigbee2mqtt was seen to start.
    started: BTreeMap<String, Wall>,
    zigbee: BTreeMap<String, ZigbeeDevice>,
}

#[derive(Default)]
struct ZigbeeDevice {
    is_offline: bool,
    /// The digest of its last message, which the cache repeats, and when that came.
    last: Option<(Hash, Wall)>,
}

impl Messages {
    pub fn new(subscriptions: &[String], picks: Vec<Pick>, channels: Channels) -> Self {
        let filters = subscriptions.iter().map(|subscription| without_share(subscription).to_owned()).collect();
        let (announced, bases, started, zigbee) = Default::default();
        Self { filters, picks, channels, announced, bases, started, zigbee }
    }

    /// Whether announced units count. A pick has its own.
    pub fn reads_units(&self) -> bool {
        self.picks.is_empty()
    }

    pub async fn take(&mut self, message: &IncomingMessage, delivery: Delivery<'_>, feed: &Feed) {
        let (topic, now) = (message.topic.as_str(), feed.now());
        let base = topic.strip_suffix("/bridge/devices").or_else(|| topic.strip_suffix("/bridge/info"));
        self.bases.extend(base.filter(|_| self.bases.len() < BASES_MAX).map(str::to_owned));
        if self.reads_units() && self.announced.hear(topic, &message.payload) {
            return;
        }
        if let Some(own) = NOT_SENSORS.iter().find(|own| topic.starts_with(*own)) {
            return feed.skip(&format!("{own}#"), "no device publishes there");
        }
        let Some(open) = self.filters.iter().find_map(|filter| topics::matched(filter, topic)) else {
            return feed.skip(topic, "`topics` does not name it");
        };
        let text = value::text_of(&message.payload);
        let origin = match topics::classify(topic, &text, &self.bases) {
            Topic::Availability { device, is_online } => return self.on_availability(&device, is_online, feed).await,
            Topic::Bridge { base, is_online } => {
                return self.on_bridge(base, is_online, message.is_retained, feed).await;
            }
            Topic::Ignored(why) if self.picks.is_empty() => return feed.skip(topic, why),
            Topic::Data(origin) if self.picks.is_empty() || origin.family != Family::Radio => origin,
            // What is picked from Tasmota's other topics goes offline with the device.
            Topic::Data(_) | Topic::Ignored(_) => {
                let below = topic.strip_prefix("tele/").or_else(|| topic.strip_prefix("stat/"));
                Origin { device: below.unwrap_or(topic).to_owned(), ..Origin::named(topic, Family::Unknown) }
            }
        };
        if message.is_retained {
            return feed.skip(topic, "the broker has kept it from before, and nobody knows how old it is");
        }
        if message.payload.len() > MESSAGE_BYTES_MAX {
            return feed.complain(format!("{topic} has a message above {} KiB", MESSAGE_BYTES_MAX >> 10));
        }
        let is_picked = !self.picks.is_empty();
        let mut decoded = match is_picked {
            true => payload::pick(&self.picks, &open, &origin, topic, &text, now),
            false => topics::decode(&origin, topic, &text, now),
        };
        decoded.values.iter_mut().for_each(|value| self.announced.complete_one(&value.channel, &mut value.reading));
        if let Err(why) = self.check_cache(&origin, &message.payload, &mut decoded, now) {
            return feed.skip(topic, why);
        }
        if delivery.is_late && !decoded.has_time {
            doubt(&mut decoded, "it has waited at the broker, and has the time of its arrival");
        }
        let sender = Sender { bridge: origin.bridge.as_deref(), client: delivery.client, is_picked };
        self.channels.send(decoded, sender, now, feed).await;
    }

    async fn on_availability(&mut self, device: &str, is_online: bool, feed: &Feed) {
        if let Some(known) = self.zigbee_device(device) {
            known.is_offline = !is_online;
        }
        if !is_online {
            // A name of zigbee2mqtt may begin with that of another device.
            let is_its =
                |known: &Known| known.device == device || known.bridge.is_none() && is_within(&known.device, device);
            feed.send(self.channels.fail(is_its, "it is offline", feed.now())).await;
        }
    }

    async fn on_bridge(&mut self, base: String, is_online: bool, is_retained: bool, feed: &Feed) {
        if !is_online {
            let is_its = |known: &Known| known.bridge.as_ref() == Some(&base);
            feed.send(self.channels.fail(is_its, "its bridge is offline", feed.now())).await;
        } else if !is_retained {
            self.started.insert(base, feed.now());
        }
    }

    /// zigbee2mqtt sends the last state of every device again when it starts, word for word.
    ///
    /// # Errors
    /// Why the message is such a one. If it only may be, its readings become uncertain.
    fn check_cache(
        &mut self,
        origin: &Origin,
        payload: &[u8],
        decoded: &mut Decoded,
        now: Wall,
    ) -> Result<(), &'static str> {
        let Some(bridge) = &origin.bridge else { return Ok(()) };
        let started = self.started.get(bridge).copied().filter(|started| now.millis_after(*started) < CACHE_MS);
        let Some(device) = self.zigbee_device(&origin.device) else { return Ok(()) };
        let digest = Hash::of(payload);
        let last = device.last.replace((digest, now));
        let is_new = match decoded.values.first().filter(|_| decoded.has_time) {
            Some(value) => Some(now.millis_after(value.reading.time) < CACHE_MS),
            None => last.map(|(before, _)| before != digest),
        };
        device.is_offline &= is_new != Some(true);
        let is_first_since_start = started.is_some_and(|started| last.is_none_or(|(_, at)| at <= started));
        match is_new {
            _ if device.is_offline => return Err("the device is offline, so this is from the bridge's cache"),
            _ if decoded.has_time || !is_first_since_start => {}
            Some(true) => {}
            Some(false) => return Err("the bridge has started, and repeats it from its cache"),
            None => doubt(decoded, "its bridge has just started, and may have it from its cache"),
        }
        Ok(())
    }

    fn zigbee_device(&mut self, name: &str) -> Option<&mut ZigbeeDevice> {
        let has_room = self.zigbee.len() < CHANNELS_MAX || self.zigbee.contains_key(name);
        has_room.then(|| self.zigbee.entry(name.to_owned()).or_default())
    }
}

fn doubt(decoded: &mut Decoded, why: &str) {
    for value in decoded.values.iter_mut().filter(|value| value.reading.quality.is_good()) {
        (value.reading.quality, value.reading.note) = (Quality::Uncertain, Some(why.to_owned()));
    }
}

#[cfg(test)]
mod tests;
