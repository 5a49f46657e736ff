//! The schema of profile files. The manual's page on profiles describes each key.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::patterns::{Paths, Template, TopicPattern};
use crate::columns;
use crate::description::Description;
use sensorctl_values::reading::{Meaning, SeriesKind, UNIT_BYTES_MAX};

/// The profile of one make of device.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    /// The name of its file.
    #[serde(skip)]
    pub name: String,
    #[serde(skip)]
    pub is_builtin: bool,
    pub(super) extends: Option<String>,
    pub(super) priority: i8,
    pub(super) interval: Option<Interval>,
    pub(super) switch_interval: Option<Interval>,
    pub time: Option<Vec<String>>,
    pub headers: Paths,
    pub skip: Paths,
    pub only: Paths,
    pub only_fields: bool,
    pub format: Option<Format>,
    pub null_is_failure: bool,
    pub unit_suffixes: bool,
    pub probe_id: Option<String>,
    pub errors: Vec<f64>,
    pub(super) unit_names: BTreeMap<String, String>,
    pub(super) unit_quantities: BTreeMap<String, String>,
    pub(super) message: Vec<MessageRule>,
    pub list: Vec<ListRule>,
    pub invalid: Vec<InvalidRule>,
    pub(super) field: Vec<FieldRule>,
    pub example: Vec<Example>,
}

/// A standard whose messages must be resolved before their fields are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    Senml,
    Telegraf,
}

/// The kinds of sources that profiles apply to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    #[default]
    Mqtt,
    Http,
    Weather,
    Iio,
    Hwmon,
    W1,
    Sunspec,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Scope {
    #[default]
    Broker,
    Worldwide,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Interval(pub Duration);

/// A text that is not an [`Interval`].
#[derive(Debug, thiserror::Error)]
#[error("interval is {text:?}; write a time from \"1s\" to \"24h\"")]
pub(super) struct IntervalError {
    text: String,
}

impl TryFrom<String> for Interval {
    type Error = IntervalError;

    fn try_from(text: String) -> Result<Self, IntervalError> {
        match text.parse::<jiff::SignedDuration>() {
            Ok(span) if (1..=86_400).contains(&span.as_secs()) => Ok(Self(span.unsigned_abs())),
            _ => Err(IntervalError { text }),
        }
    }
}

/// A rule that matches and classifies a make's messages.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct MessageRule {
    pub source: Transport,
    pub topic: Vec<TopicPattern>,
    pub has: Paths,
    pub also_has: Paths,
    pub plain: bool,
    pub ignore: Option<String>,
    pub online: Vec<String>,
    pub offline: Vec<String>,
    pub is_reading: bool,
    pub device: Option<Template>,
    pub bridge: Option<Template>,
    pub channel: Option<Template>,
    pub identity: Option<Template>,
    pub same_as: Option<Template>,
    pub path: Option<Template>,
    pub scope: Scope,
    pub devices_by: Vec<String>,
    pub devices_by_name: Vec<String>,
    pub lowercase: bool,
    pub complete: bool,
    pub sleeps: bool,
    pub sleeper: Option<Template>,
    pub sleeps_without_will: bool,
    pub keeps_probe_keys: bool,
    pub on_change: bool,
    pub secret: bool,
    pub interval: Option<Interval>,
}

/// What names the entries of a list.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListRule {
    pub path: Paths,
    pub key: Vec<String>,
    /// A field whose text prefixes the names of its own entry and all later entries.
    pub base: Option<String>,
    /// A field that stays the same when an entry is renamed.
    pub id: Option<String>,
}

/// A flag that invalidates its sibling fields and their descendants.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InvalidRule {
    pub key: String,
    is: Option<Value>,
    above: Option<f64>,
    #[serde(default)]
    pub path: Paths,
}

impl InvalidRule {
    /// Why the values of an object are invalid, if they are.
    pub(crate) fn reason(&self, fields: &Map<String, Value>) -> Option<String> {
        let flag = fields.get(&self.key)?;
        let is_above = self.above.is_some_and(|limit| flag.as_f64().is_some_and(|number| number > limit));
        (is_above || self.is.as_ref() == Some(flag)).then(|| format!("the device says that {} is {flag}", self.key))
    }
}

/// Why a profile's rules are invalid.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    #[error("it applies to nothing; write a [[message]], or `extends`")]
    NoMessageRule,
    #[error("an [[invalid]] needs `is` or `above`")]
    NoCondition,
    #[error("{long:?} is too long; a unit or a quantity has at most {UNIT_BYTES_MAX} bytes")]
    TooLong { long: String },
    #[error("[[message]] {number}: {why}")]
    Message { number: usize, why: MessageRuleError },
    #[error("[[field]] {number}: {why}")]
    Field { number: usize, why: &'static str },
}

/// What some fields measure.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FieldRule {
    path: Paths,
    has: Paths,
    above: Option<f64>,
    unit: Option<String>,
    unit_from: Vec<String>,
    quantity: Option<String>,
    kind: Option<SeriesKind>,
    scale: Option<f64>,
    errors: Option<Vec<f64>>,
    range: Option<[f64; 2]>,
    interval: Option<Interval>,
    switch_interval: Option<Interval>,
    meaning: Option<Meaning>,
    pub relayed_at: Option<String>,
    pub same_as: Option<String>,
    words: BTreeMap<String, f64>,
}

/// A sample message, and its complete expected result.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Example {
    #[serde(default)]
    pub source: Transport,
    #[serde(default)]
    pub topic: String,
    pub payload: String,
    pub expect: Vec<String>,
}

impl Profile {
    /// Whether a field of this name states the time of a relayed value.
    pub(crate) fn relays_at(&self, key: &str) -> bool {
        self.field.iter().any(|rule| rule.relayed_at.as_deref() == Some(key))
    }

    /// The first rule for a field.
    pub fn field(&self, path: &str, number: Option<f64>, message: &Value) -> Option<&FieldRule> {
        self.field.iter().find(|rule| {
            let is_in_range = rule.above.is_none_or(|limit| number.is_some_and(|number| number > limit));
            rule.path.matches(path) && rule.has.occur_in(message) && is_in_range
        })
    }

    /// Describes a field by its rule. `around` are the objects that may state its unit, the nearest first.
    pub fn describe<'a>(&'a self, rule: Option<&'a FieldRule>, around: &[&Value]) -> Description<'a> {
        let Some(rule) = rule else { return Description { errors: &self.errors, ..Description::default() } };
        let stated = rule.stated_unit(around);
        let unit = match stated {
            Some(text) => self.unit_names.get(text).cloned().or_else(|| columns::unit(text)),
            None => rule.unit.clone(),
        };
        Description {
            identity: None,
            quantity: rule.quantity.as_ref().or_else(|| self.unit_quantities.get(stated?)).map(String::as_str),
            unit: unit.filter(|unit| !unit.is_empty()),
            scale: rule.scale,
            errors: rule.errors.as_ref().unwrap_or(&self.errors),
            range: rule.range,
            kind: rule.kind,
            meaning: rule.meaning,
            interval: rule.interval.map(|interval| interval.0),
        }
    }

    /// Describes a field that is on or off.
    pub(crate) fn describe_switch(&self, rule: Option<&FieldRule>) -> Description<'_> {
        let interval = rule.and_then(|rule| rule.switch_interval.or(rule.interval)).or(self.switch_interval);
        let meaning = rule.and_then(|rule| rule.meaning);
        Description { interval: interval.map(|interval| interval.0), meaning, ..Description::default() }
    }

    /// Checks constraints that the types cannot express.
    pub(super) fn check(&self) -> Result<(), SchemaError> {
        if self.message.is_empty() {
            return Err(SchemaError::NoMessageRule);
        }
        if self.invalid.iter().any(|rule| rule.is.is_none() && rule.above.is_none()) {
            return Err(SchemaError::NoCondition);
        }

        let words = self.field.iter().flat_map(|rule| [&rule.unit, &rule.quantity]).flatten();
        let mut words = words.chain(self.unit_names.values()).chain(self.unit_quantities.values());
        if let Some(long) = words.find(|word| word.len() > UNIT_BYTES_MAX) {
            return Err(SchemaError::TooLong { long: long.to_owned() });
        }

        for (number, rule) in (1..).zip(&self.message) {
            rule.check().map_err(|why| SchemaError::Message { number, why })?;
        }
        for (number, rule) in (1..).zip(&self.field) {
            rule.check().map_err(|why| SchemaError::Field { number, why })?;
        }
        Ok(())
    }
}

/// Why a `[[message]]` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum MessageRuleError {
    #[error("`offline` needs the `device` or the `bridge` that it is about")]
    OfflineWithoutSubject,
    #[error("{part} is not a part of `topic`; a field of the payload is written {{.key}}")]
    UnknownCapture { part: String },
}

impl MessageRule {
    fn check(&self) -> Result<(), MessageRuleError> {
        if !self.offline.is_empty() && self.device.is_none() && self.bridge.is_none() {
            return Err(MessageRuleError::OfflineWithoutSubject);
        }
        let is_captured = |name: &str| self.topic.iter().any(|pattern| pattern.has_name(name));
        let templates =
            [&self.device, &self.bridge, &self.channel, &self.identity, &self.same_as, &self.path, &self.sleeper];
        match templates.into_iter().flatten().find_map(|template| template.unknown_part(is_captured)) {
            Some(part) => Err(MessageRuleError::UnknownCapture { part: part.to_string() }),
            None => Ok(()),
        }
    }
}

impl FieldRule {
    /// The unit as one of the objects `around` a field writes it.
    pub(crate) fn stated_unit<'a>(&self, around: &[&'a Value]) -> Option<&'a str> {
        around.iter().find_map(|object| self.unit_from.iter().find_map(|key| object.get(key)?.as_str()))
    }

    /// The number that a word of the device stands for.
    pub(crate) fn number_for(&self, word: &str) -> Option<f64> {
        self.words.iter().find(|(known, _)| known.eq_ignore_ascii_case(word.trim())).map(|(_, number)| *number)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.path.is_empty() {
            Err("`path` is missing; write [\"temp\"], for instance")
        } else if self.scale.is_some_and(|scale| !scale.is_normal()) {
            Err("`scale` must be a number other than 0")
        } else if self.meaning == Some(Meaning::Other) {
            Err("`meaning` says what 1 stands for: open, closed or wet")
        } else if !self.range.is_none_or(|[min, max]| min < max) {
            Err("`range` is the lowest value, then the highest")
        } else if !self.quantity.as_deref().is_none_or(is_word) {
            Err("`quantity` must be one word of ASCII letters and digits")
        } else {
            Ok(())
        }
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}
