//! The help of the program: its verbs under headings, and an example for each.

use std::fmt::Write as _;

use clap::Command;

/// A verb and the arguments of its example, which may be none.
type Example = (&'static str, &'static str);

/// Headings with their verbs, the everyday ones first.
const GROUPS: &[(&str, &[Example])] = &[
    (
        "Everyday",
        &[
            ("cluster", "start --demo"),
            ("status", "--watch"),
            ("get", "'lobby/*' --since 1h -o csv"),
            ("fuse", "lobby/temp --explain"),
            ("plot", "lobby/temp --since 7d"),
            ("watch", "'**/temp'"),
            ("top", "'lobby/*'"),
            ("web", "--share"),
            ("alarms", "seen 17"),
            ("events", "--since yesterday"),
        ],
    ),
    (
        "Sensors and data",
        &[
            ("put", "lobby/temp 21.5 --unit °C --sigma 0.2"),
            ("sensors", "--all"),
            ("calibrate", "lobby --against lab/reference/temp --since 2d"),
            ("source", "try node.toml"),
            ("outputs", "resend influx --since 2d"),
            ("import", "logger.csv --dry-run"),
            ("forget", "'gw-1:old/**'"),
            ("history", "verify"),
            ("checkpoint", "show 42"),
            ("backup", "site.backup"),
            ("restore", "site.backup"),
        ],
    ),
    (
        "Setup and access",
        &[
            ("init", "greenhouse --name pi-1"),
            ("join", "--token-file token.txt"),
            ("setup", ""),
            ("node", "--config node.toml"),
            ("config", "check node.toml"),
            ("rules", "apply rules.toml"),
            ("context", "use greenhouse"),
            ("token", "read"),
            ("secure", "links"),
            ("completions", "bash"),
            ("man", "--dir man1"),
        ],
    ),
    (
        "Maintenance",
        &[
            ("doctor", ""),
            ("regions", ""),
            ("leader", ""),
            ("wait", "healthy --timeout 30"),
            ("reload", ""),
            ("restart", "--in-turn"),
            ("upgrade", "finish"),
            ("rekey", "gw-2"),
            ("remove", "gw-4"),
        ],
    ),
    (
        "Measuring and testing",
        &[
            ("bench", "convergence --nodes 3,10,30"),
            ("load", "--rate 1000 --duration 30s"),
            ("sim", "run mixed --seed 7"),
            ("chaos", "--duration 1m"),
        ],
    ),
];

/// Lists the verbs of `program` under headings, and ends the help of each verb with its example.
pub(super) fn arranged(mut program: Command) -> Command {
    let style = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();
    let mut list = String::new();
    for (heading, verbs) in GROUPS {
        // A build without the feature `lab` lacks some verbs.
        let known: Vec<&Command> = verbs.iter().filter_map(|(name, _)| program.find_subcommand(name)).collect();
        if !known.is_empty() {
            let _ = writeln!(list, "\n{style}{heading}:{style:#}");
        }
        for verb in known {
            let about = verb.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(list, "  {literal}{:<11}{literal:#}  {about}", verb.get_name());
        }
    }
    program = program.mut_subcommands(|verb| {
        let mut all = GROUPS.iter().flat_map(|(_, verbs)| *verbs);
        let Some((name, arguments)) = all.find(|(name, _)| *name == verb.get_name()) else { return verb };
        let before = verb.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
        let line = format!("sensorctl {name} {arguments}");
        verb.after_help(format!("{before}{style}Example:{style:#}\n  {}", line.trim_end()))
    });
    let options = format!("{style}Options:{style:#}\n{{options}}");
    program.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{options}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::command;

    #[test]
    fn every_verb_is_under_a_heading_and_its_example_is_accepted() {
        let help = command().render_help().to_string();
        for verb in command().get_subcommands() {
            let name = verb.get_name();
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name} in\n{help}");
            let example = verb.get_after_help().unwrap().to_string();
            let words = example.lines().last().unwrap().split_whitespace().map(|word| word.trim_matches('\''));
            if let Err(error) = command().try_get_matches_from(words) {
                panic!("{example}: {error}");
            }
        }
        assert!(GROUPS.iter().all(|(heading, _)| help.contains(heading)) || !cfg!(feature = "lab"));
        assert!(help.contains("--output"), "{help}");
    }
}
