//! What a replay knows about sensors besides their history: their latest readings and their regions.

use std::collections::BTreeMap;

use crate::candidates::pattern_candidates;
use crate::history::Record;
use crate::membership::regions::Regions;
use crate::names::{PASSES_MAX, covering_pattern};
use sensorctl_api::history_page::PageRow;
use sensorctl_fusion::partial::Sensor;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::{LOAD_PREFIX, Pattern};
use sensorctl_values::reading::Reading;

#[derive(Default)]
pub(crate) struct Sensors {
    latest: BTreeMap<Sensor, Reading>,
    regions: Regions,
}

impl Sensors {
    /// The sensors of a node's replica, at least those that match one of these patterns.
    pub(crate) async fn known_to(node: &NodeHandle, patterns: &[String]) -> Result<Self, AskError> {
        let covering = covering(patterns);
        let wanted = covering.clone();
        let copied = node.inspect(move |node, _| (pattern_candidates(node, &wanted), Regions::known_to(node)));
        let (entries, regions) = copied.await?;

        let mut latest = BTreeMap::new();
        for (key, entry) in entries {
            let has_history = !key.channel.as_str().starts_with(LOAD_PREFIX);
            if has_history
                && covering.matches_in_any_region(key.origin.as_str(), &key.channel.written())
                && let Some(reading) = entry.value.reading()
            {
                latest.insert(Sensor { node: key.origin, channel: key.channel }, reading);
            }
        }
        Ok(Self { latest, regions })
    }

    pub(crate) fn len(&self) -> usize {
        self.latest.len()
    }

    /// The record of a row, with the metadata that the history omits. `None` if the row has no readings.
    pub(crate) fn record(&self, row: &PageRow) -> Option<Record> {
        let mut record = Record::of(row)?;
        if let Some(latest) = self.latest.get(&record.sensor) {
            record.complete(latest);
        }
        Some(record)
    }

    /// The latest reading of each sensor whose region is known.
    pub(super) fn latest(&self) -> impl Iterator<Item = (&RegionId, &Sensor, &Reading)> {
        self.latest.iter().filter_map(|(sensor, reading)| Some((self.regions.get(&sensor.node)?, sensor, reading)))
    }

    /// The patterns by which to read the sensors that match one of `patterns`, in one region or in all.
    ///
    /// Each pattern takes a pass over the history. A single one that covers all is faster, unless it matches many other
    /// sensors.
    pub(crate) fn passes(&self, patterns: &[String], region: Option<&RegionId>) -> Vec<Pattern> {
        let covering = vec![covering(patterns)];
        let chosen = match patterns.iter().map(|text| Pattern::parse(text)).collect::<Result<Vec<_>, _>>() {
            Ok(each) if (2..=PASSES_MAX).contains(&each.len()) && self.count(&covering) > 2 * self.count(&each) => each,
            _ => covering,
        };

        let Some(region) = region else { return chosen };
        chosen
            .into_iter()
            .map(|pattern| Pattern::parse(&pattern.for_region(region.as_str())).unwrap_or(pattern))
            .collect()
    }

    /// The number of sensors that match one of the patterns.
    fn count(&self, patterns: &[Pattern]) -> usize {
        let matched = self.latest.keys().filter(|sensor| {
            let channel = sensor.channel.written();
            patterns.iter().any(|pattern| pattern.matches_in_any_region(sensor.node.as_str(), &channel))
        });
        matched.count()
    }
}

/// One pattern that matches all that these do.
fn covering(patterns: &[String]) -> Pattern {
    Pattern::parse(&covering_pattern(patterns)).or_else(|_| Pattern::parse("**")).expect("** is a pattern")
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::time::Wall;

    #[test]
    fn devices_are_read_one_by_one_only_among_many_others() {
        let passes = |channels: &[&str]| {
            let sensor = |channel: &str| Sensor { node: "gw-1".parse().unwrap(), channel: channel.parse().unwrap() };
            let latest = channels.iter().map(|channel| (sensor(channel), Reading::new(0.0, Wall::default()))).collect();
            let sensors = Sensors { latest, ..Sensors::default() };
            let passes = sensors.passes(&["a/**".into(), "b/**".into()], None);
            Vec::from_iter(passes.iter().map(|pattern| pattern.for_node("gw-1")))
        };

        assert_eq!(passes(&["a/t", "b/t", "c/t"]), ["gw-1:**"]);
        assert_eq!(passes(&["a/t", "b/t", "c/t", "d/t", "e/t"]), ["gw-1:a/**", "gw-1:b/**"]);
    }
}
