//! Calibration records: how a sensor's values are corrected before they are fused.
//!
//! A record is a set of keys of a sensor's rule, so documents carry it and readings stay raw. [`fit`] makes records.
//!
//! Invariant: nothing here changes a record. The numbers here belong to editions 3 to 7, and checkpoints are verified with them.

pub mod date;
pub mod fit;
mod regression;

use crate::edition::Edition;
use crate::partial::{Member, NUMBER_MAX};
use crate::units::Conversion;

/// A sensor's correction, in its own unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Record {
    /// Added after the gain.
    pub offset: f64,
    /// The factor.
    pub gain: f64,
    /// The standard uncertainty of a corrected value against its peers.
    pub scatter: Option<f64>,
    /// The standard uncertainty that corrected values have in common.
    pub shared_sigma: Option<f64>,
    /// The least and the greatest raw value that the record was fitted to.
    pub range: Option<[f64; 2]>,
}

/// The keys of a sensor's rule that are its record.
pub const KEYS: [&str; 7] = ["offset", "gain", "scatter", "shared_sigma", "range", "date", "origin"];
/// The `origin` of the identity record that ends a replaced sensor's calibration.
pub const REPLACED: &str = "sensor replaced";
/// How the `origin` of a record begins that was fitted to a reference, and to the other sensors of a group.
pub const REFERENCE: &str = "reference ";
pub const PEERS: &str = "peers in ";

/// Whether the command `calibrate` writes such an `origin`.
pub fn is_of_command(origin: &str) -> bool {
    origin == REPLACED || origin.starts_with(REFERENCE) || origin.starts_with(PEERS)
}

/// The variance doubles at this distance from the middle of the calibrated range, in range widths.
const DOUBLES_AT: f64 = 0.8;
/// Maximum assumed gain error, however narrow the calibrated range.
const GAIN_ERROR_MAX: f64 = 0.25;
/// Maximum assumed error of the factory gain, which an offset-only record leaves unchanged.
const OWN_GAIN_ERROR_MAX: f64 = 0.05;

impl Record {
    /// A raw value, corrected.
    pub fn correct(&self, raw: f64) -> f64 {
        self.gain * raw + self.offset
    }

    /// This record for a sensor in another unit. `forward` converts to that unit, and `back` from it.
    #[must_use]
    pub fn converted(&self, forward: Conversion, back: Conversion) -> Self {
        Self {
            offset: forward.value(self.correct(back.value(0.0))),
            gain: self.gain,
            scatter: self.scatter.map(|sigma| forward.sigma(sigma)),
            shared_sigma: self.shared_sigma.map(|sigma| forward.sigma(sigma)),
            range: self.range.map(|range| range.map(|end| forward.value(end))),
        }
    }

    /// Whether a raw value is so far outside the calibration data that its variances have doubled.
    pub fn is_extrapolated(&self, raw: f64) -> bool {
        self.range.is_some_and(|[low, high]| (raw - (low + high) / 2.0).abs() > DOUBLES_AT * (high - low))
    }

    /// The member with the corrected `value` and the uncertainties of that value.
    pub(super) fn apply(&self, member: Member, value: Option<f64>, edition: Edition) -> Member {
        let keeps_stated = self.scatter.is_some() && edition >= Edition::DATED_RECORDS;
        let keeps_gain = keeps_stated && edition >= Edition::GROSS_ERRORS && self.gain.abs() < 1.0;
        let scale = |sigma: f64| self.gain.abs() * sigma;
        let at_value = |sigma: f64| member.value.map_or(sigma, |raw| self.sigma_at(sigma, raw, edition));
        let clipped = member.value.zip(value).map(|(raw, value)| (self.correct(raw) - value).min(NUMBER_MAX));
        Member {
            value,
            clipped: clipped.filter(|clipped| *clipped > 0.0 && edition >= Edition::CLIPPED_ERRORS),
            stated_sigma: keeps_stated.then(|| member.sigma.map_or(0.0, scale).min(f64::MAX)),
            gain: keeps_gain.then_some(self.gain.abs()),
            sigma: self.scatter.map(at_value).or(member.sigma.map(scale)).map(|sigma| sigma.min(f64::MAX)),
            step: member.step.map(|step| scale(step).min(f64::MAX)),
            shared_sigma: self.shared_sigma.map(|sigma| at_value(sigma).min(f64::MAX)),
            ..member
        }
    }

    /// Scales `sigma` for this raw value. A fitted line is less certain the farther it is from the middle of its data.
    fn sigma_at(&self, sigma: f64, raw: f64, edition: Edition) -> f64 {
        let Some([low, high]) = self.range else { return sigma };
        let is_offset = self.gain == 1.0 && edition >= Edition::DATED_RECORDS;
        let gain_error = if is_offset { OWN_GAIN_ERROR_MAX } else { GAIN_ERROR_MAX };
        let slope = (sigma / (DOUBLES_AT * (high - low))).min(gain_error * self.gain.abs());
        let more = slope * (raw - (low + high) / 2.0);
        (sigma * sigma + more * more).sqrt()
    }
}

#[cfg(test)]
mod tests;
