//! The loader of all files of settings: turns TOML into types, and reports all mistakes of syntax and types at once.

use std::path::Path;

use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::error::{ConfigError, FINDINGS_MAX, typed, words};
use crate::findings::Findings;
use crate::locator::{Locator, SettingPath};
use crate::sources::SourceConfig;
use crate::text;

/// The text of a gateway's file, a cluster's file or a file of rules.
pub(crate) struct SettingsFile<'a> {
    pub text: String,
    /// What messages call it.
    pub name: String,
    /// The folder that it is in; `None` for a text that is no file.
    pub folder: Option<&'a Path>,
}

impl<'a> SettingsFile<'a> {
    pub(crate) fn read(path: &'a Path) -> Result<Self, ConfigError> {
        Ok(Self::at(path, text::read(path)?))
    }

    /// The file at `path`, with this content.
    pub(crate) fn at(path: &'a Path, text: String) -> Self {
        Self { text, name: path.display().to_string(), folder: Some(path.parent().unwrap_or(Path::new(""))) }
    }

    pub(crate) fn of_text(text: &str, name: &str) -> Self {
        Self { text: text.to_owned(), name: name.to_owned(), folder: None }
    }

    /// Its settings, and the collector for the checks that follow.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> Result<(T, Findings<'_>), ConfigError> {
        let settings = parse(&self.text, &self.locator())?;
        Ok((settings, Findings::new(self.locator())))
    }

    /// Like `parse` into a table, which this does not copy: it may have megabytes.
    pub(crate) fn table(&self) -> Result<(Table, Findings<'_>), ConfigError> {
        // The search for invisible characters parses the file too, and is over before the table exists.
        let findings = Findings::new(self.locator());
        self.text.parse().map_or_else(|_| self.parse(), |table| Ok((table, findings)))
    }

    pub(crate) fn locator(&self) -> Locator<'_> {
        Locator::new(&self.text, &self.name)
    }

    pub(crate) fn has(&self, section: &str) -> bool {
        self.text.parse::<Table>().is_ok_and(|table| table.contains_key(section))
    }

    /// A cluster's file is the one that lists nodes.
    pub(crate) fn is_cluster(&self) -> bool {
        self.has("nodes")
    }

    /// An error of the file as a whole.
    pub(crate) fn error(&self, why: &str) -> ConfigError {
        ConfigError::new(format!("{}: {why}", self.name))
    }
}

/// Reads TOML as `T`; `at` finds the lines of its settings.
pub(crate) fn parse<T: DeserializeOwned>(toml: &str, at: &Locator<'_>) -> Result<T, ConfigError> {
    let findings = match toml.parse::<Table>() {
        Ok(file) => match typed(file) {
            Ok(read) => return Ok(read),
            Err(first) => mistakes::<T>(toml, at, first),
        },
        Err(error) => broken_lines::<T>(toml, at, &error),
    };
    Err(ConfigError::of(findings.into_iter().chain(at.hidden())))
}

/// Whether a mistake is only that a required setting is left out. Serde has no type for that, only this text.
fn is_missing(why: &str) -> bool {
    why.starts_with("missing field")
}

/// The deserialization errors in valid TOML, in line order. `first` is the error that stopped deserialization.
fn mistakes<T: DeserializeOwned>(toml: &str, at: &Locator<'_>, first: (SettingPath, String)) -> Vec<String> {
    // A parsed file takes up to a hundred times the memory of its text, so only one copy exists at a time.
    let mut found = mistakes_by_setting::<T>(&toml.parse().unwrap_or_default());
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

/// The path and the error of each setting that fails to deserialize, until there are more than are listed.
fn mistakes_by_setting<T: DeserializeOwned>(file: &Table) -> Vec<(SettingPath, String)> {
    let mut found = source_mistakes(file);
    let mut check = |path: &SettingPath, lone: Table| {
        if found.len() > FINDINGS_MAX {
            return true;
        }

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
    found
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
    path: &mut SettingPath,
    value: &Value,
    wrap: &dyn Fn(Value) -> Table,
    check: &mut impl FnMut(&SettingPath, Table) -> bool,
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
    if let Some(first) = typed::<T>(file).err().filter(|(_, why)| !is_missing(why)) {
        findings.extend(mistakes::<T>(&rest, &at.of_text(&rest), first));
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

/// The setting path and error of each source that fails to deserialize.
///
/// `serde` buffers a source before its kind is known, and so loses the position of a mistake in it.
fn source_mistakes(file: &Table) -> Vec<(SettingPath, String)> {
    let at = |steps: &[&str]| steps.iter().map(|step| (*step).to_owned()).collect::<SettingPath>();
    let of_nodes = file.get("nodes").and_then(Value::as_array).into_iter().flatten().enumerate();
    let of_nodes =
        of_nodes.filter_map(|(i, node)| Some((at(&["nodes", &i.to_string(), "sources"]), node.get("sources")?)));
    let lists = file.get("sources").map(|own| (at(&["sources"]), own)).into_iter().chain(of_nodes);

    let sources = lists.flat_map(|(path, list)| {
        let sources = list.as_array().into_iter().flatten().enumerate();
        sources.map(move |(i, source)| ([path.clone(), vec![i.to_string()]].concat(), source))
    });
    sources.flat_map(|(path, source)| errors_of(path, source)).take(FINDINGS_MAX + 1).collect()
}

fn errors_of(path: SettingPath, source: &Value) -> Vec<(SettingPath, String)> {
    let read = |source: Value| source.try_into::<SourceConfig>().err().map(|error| error.message().to_owned());
    let Some(error_text) = read(source.clone()) else { return Vec::new() };

    // All settings except `kind` are optional, so each can be deserialized alone to find the invalid one.
    let kind = source.get("kind").cloned();
    if let Some(why) = kind.clone().and_then(|kind| read(Table::from_iter([("kind".to_owned(), kind)]).into())) {
        return vec![([path, vec!["kind".to_owned()]].concat(), why)];
    }

    let mut found = Vec::new();
    if let Some(kind) = kind {
        for (key, value) in source.as_table().into_iter().flatten() {
            let alone = Table::from_iter([("kind".to_owned(), kind.clone()), (key.clone(), value.clone())]);
            if let Some(why) = read(alone.into()) {
                found.push(([&path[..], std::slice::from_ref(key)].concat(), why));
            }
            if found.len() > FINDINGS_MAX {
                break;
            }
        }
    }
    if found.is_empty() { vec![(path, error_text)] } else { found }
}
