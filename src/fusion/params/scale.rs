//! The bounds of a quantity's scale, to which corrections are clamped.

use std::ops::RangeInclusive;

use crate::calibration::Record;
use crate::params::SensorRule;
use crate::units;

/// Quantities that cannot be negative.
const UNSIGNED: [&str; 7] =
    [units::SHARE, units::TRACE, units::DENSITY, "conductivity", "illuminance", "radon", "dose rate"];
/// A record with a gain outside this range converts to another scale, such as counts to litres, to which `min` and
/// `max` do not apply.
const SAME_SCALE: RangeInclusive<f64> = 0.5..=1.5;

/// Corrects a raw value. The correction never moves it out of the scale, or farther out than it already was.
pub(super) fn correct(record: &Record, raw: f64, unit: Option<&str>, known: Option<&SensorRule>) -> f64 {
    let mut value = record.correct(raw);
    let unit = unit.and_then(units::find);
    if let Some(turn) = unit.and_then(|unit| unit.turn())
        && !(-turn / 2.0..=turn).contains(&value)
    {
        return value.rem_euclid(turn);
    }
    let begins_at_zero = known.is_some_and(|rule| rule.min == Some(0.0));
    let is_unsigned = begins_at_zero || unit.is_some_and(|unit| UNSIGNED.contains(&unit.measures));
    if is_unsigned && record.gain > 0.0 && raw >= 0.0 {
        value = value.max(0.0);
    }
    if unit.is_some_and(|unit| unit.name == "%") {
        value = value.min(raw.max(100.0));
    }
    if let Some(rule) = known
        && SAME_SCALE.contains(&record.gain)
    {
        value = rule.min.map_or(value, |min| value.max(min.min(raw)));
        value = rule.max.map_or(value, |max| value.min(max.max(raw)));
    }
    value
}
