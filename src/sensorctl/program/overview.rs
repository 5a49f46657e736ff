//! The help of the program: its verbs under headings, and an example for each.

use std::fmt::Write as _;

use clap::Command;

use sensorctl_cli::print::wrap;

/// The width of all help, unless the terminal is narrower.
pub(super) const WIDTH_MAX: usize = 80;

/// A verb and the arguments of its example, which may be none.
type Example = (&'static str, &'static str);

/// Headings with their verbs, in the order of a user's day.
const GROUPS: &[(&str, &[Example])] = &[
    (
        "Start",
        &[
            ("cluster", "start --demo"),
            ("setup", ""),
            ("init", "greenhouse --name pi-1"),
            ("join", "--token-file token.txt"),
            ("source", "try node.toml"),
            ("rules", "apply rules.toml"),
            ("token", "read"),
        ],
    ),
    (
        "Look",
        &[
            ("status", "--watch"),
            ("get", "'lobby/*' --since 1h -o csv"),
            ("fuse", "lobby/temp --explain"),
            ("watch", "'**/temp'"),
            ("web", "--share"),
            ("alarms", "acknowledge 17"),
            ("events", "--since yesterday"),
            ("monitor", "--type 'ELECTION_*'"),
        ],
    ),
    ("Data", &[("put", "lobby/temp 21.5 --unit °C --sigma 0.2"), ("checkpoint", "show 42"), ("backup", "site.backup")]),
    (
        "Operate",
        &[
            ("context", "use greenhouse"),
            ("leader", "move gw-2"),
            ("regions", ""),
            ("reload", ""),
            ("restart", "--in-turn"),
            ("doctor", ""),
        ],
    ),
    ("Measure", &[("bench", "convergence --nodes 3,10,30"), ("load", "--rate 1000 --duration 30s")]),
];

/// The headings that only `help --all` shows.
const FURTHER_GROUPS: &[(&str, &[Example])] = &[
    (
        "Sensors and their history",
        &[
            ("sensors", "--all"),
            ("top", "'lobby/*'"),
            ("plot", "lobby/temp --since 7d"),
            ("import", "logger.csv --dry-run"),
            ("calibrate", "lobby --against lab/reference/temp --since 2d"),
            ("outputs", "resend influx --since 2d"),
            ("forget", "'gw-1:old/**'"),
            ("history", "verify"),
        ],
    ),
    (
        "Installation",
        &[
            ("node", "--config node.toml"),
            ("config", "check node.toml"),
            ("secure", "links"),
            ("completions", "bash"),
            ("man", "--dir man1"),
        ],
    ),
    (
        "Maintenance",
        &[
            ("wait", "healthy --timeout 30"),
            ("restore", "site.backup"),
            ("upgrade", "finish"),
            ("rekey", "gw-2"),
            ("remove", "gw-4"),
        ],
    ),
    ("Testing", &[("sim", "run mixed --seed 7"), ("chaos", "--duration 1m")]),
];

/// Lists the everyday verbs of `program`, or all, under headings, and ends the help of each verb with its example.
pub(super) fn arranged(mut program: Command, lists_all: bool) -> Command {
    let style = *program.get_styles().get_header();
    let literal = *program.get_styles().get_literal();

    // clap wraps no text that is part of the template.
    let width = wrap::width().map_or(WIDTH_MAX, |terminal| terminal.min(WIDTH_MAX));
    let mut list = String::new();
    for (heading, verbs) in GROUPS.iter().chain(if lists_all { FURTHER_GROUPS } else { &[] }) {
        // A build without the feature `lab` lacks some verbs.
        let known: Vec<&Command> = verbs.iter().filter_map(|(name, _)| program.find_subcommand(name)).collect();
        if !known.is_empty() {
            let _ = writeln!(list, "\n{style}{heading}:{style:#}");
        }
        for verb in known {
            let mut about = verb.get_about().map(ToString::to_string).unwrap_or_default();
            about.extend(verb.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")));
            let name = format!("  {literal}{:<11}{literal:#}  ", verb.get_name());
            let _ = writeln!(list, "{}", wrap::hanging(&name, &about, width));
        }
    }
    if !lists_all {
        let more =
            "`sensorctl help --all` adds the commands for history, calibration, installation, maintenance and testing.";
        let _ = writeln!(list, "\n{}", wrap::hanging("", more, width));
    }

    program = program.mut_subcommands(|verb| {
        let mut all = GROUPS.iter().chain(FURTHER_GROUPS).flat_map(|(_, verbs)| *verbs);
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
    use crate::program::{command, command_listing};

    #[test]
    fn every_verb_is_under_a_heading_and_its_example_is_accepted() {
        let help = command_listing(true).render_help().to_string();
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

    #[test]
    fn the_short_help_has_the_everyday_verbs_and_points_to_the_rest() {
        let help = command().render_help().to_string();
        let lists = |verb: &str| help.contains(&format!("\n  {verb} "));

        assert!(["status", "leader", "checkpoint", "setup", "restart"].into_iter().all(lists), "{help}");
        assert!(!["rekey", "import", "plot", "top", "restore"].into_iter().any(lists), "{help}");
        assert!(help.contains("help --all"), "{help}");
    }

    #[test]
    #[cfg(feature = "lab")]
    fn the_short_help_of_the_benchmark_fits_a_screen_and_the_long_one_has_every_option() {
        let [short, long] = ["-h", "--help"].map(|option| {
            command().try_get_matches_from(["sensorctl", "bench", "convergence", option]).unwrap_err().to_string()
        });
        assert!(short.lines().count() <= 40 && short.contains("--compare"), "{short}");

        let program = command();
        let benchmark =
            program.find_subcommand("bench").and_then(|bench| bench.find_subcommand("convergence")).unwrap();
        for option in benchmark.get_arguments().filter_map(clap::Arg::get_long) {
            assert!(long.contains(&format!("      --{option}")), "{option}");
        }
    }

    #[test]
    fn all_help_fits_80_columns() {
        let mut program = command_listing(true);
        program.build();
        let mut commands = vec![program, command()];
        let mut too_long = Vec::new();
        while let Some(mut command) = commands.pop() {
            let help = format!("{}{}", command.render_help(), command.render_long_help());
            too_long.extend(help.lines().filter(|line| line.chars().count() > WIDTH_MAX).map(str::to_owned));
            commands.extend(command.get_subcommands().filter(|verb| verb.get_name() != "help").cloned());
        }
        assert!(too_long.is_empty(), "{}", too_long.join("\n"));
    }

    #[test]
    fn the_help_shows_the_names_that_people_guess() {
        let help = |line: &str| {
            let words = ["sensorctl"].into_iter().chain(line.split_whitespace()).chain(["--help"]);
            command().try_get_matches_from(words).unwrap_err().to_string()
        };
        for verb in ["events", "plot", "cluster logs"] {
            assert!(help(verb).contains("--follow"), "{verb}");
        }
        assert!(help("cluster").contains("\n  status "));
        assert!(help("").contains("benchmark") || !cfg!(feature = "lab"));
    }
}
