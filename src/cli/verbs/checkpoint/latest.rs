//! `sensorctl checkpoint latest`.

use clap::Args;

use crate::context::Context;
use crate::error::CliError;
use crate::print::{fields, output};
use crate::verbs::checkpoint::{Group, TIMEOUT, ls};
use sensorctl_api::endpoints;

#[derive(Args)]
pub(super) struct LatestArgs {
    /// Have a majority confirm that there is no newer checkpoint
    #[arg(long)]
    linearizable: bool,
    #[command(flatten)]
    group: Group,
}

pub(super) async fn run(cx: &Context, args: LatestArgs) -> Result<(), CliError> {
    let call = args.group.select(endpoints::LATEST_CHECKPOINT.with("linearizable", args.linearizable));
    let client = args.group.client(cx).await?;
    let latest = client.command(&call, TIMEOUT).await?;
    let rows = latest.checkpoint.as_slice();
    let footer = args.group.footer(cx, &client, rows).await;
    output::print_all_fields(cx.format, &latest, (fields::CHECKPOINT, rows), |wide| {
        output::table(ls::COLUMNS, rows, wide) + &footer
    })
}
