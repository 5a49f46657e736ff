//! `sensorctl cluster stop`.

use clap::Args;

use crate::context::Context;
use crate::error::CliError;
use crate::local::process;
use crate::verbs::cluster::ClusterName;

#[derive(Args)]
pub(super) struct StopArgs {
    #[command(flatten)]
    named: ClusterName,
}

pub(super) async fn run(cx: &Context, args: StopArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    let name = cluster.name.clone();
    let running = process::running(&cluster);
    if running.is_empty() {
        eprintln!("cluster {name} does not run");
        return Ok(());
    }
    let count = running.len();
    let nodes: Vec<_> = running.into_iter().map(|(node, _)| node).collect();
    let killed = process::stop(&nodes).await;
    if killed.is_empty() {
        eprintln!("cluster {name}: {count} gateways stopped; their data stays")
    } else {
        eprintln!("cluster {name}: {count} gateways stopped, of which these had to be killed: {}", killed.join(", "))
    }
    Ok(())
}
