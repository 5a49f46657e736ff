//! Reads what [`Gaps`] needs besides the rows of a query: the sensors that were silent before it, and the hours within
//! long spans.
//!
//! Invariant: spans of an hour or more give the gaps of hourly rows, which are those of a backtest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::history::cursor::{Cursor, PageSource};
use crate::history::gaps::Gaps;
use crate::history::local::Rows;
use crate::history::members::Members;
use crate::spans::Spans;
use sensorctl_api::Time;
use sensorctl_api::history_page::PageRow;
use sensorctl_fusion::partial::Sensor;
use sensorctl_series::Span;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// A sensor that has had a reading within this time before a period is expected to have more.
pub(super) const LOOKBACK: Duration = Duration::from_secs(62 * 24 * 3600);
/// Most sensors are found within this time, and need not be read for the rest of the lookback.
const RECENT: Duration = Duration::from_secs(24 * 3600);
const HOUR_MS: u64 = 3_600_000;
/// A span that lacks less than this has a row for each of its hours.
const UNCOVERED_MS_MIN: f64 = 1_800_000.0;
/// Incomplete spans that are closer than this are read by one query.
const QUERIES_APART: Duration = Duration::from_secs(7 * 24 * 3600);
const PAGE_ROWS: usize = 10_000;
/// Maximum sensors without rows whose whole past is looked at. Each takes a query.
const EMPTIED_MAX: usize = 32;

/// A summary that ends with the last reading, for each sensor that has readings from [`LOOKBACK`] before `period_start` to `until`.
pub(crate) async fn earlier_rows<S: PageSource>(
    source: &mut S,
    patterns: &[Pattern],
    period_start: Wall,
    until: Wall,
) -> Result<Rows, S::Error> {
    let first = Span::Hour.start(period_start - LOOKBACK).min(until);
    let recently = Span::Hour.start(until - RECENT).max(first);

    let mut found = BTreeSet::new();
    let mut all = Rows::new();
    for time in [recently..until, first..recently] {
        let cursor = Cursor::new(patterns, time, Some(one_span(until)), PAGE_ROWS);
        let mut cursor = cursor.without_held_values().skipping(found.clone());
        while let Some(rows) = cursor.next_page(source).await? {
            for row in rows.into_iter().filter(|row| row.template.has_readings()) {
                if let (Ok(node), Ok(channel)) = (row.template.node.parse(), row.template.channel.parse())
                    && found.insert((node, channel))
                {
                    all.push(row);
                }
            }
        }
    }
    Ok(all)
}

/// Those of these sensors whose readings are all struck out, as after `history rename`. The history lacks nothing of them.
async fn emptied<'a, S: PageSource>(
    source: &mut S,
    sensors: &[&'a Sensor],
    now: Wall,
) -> Result<Vec<&'a Sensor>, S::Error> {
    let mut emptied = Vec::new();
    for sensor in sensors.iter().take(EMPTIED_MAX) {
        let channel = sensor.channel.written();
        let Ok(pattern) = Pattern::parse(&format!("{}:{channel}", sensor.node)) else { continue };
        let cursor = Cursor::new(&[pattern], Wall::default()..now, Some(one_span(now)), PAGE_ROWS);
        let mut cursor = cursor.without_held_values();

        let mut rows = Rows::new();
        while let Some(page) = cursor.next_page(source).await? {
            rows.extend(page);
        }
        if !rows.is_empty() && !rows.iter().any(|row| row.template.has_readings()) {
            emptied.push(*sensor);
        }
    }
    Ok(emptied)
}

/// Spans are counted from 1970, so all time before `until` is in the first of these.
pub(crate) fn one_span(until: Wall) -> Spans {
    Spans::fixed(until.as_millis().max(1).next_multiple_of(HOUR_MS))
}

/// Finds the gaps of a room's members in their summaries, page by page: whole hours, or whole spans if those are shorter.
pub(crate) struct GapSearch<'a> {
    patterns: &'a [Pattern],
    spans: &'a Spans,
    /// The rest of the period.
    unsearched: Range<Wall>,
    /// The last row of each sensor before that, by gateway and channel. Only long spans need them.
    last_rows: BTreeMap<(String, String), PageRow>,
    gaps: Gaps,
}

impl<'a> GapSearch<'a> {
    /// `period` must not reach into the future. `earlier` are the [`earlier_rows`].
    pub(crate) fn new(patterns: &'a [Pattern], period: Range<Wall>, spans: &'a Spans, earlier: Rows) -> Self {
        let finest = if spans.millis() > HOUR_MS { Spans::fixed(HOUR_MS) } else { spans.clone() };
        let mut gaps = Gaps::new(period.clone(), Some(finest));
        for row in &earlier {
            gaps.add(row);
        }

        let last_rows = earlier.into_iter().map(with_sensor).collect();
        Self { patterns, spans, unsearched: period, last_rows, gaps }
    }

    /// Adds the next rows, which are in order of time and cover all spans before `until`.
    pub(crate) async fn add<S: PageSource>(
        &mut self,
        source: &mut S,
        members: &mut Members<'_>,
        page: Rows,
        until: Wall,
    ) -> Result<(), S::Error> {
        let period = self.unsearched.start..until.min(self.unsearched.end);
        self.unsearched.start = until;
        let has_long_spans = self.spans.millis() > HOUR_MS;

        let incomplete = if has_long_spans { self.incomplete_times(&page, &period) } else { Vec::new() };
        let mut rows = page.iter().peekable();
        for time in incomplete {
            while let Some(row) = rows.next_if(|row| row.time < time.end) {
                if row.time < time.start {
                    self.gaps.add_covered(row, self.spans);
                }
            }

            let within_period = time.start.max(period.start)..time.end.min(period.end);
            let mut cursor = Cursor::new(self.patterns, within_period, Some(Spans::fixed(HOUR_MS)), PAGE_ROWS);
            while let Some(hours) = cursor.next_page(source).await? {
                for row in hours.iter().filter(|row| members.admit(row)) {
                    self.gaps.add(row);
                }
            }
        }
        for row in rows {
            self.gaps.add_covered(row, self.spans);
        }

        if has_long_spans {
            self.last_rows.extend(page.into_iter().map(with_sensor));
        }
        Ok(())
    }

    /// The gaps of all members, also of those that have no rows.
    pub(crate) async fn finish<S: PageSource>(
        mut self,
        source: &mut S,
        members: &mut Members<'_>,
        now: Wall,
    ) -> Result<Gaps, S::Error> {
        let unseen = members.add_live_ones();
        let emptied = emptied(source, &unseen, now).await?;
        for sensor in unseen.into_iter().filter(|sensor| !emptied.contains(sensor)) {
            self.gaps.expect(sensor.node.as_str(), &sensor.channel.written());
        }
        Ok(self.gaps)
    }

    /// The runs of spans of a page in which a gap may begin or end, in order.
    fn incomplete_times(&self, page: &[PageRow], period: &Range<Wall>) -> Vec<Range<Wall>> {
        let mut incomplete = Vec::new();
        let mut next_rows = BTreeMap::new();
        for row in page.iter().rev().chain(self.last_rows.values()) {
            let PageRow { time, template, .. } = row;
            let next = next_rows.insert((&template.node, &template.channel), *time).unwrap_or(period.end);
            let (start, end) = self.spans.around(*time);

            let length_ms = end.min(period.end).millis_after(start.max(period.start));
            if length_ms as f64 * (1.0 - template.coverage.unwrap_or(0.0)) >= UNCOVERED_MS_MIN {
                incomplete.push(start..end);
            }

            // The last value may hold for some hours of a span, and yet not for long enough to give it a row.
            let following = end.max(period.start);
            let valid_until = template.valid_until.as_ref().and_then(Time::wall);
            if following < next && valid_until.is_some_and(|valid_until| valid_until > following) {
                let (start, end) = self.spans.around(following);
                incomplete.push(start..end);
            }
        }

        incomplete.sort_by_key(|span| span.start);
        let mut runs: Vec<Range<Wall>> = Vec::new();
        for span in incomplete {
            match runs.last_mut() {
                Some(run) if span.start < run.end + QUERIES_APART => run.end = run.end.max(span.end),
                _ => runs.push(span),
            }
        }
        runs
    }
}

fn with_sensor(row: PageRow) -> ((String, String), PageRow) {
    ((row.template.node.clone(), row.template.channel.clone()), row)
}
