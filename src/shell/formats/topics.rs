//! Readings out of MQTT messages, as devices and their bridges publish them: zigbee2mqtt, Tasmota, ESPHome, rtl_433, plain numbers,
//! and numbers anywhere in JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::formats::names::part;
use crate::formats::value::ParsedValue;
use crate::formats::{Readings, columns, value};
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{DEVICE_BYTES_MAX, Quality, Reading};
use sensorctl_core::time::Wall;

/// Deepest object in which numbers are looked for.
const DEPTH_MAX: usize = 8;
/// Numbers that are taken out of one message.
const NUMBERS_MAX: usize = 200;

/// A number somewhere in JSON, and what it is called here.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Pick {
    /// The keys that lead to it, with dots between them; empty for a message that is a number.
    pub path: String,
    /// The channel that it feeds. `{1}` is what the first `+` of the topic stands for.
    pub channel: String,
    /// Its unit.
    pub unit: String,
}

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
/// What is wrong with the message.
pub fn read(topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    let levels: Vec<&str> = topic.split('/').collect();
    let text = std::str::from_utf8(payload).map_err(|_| format!("{topic} holds no text"))?.trim();
    let (name, style) = match levels.as_slice() {
        ["zigbee2mqtt", "bridge", ..] | [.., "set" | "get"] => return Ok(Message::Other),
        ["zigbee2mqtt", name @ .., "availability"] => return Ok(state(name.join("/"), text)),
        ["zigbee2mqtt", name @ ..] => (name.join("/"), Style::Zigbee),
        ["tele", name @ .., "LWT"] => return Ok(state(name.join("/"), text)),
        ["tele", name @ .., "SENSOR"] => (name.join("/"), Style::Tasmota),
        ["tele" | "stat" | "cmnd", ..] => return Ok(Message::Other),
        [name @ .., "status"] => return Ok(state(name.join("/"), text)),
        // The level below names the receiver: others hear the same device.
        ["rtl_433", _, "events"] => (String::new(), Style::Radio),
        [name @ .., "sensor" | "binary_sensor", id, "state"] if !name.is_empty() => {
            return plain(&name.join("/"), &format!("{}/{id}", name.join("/")), text, now);
        }
        _ => (topic.to_owned(), Style::Any),
    };
    match serde_json::from_str::<Value>(text) {
        Ok(Value::Object(fields)) => {
            let device = if style == Style::Radio { radio_name(&fields) } else { name };
            let mut walk =
                Walk { device: device.clone(), style, now, readings: Vec::new(), units: units(&fields, style) };
            walk.object(&[], &fields);
            Ok(Message::Readings(device, walk.readings))
        }
        Ok(Value::Array(_)) => Err(format!("{topic} holds a list; name what you want by `pick`")),
        _ => plain(&name, &name, text, now),
    }
}

/// Takes what was asked for out of a message.
///
/// # Errors
/// What is not there, or no number.
pub fn pick(picks: &[Pick], open: &[&str], topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    let text = String::from_utf8_lossy(payload);
    let whole: Value = serde_json::from_str(&text).unwrap_or_else(|_| Value::String(text.trim().to_owned()));
    let mut readings = Readings::new();
    for pick in picks {
        let step = |found: &Value, key: &str| match found {
            Value::Array(list) => list.get(key.parse::<usize>().ok()?).cloned(),
            other => other.get(key).cloned(),
        };
        let mut keys = pick.path.split('.').filter(|key| !key.is_empty());
        let found = keys.try_fold(whole.clone(), |found, key| step(&found, key));
        let found = found.ok_or_else(|| format!("{topic} has no {:?}", pick.path))?;
        let mut name = pick.channel.clone();
        for (place, level) in open.iter().enumerate() {
            name =
                name.replace(&format!("{{{}}}", place + 1), &level.split('/').map(part).collect::<Vec<_>>().join("/"));
        }
        let unit = (!pick.unit.is_empty()).then(|| pick.unit.clone());
        let reading = number(&found, unit, now).ok_or_else(|| format!("{topic}: {:?} is no number", pick.path))?;
        let channel = Channel::new(&name).map_err(|error| error.to_string())?;
        readings.push((channel, about(reading, topic)));
    }
    Ok(Message::Readings(topic.to_owned(), readings))
}

/// Who has written a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Style {
    Zigbee,
    Tasmota,
    Radio,
    Any,
}

fn state(device: String, text: &str) -> Message {
    let told = serde_json::from_str::<Value>(text).ok();
    let told = told.as_ref().and_then(|told| told.get("state")?.as_str()).unwrap_or(text);
    if told.eq_ignore_ascii_case("offline") { Message::Gone(device) } else { Message::Other }
}

/// A message that is one number, or a word for a state.
fn plain(device: &str, name: &str, text: &str, now: Wall) -> Result<Message, String> {
    let Some(reading) = number(&Value::String(text.to_owned()), None, now) else { return Ok(Message::Other) };
    let channel = Channel::new(&name.split('/').map(part).collect::<Vec<_>>().join("/"));
    let channel = channel.map_err(|error| error.to_string())?;
    Ok(Message::Readings(device.to_owned(), vec![(channel, about(reading, name))]))
}

/// A number as JSON has it, or as a text. A switch that is on is 1.
fn number(found: &Value, unit: Option<String>, now: Wall) -> Option<Reading> {
    let of = |value: f64, unit| Some(Reading { unit, ..Reading::new(value, now) });
    match found {
        Value::Number(number) => of(number.as_f64().filter(|value| value.is_finite())?, unit),
        Value::Bool(is_on) => of(f64::from(*is_on), None),
        Value::String(text) => match text.to_ascii_lowercase().as_str() {
            "on" | "open" | "true" => of(1.0, None),
            "off" | "closed" | "false" => of(0.0, None),
            _ => match value::read(text).ok()? {
                ParsedValue::Value(value, said) => of(value, said.or(unit)),
                ParsedValue::Nothing(word) if word.is_empty() => None,
                ParsedValue::Nothing(word) => Some(Reading {
                    value: None,
                    quality: Quality::Bad,
                    note: Some(word),
                    unit,
                    ..Reading::new(0.0, now)
                }),
            },
        },
        _ => None,
    }
}

/// Names the device, so that what several gateways hear of it counts once.
fn about(reading: Reading, device: &str) -> Reading {
    let end = (0..=device.len().min(DEVICE_BYTES_MAX)).rev().find(|end| device.is_char_boundary(*end)).unwrap_or(0);
    Reading { device: Some(Arc::from(&device[..end])), ..reading }
}

/// Model, number and channel of a radio sensor. Any receiver names them so.
fn radio_name(fields: &Map<String, Value>) -> String {
    let said = ["model", "id", "channel"].into_iter().filter_map(|key| fields.get(key));
    let said = said.map(|value| part(&value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    said.collect::<Vec<_>>().join("/")
}

/// Keys that say something about the message, and nothing that was measured.
const ABOUT: &[&str] =
    &["id", "channel", "time", "mic", "subtype", "mod", "freq", "rssi", "snr", "noise", "last_seen", "update"];

/// Units that a message gives to some of its numbers, by their keys in small letters.
fn units(fields: &Map<String, Value>, style: Style) -> BTreeMap<&'static str, &'static str> {
    let said = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
    let degrees = if said("TempUnit") == "F" { "°F" } else { "°C" };
    let pressure = match said("PressureUnit") {
        "mmHg" => "mmHg",
        "inHg" => "inHg",
        _ => "hPa",
    };
    // A battery's voltage is in thousandths.
    let volts = if style == Style::Zigbee && fields.contains_key("battery") { "mV" } else { "V" };
    match style {
        Style::Radio => BTreeMap::from([("humidity", "%"), ("moisture", "%")]),
        Style::Any => BTreeMap::new(),
        Style::Zigbee | Style::Tasmota => BTreeMap::from([
            ("temperature", degrees),
            ("dewpoint", degrees),
            ("humidity", "%"),
            ("soil_moisture", "%"),
            ("battery", "%"),
            ("pressure", pressure),
            ("co2", "ppm"),
            ("carbondioxide", "ppm"),
            ("voltage", volts),
            ("power", "W"),
            ("current", "A"),
            ("energy", "kWh"),
            ("total", "kWh"),
            ("today", "kWh"),
            ("yesterday", "kWh"),
        ]),
    }
}

/// Ends of keys that are units: `temperature_C`.
const SUFFIXES: &[(&str, &str)] = &[
    ("_C", "°C"),
    ("_F", "°F"),
    ("_hPa", "hPa"),
    ("_kPa", "kPa"),
    ("_km_h", "km/h"),
    ("_m_s", "m/s"),
    ("_mi_h", "mph"),
    ("_mm", "mm"),
    ("_in", "in"),
    ("_deg", "°"),
    ("_lux", "lx"),
    ("_ppm", "ppm"),
    ("_kWh", "kWh"),
    ("_W", "W"),
    ("_V", "V"),
    ("_mV", "mV"),
    ("_A", "A"),
    ("_dB", "dB"),
];

/// Collects all numbers of an object.
struct Walk {
    device: String,
    style: Style,
    now: Wall,
    readings: Readings,
    units: BTreeMap<&'static str, &'static str>,
}

impl Walk {
    fn object(&mut self, above: &[String], fields: &Map<String, Value>) {
        for (key, found) in fields {
            if self.readings.len() >= NUMBERS_MAX || above.len() >= DEPTH_MAX {
                return;
            }
            if self.style != Style::Any && above.is_empty() && ABOUT.contains(&key.as_str()) {
                continue;
            }
            let suffix = SUFFIXES.iter().find_map(|(end, unit)| Some((key.strip_suffix(end)?, *unit)));
            let (name, unit) = match suffix.filter(|(name, _)| !name.is_empty()) {
                Some((name, unit)) => (name.to_owned(), Some(unit.to_owned())),
                None => columns::unit_of(key),
            };
            let name = if self.style == Style::Tasmota { name.to_lowercase() } else { name };
            let unit = unit.or_else(|| self.units.get(name.to_lowercase().as_str()).map(|unit| (*unit).to_owned()));
            let path: Vec<String> = above.iter().cloned().chain([part(&name)]).collect();
            match found {
                Value::Object(inner) => self.object(&path, inner),
                // Words are states of devices as often as of sensors: only numbers and switches are taken.
                Value::Number(_) | Value::Bool(_) => self.take(&path, found, unit),
                _ => {}
            }
        }
    }

    fn take(&mut self, path: &[String], found: &Value, unit: Option<String>) {
        let device: Vec<String> = self.device.split('/').map(part).collect();
        let channel = Channel::new(&[&device[..], path].concat().join("/")).ok().filter(|channel| !channel.is_system());
        if let Some((channel, reading)) = channel.zip(number(found, unit, self.now)) {
            self.readings.push((channel, about(reading, &self.device)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(message: Result<Message, String>) -> Vec<String> {
        let one = |(channel, reading): &(Channel, Reading)| {
            let value = reading.value.map_or_else(|| reading.quality.as_str().to_owned(), |value| value.to_string());
            format!("{channel} {value}{}", reading.unit.as_deref().unwrap_or_default())
        };
        match message {
            Ok(Message::Readings(_, readings)) => readings.iter().map(one).collect(),
            Ok(Message::Gone(device)) => vec![format!("{device} is gone")],
            Ok(Message::Other) => Vec::new(),
            Err(why) => vec![why],
        }
    }

    #[test]
    fn devices_are_read_as_their_bridges_write_them() {
        for (topic, payload, meant) in [
            (
                "zigbee2mqtt/Living room/north",
                r#"{"temperature":21.4,"battery":86,"voltage":3005,"update":{"installed_version":3},"contact":true}"#,
                &[
                    "Living_room/north/battery 86%",
                    "Living_room/north/contact 1",
                    "Living_room/north/temperature 21.4°C",
                    "Living_room/north/voltage 3005mV",
                ][..],
            ),
            ("zigbee2mqtt/plug", r#"{"voltage":231}"#, &["plug/voltage 231V"]),
            ("zigbee2mqtt/bridge/info", r#"{"x":1}"#, &[]),
            ("zigbee2mqtt/lamp/set", r#"{"brightness":1}"#, &[]),
            ("zigbee2mqtt/lamp/availability", r#"{"state":"offline"}"#, &["lamp is gone"]),
            (
                "tele/attic/SENSOR",
                r#"{"Time":"2018-03-02T18:25:03","AM2301":{"Temperature":72.6},"TempUnit":"F"}"#,
                &["attic/am2301/temperature 72.6°F"],
            ),
            ("tele/attic/LWT", "Offline", &["attic is gone"]),
            ("tele/attic/LWT", "Online", &[]),
            ("pool/sensor/water/state", "21.4", &["pool/water 21.4"]),
            ("pool/sensor/water/state", "nan", &["pool/water bad"]),
            ("pool/binary_sensor/door/state", "ON", &["pool/door 1"]),
            (
                "rtl_433/garage/events",
                r#"{"time":"2026-05-04 10:00:00","model":"Bresser-3CH","id":7,"channel":1,"temperature_C":21.3,"wind_avg_km_h":4}"#,
                &["Bresser-3CH/7/1/temperature 21.3°C", "Bresser-3CH/7/1/wind_avg 4km/h"],
            ),
            ("lobby/temp", "21,5 °C", &["lobby/temp 21.5°C"]),
            ("lobby/note", "all is well", &[]),
            ("lobby", r#"{"a":{"b":[1],"c":2.5}}"#, &["lobby/a/c 2.5"]),
        ] {
            assert_eq!(shown(read(topic, payload.as_bytes(), Wall::from_millis(1))), meant, "{topic} {payload}");
        }
    }

    #[test]
    fn anything_in_json_can_be_picked() {
        let open = matched("plant/+/data", "plant/hall 1/data").unwrap();
        assert_eq!(open, ["hall 1"]);
        let one = |path: &str| Pick { path: path.into(), channel: "{1}/temp".into(), unit: "°C".into() };
        let read = |path| shown(pick(&[one(path)], &open, "t", br#"{"room":{"t":["21.5",3]}}"#, Wall::from_millis(1)));
        assert_eq!(read("room.t.0"), ["hall_1/temp 21.5°C"]);
        assert_eq!(read("room.x"), ["t has no \"room.x\""]);
        assert_eq!(read("room"), ["t: \"room\" is no number"]);
    }

    #[test]
    fn filters_leave_parts_of_topics_open() {
        for (filter, topic, open) in [
            ("a/#", "a/b/c", Some(vec!["b/c"])),
            ("a/#", "a", Some(vec![])),
            ("+/b/+", "a/b/c", Some(vec!["a", "c"])),
            ("+/b", "a/b/c", None),
            ("a/b", "a/b", Some(vec![])),
        ] {
            assert_eq!(matched(filter, topic), open, "{filter} {topic}");
        }
    }
}
