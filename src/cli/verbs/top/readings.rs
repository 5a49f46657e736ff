//! The readings that `top` has seen: which of them are shown, and in which order.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};

use crate::print::order::natural;
use sensorctl_api::model::ReadingRow;
use sensorctl_runtime::clock::machine_micros;

/// Values retained per channel, one for each column of its sparkline.
pub(super) const MEMORY: usize = 24;

/// A reading and the values before it.
pub(super) struct Trend {
    /// The newest reading.
    pub row: ReadingRow,
    /// When the reading arrived, by the local clock.
    pub received_us: u64,
    /// The last values, newest last.
    pub values: VecDeque<f64>,
}

impl Trend {
    /// How old the reading is now.
    pub(super) fn age_ms(&self, now_us: u64) -> u64 {
        self.row.age_ms + now_us.saturating_sub(self.received_us) / 1000
    }
}

/// What readings are sorted by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Sort {
    /// Gateway and channel.
    #[default]
    Name,
    /// Largest value first.
    Value,
    /// Oldest first.
    Age,
    /// Readings whose quality is not good come first.
    Quality,
}

impl Sort {
    /// The next sort order, wrapping around.
    pub(super) fn next(self) -> Self {
        match self {
            Self::Name => Self::Value,
            Self::Value => Self::Age,
            Self::Age => Self::Quality,
            Self::Quality => Self::Name,
        }
    }

    /// Its name.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Value => "value",
            Self::Age => "age",
            Self::Quality => "quality",
        }
    }
}

/// All readings by gateway and channel.
#[derive(Default)]
pub(super) struct Readings {
    all: BTreeMap<(String, String), Trend>,
    /// Only readings whose name contains this text are shown.
    pub filter: String,
    /// The sort order.
    pub sort: Sort,
}

impl Readings {
    /// Adds a received reading.
    pub(super) fn add(&mut self, row: ReadingRow) {
        let key = (row.node.clone(), row.channel.clone());
        let trend =
            self.all.entry(key).or_insert_with(|| Trend { row: row.clone(), received_us: 0, values: VecDeque::new() });
        trend.values.extend(row.value);
        if trend.values.len() > MEMORY {
            trend.values.pop_front();
        }
        trend.row = row;
        trend.received_us = machine_micros();
    }

    /// The number of readings.
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// The filtered and sorted readings.
    pub(super) fn visible(&self) -> Vec<&Trend> {
        let filter = self.filter.to_lowercase();
        let mut trends: Vec<&Trend> = self.all.values().collect();
        trends.retain(|trend| format!("{}:{}", trend.row.node, trend.row.channel).to_lowercase().contains(&filter));

        let now_us = machine_micros();
        trends.sort_by(|a, b| {
            let first = match self.sort {
                Sort::Name => Ordering::Equal,
                Sort::Value => value(b).total_cmp(&value(a)),
                Sort::Age => b.age_ms(now_us).cmp(&a.age_ms(now_us)),
                Sort::Quality => a.row.is_good().cmp(&b.row.is_good()),
            };
            first.then_with(|| natural(&a.row.node, &b.row.node)).then_with(|| natural(&a.row.channel, &b.row.channel))
        });
        trends
    }
}

/// The value; a reading without one comes last.
fn value(trend: &Trend) -> f64 {
    trend.row.value.unwrap_or(f64::NEG_INFINITY)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readings() -> Readings {
        let mut readings = Readings::default();
        for (node, channel, value, quality, age) in [
            ("gw-10", "lobby/temp", 21.0, "good", 5000),
            ("gw-2", "lobby/temp", 23.0, "bad", 10),
            ("gw-2", "Freezer/temp", -19.5, "good", 100_000),
        ] {
            let text = format!(
                r#"{{"node":"{node}","region":"main","channel":"{channel}","value":{value},"unit":"K","sigma":null,
                    "quality":"{quality}","stamp":"0.0","time":"2026-01-01T00:00:00Z","age_ms":{age}}}"#
            );
            readings.add(serde_json::from_str(&text).unwrap());
        }
        readings
    }

    fn values(readings: &Readings) -> Vec<f64> {
        readings.visible().iter().filter_map(|trend| trend.row.value).collect()
    }

    #[test]
    fn readings_are_sorted_as_asked() {
        let mut readings = readings();
        let mut orders = Vec::new();
        for _ in 0..4 {
            orders.push((readings.sort.name(), values(&readings)));
            readings.sort = readings.sort.next();
        }
        assert_eq!(
            orders,
            [
                ("name", vec![-19.5, 23.0, 21.0]),
                ("value", vec![23.0, 21.0, -19.5]),
                ("age", vec![-19.5, 21.0, 23.0]),
                ("quality", vec![23.0, -19.5, 21.0]),
            ]
        );
        assert_eq!(readings.sort, Sort::Name);
    }

    #[test]
    fn a_filter_is_part_of_the_name() {
        let mut readings = readings();
        for (filter, expected) in [("freezer", vec![-19.5]), ("gw-10:", vec![21.0]), ("nothing", vec![])] {
            readings.filter = filter.into();
            assert_eq!(values(&readings), expected);
        }
        assert_eq!(readings.len(), 3);
    }
}
