//! The entry function of rules: it parses and compiles them, and evaluates them on a few readings.

use std::collections::BTreeMap;
use std::time::Duration;

use sensorctl_core::data::alarm::evaluation::evaluate;
use sensorctl_core::data::alarm::losses::NO_LOSSES;
use sensorctl_core::data::alarm::scene::Scene;
use sensorctl_core::data::alarm::state::Alarms;
use sensorctl_core::data::ledger::rules::RuleSet;
use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

use super::{parse, render};

/// 2026-05-28, later than the dates in the examples.
const NOW: Wall = Wall::from_millis(1_780_000_000_000);

/// Gateway, channel, value and unit. A sensor without a value has failed.
const SENSORS: [(&str, &str, Option<f64>, Option<&str>); 9] = [
    ("gw-1", "cold/a/temp", Some(6.0), Some("°C")),
    ("gw-1", "cold/a/humidity", Some(55.0), Some("%")),
    ("gw-1", "Küche/Ölstand%", Some(12.0), Some("%")),
    ("gw-1", "loads/oven/power", Some(1.5), Some("kW")),
    ("gw-1", "door", Some(1.0), None),
    ("gw-2", "cold/b/temp", Some(43.0), Some("°F")),
    ("gw-2", "cold/c/temp", None, None),
    ("gw-2", "loads/温室/power", Some(300.0), Some("W")),
    ("gw-2", "cold/d/temp", Some(-18.0), Some("°C")),
];

/// Input: a file of rules. Accepted if it has a rule, and all compile.
pub fn rules(input: &[u8]) -> bool {
    let Ok(file) = parse(&String::from_utf8_lossy(input), "rules.toml") else { return false };
    let printed = render(&file.tables);
    let again = parse(&printed, "printed.toml").unwrap_or_else(|error| panic!("{error}\n{printed}"));
    assert_eq!(again.tables, file.tables);

    let region = RegionId::new("eu").expect("a valid name");
    let gateways = BTreeMap::from([(node("gw-1"), false), (node("gw-2"), true)]);
    let members: Vec<_> = gateways.keys().map(|node| (node.clone(), region.clone())).collect();
    let set = RuleSet { tables: file.tables, ..RuleSet::default() };
    let Ok(fusion) = set.fusion(&Rules::default(), &members) else { return false };
    let checked: Vec<_> = set.alarms().map(|rule| rule.check().expect("the parser has checked it")).collect();

    let readings = readings();
    let mut groups = Groups::new(fusion.clone());
    for (key, reading) in &readings {
        groups.put(&region, &key.origin, &key.channel, reading);
    }
    for (key, region) in groups.subjects() {
        let estimate = groups.estimate(&key, region.as_ref(), NOW);
        assert!([estimate.value, estimate.sigma].into_iter().flatten().all(f64::is_finite), "{estimate:?}");
    }

    // The readings are current at first, and have expired in the end.
    let regions = BTreeMap::from([(region.clone(), false), (RegionId::new("us").expect("a valid name"), true)]);
    let mut alarms = Alarms::default();
    for seconds in [0, 60, 86_400] {
        let at = NOW + Duration::from_secs(seconds);
        let scene = Scene {
            at,
            region: &region,
            rules: &fusion,
            readings: &readings,
            gateways: &gateways,
            regions: &regions,
            losses: &NO_LOSSES,
        };
        alarms.advance(&checked, evaluate(&checked, &scene), at);

        let stored = serde_json::to_string(&alarms).expect("alarms are JSON");
        let restored: Alarms = serde_json::from_str(&stored).expect("stored alarms can be read");
        assert_eq!(serde_json::to_string(&restored).expect("alarms are JSON"), stored);
    }
    !set.tables.is_empty()
}

fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid name")
}

fn readings() -> Vec<(Key, Reading)> {
    let mut readings = Vec::from(SENSORS.map(|(gateway, channel, value, unit)| {
        let quality = if value.is_some() { Quality::Good } else { Quality::Bad };
        let reading = Reading { value, quality, unit: unit.map(str::to_owned), ..Reading::new(0.0, NOW) };
        (Key::new(node(gateway), Channel::new(channel).expect("a valid name")), reading)
    }));
    readings.sort_by(|a, b| a.0.cmp(&b.0));
    readings
}
