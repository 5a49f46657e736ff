//! A straight line through pairs of values, by least squares, kept as their means and central moments.
//!
//! Source: Chan, Golub and LeVeque, The American Statistician 37, 1983, for the updates.

use serde::{Deserialize, Serialize};

/// Effective number of independent pairs in two days, since sensor errors last for hours.
const INDEPENDENT: f64 = 8.0;

/// What is known of some pairs `(x, y)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Moments {
    count: u32,
    x: f64,
    y: f64,
    /// Sums of products of the distances from the means.
    xx: f64,
    xy: f64,
    yy: f64,
}

impl Moments {
    /// Adds a pair.
    pub(crate) fn add(&mut self, x: f64, y: f64) {
        self.merge(&Self { count: 1, x, y, ..Self::default() });
    }

    /// Adds all pairs of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        let count = self.count.saturating_add(other.count);
        let share = f64::from(other.count) / f64::from(count.max(1));
        let dx = other.x - self.x;
        let dy = other.y - self.y;
        let weight = f64::from(self.count) * share;
        *self = Self {
            count,
            x: self.x + dx * share,
            y: self.y + dy * share,
            xx: self.xx + other.xx + dx * dx * weight,
            xy: self.xy + other.xy + dx * dy * weight,
            yy: self.yy + other.yy + dy * dy * weight,
        };
    }

    /// The moments with `by` added to every x.
    pub(crate) fn shifted(&self, by: f64) -> Self {
        Self { x: self.x + by, ..*self }
    }

    /// The number of pairs.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// The means of x and y.
    pub(crate) fn means(&self) -> (f64, f64) {
        (self.x, self.y)
    }

    /// The standard deviations of x and y.
    pub(crate) fn deviations(&self) -> (f64, f64) {
        (self.deviation(self.xx), self.deviation(self.yy))
    }

    /// The slope, shrunk by its uncertainty: the fitted `s` times `s² / (s² + variance of s)`.
    pub(crate) fn slope(&self) -> f64 {
        let fitted = self.xy / self.xx;
        let variance = (self.yy - fitted * self.xy).max(0.0) / self.xx / INDEPENDENT;
        Some(fitted * (fitted * fitted / (fitted * fitted + variance))).filter(|s| s.is_finite()).unwrap_or(0.0)
    }

    /// The correlation of x and y; 0 if one of them is constant.
    pub(crate) fn correlation(&self) -> f64 {
        Some(self.xy / (self.xx * self.yy).sqrt()).filter(|r| r.is_finite()).unwrap_or(0.0)
    }

    /// The line's y at `x`.
    pub(crate) fn at(&self, x: f64) -> f64 {
        self.y + self.slope() * (x - self.x)
    }

    fn deviation(&self, squares: f64) -> f64 {
        (squares.max(0.0) / f64::from(self.count.max(1))).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: impl IntoIterator<Item = (f64, f64)>) -> Moments {
        let mut moments = Moments::default();
        pairs.into_iter().for_each(|(x, y)| moments.add(x, y));
        moments
    }

    #[test]
    fn an_exact_line_is_found_also_from_two_parts() {
        let part = |range: std::ops::Range<u32>| of(range.map(f64::from).map(|x| (1000.0 + x, 3.0 - 0.5 * x)));
        let mut line = part(0..5);
        line.merge(&part(5..20));
        line.merge(&Moments::default());
        assert!((line.slope() + 0.5).abs() < 1e-9 && (line.at(1000.0) - 3.0).abs() < 1e-9, "{line:?}");
        assert!((line.correlation() + 1.0).abs() < 1e-9 && line.count() == 20, "{line:?}");
    }

    #[test]
    fn a_slope_that_noise_explains_hardly_counts() {
        let noisy = of((0..20).map(|i| (f64::from(i), f64::from(i % 2))));
        assert!(noisy.slope().abs() < 0.1 * (noisy.xy / noisy.xx).abs(), "{noisy:?}");
        assert_eq!(of([(1.0, 2.0), (1.0, 4.0)]).at(9.0), 3.0, "one x has no slope");
    }
}
