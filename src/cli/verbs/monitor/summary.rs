//! Counts the routine messages, so that they take one line every few seconds.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::print::output::printable;
use sensorctl_api::Time;
use sensorctl_api::monitor::MessageRow;

/// The most frequent types are named, and the others counted together.
const NAMED_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Summary {
    counts: BTreeMap<String, u64>,
    /// How many of them a partition has held back.
    held: u64,
    /// The time of the newest message.
    time: Time,
}

impl Summary {
    pub(super) fn count(&mut self, message: &MessageRow) {
        *self.counts.entry(message.kind.clone()).or_default() += 1;
        self.held += u64::from(message.held);
        self.time.clone_from(&message.time);
    }

    /// The time and the text of the summary of all messages since the last call; `None` if there were none.
    pub(super) fn take(&mut self) -> Option<(Time, String)> {
        let Self { counts, held, time } = std::mem::take(self);
        let mut counts = Vec::from_iter(counts);
        counts.sort_by_key(|(_, count)| Reverse(*count));

        let others: u64 = counts.iter().skip(NAMED_MAX).map(|(_, count)| count).sum();
        let mut parts: Vec<String> =
            counts.iter().take(NAMED_MAX).map(|(kind, count)| format!("{count} {kind}")).collect();
        if others > 0 {
            parts.push(format!("{others} more"));
        }
        let held = if held > 0 { format!("; {held} held back") } else { String::new() };
        (!parts.is_empty()).then(|| (time, printable(&format!("routine: {}{held}", parts.join(", ")))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_message_is_counted_in_exactly_one_summary() {
        let mut summary = Summary::default();
        for kind in ["B", "A", "B", "C", "D", "E", "F"] {
            summary.count(&MessageRow { kind: kind.into(), held: kind == "B", ..MessageRow::default() });
        }

        assert_eq!(summary.take().unwrap().1, "routine: 2 B, 1 A, 1 C, 1 D, 2 more; 2 held back");
        assert_eq!(summary.take(), None);
    }
}
