//! `sensorctl checkpoint latest`.

use clap::Args;
use reqwest::Method;

use crate::context::Context;
use crate::error::CliError;
use crate::print::{fields, output};
use crate::verbs::checkpoint::{Group, TIMEOUT, ls};
use sensorctl_shell::api::model::Latest;

#[derive(Args)]
pub(super) struct LatestArgs {
    /// Let a majority confirm that there is no newer checkpoint
    #[arg(long)]
    linearizable: bool,
    #[command(flatten)]
    group: Group,
}

pub(super) async fn run(cx: &Context, args: LatestArgs) -> Result<(), CliError> {
    let path = format!("/v1/checkpoints/latest?linearizable={}{}", args.linearizable, args.group.query('&'));
    let latest: Latest = args.group.client(cx).await?.command(Method::GET, &path, None::<&()>, TIMEOUT).await?;
    let rows = latest.checkpoint.as_slice();
    output::print_rows(cx.format, &latest, (fields::CHECKPOINT, rows), |wide| output::table(ls::COLUMNS, rows, wide))
}
