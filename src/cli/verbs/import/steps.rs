//! What the steps from each of a channel's rows to the next say about its sensor: how often it reports, and whether its
//! values ever fall.

use std::collections::BTreeSet;

use crate::verbs::import::source::Row;
use sensorctl_series::is_fall;

/// A pause is the sensor's habit, and not an outage, if this many in a row are as long.
const PAUSES_IN_A_ROW: usize = 3;
/// The longest interval, as in a device profile.
const INTERVAL_MAX_S: u32 = 86_400;
/// The earliest times that are kept of a channel, for the case that its rows are not sorted.
const EARLIEST_MAX: usize = 64;

/// The rows of one channel so far.
#[derive(Default)]
pub(super) struct Steps {
    pauses: Pauses,
    /// Whether the last step went forward in time.
    was_later: Option<bool>,
    /// How often the rows have changed their direction in time.
    turns: u64,
    rows: u64,
    earliest: BTreeSet<i64>,
    /// The time and the value of the last usable reading.
    last_value: Option<(i64, f64)>,
    /// The first fall that was found.
    pub fall: Option<Fall>,
}

/// A value that is lower than an earlier one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fall {
    pub line: u64,
    pub from: f64,
    pub to: f64,
}

/// The times between neighbouring rows.
#[derive(Default)]
struct Pauses {
    last_ms: Option<i64>,
    /// The latest pauses in milliseconds, the newest last. Zero until there were so many.
    recent: [u64; PAUSES_IN_A_ROW],
    /// The longest pause that several in a row have reached.
    longest_ms: u64,
}

impl Steps {
    pub(super) fn add(&mut self, row: &Row) {
        if let Some(last) = self.pauses.last_ms.filter(|last| *last != row.time_ms) {
            let is_later = row.time_ms > last;
            self.turns += u64::from(self.was_later.replace(is_later) == Some(!is_later));
        }
        self.rows += 1;
        self.pauses.add(row.time_ms);

        if self.earliest.len() < EARLIEST_MAX || self.earliest.last().is_some_and(|last| row.time_ms < *last) {
            self.earliest.insert(row.time_ms);
            if self.earliest.len() > EARLIEST_MAX {
                self.earliest.pop_last();
            }
        }

        let Some(value) = row.reading.usable_value() else { return };
        if let Some((last_ms, last)) = self.last_value.replace((row.time_ms, value)) {
            let (from, to) = if last_ms < row.time_ms { (last, value) } else { (value, last) };
            if self.fall.is_none() && is_fall(from, to) {
                self.fall = Some(Fall { line: row.line, from, to });
            }
        }
    }

    /// The longest time between two readings while the sensor was working. `None` if there are too few to tell.
    pub(super) fn interval_s(&self) -> Option<u32> {
        // Sorted parts that were joined turn a few times. Shuffled rows turn all the time.
        if self.turns <= self.rows / 100 {
            return self.pauses.interval_s();
        }

        let mut sorted = Pauses::default();
        for time_ms in &self.earliest {
            sorted.add(*time_ms);
        }
        sorted.interval_s()
    }
}

impl Pauses {
    fn add(&mut self, time_ms: i64) {
        let pause = self.last_ms.replace(time_ms).map_or(0, |last| last.abs_diff(time_ms));
        if pause == 0 {
            return;
        }
        let [_, second, third] = self.recent;
        self.recent = [second, third, pause];
        self.longest_ms = self.longest_ms.max(second.min(third).min(pause));
    }

    fn interval_s(&self) -> Option<u32> {
        let seconds = u32::try_from(self.longest_ms.div_ceil(1000)).unwrap_or(u32::MAX);
        (seconds > 0).then_some(seconds.min(INTERVAL_MAX_S))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    fn steps(rows: impl IntoIterator<Item = (i64, f64)>) -> Steps {
        let mut steps = Steps::default();
        for (line, (minute, value)) in (2..).zip(rows) {
            let reading = Reading::new(value, Wall::default());
            steps.add(&Row { line, time_ms: minute * 60_000, channel: "a".parse().unwrap(), reading });
        }
        steps
    }

    #[test]
    fn the_interval_is_the_longest_usual_pause_in_any_order_of_rows() {
        let interval = |minutes: &[i64]| steps(minutes.iter().map(|minute| (*minute, 1.0))).interval_s();
        assert_eq!(interval(&[0, 15, 30, 45, 5000, 9000, 9015, 9030]), Some(900), "two outages");
        assert_eq!(
            interval(&[0, 1, 3, 4, 59, 114, 169, 170, 172]),
            Some(3300),
            "changes, and a report every 55 minutes"
        );
        assert_eq!(interval(&[45, 30, 30, 15, 0]), Some(900));
        assert_eq!(interval(&(0..500).map(|row| row * 137 % 500 * 15).collect::<Vec<_>>()), Some(900));
        assert_eq!(interval(&[0, 50_000, 100_000, 150_000]), Some(INTERVAL_MAX_S));
        assert_eq!(interval(&[0, 600]), None);
    }

    #[test]
    fn a_fall_is_one_in_time_and_not_in_the_order_of_rows() {
        assert_eq!(steps([(2, 7.0), (1, 6.0), (0, 6.01)]).fall, None);
        assert_eq!(steps([(2, 0.2), (1, 2.0), (0, 1.2)]).fall, Some(Fall { line: 3, from: 2.0, to: 0.2 }));
    }
}
