//! A reading: a sensor's value, uncertainty and time.

pub mod fault;
pub mod json;
pub mod note;
pub mod plain;
pub mod row;
pub mod usual;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::reading::note::Note;
use crate::time::Wall;

/// The latest reading of one channel.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reading {
    /// The measured value in `unit`; finite. Absent when the source failed (quality `bad`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<f64>,
    /// Unit as people write it: `°C`, `%`, `hPa`, `MiB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty (one sigma) in `unit`; finite and not negative. Absent when the source states none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// Whether the source considers the value valid.
    #[serde(default, skip_serializing_if = "Quality::is_good")]
    pub quality: Quality,
    /// Why the quality is not good, for people; at most [`NOTE_BYTES_MAX`] bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// When the sensor was read: milliseconds since the Unix epoch by its gateway's clock.
    pub time: Wall,
    /// The smallest difference between values that the sensor has shown, in `unit`: it measures in such steps. Absent
    /// until its gateway knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<f64>,
    /// The measuring device, if several gateways may receive it; at most [`DEVICE_BYTES_MAX`] bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<Arc<str>>,
    /// True for metrics of the gateway's own machine, such as CPU temperature.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub machine: bool,
    /// The longest time between two readings of a healthy sensor, in seconds, if it reports rarely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
    /// What is measured, if the channel's name does not say; at most [`UNIT_BYTES_MAX`] bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<Arc<str>>,
    /// For a failed poll: the time until the next one, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_s: Option<u32>,
    /// For a value that is uncertain only because it was queued: the most by which `time` is too late, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_s: Option<u32>,
    /// For an on/off value that a bridge has merged from its cache into a later report: when it first came from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached_since: Option<Wall>,
    /// What its values stand for, if a profile or an announcement says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meaning: Option<Meaning>,
    /// How the history summarizes the sensor's values, if a profile or an import says so. Only the history of the
    /// sensor's own gateway needs it, so it is not sent to others.
    #[serde(skip)]
    pub kind: Option<SeriesKind>,
    /// For a line of a file that is read again after a restart: when it was first read. It is not sent to others.
    #[serde(skip)]
    pub first_read: Option<Wall>,
}

/// What a sensor's values stand for. Outputs describe the sensor by it, and estimates do not depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Meaning {
    /// 1 is an open door or window.
    Open,
    /// 1 is a closed door or window.
    Closed,
    /// 1 is a leak.
    Wet,
    /// A total that rises until it is reset.
    Total,
    /// None of these, whatever its unit suggests. Also stands for the words of later versions.
    #[serde(other)]
    Other,
}

/// What a source can declare about how a sensor's values add up over time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SeriesKind {
    /// A level, such as the charge of a battery.
    Amount,
    /// A total that rises until it is reset.
    Counter,
    /// The amount of each interval.
    Sum,
}

/// Longest note, in bytes.
pub const NOTE_BYTES_MAX: usize = 200;
/// Longest unit, in bytes.
pub const UNIT_BYTES_MAX: usize = 32;
/// Longest name of a device, in bytes.
pub const DEVICE_BYTES_MAX: usize = 64;

/// Whether a source considers a value valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Quality {
    /// Measured as usual.
    #[default]
    Good,
    /// Measured, but the source doubts it (out of range, late, diagnosed as faulty).
    Uncertain,
    /// Not measured: the source failed. The value, if there is one, is the last good one.
    Bad,
}

impl Quality {
    /// True for [`Quality::Good`].
    pub fn is_good(&self) -> bool {
        *self == Self::Good
    }

    /// Whether the value of a reading with this quality and `note` counts in its sensor's history, outputs and alarms.
    ///
    /// It does under a statistical mark (`drift`, `spike`, `noise`), which may be a true local change.
    #[inline]
    pub fn is_usable(self, note: Option<&str>) -> bool {
        match self {
            Self::Good => true,
            Self::Uncertain => note.map(Note::parse).is_some_and(Note::is_statistical),
            Self::Bad => false,
        }
    }

    /// The word used on the wire and on the screen.
    #[inline]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Uncertain => "uncertain",
            Self::Bad => "bad",
        }
    }
}

/// Why a reading was refused. Nothing was stored; the source or client must correct it.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ReadingError {
    /// Not a number, or infinite.
    #[error("{field} is {value}; it must be a finite number")]
    NotFinite { field: &'static str, value: f64 },
    /// A negative uncertainty.
    #[error("sigma is {0}; it must not be negative")]
    NegativeSigma(f64),
    /// A negative step.
    #[error("step is {0}; it must not be negative")]
    NegativeStep(f64),
    /// Good quality without a value.
    #[error("a reading of quality good needs a value; one of quality bad says that its source gave none")]
    NoValue,
    /// Unit or note over its bound.
    #[error("{field} has {len} bytes; at most {max} are allowed")]
    TooLong { field: &'static str, len: usize, max: usize },
}

impl Reading {
    /// A good reading of `value` at `time`, without unit or stated uncertainty.
    pub fn new(value: f64, time: Wall) -> Self {
        Self {
            value: Some(value),
            unit: None,
            sigma: None,
            quality: Quality::Good,
            note: None,
            time,
            step: None,
            device: None,
            machine: false,
            interval_s: None,
            quantity: None,
            retry_s: None,
            queued_s: None,
            cached_since: None,
            meaning: None,
            kind: None,
            first_read: None,
        }
    }

    /// The raw value, unless it is known to be invalid. See [`Quality::is_usable`].
    #[inline]
    pub fn usable_value(&self) -> Option<f64> {
        if self.quality.is_usable(self.note.as_deref()) { self.value } else { None }
    }

    /// Whether a bridge may have repeated it from its cache.
    pub fn may_be_cached(&self) -> bool {
        self.note.as_deref() == Some(note::CACHED)
    }

    /// Whether its value is one that a DS18B20 gives in place of a measurement: 85 or -127 °C. The diagnosis decides
    /// whether the value is true.
    pub fn may_be_error_code(&self) -> bool {
        let is_one_of =
            |codes: [f64; 2]| self.value.is_some_and(|value| codes.iter().any(|code| (value - code).abs() < 1e-4));
        let may_be_in = |scale: char| self.unit.as_ref().is_none_or(|unit| unit.ends_with(scale));
        (is_one_of([85.0, -127.0]) && may_be_in('C')) || (is_one_of([185.0, -196.6]) && may_be_in('F'))
    }

    /// Checks the constraints that the types cannot express.
    pub fn check(&self) -> Result<(), ReadingError> {
        for (field, value) in [("value", self.value), ("sigma", self.sigma), ("step", self.step)] {
            if let Some(value) = value.filter(|v| !v.is_finite()) {
                return Err(ReadingError::NotFinite { field, value });
            }
        }
        if let Some(sigma) = self.sigma.filter(|s| *s < 0.0) {
            return Err(ReadingError::NegativeSigma(sigma));
        }
        if let Some(step) = self.step.filter(|s| *s < 0.0) {
            return Err(ReadingError::NegativeStep(step));
        }
        if self.quality.is_good() && self.value.is_none() {
            return Err(ReadingError::NoValue);
        }
        let texts = [
            ("unit", self.unit.as_deref(), UNIT_BYTES_MAX),
            ("note", self.note.as_deref(), NOTE_BYTES_MAX),
            ("device", self.device.as_deref(), DEVICE_BYTES_MAX),
            ("quantity", self.quantity.as_deref(), UNIT_BYTES_MAX),
        ];
        for (field, text, max) in texts {
            if let Some(len) = text.map(str::len).filter(|len| *len > max) {
                return Err(ReadingError::TooLong { field, len, max });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uncertainty_of_zero_and_texts_up_to_their_bounds_are_taken_and_no_longer_ones() {
        let (unit, note) = (Some("u".repeat(UNIT_BYTES_MAX)), Some("n".repeat(NOTE_BYTES_MAX)));
        let exact = Reading { sigma: Some(0.0), unit, note, ..Reading::new(1.0, Wall::from_millis(1)) };
        assert_eq!(exact.check(), Ok(()));
        let long = Reading { note: Some("n".repeat(NOTE_BYTES_MAX + 1)), ..exact.clone() };
        assert!(matches!(long.check(), Err(ReadingError::TooLong { field: "note", .. })));
        let long = Reading { unit: Some("u".repeat(UNIT_BYTES_MAX + 1)), ..exact };
        assert!(matches!(long.check(), Err(ReadingError::TooLong { field: "unit", .. })));
    }

    #[test]
    fn a_reading_that_is_no_number_is_refused() {
        let mut reading = Reading::new(f64::NAN, Wall::from_millis(1));
        assert!(matches!(reading.check(), Err(ReadingError::NotFinite { field: "value", .. })));
        reading.value = Some(1.0);
        reading.sigma = Some(-0.1);
        assert_eq!(reading.check(), Err(ReadingError::NegativeSigma(-0.1)));
        reading.sigma = None;
        assert_eq!(reading.check(), Ok(()));
        reading.value = None;
        assert_eq!(reading.check(), Err(ReadingError::NoValue));
    }

    #[test]
    fn a_statistical_mark_keeps_the_value_and_an_invalid_reading_has_none() {
        let usable = |quality: Quality, note: &str| {
            Reading { quality, note: Some(note.into()), ..Reading::new(44.0, Wall::from_millis(1)) }.usable_value()
        };
        for note in ["drift: 19 °C above the others", "spike: from 24 to 44 °C", "noise"] {
            assert_eq!([usable(Quality::Uncertain, note), usable(Quality::Bad, note)], [Some(44.0), None]);
        }
        for note in ["range: above 40 °C", "stuck: for 2 h", "battery: low", "drifting buoy", ""] {
            assert_eq!([usable(Quality::Uncertain, note), usable(Quality::Good, note)], [None, Some(44.0)]);
        }
    }

    #[test]
    fn a_plain_reading_is_short_on_the_wire() {
        let reading = Reading { unit: Some("°C".into()), ..Reading::new(21.5, Wall::from_millis(1_700_000_000_000)) };
        assert_eq!(serde_json::to_string(&reading).unwrap(), r#"{"value":21.5,"unit":"°C","time":1700000000000}"#);
    }
}
