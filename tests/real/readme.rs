//! Compares the outputs in the README with those of the program, apart from numbers and the order of lines.

use std::collections::BTreeSet;
use std::process::Output;

use crate::harness::Cluster;

pub(crate) const README: &str = include_str!("../../README.md");

/// Asserts that a run prints each line that the README shows for a command. There, `…` stands for omitted text.
pub(crate) fn prints_the_lines_of(command: &str, c: &Cluster, arguments: &[&str]) {
    let output = c.run(arguments);
    assert!(output.status.success(), "{output:?}");
    has_the_lines_of(command, output);
}

/// Like [`prints_the_lines_of`], for a run that has ended.
pub(crate) fn has_the_lines_of(command: &str, output: Output) {
    let output = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let printed = wording(&output);
    for line in wording(output_of(command)) {
        let start = line.trim_end_matches(['…', ' ']);
        assert!(printed.iter().any(|other| other.starts_with(start)), "the README has {line:?}:\n{output}");
    }
}

/// What the README shows below the command that begins with these words.
pub(crate) fn output_of(command: &str) -> &'static str {
    let (_, rest) = README.split_once(&format!("$ sensorctl {command}")).expect("the README has the command");
    let block = rest.split_once('\n').unwrap().1.split("```").next().unwrap();
    block.split("$ sensorctl").next().unwrap()
}

/// The words of each line, without those that differ from run to run.
pub(crate) fn wording(text: &str) -> BTreeSet<String> {
    const VARYING: &[&str] = &["demo", "test", "-", "here", "µs", "ms", "s", "min", "leader", "follower"];
    let is_fixed = |word: &&str| !word.contains(|c: char| c.is_ascii_digit()) && !VARYING.contains(word);
    let text = text.replace("sensors are", "sensor is");
    let lines = text.lines().map(|line| line.split_whitespace().filter(is_fixed).collect::<Vec<_>>().join(" "));
    lines.filter(|line| !line.is_empty()).collect()
}
