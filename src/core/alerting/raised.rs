//! Remembers the recent alarms about limits that documents have recorded. Neither late readings from their periods nor
//! other readers of their sensors then raise a second alarm (W11, W16).

use std::collections::{BTreeMap, BTreeSet};

use crate::data::alarm::SEEN_WITHIN;
use crate::data::alarm::about::{About, Cause};
use crate::data::alarm::episode::Episode;
use crate::data::alarm::state::{Alarm, Alarms, Basis};
use sensorctl_values::time::Wall;

/// Maximum number of remembered alarms.
const ALARMS_MAX: usize = 2048;
/// Beyond this many excursions of members in one alarm, the oldest that have ended are forgotten.
const MEMBER_SPANS_MAX: usize = 256;

/// The alarms by their numbers.
#[derive(Debug, Default)]
pub(super) struct RaisedAlarms(BTreeMap<u64, RaisedAlarm>);

#[derive(Debug)]
struct RaisedAlarm {
    rule: String,
    about: About,
    cause: Option<Cause>,
    since: Wall,
    until: Wall,
    /// Whether `since` and `until` are only the bounds of an outage.
    is_undated: bool,
    /// For a minimum, a maximum or a group of switches: when the alarm covered which member. Empty if that is not
    /// known.
    members: Vec<MemberSpan>,
}

/// The time in which an alarm covered the excursion of one member.
#[derive(Clone, Debug)]
struct MemberSpan {
    name: String,
    since: Wall,
    until: Wall,
    is_open: bool,
}

impl RaisedAlarm {
    /// `None` unless the alarm is about a limit, and has fired. `members` are those of its previous state.
    fn of(alarm: &Alarm, mut members: Vec<MemberSpan>) -> Option<Self> {
        let violation = alarm.violation();
        if alarm.rang.is_none() || !violation.is_beyond_limit() {
            return None;
        }

        let until = alarm.evidence.or(alarm.ended_at)?;
        // If readings lag, the evaluator begins the alarm of a group after their times.
        let since = alarm.since.min(until);

        let mut reported: BTreeSet<&String> = alarm.basis.iter().flat_map(Basis::reported).collect();
        for member in members.iter_mut().filter(|member| member.is_open) {
            member.until = until;
            member.is_open = reported.remove(&member.name);
        }
        members.extend(reported.into_iter().map(|name| MemberSpan { name: name.clone(), since, until, is_open: true }));
        let excess = members.len().saturating_sub(MEMBER_SPANS_MAX);
        members.extract_if(.., |member| !member.is_open).take(excess).for_each(drop);

        let (rule, about) = (alarm.rule.clone(), alarm.about.clone());
        Some(Self { rule, about, cause: violation.cause, since, until, is_undated: violation.is_undated(), members })
    }

    /// The periods of this alarm, if it has an episode's rule and cause, and is about its subject under one of these
    /// `names`.
    fn spans(&self, episode: &Episode, names: &[&About]) -> Vec<(Wall, Wall)> {
        if self.rule != episode.rule || self.cause != episode.peak.cause {
            return Vec::new();
        }

        let is_of_its_group = episode.about.is_member() && self.about == episode.about.group_of_member();
        if names.contains(&&self.about) || (is_of_its_group && self.members.is_empty()) {
            return vec![(self.since, self.until)];
        }
        let is_its_name =
            |name: &String| episode.about.sensor.as_ref() == Some(name) || episode.member_names.contains(name);
        let of_member = self.members.iter().filter(|member| is_of_its_group && is_its_name(&member.name));
        of_member.map(|member| (member.since, member.until)).collect()
    }
}

impl RaisedAlarms {
    /// Remembers the alarms of a document that have fired.
    pub(super) fn add(&mut self, committed: &Alarms) {
        for alarm in &committed.alarms {
            self.0.extend(alarm.number.zip(self.updated(alarm)));
        }
        while self.0.len() > ALARMS_MAX {
            self.0.pop_first();
        }
    }

    /// The record of an alarm, updated to its current state.
    fn updated(&self, alarm: &Alarm) -> Option<RaisedAlarm> {
        let known = alarm.number.and_then(|number| self.0.get(&number));
        RaisedAlarm::of(alarm, known.map(|known| known.members.clone()).unwrap_or_default())
    }

    /// Whether an alarm covers a part of an episode.
    pub(super) fn overlaps(&self, episode: &Episode) -> bool {
        self.spans(episode).any(|(since, until)| since <= episode.until && episode.since <= until)
    }

    /// Whether an alarm under one of these `names` has covered an episode, in a document or in the present `table`.
    pub(super) fn has_covered(&self, episode: &Episode, names: &[&About], table: &Alarms) -> bool {
        let group = episode.about.is_member().then(|| episode.about.group_of_member());
        let is_named = |about: &About| names.contains(&about) || group.as_ref() == Some(about);
        let named = table.alarms.iter().filter(|alarm| is_named(&alarm.about));
        let present: Vec<_> = named.filter_map(|alarm| self.updated(alarm)).collect();
        // The times of an outage do not say when in it an excursion was.
        let like = self.0.values().chain(&present).filter(|alarm| alarm.is_undated == episode.peak.is_undated());
        let spans: Vec<_> = like.flat_map(|alarm| alarm.spans(episode, names)).collect();

        let covers = |from: Wall, to: Wall| spans.iter().any(|(since, until)| *since <= to && from <= *until);
        if episode.peak.is_summary() {
            covers(episode.since, episode.since + SEEN_WITHIN) && covers(episode.until - SEEN_WITHIN, episode.until)
        } else {
            covers(episode.since, episode.until)
        }
    }

    /// Whether an alarm began during a single episode. The evaluator raises one while the sensor's gateway is down.
    pub(super) fn began_during(&self, episode: &Episode) -> bool {
        !episode.peak.is_summary()
            && self.spans(episode).any(|(since, _)| (episode.since..=episode.until).contains(&since))
    }

    /// Drops the episodes during which an alarm began, and merges the others by subject.
    pub(super) fn merge_unraised(&self, episodes: Vec<Episode>) -> Vec<Episode> {
        let mut merged = Vec::new();
        for episode in episodes.into_iter().filter(|episode| !self.began_during(episode)) {
            episode.merge_into(&mut merged);
        }
        merged
    }

    /// The periods of the alarms with an episode's rule, subject and cause.
    fn spans(&self, episode: &Episode) -> impl Iterator<Item = (Wall, Wall)> {
        self.0.values().flat_map(move |alarm| alarm.spans(episode, &[&episode.about]))
    }
}
