//! The text report of a Berlinger Fridge-tag, which has the minimum, maximum and mean of each day as `key: value` lines.

use std::io::{self, Read};

use crate::text::decode;

/// A report of two months has some 20 kB.
const BYTES_MAX: u64 = 4 << 20;

/// Whether a file begins as a report does.
pub(crate) fn is_report(head: &[u8]) -> bool {
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    line.starts_with(b"Device:") && decode(line).contains("Fridge-tag")
}

/// Converts the report to a long-format table, preserving line numbers. A day's mean is timestamped at noon.
pub(crate) fn to_csv(report: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if report.take(BYTES_MAX).read_to_end(&mut bytes)? as u64 == BYTES_MAX {
        return Err(io::Error::other("it begins as the report of a Fridge-tag, and is too long for one"));
    }
    let text = decode(&bytes);
    let mut csv = csv::Writer::from_writer(Vec::new());
    csv.write_record(["time", "sensor", "value", "unit"])?;
    let mut date = "";
    for line in text.lines().skip(1) {
        let mut pairs = line.trim().split(", ").filter_map(|pair| pair.split_once(": "));
        match pairs.next() {
            Some(("Date", day)) => date = day,
            Some(("Temp unit", unit)) if unit != "C" => {
                return Err(io::Error::other("only reports in °C are read: set the Fridge-tag to that unit"));
            }
            Some((name @ ("Min T" | "Max T" | "Avrg T"), value)) if value.contains(|c: char| c.is_ascii_digit()) => {
                let clock = pairs.next().map_or("12:00", |(_, clock)| clock);
                csv.write_record([&format!("{date} {clock}"), name, value, "°C"])?;
                continue;
            }
            _ => {}
        }
        csv.write_record([""; 4])?;
    }
    csv.into_inner().map_err(csv::IntoInnerError::into_error)
}
