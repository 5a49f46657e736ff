//! Telegraf's metrics, in line protocol or in JSON. It sends many series to one topic, so their tags name the channels.
//!
//! | a field of | is below |
//! |---|---|
//! | any series | `<topic>/<measurement>/<tag>/<value>`, without a measurement or `host` that the topic names |
//! | the only series of its topic, in JSON | its path in the message, as in any JSON: `<topic>/fields` |

use std::borrow::Cow;

use serde_json::Value;

use super::walk::{FIELDS_MAX, Walk};
use super::{Decoded, time_at};
use crate::description::Identity;
use crate::json::CLOCKS_SET;
use crate::line_protocol::{Point, points};
use crate::names::whole_part;
use crate::profile::{Format, Origin};
use crate::telegraf::{json_metrics, parts};
use crate::{path, value};
use sensorctl_values::id::Hash;
use sensorctl_values::time::Wall;

/// Digits of the hash that identifies a series.
const ID_DIGITS: usize = 16;

/// The fields of one series at one time.
struct Metric<'a> {
    name: String,
    /// Sorted by key.
    tags: Vec<(String, String)>,
    fields: Cow<'a, Value>,
    /// All of it, if it has come as JSON.
    json: Option<&'a Value>,
    time: Option<Wall>,
}

/// The id of a JSON message's only series, if its channels depend on whether its topic has other series.
pub fn tagged_series(origin: &Origin<'_>, message: &Value) -> Option<String> {
    if origin.profile.format != Some(Format::Telegraf) {
        return None;
    }

    let mut metrics = json_metrics(message).iter().filter_map(|metric| Metric::of_json(metric, Wall::default()));
    let first = metrics.next()?;
    let id = first.series(&origin.topic);
    let is_only_series = metrics.all(|other| other.series(&origin.topic) == id);
    (is_only_series && !first.levels(&origin.topic).is_empty()).then_some(id)
}

/// How the keys of a series' sensors begin if their channels have no tags.
pub fn untagged_key(series: &str) -> String {
    format!("{series}-untagged")
}

/// The numbers of all metrics in a message.
pub(super) fn numbers(origin: &Origin<'_>, message: &Value, now: Wall) -> Decoded {
    let mut decoded = Decoded::of(origin);
    for (count, metric) in metrics(message, now).enumerate() {
        if count.max(decoded.values.len()) >= FIELDS_MAX {
            decoded.refused.push(format!("{} sends more than {FIELDS_MAX} numbers at once", origin.prefix));
            break;
        }
        match metric {
            Ok(metric) => metric.read(origin, message.get("metrics").is_some(), now, &mut decoded),
            Err(why) => decoded.refused.push(format!("{} has an invalid metric: {why}", origin.prefix)),
        }
    }
    decoded.refused.truncate(1);
    decoded
}

fn metrics(message: &Value, now: Wall) -> impl Iterator<Item = Result<Metric<'_>, String>> {
    let of_lines = points(message.as_str().unwrap_or_default())
        .map(move |point| point.map(|point| Metric::of_point(point, now)).map_err(|error| error.to_string()));
    let of_json = json_metrics(message).iter().map(move |metric| {
        Metric::of_json(metric, now).ok_or_else(|| "it lacks `name`, `tags` or `fields`".to_owned())
    });
    of_lines.chain(of_json)
}

impl<'a> Metric<'a> {
    fn of_point(Point { measurement, tags, fields, time }: Point, now: Wall) -> Self {
        let time = time.and_then(|time| u64::try_from(time.as_millisecond()).ok()).map(Wall::from_millis);
        let time = time.filter(|time| (CLOCKS_SET..=now).contains(time));
        Self { name: measurement, tags, fields: Cow::Owned(fields.into_iter().collect()), json: None, time }
    }

    fn of_json(metric: &'a Value, now: Wall) -> Option<Self> {
        let (name, tags, fields) = parts(metric)?;
        let name = name.to_owned();
        let mut tags: Vec<_> =
            tags.iter().filter_map(|(key, value)| Some((key.clone(), path::name_in(value)?))).collect();
        tags.sort();
        Some(Self {
            name,
            tags,
            fields: Cow::Borrowed(fields),
            json: Some(metric),
            time: time_at(metric, "timestamp", now),
        })
    }

    /// Identifies its series. It is short, so that it stays whole in the keys of sensors.
    fn series(&self, topic: &str) -> String {
        let all = serde_json::to_vec(&(topic, &self.name, &self.tags)).expect("texts are JSON");
        Hash::of(&all).to_string()[..ID_DIGITS].to_owned()
    }

    /// What its channels need besides the topic.
    fn levels(&self, topic: &str) -> Vec<&str> {
        let is_in_topic = |text: &str| topic.split('/').any(|level| level == text);
        let mut levels = Vec::new();
        if !is_in_topic(&self.name) {
            levels.push(self.name.as_str());
        }
        for (key, value) in &self.tags {
            if key != "host" || !is_in_topic(value) {
                levels.extend([key.as_str(), value.as_str()]);
            }
        }
        levels
    }

    /// Adds its numbers to those of its message.
    fn read(&self, outer: &Origin<'_>, is_in_batch: bool, now: Wall, decoded: &mut Decoded) {
        let series = self.series(&outer.topic);
        let levels = self.levels(&outer.topic);
        let time = self.time.unwrap_or(now);
        let below = |levels: &[&str], key: &str| Origin {
            prefix: levels.iter().fold(outer.prefix.clone(), |prefix, level| format!("{prefix}/{}", whole_part(level))),
            key: Identity::worldwide(key),
            ..outer.clone()
        };
        let identity = outer.identity.below(&series);

        let own = match self.json {
            Some(json) if outer.has_one_series || levels.is_empty() => {
                let levels: &[&str] = if is_in_batch { &["metrics", &self.name] } else { &[] };
                let origin = Origin { identity, ..below(levels, &untagged_key(&series)) };
                Walk::new(&origin, json, time).all(&())
            }
            _ => {
                // A field has the same path and identity with tags as without.
                let path = format!("{}.fields", outer.path);
                let origin = Origin { path, identity: identity.below("fields"), ..below(&levels, &series) };
                self.with_unit(Walk::new(&origin, &self.fields, time).all(&()))
            }
        };

        decoded.has_time |= self.time.is_some();
        decoded.values.extend(own.values);
        decoded.empty.extend(own.empty);
        decoded.skipped.extend(own.skipped);
        decoded.refused.extend(own.refused);
    }

    /// Gives the values without a unit that of the tag `unit`.
    fn with_unit(&self, mut decoded: Decoded) -> Decoded {
        if let Some((_, unit)) = self.tags.iter().find(|(key, unit)| key == "unit" && value::may_be_unit(unit)) {
            for value in &mut decoded.values {
                value.reading.unit.get_or_insert_with(|| unit.clone());
            }
        }
        decoded
    }
}
