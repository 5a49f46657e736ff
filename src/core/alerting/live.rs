//! The live series: each sensor's readings in the order of their times, checked as they arrive (W11).
//!
//! Its episodes are about the present. They fire when their delay has passed, and end with an all-clear. Readings that
//! a newer one has overtaken are left to `upload`.
//!
//! If other gateways read the same device, their readings continue and end its episodes too. They begin none (W16).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::episode_list::EpisodeList;
use crate::alerting::other_readers::{self, Readers, SupersededQueues};
use crate::alerting::upload::is_late;
use crate::data::alarm::about::About;
use crate::data::alarm::episode::{Episode, Limits, OtherReading, Series};
use crate::data::alarm::queued;
use crate::data::replica::Replica;
use crate::data::state::entry::Key;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Now, Wall};
use sensorctl_values::vec_map::VecSet;

/// The wall clock has stepped if it differs by this much from the time that has passed.
const STEP_MIN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct LiveSeries {
    pub series: Series,
    /// The time of the newest reading of each watched sensor.
    newest: BTreeMap<Channel, Wall>,
    /// The time and the value of the last reading of each watched sensor that other gateways may read too.
    previous: BTreeMap<Channel, (Wall, f64)>,
    /// For each sensor with an open episode: the channels with which other gateways read it.
    others: BTreeMap<Key, Vec<Key>>,
    /// When this gateway started.
    started: Wall,
    /// Whether episodes from before this start are missing: they did not fit on the disk, or the disk is new.
    pub has_forgotten: bool,
    /// Both clocks when they were last compared.
    last_seen: Option<Now>,
}

impl LiveSeries {
    /// Checks a sensor's newest reading. Returns the episodes that have ended.
    pub(super) fn check(
        &mut self,
        limits: &Limits,
        key: &Key,
        reading: &Reading,
        now: Wall,
    ) -> impl Iterator<Item = Episode> {
        self.series.check_sensor(limits, key, reading, now);
        self.newest.insert(key.channel.clone(), reading.time);
        if reading.device.is_some() {
            self.note_previous(key, reading);
        }
        self.series.ended.drain(..)
    }

    /// Stores the previous reading in the episodes that begin with this reading, and remembers this reading for the
    /// next.
    fn note_previous(&mut self, key: &Key, reading: &Reading) {
        let previous = match reading.value {
            Some(value) if queued::is_live(reading) => self.previous.insert(key.channel.clone(), (reading.time, value)),
            _ => self.previous.remove(&key.channel),
        };

        if self.series.has_changed && previous.is_some_and(|(time, _)| time < reading.time) {
            let about = About::of_sensor(key);
            let begun = self.series.open.values_mut().filter(|episode| episode.since == reading.time);
            for episode in begun.filter(|episode| episode.about == about) {
                episode.previous = previous;
            }
        }
    }

    /// Finds the other readers of the sensors that have open episodes, and applies what they have read.
    pub(super) fn follow_all_readers(
        &mut self,
        limits: &Limits,
        inputs: &Inputs<'_>,
        superseded: &SupersededQueues,
        is_uploading: bool,
    ) {
        let keys: VecSet<Key> = self.series.open.values().filter_map(|episode| episode.about.sensor_key()).collect();
        let own: Vec<_> =
            keys.iter().filter_map(|key| Some((key, other_readers::newest(inputs.replica, key)?))).collect();
        let readers = Readers::of(inputs, own.iter().filter_map(|(_, reading)| reading.device.clone()));

        self.others.clear();
        let mut lists = BTreeMap::new();
        for (key, reading) in own {
            let others: Vec<&Key> = readers.others(&key.origin, &reading).collect();
            if others.is_empty() {
                continue;
            }
            if superseded.contains(key) {
                self.undo_queue(key, &reading);
            }

            let mut ongoing = Vec::new();
            for other in &others {
                let list =
                    lists.entry(&other.origin).or_insert_with(|| inputs.replica.system::<EpisodeList>(&other.origin));
                let about = About::of_sensor(other);
                ongoing.extend(
                    list.iter().flat_map(|list| &list.ongoing).filter(|episode| episode.about == about).cloned(),
                );
            }
            self.others.insert(key.clone(), others.into_iter().cloned().collect());
            self.follow_readers(limits, inputs.replica, key, &ongoing, is_uploading);
        }
    }

    /// Applies the newest readings of a sensor's other readers, and the good ones before their `ongoing` episodes.
    pub(super) fn follow_readers(
        &mut self,
        limits: &Limits,
        replica: &Replica,
        key: &Key,
        ongoing: &[Episode],
        is_uploading: bool,
    ) {
        let Some(others) = self.others.get(key).cloned() else { return };
        let mut readings: Vec<_> = others.iter().flat_map(|other| readings_of(replica, other, ongoing)).collect();
        readings.sort_by_key(|other| other.reading.time);
        let Some(newest) = readings.last().map(|other| other.reading.time) else { return };

        // After a downtime or a late reading, the other readers' values in between are unknown here. The evaluator has
        // had those values, so such an episode is left to the evaluator once the upload is complete.
        let about = About::of_sensor(key);
        let started = self.started;
        let has_gap = |episode: &Episode| {
            let is_old = episode.until < started
                || is_late(episode.until, episode.until + Duration::from_millis(episode.lag_ms));
            episode.about == about && episode.start.is_none() && episode.until < newest && is_old
        };
        if self.series.open.values().any(has_gap) {
            if is_uploading {
                return;
            }
            self.series.give_up(has_gap);
            self.previous.remove(&key.channel);
        }

        for other in readings {
            self.series.check_other_reader(limits, key, &other);
            if let Some(previous) = self.previous.get_mut(&key.channel).filter(|(time, _)| *time < other.reading.time)
                && let Some(value) = other.reading.value
            {
                *previous = (other.reading.time, value);
            }
        }
    }

    /// Removes the effect of a superseded queue from a sensor's episodes. `last` is the queue's last reading, and the
    /// sensor's newest.
    fn undo_queue(&mut self, key: &Key, last: &Reading) {
        let about = About::of_sensor(key);
        let from = queued::earliest(last).unwrap_or(last.time);
        self.series.give_up(|episode| episode.about == about && (episode.start.is_none() || from < episode.since));

        // The other readers' values since the episode's start then count, although they are older than the queue's
        // arrival.
        for episode in self.series.open.values_mut().filter(|episode| episode.about == about) {
            episode.until = episode.since;
        }
    }

    /// The time of a sensor's newest reading so far.
    pub(super) fn newest_time(&self, replica: &Replica, key: &Key, now: Wall) -> Option<Wall> {
        let newest = self.newest.get(&key.channel).copied().or_else(|| published_time(replica, key));
        // After the clock was set back, no reading would be newer.
        newest.filter(|time| *time <= now)
    }

    /// Remembers the time of a sensor's published reading, before readings that are checked later replace it.
    pub(super) fn keep_newest_time(&mut self, replica: &Replica, key: &Key) {
        self.newest.entry(key.channel.clone()).or_insert_with(|| published_time(replica, key).unwrap_or_default());
    }

    /// Whether the sensor of an episode has had a reading since this gateway's start.
    pub(super) fn has_reading_since_start(&self, episode: &Episode) -> bool {
        let newest = episode.about.sensor_key().and_then(|key| self.newest.get(&key.channel));
        newest.is_some_and(|time| self.started <= *time)
    }

    /// After a sensor's first readings since the start, marks its open episodes as possibly the rest of forgotten ones.
    /// `previous` is the time of its newest reading before those.
    pub(super) fn mark_continuations(&mut self, key: &Key, previous: Option<Wall>) {
        let are_first = previous.is_none_or(|time| time < self.started);
        if self.has_forgotten && are_first && !self.series.open.is_empty() {
            let about = About::of_sensor(key);
            for episode in self.series.open.values_mut().filter(|episode| episode.about == about) {
                episode.may_continue = true;
            }
        }
    }

    /// Fires the episodes that have lasted, and gives up those whose sensor is gone.
    pub(super) fn tick(&mut self, limits: &Limits, inputs: &Inputs<'_>, is_starting: bool, now: Wall) {
        // An episode from before the start waits for the readings of the downtime, which may end it.
        self.series.tick(limits, now, |episode| !is_starting || self.started <= episode.until);
        self.series.give_up(|episode| {
            !episode.is_valid_at(now) && episode.about.sensor_key().is_none_or(|key| inputs.replica.get(&key).is_none())
        });

        if self.newest.len() > inputs.replica.count_of(inputs.me()) {
            self.newest.clear();
            self.previous.clear();
        }
    }

    /// Reports as past the episodes that have fired, and whose last reading has expired.
    pub(super) fn report_expired(&mut self, now: Wall) {
        self.series.report(|episode| !episode.is_valid_after(now));
    }

    /// The rules have changed, or have arrived for the first time.
    pub(super) fn on_new_limits(&mut self, inputs: &Inputs<'_>, is_first: bool) {
        self.started = inputs.started;
        if is_first {
            self.has_forgotten |= inputs.index.is_none();
        } else {
            self.newest.clear();
        }
    }

    /// Checks the published reading of each sensor against new limits.
    pub(super) fn check_published(&mut self, limits: &Limits, inputs: &Inputs<'_>, now: Wall) {
        self.newest.retain(|channel, _| limits.watch(&Key::new(inputs.me().clone(), channel.clone()), false));
        let had_episode: VecSet<Key> =
            self.series.open.values().filter_map(|episode| episode.about.sensor_key()).collect();

        for (key, entry) in inputs.replica.of_origin(inputs.me()) {
            let key = key.to_key();
            if limits.watch(&key, false)
                && let Some(reading) = entry.value.reading().map(queued::as_state)
            {
                // A peer may have returned an earlier reading whose alarm was sent. Otherwise the evaluator raises it.
                let is_ours = inputs.started <= reading.time || had_episode.contains(&key);
                if is_ours && reading.time <= now && now < limits.expiry(&key, &reading) {
                    self.series.check_sensor(limits, &key, &reading, now);
                }
            }
        }

        // The readings before these were not checked, as in a restored cluster whose rules have only now arrived.
        for episode in self.series.open.values_mut() {
            episode.may_continue |= episode.about.sensor_key().is_some_and(|key| !had_episode.contains(&key));
        }
    }

    /// Shifts the open episodes by a step of the clock, so that `for` counts the time that has passed.
    pub(super) fn follow_clock(&mut self, now: Now) {
        let expected = self.last_seen.replace(now).map(|last| last.wall + now.mono.since(last.mono));
        let step_ms = expected.map(|expected| now.wall.millis_after(expected));
        if step_ms.is_some_and(|step| Duration::from_millis(step.unsigned_abs()) < STEP_MIN) {
            return;
        }

        for episode in self.series.open.values_mut() {
            let shifted = episode.since.as_millis().saturating_add_signed(step_ms.unwrap_or_default());
            episode.since = Wall::from_millis(shifted).min(now.wall);
            episode.until = episode.until.min(now.wall);
        }
    }
}

/// The newest reading of another reader, and the good ones before its `ongoing` episodes, as far as their times are true.
fn readings_of<'a>(replica: &Replica, key: &'a Key, ongoing: &[Episode]) -> Vec<OtherReading<'a>> {
    let Some(entry) = replica.get(key) else { return Vec::new() };
    let Some(newest) = entry.value.reading().map(queued::as_state).filter(queued::is_live) else { return Vec::new() };

    let mut readings = Vec::new();
    for episode in ongoing.iter().filter(|episode| episode.about.sensor_key().as_ref() == Some(key)) {
        if let Some((time, value)) = episode.previous_good() {
            let reading = Reading { time, value: Some(value), ..newest.clone() };
            readings.push(OtherReading { key, reading, lag_ms: 0, beyond_since: Some(episode.since) });
        }
    }

    let lag_ms = entry.stamp.wall().millis_after(newest.time).max(0).unsigned_abs();
    readings.push(OtherReading { key, reading: newest, lag_ms, beyond_since: None });
    readings
}

fn published_time(replica: &Replica, key: &Key) -> Option<Wall> {
    Some(replica.get(key)?.value.reading()?.time)
}
