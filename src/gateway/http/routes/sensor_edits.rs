//! How `PATCH /v1/rules` changes `[[fusion.sensor]]` tables.
//!
//! A calibration record with a new date gets a table of its own, so that the past keeps the record that it had. The newest
//! one stands first.

use serde_json::{Map, Value};

use sensorctl_core::data::ledger::rules::SENSOR;
use sensorctl_fusion::calibration::{KEYS, date};
use sensorctl_fusion::params::SensorRule;
use sensorctl_values::time::Wall;

type Keys = Map<String, Value>;

/// The keys that say which sensors a table is of.
const SELECTOR_KEYS: [&str; 2] = ["sensors", "regions"];

/// Sets `keys` among all agreed tables, each with its kind. `in_effect` are the rules of this gateway.
pub(super) fn edit(all: &mut Vec<(&str, Keys)>, mut keys: Keys, in_effect: &[SensorRule]) {
    let name = only(&keys, &SELECTOR_KEYS);
    let is_named = |(kind, table): &(&str, Keys)| {
        *kind == SENSOR && SELECTOR_KEYS.iter().all(|key| table.get(*key) == name.get(*key))
    };

    if !all.iter().any(is_named) {
        // Agreed tables replace those of the file that have the same `sensors`.
        let local = in_effect.iter().filter(|rule| name.get("sensors").is_some_and(|name| *name == *rule.sensors));
        let local = local.filter_map(|rule| serde_json::to_value(rule).ok()?.as_object().cloned());
        all.splice(..0, local.map(|table| (SENSOR, table.into_iter().chain(name.clone()).collect())));
    }

    if let Some(from) = holds_from(&keys) {
        let index =
            all.iter().position(|table| is_named(table) && holds_from(&table.1) == Some(from)).unwrap_or_else(|| {
                // A new record starts as a copy of the one before it.
                let newer = all
                    .iter()
                    .rposition(|table| is_named(table) && holds_from(&table.1).is_some_and(|date| date > from));
                let index = newer.map_or(0, |newer| newer + 1);
                let before = all[index..].iter().find(|table| is_named(table)).map(|(_, keys)| only(keys, &KEYS));
                let before = before.into_iter().flatten().filter(|(key, _)| key != "origin");
                all.insert(index, (SENSOR, before.chain(name.clone()).collect()));
                index
            });
        all[index].1.extend(only(&keys, &KEYS));
        keys.retain(|key, _| !KEYS.contains(&key.as_str()));
    }

    let with_settings = all.iter().position(|table| is_named(table) && has_settings(&table.1));
    let first = all.iter().position(is_named);
    let (record, settings): (Keys, Keys) = keys.into_iter().partition(|(key, _)| KEYS.contains(&key.as_str()));
    let Some(first) = first else { return all.insert(0, (SENSOR, record.into_iter().chain(settings).collect())) };
    all[first].1.extend(record);
    all[with_settings.unwrap_or(first)].1.extend(settings);
}

/// The date from which a table's calibration record applies; `None` if it has no dated record.
fn holds_from(keys: &Keys) -> Option<Wall> {
    let has_record = ["offset", "gain"].iter().any(|key| keys.get(*key).is_some_and(Value::is_number));
    if has_record { date::parse(keys.get("date")?.as_str()?) } else { None }
}

fn has_settings(keys: &Keys) -> bool {
    keys.keys().any(|key| !SELECTOR_KEYS.contains(&key.as_str()) && !KEYS.contains(&key.as_str()))
}

fn only(keys: &Keys, wanted: &[&str]) -> Keys {
    wanted.iter().filter_map(|key| Some(((*key).to_owned(), keys.get(*key)?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_date_has_a_table_and_settings_stay_together() {
        let local = [SensorRule { sensors: "a".into(), sigma: Some(0.5), offset: Some(1.0), ..SensorRule::default() }];
        let record = |date: &str, offset: f64| json!({ "sensors": "a", "date": date, "offset": offset });
        let limit = json!({ "sensors": "a", "max": 9.0 });
        let mut all = Vec::new();
        for keys in [record("2026-03-01", 7.0), record("2026-02-01", 2.0), record("2026-03-01", 3.0), limit] {
            edit(&mut all, keys.as_object().unwrap().clone(), &local);
        }
        let tables: Vec<Value> = all.into_iter().map(|(_, keys)| keys.into()).collect();
        let first = json!({ "sensors": "a", "sigma": 0.5, "max": 9.0, "offset": 1.0 });
        assert_eq!(tables, [record("2026-03-01", 3.0), record("2026-02-01", 2.0), first]);
    }
}
