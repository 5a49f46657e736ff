//! Rows: rollups of a minute or an hour of samples.

pub(crate) mod detail;

use smol_str::SmolStr;

use super::bits::{Reader, Writer};
use super::directory::Label;
use super::payload::{Labels, Record};
use super::{Dated, SeriesError, Table, arrange, column, numbers};
use sensorctl_values::reading::Quality;
use sensorctl_values::time::Wall;

use detail::Detail;

/// Length of a row, which begins at a full minute or hour in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    Minute,
    Hour,
}

impl Span {
    /// When the minute or hour begins that holds this time.
    pub fn start(self, time: Wall) -> Wall {
        let length = match self {
            Self::Minute => 60_000,
            Self::Hour => 3_600_000,
        };
        Wall::from_millis(time.as_millis() / length * length)
    }
}

/// A channel's rollup for a minute or an hour.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Its beginning.
    pub from: Wall,
    /// Number of excluded samples: not good, or in a unit that does not convert to the last one.
    pub missing: u64,
    /// The summary of the other samples; `None` if there are none.
    pub values: Option<Summary>,
    /// `None` in rows that early builds of 0.1.0 stored.
    pub detail: Option<Detail>,
}

/// The aggregate of the good values, in the unit of the last one.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// How many there are; never 0 in a stored row.
    pub count: u64,
    pub min: f64,
    pub max: f64,
    /// The time-weighted mean. Stored rows round it to more decimals than `min`, `max` and `last` have: three more if
    /// those are integers, as for switches, otherwise one for minutes and two for hours. Further digits are noise, and
    /// would dominate a row's size.
    pub mean: f64,
    /// The latest one.
    pub last: f64,
    /// The largest uncertainty that was stated for any. That of the mean is never larger, however the errors depend on
    /// each other.
    pub sigma: Option<f64>,
    /// The unit of all values.
    pub unit: Option<SmolStr>,
}

/// Adds the rows of another chain. Of two rows for the same time, the one with more samples wins: the chains have the
/// same data, but one may have gaps.
pub fn merge_chain(into: &mut Table, other: Table) {
    for (source, rows) in other {
        let all = into.entry(source).or_default();
        // Mostly one chain alone has the channel, and rows are too large to be copied for nothing.
        if all.is_empty() && rows.is_sorted_by(|a, b| a.from < b.from) {
            *all = rows;
            continue;
        }

        all.extend(rows);
        all.sort_by_key(|row| (row.from, row.samples()));
        arrange(all);
    }
}

impl Row {
    /// The increase of a counter since the last value before this row, or else since the row's first value.
    pub fn increase(&self) -> Option<f64> {
        let (values, detail) = self.values.as_ref().zip(self.detail)?;
        let (first, resets) = detail.counter_state(values);
        Some(values.last - first + resets)
    }

    /// The number of samples that it sums up or leaves out.
    pub fn samples(&self) -> u64 {
        self.missing.saturating_add(self.values.as_ref().map_or(0, |values| values.count))
    }
}

impl Dated for Row {
    #[inline]
    fn time(&self) -> Wall {
        self.from
    }
}

impl Record for Row {
    const KIND: u8 = 1;

    #[inline]
    fn label(&self) -> Label<&str> {
        let values = self.values.as_ref();
        Label {
            unit: values.and_then(|values| values.unit.as_deref()),
            has_value: values.is_some(),
            has_sigma: values.is_some_and(|values| values.sigma.is_some()),
            note: None,
            quality: Quality::Good,
        }
    }

    #[inline]
    fn blank(from: Wall, label: &Label<SmolStr>) -> Self {
        let sigma = label.has_sigma.then_some(0.0);
        let unit = label.unit.clone();
        let values = Summary { count: 0, min: 0.0, max: 0.0, mean: 0.0, last: 0.0, sigma, unit };
        Self { from, missing: 0, values: label.has_value.then_some(values), detail: None }
    }

    fn put_numbers(rows: &[Self], bits: &mut Writer) {
        let all: Vec<&Summary> = rows.iter().filter_map(|row| row.values.as_ref()).collect();
        column::put(&rows.iter().map(|row| row.missing as i64).collect::<Vec<_>>(), bits);
        column::put(&all.iter().map(|values| values.count as i64).collect::<Vec<_>>(), bits);
        let numbers = |number: fn(&Summary) -> f64| all.iter().map(|values| number(values)).collect();
        // With few samples per minute the four are often equal, so their deltas from the minimum are zero.
        let columns = [numbers(|v| v.min), numbers(|v| v.max), numbers(|v| v.mean), numbers(|v| v.last)];
        numbers::put(&columns, bits);
        numbers::put(&[all.iter().filter_map(|values| values.sigma).collect()], bits);
    }

    fn take_numbers(rows: &mut [Self], labels: &Labels<'_>, bits: &mut Reader) -> Result<(), SeriesError> {
        let missing = column::take_window(bits, &labels.window)?;
        for (row, missing) in rows.iter_mut().zip(missing) {
            row.missing = missing as u64;
        }

        let mut all: Vec<&mut Summary> = rows.iter_mut().filter_map(|row| row.values.as_mut()).collect();

        let with_values = labels.window_of(|label| label.has_value);
        let counts = column::take_window(bits, &with_values)?;
        let [min, max, mean, last] = numbers::take(bits, &with_values)?;
        for (i, values) in all.iter_mut().enumerate() {
            values.count = counts[i] as u64;
            values.min = min[i];
            values.max = max[i];
            values.mean = mean[i];
            values.last = last[i];
        }

        let slots = all.into_iter().filter_map(|values| values.sigma.as_mut());
        let [sigmas] = numbers::take(bits, &labels.window_of(|label| label.has_value && label.has_sigma))?;
        for (slot, sigma) in slots.zip(sigmas) {
            *slot = sigma;
        }
        Ok(())
    }
}
