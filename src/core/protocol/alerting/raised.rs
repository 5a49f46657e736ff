//! The recent alarms about limits that documents have had. Late readings of their times give no second alarm (W11).

use std::collections::BTreeMap;

use crate::alarm::about::{About, Cause};
use crate::alarm::episode::Episode;
use crate::alarm::state::Alarms;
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
}

impl Raised {
    /// Remembers the alarms of a document that have fired.
    pub(super) fn add(&mut self, committed: &Alarms) {
        let fired = committed.alarms.iter().filter(|alarm| alarm.rang.is_some() && alarm.violation().is_beyond_limit());
        for alarm in fired {
            let Some((number, until)) = alarm.number.zip(alarm.evidence.or(alarm.over)) else { continue };
            // If readings lag, the evaluator begins the alarm of a group after their times.
            let since = alarm.since.min(until);
            let cause = alarm.violation().cause;
            self.0.insert(
                number,
                RaisedAlarm { rule: alarm.rule.clone(), about: alarm.about.clone(), cause, since, until },
            );
        }

        while self.0.len() > ALARMS_MAX {
            self.0.pop_first();
        }
    }

    /// Whether an alarm covers a part of an episode.
    pub(super) fn overlaps(&self, episode: &Episode) -> bool {
        self.like(episode).any(|alarm| alarm.since <= episode.until && episode.since <= alarm.until)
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
