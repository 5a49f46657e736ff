//! Cuts some gateways of a local trial cluster off from the others, by the file that their launcher has named.

use std::path::Path;

use crate::client::Client;
use crate::client::home::{Home, LocalCluster, LocalNode, read_json, write_json};
use crate::error::CliError;
use crate::local::process;
use crate::print::order::natural;
use sensorctl_api::model::Status;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_runtime::transport::partition::{Partition, TAKES_EFFECT_WITHIN};

/// Maximum names in that sentence.
const NAMES_LISTED: usize = 10;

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

/// The names of the gateways that a partition cuts off, if one is in force.
pub(crate) fn cut_off(cluster: &LocalCluster) -> Option<String> {
    let partition: Partition = read_json(cluster.partition_file()?).ok()??;
    let mut names = Vec::from_iter(&partition.gateways);
    names.sort_by(|a, b| natural(a, b));
    (!names.is_empty()).then(|| first_few(names, NAMES_LISTED))
}

/// A sentence on the partition that is in force, if there is one.
pub(crate) fn describe(cluster: &LocalCluster) -> Option<String> {
    // All gateways of one side may have been removed since.
    let partition: Partition = read_json(cluster.partition_file()?).ok()??;
    let count = cluster.nodes.iter().filter(|node| partition.gateways.contains(&node.id)).count();
    if count == 0 || count == cluster.nodes.len() {
        return None;
    }
    Some(format!("a partition cuts {} off from the others; `sensorctl cluster heal` ends it", cut_off(cluster)?))
}

/// Like [`describe`], for the cluster of a client.
pub(crate) fn describe_for(client: &Client) -> Option<String> {
    let home = Home::find().ok()?;
    let name = client.target.cluster.as_ref()?;
    // Commands poll the status, and the description of a large cluster takes long to read.
    if !home.partition_file(name).exists() {
        return None;
    }
    describe(&home.cluster(name).ok()?)
}

/// Makes a partition the first reason of a status. Gateways do not know that it is deliberate, and advise giving up
/// those behind it, so that advice is removed.
pub(crate) fn explain(status: &mut Status, sentence: String) {
    let partition = Problem::new(Code::Partition, &status.cluster.name, sentence);
    status.edit_problems(|problems| {
        problems.iter_mut().for_each(Problem::drop_last_resort);
        problems.insert(0, partition);
    });
}

/// The sentence that [`explain`] has added to this status.
pub(crate) fn named_in(status: &Status) -> Option<&String> {
    status.problems.iter().find(|problem| problem.code == Code::Partition).map(|problem| &problem.text)
}
