//! The keys of a sensor rule that make up its calibration record.

use crate::calibration::Record;
use crate::member::NUMBER_MAX;
use crate::params::SensorRule;
use sensorctl_values::spelling::check_label;

/// Why the calibration record of a sensor rule is refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("scatter, shared_sigma, range, date and origin belong to a calibration record; add offset or gain")]
    DetailsWithoutRecord,
    #[error("offset must be a finite number")]
    Offset,
    #[error("gain must be a finite number other than 0; with 1 values stay as they are")]
    Gain,
    #[error("{key} must be a number that is not negative")]
    Sigma { key: &'static str },
    #[error("range must be [least, greatest]")]
    Range,
    #[error("{key} must be one line of 1 to 100 characters")]
    Label { key: &'static str },
}

impl Record {
    /// The record of a rule.
    pub fn of(rule: &SensorRule) -> Self {
        let SensorRule { scatter, shared_sigma, range, .. } = *rule;
        Self { offset: rule.offset.unwrap_or(0.0), gain: rule.gain.unwrap_or(1.0), scatter, shared_sigma, range }
    }

    /// A rule that applies this record to `sensors`.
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
    pub(super) fn check(rule: &SensorRule) -> Result<(), RecordError> {
        let Self { offset, gain, scatter, shared_sigma, range } = Self::of(rule);
        let has_details =
            scatter.or(shared_sigma).is_some() || range.is_some() || rule.date.is_some() || rule.origin.is_some();
        if has_details && !rule.has_record() {
            return Err(RecordError::DetailsWithoutRecord);
        }

        if !(0.0..=NUMBER_MAX).contains(&offset.abs()) {
            return Err(RecordError::Offset);
        }
        if gain == 0.0 || !(0.0..=NUMBER_MAX).contains(&gain.abs()) {
            return Err(RecordError::Gain);
        }
        for (key, sigma) in [("scatter", scatter), ("shared_sigma", shared_sigma)] {
            if sigma.is_some_and(|sigma| !(0.0..=NUMBER_MAX).contains(&sigma)) {
                return Err(RecordError::Sigma { key });
            }
        }
        if range.is_some_and(|[low, high]| !(-NUMBER_MAX <= low && low <= high && high <= NUMBER_MAX)) {
            return Err(RecordError::Range);
        }

        for (key, text) in [("date", &rule.date), ("origin", &rule.origin)] {
            if text.as_deref().is_some_and(|text| check_label(text).is_err()) {
                return Err(RecordError::Label { key });
            }
        }
        Ok(())
    }
}
