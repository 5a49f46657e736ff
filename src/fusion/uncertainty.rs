//! Each sensor's uncertainty, from its stated value, its resolution, and the group's scatter.

pub(crate) mod first;

use crate::interval::faults_tolerated;
use crate::member::{Member, Terms};
use crate::robust;
use crate::robust::Datum;
use sensorctl_values::time::Wall;

/// A value with what is known of its uncertainty beforehand.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Prior {
    /// The value.
    pub value: f64,
    /// Its standard uncertainty, if stated.
    pub sigma: Option<f64>,
    /// Lower bound of the uncertainty if none is stated.
    pub least: f64,
    /// By how much its uncertainty has grown since it was read.
    pub aged: f64,
}

/// Values with the uncertainty that each is taken to have.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct WeightedValues {
    /// The same values, in the same order.
    pub data: Vec<Datum>,
    /// Whether each value is near enough to the others. Final if no sensor states an uncertainty.
    pub part: Vec<bool>,
    /// If no sensor states one: the small-sample correction factor included in all uncertainties.
    pub student: Option<f64>,
}

/// The fresh members with their uncertainties.
pub(super) fn voters<'a>(fresh: &[(&'a Member, f64)], terms: &Terms, at: Wall) -> Vec<(&'a Member, Datum)> {
    let weighted = weigh(&priors(fresh, terms, at), &[]);
    fresh.iter().map(|(member, _)| *member).zip(weighted.data).collect()
}

/// The members' values with their prior uncertainties.
///
/// A stated uncertainty `sigma` becomes `sqrt(sigma^2 (1 + walk^2 age) + spread^2)`, age in seconds. It is never below
/// the sensor's step divided by sqrt(3): rounding hides half a step, and of noise about as much again.
///
/// With [`Terms::shares_age`], the age is the mean of all members.
///
/// Source: JCGM 100:2008 (GUM), 4.3.7 and F.2.2.1.
pub(super) fn priors(fresh: &[(&Member, f64)], terms: &Terms, at: Wall) -> Vec<Prior> {
    let observed = if fresh.iter().any(|(member, _)| member.sigma.is_none() && member.step.is_none()) {
        likely_step(fresh.iter().map(|(_, value)| *value))
    } else {
        0.0
    };

    let own_age_s = |member: &Member| at.millis_after(member.time).max(0) as f64 / 1000.0;
    let mean_age_s = fresh.iter().map(|(member, _)| own_age_s(member)).sum::<f64>() / fresh.len() as f64;

    let priors = fresh.iter().map(|(member, value)| {
        let age_s = if terms.shares_age { mean_age_s } else { own_age_s(member) };
        let aged = (1.0 + terms.walk * terms.walk * age_s).sqrt();
        let by_step = member.step.or(member.sigma.is_none().then_some(observed)).unwrap_or(0.0) / 3f64.sqrt();
        let sigma = member.sigma.map(|sigma| {
            let own = sigma.max(by_step) * aged;
            (own * own + member.spread * member.spread).sqrt()
        });
        Prior { value: *value, sigma, least: by_step.max(terms.measure.least_sigma).max(member.spread), aged }
    });
    priors.collect()
}

/// Assigns each value an uncertainty. Those without one get the group's scatter, but at least the median of the stated
/// ones. The values with the `excluded` indexes are known to be outliers.
pub(super) fn weigh(priors: &[Prior], excluded: &[usize]) -> WeightedValues {
    let eligible: Vec<bool> = (0..priors.len()).map(|index| !excluded.contains(&index)).collect();
    let mut stated: Vec<(f64, u64)> = priors.iter().filter_map(|prior| Some((prior.sigma?, 1))).collect();
    let unstated = priors.len() - stated.len();
    let (scatter, student, near) = if unstated == 0 { (0.0, 1.0, Vec::new()) } else { scatter(priors, &eligible) };
    let typical = robust::median(&mut stated).unwrap_or(0.0);
    let mut sizes: Vec<(f64, u64)> = priors.iter().map(|prior| (prior.value.abs(), 1)).collect();
    let size = robust::median(&mut sizes).unwrap_or(0.0);

    let weighted = priors.iter().map(|prior| {
        let sigma = prior.sigma.unwrap_or_else(|| (scatter * student).max(typical).max(prior.least) * prior.aged);
        // A floor at the limit of numeric precision keeps the weight finite.
        let digits = (prior.value.abs().max(size) * 1e-12).max(1e-100);
        Datum { value: prior.value, sigma: sigma.max(digits), count: 1 }
    });

    let is_none_stated = unstated == priors.len() && unstated > 0;
    WeightedValues {
        data: weighted.collect(),
        part: if is_none_stated { near } else { eligible },
        student: is_none_stated.then_some(student),
    }
}

/// The standard deviation of the inliers, Student's factor for their number, and the inlier flags.
///
/// Inliers are `eligible`, and lie within a multiple of the narrowest range that holds all but the tolerated number; a
/// step is added to that range, since equal readings may hide that much difference.
fn scatter(priors: &[Prior], eligible: &[bool]) -> (f64, f64, Vec<bool>) {
    let n = priors.len();
    let mut values: Vec<f64> = priors.iter().map(|priors| priors.value).collect();
    values.sort_unstable_by(f64::total_cmp);
    let middle = values[(n - 1) / 2] + (values[n / 2] - values[(n - 1) / 2]) / 2.0;

    let honest = n - faults_tolerated(n as u64) as usize;
    let narrowest = values.windows(honest).map(|run| run[honest - 1] - run[0]).fold(f64::INFINITY, f64::min);
    let mut least: Vec<(f64, u64)> = priors.iter().map(|priors| (priors.sigma.unwrap_or(priors.least), 1)).collect();
    let step = 3f64.sqrt() * robust::median(&mut least).unwrap_or(0.0);
    let reach = healthy_range_factor(n) * (narrowest + step);
    let is_inlier = |(prior, is_eligible): (&Prior, &bool)| *is_eligible && (prior.value - middle).abs() <= reach;
    let near: Vec<bool> = priors.iter().zip(eligible).map(is_inlier).collect();

    let retained = priors.iter().zip(&near).filter(|(_, near)| **near).map(|(prior, _)| prior.value);
    let count = retained.clone().count();
    if count < 2 {
        return (0.0, 1.0, near);
    }
    let mean = retained.clone().sum::<f64>() / count as f64;
    let squares: f64 = retained.map(|value| (value - mean) * (value - mean)).sum();
    (CUT_OFF * (squares / (count - 1) as f64).sqrt(), robust::student(count as u64 - 1), near)
}

/// Corrects the standard deviation for trimming the outermost healthy values.
const CUT_OFF: f64 = 1.04;

/// How far from the median a healthy value may lie, in narrowest ranges of all but the tolerated number: 97% of groups of
/// `n` normal values have none beyond (of three, 99%). By simulation of 1,000 to 300,000 groups each.
fn healthy_range_factor(n: usize) -> f64 {
    const HEALTHY_RANGE_FACTORS: [f64; 28] = [
        0.994, 6.729, 3.370, 2.395, 3.651, 2.808, 2.358, 2.979, 2.566, 2.290, 2.701, 2.439, 2.239, 2.536, 2.352, 2.212,
        2.434, 2.292, 2.175, 2.366, 2.252, 2.152, 2.307, 2.224, 2.138, 2.270, 2.197, 2.126,
    ];
    match n {
        0..=2 => f64::INFINITY,
        3..=30 => HEALTHY_RANGE_FACTORS[n - 3],
        31..=1_000 => 2.25,
        1_001..=10_000 => 2.45,
        _ => 2.9,
    }
}

/// Guesses the resolution of sensors that report none: zero unless two values are equal. Otherwise the finest decimal
/// place used, or the coarsest of 1/2, 1/4, ... that fits all values.
fn likely_step(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    let all = values.len();
    values.dedup();
    if values.len() == all {
        return 0.0;
    }

    let fits = |scale: f64| values.iter().all(|value| is_whole(value * scale));
    let mut decimals = 1.0;
    while !fits(decimals) && decimals < 1e22 {
        decimals *= 10.0;
    }
    let mut halves = 2.0;
    while !fits(halves) && halves < 1024.0 {
        halves *= 2.0;
    }
    let step = 1.0 / if halves <= 512.0 && halves < decimals { halves } else { decimals };
    if decimals < 1e22 { step } else { 0.0 }
}

fn is_whole(value: f64) -> bool {
    let whole = value.round();
    (value - whole).abs() <= 1e-9 * whole.abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn silent(values: &[f64], least: f64) -> Vec<Prior> {
        values.iter().map(|value| Prior { value: *value, sigma: None, least, aged: 1.0 }).collect()
    }

    fn step(values: &[f64]) -> f64 {
        likely_step(values.iter().copied())
    }

    #[test]
    fn the_step_of_equal_values_is_the_one_that_all_fit() {
        assert_eq!(step(&[21.0625, 21.0625, 21.125]), 1.0 / 16.0);
        assert_eq!(step(&[21.5, 21.5, 22.0]), 0.5);
        assert_eq!(step(&[45.0, 45.0, 46.0]), 1.0);
        assert_eq!(step(&[21.3, 21.3, 22.0]), 0.1);
        assert_eq!(step(&[50.0, 50.0, 400.0]), 1.0);
        assert_eq!((step(&[21.3, 21.4, 22.0]), step(&[])), (0.0, 0.0), "nobody says the same as another");
        assert!(step(&[1.0 / 3.0, 1.0 / 3.0]) < 1e-8);
        let tiny = step(&[1.01e-12, 1.01e-12]);
        assert!((tiny / 1e-14 - 1.0).abs() < 1e-9, "{tiny}");
    }

    /// Three values that scatter by 1 are no proof that they scatter by 1: their factor is 4.53 / 2.
    #[test]
    fn few_values_without_sigma_get_students_factor() {
        let weighted = weigh(&silent(&[20.0, 21.0, 22.0], 0.0), &[]);
        assert!((weighted.data[0].sigma - CUT_OFF * 4.527 / 2.0).abs() < 1e-9, "{weighted:?}");
        assert_eq!(weighted.student, Some(4.527 / 2.0));
        assert_eq!(weigh(&silent(&[20.0, 20.0, 20.0], 0.1), &[]).data[0].sigma, 0.1);
    }

    #[test]
    fn an_outlier_does_not_raise_the_scatter_of_peers_without_sigma() {
        let weighted = weigh(&silent(&[20.0, 20.1, 19.9, 20.05, 31.0], 0.0), &[]);
        assert_eq!(weighted.part, [true, true, true, true, false]);
        assert!(weighted.data[0].sigma < 0.2, "{weighted:?}");
    }

    #[test]
    fn an_unstated_sigma_is_at_least_the_median_of_stated_ones() {
        let mut stating = silent(&[20.0, 20.0, 20.0, 20.0], 0.0);
        stating[0].sigma = Some(0.5);
        stating[1].sigma = Some(0.3);
        let weighted = weigh(&stating, &[]);
        assert_eq!(weighted.data.iter().map(|d| d.sigma).collect::<Vec<_>>(), [0.5, 0.3, 0.4, 0.4]);
        assert_eq!((weighted.part, weighted.student), (vec![true; 4], None));
    }
}
