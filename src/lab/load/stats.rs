//! Results of a run: corrected and uncorrected latencies, and errors by kind.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::load::conn::RequestError;
use crate::load::schedule::Op;
use crate::stats::{histogram, record};
use sensorctl_values::vec_map::VecMap;

/// Percentiles of times in µs; zeros without samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Latency {
    /// Number of samples.
    pub count: u64,
    /// Median.
    pub p50_us: u64,
    /// 90th percentile.
    pub p90_us: u64,
    /// 99th percentile.
    pub p99_us: u64,
    /// 99.9th percentile.
    pub p999_us: u64,
    /// Maximum.
    pub max_us: u64,
}

impl Latency {
    /// The percentiles of a histogram.
    pub(super) fn of(times: &Histogram<u64>) -> Self {
        Self {
            count: times.len(),
            p50_us: times.value_at_quantile(0.5),
            p90_us: times.value_at_quantile(0.9),
            p99_us: times.value_at_quantile(0.99),
            p999_us: times.value_at_quantile(0.999),
            max_us: times.max(),
        }
    }
}

/// Result of one operation. Times are in µs after the start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub op: Op,
    /// When the operation was sent.
    pub sent_us: u64,
    /// When the answer was complete.
    pub done_us: u64,
    pub result: Result<(), RequestError>,
}

impl Outcome {
    /// The time since the operation was due, if it was answered or has waited in vain. Other failures have none, since
    /// a quick refusal would improve the percentiles.
    pub(super) fn corrected_us(&self) -> Option<u64> {
        let has_waited = matches!(self.result, Ok(()) | Err(RequestError::Timeout | RequestError::NotSent));
        has_waited.then(|| self.done_us.saturating_sub(self.op.due_us))
    }
}

/// Sums over all operations.
pub(super) struct Stats {
    /// Latencies from the time at which an operation was due: see [`Outcome::corrected_us`].
    pub corrected: Histogram<u64>,
    /// Latencies of answers, from the time at which an operation was sent. They are too low if it was sent late.
    pub uncorrected: Histogram<u64>,
    /// Corrected latencies of each kind of operation.
    pub kinds: VecMap<&'static str, Histogram<u64>>,
    /// Number of failures of each kind.
    pub errors: VecMap<&'static str, u64>,
    /// Number of failures at each target, other than redirects and interruptions.
    pub failed_at: VecMap<usize, u64>,
    /// Requests that were due, whether they were sent or not.
    pub requests: u64,
    /// Readings and other operations that were sent.
    pub sent: u64,
    /// Readings and other operations that succeeded.
    pub ok: u64,
    /// Requests that were sent too late.
    pub missed: u64,
    /// When the last answer arrived.
    pub last_us: u64,
    /// When the last request was sent. An answer that waits for a checkpoint comes seconds later, also on schedule.
    pub last_sent_us: u64,
    lateness_allowed_us: u64,
}

/// The share of the requests that may be sent late, or by which a run may take longer than planned.
const LATE_MAX: f64 = 0.01;

impl Stats {
    /// Whether requests were sent on time, or the run has caught up by its end. Latencies include any delay.
    pub(super) fn has_reached_rate(&self, scheduled: u64, planned: Duration) -> bool {
        let has_caught_up =
            self.sent >= scheduled && Duration::from_micros(self.last_sent_us) <= planned.mul_f64(1.0 + LATE_MAX);
        has_caught_up || self.missed as f64 <= self.requests as f64 * LATE_MAX
    }

    /// Empty sums. An operation that is sent later than `lateness_allowed_us` after it was due counts as missed.
    pub(super) fn new(lateness_allowed_us: u64) -> Self {
        Self {
            corrected: histogram(),
            uncorrected: histogram(),
            kinds: VecMap::new(),
            errors: VecMap::new(),
            failed_at: VecMap::new(),
            requests: 0,
            sent: 0,
            ok: 0,
            missed: 0,
            last_us: 0,
            last_sent_us: 0,
            lateness_allowed_us,
        }
    }

    /// Adds the result of an operation.
    pub(super) fn add(&mut self, outcome: &Outcome) {
        let Outcome { op, sent_us, done_us, result } = outcome;
        let weight = op.batch.max(1) as u64;
        self.requests += 1;
        if !matches!(result, Err(RequestError::NotSent | RequestError::Interrupted)) {
            self.sent += weight;
        }
        self.missed += u64::from(*sent_us > op.due_us + self.lateness_allowed_us);
        self.last_us = self.last_us.max(*done_us);
        self.last_sent_us = self.last_sent_us.max(*sent_us);

        if let Some(corrected) = outcome.corrected_us() {
            record(&mut self.corrected, corrected);
            record(self.kinds.entry(op.kind.as_str()).or_insert_with(histogram), corrected);
        }
        match result {
            Ok(()) => {
                self.ok += weight;
                record(&mut self.uncorrected, done_us.saturating_sub(*sent_us));
            }
            Err(problem) => {
                *self.errors.entry(problem.as_str()).or_default() += 1;
                if !matches!(problem, RequestError::Redirect | RequestError::Interrupted) {
                    *self.failed_at.entry(op.target).or_default() += 1;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::schedule::Kind;

    fn put(first: u64, due_us: u64) -> Op {
        Op { due_us, kind: Kind::Put, target: 0, first, batch: 1 }
    }

    #[test]
    fn late_requests_miss_the_rate_only_if_the_run_stays_behind() {
        let is_reached = |sent, missed, last_sent_us| {
            Stats { requests: sent, sent, missed, last_sent_us, last_us: 8_000_000, ..Stats::new(0) }
                .has_reached_rate(150, Duration::from_secs(3))
        };
        assert!(is_reached(150, 2, 2_990_000), "answers may be slow");
        assert!(is_reached(150, 1, 4_000_000));
        assert!(!is_reached(150, 90, 4_000_000));
        assert!(!is_reached(100, 90, 2_990_000));
    }

    #[test]
    fn a_stall_shows_in_the_corrected_latency_alone() {
        let mut stats = Stats::new(1000);
        stats.add(&Outcome { op: put(0, 0), sent_us: 0, done_us: 50_000, result: Ok(()) });
        stats.add(&Outcome { op: put(1, 10_000), sent_us: 50_000, done_us: 50_200, result: Ok(()) });
        stats.add(&Outcome {
            op: put(2, 20_000),
            sent_us: 20_010,
            done_us: 21_000,
            result: Err(RequestError::Refused),
        });
        assert_eq!((stats.missed, stats.sent, stats.ok, stats.errors["refused"]), (1, 3, 2, 1));
        assert_eq!((stats.corrected.min() / 100, stats.uncorrected.min()), (401, 200));
    }

    #[test]
    fn only_the_failures_that_have_waited_are_in_the_corrected_latency() {
        use RequestError::{Connection, Interrupted, NotReady, NotSent, Redirect, Refused, Timeout};

        for error in [Timeout, NotSent, Connection, NotReady, Redirect, Refused, Interrupted] {
            let mut stats = Stats::new(1000);
            stats.add(&Outcome { op: put(0, 1000), sent_us: 1500, done_us: 2000, result: Err(error) });

            let expected = if [Timeout, NotSent].contains(&error) { (1, 1000) } else { (0, 0) };
            assert_eq!((stats.corrected.len(), stats.corrected.max()), expected, "{error:?}");
            assert!(stats.uncorrected.is_empty());
        }
    }
}
