//! Reads the history page by page.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use jiff::Timestamp;

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::print::time::{self, Since};
use sensorctl_api::history_page::{Page, PageRow};
use sensorctl_api::model::HistoryPage;
use sensorctl_api::request::Call;
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_values::pattern::Pattern;

const TIMEOUT: Duration = Duration::from_secs(60);
/// For each page of summaries, the gateway also reads the time before it. Among thousands of sensors, a page of the usual
/// size has only one span, so the client asks for this many, if they have this number of rows.
const SPANS_PER_PAGE: usize = 4;
const LARGER_PAGE_ROWS: RangeInclusive<usize> = 10_000..=40_000;

/// Which part of the past.
#[derive(Args, Clone)]
pub(crate) struct PastArgs {
    /// Show readings since this time: 1h, 7d, 1mo, yesterday, noon, 14:30, 2026-11, or a date
    #[arg(long = "since", id = "since", value_name = "TIME", value_parser = Since::parse)]
    pub begin: Option<Since>,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment, requires = "since")]
    pub until: Option<Timestamp>,
    /// Aggregate: one row with mean, minimum and maximum for each 5m, 1h, 1d, 1w or 1mo; for a counter, its increase
    #[arg(long, value_name = "DURATION", requires = "since")]
    pub every: Option<String>,
}

/// A paginated history query. The rows of several patterns are merged by time.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    question: Call<Page>,
    passes: Vec<Pass>,
    /// The calibrated sensors of all pages so far.
    calibrated: BTreeSet<String>,
    /// Gateways whose readings could not be fetched.
    pub silent: Vec<String>,
    pub(super) missing_since: BTreeMap<String, Time>,
    /// The notes that were printed.
    pub(super) notes: Vec<String>,
    /// Whether rows without readings are kept.
    has_all_rows: bool,
}

/// The pages of one pattern.
struct Pass {
    pattern: String,
    /// Rows that wait for other patterns to reach their time.
    rows: Vec<PageRow>,
    /// The start of the next page.
    next: Option<Timestamp>,
    /// The rows of a page; `None` for the gateway's default.
    limit: Option<usize>,
}

impl<'a> Pages<'a> {
    /// Asks for readings since a time. Rows without readings, such as those of struck ones, are left out.
    pub(crate) fn new(client: &'a Client, pattern: &str, past: &PastArgs, since: Timestamp) -> Self {
        Self::of_patterns(client, vec![pattern.to_owned()], past, since)
    }

    /// Like [`Pages::new`], for the readings that match any of several patterns.
    pub(super) fn of_patterns(client: &'a Client, patterns: Vec<String>, past: &PastArgs, since: Timestamp) -> Self {
        let every =
            past.every.as_deref().map(|every| past.begin.unwrap_or(since.into()).spans(every)).unwrap_or_default();
        let pass = |pattern| Pass { pattern, rows: Vec::new(), next: Some(since), limit: None };
        Self {
            client,
            question: Page::call(endpoints::HISTORY).with_some("until", past.until).with_encoded(&every),
            passes: patterns.into_iter().map(pass).collect(),
            calibrated: BTreeSet::new(),
            silent: Vec::new(),
            missing_since: BTreeMap::new(),
            notes: Vec::new(),
            has_all_rows: false,
        }
    }

    /// Keeps the rows of struck readings, and of spans in which only an earlier value holds.
    pub(crate) fn with_all_rows(self) -> Self {
        Self { has_all_rows: true, ..self }
    }

    /// Asks for the values of struck readings.
    pub(super) fn with_struck_values(self) -> Self {
        Self { question: self.question.with("struck", true), ..self }
    }

    /// Asks for pages of so many rows.
    pub(crate) fn with_limit(mut self, rows: usize) -> Self {
        for pass in &mut self.passes {
            pass.limit = Some(rows);
        }
        self
    }

    /// The next page; `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<HistoryPage>, CliError> {
        Ok(self.next_shared().await?.map(Page::into_plain))
    }

    /// Like [`next`](Self::next), without a copy of its template for each row.
    pub(crate) async fn next_shared(&mut self) -> Result<Option<Page>, CliError> {
        let Some(since) = self.end_of_read() else { return Ok(None) };

        // At the same time, so that a silent gateway is awaited only once.
        let behind: Vec<usize> = (0..self.passes.len()).filter(|at| self.passes[*at].next == Some(since)).collect();
        let pages = try_join_all(behind.iter().map(|at| self.fetch(*at, since))).await?;

        let mut heads = Vec::new();
        for (at, (Page { head, rows }, next)) in behind.into_iter().zip(pages) {
            let pass = &mut self.passes[at];
            pass.limit = pass.limit.max(head.every_ms.and_then(|_| larger_limit(&rows)));
            pass.rows.extend(rows);
            pass.next = next;
            self.note_omissions(&head);
            self.calibrated.extend(head.calibrated.iter().cloned());
            heads.push(head);
        }

        let next = self.end_of_read();
        let end = next.map(time::wall);
        let mut rows = Vec::new();
        for pass in &mut self.passes {
            rows.extend(pass.rows.extract_if(.., |row| end.is_none_or(|end| row.time < end)));
        }
        if self.passes.len() > 1 {
            rows.sort_by(|a, b| a.key().cmp(&b.key()));
        }

        let head = heads.swap_remove(0);
        let calibrated = self.calibrated.iter().cloned().collect();
        Ok(Some(Page { head: HistoryPage { next: end.map(rfc3339), calibrated, ..head }, rows }))
    }

    /// The time up to which all patterns have been read; `None` at the end.
    fn end_of_read(&self) -> Option<Timestamp> {
        self.passes.iter().filter_map(|pass| pass.next).min()
    }

    /// A page of one pass, and the start of its next. A sensor belongs to the first pattern that matches it.
    async fn fetch(&self, pass: usize, since: Timestamp) -> Result<(Page, Option<Timestamp>), CliError> {
        let Pass { pattern, limit, .. } = &self.passes[pass];
        let call = self.question.clone().with("pattern", pattern).with("since", since).with_some("limit", *limit);
        let mut page = self.client.get(&call, TIMEOUT).await?;
        let next = page.head.next.as_deref().map(str::parse::<Timestamp>).transpose();
        let next = next.map_err(|error| CliError::because("the gateway's answer names no next page", &error))?;

        let earlier: Vec<_> = self.passes[..pass].iter().filter_map(|it| Pattern::parse(&it.pattern).ok()).collect();
        page.rows.retain(|PageRow { template: row, .. }| {
            let is_repeated = earlier.iter().any(|pattern| pattern.matches(&row.region, &row.node, &row.channel));
            !is_repeated && (self.has_all_rows || row.has_readings())
        });
        Ok((page, next))
    }

    fn note_omissions(&mut self, page: &HistoryPage) {
        self.silent.extend(page.silent.iter().filter(|node| !self.silent.contains(node)).cloned().collect::<Vec<_>>());
        for (name, since) in &page.missing_since {
            self.missing_since.entry(name.clone()).or_insert_with(|| since.clone());
        }
        for note in &page.notes {
            if !self.notes.contains(note) {
                print_note(note);
                self.notes.push(note.clone());
            }
        }
    }

    /// Lists the unresponsive gateways, each with the time from which its readings may be missing.
    pub(crate) fn missing(&self) -> String {
        let names = self.silent.iter().map(|name| match self.missing_since.get(name) {
            Some(since) => format!("{name} since {}", time::date_time(since)),
            None => name.clone(),
        });
        names.collect::<Vec<_>>().join(", ")
    }
}

/// The limit for the pages after this one of summaries, if the gateway's default is too small.
fn larger_limit(rows: &[PageRow]) -> Option<usize> {
    let last_span = rows.chunk_by(|a, b| a.time == b.time).next_back()?;
    let wanted = last_span.len() * SPANS_PER_PAGE;
    (wanted > *LARGER_PAGE_ROWS.start()).then(|| wanted.min(*LARGER_PAGE_ROWS.end()))
}
