//! One page of the past, from what this gateway keeps itself.
//!
//! For times of a minute or longer it reads what is summed up already, and the samples only where there are newer ones. If
//! the samples are gone, it gives the minutes or hours that are left of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::model::HistoryRow;
use crate::api::rfc3339;
use sensorctl_core::id::{Channel, NodeId};
use sensorctl_core::keeping::Piece;
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::reading::Quality;
use sensorctl_core::series;
use sensorctl_core::series::{Due, Kind, Picker, Row, Sample, Series, Source, Summary};
use sensorctl_core::time::Wall;
use sensorctl_runtime::history::{History, SeriesFilter, SummaryQuery};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// Rows of minutes or hours that are read at a time, more or less.
const PART_ROWS: u64 = 200_000;

/// A question, understood.
#[derive(Clone)]
pub(super) struct HistoryRequest {
    pub pattern: Pattern,
    pub since: Wall,
    pub until: Wall,
    pub every: Option<u64>,
    pub limit: usize,
}

pub(super) type Rows = Vec<(Wall, HistoryRow)>;
pub(super) type Recent = (Vec<Arc<Piece>>, Series);

/// What is in no block yet.
pub(super) fn recent(node: &Node) -> Option<Recent> {
    let (pieces, fresh) = node.history()?.recent();
    Some((pieces, fresh.clone()))
}

/// The samples of the wanted channels that are in no block yet.
fn unsealed((pieces, mut fresh): Recent, wanted: SeriesFilter<'_>) -> Series {
    fresh.retain(|(node, channel), _| wanted(node, channel));
    let mut picker = Picker::new(wanted);
    let all = pieces.into_iter().filter_map(|piece| picker.unpack(&piece.samples).ok()).chain([fresh]);
    // They come in order of time, or nearly so: that is quick to arrange. Of two of one time, the later one stays.
    let mut series = Series::new();
    for (source, mut samples) in all.flatten() {
        series.entry(source).or_default().append(&mut samples);
    }
    series.values_mut().for_each(series::arrange);
    series
}

/// Reads part after part until a page is full. Returns the rows, and from when on there are more.
pub(super) fn read(
    asked: &HistoryRequest,
    region: &dyn Fn(&NodeId) -> String,
    store: &History,
    recent: Recent,
) -> (Rows, Option<Wall>) {
    let wanted = |node: &NodeId, channel: &Channel| {
        !channel.is_system() && asked.pattern.matches(&region(node), node.as_str(), &channel.written())
    };
    let recent = unsealed(recent, &wanted);
    let question = SummaryQuery { wanted: &wanted, recent: &recent };
    let mut page = Page { asked, region, rows: Rows::new(), open: BTreeMap::new(), sources: 1 };
    let mut from = page.start(asked.since);
    while from < asked.until {
        let part = page.next_part(store, from);
        page.add(store, part, &question);
        let to = part.to;
        page.close(to);
        if page.rows.len() > asked.limit {
            let cut = page.start(to);
            return cut_off(page.rows, asked.limit, (to < asked.until).then_some(cut));
        }
        from = to;
    }
    (page.rows, None)
}

/// A page that is being filled.
struct Page<'a> {
    asked: &'a HistoryRequest,
    region: &'a dyn Fn(&NodeId) -> String,
    rows: Rows,
    /// Of each channel the time that is not over yet.
    open: BTreeMap<Source, (Wall, Sum)>,
    /// Channels that the last part had.
    sources: u64,
}

impl Page<'_> {
    /// When the time begins that is summed up with this one.
    fn start(&self, time: Wall) -> Wall {
        let every = self.asked.every.unwrap_or(1);
        Wall::from_millis(time.as_millis() / every * every)
    }

    /// What to read next, and from what: the coarsest rows that fit, as far as they are whole.
    fn next_part(&self, store: &History, from: Wall) -> Due {
        let (kind, row, slot) = match self.asked.every {
            Some(every) if every % HOUR == 0 => (Kind::Hour, HOUR, DAY),
            Some(every) if every % MINUTE == 0 => (Kind::Minute, MINUTE, HOUR),
            _ => (Kind::Raw, 1, 1),
        };
        let whole = self.asked.until.as_millis() / row * row;
        if kind == Kind::Raw || from.as_millis() >= whole {
            return Due { kind: Kind::Raw, from, to: store.part(from, self.asked.until) };
        }
        // No more than the page still needs.
        let lacking = (self.asked.limit + 1).saturating_sub(self.rows.len()) as u64;
        let needed = lacking.div_ceil(self.sources).saturating_mul(self.asked.every.unwrap_or(1));
        let length = needed.min(PART_ROWS / self.sources * row).max(slot);
        let to = (from.as_millis().saturating_add(length) / slot * slot).min(whole);
        Due { kind, from, to: Wall::from_millis(to) }
    }

    fn add(&mut self, store: &History, part: Due, question: &SummaryQuery<'_>) {
        if part.kind != Kind::Raw {
            let rows = store.rows(part, question);
            self.sources = (rows.len() as u64).max(1);
            return rows.into_iter().for_each(|(source, rows)| self.add_sums(source, of_rows(rows)));
        }
        let mut samples = store.read(part.from, part.to, question.wanted);
        let recent = question.recent.iter();
        series::merge(&mut samples, recent.map(|(source, all)| (source.clone(), part.part(all).to_vec())).collect());
        let mut sums: BTreeMap<Source, Vec<(Wall, Sum)>> = BTreeMap::new();
        for time in store.thinned(part) {
            // What is left of the samples is part of the rows.
            for samples in samples.values_mut() {
                samples.retain(|sample| !(time.from..time.to).contains(&sample.time));
            }
            let mut rows = store.rows(time, question);
            if rows.is_empty() {
                rows = store.rows(Due { kind: Kind::Hour, ..time }, question);
            }
            rows.into_iter().for_each(|(source, rows)| sums.entry(source).or_default().extend(of_rows(rows)));
        }
        for (source, samples) in samples {
            if self.asked.every.is_none() {
                let region = (self.region)(&source.0);
                self.rows.extend(samples.iter().map(|sample| (sample.time, row(&source, &region, sample))));
                continue;
            }
            let each = samples.into_iter().filter_map(|sample| {
                let values = Row::from(&sample).values?;
                Some((sample.time, Sum::of(values, sample.quality, sample.note)))
            });
            match sums.get_mut(&source) {
                Some(sums) => sums.extend(each),
                None => self.add_sums(source, each),
            }
        }
        for (source, mut sums) in sums {
            sums.sort_by_key(|(time, _)| *time);
            self.add_sums(source, sums);
        }
    }

    /// Adds what a channel says of ascending times.
    fn add_sums(&mut self, source: Source, sums: impl IntoIterator<Item = (Wall, Sum)>) {
        if self.asked.every.is_none() {
            let rows: Vec<_> = sums.into_iter().filter_map(|(time, sum)| self.summed_up(time, &source, sum)).collect();
            return self.rows.extend(rows);
        }
        let mut open = self.open.remove(&source);
        for (time, sum) in sums {
            let start = self.start(time);
            match &mut open {
                Some((since, held)) if *since == start => held.add(sum),
                _ => {
                    let whole = open.replace((start, sum));
                    let row = whole.and_then(|(start, sum)| self.summed_up(start, &source, sum));
                    self.rows.extend(row);
                }
            }
        }
        self.open.extend(open.map(|open| (source, open)));
    }

    /// Everything until here is read. The time in which that is may go on in the next part.
    fn close(&mut self, to: Wall) {
        let (cut, is_all) = (self.start(to), to >= self.asked.until);
        let whole: Vec<_> = self.open.extract_if(.., |_, (start, _)| *start < cut || is_all).collect();
        for (source, (start, sum)) in whole {
            let row = self.summed_up(start, &source, sum);
            self.rows.extend(row);
        }
    }

    /// The row for the time that begins at `start`; `None` without any value.
    fn summed_up(&self, start: Wall, source: &Source, sum: Sum) -> Option<(Wall, HistoryRow)> {
        let values = sum.values?;
        let row = HistoryRow {
            time: rfc3339(start),
            node: source.0.to_string(),
            region: (self.region)(&source.0),
            channel: source.1.to_string(),
            value: Some(sum.total / values.count as f64),
            unit: values.unit.map(Into::into),
            sigma: values.sigma,
            quality: sum.quality.as_str().to_owned(),
            note: sum.note.map(Into::into),
            min: Some(values.min),
            max: Some(values.max),
            last: Some(values.last),
            count: Some(values.count),
        };
        Some((start, row))
    }
}

fn of_rows(rows: Vec<Row>) -> impl Iterator<Item = (Wall, Sum)> {
    rows.into_iter().filter_map(|row| Some((row.from, Sum::of(row.values?, Quality::Good, None))))
}

/// Cuts rows to a page. All rows of one time stay together, on this page or, if that would be empty, beyond its limit.
fn cut_off(mut rows: Rows, limit: usize, more: Option<Wall>) -> (Rows, Option<Wall>) {
    rows.sort_by_key(|(time, _)| *time);
    let next = rows[limit].0;
    let fits = rows.partition_point(|(time, _)| *time < next);
    let end = if fits == 0 { rows.partition_point(|(time, _)| *time <= next) } else { fits };
    let next = rows.get(end).map(|(time, _)| *time).or(more);
    rows.truncate(end);
    (rows, next)
}

fn row((node, channel): &Source, region: &str, sample: &Sample) -> HistoryRow {
    HistoryRow {
        time: rfc3339(sample.time),
        node: node.to_string(),
        region: region.to_owned(),
        channel: channel.to_string(),
        value: sample.value,
        unit: sample.unit.as_ref().map(ToString::to_string),
        sigma: sample.sigma,
        quality: sample.quality.as_str().to_owned(),
        note: sample.note.as_ref().map(ToString::to_string),
        ..HistoryRow::default()
    }
}

/// What the values of a time come to. Values of another unit than the last one are left out.
#[derive(Default)]
struct Sum {
    /// The summary of the values, without their mean.
    values: Option<Summary>,
    total: f64,
    /// Those of the last value.
    quality: Quality,
    note: Option<smol_str::SmolStr>,
}

impl Sum {
    fn of(values: Summary, quality: Quality, note: Option<smol_str::SmolStr>) -> Self {
        Self { total: values.mean * values.count as f64, values: Some(values), quality, note }
    }

    fn add(&mut self, mut later: Self) {
        if let (Some(held), Some(values)) = (&self.values, &mut later.values)
            && held.unit == values.unit
        {
            later.total += self.total;
            values.count += held.count;
            (values.min, values.max) = (values.min.min(held.min), values.max.max(held.max));
            values.sigma = values.sigma.into_iter().chain(held.sigma).reduce(f64::max);
        }
        *self = later;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::reading::Reading;

    #[test]
    fn a_page_ends_between_two_times() {
        let at = |time: &u64| (Wall::from_millis(*time), HistoryRow::default());
        let times = |rows: &[u64], limit| {
            let (rows, next) = cut_off(rows.iter().map(at).collect(), limit, Some(Wall::from_millis(99)));
            (rows.len(), next.map(Wall::as_millis))
        };
        assert_eq!(times(&[1, 2, 2, 3], 2), (1, Some(2)), "both of one time come on the next page");
        assert_eq!(times(&[2, 2, 2, 3], 1), (3, Some(3)), "more than a page of one time");
        assert_eq!(times(&[2, 2, 2], 1), (3, Some(99)));
    }

    #[test]
    fn a_sum_is_of_one_unit_alone() {
        let mut sum = Sum::default();
        for (value, unit) in [(293.0, "K"), (20.0, "°C"), (22.0, "°C")] {
            let reading = Reading { unit: Some(unit.into()), ..Reading::new(value, Wall::from_millis(5)) };
            sum.add(Sum::of(Row::from(&Sample::from(&reading)).values.unwrap(), reading.quality, None));
        }
        let values = sum.values.unwrap();
        assert_eq!((sum.total / 2.0, values.min, values.max, values.count), (21.0, 20.0, 22.0, 2));
    }
}
