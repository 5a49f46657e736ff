//! A group's robust location, its uncertainty, and the outliers.

use crate::robust;
use crate::robust::{Datum, HUBER_C};
use crate::uncertainty::WeightedValues;

/// What [`locate`] found.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Location {
    /// The robust location.
    pub value: f64,
    /// Its standard uncertainty.
    pub sigma: f64,
    /// By how much the sensors disagree more than they claim: 1 if they do not.
    pub inflation: f64,
    /// Whether each datum is included.
    pub part: Vec<bool>,
    /// The weight of each datum in `value`, in any scale; 0 for excluded data.
    pub weights: Vec<f64>,
    gate: Gate,
}

impl Location {
    /// Whether a value is rejected as an outlier.
    pub(crate) fn rejects(&self, value: f64, sigma: f64) -> bool {
        !self.gate.takes(value, sigma)
    }
}

/// How far from the median a value may lie: `times` the joint uncertainty of the two.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Gate {
    middle: f64,
    middle_sigma: f64,
    times: f64,
}

impl Gate {
    fn takes(&self, value: f64, sigma: f64) -> bool {
        (value - self.middle).abs() <= self.times * (sigma * sigma + self.middle_sigma * self.middle_sigma).sqrt()
    }
}

/// Standard deviation of the median of many normal values over that of their mean.
const MEDIAN_TO_MEAN: f64 = 1.2533;
/// From this group size on, the observed scatter is more informative than the stated uncertainties.
const LARGE_GROUP: u64 = 10;
/// Huber's constant for many sensors: places that differ have longer tails than noise has.
const LARGE_GROUP_C: f64 = 0.85;
/// Minimum scale of a large group, as a fraction of the stated uncertainty. Mostly equal rounded values have zero
/// scale.
const SCALE_MIN: f64 = 0.7;

/// The robust location of data of which no more than `tolerated` sensors are wrong; `None` if too few are left to tell.
///
/// - Values more than three joint uncertainties from the median are excluded, repeatedly until none is left. The
///   threshold is higher in large groups, and if all sensors scatter by more than they state. It includes the median's
///   own uncertainty, so that imprecise sensors cannot exclude a precise one.
/// - The rest get a weighted mean, or Huber's estimator from six sensors on. Weights are capped at the median weight.
/// - The uncertainty grows if the sensors disagree by more than chance explains, and by the bias that undetected faulty
///   sensors could cause.
pub(super) fn locate(weighted: &WeightedValues, tolerated: u64) -> Option<Location> {
    let all = &weighted.data;
    let (part, gate, scale) = match weighted.student {
        Some(_) => {
            let retained = retained_data(all, &weighted.part);
            let (gate, scale) = gate(&retained, robust::number(all))?;
            (weighted.part.clone(), gate, scale)
        }
        None => reject_outliers(all, weighted.part.clone())?,
    };
    let mut rest = retained_data(all, &part);
    let used = robust::number(&rest);
    if used < 2 && weighted.student.is_some() {
        return None;
    }

    if used > 2 {
        // No sensor gets more than the median weight.
        for d in &mut rest {
            d.sigma = d.sigma.max(gate.middle_sigma);
        }
    }
    let weights: f64 = rest.iter().map(|d| d.count as f64 / (d.sigma * d.sigma)).sum();

    let scale = scale.max(SCALE_MIN);
    let huber = match used {
        0..6 => None,
        6..LARGE_GROUP => Some((weighted.student.map_or(scale.max(1.0), |student| 1.0 / student), HUBER_C)),
        _ => Some((scale, LARGE_GROUP_C)),
    };
    let value = match huber {
        Some((scale, bend)) => robust::huber(&rest, gate.middle, scale, bend).0,
        None => {
            let sum: f64 = rest.iter().map(|d| d.count as f64 * ((d.value - gate.middle) / (d.sigma * d.sigma))).sum();
            gate.middle + sum / weights
        }
    };

    let mut of_used = rest.iter().map(|d| {
        let bent = huber.map_or(1.0, |(scale, bend)| robust::huber_weight((d.value - value) / (scale * d.sigma), bend));
        d.count as f64 / (d.sigma * d.sigma) * bent
    });
    let of_all = part.iter().map(|is_used| is_used.then(|| of_used.next()).flatten().unwrap_or(0.0)).collect();
    let found = Location { value, sigma: 0.0, inflation: 1.0, part, weights: of_all, gate };

    if weighted.student.is_some() || used < 2 {
        return Some(Location { sigma: (1.0 / weights).sqrt(), ..found });
    }

    let chi2 = chi_squared(&rest, value) / (used - 1) as f64;
    let chance = robust::chance(used - 1);
    let by_disagreement = chi2.sqrt() * robust::student(used - 1) * (chi2 / chance).min(1.0);
    let by_claim = by_disagreement.max(1.0) * by_disagreement.max(1.0) / weights;
    let known = if used < LARGE_GROUP { by_claim } else { sandwich(&rest, value, scale).max(1.0 / weights) };
    let left = tolerated.saturating_sub(robust::number(all) - used);
    let variance = known + hidden(used, left, chi2 - 1.0 - 0.3 * (chance - 1.0), scale) * used as f64 / weights;

    // In any case, the true value lies within some sensor's claimed range.
    let claimed = rest.iter().map(|d| (d.value - value).abs() + 4.0 * d.sigma).fold(0.0, f64::max);
    Some(Location { sigma: variance.sqrt().min(claimed / 2.0), inflation: chi2.sqrt().max(1.0), ..found })
}

/// Removes outliers from `part` until none is left. Returns the inclusion flags, the last gate, and the scatter relative to the
/// stated uncertainties.
fn reject_outliers(all: &[Datum], mut part: Vec<bool>) -> Option<(Vec<bool>, Gate, f64)> {
    loop {
        let rest = retained_data(all, &part);
        let (gate, scale) = gate(&rest, robust::number(all))?;
        for (d, part) in all.iter().zip(&mut part) {
            *part &= gate.takes(d.value, d.sigma);
        }
        if part.iter().filter(|part| **part).count() == rest.len() {
            return Some((part, gate, scale));
        }
    }
}

fn retained_data(all: &[Datum], part: &[bool]) -> Vec<Datum> {
    all.iter().zip(part).filter(|(_, part)| **part).map(|(d, _)| *d).collect()
}

/// The outlier gate for a group of `n` sensors, and their scatter relative to the stated uncertainties.
fn gate(data: &[Datum], n: u64) -> Option<(Gate, f64)> {
    let median = |of: &dyn Fn(&Datum) -> f64| {
        let mut values: Vec<(f64, u64)> = data.iter().map(|d| (of(d), d.count)).collect();
        robust::median(&mut values)
    };
    let middle = median(&|d| d.value)?;
    let middle_sigma = MEDIAN_TO_MEAN * median(&|d| d.sigma)? / (robust::number(data) as f64).sqrt();
    let joint_sigmas_off =
        median(&|d| (d.value - middle).abs() / (d.sigma * d.sigma + middle_sigma * middle_sigma).sqrt())?;
    let scale = robust::MAD_TO_SIGMA * joint_sigmas_off;

    // 97% of groups of `n` normally distributed values have none beyond this threshold.
    let healthy = match n {
        0..=10 => 3.0,
        11..=30 => 3.25,
        31..=100 => 3.5,
        101..=1_000 => 4.0,
        1_001..=100_000 => 4.5,
        _ => 5.0,
    };
    // Widen the gate: among sensors in different places, extreme values are far out but usually correct.
    let decimals = 7.0 * (scale - 1.0).max(0.0);
    let times = if n < LARGE_GROUP { healthy } else { (healthy + decimals).min(healthy.max(5.0)) };
    Some((Gate { middle, middle_sigma, times: times * scale.max(1.0) }, scale))
}

fn chi_squared(data: &[Datum], center: f64) -> f64 {
    let residuals = data.iter().map(|d| (d.count, (d.value - center) / d.sigma));
    residuals.map(|(count, residual)| count as f64 * (residual * residual)).sum()
}

/// The variance of Huber's location of many values, from the values themselves.
///
/// Source: Huber and Ronchetti, Robust Statistics, 2009, section 6.3.
fn sandwich(data: &[Datum], center: f64, scale: f64) -> f64 {
    let mut pull = 0.0;
    let mut within = 0.0;
    for d in data {
        let residual = (d.value - center) / (scale * d.sigma);
        let bent = residual.clamp(-LARGE_GROUP_C, LARGE_GROUP_C) * scale / d.sigma;
        pull += d.count as f64 * bent * bent;
        if residual.abs() <= LARGE_GROUP_C {
            within += d.count as f64 / (d.sigma * d.sigma);
        }
    }
    let freedom = robust::number(data) - 1;
    let student = robust::student(freedom);
    pull / (within * within) * (1.0 + 1.0 / freedom as f64) * (student * student)
}

/// The squared bias that `hidden` faulty ones among `used` sensors may cause, in mean variances of a sensor.
///
/// A share e of the sensors that is off by d raises chi-squared over degrees of freedom by about `e (1 - e) d^2` above what
/// chance explains, `excess`, and moves the mean by `e d`: so by `e / (1 - e)` times the excess, squared. Huber's location
/// moves by no more than about `e / (1 - e)` scales.
fn hidden(used: u64, hidden: u64, excess: f64, scale: f64) -> f64 {
    let share = (hidden as f64 / used as f64).min(0.5);
    let odds = share / (1.0 - share);
    let reach = odds * scale.max(1.0);
    (excess.max(0.0) * odds).min(reach * reach)
}
