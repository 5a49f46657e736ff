//! Rows of the history as CSV, for the API and the command line alike.

use std::borrow::Cow;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::history_page::{PageRow, TimeTexts};
use crate::kinds::SummaryKind;
use crate::model::PastEstimate;

/// The columns that readings and summaries share.
pub const HEADER: &str = "time,node,region,channel,value,unit,sigma,quality,note,min,max,last,count\n";

/// The first line, with the further columns of readings or of summaries.
pub fn header(has_summaries: bool) -> Vec<u8> {
    let more = if has_summaries { ",summary,excluded,marked,coverage,local_time" } else { ",interval_s,kind" };
    format!("{}{more}\n", HEADER.trim_end()).into_bytes()
}

/// Appends a line for each row, with the further columns of summaries if the zone of their spans is given.
pub fn write(rows: &[PageRow], zone: Option<&TimeZone>, into: &mut Vec<u8>) {
    let mut csv = csv::WriterBuilder::new().has_headers(false).from_writer(into);
    let mut digits = Vec::new();
    let mut times = TimeTexts::default();
    for row in rows {
        write_row(&mut csv, row, times.of(row.time), zone, &mut digits).expect("writing to a Vec cannot fail");
    }
}

/// Appends the line of an estimate.
pub fn write_past_estimate(past: &PastEstimate, into: &mut Vec<u8>) {
    let mut csv = csv::WriterBuilder::new().has_headers(false).buffer_capacity(256).from_writer(into);
    write_estimate(&mut csv, past, &mut Vec::new()).expect("writing to a Vec cannot fail");
}

/// The columns of estimates have the names of those of `sensorctl fuse --since -o csv`.
pub const ESTIMATES_HEADER: &str = "time,quantity,group,label,region,unit,status,\
                                           value,sigma,interval_low,interval_high,sensors_min,sensors_max,n,used\n";

fn write_estimate(csv: &mut Writer<'_>, past: &PastEstimate, digits: &mut Vec<u8>) -> csv::Result<()> {
    let row = &past.estimate;
    for text in [past.time.as_str(), &row.quantity, &row.group] {
        write_text(csv, Some(text))?;
    }
    for text in [&row.label, &row.region, &row.unit] {
        write_text(csv, text.as_deref())?;
    }
    write_text(csv, Some(row.status.as_str()))?;

    let (low, high) = row.interval.unzip();
    for number in [row.value, row.sigma, low, high, past.sensors_min, past.sensors_max] {
        write_number(csv, number, digits)?;
    }
    csv.write_record([row.n.to_string(), row.used.to_string()])
}

type Writer<'a> = csv::Writer<&'a mut Vec<u8>>;

/// Writes one line. `digits` is a buffer that all numbers share.
fn write_row(
    csv: &mut Writer<'_>,
    PageRow { value, template: row, .. }: &PageRow,
    time: &str,
    zone: Option<&TimeZone>,
    digits: &mut Vec<u8>,
) -> csv::Result<()> {
    for text in [time, &row.node, &row.region, &row.channel] {
        write_text(csv, Some(text))?;
    }
    write_number(csv, *value, digits)?;
    write_text(csv, row.unit.as_deref())?;
    write_number(csv, row.sigma, digits)?;
    write_text(csv, Some(row.quality.as_str()))?;
    write_text(csv, row.note.as_deref())?;
    for number in [row.min, row.max, row.last] {
        write_number(csv, number, digits)?;
    }
    write_count(csv, row.count)?;

    let Some(zone) = zone else { return csv.serialize((row.interval_s, row.kind_by_rule.or(row.kind))) };

    write_text(csv, row.summary.as_ref().map(SummaryKind::as_str))?;
    write_count(csv, row.excluded)?;
    write_count(csv, row.marked)?;
    write_number(csv, row.coverage, digits)?;
    let local_time =
        time.parse().map(|time: Timestamp| zone.to_datetime(time).strftime("%Y-%m-%d %H:%M:%S").to_string());
    csv.write_record([local_time.unwrap_or_default()])
}

fn write_text(csv: &mut Writer<'_>, text: Option<&str>) -> csv::Result<()> {
    csv.write_field(cell(text.unwrap_or_default()).as_bytes())
}

fn write_number(csv: &mut Writer<'_>, number: Option<f64>, digits: &mut Vec<u8>) -> csv::Result<()> {
    digits.clear();
    if let Some(number) = number {
        serde_json::to_writer(&mut *digits, &number).expect("a number is JSON");
    }
    csv.write_field(digits)
}

fn write_count(csv: &mut Writer<'_>, count: Option<u64>) -> csv::Result<()> {
    csv.write_field(count.map(|count| count.to_string()).unwrap_or_default())
}

/// Escapes text for a cell. Control characters are spelled out, and formula-like text gets a leading apostrophe.
fn cell(text: &str) -> Cow<'_, str> {
    // Most cells are empty, or a name or a time that needs no further look.
    if text.as_bytes().first().is_none_or(u8::is_ascii_alphanumeric)
        && text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
    {
        return text.into();
    }

    let text: Cow<'_, str> = if text.contains(is_control) {
        text.chars().map(|c| if is_control(c) { c.escape_default().to_string() } else { c.to_string() }).collect()
    } else {
        text.into()
    };

    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    if is_formula && text.parse::<f64>().is_err() { format!("'{text}").into() } else { text }
}

/// Includes Unicode's line separators and the characters that change the direction of text.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{EstimateRow, HistoryRow};
    use sensorctl_values::time::Wall;

    #[test]
    fn an_estimate_has_a_cell_for_each_column_and_no_value_stays_empty() {
        let (group, label, status) = ("hall".into(), Some("=A1, B".into()), "ok".into());
        let estimate = EstimateRow { group, label, status, interval: Some((1.0, 2.5)), n: 3, ..EstimateRow::default() };
        let past = PastEstimate { time: "T".into(), estimate, sensors_min: Some(-4.0), sensors_max: None };
        let mut text = Vec::new();
        write_past_estimate(&past, &mut text);
        assert_eq!(String::from_utf8(text).unwrap(), "T,,hall,\"'=A1, B\",,,ok,,,1.0,2.5,-4.0,,3,0\n");
        assert_eq!(ESTIMATES_HEADER.split(',').count(), 15);
    }

    #[test]
    fn numbers_are_exact_and_texts_stay_texts() {
        let (unit, note) = (Some("=1+1".into()), Some("a, b\n".into()));
        let row = HistoryRow { value: Some(-0.1 - 0.2), unit, note, count: Some(2), ..HistoryRow::default() };
        let mut text = Vec::new();
        write(&[PageRow::new(Wall::default(), row)], None, &mut text);
        assert_eq!(
            String::from_utf8(text).unwrap(),
            "1970-01-01T00:00:00.000Z,,,,-0.30000000000000004,'=1+1,,,\"a, b\\n\",,,,2,,\n"
        );
    }
}
