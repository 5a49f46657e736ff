//! Histograms, percentiles and the median.

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Percentiles of times in µs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Percentiles {
    /// Median.
    pub p50_us: u64,
    /// 90th percentile.
    pub p90_us: u64,
    /// 99th percentile.
    pub p99_us: u64,
    /// Maximum.
    pub max_us: u64,
}

impl Percentiles {
    /// The percentiles of a histogram.
    pub(crate) fn of(times: &Histogram<u64>) -> Self {
        Self {
            p50_us: times.value_at_quantile(0.5),
            p90_us: times.value_at_quantile(0.9),
            p99_us: times.value_at_quantile(0.99),
            max_us: times.max(),
        }
    }

    /// The percentiles of these times.
    pub(crate) fn of_values(times_us: impl IntoIterator<Item = u64>) -> Self {
        let mut times = histogram();
        for us in times_us {
            record(&mut times, us);
        }
        Self::of(&times)
    }

    /// The median of each percentile over the repetitions; zeros if there are none.
    pub(crate) fn median(repetitions: &[Self]) -> Self {
        let median = |pick: fn(&Self) -> u64| integer_median(repetitions.iter().map(pick));
        Self {
            p50_us: median(|p| p.p50_us),
            p90_us: median(|p| p.p90_us),
            p99_us: median(|p| p.p99_us),
            max_us: median(|p| p.max_us),
        }
    }
}

/// Percentiles in ms.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct PercentilesMs {
    /// Median.
    pub p50_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
    /// Maximum.
    pub max_ms: f64,
}

impl PercentilesMs {
    /// Percentiles of these times in ms.
    pub(crate) fn of(ms: impl Iterator<Item = f64>) -> Self {
        let Percentiles { p50_us, p99_us, max_us, .. } = Percentiles::of_values(ms.map(whole_us));
        Self { p50_ms: p50_us as f64 / 1000.0, p99_ms: p99_us as f64 / 1000.0, max_ms: max_us as f64 / 1000.0 }
    }
}

/// A time in ms as whole µs.
pub(crate) fn whole_us(ms: f64) -> u64 {
    (ms * 1000.0) as u64
}

/// The median; for an even count, the upper of the two middle values.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

/// The [`median`] of counts or times; zero if there are none.
pub(crate) fn integer_median(values: impl IntoIterator<Item = u64>) -> u64 {
    median(values.into_iter().map(|value| value as f64)).unwrap_or(0.0) as u64
}

/// When the update with this number or stamp, or else the next newer one, arrived. `arrivals` are numbers or stamps with
/// their times, in ascending order.
pub(crate) fn first_arrival(arrivals: &[(u64, u64)], number: u64) -> Option<u64> {
    Some(arrivals.get(arrivals.partition_point(|(other, _)| *other < number))?.1)
}

/// An auto-resizing histogram of times in µs, with three significant digits.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new(3).expect("three significant digits are a valid precision")
}

/// Records a time.
pub(crate) fn record(times: &mut Histogram<u64>, us: u64) {
    times.record(us).expect("the histogram resizes automatically");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_what_was_recorded() {
        let p = Percentiles::of_values(1..=1000);
        assert_eq!((p.p50_us, p.p90_us, p.p99_us, p.max_us), (500, 900, 990, 1000));
    }

    #[test]
    fn medians_are_taken_percentile_by_percentile() {
        let run = |p50_us, max_us| Percentiles { p50_us, p90_us: 0, p99_us: 0, max_us };
        let median = Percentiles::median(&[run(5, 10), run(1, 90), run(9, 20)]);
        assert_eq!((median.p50_us, median.max_us), (5, 20));
        assert_eq!(Percentiles::median(&[]), Percentiles::default());
    }
}
