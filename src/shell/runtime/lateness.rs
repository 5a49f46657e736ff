//! Tells from a node's alarms whether its processor keeps up.

use std::time::Duration;

/// Timers count whole milliseconds, and ring up to this late on an idle machine.
const PUNCTUAL: Duration = Duration::from_millis(3);

/// How late the last alarms were.
#[derive(Default)]
pub(super) struct Lateness {
    last: Duration,
    behind: Duration,
}

impl Lateness {
    /// An alarm was this late. Returns how far the node is behind, if that has changed. A single late alarm does not count.
    pub fn note(&mut self, late: Duration) -> Option<Duration> {
        let behind = late.min(std::mem::replace(&mut self.last, late)).saturating_sub(PUNCTUAL);
        (std::mem::replace(&mut self.behind, behind) != behind).then_some(behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_behind_from_the_second_late_alarm_until_the_first_punctual_one() {
        let mut lateness = Lateness::default();
        let told = [2, 900, 1, 23, 53, 1, 2].map(|late| lateness.note(Duration::from_millis(late)));
        assert_eq!(told.map(|by| by.map(|by| by.as_millis())), [None, None, None, None, Some(20), Some(0), None]);
    }
}
