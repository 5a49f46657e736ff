//! `sensorctl config`: check a file, show what is in effect, or begin with an example.

mod example;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output;
use crate::print::output::{print_note, print_notes};
use crate::signals::wait_for;
use crate::verbs::node::overrides;
use sensorctl_api::endpoints;
use sensorctl_config::{ConfigKind, NodeConfig, RawNode};

const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct ConfigArgs {
    #[command(subcommand)]
    verb: ConfigVerb,
}

#[derive(Subcommand)]
enum ConfigVerb {
    /// Check the configuration file of a gateway or a cluster, a drop-in file, or a file of rules
    Check {
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Print the effective settings, without secrets. Flags override the environment, which overrides the file
    Show {
        /// File of a gateway [default: the default settings]
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
        /// A setting that overrides environment and file
        #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
        set: Vec<String>,
        /// Show the settings of a running gateway; --node selects it
        #[arg(long, conflicts_with_all = ["file", "set"])]
        running: bool,
    },
    /// List the example configurations, or write one
    Example(example::ExampleArgs),
}

/// The settings in effect.
#[derive(Serialize)]
struct EffectiveConfig {
    schema: &'static str,
    config: serde_json::Value,
}

/// The results of checking all files.
#[derive(Serialize)]
struct Report {
    schema: &'static str,
    ok: bool,
    files: Vec<Checked>,
}

#[derive(Serialize)]
struct Checked {
    file: String,
    ok: bool,
    /// `node`, `drop-in`, `cluster` or `rules`; null if the file is wrong.
    kind: Option<&'static str>,
    /// Warnings about settings that are probably not meant.
    doubts: Vec<String>,
    error: Option<String>,
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["file", "ok", "kind", "doubts", "error"];

pub(crate) fn run(cx: &Context, args: ConfigArgs) -> Result<(), CliError> {
    match args.verb {
        ConfigVerb::Check { files } => check(cx, &files),
        ConfigVerb::Example(args) => example::run(args),
        ConfigVerb::Show { running: true, .. } => wait_for(async {
            let running = cx.client()?.get(&endpoints::CONFIG, TIMEOUT).await?;
            show(cx, &running.toml)
        }),
        ConfigVerb::Show { file, set, .. } => {
            let text = match file {
                None => RawNode::default().to_toml(),
                Some(path) => NodeConfig::load(&path, &overrides(&set)?)
                    .and_then(|config| config.require_all_files().map(|()| config))
                    .map_err(|error| CliError::new(Kind::Config, error.to_string()))?
                    .to_toml_without_secrets(),
            };
            show(cx, &text)
        }
    }
}

fn show(cx: &Context, text: &str) -> Result<(), CliError> {
    if cx.format.is_for_people() {
        return Ok(std::io::stdout().write_all(text.as_bytes())?);
    }
    let config = toml::from_str(text).map_err(|error| CliError::because("the generated settings are valid", &error))?;
    let output = EffectiveConfig { schema: "sensorctl/config-show/v1", config };
    output::print(cx.format, &output, std::slice::from_ref(&output), &[])
}

fn check(cx: &Context, files: &[PathBuf]) -> Result<(), CliError> {
    let files: Vec<Checked> = files.iter().map(|path| checked(path)).collect();
    let wrong: Vec<&str> = files.iter().filter_map(|file| file.error.as_deref()).collect();
    let outcome = if wrong.is_empty() { Ok(()) } else { Err(CliError::new(Kind::Config, wrong.join("\n"))) };
    if !cx.format.is_for_people() {
        let report = Report { schema: "sensorctl/config-check/v1", ok: outcome.is_ok(), files };
        output::print_rows(cx.format, &report, (FIELDS, &report.files), |_| {
            unreachable!("machine-readable formats need no table")
        })?;
        return outcome;
    }

    for Checked { file, kind, doubts, .. } in &files {
        let Some(kind) = kind else { continue };
        print_notes(doubts);
        print_note(&match (*kind, doubts.is_empty()) {
            ("rules", true) => format!("{file}: valid rules"),
            ("rules", false) => format!("{file}: valid rules, but see the warnings above"),
            ("drop-in", true) => format!("{file}: a valid drop-in file"),
            ("drop-in", false) => format!("{file}: a valid drop-in file, but see the warnings above"),
            (_, true) => format!("{file}: a valid {kind}"),
            (_, false) => format!("{file}: this {kind} can start, but see the warnings above"),
        });
    }
    outcome
}

fn checked(path: &Path) -> Checked {
    let file = path.display().to_string();
    let outcome = match sensorctl_config::check(path) {
        Ok((ConfigKind::Node, warnings)) => Ok(("node", warnings)),
        Ok((ConfigKind::DropIn, warnings)) => Ok(("drop-in", warnings)),
        Ok((ConfigKind::Cluster, warnings)) => Ok(("cluster", warnings)),
        Err(_) if sensorctl_config::rules::is_rules_file(path) => {
            sensorctl_config::rules::load(path).map(|rules| ("rules", rules.doubts))
        }
        Err(error) => Err(error),
    };
    match outcome {
        Ok((kind, warnings)) => Checked { file, ok: true, kind: Some(kind), doubts: warnings, error: None },
        Err(error) => Checked { file, ok: false, kind: None, doubts: Vec::new(), error: Some(error.to_string()) },
    }
}
