//! Chooses the ports of a simulation, and moves a stopped one to other ports.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use crate::client::home::{Home, LocalNode};
use crate::error::CliError;
use crate::local::files::local_nodes;
use crate::print::output::print_note;
use crate::verbs::gateway_file;
use sensorctl_config::ClusterConfig;
use sensorctl_config::cluster::BASE_PORT;

/// Distance between the base ports that are tried. It leaves room for gateways that are added later.
const STEP: usize = 1000;
/// The base ports that are tried end below the range that Linux gives to outgoing connections.
const BASE_PORT_MAX: u16 = 30_000;

/// Whether `base_port` decides all addresses of a configuration.
pub(super) fn are_derived(config: &ClusterConfig) -> bool {
    config.nodes.iter().all(|node| node.listen.is_none() && node.api.is_none())
}

/// The configuration on the `wanted` ports; or else on its own if they are free, and on others if not.
pub(super) fn choose(home: &Home, config: &ClusterConfig, wanted: Option<u16>) -> Result<ClusterConfig, CliError> {
    let preferred = moved_to(config, wanted.unwrap_or(config.base_port));
    let Some(why) = conflict(home, &preferred) else { return Ok(preferred) };

    let mut candidates = (BASE_PORT..BASE_PORT_MAX).step_by(STEP).map(|port| moved_to(config, port));
    let Some(free) = candidates.find(|candidate| conflict(home, candidate).is_none()) else {
        return Err(CliError::failed(why).hint("choose free ports with --base-port"));
    };
    if wanted.is_some() {
        return Err(CliError::failed(why).hint(format!("`--base-port {}` is free", free.base_port)));
    }

    print_note(&format!("{why}; {} uses ports from {} instead", config.name, free.base_port + 1));
    Ok(free)
}

/// The configuration with another base port.
fn moved_to(config: &ClusterConfig, base_port: u16) -> ClusterConfig {
    let mut moved = ClusterConfig { base_port, ..config.clone() };
    if base_port != config.base_port {
        // Adding or removing a gateway has written down the addresses of all.
        for node in &mut moved.nodes {
            node.listen = None;
            node.api = None;
        }
    }
    moved
}

/// Why a simulation cannot have its ports. Those in other network namespaces cannot be checked.
pub(super) fn conflict(home: &Home, config: &ClusterConfig) -> Option<String> {
    let reserved = home.reserved_ports();
    local_nodes(config, Path::new("")).iter().filter(|node| node.namespace.is_none()).find_map(|node| {
        if let Some((port, name)) = node.ports().find_map(|port| reserved.get_key_value(&port)) {
            return Some(format!("port {port} belongs to a gateway of the cluster {name}"));
        }
        [&node.listen, &node.api].into_iter().find_map(|addr| match TcpListener::bind(addr).err()? {
            error if error.kind() == ErrorKind::AddrInUse => {
                Some(format!("{addr} is in use, and {} needs it", node.id))
            }
            error => Some(format!("{} cannot listen on {addr}: {error}", node.id)),
        })
    })
}

/// Replaces the ports in the gateways' files, and keeps all that the user has written there.
pub(super) fn rewrite_files(before: &[LocalNode], after: &[LocalNode]) -> Result<(), CliError> {
    let mut moves = BTreeMap::new();
    for (old, new) in before.iter().flat_map(LocalNode::ports).zip(after.iter().flat_map(LocalNode::ports)) {
        moves.extend(["127.0.0.1", "0.0.0.0", "[::]"].map(|host| (format!("{host}:{old}"), format!("{host}:{new}"))));
    }

    for path in after.iter().map(LocalNode::config_file).filter(|path| path.exists()) {
        let text = fs::read_to_string(&path).map_err(|error| gateway_file::file_error(&path, "read", &error))?;
        let parts: Vec<&str> = text.split('"').map(|part| moves.get(part).map_or(part, String::as_str)).collect();
        gateway_file::replace(&path, &text, &parts.join("\""))?;
    }
    Ok(())
}
