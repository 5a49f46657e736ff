//! What the topic of an MQTT message says of it: which device has sent it, and to which family that belongs.
//!
//! Knows zigbee2mqtt, Tasmota, ESPHome, rtl_433 and Theengs. The numbers in a message are left to `payload`.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::formats::conventions::Family;
use crate::formats::payload::{Decoded, Origin};
use crate::formats::{Readings, payload, value};
use sensorctl_core::time::Wall;

pub use crate::formats::payload::Pick;

/// The topic below which zigbee2mqtt publishes unless it is told another.
const ZIGBEE: &str = "zigbee2mqtt";
/// Keys by which a device names itself in its messages. `id` is as often that of the message.
const DEVICE_KEYS: &[&str] = &["device_id", "deviceId", "sensor_id", "sensorId", "devEui", "dev_eui", "mac", "serial"];

/// What a message says.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// These readings of a device.
    Readings(String, Readings),
    /// This device does not answer its bridge.
    Gone(String),
    /// Nothing about sensors.
    Other,
}

/// The parts of a topic that a filter leaves open, if the filter is about it.
pub fn matched<'a>(filter: &str, topic: &'a str) -> Option<Vec<&'a str>> {
    let (mut open, mut rest) = (Vec::new(), topic.split('/'));
    let mut place = 0;
    for level in filter.split('/') {
        if level == "#" {
            open.extend(topic.get(place..).filter(|rest| !rest.is_empty()));
            return Some(open);
        }
        let found = rest.next()?;
        place += found.len() + 1;
        match level {
            "+" => open.push(found),
            level if level == found => {}
            _ => return None,
        }
    }
    rest.next().is_none().then_some(open)
}

/// Reads a message that the broker passes on as it comes. One that it has kept may be days old, and is no reading.
///
/// # Errors
/// What is wrong with the message, if nothing of it can be read.
pub fn read(topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    let text = value::text_of(payload);
    match classify(topic, &text, &BTreeSet::new()) {
        Topic::Data(origin) => message(decode(&origin, topic, &text, now)),
        Topic::Availability { device, is_online: false } => Ok(Message::Gone(device)),
        Topic::Availability { .. } | Topic::Bridge { .. } | Topic::Ignored(_) => Ok(Message::Other),
    }
}

/// Takes what was asked for out of a message, as far as it is there.
///
/// # Errors
/// What is not there, or no number, if nothing else is.
pub fn pick(picks: &[Pick], open: &[&str], topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    message(payload::pick(picks, open, &Origin::named(topic, Family::Unknown), topic, &value::text_of(payload), now))
}

fn message(decoded: Decoded) -> Result<Message, String> {
    let Decoded { device, values, refused, .. } = decoded;
    if values.is_empty() {
        return refused.into_iter().next().map_or(Ok(Message::Other), Err);
    }
    Ok(Message::Readings(device, values.into_iter().map(|value| (value.channel, value.reading)).collect()))
}

/// What kind of message a topic carries.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Topic {
    /// Measurements.
    Data(Origin),
    /// Whether a device can be reached.
    Availability { device: String, is_online: bool },
    /// Whether the zigbee2mqtt with this base topic runs.
    Bridge { base: String, is_online: bool },
    /// No measurements, for this reason.
    Ignored(&'static str),
}

/// Tells what a message is. `bases` are base topics of zigbee2mqtt besides the usual one.
pub(crate) fn classify(topic: &str, text: &str, bases: &BTreeSet<String>) -> Topic {
    // Devices of two families may have the same name, so the whole topic tells who it is.
    let named = |name: &str, family| Origin { identity: topic.to_owned(), ..Origin::named(name, family) };
    const COMMAND: Topic = Topic::Ignored("it is a command to a device");
    let levels: Vec<&str> = topic.split('/').collect();
    let is_online = availability(text);
    let state = |name: &[&str]| match is_online {
        Some(is_online) => Topic::Availability { device: name.join("/"), is_online },
        None => Topic::Ignored("it says neither online nor offline"),
    };
    let data = |name: &[&str], family| Topic::Data(named(&name.join("/"), family));
    let is_below = |base: &&str| topic.strip_prefix(*base).is_some_and(|rest| rest.starts_with('/'));
    if let Some(base) = bases.iter().map(String::as_str).chain([ZIGBEE]).find(is_below) {
        let below = &levels[base.split('/').count()..];
        // Another base stays in the name: two bridges may have devices of the same name.
        let name = if base == ZIGBEE { below } else { &levels };
        return match (below, is_online) {
            (["bridge", "state"], Some(is_online)) => Topic::Bridge { base: base.to_owned(), is_online },
            (["bridge", ..], _) => Topic::Ignored("it is about the bridge itself"),
            ([.., "set" | "get"] | [_, .., "set" | "get", _], _) => COMMAND,
            ([_, .., "availability"], _) => state(&name[..name.len() - 1]),
            _ => Topic::Data(Origin { bridge: Some(base.to_owned()), ..named(&name.join("/"), Family::Zigbee) }),
        };
    }
    match levels.as_slice() {
        [.., "set" | "get" | "command"] | ["cmnd", ..] | [_, .., "cmnd", _] => COMMAND,
        ["tele", name @ .., "LWT"] | [name @ .., "tele", "LWT"] => state(name),
        ["tele", name @ .., "SENSOR"] => {
            Topic::Data(Origin { is_lowercase: true, ..named(&name.join("/"), Family::Tasmota) })
        }
        [name @ .., "tele", "SENSOR"] => {
            Topic::Data(Origin { device: name.join("/"), ..named(topic, Family::Tasmota) })
        }
        ["tele" | "stat", ..] => Topic::Ignored("of Tasmota only SENSOR is read; `pick` reads other topics"),
        [name @ .., "status" | "availability" | "LWT"] if is_online.is_some() => state(name),
        // The level below names the receiver: others hear the same device.
        ["rtl_433", _, "events"] => data(&[], Family::Radio),
        [.., "BTtoMQTT", address] => {
            Topic::Data(Origin { identity: format!("ble/{address}"), ..named(topic, Family::Theengs) })
        }
        [name @ .., "sensor" | "binary_sensor", id, "state"] if !name.is_empty() => {
            let device = name.join("/");
            Topic::Data(Origin { device: device.clone(), ..named(&format!("{device}/{id}"), Family::Unknown) })
        }
        _ => data(&levels, Family::Unknown),
    }
}

/// All numbers of a message with measurements.
pub(crate) fn decode(origin: &Origin, topic: &str, text: &str, now: Wall) -> Decoded {
    let whole = match payload::parse(text) {
        Ok(whole) => whole,
        Err(why) => return Decoded::refusing(origin, format!("{topic} holds {why}")),
    };
    // rtl_433 may publish on any topic, and names the check that a signal has passed by `mic`.
    let is_radio = whole.get("model").is_some() && (topic.contains("rtl_433") || whole.get("mic").is_some());
    if origin.family == Family::Radio || is_radio {
        let name = radio_name(&whole);
        let origin = Origin { identity: format!("rtl_433/{name}"), ..Origin::named(&name, Family::Radio) };
        return payload::all(&origin, &whole, now);
    }
    // Several devices may publish on one topic.
    let id = DEVICE_KEYS.iter().find_map(|key| whole.get(key).filter(|id| id.is_string() || id.is_u64()));
    let Some(id) = id.filter(|_| origin.family == Family::Unknown) else { return payload::all(origin, &whole, now) };
    let (device, identity) = (format!("{}/{id}", origin.device), format!("{}/{id}", origin.identity));
    payload::all(&Origin { device, identity, ..origin.clone() }, &whole, now)
}

/// Whether a message says `online` or `offline`, and nothing else.
fn availability(text: &str) -> Option<bool> {
    let json = (text.len() < 64).then(|| serde_json::from_str::<Value>(text).ok()).flatten();
    let state = json.as_ref().and_then(|json| json.as_object().filter(|fields| fields.len() == 1)?.get("state"));
    match state.and_then(Value::as_str).unwrap_or(text.trim()) {
        word if word.eq_ignore_ascii_case("online") => Some(true),
        word if word.eq_ignore_ascii_case("offline") => Some(false),
        _ => None,
    }
}

/// Model, number and channel of a radio sensor. Any receiver names them so.
fn radio_name(message: &Value) -> String {
    let parts = ["model", "id", "channel"].into_iter().filter_map(|key| message.get(key));
    let parts = parts.map(|value| value.as_str().map_or_else(|| value.to_string(), |text| text.replace('/', "_")));
    parts.collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests;
