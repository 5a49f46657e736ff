//! Checks this gateway's own readings against the limits, one by one (W11).
//!
//! A sensor's readings form one series, whatever their age. Those older than its newest reading, and late readings
//! of groups, form a second series, which gives alarms about the past. If a group's excursion goes on after a backlog,
//! that series also tells the evaluator when it began. Queued readings have no times, so `queue` takes its place for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::alarm::about::{About, Cause};
use crate::alarm::episode::{Episode, Limits, Series};
use crate::alarm::evaluation::ARCHIVE_AGE;
use crate::alarm::queued;
use crate::alarm::rule::Checked;
use crate::alarm::state::Alarms;
use crate::alerting::Inputs;
use crate::alerting::downtime::Downtime;
use crate::alerting::members::Members;
use crate::alerting::queue::Queue;
use crate::fusion::groups::Groups;
use crate::id::{Channel, Index, NodeId};
use crate::reading::Reading;
use crate::replica::Replica;
use crate::state::entry::Key;
use crate::time::{Mono, Now, Wall};
use crate::vec_map::VecSet;

/// A reading is late if it is older than this when it arrives.
const LATE_MIN: Duration = Duration::from_secs(10);
/// The time that sources have after a start to deliver the readings of the downtime.
pub(super) const UPLOAD_GRACE: Duration = Duration::from_secs(10);
/// After a sensor's backlog, its current readings continue the episodes of its groups for this long.
const BACKLOG_FOLLOWED: Duration = Duration::from_secs(10);
/// Maximum number of readings that wait, and of those evaluated per tick.
const WAITING_MAX: usize = 200_000;
const READINGS_PER_TICK: usize = 2000;
/// An upload is complete after this pause in its arrival, or once it has lasted for the limit below.
const UPLOAD_PAUSE: Duration = Duration::from_secs(3);
const UPLOAD_MAX: Duration = Duration::from_secs(60);
/// The wall clock has stepped if it differs by this much from the time that has passed.
const STEP_MIN: Duration = Duration::from_secs(2);
/// Beyond this many ended episodes of an unfinished upload, those of one subject are merged.
const UNSORTED_MAX: usize = 512;
/// Beyond this many episodes that wait for the end of their upload, those of one subject are merged at once.
const UNMERGED_MAX: usize = 32;
/// Maximum number of remembered alarms.
const ALARMED_MAX: usize = 2048;

/// The rule, subject, cause, start and end of alarms, by their numbers.
type Alarmed = BTreeMap<u64, (String, About, Option<Cause>, Wall, Wall)>;

/// A reading of the second series, and whether it counts for its sensor and for its groups.
#[derive(Debug)]
struct Late {
    key: Key,
    reading: Reading,
    for_sensor: bool,
    for_groups: bool,
}

#[derive(Debug, Default)]
pub(super) struct Finder {
    /// `None` until the first tick. Until then, readings wait in `early`.
    pub limits: Option<Arc<Limits>>,
    early: Vec<(Channel, Reading)>,
    index: Option<Option<Index>>,
    /// Whether a gateway may have published rules that the document lacks. The leader applies those at once.
    pub has_uncommitted_config: bool,
    /// Whether episodes from before this start are missing: they did not fit on the disk, or the disk is new.
    pub has_forgotten: bool,
    started: Wall,
    first_tick: Option<Mono>,
    last: Option<Now>,
    /// The time of the newest reading of each watched sensor.
    newest: BTreeMap<Channel, Wall>,
    pub live: Series,
    pub late: Series,
    pub downtime: Downtime,
    members: Members,
    queue: Queue,
    /// The sensors whose last readings have counted for groups in the second series, and until when their current
    /// readings do. Those wait in `after_backlog` for the end of the upload.
    late_members: BTreeMap<Channel, Mono>,
    after_backlog: Vec<(Key, Reading)>,
    /// When the first and the last reading of an upload arrived, and its readings for the second series.
    upload: Option<(Mono, Mono)>,
    uploaded: Vec<Late>,
    /// Those of sensors in the order of their arrival, so that a crash before the upload's end loses no excursion.
    unsorted: Series,
    /// The rest of the upload that is being evaluated, oldest first, and the groups that it forms.
    sorted: VecDeque<Late>,
    groups: Option<Groups>,
    /// Ended episodes: those to be listed now, and those that wait for the end of their upload.
    pub ended: Vec<Episode>,
    pub past: Vec<Episode>,
    /// The committed alarms. Late readings of their times are no news.
    alarmed: Alarmed,
}

impl Finder {
    /// Checks readings that are about to be published.
    pub(super) fn check(&mut self, now: Now, me: &NodeId, replica: &Replica, readings: &[(Channel, Reading)]) {
        if self.limits.is_none() {
            // By the first tick these readings are published, and all but the last would seem to be late.
            for (channel, _) in readings {
                let key = Key::new(me.clone(), channel.clone());
                self.newest.entry(channel.clone()).or_insert_with(|| published_time(replica, &key).unwrap_or_default());
                self.members.keep_previous(replica, &key);
            }
            return self.early.extend(readings.iter().take(WAITING_MAX - self.early.len()).cloned());
        }
        if self.limits.as_ref().is_some_and(|limits| limits.rules.is_empty()) {
            return;
        }
        self.follow_clock(now);
        let mut sorted: Vec<_> = readings.iter().filter(|(_, it)| now.wall - ARCHIVE_AGE <= it.time).collect();
        sorted.sort_by_key(|(channel, reading)| (channel, reading.time));
        for of_channel in sorted.chunk_by(|(a, _), (b, _)| a == b) {
            self.check_channel(now, replica, &Key::new(me.clone(), of_channel[0].0.clone()), of_channel);
        }
        // This slows down the writer.
        while self.uploaded.len() + self.sorted.len() + self.queue.readings.len() > WAITING_MAX {
            self.follow_upload(now, None, true);
        }
    }

    fn check_channel(&mut self, now: Now, replica: &Replica, key: &Key, readings: &[&(Channel, Reading)]) {
        let Some(limits) = &self.limits else { return };
        let is_late = |time: Wall| time + LATE_MIN < now.wall;
        let has_limit = limits.watch(key, false);
        let has_group =
            readings.iter().any(|(_, it)| came_late(it, now.wall) || it.queued_s.is_some()) && limits.watch(key, true);
        let mut is_followed = self.late_members.get(&key.channel).is_some_and(|until| now.mono < *until);
        if has_group {
            self.late_members.entry(key.channel.clone()).or_insert(now.mono);
        } else if !is_followed && self.upload.is_none() && self.late_members.remove(&key.channel).is_some() {
            // The sensor is on time again. The second series lacks its readings from now on, so no episode there goes on.
            self.late.give_up_groups_of(limits, key, &readings[0].1);
        }
        if !has_limit && !has_group && !is_followed {
            return;
        }
        let published = || published_time(replica, key);
        // After the clock was set back, no reading would be newer.
        let newest = self.newest.get(&key.channel).copied().or_else(published).filter(|time| *time <= now.wall);
        for (_, reading) in readings.iter().filter(|(_, reading)| reading.check().is_ok()) {
            let reading = queued::as_state(Reading { time: reading.time.min(now.wall), ..reading.clone() });
            let time = reading.time;
            let is_older = newest.is_some_and(|newest| time < newest);
            let is_queued = reading.queued_s.is_some();
            let mut is_upload = is_older || is_late(time) || is_queued;

            if has_limit && !is_older {
                self.live.check_sensor(limits, key, &reading, now.wall);
                self.newest.insert(key.channel.clone(), time);
                for episode in self.live.ended.drain(..) {
                    let is_undated = episode.earliest.is_some();
                    is_upload |= is_undated;
                    if !is_undated && (!is_late(time) || episode.start.is_some()) {
                        episode.merge_into(&mut self.ended);
                    } else if self.past.len() < UNMERGED_MAX {
                        self.past.push(Episode { resolved: None, ..episode });
                    } else {
                        Episode { resolved: None, ..episode }.merge_into(&mut self.past);
                    }
                }
            }

            if is_upload {
                self.upload = Some((self.upload.map_or(now.mono, |(first, _)| first), now.mono));
            }
            let for_groups = has_group && (came_late(&reading, now.wall) || is_queued);
            if for_groups {
                self.members.on_late(replica, key, now.wall);
                self.downtime.on_received(now.wall);
            }
            if is_queued {
                self.live.has_changed |= for_groups && self.downtime.on_upload(now.wall);
                self.queue.readings.push((key.clone(), reading));
                continue;
            }

            let for_sensor = has_limit && is_older;
            if for_sensor {
                self.unsorted.check_sensor(limits, key, &reading, now.wall);
                self.live.has_changed |= std::mem::take(&mut self.unsorted.has_changed);
                // Such an episode is about the past: its end is no all-clear.
                self.unsorted.ended.last_mut().into_iter().for_each(|episode| episode.resolved = None);
                if self.unsorted.ended.len() > UNSORTED_MAX {
                    let ended = std::mem::take(&mut self.unsorted.ended);
                    ended.into_iter().for_each(|episode| episode.merge_into(&mut self.unsorted.ended));
                }
            }

            if for_groups && !is_older {
                self.late_members.insert(key.channel.clone(), now.mono + BACKLOG_FOLLOWED);
                is_followed = true;
                self.live.has_changed |= self.downtime.on_upload(now.wall);
            }
            let is_current = !is_late(time) && !is_older;
            if is_followed && is_current && self.upload.is_some() && self.after_backlog.len() < READINGS_PER_TICK {
                self.after_backlog.push((key.clone(), reading.clone()));
            }
            if for_sensor || for_groups {
                self.uploaded.push(Late { key: key.clone(), reading, for_sensor, for_groups });
            }
        }
        if self.has_forgotten && newest < Some(self.started) && !self.live.open.is_empty() {
            let about = About::of_sensor(key);
            self.live.open.values_mut().filter(|it| it.about == about).for_each(|it| it.may_continue = true);
        }
    }

    /// Continues an episode from before this start. A peer may return a pending one that later readings have ended.
    pub(super) fn resume(&mut self, episode: Episode) {
        let newest = episode.about.sensor_key().and_then(|key| self.newest.get(&key.channel).copied());
        let has_later_reading = self.limits.is_some() && Some(self.started) <= newest;
        if !(episode.is_pending && has_later_reading) {
            self.live.resume(episode);
        }
    }

    /// Fires the episodes that have lasted, and evaluates uploads. With `is_final`, nothing is left for later.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, is_final: bool) {
        self.follow_clock(now);
        if self.first_tick.is_none() {
            self.downtime.on_start(inputs);
        }
        let is_new_document = self.index.replace(inputs.index) != Some(inputs.index);
        let has_other_fusion = self.limits.as_ref().is_some_and(|it| !Arc::ptr_eq(&it.fusion, inputs.fusion));
        if is_new_document || has_other_fusion || self.has_uncommitted_config {
            self.update_limits(now, inputs);
        }
        if is_new_document {
            self.note_alarms(inputs.committed);
            self.downtime.on_document(inputs.committed);
        }
        let Some(limits) = &self.limits else { return };
        let is_starting = now.mono < *self.first_tick.get_or_insert(now.mono) + UPLOAD_GRACE;
        self.live.tick(limits, now.wall, |episode| !is_starting || self.started <= episode.until);
        let is_gone = |key: Key| inputs.replica.get(&key).is_none();
        self.live.give_up(|it| it.valid < Some(now.wall) && it.about.sensor_key().is_none_or(is_gone));
        if self.newest.len() > inputs.replica.count_of(inputs.me()) {
            self.newest.clear();
        }
        if self.upload.is_none() && self.late.open.is_empty() {
            self.late_members.clear();
        }
        self.follow_upload(now, Some(inputs), is_final);
        while is_final && self.upload.is_some() {
            self.follow_upload(now, Some(inputs), true);
        }
        if self.upload.is_none() {
            self.members.forget_previous();
            self.members.prune(inputs);
        }
        self.follow_queue(now.wall, inputs);
        self.live.ended.drain(..).for_each(|episode| episode.merge_into(&mut self.ended));
    }

    /// Lists the ended excursions of groups in queued readings, in one record for each subject.
    fn follow_queue(&mut self, now: Wall, inputs: &Inputs<'_>) {
        let Some(limits) = &self.limits else { return };
        self.queue.follow(limits, inputs, now);

        let mut merged = Vec::new();
        for episode in self.queue.take_ended() {
            if !was_raised(&self.alarmed, &episode) {
                episode.merge_into(&mut merged);
            }
        }
        self.ended.append(&mut merged);
    }

    /// Takes the rules as the leader applies them. If they have changed, the newest readings are checked again.
    fn update_limits(&mut self, now: Now, inputs: &Inputs<'_>) {
        let Alarms { said, units, .. } = inputs.committed;
        let agreed = inputs.agreed_rules.clone();
        let mut known = Alarms { said: said.clone(), units: units.clone(), agreed, ..Alarms::default() };
        if self.has_uncommitted_config {
            inputs.update_configs(&mut known);
            self.has_uncommitted_config = known.said != *said;
        }
        known.said.entry(inputs.me().clone()).or_default().rules.clone_from(&inputs.params.alarms.rules);
        let rules: Vec<Checked> = known.rules().into_iter().filter(Checked::has_limit).collect();
        if self.limits.as_ref().is_some_and(|it| it.rules == rules && Arc::ptr_eq(&it.fusion, inputs.fusion)) {
            return;
        }
        let limits = Arc::new(Limits { rules, region: inputs.params.region.clone(), fusion: inputs.fusion.clone() });
        if self.limits.replace(limits.clone()).is_some() {
            self.newest.clear();
        } else {
            self.has_forgotten |= inputs.index.is_none();
        }
        self.started = inputs.started;
        let early = std::mem::take(&mut self.early);
        self.check(now, inputs.me(), inputs.replica, &early);
        self.newest.retain(|channel, _| limits.watch(&Key::new(inputs.me().clone(), channel.clone()), false));
        let followed: VecSet<Key> = self.live.open.values().filter_map(|it| it.about.sensor_key()).collect();
        for (key, entry) in inputs.replica.of_origin(inputs.me()).map(|(key, entry)| (key.to_key(), entry)) {
            let reading = limits.watch(&key, false).then(|| entry.value.reading()).flatten().map(queued::as_state);
            // A peer may have returned an earlier reading whose alarm was sent. Otherwise the evaluator raises it.
            let reading = reading.filter(|it| inputs.started <= it.time || followed.contains(&key));
            if let Some(reading) = reading.filter(|it| it.time <= now.wall && now.wall < limits.expiry(&key, it)) {
                self.live.check_sensor(&limits, &key, &reading, now.wall);
            }
        }
        // The readings before these were not checked, as in a restored cluster whose rules have only now arrived.
        let is_new = |it: &&mut Episode| it.about.sensor_key().is_some_and(|key| !followed.contains(&key));
        self.live.open.values_mut().filter(is_new).for_each(|episode| episode.may_continue = true);
        let is_watched =
            |it: &Episode| limits.rule(&it.rule).is_some_and(|rule| rule.matches(&limits.region, &it.about));
        self.live.open.retain(|_, episode| is_watched(episode));
        self.late.open.retain(|_, episode| is_watched(episode));
    }

    /// Shifts the open episodes by a step of the clock, so that `for` counts the time that has passed.
    fn follow_clock(&mut self, now: Now) {
        let expected = self.last.replace(now).map(|last| last.wall + now.mono.since(last.mono));
        let step = expected.map(|expected| now.wall.millis_after(expected));
        if step.is_some_and(|step| Duration::from_millis(step.unsigned_abs()) < STEP_MIN) {
            return;
        }
        let shift = |time: Wall| Wall::from_millis(time.as_millis().saturating_add_signed(step.unwrap_or_default()));
        for episode in self.live.open.values_mut() {
            episode.since = shift(episode.since).min(now.wall);
            episode.until = episode.until.min(now.wall);
        }
    }

    fn note_alarms(&mut self, committed: &Alarms) {
        for alarm in committed.alarms.iter().filter(|it| it.rang.is_some() && it.violation().is_beyond_limit()) {
            let Some((number, until)) = alarm.number.zip(alarm.evidence.or(alarm.over)) else { continue };
            // If readings lag, the evaluator begins the alarm of a group after their times.
            let since = alarm.since.min(until);
            let times = (alarm.rule.clone(), alarm.about.clone(), alarm.violation().cause, since, until);
            self.alarmed.insert(number, times);
        }
        while self.alarmed.len() > ALARMED_MAX {
            self.alarmed.pop_first();
        }
    }

    /// Evaluates a part of the second series. After a complete upload, its episodes are to be listed.
    fn follow_upload(&mut self, now: Now, inputs: Option<&Inputs<'_>>, is_forced: bool) {
        let (Some(limits), Some((first, last))) = (&self.limits, self.upload) else {
            return self.live.report(|it| it.valid <= Some(now.wall));
        };
        if self.sorted.is_empty() {
            if !is_forced && now.mono < (last + UPLOAD_PAUSE).min(first + UPLOAD_MAX) {
                return;
            }
            self.downtime.report.lapsed.extend(self.queue.evaluate(limits, &self.members, inputs));
            self.uploaded.sort_by_key(|it| it.reading.time);
            self.sorted = std::mem::take(&mut self.uploaded).into();
            let of_groups = || self.sorted.iter().filter(|late| late.for_groups).map(|late| (&late.key, &late.reading));
            let from = of_groups().next().map(|(_, reading)| reading.time);
            self.groups = from.map(|from| self.members.groups_at(from, of_groups(), limits, inputs));
            self.members.forget_previous();
            if let Some(time) = self.sorted.front().map(|it| it.reading.time) {
                // Between two readings that were merely overtaken lie others, which this series lacks.
                let is_late = time + LATE_MIN + UPLOAD_PAUSE < now.wall;
                self.late.give_up(|it| !is_late || time < it.since || it.valid < Some(time));
                self.downtime.resume_in(&mut self.late, time);
            }
        }
        let newest = self.sorted.back().map(|it| it.reading.time);
        let mut of_groups = Vec::new();
        for late in self.sorted.drain(..READINGS_PER_TICK.min(self.sorted.len())) {
            if late.for_sensor {
                self.late.check_sensor(limits, &late.key, &late.reading, now.wall);
            }
            of_groups.extend(late.for_groups.then_some((late.key, late.reading)));
        }
        let groups = self.groups.get_or_insert_with(|| Groups::new((*limits.fusion).clone()));
        self.late.check_groups(limits, groups, &of_groups);
        let mut ongoing = Vec::new();
        if self.sorted.is_empty() {
            let mut current =
                if self.uploaded.is_empty() { std::mem::take(&mut self.after_backlog) } else { Vec::new() };
            current.retain(|(_, reading)| newest < Some(reading.time));
            current.sort_by_key(|(_, reading)| reading.time);
            ongoing = self.late.finish_upload(limits, groups, &current, now.wall);
            let is_first = self.first_tick.is_none_or(|start| first < start + UPLOAD_GRACE);
            self.downtime.on_evaluated(&self.late, is_first, now.wall);
            self.live.report(|it| it.valid <= Some(now.wall));
        }
        for episode in self.late.ended.drain(..).chain(self.live.ended.extract_if(.., |it| it.start.is_none())) {
            if !is_alarmed(&self.alarmed, &episode) {
                Episode { resolved: None, ..episode }.merge_into(&mut self.past);
            }
        }
        if self.sorted.is_empty() {
            let past = std::mem::take(&mut self.past).into_iter().filter(|it| !was_raised(&self.alarmed, it));
            past.for_each(|episode| episode.merge_into(&mut self.past));
            self.ended.append(&mut self.past);
            // These are not merged with earlier ones, since the evaluator drops those that it fires for.
            ongoing.retain(|it| !is_alarmed(&self.alarmed, it) && !was_raised(&self.alarmed, it));
            self.ended.extend(ongoing.into_iter().map(|episode| Episode { resolved: None, ..episode }));
            let has_more = !self.uploaded.is_empty() || !self.queue.readings.is_empty();
            self.upload = has_more.then_some((now.mono, last));
            self.unsorted = Series::default();
            for late in self.uploaded.iter().filter(|late| late.for_sensor) {
                self.unsorted.check_sensor(limits, &late.key, &late.reading, now.wall);
            }
        }
    }

    /// The excursions in the readings that wait for the end of their upload, as far as they show without sorting.
    pub(super) fn unevaluated(&self) -> impl Iterator<Item = &Episode> {
        let found = self.unsorted.ended.iter().chain(self.unsorted.open.values().filter(|it| it.is_due()));
        found.filter(|episode| !is_alarmed(&self.alarmed, episode))
    }
}

/// Whether a reading was late when the gateway first got it.
pub(super) fn came_late(reading: &Reading, now: Wall) -> bool {
    reading.time + LATE_MIN < reading.first_read.unwrap_or(now)
}

fn published_time(replica: &Replica, key: &Key) -> Option<Wall> {
    Some(replica.get(key)?.value.reading()?.time)
}

/// Whether a committed alarm covers a part of an episode.
fn is_alarmed(alarmed: &Alarmed, episode: &Episode) -> bool {
    alarmed.values().any(|(rule, about, cause, since, until)| {
        (rule, about, *cause) == (&episode.rule, &episode.about, episode.peak.cause)
            && *since <= episode.until
            && episode.since <= *until
    })
}

/// Whether a committed alarm began during a single episode. The evaluator raises one while the sensor's gateway is down.
fn was_raised(alarmed: &Alarmed, episode: &Episode) -> bool {
    !episode.peak.is_summary()
        && alarmed.values().any(|(rule, about, cause, since, _)| {
            (rule, about, *cause) == (&episode.rule, &episode.about, episode.peak.cause)
                && (episode.since..=episode.until).contains(since)
        })
}
