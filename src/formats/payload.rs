//! Numbers in the JSON that devices send: all of them, or those that are picked.
//!
//! Invariant: each field becomes a value, or is named with the reason why it does not. No field spoils another.

mod entries;
mod senml;
pub mod telegraf;
mod walk;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::names::{NAME_BYTES_MAX, short, whole_part};
use crate::profile::{Format, Origin, Profile};
use crate::text::{StrayByte, has_replacement};
use crate::value::ParsedValue;
use crate::{columns, path, value};
use sensorctl_values::id::{Channel, NameError};
use sensorctl_values::reading::{Quality, Reading, UNIT_BYTES_MAX};
use sensorctl_values::time::{CLOCKS_SET, Wall};

use walk::Walk;

/// Default keys for a message's timestamp, if no profile names one.
const TIME_KEYS: [&str; 4] = ["time", "Time", "timestamp", "ts"];

const UNLISTED: &str = "no profile or announcement lists it as a measurement; `pick` reads it";

/// A number to extract from JSON, and its channel.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Pick {
    /// The keys that lead to it, with dots between them; empty for a message that is a number. An entry of a list is
    /// `FIELD=VALUE`, or its position.
    pub path: String,
    /// The channel that it feeds. `{1}` is what the first `+` of the topic stands for.
    pub channel: String,
    /// Its unit.
    pub unit: String,
}

/// What a message holds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Decoded {
    /// This field and the next six are copied from the message's [`Origin`].
    pub device: String,
    pub bridge: Option<String>,
    pub topic: String,
    pub profile: String,
    pub sleeps: bool,
    pub is_relayed: bool,
    pub is_copy: bool,
    /// Whether it has metrics of Telegraf.
    pub is_telegraf: bool,
    /// The MQTT client that has sent it, if that is known.
    pub client: Option<String>,
    /// Whether it was sent with QoS 0, so that nobody keeps such messages while a connection is down.
    pub is_at_most_once: bool,
    /// Whether an announced topic reports its device as offline.
    pub is_offline: bool,
    /// Whether the user has named the channels.
    pub is_picked: bool,
    pub values: Vec<Measured>,
    /// Whether the time of the values is the message's own.
    pub has_time: bool,
    /// Fields without a number, which invalidate earlier readings of these channels.
    pub empty: Vec<Channel>,
    /// Lists whose entries are known by their positions alone.
    pub lists: Vec<Channel>,
    /// Lists whose entries have names.
    pub named_lists: Vec<Channel>,
    /// Fields that are not measurements, with the reasons.
    pub skipped: Vec<(String, String)>,
    /// Why measurements are lost.
    pub refused: Vec<String>,
}

/// One number of a message.
#[derive(Clone, Debug, PartialEq)]
pub struct Measured {
    pub channel: Channel,
    pub reading: Reading,
    /// Identifies its sensor within the source.
    pub key: Arc<str>,
    /// Identifies it by the `id` of its list entry, whatever that entry is named.
    pub entry_id: Option<Arc<str>>,
    /// Whether its profile or its key says what it measures.
    pub is_described: bool,
    /// For each enclosing list addressed by position: its length, and a hash of each label of the entry.
    pub shape: Vec<u64>,
    /// Whether the device always lists all sensors of this kind together, so that a missing sensor is gone.
    pub is_listed: bool,
    /// Whether it holds until its device reports a change.
    pub on_change: bool,
    /// Whether it is on or off.
    pub is_switch: bool,
    /// Whether it has a time of its own, apart from the message's.
    pub has_time: bool,
    /// Whether an OPC UA status says that it has no value.
    pub has_bad_status: bool,
    /// Whether it is the time of other values. It is then in use, even if it gets no channel.
    pub is_timestamp: bool,
}

impl Decoded {
    fn of(origin: &Origin<'_>) -> Self {
        Self {
            device: origin.device.clone(),
            bridge: origin.bridge.clone(),
            topic: origin.topic.clone(),
            profile: origin.profile.name.clone(),
            sleeps: origin.sleeps,
            is_relayed: origin.is_relayed,
            is_copy: origin.is_copy,
            is_telegraf: origin.profile.format == Some(Format::Telegraf),
            ..Self::default()
        }
    }

    /// Drops the times that the message states, so that its values get the time of its arrival.
    pub fn drop_times(&mut self) {
        self.has_time = false;
        for value in &mut self.values {
            value.has_time = false;
        }
    }

    /// Makes the values bad whose unit has a stray byte.
    pub fn fail_damaged_units(&mut self) {
        for Measured { channel, reading, .. } in &mut self.values {
            if reading.unit.take_if(|unit| has_replacement(unit)).is_some() {
                reading.value = None;
                reading.quality = Quality::Bad;
                reading.note = Some("its unit has a byte that is not valid text".to_owned());
                if self.refused.is_empty() {
                    self.refused.push(StrayByte(format!("the unit of {channel}")).to_string());
                }
            }
        }
    }

    /// Moves values to the skipped fields.
    pub fn skip(&mut self, why: &str, is_skipped: impl Fn(&Measured) -> bool) {
        let skipped = self.values.extract_if(.., |value| is_skipped(value)).filter(|value| !value.is_timestamp);
        self.skipped.extend(skipped.map(|value| (value.channel.to_string(), why.to_owned())));
    }
}

/// Marks the good ones of these values as uncertain.
pub fn mark_uncertain<'a>(values: impl IntoIterator<Item = &'a mut Measured>, why: &str) {
    for value in values.into_iter().filter(|value| value.reading.quality.is_good()) {
        value.reading.quality = Quality::Uncertain;
        value.reading.note = Some(why.to_owned());
    }
}

/// What a source knows of a device besides its profile.
pub trait Known {
    /// Whether a list entry has channels under this name.
    fn has_entry(&self, _entry: &Channel) -> bool {
        false
    }

    /// Whether announcements list all measurements on a topic.
    fn lists_all_of(&self, _topic: &str) -> bool {
        false
    }

    /// Whether an announcement lists a channel.
    fn lists(&self, _channel: &Channel) -> bool {
        false
    }
}

impl Known for () {}

/// A message that is not JSON, even with the usual mistakes of devices corrected.
#[derive(Debug, thiserror::Error)]
#[error("broken JSON: {0}")]
pub struct BrokenJson(serde_json::Error);

/// Reads JSON in which devices may have written `nan` and the like. A message that is no object and no list is one text.
pub fn parse(text: &str) -> Result<Value, BrokenJson> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '\0');
    // A line of a log may begin with `[INFO]`.
    let looks_like_list = text.starts_with("[{") || (text.starts_with('[') && text.ends_with(']'));
    let is_text = !text.starts_with('{') && !looks_like_list;
    match serde_json::from_str(text) {
        Ok(parsed) => Ok(parsed),
        Err(_) if is_text => Ok(Value::String(text.to_owned())),
        Err(error) => serde_json::from_str(&quote_bare_words(text)).map_err(|_| BrokenJson(error)),
    }
}

/// Puts quotes around words that JSON does not have and `null` where a value is missing, and drops a comma at the end.
fn quote_bare_words(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut word = String::new();
    let mut in_text = false;
    let mut is_escaped = false;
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

/// The measurements in a message of a device of which only the profile is known.
pub fn all(origin: &Origin<'_>, message: &Value, now: Wall) -> Decoded {
    measurements(origin, message, now, &())
}

/// The numbers that the profile or an announcement lists, or every number if neither has a complete list.
pub fn measurements(origin: &Origin<'_>, message: &Value, now: Wall, known: &dyn Known) -> Decoded {
    let mut decoded = numbers(origin, message, now, known);
    // An announcement names a field, but not which of Telegraf's series it is of.
    let is_all_announced = known.lists_all_of(&origin.topic) && origin.profile.format != Some(Format::Telegraf);
    if origin.profile.only_fields || is_all_announced {
        decoded.skip(UNLISTED, |value| !value.is_described && !known.lists(&value.channel));
    }
    decoded
}

/// Every number of a message, whether it is a measurement or not.
pub(crate) fn numbers(origin: &Origin<'_>, message: &Value, now: Wall, known: &dyn Known) -> Decoded {
    match origin.profile.format {
        Some(Format::Senml) => senml::numbers(origin, message, now),
        Some(Format::Telegraf) => telegraf::numbers(origin, message, now),
        None => Walk::new(origin, message, now).all(known),
    }
}

/// The picked numbers of a message. `open` are the parts of the topic that `{1}`, `{2}`, … stand for; `source` names the message
/// in errors.
pub fn pick(picks: &[Pick], open: &[&str], origin: &Origin<'_>, source: &str, message: &Value, now: Wall) -> Decoded {
    let is_senml = origin.profile.format == Some(Format::Senml);
    let resolved = is_senml.then(|| Value::from(senml::resolve(message, now)));
    let message = resolved.as_ref().unwrap_or(message);
    let walk = Walk::new(origin, message, now);
    let mut decoded = Decoded { is_picked: true, ..walk.decoded.clone() };

    for pick in picks {
        let channel = match picked_channel(pick, open) {
            Ok(channel) => channel,
            Err(error) => {
                decoded.refused.push(error.to_string());
                continue;
            }
        };

        let keys = pick.path.trim_matches('.');
        let Some(steps) = path::steps(message, keys) else {
            decoded.skipped.push((format!("{:?} of {source}", pick.path), "it is not in the message".to_owned()));
            if origin.has_stray_bytes && !keys.is_ascii() {
                decoded.refused.push(StrayByte(format!("{source} lacks {:?}, and", pick.path)).to_string());
            }
            if path::is_beyond_list(message, keys) {
                decoded.lists.push(channel);
            }
            continue;
        };

        match walk.pick(pick, &steps, channel.clone()) {
            Some(mut value) => {
                if resolved.is_some()
                    && let Some(time) = steps.first().and_then(|(_, record)| senml::time_of(record))
                {
                    value.reading.time = time;
                    decoded.has_time = true;
                }
                decoded.values.push(value);
            }
            None => {
                decoded.refused.push(format!("{source}: {:?} is not a number", pick.path));
                decoded.empty.push(channel);
            }
        }
    }

    if origin.has_stray_bytes {
        decoded.fail_damaged_units();
    }
    if decoded.is_telegraf {
        telegraf::apply_status(telegraf::opcua_status(message), &mut decoded);
    }

    if let Some(pick) = picks.first()
        && decoded.skipped.len() == picks.len()
        && decoded.refused.is_empty()
    {
        decoded.refused.push(format!("{source} has no {:?}", pick.path));
    }
    decoded
}

/// The channel of a pick, with these levels of the topic in place of `{1}`, `{2}`, …
fn picked_channel(pick: &Pick, levels: &[&str]) -> Result<Channel, NameError> {
    let mut name = pick.channel.clone();
    for (number, level) in (1..).zip(levels) {
        let level = level.split('/').map(whole_part).collect::<Vec<_>>().join("/");
        name = name.replace(&format!("{{{number}}}"), &level);
    }
    Channel::new(&short(&name, NAME_BYTES_MAX))
}

/// A message's own timestamp, and the path of its field.
fn own_time<'a>(profile: &'a Profile, message: &Value, now: Wall) -> Option<(Wall, &'a str)> {
    let at = |key: &'a str| Some((time_at(message, key, now)?, key));
    match &profile.time {
        Some(keys) => keys.iter().find_map(|key| at(key)),
        None if profile.format == Some(Format::Telegraf) => {
            let time = telegraf::stated_time(message).filter(|time| (CLOCKS_SET..=now).contains(time))?;
            Some((time, "timestamp"))
        }
        None => TIME_KEYS.into_iter().find_map(at),
    }
}

/// A timestamp: RFC 3339, or seconds or milliseconds since 1970. Ignored if it has no zone, or comes from a clock that
/// is unset or ahead.
fn time_at(object: &Value, key: &str, now: Wall) -> Option<Wall> {
    let millis = match path::find(object, key)? {
        Value::String(text) => text.parse::<jiff::Timestamp>().ok()?.as_millisecond() as f64,
        other => other.as_f64().map(|count| if count < 1e11 { count * 1000.0 } else { count })?,
    };
    Some(Wall::from_millis(millis as u64)).filter(|time| (CLOCKS_SET..=now).contains(time))
}

/// Why a field of a message yields no reading.
#[derive(Debug, thiserror::Error)]
enum SkipReason {
    #[error(transparent)]
    Number(#[from] value::NumberError),
    #[error("it has no value")]
    NoValue,
    #[error("it is a name")]
    Identifier,
}

/// The parsed value of a field.
struct Number {
    /// The number, or why its sensor has none.
    value: Result<f64, String>,
    /// The unit that follows the number.
    unit: Option<String>,
    is_switch: bool,
}

impl Number {
    fn amount(value: f64, unit: Option<String>) -> Self {
        Self { value: Ok(value), unit, is_switch: false }
    }

    fn switch(state: f64) -> Self {
        Self { value: Ok(state), unit: None, is_switch: true }
    }

    /// `word` is what the device has sent in place of a value.
    fn failed(word: &str) -> Self {
        Self { value: Err(format!("the device says {word}")), unit: None, is_switch: false }
    }
}

/// The number in a text whose unit has a stray byte. The unit stays damaged, so that its reading becomes bad.
fn number_with_damaged_unit(text: &str) -> Option<Number> {
    match value::parse(&text.replace(char::REPLACEMENT_CHARACTER, "°")) {
        Ok(ParsedValue::Value(value, Some(_))) => Some(Number::amount(value, Some(char::REPLACEMENT_CHARACTER.into()))),
        _ => None,
    }
}

/// Parses a number, a switch state, or either as text. Unless `is_wanted`, the unit must be known: `12AB` is a code.
fn number(found: &Value, is_wanted: bool) -> Result<Number, SkipReason> {
    const NOT_A_NUMBER: SkipReason = SkipReason::Number(value::NumberError::NotANumber);
    let text = match found {
        Value::Number(number) => return Ok(Number::amount(number.as_f64().ok_or(NOT_A_NUMBER)?, None)),
        Value::Bool(is_on) => return Ok(Number::switch(f64::from(*is_on))),
        Value::Null => return Ok(Number::failed("null")),
        Value::String(text) => text,
        Value::Array(_) | Value::Object(_) => return Err(NOT_A_NUMBER),
    };
    if let Some(state) = value::switch(text) {
        return Ok(Number::switch(state));
    }

    match value::parse(text)? {
        ParsedValue::Value(value, unit) => {
            let has_valid_unit = unit
                .as_deref()
                .is_none_or(|unit| unit.len() <= UNIT_BYTES_MAX && (is_wanted || columns::unit(unit).is_some()));
            if has_valid_unit { Ok(Number::amount(value, unit)) } else { Err(NOT_A_NUMBER) }
        }
        ParsedValue::Nothing(word) => {
            let is_not_finite = ["nan", "inf", "infinity"].contains(&&*word.trim_start_matches('-').to_lowercase());
            let is_failure = is_not_finite || (is_wanted && !word.is_empty());
            if is_failure { Ok(Number::failed(&word)) } else { Err(SkipReason::NoValue) }
        }
    }
}
