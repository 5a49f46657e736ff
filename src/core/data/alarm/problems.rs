//! Tracks which problems of an unhealthy gateway its alarm has sent. Each further problem is sent, and has to be
//! acknowledged.
//!
//! An alarm that a release up to 0.1.7 has stored may have only `Alarm::problems`, and no keys. So a problem also
//! counts as sent if the hash of its text is stored, and belongs to no other key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::finding::ProblemId;
use crate::data::alarm::gap;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::{Alarm, State};
use sensorctl_values::time::Wall;

/// Maximum number of problems that an alarm remembers.
const PROBLEMS_MAX: usize = 32;

impl Alarm {
    /// Records the gateway's current problems, each with its grace. `since` is when the new ones among them appeared.
    pub(super) fn note_problems(
        &mut self,
        rule: &CheckedRule,
        problems: BTreeMap<ProblemId, Duration>,
        since: Wall,
        now: Wall,
    ) {
        if self.state == State::Waiting || self.problems.is_empty() {
            self.problems.clear();
            self.problem_keys.clear();
            return self.remember(problems);
        }

        let (known, new): (BTreeMap<_, _>, BTreeMap<_, _>) = problems.into_iter().partition(|(id, _)| self.knows(id));
        self.remember(known);
        let Some(grace) = new.values().min() else { return };

        if gap::awaits_retries(rule) && now < since + *grace {
            self.new_fault = Some(since);
        } else {
            self.remember(new);
            self.notify_unacknowledged(now);
        }
    }

    /// Forgets the problems that are over, so that they are sent again if they return.
    pub(super) fn retain_problems(&mut self, recent: &[ProblemId]) {
        let is_recent = |(key, _): &&(u32, u32)| recent.iter().any(|id| id.key == *key);
        let (kept, over): (BTreeSet<(u32, u32)>, BTreeSet<_>) = self.problem_keys.iter().partition(is_recent);

        // A new problem may have the same words as one that is over.
        let has_hash = |keys: &BTreeSet<(u32, u32)>, hash: u32| keys.iter().any(|(_, known)| *known == hash);
        let mut hashes = self.problems.clone();
        hashes.retain(|hash| {
            has_hash(&kept, *hash) || (!has_hash(&over, *hash) && recent.iter().any(|id| id.text_hash == *hash))
        });

        // The list must not become empty: the alarm would take the next problem for its first, and count it as sent.
        if !hashes.is_empty() {
            self.problems = hashes;
            self.problem_keys = kept;
        }
    }

    /// Whether this alarm has sent all problems that `other` has.
    pub(super) fn has_problems_of(&self, other: &Self) -> bool {
        other.problems.is_subset(&self.problems)
            && other
                .problem_keys
                .iter()
                .all(|(key, text_hash)| self.knows(&ProblemId { key: *key, text_hash: *text_hash }))
    }

    fn knows(&self, id: &ProblemId) -> bool {
        let has_key = self.problem_keys.iter().any(|(key, _)| id.key == *key);
        let is_of_other_key = self.problem_keys.iter().any(|(_, hash)| *hash == id.text_hash);
        has_key || (self.problems.contains(&id.text_hash) && !is_of_other_key) || self.is_full()
    }

    fn remember(&mut self, problems: BTreeMap<ProblemId, Duration>) {
        for id in problems.into_keys() {
            if self.is_full() {
                return;
            }
            self.problems.insert(id.text_hash);
            self.problem_keys.insert((id.key, id.text_hash));
        }
    }

    fn is_full(&self) -> bool {
        self.problems.len().max(self.problem_keys.len()) >= PROBLEMS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::alarm::rule::{Rule, When};
    use crate::data::system::{Problem, text_hash};

    /// Whether a firing alarm is sent again when these sources fail.
    fn is_sent(alarm: &mut Alarm, sources: &[&str]) -> bool {
        let rule = Rule { name: "n".into(), gateway: Some("*".into()), when: Some(When::Unhealthy), ..Rule::default() };
        let id = |name: &&str| {
            let problem = Problem::new("source", name, format!("source {name} fails: no answer"));
            ProblemId { key: problem.key, text_hash: text_hash(&problem.text) }
        };
        let problems = sources.iter().map(|name| (id(name), Duration::ZERO)).collect();

        let before = alarm.revision;
        alarm.note_problems(&rule.check().unwrap(), problems, Wall::default(), Wall::default());
        alarm.revision > before
    }

    #[test]
    fn an_alarm_that_was_stored_without_keys_sends_only_further_problems() {
        let mut alarm = Alarm { state: State::Ringing, ..Alarm::default() };
        is_sent(&mut alarm, &["freezer 1"]);
        assert!(!is_sent(&mut alarm, &["freezer 1"]));
        assert!(is_sent(&mut alarm, &["freezer 1", "freezer 2"]));

        assert_eq!(alarm.problems, [xxhash_rust::xxh3::xxh3_64(b"sourcefreezer") as u32].into());
        alarm.problem_keys.clear();
        assert!(!is_sent(&mut alarm, &["freezer 1", "freezer 2"]));
        assert!(is_sent(&mut alarm, &["freezer 3"]));
    }
}
