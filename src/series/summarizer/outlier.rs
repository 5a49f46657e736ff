//! Tells a single wrong reading of a counter from a reset: the next reading continues from the one before.
//!
//! A row does not keep its samples, so a wrong first or last one is found by the mean of the others.

use super::{RESET_BELOW, is_fall};
use crate::{Row, numbers};

/// A counter of fewer steps than this may well be back at its old value one reading after a reset, as daily rain is.
const STEPS_MIN: f64 = 100.0;
/// From this value on a counter is large enough, however coarse its steps.
const LARGE: f64 = 20.0;
/// A value continues an earlier one up to this multiple of it.
const CONTINUES_UP_TO: f64 = 1.05;

/// Whether `value` is wrong if the next reading continues from `before`.
pub fn is_jump(before: f64, value: f64) -> bool {
    let is_near = (before * RESET_BELOW..=before / RESET_BELOW).contains(&value);
    before >= 1.0 && !is_near && (before >= LARGE || steps(before) >= STEPS_MIN)
}

/// A value in units of its last decimal place.
fn steps(value: f64) -> f64 {
    numbers::places([value].iter()).map_or(f64::MAX, |places| value * 10f64.powi(places as i32))
}

pub(super) fn continues(before: f64, next: f64) -> bool {
    !is_fall(before, next) && next <= before * CONTINUES_UP_TO
}

/// Whether the `first` value of a row is wrong, since its others continue from `before`.
pub(super) fn begins_wrong(row: &Row, before: f64, first: f64) -> bool {
    is_jump(before, first)
        && mean_without(row, first).is_some_and(|others| continues(before, others))
        && row.values.as_ref().is_some_and(|values| !is_fall(before, values.last))
}

/// The value before a row's last one, if that is a jump. `before` precedes the row.
pub(super) fn before_last_jump(row: &Row, before: Option<f64>) -> Option<f64> {
    let values = row.values.as_ref()?;
    if values.count == 1 {
        return before.filter(|before| is_jump(*before, values.last));
    }
    let others = mean_without(row, values.last)?;
    if values.last < values.max {
        (is_jump(values.max, values.last) && continues(others, values.max)).then_some(values.max)
    } else {
        // The value before a spike is not kept. This is exact for a counter that rises evenly.
        (is_jump(values.min, values.last) && continues(values.min, others)).then_some(2.0 * others - values.min)
    }
}

/// The mean by count of a row's values, except this one.
fn mean_without(row: &Row, value: f64) -> Option<f64> {
    let others = row.values.as_ref()?.count.checked_sub(1).filter(|count| *count > 0)?;
    Some((row.detail?.tally?.sum? - value) / others as f64)
}
