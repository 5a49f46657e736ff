//! Goes through a message by the rules of its profile: to all its fields, or to a picked one.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Decoded, Known, Measured, Number, Pick, SkipReason, entries, number, number_with_damaged_unit, own_time, time_at,
};
use crate::conventions::{is_identifier, name_and_unit};
use crate::description::Identity;
use crate::names::channel_of;
use crate::path;
use crate::profile::{InvalidRule, Origin};
use crate::text::StrayByte;
use sensorctl_values::id::Channel;
use sensorctl_values::time::Wall;

/// Deepest level at which numbers are looked for.
const DEPTH_MAX: usize = 8;
/// Maximum numbers extracted from one message, and maximum other fields reported.
pub(super) const FIELDS_MAX: usize = 1000;

/// A position in a message.
#[derive(Clone, Default)]
struct Cursor<'a> {
    /// The parts of its channel below the device.
    names: Vec<String>,
    /// The parts of its identity below the device.
    keys: Vec<String>,
    /// The same parts, with the `id` of a list entry in place of its name. Empty outside of such entries.
    id_keys: Vec<String>,
    /// What the rules of a profile are matched against.
    path: String,
    /// The nearest object around it.
    parent: Option<&'a Value>,
    /// The unit in its key.
    unit: Option<String>,
    /// See [`Measured::shape`].
    shape: Vec<u64>,
    /// Invalidity flags set in enclosing objects, with the reasons.
    invalid: Vec<(&'a InvalidRule, String)>,
    /// Whether it belongs to a probe with a serial number.
    is_probe: bool,
}

impl Cursor<'_> {
    fn below(&self, name: &str, key: &str) -> Self {
        let mut inner = self.clone();
        inner.names.push(name.to_owned());
        inner.keys.push(key.to_owned());
        if !inner.id_keys.is_empty() {
            inner.id_keys.push(key.to_owned());
        }
        inner.path = format!("{}.{key}", self.path);
        inner
    }
}

/// Collects the numbers of a message.
pub(super) struct Walk<'a> {
    origin: &'a Origin<'a>,
    message: &'a Value,
    time: Wall,
    /// The path of the field that states that time, if one does.
    time_path: Option<&'a str>,
    known: &'a dyn Known,
    pub decoded: Decoded,
}

impl<'a> Walk<'a> {
    pub(super) fn new(origin: &'a Origin<'a>, message: &'a Value, now: Wall) -> Self {
        let (time, time_path) = own_time(origin.profile, message, now).unzip();
        let decoded = Decoded { has_time: time.is_some(), ..Decoded::of(origin) };
        Self { origin, message, time: time.unwrap_or(now), time_path, known: &(), decoded }
    }

    pub(super) fn all(mut self, known: &'a dyn Known) -> Decoded {
        self.known = known;
        self.visit(&self.top(), self.message, None);
        if self.origin.has_stray_bytes {
            self.decoded.fail_damaged_units();
        }
        self.decoded
    }

    /// The number that `steps` lead to, if it is one.
    pub(super) fn pick(&self, pick: &Pick, steps: &[(&str, &'a Value)], channel: Channel) -> Option<Measured> {
        let mut at = self.top();
        let mut found = self.message;
        for (key, inner) in steps {
            let mut key = *key;
            match (found, key.split_once('=')) {
                (Value::Array(_), Some((_, name))) => key = name,
                (Value::Array(entries), None) => at.shape.extend(shape(entries, inner)),
                _ => at = self.enter(&at, found),
            }
            // The `1` in `DS18B20-1` is only a position, like a list index, and does not identify the probe.
            let serial = self.origin.profile.probe_id.as_ref().and_then(|id| inner.get(id)?.as_str());
            if let Some(serial) = serial
                && key.contains(['-', '_'])
            {
                at.shape.push(xxh3_64(serial.as_bytes()));
            }
            at = at.below(key, key);
            found = inner;
        }
        self.measure(&at, found, channel, Some(pick)).ok()
    }

    fn top(&self) -> Cursor<'a> {
        Cursor { path: self.origin.path.clone(), ..Cursor::default() }
    }

    /// The same position, inside its object.
    fn enter(&self, at: &Cursor<'a>, object: &'a Value) -> Cursor<'a> {
        let mut inside = Cursor { parent: Some(object), ..at.clone() };
        let rules = self.origin.profile.invalid.iter();
        inside.invalid.extend(rules.filter_map(|rule| Some((rule, rule.reason(object.as_object()?)?))));
        inside
    }

    /// Visits a value. `id_key` is the field of this object that supplied its name, if any.
    fn visit(&mut self, at: &Cursor<'a>, found: &'a Value, id_key: Option<&str>) {
        match found {
            Value::Object(_) | Value::Array(_) if at.names.len() >= DEPTH_MAX => {
                self.refuse(&format!("has fields deeper than {DEPTH_MAX} levels"));
            }
            Value::Object(fields) => self.object(&self.enter(at, found), fields, id_key),
            Value::Array(entries) => self.list(at, entries),
            _ => self.field(at, found),
        }
    }

    fn object(&mut self, at: &Cursor<'a>, fields: &'a Map<String, Value>, id_key: Option<&str>) {
        let Origin { profile, is_lowercase, keeps_keys, .. } = *self.origin;
        let spelled = |name: &str| if is_lowercase { name.to_lowercase() } else { name.to_owned() };
        let named: Vec<_> = fields.keys().map(|key| name_and_unit(key, fields, profile.unit_suffixes)).collect();
        let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
        for (name, _) in &named {
            *uses.entry(name).or_default() += 1;
        }

        let probe_id =
            if at.names.is_empty() && !self.origin.keeps_probe_keys { profile.probe_id.as_deref() } else { None };
        for ((key, found), (name, unit)) in fields.iter().zip(&named) {
            // `temp_C` and `temp_F` keep their suffixes.
            let name = spelled(if keeps_keys || uses[name.as_str()] > 1 { key } else { name });
            let inner = Cursor { unit: unit.clone(), ..at.below(&name, key) };
            if id_key == Some(key.as_str()) || profile.headers.matches(&inner.path) {
                continue;
            }
            if profile.skip.matches(&inner.path) {
                self.skip(&inner, "it describes the device or its signal");
            } else if let Some(serial) = probe_id.and_then(|id| found.get(id)?.as_str()) {
                // Name the probe by its serial number, since probes are renumbered when one drops out.
                let numbered =
                    key.rsplit_once(['-', '_']).filter(|(_, index)| index.bytes().all(|byte| byte.is_ascii_digit()));
                let kind = numbered.map_or(key.as_str(), |(kind, _)| kind);
                let probe = at.below(&spelled(&format!("{kind}-{serial}")), serial);
                self.visit(&Cursor { is_probe: true, path: inner.path, ..probe }, found, probe_id);
            } else {
                self.visit(&inner, found, None);
            }
        }
    }

    /// Entries are named by a field if its values are unique, and otherwise by zero-based position.
    fn list(&mut self, at: &Cursor<'a>, entries: &'a [Value]) {
        let rule = self.origin.profile.list.iter().find(|rule| rule.path.matches(&at.path));
        let names = entries::names(entries, rule, |name| self.known.has_entry(&self.channel(&at.below(name, name))));
        if let Some(names) = names {
            if self.decoded.named_lists.len() < FIELDS_MAX {
                self.decoded.named_lists.push(self.channel(at));
            }
            for (name, entry) in names.iter().zip(entries) {
                let Some((name, key)) = name else {
                    self.refuse("has a list entry without a name of its own");
                    continue;
                };
                let mut inner = at.below(name, name);
                if let Some(id) = rule.and_then(|rule| path::name_in(entry.get(rule.id.as_ref()?)?)) {
                    inner.id_keys = [&at.keys[..], &[id]].concat();
                }
                self.visit(&inner, entry, Some(key));
            }
            return;
        }

        if self.decoded.lists.len() < FIELDS_MAX {
            self.decoded.lists.push(self.channel(at));
        }
        for (position, entry) in entries.iter().enumerate() {
            let name = position.to_string();
            let mut inner = at.below(&name, &name);
            inner.shape.extend(shape(entries, entry));
            self.visit(&inner, entry, None);
        }
    }

    fn field(&mut self, at: &Cursor<'a>, found: &Value) {
        let only = &self.origin.profile.only;
        let is_full = self.decoded.values.len() >= FIELDS_MAX;
        let is_unlisted = !only.is_empty() && !only.matches(&at.path);
        let is_already_refused = is_full && !self.decoded.refused.is_empty();
        if is_unlisted || is_already_refused {
            return;
        }

        match self.measure(at, found, self.channel(at), None) {
            Ok(_) if self.has_damaged_name(at) => {
                if self.decoded.refused.is_empty() {
                    self.decoded.refused.push(StrayByte(format!("the name of {}", self.channel(at))).to_string());
                }
            }
            Ok(_) if is_full => self.refuse(&format!("sends more than {FIELDS_MAX} numbers at once")),
            Ok(value) => self.decoded.values.push(value),
            Err(why) if self.decoded.empty.len() < FIELDS_MAX => {
                self.decoded.empty.push(self.channel(at));
                self.skip(at, &why.to_string());
            }
            Err(_) => {}
        }
    }

    /// Whether a name that leads to a field has a stray byte. Its channel would be that of no sensor, or of another.
    fn has_damaged_name(&self, at: &Cursor<'a>) -> bool {
        let Origin { prefix, device, has_stray_bytes, .. } = self.origin;
        let mut names = [prefix, device].into_iter().chain(&at.names).chain(&at.keys);
        *has_stray_bytes && names.any(|name| self.origin.is_damaged(name))
    }

    /// The reading of a field, or why it is no measurement.
    fn measure(
        &self,
        at: &Cursor<'a>,
        found: &Value,
        channel: Channel,
        pick: Option<&Pick>,
    ) -> Result<Measured, SkipReason> {
        let Origin { profile, key, interval, is_complete, on_change, .. } = self.origin;
        if pick.is_none() && found.is_string() && at.names.last().is_some_and(|name| is_identifier(name)) {
            return Err(SkipReason::Identifier);
        }
        // Some vendors send null for every setting whose value is not known yet.
        if found.is_null() && pick.is_none() && !profile.null_is_failure {
            return Err(SkipReason::NoValue);
        }

        let of_word = found.as_str().and_then(|word| profile.field(&at.path, None, self.message)?.number_for(word));
        let damaged = found.as_str().filter(|text| self.origin.is_damaged(text));
        let mut number = match (of_word, damaged.and_then(number_with_damaged_unit)) {
            (Some(value), _) => Number { value: Ok(value), unit: None, is_switch: false },
            (None, Some(number)) => number,
            (None, None) => number(found, pick.is_some() || at.names.is_empty())?,
        };

        let rule = profile.field(&at.path, number.value.clone().ok(), self.message);
        let around = [at.parent.unwrap_or(self.message), self.message];
        let mut sensor = profile.describe(rule, &around);
        if let Some(unit) = rule.and_then(|rule| rule.stated_unit(&around)).filter(|unit| self.origin.is_damaged(unit))
        {
            sensor.unit = Some(unit.to_owned());
        }
        if let Some(pick) = pick {
            sensor.quantity = None;
            if !pick.unit.is_empty() {
                sensor.unit = Some(pick.unit.clone());
            }
        }
        sensor.unit = number.unit.or(sensor.unit).or_else(|| at.unit.clone());
        if number.is_switch {
            sensor = profile.describe_switch(rule);
        }
        sensor.identity = Some(self.identity(at, rule.and_then(|rule| rule.same_as.as_deref())));

        let relayed_at = if *on_change { rule.and_then(|rule| rule.relayed_at.as_ref()) } else { None };
        let time = relayed_at.and_then(|key| time_at(at.parent?, key, self.time));
        sensor.interval = sensor.interval.or(*interval);

        let is_flag = profile.invalid.iter().any(|rule| at.keys.last() == Some(&rule.key));
        let invalid =
            at.invalid.iter().find(|(rule, _)| !is_flag && (rule.path.is_empty() || rule.path.matches(&at.path)));
        if let Some((_, why)) = invalid {
            number.value = Err(why.clone());
        }

        Ok(Measured {
            channel,
            reading: sensor.reading(number.value, time.unwrap_or(self.time)),
            key: below(key, &at.keys).id(),
            entry_id: (!at.id_keys.is_empty()).then(|| below(key, &at.id_keys).id()),
            is_described: rule.is_some() || at.unit.is_some(),
            shape: at.shape.clone(),
            is_listed: at.is_probe || *is_complete,
            on_change: *on_change && relayed_at.is_none(),
            is_switch: number.is_switch,
            has_time: time.is_some(),
            has_bad_status: false,
            is_timestamp: self.is_timestamp(at),
        })
    }

    /// The identity of a field, or of the key or topic that has the same measurement.
    fn identity(&self, at: &Cursor<'a>, same_as: Option<&str>) -> Identity {
        if let Some(topic) = same_as.and_then(|other| other.strip_prefix("../")) {
            return self.origin.parent.below(topic);
        }
        match at.keys.split_last().zip(same_as) {
            Some(((_, above), other)) => below(&self.origin.identity, above).below(other),
            None => below(&self.origin.identity, &at.keys),
        }
    }

    fn channel(&self, at: &Cursor<'a>) -> Channel {
        channel_of(self.origin.prefix.split('/').chain(at.names.iter().map(String::as_str)))
    }

    fn skip(&mut self, at: &Cursor<'a>, why: &str) {
        if !self.is_timestamp(at) {
            self.decoded.skipped.push((self.channel(at).to_string(), why.to_owned()));
        }
    }

    /// Whether a field states the time of the message, or of a relayed value beside it.
    fn is_timestamp(&self, at: &Cursor<'a>) -> bool {
        let path_in_message = at.path.strip_prefix(&self.origin.path).and_then(|path| path.strip_prefix('.'));
        let is_of_message = self.time_path.is_some() && self.time_path == path_in_message;
        is_of_message || (self.origin.on_change && at.keys.last().is_some_and(|key| self.origin.profile.relays_at(key)))
    }

    fn refuse(&mut self, what: &str) {
        if self.decoded.refused.is_empty() {
            self.decoded.refused.push(format!("{} {what}; name what you want by `pick`", self.origin.prefix));
        }
    }
}

/// A fingerprint of a list entry. If it changes, the entry's position may refer to a different sensor.
fn shape(entries: &[Value], entry: &Value) -> impl Iterator<Item = u64> {
    let labels = ["type", "sensor", "key", "name", "value_type"].into_iter().filter_map(|key| entry.get(key)?.as_str());
    [entries.len() as u64].into_iter().chain(labels.map(|label| xxh3_64(label.as_bytes())))
}

fn below(device: &Identity, keys: &[String]) -> Identity {
    keys.iter().fold(device.clone(), |identity, key| identity.below(key))
}
