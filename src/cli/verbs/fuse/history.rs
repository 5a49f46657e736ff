//! `fuse --since`: estimates over time.

use std::io::{self, BufWriter, Write};
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use reqwest::Response;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, Format, number, or_dash, print_note, text, value_text};
use crate::print::time::Since;
use crate::print::{escape, fields, flat, output, time, wrap};
use crate::verbs::fuse::{SHARED_ERROR_NOTE, all_regions, estimate_text, interval, notes, rests_on_agreement};
use crate::verbs::get::view::{GapNotes, print_notes};
use sensorctl_api::endpoints;
use sensorctl_api::estimate_parts::{Part, Reader, Writer};
use sensorctl_api::model::{EstimateRow, PastEstimate};

/// How long the gateway may send nothing. Long periods are read from disk.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The rows of a table that are laid out together.
const TABLE_ROWS: usize = 20_000;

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

/// The gateway's answer, which is read as it arrives.
pub(crate) struct Answer {
    /// `None` after the last part.
    response: Option<Response>,
    reader: Reader,
    silent: Vec<String>,
    notes: Vec<String>,
    gaps: GapNotes,
}

impl Answer {
    /// Asks for the estimates that `query` selects since a time.
    pub(crate) async fn ask(client: &Client, query: &str, since: Since, args: &BandArgs) -> Result<Self, CliError> {
        let every = args.every.as_deref().map(|every| since.spans(every)).unwrap_or_default();
        let call = endpoints::FUSE_HISTORY.with("since", since.time).with_some("until", args.until);
        let response = Some(client.begin(&call.with_encoded(&every).with_encoded(query).request, TIMEOUT).await?);
        Ok(Self {
            response,
            reader: Reader::default(),
            silent: Vec::new(),
            notes: Vec::new(),
            gaps: GapNotes::default(),
        })
    }

    /// The next part; `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Part>, CliError> {
        let Some(response) = &mut self.response else { return Ok(None) };
        let part = loop {
            let part = self.reader.next_part();
            let unparsed = |error| CliError::because("this version of sensorctl cannot parse the response", &error);
            if let Some(part) = part.map_err(unparsed)? {
                break part;
            }

            let Ok(Ok(Some(bytes))) = tokio::time::timeout(TIMEOUT, response.chunk()).await else {
                let hint = "check the gateways with `sensorctl status`, and ask again";
                return Err(CliError::unreachable("the answer broke off, so the estimates are incomplete").hint(hint));
            };
            self.reader.push(&bytes);
        };

        match &part {
            Part::Silent(silent) => self.silent.clone_from(silent),
            Part::Gap(gap) => self.gaps.add(gap.clone()),
            Part::End { notes } => {
                self.notes.clone_from(notes);
                self.response = None;
            }
            Part::Head(_) | Part::Estimate(_) | Part::Outage(_) => {}
        }
        Ok(Some(part))
    }

    /// After the last part: what a reader must know besides the estimates, as `alarms try` says it, and the gateways and
    /// regions whose readings are missing.
    pub(crate) fn omissions(self) -> (Vec<String>, Vec<String>) {
        ([self.notes, self.gaps.finish()].concat(), self.silent)
    }
}

/// Prints the estimates since a time.
pub async fn run(format: Format, client: &Client, query: &str, since: Since, args: &BandArgs) -> Result<(), CliError> {
    since.warn_if_empty(args.until);
    let mut answer = Answer::ask(client, query, since, args).await?;

    let mut printer = Printer::new(format);
    let mut out = BufWriter::new(io::stdout());
    let mut is_empty = true;
    let mut has_shared_error = false;
    while let Some(part) = answer.next().await? {
        if let Part::Estimate(row) = &part {
            is_empty = false;
            has_shared_error |= rests_on_agreement(&row.estimate);
        }
        printer.print(part, &mut out)?;
    }
    out.flush()?;

    if is_empty && format.is_for_people() {
        eprintln!("the history has nothing in that time that could be fused");
    }
    if has_shared_error && format.is_for_people() {
        eprintln!("{SHARED_ERROR_NOTE}");
    }
    let (notes, silent) = answer.omissions();
    print_notes(format, &notes);
    if silent.is_empty() {
        return Ok(());
    }
    print_note(&format!("missing from the history: readings of {}", silent.join(", ")));
    Err(CliError::silent(Kind::Unreachable))
}

/// Prints the parts of an answer in one format.
enum Printer {
    Table { rows: Vec<PastEstimate>, is_wide: bool, has_heading: bool },
    Json(Writer<PrettyFormatter<'static>>),
    Ndjson,
    Csv { columns: Vec<String> },
}

impl Printer {
    fn new(format: Format) -> Self {
        match format {
            Format::Table | Format::Wide => {
                Self::Table { rows: Vec::new(), is_wide: format == Format::Wide, has_heading: false }
            }
            Format::Json => Self::Json(Writer::new(PrettyFormatter::new())),
            Format::Ndjson => Self::Ndjson,
            Format::Csv => {
                // The extremes come last, since scripts rely on the positions of the other columns.
                let released = ["time", fields::ESTIMATE, fields::PAST_ESTIMATE].join(",");
                Self::Csv { columns: fields::of::<Flat<'_>>(&fields::of::<EstimateRow>(&released).join(",")) }
            }
        }
    }

    fn print(&mut self, part: Part, out: &mut impl Write) -> io::Result<()> {
        match (self, part) {
            (Self::Table { rows, .. }, Part::Estimate(row)) if rows.len() + 1 < TABLE_ROWS => rows.push(*row),
            (Self::Table { rows, is_wide, has_heading }, part @ (Part::Estimate(_) | Part::End { .. })) => {
                if let Part::Estimate(row) = part {
                    rows.push(*row);
                }
                rows.iter_mut().for_each(|row| all_regions::drop_streamed_verdict(&mut row.estimate));
                let table = wrap::for_stream(&io::stdout(), &output::table(COLUMNS, &std::mem::take(rows), *is_wide));
                for line in table.split('\n').skip(std::mem::replace(has_heading, true).into()) {
                    writeln!(out, "{line}")?;
                }
            }
            (Self::Json(writer), part) => {
                let mut json = Vec::new();
                writer.write(&part, &mut json);
                let end = if matches!(part, Part::End { .. }) { "\n" } else { "" };
                write!(out, "{}{end}", escape::json(&String::from_utf8_lossy(&json)))?;
            }
            (Self::Ndjson, Part::Estimate(row)) => writeln!(out, "{}", escape::json(&serde_json::to_string(&row)?))?,
            (Self::Csv { columns }, Part::Head(_)) => writeln!(out, "{}", columns.join(","))?,
            (Self::Csv { columns }, Part::Estimate(row)) => {
                let (interval_low, interval_high) = row.estimate.interval.unzip();
                out.write_all(flat::csv_row(columns, &Flat { row: &row, interval_low, interval_high }).as_bytes())?;
            }
            _ => {}
        }
        Ok(())
    }
}

const COLUMNS: &[Column<PastEstimate>] = &[
    text("from", |row| time::date_time(&row.time)),
    text("quantity", |row| row.estimate.quantity.clone()),
    text("group", |row| row.estimate.group.clone()),
    text("region", |row| all_regions::region_label(&row.estimate).to_owned()),
    number("estimate", |row| or_dash(estimate_text(&row.estimate))),
    text("unit", |row| row.estimate.unit.clone().unwrap_or_default()),
    number("safe interval", |row| or_dash(interval(&row.estimate))),
    number("sensors min", |row| or_dash(row.sensors_min.map(|min| value_text(min, None)))),
    number("max", |row| or_dash(row.sensors_max.map(|max| value_text(max, None)))),
    text("used", |row| format!("{} of {}", row.estimate.used, row.estimate.n)),
    text("notes", |row| notes(&row.estimate)),
];
