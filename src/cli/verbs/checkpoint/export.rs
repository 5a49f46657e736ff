//! `sensorctl checkpoint export`: the exact bytes of a document, or of its readings.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::values;
use crate::verbs::checkpoint::{Group, TIMEOUT, document, notes};
use sensorctl_api::endpoints;

#[derive(Args)]
pub(super) struct ExportArgs {
    /// Its index, `top:INDEX` for a global one, or its hash
    checkpoint: String,
    /// Write to this file instead of stdout
    #[arg(long, value_parser = values::path(), value_name = "FILE")]
    out: Option<PathBuf>,
    /// Export its readings instead, one JSON object per line: their SHA-256 is the document's `body`. A global
    /// checkpoint has the readings of all regions, one after another; if one is missing, nothing is written
    #[arg(long)]
    body: bool,
    #[command(flatten)]
    group: Group,
}

pub(super) async fn run(cx: &Context, args: ExportArgs) -> Result<(), CliError> {
    let client = args.group.client(cx).await?;
    let bytes = if args.body {
        body(&client, &args).await?
    } else {
        document(&client, &args.checkpoint, &args.group).await?.bytes().as_bytes().to_vec()
    };

    match args.out {
        None => Ok(std::io::stdout().write_all(&bytes)?),
        Some(path) => std::fs::write(&path, bytes)
            .map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error)),
    }
}

async fn body(client: &Client, args: &ExportArgs) -> Result<Vec<u8>, CliError> {
    let call = args.group.select(endpoints::CHECKPOINT_INFO.at(&args.checkpoint));
    let checkpoint = client.get(&call, TIMEOUT).await?;

    // By index and ledger, since `latest` may be another checkpoint by now.
    let call = endpoints::CHECKPOINT_BODY.at(checkpoint.index).with("group", &checkpoint.group);
    let bytes = client.get_bytes(&call, TIMEOUT).await?;

    notes::print_origin(&checkpoint);
    notes::print_exceptions(&checkpoint);
    Ok(bytes)
}
