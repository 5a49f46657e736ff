//! Rows: what a minute or an hour of samples comes to.
//!
//! Hours are always made from minutes, so that they are the same whether the samples are still there or not.

use smol_str::SmolStr;

use super::bits::{Reader, Writer};

use super::directory::Label;
use super::payload::Record;
use super::{Dated, Sample, SeriesError, Table, arrange, column, numbers};
use crate::reading::Quality;
use crate::time::Wall;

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

/// What a channel said within a minute or an hour.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Its beginning.
    pub from: Wall,
    /// Samples that count for nothing else here: without a value, or in another unit than the last one.
    pub missing: u64,
    /// What the others come to; `None` if there are none.
    pub values: Option<Summary>,
}

/// Values of one unit, summed up.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// How many there are; never 0.
    pub count: u64,
    pub min: f64,
    pub max: f64,
    /// Their mean, rounded to more decimal places than `min`, `max` and `last` have: one more in a minute, two in an
    /// hour. The rest is noise, and would take most of a row's bytes.
    pub mean: f64,
    /// The latest one.
    pub last: f64,
    /// The largest uncertainty that was stated for any. That of the mean is never larger, however the errors depend on
    /// each other.
    pub sigma: Option<f64>,
    /// Unit of them all.
    pub unit: Option<SmolStr>,
}

/// Sums up samples, which must be in order.
pub fn rows(samples: &[Sample], span: Span) -> Vec<Row> {
    let minute = |sample: &Sample| Span::Minute.start(sample.time);
    let minutes = samples.chunk_by(|a, b| minute(a) == minute(b)).map(|samples| {
        let parts: Vec<Row> = samples.iter().map(Row::from).collect();
        joined(minute(&samples[0]), Span::Minute, &parts)
    });
    match span {
        Span::Minute => minutes.collect(),
        Span::Hour => coarser(&minutes.collect::<Vec<_>>(), Span::Hour),
    }
}

/// Sums up rows, which must be in order: hours from minutes. Several of one minute become one, so late readings can be
/// added to a row whose samples are gone; `last` is then that of the row given last.
pub fn coarser(rows: &[Row], span: Span) -> Vec<Row> {
    let groups = rows.chunk_by(|a, b| span.start(a.from) == span.start(b.from));
    groups.map(|rows| joined(span.start(rows[0].from), span, rows)).collect()
}

/// Adds the rows of another chain. If both have one of the same time, that of more samples stays: chains tell the same,
/// but one may have missed some.
pub fn fuller(into: &mut Table, other: Table) {
    for (source, rows) in other {
        let all = into.entry(source).or_default();
        all.extend(rows);
        all.sort_by_key(|row| (row.from, row.samples()));
        arrange(all);
    }
}

impl Row {
    fn samples(&self) -> u64 {
        self.missing.saturating_add(self.values.as_ref().map_or(0, |values| values.count))
    }
}

impl From<&Sample> for Row {
    fn from(sample: &Sample) -> Self {
        let values = sample.value.map(|value| Summary {
            count: 1,
            min: value,
            max: value,
            mean: value,
            last: value,
            sigma: sample.sigma,
            unit: sample.unit.clone(),
        });
        Self { from: sample.time, missing: values.is_none().into(), values }
    }
}

/// One row for several.
fn joined(from: Wall, span: Span, rows: &[Row]) -> Row {
    let all = || rows.iter().filter_map(|row| row.values.as_ref());
    let missing: u64 = rows.iter().map(|row| row.missing).fold(0, u64::saturating_add);
    let Some(last) = all().next_back() else { return Row { from, missing, values: None } };
    let (same, others): (Vec<_>, Vec<_>) = all().partition(|values| values.unit == last.unit);
    let count = |all: &[&Summary]| all.iter().map(|values| values.count).fold(0, u64::saturating_add);
    let least = |a: f64, b: f64| if b.total_cmp(&a).is_lt() { b } else { a };
    let largest = |a: f64, b: f64| if b.total_cmp(&a).is_gt() { b } else { a };
    let mut values = Summary { count: count(&same), ..last.clone() };
    for part in &same {
        values.min = least(values.min, part.min);
        values.max = largest(values.max, part.max);
        values.sigma = values.sigma.into_iter().chain(part.sigma).reduce(largest);
    }
    values.mean = mean(&same, &values, span);
    Row { from, missing: missing.saturating_add(count(&others)), values: Some(values) }
}

/// The mean of several rows, rounded as [`Summary::mean`] says. `all` has the rest of their summary.
fn mean(parts: &[&Summary], all: &Summary, span: Span) -> f64 {
    let count = all.count as f64;
    let sum: f64 = parts.iter().map(|part| part.mean * part.count as f64).sum();
    // Numbers near the largest there is are divided first, as their sum is infinite.
    let shares = || parts.iter().map(|part| part.mean * (part.count as f64 / count)).sum();
    let mean = if sum.is_finite() { sum / count } else { shares() };
    let more = if span == Span::Minute { 1 } else { 2 };
    let places = numbers::places([all.min, all.max, all.last].iter());
    let rounded = places.and_then(|places| numbers::rounded(mean, places + more)).unwrap_or(mean);
    rounded.max(all.min).min(all.max)
}

impl Dated for Row {
    fn time(&self) -> Wall {
        self.from
    }
}

impl Record for Row {
    const KIND: u8 = 1;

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

    fn blank(from: Wall, label: &Label<SmolStr>) -> Self {
        let (sigma, unit) = (label.has_sigma.then_some(0.0), label.unit.clone());
        let values = Summary { count: 0, min: 0.0, max: 0.0, mean: 0.0, last: 0.0, sigma, unit };
        Self { from, missing: 0, values: label.has_value.then_some(values) }
    }

    fn put_numbers(rows: &[Self], bits: &mut Writer) {
        let all: Vec<&Summary> = rows.iter().filter_map(|row| row.values.as_ref()).collect();
        column::put(&rows.iter().map(|row| row.missing as i64).collect::<Vec<_>>(), bits);
        column::put(&all.iter().map(|values| values.count as i64).collect::<Vec<_>>(), bits);
        let numbers = |number: fn(&Summary) -> f64| all.iter().map(|values| number(values)).collect();
        // Few samples a minute are often equal: then the others are no distance from the least.
        let columns = [numbers(|v| v.min), numbers(|v| v.max), numbers(|v| v.mean), numbers(|v| v.last)];
        numbers::put(&columns, bits);
        numbers::put(&[all.iter().filter_map(|values| values.sigma).collect()], bits);
    }

    fn take_numbers(rows: &mut [Self], bits: &mut Reader) -> Result<(), SeriesError> {
        let missing = column::take(bits, rows.len())?;
        rows.iter_mut().zip(missing).for_each(|(row, missing)| row.missing = missing as u64);
        let mut all: Vec<&mut Summary> = rows.iter_mut().filter_map(|row| row.values.as_mut()).collect();
        let counts = column::take(bits, all.len())?;
        let [min, max, mean, last] = numbers::take(bits, all.len())?;
        for (i, values) in all.iter_mut().enumerate() {
            values.count = counts[i] as u64;
            (values.min, values.max, values.mean, values.last) = (min[i], max[i], mean[i], last[i]);
        }
        let places: Vec<&mut f64> = all.into_iter().filter_map(|values| values.sigma.as_mut()).collect();
        let [sigmas] = numbers::take(bits, places.len())?;
        places.into_iter().zip(sigmas).for_each(|(place, sigma)| *place = sigma);
        Ok(())
    }
}
