//! `--find-max`: searches for the highest rate within a limit. It doubles the rate until one fails, and then searches
//! between the highest passing and the lowest failing rate. A rate fails only if it does so twice in a row, since one
//! pause of the machine would otherwise decide the result.

/// The rates that were tried, and the next one.
#[derive(Debug)]
pub(super) struct Search {
    rate: f64,
    holds: Option<f64>,
    fails: Option<f64>,
    /// Whether the present rate has failed once.
    is_repeated: bool,
}

/// The search ends when the lowest rate that fails is at most this many times the highest one that passes.
const CLOSE: f64 = 1.05;
/// The search does not look for lower rates than this.
const RATE_MIN: f64 = 1.0;

impl Search {
    /// A search that begins at this rate.
    pub(super) fn new(rate: f64) -> Self {
        Self { rate, holds: None, fails: None, is_repeated: false }
    }

    /// The rate to try next; `None` when the search is over.
    pub(super) fn next(&self) -> Option<f64> {
        let over = match (self.holds, self.fails) {
            (Some(holds), Some(fails)) => fails <= holds * CLOSE,
            (None, Some(fails)) => fails <= RATE_MIN,
            _ => false,
        };
        (!over).then_some(self.rate)
    }

    /// Records the result of the last rate.
    pub(super) fn tried(&mut self, is_met: bool) {
        self.is_repeated = !is_met && !self.is_repeated;
        if self.is_repeated {
            return;
        }

        if is_met {
            self.holds = Some(self.rate);
        } else {
            self.fails = Some(self.rate);
        }
        self.rate = match (self.holds, self.fails) {
            (Some(holds), Some(fails)) => rounded((holds * fails).sqrt()),
            (Some(holds), None) => holds * 2.0,
            (None, Some(fails)) => rounded(fails / 2.0).max(RATE_MIN),
            (None, None) => self.rate,
        };
    }

    /// The highest rate that passed.
    pub(super) fn found(&self) -> Option<f64> {
        self.holds
    }
}

/// A rate with three significant digits.
fn rounded(rate: f64) -> f64 {
    format!("{rate:.2e}").parse().expect("a number is read as it is printed")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(from: f64, limit: f64) -> Option<f64> {
        let mut search = Search::new(from);
        for _ in 0..60 {
            let Some(rate) = search.next() else { return search.found() };
            search.tried(rate <= limit);
        }
        panic!("the search does not end");
    }

    #[test]
    fn the_limit_is_found_from_both_sides() {
        for from in [100.0, 10_000.0] {
            let found = find(from, 2_345.0).unwrap();
            assert!((2_233.0..=2_345.0).contains(&found), "{found}");
        }
        assert_eq!(find(100.0, 0.0), None, "nothing holds");
    }

    #[test]
    fn a_rate_fails_only_if_it_fails_twice() {
        let mut search = Search::new(100.0);
        let mut rates = Vec::new();
        for is_met in [false, true, false, false, false, true] {
            rates.push(search.next().unwrap());
            search.tried(is_met);
        }
        assert_eq!(rates, [100.0, 100.0, 200.0, 200.0, 141.0, 141.0]);
        assert_eq!(search.found(), Some(141.0));
    }
}
