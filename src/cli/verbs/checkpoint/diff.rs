//! `sensorctl checkpoint diff`: which readings differ between two checkpoints.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output;
use crate::print::output::{Column, number, or_dash, text, value_text};
use crate::verbs::checkpoint::TIMEOUT;
use sensorctl_shell::api::endpoints;
use sensorctl_shell::api::model::ReadingRow;

#[derive(Args)]
pub(super) struct DiffArgs {
    /// The older checkpoint: its index or hash
    from: String,
    /// The newer checkpoint: its index or hash
    to: String,
}

#[derive(Serialize)]
struct Diff {
    schema: &'static str,
    from: u64,
    to: u64,
    differences: Vec<Difference>,
}

#[derive(Serialize)]
struct Difference {
    node: String,
    channel: String,
    change: &'static str,
    before: Option<f64>,
    after: Option<f64>,
    unit: Option<String>,
}

type Named = BTreeMap<(String, String), ReadingRow>;

pub(super) async fn run(cx: &Context, args: DiffArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let (from, before) = readings(&client, &args.from).await?;
    let (to, after) = readings(&client, &args.to).await?;
    let diff = Diff { schema: "sensorctl/checkpoint-diff/v1", from, to, differences: compare(&before, &after) };
    let rows = &diff.differences;
    output::print_rows(cx.format, &diff, (FIELDS, rows), |wide| output::table(COLUMNS, rows, wide))
}

async fn readings(client: &Client, name: &str) -> Result<(u64, Named), CliError> {
    let readings = client.get(&endpoints::READINGS.with("as_of", name), TIMEOUT).await?;
    let index =
        readings.as_of.ok_or_else(|| CliError::failed("the node did not say which checkpoint it answered for"))?;
    let by_name = readings.readings.into_iter().map(|row| ((row.node.clone(), row.channel.clone()), row));
    Ok((index, by_name.collect()))
}

fn compare(before: &Named, after: &Named) -> Vec<Difference> {
    let mut keys: Vec<_> = before.keys().chain(after.keys()).collect();
    keys.sort();
    keys.dedup();
    keys.into_iter()
        .filter_map(|key| {
            let old = before.get(key);
            let new = after.get(key);
            let change = match (old, new) {
                (None, Some(_)) => "added",
                (Some(_), None) => "gone",
                (Some(old), Some(new)) if old.stamp != new.stamp => "changed",
                _ => return None,
            };
            Some(Difference {
                node: key.0.clone(),
                channel: key.1.clone(),
                change,
                before: old.and_then(|row| row.value),
                after: new.and_then(|row| row.value),
                unit: new.or(old).and_then(|row| row.unit.clone()),
            })
        })
        .collect()
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["node", "channel", "change", "before", "after", "unit"];

const COLUMNS: &[Column<Difference>] = &[
    text("node", |row| row.node.clone()),
    text("channel", |row| row.channel.clone()),
    text("change", |row| row.change.to_owned()),
    number("before", |row| or_dash(row.before.map(|value| value_text(value, None)))),
    number("after", |row| or_dash(row.after.map(|value| value_text(value, None)))),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
];
