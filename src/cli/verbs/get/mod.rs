//! `sensorctl get`: the latest readings, those of a committed checkpoint, or those of a past period.

mod history;
mod json_document;
pub(crate) mod pages;
mod pivot;
pub(crate) mod view;

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::order::natural;
use crate::print::output::{Column, duration_ms, number, or_dash, print_note, text, value_text, wide};
use crate::print::{fields, output, time};
use crate::verbs::checkpoint::notes;
use crate::verbs::get::pages::PastArgs;
use crate::verbs::selection::{self, suggestions};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::GatewayState;
use sensorctl_api::model::{ReadingRow, Readings, Stopped};
use sensorctl_values::vec_map::VecMap;

/// Maximum other regions listed with their reading counts.
const REGIONS_LISTED: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub struct GetArgs {
    /// Readings to show: a room, a word, or [[REGION/]NODE:]CHANNEL with * and ** for any text
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    #[arg(default_value = "**")]
    pattern: String,
    /// Show the readings of this checkpoint: its index in the region, `top:INDEX` for a global one, or its hash
    #[arg(long = "at", value_name = "INDEX", conflicts_with = "since")]
    as_of: Option<String>,
    #[command(flatten)]
    past: PastArgs,
    /// Print CSV with a row for each time and a column for each sensor; best with --every
    #[arg(long, requires = "since")]
    pivot: bool,
    /// Show the values of readings that were struck out
    #[arg(long, requires = "since", conflicts_with_all = ["every", "pivot"])]
    struck: bool,
}

pub(crate) async fn run(cx: &Context, args: GetArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    if let Some(since) = args.past.begin {
        since.warn_if_empty(args.past.until);
        let selection = selection::resolve(&client, &args.pattern, Some(since.time)).await?;
        if args.pivot {
            return pivot::run(cx, &client, &selection, &args.past, since).await;
        }
        return history::run(cx, &client, &selection, &args.past, since.time, args.struck).await;
    }

    let mut readings = fetch(&client, &args).await?;
    if cx.format.is_for_people() {
        mark_unreachable(&client, &mut readings.readings).await;
    }
    let rows = &readings.readings;
    output::print_all_fields(cx.format, &readings, (fields::READING, rows), |wide| {
        let mut rows: Vec<&ReadingRow> = rows.iter().collect();
        rows.sort_by(|a, b| natural(&a.node, &b.node).then_with(|| natural(&a.channel, &b.channel)));
        output::table(COLUMNS, rows, wide)
    })?;

    print_origins(&readings, cx.format.is_for_people());
    if readings.forwarded.iter().any(|route| route.node.is_none()) {
        // The missing region has been reported above.
        return Err(CliError::silent(Kind::Unreachable));
    }
    if readings.readings.is_empty() && cx.format.is_for_people() {
        print_note(&format!("no reading matches {}{}", args.pattern, suggestions(&client, &args.pattern).await));
    }
    Ok(())
}

/// The readings that the argument matches as a pattern, or else those of the room or word that it stands for.
async fn fetch(client: &Client, args: &GetArgs) -> Result<Readings, CliError> {
    let call = |pattern: &str| endpoints::READINGS.with("pattern", pattern).with_some("as_of", args.as_of.as_ref());
    let mut readings = client.get(&call(&args.pattern), TIMEOUT).await?;
    if !readings.readings.is_empty() {
        return Ok(readings);
    }

    let selection = selection::resolve(client, &args.pattern, None).await?;
    if selection.pattern != args.pattern {
        readings = client.get(&call(&selection.pattern), TIMEOUT).await?;
        readings.readings.retain(|row| selection.includes_reading(row));
    }
    Ok(readings)
}

/// Replaces `dead` by the word of `status`, which tells an unreachable gateway from a dead one.
async fn mark_unreachable(client: &Client, rows: &mut [ReadingRow]) {
    let is_dead = |row: &ReadingRow| row.liveness == Some(GatewayState::Dead);
    if !rows.iter().any(is_dead) {
        return;
    }

    let Ok(status) = client.get(&endpoints::STATUS, TIMEOUT).await else { return };
    let states: VecMap<&str, &str> = status.nodes.iter().map(|node| (node.id.as_str(), node.state())).collect();
    for row in rows.iter_mut().filter(|row| is_dead(row)) {
        if let Some(state) = states.get(row.node.as_str()) {
            row.liveness = Some((*state).into());
        }
    }
}

/// Says which checkpoint and which other regions the readings are from, and always which regions are missing.
fn print_origins(readings: &Readings, is_for_people: bool) {
    if let Some(checkpoint) = &readings.checkpoint {
        if is_for_people {
            notes::print_origin(checkpoint);
        }
        notes::print_exceptions(checkpoint);
    }

    // With many regions, only the missing ones are listed.
    let lists_all = is_for_people && readings.forwarded.len() <= REGIONS_LISTED;
    for route in &readings.forwarded {
        let region = &route.region;
        let why = route.error.as_deref().unwrap_or("?");
        match &route.node {
            Some(node) if lists_all => {
                let age = route.newest_age_ms.map(|age| format!(", the newest {} old", duration_ms(age)));
                let count = count_text(route.readings);
                print_note(&format!("{count} of region {region} from {node}{}", age.unwrap_or_default()));
            }
            Some(_) => {}
            None if readings.as_of.is_some() => print_note(&format!("region {region} is missing: {why}")),
            None => print_note(&format!("region {region} did not answer: {why}")),
        }
    }
}

/// Columns of readings.
pub(crate) const COLUMNS: &[Column<ReadingRow>] = &[
    text("node", gateway_label),
    text("channel", |row| row.channel.clone()),
    number("value", |row| or_dash(row.value.map(|value| value_text(value, row.sigma)))),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
    number("age", |row| duration_ms(row.age_ms)),
    text("quality", |row| match row.stopped {
        Some(Stopped::Offline) => "offline".to_owned(),
        Some(Stopped::Replaced) => "replaced".to_owned(),
        None => row.quality.to_string(),
    }),
    wide(text("region", |row| row.region.clone())),
    wide(number("sigma", |row| or_dash(row.sigma))),
    wide(text("time", |row| time::date_time(&row.time))),
    wide(text("stamp", |row| row.stamp.clone())),
    text("note", |row| row.note.clone().unwrap_or_default()),
];

/// The gateway's name, with its state in brackets unless it is alive.
fn gateway_label(reading: &ReadingRow) -> String {
    match &reading.liveness {
        None | Some(GatewayState::Alive) => reading.node.clone(),
        Some(other) => format!("{} ({other})", reading.node),
    }
}

fn count_text(readings: u64) -> String {
    if readings == 1 { "1 reading".into() } else { format!("{readings} readings") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_of_a_dead_gateway_says_so_beside_its_age() {
        let text = r#"{"node":"gw-3","region":"main","channel":"temp","value":21.5,"unit":"°C","sigma":null,
            "quality":"good","stamp":"0.0","time":"2026-01-01T00:00:00Z","age_ms":34000}"#;
        let row: ReadingRow = serde_json::from_str(text).unwrap();
        let dead = ReadingRow { liveness: Some("dead".into()), ..row.clone() };
        let table = output::table(COLUMNS, &[row, dead], false);
        let lines: Vec<&str> = table.lines().skip(1).collect();
        assert!(lines[0].starts_with("gw-3  ") && lines[1].starts_with("gw-3 (dead)"), "{table}");
        assert!(lines[1].contains("34 s"), "{table}");
    }

    #[test]
    fn a_pattern_survives_a_query() {
        assert_eq!(sensorctl_values::spelling::encode("eu/*:temp"), "eu/*:temp");
        assert_eq!(sensorctl_values::spelling::encode("a&b=[c]%"), "a%26b%3D%5Bc%5D%25");
    }
}
