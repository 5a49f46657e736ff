//! Makes `ls` and `list` work with every verb that lists something.

use clap::Command;

/// Verbs that print their list without any subcommand.
const LISTING: [&str; 5] = ["alarms", "events", "regions", "rules", "sensors"];

pub(super) fn with_both_spellings(program: Command) -> Command {
    program.mut_subcommands(|verb| {
        match (verb.find_subcommand("ls").is_some(), verb.find_subcommand("list").is_some()) {
            (true, false) => with_alias(verb, "ls", "list"),
            (false, true) => with_alias(verb, "list", "ls"),
            // The verb's parser ignores a subcommand that it does not know. Its options may follow that subcommand.
            (false, false) if LISTING.contains(&verb.get_name()) => verb
                .mut_args(|arg| if arg.is_positional() { arg } else { arg.global(true) })
                .subcommand(Command::new("list").visible_alias("ls").about("The same as without a subcommand")),
            _ => verb,
        }
    })
}

fn with_alias(verb: Command, name: &str, alias: &'static str) -> Command {
    verb.mut_subcommands(|command| if command.get_name() == name { command.visible_alias(alias) } else { command })
}
