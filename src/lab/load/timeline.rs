//! How latency and failures change during a run, for the page of `--report`.

use std::time::Duration;

use hdrhistogram::Histogram;

use crate::load::stats::Outcome;
use crate::stats::{histogram, record};

/// A run is divided into at most this many periods.
const PERIODS_MAX: u64 = 40;
/// Fewer are used if they would have fewer requests than this each.
const REQUESTS_PER_PERIOD_MIN: u64 = 20;

/// Equally long periods of a run.
pub(super) struct Timeline {
    period_us: u64,
    periods: Vec<Period>,
}

/// The operations that were due in one period. Times are in µs.
pub(super) struct Period {
    /// As `Stats::corrected`.
    pub corrected: Histogram<u64>,
    pub reached_all: Histogram<u64>,
    pub requests: u64,
    pub failed: u64,
}

impl Timeline {
    pub(super) fn new(duration: Duration, requests: u64) -> Self {
        let count = (requests / REQUESTS_PER_PERIOD_MIN).clamp(2, PERIODS_MAX);
        let periods =
            (0..count).map(|_| Period { corrected: histogram(), reached_all: histogram(), requests: 0, failed: 0 });
        Self { period_us: (duration.as_micros() as u64).div_ceil(count).max(1), periods: periods.collect() }
    }

    pub(super) fn add(&mut self, outcome: &Outcome) {
        let period = self.period_at(outcome.op.due_us);
        period.requests += 1;
        period.failed += u64::from(outcome.result.is_err());
        if let Some(corrected) = outcome.corrected_us() {
            record(&mut period.corrected, corrected);
        }
    }

    /// Adds a reading that has reached all gateways.
    pub(super) fn add_arrival(&mut self, due_us: u64, to_all_us: u64) {
        record(&mut self.period_at(due_us).reached_all, to_all_us);
    }

    /// Each period with its middle, in µs after the start.
    pub(super) fn periods(&self) -> impl Iterator<Item = (u64, &Period)> {
        (0..).map(|index| index * self.period_us + self.period_us / 2).zip(&self.periods)
    }

    fn period_at(&mut self, due_us: u64) -> &mut Period {
        let last = self.periods.len() - 1;
        &mut self.periods[last.min((due_us / self.period_us) as usize)]
    }
}
