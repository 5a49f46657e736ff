//! SenML in JSON: resolves the records of a pack, as section 4.6 of RFC 8428 describes.

use serde_json::{Map, Value};

use super::Decoded;
use super::walk::{FIELDS_MAX, Walk};
use crate::profile::Origin;
use sensorctl_values::time::{CLOCKS_SET, Wall};

/// Times below this many seconds are relative to now: section 4.5.3.
const ABSOLUTE_FROM: f64 = (1 << 28) as f64;
/// Longer base names are cut, since every record repeats them.
const BASE_BYTES_MAX: usize = 200;

/// The numbers of a pack, oldest first. Records of one name are a series on one channel.
pub(super) fn numbers(origin: &Origin<'_>, pack: &Value, now: Wall) -> Decoded {
    let mut decoded = Decoded::of(origin);
    let mut records = resolve(pack, now);
    if records.iter().flat_map(Value::as_object).flat_map(Map::keys).any(|label| label.ends_with('_')) {
        // Section 4.4: such a field changes the meaning of the pack.
        decoded.refused.push(format!("{} sends a SenML extension that is not supported", origin.prefix));
        return decoded;
    }
    if records.len() > FIELDS_MAX {
        decoded.refused.push(format!("{} sends more than {FIELDS_MAX} records at once", origin.prefix));
        records.truncate(FIELDS_MAX);
    }

    records.sort_by_key(|record| time_of(record).unwrap_or(now));
    for record in records {
        let time = time_of(&record);
        let single = Walk::new(origin, &Value::from(vec![record]), time.unwrap_or(now)).all(&());
        decoded.has_time |= time.is_some();
        decoded.values.extend(single.values);
        decoded.empty.extend(single.empty);
        decoded.skipped.extend(single.skipped);
        if decoded.refused.is_empty() {
            decoded.refused = single.refused;
        }
    }
    decoded
}

/// The time of a resolved record, if the pack states one that can be right.
pub(super) fn time_of(record: &Value) -> Option<Wall> {
    Some(Wall::from_millis((record.get("t")?.as_f64()? * 1000.0).round() as u64))
}

/// The records with the base fields applied. Each has its own `bn`, and `t` is in seconds since 1970.
pub(super) fn resolve(pack: &Value, now: Wall) -> Vec<Value> {
    let mut base = Base::default();
    let records = pack.as_array().into_iter().flatten().filter_map(Value::as_object);
    records.map(|record| base.apply(record, now).into()).collect()
}

/// The base fields, each of which holds until a record replaces it.
#[derive(Default)]
struct Base<'a> {
    name: Option<&'a str>,
    unit: Option<&'a str>,
    time: f64,
    value: f64,
    sum: f64,
}

impl<'a> Base<'a> {
    fn apply(&mut self, record: &'a Map<String, Value>, now: Wall) -> Map<String, Value> {
        let number = |label: &str| match record.get(label)? {
            Value::String(text) => text.trim().parse().ok().filter(|number: &f64| number.is_finite()),
            other => other.as_f64(),
        };
        let text = |label: &str| {
            let text = record.get(label)?.as_str()?;
            Some(&text[..text.floor_char_boundary(BASE_BYTES_MAX)])
        };
        self.name = text("bn").or(self.name);
        self.unit = text("bu").or(self.unit);
        self.time = number("bt").unwrap_or(self.time);
        self.value = number("bv").unwrap_or(self.value);
        self.sum = number("bs").unwrap_or(self.sum);

        let mut resolved = record.clone();
        resolved.retain(|label, _| !["bt", "bu", "bv", "bs", "bver", "t", "ut"].contains(&label.as_str()));
        let fields = [
            ("bn", self.name.map(Value::from)),
            ("u", text("u").or(self.unit).map(Value::from)),
            ("v", number("v").map(|value| (self.value + value).into())),
            ("s", number("s").map(|sum| (self.sum + sum).into())),
            ("t", absolute(self.time + number("t").unwrap_or(0.0), now).map(Value::from)),
        ];
        resolved.extend(fields.into_iter().filter_map(|(label, value)| Some((label.to_owned(), value?))));
        resolved
    }
}

/// Seconds since 1970. `None` for a time of 0, which means now, and for a clock that is unset or ahead.
fn absolute(seconds: f64, now: Wall) -> Option<f64> {
    let [earliest, now] = [CLOCKS_SET, now].map(|time| time.as_millis() as f64 / 1000.0);
    let time = if seconds < ABSOLUTE_FROM { now + seconds } else { seconds };
    (seconds != 0.0 && (earliest..=now).contains(&time)).then_some(time)
}
