//! Whether the clock of a logger followed daylight saving time, by its rows around the changes of a zone.
//!
//! Rows are counted by the hour, so their order and the number of sensors do not matter.

use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

const HOUR_MS: i64 = 3_600_000;
const MINUTE_MS: i64 = 60_000;
/// The hours that are counted on each side of a skipped or repeated one.
const SIDE_HOURS: usize = 2;

/// The changes of a zone within the period of a table.
pub(in crate::logger) struct ClockChanges(Vec<Change>);

struct Change {
    /// Whether clocks are set forward.
    skips: bool,
    /// The start of the first of `hours`, as the table's fixed offset reads it, in milliseconds since 1970.
    start_ms: i64,
    /// The one in the middle is skipped or repeated.
    hours: [Hour; 2 * SIDE_HOURS + 1],
}

#[derive(Clone, Copy, Default)]
struct Hour {
    rows: u64,
    /// The earliest and the latest row, in milliseconds from the start of the hour.
    first_ms: i64,
    last_ms: i64,
}

impl ClockChanges {
    /// The changes by one hour of a zone, for a table whose times are read with a fixed offset.
    pub(in crate::logger) fn new(zone: &TimeZone, fixed: Offset, period_ms: [i64; 2]) -> Self {
        let [first, last] = period_ms.map(|ms| Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX));
        let hour = SignedDuration::from_hours(1);
        let transitions = zone.following(first - 2 * hour).map(|transition| transition.timestamp());

        let changes = transitions.take_while(|time| *time - 2 * hour <= last).filter_map(|time| {
            let before = zone.to_offset(time - hour);
            let after = zone.to_offset(time);
            let changed_hour_ms =
                time.as_millisecond() + i64::from(before.min(after).seconds() - fixed.seconds()) * 1000;
            let start_ms = changed_hour_ms - SIDE_HOURS as i64 * HOUR_MS;
            let change = Change { skips: after > before, start_ms, hours: Default::default() };
            (after.duration_since(before).abs() == hour).then_some(change)
        });
        Self(changes.collect())
    }

    /// Counts a row, whose time was read with the fixed offset.
    pub(in crate::logger) fn add(&mut self, time_ms: i64) {
        let begun = self.0.partition_point(|change| change.start_ms <= time_ms);
        let Some(change) = self.0[..begun].last_mut() else { return };
        let since_ms = time_ms - change.start_ms;
        let Some(hour) = change.hours.get_mut((since_ms / HOUR_MS) as usize) else { return };

        let within_ms = since_ms % HOUR_MS;
        hour.first_ms = if hour.rows == 0 { within_ms } else { hour.first_ms.min(within_ms) };
        hour.last_ms = hour.last_ms.max(within_ms);
        hour.rows += 1;
    }

    /// Whether the clock was changed with the zone. `None` if no change tells, or if they contradict each other.
    pub(in crate::logger) fn were_followed(&self) -> Option<bool> {
        let mut verdicts = self.0.iter().filter_map(Change::was_followed);
        let first = verdicts.next()?;
        verdicts.all(|verdict| verdict == first).then_some(first)
    }
}

impl Change {
    fn was_followed(&self) -> Option<bool> {
        let [earlier, before, changed, after, later] = self.hours;
        if self.skips && changed.rows > 0 {
            return Some(false);
        }

        // The number of rows in the changed hour tells nothing unless every hour has some.
        if before.rows == 0 || after.rows == 0 {
            return None;
        }
        let is_dense = before.last_ms - before.first_ms >= 20 * MINUTE_MS;
        let are_alike = |one: Hour, other: Hour| one.rows > 0 && (one.first_ms - other.first_ms).abs() <= 5 * MINUTE_MS;
        let is_hourly = are_alike(before, after) && (are_alike(earlier, before) || are_alike(later, after));
        if !is_dense && !is_hourly {
            return None;
        }
        if self.skips {
            return Some(true);
        }

        let most = [earlier, before, after, later].iter().fold(0, |most, hour| hour.rows.max(most));
        let least = before.rows.min(after.rows).min(changed.rows);
        // With one or two rows an hour, equal numbers may be chance.
        let is_aligned = [changed, after].iter().all(|hour| (hour.first_ms - before.first_ms).abs() < MINUTE_MS);
        if 4 * changed.rows >= 7 * most {
            Some(true)
        } else if 10 * least >= 9 * most.max(changed.rows) && (least > 2 || is_aligned) {
            Some(false)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict on ten hours of rows around a change in Berlin, written by a clock in this zone.
    fn verdict(clock: &TimeZone, day: &str, step_minutes: usize, first_minute: i64) -> Option<bool> {
        let fixed = jiff::tz::offset(1);
        let start: Timestamp = format!("{day}T20:00Z").parse().unwrap();
        let times = (first_minute..600).step_by(step_minutes).map(|minute| start + SignedDuration::from_mins(minute));
        let times =
            Vec::from_iter(times.map(|time| fixed.to_timestamp(clock.to_datetime(time)).unwrap().as_millisecond()));

        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        let mut changes = ClockChanges::new(&berlin, fixed, [times[0], times[times.len() - 1]]);
        for time_ms in times {
            changes.add(time_ms);
        }
        changes.were_followed()
    }

    #[test]
    fn rows_that_divide_the_hour_decide_and_no_spacing_misleads() {
        let clocks = [(TimeZone::get("Europe/Berlin").unwrap(), true), (TimeZone::fixed(jiff::tz::offset(1)), false)];
        for (clock, follows) in clocks {
            for day in ["2024-03-30", "2024-10-26"] {
                for (step, first) in (1..=240).flat_map(|step| [0, 7, 31, 59, 75].map(|first| (step, first))) {
                    let found = verdict(&clock, day, step, first);
                    let is_right = found == Some(follows) || (found.is_none() && 60 % step != 0);
                    assert!(is_right, "{day}, every {step} from {first}: {found:?}, not {follows}");
                }
            }
        }
    }
}
