//! `sensorctl cluster recover`: a new cluster from an old checkpoint, when a majority of disks is gone.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;

use crate::backup_file;
use crate::context::Context;
use crate::error::{CliError, Kind, chain};
use crate::local::process;
use crate::print::time;
use crate::verbs::cluster::ClusterName;
use sensorctl_core::hard_state::Record;
use sensorctl_core::id::{GroupId, Index, PersistSeq, StoreId, Voter};
use sensorctl_core::keeping::Keep;
use sensorctl_core::ledger::body::Body;
use sensorctl_core::ledger::document::Document;
use sensorctl_runtime::history::{self, History};
use sensorctl_runtime::storage::{Depth, Recovery, Storage, hash_prefix};
use sensorctl_shell::api::{hash_or_index, rfc3339};
use sensorctl_shell::config::{NodeConfig, Overrides};

#[derive(Args)]
pub struct RecoverArgs {
    /// Checkpoint to begin with: its index or hash in this gateway's ledger, or a file
    #[arg(long, value_name = "INDEX|FILE")]
    from: String,
    /// Gateway of a cluster on this machine whose disk is used [default: the first that has one]
    #[arg(long, value_name = "ID", conflicts_with = "config")]
    on: Option<String>,
    /// On a machine of a real cluster: configuration of the gateway whose disk is used
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    named: ClusterName,
}

/// Begins with a file that has a checkpoint and its readings.
pub fn from_file(cx: &Context, file: &Path, config: Option<PathBuf>, named: ClusterName) -> Result<(), CliError> {
    run(cx, RecoverArgs { from: file.to_string_lossy().into_owned(), on: None, config, named })
}

pub fn run(cx: &Context, args: RecoverArgs) -> Result<(), CliError> {
    let load = |path: &Path| {
        NodeConfig::load(path, &Overrides::default()).map_err(|error| CliError::new(Kind::Config, error.to_string()))
    };
    if let Some(path) = &args.config {
        recover(&load(path)?, &args.from)?;
        eprintln!("start this node now, then every other one on an empty data directory: they join it as observers");
        return Ok(());
    }
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    if !process::running(&cluster).is_empty() {
        return Err(CliError::failed(format!("cluster {} runs; recovery needs it stopped", cluster.name))
            .hint(format!("`sensorctl cluster stop --name {}`", cluster.name)));
    }
    let survivor = match &args.on {
        Some(id) => cluster.node(id)?,
        None => cluster
            .nodes
            .iter()
            .find(|node| node.dir.join("data").join("store.redb").exists())
            // A file needs no disk that is whole.
            .or_else(|| cluster.nodes.first().filter(|_| Path::new(&args.from).is_file()))
            .ok_or_else(|| CliError::failed("no node of this cluster has a store left"))?,
    };
    recover(&load(&survivor.config_file())?, &args.from)?;
    for node in cluster.nodes.iter().filter(|node| node.id != survivor.id) {
        let dir = node.dir.join("data");
        if let Some(aside) = Storage::set_aside(&dir)? {
            eprintln!("{}: its store of the old cluster is kept as {}", node.id, aside.display());
        }
    }
    eprintln!("`sensorctl cluster start --name {}` starts the new cluster", cluster.name);
    Ok(())
}

fn recover(config: &NodeConfig, from: &str) -> Result<(), CliError> {
    let dir = config.data_dir.as_ref().ok_or_else(|| CliError::usage("this node keeps nothing on disk"))?;
    let opened = Storage::open(dir).map_err(|error| CliError::failed(chain(&error)))?;
    if let Some((aside, why)) = &opened.set_aside {
        let message =
            format!("the store in {} is corrupt ({why}) and was set aside as {}", dir.display(), aside.display());
        return Err(CliError::failed(message).hint("recover on another node, or from an exported file"));
    }
    let (document, body) = find(&opened.storage, config, from)?;
    if let Some(body) = body {
        let kept = opened.storage.commit(vec![(PersistSeq(1), vec![Record::Body(body)])]);
        kept.map_err(|error| CliError::failed(chain(&error)))?;
    }
    let blocks = restore_history(config, dir, Path::new(from))?;
    let params = &config.params;
    let recovery = Recovery {
        cluster: &params.cluster,
        node: &params.node,
        region: &params.region,
        from: &document,
        roster: opened.recovered.roster,
    };
    let newest = opened.storage.newest(&GroupId::Region(params.region.clone())).ok().flatten();
    let done = opened
        .storage
        .recover_as_new(opened.recovered.own, recovery)
        .map_err(|error| CliError::failed(chain(&error)))?;
    let header = document.header();
    eprintln!("RECOVERED under a NEW cluster id {}", done.cluster);
    eprintln!(
        "  from checkpoint {} ({}), taken {}",
        header.index.get(),
        document.hash().short(),
        time::date_time(&rfc3339(header.taken_at.time.wall()))
    );
    match done.readings {
        Some(readings) => eprintln!("  with its {readings} readings, and what {} itself had read", params.node),
        None => eprintln!(
            "  WITHOUT its readings: they are not held here; only what {} itself had read is kept",
            params.node
        ),
    }
    if blocks > 0 {
        eprintln!("  with {blocks} blocks of history from the file");
    }
    if let Some(newest) = newest.filter(|newest| newest.index > header.index) {
        eprintln!("  LOST: checkpoints {} to {} that this node knew of", header.index.get() + 1, newest.index.get());
    }
    eprintln!("  POSSIBLY LOST: whatever the other nodes committed or wrote after it");
    eprintln!("  {} is its only voter; the leader adds others as they join", params.node);
    eprintln!("  the old store is kept as {}", done.set_aside.display());
    Ok(())
}

/// Adds the history of a backup to that which the gateway holds. Returns the number of blocks that were new.
fn restore_history(config: &NodeConfig, dir: &Path, file: &Path) -> Result<u64, CliError> {
    let Some(bytes_max) = config.history_bytes_max.filter(|_| file.is_file()) else { return Ok(0) };
    // The gateway gets a new store, so no chain is its own.
    let nobody = Voter { node: config.params.node.clone(), store: StoreId(0) };
    let (history, _) = History::open(Some(dir), &nobody, history::room(Some(dir), bytes_max), Depth::Disk);
    let mut blocks = 0;
    let keep = |mut item| {
        if let Keep::Block(block) = &mut item {
            if let Some(held) = history.block(&block.chain(), block.header.number) {
                if held.payload.is_some() || block.payload.is_none() {
                    return Ok(());
                }
                Arc::make_mut(block).covers = held.covers;
            }
            blocks += 1;
        }
        history.keep(&[item])
    };
    backup_file::read_file(file, keep)
        .map_err(|why| CliError::failed(format!("the history is not restored: {why}")))?;
    Ok(blocks)
}

fn find(storage: &Storage, config: &NodeConfig, from: &str) -> Result<(Document, Option<Body>), CliError> {
    let path = Path::new(from);
    if path.is_file() {
        let read = backup_file::read_file(path, |_| Ok(())).and_then(|text| backup_file::read(&text));
        return read.map_err(|why| CliError::failed(format!("{from}: {why}")));
    }
    let group = GroupId::Region(config.params.region.clone());
    let failed = |error: sensorctl_runtime::storage::ReadError| CliError::failed(chain(&error));
    let hash = match hash_or_index(from) {
        Ok(Ok(hash)) => hash,
        Ok(Err(index)) => position(storage, &group, index)?,
        Err(_) => {
            let found = hash_prefix::find(storage, &group, from).map_err(failed)?;
            found.map_err(|why| CliError::usage(format!("{why}; nor is it a file")))?.hash
        }
    };
    let missing = || CliError::failed(format!("checkpoint {from} is not held by {}", config.params.node));
    Ok((storage.document(&hash).map_err(failed)?.ok_or_else(missing)?, None))
}

fn position(storage: &Storage, group: &GroupId, index: Index) -> Result<sensorctl_core::id::Hash, CliError> {
    let failed = |error: sensorctl_runtime::storage::ReadError| CliError::failed(chain(&error));
    if let Some(position) = storage.position(group, index).map_err(failed)? {
        return Ok(position.hash);
    }
    let newest = storage.newest(group).map_err(failed)?;
    let hint = newest
        .map_or_else(|| "its ledger is empty".to_owned(), |newest| format!("its newest is {}", newest.index.get()));
    Err(CliError::failed(format!("checkpoint {} is not in this node's ledger", index.get())).hint(hint))
}
