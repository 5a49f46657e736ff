//! `sensorctl cluster partition` and `heal`.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::home::{LocalCluster, LocalNode};
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::local::{partition, process};
use crate::print::output::print_note;
use crate::verbs::cluster::ClusterName;

#[derive(Args)]
pub(super) struct PartitionArgs {
    /// The gateways or regions of one side; they still reach each other
    #[arg(required = true, value_name = "NAME", add = ArgValueCompleter::new(complete::gateways))]
    names: Vec<String>,
    #[command(flatten)]
    named: ClusterName,
}

#[derive(Args)]
pub(super) struct HealArgs {
    #[command(flatten)]
    named: ClusterName,
}

pub(super) async fn partition(cx: &Context, args: PartitionArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    partition::obeyed_file(&cluster)?;
    let side = side_of(&cluster, &args.names)?;
    if process::running(&cluster).is_empty() {
        let name = &cluster.name;
        return Err(CliError::failed(format!("cluster {name} is not running"))
            .hint(format!("`sensorctl cluster start --name {name}` starts it")));
    }

    let before = partition::cut_off(&cluster);
    partition::cut(&cluster, &side).await?;
    if let Some(names) = before
        && partition::cut_off(&cluster).as_ref() != Some(&names)
    {
        print_note(&format!("the partition that cut {names} off has ended; a cluster has one at a time"));
    }
    print_note(&partition::describe(&cluster).unwrap_or_default());
    Ok(())
}

pub(super) fn heal(cx: &Context, args: HealArgs) -> Result<(), CliError> {
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    if partition::heal(&cluster)? {
        print_note("the partition has ended; the gateways find each other within seconds");
    } else {
        print_note(&format!("cluster {} has no partition", cluster.name));
    }
    Ok(())
}

/// The gateways with these names, and those of the regions with these names.
fn side_of<'a>(cluster: &'a LocalCluster, names: &[String]) -> Result<Vec<&'a LocalNode>, CliError> {
    let is_named = |node: &LocalNode, name: &String| node.id == *name || node.region == *name;
    if let Some(unknown) = names.iter().find(|name| !cluster.nodes.iter().any(|node| is_named(node, name))) {
        let known: Vec<String> = cluster.nodes.iter().map(|node| format!("{} ({})", node.id, node.region)).collect();
        return Err(CliError::usage(format!("cluster {} has no gateway or region {unknown}", cluster.name))
            .hint(format!("its gateways: {}", known.join(", "))));
    }

    let side: Vec<&LocalNode> =
        cluster.nodes.iter().filter(|node| names.iter().any(|name| is_named(node, name))).collect();
    if side.len() == cluster.nodes.len() {
        return Err(CliError::usage("these are all gateways, so none is left for the other side"));
    }
    Ok(side)
}
