//! Every command that a message suggests must parse.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Parser;

use crate::program::Cli;

/// Commands that messages only mention by name. They are not meant to be typed as shown.
const MENTIONS: &[&str] =
    &["alarms add-receiver", "calibrate", "checkpoint verify --node", "join", "rules apply", "token"];

#[test]
fn every_advised_command_has_known_verbs_and_options_and_all_its_arguments() {
    let mut commands = BTreeSet::new();
    for part in ["core", "runtime", "api", "gateway", "cli"] {
        collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(part), &mut commands);
    }
    assert!(commands.len() > 50, "{commands:?}");
    let mut refused = Vec::new();
    for command in commands.iter().filter(|command| !MENTIONS.contains(&command.as_str())) {
        let words = command.split_whitespace().map(|word| if word.contains('{') { "1" } else { word });
        // The values are placeholders, so they need not be valid.
        if let Err(error) = Cli::try_parse_from(["sensorctl"].into_iter().chain(words))
            && error.use_stderr()
            && error.kind() != clap::error::ErrorKind::ValueValidation
        {
            refused.push(format!("{command}: {}", error.kind()));
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}

/// Adds the commands in backquotes that the code below `path` has outside of comments.
fn collect(path: &Path, commands: &mut BTreeSet<String>) {
    if path.is_dir() {
        path.read_dir().unwrap().for_each(|entry| collect(&entry.unwrap().path(), commands));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let text = std::fs::read_to_string(path).unwrap();
        let code: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.starts_with("//")).collect();
        let code = code.join("\n").replace("\\\n", "");
        let quoted = code.split("`sensorctl ").skip(1).filter_map(|rest| rest.lines().next()?.split_once('`'));
        commands.extend(quoted.map(|(command, _)| command.to_owned()));
    }
}
