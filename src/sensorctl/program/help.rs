//! `sensorctl completions` and `sensorctl man`.

use std::path::PathBuf;
use std::{fs, io};

use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory};
use clap_complete::Shell;
use clap_complete::env::{CompleteEnv, Shells};

use crate::program::Cli;
use sensorctl_cli::error::CliError;
use sensorctl_cli::values;

/// Set by the script of `sensorctl completions` to request completions. It is not a gateway setting, so it has a
/// different prefix.
const VARIABLE: &str = "_SENSORCTL_COMPLETE";

#[derive(Args)]
pub(super) struct CompletionsArgs {
    /// Shell whose completions to print. Load them when it starts: bash with `source <(sensorctl completions bash)` in
    /// ~/.bashrc, zsh with the same for zsh in ~/.zshrc, fish with `sensorctl completions fish | source` in
    /// ~/.config/fish/config.fish
    shell: Shell,
}

#[derive(Args)]
pub(super) struct ManArgs {
    /// Write one page per command into this directory instead of the main page to stdout
    #[arg(long, value_parser = values::path(), value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) fn completions(args: CompletionsArgs) -> Result<(), CliError> {
    Ok(io::Write::write_all(&mut io::stdout(), &script(&args.shell.to_string())?)?)
}

/// If the shell is requesting completions, prints them and exits.
pub(super) fn answer_completion() {
    CompleteEnv::with_factory(Cli::command).var(VARIABLE).complete();
}

/// The completion script for this shell.
///
/// # Errors
/// If the shell is not known.
fn script(shell: &str) -> Result<Vec<u8>, CliError> {
    let shells = Shells::builtins();
    let Some(shell) = shells.completer(shell) else {
        return Err(CliError::usage(format!("there are no completions for {shell}")));
    };
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "sensorctl", "sensorctl", "sensorctl", &mut script)?;
    Ok(script)
}

/// Adds to "unrecognized subcommand" the verb below `cluster` that has this name, or the usual command for that word.
pub(super) fn with_cluster_verbs(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) {
        let all = Cli::command();
        let known = all.find_subcommand("cluster").and_then(|cluster| cluster.find_subcommand(name));
        let known = match name.as_str() {
            "demo" => vec!["cluster start --demo".to_owned()],
            "query" => ["get", "fuse"].map(str::to_owned).into(),
            "members" | "member" | "nodes" | "gateways" => vec!["status".to_owned()],
            "convergence" => ["bench convergence", "wait converged"].map(str::to_owned).into(),
            "version" => vec!["--version".to_owned()],
            "ls" | "list" => ["get", "sensors", "cluster list"].map(str::to_owned).into(),
            _ => known.iter().map(|verb| format!("cluster {}", verb.get_name())).collect(),
        };
        if !known.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(known));
        }
    }
    error
}

/// Adds to "unexpected argument" of `cluster start` the options that choose between a flat cluster and regions.
pub(super) fn with_cluster_shapes(mut error: clap::Error) -> clap::Error {
    let is_shape = |option: &str| ["--hierarch", "--mode", "--topology"].iter().any(|start| option.starts_with(start));
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    if is_shape(&context(ContextKind::InvalidArg)) && context(ContextKind::Usage).contains("cluster start") {
        let tip = "'--regions 3' starts a hierarchical cluster, and '--flat' a flat one";
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Adds to "unexpected argument" of `bench` the first benchmark that has this option.
pub(super) fn with_benchmark_options(mut error: clap::Error) -> clap::Error {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (option, usage) = (context(ContextKind::InvalidArg), context(ContextKind::Usage));
    if !usage.contains(" bench ") || !usage.ends_with("<COMMAND>") {
        return error;
    }

    let all = Cli::command();
    let has_option = |benchmark: &&clap::Command| {
        benchmark.get_arguments().filter_map(clap::Arg::get_long).any(|long| option.strip_prefix("--") == Some(long))
    };
    if let Some(benchmark) = all.find_subcommand("bench").and_then(|bench| bench.get_subcommands().find(has_option)) {
        let tip = format!("name a benchmark first, as in 'bench {} {option}'", benchmark.get_name());
        // The usage repeats the similar option.
        error.remove(ContextKind::Usage);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

pub(super) fn man(args: ManArgs) -> Result<(), CliError> {
    let command = super::command().propagate_version(true);
    match args.dir {
        None => Ok(clap_mangen::Man::new(command).render(&mut io::stdout())?),
        Some(dir) => {
            fs::create_dir_all(&dir)?;
            Ok(clap_mangen::generate_to(command, dir)?)
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn the_script_of_every_shell_asks_the_program() {
        for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
            let script = String::from_utf8(script(shell).unwrap()).unwrap();
            assert!(script.contains(VARIABLE) && script.contains("sensorctl"), "{shell}: {script}");
        }
    }

    #[test]
    #[cfg(feature = "lab")]
    fn the_manual_page_explains_the_options_that_the_short_help_hides() {
        let program = crate::program::command();
        let benchmark =
            program.find_subcommand("bench").and_then(|bench| bench.find_subcommand("convergence")).unwrap();
        let mut page = Vec::new();

        clap_mangen::Man::new(benchmark.clone()).render(&mut page).unwrap();

        assert!(String::from_utf8(page).unwrap().contains("Do not measure plain TCP for comparison"));
    }

    #[test]
    fn a_verb_of_clusters_is_found_without_its_first_word() {
        let message_for = |verb: &str| {
            let error = Cli::try_parse_from(["sensorctl", verb]).map(|_| ()).unwrap_err();
            with_cluster_verbs(error).to_string()
        };
        assert!(message_for("start").contains("'cluster start'"), "{}", message_for("start"));
        assert!(message_for("logs").contains("'cluster logs'"));
        assert!(message_for("statu").contains("'status'"));
        assert!(message_for("members").contains("'status'"));
        assert!(message_for("convergence").contains("'bench convergence'"));
    }

    #[test]
    fn the_shape_of_a_cluster_gets_a_tip_only_at_its_start() {
        let has_tip = |line: &str| {
            let error = Cli::try_parse_from(line.split(' ')).map(|_| ()).unwrap_err();
            with_cluster_shapes(error).to_string().contains("'--regions 3'")
        };
        assert!(has_tip("s cluster start --hierarchical") && has_tip("s cluster start --mode flat"));
        assert!(!has_tip("s status --mode flat") && !has_tip("s cluster start --detatch"));
    }

    #[test]
    #[cfg(feature = "lab")]
    fn an_option_of_a_benchmark_before_its_name_gets_a_tip() {
        let message = |line: &str| {
            with_benchmark_options(Cli::try_parse_from(line.split(' ')).map(|_| ()).unwrap_err()).to_string()
        };
        let tip = message("s bench --nodes 100");
        assert!(tip.contains("'bench convergence --nodes'") && !tip.contains("'--node'"), "{tip}");
        assert!(message("s bench --nod gw-1").contains("'--node'"));
        assert!(message("s status --nodes gw-1").contains("'--node'"));
    }
}
