//! Groups of two and three sensors of which some state no uncertainty.
//!
//! Scatter cannot be estimated from so few values: an outlier inflates it and masks itself. They are compared with a
//! fixed limit for the quantity instead. The numbers here belong to editions 3 to 7, and checkpoints are verified with
//! them.

use crate::edition::Edition;
use crate::kind::Measure;
use crate::location::Location;
use crate::partial::Terms;
use crate::robust::median_of;
use crate::uncertainty::{Prior, WeightedValues, weigh};
use crate::units;
use crate::units::Conversion;

/// The contradiction threshold for thermometers, 3 K, as a multiple of the minimum temperature sigma.
const LEAST_SIGMAS: f64 = 30.0;
/// Values in percent contradict each other from this difference on.
const PERCENT: f64 = 15.0;
/// Directions contradict each other from this fraction of a turn on.
const TURN: f64 = 0.125;
/// Absolute and relative (to the larger value) thresholds by unit. Values contradict each other if they differ by more
/// than both. An unlisted unit uses the first row of its quantity.
const BY_UNIT: [(&str, f64, f64); 21] = [
    ("ppm", 10.0, 0.4),
    ("ppb", 25.0, 0.5),
    ("mg/L", 1.0, 0.4),
    ("mg/m³", 0.1, 0.5),
    ("µg/m³", 15.0, 0.5),
    ("pH", 1.0, 0.0),
    ("V", 0.5, 0.2),
    ("mV", 10.0, 0.2),
    ("A", 0.5, 0.5),
    ("mA", 2.0, 0.5),
    ("W", 10.0, 0.5),
    ("bar", 0.2, 0.2),
    ("hPa", 10.0, 0.01),
    ("mbar", 10.0, 0.01),
    ("inHg", 0.3, 0.01),
    ("kPa", 1.0, 0.1),
    ("Pa", 10.0, 0.1),
    ("m/s", 3.0, 0.5),
    ("mm/h", 10.0, 0.5),
    ("µS/cm", 50.0, 0.3),
    ("m", 0.1, 0.3),
];
/// The absolute and relative thresholds for all other quantities.
const DEFAULT_LIMITS: (f64, f64) = (10.0, 0.5);
/// One of three values is an outlier if it is beyond the limit, and its distance is this multiple of the gap between
/// the others.
pub(super) const FAR: f64 = 3.0;
/// If the quantity has no fixed limit, a value is also an outlier when its distance is this multiple of the gap between
/// the others, and exceeds a tenth of their value.
const VERY_FAR: f64 = 20.0;
/// One of three values has its full weight up to this fraction of the limit from the middle one, and up to this
/// multiple of the gap between the others.
const FULL_WEIGHT_LIMITS: f64 = 1.0 / 6.0;
const FULL_WEIGHT_GAPS: f64 = 2.0;

/// A shift of a value by up to this fraction of the limit is negligible.
const NEGLIGIBLE_LIMITS: f64 = 0.1;

/// By how much two values of a quantity may differ without contradicting each other.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    absolute: f64,
    relative: f64,
}

impl Limit {
    pub(super) fn of(terms: &Terms, unit: Option<&str>) -> Self {
        let (absolute, relative) = limit(terms.measure, terms.edition, unit).unwrap_or(DEFAULT_LIMITS);
        Self { absolute, relative }
    }

    pub(super) fn between(self, a: f64, b: f64) -> f64 {
        self.absolute.max(self.relative * a.abs().max(b.abs()))
    }
}

/// By how much one sensor may be off without moving an estimate noticeably: 0.3 K for a temperature.
pub fn negligible_shift(value: f64, unit: Option<&str>) -> f64 {
    // Without a known unit, only the value itself gives a scale.
    let own = limit(Measure::of(None, unit), Edition::GROSS_ERRORS, unit);
    let (absolute, relative) = own.unwrap_or((0.0, DEFAULT_LIMITS.1));
    NEGLIGIBLE_LIMITS * Limit { absolute, relative }.between(value, value)
}

/// How the values of a small group relate to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Agreement {
    /// No contradiction was found. Also returned if all sensors state a sigma, or if there are not two or three of
    /// them.
    Usual,
    /// The one with this index is far from the others, which agree.
    Outlier(usize),
    /// They contradict each other, and nothing tells which is right.
    Contradiction,
}

/// Compares the values of a group whose unit is `unit`.
pub(super) fn compare(values: &[Prior], terms: &Terms, unit: Option<&str>) -> Agreement {
    if values.iter().all(|prior| prior.sigma.is_some()) {
        return Agreement::Usual;
    }

    let fixed = fixed_limit(terms.measure, unit);
    let limit = Limit::of(terms, unit);
    let contradict = |a: &Prior, b: &Prior| {
        let limit = limit.between(a.value, b.value);
        (a.value - b.value).abs() > limit.max(terms.coverage * (known_sigma(a) + known_sigma(b)))
    };

    match values {
        [a, b] if contradict(a, b) => Agreement::Contradiction,
        [_, _, _] => {
            let [middle, near, far] = from_the_middle(values);
            let [centre, near_value, far_value] = [middle, near, far].map(|index| &values[index]);
            let near_gap = (near_value.value - centre.value).abs();
            let far_gap = (far_value.value - centre.value).abs();
            let is_beyond = contradict(centre, far_value);

            let apart = near_gap + 2.0 * known_sigma(centre).max(known_sigma(far_value));
            let stands_out = fixed.is_none() && far_gap > VERY_FAR * apart && far_gap > centre.value.abs() / 10.0;
            let is_far_beyond = is_beyond && far_gap > FAR * near_gap;
            if !contradict(centre, near_value) && (stands_out || is_far_beyond) {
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

/// The indexes of three values: the middle one, the one that is nearer to it, and the one that is farther.
fn from_the_middle(values: &[Prior]) -> [usize; 3] {
    let mut order = [0, 1, 2];
    order.sort_by(|a, b| values[*a].value.total_cmp(&values[*b].value));
    let [low, middle, high] = order;
    let gap = |end: usize| (values[end].value - values[middle].value).abs();
    if gap(low) <= gap(high) { [middle, low, high] } else { [middle, high, low] }
}

/// Gives Huber's weight to one of three thermometers without a sigma that is apart from the others, but no outlier: it
/// may be in the sun. Healthy gas and dust sensors lie that far apart, and their mean is the better value.
pub(super) fn bound_third(location: &mut Location, values: &[Prior], terms: &Terms, unit: Option<&str>) {
    let is_plain_mean = location.part == [true; 3] && values.iter().all(|prior| prior.sigma.is_none());
    let is_temperature = terms.measure.least_sigma > 0.0;
    if terms.edition < Edition::BOUNDED_THIRD || !is_plain_mean || !is_temperature {
        return;
    }

    let [middle, near, far] = from_the_middle(values);
    let centre = values[middle].value;
    let gap = |end: usize| (values[end].value - centre).abs();
    let by_limit = FULL_WEIGHT_LIMITS * Limit::of(terms, unit).between(centre, centre);
    let reach = by_limit.max(FULL_WEIGHT_GAPS * gap(near).max(values[far].least));
    if gap(far) > reach {
        location.weights[far] *= reach / gap(far);
        let pulls = values.iter().zip(&location.weights).map(|(prior, weight)| weight * (prior.value - centre));
        location.value = centre + pulls.sum::<f64>() / location.weights.iter().sum::<f64>();
    }
}

/// The uncertainty that is known without looking at the other values.
pub(super) fn known_sigma(prior: &Prior) -> f64 {
    prior.sigma.unwrap_or(prior.least * prior.aged)
}

/// Bounds on the uncertainty derived from a small group's scatter. Two values may be equal by chance, or Student's
/// factor may inflate their difference far beyond realistic sensor errors.
pub(super) fn sigma_range(values: &[Prior], terms: &Terms, unit: Option<&str>) -> Option<[f64; 2]> {
    if terms.edition < Edition::QUANTITY_LIMITS || !(2..=3).contains(&values.len()) {
        return None;
    }
    let (absolute, relative) = limit(terms.measure, terms.edition, unit)?;
    let size = median_of(values.iter().map(|prior| prior.value.abs()))?;
    // A unit does not tell the range of an instrument, so small values have a smaller floor.
    let least = if relative > 0.0 { absolute.min(relative * size) } else { absolute };
    Some([least / LEAST_SIGMAS, absolute.max(relative * size) / FAR])
}

/// Assigns an uncertainty within a [`sigma_range`] to sensors that state none. For a pair, the uncertainty that their
/// difference implies is allowed even above that range.
pub(super) fn weigh_within(priors: &[Prior], excluded: &[usize], range: Option<[f64; 2]>) -> WeightedValues {
    let Some([least, greatest]) = range else { return weigh(priors, excluded) };
    let priors: Vec<Prior> = priors.iter().map(|prior| Prior { least: prior.least.max(least), ..*prior }).collect();
    let mut weighted = weigh(&priors, excluded);
    if let [a, b] = priors[..]
        && a.sigma.or(b.sigma).is_none()
    {
        let greatest = greatest.max((a.value - b.value).abs());
        for (datum, prior) in weighted.data.iter_mut().zip([a, b]) {
            datum.sigma = datum.sigma.min(greatest.max(prior.least) * prior.aged);
        }
    }
    weighted
}

/// The absolute and the relative limit of a quantity, if it has its own.
fn limit(measure: Measure, edition: Edition, unit: Option<&str>) -> Option<(f64, f64)> {
    if let Some(fixed) = fixed_limit(measure, unit) {
        return Some((fixed, 0.0));
    }
    if edition < Edition::QUANTITY_LIMITS {
        return None;
    }
    let unit = units::find(unit?)?;
    let listed = BY_UNIT.iter().find(|(name, ..)| *name == unit.name).or_else(|| {
        BY_UNIT.iter().find(|(name, ..)| units::find(name).is_some_and(|listed| listed.measures == unit.measures))
    });
    let (name, absolute, relative) = listed?;
    Some((Conversion::between(Some(name), unit.name).ok()?.sigma(*absolute), *relative))
}

/// The limit of temperatures, directions and percentages, which does not depend on the value.
pub(super) fn fixed_limit(measure: Measure, unit: Option<&str>) -> Option<f64> {
    let is_percent = unit.and_then(units::find).is_some_and(|unit| unit.name == "%");
    let temperature = (measure.least_sigma > 0.0).then_some(LEAST_SIGMAS * measure.least_sigma);
    temperature.or(measure.turn.map(|turn| TURN * turn)).or(is_percent.then_some(PERCENT))
}
