//! Baseline estimators, given the same inputs as fusion.

use sensorctl_fusion::robust;

/// The estimates of the baselines, in the sensors' unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Baselines {
    /// The plain mean.
    pub mean: f64,
    /// The median.
    pub median: f64,
    /// The mean without the lowest and the highest fifth.
    pub trimmed: f64,
    /// The mean weighted by inverse variances, excluding values beyond three standard deviations of the rest.
    pub clipped: f64,
    /// The inverse-variance weighted mean, with an added between-sensor variance.
    ///
    /// Source: DerSimonian and Laird, Meta-analysis in clinical trials, Controlled Clinical Trials 7 (1986).
    pub dersimonian_laird: f64,
}

impl Baselines {
    /// Their names, in order.
    pub(super) const NAMES: [&str; 5] =
        ["mean", "median", "trimmed mean, 20%", "clipped weighted mean", "DerSimonian-Laird"];

    /// Computes the baselines from values and their standard uncertainties; `None` without any.
    pub(super) fn of(measurements: &[(f64, f64)]) -> Option<Self> {
        let mut values: Vec<(f64, u64)> = measurements.iter().map(|(value, _)| (*value, 1)).collect();
        let median = robust::median(&mut values)?;
        let sorted: Vec<f64> = values.iter().map(|(value, _)| *value).collect();
        let cut = sorted.len() / 5;

        Some(Self {
            mean: mean(&sorted),
            median,
            trimmed: mean(&sorted[cut..sorted.len() - cut]),
            clipped: clipped(measurements),
            dersimonian_laird: dersimonian_laird(measurements),
        })
    }

    /// Adds the error of each estimate to the sums of its estimator.
    pub(super) fn add_errors(&self, truth: f64, sums: &mut [Errors]) {
        let estimates = [self.mean, self.median, self.trimmed, self.clipped, self.dersimonian_laird];
        for (errors, estimate) in sums.iter_mut().zip(estimates) {
            errors.add(estimate - truth);
        }
    }
}

/// Accumulates the errors of one estimator.
#[derive(Clone, Copy, Default)]
pub(super) struct Errors {
    count: u64,
    squares: f64,
    pub worst: f64,
}

impl Errors {
    pub(super) fn add(&mut self, error: f64) {
        self.count += 1;
        self.squares += error * error;
        self.worst = self.worst.max(error.abs());
    }

    /// The root mean square; zero without errors.
    pub(super) fn rms(self) -> f64 {
        (self.squares / self.count.max(1) as f64).sqrt()
    }
}

pub(super) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// The mean weighted by inverse variances, each increased by `added_variance`.
fn weighted(measurements: &[(f64, f64)], added_variance: f64) -> f64 {
    let weight = |sigma: f64| 1.0 / (sigma * sigma + added_variance);
    let total: f64 = measurements.iter().map(|(_, sigma)| weight(*sigma)).sum();
    measurements.iter().map(|(value, sigma)| value * weight(*sigma)).sum::<f64>() / total
}

fn clipped(measurements: &[(f64, f64)]) -> f64 {
    let mut rest = measurements.to_vec();
    loop {
        let mean = weighted(&rest, 0.0);
        let squares: f64 = rest.iter().map(|(value, _)| (value - mean) * (value - mean)).sum();
        let deviation = (squares / (rest.len() - 1).max(1) as f64).sqrt();
        let near: Vec<(f64, f64)> =
            rest.iter().filter(|(value, _)| (value - mean).abs() <= 3.0 * deviation).copied().collect();
        if near.len() == rest.len() || near.len() < 2 {
            return mean;
        }
        rest = near;
    }
}

fn dersimonian_laird(measurements: &[(f64, f64)]) -> f64 {
    let mean = weighted(measurements, 0.0);
    let weights = measurements.iter().map(|(_, sigma)| 1.0 / (sigma * sigma));
    // Cochran's Q.
    let q: f64 = measurements
        .iter()
        .zip(weights.clone())
        .map(|((value, _), weight)| weight * (value - mean) * (value - mean))
        .sum();

    let sum = weights.clone().sum::<f64>();
    let squares = weights.map(|weight| weight * weight).sum::<f64>();
    let spread = (q - (measurements.len() - 1) as f64) / (sum - squares / sum).max(f64::MIN_POSITIVE);
    weighted(measurements, if measurements.len() > 1 { spread.max(0.0) } else { 0.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_baseline_estimator_gives_the_expected_value() {
        let equal =
            |values: &[f64]| Baselines::of(&values.iter().map(|value| (*value, 1.0)).collect::<Vec<_>>()).unwrap();
        let found = equal(&[1.0, 2.0, 3.0, 4.0, 100.0]);
        assert_eq!((found.mean, found.median, found.trimmed), (22.0, 3.0, 3.0));
        let mut many = vec![0.0; 20];
        many.push(100.0);
        assert_eq!(equal(&many).clipped, 0.0);
        // Cochran's Q is 9, with one degree of freedom. The between-sensor variance is (9 - 1) / (1.25 - 0.85) = 20.
        let far = 45f64.sqrt();
        let found = Baselines::of(&[(0.0, 1.0), (far, 2.0)]).unwrap();
        assert!((found.dersimonian_laird - far * 21.0 / 45.0).abs() < 1e-9, "{found:?}");
    }
}
