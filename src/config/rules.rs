//! Agreed rules as people write them: a TOML file of `[[fusion.group]]`, `[[fusion.sensor]]` and `[[alarm]]`.
//!
//! The tables are those of a gateway's file and are checked by the same code. Each may also have `regions`.

pub mod saved;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use serde_json::{Map, Value};

use crate::alarms::RawAlarm;
use crate::error::{self, ConfigError};
use crate::findings::Findings;
use crate::parse::SettingsFile;
use crate::raw::RawNode;
use crate::{fusion, text, value_limit};
use sensorctl_api::kinds::ChangeKind;
use sensorctl_core::data::ledger::rules::{ALARM, ByName, Table};
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// Maximum size of a text of rules.
pub const TEXT_BYTES_MAX: usize = 16 << 20;
const ALARMS_MAX: usize = 10_000;
/// What version 0.1.1 takes, as `rules show` prints it. Documents carry such rules themselves.
const SMALL_TEXT_BYTES_MAX: usize = 48 * 1024;
const SMALL_ALARMS_MAX: usize = 256;
const REGIONS: &str = "regions";

/// The rules of a file.
#[derive(Clone, Debug)]
pub struct RulesFile {
    pub tables: Vec<Table>,
    /// Warnings about valid but probably unintended rules.
    pub doubts: Vec<String>,
    /// For a file derived from `rules show`: the time up to which it contained all saved rules.
    pub complete_at: Option<Wall>,
}

/// Reads and checks a file of rules.
pub fn load(path: &Path) -> Result<RulesFile, ConfigError> {
    parse(&read(path)?, &path.display().to_string())
}

fn read(path: &Path) -> Result<String, ConfigError> {
    text::read_at_most(path, TEXT_BYTES_MAX as u64, "rules")
}

/// Whether a file has rules, and none of the other sections of a gateway's file.
pub fn is_rules_file(path: &Path) -> bool {
    let text = read(path).unwrap_or_default();
    if count_alarms(&text) > ALARMS_MAX || value_limit::is_exceeded(&text) {
        return true;
    }
    let table = text.parse::<toml::Table>().unwrap_or_default();
    !table.is_empty() && table.keys().all(|key| key == ALARM || key == "fusion")
}

/// Checks a text of rules, which messages call `file`.
pub fn parse(text: &str, file: &str) -> Result<RulesFile, ConfigError> {
    check_size(text.len(), file)?;
    let alarms = count_alarms(text);
    if alarms > ALARMS_MAX {
        return Err(ConfigError::new(format!("{file}: {ALARM} {}", too_many(alarms))));
    }

    value_limit::check(text, file)?;

    let settings = SettingsFile::of_text(text, file);
    let (mut written, mut f) = settings.table()?;
    let scopes = take_regions(&mut written, &mut f);
    let raw: RawNode = error::typed(written).unwrap_or_else(|(path, why)| {
        f.add(&path.iter().map(String::as_str).collect::<Vec<_>>(), format!("is refused: {}", error::words(&why)));
        RawNode::default()
    });

    let (rules, _) = fusion::check(&raw.fusion, "", &[], &mut f);
    let tables = tables(&raw, scopes);
    check_alarms(&raw, &tables, &mut f);
    f.finish()?;
    check_size(render(&tables).len(), file)?;

    // The inputs of a derived value are not checked: they may be groups in the gateways' files.
    fusion::warn(&raw.fusion, &rules, &mut f);
    Ok(RulesFile { tables, doubts: f.finish()?, complete_at: saved::complete_at(text) })
}

/// Counts the `[[alarm]]` headers without parsing, which takes 80 times the size of the text in memory.
fn count_alarms(text: &str) -> usize {
    let headers = text.lines().filter_map(|line| line.trim_start().strip_prefix("[[")?.split_once("]]"));
    headers.filter(|(name, _)| name.trim().trim_matches(['"', '\'']) == ALARM).count()
}

fn too_many(alarms: usize) -> String {
    format!("appears {alarms} times; at most {ALARMS_MAX} are allowed; combine similar rules with `*`")
}

fn check_size(bytes: usize, file: &str) -> Result<(), ConfigError> {
    if bytes <= TEXT_BYTES_MAX {
        return Ok(());
    }
    let hint = "combine similar rules with `*` or `{room}`";
    Err(ConfigError::new(format!("{file}: the rules have {bytes} bytes, and {TEXT_BYTES_MAX} are allowed; {hint}")))
}

/// Whether documents must name these rules by hash, instead of carrying them.
pub fn are_large(tables: &[Table]) -> bool {
    // An empty line separates the tables.
    let mut bytes = tables.iter().map(|table| render_keys(&table.kind, &keys_of(table)).len() + 1);
    bytes.try_fold(SMALL_TEXT_BYTES_MAX + 1, usize::checked_sub).is_none()
        || tables.iter().filter(|table| table.kind == ALARM).count() > SMALL_ALARMS_MAX
}

/// For each kind of table, the regions to which each table applies.
type Scopes = Vec<(String, Vec<BTreeSet<RegionId>>)>;

/// Removes `regions` from all tables, and everything but rules from the file.
fn take_regions(written: &mut toml::Table, f: &mut Findings<'_>) -> Scopes {
    let mut scopes = Scopes::new();
    written.retain(|key, value| match (key, value) {
        ("fusion", toml::Value::Table(fusion)) => {
            fusion.retain(|key, list| take_regions_of_list(&["fusion", key], list, &mut scopes, f));
            true
        }
        (key, list) => take_regions_of_list(&[key], list, &mut scopes, f),
    });
    scopes
}

/// Moves the `regions` of one kind of table to `scopes`. Returns false if `list` is not a list of rules.
fn take_regions_of_list(path: &[&str], list: &mut toml::Value, scopes: &mut Scopes, f: &mut Findings<'_>) -> bool {
    let is_rule = path == [ALARM] || path.len() == 2;
    let Some(list) = list.as_array_mut().filter(|list| is_rule && list.iter().all(toml::Value::is_table)) else {
        f.add(path, "is not a rule that a cluster agrees on; leave it in the file of each gateway that needs it");
        return false;
    };

    let mut of_tables = Vec::new();
    for (index, table) in list.iter_mut().filter_map(toml::Value::as_table_mut).enumerate() {
        // An empty set stands for all regions.
        let regions = table.remove(REGIONS).map_or(Some(BTreeSet::new()), |names| parse_regions(&names));
        if regions.is_none() {
            let why = "must be a list of names of regions; without it a rule applies in all";
            f.add(&[path, &[&index.to_string(), REGIONS]].concat(), why);
        }
        of_tables.push(regions.unwrap_or_default());
    }
    scopes.push((path.join("."), of_tables));
    true
}

/// `None` unless this is a list of at least one valid name.
fn parse_regions(names: &toml::Value) -> Option<BTreeSet<RegionId>> {
    let names = names.as_array().filter(|names| !names.is_empty())?;
    names.iter().map(|name| RegionId::new(name.as_str()?).ok()).collect()
}

/// The tables of all kinds: those of fusion first, each kind in the order of the file.
fn tables(raw: &RawNode, mut scopes: Scopes) -> Vec<Table> {
    let fusion = serde_json::to_value(&raw.fusion).unwrap_or_default();
    let alarms = serde_json::to_value(raw.alarm.iter().map(RawAlarm::rule).collect::<Vec<_>>()).unwrap_or_default();
    scopes.sort_by_key(|(kind, _)| (kind == ALARM, kind.clone()));

    let mut tables = Vec::new();
    for (kind, regions) in scopes {
        let list = kind.strip_prefix("fusion.").map_or(&alarms, |key| &fusion[key]);
        let rules = list.as_array().into_iter().flatten().filter_map(Value::as_object);
        for (keys, regions) in rules.zip(regions) {
            tables.push(Table { kind: kind.clone(), regions, keys: keys.clone(), saved: None });
        }
    }
    tables
}

fn check_alarms(raw: &RawNode, tables: &[Table], f: &mut Findings<'_>) {
    if raw.alarm.len() > ALARMS_MAX {
        return f.add(&[ALARM], too_many(raw.alarm.len()));
    }

    let tables: Vec<&Table> = tables.iter().filter(|table| table.kind == ALARM).collect();
    let by_name = ByName::new(tables.iter().copied());
    for (at, (alarm, table)) in raw.alarm.iter().zip(&tables).enumerate() {
        let overlaps =
            |other: &Table| table.regions.is_empty() || table.regions.iter().any(|region| other.applies_in(region));
        if let Err(error) = alarm.rule().check() {
            f.add(&[ALARM, &at.to_string(), error.key], error.why);
        } else if by_name.find(table, overlaps).is_some_and(|(other, _)| other < at) {
            let why = "is used by another alarm in the same region; give each a name of its own, or other regions";
            f.add(&[ALARM, &at.to_string(), "name"], why);
        }
    }
}

/// The keys of a table as a file has them, with `regions`.
pub fn keys_of(table: &Table) -> Map<String, Value> {
    let mut keys = written_alarm_keys(table).unwrap_or_else(|| table.keys.clone());

    // Defaults are left out, as a person would write the table.
    if table.keys.get("for_ms") == Some(&Value::from(0)) {
        keys.remove("for");
    }
    if !table.regions.is_empty() {
        keys.insert(REGIONS.to_owned(), table.regions.iter().map(ToString::to_string).collect());
    }
    keys
}

/// An alarm is stored with other keys than a file has, such as `for_ms` in place of `for`. `None` for other tables.
fn written_alarm_keys(table: &Table) -> Option<Map<String, Value>> {
    if table.kind != ALARM {
        return None;
    }
    let rule = serde_json::from_value(Value::Object(table.keys.clone())).ok()?;
    serde_json::to_value(RawAlarm::of(rule)).ok()?.as_object().cloned()
}

/// A file that has these rules.
pub fn render(tables: &[Table]) -> String {
    tables.iter().map(|table| render_keys(&table.kind, &keys_of(table))).collect::<Vec<_>>().join("\n")
}

/// One table of a file. Keys without a value are left out.
pub fn render_keys(kind: &str, keys: &Map<String, Value>) -> String {
    const FIRST: [&str; 10] =
        ["name", "sensors", "label", REGIONS, "channels", "group", "sensor", "gateway", "region", "quantity"];
    let mut keys: Vec<_> = keys.iter().filter_map(|(key, value)| Some((key, inline(value)?))).collect();
    keys.sort_by_key(|(key, _)| FIRST.iter().position(|first| first == key).unwrap_or(FIRST.len()));
    let lines = keys.into_iter().map(|(key, value)| format!("{} = {value}\n", bare(key)));
    std::iter::once(format!("[[{kind}]]\n")).chain(lines).collect()
}

/// A value as TOML on one line.
fn inline(value: &Value) -> Option<String> {
    Some(match value {
        Value::Null => return None,
        Value::Array(items) => format!("[{}]", items.iter().filter_map(inline).collect::<Vec<_>>().join(", ")),
        Value::Object(keys) => {
            let pairs = keys.iter().filter_map(|(key, value)| Some(format!("{} = {}", bare(key), inline(value)?)));
            format!("{{ {} }}", pairs.collect::<Vec<_>>().join(", "))
        }
        // JSON strings, numbers and booleans are valid TOML, except for this character.
        plain => plain.to_string().replace('\u{7f}', "\\u007f"),
    })
}

fn bare(key: &str) -> String {
    let is_bare = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if is_bare { key.to_owned() } else { Value::from(key).to_string() }
}

/// A rule that differs between two lists.
#[derive(Clone, Copy, Debug)]
pub struct Difference<'a> {
    pub before: Option<&'a Table>,
    pub after: Option<&'a Table>,
}

impl Difference<'_> {
    /// What has happened, and the rule.
    pub fn describe(&self) -> (ChangeKind, &Table) {
        match (self.before, self.after) {
            (Some(_), Some(table)) => (ChangeKind::Changed, table),
            (None, Some(table)) => (ChangeKind::Added, table),
            (table, None) => (ChangeKind::Removed, table.expect("a difference has a table")),
        }
    }
}

/// The rules that were added, changed or removed. There are none if only their order differs.
pub fn differences<'a>(before: &'a [Table], after: &'a [Table]) -> Vec<Difference<'a>> {
    let lacking = |tables: &'a [Table], others: &'a [Table]| {
        let others = ByName::new(others);
        tables.iter().filter(move |table| others.find(table, |other| other.is_same(table)).is_none())
    };

    let mut all: Vec<_> = lacking(after, before).map(|table| Difference { before: None, after: Some(table) }).collect();
    let mut added = BTreeMap::<_, VecDeque<usize>>::new();
    for (at, table) in all.iter().filter_map(|difference| difference.after).enumerate() {
        added.entry((table.name(), &table.kind)).or_default().push_back(at);
    }

    // A removed and an added rule of the same name and kind are one change.
    for table in lacking(before, after) {
        match added.get_mut(&(table.name(), &table.kind)).and_then(VecDeque::pop_front) {
            Some(at) => all[at].before = Some(table),
            None => all.push(Difference { before: Some(table), after: None }),
        }
    }
    all
}

/// What a change does, in a short line: `added alarm "too warm", removed fusion.group "cellar"`.
pub fn summary(before: &[Table], after: &[Table]) -> String {
    const LISTED_MAX: usize = 4;
    let all = differences(before, after);
    let listed = all.iter().take(LISTED_MAX).map(Difference::describe);
    let listed = listed
        .map(|(verb, table)| format!("{verb} {} {:?}", table.kind, table.name().chars().take(60).collect::<String>()));
    let listed = listed.collect::<Vec<_>>().join(", ");
    match all.len() {
        0 if before.iter().zip(after).all(|(a, b)| a.is_same(b)) => "took saved rules into a file".to_owned(),
        0 => "changed the order of the rules".to_owned(),
        1..=LISTED_MAX => listed,
        count => format!("{listed}, and {} more", count - LISTED_MAX),
    }
}

#[cfg(test)]
mod property_tests;

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"[[fusion.group]]
name = "cold"
label = "Kühlhaus \"1\""
regions = ["eu"]
channels = ["cold/*/temp"]

[[fusion.sensor]]
sensors = "**"
sigma = 1e-7

[[alarm]]
name = "warm"
regions = ["eu"]
group = "cold"
above = 5.0
for = "10m"
severity = "critical"

[[alarm]]
name = "warm"
regions = ["us"]
group = "cold"
above = 41.0
"#;

    #[test]
    fn rendered_rules_parse_to_the_same_rules() {
        let tables = parse(TEXT, "rules.toml").unwrap().tables;
        assert_eq!(render(&tables), TEXT);
        let other = parse(&TEXT.replace("5.0", "4.0").replace("\"**\"", "\"a\""), "rules.toml").unwrap().tables;
        let expected = r#"added fusion.sensor "a", changed alarm "warm", removed fusion.sensor "**""#;
        assert_eq!(summary(&tables, &other), expected);
    }

    #[test]
    fn rules_are_large_from_the_first_byte_that_a_released_version_refuses() {
        let of_length = |bytes: usize| {
            let text =
                |origin: &str| format!("[[fusion.sensor]]\nsensors = \"a\"\noffset = 1.0\norigin = \"{origin}\"\n");
            let mut tables = parse(&text("x"), "rules.toml").unwrap().tables;
            tables[0].keys["origin"] = "x".repeat(bytes - text("").len()).into();
            tables
        };
        assert!(!are_large(&of_length(SMALL_TEXT_BYTES_MAX)) && are_large(&of_length(SMALL_TEXT_BYTES_MAX + 1)));
        let refused = parse(&"\n".repeat(TEXT_BYTES_MAX + 1), "rules.toml").unwrap_err().to_string();
        assert!(refused.contains("16777216 are allowed"), "{refused}");
    }

    #[test]
    fn commands_settings_and_mistakes_are_refused_with_their_line() {
        let refused = [
            (format!("{TEXT}[[send]]\nname = 'x'\ncommand = ['sh']"), "rules.toml:24", "send is not a rule"),
            (format!("[fusion]\nttl = '1s'\n{TEXT}"), "rules.toml:2", "fusion.ttl is not a rule"),
            (TEXT.replace("[\"us\"]", "[\"eu\"]"), "rules.toml:20", "alarm.name is used by another"),
            (TEXT.replace("[\"us\"]", "\"us\""), "rules.toml:21", "alarm.regions must be a list"),
            (TEXT.replace("above = 41.0", "abvoe = 41.0"), "rules.toml:23", "abvoe"),
            (TEXT.replace("1e-7", "-1"), "rules.toml:", "sigma must not be negative"),
        ];
        for (text, location, why) in refused {
            let message = parse(&text, "rules.toml").unwrap_err().to_string();
            assert!(message.starts_with(location) && message.contains(why), "{message}");
        }
    }

    #[test]
    fn too_many_alarms_are_refused_before_the_text_is_parsed() {
        let why = |count| parse(&format!("{}no TOML", "[[ alarm ]] # x\n".repeat(count)), "f").unwrap_err().to_string();
        assert!(why(ALARMS_MAX + 1).contains("appears 10001 times"));
        assert!(!why(ALARMS_MAX).contains("at most"));
    }
}
