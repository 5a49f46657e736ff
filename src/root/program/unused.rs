//! Reports the options of all commands where a command has no use for them. Defaults from the environment do not count.

use clap::ArgMatches;
use clap::parser::ValueSource;

use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::print_note;

/// Warns of each option that has no effect.
///
/// # Errors
/// If the user names one gateway, and the command would stop or delete all.
pub(super) fn check(matches: &ArgMatches) -> Result<(), CliError> {
    let levels: Vec<_> = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand()).collect();
    let verb: Vec<&str> = levels.iter().map(|(name, _)| *name).collect();
    let Some((_, options)) = levels.last() else { return Ok(()) };
    let has = |id: &str| options.try_contains_id(id).unwrap_or(false);
    let is_given = |id: &str| has(id) && options.value_source(id) == Some(ValueSource::CommandLine);

    let unused: &[&str] = match verb[..] {
        ["bench", _] if is_given("live") => &[],
        ["config", "show"] if is_given("running") => &[],
        ["init"] => &["node", "context"],
        ["join"] if !is_given("rejoin") => &["node", "context", "output", "json"],
        ["setup" | "node" | "completions" | "man"] => &["node", "context", "output", "json"],
        ["bench" | "sim" | "config" | "context", ..] | ["cluster", "list"] => &["node", "context"],
        ["chaos"] | ["cluster", "status" | "logs"] => &["node"],
        ["join" | "restore" | "rekey"]
        | ["cluster", "start" | "stop" | "kill" | "restart" | "add-node" | "destroy" | "recover"] => {
            &["node", "output", "json"]
        }
        ["cluster", "partition" | "heal"] => &["node", "output", "json"],
        ["leader", "move"] => &["output", "json"],
        _ => &[],
    };

    let command = verb.join(" ");
    if is_given("node") && matches!(verb[..], ["cluster", "stop" | "destroy"]) {
        return Err(CliError::usage(format!("`{command}` acts on all gateways of this machine, and takes no --node"))
            .hint("for one gateway: `sensorctl cluster kill NAME` or `sensorctl remove NAME`"));
    }

    let has_nodes = matches!(verb[..], ["cluster", "start"]) || has("nodes");
    for option in unused.iter().filter(|option| is_given(option)) {
        let meant = if *option == "node" && has_nodes { "; --nodes sets the number of gateways" } else { "" };
        print_note(&format!("warning: --{option} has no effect on `{command}`{meant}"));
    }
    Ok(())
}
