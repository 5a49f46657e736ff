//! Recordings: tables with the columns `timestamp`, `node`, `sensor` and `value`.
//!
//! Their times need no zone, since only the distance between them counts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use sensorctl_config::sources::ReplaySource;
use sensorctl_formats::names::{Names, composed, part};
use sensorctl_formats::value::{NumberError, ParsedValue};
use sensorctl_formats::{table, value};
use sensorctl_values::id::{Channel, NameError};
use sensorctl_values::reading::{Quality, Reading, ReadingError};
use sensorctl_values::time::Wall;

/// The columns that a recording needs.
const COLUMNS: [&str; 4] = ["timestamp", "node", "sensor", "value"];
/// Numbers above this are milliseconds since 1970, others seconds.
const SECONDS_MAX: f64 = 1e11;
/// Larger numbers are not Unix times, but dates without separators.
const MILLIS_MAX: f64 = 1e13;
/// Maximum nodes listed in an error.
const LISTED_MAX: usize = 5;

/// One row that this node plays.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// When it was recorded, in milliseconds since 1970.
    pub recorded_ms: i64,
    /// The channel it is played on.
    pub channel: Channel,
    /// The reading, with the Unix epoch as a placeholder time.
    pub reading: Reading,
    /// The node and its sensor, as the recording names them.
    pub node: String,
    pub sensor: String,
}

/// Reads rows until `take` returns false. Invalid rows are passed to it as errors.
///
/// # Errors
/// If the file cannot be read, has no such header, or has no row for this node.
pub fn read_rows(
    path: &Path,
    config: &ReplaySource,
    mut take: impl FnMut(Result<Row, String>) -> bool,
) -> Result<(), String> {
    let mut names = Names::default();
    let mut is_played = false;
    let mut others = BTreeSet::new();
    table::read(table::Input { path, encoding: config.encoding }, COLUMNS, |line, row| {
        let parsed = parse(&row, config, &mut names).map_err(|why| format!("line {line}: {why}")).transpose();
        is_played |= parsed.is_some();
        if !is_played && !row.is_empty() && others.len() < LISTED_MAX {
            others.insert(row.cells()[1].clone().into_owned());
        }
        parsed.is_none_or(&mut take)
    })?;

    if is_played {
        return Ok(());
    }
    if others.is_empty() {
        return Err("it has a header and no rows".to_owned());
    }

    let configured: Vec<&str> = config.nodes.keys().map(String::as_str).collect();
    let recorded = Vec::from_iter(others);
    Err(format!(
        "no row matches {}, listed in `nodes`; the recording has {}",
        configured.join(", "),
        recorded.join(", ")
    ))
}

/// Looks a name up in a setting, ignoring differences in Unicode normalization.
fn lookup<'a>(setting: &'a BTreeMap<String, String>, name: &str) -> Option<&'a String> {
    let exact = setting.get(name);
    if exact.is_some() || name.is_ascii() {
        return exact;
    }
    setting.iter().find(|(key, _)| composed(key) == name).map(|(_, text)| text)
}

/// Why a row of a recording is skipped.
#[derive(Debug, thiserror::Error)]
enum RowError {
    #[error("{}", .0.for_source())]
    InvalidText(table::InvalidText),
    #[error("its {column} is empty")]
    EmptyColumn { column: &'static str },
    #[error("timestamp {text:?} is not a date and time: write 2026-01-09 06:05:00")]
    Timestamp { text: String },
    /// The error of [`table::Row::number`].
    #[error("{0}")]
    SplitDecimals(String),
    #[error("value {text:?}: {error}")]
    Value { text: String, error: NumberError },
    #[error(transparent)]
    Reading(#[from] ReadingError),
    #[error(transparent)]
    Channel(#[from] NameError),
}

/// The row, or `None` if another node plays it.
fn parse(row: &table::Row<'_, 4>, config: &ReplaySource, names: &mut Names) -> Result<Option<Row>, RowError> {
    row.check_text().map_err(RowError::InvalidText)?;
    let [time, node, sensor, _] = row.cells();
    if row.is_empty() {
        return Ok(None);
    }
    for (column, field) in [("node", &node), ("sensor", &sensor)] {
        if field.is_empty() {
            return Err(RowError::EmptyColumn { column });
        }
    }

    let prefix = if config.nodes.is_empty() {
        part(&node)
    } else {
        match lookup(&config.nodes, &node) {
            Some(prefix) => prefix.clone(),
            None => return Ok(None),
        }
    };

    let recorded_ms = millis(&time).ok_or_else(|| RowError::Timestamp { text: time.to_string() })?;
    let text = row.number(3).map_err(RowError::SplitDecimals)?;
    let unit = lookup(&config.units, &sensor).cloned();
    let at = Wall::from_millis(0);
    let reading = match value::parse(&text).map_err(|error| RowError::Value { text, error })? {
        ParsedValue::Value(value, printed) => Reading { unit: unit.or(printed), ..Reading::new(value, at) },
        ParsedValue::Nothing(word) => Reading {
            value: None,
            quality: Quality::Bad,
            note: Some(format!("the recording says {word:?} in place of a value")),
            unit,
            ..Reading::new(0.0, at)
        },
    };
    reading.check()?;

    let name = if prefix.is_empty() { part(&sensor) } else { format!("{prefix}/{}", part(&sensor)) };
    // Nodes configured with the same prefix count as one node.
    let owner = if config.nodes.is_empty() { &*node } else { &prefix };
    let name = names.apart(&format!("{owner}\n{sensor}"), name);
    let channel = Channel::new(&name)?;
    Ok(Some(Row { recorded_ms, channel, reading, node: node.into_owned(), sensor: sensor.into_owned() }))
}

/// Milliseconds since 1970 of a date and time as loggers write it. One without a zone is taken for UTC.
fn millis(text: &str) -> Option<i64> {
    let text = text.trim_end_matches("UTC").trim_end();
    // A date that starts with the year is read as year/month/day.
    let is_slashed = text.len() >= 10 && text.as_bytes()[4] == b'/' && text.as_bytes()[7] == b'/';
    let text = &*if is_slashed { text.replacen('/', "-", 2) } else { text.to_owned() };
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.as_millisecond());
    }
    if let Ok(time) = text.parse::<DateTime>() {
        return Some(time.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp().as_millisecond());
    }
    let number: f64 = text.parse().ok().filter(|number| (0.0..MILLIS_MAX).contains(number))?;
    Some(if number < SECONDS_MAX { number * 1000.0 } else { number } as i64)
}
