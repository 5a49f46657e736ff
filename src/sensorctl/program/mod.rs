//! The program `sensorctl`: joins the commands of `sensorctl-cli` and `sensorctl-lab` into one command line.

#[cfg(test)]
mod advice_tests;
mod help;
mod lists;
mod overview;
mod unused;

use std::process::ExitCode;

use clap::{Command, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use sensorctl_cli::context::{Context, Global};
use sensorctl_cli::error::CliError;
use sensorctl_cli::values;
use sensorctl_gateway::machine::process::allow_large_pages;
use sensorctl_runtime::guard::abort_on_panic;

const VERSION: &str = env!("PROGRAM_VERSION");

/// Gateways that share sensor readings by gossip, elect a leader for checkpoints, and fuse sensors into estimates.
#[derive(Parser)]
#[command(name = "sensorctl", version = VERSION, max_term_width = overview::WIDTH_MAX, infer_subcommands = false)]
#[command(after_help = "To get started, run `sensorctl cluster start --demo`. Exit codes: 0 done, 1 failed, 2 usage, \
    3 unhealthy, 4 unreachable or timed out, 5 threshold missed, 78 configuration, 130 interrupted.")]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(flatten)]
    Gateway(Box<sensorctl_cli::verbs::Verb>),
    #[cfg(feature = "lab")]
    #[command(flatten)]
    Lab(Box<sensorctl_lab::Verb>),
    /// Print completions for a shell
    Completions(help::CompletionsArgs),
    /// Print manual pages
    Man(help::ManArgs),
}

/// Parses the command line, runs it, prints what went wrong, and gives the exit code.
pub(crate) fn main() -> ExitCode {
    abort_on_panic();
    sensorctl_config::version::set(VERSION);
    help::answer_completion();
    sensorctl_cli::print::wrap::fit_terminal();

    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if arguments == ["help", "--all"] || arguments == ["--help", "--all"] {
        // A closed pipe is no failure.
        let _ = command_listing(true).print_help();
        return ExitCode::SUCCESS;
    }

    let matches = command().try_get_matches_from(std::env::args_os().map(values::escape_negative_number));
    let parsed = matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (cli, matches) = parsed.unwrap_or_else(|error| {
        help::with_benchmark_options(help::with_cluster_shapes(help::with_cluster_verbs(error))).exit()
    });
    match unused::check(&matches).and_then(|()| dispatch(cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => sensorctl_cli::print::report(&error),
    }
}

/// The command line with its help.
fn command() -> Command {
    command_listing(false)
}

fn command_listing(all_verbs: bool) -> Command {
    overview::arranged(lists::with_both_spellings(Cli::command()), all_verbs)
}

fn dispatch(cli: Cli) -> Result<(), CliError> {
    let cx = Context::new(cli.global)?;
    let is_node = matches!(&cli.verb, Verb::Gateway(verb) if matches!(**verb, sensorctl_cli::verbs::Verb::Node(_)));
    allow_large_pages(!is_node);

    match cli.verb {
        Verb::Gateway(verb) => sensorctl_cli::verbs::run(cx, *verb),
        #[cfg(feature = "lab")]
        Verb::Lab(verb) => sensorctl_lab::run(&cx, *verb),
        Verb::Completions(args) => help::completions(args),
        Verb::Man(args) => help::man(args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_negative_value_is_no_option() {
        let put = |value: &str| {
            let line =
                ["sensorctl", "put", "lobby/temp", value].map(|word| values::escape_negative_number(word.into()));
            Cli::try_parse_from(line).map(|_| ()).map_err(|error| error.to_string())
        };
        for value in ["-5.5", "-5,5", "-5°C", "-1e3"] {
            assert_eq!(put(value), Ok(()), "{value}");
        }
        assert!(put("--qualty").unwrap_err().contains("'--quality'"), "the option that was meant is named");
    }
}
