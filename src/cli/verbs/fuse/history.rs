//! `fuse --since`: estimates over time.

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, Format, number, or_dash, print_note, text, value_text};
use crate::print::time::Since;
use crate::print::{fields, output, time};
use crate::verbs::fuse::{SHARED_ERROR_NOTE, estimate_text, interval, notes, rests_on_agreement};
use crate::verbs::get::view::{gap_notes, print_notes};
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::{EstimateRow, PastEstimate, PastEstimates};

/// Request timeout. Long periods are read from disk.
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Args, Clone)]
pub struct BandArgs {
    /// Show estimates since this time: 1h, 7d, 1mo, yesterday, noon, 14:30, 2026-11, or a date
    #[arg(long, value_name = "TIME", value_parser = Since::parse, conflicts_with_all = ["at", "explain", "watch"])]
    pub since: Option<Since>,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment, requires = "since")]
    pub until: Option<Timestamp>,
    /// One estimate for each 5m, 1h or 1d, from the mean values of that span [default: about 300 in total]
    #[arg(long, value_name = "DURATION", requires = "since")]
    pub every: Option<String>,
}

/// A row of CSV, in which each end of the interval also has a column.
#[derive(Serialize, JsonSchema)]
struct Flat<'a> {
    #[serde(flatten)]
    row: &'a PastEstimate,
    interval_low: Option<f64>,
    interval_high: Option<f64>,
}

/// Fetches the estimates that `query` selects since a time.
pub async fn ask(client: &Client, query: &str, since: Since, args: &BandArgs) -> Result<PastEstimates, CliError> {
    let every = args.every.as_deref().map(|every| since.spans(every)).unwrap_or_default();
    let call = endpoints::FUSE_HISTORY.with("since", since.time).with_some("until", args.until);
    client.get(&call.with_encoded(&every).with_encoded(query), TIMEOUT).await
}

/// What a reader must know besides the estimates, as `alarms try` says it.
pub(crate) fn omissions(found: &PastEstimates) -> Vec<String> {
    let of_gaps = match &found.gaps {
        Some(gaps) => gap_notes(gaps),
        None => vec!["this gateway runs an older version, which names no gaps: `get --since` does".to_owned()],
    };
    [found.notes.clone(), of_gaps].concat()
}

/// Prints the estimates since a time.
pub async fn run(format: Format, client: &Client, query: &str, since: Since, args: &BandArgs) -> Result<(), CliError> {
    since.warn_if_empty(args.until);
    let found = ask(client, query, since, args).await?;

    let released = ["time", fields::ESTIMATE, fields::PAST_ESTIMATE].join(",");
    let rows = &found.estimates;
    if format == Format::Csv {
        let flat = rows.iter().map(|row| {
            let (interval_low, interval_high) = row.estimate.interval.unzip();
            Flat { row, interval_low, interval_high }
        });
        // The extremes follow the columns that released versions have.
        let header = fields::of::<EstimateRow>(&released).join(",");
        output::print_all_fields(format, &found, (&header, &Vec::from_iter(flat)), |_| {
            unreachable!("CSV has no table")
        })?;
    } else {
        output::print(format, &found, rows, COLUMNS)?;
    }

    if found.estimates.is_empty() && format.is_for_people() {
        eprintln!("the history has nothing in that time that could be fused");
    }
    if format.is_for_people() && rows.iter().any(|row| rests_on_agreement(&row.estimate)) {
        eprintln!("{SHARED_ERROR_NOTE}");
    }
    print_notes(format, &omissions(&found));
    if found.silent.is_empty() {
        return Ok(());
    }
    print_note(&format!("missing from the history: readings of {}", found.silent.join(", ")));
    Err(CliError::silent(Kind::Unreachable))
}

const COLUMNS: &[Column<PastEstimate>] = &[
    text("from", |row| time::date_time(&row.time)),
    text("quantity", |row| row.estimate.quantity.clone()),
    text("group", |row| row.estimate.group.clone()),
    text("region", |row| row.estimate.region.clone().unwrap_or_default()),
    number("estimate", |row| or_dash(estimate_text(&row.estimate))),
    text("unit", |row| row.estimate.unit.clone().unwrap_or_default()),
    number("safe interval", |row| or_dash(interval(&row.estimate))),
    number("sensors min", |row| or_dash(row.sensors_min.map(|min| value_text(min, None)))),
    number("max", |row| or_dash(row.sensors_max.map(|max| value_text(max, None)))),
    text("used", |row| format!("{} of {}", row.estimate.used, row.estimate.n)),
    text("notes", |row| notes(&row.estimate)),
];
