//! `sensorctl checkpoint export`: the document's exact bytes.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;

use crate::context::Context;
use crate::error::CliError;
use crate::values;
use crate::verbs::checkpoint::{Group, TIMEOUT, document};
use sensorctl_shell::api::endpoints;

#[derive(Args)]
pub(super) struct ExportArgs {
    /// Index or hash
    checkpoint: String,
    /// Write to this file instead of stdout
    #[arg(long, value_parser = values::path(), value_name = "FILE")]
    out: Option<PathBuf>,
    /// Export its readings instead, one JSON object per line: their SHA-256 is the document's `body`
    #[arg(long)]
    body: bool,
    #[command(flatten)]
    group: Group,
}

pub(super) async fn run(cx: &Context, args: ExportArgs) -> Result<(), CliError> {
    let client = args.group.client(cx).await?;
    let bytes = if args.body {
        client.get_bytes(&endpoints::CHECKPOINT_BODY.at(&args.checkpoint), TIMEOUT).await?
    } else {
        document(&client, &args.checkpoint, &args.group).await?.bytes().as_bytes().to_vec()
    };
    match args.out {
        None => Ok(std::io::stdout().write_all(&bytes)?),
        Some(path) => std::fs::write(&path, bytes)
            .map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error)),
    }
}
