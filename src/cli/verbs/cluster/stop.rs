//! `sensorctl cluster stop`.

use clap::Args;

use crate::context::Context;
use crate::error::CliError;
use crate::local::{partition, process};
use crate::verbs::cluster::ClusterName;
use sensorctl_api::text::counted;

#[derive(Args)]
pub(super) struct StopArgs {
    #[command(flatten)]
    named: ClusterName,
}

pub(super) async fn run(cx: &Context, args: StopArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let name = cluster.name.clone();
    partition::heal(&cluster)?;

    let running = process::running(&cluster);
    let all_stopped = || process::refuse_started_by_hand(&cluster.nodes, &format!("cluster {name} is not stopped"));
    if running.is_empty() {
        all_stopped()?;
        eprintln!("cluster {name} is not running");
        return Ok(());
    }

    let count = counted(running.len() as u64, "gateway");
    let nodes: Vec<_> = running.into_iter().map(|(node, _)| node).collect();
    let killed = process::stop(&nodes).await;
    if killed.is_empty() {
        eprintln!("cluster {name}: {count} stopped; the data is kept")
    } else {
        eprintln!("cluster {name}: {count} stopped, of which these had to be killed: {}", killed.join(", "))
    }
    all_stopped()
}
