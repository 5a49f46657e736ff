//! `sensorctl events`: what happened in the cluster, as one gateway saw it.

use std::fmt::Display;
use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::fields;
use crate::print::output::{Column, Format, json_line, or_dash, printable, text, wide};
use crate::print::{flat, output, time};
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::events::{Event, EventList};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for new events.
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum events per response.
const LIMIT: usize = 5000;

#[derive(Args)]
pub struct EventsArgs {
    /// Show events since this time: 1h, 7d, yesterday, noon, 14:30, or a date
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = time::moment)]
    since: Timestamp,
    /// Keep printing new events
    #[arg(short, long, alias = "follow")]
    watch: bool,
}

pub async fn run(cx: &Context, args: EventsArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let mut list = ask(&client, "from", args.since).await?;
    list.events.reverse();
    if !args.watch {
        let rows = &list.events;
        return output::print_all_fields(cx.format, &list, (fields::EVENT, rows), |wide| {
            output::table(COLUMNS, rows, wide)
        });
    }

    if cx.format == Format::Csv {
        writeln!(std::io::stdout(), "{}", FIELDS.join(","))?;
    }
    let mut last = (list.answered_by.clone(), None, args.since.to_string());
    loop {
        for event in &list.events {
            write!(std::io::stdout(), "{}", line(cx.format, event))?;
        }
        if let Some(latest) = list.events.iter().map(|event| &event.time).max() {
            last = (list.answered_by.clone(), list.events.iter().map(|event| event.id).max(), latest.clone());
        }
        std::io::stdout().flush()?;
        tokio::time::sleep(INTERVAL).await;
        list = next(&client, &last).await?;
    }
}

/// Fetches the events after this one. Event ids are per gateway, so another gateway is queried by time.
async fn next(client: &Client, (node, id, time): &(String, Option<u64>, String)) -> Result<EventList, CliError> {
    if let Some(id) = id {
        let list = ask(client, "since", id).await?;
        if list.answered_by == *node {
            return Ok(list);
        }
    }
    let mut list = ask(client, "from", time).await?;
    list.events.retain(|event| event.time > *time);
    list.events.reverse();
    Ok(list)
}

async fn ask(client: &Client, name: &str, value: impl Display) -> Result<EventList, CliError> {
    client.get(&endpoints::EVENTS.with(name, value).with("limit", LIMIT), TIMEOUT).await
}

const COLUMNS: &[Column<Event>] = &[
    text("time", |event| time::date_time(&event.time)),
    text("level", |event| event.level.clone()),
    wide(text("kind", |event| event.kind.clone())),
    text("region", |event| or_dash(event.region.clone())),
    text("what", |event| event.text.clone()),
];

/// Columns of `-o csv`.
static FIELDS: LazyLock<Vec<String>> = LazyLock::new(|| fields::of::<Event>(fields::EVENT));

fn line(format: Format, event: &Event) -> String {
    match format {
        Format::Json | Format::Ndjson => json_line("sensorctl/event/v1", event) + "\n",
        Format::Csv => flat::csv_row(&FIELDS, event),
        Format::Table | Format::Wide => {
            let line = format!("{}  {:<4}  {}", time::date_time(&event.time), event.level, event.text);
            printable(&line) + "\n"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_for_people_or_for_programs() {
        let text = r#"{"id":7,"time":"2026-01-01T00:00:00.000Z","level":"bad","kind":"gateway_lost","region":"eu",
            "gateway":"gw-2","text":"gw-2 is \u001b[2J lost"}"#;
        let event: Event = serde_json::from_str(text).unwrap();
        assert!(line(Format::Table, &event).ends_with("  bad   gw-2 is \\u{1b}[2J lost\n"));
        assert!(line(Format::Ndjson, &event).starts_with(r#"{"schema":"sensorctl/event/v1","id":7,"#));
        assert_eq!(line(Format::Csv, &event).matches(',').count(), FIELDS.len() - 1);
    }
}
