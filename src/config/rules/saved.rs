//! Saved rules: those that a command or the page has made, and that applying a file keeps.
//!
//! The output of `rules show` begins with the time of the newest saved rule. A file with that header once contained all
//! saved rules up to then, so any that it lacks were removed on purpose.

use jiff::Timestamp;

use crate::rules::{RulesFile, render};
use sensorctl_core::data::ledger::rules::{ALARM, ByName, SENSOR, Table};
use sensorctl_fusion::calibration::{KEYS, is_of_command};
use sensorctl_values::time::Wall;

const HEADER: &str = "# Includes the rules saved by commands and the page until ";

/// The time in a text's header.
pub(super) fn complete_at(text: &str) -> Option<Wall> {
    let time: Timestamp = text.lines().find_map(|line| line.strip_prefix(HEADER))?.trim().parse().ok()?;
    u64::try_from(time.as_millisecond()).ok().map(Wall::from_millis)
}

/// A file with these rules, and with a header if it is complete.
pub fn render_file(tables: &[Table], complete_at: Option<Wall>) -> String {
    let time = complete_at.and_then(|at| Timestamp::from_millisecond(at.as_millis() as i64).ok());
    time.map(|time| format!("{HEADER}{time:.3}\n\n")).unwrap_or_default() + &render(tables)
}

/// When the newest saved rule was made.
pub fn newest(tables: &[Table]) -> Option<Wall> {
    tables.iter().filter_map(saved_at).max()
}

/// When a rule was saved; `None` if it is from a file. Version 0.1.0 stored no such time, but the records of
/// `calibrate` reveal it.
fn saved_at(table: &Table) -> Option<Wall> {
    table.saved.or_else(|| calibrated_at(table)).filter(|at| *at != Wall::default())
}

fn calibrated_at(table: &Table) -> Option<Wall> {
    let origin = table.keys.get("origin")?.as_str()?;
    let time: Timestamp = table.keys.get("date")?.as_str()?.parse().ok()?;
    is_of_command(origin).then(|| Wall::from_millis(time.as_millisecond().unsigned_abs()))
}

/// Whether one table takes the place of the other. A sensor has a table for each of its records.
fn replaces(a: &Table, b: &Table) -> bool {
    if a.kind != b.kind || a.name() != b.name() {
        return false;
    }

    let overlaps = a.regions.is_empty() || a.regions.iter().any(|region| b.applies_in(region));
    match a.kind.as_str() {
        SENSOR => overlaps && a.keys.get("date") == b.keys.get("date"),
        ALARM => overlaps,
        _ => true,
    }
}

/// The tables after an edit. Those that it adds are saved rules.
pub fn after_edit(base: &[Table], tables: &[Table], at: Wall) -> Vec<Table> {
    // Later than any header so far, even if the clock of the last leader was ahead.
    let at = newest(base).map_or(at, |newest| at.max(Wall::from_millis(newest.as_millis() + 1)));
    let base = ByName::new(base);
    let edited = tables.iter().map(|table| {
        let saved = base.find(table, |old| replaces(old, table)).map_or(Some(at), |(_, old)| old.saved);
        Table { saved, ..table.clone() }
    });
    edited.collect()
}

/// The saved rules that the file never contained, and that applying it therefore keeps.
pub fn kept(base: &[Table], file: &RulesFile) -> Vec<Table> {
    let in_file = ByName::new(&file.tables);
    let mut retained = Vec::new();
    for old in base.iter().filter(|old| saved_at(old) > file.complete_at) {
        if in_file.find(old, |new| replaces(old, new)).is_some() {
            continue;
        }
        let mut table = old.clone();
        // Version 0.1.0 added calibration records to the file's table. Its other settings stay under the file's
        // control.
        if old.kind == SENSOR && old.keys.contains_key("date") && in_file.find(old, |_| true).is_some() {
            table.keys.retain(|key, _| key == "sensors" || KEYS.contains(&key.as_str()));
        }
        retained.push(table);
    }
    retained
}

/// Warns of a file's undated calibration records, which end where a retained record begins.
pub fn superseded(file: &[Table], retained: &[Table]) -> Vec<String> {
    let undated = file.iter().filter(|Table { kind, keys, .. }| {
        let is_calibration = keys.contains_key("offset") || keys.contains_key("gain");
        kind == SENSOR && is_calibration && !keys.contains_key("date")
    });

    let retained = ByName::new(retained);
    let warnings = undated.filter_map(|table| {
        let (_, dated) = retained.find(table, |other| other.keys.contains_key("date"))?;
        let (name, date) = (dated.name(), &dated.keys["date"]);
        Some(format!(
            "the calibration of {name:?} is superseded by the one saved for {date}; give it a later `date` \
             to use it now"
        ))
    });
    warnings.collect()
}

/// Kind and name of each table, for people.
pub fn names(tables: &[Table]) -> Vec<String> {
    tables.iter().map(|table| format!("{} {:?}", table.kind, table.name())).collect()
}

/// The tables of a file together with the `retained` ones. A saved rule that was copied into the file becomes the file's.
pub fn after_apply(base: &[Table], file: &RulesFile, retained: &[Table]) -> Vec<Table> {
    let base = ByName::new(base);
    let of_file = file.tables.iter().map(|table| {
        let exported = base.find(table, |old| replaces(old, table) && saved_at(old) <= file.complete_at);
        let saved = exported.map_or_else(|| calibrated_at(table).map(|_| Wall::default()), |(_, old)| old.saved);
        Table { saved, ..table.clone() }
    });
    // Retained sensor tables go first, since the first rule that names a sensor takes effect.
    let (first, last): (Vec<Table>, Vec<Table>) = retained.iter().cloned().partition(|table| table.kind == SENSOR);
    let mut tables: Vec<Table> = first.into_iter().chain(of_file).chain(last).collect();
    tables.sort_by(|a, b| (a.kind == ALARM, &a.kind).cmp(&(b.kind == ALARM, &b.kind)));
    tables
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::parse;

    const LAB: &str = "[[fusion.group]]\nname = \"lab\"\nchannels = [\"lab/*\"]\n";
    const HALL: &str = "[[fusion.group]]\nname = \"hall\"\nchannels = [\"hall/*\"]\n";
    const SIGMA: &str = "[[fusion.sensor]]\nsensors = \"a\"\nsigma = 0.5\n";

    fn apply(base: &[Table], text: &str) -> Vec<Table> {
        let file = parse(text, "rules.toml").unwrap();
        after_apply(base, &file, &kept(base, &file))
    }

    fn save(base: &[Table], text: &str) -> Vec<Table> {
        after_edit(base, &parse(&(render(base) + text), "edit").unwrap().tables, Wall::from_millis(5))
    }

    fn names(tables: &[Table]) -> Vec<&str> {
        tables.iter().map(Table::name).collect()
    }

    #[test]
    fn applying_a_file_removes_only_rules_that_came_from_a_file() {
        let base = save(&apply(&[], LAB), HALL);
        assert_eq!(apply(&base, LAB), base);
        assert_eq!(names(&apply(&base, "")), ["hall"]);
        assert_eq!(apply(&apply(&base, HALL), ""), []);
    }

    #[test]
    fn the_output_of_show_removes_what_was_taken_out_and_keeps_what_was_saved_later() {
        let base = save(&apply(&[], LAB), HALL);
        let exported = render_file(&base, newest(&base));
        assert_eq!(apply(&base, &exported), base);
        assert_eq!(names(&apply(&save(&base, SIGMA), &exported.replace(HALL, ""))), ["lab", "a"]);
    }

    #[test]
    fn a_record_that_an_earlier_version_wrote_into_the_table_of_a_file_is_kept_without_the_old_settings() {
        let record = "date = \"2026-01-31T10:00:00Z\"\noffset = 1.0\norigin = \"peers in lab\"\n";
        let base = parse(&format!("{SIGMA}{record}"), "old").unwrap().tables;
        let changed = SIGMA.replace("0.5", "0.2");
        assert_eq!(render(&apply(&base, &changed)), format!("[[fusion.sensor]]\nsensors = \"a\"\n{record}\n{changed}"));
        assert_eq!(apply(&apply(&[], &format!("{SIGMA}{record}")), ""), [], "this one came from a file");
    }
}
