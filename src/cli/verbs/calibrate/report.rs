//! What `calibrate` and `sensors` show of calibration records.

use serde::Serialize;

use crate::error::CliError;
use crate::print::output;
use crate::print::output::{Column, Format, number, or_dash, print_note, text, two_digits, wide};
use sensorctl_api::calibrations::CalibrationRow;
use sensorctl_fusion::params::SensorRule;

/// The result of `calibrate`.
#[derive(Serialize)]
pub(super) struct Report {
    pub schema: &'static str,
    pub since: String,
    pub until: String,
    /// The length of the spans whose means are compared.
    pub every_ms: i64,
    /// The reference; null if the sensors are compared with their peers.
    pub against: Option<String>,
    pub sensors: Vec<SensorRow>,
    /// Errors of the sensors' mean against the reference.
    pub mean: Option<Errors>,
}

/// The fit of one sensor, in its own unit.
#[derive(Serialize)]
pub(super) struct SensorRow {
    pub sensor: String,
    pub unit: Option<String>,
    /// The number of spans that were compared.
    pub spans: Option<usize>,
    /// Its `[[fusion.sensor]]` table, if it gets one.
    pub record: Option<SensorRule>,
    pub errors: Option<Errors>,
    /// Why the sensor gets no record.
    pub note: Option<String>,
}

/// Root mean square errors.
#[derive(Serialize)]
pub(super) struct Errors {
    pub raw: f64,
    pub cross_validated: f64,
    pub unit: Option<String>,
}

const COLUMNS: &[Column<SensorRow>] = &[
    text("sensor", |row| row.sensor.clone()),
    number("gain", |row| or_dash(row.record.as_ref().and_then(|rule| rule.gain))),
    number("offset", |row| or_dash(row.record.as_ref().and_then(|rule| rule.offset))),
    number("raw error", |row| or_dash(row.errors.as_ref().map(|errors| two_digits(errors.raw)))),
    number("cross-validated", |row| or_dash(row.errors.as_ref().map(|errors| two_digits(errors.cross_validated)))),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
    wide(number("spans", |row| or_dash(row.spans))),
    text("note", |row| row.note.clone().unwrap_or_default()),
];

impl Report {
    pub(super) fn print(&self, format: Format) -> Result<(), CliError> {
        output::print(format, self, &self.sensors, COLUMNS)?;
        match (&self.mean, &self.against) {
            _ if !format.is_for_people() || self.sensors.iter().all(|row| row.record.is_none()) => {}
            (Some(Errors { raw, cross_validated, unit }), Some(against)) => {
                let [raw, corrected] = [*raw, *cross_validated].map(|error| amount(two_digits(error), unit.as_deref()));
                print_note(&format!("error of their mean against {against}: {raw} raw, {corrected} cross-validated"));
            }
            _ => print_note(
                "errors are against the mean of the peers: a bias that they all share is not corrected. Use \
                 --against with a reference sensor to remove it",
            ),
        }
        Ok(())
    }
}

/// A sensor's record and whether it is valid, on one line.
pub(crate) fn describe(row: &CalibrationRow) -> String {
    let provenance: Vec<&str> = [&row.date, &row.origin].into_iter().flatten().map(String::as_str).collect();
    let provenance = if provenance.is_empty() { String::new() } else { format!(" ({})", provenance.join(", ")) };
    let state = match (&row.note, row.holds) {
        (Some(note), false) => format!("; NO LONGER HOLDS: {note}. `sensorctl calibrate` renews it"),
        (Some(note), true) => format!("; {note}"),
        (None, _) => String::new(),
    };
    let offset = amount(row.offset, row.unit.as_deref());
    format!("{}:{} is calibrated: gain {}, offset {offset}{provenance}{state}", row.node, row.channel, row.gain)
}

fn amount(value: f64, unit: Option<&str>) -> String {
    unit.map_or_else(|| value.to_string(), |unit| format!("{value} {unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_no_longer_holds_says_why_and_what_to_do() {
        let (node, channel, unit) = ("gw-1".into(), "a/temp".into(), Some("°C".into()));
        let row =
            CalibrationRow { node, channel, unit, offset: -0.7, gain: 1.0, holds: true, ..CalibrationRow::default() };
        assert_eq!(describe(&row), "gw-1:a/temp is calibrated: gain 1, offset -0.7 °C");
        let (date, note) = (Some("2026-01-02".into()), Some("drift: 2 °C above the others for 6 h".into()));
        let text = describe(&CalibrationRow { date, note, holds: false, ..row });
        assert!(
            text.contains("°C (2026-01-02); NO LONGER HOLDS: drift: 2 °C") && text.ends_with("renews it"),
            "{text}"
        );
    }
}
