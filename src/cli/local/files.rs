//! The configuration files of a cluster on this machine.

use crate::client::home::{LocalCluster, LocalNode};
use crate::error::{CliError, Kind};
use crate::local::node_file;
use sensorctl_config::ClusterConfig;
use sensorctl_runtime::file::create_private_dir;
use std::path::Path;

/// The configuration of a cluster on this machine, as it is now.
pub(crate) fn config_of(cluster: &LocalCluster) -> Result<ClusterConfig, CliError> {
    ClusterConfig::parse_in(&cluster.config, &format!("cluster {}", cluster.name), &cluster.folder)
        .map_err(|error| CliError::new(Kind::Config, error.to_string()))
}

/// Addresses and folder of the gateway at index `i`.
pub(crate) fn local_node(config: &ClusterConfig, i: usize, root: &Path) -> LocalNode {
    let node = &config.nodes[i];
    LocalNode {
        id: node.id.clone(),
        region: node.region.clone(),
        listen: config.listen(i),
        api: config.api(i),
        namespace: node.namespace.clone(),
        dir: root.join("nodes").join(&node.id),
        partition_file: None,
    }
}

/// Addresses and folders of all gateways.
pub(crate) fn local_nodes(config: &ClusterConfig, root: &Path) -> Vec<LocalNode> {
    (0..config.nodes.len()).map(|i| local_node(config, i, root)).collect()
}

/// Fails if the folder of a new cluster holds a gateway from `init` or `join`, whose `cluster.json` was lost.
pub(crate) fn require_no_gateway(root: &Path) -> Result<(), CliError> {
    let mut folders = std::fs::read_dir(root.join("nodes")).into_iter().flatten().flatten().map(|entry| entry.path());
    let Some(dir) = folders.find(|dir| dir.join("node.member").exists() && dir.join("data/store.redb").exists()) else {
        return Ok(());
    };
    let dir = dir.display();
    Err(CliError::failed(format!("{dir} holds a gateway that no cluster.json lists"))
        .hint(format!("`sensorctl node --config {dir}/node.toml` runs it; or move that folder away")))
}

/// Writes the configuration of a gateway into its folder.
pub(crate) fn write_node(config: &ClusterConfig, i: usize, node: &LocalNode) -> Result<(), CliError> {
    let failed = |error: std::io::Error| CliError::because(format!("cannot write {}", node.dir.display()), &error);
    create_private_dir(&node.dir).map_err(failed)?;
    std::fs::write(node.config_file(), node_file::readable(&config.node_toml(i, &node.dir.join("data"))))
        .map_err(failed)
}
