//! Regression of a sensor's values on their targets: finds outliers, and whether a gain can be fitted.
//!
//! Source: the median of slopes is that of Theil (1950) and Sen (1968).

use crate::calibration::Record;
use crate::moments::Moments;
use crate::robust::{MAD_TO_SIGMA, median_of};

/// Minimum distance of an outlier from the robust line, in standard deviations.
const OUTLIER_SIGMAS: f64 = 6.0;
/// Minimum distance of an outlier from the robust line, as a fraction of the targets' range.
const OUTLIER_RANGE: f64 = 0.25;
/// Approximate number of pairs sampled for the robust line.
const SAMPLED_PAIRS: usize = 150;
/// Minimum ratio of range to noise for fitting a gain.
const RANGE_TO_NOISE: f64 = 10.0;
/// Minimum correlation for a sensor to count as tracking varying targets.
const CORRELATION_MIN: f64 = 0.3;
/// Number of consecutive pairs that indicate a lasting change.
const SUSTAINED_PAIRS: usize = 3;

/// A raw value, and the correction that would make it equal its target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub row: usize,
    pub raw: f64,
    pub correction: f64,
}

impl Pair {
    fn target(&self) -> f64 {
        self.raw + self.correction
    }

    /// The change of the correction per change of the target.
    fn slope_to(&self, other: &Self) -> f64 {
        (other.correction - self.correction) / (other.target() - self.target())
    }
}

/// Leaves out the pairs that are far from the line that most follow, as when a sensor was still warming up.
pub(super) fn without_outliers(pairs: &[Pair], is_angle: bool) -> Vec<Pair> {
    let sampled: Vec<&Pair> = pairs.iter().step_by(pairs.len().div_ceil(SAMPLED_PAIRS)).collect();
    let slopes = sampled.iter().enumerate().flat_map(|(i, a)| sampled[..i].iter().map(|b| a.slope_to(b)));
    let slope = if is_angle { 0.0 } else { median_of(slopes.filter(|slope| slope.is_finite())).unwrap_or(0.0) };

    let intercept = |pair: &Pair| pair.correction - slope * pair.target();
    let middle = median_of(pairs.iter().map(intercept)).unwrap_or(0.0);
    let off = |pair: &Pair| (intercept(pair) - middle).abs();

    let sigma = MAD_TO_SIGMA * median_of(pairs.iter().map(off)).unwrap_or(0.0);
    let limit = (OUTLIER_SIGMAS * sigma).max(OUTLIER_RANGE * range(pairs.iter().map(Pair::target)));
    pairs.iter().copied().filter(|pair| off(pair) <= limit).collect()
}

/// Whether the pairs can give a gain. Least squares shrinks the gain of values that vary by little more than their noise.
pub(super) fn has_range(pairs: &[Pair], least_range: f64) -> bool {
    let raw = pairs.iter().map(|pair| pair.raw);
    let line = moments(pairs.iter().map(|pair| (pair.target(), pair.raw)));
    // Both noise estimates are too high, so take the smaller. The raw values include fast real changes, and the
    // residuals include the target's noise.
    let noise = noise(raw.clone()).min(noise(pairs.iter().map(|pair| pair.raw - line.at(pair.target()))));

    let steps = pairs.windows(2).map(|two| (two[1].raw - two[0].raw).abs()).filter(|step| *step > 0.0);
    let step = steps.fold(f64::INFINITY, f64::min);
    range(raw) > RANGE_TO_NOISE * noise.max(step / 2.0) && range(pairs.iter().map(Pair::target)) > least_range
}

/// Whether the sensor does not track its targets. They are uncorrelated, and either one of them varies by more than
/// `least_range` and its noise, or the sensor is stuck at a value far from the targets.
pub(super) fn is_unrelated(pairs: &[Pair], least_range: f64) -> bool {
    let varies = |of: fn(&Pair) -> f64| {
        range(pairs.iter().map(of)) > least_range.max(RANGE_TO_NOISE * noise(pairs.iter().map(of)))
    };

    let is_far = pairs[0].correction.abs() > 2.0 * least_range || range(pairs.iter().map(Pair::target)) > least_range;
    let is_stuck = is_far && pairs.iter().all(|pair| pair.raw == pairs[0].raw);
    !is_correlated(pairs) && (is_stuck || varies(Pair::target) || varies(|pair| pair.raw))
}

pub(super) fn is_correlated(pairs: &[Pair]) -> bool {
    moments(pairs.iter().map(|pair| (pair.raw, pair.target()))).correlation() >= CORRELATION_MIN
}

/// The number of newest pairs that contradict `record`, if there are enough to indicate a lasting change. A pair
/// contradicts it if it is an outlier, or if its residual is unusual and the raw value is closer to the target than the
/// corrected one. `retained` are the pairs of `all` that the record was fitted to.
pub(super) fn changed_for(all: &[Pair], retained: &[Pair], record: &Record) -> Option<usize> {
    let residual = |pair: &Pair| record.correct(pair.raw) - pair.target();
    let middle = median_of(retained.iter().map(residual))?;
    let off = |pair: &Pair| (residual(pair) - middle).abs();
    let limit = OUTLIER_SIGMAS * MAD_TO_SIGMA * median_of(retained.iter().map(off))?;

    let last_kept = retained.last()?.row;
    let contradicting = all.iter().rev().take_while(|pair| {
        let is_harmed = off(pair) > limit && residual(pair).abs() > pair.correction.abs() + limit;
        pair.row > last_kept || is_harmed
    });
    let count = contradicting.count();
    (count >= SUSTAINED_PAIRS).then_some(count)
}

pub(super) fn moments(pairs: impl Iterator<Item = (f64, f64)>) -> Moments {
    let mut moments = Moments::default();
    for (x, y) in pairs {
        moments.add(x, y);
    }
    moments
}

/// The range of some values, without the lowest and the highest twentieth.
fn range(values: impl Iterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = values.collect();
    sorted.sort_unstable_by(f64::total_cmp);
    let cut = sorted.len() / 20;
    sorted[sorted.len() - 1 - cut] - sorted[cut]
}

/// The standard deviation of white noise that has the same second differences as these values.
fn noise(values: impl Iterator<Item = f64>) -> f64 {
    let values: Vec<f64> = values.collect();
    let second = values.windows(3).map(|three| (three[0] - 2.0 * three[1] + three[2]).abs());
    MAD_TO_SIGMA * median_of(second).unwrap_or(0.0) / 6f64.sqrt()
}
