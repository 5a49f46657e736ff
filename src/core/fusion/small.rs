//! Groups of two and three sensors of which some state no uncertainty.
//!
//! So few values cannot give their own scatter: a wrong one widens it until it is covered. They are compared with a
//! fixed limit for the quantity instead. The numbers here belong to edition 3, and checkpoints are verified with them.

use crate::fusion::partial::Terms;
use crate::fusion::sureness::Prior;
use crate::fusion::units;

/// Thermometers contradict each other from 3 K on: so many times the least sigma of a temperature.
const LEAST_SIGMAS: f64 = 30.0;
/// Values in percent contradict each other from this difference on.
const PERCENT: f64 = 15.0;
/// Directions contradict each other from this part of a turn on.
const TURN: f64 = 0.125;
/// Other quantities contradict each other if they differ by half of the larger value, and by at least this much.
const ABSOLUTE: f64 = 10.0;
/// The third of three is an outlier if it is beyond the limit, and so many times as far away as the two are apart.
const FAR: f64 = 3.0;
/// Where the quantity has no fixed limit, it is also one at this ratio, if it is off by a tenth of their value.
const VERY_FAR: f64 = 20.0;

/// How the values of a small group relate to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Agreement {
    /// No value is beyond the limit, or the group is not of this kind.
    Usual,
    /// Two agree, and the one with this index is far from both.
    Outlier(usize),
    /// They contradict each other, and nothing tells which is right.
    Contradiction,
}

/// Compares the values of a group whose unit is `unit`.
pub(super) fn compare(values: &[Prior], terms: &Terms, unit: Option<&str>) -> Agreement {
    if values.iter().all(|prior| prior.sigma.is_some()) {
        return Agreement::Usual;
    }
    let fixed = fixed_limit(terms, unit);
    let contradict = |a: &Prior, b: &Prior| {
        let limit = fixed.unwrap_or_else(|| ABSOLUTE.max(a.value.abs().max(b.value.abs()) / 2.0));
        (a.value - b.value).abs() > limit.max(terms.coverage * (known_sigma(a) + known_sigma(b)))
    };
    match values {
        [a, b] if contradict(a, b) => Agreement::Contradiction,
        [_, _, _] => {
            let mut order = [0, 1, 2];
            order.sort_by(|a, b| values[*a].value.total_cmp(&values[*b].value));
            let [low, middle, high] = order;
            let gap = |end: usize| (values[end].value - values[middle].value).abs();
            let (near, far) = if gap(low) <= gap(high) { (low, high) } else { (high, low) };
            let (centre, is_beyond) = (&values[middle], contradict(&values[middle], &values[far]));
            let apart = gap(near) + 2.0 * known_sigma(centre).max(known_sigma(&values[far]));
            let stands_out = fixed.is_none() && gap(far) > VERY_FAR * apart && gap(far) > centre.value.abs() / 10.0;
            if !contradict(centre, &values[near]) && (stands_out || is_beyond && gap(far) > FAR * gap(near)) {
                Agreement::Outlier(far)
            } else if is_beyond {
                Agreement::Contradiction
            } else {
                Agreement::Usual
            }
        }
        _ => Agreement::Usual,
    }
}

/// The uncertainty that is known without looking at the other values.
pub(super) fn known_sigma(prior: &Prior) -> f64 {
    prior.sigma.unwrap_or(prior.least * prior.aged)
}

fn fixed_limit(terms: &Terms, unit: Option<&str>) -> Option<f64> {
    let is_percent = unit.and_then(units::find).is_some_and(|unit| unit.name == "%");
    let temperature = (terms.measure.least_sigma > 0.0).then_some(LEAST_SIGMAS * terms.measure.least_sigma);
    temperature.or(terms.measure.turn.map(|turn| TURN * turn)).or(is_percent.then_some(PERCENT))
}
