//! Replays records into fusion and alarms, step by step, by the current rules. As in live fusion, a reading is valid
//! until its `ttl` expires, with the calibration record of its time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::history::Record;
use sensorctl_core::fusion::groups::Groups;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;

/// The sensors as they were at some time.
pub struct Replay {
    rules: Arc<Rules>,
    /// Records that are not replayed yet, by time.
    pending: VecDeque<Record>,
    /// The last record of each sensor that still takes part in estimates.
    current: BTreeMap<Sensor, Record>,
}

impl Replay {
    pub fn new(rules: Arc<Rules>) -> Self {
        Self { rules, pending: VecDeque::new(), current: BTreeMap::new() }
    }

    /// Queues records of later spans. `newest` supplies the sensor metadata that the history omits.
    pub(crate) fn extend(&mut self, mut records: Vec<Record>, newest: &BTreeMap<Sensor, Reading>) {
        records.sort_by_key(|record| record.reading.time);
        records.iter_mut().for_each(|record| record.complete(newest));
        self.pending.extend(records);
    }

    /// The first time at or after `from` at which a sensor may have a value.
    pub(crate) fn next_time(&self, from: Wall) -> Option<Wall> {
        if self.current.values().any(|record| record.valid_until > Some(from)) {
            return Some(from);
        }
        self.pending.front().map(|record| record.reading.time.max(from))
    }

    /// Appends a record that already has its sensor metadata. It must not be older than the pending records.
    pub fn push(&mut self, record: Record) {
        self.pending.push_back(record);
    }

    /// Replays the records before `end`, and shows each to `visit`.
    pub fn step(&mut self, end: Wall, mut visit: impl FnMut(&Record)) {
        while let Some(record) = self.pending.pop_front_if(|record| record.reading.time < end) {
            visit(&record);
            self.current.insert(record.sensor.clone(), record);
        }
    }

    /// The last reading of each sensor.
    pub fn readings(&self) -> Vec<(Key, Reading)> {
        self.current.values().map(Record::to_entry).collect()
    }

    /// Goes on to this span. Returns its groups, and the time as of which to estimate them: its last millisecond.
    pub(crate) fn advance(&mut self, start: Wall, end: Wall) -> (Groups, Wall) {
        self.step(end, |_| ());
        let at = Wall::from_millis(end.as_millis().saturating_sub(1));
        let mut groups = Groups::new((*self.rules).clone());
        self.current.retain(|sensor, record| {
            let reading = if record.reading.time >= start {
                Reading { time: at, ..record.reading.clone() }
            } else if record.valid_until > Some(start) {
                record.last_at(at)
            } else if self.rules.params().derived.is_empty() {
                return false;
            } else {
                // Keep the silent sensor as a stale reading, so that a derived value such as a sum notices the missing
                // input.
                record.last_at(Wall::default())
            };
            groups.put(&record.region, &sensor.node, &sensor.channel, &reading);
            true
        });
        (groups, at)
    }
}
