//! Errors that say file, line, reason, and what was probably meant.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;
use toml::{Table, Value};

use crate::token::masked;

/// Maximum characters per finding, since it may quote a value of any length.
const FINDING_MAX: usize = 500;
/// Maximum findings that are listed. A wrong file has one for each line.
pub(crate) const FINDINGS_MAX: usize = 100;

/// What is wrong with a configuration; nothing was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    findings: Vec<String>,
}

impl ConfigError {
    /// One finding.
    pub fn new(finding: impl Into<String>) -> Self {
        Self { findings: vec![shortened(finding.into())] }
    }

    pub(crate) fn of(findings: impl IntoIterator<Item = String>) -> Self {
        Self { findings: bounded(findings).into_iter().map(shortened).collect() }
    }
}

/// The first findings, and a last line if there are more.
fn bounded(findings: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut findings: Vec<String> = findings.into_iter().take(FINDINGS_MAX + 1).collect();
    if let Some(surplus) = findings.get_mut(FINDINGS_MAX) {
        *surplus = format!("there is more; only {FINDINGS_MAX} findings are listed");
    }
    findings
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.findings.join("\n"))
    }
}

impl std::error::Error for ConfigError {}

/// Masks tokens and cuts the middle out of a long finding: its start has the location, its end the remedy.
fn shortened(finding: String) -> String {
    let finding = masked(&finding);
    let length = finding.chars().count();
    if length <= FINDING_MAX {
        return finding;
    }
    let head: String = finding.chars().take(FINDING_MAX / 2).collect();
    let tail: String = finding.chars().skip(length - FINDING_MAX / 2).collect();
    format!("{head} … {tail}")
}

/// Reads a table as `T`, or gives the path and the text of its first mistake.
///
/// All settings are read this way: each other deserializer would add a megabyte of code.
pub(crate) fn typed<T: DeserializeOwned>(table: Table) -> Result<T, (Vec<String>, String)> {
    serde_path_to_error::deserialize(Value::Table(table)).map_err(|error| {
        let path = error.path().iter().map_while(|segment| match segment {
            Segment::Seq { index } => Some(index.to_string()),
            Segment::Map { key } | Segment::Enum { variant: key } => Some(key.clone()),
            Segment::Unknown => None,
        });
        (path.collect(), error.inner().message().to_owned())
    })
}

/// Shortens the library's message and adds a suggestion.
pub(crate) fn words(message: &str) -> String {
    for (prefix, kind) in [("unknown field `", "setting"), ("unknown variant `", "value")] {
        let Some(rest) = message.strip_prefix(prefix) else { continue };
        let Some((found, expected)) = rest.split_once('`') else { continue };
        let known: Vec<&str> = expected.split('`').skip(1).step_by(2).collect();
        return format!("unknown {kind} `{found}`{}", did_you_mean(found, &known));
    }
    let message = message.lines().collect::<Vec<_>>().join(" ");
    if let Some((found, expected)) = message.rsplit_once(", expected ")
        && let Some(number) = number_words(expected)
    {
        return format!("{found}, expected {number}");
    }
    message.replace("expected a sequence", "expected a list in [ ]").replace("expected a map", "expected a table")
}

/// Describes a Rust number type by the values that it accepts.
fn number_words(rust_type: &str) -> Option<&'static str> {
    match rust_type {
        "u8" => Some("a whole number from 0 to 255"),
        "u16" => Some("a whole number from 0 to 65535"),
        "u32" => Some("a whole number from 0 to 4294967295"),
        "u64" | "usize" => Some("a whole number, 0 or more"),
        "a nonzero usize" => Some("a whole number, 1 or more"),
        "i8" => Some("a whole number from -128 to 127"),
        "i16" => Some("a whole number from -32768 to 32767"),
        "i32" => Some("a whole number from -2147483648 to 2147483647"),
        "i64" | "isize" => Some("a whole number"),
        "f32" | "f64" => Some("a number"),
        _ => None,
    }
}

/// A hint at the nearest known word, or at all of them if they are few.
pub fn did_you_mean(found: &str, known: &[&str]) -> String {
    let near = known.iter().map(|word| (strsim::damerau_levenshtein(found, word), word));
    match near.min() {
        Some((distance, word)) if distance <= 1 + found.len() / 3 => format!("; did you mean `{word}`?"),
        Some(_) if known.len() <= 12 => format!("; known here: {}", known.join(", ")),
        _ => String::new(),
    }
}
