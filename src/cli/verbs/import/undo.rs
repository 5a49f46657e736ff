//! `sensorctl import --undo`: strikes out the readings that a table has added.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;
use reqwest::Method;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::history::correct::{self, CorrectionArgs, Selection};
use crate::verbs::import::DISK_TIMEOUT;
use crate::verbs::import::overlap::Overlap;
use crate::verbs::import::plan::Plan;
use crate::verbs::import::source::Source;
use sensorctl_shell::api::model::{HistoryRow, StreamReply};
use sensorctl_shell::formats::logger::LoggerError;

/// The times and values of a table, sorted, for each channel.
pub(super) struct Imported(BTreeMap<String, Vec<(i64, Option<u64>)>>);

impl Imported {
    /// Reads the `wanted` channels.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub(super) fn of(source: &mut Source, wanted: impl Fn(&str) -> bool) -> Result<Self, LoggerError> {
        let mut channels = BTreeMap::<String, Vec<_>>::new();
        source.read(|row| {
            if let Ok(row) = row
                && wanted(&row.channel.written())
            {
                channels.entry(row.channel.to_string()).or_default().push((row.time_ms, bits(row.reading.value)));
            }
            true
        })?;
        for rows in channels.values_mut() {
            rows.sort_unstable();
            rows.dedup();
        }
        Ok(Self(channels))
    }

    pub(super) fn channels(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// True if the table has another value for the time of this reading.
    pub(super) fn replaces(&self, row: &HistoryRow) -> bool {
        let (Some(rows), Some(time_ms)) = (self.0.get(&row.channel), correct::millis(row)) else { return false };
        rows.binary_search_by_key(&time_ms, |(time_ms, _)| *time_ms).is_ok() && !self.has(row)
    }

    fn has(&self, row: &HistoryRow) -> bool {
        // A rollup's readings can no longer be compared. Selecting the rollup aborts the correction.
        (row.count.is_some() && self.0.contains_key(&row.channel)) || self.index_of(row).is_some()
    }

    /// The position of this reading among the table's rows of its channel.
    pub(super) fn index_of(&self, row: &HistoryRow) -> Option<usize> {
        self.0.get(&row.channel)?.binary_search(&(correct::millis(row)?, bits(row.value))).ok()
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
    let writer: StreamReply = client.command(Method::POST, "/v1/readings/stream", None::<&()>, DISK_TIMEOUT).await?;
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
    let is_added = |row: &HistoryRow| {
        imported.has(row) && !imported.index_of(row).is_some_and(|index| overlap.contains(&row.channel, index))
    };
    let selection = Selection { pattern: &pattern, since, until: Some(until), is_selected: &is_added };
    let what = format!("undid the import of {}", file.file_name().unwrap_or_default().display());
    correct::strike_out(cx, &selection, &what, &CorrectionArgs::new(dry_run)).await
}
