//! `sensorctl checkpoint diff`: which readings differ between two checkpoints.

use std::collections::BTreeMap;

use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output;
use crate::print::output::{Column, number, or_dash, text, value_text};
use crate::verbs::checkpoint::{TIMEOUT, notes};
use sensorctl_api::endpoints;
use sensorctl_api::model::{ReadingRow, Readings};

#[derive(Args)]
pub(super) struct DiffArgs {
    /// The older checkpoint: its index in the region, `top:INDEX` for a global one, or its hash
    from: String,
    /// The newer checkpoint, of the same ledger
    to: String,
}

#[derive(Serialize)]
struct Diff {
    schema: &'static str,
    /// The ledger of both: `region:NAME` or `top`.
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    from: u64,
    to: u64,
    differences: Vec<Difference>,
    /// Regions that are not compared, since one of the checkpoints lacks their readings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silent: Vec<String>,
}

#[derive(Serialize)]
struct Difference {
    node: String,
    channel: String,
    change: &'static str,
    before: Option<f64>,
    after: Option<f64>,
    unit: Option<String>,
}

type Named = BTreeMap<(String, String), ReadingRow>;

pub(super) async fn run(cx: &Context, args: DiffArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let before = client.get(&endpoints::READINGS.with("as_of", &args.from), TIMEOUT).await?;
    let after = client.get(&endpoints::READINGS.with("as_of", &args.to), TIMEOUT).await?;
    let group = common_ledger(&before, &after)?;

    // The readings of a region that is missing on one side would look added or gone.
    let mut missing = BTreeMap::new();
    for part in before.forwarded.iter().chain(&after.forwarded) {
        missing.insert(part.region.clone(), part.error.clone().unwrap_or_default());
    }
    let silent: Vec<String> = missing.keys().cloned().collect();

    let differences = compare(&by_name(&before, &silent), &by_name(&after, &silent));
    let schema = "sensorctl/checkpoint-diff/v1";
    let diff = Diff { schema, group, from: index_of(&before)?, to: index_of(&after)?, differences, silent };
    let rows = &diff.differences;
    output::print_rows(cx.format, &diff, (FIELDS, rows), |wide| output::table(COLUMNS, rows, wide))?;

    for checkpoint in before.checkpoint.iter().chain(&after.checkpoint) {
        if cx.format.is_for_people() {
            notes::print_origin(checkpoint);
        }
        notes::print_exceptions(checkpoint);
    }
    if missing.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = missing.iter().map(|(region, why)| format!("region {region} is missing: {why}")).collect();
    Err(CliError::unreachable(lines.join("\n")))
}

/// Refuses a global and a regional checkpoint: all readings of the other regions would differ.
fn common_ledger(before: &Readings, after: &Readings) -> Result<Option<String>, CliError> {
    let (Some(before), Some(after)) = (&before.checkpoint, &after.checkpoint) else { return Ok(None) };

    // The first document is in both ledgers, and has no readings.
    if before.group != after.group && before.index > 0 && after.index > 0 {
        let why = format!("{} and {} are in different ledgers", notes::name(before), notes::name(after));
        return Err(CliError::usage(why).hint("name both as top:N, or both by their index in the region"));
    }
    Ok(Some(after.group.clone()))
}

fn index_of(readings: &Readings) -> Result<u64, CliError> {
    readings.as_of.ok_or_else(|| CliError::failed("the gateway did not say which checkpoint it answered for"))
}

fn by_name(readings: &Readings, left_out: &[String]) -> Named {
    let compared = readings.readings.iter().filter(|row| !left_out.contains(&row.region));
    compared.map(|row| ((row.node.clone(), row.channel.clone()), row.clone())).collect()
}

fn compare(before: &Named, after: &Named) -> Vec<Difference> {
    let mut keys: Vec<_> = before.keys().chain(after.keys()).collect();
    keys.sort();
    keys.dedup();
    keys.into_iter()
        .filter_map(|key| {
            let old = before.get(key);
            let new = after.get(key);
            let change = match (old, new) {
                (None, Some(_)) => "added",
                (Some(_), None) => "gone",
                (Some(old), Some(new)) if old.stamp == new.stamp => return None,
                (Some(old), Some(new)) if has_same_content(old, new) => "repeated",
                (Some(_), Some(_)) => "changed",
                (None, None) => return None,
            };
            Some(Difference {
                node: key.0.clone(),
                channel: key.1.clone(),
                change,
                before: old.and_then(|row| row.value),
                after: new.and_then(|row| row.value),
                unit: new.or(old).and_then(|row| row.unit.clone()),
            })
        })
        .collect()
}

/// Whether a sensor has only measured the same again.
fn has_same_content(old: &ReadingRow, new: &ReadingRow) -> bool {
    old.value == new.value && old.unit == new.unit && old.quality == new.quality
}

impl Difference {
    /// One of its two values, with all digits if the usual ones would hide the change.
    fn text_of(&self, value: Option<f64>) -> String {
        let rounded = |value: Option<f64>| or_dash(value.map(|value| value_text(value, None)));
        let is_hidden = self.before != self.after && rounded(self.before) == rounded(self.after);
        if is_hidden { or_dash(value) } else { rounded(value) }
    }
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["node", "channel", "change", "before", "after", "unit"];

const COLUMNS: &[Column<Difference>] = &[
    text("node", |row| row.node.clone()),
    text("channel", |row| row.channel.clone()),
    text("change", |row| row.change.to_owned()),
    number("before", |row| row.text_of(row.before)),
    number("after", |row| row.text_of(row.after)),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(value: f64, stamp: &str) -> Named {
        let row = serde_json::json!({
            "node": "gw-1", "region": "eu", "channel": "load", "value": value, "quality": "good", "stamp": stamp,
            "time": "", "age_ms": 0,
        });
        [(("gw-1".to_owned(), "load".to_owned()), serde_json::from_value(row).unwrap())].into()
    }

    #[test]
    fn only_another_value_is_a_change_and_its_digits_show_it() {
        let after = |value, stamp| {
            let row = compare(&reading(100.0, "1.0"), &reading(value, stamp)).pop()?;
            Some(format!("{} {} {}", row.change, row.text_of(row.before), row.text_of(row.after)))
        };
        assert_eq!(after(100.0, "1.0"), None);
        assert_eq!(after(100.0, "2.0").unwrap(), "repeated 100 100");
        assert_eq!(after(100.000_01, "2.0").unwrap(), "changed 100 100.00001");
    }
}
