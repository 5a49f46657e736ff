//! Folders, files and ports of a local cluster, made ready before anything runs.

use std::net::TcpListener;

use crate::client::home::LocalCluster;
use crate::context::Context;
use crate::error::CliError;
use crate::local::files::{local_node, write_node};
use crate::local::{keys, member, process};
use crate::verbs::cluster::start::StartArgs;
use sensorctl_runtime::access::seed;
use sensorctl_shell::config::{ClusterConfig, SourceConfig};

/// Checks for conflicts, then writes the files of the cluster and its gateways.
pub fn prepare(cx: &Context, config: &ClusterConfig, args: &StartArgs) -> Result<LocalCluster, CliError> {
    let name = &config.name;
    let text = config.to_toml();
    let mut made_from = text.clone();
    let is_new = !cx.home.clusters().contains(name);
    if cx.home.clusters().contains(name) {
        let known = cx.home.cluster(name)?;
        made_from.clone_from(&known.made_from);
        may_start_again(&known, &text)?;
    }
    let root = args.data_dir.clone().unwrap_or_else(|| cx.home.cluster_dir(name));
    let root = std::path::absolute(root)?;
    let nodes = (0..config.nodes.len()).map(|i| local_node(config, i, &root)).collect();
    let cluster = LocalCluster {
        name: name.clone(),
        nodes,
        in_process: args.in_process,
        config: text,
        made_from,
        folder: config.folder.clone(),
    };
    ports_are_free(&cluster)?;
    recordings_exist(config)?;
    for (i, node) in cluster.nodes.iter().enumerate() {
        // The user may have added sensors to an existing file.
        if is_new || !node.config_file().exists() {
            write_node(config, i, node)?;
        }
        // Earlier versions of `init` and `join` left no marker.
        if cluster.is_part_of_fleet() && seed::exists(&node.dir.join("data")) {
            member::mark(&node.config_file())?;
        }
    }
    // Gateways in one process use in-memory links and need no keys. Those in other network namespaces are queried from
    // outside, where a closed cluster would require a token.
    let are_here = cluster.nodes.iter().all(|node| node.namespace.is_none());
    if !args.in_process {
        keys::enroll(&cluster.nodes, is_new && are_here && !args.open)?;
    }
    cx.home.save_cluster(&cluster)?;
    cx.home.make_current(name)?;
    Ok(cluster)
}

/// A cluster that exists is started again only if it is stopped and its configuration is the same.
fn may_start_again(known: &LocalCluster, config: &str) -> Result<(), CliError> {
    let name = &known.name;
    let running = process::running(known);
    if !running.is_empty() {
        let list: Vec<String> = running.iter().map(|(node, pid)| format!("{} (pid {pid})", node.id)).collect();
        return Err(CliError::failed(format!("cluster {name} is running already: {}", list.join(", "))).hint(format!(
            "`sensorctl cluster status --name {name}` shows it, `sensorctl cluster stop --name {name}` stops it; \
             another --name with another --base-port starts a second cluster"
        )));
    }
    if known.config != config {
        return Err(CliError::failed(format!("cluster {name} exists and has another configuration")).hint(format!(
            "`sensorctl cluster start --name {name}` starts it as it is, `sensorctl cluster destroy --name {name}` \
             deletes it; or choose another --name"
        )));
    }
    Ok(())
}

/// Checks that no port is in use before anything starts. Ports in other network namespaces cannot be checked.
fn ports_are_free(cluster: &LocalCluster) -> Result<(), CliError> {
    for node in cluster.nodes.iter().filter(|node| node.namespace.is_none()) {
        for addr in [&node.listen, &node.api] {
            let Err(error) = TcpListener::bind(addr) else { continue };
            let why = match error.kind() {
                std::io::ErrorKind::AddrInUse => format!("{addr} is in use, and {} needs it", node.id),
                _ => format!("{} cannot listen on {addr}: {error}", node.id),
            };
            return Err(CliError::failed(why).hint(
                "`sensorctl cluster list` shows whether another cluster has it; --base-port moves this cluster to \
                 other ports",
            ));
        }
    }
    Ok(())
}

/// Checks that the files of replay sources exist. Without its file, such a source would never deliver a reading.
fn recordings_exist(config: &ClusterConfig) -> Result<(), CliError> {
    for node in &config.nodes {
        for source in node.sources.iter().map(|source| source.settled(&config.folder)) {
            if let SourceConfig::Replay(replay) = source
                && let Err(why) = replay.locate()
            {
                return Err(CliError::failed(format!("{}: source {}: {why}", node.id, replay.name)));
            }
        }
    }
    Ok(())
}
