//! Samples as released versions have them. Programs build them field by field, so they cannot get the new fields.

use std::collections::BTreeMap;

use smol_str::SmolStr;

use crate::id::{Channel, NodeId};
use crate::reading::{Quality, Reading};
use crate::series as current;
use crate::time::Wall;

pub use crate::series::*;
pub use rows::rows;

pub mod rows {
    pub use crate::series::rows::*;

    /// See [`crate::series::rows()`].
    pub fn rows(samples: &[super::Sample], span: Span) -> Vec<Row> {
        crate::series::rows(&super::to_current(samples), span)
    }
}

/// A [`current::Sample`] without what its source has declared.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    pub time: Wall,
    pub value: Option<f64>,
    pub sigma: Option<f64>,
    pub unit: Option<SmolStr>,
    pub quality: Quality,
    pub note: Option<SmolStr>,
}

/// Samples of each channel.
pub type Series = BTreeMap<Source, Vec<Sample>>;

/// See [`current::Picker`].
pub struct Picker<W>(current::Picker<W>);

impl<W: FnMut(&NodeId, &Channel) -> bool> Picker<W> {
    /// See [`current::Picker::new`].
    pub fn new(wanted: W) -> Self {
        Self(current::Picker::new(wanted))
    }

    /// See [`unpack`].
    pub fn unpack(&mut self, bytes: &[u8]) -> Result<Series, SeriesError> {
        self.0.unpack(bytes).map(from_current)
    }
}

/// See [`current::pack`].
pub fn pack(series: &Series) -> Vec<u8> {
    current::pack(&series.iter().map(|(source, samples)| (source.clone(), to_current(samples))).collect())
}

/// See [`current::unpack`].
pub fn unpack(bytes: &[u8], wanted: impl FnMut(&NodeId, &Channel) -> bool) -> Result<Series, SeriesError> {
    current::unpack(bytes, wanted).map(from_current)
}

impl From<current::Sample> for Sample {
    fn from(current::Sample { time, value, sigma, unit, quality, note, .. }: current::Sample) -> Self {
        Self { time, value, sigma, unit, quality, note }
    }
}

impl From<&Reading> for Sample {
    fn from(reading: &Reading) -> Self {
        current::Sample::from(reading).into()
    }
}

impl Dated for Sample {
    fn time(&self) -> Wall {
        self.time
    }
}

fn to_current(samples: &[Sample]) -> Vec<current::Sample> {
    let converted = samples.iter().cloned().map(|Sample { time, value, sigma, unit, quality, note }| current::Sample {
        time,
        value,
        sigma,
        unit,
        quality,
        note,
        declared: Declared::default(),
    });
    converted.collect()
}

fn from_current(series: current::Series) -> Series {
    series.into_iter().map(|(source, samples)| (source, samples.into_iter().map(Into::into).collect())).collect()
}
