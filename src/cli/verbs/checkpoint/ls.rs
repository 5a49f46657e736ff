//! `sensorctl checkpoint ls`.

use clap::Args;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, number, or_dash, text, wide};
use crate::print::{fields, output};
use crate::verbs::checkpoint::{Group, TIMEOUT, taken_at};
use sensorctl_api::endpoints;
use sensorctl_api::model::CheckpointRow;

#[derive(Args)]
pub(super) struct LsArgs {
    /// Number of checkpoints
    #[arg(long, default_value_t = 20)]
    limit: u64,
    /// Start the list at the checkpoint with this index [default: the newest]
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    #[command(flatten)]
    group: Group,
}

pub(super) async fn run(cx: &Context, args: LsArgs) -> Result<(), CliError> {
    let call = args.group.select(endpoints::CHECKPOINTS.with("limit", args.limit).with_some("to", args.to));
    let client = args.group.client(cx).await?;
    let found = client.get(&call, TIMEOUT).await?;
    let rows = &found.checkpoints;
    let footer = args.group.footer(cx, &client, rows).await;
    output::print_all_fields(cx.format, &found, (fields::CHECKPOINT, rows), |wide| {
        output::table(COLUMNS, rows, wide) + &footer
    })
}

/// Columns of checkpoints.
pub(super) const COLUMNS: &[Column<CheckpointRow>] = &[
    number("index", |row| row.index.to_string()),
    text("hash", |row| format!("{:.12}", row.hash)),
    text("taken at", |row| taken_at(row.index, &row.taken_at)),
    text("proposer", |row| row.proposer.clone()),
    number("readings", |row| row.readings.to_string()),
    text("kept", |row| if row.body_held { "yes" } else { "no" }.to_owned()),
    wide(text("group", |row| row.group.clone())),
    wide(text("parent", |row| or_dash(row.parent.clone()))),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_is_shortened_whatever_text_the_gateway_sends() {
        for (hash, shown) in [("0123456789abcdef", "0123456789ab "), ("abc", "abc "), ("aÖÖÖÖÖÖ", "aÖÖÖÖÖÖ ")]
        {
            let row = CheckpointRow {
                group: "top".to_owned(),
                index: 1,
                hash: hash.to_owned(),
                parent: None,
                taken_at: "2026-01-31T12:00:00Z".into(),
                proposer: "gw-1".to_owned(),
                readings: 0,
                body_held: true,
            };
            let table = output::table_within(COLUMNS, [&row], false, None);
            assert!(table.contains(shown), "{table}");
        }
    }
}
