//! Numbers in the JSON that devices send: all of them, or those that are picked.
//!
//! Invariant: each field becomes a value, or is named with the reason why it does not. No field spoils another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::formats::conventions::{Family, is_identifier};
use crate::formats::json::CLOCKS_SET;
use crate::formats::names::{NAME_BYTES_MAX, channel_of, sensor_id, short, whole_part};
use crate::formats::value::ParsedValue;
use crate::formats::{columns, value};
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{Quality, Reading, UNIT_BYTES_MAX};
use sensorctl_core::time::Wall;

/// Deepest level at which numbers are looked for.
const DEPTH_MAX: usize = 8;
/// Numbers that are taken out of one message, and other fields that are named.
const FIELDS_MAX: usize = 1000;
/// Keys by which the entries of a list name themselves.
const ID_KEYS: &[&str] = &["id", "Id", "ID", "serial", "mac", "address", "gatewayId", "name"];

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

/// Where a message comes from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Origin {
    /// The name under which the device is called offline.
    pub device: String,
    /// With what its channels begin.
    pub prefix: String,
    /// What all who hear the device know it by.
    pub identity: String,
    /// The base topic of the zigbee2mqtt that speaks for it.
    pub bridge: Option<String>,
    pub family: Family,
    /// Whether keys are written in small letters in channels.
    pub is_lowercase: bool,
}

impl Origin {
    /// A device that has one name for everything.
    pub fn named(name: &str, family: Family) -> Self {
        let [device, prefix, identity] = [name; 3].map(str::to_owned);
        Self { device, prefix, identity, bridge: None, family, is_lowercase: false }
    }
}

/// What a message holds.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Decoded {
    /// See [`Origin::device`].
    pub device: String,
    pub values: Vec<Measured>,
    /// Whether the time of the values is the message's own.
    pub has_time: bool,
    /// Fields without a number. What was read under these names before is no longer true.
    pub empty: Vec<Channel>,
    /// What is no measurement, and why.
    pub skipped: Vec<(String, String)>,
    /// Why measurements are lost.
    pub refused: Vec<String>,
}

/// One number of a message.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Measured {
    pub channel: Channel,
    pub reading: Reading,
    /// Whether the device lists all sensors of this kind in each message that has one, so that a missing one has gone.
    pub is_listed: bool,
}

impl Decoded {
    /// A message of which nothing can be read.
    pub fn refusing(origin: &Origin, why: String) -> Self {
        Self { device: origin.device.clone(), refused: vec![why], ..Self::default() }
    }
}

/// Reads JSON in which devices may have written `nan` and the like. A message that is no object and no list is one text.
///
/// # Errors
/// What the text is instead.
pub(crate) fn parse(text: &str) -> Result<Value, String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\0' || c == '\u{FEFF}');
    // A line of a log may begin with `[INFO]`.
    let is_text = !(text.starts_with('{') || text.starts_with('[') && (text.ends_with(']') || text.starts_with("[{")));
    match serde_json::from_str(text) {
        Ok(whole) => Ok(whole),
        Err(_) if is_text => Ok(Value::String(text.to_owned())),
        Err(error) => serde_json::from_str(&quote_bare_words(text)).map_err(|_| format!("broken JSON: {error}")),
    }
}

/// Puts quotes around words that JSON does not have and `null` where a value is missing, and drops a comma at the end.
fn quote_bare_words(text: &str) -> String {
    let (mut json, mut word) = (String::with_capacity(text.len()), String::new());
    let (mut in_text, mut is_escaped) = (false, false);
    for c in text.chars() {
        if in_text {
            in_text = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
        } else if !"{}[],:\"".contains(c) {
            word.push(c);
            continue;
        } else {
            match word.trim() {
                "" if json.ends_with(':') && ",}".contains(c) => json.push_str("null"),
                "" if json.ends_with(',') && "]}".contains(c) => _ = json.pop(),
                bare if bare.is_empty() || serde_json::from_str::<Value>(bare).is_ok() => json.push_str(bare),
                bare => json.push_str(&Value::from(bare).to_string()),
            }
            word.clear();
            in_text = c == '"';
        }
        json.push(c);
    }
    json + &word
}

/// Every number of a message.
pub(crate) fn all(origin: &Origin, message: &Value, now: Wall) -> Decoded {
    let time = own_time(origin.family, message, now);
    let decoded = Decoded { device: origin.device.clone(), has_time: time.is_some(), ..Decoded::default() };
    let mut walk = Walk { origin, message, time: time.unwrap_or(now), decoded };
    walk.visit(&Place { names: Vec::new(), identity: origin.identity.clone(), unit: None, is_probe: false }, message);
    walk.decoded
}

/// The picked numbers of a message. `open` are the parts of the topic that `{1}`, `{2}`, … stand for; `source` names the message
/// in complaints.
pub(crate) fn pick(picks: &[Pick], open: &[&str], origin: &Origin, source: &str, text: &str, now: Wall) -> Decoded {
    let message = match parse(text) {
        Ok(message) => message,
        Err(why) => return Decoded::refusing(origin, format!("{source} holds {why}")),
    };
    let time = own_time(origin.family, &message, now);
    let mut decoded = Decoded { device: origin.device.clone(), has_time: time.is_some(), ..Decoded::default() };
    for pick in picks {
        let Some(found) = find(&message, pick.path.trim_matches('.')) else {
            decoded.skipped.push((format!("{:?} of {source}", pick.path), "it is not in the message".to_owned()));
            continue;
        };
        let name = open.iter().enumerate().fold(pick.channel.clone(), |name, (place, level)| {
            let level = level.split('/').map(whole_part).collect::<Vec<_>>().join("/");
            name.replace(&format!("{{{}}}", place + 1), &level)
        });
        let channel = match Channel::new(&short(&name, NAME_BYTES_MAX)) {
            Ok(channel) => channel,
            Err(error) => {
                decoded.refused.push(error.to_string());
                continue;
            }
        };
        let unit = (!pick.unit.is_empty()).then(|| pick.unit.clone());
        let time = time.unwrap_or(now);
        let reading = match found {
            Value::Null => Some(failed("null", unit, time)),
            _ => number(found, unit, time, true).ok(),
        };
        let Some(reading) = reading else {
            decoded.refused.push(format!("{source}: {:?} is no number", pick.path));
            decoded.empty.push(channel);
            continue;
        };
        let device = Some(picked_sensor(origin, pick));
        decoded.values.push(Measured { channel, reading: Reading { device, ..reading }, is_listed: false });
    }
    if let Some(pick) = picks.first().filter(|_| decoded.skipped.len() == picks.len()) {
        decoded.refused.push(format!("{source} has no {:?}", pick.path));
    }
    decoded
}

/// What all gateways know a picked sensor by.
pub(crate) fn picked_sensor(origin: &Origin, pick: &Pick) -> Arc<str> {
    sensor_id(format!("{}/{}", origin.identity, pick.path.replace('.', "/")).trim_end_matches('/'))
}

/// What stands at a path. A key may have dots of its own, as `PM2.5` has.
fn find<'a>(within: &'a Value, path: &str) -> Option<&'a Value> {
    if path.is_empty() {
        return Some(within);
    }
    path.match_indices('.').map(|(at, _)| at).chain([path.len()]).find_map(|end| {
        let inner = match within {
            Value::Array(list) => list.get(path[..end].parse::<usize>().ok()?),
            other => other.get(&path[..end]),
        };
        find(inner?, path.get(end + 1..).unwrap_or_default())
    })
}

/// When a message says that it was measured: RFC 3339, or seconds or milliseconds since 1970. A time without a zone, of a clock
/// that was never set or of one that is ahead does not count.
fn own_time(family: Family, message: &Value, now: Wall) -> Option<Wall> {
    family.time_keys().iter().find_map(|key| {
        let millis = match message.get(key)? {
            Value::String(text) => text.parse::<jiff::Timestamp>().ok()?.as_millisecond() as f64,
            other => other.as_f64().map(|count| if count < 1e11 { count * 1000.0 } else { count })?,
        };
        Some(Wall::from_millis(millis as u64)).filter(|time| (CLOCKS_SET..=now).contains(time))
    })
}

/// A number, a switch, or a text that is one. Unless the text `is_wanted`, its unit must be a known one: `12AB` is a code.
fn number(found: &Value, unit: Option<String>, time: Wall, is_wanted: bool) -> Result<Reading, String> {
    let of = |value: f64, unit| Ok(Reading { unit, ..Reading::new(value, time) });
    let none = || "it is not a number".to_owned();
    let text = match found {
        Value::Number(number) => return of(number.as_f64().ok_or_else(none)?, unit),
        Value::Bool(is_on) => return of(f64::from(*is_on), None),
        Value::String(text) => text,
        Value::Null | Value::Array(_) | Value::Object(_) => return Err(none()),
    };
    if let Some(state) = value::switch(text) {
        return of(state, None);
    }
    let is_unit = |unit: &str| unit.len() <= UNIT_BYTES_MAX && (is_wanted || columns::unit(unit).is_some());
    let is_failure = |word: &str| ["nan", "inf", "infinity"].contains(&&*word.trim_start_matches('-').to_lowercase());
    match value::read(text)? {
        ParsedValue::Value(_, Some(own)) if !is_unit(&own) => Err(none()),
        ParsedValue::Value(value, own) => of(value, own.or(unit)),
        ParsedValue::Nothing(word) if is_failure(&word) || is_wanted && !word.is_empty() => {
            Ok(failed(&word, unit, time))
        }
        ParsedValue::Nothing(_) => Err("it has no value".to_owned()),
    }
}

/// The reading of a sensor that sends `word` in place of a value.
pub(crate) fn failed(word: &str, unit: Option<String>, time: Wall) -> Reading {
    let note = Some(format!("the device says {word}"));
    Reading { value: None, quality: Quality::Bad, note, unit, ..Reading::new(0.0, time) }
}

/// A place in a message.
#[derive(Clone)]
struct Place {
    /// The parts of its channel below the device.
    names: Vec<String>,
    /// What tells it from every other place of every device.
    identity: String,
    unit: Option<String>,
    /// Whether it belongs to a probe with a serial number.
    is_probe: bool,
}

impl Place {
    fn below(&self, name: String, key: &str, unit: Option<String>) -> Self {
        let names = self.names.iter().cloned().chain([name]).collect();
        Self { names, identity: format!("{}/{key}", self.identity), unit, is_probe: self.is_probe }
    }
}

/// Collects all numbers of a message.
struct Walk<'a> {
    origin: &'a Origin,
    message: &'a Value,
    time: Wall,
    decoded: Decoded,
}

impl Walk<'_> {
    fn visit(&mut self, place: &Place, found: &Value) {
        let is_full = self.decoded.values.len() >= FIELDS_MAX;
        match found {
            Value::Object(_) | Value::Array(_) if place.names.len() >= DEPTH_MAX => {
                self.refuse(&format!("has fields deeper than {DEPTH_MAX} levels"));
            }
            Value::Object(fields) => self.object(place, fields),
            Value::Array(entries) => self.list(place, entries),
            Value::Number(_) if is_full => self.refuse(&format!("sends more than {FIELDS_MAX} numbers at once")),
            _ => self.field(place, found),
        }
    }

    fn object(&mut self, place: &Place, fields: &Map<String, Value>) {
        let family = self.origin.family;
        let spelled = |name: &str| if self.origin.is_lowercase { name.to_lowercase() } else { name.to_owned() };
        let named: Vec<_> = fields.keys().map(|key| family.name_and_unit(key, fields, self.message)).collect();
        let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
        named.iter().for_each(|(name, _)| *uses.entry(name).or_default() += 1);
        for ((key, found), (name, unit)) in fields.iter().zip(&named) {
            let is_top = place.names.is_empty();
            if is_top && family.is_header(key) || place.is_probe && key == "Id" {
                continue;
            }
            // `temp_C` and `temp_F` keep their ends.
            let name = spelled(if uses[name.as_str()] > 1 { key } else { name });
            let mut inner = place.below(name, family.sensor_key(key), unit.clone());
            if let Some(why) = family.objection(key).filter(|_| is_top) {
                self.skip(&inner, why);
                continue;
            }
            // Tasmota numbers its probes anew when one drops out.
            let serial = found.get("Id").and_then(Value::as_str).filter(|_| is_top && family == Family::Tasmota);
            if let Some(serial) = serial {
                let is_index = |(_, index): &(&str, &str)| index.bytes().all(|byte| byte.is_ascii_digit());
                let kind = key.rsplit_once(['-', '_']).filter(is_index).map_or(key.as_str(), |(kind, _)| kind);
                inner = Place { is_probe: true, ..place.below(spelled(&format!("{kind}-{serial}")), serial, None) };
            }
            self.visit(&inner, found);
        }
    }

    /// Entries are named by their own ids if each has another one, and else by their positions from 0.
    fn list(&mut self, place: &Place, entries: &[Value]) {
        let ids_by = |key: &'static str| {
            let id = |entry: &Value| match entry.get(key)? {
                Value::String(text) => Some(text.clone()),
                other => other.as_number().map(ToString::to_string),
            };
            let ids: Vec<String> = entries.iter().map(id).collect::<Option<_>>()?;
            (ids.iter().collect::<BTreeSet<_>>().len() == ids.len()).then_some((key, ids))
        };
        let ids = ID_KEYS.iter().copied().find_map(ids_by);
        for (position, entry) in entries.iter().enumerate() {
            let name = ids.as_ref().map_or_else(|| position.to_string(), |(_, ids)| ids[position].clone());
            let inner = place.below(name.clone(), &name, place.unit.clone());
            match (&ids, entry) {
                (Some((key, _)), Value::Object(fields)) => {
                    let mut fields = fields.clone();
                    fields.remove(*key);
                    self.visit(&inner, &fields.into());
                }
                _ => self.visit(&inner, entry),
            }
        }
    }

    fn field(&mut self, place: &Place, found: &Value) {
        let unit = place.unit.clone();
        let reading = match (found, place.names.last()) {
            // Others send null for every setting that they have not heard of yet.
            (Value::Null, _) if self.origin.family == Family::Tasmota => Ok(failed("null", unit, self.time)),
            (Value::Null, _) => Err("it has no value".to_owned()),
            (Value::String(_), Some(key)) if is_identifier(key) => Err("it is a name".to_owned()),
            (_, key) => number(found, unit, self.time, key.is_none()),
        };
        match reading {
            Ok(_) if self.decoded.values.len() >= FIELDS_MAX => {
                self.refuse(&format!("sends more than {FIELDS_MAX} numbers at once"));
            }
            Ok(reading) => {
                let reading = Reading { device: Some(sensor_id(&place.identity)), ..reading };
                self.decoded.values.push(Measured { channel: self.channel(place), reading, is_listed: place.is_probe });
            }
            Err(why) if self.decoded.empty.len() < FIELDS_MAX => {
                self.decoded.empty.push(self.channel(place));
                self.skip(place, &why);
            }
            Err(_) => {}
        }
    }

    fn channel(&self, place: &Place) -> Channel {
        channel_of(self.origin.prefix.split('/').chain(place.names.iter().map(String::as_str)))
    }

    fn skip(&mut self, place: &Place, why: &str) {
        self.decoded.skipped.push((self.channel(place).to_string(), why.to_owned()));
    }

    fn refuse(&mut self, what: &str) {
        if self.decoded.refused.is_empty() {
            self.decoded.refused.push(format!("{} {what}; name what you want by `pick`", self.origin.prefix));
        }
    }
}
