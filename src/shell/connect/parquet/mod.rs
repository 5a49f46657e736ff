//! Parquet files of readings, a row for each, that DuckDB, pandas and others read.
//!
//! ```text
//! PAR1
//! row groups     for each column a dictionary, if it has one, and all its values: see `column`
//! description    names and kinds of columns, and where everything is
//! its length, PAR1
//! ```
//!
//! Written by hand: the crate for this takes 1.2 MB of the program, and its bytes may change with each version.
//!
//! Invariant: the same readings make the same bytes on every gateway.

mod column;
mod encode;
mod thrift;
#[cfg(test)]
mod tests;

use column::{Values, chunk, schema};
use sensorctl_core::id::NodeId;
use sensorctl_core::series::{Sample, Series};
use thrift::{Kind, Struct};

const MAGIC: &[u8] = b"PAR1";
/// Rows that are read at once, and whose columns are in memory while they are written.
const ROWS: usize = 1 << 17;

/// A reading, and what it is of.
struct Row<'a> {
    gateway: &'a NodeId,
    channel: &'a str,
    sample: &'a Sample,
}

/// A column, and how it is made.
struct Column {
    name: &'static str,
    values: for<'a> fn(&'a str, &[Row<'a>]) -> Values<'a>,
}

/// Users have these names in their queries: they stay, and new ones come last.
const COLUMNS: [Column; 9] = [
    Column {
        name: "time",
        values: |_, rows| Values::Times(rows.iter().map(|row| row.sample.time.as_millis() as i64).collect()),
    },
    Column { name: "region", values: |region, rows| texts(rows, |_| Some(region)) },
    Column { name: "gateway", values: |_, rows| texts(rows, |row| Some(row.gateway.as_str())) },
    Column { name: "channel", values: |_, rows| texts(rows, |row| Some(row.channel)) },
    Column { name: "value", values: |_, rows| Values::Numbers(rows.iter().map(|row| row.sample.value).collect()) },
    Column { name: "sigma", values: |_, rows| Values::Numbers(rows.iter().map(|row| row.sample.sigma).collect()) },
    Column { name: "unit", values: |_, rows| texts(rows, |row| row.sample.unit.as_deref()) },
    Column { name: "quality", values: |_, rows| texts(rows, |row| Some(row.sample.quality.as_str())) },
    Column { name: "note", values: |_, rows| texts(rows, |row| row.sample.note.as_deref()) },
];

fn texts<'a>(rows: &[Row<'a>], text: impl Fn(&Row<'a>) -> Option<&'a str>) -> Values<'a> {
    Values::Texts(rows.iter().map(text).collect())
}

/// Writes the readings of a region as a file, ordered by gateway, channel and time.
pub fn write(region: &str, samples: &Series) -> Vec<u8> {
    let names: Vec<String> = samples.keys().map(|(_, channel)| channel.to_string()).collect();
    let mut rows = samples.iter().zip(&names).flat_map(|(((gateway, _), samples), channel)| {
        samples.iter().map(move |sample| Row { gateway, channel, sample })
    });
    let (mut file, mut groups, mut count) = (MAGIC.to_vec(), Vec::new(), 0);
    loop {
        let rows: Vec<Row> = rows.by_ref().take(ROWS).collect();
        if rows.is_empty() {
            break;
        }
        count += rows.len();
        groups.push(group(&mut file, region, &rows));
    }
    let columns = COLUMNS.iter().map(|column| schema(column.name, &(column.values)(region, &[])));
    let root = Struct::default().text(4, b"reading").int32(5, COLUMNS.len());
    let description = Struct::default()
        .int32(1, 2)
        .list(2, Kind::Struct, [root.finish()].into_iter().chain(columns))
        .int64(3, count)
        .list(4, Kind::Struct, groups)
        .text(6, b"sensorctl")
        // Least and greatest values are by the usual order of each type.
        .list(7, Kind::Struct, COLUMNS.iter().map(|_| Struct::default().nested(1, Struct::default()).finish()))
        .finish();
    file.extend_from_slice(&description);
    file.extend_from_slice(&(description.len() as u32).to_le_bytes());
    file.extend_from_slice(MAGIC);
    file
}

/// Writes rows, and returns their description.
fn group(file: &mut Vec<u8>, region: &str, rows: &[Row]) -> Vec<u8> {
    let begin = file.len();
    let (mut chunks, mut whole) = (Vec::new(), 0);
    for column in &COLUMNS {
        let (description, bytes) = chunk(file, column.name, &(column.values)(region, rows));
        chunks.push(description);
        whole += bytes;
    }
    Struct::default()
        .list(1, Kind::Struct, chunks)
        .int64(2, whole)
        .int64(3, rows.len())
        .int64(5, begin)
        .int64(6, file.len() - begin)
        .finish()
}
