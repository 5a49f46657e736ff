//! `get --pivot`: the history as CSV with a column for each sensor.

use std::collections::BTreeMap;
use std::io::{self, Write as _};

use jiff::Timestamp;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::escape;
use crate::print::order::natural;
use crate::print::output::{Format, print_note, print_notes};
use crate::print::time::Since;
use crate::verbs::get::pages::PastArgs;
use crate::verbs::get::view::View;
use crate::verbs::selection::Selection;
use sensorctl_api::kinds::SummaryKind;
use sensorctl_api::model::HistoryRow;

/// All values are held in memory, since the last one may add a column.
const VALUES_MAX: usize = 5_000_000;

/// The values of one sensor and unit.
#[derive(Default)]
struct Series {
    values: Column,
    /// The minima and the maxima behind those values that are means.
    extremes: [Column; 2],
}

type Column = BTreeMap<Timestamp, f64>;

pub(super) async fn run(
    cx: &Context,
    client: &Client,
    selection: &Selection,
    past: &PastArgs,
    since: Since,
) -> Result<(), CliError> {
    if matches!(cx.format, Format::Json | Format::Ndjson) {
        return Err(CliError::usage("--pivot prints CSV, not JSON").hint("leave one of them out"));
    }

    let mut view = View::new(client, selection, None, past, since.time);
    let mut all: BTreeMap<String, Series> = BTreeMap::new();
    let mut omitted = 0;
    while let Some(page) = view.next().await? {
        for row in &page.into_plain().rows {
            match (row.time.parse(), row.value) {
                (Ok(time), Some(value)) if row.is_usable() => {
                    let series = all.entry(heading(row)).or_default();
                    series.values.insert(time, value);
                    for (column, extreme) in series.extremes.iter_mut().zip(row.range().into_iter().flatten()) {
                        column.insert(time, extreme);
                    }
                }
                _ => omitted += u64::from(row.has_readings()),
            }
        }
        if all.values().map(|series| series.values.len()).sum::<usize>() > VALUES_MAX {
            return Err(CliError::usage(format!("--pivot takes at most {VALUES_MAX} values"))
                .hint("summarize them, as with --every 1h"));
        }
    }

    print(columns(all), since)?;
    if omitted > 0 {
        print_note(&format!(
            "readings left out because they are not good: {omitted}; without --pivot they are listed with their quality"
        ));
    }
    print_notes(view.omissions().await.1);
    view.conclude(true).await
}

/// The extremes come after all values, which scripts may select by position.
fn columns(all: BTreeMap<String, Series>) -> Vec<(String, Column)> {
    let mut all = Vec::from_iter(all);
    all.sort_by(|a, b| natural(&a.0, &b.0));
    let mut first = Vec::new();
    let mut last = Vec::new();
    for (heading, Series { values, extremes: [min, max] }) in all {
        last.extend([(format!("{heading} min"), min), (format!("{heading} max"), max)]);
        first.push((heading, values));
    }
    first.into_iter().chain(last).filter(|(_, column)| !column.is_empty()).collect()
}

/// A sensor that changes its unit has a column for each.
fn heading(row: &HistoryRow) -> String {
    let summary =
        row.summary.iter().filter(|summary| **summary != SummaryKind::Mean).map(|summary| format!(" {summary}"));
    let details: String = summary.chain(row.unit.iter().map(|unit| format!(" ({unit})"))).collect();
    escape::cell(format!("{}:{}{details}", row.node, row.channel))
}

fn print(mut columns: Vec<(String, Column)>, since: Since) -> io::Result<()> {
    let mut header = Vec::new();
    let headings = columns.iter().map(|(heading, _)| heading.as_str());
    csv::Writer::from_writer(&mut header).write_record(["time", "local_time"].into_iter().chain(headings))?;
    let mut out = io::BufWriter::new(io::stdout().lock());
    out.write_all(&header)?;

    let zone = since.zone();
    while let Some(time) = columns.iter().filter_map(|(_, values)| values.keys().next().copied()).min() {
        write!(out, "{time:.3},{}", zone.to_datetime(time).strftime("%Y-%m-%d %H:%M:%S"))?;
        for (_, values) in &mut columns {
            match values.remove(&time) {
                Some(value) => write!(out, ",{value:?}")?,
                None => write!(out, ",")?,
            }
        }
        writeln!(out)?;
    }
    out.flush()
}
