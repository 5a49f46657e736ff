//! Uploads: readings that arrive late or out of order, as after a downtime, and give alarms about the past (W11).
//!
//! They are collected until their arrival pauses, sorted by time, and evaluated in parts as a series of their own. If
//! a group's excursion goes on after an upload, this series also tells the evaluator when it began. Queued readings
//! have no times, so `queue` takes the place of the series for them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::downtime::Downtime;
use crate::alerting::members::Members;
use crate::alerting::other_readers::SupersededQueues;
use crate::alerting::queue::Queue;
use crate::alerting::raised::RaisedAlarms;
use crate::data::alarm::episode::{Episode, Granularity, Limits, Series};
use crate::data::replica::Replica;
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::Groups;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

/// A reading is late if it is older than this when it arrives.
const LATE_MIN: Duration = Duration::from_secs(10);
/// The time that sources have after a start to deliver the readings of the downtime.
pub(super) const UPLOAD_GRACE: Duration = Duration::from_secs(10);
/// After a sensor's late readings, its current ones continue the episodes of its groups for this long.
const FOLLOWED_FOR: Duration = Duration::from_secs(10);
/// Maximum number of readings that are evaluated per tick.
const READINGS_PER_TICK: usize = 2000;
/// An upload is complete after this pause in its arrival, or once it has lasted for the limit below.
const UPLOAD_PAUSE: Duration = Duration::from_secs(3);
const UPLOAD_MAX: Duration = Duration::from_secs(60);
/// Beyond this many ended episodes of an unfinished upload, those of one subject are merged.
const UNSORTED_MAX: usize = 512;
/// Beyond this many episodes that wait for the end of their upload, those of one subject are merged at once.
const UNMERGED_MAX: usize = 32;

/// A reading of an upload, and whether it counts for its sensor and for its groups.
#[derive(Debug)]
pub(super) struct LateReading {
    pub key: Key,
    pub reading: Reading,
    pub for_sensor: bool,
    pub for_groups: bool,
}

/// When the first and the last reading of an upload arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    pub first: Mono,
    last: Mono,
}

impl Arrival {
    pub(super) fn is_complete(self, now: Mono) -> bool {
        (self.last + UPLOAD_PAUSE).min(self.first + UPLOAD_MAX) <= now
    }
}

#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// Set from the first reading of an upload until it is evaluated.
    pub arrival: Option<Arrival>,
    /// The readings that wait for the end of their upload.
    arrived: Vec<LateReading>,
    /// The episodes of sensors, found in the readings in the order of their arrival, so that a crash before the
    /// upload's end loses no excursion.
    unsorted: Series,
    /// The rest of the upload that is being evaluated, oldest first, and the groups that it forms.
    sorted: VecDeque<LateReading>,
    groups: Option<Groups>,
    pub series: Series,
    /// The ended episodes that wait for the end of their upload.
    past: Vec<Episode>,
    /// The sensors whose late readings have counted for groups in `series`, each with the time until which its current
    /// readings count too. Those readings wait in `current` for the end of the upload.
    late_members: BTreeMap<Channel, Mono>,
    current: Vec<(Key, Reading)>,
    pub members: Members,
    pub downtime: Downtime,
    pub queue: Queue,
}

// While an upload arrives.
impl Uploads {
    /// Begins or prolongs an upload.
    pub(super) fn on_arrival(&mut self, now: Mono) {
        self.arrival.get_or_insert(Arrival { first: now, last: now }).last = now;
    }

    pub(super) fn push(&mut self, reading: LateReading) {
        self.arrived.push(reading);
    }

    /// The number of readings that are not evaluated yet.
    pub(super) fn count_waiting(&self) -> usize {
        self.arrived.len() + self.sorted.len() + self.queue.readings.len()
    }

    /// Whether a sensor's current readings continue the episodes of its groups.
    pub(super) fn is_followed(&self, channel: &Channel, now: Mono) -> bool {
        self.late_members.get(channel).is_some_and(|until| now < *until)
    }

    /// Notes a sensor of a group that has late readings.
    pub(super) fn add_member(&mut self, channel: &Channel, now: Mono) {
        self.late_members.entry(channel.clone()).or_insert(now);
    }

    /// A sensor is on time. If it was late before, the series lacks its readings from now on, so the episodes of its
    /// groups are given up.
    pub(super) fn on_member_on_time(&mut self, limits: &Limits, key: &Key, reading: &Reading) {
        if self.arrival.is_none() && self.late_members.remove(&key.channel).is_some() {
            self.series.give_up_groups_of(limits, key, reading);
        }
    }

    /// A late or queued reading counts for groups. Returns true if that has to be listed at once.
    pub(super) fn on_group_reading(
        &mut self,
        replica: &Replica,
        key: &Key,
        reading: &Reading,
        is_overtaken: bool,
        now: Now,
    ) -> bool {
        self.members.on_late(replica, key, now.wall);
        self.downtime.on_received(now.wall);

        if reading.queued_s.is_none() {
            if is_overtaken {
                return false;
            }
            self.late_members.insert(key.channel.clone(), now.mono + FOLLOWED_FOR);
        }
        self.downtime.on_upload(now.wall)
    }

    /// Keeps a current reading that follows its sensor's late ones.
    pub(super) fn on_current_reading(&mut self, key: &Key, reading: &Reading, now: Mono) {
        if self.arrival.is_some() && self.current.len() < READINGS_PER_TICK && self.is_followed(&key.channel, now) {
            self.current.push((key.clone(), reading.clone()));
        }
    }

    /// Checks an overtaken reading without waiting for the rest. Returns true if an episode has begun or ended.
    pub(super) fn check_unsorted(&mut self, limits: &Limits, key: &Key, reading: &Reading, now: Wall) -> bool {
        let series = &mut self.unsorted;
        series.check_sensor(limits, key, reading, now);

        // Such an episode is about the past: its end is no all-clear.
        if let Some(episode) = series.ended.last_mut() {
            episode.resolved = None;
        }
        if series.ended.len() > UNSORTED_MAX {
            for episode in std::mem::take(&mut series.ended) {
                episode.merge_into(&mut series.ended);
            }
        }
        std::mem::take(&mut series.has_changed)
    }

    /// Takes an episode of the live series that has ended in this upload.
    pub(super) fn add_past(&mut self, episode: Episode) {
        if self.past.len() < UNMERGED_MAX {
            self.past.push(episode.into_past());
        } else {
            episode.into_past().merge_into(&mut self.past);
        }
    }

    /// The episodes that wait for the end of their upload, as far as they can be found without sorting the readings.
    pub(super) fn unfinished(&self, raised: &RaisedAlarms) -> impl Iterator<Item = &Episode> {
        let fired = self.unsorted.open.values().filter(|episode| episode.is_due());
        let unsorted = self.unsorted.ended.iter().chain(fired);
        self.past.iter().chain(unsorted.filter(|episode| !raised.overlaps(episode)))
    }
}

// Once the upload is complete.
impl Uploads {
    pub(super) fn is_evaluating(&self) -> bool {
        !self.sorted.is_empty()
    }

    /// Evaluates the queued readings, sorts the others, and prepares the groups and the series for the oldest.
    pub(super) fn begin_evaluation(
        &mut self,
        limits: &Limits,
        inputs: Option<&Inputs<'_>>,
        superseded: &SupersededQueues,
        now: Wall,
    ) {
        self.downtime.report.recovered.extend(self.queue.evaluate(limits, &self.members, inputs, superseded));

        self.arrived.sort_by_key(|late| late.reading.time);
        self.sorted = std::mem::take(&mut self.arrived).into();

        let of_groups = self.sorted.iter().filter(|late| late.for_groups).map(|late| (&late.key, &late.reading));
        let from = of_groups.clone().next().map(|(_, reading)| reading.time);
        self.groups = from.map(|from| {
            let own = |channel: &Channel| Some(Key::new(inputs?.me().clone(), channel.clone()));
            let followed: Vec<Key> = self.late_members.keys().filter_map(own).collect();
            self.members.groups_at(from, of_groups, &followed, limits, inputs)
        });
        self.members.forget_previous();

        if let Some(oldest) = self.sorted.front().map(|late| late.reading.time) {
            // Between two readings that were merely overtaken lie others, which this series lacks.
            let is_late = is_late(oldest + UPLOAD_PAUSE, now);
            self.series.give_up(|episode| !is_late || oldest < episode.since || !episode.is_valid_at(oldest));
            self.downtime.resume_in(&mut self.series, oldest);
        }
    }

    /// Evaluates the next readings. After the last, returns the episodes of groups that are still open.
    /// `is_of_downtime` says whether the upload has begun just after this gateway's start.
    pub(super) fn evaluate_part(&mut self, limits: &Limits, is_of_downtime: bool, now: Wall) -> Option<Vec<Episode>> {
        let newest = self.sorted.back().map(|late| late.reading.time);
        let mut of_groups = Vec::new();
        for late in self.sorted.drain(..READINGS_PER_TICK.min(self.sorted.len())) {
            if late.for_sensor {
                self.series.check_sensor(limits, &late.key, &late.reading, now);
            }
            if late.for_groups {
                of_groups.push((late.key, late.reading));
            }
        }
        let groups = self.groups.get_or_insert_with(|| Groups::new((*limits.fusion).clone()));
        self.series.check_groups(limits, groups, &of_groups, Granularity::Members);
        if !self.sorted.is_empty() {
            return None;
        }

        // If further late readings have arrived meanwhile, the current ones wait for those.
        let mut current = if self.arrived.is_empty() { std::mem::take(&mut self.current) } else { Vec::new() };
        current.retain(|(_, reading)| newest.is_none_or(|newest| newest < reading.time));
        current.sort_by_key(|(_, reading)| reading.time);

        let ongoing = self.series.finish_upload(limits, groups, &current, now);
        self.downtime.on_evaluated(&self.series, is_of_downtime, now);
        Some(ongoing)
    }

    /// Takes the episodes that have ended in this series and in the `live` one, unless they have had an alarm.
    pub(super) fn collect_past(&mut self, live: impl Iterator<Item = Episode>, raised: &RaisedAlarms) {
        for episode in self.series.ended.drain(..).chain(live).filter(|episode| !raised.overlaps(episode)) {
            episode.into_past().merge_into(&mut self.past);
        }
    }

    /// Returns the episodes of the evaluated upload. What has arrived meanwhile becomes the next upload.
    pub(super) fn finish(
        &mut self,
        limits: &Limits,
        ongoing: Vec<Episode>,
        raised: &RaisedAlarms,
        now: Now,
    ) -> Vec<Episode> {
        let mut episodes = raised.merge_unraised(std::mem::take(&mut self.past));
        // Open episodes are not merged with earlier ones, since the evaluator drops those for which it fires an alarm.
        let ongoing = ongoing.into_iter().filter(|episode| !raised.overlaps(episode) && !raised.began_during(episode));
        episodes.extend(ongoing.map(Episode::into_past));

        let has_more = self.count_waiting() > 0;
        self.arrival = if has_more { self.arrival.map(|last| Arrival { first: now.mono, ..last }) } else { None };
        self.unsorted = Series::default();
        for late in self.arrived.iter().filter(|late| late.for_sensor) {
            self.unsorted.check_sensor(limits, &late.key, &late.reading, now.wall);
        }
        episodes
    }

    /// Forgets which sensors were late, unless an upload or an open episode needs that.
    pub(super) fn forget_late_members(&mut self) {
        if self.arrival.is_none() && self.series.open.is_empty() {
            self.late_members.clear();
        }
    }

    /// Between uploads, drops what `members` has kept for the last one.
    pub(super) fn prune(&mut self, inputs: &Inputs<'_>) {
        if self.arrival.is_none() {
            self.members.forget_previous();
            self.members.prune(inputs);
        }
    }
}

/// Whether a reading of this time is late if it arrives `now`.
pub(super) fn is_late(time: Wall, now: Wall) -> bool {
    time + LATE_MIN < now
}

/// Whether a reading was late when the gateway first got it.
pub(super) fn came_late(reading: &Reading, now: Wall) -> bool {
    is_late(reading.time, reading.first_read.unwrap_or(now))
}
