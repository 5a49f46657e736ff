//! The recent readings of groups, which a new evaluator evaluates first: the previous one may not have seen them (W11).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::other_readers::SupersededQueues;
use crate::data::alarm::episode::{Episode, Granularity, Limits, Series};
use crate::data::alarm::queued;
use crate::data::alarm::state::Alarms;
use crate::data::state::entry::{Entry, Key, Value};
use sensorctl_fusion::groups::Groups;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now};

/// Readings are kept this long, and up to this many.
const KEPT_FOR: Duration = Duration::from_secs(60);
const KEPT_MAX: usize = 20_000;
/// Maximum number of readings that are evaluated. Older ones only form their groups.
const EVALUATED_MAX: usize = 4000;
/// A document's alarms may lack the readings of this time before it.
const EVALUATION_LAG: Duration = Duration::from_secs(2);
/// The value of a document's pending alarm counts for this long without a reading.
const PENDING_VALID: Duration = Duration::from_secs(20);
/// The readings of a longer downtime arrive as an upload, and their gateway continues the pending alarms.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The episodes of groups that a replay has found in the recent readings.
#[derive(Debug, Default)]
pub(super) struct ReplayedEpisodes {
    pub ended: Vec<Episode>,
    /// The episodes that are still open, except those whose alarms already fire in the newest document.
    pub open: Vec<Episode>,
}

#[derive(Debug, Default)]
pub(super) struct RecentReadings {
    /// `None` while no rule has a limit on a group.
    limits: Option<Arc<Limits>>,
    readings: VecDeque<(Mono, Key, Value)>,
    /// Whether the readings were replayed for the current table, and the result until an evaluation takes it.
    pub is_replayed: bool,
    pub replayed: ReplayedEpisodes,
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

    /// Replays the readings, unless that is done for this table.
    pub(super) fn replay_once(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        superseded: &SupersededQueues,
        alarms: &Alarms,
    ) {
        if !self.is_replayed {
            self.is_replayed = true;
            self.replayed = self.replay(now, inputs, superseded, alarms);
        }
    }

    /// The episodes of groups since the document with these alarms.
    fn replay(
        &self,
        now: Now,
        inputs: &Inputs<'_>,
        superseded: &SupersededQueues,
        alarms: &Alarms,
    ) -> ReplayedEpisodes {
        let (Some(limits), Some(taken_at)) = (&self.limits, inputs.taken_at) else {
            return ReplayedEpisodes::default();
        };

        let decoded = |key: Key, value: &Value| {
            let is_watched = !inputs.cluster.is_remote(&key.origin) && limits.watch(&key, true);
            let reading = queued::as_state(is_watched.then(|| value.reading())??);
            let is_superseded = reading.queued_s.is_some() && superseded.contains(&key);
            (!is_superseded).then_some((key, reading))
        };
        let recent: Vec<_> = self.readings.iter().filter_map(|(_, key, value)| decoded(key.clone(), value)).collect();
        // Each sensor begins with the oldest reading that is known of that sensor.
        let mut before: BTreeMap<_, _> =
            inputs.replica.iter().filter_map(|(key, entry)| decoded(key.to_key(), &entry.value)).collect();
        before.extend(recent.iter().rev().cloned());

        // A reading that is only published again may be much older than its arrival.
        let first = self.readings.front().map_or(now.wall, |(arrived, ..)| now.wall - now.mono.since(*arrived));
        let from = (taken_at - EVALUATION_LAG).max(first - PENDING_VALID);
        // The excursions in queued readings are reported by their own gateway.
        let (older, mut newer): (Vec<_>, Vec<_>) =
            recent.into_iter().partition(|(_, reading)| reading.time < from || reading.queued_s.is_some());
        newer.sort_by_key(|(_, reading)| reading.time);
        before.extend(older.into_iter().chain(newer.drain(..newer.len().saturating_sub(EVALUATED_MAX))));

        let mut groups = Groups::new((*limits.fusion).clone());
        for (key, reading) in &before {
            groups.put(&limits.region, &key.origin, &key.channel, reading);
        }

        let mut series = Series::default();
        for alarm in alarms.alarms.iter().filter(|alarm| alarm.is_on() && alarm.about.group.is_some()) {
            let episode = Episode { valid: Some(taken_at + PENDING_VALID), ..Episode::of(alarm, alarm.since) };
            // Without the readings since the document, a pending alarm may have lapsed unseen. The first document after
            // a start repeats the alarms from before it.
            let is_interrupted = alarm.evidence.is_some_and(|time| time < inputs.started && time + GAP_MAX < from);
            let has_readings = first <= taken_at + KEPT_FOR && !is_interrupted;
            if alarm.observation.is_beyond_limit() && (!episode.is_pending || has_readings) {
                series.resume(Episode { is_reported: !episode.is_pending, ..episode });
            }
        }

        series.check_groups(limits, &mut groups, &newer, Granularity::Groups);
        ReplayedEpisodes {
            ended: series.ended,
            open: series.open.into_values().filter(|episode| !episode.is_reported).collect(),
        }
    }
}
