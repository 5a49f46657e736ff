//! The raw values of sensors over a period of the history, one for each span of time.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::client::Client;
use crate::error::CliError;
use crate::verbs::get::pages::{Pages, PastArgs};
use sensorctl_api::model::HistoryRow;
use sensorctl_fusion::units::Conversion;
use sensorctl_values::reading::note::Note;

/// A period of the history, cut into spans.
#[derive(Clone, Copy)]
pub(super) struct Period {
    pub since: Timestamp,
    pub until: Timestamp,
    pub every_ms: i64,
}

/// The values of one sensor.
#[derive(Default)]
pub(super) struct Series {
    /// The sensor's latest unit. All values are in this unit.
    pub unit: Option<String>,
    /// The sensor's latest reported standard uncertainty.
    pub sigma: Option<f64>,
    /// Values by span index, counted from the Unix epoch.
    pub values: BTreeMap<i64, f64>,
}

impl Period {
    /// The series of the sensors that match a pattern, by `NODE:CHANNEL`. Means of angles are wrong across north, so
    /// `is_angle` takes one reading of each span.
    pub(super) async fn read(
        &self,
        client: &Client,
        pattern: &str,
        is_angle: bool,
    ) -> Result<BTreeMap<String, Series>, CliError> {
        let mut spans = Spans::default();
        let is_complete = !is_angle && self.each(client, pattern, true, |row| spans.take(self, row, false)).await?;
        if !is_complete {
            // Means may exclude the readings of a sensor that is marked as drifting. That sensor needs a new record
            // most, so fetch the individual readings.
            let mut single = Spans::default();
            self.each(client, pattern, false, |row| single.take(self, row, is_angle)).await?;
            spans.0.extend(single.0);
        }
        Ok(spans.into_series())
    }

    /// Visits every row, or the mean of every span. Returns whether there were any and all were good.
    async fn each(
        &self,
        client: &Client,
        pattern: &str,
        is_summed: bool,
        mut take: impl FnMut(HistoryRow),
    ) -> Result<bool, CliError> {
        let every = is_summed.then(|| format!("{}ms", self.every_ms));
        let past = PastArgs { begin: Some(self.since.into()), until: Some(self.until), every };
        let mut pages = Pages::new(client, pattern, &past, self.since);

        let mut are_good = None;
        while let Some(page) = pages.next().await? {
            for row in page.rows {
                *are_good.get_or_insert(true) &= row.is_good() && row.value.is_some();
                take(row);
            }
        }

        if !pages.silent.is_empty() {
            let missing = format!("no gateway that stores the readings of {} answers", pages.silent.join(", "));
            return Err(CliError::unreachable(missing).hint("calibrate again once `sensorctl status` shows them"));
        }
        Ok(are_good == Some(true))
    }
}

/// The values of each sensor and span.
#[derive(Default)]
struct Spans(BTreeMap<(String, i64), Sum>);

struct Sum {
    sum: f64,
    count: f64,
    unit: Option<String>,
    sigma: Option<f64>,
}

impl Spans {
    fn take(&mut self, period: &Period, row: HistoryRow, first_only: bool) {
        let drifts = row.count.is_none() && row.note.as_deref().map(Note::parse).is_some_and(Note::is_drift);
        let usable = if row.is_good() || drifts { row.value } else { None };
        let (Some(value), Ok(time)) = (usable, row.time.parse::<Timestamp>()) else {
            return;
        };

        let key = (format!("{}:{}", row.node, row.channel), time.as_millisecond().div_euclid(period.every_ms));
        let Sum { sum, count, unit, .. } =
            self.0.entry(key).or_insert_with(|| Sum { sum: 0.0, count: 0.0, unit: row.unit.clone(), sigma: row.sigma });
        let is_full = first_only && *count > 0.0;
        if *unit == row.unit && !is_full {
            *sum += value;
            *count += 1.0;
        }
    }

    fn into_series(self) -> BTreeMap<String, Series> {
        let mut all: BTreeMap<String, Series> = BTreeMap::new();
        for ((name, span), Sum { sum, count, unit, sigma }) in self.0.into_iter().rev() {
            let series =
                all.entry(name).or_insert_with(|| Series { unit: unit.clone(), sigma, values: BTreeMap::new() });
            if let Some(conversion) = between(unit.as_deref(), series.unit.as_deref()) {
                series.values.insert(span, conversion.value(sum / count));
            }
        }
        all
    }
}

impl Series {
    /// The sensor's value in each of these spans, after the unit conversion.
    pub(super) fn column(&self, spans: &BTreeSet<i64>, conversion: Conversion) -> Vec<Option<f64>> {
        spans.iter().map(|span| self.values.get(span).map(|value| conversion.value(*value))).collect()
    }
}

/// The conversion between two units, either of which may be none.
pub(super) fn between(from: Option<&str>, to: Option<&str>) -> Option<Conversion> {
    Conversion::between(from, to.unwrap_or_default()).ok()
}
