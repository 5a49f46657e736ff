//! `sensorctl import --undo`: strikes out the readings that a table has added.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::history::correct::{self, CorrectionArgs, Selection};
use crate::verbs::import::DISK_TIMEOUT;
use crate::verbs::import::overlap::Overlap;
use crate::verbs::import::plan::Plan;
use crate::verbs::import::source::Source;
use crate::verbs::put::lines;
use sensorctl_core::id::Channel;
use sensorctl_core::lookup::Lookup;
use sensorctl_shell::api::model::HistoryRow;
use sensorctl_shell::formats::logger::LoggerError;

/// The times and values of a table, sorted, for each channel.
pub(super) struct Imported(BTreeMap<String, Vec<(i64, Option<u64>)>>);

/// How a stored row relates to a table.
pub(super) enum Comparison {
    /// The table has this reading, at this position among the rows of its channel.
    Same { index: usize },
    /// The table has another value for its time.
    Different,
    /// The table has nothing for its channel and time.
    Absent,
    /// It is a rollup of one of the table's channels, whose readings can no longer be compared.
    Rollup,
}

impl Imported {
    /// Reads the `wanted` channels.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub(super) fn of(source: &mut Source, wanted: impl Fn(&str) -> bool) -> Result<Self, LoggerError> {
        // `None` for a channel that is not wanted.
        let mut channels = Lookup::<Channel, Option<Vec<_>>>::default();
        source.read(|row| {
            let Ok(row) = row else { return true };
            let index = channels.position(&row.channel).unwrap_or_else(|| {
                channels.insert(row.channel.clone(), wanted(&row.channel.written()).then(Vec::new));
                channels.count() - 1
            });
            if let Some(rows) = channels.value_at(index) {
                rows.push((row.time_ms, bits(row.reading.value)));
            }
            true
        })?;
        let mut sorted = BTreeMap::new();
        for index in 0..channels.count() {
            if let Some(mut rows) = channels.value_at(index).take() {
                rows.sort_unstable();
                rows.dedup();
                sorted.insert(channels.items()[index].0.to_string(), rows);
            }
        }
        Ok(Self(sorted))
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// What the table has for the channel and time of a stored reading.
    pub(super) fn compare(&self, row: &HistoryRow) -> Comparison {
        let Some(rows) = self.0.get(&row.channel) else { return Comparison::Absent };
        // A table has one value for a channel and time, since conflicts are refused or skipped.
        let index = correct::millis(row).and_then(|time_ms| rows.binary_search_by_key(&time_ms, |row| row.0).ok());
        match index {
            Some(index) if rows[index].1 == bits(row.value) => Comparison::Same { index },
            _ if row.count.is_some() => Comparison::Rollup,
            Some(_) => Comparison::Different,
            None => Comparison::Absent,
        }
    }

    /// The table's time range, with an exclusive end.
    pub(super) fn span(&self) -> Option<(Timestamp, Timestamp)> {
        let first = self.0.values().filter_map(|rows| rows.first()).min()?.0;
        let last = self.0.values().filter_map(|rows| rows.last()).max()?.0;
        Timestamp::from_millisecond(first).ok().zip(Timestamp::from_millisecond(last + 1).ok())
    }
}

/// Adding zero makes -0 the same as 0.
fn bits(value: Option<f64>) -> Option<u64> {
    value.map(|value| (value + 0.0).to_bits())
}

/// Strikes the readings out on the gateway that an import would write to.
pub(super) async fn run(
    cx: &Context,
    imported: &Imported,
    plan: &Plan,
    file: &Path,
    dry_run: bool,
) -> Result<(), CliError> {
    let Some((since, until)) = imported.span() else {
        return Err(CliError::usage(format!("{}: no column has readings; nothing was changed", file.display())));
    };
    let client = cx.client()?.pinned().await?.0;
    let writer = client.command(&lines::empty_stream(), DISK_TIMEOUT).await?;
    let pattern = format!("{}:**", writer.node);
    let overlap = Overlap::load(&Overlap::path(cx, &writer.node, plan)).unwrap_or_else(|| {
        print_note(
            "this import is not on record here: all readings that match the file are affected, whoever wrote them",
        );
        Overlap::default()
    });
    if overlap.count() > 0 {
        print_note(&format!("{} readings stay, since they were stored before this file was imported", overlap.count()));
    }
    let is_added = |row: &HistoryRow| match imported.compare(row) {
        Comparison::Same { index } => !overlap.contains(&row.channel, index),
        // Selecting a rollup aborts the correction.
        Comparison::Rollup => true,
        Comparison::Different | Comparison::Absent => false,
    };
    let selection = Selection { pattern: &pattern, since, until: Some(until), is_selected: &is_added };
    let what = format!("undid the import of {}", file.file_name().unwrap_or_default().display());
    correct::strike_out(cx, &selection, &what, &CorrectionArgs::new(dry_run)).await
}
