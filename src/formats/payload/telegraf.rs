//! Telegraf's metrics, in line protocol or in JSON. It sends many series to one topic, so their tags name the channels.
//!
//! | a field of | is below |
//! |---|---|
//! | any series | `<topic>/<measurement>/<tag>/<value>`, without a measurement or `host` that the topic names |
//! | the only series of its topic, in JSON | its path in the message, as in any JSON: `<topic>/fields` |

use std::borrow::Cow;

use serde_json::{Value, json};

use super::Decoded;
use super::walk::{FIELDS_MAX, Walk};
use crate::description::Identity;
use crate::line_protocol::{Point, Precision, points};
use crate::names::whole_part;
use crate::opcua_status::{OPCUA_STATUS, apply_opcua_status};
use crate::profile::{Format, Origin};
use crate::telegraf::{json_metrics, parts};
use crate::text::StrayByte;
use crate::{columns, path, value};
use sensorctl_values::id::Hash;
use sensorctl_values::time::{CLOCKS_SET, Wall};

/// Digits of the hash that identifies a series.
const ID_DIGITS: usize = 16;
/// Follows a series' id in the keys of sensors whose channels have no tags.
const UNTAGGED: &str = "-untagged";
/// Words in the keys of tags that tell a sensor's state. Any other tag may tell one sensor from another.
const STATE_WORDS: &str = "status state mode result rcode health condition quality error fault alarm reason online \
    charging version firmware fw release stratum reference refid ssid bssid";

/// The fields of one series at one time.
struct Metric<'a> {
    name: String,
    /// Sorted by key.
    tags: Vec<(String, String)>,
    fields: Cow<'a, Value>,
    opcua_status: Option<String>,
    /// All of it, if it has come as JSON.
    json: Option<&'a Value>,
    time: Option<Wall>,
}

/// The series of a metric in JSON.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    pub id: String,
    /// The same for all series that differ only in tags that tell a state.
    pub sensor: String,
    /// The metric's time by its sender's clock, which may be wrong.
    pub time: Option<Wall>,
    /// Whether its channels have other names with its tags than without.
    pub has_tags: bool,
}

/// The series of each metric in a JSON message. Empty for any other message.
pub fn series(origin: &Origin<'_>, message: &Value) -> Vec<Series> {
    if origin.profile.format != Some(Format::Telegraf) {
        return Vec::new();
    }

    let of_metric = |json: &Value| {
        let metric = Metric::of_json(json, Wall::default())?;
        let has_tags = !metric.levels(&origin.topic).is_empty();
        Some(Series { id: metric.series(&origin.topic), sensor: metric.sensor(), time: stated_time(json), has_tags })
    };
    json_metrics(message).iter().take(FIELDS_MAX).filter_map(of_metric).collect()
}

/// A batch of its own for each valid metric. The invalid entries that follow it stay with it, so that they are refused.
pub fn split_batch(message: &Value) -> impl Iterator<Item = Value> {
    let batches = json_metrics(message).chunk_by(|_, next| parts(next).is_none());
    batches.map(|metrics| json!({ "metrics": metrics }))
}

/// The id of the series that a sensor's key is of, if that sensor's channel has no tags.
pub fn untagged_series(key: &str) -> Option<&str> {
    key.split('/').next()?.strip_suffix(UNTAGGED)
}

/// The time of a metric in JSON: in RFC 3339, or in any unit from seconds to nanoseconds.
pub(super) fn stated_time(metric: &Value) -> Option<Wall> {
    let millis = match metric.get("timestamp")? {
        Value::String(text) => text.parse::<jiff::Timestamp>().ok()?.as_millisecond(),
        other => match other.as_i64() {
            Some(count) => Precision::AUTO.millis(count)?,
            None => millis_of_float(other.as_f64()?)?,
        },
    };
    u64::try_from(millis).ok().map(Wall::from_millis)
}

/// Only seconds have a fraction that is worth a millisecond.
fn millis_of_float(count: f64) -> Option<i64> {
    let whole = count as i64;
    let millis = Precision::AUTO.millis(whole)?;
    Some(if millis > whole { (count * 1000.0) as i64 } else { millis })
}

fn describes_state(key: &str) -> bool {
    columns::words(key).split(' ').any(|word| STATE_WORDS.split(' ').any(|known| known == word))
}

/// The OPC UA status of a metric in JSON.
pub(super) fn opcua_status(metric: &Value) -> Option<&str> {
    metric.get("fields")?.get(OPCUA_STATUS)?.as_str()
}

/// Gives all values of a metric the quality of its OPC UA status, if it has one.
pub(super) fn apply_status(status: Option<&str>, decoded: &mut Decoded) {
    let Some(status) = status else { return };
    for value in &mut decoded.values {
        let had_value = value.reading.value.is_some();
        apply_opcua_status(status, &mut value.reading);
        value.has_bad_status = had_value && value.reading.value.is_none();
    }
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
            Ok(metric) if metric.names().any(|name| origin.is_damaged(name)) => {
                decoded.refused.push(StrayByte(format!("the name of a metric of {}", origin.prefix)).to_string());
            }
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
    fn of_point(Point { measurement, tags, fields, opcua_status, time }: Point, now: Wall) -> Self {
        let time = time.and_then(|time| u64::try_from(time.as_millisecond()).ok()).map(Wall::from_millis);
        let time = time.filter(|time| (CLOCKS_SET..=now).contains(time));
        Self {
            name: measurement,
            tags,
            fields: Cow::Owned(fields.into_iter().collect()),
            opcua_status,
            json: None,
            time,
        }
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
            opcua_status: opcua_status(metric).map(str::to_owned),
            json: Some(metric),
            time: stated_time(metric).filter(|time| (CLOCKS_SET..=now).contains(time)),
        })
    }

    /// Its measurement, and the keys and values of its tags.
    fn names(&self) -> impl Iterator<Item = &String> {
        self.tags.iter().flat_map(|(key, value)| [key, value]).chain([&self.name])
    }

    /// Identifies its series. It is short, so that it stays whole in the keys of sensors.
    fn series(&self, topic: &str) -> String {
        let all = serde_json::to_vec(&(topic, &self.name, &self.tags)).expect("texts are JSON");
        Hash::of(&all).to_string()[..ID_DIGITS].to_owned()
    }

    /// See [`Series::sensor`].
    fn sensor(&self) -> String {
        let naming_tags = Vec::from_iter(self.tags.iter().filter(|(key, _)| !describes_state(key)));
        let all = serde_json::to_vec(&(&self.name, naming_tags)).expect("texts are JSON");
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
        // A series that has inherited its channels is the same sensor as before, also in estimates.
        let series = outer.untagged_as.clone().unwrap_or_else(|| self.series(&outer.topic));
        let levels = self.levels(&outer.topic);
        let time = self.time.unwrap_or(now);
        let below = |levels: &[&str], key: &str| Origin {
            prefix: levels.iter().fold(outer.prefix.clone(), |prefix, level| format!("{prefix}/{}", whole_part(level))),
            key: Identity::worldwide(key),
            ..outer.clone()
        };
        let identity = outer.identity.below(&series);

        let mut own = match self.json {
            Some(json) if outer.untagged_as.is_some() || levels.is_empty() => {
                let levels: &[&str] = if is_in_batch { &["metrics", &self.name] } else { &[] };
                let origin = Origin { identity, ..below(levels, &format!("{series}{UNTAGGED}")) };
                Walk::new(&origin, json, time).all(&())
            }
            _ => {
                // A field has the same path and identity with tags as without.
                let path = format!("{}.fields", outer.path);
                let origin = Origin { path, identity: identity.below("fields"), ..below(&levels, &series) };
                self.with_unit(Walk::new(&origin, &self.fields, time).all(&()))
            }
        };

        apply_status(self.opcua_status.as_deref(), &mut own);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line_protocol::Lines;
    use crate::payload::{self, Pick};
    use crate::profile::{Content, Envelope, Profiles, Transport};
    use sensorctl_values::reading::{Quality, Reading};

    const NOW: Wall = Wall::from_millis(1_800_000_000_000);

    #[test]
    fn a_time_in_json_is_read_in_any_unit() {
        for (timestamp, millis) in [
            (json!(1_700_000_000), 1_700_000_000_000),
            (json!(1_700_000_000_123_u64), 1_700_000_000_123),
            (json!(1_700_000_000_123_456_u64), 1_700_000_000_123),
            (json!(1_700_000_000_123_456_789_u64), 1_700_000_000_123),
            (json!(1_700_000_000.5), 1_700_000_000_500),
            (json!(1_700_000_000_123.0), 1_700_000_000_123),
            (json!("2023-11-14T22:13:20Z"), 1_700_000_000_000),
            (json!(1_900_000_000_000_000_000_u64), NOW.as_millis()),
        ] {
            let metric = json!({ "name": "m", "tags": {}, "fields": { "t": 4 }, "timestamp": timestamp });
            for reading in readings(&metric) {
                assert_eq!(reading.time.as_millis(), millis, "{timestamp}");
            }
        }
    }

    #[test]
    fn a_value_has_the_quality_of_its_opcua_status() {
        for (status, value, quality) in [
            ("The operation succeeded. StatusGood (0x0)", Some(4.0), Quality::Good),
            ("OK (0x0)", Some(4.0), Quality::Good),
            ("excellent", Some(4.0), Quality::Good),
            ("It is old, say. StatusUncertainLastUsableValue (0x40900000)", Some(4.0), Quality::Uncertain),
            ("No link. StatusBadNoCommunication (0x80310000)", None, Quality::Bad),
        ] {
            let metric = json!({ "name": "opcua", "tags": { "id": "i=1" }, "fields": { "Quality": status, "t": 4 } });
            let line = format!("opcua,id=1 t=4,Quality={status:?}");
            let written = Lines::new(&line, "db", Precision::AUTO).next(1, NOW).remove(0).1;

            for reading in [readings(&metric), readings(&line.into()), vec![written]].concat() {
                assert_eq!((reading.value, reading.quality), (value, quality), "{status}");
            }
        }
    }

    /// The readings of the field `t`: among all numbers, and picked if the message is JSON.
    fn readings(message: &Value) -> Vec<Reading> {
        let profiles = Profiles::default();
        let (_, Content::Data(origin)) = profiles.classify(&Envelope::new(Transport::Mqtt, "m"), message) else {
            panic!("{message} is not read");
        };
        let picks = [Pick { path: "fields.t".into(), channel: "t".into(), unit: String::new() }];
        let picked = payload::pick(&picks, &[], &origin, "m", message, NOW).values;
        let first = numbers(&origin, message, NOW).values.remove(0);
        picked.into_iter().chain([first]).map(|value| value.reading).collect()
    }
}
