//! Folders, files and ports of a local cluster, made ready before anything runs.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::home::{LocalCluster, LocalNode};
use crate::context::Context;
use crate::error::CliError;
use crate::local::files::{config_of, local_nodes, require_no_gateway, write_node};
use crate::local::process::Processes;
use crate::local::{keys, member};
use crate::print::output::print_note;
use crate::verbs::cluster::start::{StartArgs, capacity, choose, demo, ports};
use sensorctl_api::endpoints;
use sensorctl_config::cluster::BASE_PORT;
use sensorctl_config::{ClusterConfig, NodeConfig, Overrides, SourceConfig};
use sensorctl_runtime::access::seed;

/// How long a gateway that was started by other means may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A cluster whose files are written.
pub(super) struct Prepared {
    pub cluster: LocalCluster,
    pub config: ClusterConfig,
    /// The gateways to start.
    pub down: Vec<LocalNode>,
    is_new: bool,
}

/// Checks for conflicts, then writes the files of the cluster and its gateways.
pub(super) async fn prepare(cx: &Context, args: &StartArgs) -> Result<Prepared, CliError> {
    let requested = choose::configuration(cx, args)?;
    let is_set_in_file = args.config.is_some() && requested.base_port != BASE_PORT;
    let base_port = args.base_port.or(is_set_in_file.then_some(requested.base_port));
    let prepared = if cx.home.clusters().contains(&requested.name) {
        resume(cx, &requested, base_port, args).await?
    } else {
        create(cx, requested, base_port, args)?
    };
    let Prepared { cluster, config, down, is_new } = &prepared;
    if let Some(port) = args.base_port.filter(|port| *port != config.base_port) {
        print_note(&format!(
            "warning: --base-port {port} has no effect: the gateways are running, or have fixed addresses"
        ));
    }

    write_files(&prepared)?;
    if args.demo && *is_new {
        demo::request_history(cluster)?;
    }

    // Gateways in one process use in-memory links and need no keys. Those in other network namespaces are queried from
    // outside, where a closed cluster would require a token.
    let are_here = cluster.nodes.iter().all(|node| node.namespace.is_none());
    if down.len() < cluster.nodes.len() {
        for node in down {
            keys::readmit(cluster, node).await?;
        }
    } else if !args.in_process {
        keys::enroll(&cluster.nodes, *is_new && are_here && !args.open)?;
    }

    choose::make_current(cx, cluster, args.demo)?;
    cx.home.save_cluster(cluster)?;
    cx.acts_on(cluster);
    Ok(prepared)
}

/// Writes the files that the gateways lack.
fn write_files(Prepared { cluster, config, is_new, .. }: &Prepared) -> Result<(), CliError> {
    let is_part_of_fleet = cluster.is_part_of_fleet();
    for (i, node) in cluster.nodes.iter().enumerate() {
        // The user may have added sensors to an existing file.
        if *is_new || !node.config_file().exists() {
            write_node(config, i, node)?;
        }
        // In 0.1.0, `init` and `join` left no marker.
        if is_part_of_fleet && seed::exists(&node.dir.join("data")) {
            member::mark(&node.config_file())?;
        }
    }
    Ok(())
}

fn create(
    cx: &Context,
    mut config: ClusterConfig,
    base_port: Option<u16>,
    args: &StartArgs,
) -> Result<Prepared, CliError> {
    if !args.in_process {
        capacity::check(config.nodes.len())?;
    }
    recordings_exist(&config)?;
    if ports::are_derived(&config) {
        config = ports::choose(&cx.home, &config, base_port)?;
    } else {
        config.base_port = base_port.unwrap_or(config.base_port);
        require_ports(cx, &config)?;
    }

    let root = std::path::absolute(args.data_dir.clone().unwrap_or_else(|| cx.home.cluster_dir(&config.name)))?;
    require_no_gateway(&root)?;
    let cluster = LocalCluster {
        name: config.name.clone(),
        nodes: local_nodes(&config, &root),
        in_process: args.in_process,
        config: config.to_toml(),
        made_from: config.to_toml(),
        folder: config.folder.clone(),
    }
    .with_partition_file(&cx.home);
    Ok(Prepared { down: cluster.nodes.clone(), cluster, config, is_new: true })
}

/// A cluster that exists keeps its data, and the gateways that it has gained and lost since it was made.
async fn resume(
    cx: &Context,
    requested: &ClusterConfig,
    base_port: Option<u16>,
    args: &StartArgs,
) -> Result<Prepared, CliError> {
    let name = &requested.name;
    let mut cluster = LocalCluster { folder: requested.folder.clone(), ..cx.home.cluster(name)? };
    let mut config = config_of(&cluster)?;
    let original = toml::from_str(&cluster.made_from).unwrap_or_else(|_| config.clone());
    if ![without_ports(&config), without_ports(&original)].contains(&without_ports(requested)) {
        return Err(other_configuration(&cluster));
    }

    let root = folder_of(&cluster, &config, args.data_dir.as_deref())?;
    if args.open && !cluster.identity().keys.is_empty() {
        print_note(&format!("warning: --open has no effect, since {name} exists; see `sensorctl secure --help`"));
    }

    let down = down(&cluster).await;
    let is_partly_running = down.len() < cluster.nodes.len();
    if is_partly_running || !args.in_process {
        capacity::check(down.len())?;
    }

    // While some gateways run, ports and mode stay as they are.
    if is_partly_running {
        if args.in_process && !cluster.in_process {
            print_note(&format!("warning: --in-process has no effect while gateways of {name} are running"));
        }
        return Ok(Prepared { cluster, config, down, is_new: false });
    }

    if ports::are_derived(&original) {
        let before = local_nodes(&config, &root);
        config = ports::choose(&cx.home, &config, base_port)?;
        ports::rewrite_files(&before, &local_nodes(&config, &root))?;
    } else if !cluster.is_part_of_fleet() {
        require_ports(cx, &config)?;
    }
    cluster = LocalCluster { nodes: local_nodes(&config, &root), ..cluster }.with_partition_file(&cx.home);
    cluster.config = config.to_toml();
    cluster.in_process = args.in_process;
    let cluster = cluster.with_current_apis();
    Ok(Prepared { down: cluster.nodes.clone(), cluster, config, is_new: false })
}

/// The text of a configuration, for a comparison that ignores its base port.
fn without_ports(config: &ClusterConfig) -> String {
    ClusterConfig { base_port: BASE_PORT, ..config.clone() }.to_toml()
}

/// The refusal of a cluster file that has been edited. Its gateways have files of their own by now.
fn other_configuration(cluster: &LocalCluster) -> CliError {
    let name = &cluster.name;
    let example = cluster.nodes.first().map(|node| format!(", such as {}", node.config_file().display()));

    CliError::failed(format!("cluster {name} already exists with a different configuration")).hint(format!(
        "to change a gateway, edit its node.toml{}, and run `sensorctl reload`. `sensorctl cluster start --name {name}` \
         starts the cluster as it is, and `sensorctl cluster destroy --name {name}` deletes it; or choose another --name",
        example.unwrap_or_default()
    ))
}

/// The gateways that do not run. One that a service manager has started has no pid file.
async fn down(cluster: &LocalCluster) -> Vec<LocalNode> {
    let client = cluster.client(&cluster.nodes);
    let mut down = Vec::new();
    for node in cluster.nodes.iter().filter(|node| Processes::running(node).is_none()) {
        if !client.get_from(&node.api, &endpoints::NODE, ANSWER_TIMEOUT).await.is_ok_and(|own| own.id == node.id) {
            down.push(node.clone());
        }
    }
    down
}

/// The folder of a cluster that exists. `--data-dir` may name another only if the user has moved the gateways there.
fn folder_of(cluster: &LocalCluster, config: &ClusterConfig, wanted: Option<&Path>) -> Result<PathBuf, CliError> {
    let known = cluster.nodes.first().and_then(|node| node.dir.parent()?.parent());
    let known = known.ok_or_else(|| CliError::failed("the cluster's directory has no parent"))?;
    let wanted = std::path::absolute(wanted.unwrap_or(known))?;

    if wanted == known || local_nodes(config, &wanted).iter().all(has_data) {
        return Ok(wanted);
    }
    Err(CliError::usage(format!("cluster {} has its data in {}", cluster.name, known.display()))
        .hint("leave out --data-dir, or choose another --name for a new cluster"))
}

fn has_data(node: &LocalNode) -> bool {
    NodeConfig::load(&node.config_file(), &Overrides::default())
        .is_ok_and(|config| config.data_dir.is_some_and(|dir| dir.exists()))
}

/// Checks the ports of a simulation whose file sets its addresses.
fn require_ports(cx: &Context, config: &ClusterConfig) -> Result<(), CliError> {
    let hint = "free that port (`sensorctl cluster list` shows the clusters), or use a file with other addresses";
    ports::conflict(&cx.home, config).map_or(Ok(()), |why| Err(CliError::failed(why).hint(hint)))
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
