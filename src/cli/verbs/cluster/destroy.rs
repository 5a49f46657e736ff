//! `sensorctl cluster destroy`.

use std::io::{BufRead, IsTerminal, Write as _};

use clap::Args;

use crate::context::Context;
use crate::error::CliError;
use crate::local::process;
use crate::verbs::cluster::ClusterName;

const NOT_DELETED: &str = "nothing was deleted";

#[derive(Args)]
pub(super) struct DestroyArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    named: ClusterName,
}

pub(super) async fn run(cx: &Context, args: DestroyArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let name = cluster.name.clone();
    process::refuse_started_by_hand(&cluster.nodes, NOT_DELETED)?;
    if !args.yes && !confirmed(&name)? {
        return Err(CliError::failed(NOT_DELETED));
    }

    let nodes: Vec<_> = cluster.nodes.iter().collect();
    process::stop(&nodes).await;
    // One may have been started while the question was open.
    process::refuse_started_by_hand(&cluster.nodes, NOT_DELETED)?;
    for node in &nodes {
        remove(&node.dir)?;
    }
    remove(&cx.home.cluster_dir(&name))?;

    let mut contexts = cx.home.contexts()?;
    if contexts.current.as_deref() == Some(&name) {
        contexts.current = None;
        cx.home.save_contexts(&contexts)?;
    }

    eprintln!("deleted cluster {name} and its data");
    Ok(())
}

fn confirmed(name: &str) -> Result<bool, CliError> {
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        return Err(CliError::usage("this deletes all data of the cluster").hint("pass --yes to skip the confirmation"));
    }
    eprint!("delete cluster {name} with all its data? Type its name: ");
    std::io::stderr().flush()?;
    let mut line = String::new();
    stdin.lock().read_line(&mut line)?;
    Ok(line.trim() == name)
}

fn remove(dir: &std::path::Path) -> Result<(), CliError> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(CliError::because(format!("cannot delete {}", dir.display()), &error))
        }
        _ => Ok(()),
    }
}
