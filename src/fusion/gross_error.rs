//! Compares sensors by the limit of their quantity: finds gross errors, and contradictions that have no majority.
//!
//! The usual tests allow for scatter and age, and each of those can hide a broken sensor. It inflates the scatter of its
//! group. The scatter of a calibration record grows outside the calibrated range, which is where a broken sensor reads.
//! And the readings of sensors that report rarely are always old. So only a stated sigma, the resolution and `spread`
//! widen the limit here.
//!
//! The numbers belong to editions 6 and 7, and checkpoints are verified with them.

use std::ops::Range;

use crate::circle::shortest;
use crate::edition::Edition;
use crate::interval::faults_tolerated;
use crate::member::{Member, Terms};
use crate::robust::median_of;
use crate::small::{FAR, Limit, fixed_limit};

/// Among more than three sensors, this multiple of both the limit and the range of the others is far enough. A nearer
/// sensor may be in the warm corner of a room, and needs [`FAR`] times that range, as among three.
const FAR_FROM_SEVERAL: f64 = 1.5;
/// A smaller gain rather converts a raw signal, in which the limit of the quantity means nothing.
const GAIN_MIN: f64 = 0.25;

/// The gross errors of a group, as indexes of its voters.
#[derive(Debug)]
pub(super) enum GrossErrors {
    /// The others are evaluated as a group of their own.
    One(usize),
    /// Any number. The others are still compared within the whole group: a smaller one tolerates less scatter.
    Within(Vec<usize>),
}

/// Finds the voters that are beyond the limit from all others, and far compared with the range of those.
pub(super) fn find(voters: &[(&Member, f64)], terms: &Terms, unit: Option<&str>) -> GrossErrors {
    // References are trusted, and `tolerate = 0` declares that no sensor is wrong.
    let are_trusted = terms.tolerate == Some(0) || voters.iter().any(|(member, _)| member.reference);
    let tests_any_group = terms.edition >= Edition::UNCALIBRATED_GROSS_ERRORS && !are_trusted;
    let is_calibrated = voters.iter().any(|(member, _)| member.stated_sigma.is_some());
    let is_tested = tests_any_group || (is_calibrated && terms.edition >= Edition::GROSS_ERRORS);
    if !is_tested || voters.len() < 3 {
        return GrossErrors::Within(Vec::new());
    }

    let limit = Limit::of(terms, unit);
    let mut remaining = sorted_unshrunk(voters, terms);
    if !tests_any_group || voters.len() == 3 {
        let found = far_end(&remaining, 1, voters, limit, terms);
        return found.map_or(GrossErrors::Within(Vec::new()), |far| GrossErrors::One(remaining[far.start].0));
    }

    // The worst error may hide the next, and similar errors hide each other. More than can be tolerated make the group
    // inconsistent.
    let mut found = Vec::new();
    while found.len() as u64 <= faults_tolerated(voters.len() as u64) {
        let mut minorities = 1..remaining.len().div_ceil(2);
        let Some(far) = minorities.find_map(|count| far_end(&remaining, count, voters, limit, terms)) else { break };
        found.extend(remaining.drain(far).map(|(index, _)| index));
    }
    GrossErrors::Within(found)
}

/// Whether the `used` ones among this number of `voters` contradict each other, and are too few to outvote one.
pub(super) fn is_contradiction(used: &[(&Member, f64)], voters: usize, terms: &Terms, unit: Option<&str>) -> bool {
    // One of three healthy gas or dust sensors often passes the limit, and their mean is the better value.
    let is_compared = used.len() == 2 || (voters == 3 && fixed_limit(terms.measure, unit).is_some());
    if terms.edition < Edition::UNEXCUSED_CONTRADICTIONS || !is_compared {
        return false;
    }

    let limit = Limit::of(terms, unit);
    let mut sorted = used.to_vec();
    sorted.sort_by(|a, b| a.1.total_cmp(&b.1));
    sorted.windows(2).any(|pair| contradict(pair[0], pair[1], limit, terms))
}

/// The index and the value of each voter, sorted by value. A correction may shrink an error, and the sensor is no less
/// broken for that. So the values are not clipped at the end of the scale, and have their distances from the median as
/// before a gain below 1.
fn sorted_unshrunk(voters: &[(&Member, f64)], terms: &Terms) -> Vec<(usize, f64)> {
    // An angle is not clipped, but wrapped.
    let is_clipped = terms.edition >= Edition::CLIPPED_ERRORS && terms.measure.turn.is_none();
    let unclipped = |(member, value): &(&Member, f64)| match member.clipped {
        Some(clipped) if is_clipped => value + clipped,
        _ => *value,
    };

    let middle = median_of(voters.iter().map(unclipped)).unwrap_or_default();
    let unshrunk = |voter: &(&Member, f64)| {
        middle + (unclipped(voter) - middle) / voter.0.gain.unwrap_or(1.0).clamp(GAIN_MIN, 1.0)
    };
    let mut sorted: Vec<(usize, f64)> = voters.iter().map(unshrunk).enumerate().collect();
    sorted.sort_by(|a, b| a.1.total_cmp(&b.1));
    sorted
}

/// The positions of the `count` lowest or highest values in `sorted`, if those are gross errors. Most values must remain.
fn far_end(
    sorted: &[(usize, f64)],
    count: usize,
    voters: &[(&Member, f64)],
    limit: Limit,
    terms: &Terms,
) -> Option<Range<usize>> {
    let is_far = |positions: [usize; 3]| {
        let [(index, value), (neighbour, nearest), (_, farthest)] = positions.map(|position| sorted[position]);
        let distance = (value - nearest).abs();
        let range = (nearest - farthest).abs();

        let is_beyond = contradict((voters[index].0, value), (voters[neighbour].0, nearest), limit, terms);
        let is_far_from_several =
            sorted.len() > 3 && distance > FAR_FROM_SEVERAL * limit.between(value, nearest).max(range);
        is_beyond && (distance > FAR * range || is_far_from_several)
    };

    let len = sorted.len();
    if is_far([count - 1, count, len - 1]) {
        return Some(0..count);
    }
    is_far([len - count, len - count - 1, 0]).then_some(len - count..len)
}

/// The distance of two sensors in multiples of what they may differ by. Above 1, they contradict each other.
pub(super) fn distance_in_limits(one: (&Member, f64), other: (&Member, f64), terms: &Terms, unit: Option<&str>) -> f64 {
    shortest(one.1 - other.1, terms.measure.turn).abs() / widened(Limit::of(terms, unit), one, other, terms)
}

fn contradict(one: (&Member, f64), other: (&Member, f64), limit: Limit, terms: &Terms) -> bool {
    (one.1 - other.1).abs() > widened(limit, one, other, terms)
}

/// By how much two sensors may differ: the limit, or more if their uncertainties explain that.
fn widened(limit: Limit, (one, a): (&Member, f64), (other, b): (&Member, f64), terms: &Terms) -> f64 {
    let excused = terms.coverage * (known_sigma(one) + known_sigma(other));
    limit.between(a, b).max(excused)
}

/// The uncertainty that a sensor has without its record, by its sigma, its resolution and its place.
fn known_sigma(member: &Member) -> f64 {
    let own = member.own_sigma().unwrap_or(0.0).max(member.step.unwrap_or(0.0) / 3f64.sqrt());
    (own * own + member.spread * member.spread).sqrt()
}
