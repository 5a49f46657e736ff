//! Selects the cluster to start: from a file, from size options, an existing one, or the default.

use crate::context::Context;
use crate::error::{CliError, Kind};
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
        Ok(ClusterConfig { folder: requested.folder, ..parse(&known.config, &format!("cluster {}", known.name))? })
    } else {
        Ok(requested)
    }
}

fn requested_config(cx: &Context, args: &StartArgs) -> Result<ClusterConfig, CliError> {
    let shaped = args.nodes.is_some() || args.regions.is_some();
    let mut config = match (&args.config, &args.name) {
        (Some(path), _) => ClusterConfig::load(path).map_err(|error| config_error(&error))?,
        (None, _) if args.demo => parse(include_str!("../../../configs/demo.toml"), "configs/demo.toml")?,
        (None, _) if shaped => shape(args.nodes, args.regions),
        (None, Some(name)) if cx.home.clusters().contains(name) => {
            let known = cx.home.cluster(name)?;
            ClusterConfig { folder: known.folder, ..parse(&known.config, &format!("cluster {name}"))? }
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
