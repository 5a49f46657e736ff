//! `sensorctl restore`: a new cluster from a backup, or a region's history for a gateway that has replaced another.

use std::path::PathBuf;

use clap::Args;

use crate::backup_file::{BackupError, Contents, read, read_file};
use crate::context::Context;
use crate::error::CliError;
use crate::local::losses::Losses;
use crate::local::restore::{self, Part};
use crate::local::{keys, process};
use crate::print::output::print_note;
use crate::signals::wait_for;
use crate::values;
use crate::verbs::cluster::{ClusterName, recover};
use crate::verbs::membership;
use crate::verbs::membership::api_address::ApiAddress;
use sensorctl_config::NodeConfig;
use sensorctl_core::data::ledger::document::{Document, DocumentError};
use sensorctl_runtime::access::seed;
use sensorctl_runtime::storage::Storage;
use sensorctl_values::id::{GroupId, RegionId};

#[derive(Args)]
pub struct RestoreArgs {
    /// File written by `sensorctl backup`
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// On a machine of a real cluster: configuration of the gateway to restore on
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Only add the history and the record of alarms of the gateway's region; the gateway stays in its cluster
    #[arg(long)]
    history_only: bool,
    /// On an empty machine: where to listen for clients; 0.0.0.0 lets other computers use the API, with a token [default: 127.0.0.1, 100 above the gateway's port]
    #[arg(long, value_name = "IP[:PORT]", conflicts_with_all = ["config", "history_only"])]
    api: Option<ApiAddress>,
    #[command(flatten)]
    named: ClusterName,
}

pub(super) fn run(cx: &Context, args: RestoreArgs) -> Result<(), CliError> {
    let file = args.file.display();
    std::fs::File::open(&args.file).map_err(|error| CliError::because(format!("cannot read {file}"), &error))?;

    let damaged = |why: BackupError| match why {
        BackupError::Document(DocumentError::Malformed(_))
        | BackupError::NoCheckpoint
        | BackupError::LineTooLong(1) => {
            CliError::failed(format!("{file} is not a sensorctl backup, or its beginning is damaged"))
                .hint("pass a file written by `sensorctl backup FILE`")
        }
        why => CliError::failed(format!("{file} is not a complete backup: {why}")),
    };
    let contents = read_file(&args.file, |_, _| Ok(())).map_err(damaged)?;
    let (document, body) = read(&contents.checkpoint).map_err(damaged)?;
    let (Some(_), GroupId::Region(region)) = (body, &document.header().group) else {
        return Err(CliError::failed(format!("{file} has no readings")).hint(format!(
            "to recover from a checkpoint without readings, run `sensorctl cluster recover --from {file}`"
        )));
    };
    contents.rules(&document).map_err(damaged)?;

    if args.history_only {
        return wait_for(add_history(cx, &args, region, &contents, &document));
    }

    // A machine without a cluster first gets the files of the gateway that made the backup.
    if let Some(roster) = &contents.roster
        && args.config.is_none()
        && args.named.name.is_none()
        && cx.home.clusters().is_empty()
    {
        membership::install_from(cx, roster, region.clone(), args.api.unwrap_or_default())?;
    } else if args.api.is_some() {
        return Err(CliError::usage("--api applies only where `restore` sets up a gateway, on an empty machine")
            .hint("leave it out, and set the address in the gateway's file"));
    }
    recover::from_file(cx, &args.file, args.config, args.named)
}

/// Restores the history of the gateway's region, which is the backup's `first` or one of its further ones.
async fn add_history(
    cx: &Context,
    args: &RestoreArgs,
    first: &RegionId,
    contents: &Contents,
    checkpoint: &Document,
) -> Result<(), CliError> {
    let add_to = |config: &NodeConfig| {
        let region = &config.params.region;
        if region != first && !contents.regions.contains(region) {
            return Err(CliError::failed(format!("{} has no history of region {region}", args.file.display())));
        }

        // The open store keeps the gateway from starting meanwhile.
        let dir = recover::data_dir(config)?;
        let opened = Storage::open(dir)?;
        let part = Part { file: &args.file, region: (region != first).then_some(region) };
        let restored = part.restore(config, opened.identity.id)?;
        restore::alarm_record(dir, contents.events_of(part.region))?;
        print_note(&format!("{} has the history of region {region} from the backup", config.params.node));

        let mut roster = opened.recovered.roster;
        roster.merge(seed::read(dir)?.into_lines());
        let losses = Losses::new(config, contents, checkpoint, part.region, &restored);
        // On a disk that was never lost, the backup only repairs blocks.
        let is_repair = losses.is_disk_intact();
        if losses.add_to(&mut roster, is_repair) {
            keys::write(dir, &roster)?;
        }
        losses.record_and_print(dir, &roster)
    };

    if let Some(path) = &args.config {
        return add_to(&recover::load_with_environment(path)?);
    }

    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let [node] = &cluster.nodes[..] else {
        return Err(
            CliError::usage("this machine has several gateways").hint("stop one, and name its file with --config")
        );
    };
    let config = recover::load(&node.config_file())?;

    let was_running = !process::running(&cluster).is_empty();
    process::stop(&[node]).await;
    let outcome = add_to(&config);
    if was_running {
        process::run_node(node, &[]).await?;
    }
    outcome
}
