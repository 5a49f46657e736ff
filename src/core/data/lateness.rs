//! Detects CPU overload from the lateness of a node's timers.

use std::time::Duration;

/// Timers may fire this late before the node counts as lagging: a short burst of work ends sooner than a pause would.
const TOLERANCE: Duration = Duration::from_millis(20);
/// Inverse weight of one timer in the moving average.
const WEIGHT: u32 = 4;

/// How late recent timers fired.
#[derive(Default)]
pub struct Lateness {
    last: Duration,
    mean: Duration,
}

impl Lateness {
    /// Records a timer's lateness. Returns the node's lag if it has changed. A single late timer is ignored.
    pub fn note(&mut self, late: Duration) -> Option<Duration> {
        let before = self.behind();
        let late = late.min(std::mem::replace(&mut self.last, late));
        self.mean = (self.mean * (WEIGHT - 1) + late) / WEIGHT;
        Some(self.behind()).filter(|behind| *behind != before)
    }

    fn behind(&self) -> Duration {
        self.mean.saturating_sub(TOLERANCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lag reported after each of these timers, in milliseconds.
    fn lags<const N: usize>(late: [u64; N]) -> [Option<u128>; N] {
        let mut lateness = Lateness::default();
        late.map(|late| lateness.note(Duration::from_millis(late)).map(|by| by.as_millis()))
    }

    #[test]
    fn one_stall_or_short_bursts_do_not_put_a_node_behind() {
        assert_eq!(lags([2, 900, 1, 2]), [None; 4]);
        assert_eq!(lags([18; 20]), [None; 20]);
    }

    #[test]
    fn a_node_is_behind_while_its_alarms_are_late_on_average() {
        assert_eq!(lags([160, 160, 0, 0, 0, 0]), [None, Some(20), Some(10), Some(2), Some(0), None]);
    }
}
