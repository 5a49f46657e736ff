//! `sensorctl cluster restart`: one gateway, or all of them one after another.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use tokio::time::Instant;

use crate::client::home::{LocalCluster, LocalNode};
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::process::run_node;
use crate::local::{keys, process};
use crate::print::output::duration_ms;
use crate::print::progress::Progress;
use crate::verbs::cluster::ClusterName;
use crate::verbs::node::overrides;
use crate::verbs::restart::check_versions;
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::model::Status;
use sensorctl_config::NodeConfig;
use sensorctl_gateway::preflight;
use sensorctl_runtime::clock::Clock;

/// Timeout for the cluster to become healthy after each restart.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(60);
/// Short, since a gateway may be restarted because it hangs.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(super) struct RestartArgs {
    /// Name of the gateway
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    #[arg(required_unless_present = "all")]
    node_id: Option<String>,
    /// Restart every gateway, one after another, and wait after each until the cluster is healthy again
    #[arg(long, conflicts_with = "node_id")]
    all: bool,
    /// Override a setting for this run only
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    #[command(flatten)]
    named: ClusterName,
}

pub(super) async fn run(cx: &Context, args: RestartArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    if cluster.in_process {
        return Err(CliError::usage(
            "all gateways of this cluster run in one process, so they cannot be restarted individually",
        ));
    }
    match &args.node_id {
        Some(id) => restart(&cluster, cluster.node(id)?, &args.set).await,
        // The rest of a fleet may be unhealthy for reasons of its own.
        None if cluster.is_part_of_fleet() && cluster.nodes.len() == 1 => {
            restart(&cluster, &cluster.nodes[0], &args.set).await
        }
        None => all(&cluster, &args.set).await,
    }
}

async fn restart(cluster: &LocalCluster, node: &LocalNode, set: &[String]) -> Result<(), CliError> {
    check_restart(cluster, node, set).await?;
    process::stop(&[node]).await;

    let began = Clock::default().now().mono;
    keys::readmit(cluster, node).await?;
    run_node(node, set).await?;
    let took = Clock::default().now().mono.since(began);
    eprintln!("{} is running again after {}", node.id, duration_ms(took.as_millis() as u64));
    Ok(())
}

/// Fails if the gateway cannot be stopped from here, or would not start with its file and its disk.
async fn check_restart(cluster: &LocalCluster, node: &LocalNode, set: &[String]) -> Result<(), CliError> {
    process::refuse_started_by_hand([node], "nothing was restarted")?;
    let new = NodeConfig::load(&node.config_file(), &overrides(set)?).map_err(refused)?;
    let Some(current) = running_settings(cluster, node).await else { return Ok(()) };
    new.require_all_files().map_err(refused)?;
    preflight::check_space(new.data_dir.as_deref()).map_err(|full| CliError::failed(full.to_string()))?;

    let setting = |key: &str| current.get("node")?.get(key)?.as_str();
    if let Some(name) = setting("id") {
        preflight::check_name(name, &new).map_err(refused)?;
    }

    let dir = setting("data_dir").filter(|dir| *dir != ":memory:").map(|dir| node.dir.join(dir));
    // An emptied directory is no mistake here: the gateway is readmitted.
    if dir != new.data_dir {
        preflight::check_data_dir(dir.as_deref(), new.data_dir.as_deref()).map_err(refused)?;
    }

    if let (Some(listen), None) = (setting("listen"), &node.namespace) {
        preflight::check_addresses(listen, setting("api"), &new).await.map_err(refused)?;
    }
    Ok(())
}

fn refused(why: impl ToString) -> CliError {
    CliError::new(Kind::Config, why.to_string()).hint("nothing was stopped; correct the file, and run this again")
}

/// The settings in effect, if the gateway runs and answers.
async fn running_settings(cluster: &LocalCluster, node: &LocalNode) -> Option<toml::Table> {
    process::Processes::running(node)?;
    let running = cluster.client([node]).get(&endpoints::CONFIG, SETTINGS_TIMEOUT).await.ok()?;
    running.toml.parse().ok()
}

/// Restarts stopped gateways first, since no other may stop while they are down. The leader comes last, so that it
/// hands over once.
async fn all(cluster: &LocalCluster, set: &[String]) -> Result<(), CliError> {
    for node in &cluster.nodes {
        check_restart(cluster, node, set).await?;
    }

    let running: Vec<&str> = process::running(cluster).iter().map(|(node, _)| node.id.as_str()).collect();
    let (up, down): (Vec<&LocalNode>, Vec<&LocalNode>) =
        cluster.nodes.iter().partition(|node| running.contains(&node.id.as_str()));
    for node in &up {
        // A gateway that hangs may be the reason for the restart.
        if let Err(error) = check_versions(&cluster.client([*node])).await
            && error.kind == Kind::Unhealthy
        {
            return Err(
                error.hint("to upgrade them together: `sensorctl cluster stop`, then `sensorctl cluster start`")
            );
        }
    }

    for node in down {
        restart(cluster, node, set).await?;
    }
    healthy(cluster).await?;

    let leader = status::ask(&cluster.client(&cluster.nodes)).await?.leader;
    let (last, first): (Vec<&LocalNode>, Vec<&LocalNode>) =
        up.into_iter().partition(|node| Some(&node.id) == leader.as_ref());
    for node in first.into_iter().chain(last) {
        restart(cluster, node, set).await?;
        healthy(cluster).await?;
    }

    eprintln!("all gateways of cluster {} are running again, and it is healthy", cluster.name);
    Ok(())
}

/// Waits until every gateway reports healthy: some may not have noticed yet that one was down.
async fn healthy(cluster: &LocalCluster) -> Result<(), CliError> {
    let progress = Progress::new();
    let deadline = Instant::now() + HEALTHY_TIMEOUT;
    let is_healthy = |status: &Status| {
        if !status.healthy {
            progress.show(&format!("waiting until cluster {} is healthy: {}", cluster.name, status.reasons.join("; ")));
        }
        status.healthy
    };

    for node in &cluster.nodes {
        status::until(&cluster.client([node]), deadline - Instant::now(), is_healthy).await.map_err(|wrong| {
            let why =
                format!("cluster {} is still unhealthy after {} s: {wrong}", cluster.name, HEALTHY_TIMEOUT.as_secs());
            CliError::unreachable(why)
                .hint("the other gateways were left as they are; `sensorctl cluster restart NODE` restarts one")
        })?;
    }
    Ok(())
}
