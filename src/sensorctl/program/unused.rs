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

    let of_target: &[&str] = match verb[..] {
        ["bench", _] if is_given("live") => &[],
        ["config", "show"] if is_given("running") => &[],
        ["join"] if !is_given("rejoin") => &["node", "context"],
        ["init" | "setup" | "node" | "completions" | "man"] => &["node", "context"],
        ["bench" | "sim" | "config" | "context", ..] | ["cluster", "list"] => &["node", "context"],
        ["chaos" | "join" | "restore" | "rekey"]
        | ["cluster", "status" | "logs" | "partition" | "heal"]
        | ["cluster", "start" | "stop" | "kill" | "restart" | "add-node" | "destroy" | "recover"] => &["node"],
        _ => &[],
    };
    let of_format: &[&str] = if prints_json(&verb, is_given("undo")) { &[] } else { &["output", "json"] };
    let unused = [of_target, of_format].concat();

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

/// Whether a command prints its result in the format of `-o`. A new command warns until it is listed here.
fn prints_json(verb: &[&str], is_undo: bool) -> bool {
    match verb {
        ["secure", "links"] => !is_undo,
        ["status" | "get" | "fuse" | "plot" | "watch" | "monitor" | "put" | "import" | "backup" | "reload"]
        | ["doctor" | "calibrate" | "forget" | "wait" | "restart" | "load" | "chaos"]
        | ["rules" | "token" | "events" | "sensors" | "outputs" | "bench" | "sim", ..]
        | ["alarms" | "context" | "regions" | "leader"]
        | ["alarms", "list" | "acknowledge" | "try" | "test" | "silence" | "unsilence"]
        | ["checkpoint", "ls" | "show" | "latest" | "verify" | "diff"]
        | ["cluster", "status" | "list" | "logs"]
        | ["config", "check" | "show"]
        | ["context", "ls"]
        | ["history", "verify" | "strike" | "rename"]
        | ["regions", "list" | "close" | "open"]
        | ["source", "try" | "add"] => true,
        _ => false,
    }
}
