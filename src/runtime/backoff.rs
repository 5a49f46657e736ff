//! Exponential backoff with jitter, so that gateways that lost a server together do not return to it together.

use std::time::Duration;

use crate::entropy;
use sensorctl_values::rng::Rng;

/// The delays between retries.
pub struct Backoff {
    first: Duration,
    longest: Duration,
    limit: Duration,
    rng: Rng,
}

impl Backoff {
    /// The limit of a delay starts at `first`, and doubles up to `longest` or `first`, whichever is longer.
    pub fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest: longest.max(first), limit: first, rng: Rng::new(entropy::seed()) }
    }

    /// The next delay, drawn between half the limit and the limit.
    pub fn next_delay(&mut self) -> Duration {
        let limit = self.limit;
        self.limit = limit.saturating_mul(2).min(self.longest);
        self.rng.between(limit / 2, limit)
    }

    /// Starts again with the first limit, after a success.
    pub fn reset(&mut self) {
        self.limit = self.first;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delays_double_up_to_the_longest_and_start_again_after_a_reset() {
        let mut backoff = Backoff::new(SECOND, 5 * SECOND);
        for _ in 0..2 {
            for limit in [1, 2, 4, 5, 5].map(|seconds| seconds * SECOND) {
                let delay = backoff.next_delay();
                assert!((limit / 2..=limit).contains(&delay), "{delay:?} of {limit:?}");
            }
            backoff.reset();
        }
    }

    #[test]
    fn gateways_that_fail_together_retry_at_different_times() {
        let delays: BTreeSet<Duration> = (0..20).map(|_| Backoff::new(60 * SECOND, SECOND).next_delay()).collect();
        assert!(delays.len() > 10, "{delays:?}");
        assert!(delays.iter().all(|delay| *delay >= 30 * SECOND), "{delays:?}");
    }
}
