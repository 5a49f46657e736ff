//! A cluster with a process for each gateway.

use std::process::Child;
use std::time::Duration;

use rustix::process::Signal;

use crate::client::home::{Home, LocalCluster, LocalNode};
use crate::error::{CliError, Kind};
use crate::local::process::Processes;
use crate::local::{partition, process};
use crate::print::output::print_note;
use crate::signals::terminated;
use crate::verbs::cluster::start::{show, wait};
use sensorctl_api::model::Status;
use sensorctl_api::text::counted;

/// How long killed processes may take to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the gateways that are `down`, and gives the status after the start to `report`. Unless `detach` is set, it
/// then shows the cluster until Ctrl-C stops it. If the start fails, it ends the processes that it has started. A
/// cluster that is not healthy, or does not answer in time, keeps running.
pub(super) async fn run(
    home: &Home,
    cluster: &LocalCluster,
    down: &[LocalNode],
    detach: bool,
    report: impl AsyncFnOnce(&Status) -> Result<(), CliError>,
    interrupted: impl Future<Output = ()>,
) -> Result<(), CliError> {
    let mut children = Vec::new();
    let start = async {
        for node in down {
            children.push((node, process::spawn(node, &[])?));
        }
        report(&wait::settled(cluster, || first_ended(&mut children)).await?).await
    };
    let started = tokio::select! {
        started = start => started,
        () = interrupted => Err(CliError::silent(Kind::Interrupted)),
    };

    match started {
        Ok(()) if !detach => show::live(cluster).await,
        Err(error) if !detach && error.kind == Kind::Interrupted => {
            stop_all(home, cluster).await;
            return Err(error);
        }
        Err(error) if !matches!(error.kind, Kind::Interrupted | Kind::Unhealthy | Kind::Unreachable) => {
            end_children(children).await;
            if down.len() > 1 {
                print_note(&format!(
                    "`sensorctl cluster restart NAME --name {}` starts a single gateway",
                    cluster.name
                ));
            }
            return Err(error);
        }
        Err(error) if !process::running(cluster).is_empty() => {
            let running = format!("gateways keep running until `sensorctl cluster stop --name {}`", cluster.name);
            let hint = error.hint.as_ref().map(|hint| format!("{hint}; {running}"));
            return Err(error.hint(hint.unwrap_or(running)));
        }
        outcome => return outcome,
    }

    stop_all(home, cluster).await;
    print_note(&format!("stopped; `sensorctl cluster start --name {}` continues with the same data", cluster.name));
    Ok(())
}

/// Reports which process has exited unexpectedly, with the last lines of its log.
fn first_ended(children: &mut [(&LocalNode, Child)]) -> Option<String> {
    let mut ended = children.iter_mut().filter_map(|(node, child)| Some((*node, child.try_wait().ok()??)));
    let (node, status) = ended.next()?;
    Some(format!("{} ended with {status}; the end of its log:\n{}", node.id, process::tail(&node.log_file(), 5)))
}

/// Ends these processes, and no other gateway.
async fn end_children(children: Vec<(&LocalNode, Child)>) {
    // Another command may have started the same gateway at the same time. The pid file then names that one's process.
    let is_ours = |(node, child): &&(&LocalNode, Child)| Processes::running(node) == Some(child.id());
    let nodes: Vec<&LocalNode> = children.iter().filter(is_ours).map(|(node, _)| *node).collect();
    if !nodes.is_empty() {
        stop(&nodes).await;
    }

    for (_, mut child) in children {
        let _ = child.kill();
    }
}

/// Stops the cluster as it is now: another command may have added gateways.
async fn stop_all(home: &Home, started: &LocalCluster) {
    let cluster = home.cluster(&started.name).unwrap_or_else(|_| started.clone());
    stop(&cluster.nodes.iter().collect::<Vec<_>>()).await;
    if let Err(error) = partition::heal(&cluster) {
        print_note(&error.message);
    }
}

async fn stop(nodes: &[&LocalNode]) {
    print_note(&format!("stopping {}; press Ctrl-C again to kill immediately", counted(nodes.len() as u64, "gateway")));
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
