//! `sensorctl import`: readings of an old logger, each at its own time.

mod source;
mod plan;
mod steps;
mod kinds;
mod conflicts;
mod imported;
mod stored;
mod overlap;
mod replaced;
mod record;
mod receipt;
mod upload;
mod undo;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tokio::sync::mpsc;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{print_note, print_notes};
use crate::verbs::put::lines;
use sensorctl_api::import::ImportBatch;
use sensorctl_api::model::StreamReply;
use sensorctl_formats::logger::{LoggerError, Options, Settings};
use sensorctl_formats::text::Encoding;
use sensorctl_formats::times::{Order, zone_named};
use sensorctl_runtime::task;
use sensorctl_values::id::Channel;
use sensorctl_values::time::Wall;

use conflicts::CheckError;
use imported::Imported;
use kinds::KindArg;
use overlap::Overlap;
use plan::Plan;
use receipt::Receipt;
use record::{Destination, Record};
use replaced::Replaced;
use source::Source;
use stored::Permission;

/// Batches that are read ahead.
const AHEAD: usize = 8;
/// Timeout for the gateway's disk writes.
const DISK_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum unreadable rows that are listed individually.
const LISTED_MAX: u64 = 20;
/// Maximum time by which a logger's clock may be ahead of the local clock.
const FAST_MAX_MS: i64 = 10_000;

#[derive(Args)]
#[command(
    after_help = "The table may have a column for each sensor, with its unit in the header, as in `Time;Inside (°C);RH %`, \
    or one column of values beside those that name the sensor, as in `datetime,device,metric,reading`. It may also be what \
    `get -o csv` wrote. The whole file is checked before anything is written. Importing it twice changes nothing."
)]
pub struct ImportArgs {
    /// Table of readings with their times, as CSV, .gz or .xlsx
    file: PathBuf,
    /// Only show which columns become which channels, and the period that they cover
    #[arg(long)]
    dry_run: bool,
    /// Strike out the readings that an import of this file has added, and put back those that it has replaced
    #[arg(long)]
    undo: bool,
    /// Write between stored readings that the table lacks, without asking
    #[arg(long)]
    add: bool,
    /// Like --add, and also replace stored readings that have other values
    #[arg(long)]
    replace: bool,
    /// Time column, if it is not detected; give it twice for separate date and time columns
    #[arg(long, value_name = "COLUMN")]
    time: Vec<String>,
    /// Column that tells sensors apart, if its name does not say so; its cells become part of the channel
    #[arg(long, value_name = "COLUMN")]
    sensor_column: Vec<String>,
    /// Column to leave out
    #[arg(long, value_name = "COLUMN")]
    ignore_column: Vec<String>,
    /// Import all columns as they are, even if the cells of one look like the labels of several sensors
    #[arg(long)]
    one_sensor: bool,
    /// The rows end in a comma that is no sign of decimal commas, so `4,5,` is two values
    #[arg(long)]
    trailing_comma: bool,
    /// Encoding of a table without a byte order mark, such as windows-1252, shift_jis or utf-16le
    #[arg(long, value_name = "LABEL", default_value = "utf-8")]
    encoding: Encoding,
    /// Sheet of an .xlsx file, if several have tables
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Write the other readings if some cannot be read; the exit code is then 1
    #[arg(long)]
    skip_unreadable: bool,
    /// Time zone of the times that name none, such as Europe/Berlin or +01:00. It also decides what an abbreviation
    /// such as PST means [default: this machine's zone]
    #[arg(long, value_name = "ZONE", value_parser = zone_named, allow_hyphen_values = true)]
    timezone: Option<TimeZone>,
    /// What comes first in dates such as 03/04/2024: dmy for the day, mdy for the month, ymd for the year
    #[arg(long, value_name = "ORDER")]
    date_order: Option<Order>,
    /// What a column's values are: sum (the amount of each interval), counter or amount; without COLUMN, applies to all columns that look like counters
    #[arg(long, value_name = "[COLUMN=]KIND", value_parser = KindArg::parse)]
    kind: Vec<KindArg>,
    /// Prefix for the name of each channel, for instance lobby/
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
}

impl ImportArgs {
    /// How the table is to be read.
    fn options(&self) -> Options {
        let times = self.time.clone();
        let zone = self.timezone.clone();
        let prefix = self.prefix.clone();
        let settings = Settings { times, zone, order: self.date_order, prefix };
        Options {
            settings,
            sensor_columns: self.sensor_column.clone(),
            ignored_columns: self.ignore_column.clone(),
            encoding: self.encoding,
            sheet: self.sheet.clone(),
            has_trailing_commas: self.trailing_comma,
            ..Options::default()
        }
    }

    fn permission(&self) -> Permission {
        match (self.replace, self.add) {
            (true, _) => Permission::Replace,
            (false, true) => Permission::Add,
            (false, false) => Permission::Nothing,
        }
    }
}

pub(crate) async fn run(cx: &Context, args: ImportArgs) -> Result<(), CliError> {
    if args.time.len() > 2 {
        return Err(CliError::usage("--time names one column, or two for date and time of day"));
    }

    let options = args.options();
    if args.undo {
        return undo::run(cx, &args.file, options, args.dry_run).await;
    }

    let path = args.file.clone();
    let checked =
        read_in_background(move || check_table(&path, options, args.skip_unreadable, args.one_sensor)).await?;
    let (source, mut plan, refused) = checked.map_err(|error| unusable(&args.file, error))?;

    refused.print_summary();
    kinds::apply(&mut plan, &args.kind)?;
    if args.dry_run {
        plan.print(cx)?;
        return refused.end();
    }

    print_notes(source.remarks());
    if refused.0 > 0 && !args.skip_unreadable {
        let error =
            CliError::failed(format!("{}: not all of it can be read; nothing was written", args.file.display()));
        return Err(error.hint("correct the lines above, or import the rest with --skip-unreadable"));
    }
    if plan.is_empty() && refused.0 == 0 {
        return Err(unusable(&args.file, "no column has readings; nothing was written"));
    }

    let client = cx.client()?.pinned().await?.0;
    let channels: Vec<Channel> = plan.channels().filter_map(|name| Channel::new(name).ok()).collect();
    let by_rule = upload::by_rule(&client, &channels).await?;
    kinds::settle(&mut plan, &by_rule.kind)?;
    // Rules for units may have changed since the last import.
    let may_skip = by_rule.unit.is_empty();

    let writer = client.command(&lines::empty_stream(), DISK_TIMEOUT).await?;
    let destination = Destination::of(&client, &writer.node).await;
    let overlap = Overlap::path(cx, &writer.node, &plan);
    let receipt = Receipt::beside(&overlap);
    let records = Records { overlap, import: Record::of(cx, &destination, &args.file, &plan) };
    let (source, is_stored) =
        check_stored(&client, &writer.node, records, source, &plan, &by_rule.unit, args.permission()).await?;
    if receipt.take() && is_stored && may_skip {
        receipt.give();
        print_note("all readings are stored already, so nothing was written");
        lines::report(cx, &StreamReply { taken: plan.readings, ack: "mirrored".to_owned(), ..writer })?;
        return refused.end();
    }

    if write(cx, &client, source, &plan, &args.file).await? > refused.0 {
        return Err(CliError::failed(format!("{} has changed since it was checked", args.file.display()))
            .hint("import it again when nothing writes to it"));
    }
    receipt.give();
    refused.end()
}

/// Reads the whole table, before anything is written.
fn check_table(
    path: &Path,
    options: Options,
    skips_conflicts: bool,
    allows_labels: bool,
) -> Result<(Source, Plan, Refused), CheckError> {
    let mut source = Source::open(path, options)?;
    if skips_conflicts {
        skip_conflicts(&mut source)?;
    }

    let mut refused = Refused::default();
    let plan = Plan::of(&mut source, |why| refused.add(&why))?;

    if !allows_labels && let Some(mixed) = source.mixed_labels() {
        return Err(CheckError::MixedLabels(mixed.clone()));
    }
    Ok((source, plan, refused))
}

/// Finds the conflicts in a pass of its own, so that later ones can skip them.
fn skip_conflicts(source: &mut Source) -> Result<(), CheckError> {
    source.skips_conflicts = true;
    Plan::of(source, drop).map(drop)
}

async fn read_in_background<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Result<T, CliError> {
    task::spawn_blocking(read).await.map_err(|error| CliError::because("reading the file", &error))
}

fn unusable(file: &Path, why: impl Display) -> CliError {
    CliError::usage(format!("{}: {why}", file.display()))
}

/// Sends all readings of the table, and reports the result. Returns how many rows cannot be read.
async fn write(cx: &Context, client: &Client, mut source: Source, plan: &Plan, file: &Path) -> Result<u64, CliError> {
    let declarations = plan.declarations();
    let is_export = source.is_full_export();
    let (batches, waiting) = mpsc::channel::<Vec<u8>>(AHEAD);
    let reader = task::spawn_blocking(move || read_batches(&mut source, ImportBatch::new(declarations), &batches));
    let sent = upload::send(client, waiting, is_export).await.and_then(|reply| lines::report(cx, &reply));

    let skipped = reader.await.map_err(|error| CliError::because("reading the file", &error))?;
    let skipped = skipped.map_err(|error| unusable(file, error))?;
    sent.map(|()| skipped)
}

/// What is saved about an import for `--undo`.
struct Records {
    /// The file of its [`Overlap`].
    overlap: PathBuf,
    import: Record,
}

impl Records {
    /// An import needs no writable home folder, so a failure is only reported if it matters.
    fn save_as_latest(&mut self, replaced: &Replaced) {
        if let Err(error) = self.import.save_as_latest(replaced)
            && !replaced.is_empty()
        {
            print_note(&format!("--undo would not put back the readings that are replaced: {}", error.message));
        }
    }
}

/// Compares the table with what the gateway has stored for the same channels and times, and saves the result in
/// `records`. Also returns whether every reading is stored as the table has it.
async fn check_stored(
    client: &Client,
    node: &str,
    mut records: Records,
    mut source: Source,
    plan: &Plan,
    with_unit_rules: &BTreeSet<String>,
    permission: Permission,
) -> Result<(Source, bool), CliError> {
    let Some(period) = plan.period() else { return Ok((source, false)) };
    let channels = Vec::from_iter(plan.channels().map(String::as_str));
    let known = match stored::channels(client, node, &channels, &period).await {
        Ok(known) => known,
        Err(error) if permission == Permission::Replace || stored::is_denied(client).await => {
            print_note(&format!("not checked whether stored readings are replaced: {}", error.message));
            // Only the record of an earlier import of this table has what that import replaced.
            if records.import.is_in_effect() {
                return Ok((source, false));
            }
            BTreeSet::new()
        }
        Err(error) => {
            print_note("the table cannot be compared with the stored readings; --replace imports it without that");
            return Err(error);
        }
    };
    if !plan.channels().any(|channel| known.contains(channel)) {
        Overlap::default().save(&records.overlap);
        records.save_as_latest(&Replaced::default());
        return Ok((source, false));
    }

    let are_all_known = plan.channels().all(|channel| known.contains(channel));
    let declarations = plan.declarations();
    let wanted = move |channel: &Channel| {
        known.contains(&*channel.written()).then(|| declarations.get(channel).copied().unwrap_or_default())
    };
    let (imported, source) = read_in_background(move || (Imported::of(&mut source, wanted), source)).await?;
    let mut imported = imported.map_err(|error| CliError::usage(error.to_string()))?;
    imported.ignore_units(with_unit_rules);

    let earlier = if records.import.is_undone { None } else { Overlap::load(&records.overlap) };
    let stored = stored::compare(client, node, &imported, earlier).await?;
    stored::confirm(&stored, permission)?;
    stored.overlap.save(&records.overlap);

    let is_identical = stored.identical == imported.count();
    let is_repeated = records.import.is_in_effect();
    let replaced = if !is_identical && (stored.is_replaced() || is_repeated) {
        let earlier = is_repeated.then(|| records.import.replaced()).transpose()?;
        Replaced::find(client, node, &imported, earlier.as_ref()).await?
    } else {
        (!is_repeated).then(Replaced::default)
    };
    if let Some(replaced) = replaced {
        records.save_as_latest(&replaced);
    }
    Ok((source, are_all_known && is_identical))
}

/// Rows that cannot be read.
#[derive(Default)]
struct Refused(u64);

impl Refused {
    fn add(&mut self, why: &str) {
        self.0 += 1;
        if self.0 <= LISTED_MAX {
            print_note(why);
        }
    }

    fn print_summary(&self) {
        if self.0 > LISTED_MAX {
            print_note(&format!("{} more rows cannot be read", self.0 - LISTED_MAX));
        }
    }

    fn end(&self) -> Result<(), CliError> {
        if self.0 > 0 { Err(CliError::silent(Kind::Failed)) } else { Ok(()) }
    }
}

/// Reads the file into the bodies of requests. Returns how many rows cannot be read.
fn read_batches(
    source: &mut Source,
    mut batch: ImportBatch,
    batches: &mpsc::Sender<Vec<u8>>,
) -> Result<u64, LoggerError> {
    let mut skipped = 0;
    let outcome = source.read(|row| {
        match row {
            Ok(row) => batch.add(&row.channel, wall(row.time_ms), &row.reading),
            Err(_) => skipped += 1,
        }
        !batch.is_full() || batches.blocking_send(batch.take_json()).is_ok()
    });
    let _ = batches.blocking_send(batch.take_json());
    outcome.map(|()| skipped)
}

fn wall(ms: i64) -> Wall {
    Wall::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// The latest time at which a logger can have measured, in milliseconds since 1970.
fn latest_ms() -> i64 {
    Timestamp::now().as_millisecond() + FAST_MAX_MS
}

#[cfg(test)]
mod tests;
