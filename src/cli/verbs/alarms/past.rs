//! `sensorctl alarms try`: lists the excursions that alarm rules find in the history.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, Format, number, or_dash, print_note, text, value_text, wide};
use crate::print::{output, time};
use crate::verbs::get::view::{gap_notes, print_notes};
use sensorctl_api::backtest::{BacktestReport, BacktestRequest, Excursion};
use sensorctl_api::endpoints;
use sensorctl_config::{load, rules};
use sensorctl_core::data::ledger::rules::{ALARM, Table};

/// Request timeout. Years of many sensors take minutes.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// Columns of `-o csv`.
const FIELDS: &str = "alarm,about,region,from,until,rang_ms,cause,value,sigma,unit,start,duration_ms,worst,\
    unmeasured_ms,began_earlier,local_start,local_end";

#[derive(Args)]
pub(super) struct TryArgs {
    /// A file of rules, or a gateway's configuration [default: the rules in use]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Start of the period: 1h, 7d, 1mo, yesterday, noon, 14:30, 2026-11, or a date
    #[arg(long, value_name = "TIME", value_parser = time::moment, default_value = "7d")]
    since: Timestamp,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    until: Option<Timestamp>,
}

#[derive(Serialize, JsonSchema)]
struct CsvRow<'a> {
    #[serde(flatten)]
    row: &'a Excursion,
    local_start: String,
    local_end: Option<String>,
}

pub(super) async fn run(cx: &Context, args: TryArgs) -> Result<(), CliError> {
    let request = BacktestRequest {
        since: Some(args.since.to_string()),
        until: args.until.map(|until| until.to_string()),
        ..args.file.as_deref().map(read).transpose()?.unwrap_or_default()
    };
    let report = cx.client()?.get(&endpoints::TRY_ALARMS.body(&request), TIMEOUT).await?;

    show(cx, &report)?;
    if !report.silent.is_empty() {
        print_note(&format!("missing from the history: readings of {}", report.silent.join(", ")));
        return Err(CliError::silent(Kind::Unreachable));
    }
    if report.unmatched.is_empty() { Ok(()) } else { Err(CliError::silent(Kind::Failed)) }
}

/// The request for a file as `rules apply` takes it, or for the alarms and fusion settings of a gateway's file.
fn read(path: &Path) -> Result<BacktestRequest, CliError> {
    let (tables, fusion) = match rules::load(path) {
        Ok(file) => (file.tables, None),
        Err(as_rules) => {
            let (alarms, fusion) = load::alarms(path).map_err(|error| {
                CliError::new(Kind::Config, if rules::is_rules_file(path) { as_rules } else { error }.to_string())
            })?;
            let keys = alarms.iter().filter_map(|alarm| serde_json::to_value(alarm.rule()).ok()?.as_object().cloned());
            let tables = keys.map(|keys| Table { kind: ALARM.into(), regions: Default::default(), keys, saved: None });
            (tables.collect(), fusion.map(|fusion| fusion.params().clone()))
        }
    };

    if tables.iter().all(|table| table.kind != ALARM) {
        return Err(CliError::new(Kind::Config, format!("{}: there is no [[alarm]] in it", path.display())));
    }
    Ok(BacktestRequest { text: Some(rules::render(&tables)), fusion, ..BacktestRequest::default() })
}

fn show(cx: &Context, report: &BacktestReport) -> Result<(), CliError> {
    let rows = &report.rang;
    if cx.format == Format::Csv {
        let local = rows.iter().map(|row| CsvRow {
            row,
            local_start: time::second(&row.start),
            local_end: row.until.as_deref().map(time::second),
        });
        output::print_all_fields(cx.format, report, (FIELDS, &Vec::from_iter(local)), |_| {
            unreachable!("CSV has no table")
        })?;
    } else if !rows.is_empty() || !cx.format.is_for_people() {
        output::print(cx.format, report, rows, COLUMNS)?;
    }

    if cx.format.is_for_people() && report.unmatched.is_empty() && report.silent.is_empty() {
        let times = match rows.len() {
            0 => "nothing would have rung".to_owned(),
            1 => "one alarm would have rung once".to_owned(),
            count => format!("alarms would have rung {count} times"),
        };
        print_note(&format!("{times} from {} to {}", time::second(&report.since), time::second(&report.until)));
    }

    print_notes(cx.format, &[report.notes.clone(), gap_notes(&report.gaps)].concat());
    for name in &report.unmatched {
        print_note(&format!(
            "{name:?} matches no sensor that has readings in that time; check its names with `sensorctl get`"
        ));
    }
    for name in &report.skipped {
        print_note(&format!("{name:?} is not tried: the history does not record the state of gateways and regions"));
    }
    Ok(())
}

const COLUMNS: &[Column<Excursion>] = &[
    text("start", |row| format!("{}{}", if row.began_earlier { "before " } else { "" }, time::second(&row.start))),
    text("end", |row| row.until.as_deref().map_or_else(|| "not in the period".to_owned(), time::second)),
    text("duration", |row| time::exact_duration(row.duration_ms)),
    text("alarm", |row| row.alarm.clone()),
    text("region", |row| row.region.clone()),
    text("about", |row| row.about.clone()),
    text("because", |row| row.cause.clone()),
    number("worst", |row| {
        let unit: String = row.unit.iter().map(|unit| format!(" {unit}")).collect();
        or_dash(row.worst.map(|worst| value_text(worst, None) + &unit))
    }),
    text("no value for", |row| or_dash((row.unmeasured_ms > 0).then(|| time::exact_duration(row.unmeasured_ms)))),
    wide(text("rang from", |row| time::second(&row.from))),
];
