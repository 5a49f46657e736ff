//! `sensorctl import --undo`: strikes out the readings that are as a table says.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;
use reqwest::Method;

use crate::context::Context;
use crate::error::CliError;
use crate::verbs::history::correct::{self, CorrectionArgs, Selection};
use crate::verbs::import::DISK_TIMEOUT;
use crate::verbs::import::source::Source;
use sensorctl_shell::api::model::{HistoryRow, StreamReply};

/// The times and values of a table, sorted, for each channel.
pub struct Imported(BTreeMap<String, Vec<(i64, Option<u64>)>>);

impl Imported {
    /// Reads the `wanted` channels.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn of(source: &mut Source, wanted: impl Fn(&str) -> bool) -> Result<Self, String> {
        let mut channels = BTreeMap::<String, Vec<_>>::new();
        source.read(|row| {
            if let Ok(row) = row
                && wanted(&row.channel.written())
            {
                channels.entry(row.channel.to_string()).or_default().push((row.time_ms, bits(row.reading.value)));
            }
            true
        })?;
        channels.values_mut().for_each(|rows| rows.sort_unstable());
        Ok(Self(channels))
    }

    pub fn channels(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// True if the table has another value for the time of this reading.
    pub fn replaces(&self, row: &HistoryRow) -> bool {
        let (Some(rows), Some(time_ms)) = (self.0.get(&row.channel), correct::millis(row)) else { return false };
        rows.binary_search_by_key(&time_ms, |(time_ms, _)| *time_ms).is_ok() && !self.has(row)
    }

    fn has(&self, row: &HistoryRow) -> bool {
        let (Some(rows), Some(time_ms)) = (self.0.get(&row.channel), correct::millis(row)) else { return false };
        // A mean stands for readings that cannot be compared any more, and makes the correction stop.
        row.count.is_some() || rows.binary_search(&(time_ms, bits(row.value))).is_ok()
    }

    /// The first time, and the one after the last.
    pub fn span(&self) -> Option<(Timestamp, Timestamp)> {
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
pub async fn run(cx: &Context, imported: &Imported, file: &Path, dry_run: bool) -> Result<(), CliError> {
    let Some((since, until)) = imported.span() else {
        return Err(CliError::usage(format!("{}: no column has readings; nothing was changed", file.display())));
    };
    let client = cx.client()?.settled().await?.0;
    let writer: StreamReply = client.command(Method::POST, "/v1/readings/stream", None::<&()>, DISK_TIMEOUT).await?;
    let pattern = format!("{}:**", writer.node);
    let selection = Selection { pattern: &pattern, since, until: Some(until), is_meant: &|row| imported.has(row) };
    let what = format!("undid the import of {}", file.file_name().unwrap_or_default().display());
    correct::strike_out(cx, &selection, &what, &CorrectionArgs::new(dry_run)).await
}
