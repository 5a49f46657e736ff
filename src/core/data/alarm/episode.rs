//! Episodes: the periods in which a condition holds, and how a series of readings is cut into them.
//!
//! Invariant: a missing value neither ends, restarts nor fires an episode.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data::alarm::about::{About, Detail, Observation};
use crate::data::alarm::evaluation::{of_groups_with, of_member_with, of_reading, select};
use crate::data::alarm::finding::{Finding, Findings, Verdict};
use crate::data::alarm::index::{IndexedRules, Watchers};
use crate::data::alarm::queued;
use crate::data::alarm::rule::{CheckedRule, position_of};
use crate::data::alarm::scene::Scene;
use crate::data::alarm::selection::{ALARMS_MAX, FindingFilter, RESERVED_PER_RULE};
use crate::data::alarm::state::{Alarm, State, is_zero, next_state};
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Another gateway gets its copy of a reading within this time.
pub(crate) const COPY_WITHIN: Duration = Duration::from_secs(5);
/// Readings that are closer together than this may have waited at a broker, and have the times of their arrival.
const BURST_SPACING: Duration = Duration::from_millis(500);

/// Maximum number of open episodes of sensors in a series, besides a few for each rule. The region's table is full long
/// before. The evaluator still finds the other violations, as long as they last.
const OPEN_MAX: usize = 8 * ALARMS_MAX;

/// A time in which a value was beyond a limit, or another alarm condition held.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Episode {
    pub rule: String,
    pub about: About,
    pub since: Wall,
    /// The end of the episode. While it is open, the time of its last reading beyond the limit.
    pub until: Wall,
    /// The value that was furthest beyond the limit.
    pub peak: Observation,
    /// The value that ended the episode, if that is an all-clear.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved: Option<Observation>,
    /// The id of the record in `@missed` that lists the episode's start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    /// While the episode is open: when its last reading expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid: Option<Wall>,
    /// The age of the last reading when it arrived, in milliseconds. The next reading may be delayed for as long.
    #[serde(skip_serializing_if = "is_zero")]
    pub lag_ms: u64,
    /// The earliest time at which the episode can have begun. Set if it has queued readings, and has not fired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earliest: Option<Wall>,
    /// The time and the raw value of the last reading before the episode. Set while the episode is open, if other
    /// gateways may read its sensor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<(Wall, f64)>,
    /// Whether the episode has not lasted for its rule's delay yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_pending: bool,
    /// Whether the episode was reported as past while it was still open.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_reported: bool,
    /// Whether the episode may continue an earlier one that its gateway has forgotten, or had no room for.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_continue: bool,
    /// For an episode about a member of a group: all sensors of that member. Only the gateway that found the episode
    /// knows them.
    #[serde(skip)]
    pub member_names: Vec<String>,
}

impl Episode {
    /// The episode of an alarm. That of an active alarm lasts until `now`.
    pub(crate) fn of(alarm: &Alarm, now: Wall) -> Self {
        Self {
            rule: alarm.rule.clone(),
            about: alarm.about.clone(),
            since: alarm.since,
            until: alarm.ended_at.unwrap_or(now),
            peak: alarm.violation().clone(),
            is_pending: alarm.is_pending(),
            ..Self::default()
        }
    }

    /// Whether both have the same rule, subject and cause.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.rule == other.rule && self.about == other.about && self.peak.cause == other.peak.cause
    }

    /// Whether the episode is about a group, and its times are not estimated.
    pub(crate) fn is_of_timed_group(&self) -> bool {
        self.about.group.is_some() && self.peak.detail != Some(Detail::TimeUncertain)
    }

    /// Whether the episode's last reading is current at this time.
    pub(crate) fn is_valid_at(&self, time: Wall) -> bool {
        self.valid.is_some_and(|valid| time <= valid)
    }

    /// Whether the episode's last reading is still current after this time.
    pub(crate) fn is_valid_after(&self, time: Wall) -> bool {
        self.valid.is_some_and(|valid| time < valid)
    }

    /// The last reading before the episode, if it shows that the condition did not hold at its time.
    pub(crate) fn previous_good(&self) -> Option<(Wall, f64)> {
        self.previous.filter(|(time, _)| *time + BURST_SPACING <= self.since)
    }

    /// Whether another gateway's reading is from before the episode, or may be a delayed copy of the `previous`
    /// reading.
    fn is_newer_than(&self, reading: &Reading) -> bool {
        let is_copy = |(time, value)| reading.value == Some(value) && reading.time < time + COPY_WITHIN;
        reading.time <= self.since || self.previous.is_some_and(is_copy)
    }

    /// The episode as one about the past, whose end is no all-clear.
    pub(crate) fn into_past(self) -> Self {
        Self { resolved: None, ..self }
    }

    /// Whether the episode has lasted for its delay, and is neither reported nor listed yet.
    pub(crate) fn is_due(&self) -> bool {
        !self.is_pending && !self.is_reported && self.start.is_none()
    }

    /// Adds an ended episode to a list. It is merged into the last episode with the same rule, subject and cause,
    /// unless the start of either was listed.
    pub(crate) fn merge_into(self, episodes: &mut Vec<Self>) {
        let last_like = episodes.iter_mut().rfind(|episode| episode.is_like(&self));
        let Some(last) = last_like.filter(|last| last.start.or(self.start).is_none()) else {
            return episodes.push(self);
        };

        last.since = last.since.min(self.since);
        last.until = last.until.max(self.until);
        last.resolved = None;
        last.raise_peak(self.peak);
        last.earliest = last.earliest.or(self.earliest);
        last.peak.detail = Some(if last.earliest.is_some() { Detail::DurationUnknown } else { Detail::SeveralTimes });
    }

    fn raise_peak(&mut self, other: Observation) {
        if other.is_worse_than(&self.peak) || other.limit != self.peak.limit {
            self.peak = other;
        }
    }

    /// Whether a finding shows that the episode's condition no longer holds.
    fn is_ended_by(&self, finding: &Finding) -> bool {
        match finding.verdict {
            Verdict::Right => true,
            Verdict::Between => self.is_pending,
            Verdict::Wrong => finding.observation.is_beyond_limit() && finding.observation.cause != self.peak.cause,
            Verdict::Unknown => false,
        }
    }

    /// Applies a verdict. Returns the next state, or `None` if the episode lapses.
    fn advance(&mut self, rule: &CheckedRule, verdict: Verdict, time: Wall) -> Option<State> {
        let state = if self.is_pending { State::Waiting } else { State::Ringing };
        let next = next_state(state, verdict, self.since + rule.delay(), time)?;
        self.is_pending = next == State::Waiting;
        if !self.is_pending {
            self.earliest = None;
        }
        Some(next)
    }

    /// Extends the episode to `time`, but not beyond the expiry of its last reading. Returns the time that was reached.
    fn hold(&mut self, rule: &CheckedRule, time: Wall) -> Wall {
        let held = time.min(self.valid.unwrap_or_default()).max(self.until);
        self.advance(rule, Verdict::Wrong, held);
        held
    }
}

/// The rules with limits, and what is needed to compare readings with them.
#[derive(Debug)]
pub(crate) struct Limits {
    /// Sorted by name.
    pub rules: Vec<CheckedRule>,
    pub region: RegionId,
    pub fusion: Arc<Rules>,
    watchers: Watchers,
}

/// The watchers follow from the other fields.
impl PartialEq for Limits {
    fn eq(&self, other: &Self) -> bool {
        (&self.rules, &self.region, &self.fusion) == (&other.rules, &other.region, &other.fusion)
    }
}

impl Limits {
    pub(crate) fn new(rules: Vec<CheckedRule>, region: RegionId, fusion: Arc<Rules>) -> Self {
        Self { watchers: Watchers::new(rules.clone(), &fusion), rules, region, fusion }
    }

    pub(crate) fn rule(&self, name: &str) -> Option<&CheckedRule> {
        Some(&self.rules[position_of(&self.rules, name)?])
    }

    /// Whether a rule needs a sensor's readings: a rule on groups with `as_group`, and a rule on sensors without.
    pub(crate) fn watch(&self, key: &Key, as_group: bool) -> bool {
        let watching = if as_group {
            self.watchers.on_groups_of(&self.region, key, &self.fusion)
        } else {
            self.indexed().patterns_of(&self.region, key)
        };
        !watching.is_empty() && !key.channel.is_system()
    }

    /// Whether every rule that needs the readings of `own` needs those of `other` too.
    pub(crate) fn watch_alike(&self, own: &Key, other: &Key) -> bool {
        let mut watching = self.watchers.of(&self.region, own, &self.fusion).into_iter();
        watching.all(|index| self.rules[index].watches_sensor(&self.region, other, &self.fusion))
    }

    /// Whether a rule may watch a derived value, in which any sensor can count.
    pub(crate) fn may_watch_derived(&self) -> bool {
        self.watchers.may_watch_derived()
    }

    fn indexed(&self) -> &IndexedRules {
        self.watchers.indexed()
    }

    /// The last time at which a reading is current.
    pub(crate) fn expiry(&self, key: &Key, reading: &Reading) -> Wall {
        let ttl_ms = self.fusion.ttl_of(&self.region, &key.origin, &key.channel, reading.interval_s);
        reading.time + Duration::from_millis(ttl_ms.saturating_sub(1))
    }

    fn scene(&self, at: Wall) -> Scene<'_> {
        Scene::of_readings(at, &self.region, &self.fusion, &[])
    }
}

/// A reading that another gateway has taken of one of this gateway's sensors.
pub(crate) struct OtherReading<'a> {
    pub key: &'a Key,
    pub reading: Reading,
    /// The age of the reading when it arrived at the other gateway, in milliseconds.
    pub lag_ms: u64,
    /// The start of the episode that has followed the reading at the other gateway.
    pub beyond_since: Option<Wall>,
}

/// The episodes in a series of readings, by the times at which those were measured.
#[derive(Debug, Default)]
pub(crate) struct Series {
    pub open: BTreeMap<(String, About), Episode>,
    /// The episodes that have ended after their rule's delay, for the caller to take.
    pub ended: Vec<Episode>,
    /// Whether an episode has begun or ended, or a pending one has lost its value, since the caller reset this.
    pub has_changed: bool,
    /// Whether a violation was dropped for lack of room since the series last had no open episode.
    has_overflowed: bool,
}

/// Whether the members of a minimum, a maximum or a group of switches get episodes of their own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Granularity {
    Groups,
    Members,
}

impl Series {
    /// Continues an episode, unless its rule and subject have one.
    pub(crate) fn resume(&mut self, episode: Episode) {
        self.open.entry((episode.rule.clone(), episode.about.clone())).or_insert(episode);
    }

    /// The start of the open episode with the same rule, subject and cause.
    pub(crate) fn start_of(&self, episode: &Episode) -> Option<Wall> {
        self.open.values().find(|open| open.is_like(episode)).map(|open| open.since)
    }

    /// Drops the open episodes that no rule watches any longer.
    pub(crate) fn retain_watched(&mut self, limits: &Limits) {
        self.open.retain(|(name, about), _| limits.rule(name).is_some_and(|rule| rule.matches(&limits.region, about)));
    }

    /// Compares a reading that arrives `now` with the limits on its sensor.
    pub(crate) fn check_sensor(&mut self, limits: &Limits, key: &Key, reading: &Reading, now: Wall) {
        self.has_overflowed &= !self.open.is_empty();

        let mut subject = (String::new(), About::of_sensor(key));
        let mut has_overflowed = false;
        let concerns_episode = |rule: &CheckedRule, is_beyond_limit: bool| {
            if self.open.is_empty() {
                return is_beyond_limit;
            }
            subject.0.clone_from(&rule.rule().name);
            if self.open.contains_key(&subject) {
                return true;
            }

            let may_begin = is_beyond_limit && self.has_room_for(rule);
            has_overflowed |= is_beyond_limit && !may_begin;
            may_begin
        };
        let found = of_reading(limits.indexed(), concerns_episode, key, reading, &limits.scene(reading.time));

        self.has_overflowed |= has_overflowed;
        self.apply(limits, found, key, reading, now.millis_after(reading.time).max(0) as u64);
    }

    fn has_room_for(&self, rule: &CheckedRule) -> bool {
        if self.open.len() < OPEN_MAX {
            return true;
        }
        let name = &rule.rule().name;
        let last_reserved = self.open.range((name.clone(), About::default())..).nth(RESERVED_PER_RULE - 1);
        last_reserved.is_none_or(|((other, _), _)| other != name)
    }

    /// Continues or ends the open episodes of the sensor `own` by a reading that another gateway has taken of it.
    pub(crate) fn check_other_reader(&mut self, limits: &Limits, own: &Key, other: &OtherReading<'_>) {
        let reading = &other.reading;
        let mut found = of_reading(limits.indexed(), |_, _| true, own, reading, &limits.scene(reading.time));
        found.retain(|(index, about), finding| {
            let rule = &limits.rules[*index];
            let subject = (rule.rule().name.clone(), about.clone());
            let Some(episode) = self.open.get(&subject) else { return false };
            if episode.is_newer_than(reading) || !rule.watches_sensor(&limits.region, other.key, &limits.fusion) {
                return false;
            }

            let is_within = reading.time < episode.until;
            if is_within && !finding.observation.is_beyond_limit() && episode.is_ended_by(finding) {
                self.split(rule, &subject, other, finding.observation.clone());
            }
            !is_within
        });
        self.apply(limits, found, own, reading, other.lag_ms);
    }

    /// Begins an episode anew after a `good` value that another gateway has read between its readings.
    fn split(&mut self, rule: &CheckedRule, subject: &(String, About), other: &OtherReading<'_>, good: Observation) {
        let Some(whole) = self.open.remove(subject) else { return };
        let mut rest = Episode {
            since: other.beyond_since.map_or(whole.until, |since| since.min(whole.until)),
            previous: other.reading.value.map(|value| (other.reading.time, value)),
            start: None,
            earliest: None,
            is_pending: true,
            is_reported: false,
            may_continue: false,
            ..whole.clone()
        };
        rest.advance(rule, Verdict::Wrong, rest.until);
        self.resume(rest);
        self.has_changed = true;

        if whole.start.is_some() {
            self.close(Episode { until: other.reading.time, resolved: Some(good), ..whole });
        }
    }

    /// Puts readings into `groups` in their order, and compares each estimate with the limits on its group.
    pub(crate) fn check_groups(
        &mut self,
        limits: &Limits,
        groups: &mut Groups,
        readings: &[(Key, Reading)],
        granularity: Granularity,
    ) {
        // Sensors that were read together change their group together.
        for together in readings.chunk_by(|(a, first), (b, second)| a != b && first.time == second.time) {
            for (key, reading) in together {
                groups.put(&limits.region, &key.origin, &key.channel, reading);
            }
            for (key, reading) in together {
                let found =
                    of_groups_with(limits.indexed(), CheckedRule::has_limit, key, groups, &limits.scene(reading.time));
                let is_quiet = self.open.is_empty() && found.values().all(|it| it.verdict == Verdict::Right);
                if granularity == Granularity::Members && !is_quiet {
                    self.check_member(limits, groups, key, reading);
                }
                self.apply(limits, found, key, reading, 0);
            }
        }
    }

    /// Compares the member to which a reading belongs with the limits on its groups.
    fn check_member(&mut self, limits: &Limits, groups: &Groups, key: &Key, reading: &Reading) {
        let scene = limits.scene(reading.time);
        for ((index, group), names, finding) in of_member_with(limits.indexed(), key, groups, &scene) {
            let rule = &limits.rules[index].rule().name;
            let subject = |name: &String| (rule.clone(), About { sensor: Some(name.clone()), ..group.clone() });
            let open = names.iter().map(subject).find(|subject| self.open.contains_key(subject));
            let Some(subject) = open.or_else(|| names.iter().min().map(subject)) else { continue };

            self.apply(limits, Findings::from([((index, subject.1.clone()), finding)]), key, reading, 0);
            if let Some(episode) = self.open.get_mut(&subject) {
                episode.member_names = names;
            }
        }
    }

    /// Marks a group's open episode as reported, since the episode of this member is reported in its place.
    fn report_in_place_of_group(&mut self, member: &Episode) {
        if member.about.is_member()
            && let Some(group) = self.open.get_mut(&(member.rule.clone(), member.about.group_of_member()))
        {
            group.is_reported = true;
        }
    }

    /// Reports the open episodes at the end of an upload, and continues those of groups with the `current` readings that
    /// have followed it. Returns the reports of the groups whose values were current.
    pub(crate) fn finish_upload(
        &mut self,
        limits: &Limits,
        groups: &mut Groups,
        current: &[(Key, Reading)],
        now: Wall,
    ) -> Vec<Episode> {
        self.report(|episode| !episode.is_of_timed_group() || !episode.is_valid_at(now));
        let past = std::mem::take(&mut self.ended);

        self.check_groups(limits, groups, current, Granularity::Members);
        // These episodes keep `valid`, which tells the evaluator that they are still open. The evaluator finds the open
        // episodes of members by itself.
        for episode in self.open.values_mut().filter(|episode| episode.is_due()) {
            if !episode.about.is_member() {
                self.ended.push(episode.clone());
            }
            episode.is_reported = true;
        }

        // The evaluator has the current readings too, and finds the episodes that begin in them.
        if let Some((_, first)) = current.first() {
            self.ended.retain(|episode| episode.since < first.time);
            for episode in self.open.values_mut().filter(|episode| first.time <= episode.since) {
                episode.is_reported = true;
            }
        }
        std::mem::replace(&mut self.ended, past)
    }

    /// Advances the selected pending episodes to `now`, if their last reading is current.
    pub(crate) fn tick(&mut self, limits: &Limits, now: Wall, is_selected: impl Fn(&Episode) -> bool) {
        for episode in self.open.values_mut() {
            if !episode.is_pending || !episode.is_valid_at(now) || !is_selected(episode) {
                continue;
            }

            let is_settling = episode.earliest.is_some() && now < episode.until + queued::SETTLED_AFTER;
            if !is_settling && let Some(rule) = limits.rule(&episode.rule) {
                episode.hold(rule, now - Duration::from_millis(episode.lag_ms));
            }
        }
    }

    /// Ends the episodes in queued readings whose subjects are no longer beyond their limits in the `newest` readings.
    pub(crate) fn check_newest(&mut self, limits: &Limits, newest: &[(Key, Reading)], now: Wall) {
        let open = FindingFilter::Alarms(self.open.keys().map(|(rule, about)| (rule.as_str(), about)).collect());
        let (selected, _) = select(&limits.rules, &Scene { readings: newest, ..limits.scene(now) }, &[], &open);
        for ((index, about), finding) in selected.found {
            let rule = &limits.rules[index];
            let subject = (rule.rule().name.clone(), about);
            if self.open.get(&subject).is_some_and(|episode| episode.is_ended_by(&finding))
                && let Some(episode) = self.open.remove(&subject)
            {
                self.close_undated(rule, episode, now);
            }
        }
    }

    /// Ends episodes without an all-clear.
    pub(crate) fn give_up(&mut self, is_selected: impl Fn(&Episode) -> bool) {
        for of_members in [true, false] {
            let is_due = |episode: &Episode| episode.about.is_member() == of_members && is_selected(episode);
            let given_up: Vec<_> = self.open.extract_if(.., |_, episode| is_due(episode)).collect();
            for (_, episode) in given_up {
                self.close(episode);
            }
        }
    }

    /// Ends the episodes of the groups that this reading counts for, without an all-clear.
    pub(crate) fn give_up_groups_of(&mut self, limits: &Limits, key: &Key, reading: &Reading) {
        if self.open.is_empty() {
            return;
        }

        let mut groups = Groups::new((*limits.fusion).clone());
        groups.put(&limits.region, &key.origin, &key.channel, reading);
        let found = of_groups_with(limits.indexed(), CheckedRule::has_limit, key, &groups, &limits.scene(reading.time));
        self.give_up(|episode| found.keys().any(|(_, about)| *about == episode.about.group_of_member()));
    }

    /// Reports the selected open episodes that are due, as if they had ended. None is reported twice.
    pub(crate) fn report(&mut self, is_selected: impl Fn(&Episode) -> bool) {
        let is_reported = |episode: &Episode| episode.is_due() && is_selected(episode);
        let of_members = self.open.values().filter(|episode| episode.about.is_member() && is_reported(episode));
        for member in Vec::from_iter(of_members.cloned()) {
            self.report_in_place_of_group(&member);
        }

        for episode in self.open.values_mut().filter(|episode| is_reported(episode)) {
            self.ended.push(Episode { valid: None, ..episode.clone() });
            episode.is_reported = true;
        }
    }

    fn apply(&mut self, limits: &Limits, found: Findings, key: &Key, reading: &Reading, lag_ms: u64) {
        let is_queued = reading.queued_s.is_some();
        for ((index, about), finding) in found {
            let ends_nothing = self.open.is_empty() || reading.may_be_cached();
            if ends_nothing && !finding.observation.is_beyond_limit() {
                continue;
            }
            let rule = &limits.rules[index];
            let subject = (rule.rule().name.clone(), about);
            let open = self.open.get(&subject);
            if open.is_some_and(|episode| reading.time < episode.until) {
                continue;
            }

            if open.is_some_and(|episode| (is_queued || episode.earliest.is_some()) && episode.is_ended_by(&finding))
                && let Some(episode) = self.open.remove(&subject)
            {
                self.close_undated(rule, episode, reading.time);
            }

            let expiry = limits.expiry(key, reading);
            if is_queued {
                self.step_queued(rule, subject.1, finding, reading, expiry);
            } else {
                self.step(rule, subject.1, finding, reading.time, expiry, lag_ms);
            }
        }
    }

    /// Applies the finding about a reading of this `time`, which is current until `expiry`.
    fn step(&mut self, rule: &CheckedRule, about: About, finding: Finding, time: Wall, expiry: Wall, lag_ms: u64) {
        let subject = (rule.rule().name.clone(), about);
        let Finding { verdict, observation, .. } = finding;
        let is_beyond_limit = observation.is_beyond_limit();

        if let Some(mut episode) = self.open.remove(&subject) {
            // A source may repeat a reading until its device has the next one.
            let lag_ms = if time == episode.until { episode.lag_ms } else { lag_ms };
            let held = episode.hold(rule, time);

            let has_no_value = verdict == Verdict::Wrong && !is_beyond_limit;
            if has_no_value {
                self.has_changed |= episode.is_pending && episode.is_valid_after(held);
                self.open.insert(subject, Episode { valid: Some(held), ..episode });
                return;
            }

            let crosses_other_limit = is_beyond_limit && observation.cause != episode.peak.cause;
            if !crosses_other_limit {
                if verdict == Verdict::Wrong {
                    episode.until = time;
                    episode.raise_peak(observation.clone());
                }
                match episode.advance(rule, verdict, time) {
                    None => self.has_changed = true,
                    Some(State::Over) => self.close(Episode { until: held, resolved: Some(observation), ..episode }),
                    Some(_) => drop(self.open.insert(subject, Episode { valid: Some(expiry), lag_ms, ..episode })),
                }
                return;
            }
            self.close(Episode { until: held, ..episode });
        }

        if is_beyond_limit {
            let (name, about) = subject;
            let mut episode =
                Episode { rule: name, about, since: time, until: time, peak: observation, ..Episode::default() };
            episode.is_pending = true;
            episode.may_continue = self.has_overflowed;
            episode.advance(rule, verdict, time);
            self.resume(Episode { valid: Some(expiry), lag_ms, ..episode });
            self.has_changed = true;
        }
    }

    /// Applies a queued reading. The reading fires nothing and gives no all-clear, since a newer one may follow at
    /// once.
    fn step_queued(&mut self, rule: &CheckedRule, about: About, finding: Finding, reading: &Reading, expiry: Wall) {
        let subject = (rule.rule().name.clone(), about);
        let time = reading.time;
        if !self.open.contains_key(&subject) && finding.observation.is_beyond_limit() {
            let (rule, about) = subject.clone();
            let peak = finding.observation.clone();
            let earliest = queued::earliest(reading);
            self.resume(Episode { rule, about, since: time, peak, earliest, is_pending: true, ..Episode::default() });
            self.has_changed = true;
        }

        let Some(episode) = self.open.get_mut(&subject) else { return };
        if episode.is_pending {
            episode.earliest.get_or_insert(episode.since);
        }
        episode.lag_ms = 0;
        episode.valid = Some(if finding.observation.value.is_some() { expiry } else { time });
        if finding.observation.is_beyond_limit() {
            episode.until = time;
            episode.raise_peak(finding.observation);
        }
    }

    /// Ends an episode at an unknown time up to `latest`. A pending one counts if it may have lasted for the delay.
    fn close_undated(&mut self, rule: &CheckedRule, mut episode: Episode, latest: Wall) {
        if episode.is_pending {
            episode.since = *episode.earliest.get_or_insert(episode.since);
            episode.until = latest;
            episode.is_pending = latest < episode.since + rule.delay();
            episode.peak.detail = Some(Detail::DurationUnknown);
        }
        self.close(episode);
    }

    fn close(&mut self, episode: Episode) {
        self.has_changed = true;
        if episode.is_due() || episode.start.is_some() {
            self.report_in_place_of_group(&episode);
            self.ended.push(Episode { valid: None, previous: None, ..episode });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::alarm::rule::Rule;
    use crate::data::state::entry::Value;
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::reading::Quality;

    /// The start and end of each episode in readings a minute apart. `None` is a reading without a value.
    fn episodes(values: &[Option<f64>], restart_after: usize) -> Vec<(u64, u64)> {
        let sensor = Some("temp".into());
        let rule = Rule { name: "n".into(), sensor, above: Some(5.0), until: Some(3.0), ..Rule::default() };
        let rules = vec![Rule { for_ms: 120_000, ..rule }.check().unwrap()];
        let limits = Limits::new(rules, RegionId::new("main").unwrap(), Arc::default());
        let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new("temp").unwrap());
        let mut series = Series::default();
        for (minute, value) in values.iter().enumerate() {
            let reading = Reading::new(0.0, Wall::from_millis(minute as u64 * 60_000));
            let quality = if value.is_some() { reading.quality } else { Quality::Bad };
            series.check_sensor(&limits, &key, &Reading { value: *value, quality, ..reading }, Wall::default());
            if minute == restart_after {
                let stored: Vec<Episode> = std::mem::take(&mut series.open).into_values().collect();
                for episode in Value::of(&stored).read::<Vec<Episode>>().unwrap() {
                    series.resume(episode);
                }
            }
        }
        series.ended.iter().map(|it| (it.since.as_millis() / 60_000, it.until.as_millis() / 60_000)).collect()
    }

    #[test]
    fn a_flood_of_violations_fills_a_series_and_leaves_room_for_another_rule_and_for_all_clears() {
        let on = |name: String, pattern: &str| {
            Rule { name, sensor: Some(pattern.into()), above: Some(0.5), ..Rule::default() }.check().unwrap()
        };
        let rules = (0..10).map(|n| on(n.to_string(), "*/temp")).chain([on("leak".into(), "leak")]).collect();
        let limits = Limits::new(rules, RegionId::new("main").unwrap(), Arc::default());
        let mut series = Series::default();
        let check = |series: &mut Series, channel: &str, value: f64, second: u64| {
            let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new(channel).unwrap());
            let time = Wall::from_millis(second * 1000);
            series.check_sensor(&limits, &key, &Reading::new(value, time), time);
        };
        let channels = Vec::from_iter((0..OPEN_MAX / 5).map(|n| format!("{n}/temp")));

        for channel in &channels {
            check(&mut series, channel, 9.0, 1);
        }
        check(&mut series, "leak", 1.0, 1);
        assert!((OPEN_MAX..OPEN_MAX + 20).contains(&series.open.len()), "{}", series.open.len());

        for channel in &channels {
            check(&mut series, channel, 0.0, 2);
        }
        assert_eq!(Vec::from_iter(series.open.keys().map(|(rule, _)| rule.as_str())), ["leak"]);
    }

    #[test]
    fn a_series_has_the_same_episodes_with_a_restart_after_any_reading() {
        let [warm, between, good] = [9.0, 4.0, 1.0].map(Some);
        let cases = [
            (&[warm, good, warm, warm, good][..], &[(2, 4)][..]),
            (&[warm, between, warm, good], &[]),
            (&[warm, warm, between, between, good], &[(0, 4)]),
            (&[warm, None, None, None, good], &[]),
            (&[warm, None, warm, good], &[(0, 3)]),
            (&[warm, warm, warm, None, None], &[]),
        ];
        for (values, expected) in cases {
            for restart_after in 0..=values.len() {
                assert_eq!(episodes(values, restart_after), expected, "{values:?}, {restart_after}");
            }
        }
    }
}
