//! Parquet files of readings and of estimates, a row for each, that DuckDB, pandas, Spark and others read.
//!
//! Only plain and dictionary encodings are used, which all readers know.

use std::sync::Arc;

use parquet::basic::{Compression, GzipLevel};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, DoubleType, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::parser::parse_message_type;

use sensorctl_series::{Sample, Series, Source};
use sensorctl_values::reading::Quality;
use sensorctl_values::time::Wall;

/// Users' queries depend on these column names: never rename them, and append new columns.
const SCHEMA: &str = "message reading {
    required int64 time (TIMESTAMP(MILLIS, true));
    optional binary region (STRING);
    optional binary gateway (STRING);
    optional binary channel (STRING);
    optional double value;
    optional double sigma;
    optional binary unit (STRING);
    optional binary quality (STRING);
    optional binary note (STRING);
    optional int64 revision;
    optional double calibrated;
}";
const ESTIMATE_SCHEMA: &str = "message estimate {
    required int64 time (TIMESTAMP(MILLIS, true));
    optional binary region (STRING);
    optional binary group (STRING);
    optional binary quantity (STRING);
    optional double value;
    optional double sigma;
    optional binary unit (STRING);
    optional binary quality (STRING);
}";
/// Rows that are read at once, and whose columns are in memory while they are written.
const ROWS: usize = 1 << 17;

/// A reading with its gateway, channel and region.
type Row<'a> = (&'a [ByteArray; 3], &'a Sample, Extras);

/// The columns of a reading that its sample does not have.
#[derive(Default)]
pub(crate) struct Extras {
    pub revision: Option<i64>,
    pub calibrated: Option<f64>,
}

/// The columns of an estimate.
pub(crate) struct EstimateRow<'a> {
    pub time: Wall,
    /// Region, group and quantity.
    pub subject: [&'a str; 3],
    pub value: Option<f64>,
    pub sigma: Option<f64>,
    pub unit: &'a str,
    pub quality: Quality,
}

/// Writes readings as a file, ordered by gateway, channel and time. With one version of this program, the
/// same readings make the same bytes.
pub(crate) fn write_readings<'a>(
    region: &dyn Fn(&Source) -> &'a str,
    samples: &Series,
    extras: &dyn Fn(&Source, &Sample) -> Extras,
) -> Vec<u8> {
    readings_file(region, samples, extras).expect("the columns match the schema, and the writer is in memory")
}

/// Writes estimates as a file.
pub(crate) fn write_estimates(rows: &[EstimateRow<'_>]) -> Vec<u8> {
    estimates_file(rows).expect("the columns match the schema, and the writer is in memory")
}

fn writer(schema: &str) -> Result<SerializedFileWriter<Vec<u8>>> {
    let properties = WriterProperties::builder().set_compression(Compression::GZIP(GzipLevel::default())).build();
    SerializedFileWriter::new(Vec::new(), Arc::new(parse_message_type(schema)?), Arc::new(properties))
}

fn estimates_file(rows: &[EstimateRow<'_>]) -> Result<Vec<u8>> {
    let mut file = writer(ESTIMATE_SCHEMA)?;
    let mut group = file.next_row_group()?;
    column::<Int64Type, _>(&mut group, rows, |row| Some(row.time.as_millis() as i64))?;
    for part in 0..3 {
        column::<ByteArrayType, _>(&mut group, rows, |row| Some(row.subject[part].into()))?;
    }
    column::<DoubleType, _>(&mut group, rows, |row| row.value)?;
    column::<DoubleType, _>(&mut group, rows, |row| row.sigma)?;
    column::<ByteArrayType, _>(&mut group, rows, |row| (!row.unit.is_empty()).then(|| row.unit.into()))?;
    column::<ByteArrayType, _>(&mut group, rows, |row| Some(row.quality.as_str().into()))?;
    group.close()?;
    file.into_inner()
}

fn readings_file<'a>(
    region: &dyn Fn(&Source) -> &'a str,
    samples: &Series,
    extras: &dyn Fn(&Source, &Sample) -> Extras,
) -> Result<Vec<u8>> {
    let mut file = writer(SCHEMA)?;

    let names: Vec<[ByteArray; 3]> = samples
        .keys()
        .map(|source| [source.0.as_str(), &source.1.to_string(), region(source)].map(ByteArray::from))
        .collect();
    let mut all = names
        .iter()
        .zip(samples)
        .flat_map(|(name, (source, samples))| samples.iter().map(move |sample| (name, sample, extras(source, sample))))
        .peekable();

    while all.peek().is_some() {
        let rows: Vec<Row> = all.by_ref().take(ROWS).collect();
        let mut group = file.next_row_group()?;
        column::<Int64Type, _>(&mut group, &rows, |(_, sample, _)| Some(sample.time.as_millis() as i64))?;
        column::<ByteArrayType, _>(&mut group, &rows, |([_, _, region], ..)| Some(region.clone()))?;
        column::<ByteArrayType, _>(&mut group, &rows, |([gateway, ..], ..)| Some(gateway.clone()))?;
        column::<ByteArrayType, _>(&mut group, &rows, |([_, channel, _], ..)| Some(channel.clone()))?;
        column::<DoubleType, _>(&mut group, &rows, |(_, sample, _)| sample.value)?;
        column::<DoubleType, _>(&mut group, &rows, |(_, sample, _)| sample.sigma)?;
        column::<ByteArrayType, _>(&mut group, &rows, |(_, sample, _)| sample.unit.as_deref().map(Into::into))?;
        column::<ByteArrayType, _>(&mut group, &rows, |(_, sample, _)| Some(sample.quality.as_str().into()))?;
        column::<ByteArrayType, _>(&mut group, &rows, |(_, sample, _)| sample.note.as_deref().map(Into::into))?;
        column::<Int64Type, _>(&mut group, &rows, |(.., extras)| extras.revision)?;
        column::<DoubleType, _>(&mut group, &rows, |(.., extras)| extras.calibrated)?;
        group.close()?;
    }

    file.into_inner()
}

/// Writes the next column.
fn column<T: DataType, R>(
    group: &mut SerializedRowGroupWriter<'_, Vec<u8>>,
    rows: &[R],
    value: impl Fn(&R) -> Option<T::T>,
) -> Result<()> {
    let mut values = Vec::with_capacity(rows.len());
    let mut is_present = Vec::with_capacity(rows.len());
    for value in rows.iter().map(value) {
        is_present.push(i16::from(value.is_some()));
        values.extend(value);
    }
    let mut column = group.next_column()?.expect("the schema has a column for each call");
    column.typed::<T>().write_batch(&values, Some(&is_present), None)?;
    column.close()
}

#[cfg(test)]
mod tests {
    use parquet::basic::Encoding;
    use parquet::file::reader::{FileReader, SerializedFileReader};

    use super::*;

    /// Compatibility with other readers is tested by `tools/connect/parquet.py`.
    #[test]
    fn a_file_has_each_reading_in_encodings_that_all_readers_know() {
        let sample = |number: u64| {
            let (time, value) = (Wall::from_millis(number), (number > 0).then(|| (number as f64).sqrt()));
            Sample {
                time,
                value,
                sigma: None,
                unit: Some("°C".into()),
                quality: Quality::Good,
                note: None,
                declared: Default::default(),
            }
        };
        let source = ("gw-1".parse().unwrap(), "küche/temp".parse().unwrap());
        let samples = Series::from([(source, (0..5000).map(sample).collect())]);

        let write = || write_readings(&|_| "main", &samples, &|_, _| Extras::default());
        let bytes = write();
        assert_eq!(bytes, write());

        let file = SerializedFileReader::new(axum::body::Bytes::from(bytes)).unwrap();
        let mut encodings = file.metadata().row_group(0).columns().iter().flat_map(|column| column.encodings());
        assert!(encodings.all(|it| [Encoding::PLAIN, Encoding::RLE, Encoding::RLE_DICTIONARY].contains(&it)));

        let rows: Vec<String> = file.get_row_iter(None).unwrap().map(|row| row.unwrap().to_string()).collect();
        assert_eq!(rows.len(), 5000);
        assert!(
            rows[0].contains(r#"region: "main", gateway: "gw-1", channel: "küche/temp", value: null"#),
            "{}",
            rows[0]
        );
        assert!(rows[4].contains(r#"value: 2.0, sigma: null, unit: "°C", quality: "good", note: null"#), "{}", rows[4]);
    }
}
