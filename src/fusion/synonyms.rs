//! The names that makers give to one quantity, and which of them a group uses.
//!
//! Checkpoints are computed with this table, so a change needs a new edition. Profiles name other fields by `quantity`.

/// The canonical name comes first. Case-insensitive.
const SYNONYMS: &[&[&str]] = &[
    &["temperature", "temp", "tc", "tf", "tempc", "tempf"],
    &["humidity", "hum", "rh", "humidityrelative", "relativehumidity", "relative_humidity"],
    &["co2", "carbondioxide", "carbon_dioxide", "concentration_co2"],
];

/// The usual name of a quantity that has several.
pub(super) fn canonical(name: &str) -> Option<&'static str> {
    SYNONYMS.iter().find(|names| names.iter().any(|other| other.eq_ignore_ascii_case(name))).map(|names| names[0])
}

/// Whether an alarm, a query or an input that names `one` also matches `other`. A limit for `temp` does not apply to
/// `tempf`.
pub(super) fn are_synonyms(one: &str, other: &str) -> bool {
    let [is_fahrenheit, is_other_fahrenheit] = [one, other].map(|name| name.ends_with(['f', 'F']));
    is_same_quantity(one, other) && is_fahrenheit == is_other_fahrenheit
}

fn is_same_quantity(one: &str, other: &str) -> bool {
    canonical(one).is_some_and(|one| Some(one) == canonical(other))
}

/// What a group with these patterns calls the quantity of a channel that ends in `last`. `stated` is that of its reading.
///
/// The name depends on the rule and not on the other sensors, so alarms and outputs keep it while sensors come and go.
pub(super) fn in_group<'a>(patterns: &'a [String], last: &'a str, stated: Option<&'a str>) -> &'a str {
    let mut endings = patterns.iter().filter_map(|pattern| pattern.rsplit('/').next());
    if endings.clone().all(|ending| ending == last) {
        return last;
    }
    let name = stated.unwrap_or(last);
    endings.find(|ending| is_same_quantity(ending, name)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use crate::groups::{Groups, is_meant};
    use crate::params::{Edition, FusionParams, GroupRule, Rules};
    use sensorctl_values::id::{Channel, NodeId, RegionId};
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    /// The quantities of a room of hourly thermometers after some minutes, each with the number of sensors that count.
    fn room(params: FusionParams, patterns: &[&str], minutes: u64) -> Vec<String> {
        let channels = patterns.iter().map(ToString::to_string).collect();
        let groups = vec![GroupRule { name: "room".into(), channels, ..GroupRule::default() }];
        let mut groups = Groups::new(Rules::new(FusionParams { groups, ..params }).unwrap());
        for (channel, quantity) in [("a/tC", Some("temperature")), ("b/temp", None), ("c/temperature", None)] {
            let quantity = quantity.map(Into::into);
            let reading = Reading { quantity, interval_s: Some(3600), ..Reading::new(20.0, Wall::from_millis(0)) };
            let channel = Channel::new(channel).unwrap();
            groups.put(&RegionId::new("main").unwrap(), &NodeId::new("gw").unwrap(), &channel, &reading);
        }
        let keys = groups.subjects().into_iter().map(|(key, _)| key).filter(|key| key.rule.is_some());
        let at = Wall::from_millis(minutes * 60_000);
        keys.map(|key| format!("{} {}", key.quantity, groups.estimate(&key, None, at).used)).collect()
    }

    #[test]
    fn a_room_of_mixed_makes_has_one_temperature_under_the_name_in_its_rule() {
        let mixed = ["*/temp", "*/tC", "*/temperature"];
        assert_eq!(room(FusionParams::default(), &mixed, 0), ["temp 3"]);
        assert_eq!(room(FusionParams::default(), &["*/tC"], 0), ["tC 1"]);
        assert_eq!(room(FusionParams::default(), &["a/*", "c/*"], 0), ["temperature 2"]);
        let released = FusionParams { edition: Edition::SMALL_GROUPS, ..FusionParams::default() };
        assert_eq!(room(released, &mixed, 6), ["tC 0", "temp 0", "temperature 0"]);
        assert!(is_meant("tC", "temperature") && !is_meant("tC", "humidity") && !is_meant("temp", "tF"));
    }

    #[test]
    fn a_sensor_may_miss_one_report_unless_the_ttl_was_shortened() {
        assert_eq!(room(FusionParams::default(), &["*/tC"], 120), ["tC 1"]);
        assert_eq!(room(FusionParams::default(), &["*/tC"], 122), ["tC 0"]);
        assert_eq!(room(FusionParams { ttl_ms: 60_000, ..FusionParams::default() }, &["*/tC"], 2), ["tC 0"]);
    }
}
