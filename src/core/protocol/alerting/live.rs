//! The live series: each sensor's readings in the order of their times, checked as they arrive (W11).
//!
//! Its episodes are about the present. They fire when their delay has passed, and end with an all-clear. Readings that
//! a newer one has overtaken are left to `upload`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::alarm::about::About;
use crate::alarm::episode::{Episode, Limits, Series};
use crate::alarm::queued;
use crate::alerting::Inputs;
use crate::id::Channel;
use crate::reading::Reading;
use crate::replica::Replica;
use crate::state::entry::Key;
use crate::time::{Now, Wall};
use crate::vec_map::VecSet;

/// The wall clock has stepped if it differs by this much from the time that has passed.
const STEP_MIN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Live {
    pub series: Series,
    /// The time of the newest reading of each watched sensor.
    newest: BTreeMap<Channel, Wall>,
    /// When this gateway started.
    started: Wall,
    /// Whether episodes from before this start are missing: they did not fit on the disk, or the disk is new.
    pub has_forgotten: bool,
    /// Both clocks when they were last compared.
    last_seen: Option<Now>,
}

impl Live {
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
        self.series.ended.drain(..)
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

fn published_time(replica: &Replica, key: &Key) -> Option<Wall> {
    Some(replica.get(key)?.value.reading()?.time)
}
