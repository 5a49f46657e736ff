//! `sensorctl import --undo`: strikes out the readings that a table has added, and puts back those that it has replaced.
//!
//! Earlier versions read some tables differently, so the table is read in each way. The records of imports show which
//! of them was used.

use std::path::Path;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::history::correct::{self, Selection, Undo};
use crate::verbs::import::conflicts::CheckError;
use crate::verbs::import::imported::{Comparison, Imported};
use crate::verbs::import::overlap::Overlap;
use crate::verbs::import::plan::Plan;
use crate::verbs::import::record::{Destination, Record};
use crate::verbs::import::replaced::Replaced;
use crate::verbs::import::source::Source;
use crate::verbs::import::{DISK_TIMEOUT, read_in_background, skip_conflicts, unusable};
use crate::verbs::put::lines;
use sensorctl_api::model::HistoryRow;
use sensorctl_formats::logger::{Options, UnreadableRow};
use sensorctl_series::Declared;

/// A table, as one version reads it.
struct Table {
    imported: Imported,
    plan: Plan,
    invalid_text: Option<UnreadableRow>,
    has_no_break_spaces: bool,
}

/// Takes the import back on the gateway that an import would write to.
pub(super) async fn run(cx: &Context, file: &Path, options: Options, dry_run: bool) -> Result<(), CliError> {
    let path = file.to_owned();
    let tables = read_in_background(move || read_as_all_versions(&path, &options)).await?;
    let tables = tables.map_err(|error| unusable(file, error))?;
    let spans = tables.iter().filter_map(|table| table.imported.span());
    let Some((since, until)) = spans.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1))) else {
        return Err(unusable(file, "no column has readings; nothing was changed"));
    };

    let client = cx.client()?.pinned().await?.0;
    let writer = client.command(&lines::empty_stream(), DISK_TIMEOUT).await?;
    let pattern = format!("{}:**", writer.node);

    let destination = Destination::of(&client, &writer.node).await;
    let mut imports = Vec::new();
    let mut first_record = None;
    for table in &tables {
        if let Some(overlap) = Overlap::load(&Overlap::path(cx, &writer.node, &table.plan)) {
            imports.push((&table.imported, overlap));
            first_record.get_or_insert_with(|| Record::of(cx, &destination, file, &table.plan));
        }
    }
    if let Some(record) = &first_record {
        refuse_later_imports(record)?;
    }
    if imports.is_empty() {
        // The import may have read these rows, in another encoding.
        if let Some(row) = &tables[0].invalid_text {
            let error = unusable(file, format!("{row}; nothing was changed"));
            return Err(error.hint("pass the same options as to its import"));
        }
        print_note(
            "this import is not on record here: all readings that match the file are affected, whoever wrote them, \
             and none that it has replaced is put back",
        );
        imports.extend(tables.iter().map(|table| (&table.imported, Overlap::default())));
    }
    if let Some(count @ 1..) = imports.iter().map(|(_, overlap)| overlap.count()).min() {
        print_note(&format!("{count} readings stay, since they were stored before this file was imported"));
    }

    let is_selected = |row: &HistoryRow| imports.iter().any(|(imported, overlap)| is_added(imported, overlap, row));
    let selection = Selection { pattern: &pattern, since, until: Some(until), is_selected: &is_selected };
    let what = format!("undid the import of {}", file.file_name().unwrap_or_default().display());
    let mut record = first_record.filter(Record::is_in_effect);
    let replaced = record.as_ref().map_or_else(|| Ok(Replaced::default()), Record::replaced)?;
    let original = |row: &HistoryRow| {
        let (value, template) = replaced.get(&row.channel, correct::millis(row)?)?;
        Some(HistoryRow { time: row.time.clone(), value, ..template.clone() })
    };

    // An import that has added nothing still keeps an earlier one from being undone, so it has to leave the record.
    let undo = Undo { selection, original: &original, may_be_empty: record.is_some() };
    correct::undo(cx, &undo, &what, dry_run).await?;
    match &mut record {
        Some(record) if !dry_run => record.save_as_undone(),
        _ => Ok(()),
    }
}

/// Fails if a later import may have readings that this one would strike out or write over.
fn refuse_later_imports(record: &Record) -> Result<(), CliError> {
    let Some((later, channel)) = record.later_overlap() else { return Ok(()) };
    let why = format!(
        "{} was imported later, and has readings of {channel} in the same period; nothing was changed",
        later.file
    );
    Err(CliError::failed(why)
        .hint("undo that import first, or use `sensorctl history strike CHANNEL --since TIME --until TIME`"))
}

/// Reads a table as this version does, and as those up to 0.3.0 and up to 0.1.7 did. Fails if none can read it.
fn read_as_all_versions(path: &Path, options: &Options) -> Result<Vec<Table>, CheckError> {
    let current = read(path, options.clone());
    let read_as_earlier = |is_legacy| read(path, Options { is_legacy, keeps_no_break_spaces: true, ..options.clone() });

    let mut earlier = Vec::new();
    if current.as_ref().is_ok_and(|table| table.has_no_break_spaces) || current.is_err() {
        earlier.extend(read_as_earlier(false));
    }
    earlier.extend(read_as_earlier(true));

    match current {
        Err(error) if earlier.is_empty() => Err(error),
        current => Ok(current.into_iter().chain(earlier).collect()),
    }
}

/// Reads a table as leniently as any import may have: with mixed labels, and without the rows that cannot be read.
fn read(path: &Path, options: Options) -> Result<Table, CheckError> {
    let mut source = Source::open(path, options)?;
    skip_conflicts(&mut source)?;
    let plan = Plan::of(&mut source, drop)?;
    let imported = Imported::of(&mut source, |_| Some(Declared::default()))?;
    Ok(Table { imported, plan, invalid_text: source.invalid_text(), has_no_break_spaces: source.has_no_break_spaces() })
}

fn is_added(imported: &Imported, overlap: &Overlap, row: &HistoryRow) -> bool {
    match correct::millis(row).map_or(Comparison::Absent, |ms| imported.compare(ms, row.value, row)) {
        Comparison::Same { index, .. } => !overlap.contains(&row.channel, index),
        // Selecting a rollup aborts the correction.
        Comparison::Rollup => true,
        Comparison::Different | Comparison::Lacking | Comparison::Absent => false,
    }
}
