//! Reads one page of history from this gateway's own store.
//!
//! It reads part after part, each of a bounded size, until the page is full. For spans of minutes or hours it reads the
//! stored rows, and samples only where there are newer ones.

mod summaries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::history::rows::{ReadingRows, stored_row};
use crate::spans::Spans;
use sensorctl_api::history_page::PageRow;
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_runtime::history::{ChannelSearch, History, SeriesFilter, SummaryQuery, Unsealed, part_records};
use sensorctl_series::{Due, Kind, Profile, Row, Sample, Series, Source, Span, Table};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// Samples read at a time from an hour that is partly pruned.
const RETAINED_SAMPLES: usize = 200_000;

/// A parsed history query.
#[derive(Clone)]
pub(crate) struct HistoryRequest {
    pub pattern: Pattern,
    pub since: Wall,
    pub until: Wall,
    pub every: Option<Spans>,
    pub limit: usize,
    /// The present. No value holds in a span that begins later, so a page that does reads nothing before its start.
    pub now: Wall,
    /// Whether the rows of struck readings have their values.
    pub has_struck_values: bool,
    /// Sensors whose rows are not needed. Other gateways are not told, and answer with them.
    pub unneeded: Arc<BTreeSet<Source>>,
}

pub(crate) type Rows = Vec<PageRow>;

/// Returns a page's rows, and the start time of the next page, if any. `live_channels` is the number of matching
/// sensors that have a latest reading. Only the cost depends on it.
pub(crate) fn read(
    request: &HistoryRequest,
    region: &dyn Fn(&NodeId) -> String,
    store: &History,
    tails: Vec<HistoryReturn>,
    live_channels: usize,
) -> (Rows, Option<Wall>) {
    let wanted = |node: &NodeId, channel: &Channel| {
        !channel.is_system()
            && !channel.as_str().starts_with(sensorctl_values::pattern::LOAD_PREFIX)
            && request.pattern.matches(&region(node), node.as_str(), &channel.written())
            && (request.unneeded.is_empty() || !request.unneeded.contains(&(node.clone(), channel.clone())))
    };
    // Summaries also depend on readings before and after their spans.
    let needed = if request.every.is_some() {
        Wall::default()..Wall::from_millis(u64::MAX)
    } else {
        request.since..request.until
    };
    let reader = Reader { store, unsealed: &Unsealed::new(tails, &wanted, needed), wanted: &wanted, live_channels };
    let (rows, more) = match &request.every {
        Some(spans) => summaries::read(request, spans, region, reader),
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
    live_channels: usize,
}

/// The stored data of a time range.
#[derive(Default)]
struct Part {
    samples: Series,
    /// Rollups of the other channels, with their resolution.
    rows: Vec<(Table, Kind)>,
    /// Whether the samples of those rollups are gone.
    is_pruned: bool,
}

impl Reader<'_> {
    /// About `count` samples starting at `from`, or their rollups if pruned, and the time at which they end.
    fn finest(&self, from: Wall, until: Wall, count: usize) -> (Part, Wall) {
        let pruned = self.store.first_pruned(from, until);
        let Some((_, end)) = pruned.filter(|(begin, _)| *begin <= from) else {
            let to = pruned.map_or(until, |(begin, _)| begin);
            let (samples, to) = self.store.read_some(from, to, self.wanted, self.unsealed, count);
            return (Part { samples, ..Part::default() }, to);
        };

        let to = later(Span::Hour.start(from), HOUR).min(end).min(until);
        let (recent, _) = self.store.read_unsealed(from, to, self.wanted, self.unsealed, usize::MAX);
        let rows = |kind| {
            // Exclude rows that begin before the range.
            let mut rows = self.store.rows(
                Due { kind, from, to },
                &SummaryQuery { wanted: self.wanted, recent: &recent, channels: self.live_channels },
            );
            for rollups in rows.values_mut() {
                rollups.retain(|row| row.from >= from);
            }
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

        // Each channel keeps only its finest complete data: samples, else minutes, else hours.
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

        (Part { samples, rows: vec![(minutes, Kind::Minute), (hours, Kind::Hour)], is_pruned: true }, to)
    }

    /// A limited number of rollups of `kind` starting at `from`, or finer records where no whole rollup fits.
    fn coarsest(&self, kind: Kind, from: Wall, until: Wall, rows: u64) -> (Part, Wall) {
        let records = part_records(self.live_channels);
        let (row, slot) = match kind {
            Kind::Raw => return self.finest(from, until, records),
            Kind::Minute => (MINUTE, HOUR),
            Kind::Hour => (HOUR, DAY),
        };
        let floor = |time: Wall| Wall::from_millis(time.as_millis() / row * row);
        let to = later(from, rows.max(1).saturating_mul(row).min(8 * slot)).min(until);
        let (recent, to) = self.store.read_unsealed(from, to, self.wanted, self.unsealed, records);

        let has_whole_rollup = floor(from) == from && floor(to) != from;
        // Where minute rollups are pruned too, hour rollups remain.
        if !has_whole_rollup || (kind == Kind::Minute && self.store.first_pruned(from, to).is_some()) {
            let end = if floor(from) == from && floor(to) > from { floor(to) } else { later(floor(from), row) };
            return self.finest(from, end.min(until), records);
        }

        let time = Due { kind, from, to: floor(to) };
        let mut rows =
            self.store.rows(time, &SummaryQuery { wanted: self.wanted, recent: &recent, channels: self.live_channels });
        if kind == Kind::Hour {
            self.follow_ttl(&mut rows, &recent);
        }
        (Part { rows: vec![(rows, kind)], ..Part::default() }, time.to)
    }

    /// Computes hours again from their minutes, if they were stored with another `ttl` and those are still there.
    fn follow_ttl(&self, hours: &mut Table, recent: &Series) {
        let mut outdated = BTreeMap::<Wall, BTreeMap<Source, Profile>>::new();
        for (source, rows) in hours.iter() {
            let profile = self.store.profile(source, unit_of(rows));
            for row in rows {
                if row.detail.is_some_and(|detail| detail.differs_with_ttl(profile.with(detail.declared).ttl_ms)) {
                    outdated.entry(row.from).or_default().insert(source.clone(), profile);
                }
            }
        }

        let all: Vec<_> = outdated.into_iter().collect();
        // The minutes of an imported day are in one block, which is then read once.
        for day in all.chunk_by(|a, b| a.0.as_millis() / DAY == b.0.as_millis() / DAY) {
            let profiles: VecMap<_, _> = day.iter().flat_map(|(_, profiles)| profiles).collect();
            let wanted = |node: &NodeId, channel: &Channel| profiles.contains_key(&(node.clone(), channel.clone()));
            let time = Due { kind: Kind::Minute, from: day[0].0, to: later(day[day.len() - 1].0, HOUR) };
            for (source, minutes) in
                self.store.rows(time, &SummaryQuery { wanted: &wanted, recent, channels: self.live_channels })
            {
                let (Some(stored), Some(profile)) = (hours.get_mut(&source), profiles.get(&source)) else { continue };
                for hour in sensorctl_series::coarser_by(&minutes, Span::Hour, **profile) {
                    if let Ok(at) = stored.binary_search_by_key(&hour.from, |row| row.from)
                        && stored[at].samples() == hour.samples()
                    {
                        stored[at] = hour;
                    }
                }
            }
        }
    }

    /// The first time from `from` on, and before `until`, for which data may be stored.
    fn next(&self, from: Wall, until: Wall, kind: Kind) -> Option<Wall> {
        let next = self.store.next_time(from, self.unsealed).filter(|next| *next < until)?;
        Some(self.start_of_part(from, next, kind))
    }

    /// Where to read from, if the first data from `from` on is at `next`. Rollups begin with the hour.
    fn start_of_part(&self, from: Wall, next: Wall, kind: Kind) -> Wall {
        if kind == Kind::Raw && self.store.first_pruned(next, later(next, 1)).is_none() {
            next
        } else {
            Span::Hour.start(next).max(from)
        }
    }
}

/// The unit of the last value.
fn unit_of(rows: &[Row]) -> Option<&str> {
    rows.iter().rev().find_map(|row| row.values.as_ref()?.unit.as_deref())
}

fn later(time: Wall, millis: u64) -> Wall {
    Wall::from_millis(time.as_millis().saturating_add(millis))
}

/// Reads until a page overflows or no readings remain.
fn readings(request: &HistoryRequest, region: &dyn Fn(&NodeId) -> String, reader: Reader<'_>) -> (Rows, Option<Wall>) {
    let mut rows = Rows::new();
    let mut at = request.since;
    let mut search = ChannelSearch::new(reader.store, reader.wanted);
    while let Some(next) = search.next_time(at, request.until, reader.unsealed) {
        let from = reader.start_of_part(at, next, Kind::Raw);
        let Some(lacking) = request.limit.checked_sub(rows.len()) else { return (rows, Some(from)) };
        let part;
        (part, at) = reader.finest(from, request.until, lacking.min(part_records(0)));

        // One reading beyond the limit shows that the page is full. Readings of the same time stay together.
        let mut found = in_order_of_time(&part.samples);
        if found.len() > lacking + 1 {
            at = later(found[lacking].0, 1);
        }
        found.truncate(found.partition_point(|(time, ..)| *time < at));

        let mut sources: Vec<_> = part
            .samples
            .keys()
            .map(|source| ReadingRows::new(source, region(&source.0), reader.store.profile(source, None)))
            .collect();
        rows.reserve(found.len());
        for (_, index, sample) in found {
            let mut row = sources[index].of(sample);
            if sample.is_struck() && !request.has_struck_values {
                row.value = None;
            }
            rows.push(row);
        }

        for (table, kind) in part.rows {
            for (source, stored) in table {
                let region = region(&source.0);
                rows.extend(
                    stored.into_iter().filter(|row| row.from < at).map(|row| stored_row(&source, &region, &row, kind)),
                );
            }
        }
    }
    (rows, None)
}

/// All samples, each with its time and the index of its source. Sorting then need not look into the samples.
fn in_order_of_time(series: &Series) -> Vec<(Wall, usize, &Sample)> {
    let mut all = Vec::with_capacity(series.values().map(Vec::len).sum());
    for (index, samples) in series.values().enumerate() {
        all.extend(samples.iter().map(|sample| (sample.time, index, sample)));
    }
    all.sort_by_key(|(time, ..)| *time);
    all
}

impl Part {
    /// Each sample as a row of its own.
    fn into_rows(self) -> impl Iterator<Item = (Source, Vec<Row>)> {
        let rows = self.samples.into_iter().map(|(source, all)| (source, all.iter().map(Row::from).collect()));
        self.rows.into_iter().flat_map(|(table, _)| table).chain(rows)
    }
}

/// Truncates rows to a page. Rows with equal times stay together, exceeding the limit if the page would otherwise be
/// empty.
fn cut_off(mut rows: Rows, limit: usize, more: Option<Wall>) -> (Rows, Option<Wall>) {
    rows.sort_unstable_by_key(|row| row.time);
    let next = rows[limit].time;
    let fits = rows.partition_point(|row| row.time < next);
    let end = if fits == 0 { rows.partition_point(|row| row.time <= next) } else { fits };
    let next = rows.get(end).map(|row| row.time).or(more);
    rows.truncate(end);
    (rows, next)
}

#[cfg(test)]
pub(super) mod tests;
