//! Reads the history page by page.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::print::time::{self, Since};
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::history_page::Page;
use sensorctl_gateway::api::model::HistoryPage;
use sensorctl_gateway::api::request::Call;

const TIMEOUT: Duration = Duration::from_secs(60);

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

/// A paginated history query.
pub(crate) struct Pages<'a> {
    client: &'a Client,
    question: Call<HistoryPage>,
    next: Option<String>,
    /// Gateways whose readings could not be fetched.
    pub silent: Vec<String>,
    pub(super) missing_since: BTreeMap<String, String>,
    /// The notes that were printed.
    pub(super) notes: Vec<String>,
    /// Whether rows without readings are kept.
    has_all_rows: bool,
}

impl<'a> Pages<'a> {
    /// Asks for readings since a time. Rows without readings, such as those of struck ones, are left out.
    pub(crate) fn new(client: &'a Client, pattern: &str, past: &PastArgs, since: Timestamp) -> Self {
        let every =
            past.every.as_deref().map(|every| past.begin.unwrap_or(since.into()).spans(every)).unwrap_or_default();
        let question = endpoints::HISTORY.with("pattern", pattern).with_some("until", past.until).with_encoded(&every);
        Self {
            client,
            question,
            next: Some(since.to_string()),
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
    pub(crate) fn with_limit(self, rows: usize) -> Self {
        Self { question: self.question.with("limit", rows), ..self }
    }

    /// The next page; `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<HistoryPage>, CliError> {
        Ok(self.next_shared().await?.map(Page::into_plain))
    }

    /// Like [`next`](Self::next), without a copy of its template for each row.
    pub(crate) async fn next_shared(&mut self) -> Result<Option<Page>, CliError> {
        let Some(since) = self.next.take() else { return Ok(None) };
        let call = self.question.clone().with("since", since).with("format", "packed");
        let Page { head: page, mut rows } = Page::try_from(self.client.get(&call, TIMEOUT).await?)
            .map_err(|error| CliError::because("this version of sensorctl does not understand the answer", &error))?;
        rows.retain(|row| self.has_all_rows || row.template.has_readings());

        self.next.clone_from(&page.next);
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
        Ok(Some(Page { head: page, rows }))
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
