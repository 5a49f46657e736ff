//! The recent alarms about limits that documents have had. Late readings of their times give no second alarm, and
//! nor do other readers of their sensors (W11, W16).

use std::collections::BTreeMap;

use crate::data::alarm::SEEN_WITHIN;
use crate::data::alarm::about::{About, Cause};
use crate::data::alarm::episode::Episode;
use crate::data::alarm::state::{Alarm, Alarms};
use crate::time::Wall;

/// Maximum number of remembered alarms.
const ALARMS_MAX: usize = 2048;

/// The alarms by their numbers.
#[derive(Debug, Default)]
pub(super) struct Raised(BTreeMap<u64, RaisedAlarm>);

#[derive(Debug)]
struct RaisedAlarm {
    rule: String,
    about: About,
    cause: Option<Cause>,
    since: Wall,
    until: Wall,
    /// Whether its times are only those of an outage.
    is_undated: bool,
}

impl RaisedAlarm {
    /// `None` unless the alarm is about a limit, and has fired.
    fn of(alarm: &Alarm) -> Option<Self> {
        let violation = alarm.violation();
        if alarm.rang.is_none() || !violation.is_beyond_limit() {
            return None;
        }

        let until = alarm.evidence.or(alarm.over)?;
        // If readings lag, the evaluator begins the alarm of a group after their times.
        let since = alarm.since.min(until);
        let (rule, about) = (alarm.rule.clone(), alarm.about.clone());
        Some(Self { rule, about, cause: violation.cause, since, until, is_undated: violation.is_undated() })
    }
}

impl Raised {
    /// Remembers the alarms of a document that have fired.
    pub(super) fn add(&mut self, committed: &Alarms) {
        self.0.extend(committed.alarms.iter().filter_map(|alarm| alarm.number.zip(RaisedAlarm::of(alarm))));
        while self.0.len() > ALARMS_MAX {
            self.0.pop_first();
        }
    }

    /// Whether an alarm covers a part of an episode.
    pub(super) fn overlaps(&self, episode: &Episode) -> bool {
        self.like(episode).any(|alarm| alarm.since <= episode.until && episode.since <= alarm.until)
    }

    /// Whether an alarm under one of these `names` has stood for an episode, in a document or in the present `table`.
    pub(super) fn has_stood_for(&self, episode: &Episode, names: &[&About], table: &Alarms) -> bool {
        let named = table.alarms.iter().filter(|alarm| names.contains(&&alarm.about));
        let present: Vec<_> = named.filter_map(RaisedAlarm::of).collect();
        let like = self.0.values().chain(&present).filter(|alarm| {
            let is_like =
                alarm.rule == episode.rule && alarm.cause == episode.peak.cause && names.contains(&&alarm.about);
            // The times of an outage do not say when in it an excursion was.
            is_like && alarm.is_undated == episode.peak.is_undated()
        });

        let covers = |from: Wall, to: Wall| like.clone().any(|alarm| alarm.since <= to && from <= alarm.until);
        if episode.peak.is_summary() {
            covers(episode.since, episode.since + SEEN_WITHIN) && covers(episode.until - SEEN_WITHIN, episode.until)
        } else {
            covers(episode.since, episode.until)
        }
    }

    /// Whether an alarm began during a single episode. The evaluator raises one while the sensor's gateway is down.
    pub(super) fn began_during(&self, episode: &Episode) -> bool {
        !episode.peak.is_summary()
            && self.like(episode).any(|alarm| (episode.since..=episode.until).contains(&alarm.since))
    }

    /// Drops the episodes during which an alarm began, and merges the others by subject.
    pub(super) fn merge_unraised(&self, episodes: Vec<Episode>) -> Vec<Episode> {
        let mut merged = Vec::new();
        for episode in episodes.into_iter().filter(|episode| !self.began_during(episode)) {
            episode.merge_into(&mut merged);
        }
        merged
    }

    /// The alarms with an episode's rule, subject and cause.
    fn like(&self, episode: &Episode) -> impl Iterator<Item = &RaisedAlarm> {
        let Episode { rule, about, peak, .. } = episode;
        self.0.values().filter(move |alarm| alarm.rule == *rule && alarm.about == *about && alarm.cause == peak.cause)
    }
}
