//! Rows of the history as CSV, for the API and the command line alike.

use std::borrow::Cow;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::api::history_page::{PageRow, TimeTexts};

/// The columns that readings and summaries share.
pub const HEADER: &str = "time,node,region,channel,value,unit,sigma,quality,note,min,max,last,count\n";

/// The first line, with the further columns of readings or of summaries.
#[doc(hidden)]
pub fn header(has_summaries: bool) -> Vec<u8> {
    let more = if has_summaries { ",summary,excluded,marked,coverage,local_time" } else { ",interval_s,kind" };
    format!("{}{more}\n", HEADER.trim_end()).into_bytes()
}

/// Appends a line for each row, with the further columns of summaries if the zone of their spans is given.
pub fn write(rows: &[PageRow], zone: Option<&TimeZone>, into: &mut Vec<u8>) {
    let mut csv = csv::WriterBuilder::new().has_headers(false).from_writer(into);
    let mut digits = Vec::new();
    let mut times = TimeTexts::default();
    for PageRow { time, value, template: row } in rows {
        let time = times.of(*time);
        let mut write = || {
            let mut number = |csv: &mut csv::Writer<_>, number: Option<f64>| {
                digits.clear();
                number.iter().for_each(|number| serde_json::to_writer(&mut digits, number).expect("a number is JSON"));
                csv.write_field(&digits)
            };
            let text = |csv: &mut csv::Writer<_>, text: Option<&str>| {
                csv.write_field(cell(text.unwrap_or_default()).as_bytes())
            };
            [time, &row.node, &row.region, &row.channel].into_iter().try_for_each(|it| text(&mut csv, Some(it)))?;
            number(&mut csv, *value)?;
            text(&mut csv, row.unit.as_deref())?;
            number(&mut csv, row.sigma)?;
            [Some(&*row.quality), row.note.as_deref()].into_iter().try_for_each(|it| text(&mut csv, it))?;
            [row.min, row.max, row.last].into_iter().try_for_each(|it| number(&mut csv, it))?;
            let count = |count: Option<u64>| count.map(|count| count.to_string()).unwrap_or_default();
            csv.write_field(count(row.count))?;
            let Some(zone) = zone else { return csv.serialize((row.interval_s, row.kind_by_rule.or(row.kind))) };
            text(&mut csv, row.summary.as_deref())?;
            [row.excluded, row.marked].into_iter().try_for_each(|it| csv.write_field(count(it)))?;
            number(&mut csv, row.coverage)?;
            let local = |time: Timestamp| zone.to_datetime(time).strftime("%Y-%m-%d %H:%M:%S").to_string();
            csv.write_record([time.parse().map(local).unwrap_or_default()])
        };
        write().expect("writing to a Vec cannot fail");
    }
}

/// Escapes text for a cell. Control characters are spelled out, and formula-like text gets a leading apostrophe.
fn cell(text: &str) -> Cow<'_, str> {
    // Most cells are empty, or a name or a time that needs no further look.
    let is_printable = |byte: &u8| (b' '..=b'~').contains(byte);
    if text.as_bytes().first().is_none_or(u8::is_ascii_alphanumeric) && text.as_bytes().iter().all(is_printable) {
        return text.into();
    }
    let is_control = |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}');
    let written = |c: char| if is_control(c) { c.escape_default().to_string() } else { c.to_string() };
    let text: Cow<'_, str> = if text.contains(is_control) { text.chars().map(written).collect() } else { text.into() };
    let is_formula = text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    if is_formula && text.parse::<f64>().is_err() { format!("'{text}").into() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::model::HistoryRow;
    use sensorctl_core::time::Wall;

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
