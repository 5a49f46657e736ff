//! Tells a single wrong reading of a counter from a reset.
//!
//! Both begin with a *jump*: a value far from the one before. After a wrong reading the counter *continues* from its
//! earlier value, as in 500, 0, 501. After a reset it does not, as in 500, 0, 1. Taking the first for a reset would add
//! the whole counter to its increase.
//!
//! A row does not keep its samples, so the mean of its other values stands in for the neighbour of its first or last one.

use super::{RESET_BELOW, is_fall};
use crate::{Row, numbers};

/// A counter of fewer steps than this may well be back at its old value one reading after a reset, as daily rain is.
const STEPS_MIN: f64 = 100.0;
/// From this value on a counter is large enough, however coarse its steps.
const LARGE_FROM: f64 = 20.0;
/// A value continues an earlier one up to this multiple of it.
const CONTINUATION_FACTOR_MAX: f64 = 1.05;

/// Whether `value` is so far from `before` that it is wrong if the next reading continues from `before`.
pub fn is_jump(before: f64, value: f64) -> bool {
    let is_near = (before * RESET_BELOW..=before / RESET_BELOW).contains(&value);
    !is_near && is_slow_to_regain(before)
}

/// Whether a counter that is reset cannot be back at this value one reading later.
fn is_slow_to_regain(value: f64) -> bool {
    value >= 1.0 && (value >= LARGE_FROM || steps(value) >= STEPS_MIN)
}

/// A value in units of its last decimal place: 1.25 has 125 steps.
fn steps(value: f64) -> f64 {
    numbers::places([value].iter()).map_or(f64::MAX, |places| value * 10f64.powi(places as i32))
}

/// Whether `next` is a plausible next value of a counter that showed `before`.
pub(super) fn continues(before: f64, next: f64) -> bool {
    !is_fall(before, next) && next <= before * CONTINUATION_FACTOR_MAX
}

/// Whether the `first` value of a row is wrong, since its others continue from `before`.
pub(super) fn begins_wrong(row: &Row, before: f64, first: f64) -> bool {
    is_jump(before, first)
        && mean_without(row, first).is_some_and(|mean_of_others| continues(before, mean_of_others))
        && row.values.as_ref().is_some_and(|values| !is_fall(before, values.last))
}

/// If a row's last value is a jump: the value from which it has jumped. `before` is the last value before the row.
pub(super) fn before_last_jump(row: &Row, before: Option<f64>) -> Option<f64> {
    let values = row.values.as_ref()?;
    if values.count == 1 {
        return before.filter(|before| is_jump(*before, values.last));
    }

    let mean_of_others = mean_without(row, values.last)?;
    if values.last < values.max {
        // A drop. Until then the counter has risen, so it has dropped from its maximum.
        (is_jump(values.max, values.last) && continues(mean_of_others, values.max)).then_some(values.max)
    } else {
        // A spike, which hides the value before it. If the counter has risen evenly, the mean of the other values lies
        // halfway between the minimum and that value.
        (is_jump(values.min, values.last) && continues(values.min, mean_of_others))
            .then_some(2.0 * mean_of_others - values.min)
    }
}

/// The mean by count of a row's values, except this one.
fn mean_without(row: &Row, value: f64) -> Option<f64> {
    let mean_of_others = row.values.as_ref()?.count.checked_sub(1).filter(|count| *count > 0)?;
    Some((row.detail?.tally?.sum? - value) / mean_of_others as f64)
}
