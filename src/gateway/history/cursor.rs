//! Reads the history forward at one resolution, and fetches no page for the times that are skipped.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use crate::history::local::{HistoryRequest, Rows};
use crate::spans::Spans;
use sensorctl_api::history_page::PageRow;
use sensorctl_series::Source;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// Answers queries of the history.
pub(crate) trait PageSource: Send {
    type Error;

    /// The rows of a page in order of time, and the start of the next page.
    fn page(
        &mut self,
        request: HistoryRequest,
    ) -> impl Future<Output = Result<(Rows, Option<Wall>), Self::Error>> + Send;
}

pub(crate) struct Cursor {
    patterns: Vec<Pattern>,
    /// The time after `rows`.
    unread: Range<Wall>,
    every: Option<Spans>,
    /// Rows of a page, for all patterns together.
    limit: usize,
    /// See [`HistoryRequest::now`].
    now: Wall,
    unneeded: Arc<BTreeSet<Source>>,
    rows: VecDeque<PageRow>,
}

impl Cursor {
    /// Reads the sensors that match any of the patterns: their summaries, or without `every` their readings.
    pub(crate) fn new(patterns: &[Pattern], period: Range<Wall>, every: Option<Spans>, limit: usize) -> Self {
        Self {
            patterns: patterns.to_vec(),
            now: period.end,
            unread: period,
            every,
            limit,
            unneeded: Arc::default(),
            rows: VecDeque::new(),
        }
    }

    /// Saves the search for values from before the period. For callers that only need the last value of each span.
    pub(crate) fn without_held_values(self) -> Self {
        Self { now: Wall::default(), ..self }
    }

    /// See [`HistoryRequest::unneeded`].
    pub(super) fn skipping(self, unneeded: BTreeSet<Source>) -> Self {
        Self { unneeded: Arc::new(unneeded), ..self }
    }

    /// The time for which no page has been read.
    pub(crate) fn unread(&self) -> Range<Wall> {
        self.unread.clone()
    }

    /// The rows of the next page, in order of time; `None` after the last.
    pub(crate) async fn next_page<S: PageSource>(&mut self, source: &mut S) -> Result<Option<Rows>, S::Error> {
        if self.unread.is_empty() {
            return Ok(None);
        }

        let mut all = Rows::new();
        let mut end = self.unread.end;
        for pattern in &self.patterns {
            let request = HistoryRequest {
                pattern: pattern.clone(),
                since: self.unread.start,
                until: end,
                every: self.every.clone(),
                limit: self.limit.div_ceil(self.patterns.len()),
                now: self.now,
                has_struck_values: false,
                unneeded: Arc::clone(&self.unneeded),
            };
            let (rows, next) = source.page(request).await?;
            all.extend(rows);
            end = next.unwrap_or(end);
        }

        if self.patterns.len() > 1 {
            all.retain(|row| row.time < end);
            all.sort_by(|a, b| a.key().cmp(&b.key()));
            // Patterns may overlap.
            all.dedup_by(|a, b| a.key() == b.key() && a.template.count == b.template.count);
        }
        self.unread.start = end;
        Ok(Some(all))
    }

    /// The rows of the next time within a period; none at its end. Periods must ascend.
    pub(super) async fn next<S: PageSource>(&mut self, source: &mut S, period: &Range<Wall>) -> Result<Rows, S::Error> {
        self.rows.drain(..self.rows.partition_point(|row| row.time < period.start));
        self.unread.start = self.unread.start.max(period.start);
        while self.rows.is_empty()
            && self.unread.start < period.end
            && let Some(rows) = self.next_page(source).await?
        {
            self.rows = rows.into();
        }

        let count = self.rows.iter().take_while(|row| row.time == self.rows[0].time && row.time < period.end).count();
        Ok(self.rows.drain(..count).collect())
    }
}
