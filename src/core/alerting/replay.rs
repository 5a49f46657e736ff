//! The recent readings of groups, which a new evaluator evaluates first: the previous one may not have seen them (W11).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::other_readers::SupersededQueues;
use crate::data::alarm::episode::{Episode, Limits};
use crate::data::alarm::replay::Replay;
use crate::data::alarm::state::Alarms;
use crate::data::state::entry::{Entry, Key, Value};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

/// Readings are kept this long, and up to this many.
const KEPT_FOR: Duration = Duration::from_secs(60);
const KEPT_MAX: usize = 20_000;
/// A document's alarms may lack the readings of this time before it.
const EVALUATION_LAG: Duration = Duration::from_secs(2);
/// The value of a document's pending alarm counts for this long without a reading.
const PENDING_VALID: Duration = Duration::from_secs(20);
/// The readings of a longer downtime arrive as an upload, and their gateway continues the pending alarms.
const GAP_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct RecentReadings {
    /// `None` while no rule has a limit on a group.
    limits: Option<Arc<Limits>>,
    readings: VecDeque<(Mono, Key, Value)>,
    /// Whether the current table has the result of a replay, or needs none.
    pub is_replayed: bool,
    /// While the result of a replay is still to be applied: the time of the document that it continues. The documents
    /// that this gateway makes meanwhile lack its episodes.
    unapplied_since: Option<Wall>,
}

impl RecentReadings {
    #[inline]
    pub(super) fn on_reading(&mut self, now: Mono, key: &Key, entry: &Entry) {
        if self.limits.is_some() {
            if self.readings.len() == KEPT_MAX {
                self.readings.pop_front();
            }
            self.readings.push_back((now, key.clone(), entry.value.clone()));
        }
    }

    /// Takes own readings from before the first tick, such as those that a broker has kept during a short restart.
    pub(super) fn on_early(&mut self, now: Mono, me: &NodeId, readings: &[(Channel, Reading)]) {
        for (channel, reading) in readings.iter().take(KEPT_MAX - self.readings.len()) {
            self.readings.push_back((now, Key::new(me.clone(), channel.clone()), Value::of(reading)));
        }
    }

    pub(super) fn follow(&mut self, limits: Option<&Arc<Limits>>) {
        let limits = limits.filter(|limits| limits.rules.iter().any(|rule| rule.watches_groups()));
        self.limits = limits.cloned();
    }

    pub(super) fn clear(&mut self) {
        self.readings.clear();
    }

    pub(super) fn expire(&mut self, now: Mono) {
        let old = self.readings.partition_point(|(arrived, ..)| *arrived + KEPT_FOR < now);
        self.readings.drain(..old);
    }

    /// Notes that the result of a replay is applied, or that none is needed here.
    pub(super) fn finish_replay(&mut self) {
        self.is_replayed = true;
        self.unapplied_since = None;
    }

    /// Another gateway leads, and has replayed the readings itself.
    pub(super) fn on_other_leader(&mut self) {
        self.unapplied_since = None;
    }

    /// Copies the inputs of a replay since the document with these alarms, unless this table needs none.
    pub(super) fn due_replay(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        superseded: &SupersededQueues,
        alarms: &Alarms,
    ) -> Option<Replay> {
        if self.is_replayed {
            return None;
        }
        let limits = self.limits.clone()?;
        let taken_at = *self.unapplied_since.get_or_insert(inputs.taken_at?);

        // A reading that is only published again may be much older than its arrival.
        let first = self.readings.front().map_or(now.wall, |(arrived, ..)| now.wall - now.mono.since(*arrived));
        let from = (taken_at - EVALUATION_LAG).max(first - PENDING_VALID);

        let mut resumed = Vec::new();
        for alarm in alarms.alarms.iter().filter(|alarm| alarm.is_on() && alarm.about.group.is_some()) {
            let episode = Episode { valid: Some(taken_at + PENDING_VALID), ..Episode::of(alarm, alarm.since) };
            // Without the readings since the document, a pending alarm may have lapsed unseen. The first document after
            // a start repeats the alarms from before it.
            let is_interrupted = alarm.evidence.is_some_and(|time| time < inputs.started && time + GAP_MAX < from);
            let has_readings = first <= taken_at + KEPT_FOR && !is_interrupted;
            if alarm.observation.is_beyond_limit() && (!episode.is_pending || has_readings) {
                resumed.push(Episode { is_reported: !episode.is_pending, ..episode });
            }
        }

        let local = self.readings.iter().filter(|(_, key, _)| !inputs.cluster.is_remote(&key.origin));
        let recent = local.map(|(_, key, value)| (key.clone(), value.clone())).collect();
        Some(Replay { limits, recent, from, resumed, superseded: superseded.channels().cloned().collect() })
    }
}
