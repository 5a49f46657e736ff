//! Updates a sensor's baseline and records when it is moved, replaced, renamed or forgotten.

use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{self, print_note};
use crate::verbs::calibrate::{CalibrateArgs, TIMEOUT, date_text, record_keys};
use crate::verbs::{rules, selection};
use sensorctl_api::calibrations::SensorRecords;
use sensorctl_api::endpoints;
use sensorctl_fusion::calibration::{REPLACED, date};

/// A sensor that was moved or replaced.
#[derive(Serialize)]
struct Changed {
    sensor: String,
    /// When the replacement ended the sensor's calibration record, if it had one.
    record_ended: Option<String>,
}

/// `calibrate --moved` and `--replaced`.
pub(super) async fn declare(cx: &Context, args: &CalibrateArgs) -> Result<(), CliError> {
    let client = cx.client()?;

    let mut rows = Vec::new();
    let mut ends = Vec::new();
    for sensor in matching(&client, &args.group).await? {
        let known = records(&client, &sensor).await?;
        let from = args.from.or(known.time.timestamp()).unwrap_or_else(Timestamp::now);
        // An earlier time backdates a replacement that was already declared.
        let is_backdated = args.from.is_some() && !known.records.is_empty();
        let has_record = is_calibrated(&known) || is_backdated;
        let record_ended = (args.replaced && has_record).then(|| date_text(from));
        if let Some(ended) = &record_ended {
            // A later record may have been fitted to readings of the old sensor.
            let dates = known.records.iter().filter_map(|record| record.get("date")?.as_str());
            let dates = dates.filter(|date| is_later(date, ended)).chain([ended.as_str()]);
            ends.extend(
                dates.map(|date| record_keys(&sensor, &json!({ "offset": 0.0, "date": date, "origin": REPLACED }))),
            );
        }
        rows.push(Changed { sensor, record_ended });
    }
    rules::set_sensor_keys(&client, ends.into_iter()).await?;

    for Changed { sensor, .. } in &rows {
        let reset = client.command(&endpoints::RESET_BASELINE.at(sensor), TIMEOUT).await;
        reset.map_err(|error| {
            CliError::new(error.kind, format!("{sensor} keeps its baseline: {}", error.message))
                .hint("run the command again once its gateway answers and is upgraded")
        })?;
    }

    let report = json!({ "schema": "sensorctl/sensors-changed/v1", "sensors": rows });
    output::print_with(cx.format, &report, &rows, |_| rows.iter().map(describe).collect::<Vec<_>>().join("\n"))
}

fn is_later(date: &str, other: &str) -> bool {
    date::parse(date).is_some_and(|date| date::parse(other).is_none_or(|other| date > other))
}

fn describe(Changed { sensor, record_ended }: &Changed) -> String {
    let record = record_ended.as_ref().map(|date| format!("; its calibration record ends at {date}"));
    format!(
        "{sensor} is no longer marked as faulty from its next reading on, and learns a new baseline{}",
        record.unwrap_or_default()
    )
}

/// The sensors of a room or a pattern. Any other name without a wildcard must match exactly one.
async fn matching(client: &Client, pattern: &str) -> Result<Vec<String>, CliError> {
    let selected = selection::resolve(client, pattern, None).await?;
    let found = client.get(&endpoints::READINGS.with("pattern", &selected.pattern), TIMEOUT).await?;
    let rows = found.readings.iter().filter(|row| !row.channel.starts_with('@') && selected.includes_reading(row));
    let names: Vec<String> = rows.map(|row| format!("{}:{}", row.node, row.channel)).collect();
    if names.iter().any(|name| name == pattern) {
        return Ok(vec![pattern.to_owned()]);
    }

    if let Some(silent) = found.forwarded.iter().find(|other| other.node.is_none()) {
        let why = format!("no gateway answers in region {}; nothing was changed", silent.region);
        return Err(CliError::unreachable(why).hint("name the sensor as NODE:CHANNEL"));
    }
    match &names[..] {
        [] => Err(CliError::failed(format!(
            "no sensor matches {pattern}{}",
            selection::suggestions(client, pattern).await
        ))),
        [first, second, ..] if selected.room().is_none() && !pattern.contains(['*', '?', '[']) => {
            let all = if selected.pattern == pattern { format!("*:{pattern}") } else { selected.pattern };
            let why = format!("{pattern} matches both {first} and {second}");
            Err(CliError::usage(why).hint(format!("write {first}, or '{all}' for all")))
        }
        _ => Ok(names),
    }
}

/// Gives a renamed sensor, `NODE:CHANNEL`, the records of its old name, and lists the rules that no longer match it.
///
/// # Errors
/// If it has records, and the rules cannot be changed.
pub(crate) async fn follow_rename(client: &Client, old: &str, new: &str) -> Result<(), CliError> {
    let before = records(client, old).await?;
    let after = records(client, new).await?;
    for rule in before.rules.iter().filter(|rule| !after.rules.contains(rule)) {
        print_note(&format!("the rule {rule} names {old} and not {new}; change it if it should still apply"));
    }

    if before.records.iter().all(|record| after.records.contains(record)) {
        return Ok(());
    }
    if after.records.iter().any(|record| !before.records.contains(record)) {
        print_note(&format!("{new} has other calibration records, which apply in place of those of {old}"));
        return Ok(());
    }

    let tables = before.records.into_iter().map(|record| record_keys(new, &record.into()));
    rules::set_sensor_keys(client, tables).await.map_err(|error| {
        CliError::new(
            error.kind,
            format!("not renamed, since its calibration records cannot be copied: {}", error.message),
        )
    })?;
    print_note(&format!("{new} has the calibration records of {old}"));
    Ok(())
}

/// Warns if a forgotten sensor has a calibration record, which would apply to a new sensor of the same name.
pub(crate) async fn note_record(client: &Client, sensor: &str) {
    if records(client, sensor).await.is_ok_and(|known| is_calibrated(&known)) {
        print_note(&format!(
            "its calibration record still applies. If another sensor takes its place: `sensorctl calibrate {sensor} --replaced`"
        ));
    }
}

/// When a sensor's records last ended because it was replaced.
pub(super) async fn replaced_at(client: &Client, sensor: &str) -> Result<Option<Timestamp>, CliError> {
    let all = records(client, sensor).await?.records;
    let last = all.iter().rfind(|record| record.get("origin").is_some_and(|origin| origin == REPLACED));
    Ok(last.and_then(|record| record.get("date")?.as_str()?.parse().ok()))
}

fn is_calibrated(known: &SensorRecords) -> bool {
    known.records.last().is_some_and(|record| record.get("origin").is_none_or(|origin| origin != REPLACED))
}

async fn records(client: &Client, sensor: &str) -> Result<SensorRecords, CliError> {
    client.get(&endpoints::SENSOR_RECORDS.at(sensor), TIMEOUT).await
}
