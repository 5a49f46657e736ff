//! Measures how late push is: the time from writing an entry to its arrival.
//!
//! If a repair brings what push should have brought, either the tree does not reach us, or push is late because the
//! processors are busy. In the second case the tree must not be given up: learning it anew sends many copies, which
//! makes push later still. So the time that a parent gets grows with the lag of push.

use std::time::Duration;

/// Inverse weight of one arrival in the moving average.
const WEIGHT: u32 = 16;
/// A single entry may take this many times the mean lag.
const SPREAD: u32 = 4;
/// Upper bound of the timeout, in multiples of `least`, so that a wrong clock cannot delay the search for ever.
const LONGEST: u32 = 10;

/// The lag of push, and the timeout that follows from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    least: Duration,
    mean: Duration,
}

impl Lag {
    /// No lag yet. `least` is the shortest timeout.
    pub(super) fn new(least: Duration) -> Self {
        Self { least, mean: Duration::ZERO }
    }

    /// Push brought a new entry, `lag` after it was written.
    pub(crate) fn on_pushed(&mut self, lag: Duration) {
        self.mean = (self.mean * (WEIGHT - 1) + lag.min(self.least * LONGEST)) / WEIGHT;
    }

    /// True if an entry that push has not brought within the shortest timeout will not come.
    pub(crate) fn is_quick(&self) -> bool {
        self.mean * SPREAD <= self.least
    }

    /// How long a parent may stay silent while entries are missing.
    pub(super) fn timeout(&self) -> Duration {
        (self.mean * SPREAD).clamp(self.least, self.least * LONGEST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The timeout in milliseconds after entries came by push with these delays.
    fn timeout(pushed: impl IntoIterator<Item = u64>) -> u128 {
        let mut lag = Lag::new(Duration::from_secs(1));
        pushed.into_iter().for_each(|late| lag.on_pushed(Duration::from_millis(late)));
        lag.timeout().as_millis()
    }

    #[test]
    fn the_timeout_follows_how_late_push_is_between_two_bounds() {
        assert_eq!(timeout([]), 1_000);
        assert_eq!(timeout([5; 100]), 1_000, "push is quick");
        let late = timeout([1_500; 100]);
        assert!((5_900..=6_000).contains(&late), "four times as late: {late}");
        assert_eq!(timeout([600_000; 200]), 10_000, "a bound that nothing lifts");
        assert_eq!(timeout([600_000; 100].into_iter().chain([5; 100])), 1_000, "and it recovers");
    }

    #[test]
    fn push_is_quick_until_it_takes_a_quarter_of_the_least() {
        let is_quick = |late| {
            let mut lag = Lag::new(Duration::from_secs(1));
            (0..100).for_each(|_| lag.on_pushed(Duration::from_millis(late)));
            lag.is_quick()
        };
        assert_eq!((is_quick(200), is_quick(300)), (true, false));
    }

    #[test]
    fn one_late_delivery_among_quick_ones_changes_little() {
        assert!(timeout([5, 5, 5, 5_000, 5]) < 1_500);
    }
}
