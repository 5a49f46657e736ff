//! `sensorctl events`: what happened in the cluster, from the merged lists of its gateways.

mod printed;

use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::order::natural;
use crate::print::output::{Column, Format, json_line, or_dash, print_notes, printable, text, wide};
use crate::print::{fields, flat, output, time, wrap};
use sensorctl_api::events::{Event, EventList};
use sensorctl_api::kinds::EventKind;
use sensorctl_api::text::first_few;
use sensorctl_api::{Time, endpoints};
use sensorctl_values::id::RegionId;

use printed::Printed;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval for new events.
const INTERVAL: Duration = Duration::from_secs(2);
/// A poll reaches this far back before the newest event, since clocks differ and some events are noted late.
const OVERLAP: Duration = Duration::from_secs(120);
/// Maximum events per response.
const LIMIT: usize = 5000;
/// The period without `--since`.
const DEFAULT_PERIOD: Duration = Duration::from_hours(7 * 24);
/// Maximum gateways named as founders.
const FOUNDERS_LISTED: usize = 5;

#[derive(Args)]
pub struct EventsArgs {
    /// Show events since this time: 1h, 7d, yesterday, noon, 14:30, or a date [default: 7d before the end]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    since: Option<Timestamp>,
    /// Show events before this time [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment, conflicts_with = "watch")]
    until: Option<Timestamp>,
    /// Show only events about this region, and ask it even across a metered uplink
    #[arg(long, value_name = "NAME")]
    region: Option<RegionId>,
    /// Show only events about this room
    #[arg(long, value_name = "NAME")]
    room: Option<String>,
    /// Show only events about sensors with this channel
    #[arg(long, value_name = "CHANNEL")]
    channel: Option<String>,
    /// Keep printing new events
    #[arg(short, long, visible_alias = "follow")]
    watch: bool,
}

pub(crate) async fn run(cx: &Context, args: EventsArgs) -> Result<(), CliError> {
    let client = cx.client()?.quickest_first().await;
    let default_start = args.until.unwrap_or_else(Timestamp::now).checked_sub(DEFAULT_PERIOD);
    let since = args.since.or(default_start.ok()).unwrap_or_default().max(Timestamp::UNIX_EPOCH);
    if args.until.is_some_and(|until| until <= since) {
        return Err(CliError::usage("--until is not after --since").hint("swap them, or leave one out"));
    }

    let list = ask(&client, &args, since).await?;
    if let Some(region) = args.region.as_ref().filter(|_| list.events.is_empty()) {
        require_known(&client, region).await?;
    }
    if args.watch {
        return watch(cx.format, &client, &args, list, since).await;
    }

    output::print_all_fields(cx.format, &list, (fields::EVENT, &list.events), |wide| {
        output::table(COLUMNS, &rows(cx.format, list.events.clone()), wide)
    })?;
    print_notes(&list.notes);

    let is_incomplete = !list.silent_regions.is_empty() || (list.truncated && args.since.is_some());
    if is_incomplete { Err(CliError::silent(Kind::Unreachable)) } else { Ok(()) }
}

/// Tells a mistyped region from one without events.
async fn require_known(client: &Client, region: &RegionId) -> Result<(), CliError> {
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let mut names = status.regions.iter().map(|known| &known.id).chain(status.nodes.iter().map(|node| &node.region));
    if names.any(|name| name == region.as_str()) {
        return Ok(());
    }
    Err(CliError::usage(format!("cluster {} has no region {region}", status.cluster.name))
        .hint("`sensorctl regions` lists them"))
}

/// Prints the events of `list`, and then each new one.
async fn watch(
    format: Format,
    client: &Client,
    args: &EventsArgs,
    mut list: EventList,
    mut from: Timestamp,
) -> Result<(), CliError> {
    let mut out = std::io::stdout();
    if format == Format::Csv {
        writeln!(out, "{}", FIELDS.join(","))?;
    }

    let mut printed = Printed::default();
    let mut own_lists = Vec::new();
    let mut notes = Vec::new();
    let mut is_first = true;
    loop {
        // A gateway that returns brings events of the time in which it was silent.
        let newest = list.events.last().and_then(|event| event.time.timestamp());
        if (is_first || list.silent.is_empty())
            && let Some(newest) = newest
        {
            // An event may have been noted while a clock was ahead.
            from = from.max(newest.min(Timestamp::now()) - OVERLAP);
        }

        for event in rows(format, printed.add(&list, own_lists)) {
            write!(out, "{}", line(format, &event))?;
        }
        out.flush()?;
        print_notes(list.notes.iter().filter(|note| !notes.contains(*note)));

        notes.clone_from(&list.notes);
        is_first = false;
        tokio::time::sleep(INTERVAL).await;

        // The witnesses are asked first, so that an end which the merged list keeps is printed from there.
        own_lists = printed.ask_witnesses(client, &list, from).await;
        list = ask(client, args, from).await?;
    }
}

/// The cluster's selected events from this time on, oldest first.
async fn ask(client: &Client, args: &EventsArgs, from: Timestamp) -> Result<EventList, CliError> {
    let call = endpoints::EVENTS
        .with("from", from)
        .with("limit", LIMIT)
        .with("cluster", true)
        .with_some("to", args.until)
        .with_some("region", args.region.as_ref())
        .with_some("room", args.room.as_ref())
        .with_some("channel", args.channel.as_ref());
    let mut list = client.get(&call, TIMEOUT).await?;

    list.truncated |= list.events.len() >= LIMIT;
    if list.truncated {
        list.notes.push(format!("older events of the period are missing: only the newest {LIMIT} are kept and listed"));
    }
    list.events.reverse();
    Ok(list)
}

/// The rows to print. In the plain table, the first lines of a cluster's roster become one.
fn rows(format: Format, mut events: Vec<Event>) -> Vec<Event> {
    if format != Format::Table {
        return events;
    }

    // Only a new roster gets its first keys together with the setting of who may administer.
    let is_joining = |event: &Event, time: &Time| event.kind == EventKind::GatewayJoined && event.time == *time;
    let is_founding =
        |event: &Event| event.kind == EventKind::Admin && events.iter().any(|key| is_joining(key, &event.time));
    let Some(position) = events.iter().position(is_founding) else { return events };

    let time = events[position].time.clone();
    let mut founders: Vec<String> =
        events.iter().filter(|event| is_joining(event, &time)).filter_map(|event| event.gateway.clone()).collect();
    founders.sort_by(|a, b| natural(a, b));
    let text = format!("the cluster was founded with {}", first_few(founders, FOUNDERS_LISTED));
    events[position].text.clone_from(&text);
    let is_first_setting = |event: &Event| event.kind == EventKind::Admin && event.time == time && event.text != text;
    events.retain(|event| !is_joining(event, &time) && !is_first_setting(event));
    events
}

const COLUMNS: &[Column<Event>] = &[
    text("time", |event| time::date_time(&event.time)),
    text("level", |event| event.level.to_string()),
    wide(text("kind", |event| event.kind.to_string())),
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
            let label = printable(&format!("{}  {:<4}  ", time::date_time(&event.time), event.level));
            wrap::hanging(&label, &printable(&event.text), wrap::width().unwrap_or(usize::MAX)) + "\n"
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

    #[test]
    fn the_founding_is_one_line_and_later_keys_keep_theirs() {
        let event = |(time, kind, gateway): (&str, &str, &str)| {
            let text = format!("{kind} {gateway}");
            Event { time: time.into(), kind: kind.into(), gateway: Some(gateway.into()), text, ..Event::default() }
        };
        let founding = [("1", "gateway_joined", "gw-10"), ("1", "admin", ""), ("1", "gateway_joined", "gw-2")];
        let events: Vec<Event> = founding.into_iter().chain([("2", "gateway_joined", "gw-3")]).map(event).collect();

        let texts: Vec<String> = rows(Format::Table, events.clone()).into_iter().map(|row| row.text).collect();
        assert_eq!(texts, ["the cluster was founded with gw-2, gw-10", "gateway_joined gw-3"]);
        assert_eq!(rows(Format::Wide, events.clone()), events);
    }
}
