//! Imports as lines of readings, for released gateways that take no batches with intervals and kinds. `system::compat` of the core names the releases.

use futures_util::stream;
use serde::Serialize;
use tokio::sync::mpsc;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::import::source::{Row, Source};
use crate::verbs::import::{DISK_TIMEOUT, wall};
use crate::verbs::put::lines;
use sensorctl_core::reading::Quality;
use sensorctl_gateway::api::rfc3339;
use sensorctl_gateway::formats::json::CLOCKS_SET;
use sensorctl_gateway::formats::logger::LoggerError;

/// Rows per batch.
const BATCH: usize = 1000;

/// Reads the file into batches of lines. Returns how many rows cannot be read.
///
/// Needed for every 0.1.0, and for 0.1.1.
pub(super) fn read_lines(source: &mut Source, batches: &mpsc::Sender<Vec<u8>>) -> Result<u64, LoggerError> {
    let mut batch = Vec::new();
    let mut rows = 0;
    let mut skipped = 0;
    // The readings of one row have the same time.
    let mut time = (i64::MIN, String::new());

    let outcome = source.read(|row| {
        match row {
            Ok(row) => {
                if time.0 != row.time_ms {
                    time = (row.time_ms, rfc3339(wall(row.time_ms)));
                }
                write_line(row, &time.1, &mut batch);
                rows += 1;
            }
            Err(_) => skipped += 1,
        }
        rows % BATCH != 0 || batch.is_empty() || batches.blocking_send(std::mem::take(&mut batch)).is_ok()
    });

    let _ = batches.blocking_send(batch);
    outcome.map(|()| skipped)
}

/// Sends batches of lines as one stream.
///
/// Needed for every 0.1.0, and for 0.1.1.
pub(super) async fn send_lines(cx: &Context, batches: mpsc::Receiver<Vec<u8>>) -> Result<(), CliError> {
    let ack = safest_ack(cx).await?;
    let rows = stream::unfold(batches, |mut batches| async { batches.recv().await.map(|batch| (Ok(batch), batches)) });
    lines::send(cx, &format!("ack={ack}&timeout_ms={}", DISK_TIMEOUT.as_millis()), DISK_TIMEOUT, rows).await
}

/// The ack level at which rows survive the loss of any one disk, if the gateway supports it.
///
/// Needed for the first and second 0.1.0, which have no `ack=mirrored`.
async fn safest_ack(cx: &Context) -> Result<&'static str, CliError> {
    let client = cx.client()?.pinned().await?.0;
    let response = client.command(&lines::empty_stream().with("ack", "mirrored"), DISK_TIMEOUT).await;
    if response.is_err_and(|error| lacks_mirrored(&error.message)) {
        print_note(
            "this gateway runs an older version: until the next full hour the rows are stored only on its own disk",
        );
        return Ok("disk");
    }
    Ok("mirrored")
}

/// Whether this is how those releases refuse `ack=mirrored`: with a list of their levels.
fn lacks_mirrored(refusal: &str) -> bool {
    refusal.contains("memory, disk, peers=K")
}

/// A reading in the gateway's input format. For a value that is null, the gateway would add a note of its own.
#[derive(Serialize)]
struct Line<'a> {
    time: &'a str,
    channel: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unit: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sigma: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quality: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'a str>,
    /// Older gateways do not know this field. Only times before `CLOCKS_SET` need it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    recorded: bool,
}

/// Appends a row as a line of JSON.
///
/// Needed for every 0.1.0, and for 0.1.1.
pub(super) fn write_line(Row { time_ms, channel, reading, .. }: &Row, time: &str, into: &mut Vec<u8>) {
    let line = Line {
        time,
        channel: &channel.written(),
        value: reading.value,
        unit: reading.unit.as_deref(),
        sigma: reading.sigma,
        quality: (reading.quality != Quality::Good).then_some(reading.quality.as_str()),
        note: reading.note.as_deref(),
        recorded: wall(*time_ms) < CLOCKS_SET,
    };
    serde_json::to_writer(&mut *into, &line).expect("a reading serializes to JSON");
    into.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_of_the_first_releases_is_recognized() {
        assert!(lacks_mirrored("ack \"mirrored\" is none of memory, disk, peers=K, checkpoint"));
        assert!(!lacks_mirrored("this gateway's disk is behind"));
    }
}
