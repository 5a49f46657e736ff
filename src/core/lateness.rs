//! Tells from a node's timers whether its processor keeps up.

use std::time::Duration;

/// Alarms may be this late without the node being behind: a short burst of work is over sooner than a pause would be.
const PUNCTUAL: Duration = Duration::from_millis(20);
/// One alarm counts as this part of the mean (a quarter).
const WEIGHT: u32 = 4;

/// How late the last alarms were.
#[derive(Default)]
pub struct Lateness {
    last: Duration,
    mean: Duration,
}

impl Lateness {
    /// An alarm was this late. Returns how far the node is behind, if that has changed. A single late alarm does not count.
    pub fn note(&mut self, late: Duration) -> Option<Duration> {
        let before = self.behind();
        let late = late.min(std::mem::replace(&mut self.last, late));
        self.mean = (self.mean * (WEIGHT - 1) + late) / WEIGHT;
        Some(self.behind()).filter(|behind| *behind != before)
    }

    fn behind(&self) -> Duration {
        self.mean.saturating_sub(PUNCTUAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is told after each of these alarms, in milliseconds.
    fn told<const N: usize>(late: [u64; N]) -> [Option<u128>; N] {
        let mut lateness = Lateness::default();
        late.map(|late| lateness.note(Duration::from_millis(late)).map(|by| by.as_millis()))
    }

    #[test]
    fn one_stall_or_short_bursts_do_not_put_a_node_behind() {
        assert_eq!(told([2, 900, 1, 2]), [None; 4]);
        assert_eq!(told([18; 20]), [None; 20]);
    }

    #[test]
    fn a_node_is_behind_while_its_alarms_are_late_on_average() {
        assert_eq!(told([160, 160, 0, 0, 0, 0]), [None, Some(20), Some(10), Some(2), Some(0), None]);
    }
}
