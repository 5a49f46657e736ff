//! Finds scenarios: those that come with the program, and those in files.

use std::path::Path;

use sensorctl_cli::error::{CliError, Kind};
use sensorctl_sim::scenario::Scenario;

const BUILT_IN: &[(&str, &str)] = &[
    ("calm", include_str!("../scenarios/calm.toml")),
    ("network", include_str!("../scenarios/network.toml")),
    ("crashes", include_str!("../scenarios/crashes.toml")),
    ("disks", include_str!("../scenarios/disks.toml")),
    ("clocks", include_str!("../scenarios/clocks.toml")),
    ("mixed", include_str!("../scenarios/mixed.toml")),
    ("five", include_str!("../scenarios/five.toml")),
    ("spread-100", include_str!("../scenarios/spread-100.toml")),
    ("spread-1000", include_str!("../scenarios/spread-1000.toml")),
    ("spread-3000", include_str!("../scenarios/spread-3000.toml")),
    ("busy", include_str!("../scenarios/busy.toml")),
    ("busy-crashes", include_str!("../scenarios/busy-crashes.toml")),
    ("busy-regions", include_str!("../scenarios/busy-regions.toml")),
    ("busy-borders", include_str!("../scenarios/busy-borders.toml")),
    ("power-up", include_str!("../scenarios/power-up.toml")),
    ("idle-10", include_str!("../scenarios/idle-10.toml")),
    ("idle-100", include_str!("../scenarios/idle-100.toml")),
    ("idle-1000", include_str!("../scenarios/idle-1000.toml")),
    ("deaths", include_str!("../scenarios/deaths.toml")),
    ("third", include_str!("../scenarios/third.toml")),
    ("churn", include_str!("../scenarios/churn.toml")),
    ("weather", include_str!("../scenarios/weather.toml")),
    ("weather-regions", include_str!("../scenarios/weather-regions.toml")),
    ("partitions", include_str!("../scenarios/partitions.toml")),
    ("history", include_str!("../scenarios/history.toml")),
    ("history-clocks", include_str!("../scenarios/history-clocks.toml")),
    ("alarms", include_str!("../scenarios/alarms.toml")),
    ("alarms-regions", include_str!("../scenarios/alarms-regions.toml")),
    ("turns", include_str!("../scenarios/turns.toml")),
    ("closing", include_str!("../scenarios/closing.toml")),
    ("closed", include_str!("../scenarios/closed.toml")),
    ("slow", include_str!("../scenarios/slow.toml")),
    ("narrow", include_str!("../scenarios/narrow.toml")),
    ("slow-gateway", include_str!("../scenarios/slow-gateway.toml")),
    ("slow-gateway-regions", include_str!("../scenarios/slow-gateway-regions.toml")),
    ("slow-disks", include_str!("../scenarios/slow-disks.toml")),
    ("slow-disks-regions", include_str!("../scenarios/slow-disks-regions.toml")),
    ("recovery", include_str!("../scenarios/recovery.toml")),
    ("regions-3x3", include_str!("../scenarios/regions-3x3.toml")),
    ("succession", include_str!("../scenarios/succession.toml")),
    ("queries", include_str!("../scenarios/queries.toml")),
    ("regions-5x5", include_str!("../scenarios/regions-5x5.toml")),
    ("regions-10x5", include_str!("../scenarios/regions-10x5.toml")),
    ("regions-9x22", include_str!("../scenarios/regions-9x22.toml")),
    ("uplink-idle", include_str!("../scenarios/uplink-idle.toml")),
    ("uplink-joined-100", include_str!("../scenarios/uplink-joined-100.toml")),
    ("uplink-metered", include_str!("../scenarios/uplink-metered.toml")),
    ("uplink-metered-100", include_str!("../scenarios/uplink-metered-100.toml")),
    ("week", include_str!("../scenarios/week.toml")),
    ("year", include_str!("../scenarios/year.toml")),
    ("metered", include_str!("../scenarios/metered.toml")),
    ("regions-12x24", include_str!("../scenarios/regions-12x24.toml")),
    ("regions-40x3", include_str!("../scenarios/regions-40x3.toml")),
    ("regions-1000x3", include_str!("../scenarios/regions-1000x3.toml")),
    ("regions-100x100", include_str!("../scenarios/regions-100x100.toml")),
];

/// The names of the scenarios that come with the program.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    BUILT_IN.iter().map(|(name, _)| *name)
}

/// All scenarios that come with the program.
pub(super) fn all() -> Vec<Scenario> {
    BUILT_IN.iter().map(|(name, text)| parse(name, text).expect("built-in scenarios are valid")).collect()
}

/// The scenario with this name, or the one in this file.
pub(super) fn find(name: &str) -> Result<Scenario, CliError> {
    if let Some((name, text)) = BUILT_IN.iter().find(|(known, _)| *known == name) {
        return parse(name, text);
    }

    let path = Path::new(name);
    if !path.exists() {
        let known: Vec<&str> = names().collect();
        return Err(CliError::usage(format!("there is no scenario or file {name:?}"))
            .hint(format!("the scenarios are: {}", known.join(", "))));
    }

    let stem = path.file_stem().map_or_else(|| name.to_owned(), |stem| stem.to_string_lossy().into_owned());
    parse(&stem, &std::fs::read_to_string(path)?)
}

fn parse(name: &str, text: &str) -> Result<Scenario, CliError> {
    let wrong = |why: String| CliError::new(Kind::Config, format!("scenario {name}: {why}"));
    let mut scenario: Scenario = toml::from_str(text).map_err(|error| wrong(error.to_string()))?;
    scenario.name = name.to_owned();
    scenario.check().map_err(|error| wrong(error.to_string()))?;
    Ok(scenario)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_that_comes_with_the_program_is_valid() {
        assert_eq!(all().len(), BUILT_IN.len());
        assert!(all().iter().all(|scenario| !scenario.about.is_empty()));
    }

    #[test]
    fn mistakes_are_reported() {
        assert!(find("nope").unwrap_err().hint.unwrap().contains("mixed"));
        assert!(parse("x", "voters = 0").unwrap_err().message.contains("voters is 0"));
        assert!(parse("x", "[faults]\nquake = 1.0").unwrap_err().message.contains("quake"));
    }
}
