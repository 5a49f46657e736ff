//! `sensorctl cluster kill` and `add-node`.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use rustix::process::Signal;

use crate::client::home::{LocalCluster, LocalNode};
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::local::files::config_of;
use crate::local::process::run_node;
use crate::local::{files, keys, process};
use crate::print::output::print_note;
use crate::verbs::cluster::ClusterName;
use sensorctl_api::endpoints;

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(crate) struct KillArgs {
    /// Name of the gateway
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node_id: String,
    #[command(flatten)]
    named: ClusterName,
}

#[derive(Args)]
pub(crate) struct AddArgs {
    /// Region of the gateway [default: the first gateway's region]
    #[arg(long)]
    region: Option<String>,
    #[command(flatten)]
    named: ClusterName,
}

pub(crate) async fn kill(cx: &Context, args: KillArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let node = cluster.node(&args.node_id)?;
    if cluster.in_process {
        return Err(CliError::usage(
            "all nodes of this cluster run in one process, so they cannot be killed individually",
        ));
    }

    process::refuse_started_by_hand([node], "nothing was killed")?;
    let restart = format!("`sensorctl cluster restart {}`", node.id);
    if !process::signal(node, Signal::KILL) {
        return Err(CliError::failed(format!("{} is not running", node.id)).hint(format!("{restart} starts it")));
    }
    process::ended(&[node], Duration::from_secs(5)).await;
    print_note(&format!("killed {}; {restart} brings it back", node.id));
    Ok(())
}

/// Fails unless gateways can be started and stopped individually.
pub(crate) fn must_run_as_processes(cluster: &LocalCluster) -> Result<(), CliError> {
    let name = &cluster.name;
    if cluster.in_process {
        return Err(CliError::usage(format!(
            "all nodes of cluster {name} run in one process: single nodes cannot be added or removed"
        )));
    }
    if !cluster.nodes.iter().any(process::runs) {
        Err(CliError::failed(format!("cluster {name} is not running"))
            .hint(format!("`sensorctl cluster start --name {name}` starts it")))
    } else {
        Ok(())
    }
}

pub(crate) async fn add(cx: &Context, args: AddArgs) -> Result<(), CliError> {
    let mut cluster = cx.local_cluster(args.named.name.as_deref())?;
    must_run_as_processes(&cluster)?;
    if let Some(region) = &args.region {
        check_region(&cluster, region).await?;
    }

    let node = add_one(cx, &mut cluster, args.region.as_deref()).await?;
    eprintln!(
        "{} is running: API http://{}, peers {}; it is an observer until the leader needs another voter",
        node.id, node.api, node.listen
    );
    Ok(())
}

/// Fails unless the cluster has this region. A gateway in any other would take no part, and make it unhealthy.
async fn check_region(cluster: &LocalCluster, region: &str) -> Result<(), CliError> {
    let status = process::client(cluster).get(&endpoints::STATUS, STATUS_TIMEOUT).await?;
    let names: Vec<&str> = status.regions.iter().map(|known| known.id.as_str()).collect();
    if names.contains(&region) {
        return Ok(());
    }
    Err(CliError::failed(format!("cluster {} has no region {region}", cluster.name))
        .hint(format!("its regions: {}; `sensorctl cluster add-region NAME` adds one", names.join(", "))))
}

/// Adds a node, starts it and saves the cluster.
pub(crate) async fn add_one(
    cx: &Context,
    cluster: &mut LocalCluster,
    region: Option<&str>,
) -> Result<LocalNode, CliError> {
    if cluster.is_part_of_fleet() {
        let why =
            format!("this machine is a gateway of cluster {}, and starts no further gateways for it", cluster.name);
        return Err(CliError::usage(why)
            .hint("run `sensorctl token gateway`, then run the line that it prints on the new machine"));
    }

    let mut config = config_of(cluster)?;
    let index = config.add_node(region);
    let root = cluster.nodes[0].dir.parent().and_then(|nodes| nodes.parent()).map(std::path::Path::to_owned);
    let root = root.ok_or_else(|| CliError::failed("the cluster's directory has no parent"))?;
    let partition_file = cluster.partition_file().map(std::path::Path::to_owned);
    let node = LocalNode { partition_file, ..files::local_node(&config, index, &root) };
    files::write_node(&config, index, &node)?;

    keys::admit(&process::client(cluster), &node).await?;
    run_node(&node, &[]).await?;

    cluster.config = config.to_toml();
    cluster.nodes.push(node.clone());
    cx.home.save_cluster(cluster)?;
    Ok(node)
}
