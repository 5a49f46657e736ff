//! Cuts some gateways of a local trial cluster off from the others, by the file that their launcher has named.

use std::path::Path;

use crate::client::home::{LocalCluster, LocalNode, read_json, write_json};
use crate::error::CliError;
use crate::local::process;
use sensorctl_runtime::transport::partition::{Partition, TAKES_EFFECT_WITHIN};

/// Cuts these gateways off, in place of any earlier partition. Returns when that is in force.
///
/// # Errors
/// If the cluster has real gateways, or one that runs without the file.
pub async fn cut(cluster: &LocalCluster, gateways: &[&LocalNode]) -> Result<(), CliError> {
    let file = obeyed_file(cluster)?;
    let partition = Partition {
        gateways: gateways.iter().map(|node| node.id.clone()).collect(),
        addresses: gateways.iter().map(|node| node.listen.clone()).collect(),
    };

    write_json(file, &partition)?;
    tokio::time::sleep(TAKES_EFFECT_WITHIN).await;
    Ok(())
}

/// The file by which a cluster is partitioned.
///
/// # Errors
/// As for [`cut`].
pub fn obeyed_file(cluster: &LocalCluster) -> Result<&Path, CliError> {
    let Some(file) = cluster.partition_file() else {
        return Err(CliError::usage(format!("{} has real gateways, which cannot be partitioned", cluster.name))
            .hint("start a trial cluster with `sensorctl cluster start --flat --detach`"));
    };

    // The gateways of one process get the file without an argument.
    let running = if cluster.in_process { Vec::new() } else { process::running(cluster) };
    match running.iter().find(|(_, pid)| !process::obeys_partitions(*pid)) {
        Some((node, _)) => Err(CliError::failed(format!("{} was started in a way that allows no partition", node.id))
            .hint(format!("restart it with `sensorctl cluster restart {}`", node.id))),
        None => Ok(file),
    }
}

/// Ends the partition. Returns false if there was none.
///
/// # Errors
/// If its file cannot be removed.
pub fn heal(cluster: &LocalCluster) -> Result<bool, CliError> {
    let Some(file) = cluster.partition_file() else { return Ok(false) };
    match std::fs::remove_file(file) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(CliError::because(format!("cannot remove {}", file.display()), &error)),
    }
}

/// A sentence on the partition that is in force, if there is one.
pub(crate) fn describe(cluster: &LocalCluster) -> Option<String> {
    let partition: Partition = read_json(cluster.partition_file()?).ok()??;
    let cut_off = cluster.nodes.iter().map(|node| node.id.as_str()).filter(|name| partition.gateways.contains(*name));
    let names = Vec::from_iter(cut_off).join(", ");
    Some(format!("a partition cuts {names} off from the others; `sensorctl cluster heal` ends it"))
}
