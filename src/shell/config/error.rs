//! Errors that say file, line, reason, and what was probably meant.

use std::fmt;

use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;
use toml::{Table, Value};

use crate::config::locator::{Locator, Path};
use crate::config::token::masked;
use crate::config::{sources, text};

/// Maximum characters per finding, since it may quote a value of any length.
const FINDING_MAX: usize = 500;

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

    /// Several findings; none is no error.
    ///
    /// # Errors
    /// An error with these findings, unless there are none.
    pub fn from_findings(findings: Vec<String>) -> Result<(), Self> {
        if findings.is_empty() { Ok(()) } else { Err(Self { findings: findings.into_iter().map(shortened).collect() }) }
    }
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

/// Reads TOML as `T`; `at` finds the lines of its settings.
pub(super) fn parse<T: DeserializeOwned>(toml: &str, at: &Locator<'_>) -> Result<T, ConfigError> {
    let findings = match toml.parse::<Table>() {
        Ok(file) => match typed(file.clone()) {
            Ok(read) => return Ok(read),
            Err(first) => mistakes::<T>(&file, at, first),
        },
        Err(error) => broken_lines::<T>(toml, at, &error),
    };
    Err(ConfigError { findings: findings.into_iter().chain(at.hidden()).map(shortened).collect() })
}

/// Reads a table as `T`, or gives the path and the text of its first mistake.
///
/// All settings are read this way: each other deserializer would add a megabyte of code.
pub(super) fn typed<T: DeserializeOwned>(table: Table) -> Result<T, (Path, String)> {
    serde_path_to_error::deserialize(Value::Table(table)).map_err(|error| {
        let step = |segment: &Segment| match segment {
            Segment::Seq { index } => Some(index.to_string()),
            Segment::Map { key } | Segment::Enum { variant: key } => Some(key.clone()),
            Segment::Unknown => None,
        };
        (error.path().iter().map_while(step).collect(), error.inner().message().to_owned())
    })
}

/// Whether a mistake is only that a required setting is left out. Serde has no type for that, only this text.
fn is_missing(why: &str) -> bool {
    why.starts_with("missing field")
}

/// All deserialization errors in a file, in line order. `first` is the error that stopped deserialization.
fn mistakes<T: DeserializeOwned>(file: &Table, at: &Locator<'_>, first: (Path, String)) -> Vec<String> {
    let mut found = sources::mistakes(file);
    let mut check = |path: &Path, lone: Table| {
        let why = typed::<T>(lone).err().map(|(_, why)| why);
        // Other required settings are omitted on purpose.
        let why = why.filter(|why| !is_missing(why));
        let is_wrong = why.is_some();
        found.extend(why.map(|why| (path.clone(), why)));
        is_wrong
    };
    for (key, value) in file.iter().filter(|(key, _)| *key != "sources") {
        check_alone(&mut vec![key.clone()], value, &|inner| Table::from_iter([(key.clone(), inner)]), &mut check);
    }
    if found.is_empty() {
        found.push(first);
    }
    found.sort_by_key(|(path, _)| at.start(path));
    let mut findings: Vec<String> = found
        .iter()
        .map(|(path, why)| format!("{}: {}", at.place(path), single_brackets(path, why).unwrap_or_else(|| words(why))))
        .collect();
    findings.dedup();
    findings
}

/// The message for a list of tables that was written as one table, such as `[sources]`.
fn single_brackets(path: &[String], why: &str) -> Option<String> {
    const LISTS: [&str; 8] = ["sources", "alarm", "send", "outputs", "units", "group", "sensor", "derived"];
    let keys: Vec<&str> = path.iter().map(String::as_str).filter(|step| step.parse::<usize>().is_err()).collect();
    let name = keys.join(".");
    let is_list = name == "nodes" || keys.last().is_some_and(|key| LISTS.contains(key));
    (is_list && why.starts_with("invalid type: map, expected a sequence"))
        .then(|| format!("{name} is a list of tables; write [[{name}]], with double brackets"))
}

/// Checks a setting, or each nested one, in an otherwise empty file built by `wrap`. Sources are skipped. If `check`
/// reports an error, nested settings are not checked.
fn check_alone(
    path: &mut Path,
    value: &Value,
    wrap: &dyn Fn(Value) -> Table,
    check: &mut impl FnMut(&Path, Table) -> bool,
) {
    let (inner, empty): (Vec<(String, &Value)>, Value) = match value {
        Value::Table(table) => (table.iter().map(|(key, value)| (key.clone(), value)).collect(), Table::new().into()),
        Value::Array(list) if list.iter().any(Value::is_table) => (
            list.iter().enumerate().map(|(index, value)| (index.to_string(), value)).collect(),
            Value::Array(Vec::new()),
        ),
        _ => {
            check(path, wrap(value.clone()));
            return;
        }
    };
    if check(path, wrap(empty)) {
        return;
    }
    for (step, inner) in inner.into_iter().filter(|(step, _)| step != "sources") {
        path.push(step.clone());
        let wrap: &dyn Fn(Value) -> Table = match value {
            Value::Table(_) => &|inner| wrap(Table::from_iter([(step.clone(), inner)]).into()),
            _ => &|inner| wrap(vec![inner].into()),
        };
        check_alone(path, inner, wrap, check);
        path.pop();
    }
}

/// Maximum broken lines that are blanked to check the rest of the file.
const BROKEN_MAX: usize = 8;

/// The errors in invalid TOML: its broken lines, and errors in the remaining lines. If blanking a few lines does not
/// help or makes it worse, something is unterminated, and only the first error is reported.
fn broken_lines<T: DeserializeOwned>(toml: &str, at: &Locator<'_>, error: &toml::de::Error) -> Vec<String> {
    let finding = |error: &toml::de::Error| {
        let start = error.span().map_or(0, |span| span.start);
        let why = text::misleading(at.line_text(start)).unwrap_or_else(|| error.message().to_owned());
        (start, format!("{}: {}", at.line(start), words(&why)))
    };
    let (mut start, first) = finding(error);
    let mut findings = vec![first.clone()];
    let mut rest = blanked(toml, start);
    while let Err(error) = toml::de::DeTable::parse(&rest) {
        let (next, text) = finding(&error);
        if next <= start || findings.len() == BROKEN_MAX {
            return vec![first];
        }
        start = next;
        findings.push(text);
        rest = blanked(&rest, start);
    }
    let Ok(file) = rest.parse::<Table>() else { return findings };
    if let Some(first) = typed::<T>(file.clone()).err().filter(|(_, why)| !is_missing(why)) {
        findings.extend(mistakes::<T>(&file, &at.of_text(&rest), first));
    }
    findings
}

/// Blanks the line that contains this byte, preserving all offsets.
fn blanked(text: &str, at: usize) -> String {
    let at = at.min(text.len());
    let start = text.as_bytes()[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    let end = text.as_bytes()[at..].iter().position(|byte| *byte == b'\n').map_or(text.len(), |end| at + end);
    format!("{}{}{}", &text[..start], " ".repeat(end - start), &text[end..])
}

/// Shortens the library's message and adds a suggestion.
pub(super) fn words(message: &str) -> String {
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
