//! Sets up gateways one per machine: `init` creates a closed cluster, and `join` adds a gateway to it.
//!
//! Each gateway is registered as a local cluster of one node, so that `cluster stop`, `cluster logs` and the others
//! work on it.

pub(crate) mod api_address;
pub(crate) mod arrival;
mod existing;
pub mod first;
pub(crate) mod host;
pub(crate) mod init;
pub mod join;
pub(crate) mod rekey;
pub(crate) mod rejoin;

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use crate::client::home::{LocalCluster, LocalNode};
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::{files, keys, member};
use crate::print::output::print_note;
use crate::values;
use crate::verbs::membership::api_address::ApiAddress;
use crate::verbs::membership::host::Host;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_config::Span;
use sensorctl_config::cluster::{BASE_PORT, ClusterConfig, ClusterNode};
use sensorctl_config::sources::{SourceConfig, SystemSource};
use sensorctl_core::data::roster::{Roster, Welcome};
use sensorctl_core::interface::params::UplinkKind;
use sensorctl_runtime::history::lost;
use sensorctl_runtime::source_names;
use sensorctl_values::id::{NodeId, RegionId};

/// Number of ports above the first to try.
const PORTS_TRIED: u16 = 90;

/// A gateway that is about to run on this machine.
struct Gateway {
    /// The join response; the first gateway creates its own.
    welcome: Welcome,
    /// The host at which other gateways reach this one.
    host: Host,
    /// The first port to try.
    port: Option<u16>,
    api: ApiAddress,
    /// The data directory with its key.
    data: PathBuf,
    uplink: UplinkKind,
    direct_links: Option<bool>,
}

impl Gateway {
    /// Writes the files of a gateway that is new on this machine.
    fn install(self, cx: &Context) -> Result<LocalNode, CliError> {
        let Self { welcome, host, port, api, data, uplink, direct_links } = self;
        let name = &welcome.cluster;
        // A second gateway on one machine belongs to the same local cluster.
        let known = cx.home.clusters().contains(name).then(|| cx.home.cluster(name)).transpose()?;

        let (listen, api) = free_ports_for(cx, Some(name), host.listens_on(), port, api)?;

        let mut config = match &known {
            Some(cluster) => files::config_of(cluster)?,
            None => {
                files::require_no_gateway(&cx.home.cluster_dir(name))?;
                cluster_of(&welcome, listen)
            }
        };
        let index = config.nodes.len();
        config.nodes.push(gateway_of(&welcome, &host, (listen, api), uplink, direct_links));
        let text = config.to_toml();
        // Validate the received settings like user input.
        ClusterConfig::parse(&text, "the new configuration")
            .map_err(|error| CliError::new(Kind::Config, error.to_string()))?;

        let node = files::local_node(&config, index, &cx.home.cluster_dir(name));
        files::write_node(&config, index, &node)?;
        let roster: Roster = welcome.roster.iter().cloned().collect();
        keys::write(&data, &roster)?;
        move_data(&data, &node.dir.join("data"))
            .map_err(|error| CliError::because(format!("cannot write {}", node.dir.display()), &error))?;
        member::mark(&node.config_file())?;

        let mut cluster = known.unwrap_or_else(|| LocalCluster {
            name: name.clone(),
            nodes: Vec::new(),
            in_process: false,
            config: String::new(),
            made_from: text.clone(),
            folder: PathBuf::new(),
        });
        cluster.config = text;
        cluster.nodes.push(node.clone());
        cx.home.save_cluster(&cluster)?;
        cx.home.make_current(name)?;
        Ok(node)
    }
}

/// Makes `staged` the data directory. It replaces what an interrupted installation has left, but no store or history.
fn move_data(staged: &Path, target: &Path) -> std::io::Result<()> {
    let has_only_leftovers = std::fs::read_dir(target).is_ok_and(|mut entries| {
        entries.all(|entry| entry.is_ok_and(|entry| staged.join(entry.file_name()).is_file()))
    });
    if has_only_leftovers {
        std::fs::remove_dir_all(target)?;
    }
    std::fs::rename(staged, target)
}

/// Writes the files of the gateway that has made a backup, with its former name and address.
pub(super) fn install_from(
    cx: &Context,
    backup: &RosterBackup,
    region: RegionId,
    api: ApiAddress,
) -> Result<(), CliError> {
    let damaged = || CliError::failed("the backup names no valid cluster, gateway and address");
    let cluster = values::cluster_name(&backup.cluster).map_err(|_| damaged())?;
    let node = NodeId::new(&backup.node).map_err(|_| damaged())?;
    let (host, port) = backup.addr.rsplit_once(':').ok_or_else(damaged)?;
    let host = host.trim_matches(['[', ']']).parse().map_err(|_| damaged())?;
    let port = Some(port.parse::<NonZeroU16>().map_err(|_| damaged())?.get());

    let data = staging_dir(cx, &cluster)?;
    let voters = [(region.clone(), vec![node.clone()])].into();
    let welcome = Welcome {
        cluster,
        cluster_id: None,
        sources: None,
        node,
        region,
        peers: Vec::new(),
        voters,
        roster: backup.lines.clone().into_iter().collect(),
    };
    let warning = lost_settings_warning(&welcome.node);
    Gateway { welcome, host, port, api, data, uplink: UplinkKind::Unmetered, direct_links: None }.install(cx)?;
    print_note(&warning);
    Ok(())
}

/// Prints the port to open, where to configure sensors, and how to survive a reboot.
fn print_location(node: &LocalNode) {
    // It need not be the default port, which another cluster on this machine may have.
    if let Some(port) = node.ports().next() {
        print_note(&format!("it listens for other gateways on port {port}"));
    }

    let file = node.config_file();
    print_note(&format!("to add sensors, edit {}, then run `sensorctl reload`", file.display()));
    print_note(if cfg!(target_os = "linux") {
        "nothing starts this gateway after a reboot; `sudo sensorctl setup --adopt` makes it a system service"
    } else {
        "nothing starts this gateway after a reboot; run `sensorctl cluster start --detach` then"
    });
}

/// Records what a gateway that joins with an empty disk has lost: its history, and its sources.
pub(crate) fn record_losses(dir: &Path, welcome: &Welcome) -> std::io::Result<()> {
    lost::on_joined(dir, welcome)?;
    source_names::on_joined(dir, welcome)
}

/// A note if the gateway of this welcome has a new disk: its former one has had another key.
pub(crate) fn new_disk_note(welcome: &Welcome) -> Option<String> {
    let node = &welcome.node;
    let mut removed = welcome.roster.iter().filter(|(_, line)| !line.holds());
    removed
        .any(|(_, line)| line.assignment().is_some_and(|assignment| assignment.node == *node))
        .then(|| lost_settings_warning(node))
}

fn lost_settings_warning(node: &NodeId) -> String {
    format!(
        "warning: {node} has a new disk. Its sources, receivers and outputs were only in its former file, and must be \
         added again"
    )
}

/// A folder for the key of a gateway that has no name yet. The same `purpose` gets the same folder, and so the same key.
fn staging_dir(cx: &Context, purpose: &str) -> Result<PathBuf, CliError> {
    let dir = cx.home.cluster_dir(".joining").join(purpose);
    std::fs::create_dir_all(&dir)
        .map_err(|error| CliError::because(format!("cannot write {}", dir.display()), &error))?;
    Ok(dir)
}

/// Fails if this machine has a cluster of that name already.
fn require_new(cx: &Context, name: &str) -> Result<(), CliError> {
    if !cx.home.clusters().iter().any(|known| known == name) {
        return Ok(());
    }
    Err(CliError::failed(format!("this machine already has a gateway of {name}")).hint(format!(
        "`sensorctl cluster start --name {name} --detach` starts it, `sensorctl cluster destroy --name {name}` deletes it"
    )))
}

/// The ports of a new gateway of `cluster`. A stopped gateway keeps its own, unless the user gives them to one of another
/// cluster.
fn free_ports_for(
    cx: &Context,
    cluster: Option<&str>,
    ip: IpAddr,
    wanted: Option<u16>,
    api: ApiAddress,
) -> Result<(u16, SocketAddr), CliError> {
    let reserved = cx.home.reserved_ports();
    free_ports(ip, wanted, api, |port| {
        let wanted = api.port.filter(|api| *api == port).or(wanted);
        reserved.get(&port).is_some_and(|owner| wanted.is_none() || Some(owner.as_str()) == cluster)
    })
}

/// The first free pair of ports on loopback: for gateways, and for clients.
pub(crate) fn free_local_ports() -> Result<(u16, u16), CliError> {
    let (listen, api) = free_ports(Ipv4Addr::LOCALHOST.into(), None, ApiAddress::default(), |_| false)?;
    Ok((listen, api.port()))
}

/// The first free port for gateways whose address for clients is free too.
fn free_ports(
    ip: IpAddr,
    wanted: Option<u16>,
    api: ApiAddress,
    is_reserved: impl Fn(u16) -> bool,
) -> Result<(u16, SocketAddr), CliError> {
    api.check()?;
    let first = wanted.unwrap_or(BASE_PORT + 1);
    let last = if wanted.is_some() { first } else { first.saturating_add(PORTS_TRIED) };
    let is_free = |addr: SocketAddr| !is_reserved(addr.port()) && TcpListener::bind(addr).is_ok();

    let mut pairs = (first..=last).map(|port| (port, api.beside(port)));
    let found = pairs.find(|(listen, api)| *listen != api.port() && is_free((ip, *listen).into()) && is_free(*api));
    found.ok_or_else(|| {
        let options = if api.port.is_some() { "--port or --api" } else { "--port" };
        CliError::failed(format!("port {first}, or {} for its API, is in use", api.beside(first).port()))
            .hint(format!("run the same command with another {options}; a stopped gateway keeps its ports"))
    })
}

/// The cluster's local configuration, without any local gateway yet.
fn cluster_of(welcome: &Welcome, first_port: u16) -> ClusterConfig {
    let mut voters = Table::new();
    for (region, nodes) in &welcome.voters {
        voters.insert(region.to_string(), nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().into());
    }
    let cluster = Table::from_iter([
        ("bootstrap".to_owned(), welcome.peers.clone().into()),
        ("voters".to_owned(), Value::Table(voters)),
    ]);

    ClusterConfig {
        name: welcome.cluster.clone(),
        base_port: first_port - 1,
        defaults: Table::from_iter([("cluster".to_owned(), Value::Table(cluster))]),
        nodes: Vec::new(),
        folder: PathBuf::new(),
    }
}

/// How often a gateway reads its own load. At the source's default, that would be most of an idle fleet's traffic.
const SYSTEM_INTERVAL: Span = Span::secs(60);

fn gateway_of(
    welcome: &Welcome,
    host: &Host,
    (listen, api): (u16, SocketAddr),
    uplink: UplinkKind,
    direct_links: Option<bool>,
) -> ClusterNode {
    let reached = host.with_port(listen);
    let listen = host.listen(listen);
    let mut node = Table::from_iter((listen != reached).then(|| ("advertise".to_owned(), Value::from(reached))));
    if uplink != UplinkKind::Unmetered {
        node.insert("uplink".to_owned(), uplink.as_str().into());
    }
    if let Some(direct_links) = direct_links {
        node.insert("direct_links".to_owned(), direct_links.into());
    }
    let settings = Table::from_iter((!node.is_empty()).then(|| ("node".to_owned(), Value::Table(node))));

    let system = SystemSource { interval: SYSTEM_INTERVAL, ..SystemSource::default() };

    ClusterNode {
        id: welcome.node.to_string(),
        region: welcome.region.to_string(),
        voter: false,
        listen: Some(listen),
        api: Some(api.to_string()),
        namespace: None,
        settings,
        sources: vec![SourceConfig::System(system)],
    }
}
