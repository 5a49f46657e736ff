//! Finds the profile of a message, and the device that has sent it.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::Value;

use super::patterns::{Captures, Template};
use super::schema::{MessageRule, Scope};
use super::{Format, Profile, Profiles, Transport};
use crate::description::Identity;
use crate::names::digest;
use crate::{path, telegraf, text};

static UNKNOWN: LazyLock<Profile> = LazyLock::new(Profile::default);

/// The transport context of a message.
pub struct Envelope<'a> {
    pub transport: Transport,
    /// The topic, or the path of a page.
    pub topic: &'a str,
    pub broker: Option<&'a Identity>,
    /// Base topics of the bridges that have announced themselves.
    pub bridges: Option<&'a BTreeSet<String>>,
}

impl<'a> Envelope<'a> {
    pub fn new(transport: Transport, topic: &'a str) -> Self {
        Self { transport, topic, broker: None, bridges: None }
    }

    fn scoped(&self, name: &str) -> Identity {
        self.broker.map_or_else(|| Identity::worldwide(name), |broker| Identity::at_broker(broker, name))
    }
}

/// Whether a device, or a bridge with all its devices, can be reached.
pub struct Availability {
    pub name: String,
    pub is_bridge: bool,
    pub is_online: bool,
}

/// What a message carries besides availability.
pub enum Content<'a> {
    Data(Origin<'a>),
    /// No measurements, for this reason. `pick` reads it all the same.
    Ignored(&'a str, Origin<'a>),
    Nothing,
}

/// The device that has sent a message.
#[derive(Clone, Debug)]
pub struct Origin<'a> {
    pub profile: &'a Profile,
    pub topic: String,
    /// The name under which it is reported offline.
    pub device: String,
    /// The base topic of its bridge.
    pub bridge: Option<String>,
    /// The prefix of its channels.
    pub prefix: String,
    /// The prefix of its field paths.
    pub path: String,
    /// Identifies it within the source. Unlike `identity`, this survives a change of address.
    pub key: Identity,
    pub identity: Identity,
    /// The identity of the level above its topic.
    pub parent: Identity,
    /// An id that may identify either the message or one of several devices that share the topic.
    pub unclear_id: Option<String>,
    pub interval: Option<Duration>,
    /// Whether keys are written in small letters in channels.
    pub is_lowercase: bool,
    /// Whether keys keep a unit at their end.
    pub keeps_keys: bool,
    /// Whether each message has all its sensors.
    pub is_complete: bool,
    /// Whether it disconnects between its reports.
    pub sleeps: bool,
    /// The name below which all topics are of that sleeping device.
    pub sleeper: Option<String>,
    /// Whether it sleeps if it announces no availability topic.
    pub sleeps_without_will: bool,
    /// Whether its probes are named by their keys, although the profile has a `probe_id`.
    pub keeps_probe_keys: bool,
    /// Whether it reports a value only when that changes.
    pub on_change: bool,
    /// Whether a receiver passes its messages on.
    pub is_relayed: bool,
    /// Whether other messages may carry the same measurements, and are preferred.
    pub is_copy: bool,
    /// If its series of Telegraf has channels without tags: the id of the series that those were made for.
    pub untagged_as: Option<String>,
    /// Whether the message had bytes that are not valid in its encoding. Only then does U+FFFD stand for one.
    pub has_stray_bytes: bool,
}

impl Origin<'_> {
    /// A device that no profile knows, with one name for everything.
    pub fn named(name: &str) -> Self {
        Self {
            profile: &UNKNOWN,
            topic: name.to_owned(),
            device: name.to_owned(),
            bridge: None,
            prefix: name.to_owned(),
            path: String::new(),
            key: Identity::worldwide(name),
            identity: Identity::worldwide(name),
            parent: Identity::worldwide(name),
            unclear_id: None,
            interval: None,
            is_lowercase: false,
            keeps_keys: false,
            is_complete: false,
            sleeps: false,
            sleeper: None,
            sleeps_without_will: false,
            keeps_probe_keys: false,
            on_change: false,
            is_relayed: false,
            is_copy: false,
            untagged_as: None,
            has_stray_bytes: false,
        }
    }

    /// Whether this part of the message has a stray byte.
    pub(crate) fn is_damaged(&self, text: &str) -> bool {
        self.has_stray_bytes && text::has_replacement(text)
    }
}

impl Profiles {
    /// Classifies a message by the first matching rule.
    pub fn classify(&self, envelope: &Envelope<'_>, message: &Value) -> (Option<Availability>, Content<'_>) {
        let levels: Vec<&str> = envelope.topic.split('/').collect();
        let profiles =
            self.iter().filter(|profile| profile.format != Some(Format::Telegraf) || telegraf::is_message(message));
        let rules = profiles.flat_map(|profile| profile.message.iter().map(move |rule| (profile, rule)));
        let mut rules = rules.filter(|(_, rule)| rule.source == envelope.transport).filter_map(|(profile, rule)| {
            Some(Match { profile, rule, captures: rule.captures(envelope, &levels, message)?, message })
        });

        let mut availability = None;
        let content = rules.find_map(|found| {
            if found.rule.offline.is_empty() {
                return Some(match &found.rule.ignore {
                    Some(why) => Content::Ignored(why, found.origin(envelope)),
                    None => Content::Data(found.origin(envelope)),
                });
            }
            availability.get_or_insert(found.availability()?);
            (!found.rule.is_reading).then_some(Content::Nothing)
        });
        (availability, content.unwrap_or(Content::Nothing))
    }
}

impl MessageRule {
    fn captures(&self, envelope: &Envelope<'_>, levels: &[&str], message: &Value) -> Option<Captures<'_>> {
        if self.plain && (message.is_object() || message.is_array() || message.is_null()) {
            return None;
        }

        let is_bridge = |base: &str| envelope.bridges.is_some_and(|bridges| bridges.contains(base));
        let mut captures = Captures::new();
        if !self.topic.is_empty() {
            captures = self.topic.iter().find_map(|pattern| pattern.captures(levels, &is_bridge))?;
        }
        captures.push(("topic", envelope.topic.to_owned()));
        (self.has.occur_in(message) && self.also_has.occur_in(message)).then_some(captures)
    }
}

/// A rule that fits a message.
struct Match<'a, 'm> {
    profile: &'a Profile,
    rule: &'a MessageRule,
    captures: Captures<'a>,
    message: &'m Value,
}

impl<'a> Match<'a, '_> {
    fn fill(&self, template: Option<&Template>) -> Option<String> {
        Some(template?.fill(&self.captures, self.message))
    }

    fn availability(&self) -> Option<Availability> {
        let state = match self.message {
            Value::Object(fields) if fields.len() == 1 => fields.get("state")?,
            other => other,
        };
        let word = state.as_str().map_or_else(|| state.to_string(), str::to_owned);
        let is_among = |words: &[String]| words.iter().any(|known| known.eq_ignore_ascii_case(&word));
        let is_online = is_among(&self.rule.online);
        let name = self.fill(self.rule.device.as_ref().or(self.rule.bridge.as_ref()))?;
        let is_bridge = self.rule.device.is_none();
        (is_online || is_among(&self.rule.offline)).then_some(Availability { name, is_bridge, is_online })
    }

    fn origin(&self, envelope: &Envelope<'_>) -> Origin<'a> {
        let Self { profile, rule, .. } = *self;
        let or_topic = |template| self.fill(template).unwrap_or_else(|| envelope.topic.to_owned());
        let name = or_topic(rule.identity.as_ref());
        let shared = self.fill(rule.same_as.as_ref());
        let shared = shared.as_ref().unwrap_or(&name);
        let (key, identity) = match rule.scope {
            Scope::Worldwide => (Identity::worldwide(&name), Identity::worldwide(shared)),
            Scope::Broker => (Identity::worldwide(envelope.topic), envelope.scoped(shared)),
        };

        let device = or_topic(rule.device.as_ref());
        let mut origin = Origin {
            profile,
            topic: envelope.topic.to_owned(),
            device: if rule.secret && !device.is_empty() { digest(&device) } else { device },
            bridge: self.fill(rule.bridge.as_ref()),
            prefix: or_topic(rule.channel.as_ref()),
            path: self.fill(rule.path.as_ref()).map(|path| format!(".{}", path.replace('/', "."))).unwrap_or_default(),
            key,
            identity,
            parent: envelope.scoped(envelope.topic.rsplit_once('/').map_or("", |(parent, _)| parent)),
            unclear_id: None,
            interval: rule.interval.or(profile.interval).map(|interval| interval.0),
            is_lowercase: rule.lowercase,
            keeps_keys: envelope.transport == Transport::Weather,
            is_complete: rule.complete,
            sleeps: rule.sleeps || rule.sleeper.is_some(),
            sleeper: self.fill(rule.sleeper.as_ref()),
            sleeps_without_will: rule.sleeps_without_will,
            keeps_probe_keys: rule.keeps_probe_keys,
            on_change: rule.on_change,
            is_relayed: rule.bridge.is_some() || rule.scope == Scope::Worldwide,
            is_copy: rule.same_as.is_some(),
            untagged_as: None,
            has_stray_bytes: false,
        };

        if let Some(id) = self.device_id().map(Value::to_string) {
            origin.device = format!("{}/{id}", origin.device);
            origin.key = origin.key.below(&id);
            origin.identity = origin.identity.below(&id);
        } else {
            origin.unclear_id = rule.devices_by_name.iter().find_map(|key| {
                Some(digest(&path::name_in(self.message.get(key).filter(|id| id.is_string() || key == "id")?)?))
            });
        }
        origin
    }

    /// The value that distinguishes the device from others on the same topic.
    fn device_id(&self) -> Option<&Value> {
        let mut ids = self.rule.devices_by.iter().filter_map(|key| path::find(self.message, key));
        let mut names = self.rule.devices_by_name.iter().filter_map(|key| self.message.get(key));
        ids.find(|id| id.is_string() || id.is_u64())
            .or_else(|| names.find(|id| id.as_str().is_some_and(is_device_name)))
    }
}

/// Whether an id looks like a device name. Counters, hexadecimal numbers and UUID-length texts may be message ids.
fn is_device_name(text: &str) -> bool {
    let is_of_message = ["msg", "message", "evt", "event", "req"].iter().any(|start| text.starts_with(start));
    if text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        // The address of a DS18B20.
        return text.len() == 16 && text.starts_with("28");
    }
    text.len() < 20 && !is_of_message
}
