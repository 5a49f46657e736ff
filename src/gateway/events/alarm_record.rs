//! The record of a region's alarms, which a backup keeps: the events in which they rang, were acknowledged and ended.

use std::io;
use std::path::Path;

use crate::events::log::{EVENTS_MAX, Log};
use crate::events::merge::{Occurrences, merge};
use sensorctl_api::events::Event;

/// The record in these lists, each under a name of its own: each occurrence once, oldest first, and no more than a
/// gateway keeps.
pub fn of(mut lists: Vec<(String, Vec<Event>)>) -> Vec<Event> {
    for (_, events) in &mut lists {
        events.retain(|event| event.alarm.is_some());
    }

    let merged = merge("", &lists);
    let excess = merged.len().saturating_sub(EVENTS_MAX);
    merged.into_iter().skip(excess).map(|event| Event { recorded_by: None, ..event }).collect()
}

/// Adds what the log in the data directory of a stopped gateway lacks of a record. Returns the number of those events.
///
/// # Errors
/// If the log cannot be written.
pub fn restore(dir: &Path, record: &[Event]) -> io::Result<usize> {
    if record.is_empty() {
        return Ok(0);
    }

    let mut log = Log::open(dir);
    let mut known = Occurrences::default();
    for event in log.events().filter(|event| event.alarm.is_some()) {
        known.insert("log", event);
    }
    let lacking: Vec<Event> = record.iter().filter(|event| known.insert("record", event)).cloned().collect();

    let count = lacking.len();
    log.insert(dir, lacking)?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::rfc3339;
    use sensorctl_values::time::Wall;

    /// Alarm `number` rings at this second.
    fn ringing(number: usize, second: u64) -> Event {
        let time = rfc3339(Wall::from_millis(second * 1000));
        let alarm = Some(number.to_string());
        Event { kind: "alarm_rings".into(), alarm, state_since: Some(time.clone()), time, ..Event::default() }
    }

    #[test]
    fn a_record_has_the_newest_events_of_alarms_once() {
        let all: Vec<Event> = (0..=EVENTS_MAX).map(|number| ringing(number, number as u64)).collect();
        let election = Event { kind: "leader".into(), alarm: None, ..ringing(0, 9999) };

        let record = of(vec![("a".into(), all[..9].to_vec()), ("b".into(), [&all[5..], &[election]].concat())]);
        assert_eq!(record, all[1..]);
    }

    #[test]
    fn a_restore_adds_only_what_is_lacking_in_the_order_of_time() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::open(dir.path());
        log.add(ringing(2, 20));
        log.add(ringing(1, 40));
        drop(log);

        // The number 1 was given twice.
        let record = [ringing(1, 10), ringing(2, 20), ringing(3, 30)];
        assert_eq!([(); 2].map(|()| restore(dir.path(), &record).unwrap()), [2, 0]);

        let log = Log::open(dir.path());
        let logged: Vec<_> = log.events().map(|event| (event.id, event.alarm.as_deref().unwrap())).collect();
        assert_eq!(logged, [(2, "1"), (0, "2"), (3, "3"), (1, "1")]);
    }
}
