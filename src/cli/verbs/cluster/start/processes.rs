//! A cluster with a process for each gateway.

use std::process::Child;
use std::time::Duration;

use rustix::process::Signal;

use crate::client::home::{LocalCluster, LocalNode};
use crate::error::{CliError, Kind};
use crate::local::process;
use crate::print::output::print_note;
use crate::signals::terminated;
use crate::verbs::cluster::start::{show, wait};
use sensorctl_shell::api::model::Status;

/// How long killed processes may take to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the gateways, and shows the cluster until Ctrl-C stops it; with `detach`, returns once it is healthy. `ready`
/// is called when it is healthy. Gateways that belong to a fleet keep running even if the fleet is unhealthy.
pub(super) async fn run(
    cluster: &LocalCluster,
    detach: bool,
    ready: impl AsyncFnOnce(&Status) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut children = Vec::new();
    for node in &cluster.nodes {
        children.push(process::spawn(node, &[])?);
    }
    let nodes: Vec<&LocalNode> = cluster.nodes.iter().collect();
    let start = async {
        let ended = || first_ended(&mut children, &nodes);
        if !cluster.is_part_of_fleet() {
            return ready(&wait::healthy(cluster, ended).await?).await;
        }
        let status = wait::running(cluster, ended).await?;
        if status.healthy {
            return ready(&status).await;
        }
        print_note(&format!(
            "{} is running. The fleet is not healthy: {}",
            status.answered_by,
            status.reasons.join("; ")
        ));
        Ok(())
    };
    let started = tokio::select! {
        started = start => started,
        () = terminated() => Err(CliError::silent(Kind::Interrupted)),
    };
    if let Err(error) = started {
        if !cluster.is_part_of_fleet() || !detach {
            process::stop(&nodes).await;
            print_note("the gateways were stopped again; their data is kept");
        }
        return Err(error);
    }
    if detach {
        return Ok(());
    }
    show::live(cluster).await;
    stop(&nodes).await;
    print_note(&format!("stopped; `sensorctl cluster start --name {}` continues with the same data", cluster.name));
    Ok(())
}

/// Reports which process has exited unexpectedly, with the last lines of its log.
fn first_ended(children: &mut [Child], nodes: &[&LocalNode]) -> Option<String> {
    let mut ended = children.iter_mut().zip(nodes).filter_map(|(child, node)| Some((node, child.try_wait().ok()??)));
    let (node, status) = ended.next()?;
    Some(format!("{} ended with {status}; its log ends:\n{}", node.id, process::tail(&node.log_file(), 5)))
}

async fn stop(nodes: &[&LocalNode]) {
    print_note(&format!("stopping {} gateways; Ctrl-C again kills them", nodes.len()));
    tokio::select! {
        killed = process::stop(nodes) => {
            if !killed.is_empty() {
                print_note(&format!("killed, because they did not stop in time: {}", killed.join(", ")));
            }
        }
        () = terminated() => {
            for node in nodes {
                process::signal(node, Signal::KILL);
            }
            process::ended(nodes, KILL_TIMEOUT).await;
        }
    }
}
