//! `get --since`: prints historical readings as each page arrives.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use crate::client::Client;
use crate::client::compat::lacks_packed_history;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, Format, number, or_dash, print_note, text, value_text, wide};
use crate::print::time::Since;
use crate::print::{output, time};
use crate::verbs::get::json_document::JsonDocument;
use crate::verbs::get::view::{View, print_notes};
use crate::verbs::selection::Selection;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::history_csv;
use sensorctl_gateway::api::history_page::Page;
use sensorctl_gateway::api::model::{HistoryPage, HistoryRow};
use sensorctl_gateway::api::request::Call;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Which part of the past.
#[derive(Args, Clone)]
pub struct PastArgs {
    /// Show what was measured since then: 1h, 7d, 1mo, yesterday, noon, 14:30, 2026-11, or a date
    #[arg(long = "since", id = "since", value_name = "TIME", value_parser = Since::parse)]
    pub begin: Option<Since>,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment, requires = "since")]
    pub until: Option<Timestamp>,
    /// Aggregate: one row with mean, minimum and maximum for each 5m, 1h, 1d, 1w or 1mo; of a counter its increase
    #[arg(long, value_name = "DURATION", requires = "since")]
    pub every: Option<String>,
}

/// A paginated history query.
pub struct Pages<'a> {
    client: &'a Client,
    question: Call<HistoryPage>,
    next: Option<String>,
    /// Gateways whose readings could not be fetched.
    pub silent: Vec<String>,
    missing_since: BTreeMap<String, String>,
    /// The notes that were printed.
    pub(super) notes: Vec<String>,
    /// Whether rows without readings are kept.
    has_all_rows: bool,
    /// False once a gateway has refused `format=packed`.
    asks_packed: bool,
}

impl<'a> Pages<'a> {
    /// Asks for readings since a time. Rows without readings, such as those of struck ones, are left out.
    pub fn new(client: &'a Client, pattern: &str, past: &PastArgs, since: Timestamp) -> Self {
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
            asks_packed: true,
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
    pub async fn next(&mut self) -> Result<Option<HistoryPage>, CliError> {
        Ok(self.next_shared().await?.map(Page::into_plain))
    }

    /// Like [`next`](Self::next), without a copy of its template for each row.
    pub(crate) async fn next_shared(&mut self) -> Result<Option<Page>, CliError> {
        let Some(since) = self.next.take() else { return Ok(None) };
        let Page { head: page, mut rows } = Page::try_from(self.fetch(&since).await?)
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

    async fn fetch(&mut self, since: &str) -> Result<HistoryPage, CliError> {
        let question = self.question.clone().with("since", since);
        if self.asks_packed {
            match self.client.get(&question.clone().with("format", "packed"), TIMEOUT).await {
                Err(error) if lacks_packed_history(&error) => self.asks_packed = false,
                answer => return answer,
            }
        }
        self.client.get(&question, TIMEOUT).await
    }

    /// Lists the unresponsive gateways, each with the time from which its readings may be missing.
    pub fn missing(&self) -> String {
        let describe = |name: &String| match self.missing_since.get(name) {
            Some(since) => format!("{name} since {}", time::date_time(since)),
            None => name.clone(),
        };
        self.silent.iter().map(describe).collect::<Vec<_>>().join(", ")
    }
}

/// Prints the readings since a time.
pub(super) async fn run(
    cx: &Context,
    client: &Client,
    selection: &Selection,
    past: &PastArgs,
    since: Timestamp,
    has_struck_values: bool,
) -> Result<(), CliError> {
    let mut view = View::new(client, selection, &selection.pattern, past, since);
    if has_struck_values {
        view = view.with_struck_values();
    }
    let mut json = JsonDocument::default();
    let mut any = false;
    let mut columns = Vec::new();
    let zone = past.every.as_ref().map(|_| past.begin.unwrap_or(since.into()).zone());
    while let Some(page) = view.next().await? {
        let mut out = std::io::stdout().lock();
        match cx.format {
            Format::Table | Format::Wide => {
                let mut page = page.into_plain();
                show_times(&mut page.rows);
                if !any {
                    columns = columns_of(&page);
                }
                let table = output::table(&columns, &page.rows, cx.format == Format::Wide);
                let rows = if any { table.split_once('\n').map(|(_, rows)| rows) } else { Some(&*table) };
                rows.map_or(Ok(()), |rows| writeln!(out, "{rows}"))?;
            }
            Format::Json => out.write_all(json.add(page.into_plain()).as_bytes())?,
            Format::Ndjson => {
                let rows = page.into_plain().rows;
                let lines: String =
                    rows.iter().map(|row| output::json_line("sensorctl/history/v1", row) + "\n").collect();
                out.write_all(lines.as_bytes())?;
            }
            Format::Csv => {
                let mut text = if any { Vec::new() } else { history_csv::header(zone.is_some()) };
                history_csv::write(&page.rows, zone.as_ref(), &mut text);
                out.write_all(&text)?;
            }
        }
        any = true;
    }
    let notes = view.omissions().await.1;
    let pages = &view.pages;
    if let Some(end) = json.end(&pages.silent, &pages.missing_since, &[&pages.notes[..], &notes].concat()) {
        writeln!(std::io::stdout(), "{end}")?;
    }
    print_notes(cx.format, &notes);
    view.conclude(cx.format.is_for_people()).await
}

/// Puts the times as people read them, once for all rows that share one.
fn show_times(rows: &mut [HistoryRow]) {
    for same_time in rows.chunk_by_mut(|a, b| a.time == b.time) {
        let shown = time::date_time(&same_time[0].time);
        same_time.iter_mut().for_each(|row| row.time.clone_from(&shown));
    }
}

/// The table columns for this first page. If more pages follow, includes every column that they may need.
fn columns_of(first: &HistoryPage) -> Vec<Column<HistoryRow>> {
    if first.every_ms.is_none() {
        return COLUMNS.to_vec();
    }
    let may_have = |has: fn(&HistoryRow) -> bool| first.next.is_some() || first.rows.iter().any(has);
    let mut columns = ROLLUP_COLUMNS.to_vec();
    if may_have(|row| row.summary.as_deref().is_some_and(|it| it != "mean")) {
        columns[3] = number("value", mean);
        columns.insert(4, text("is", |row| row.summary.clone().unwrap_or_default()));
    }
    if may_have(|row| row.note.is_some()) {
        columns.push(text("note", |row| row.note.clone().unwrap_or_default()));
    }
    columns
}

const COLUMNS: &[Column<HistoryRow>] = &[
    text("time", |row| row.time.clone()),
    text("node", |row| row.node.clone()),
    text("channel", |row| row.channel.clone()),
    number("value", |row| or_dash(row.value.map(|value| value_text(value, row.sigma)))),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
    text("quality", |row| row.quality.clone()),
    wide(text("region", |row| row.region.clone())),
    text("note", |row| row.note.clone().unwrap_or_default()),
];

fn mean(row: &HistoryRow) -> String {
    or_dash(row.value.map(|value| value_text(value, row.sigma)))
}

const ROLLUP_COLUMNS: &[Column<HistoryRow>] = &[
    text("from", |row| row.time.clone()),
    text("node", |row| row.node.clone()),
    text("channel", |row| row.channel.clone()),
    number("mean", mean),
    number("min", |row| or_dash(row.min.map(|value| value_text(value, None)))),
    number("max", |row| or_dash(row.max.map(|value| value_text(value, None)))),
    number("readings", |row| or_dash(row.count)),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
    number("covers", |row| or_dash(row.coverage.map(|share| format!("{}%", (share * 100.0).floor())))),
    wide(text("region", |row| row.region.clone())),
];

#[cfg(test)]
mod tests {
    use axum::extract::RawQuery;
    use axum::http::StatusCode;
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_gateway_that_refuses_packed_pages_is_asked_for_plain_ones() {
        let released = async |RawQuery(query): RawQuery| {
            if query.unwrap_or_default().contains("format=") {
                let error = json!({"kind": "bad_request", "message": "format \"packed\" is neither json nor csv"});
                return (StatusCode::BAD_REQUEST, Json(json!({"error": error})));
            }
            let row = json!({"time": "2024-01-01T00:00:00.000Z", "node": "gw-1", "region": "main", "channel": "a",
                "value": 1.5, "quality": "good"});
            let page =
                json!({"schema": "", "answered_by": "gw-1", "since": "", "until": "", "rows": [row], "silent": []});
            (StatusCode::OK, Json(page))
        };
        let client = Client::of_mock(Router::new().route("/v1/history", get(released))).await;
        let past = PastArgs { begin: None, until: None, every: None };

        let page = Pages::new(&client, "a", &past, Timestamp::UNIX_EPOCH).next().await.unwrap().unwrap();

        assert_eq!((&*page.rows[0].time, page.rows[0].value), ("2024-01-01T00:00:00.000Z", Some(1.5)));
    }
}
