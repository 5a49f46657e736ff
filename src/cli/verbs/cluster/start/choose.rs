//! Selects the cluster to start: from a file, from size options, an existing one, or the default.

use std::path::Path;

use crate::client::home::LocalCluster;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::{files, member};
use crate::print::output::print_note;
use crate::values;
use crate::verbs::cluster::start::StartArgs;
use sensorctl_config::{ClusterConfig, ConfigError, ConfigKind};

/// The configuration that the options ask for.
pub(super) fn configuration(cx: &Context, args: &StartArgs) -> Result<ClusterConfig, CliError> {
    let uses_selected_cluster = cx.context_option().is_some() || !args.describes_cluster();
    let name = if args.name.is_none() && uses_selected_cluster { cx.selected_name()? } else { args.name.clone() };
    if let Some(name) = &name
        && member::is_service(&cx.home.cluster_dir(name))
        && !cx.home.clusters().contains(name)
    {
        return Err(CliError::failed(format!("this machine's gateway of {name} is the system service"))
            .hint("it starts with the machine, or by `sudo systemctl start sensorctl`"));
    }

    let mut config = match (&args.config, &name) {
        (Some(path), _) => load(path)?,
        (None, _) if args.demo => parse(include_str!("../../../configs/demo.toml"), "configs/demo.toml")?,
        (None, _) if args.nodes.or(args.regions).is_some() => of_size(args.nodes, args.regions),
        (None, Some(name)) if !args.flat && cx.home.clusters().contains(name) => {
            files::config_of(&cx.home.cluster(name)?)?
        }
        (None, _) => parse(include_str!("../../../configs/flat-3.toml"), "configs/flat-3.toml")?,
    };

    if let Some(name) = &args.name {
        config.name.clone_from(name);
    }
    if args.config.is_none() && args.regions.is_some_and(|regions| regions > 1) {
        show_global_checkpoints(cx, &mut config);
    }

    match values::cluster_name(&config.name) {
        Ok(_) => Ok(config),
        Err(why) => Err(CliError::usage(format!("{:?} is not a valid name for a cluster", config.name)).hint(why)),
    }
}

/// Makes a starting cluster the current one, and says so if that was another. A demo leaves a real cluster current,
/// and `--context` holds for one command only.
pub(super) fn make_current(cx: &Context, cluster: &LocalCluster, is_demo: bool) -> Result<(), CliError> {
    let name = &cluster.name;
    let is_demo = is_demo || (name == "demo" && !cluster.is_part_of_fleet());
    let contexts = cx.home.contexts()?;

    if let Some(before) = cx.home.selected_cluster(None).ok().filter(|before| before != name) {
        let is_real = contexts.remote.contains_key(&before)
            || cx.home.cluster(&before).is_ok_and(|cluster| cluster.is_part_of_fleet());
        let is_for_one_command = cx.context_option() == Some(name.as_str());
        if (is_demo && is_real) || is_for_one_command {
            print_note(&format!("{before} stays the current cluster; add `--context {name}` to query {name}"));
            return cx.home.make_current(&before);
        }
        print_note(&format!(
            "the current cluster is now {name}; `sensorctl context use {before}` goes back to {before}"
        ));
    }
    cx.home.make_current(name)
}

/// Makes global checkpoints frequent enough to be watched. A cluster that was made without this setting stays without it.
fn show_global_checkpoints(cx: &Context, config: &mut ClusterConfig) {
    let known = cx.home.cluster(&config.name).and_then(|known| files::config_of(&known));
    if known.ok().is_none_or(|known| known.defaults.contains_key("hierarchy")) {
        let interval = toml::Table::from_iter([("checkpoint_interval".to_owned(), "10s".into())]);
        config.defaults.entry("hierarchy").or_insert(interval.into());
    }
}

/// A cluster of the given size. `nodes` is the number of gateways in each region.
fn of_size(nodes: Option<u16>, regions: Option<u16>) -> ClusterConfig {
    let each = usize::from(nodes.unwrap_or(3));
    match regions {
        None | Some(1) => ClusterConfig::flat(&format!("flat-{each}"), each),
        Some(regions) => {
            let names: Vec<String> = (1..=regions).map(|i| format!("region-{i}")).collect();
            ClusterConfig::regions(&format!("regions-{regions}x{each}"), &names, each)
        }
    }
}

fn load(path: &Path) -> Result<ClusterConfig, CliError> {
    ClusterConfig::load(path).map_err(|error| {
        if !is_gateway_file(path) {
            return config_error(&error);
        }
        let file = path.display();
        let why = format!("{file} is the file of one gateway, not of a cluster: run `sensorctl node --config {file}`");
        CliError::new(Kind::Config, why)
    })
}

/// True for a valid file of a gateway, and for one that has the section `[node]` and mistakes.
fn is_gateway_file(path: &Path) -> bool {
    let table =
        std::fs::read_to_string(path).ok().and_then(|text| text.parse::<toml::Table>().ok()).unwrap_or_default();
    let has_node_section = table.get("node").is_some_and(toml::Value::is_table) && !table.contains_key("nodes");
    has_node_section || matches!(sensorctl_config::check(path), Ok((ConfigKind::Node, _)))
}

fn parse(text: &str, name: &str) -> Result<ClusterConfig, CliError> {
    ClusterConfig::parse(text, name).map_err(|error| config_error(&error))
}

fn config_error(error: &ConfigError) -> CliError {
    CliError::new(Kind::Config, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateways_file_is_named_in_one_line_and_a_clusters_keeps_its_errors() {
        let folder = tempfile::tempdir().unwrap();
        let message = |text: &str| {
            let path = folder.path().join("küche.toml");
            std::fs::write(&path, text).unwrap();
            load(&path).unwrap_err().message
        };

        for gateway in [include_str!("../../../configs/node.toml"), "[node]\nmistake = 1"] {
            let message = message(gateway);
            assert!(message.contains("`sensorctl node --config") && message.lines().count() == 1, "{message}");
        }
        for cluster in ["name = \"a\"\n[[node]]\nid = \"gw-1\"", "name = \"a\"\n[[nodes]]\nmistake = 1", "name ="] {
            assert!(!message(cluster).contains("sensorctl node"), "{cluster}");
        }
    }
}
