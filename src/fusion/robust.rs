//! Robust location and scale of values that carry their own standard uncertainty.
//!
//! All functions take [`Datum`]s: a value, its standard uncertainty in the same unit, and how many sensors it stands
//! for. They are summed in the order given, so a caller that sorts first gets the same bits whoever calls.

use serde::{Deserialize, Serialize};

use crate::interval::nth_weighted;
use crate::units::Conversion;

/// One value with its standard uncertainty.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Datum {
    /// The value.
    pub value: f64,
    /// Its standard uncertainty, positive, in the value's unit.
    pub sigma: f64,
    /// How many sensors it stands for, 1 or more.
    pub count: u64,
}

/// Standard deviation of a normal distribution over its median absolute deviation.
pub(crate) const MAD_TO_SIGMA: f64 = 1.482_602_218_505_602;
/// Huber's constant: 95% efficiency where nothing is wrong.
pub(crate) const HUBER_C: f64 = 1.345;
const STEPS_MAX: usize = 64;

/// The weighted median: half of the sensors or more are at or below it, and half or more at or above.
///
/// `values` are (value, count), in any order; `None` without any. For an even total count, the result is the mean of
/// the two middle values.
pub fn median(values: &mut [(f64, u64)]) -> Option<f64> {
    values.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let n: u64 = values.iter().map(|(_, count)| count).sum();
    let low = nth_weighted(values, n.checked_sub(1)? / 2)?;
    let high = nth_weighted(values, n / 2)?;
    Some(low + (high - low) / 2.0)
}

/// The scale that makes the median absolute deviation from `center` what a normal distribution's would be.
///
/// Source: Hampel, The influence curve and its role in robust estimation, JASA 69 (1974).
pub fn mad(values: &[(f64, u64)], center: f64) -> Option<f64> {
    let mut deviations: Vec<(f64, u64)> =
        values.iter().map(|(value, count)| ((value - center).abs(), *count)).collect();
    median(&mut deviations).map(|mad| MAD_TO_SIGMA * mad)
}

/// The Birge ratio of data about `center`: the square root of chi-squared over degrees of freedom, never below 1.
///
/// Source: Birge, The calculation of errors by the method of least squares, Phys. Rev. 40 (1932).
pub(crate) fn birge_ratio(data: &[Datum], center: f64) -> f64 {
    let n: u64 = data.iter().map(|d| d.count).sum();
    if n < 2 {
        return 1.0;
    }
    let chi2: f64 =
        data.iter().map(|d| d.count as f64 * ((d.value - center) / d.sigma) * ((d.value - center) / d.sigma)).sum();
    (chi2 / (n - 1) as f64).sqrt().max(1.0)
}

/// Huber's location of data about a start, weighted by their uncertainties: the root of
/// `sum(count / sigma * psi((value - m) / (scale * sigma)))`, where psi bends at `bend`, by reweighting; and the sum of the
/// last weights.
///
/// Source: Huber, Robust estimation of a location parameter, Ann. Math. Stat. 35 (1964).
pub(crate) fn huber(data: &[Datum], start: f64, scale: f64, bend: f64) -> (f64, f64) {
    let mut center = start;
    let mut total = 0.0;
    for _ in 0..STEPS_MAX {
        let mut weights = 0.0;
        let mut pull = 0.0;
        for d in data {
            let weight =
                d.count as f64 / (d.sigma * d.sigma) * huber_weight((d.value - center) / (scale * d.sigma), bend);
            weights += weight;
            pull += weight * (d.value - center);
        }
        total = weights;
        let step = pull / weights;
        center += step;
        // Converged: the step is far below the uncertainty of the result.
        if step * step * weights <= 1e-18 {
            break;
        }
    }
    (center, total)
}

pub(super) fn huber_weight(residual: f64, bend: f64) -> f64 {
    if residual.abs() <= bend { 1.0 } else { bend / residual.abs() }
}

/// The median of values that count once each.
pub(super) fn median_of(values: impl Iterator<Item = f64>) -> Option<f64> {
    median(&mut values.map(|value| (value, 1)).collect::<Vec<_>>())
}

/// The total number of sensors.
pub(crate) fn number(data: &[Datum]) -> u64 {
    data.iter().map(|d| d.count).sum()
}

/// Student's factor for a standard deviation with `freedom` degrees of freedom, so that two sigma still cover 95.45%.
///
/// Source: Student, The probable error of a mean, Biometrika 6 (1908).
pub(crate) fn student(freedom: u64) -> f64 {
    const STUDENT_TWO_SIGMA: [f64; 30] = [
        13.968, 4.527, 3.307, 2.869, 2.649, 2.517, 2.429, 2.366, 2.320, 2.284, 2.255, 2.231, 2.212, 2.195, 2.181,
        2.169, 2.158, 2.149, 2.140, 2.133, 2.126, 2.120, 2.115, 2.110, 2.105, 2.101, 2.097, 2.093, 2.090, 2.087,
    ];
    match freedom {
        0 => 1.0,
        1..=30 => STUDENT_TWO_SIGMA[freedom as usize - 1] / 2.0,
        more => 1.0 + 1.31 / more as f64,
    }
}

/// The 97th percentile of reduced chi-squared.
pub(crate) fn chance(freedom: u64) -> f64 {
    const CHANCE_RATIOS: [f64; 30] = [
        4.709, 3.507, 2.982, 2.678, 2.475, 2.328, 2.216, 2.126, 2.053, 1.992, 1.940, 1.895, 1.856, 1.821, 1.790, 1.762,
        1.737, 1.714, 1.693, 1.673, 1.655, 1.639, 1.623, 1.609, 1.595, 1.583, 1.571, 1.559, 1.549, 1.539,
    ];
    match freedom {
        0 => 1.0,
        1..=30 => CHANCE_RATIOS[freedom as usize - 1],
        more => 1.0 + 2.7 / (more as f64).sqrt() + 1.5 / more as f64,
    }
}

/// Count, weight, mean and sum of squares of weighted values: mergeable.
///
/// Weights are inverse variances, so `1 / weight` is the variance of the weighted mean and `m2` is chi-squared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Moments {
    /// How many values.
    pub n: u64,
    /// Sum of `1 / sigma^2`.
    pub weight: f64,
    /// Mean weighted by `1 / sigma^2`.
    pub mean: f64,
    /// Sum of `((value - mean) / sigma)^2`.
    pub m2: f64,
}

impl Moments {
    /// The moments of one datum.
    pub(crate) fn of(d: &Datum) -> Self {
        let weight = d.count as f64 / (d.sigma * d.sigma);
        Self { n: d.count, weight, mean: d.value, m2: 0.0 }
    }

    /// Merges two sets of moments. Exactly commutative; associative up to rounding.
    ///
    /// Source: Chan, Golub and LeVeque, Updating formulae and a pairwise algorithm for computing sample variances,
    /// 1979, with weights for counts.
    #[must_use]
    pub fn merge(&self, other: &Self) -> Self {
        if self.n == 0 || other.n == 0 {
            return if self.n == 0 { *other } else { *self };
        }
        let weight = self.weight + other.weight;
        let delta = other.mean - self.mean;
        Self {
            n: self.n + other.n,
            weight,
            mean: (self.weight * self.mean + other.weight * other.mean) / weight,
            m2: (self.m2 + other.m2) + delta * delta * (self.weight * other.weight / weight),
        }
    }

    /// Converts the moments to another unit.
    #[must_use]
    pub fn converted(&self, conversion: Conversion) -> Self {
        let scale = conversion.sigma(1.0);
        Self { mean: conversion.value(self.mean), weight: self.weight / (scale * scale), ..*self }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn data(values: &[f64], sigma: f64) -> Vec<Datum> {
        values.iter().map(|value| Datum { value: *value, sigma, count: 1 }).collect()
    }

    #[test]
    fn the_median_of_an_even_number_is_between_the_middle_two() {
        assert_eq!(median(&mut [(3.0, 1), (1.0, 1), (2.0, 1), (10.0, 1)]), Some(2.5));
        assert_eq!(median(&mut [(3.0, 1), (1.0, 5)]), Some(1.0));
        assert_eq!(median(&mut []), None);
        assert!((mad(&[(1.0, 1), (2.0, 1), (3.0, 1)], 2.0).unwrap() - MAD_TO_SIGMA).abs() < 1e-15);
    }

    /// The result solves `4 psi(-m) + psi(10 - m) = 0`, in which the outlier's term is capped at `bend`.
    #[test]
    fn hubers_location_is_pulled_by_no_more_than_the_bend() {
        let values = data(&[0.0, 0.0, 0.0, 0.0, 10.0], 1.0);
        let (center, weights) = huber(&values, 0.0, 1.0, HUBER_C);
        assert!((center - HUBER_C / 4.0).abs() < 1e-6, "{center}");
        assert!((weights - (4.0 + HUBER_C / (10.0 - center))).abs() < 1e-6, "{weights}");
        let (wide, _) = huber(&values, 0.0, 10.0, HUBER_C);
        assert!((wide - 2.0).abs() < 1e-6, "{wide}: nobody is far by ten times the scale");
    }

    #[test]
    fn moments_are_those_of_all_values_at_once() {
        let all = [(1.0, 0.5, 1), (2.0, 0.5, 3), (4.0, 2.0, 1), (-3.0, 1.0, 2)];
        let all = all.map(|(value, sigma, count)| Datum { value, sigma, count });
        let merged = all.iter().fold(Moments::default(), |sum, d| sum.merge(&Moments::of(d)));
        let weight = 4.0 + 12.0 + 0.25 + 2.0;
        let mean = (4.0 + 24.0 + 1.0 - 6.0) / weight;
        let squares = |value: f64| (value - mean) * (value - mean);
        let m2 = 4.0 * squares(1.0) + 12.0 * squares(2.0) + 0.25 * squares(4.0) + 2.0 * squares(-3.0);
        assert!(near(merged, Moments { n: 7, weight, mean, m2 }), "{merged:?}");
    }

    fn any_moments() -> impl Strategy<Value = Moments> {
        prop::collection::vec((-1e3..1e3f64, 0.01..10.0f64, 1u64..5), 0..20).prop_map(|values| {
            let data = values.into_iter().map(|(value, sigma, count)| Datum { value, sigma, count });
            data.fold(Moments::default(), |all, d| all.merge(&Moments::of(&d)))
        })
    }

    fn near(a: Moments, b: Moments) -> bool {
        let close = |a: f64, b: f64, scale: f64| (a - b).abs() <= 1e-9 * (1.0 + scale);
        a.n == b.n
            && close(a.weight, b.weight, a.weight)
            && close(a.mean, b.mean, 1e3)
            && close(a.m2, b.m2, 1e6 * a.weight)
    }

    proptest! {
        #[test]
        fn moments_merge_in_any_order(a in any_moments(), b in any_moments(), c in any_moments()) {
            prop_assert_eq!(a.merge(&b), b.merge(&a));
            prop_assert!(near(a.merge(&b).merge(&c), a.merge(&b.merge(&c))));
        }
    }

    #[test]
    fn hubers_location_and_the_birge_ratio_are_the_same_in_any_unit_and_direction() {
        assert_eq!(birge_ratio(&data(&[1.0, 3.0], 1.0), 1.0), 2.0);
        for (sign, sigma) in [(1.0, 1.0), (-1.0, 1.0), (1.0, 0.1), (1.0, 100.0), (1.0, 1e-6), (1.0, 1e10)] {
            let (center, _) = huber(&data(&[0.0, 0.0, 0.0, 0.0, 10.0 * sign * sigma], sigma), 0.0, 1.0, HUBER_C);
            assert!((center / (sign * sigma) - HUBER_C / 4.0).abs() < 1e-6, "{sign} {sigma}: {center}");
        }
    }
}
