//! `sensorctl config example`: the files of `configs/`, embedded in the program.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::error::CliError;
use crate::values;

#[derive(Args)]
pub(super) struct ExampleArgs {
    /// Name of the example [default: list all]
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Folder to write the files into; created if it is missing [default: print to stdout]
    #[arg(value_parser = values::path(), value_name = "FOLDER", requires = "name")]
    folder: Option<PathBuf>,
    /// Overwrite existing files
    #[arg(long, requires = "folder")]
    force: bool,
}

/// An example: its name, what it is for, and its files with their content.
struct Example {
    name: &'static str,
    about: &'static str,
    files: &'static [(&'static str, &'static [u8])],
}

/// It is written beside its configuration, and never printed.
const RECORDING: &str = "office.csv.gz";

const EXAMPLES: &[Example] = &[
    Example {
        name: "node",
        about: "one gateway: every setting with its default",
        files: &[("node.toml", include_bytes!("../../configs/node.toml"))],
    },
    Example {
        name: "three-machines",
        about: "three gateways on three machines: a file for each",
        files: &[
            ("gw-1.toml", include_bytes!("../../configs/three-machines/gw-1.toml")),
            ("gw-2.toml", include_bytes!("../../configs/three-machines/gw-2.toml")),
            ("gw-3.toml", include_bytes!("../../configs/three-machines/gw-3.toml")),
        ],
    },
    Example {
        name: "demo",
        about: "a simulated site with rooms and an alarm, which `cluster start --demo` starts",
        files: &[("demo.toml", include_bytes!("../../configs/demo.toml"))],
    },
    Example {
        name: "flat-3",
        about: "a local cluster of three gateways, which `cluster start` starts by default",
        files: &[("flat-3.toml", include_bytes!("../../configs/flat-3.toml"))],
    },
    Example {
        name: "regions-3x3",
        about: "a local cluster of three regions with three gateways each",
        files: &[("regions-3x3.toml", include_bytes!("../../configs/regions-3x3.toml"))],
    },
    Example {
        name: "lab-replay",
        about: "a local cluster that replays the recorded sensors of an office",
        files: &[
            ("lab-replay.toml", include_bytes!("../../configs/lab-replay.toml")),
            (RECORDING, include_bytes!("../../configs/office.csv.gz")),
        ],
    },
    Example {
        name: "grafana-dashboard",
        about: "a Grafana dashboard for the gateways' Prometheus metrics",
        files: &[("grafana-dashboard.json", include_bytes!("../../configs/grafana-dashboard.json"))],
    },
    Example {
        name: "prometheus-alerts",
        about: "Prometheus alert rules for the cluster's health",
        files: &[("prometheus-alerts.yml", include_bytes!("../../configs/prometheus-alerts.yml"))],
    },
];

pub(super) fn run(args: ExampleArgs) -> Result<(), CliError> {
    let Some(name) = args.name else { return list() };
    let example = EXAMPLES.iter().find(|example| example.name == name).ok_or_else(|| {
        let names: Vec<&str> = EXAMPLES.iter().map(|example| example.name).collect();
        CliError::usage(format!("there is no example {name:?}")).hint(format!("examples: {}", names.join(", ")))
    })?;
    match (args.folder, example.files) {
        (Some(folder), files) => write(files, &folder, args.force),
        (None, [(_, content)] | [(_, content), (RECORDING, _)]) => Ok(std::io::stdout().write_all(content)?),
        (None, files) => {
            Err(CliError::usage(format!("{name} has {} files: say which folder to write them to", files.len()))
                .hint(format!("`sensorctl config example {name} .` writes them here")))
        }
    }
}

fn list() -> Result<(), CliError> {
    let mut out = std::io::stdout().lock();
    for example in EXAMPLES {
        writeln!(out, "{:<18} {}", example.name, example.about)?;
    }
    eprintln!(
        "\n`sensorctl config example NAME` prints an example, `sensorctl config example NAME FOLDER` writes its files"
    );
    Ok(())
}

/// Writes all files or none: checks for existing files before writing any.
fn write(files: &[(&str, &[u8])], folder: &Path, force: bool) -> Result<(), CliError> {
    let paths: Vec<PathBuf> = files.iter().map(|(name, _)| folder.join(name)).collect();
    if let Some(path) = paths.iter().find(|path| path.exists() && !force) {
        return Err(CliError::failed(format!("{} exists already", path.display()))
            .hint("write to another folder, or replace it with --force"));
    }

    let failed = |path: &Path, error| CliError::because(format!("cannot write {}", path.display()), &error);
    fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
    for (path, (_, content)) in paths.iter().zip(files) {
        fs::write(path, content).map_err(|error| failed(path, error))?;
        eprintln!("{}", path.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_example_is_written_once_and_replaced_only_by_force() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("new");
        let example =
            |force| run(ExampleArgs { name: Some("three-machines".into()), folder: Some(folder.clone()), force });
        example(false).unwrap();
        fs::write(folder.join("gw-3.toml"), "mine").unwrap();
        fs::remove_file(folder.join("gw-1.toml")).unwrap();
        assert!(example(false).unwrap_err().message.contains("gw-2.toml exists already"));
        assert!(!folder.join("gw-1.toml").exists(), "nothing is written when one file is in the way");
        assert_eq!(fs::read_to_string(folder.join("gw-3.toml")).unwrap(), "mine");
        example(true).unwrap();
        assert!(fs::read_to_string(folder.join("gw-3.toml")).unwrap().contains("id = \"gw-3\""));
    }

    #[test]
    fn every_configuration_of_the_project_is_an_example_and_in_the_index() {
        let configs = Path::new(env!("CARGO_MANIFEST_DIR")).join("configs");
        let index = fs::read_to_string(configs.join("README.md")).unwrap();
        let entries = fs::read_dir(configs).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        for name in entries.filter(|name| name != "README.md") {
            assert!(index.contains(&format!("]({name})")), "configs/README.md lacks {name}");

            let is_it = |it: &Example| it.name == name || it.files.iter().any(|(file, _)| *file == name);
            assert!(EXAMPLES.iter().any(is_it), "{name} cannot be written by `config example`");
        }
    }
}
