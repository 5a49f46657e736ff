//! Replays records into fusion, step by step, by the current rules. As in live fusion, a reading is valid
//! until its `ttl` expires, with the calibration record of its time.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::history::Record;
use sensorctl_fusion::derived::Operation;
use sensorctl_fusion::estimate::Estimate;
use sensorctl_fusion::groups::{GroupKey, Groups};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::units::Conversion;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// The sensors as they were at some time.
pub(crate) struct Replay {
    rules: Arc<Rules>,
    /// Records that are not replayed yet, by time.
    pending: VecDeque<Record>,
    /// The last record of each sensor that still takes part in estimates.
    current: BTreeMap<Sensor, Record>,
}

impl Replay {
    pub(crate) fn new(rules: Arc<Rules>) -> Self {
        Self { rules, pending: VecDeque::new(), current: BTreeMap::new() }
    }

    /// Queues a record that is not earlier than the previous one.
    pub(crate) fn push(&mut self, record: Record) {
        self.pending.push_back(record);
    }

    /// The first time at or after `from` at which a sensor may have a value.
    pub(crate) fn next_time(&self, from: Wall) -> Option<Wall> {
        if self.current.values().any(|record| record.is_valid_after(from)) {
            return Some(from);
        }
        self.pending.front().map(|record| record.reading.time.max(from))
    }

    /// Goes on to this span. Returns its groups, and the time as of which to estimate them: its last millisecond.
    pub(crate) fn advance(&mut self, start: Wall, end: Wall) -> (Groups, Wall) {
        while let Some(record) = self.pending.pop_front_if(|record| record.reading.time < end) {
            self.current.insert(record.sensor.clone(), record);
        }

        // As in summaries, an earlier value stands for a span only if it holds for a tenth of it.
        let held_until = start + Duration::from_millis(end.millis_after(start).unsigned_abs() / 10);
        let at = Wall::from_millis(end.as_millis().saturating_sub(1));
        let mut groups = Groups::new((*self.rules).clone());
        self.current.retain(|sensor, record| {
            let reading = if record.reading.time >= start {
                Reading { time: at, ..record.reading.clone() }
            } else if record.is_valid_after(held_until) {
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

    /// Whether a sensor has readings in the current span, which begins at `start`, and not only a value from before.
    pub(crate) fn has_readings(&self, sensor: &Sensor, start: Wall) -> bool {
        self.current.get(sensor).is_some_and(|record| record.reading.time >= start)
    }

    /// The readings behind the estimates of the span from `start` to `last`, which has these groups.
    pub(crate) fn extremes<'a>(&'a self, groups: &'a Groups, start: Wall, last: Wall) -> Extremes<'a> {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        for record in self.current.values().filter(|record| record.reading.time >= start) {
            for (key, _) in groups.of(&record.sensor) {
                members.entry(key).or_default().push(record);
            }
        }
        Extremes { rules: &self.rules, members, ends: [start, last] }
    }
}

/// The summaries of one span, by group.
pub(crate) struct Extremes<'a> {
    rules: &'a Rules,
    /// If the calibration changes within the span, either may apply to an extreme.
    ends: [Wall; 2],
    members: BTreeMap<&'a GroupKey, Vec<&'a Record>>,
}

impl Extremes<'_> {
    /// The lowest and the highest usable reading of an estimate's sensors, calibrated and in its unit. `None` if the
    /// estimate is on another scale, as a sum is.
    pub(crate) fn of(&self, key: &GroupKey, estimate: &Estimate) -> Option<(f64, f64)> {
        let is_direct = matches!(estimate.derived, None | Some(Operation::Minimum | Operation::Maximum));
        if !is_direct || !matches!(estimate.kind, Kind::Amount | Kind::Alarm) {
            return None;
        }

        let subject = &estimate.subject;
        let corrected = |Record { region, sensor, reading, .. }: &Record, value: Option<f64>, time: Wall| {
            let raw = Reading { value, time, ..reading.clone() };
            let value = self.rules.calibrated(region, &sensor.node, &sensor.channel, &raw).or(value)?;
            if raw.unit == subject.unit {
                return Some(value);
            }
            let conversion = Conversion::between(raw.unit.as_deref(), subject.unit.as_deref()?).ok()?;
            Some(conversion.for_differences(estimate.is_difference()).value(value))
        };

        let records = self.members.get(key)?.iter();
        let records = records.filter(|record| subject.region.as_ref().is_none_or(|region| *region == record.region));
        let values = records
            .flat_map(|record| record.extremes.map(|value| self.ends.map(|time| corrected(record, value, time))))
            .flatten()
            .flatten();
        values.map(|value| (value, value)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }
}
