//! Selects the cluster to start: from a file, from size options, an existing one, or the default.

use crate::client::DEFAULT_API;
use crate::client::home::LocalCluster;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::{files, process};
use crate::print::output::print_note;
use crate::values;
use crate::verbs::cluster::start::StartArgs;
use sensorctl_shell::config::{ClusterConfig, ConfigError};

/// The configuration to start with. A cluster that exists keeps the gateways that it has gained and lost since it was made.
pub(super) fn configuration(cx: &Context, args: &StartArgs) -> Result<ClusterConfig, CliError> {
    let requested = requested_config(cx, args)?;
    if !cx.home.clusters().contains(&requested.name) {
        return Ok(requested);
    }
    let known = cx.home.cluster(&requested.name)?;
    if known.made_from == requested.to_toml() {
        files::config_of(&LocalCluster { folder: requested.folder, ..known })
    } else {
        Ok(requested)
    }
}

fn requested_config(cx: &Context, args: &StartArgs) -> Result<ClusterConfig, CliError> {
    let name = args.name.clone().or_else(|| if args.describes_cluster() { None } else { cluster_to_resume(cx) });
    let mut config = match (&args.config, &name) {
        (Some(path), _) => ClusterConfig::load(path).map_err(|error| config_error(&error))?,
        (None, _) if args.demo => parse(include_str!("../../../configs/demo.toml"), "configs/demo.toml")?,
        (None, _) if args.nodes.or(args.regions).is_some() => shape(args.nodes, args.regions),
        (None, Some(name)) if !args.flat && cx.home.clusters().contains(name) => {
            files::config_of(&cx.home.cluster(name)?)?
        }
        (None, _) => parse(include_str!("../../../configs/flat-3.toml"), "configs/flat-3.toml")?,
    };
    if let Some(name) = &args.name {
        config.name.clone_from(name);
    }
    if let Some(port) = args.base_port {
        config.base_port = port;
    }
    match values::cluster_name(&config.name) {
        Ok(_) => Ok(config),
        Err(why) => Err(CliError::usage(format!("{:?} is not a valid name for a cluster", config.name)).hint(why)),
    }
}

/// The selected cluster of this machine, unless it is a simulation that runs beside the default ports.
fn cluster_to_resume(cx: &Context) -> Option<String> {
    let selected = cx.home.cluster(&cx.selected_name()?).ok()?;
    let has_default_ports = selected.nodes.iter().any(|node| node.api == DEFAULT_API);
    (selected.is_part_of_fleet() || has_default_ports || process::running(&selected).is_empty())
        .then_some(selected.name)
}

/// Makes a starting cluster the current one, and says so if that was another. A demo leaves a real cluster current.
pub(super) fn make_current(cx: &Context, cluster: &LocalCluster, is_demo: bool) -> Result<(), CliError> {
    let name = &cluster.name;
    let contexts = cx.home.contexts()?;
    if let Some(before) = cx.home.selected_cluster(None).ok().filter(|before| before != name) {
        let is_real = contexts.remote.contains_key(&before)
            || cx.home.cluster(&before).is_ok_and(|cluster| cluster.is_part_of_fleet());
        if is_demo && is_real {
            print_note(&format!("{before} stays the current cluster; add `--context {name}` to ask the demo"));
            return cx.home.make_current(&before);
        }
        print_note(&format!(
            "the current cluster is now {name}; `sensorctl context use {before}` goes back to {before}"
        ));
    }
    cx.home.make_current(name)
}

fn shape(nodes: Option<u16>, regions: Option<u16>) -> ClusterConfig {
    let each = usize::from(nodes.unwrap_or(3));
    match regions {
        None | Some(1) => ClusterConfig::flat(&format!("flat-{each}"), each),
        Some(regions) => {
            let names: Vec<String> = (1..=regions).map(|i| format!("region-{i}")).collect();
            ClusterConfig::regions(&format!("regions-{regions}x{each}"), &names, each)
        }
    }
}

fn parse(text: &str, name: &str) -> Result<ClusterConfig, CliError> {
    ClusterConfig::parse(text, name).map_err(|error| config_error(&error))
}

fn config_error(error: &ConfigError) -> CliError {
    CliError::new(Kind::Config, error.to_string())
}
