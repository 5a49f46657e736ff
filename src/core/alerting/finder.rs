//! Checks this gateway's own readings against the limits, one by one, and finds the episodes in them (W11).
//!
//! Each reading goes to one or both of two series:
//!
//! - `live` takes a sensor's readings as long as each is the newest, whatever their age.
//! - `upload` takes those that are older than their sensor's newest, and the late and the queued readings of groups.
//!
//! This module keeps the rules up to date, routes the readings, and collects the ended episodes for `episode_log`.
//!
//! # Rule
//!
//! - **W11** A gateway checks each of its own readings against its sensor's limits, in time order. The excursions it
//!   finds are *episodes*, and it stores the open ones with its readings. Like the leader, it applies the rules of a
//!   file as soon as they are published. The leader also ends such an alarm on a newer good reading. It fires such an
//!   alarm itself only ten seconds after the delay. A new evaluator first replays the last minute of its groups'
//!   readings. After an *upload* of late readings, a gateway lists the ongoing excursions of groups, and the alarms
//!   that a good value has ended. The leader takes the start times of its pending alarms from this list.

use std::sync::Arc;

use crate::alerting::Inputs;
use crate::alerting::live::LiveSeries;
use crate::alerting::other_readers::SupersededQueues;
use crate::alerting::raised::RaisedAlarms;
use crate::alerting::upload::{LateReading, UPLOAD_GRACE, Uploads, came_late, is_late};
use crate::data::alarm::episode::{Episode, Limits};
use crate::data::alarm::evaluation::ARCHIVE_AGE;
use crate::data::alarm::queued;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::Alarms;
use crate::data::replica::Replica;
use crate::data::state::entry::Key;
use sensorctl_values::id::{Channel, Index, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

/// Maximum number of readings that wait to be checked.
const WAITING_MAX: usize = 200_000;

#[derive(Debug, Default)]
pub(super) struct Finder {
    /// `None` until the first tick. Until then, readings wait in `early`.
    pub limits: Option<Arc<Limits>>,
    early: Vec<(Channel, Reading)>,
    first_tick: Option<Mono>,
    /// The newest committed document at the last tick.
    index: Option<Option<Index>>,
    /// Whether a gateway may have published rules that the document lacks. The leader applies those at once.
    pub has_uncommitted_config: bool,
    pub live: LiveSeries,
    pub uploads: Uploads,
    pub raised: RaisedAlarms,
    pub superseded: SupersededQueues,
    /// The ended episodes that are to be listed now.
    pub ended: Vec<Episode>,
}

impl Finder {
    /// Checks readings that are about to be published.
    pub(super) fn check(&mut self, now: Now, me: &NodeId, replica: &Replica, readings: &[(Channel, Reading)]) {
        let Some(limits) = &self.limits else { return self.defer(me, replica, readings) };
        if limits.rules.is_empty() {
            return;
        }
        self.live.follow_clock(now);

        let mut sorted: Vec<_> =
            readings.iter().filter(|(_, reading)| now.wall - ARCHIVE_AGE <= reading.time).collect();
        sorted.sort_by_key(|(channel, reading)| (channel, reading.time));
        for of_channel in sorted.chunk_by(|(a, _), (b, _)| a == b) {
            self.check_channel(now, replica, &Key::new(me.clone(), of_channel[0].0.clone()), of_channel);
        }

        // Evaluating here slows down the writer, and so bounds the number of waiting readings.
        while self.uploads.count_waiting() > WAITING_MAX {
            self.evaluate_upload(now, None, true);
        }
    }

    /// Keeps readings until the first tick brings the rules.
    fn defer(&mut self, me: &NodeId, replica: &Replica, readings: &[(Channel, Reading)]) {
        // By the first tick these readings are published, and all but the last would seem to be late.
        for (channel, _) in readings {
            let key = Key::new(me.clone(), channel.clone());
            self.live.keep_newest_time(replica, &key);
            self.uploads.members.keep_previous(replica, &key);
        }

        self.early.extend(readings.iter().take(WAITING_MAX - self.early.len()).cloned());
    }

    /// Routes the readings of one sensor, which are sorted by time.
    fn check_channel(&mut self, now: Now, replica: &Replica, key: &Key, readings: &[&(Channel, Reading)]) {
        let Some(limits) = &self.limits else { return };
        let has_limit = limits.watch(key, false);
        let has_late_group =
            readings.iter().any(|(_, reading)| is_late_or_queued(reading, now.wall)) && limits.watch(key, true);
        let is_followed = self.uploads.is_followed(&key.channel, now.mono);
        if has_late_group {
            self.uploads.add_member(&key.channel, now.mono);
        } else if !is_followed {
            self.uploads.on_member_on_time(limits, key, &readings[0].1);
            if !has_limit {
                return;
            }
        }

        self.live.follow_readers(limits, replica, key, &[], self.uploads.arrival.is_some());
        for episode in self.live.series.ended.drain(..) {
            episode.merge_into(&mut self.ended);
        }

        let newest = self.live.newest_time(replica, key, now.wall);
        for (_, reading) in readings.iter().filter(|(_, reading)| reading.check().is_ok()) {
            let reading = queued::as_state(Reading { time: reading.time.min(now.wall), ..reading.clone() });
            let is_overtaken = newest.is_some_and(|newest| reading.time < newest);
            let is_late = is_late(reading.time, now.wall);
            let is_queued = reading.queued_s.is_some();
            if is_overtaken || is_late || is_queued {
                self.uploads.on_arrival(now.mono);
            }

            if has_limit && !is_overtaken {
                for episode in self.live.check(limits, key, &reading, now.wall) {
                    let is_undated = episode.earliest.is_some();
                    if is_undated {
                        self.uploads.on_arrival(now.mono);
                    }
                    // A late reading ends an episode with an all-clear only if its start was listed.
                    let is_past = is_undated || (is_late && episode.start.is_none());
                    if is_past {
                        self.uploads.add_past(episode);
                    } else {
                        episode.merge_into(&mut self.ended);
                    }
                }
            }

            let for_groups = has_late_group && is_late_or_queued(&reading, now.wall);
            if for_groups {
                self.live.series.has_changed |=
                    self.uploads.on_group_reading(replica, key, &reading, is_overtaken, now);
            }
            if is_queued {
                self.uploads.downtime.report.queue_received = Some(now.wall);
                self.uploads.queue.readings.push((key.clone(), reading));
                continue;
            }

            let for_sensor = has_limit && is_overtaken;
            if for_sensor {
                self.live.series.has_changed |= self.uploads.check_unsorted(limits, key, &reading, now.wall);
            }
            if !is_late && !is_overtaken {
                self.uploads.on_current_reading(key, &reading, now.mono);
            }
            if for_sensor || for_groups {
                self.uploads.push(LateReading { key: key.clone(), reading, for_sensor, for_groups });
            }
        }

        self.live.mark_continuations(key, newest);
    }

    /// Continues an episode from before this start. A peer may return a pending one that later readings have ended.
    pub(super) fn resume(&mut self, episode: Episode) {
        let is_outdated = episode.is_pending && self.limits.is_some() && self.live.has_reading_since_start(&episode);
        if !is_outdated {
            self.live.series.resume(episode);
        }
    }

    /// Fires the episodes that have lasted, and evaluates uploads. With `is_final`, nothing is left for later.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, is_final: bool) {
        self.live.follow_clock(now);
        if self.first_tick.is_none() {
            self.uploads.downtime.on_start(inputs);
        }

        let is_new_document = self.index.replace(inputs.index) != Some(inputs.index);
        let has_other_fusion = self.limits.as_ref().is_some_and(|limits| !Arc::ptr_eq(&limits.fusion, inputs.fusion));
        if is_new_document || has_other_fusion || self.has_uncommitted_config {
            self.update_limits(now, inputs);
        }
        if is_new_document {
            self.raised.add(inputs.committed);
            self.uploads.downtime.on_document(inputs.committed);
        }

        let Some(limits) = &self.limits else { return };
        let is_starting = now.mono < *self.first_tick.get_or_insert(now.mono) + UPLOAD_GRACE;
        self.superseded.tick(now.mono, inputs);
        self.live.follow_all_readers(limits, inputs, &self.superseded, self.uploads.arrival.is_some());
        for episode in self.live.series.ended.drain(..) {
            episode.merge_into(&mut self.ended);
        }
        self.live.tick(limits, inputs, is_starting, now.wall);

        self.uploads.forget_late_members();
        self.evaluate_upload(now, Some(inputs), is_final);
        while is_final && self.uploads.arrival.is_some() {
            self.evaluate_upload(now, Some(inputs), true);
        }
        self.uploads.prune(inputs);

        self.follow_queue(now.wall, inputs);
        for episode in self.live.series.ended.drain(..) {
            episode.merge_into(&mut self.ended);
        }
    }

    /// Lists the ended excursions of groups in queued readings, in one record for each subject.
    fn follow_queue(&mut self, now: Wall, inputs: &Inputs<'_>) {
        let Some(limits) = &self.limits else { return };
        self.uploads.queue.follow(limits, inputs, now);
        self.ended.extend(self.raised.merge_unraised(self.uploads.queue.take_ended()));
    }

    /// Updates the limits to the current rules. If those have changed, the newest readings are checked again.
    fn update_limits(&mut self, now: Now, inputs: &Inputs<'_>) {
        let rules = self.rules_with_limits(inputs);
        if self.limits.as_ref().is_some_and(|old| old.rules == rules && Arc::ptr_eq(&old.fusion, inputs.fusion)) {
            return;
        }

        let limits = Arc::new(Limits::new(rules, inputs.params.region.clone(), inputs.fusion.clone()));
        let is_first = self.limits.replace(limits.clone()).is_none();
        self.live.on_new_limits(inputs, is_first);

        let early = std::mem::take(&mut self.early);
        self.check(now, inputs.me(), inputs.replica, &early);
        self.live.check_published(&limits, inputs, now.wall);

        self.live.series.retain_watched(&limits);
        self.uploads.series.retain_watched(&limits);
    }

    /// The rules that have a limit, as the leader applies them.
    fn rules_with_limits(&mut self, inputs: &Inputs<'_>) -> Vec<CheckedRule> {
        let Alarms { configs, units, .. } = inputs.committed;
        let agreed = inputs.agreed_rules.clone();
        let mut known = Alarms { configs: configs.clone(), units: units.clone(), agreed, ..Alarms::default() };
        if self.has_uncommitted_config {
            inputs.update_configs(&mut known);
            self.has_uncommitted_config = known.configs != *configs;
        }

        known.configs.entry(inputs.me().clone()).or_default().rules.clone_from(&inputs.params.alarms.rules);
        known.rules().into_iter().filter(CheckedRule::has_limit).collect()
    }

    /// Evaluates the next part of a complete upload. With `is_forced`, the upload need not be complete. After the last
    /// part, its episodes are to be listed.
    fn evaluate_upload(&mut self, now: Now, inputs: Option<&Inputs<'_>>, is_forced: bool) {
        let (Some(limits), Some(arrival)) = (&self.limits, self.uploads.arrival) else {
            return self.live.report_expired(now.wall);
        };
        if !self.uploads.is_evaluating() {
            if !is_forced && !arrival.is_complete(now.mono) {
                return;
            }
            self.uploads.begin_evaluation(limits, inputs, &self.superseded, now.wall);
        }

        let is_of_downtime = self.first_tick.is_none_or(|start| arrival.first < start + UPLOAD_GRACE);
        let ongoing = self.uploads.evaluate_part(limits, is_of_downtime, now.wall);
        if ongoing.is_some() {
            self.live.report_expired(now.wall);
        }

        let unlisted = self.live.series.ended.extract_if(.., |episode| episode.start.is_none());
        self.uploads.collect_past(unlisted, &self.raised);
        if let Some(ongoing) = ongoing {
            self.ended.extend(self.uploads.finish(limits, ongoing, &self.raised, now));
        }
    }

    /// The ended or fired episodes that are not listed yet, also those of an upload that is still arriving.
    pub(super) fn unlisted(&self) -> impl Iterator<Item = &Episode> {
        self.ended.iter().chain(self.uploads.unfinished(&self.raised))
    }
}

fn is_late_or_queued(reading: &Reading, now: Wall) -> bool {
    came_late(reading, now) || reading.queued_s.is_some()
}
