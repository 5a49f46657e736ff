//! `get --since`: prints historical readings as each page arrives.

use std::io::Write as _;

use jiff::Timestamp;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, Format, number, or_dash, text, value_text, wide};
use crate::print::{output, time};
use crate::verbs::get::json_document::JsonDocument;
use crate::verbs::get::pages::PastArgs;
use crate::verbs::get::view::{View, print_notes};
use crate::verbs::selection::Selection;
use sensorctl_api::kinds::SummaryKind;
use sensorctl_api::model::{HistoryPage, HistoryRow};
use sensorctl_api::{Time, history_csv};

/// Prints the readings since a time.
pub(super) async fn run(
    cx: &Context,
    client: &Client,
    selection: &Selection,
    past: &PastArgs,
    since: Timestamp,
    has_struck_values: bool,
) -> Result<(), CliError> {
    let mut view = View::new(client, selection, None, past, since);
    if has_struck_values {
        view = view.with_struck_values();
    }

    let mut json = JsonDocument::default();
    let mut is_first_page = true;
    let mut columns = Vec::new();
    let zone = past.every.as_ref().map(|_| past.begin.unwrap_or(since.into()).zone());
    while let Some(page) = view.next().await? {
        let mut out = std::io::stdout().lock();
        match cx.format {
            Format::Table | Format::Wide => {
                let mut page = page.into_plain();
                show_times(&mut page.rows);
                if is_first_page {
                    columns = columns_of(&page);
                }
                let table = output::table(&columns, &page.rows, cx.format == Format::Wide);
                if is_first_page {
                    writeln!(out, "{table}")?;
                } else if let Some((_header, rows)) = table.split_once('\n') {
                    writeln!(out, "{rows}")?;
                }
            }
            Format::Json => out.write_all(json.add(page.into_plain()).as_bytes())?,
            Format::Ndjson => {
                let rows = page.into_plain().rows;
                let lines: String =
                    rows.iter().map(|row| output::json_line("sensorctl/history/v1", row) + "\n").collect();
                out.write_all(lines.as_bytes())?;
            }
            Format::Csv => {
                let mut text = if is_first_page { history_csv::header(zone.is_some()) } else { Vec::new() };
                history_csv::write(&page.rows, zone.as_ref(), &mut text);
                out.write_all(&text)?;
            }
        }
        is_first_page = false;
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
        let shown = Time::from(time::date_time(&same_time[0].time).as_str());
        for row in same_time {
            row.time.clone_from(&shown);
        }
    }
}

/// The table columns for this first page. If more pages follow, includes every column that they may need.
fn columns_of(first: &HistoryPage) -> Vec<Column<HistoryRow>> {
    if first.every_ms.is_none() {
        return COLUMNS.to_vec();
    }

    let may_have = |has: fn(&HistoryRow) -> bool| first.next.is_some() || first.rows.iter().any(has);
    let mut columns = ROLLUP_COLUMNS.to_vec();
    if may_have(|row| row.summary.as_ref().is_some_and(|summary| *summary != SummaryKind::Mean)) {
        columns[3] = number("value", mean);
        columns.insert(4, text("is", |row| row.summary.clone().unwrap_or_default().to_string()));
    }
    if may_have(|row| row.note.is_some()) {
        columns.push(text("note", |row| row.note.clone().unwrap_or_default()));
    }
    columns
}

const COLUMNS: &[Column<HistoryRow>] = &[
    text("time", |row| row.time.to_string()),
    text("node", |row| row.node.clone()),
    text("channel", |row| row.channel.clone()),
    number("value", |row| or_dash(row.value.map(|value| value_text(value, row.sigma)))),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
    text("quality", |row| row.quality.to_string()),
    wide(text("region", |row| row.region.clone())),
    text("note", |row| row.note.clone().unwrap_or_default()),
];

fn mean(row: &HistoryRow) -> String {
    or_dash(row.value.map(|value| value_text(value, row.sigma)))
}

const ROLLUP_COLUMNS: &[Column<HistoryRow>] = &[
    text("from", |row| row.time.to_string()),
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
