//! Fills a page with summaries, span after span.
//!
//! Invariant: a channel has a row for each span in which it has samples, or in which an earlier value still holds. The
//! rows do not depend on where a page begins.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::Range;

use super::{DAY, HOUR, HistoryRequest, MINUTE, Part, Reader, Rows, later, unit_of};
use crate::history::rows::span_row;
use crate::history::spacing::Spacing;
use crate::spans::Spans;
use sensorctl_fusion::kind::Kind as Quantity;
use sensorctl_runtime::history::{ChannelSearch, SeriesFilter, part_records};
use sensorctl_series::{Kind, Row, Source, Span, Summarizer, Table};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Channels that the first part is assumed to have, if there are fewer live ones.
const CHANNELS_ASSUMED: usize = 500;
/// Spans of at least this length are read by the hour, also where they begin within an hour.
const MOSTLY_WHOLE_HOURS: u64 = 6 * HOUR;
/// Spans without samples have rows for this long after the last sample, at most. A switch that is silent for longer
/// may be gone.
const HELD_MAX: u64 = 31 * DAY;
/// Successive periods before the page in which channels are searched whose last value may still hold.
const LOOKBACK: [u64; 4] = [5 * MINUTE, HOUR, 2 * DAY, HELD_MAX];
/// How far back the last value of a counter or switch is searched, if it has samples in the page.
const LOOKBACK_MAX: u64 = 400 * DAY;
/// How far after a span the reading is searched that tells a counter's reset from a wrong value.
const LOOKAHEAD_MAX: u64 = 2 * DAY;

/// Reads until a page overflows or no rows remain.
pub(super) fn read(
    request: &HistoryRequest,
    spans: &Spans,
    region: &dyn Fn(&NodeId) -> String,
    reader: Reader<'_>,
) -> (Rows, Option<Wall>) {
    let HistoryRequest { since, until, .. } = *request;
    let (start, end) = spans.around(since);
    let mut page = Page {
        request,
        spans,
        region,
        reader,
        span: start..end,
        rows: Rows::new(),
        all: BTreeMap::new(),
        open: Vec::new(),
    };
    let next = if since < until { page.fill().err() } else { None };
    (page.rows, next.map(|Full| page.span.start))
}

/// A page of summaries that is being filled.
struct Page<'a> {
    request: &'a HistoryRequest,
    spans: &'a Spans,
    region: &'a dyn Fn(&NodeId) -> String,
    reader: Reader<'a>,
    /// The span that is being filled.
    span: Range<Wall>,
    rows: Rows,
    all: BTreeMap<Source, Progress>,
    /// The channels that get a row for the span.
    open: Vec<Source>,
}

/// How far a channel is summarized.
struct Progress {
    summarizer: Summarizer,
    spacing: Spacing,
    is_open: bool,
    /// Whether it has had samples in the page.
    is_seen: bool,
    /// The length of the longest rollup in the span that stands for pruned samples.
    pruned_ms: u64,
}

impl Progress {
    fn add(&mut self, row: &Row) {
        self.summarizer.add(row);
        self.spacing.add(row, self.summarizer.profile());
    }

    fn restart(&mut self, from: Wall) {
        self.summarizer.restart(from);
        self.spacing.restart(from);
    }
}

/// The page has no room for the current span.
struct Full;

impl Page<'_> {
    fn fill(&mut self) -> Result<(), Full> {
        let HistoryRequest { since, until, .. } = *self.request;
        let fits = |row| self.spans.begin_at_multiples_of(row, since, until);
        let kind = match (fits(HOUR), fits(MINUTE)) {
            (true, _) => Kind::Hour,
            (false, true) if self.spans.millis() >= MOSTLY_WHOLE_HOURS => Kind::Hour,
            (false, true) => Kind::Minute,
            (false, false) => Kind::Raw,
        };

        if self.needs_earlier_values() {
            self.open_held();
        }
        self.read(kind, since..until, self.assumed_channels())?;
        self.advance(Wall::from_millis(u64::MAX))
    }

    fn assumed_channels(&self) -> usize {
        CHANNELS_ASSUMED.max(self.reader.live_channels).max(self.all.len())
    }

    fn needs_earlier_values(&self) -> bool {
        self.request.since < self.request.now
    }

    /// Adds the records of a time range, which has about this many channels.
    fn read(&mut self, kind: Kind, time: Range<Wall>, mut channels: usize) -> Result<(), Full> {
        let row_ms = match kind {
            Kind::Hour => HOUR,
            Kind::Minute => MINUTE,
            Kind::Raw => 1,
        };

        let mut at = time.start;
        while let Some(from) = self.reader.next(at, time.end, kind) {
            self.advance(from)?;

            let lacking = self.request.limit.saturating_sub(self.rows.len());
            let needed = ((lacking / channels).max(1) as u64).saturating_mul(self.spans.millis() / row_ms);
            let mut part;
            (part, at) = self.reader.coarsest(kind, from, time.end, needed.min(rows_of_part(channels)));
            if let [(hours, Kind::Hour)] = part.rows.as_mut_slice() {
                self.add_until_last_split_hour(hours, from..at)?;
            }
            channels = self.add(part)?.max(channels / 8).max(1);
        }
        Ok(())
    }

    /// Reads by the minute each of these hours in which a span begins, and adds the whole hours before it. The hours
    /// after the last such hour remain in the table.
    fn add_until_last_split_hour(&mut self, hours: &mut Table, time: Range<Wall>) -> Result<(), Full> {
        let spans = self.spans;
        let starts = std::iter::successors(Some(spans.around(time.start).1), |start| Some(spans.around(*start).1));
        for start in starts.take_while(|start| *start < time.end) {
            let split = Span::Hour.start(start);
            if split == start {
                continue;
            }

            let mut before = Table::new();
            let mut has_rows = false;
            for (source, rows) in hours.iter_mut() {
                let count = rows.partition_point(|row| row.from < split);
                if count > 0 {
                    before.insert(source.clone(), rows.drain(..count).collect());
                }
                if rows.first().is_some_and(|row| row.from == split) {
                    rows.remove(0);
                    has_rows = true;
                }
            }

            self.add(Part { rows: vec![(before, Kind::Hour)], ..Part::default() })?;
            if has_rows {
                self.read(Kind::Minute, split..later(split, HOUR), hours.len())?;
            }
        }
        Ok(())
    }

    /// Finds each channel's last value before the page, and opens those whose value still holds.
    fn open_held(&mut self) {
        let wanted = self.reader.wanted;
        for millis in LOOKBACK {
            let found: VecSet<Source> = self
                .all
                .iter()
                .filter(|(_, progress)| progress.summarizer.has_value() && progress.spacing.is_settled())
                .map(|(source, _)| source.clone())
                .collect();
            self.look_back(
                &|node, channel| wanted(node, channel) && !found.contains(&(node.clone(), channel.clone())),
                millis,
            );
        }

        for (source, progress) in &mut self.all {
            progress.restart(self.request.since);
            progress.is_open = holds(&progress.summarizer, self.request, self.spans);
            if progress.is_open {
                self.open.push(source.clone());
            }
        }
    }

    /// Summarizes these channels anew, from so long before the page until its beginning.
    fn look_back(&mut self, wanted: SeriesFilter<'_>, millis: u64) {
        let since = self.request.since;
        let reader = Reader { wanted, ..self.reader };
        let (kind, span) = if millis > HOUR { (Kind::Hour, Span::Hour) } else { (Kind::Minute, Span::Minute) };
        let mut at = span.start(Wall::from_millis(since.as_millis().saturating_sub(millis)));

        let mut found = BTreeMap::new();
        let mut channels = self.assumed_channels();
        // Mostly all channels have been found in a shorter time, and no block has any other.
        let mut search = ChannelSearch::new(reader.store, wanted);
        while let Some(next) = search.next_time(at, since, reader.unsealed) {
            let part;
            (part, at) = reader.coarsest(kind, reader.start_of_part(at, next, kind), since, rows_of_part(channels));
            for (source, rows) in part.into_rows() {
                let progress = self.progress(&mut found, source, &rows);
                for row in &rows {
                    progress.add(row);
                }
            }
            channels = found.len().max(channels / 8).max(1);
        }
        self.all.extend(found);
    }

    /// The entry of a channel, with the profile for the unit of these rows.
    fn progress<'a>(&self, all: &'a mut BTreeMap<Source, Progress>, source: Source, rows: &[Row]) -> &'a mut Progress {
        let profile = self.reader.store.profile(&source, unit_of(rows));
        let progress = all.entry(source).or_insert_with(|| Progress {
            summarizer: Summarizer::new(profile, Wall::default()),
            spacing: Spacing::default(),
            is_open: false,
            is_seen: false,
            pruned_ms: 0,
        });
        if rows.iter().any(|row| row.values.is_some()) {
            progress.summarizer.set_profile(profile);
        }
        progress
    }

    /// Adds the next part. Returns the number of its channels.
    fn add(&mut self, part: Part) -> Result<usize, Full> {
        let mut pruned_ms = BTreeMap::new();
        if part.is_pruned {
            for (rows, kind) in &part.rows {
                let length_ms = if *kind == Kind::Hour { HOUR } else { MINUTE };
                pruned_ms.extend(rows.keys().map(|source| (source.clone(), length_ms)));
            }
        }

        let table: Table = part.into_rows().collect();
        self.prepare(&table);

        // Channels take turns by the time of their next row, and each adds all that it has for the span.
        let mut remaining: Vec<(&Source, &[Row])> = table.iter().map(|(source, rows)| (source, &rows[..])).collect();
        let firsts = remaining.iter().enumerate().filter_map(|(index, (_, rows))| Some((rows.first()?.from, index)));
        let mut turns: BinaryHeap<_> = firsts.map(Reverse).collect();
        while let Some(Reverse((time, index))) = turns.pop() {
            self.advance(time)?;
            let (source, rows) = remaining[index];
            let in_span = 1 + rows[1..].iter().take_while(|row| row.from < self.span.end).count();
            let (current, rest) = rows.split_at(in_span);
            self.add_to_span(source, current, pruned_ms.get(source).copied().unwrap_or(0));

            remaining[index].1 = rest;
            turns.extend(rest.first().map(|row| Reverse((row.from, index))));
        }
        Ok(table.len())
    }

    fn add_to_span(&mut self, source: &Source, rows: &[Row], pruned_ms: u64) {
        let progress = self.all.get_mut(source).expect("all channels of the part are prepared");
        if !progress.is_open {
            progress.is_open = true;
            progress.restart(self.span.start.max(self.request.since));
            self.open.push(source.clone());
        }

        for row in rows {
            progress.add(row);
        }
        progress.pruned_ms = progress.pruned_ms.max(pruned_ms);
    }

    /// Gives each channel an entry. For a new counter or switch, searches further back for its last value.
    fn prepare(&mut self, table: &Table) {
        let mut all = std::mem::take(&mut self.all);
        let mut lacking = BTreeSet::new();
        for (source, rows) in table {
            let Progress { summarizer, is_seen, .. } = self.progress(&mut all, source.clone(), rows);
            if *is_seen || summarizer.has_value() {
                continue;
            }

            let declared = rows.iter().find(|row| row.values.is_some()).and_then(|row| row.detail);
            let profile = summarizer.profile().with(declared.unwrap_or_default().declared);
            let extremes =
                rows.iter().filter_map(|row| row.values.as_ref()).flat_map(|values| [values.min, values.max]);
            let is_switch = profile.may_be_switch && Quantity::by_values(extremes) == Quantity::State;
            if is_switch || profile.kind == Quantity::Counter || profile.ttl_ms > HELD_MAX {
                lacking.insert(source.clone());
            }
        }
        self.all = all;

        if !lacking.is_empty() && self.needs_earlier_values() {
            self.look_back(&|node, channel| lacking.contains(&(node.clone(), channel.clone())), LOOKBACK_MAX);
        }
        for source in table.keys() {
            self.all.entry(source.clone()).and_modify(|progress| progress.is_seen = true);
        }
    }

    /// Closes the spans that end by this time, before which all data has been added.
    fn advance(&mut self, time: Wall) -> Result<(), Full> {
        while self.span.end <= time {
            let rows_before = self.rows.len();
            self.close();
            let next = if self.open.is_empty() { time } else { self.span.end };
            if next >= self.request.until {
                break;
            }
            let (start, end) = self.spans.around(next);
            self.span = start..end;
            // The next span is expected to have as many rows as this one. Reading it in vain could double the cost.
            if 2 * self.rows.len() - rows_before > self.request.limit {
                return Err(Full);
            }
        }
        Ok(())
    }

    /// Adds the rows of the span. Channels whose value holds on stay open.
    fn close(&mut self) {
        let Range { start, end } = self.span;
        self.open.retain(|source| {
            let progress = self.all.get_mut(source).expect("an open channel has an entry");
            if progress.summarizer.ends_in_jump()
                && let Some(next) = next_value(self.reader, source, end.min(self.request.until))
            {
                progress.summarizer.look_ahead(&next);
            }

            let pruned_ms = std::mem::take(&mut progress.pruned_ms);
            let region = (self.region)(&source.0);
            let row = span_row(
                source,
                &region,
                &progress.summarizer,
                &progress.spacing,
                start..end,
                self.request.until,
                pruned_ms,
            );
            self.rows.push(row);

            progress.restart(end);
            progress.is_open = holds(&progress.summarizer, self.request, self.spans);
            progress.is_open
        });
    }
}

/// The rows of each of this many channels that are read at a time.
fn rows_of_part(channels: usize) -> u64 {
    (part_records(channels) / channels) as u64
}

/// A channel's first row with a value from this time on, within [`LOOKAHEAD_MAX`].
fn next_value(reader: Reader<'_>, source: &Source, mut at: Wall) -> Option<Row> {
    let wanted = |node: &NodeId, channel: &Channel| *node == source.0 && *channel == source.1;
    let reader = Reader { wanted: &wanted, ..reader };
    let until = later(at, LOOKAHEAD_MAX);
    loop {
        let part;
        (part, at) = reader.coarsest(Kind::Minute, reader.next(at, until, Kind::Minute)?, until, HOUR / MINUTE);
        if let Some(row) = part.into_rows().flat_map(|(_, rows)| rows).find(|row| row.values.is_some()) {
            return Some(row);
        }
    }
}

/// Whether the span that has just begun gets a row even without samples: if the last value holds for a tenth of it. An
/// increase or a sum is not known without samples.
fn holds(summarizer: &Summarizer, request: &HistoryRequest, spans: &Spans) -> bool {
    let from = summarizer.from();
    let least_ms = spans.millis().min(request.until.as_millis().saturating_sub(from.as_millis())).div_ceil(10);
    from < request.now
        && !matches!(summarizer.profile().kind, Quantity::Counter | Quantity::Sum)
        && summarizer.held_since().is_some_and(|since| from < later(since, HELD_MAX))
        && summarizer.row(Some(later(from, least_ms))).detail.is_some_and(|detail| detail.held_ms >= least_ms)
}
