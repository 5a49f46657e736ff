//! Reads the history forward at one resolution, and fetches no page for the times that are skipped.

use std::collections::VecDeque;
use std::ops::Range;

use crate::api::history_page::PageRow;
use crate::history::local::{HistoryRequest, Rows};
use sensorctl_core::time::Wall;

/// Answers queries of the history.
pub(crate) trait PageSource: Send {
    type Error;

    /// The rows of a page in order of time, and the start of the next page.
    fn page(
        &mut self,
        request: HistoryRequest,
    ) -> impl Future<Output = Result<(Rows, Option<Wall>), Self::Error>> + Send;
}

pub(super) struct Cursor {
    /// The request for the page after `rows`.
    request: HistoryRequest,
    rows: VecDeque<PageRow>,
}

impl Cursor {
    pub(super) fn new(request: HistoryRequest) -> Self {
        Self { request, rows: VecDeque::new() }
    }

    /// The rows of the next time within a period; none at its end. Periods must ascend.
    pub(super) async fn next<S: PageSource>(&mut self, source: &mut S, period: &Range<Wall>) -> Result<Rows, S::Error> {
        self.rows.drain(..self.rows.partition_point(|row| row.time < period.start));
        self.request.since = self.request.since.max(period.start);
        while self.rows.is_empty() && self.request.since < period.end {
            let (rows, next) = source.page(self.request.clone()).await?;
            self.rows = rows.into();
            self.request.since = next.unwrap_or(self.request.until);
        }
        let count = self.rows.iter().take_while(|row| row.time == self.rows[0].time && row.time < period.end).count();
        Ok(self.rows.drain(..count).collect())
    }
}
