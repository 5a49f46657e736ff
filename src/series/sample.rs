//! A reading in a history.

use smol_str::SmolStr;

use super::bits::{Reader, Writer};
use super::directory::Label;
use super::payload::{Labels, Record};
use super::{Dated, Declared, SeriesError, numbers};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// A sensor's reading at one time. The fields are those of [`Reading`], without the ones that only fusion needs.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// When the sensor was read.
    pub time: Wall,
    /// What it measured, in `unit`.
    pub value: Option<f64>,
    /// Standard uncertainty of the value, in `unit`.
    pub sigma: Option<f64>,
    /// Unit as people write it.
    pub unit: Option<SmolStr>,
    /// Whether the source considered the value valid.
    pub quality: Quality,
    /// Why the quality is not good.
    pub note: Option<SmolStr>,
    /// The interval, the kind and the quantity of its sensor at that time.
    pub declared: Declared,
}

impl Sample {
    /// The note of a tombstone, which replaces a sample that a correction has struck out.
    pub const STRUCK_NOTE: &str = "struck out by a correction";

    /// The tombstone for the sample at this time. The block with the original is unchanged.
    pub fn struck(time: Wall) -> Self {
        let note = Some(Self::STRUCK_NOTE.into());
        Self { time, value: None, sigma: None, unit: None, quality: Quality::Bad, note, declared: Declared::default() }
    }

    /// A tombstone for the history of a gateway that is gone. It is stored in a different chain than the reading, so it
    /// overrides the reading regardless of merge order.
    pub fn struck_for_good(time: Wall) -> Self {
        Self { sigma: Some(0.0), ..Self::struck(time) }
    }

    pub(super) fn is_permanent_tombstone(&self) -> bool {
        self.sigma.is_some() && self.is_struck()
    }

    /// True if this sample is a tombstone. After [`resolve`](super::resolve), it has the value that it strikes out.
    pub fn is_struck(&self) -> bool {
        self.quality == Quality::Bad && self.note.as_deref() == Some(Self::STRUCK_NOTE)
    }
}

impl From<&Reading> for Sample {
    #[inline]
    fn from(reading: &Reading) -> Self {
        Self {
            time: reading.time,
            value: reading.value,
            sigma: reading.sigma,
            unit: reading.unit.as_deref().map(SmolStr::new),
            quality: reading.quality,
            note: reading.note.as_deref().map(SmolStr::new),
            declared: Declared::of(reading),
        }
    }
}

impl Dated for Sample {
    #[inline]
    fn time(&self) -> Wall {
        self.time
    }
}

impl Record for Sample {
    const KIND: u8 = 0;

    #[inline]
    fn label(&self) -> Label<&str> {
        Label {
            unit: self.unit.as_deref(),
            note: self.note.as_deref(),
            has_value: self.value.is_some(),
            has_sigma: self.sigma.is_some(),
            quality: self.quality,
        }
    }

    #[inline]
    fn blank(time: Wall, label: &Label<SmolStr>) -> Self {
        Self {
            time,
            value: label.has_value.then_some(0.0),
            sigma: label.has_sigma.then_some(0.0),
            unit: label.unit.clone(),
            quality: label.quality,
            note: label.note.clone(),
            declared: Declared::default(),
        }
    }

    #[inline]
    fn declared(&self) -> Declared {
        self.declared
    }

    #[inline]
    fn declare(&mut self, declared: Declared) {
        self.declared = declared;
    }

    fn put_numbers(samples: &[Self], bits: &mut Writer) {
        numbers::put(&[samples.iter().filter_map(|sample| sample.value).collect()], bits);
        numbers::put(&[samples.iter().filter_map(|sample| sample.sigma).collect()], bits);
    }

    fn take_numbers(samples: &mut [Self], labels: &Labels<'_>, bits: &mut Reader) -> Result<(), SeriesError> {
        let [values] = numbers::take(bits, &labels.window_of(|label| label.has_value))?;
        let [sigmas] = numbers::take(bits, &labels.window_of(|label| label.has_sigma))?;

        for (slot, value) in samples.iter_mut().filter_map(|sample| sample.value.as_mut()).zip(values) {
            *slot = value;
        }
        for (slot, sigma) in samples.iter_mut().filter_map(|sample| sample.sigma.as_mut()).zip(sigmas) {
            *slot = sigma;
        }
        Ok(())
    }
}
