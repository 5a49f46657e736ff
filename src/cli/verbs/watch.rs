//! `sensorctl watch`: readings as they change.

use std::collections::HashMap;
use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::Client;
use crate::client::event_stream::{Event, EventStream};
use crate::client::retry::{Reconnect, is_transient};
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Format, json_line, or_dash, print_note, printable, value_text};
use crate::print::{fields, flat, time};
use crate::verbs::selection::{self, suggestions};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ReadingQuality;
use sensorctl_api::model::ReadingRow;

/// Timeout for fetching the current readings.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct WatchArgs {
    /// Readings to show: a room, a word, or [[REGION/]NODE:]CHANNEL with * and ** for any text
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    #[arg(default_value = "**")]
    pattern: String,
    /// Print the current readings first
    #[arg(long)]
    initial: bool,
    /// Exit after this many readings
    #[arg(long, value_name = "N")]
    count: Option<u64>,
}

pub async fn run(cx: &Context, args: WatchArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let selection = selection::resolve(&client, &args.pattern, None).await?;
    let mut events = Events::open(&client, &selection.pattern, args.initial).await?;

    // Fetched after the stream is open, so that no change is missed in between.
    let current = current_readings(&client, &selection.pattern).await?;
    if cx.format.is_for_people() && current.is_empty() {
        // Without this note, a mistyped pattern would produce no output at all.
        print_note(&format!("no reading matches {} yet{}", args.pattern, suggestions(&client, &args.pattern).await));
    }
    let mut printed = SeenStamps::default();
    for row in &current {
        printed.note(row);
    }

    let mut out = std::io::stdout();
    if cx.format == Format::Csv {
        writeln!(out, "{}", FIELDS.join(","))?;
    }

    let mut left = args.count.unwrap_or(u64::MAX);
    let mut is_complete = true;
    while left > 0 {
        match events.next().await {
            Ok(WatchEvent::Reading(row)) => {
                if !selection.includes_reading(&row) {
                    continue;
                }
                let is_new = printed.note(&row);
                if printed.is_replaying && !is_new {
                    continue;
                }

                write!(out, "{}", line(cx.format, &row))?;
                out.flush()?;
                left -= 1;
            }
            Ok(WatchEvent::Missed(missed)) => eprintln!("{missed} changes came too fast to be shown"),
            Ok(WatchEvent::Unreachable(region)) => {
                print_note(&format!("region {region} cannot be reached: its readings are missing until it is back"));
                is_complete = false;
                printed.is_replaying = true;
            }
            Err(error) if is_transient(&error) => {
                // Include the current readings: some have changed meanwhile.
                events = Reconnect::default()
                    .retry(&error, async || Events::open(&client, &selection.pattern, true).await)
                    .await?;
                print_note(
                    "watching again; of each sensor's readings meanwhile, only the newest is shown. `sensorctl get --since 1h` has all",
                );
                printed.is_replaying = true;
            }
            Err(error) => return Err(error),
        }
    }
    if is_complete { Ok(()) } else { Err(CliError::silent(Kind::Unreachable)) }
}

/// The readings stored on the gateway itself, the only ones that `watch` shows.
async fn current_readings(client: &Client, pattern: &str) -> Result<Vec<ReadingRow>, CliError> {
    let current = client.get(&endpoints::READINGS.with("pattern", pattern), TIMEOUT).await?;
    Ok(current.readings)
}

/// The newest stamp of each channel that the user has seen, or that existed at the start.
#[derive(Default)]
struct SeenStamps {
    stamps: HashMap<(String, String), (u64, u32)>,
    /// Whether the stream has reconnected and is repeating readings.
    is_replaying: bool,
}

impl SeenStamps {
    /// Records the row's stamp. Returns whether it is the newest of its channel.
    fn note(&mut self, row: &ReadingRow) -> bool {
        // A stamp in an unknown format always counts as new.
        let Some(stamp) = stamp(&row.stamp) else { return true };
        let known = self.stamps.entry((row.node.clone(), row.channel.clone())).or_default();
        let is_new = stamp > *known;
        *known = stamp.max(*known);
        is_new
    }
}

/// Parses a stamp into milliseconds and counter.
fn stamp(text: &str) -> Option<(u64, u32)> {
    let (millis, counter) = text.split_once('.')?;
    Some((millis.parse().ok()?, counter.parse().ok()?))
}

/// Columns of `-o csv`.
static FIELDS: LazyLock<Vec<String>> = LazyLock::new(|| fields::of::<ReadingRow>(fields::WATCHED_READING));

fn line(format: Format, row: &ReadingRow) -> String {
    match format {
        Format::Json | Format::Ndjson => json_line("sensorctl/watch/v1", row) + "\n",
        Format::Csv => flat::csv_row(&FIELDS, row),
        Format::Table | Format::Wide => {
            let value = or_dash(row.value.map(|value| value_text(value, row.sigma)));
            let clock = time::clock_or_date_time(&row.time);
            let note = match &row.note {
                Some(note) => format!("  {}: {note}", row.quality),
                None if row.quality == ReadingQuality::Good => String::new(),
                None => format!("  {}", row.quality),
            };
            let unit = row.unit.as_deref().unwrap_or_default();
            let line = format!("{clock}  {:<8} {:<24} {value:>14} {unit}{note}", row.node, row.channel);
            printable(&line) + "\n"
        }
    }
}

/// One event of the stream.
pub enum WatchEvent {
    /// A reading changed.
    Reading(Box<ReadingRow>),
    /// Number of events dropped because this client was too slow.
    Missed(u64),
    /// The readings of this region are missing until it can be reached again.
    Unreachable(String),
}

/// A node's changes, read from its event stream.
pub struct Events(EventStream);

impl Events {
    /// Subscribes.
    pub async fn open(client: &Client, pattern: &str, initial: bool) -> Result<Self, CliError> {
        let call = endpoints::WATCH.with("pattern", pattern).with("initial", initial);
        EventStream::open(client, &call).await.map(Self)
    }

    /// The next event.
    ///
    /// # Errors
    /// When the node has gone (exit code 4).
    pub async fn next(&mut self) -> Result<WatchEvent, CliError> {
        loop {
            if let Some(event) = parse(&self.0.next().await?) {
                return Ok(event);
            }
        }
    }
}

fn parse(Event { name, data }: &Event) -> Option<WatchEvent> {
    match name.as_str() {
        "reading" => serde_json::from_slice(data.as_bytes()).ok().map(WatchEvent::Reading),
        "unreachable" => Some(WatchEvent::Unreachable(data.to_owned())),
        "missed" => data.parse().ok().map(WatchEvent::Missed),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_for_programs_name_their_schema_and_hold_plain_values() {
        let text = r#"{"node":"gw-1","region":"eu","channel":"temp","value":21.5,"unit":"a,b","sigma":null,
            "quality":"good","stamp":"1.0","time":"2026-01-01T00:00:00.000Z","age_ms":1500}"#;
        let row: ReadingRow = serde_json::from_str(text).unwrap();
        let json = line(Format::Json, &row);
        assert!(json.starts_with(r#"{"schema":"sensorctl/watch/v1","node":"gw-1","region":"eu","#), "{json}");
        assert_eq!(json.lines().count(), 1);
        assert_eq!(line(Format::Csv, &row), "2026-01-01T00:00:00.000Z,gw-1,eu,temp,21.5,\"a,b\",,good,,1.0,1500,,,\n");
    }

    #[test]
    fn a_line_for_people_moves_no_cursor() {
        let text = r#"{"node":"gw-1","region":"eu","channel":"lobby/temp","value":21.5,"unit":"°C","sigma":null,
            "quality":"bad","note":"a\u001b[2J","stamp":"1.0","time":"2026-01-01T00:00:00.000Z","age_ms":1500}"#;
        let printed = line(Format::Table, &serde_json::from_str(text).unwrap());
        let clock = time::date_time("2026-01-01T00:00:00.000Z");
        assert_eq!(
            printed,
            format!("{clock}  gw-1     lobby/temp                         21.5 °C  bad: a\\u{{1b}}[2J\n")
        );
    }

    #[test]
    fn a_line_for_people_names_every_quality_but_good_also_without_a_note() {
        for (quality, end) in [("good", " °C\n"), ("uncertain", " °C  uncertain\n"), ("bad", " °C  bad\n")] {
            let text = r#"{"node":"gw-1","region":"eu","channel":"temp","value":21.5,"unit":"°C","sigma":null,
                "quality":"QUALITY","stamp":"1.0","time":"2026-01-01T00:00:00.000Z","age_ms":1500}"#;
            let printed = line(Format::Table, &serde_json::from_str(&text.replace("QUALITY", quality)).unwrap());
            assert!(printed.ends_with(end), "{printed}");
        }
    }

    #[test]
    fn a_gateway_that_has_come_back_shows_only_what_is_new() {
        let row = |stamp: &str| -> ReadingRow {
            let text = r#"{"node":"gw-1","region":"eu","channel":"temp","value":21.5,"unit":null,"sigma":null,
                "quality":"good","stamp":"STAMP","time":"2026-01-01T00:00:00.000Z","age_ms":1500}"#;
            serde_json::from_str(&text.replace("STAMP", stamp)).unwrap()
        };
        let mut seen = SeenStamps::default();
        let new =
            ["900.7", "900.7", "900.10", "1000.0", "900.11", "later", "later"].map(|stamp| seen.note(&row(stamp)));
        assert_eq!(new, [true, false, true, true, false, true, true]);
    }

    #[test]
    fn only_known_events_are_read() {
        let named = |name: &str| parse(&Event { name: name.to_owned(), data: "7".to_owned() });
        assert!(matches!(named("missed"), Some(WatchEvent::Missed(7))));
        assert!(named("other").is_none());
    }
}
