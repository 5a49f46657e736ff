//! Finds the one sensor of a calibrated group that is grossly wrong, whatever scatter its record has.
//!
//! That scatter may be large after a noisy calibration, and grows outside the calibrated range, which is where a broken
//! sensor reads. So it has no part here. The numbers belong to edition 6, and checkpoints are verified with them.

use crate::edition::Edition;
use crate::member::{Member, Terms};
use crate::robust::median_of;
use crate::small::{FAR, Limit};

/// Among more than three sensors, this multiple of both the limit and the range of the others is far enough. A nearer
/// sensor may be in the warm corner of a room, and needs [`FAR`] times that range, as among three.
const FAR_FROM_SEVERAL: f64 = 1.5;
/// A smaller gain rather converts a raw signal, in which the limit of the quantity means nothing.
const GAIN_MIN: f64 = 0.25;

/// The index of the voter that is beyond the limit of the quantity from all others, and far compared with their range.
pub(super) fn find(voters: &[(&Member, f64)], terms: &Terms, unit: Option<&str>) -> Option<usize> {
    let is_calibrated = voters.iter().any(|(member, _)| member.stated_sigma.is_some());
    if terms.edition < Edition::GROSS_ERRORS || !is_calibrated || voters.len() < 3 {
        return None;
    }

    // A gain below 1 shrinks an error, and the sensor is no less broken for that.
    let middle = median_of(voters.iter().map(|(_, value)| *value))?;
    let unshrunk =
        |(member, value): &(&Member, f64)| middle + (value - middle) / member.gain.unwrap_or(1.0).clamp(GAIN_MIN, 1.0);
    let mut sorted: Vec<(usize, f64)> = voters.iter().map(unshrunk).enumerate().collect();
    sorted.sort_by(|a, b| a.1.total_cmp(&b.1));

    let limit = Limit::of(terms, unit);
    let last = sorted.len() - 1;
    [[0, 1, last], [last, last - 1, 0]].into_iter().find_map(|positions| {
        let [(index, value), (neighbour, nearest), (_, farthest)] = positions.map(|position| sorted[position]);
        let excused = terms.coverage * (known_sigma(voters[index].0) + known_sigma(voters[neighbour].0));
        let (distance, range, limit) =
            ((value - nearest).abs(), (nearest - farthest).abs(), limit.between(value, nearest));

        let is_far_from_several = voters.len() > 3 && distance > FAR_FROM_SEVERAL * limit.max(range);
        (distance > limit.max(excused) && (distance > FAR * range || is_far_from_several)).then_some(index)
    })
}

/// The uncertainty that a sensor has without its record, by its sigma, its resolution and its place.
fn known_sigma(member: &Member) -> f64 {
    let own = member.own_sigma().unwrap_or(0.0).max(member.step.unwrap_or(0.0) / 3f64.sqrt());
    (own * own + member.spread * member.spread).sqrt()
}
