//! Reads one page of history from this gateway's own store.
//!
//! It reads part after part, each of a bounded size, until the page is full. For spans of minutes or hours it reads the
//! stored rows, and samples only where there are newer ones.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::model::HistoryRow;
use crate::history::rows::{reading_row, stored_row, summary_row};
use crate::spans::Spans;
use sensorctl_core::fusion::kind::Kind as Quantity;
use sensorctl_core::id::{Channel, NodeId};
use sensorctl_core::message::history::HistoryReturn;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::series::{Due, Kind, Profile, Row, Series, Source, Span, Summarizer, Table};
use sensorctl_core::time::Wall;
use sensorctl_runtime::history::{History, SeriesFilter, SummaryQuery, Unsealed};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// Samples or rows that are read at a time, more or less.
const PART_RECORDS: usize = 20_000;
/// Samples read at a time from an hour that is partly pruned.
const RETAINED_SAMPLES: usize = 200_000;
/// Channels that the first part is assumed to have.
const CHANNELS_ASSUMED: usize = 500;
/// Successive lookback periods for the last value of a counter or switch.
const COUNTER_LOOKBACK: [u64; 4] = [HOUR, 2 * DAY, 32 * DAY, 400 * DAY];

/// A parsed history query.
#[derive(Clone)]
pub(crate) struct HistoryRequest {
    pub pattern: Pattern,
    pub since: Wall,
    pub until: Wall,
    pub every: Option<Spans>,
    pub limit: usize,
}

pub(crate) type Rows = Vec<(Wall, HistoryRow)>;

/// Returns a page's rows, and the start time of the next page, if any.
pub(crate) fn read(
    request: &HistoryRequest,
    region: &dyn Fn(&NodeId) -> String,
    store: &History,
    tails: Vec<HistoryReturn>,
) -> (Rows, Option<Wall>) {
    let wanted = |node: &NodeId, channel: &Channel| {
        !channel.is_system() && request.pattern.matches(&region(node), node.as_str(), &channel.written())
    };
    let reader = Reader { store, unsealed: &Unsealed::new(tails, &wanted), wanted: &wanted };
    let (rows, more) = match &request.every {
        Some(spans) => Summaries::read(request, spans, region, reader),
        None => readings(request, region, reader),
    };
    if rows.len() > request.limit { cut_off(rows, request.limit, more) } else { (rows, more) }
}

/// Reads the history in parts.
#[derive(Clone, Copy)]
struct Reader<'a> {
    store: &'a History,
    unsealed: &'a Unsealed,
    wanted: SeriesFilter<'a>,
}

/// The stored data of a time range.
#[derive(Default)]
struct Part {
    samples: Series,
    /// Rollups of the other channels, with their resolution.
    rows: Vec<(Table, Kind)>,
}

impl Reader<'_> {
    /// About `count` samples starting at `from`, or their rollups if pruned, and the time at which they end.
    fn finest(&self, from: Wall, until: Wall, count: usize) -> (Part, Wall) {
        let pruned = self.store.first_thinned(from, until);
        let Some((_, end)) = pruned.filter(|(begin, _)| *begin <= from) else {
            let to = pruned.map_or(until, |(begin, _)| begin);
            let (samples, to) = self.store.read_some(from, to, self.wanted, self.unsealed, count);
            return (Part { samples, rows: Vec::new() }, to);
        };
        let to = later(Span::Hour.start(from), HOUR).min(end).min(until);
        let (recent, _) = self.store.read_unsealed(from, to, self.wanted, self.unsealed, usize::MAX);
        let rows = |kind| {
            // Exclude rows that begin before the range.
            let mut rows =
                self.store.rows(Due { kind, from, to }, &SummaryQuery { wanted: self.wanted, recent: &recent });
            rows.values_mut().for_each(|rows| rows.retain(|row| row.from >= from));
            rows
        };
        let mut minutes = rows(Kind::Minute);
        let mut hours =
            if minutes.is_empty() || self.store.lacks_minutes(from, to) { rows(Kind::Hour) } else { Table::new() };
        // Retained channels, and those that were imported later, still have all their samples.
        let (mut samples, complete) = self.store.read_some(from, to, self.wanted, self.unsealed, RETAINED_SAMPLES);
        let to = if complete < to {
            Span::Minute.start(complete).max(later(Span::Minute.start(from), MINUTE)).min(to)
        } else {
            to
        };
        let first = Span::Minute.start(later(from, MINUTE - 1));
        let whole = Due { kind: Kind::Minute, from: first, to: Span::Minute.start(to).max(first) };
        samples.retain(|source, of_source| {
            of_source.retain(|sample| sample.time < to);
            let rows = minutes.get(source).map_or(&[][..], Vec::as_slice);
            self.store.summarizes(source, whole.part(rows), whole.part(of_source))
        });
        hours.retain(|source, _| !minutes.contains_key(source) && !samples.contains_key(source));
        minutes.retain(|source, rows| {
            rows.retain(|row| row.from < to);
            !samples.contains_key(source)
        });
        (Part { samples, rows: vec![(minutes, Kind::Minute), (hours, Kind::Hour)] }, to)
    }

    /// A limited number of rollups of `kind` starting at `from`, or finer records where no whole rollup fits.
    fn coarsest(&self, kind: Kind, from: Wall, until: Wall, rows: u64) -> (Part, Wall) {
        let (row, slot) = match kind {
            Kind::Raw => return self.finest(from, until, PART_RECORDS),
            Kind::Minute => (MINUTE, HOUR),
            Kind::Hour => (HOUR, DAY),
        };
        let floor = |time: Wall| Wall::from_millis(time.as_millis() / row * row);
        let to = later(from, rows.max(1).saturating_mul(row).min(8 * slot)).min(until);
        let (recent, to) = self.store.read_unsealed(from, to, self.wanted, self.unsealed, PART_RECORDS);
        let pruned = || self.store.first_thinned(from, to).is_some();
        // Where minute rollups are pruned too, hour rollups remain.
        if floor(from) != from || floor(to) == from || (kind == Kind::Minute && pruned()) {
            let end = if floor(from) == from && floor(to) > from { floor(to) } else { later(floor(from), row) };
            return self.finest(from, end.min(until), PART_RECORDS);
        }
        let time = Due { kind, from, to: floor(to) };
        let rows = self.store.rows(time, &SummaryQuery { wanted: self.wanted, recent: &recent });
        (Part { rows: vec![(rows, kind)], ..Part::default() }, time.to)
    }

    /// The first time from `from` on, and before `until`, for which data may be stored.
    fn next(&self, from: Wall, until: Wall, kind: Kind) -> Option<Wall> {
        let next = self.store.next_time(from, self.unsealed).filter(|next| *next < until)?;
        Some(if kind == Kind::Raw && self.store.first_thinned(next, later(next, 1)).is_none() {
            next
        } else {
            Span::Hour.start(next).max(from)
        })
    }
}

fn later(time: Wall, millis: u64) -> Wall {
    Wall::from_millis(time.as_millis().saturating_add(millis))
}

/// Reads until a page overflows or no readings remain.
fn readings(request: &HistoryRequest, region: &dyn Fn(&NodeId) -> String, reader: Reader<'_>) -> (Rows, Option<Wall>) {
    let mut rows = Rows::new();
    let mut at = request.since;
    while let Some(from) = reader.next(at, request.until, Kind::Raw) {
        let Some(lacking) = request.limit.checked_sub(rows.len()) else { return (rows, Some(from)) };
        let part;
        (part, at) = reader.finest(from, request.until, lacking.min(PART_RECORDS));
        let samples = part.samples;
        // Rows take five times the memory of samples, so convert only the samples that the page needs.
        let mut times: Vec<Wall> = samples.values().flatten().map(|sample| sample.time).collect();
        at = if times.len() > lacking + 1 { later(*times.select_nth_unstable(lacking).1, 1) } else { at };
        for (source, samples) in samples {
            let region = region(&source.0);
            let visible = samples.iter().filter(|it| it.time < at && !it.is_struck());
            rows.extend(visible.map(|sample| (sample.time, reading_row(&source, &region, sample))));
        }
        for (table, kind) in part.rows {
            for (source, stored) in table {
                let region = region(&source.0);
                rows.extend(
                    stored
                        .into_iter()
                        .filter(|row| row.from < at)
                        .map(|row| (row.from, stored_row(&source, &region, &row, kind))),
                );
            }
        }
    }
    (rows, None)
}

/// A page of summaries that is being filled.
struct Summaries<'a> {
    spans: &'a Spans,
    since: Wall,
    until: Wall,
    region: &'a dyn Fn(&NodeId) -> String,
    reader: Reader<'a>,
    rows: Rows,
    open: BTreeMap<Source, Open>,
}

/// A channel's unfinished span.
struct Open {
    summarizer: Summarizer,
    profile: Profile,
    end: Wall,
}

impl<'a> Summaries<'a> {
    fn read(
        request: &HistoryRequest,
        spans: &'a Spans,
        region: &'a dyn Fn(&NodeId) -> String,
        reader: Reader<'a>,
    ) -> (Rows, Option<Wall>) {
        let since = spans.around(request.since).0;
        let until = request.until;
        let mut page = Self { spans, since, until, region, reader, rows: Rows::new(), open: BTreeMap::new() };
        let mut lengths = [(Kind::Hour, HOUR), (Kind::Minute, MINUTE)].into_iter();
        let (kind, row) =
            lengths.find(|(_, row)| spans.begin_at_multiples_of(*row, since, until)).unwrap_or((Kind::Raw, 1));
        let mut at = since;
        let mut channels = CHANNELS_ASSUMED;
        while let Some(from) = reader.next(at, until, kind) {
            page.close(from);
            let Some(lacking) = request.limit.checked_sub(page.rows.len()) else {
                return (page.rows, Some(spans.around(from).0));
            };
            let needed = ((lacking / channels) as u64 + 1).saturating_mul(spans.millis() / row);
            let part;
            (part, at) = reader.coarsest(kind, from, until, needed.min((PART_RECORDS / channels) as u64));
            page.add(part);
            channels = page.open.len().max(channels / 8).max(1);
        }
        page.close(Wall::from_millis(u64::MAX));
        (page.rows, None)
    }

    fn add(&mut self, part: Part) {
        let table: Table = part.into_rows().collect();
        self.begin(&table);
        for (source, rows) in table {
            let Some(open) = self.open.get_mut(&source) else { continue };
            for row in rows {
                if row.from >= open.end {
                    self.rows.extend(open.close(&source, self.region, self.until));
                    let (start, end) = self.spans.around(row.from);
                    open.summarizer.restart(start);
                    open.end = end;
                }
                open.summarizer.add(&row);
            }
        }
    }

    /// Opens new channels, each with its last value before the page: that value may still be valid, and is the base of
    /// a counter's increase.
    fn begin(&mut self, table: &Table) {
        let mut new = BTreeSet::new();
        for (source, rows) in table.iter().filter(|(source, _)| !self.open.contains_key(*source)).collect::<Vec<_>>() {
            let profile = self
                .reader
                .store
                .profile(source, rows.iter().rev().find_map(|row| row.values.as_ref()?.unit.as_deref()));
            self.open.insert(
                source.clone(),
                Open { summarizer: Summarizer::new(profile, Wall::default()), profile, end: self.since },
            );
            new.insert(source.clone());
        }
        let ttl = new.iter().map(|source| self.open[source].profile.ttl_ms).max().unwrap_or(0);
        for back in [ttl].into_iter().chain(COUNTER_LOOKBACK.into_iter().filter(|back| *back > ttl)) {
            if new.is_empty() {
                break;
            }
            self.look_back(&new, back);
            new.retain(|source| {
                let Open { profile, summarizer, .. } = &self.open[source];
                let extremes =
                    table[source].iter().filter_map(|row| row.values.as_ref()).flat_map(|it| [it.min, it.max]);
                let is_switch = profile.may_be_switch && Quantity::by_values(extremes) == Quantity::State;
                (is_switch || profile.kind == Quantity::Counter) && summarizer.row(None).values.is_none()
            });
        }
        self.open
            .values_mut()
            .filter(|open| open.end == self.since)
            .for_each(|open| open.summarizer.restart(self.since));
    }

    fn look_back(&mut self, sources: &BTreeSet<Source>, millis: u64) {
        let wanted = |node: &NodeId, channel: &Channel| sources.contains(&(node.clone(), channel.clone()));
        let reader = Reader { wanted: &wanted, ..self.reader };
        let (kind, span) = if millis > HOUR { (Kind::Hour, Span::Hour) } else { (Kind::Minute, Span::Minute) };
        let mut at = span.start(Wall::from_millis(self.since.as_millis().saturating_sub(millis)));
        while let Some(from) = reader.next(at, self.since, kind) {
            let part;
            (part, at) = reader.coarsest(kind, from, self.since, (PART_RECORDS / sources.len()) as u64);
            for (source, rows) in part.into_rows() {
                self.open
                    .get_mut(&source)
                    .into_iter()
                    .for_each(|open| rows.iter().for_each(|row| open.summarizer.add(row)));
            }
        }
    }

    /// Closes finished spans, given that all data before `read` has been read.
    fn close(&mut self, read: Wall) {
        for (source, open) in self.open.iter_mut().filter(|(_, open)| open.end <= read) {
            self.rows.extend(open.close(source, self.region, self.until));
        }
    }
}

impl Open {
    /// The row of the span, if it has readings.
    fn close(
        &mut self,
        source: &Source,
        region: &dyn Fn(&NodeId) -> String,
        until: Wall,
    ) -> Option<(Wall, HistoryRow)> {
        if self.summarizer.is_empty() {
            return None;
        }
        let row = self.summarizer.row(Some(self.end.min(until)));
        let valid_until = self.summarizer.valid_until();
        self.summarizer.restart(self.end);
        let length = self.end.min(until).millis_after(row.from).unsigned_abs();
        Some((row.from, summary_row(source, &region(&source.0), &row, self.profile, valid_until, Some(length))))
    }
}

impl Part {
    /// Each sample as a row of its own.
    fn into_rows(self) -> impl Iterator<Item = (Source, Vec<Row>)> {
        let rows = self
            .samples
            .into_iter()
            .map(|(source, all)| (source, all.iter().filter(|it| !it.is_struck()).map(Row::from).collect()));
        self.rows.into_iter().flat_map(|(table, _)| table).chain(rows)
    }
}

/// Truncates rows to a page. Rows with equal times stay together, exceeding the limit if the page would otherwise be
/// empty.
fn cut_off(mut rows: Rows, limit: usize, more: Option<Wall>) -> (Rows, Option<Wall>) {
    rows.sort_unstable_by_key(|(time, _)| *time);
    let next = rows[limit].0;
    let fits = rows.partition_point(|(time, _)| *time < next);
    let end = if fits == 0 { rows.partition_point(|(time, _)| *time <= next) } else { fits };
    let next = rows.get(end).map(|(time, _)| *time).or(more);
    rows.truncate(end);
    (rows, next)
}

#[cfg(test)]
mod tests;
