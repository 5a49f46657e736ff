//! Calibration records: how a sensor's values are corrected before they are fused.
//!
//! A record is a set of keys of a sensor's rule, so documents carry it and readings stay raw. [`fit`] makes records.
//!
//! Invariant: nothing here changes a record. The numbers here belong to editions 3 and 4, and checkpoints are verified with them.

pub mod date;
pub mod fit;
mod regression;
pub(super) mod scale;

use crate::fusion::params::{Edition, SensorRule};
use crate::fusion::partial::{Member, NUMBER_MAX};
use crate::fusion::units::Conversion;
use crate::spelling::check_label;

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
    /// The least and the greatest raw value that it was made with.
    pub range: Option<[f64; 2]>,
}

/// The keys of a sensor's rule that are its record.
pub const KEYS: [&str; 7] = ["offset", "gain", "scatter", "shared_sigma", "range", "date", "origin"];
/// The `origin` of the record that corrects nothing, with which those of a replaced sensor end.
pub const REPLACED: &str = "sensor replaced";

/// A variance has doubled at this many widths of the range from its middle.
const DOUBLES_AT: f64 = 0.8;
/// However narrow the range was, a gain is not taken to be wrong by more than this.
const GAIN_ERROR_MAX: f64 = 0.25;
/// The same for the gain that a sensor was made with, which an offset alone leaves as it is.
const OWN_GAIN_ERROR_MAX: f64 = 0.05;

impl Record {
    /// The record of a rule.
    pub fn of(rule: &SensorRule) -> Self {
        let SensorRule { scatter, shared_sigma, range, .. } = *rule;
        Self { offset: rule.offset.unwrap_or(0.0), gain: rule.gain.unwrap_or(1.0), scatter, shared_sigma, range }
    }

    /// The rule that gives it to `sensors`.
    pub fn to_rule(&self, sensors: String) -> SensorRule {
        let Self { offset, gain, scatter, shared_sigma, range } = *self;
        SensorRule {
            sensors,
            offset: Some(offset),
            gain: Some(gain),
            scatter,
            shared_sigma,
            range,
            ..SensorRule::default()
        }
    }

    /// Checks the keys of a rule that belong to a record.
    pub(super) fn check(rule: &SensorRule) -> Result<(), String> {
        let Self { offset, gain, scatter, shared_sigma, range } = Self::of(rule);
        let has_details = scatter.or(shared_sigma).is_some() || range.is_some();
        if !rule.has_record() && (has_details || rule.date.is_some() || rule.origin.is_some()) {
            let keys = "scatter, shared_sigma, range, date and origin";
            return Err(format!("{keys} belong to a calibration record; add offset or gain"));
        }
        if !(0.0..=NUMBER_MAX).contains(&offset.abs()) {
            return Err("offset must be a finite number".into());
        }
        if gain == 0.0 || !(0.0..=NUMBER_MAX).contains(&gain.abs()) {
            return Err("gain must be a finite number other than 0; with 1 values stay as they are".into());
        }
        for (name, sigma) in [("scatter", scatter), ("shared_sigma", shared_sigma)] {
            if sigma.is_some_and(|sigma| !(0.0..=NUMBER_MAX).contains(&sigma)) {
                return Err(format!("{name} must be a number that is not negative"));
            }
        }
        if range.is_some_and(|[low, high]| !(-NUMBER_MAX <= low && low <= high && high <= NUMBER_MAX)) {
            return Err("range must be [least, greatest]".into());
        }
        for (name, text) in [("date", &rule.date), ("origin", &rule.origin)] {
            if text.as_deref().is_some_and(|text| check_label(text).is_err()) {
                return Err(format!("{name} must be one line of 1 to 100 characters"));
            }
        }
        Ok(())
    }

    /// A raw value, corrected.
    pub fn correct(&self, raw: f64) -> f64 {
        self.gain * raw + self.offset
    }

    /// The same for a sensor in another unit. `forward` converts to that unit, and `back` from it.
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

    /// Whether a raw value is so far from those that the record was made with that its variances have doubled.
    pub fn is_extrapolated(&self, raw: f64) -> bool {
        self.range.is_some_and(|[low, high]| (raw - (low + high) / 2.0).abs() > DOUBLES_AT * (high - low))
    }

    /// A member with the corrected `value`, and the uncertainties of that.
    pub(super) fn apply(&self, member: Member, value: Option<f64>, edition: Edition) -> Member {
        let keeps_stated = self.scatter.is_some() && edition >= Edition::DATED_RECORDS;
        let scale = |sigma: f64| self.gain.abs() * sigma;
        let at_value = |sigma: f64| member.value.map_or(sigma, |raw| self.grown(sigma, raw, edition));
        Member {
            value,
            stated_sigma: keeps_stated.then(|| member.sigma.map_or(0.0, scale).min(f64::MAX)),
            sigma: self.scatter.map(at_value).or(member.sigma.map(scale)).map(|sigma| sigma.min(f64::MAX)),
            step: member.step.map(|step| scale(step).min(f64::MAX)),
            shared_sigma: self.shared_sigma.map(|sigma| at_value(sigma).min(f64::MAX)),
            ..member
        }
    }

    /// An uncertainty at a raw value: that of a fitted line grows with the distance from the middle of its data.
    fn grown(&self, sigma: f64, raw: f64, edition: Edition) -> f64 {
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
