//! Since when each problem has been there, so that all pages leave out the same brief ones.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use sensorctl_values::time::Mono;

/// A problem that is over sooner is not listed.
const BRIEF: Duration = Duration::from_secs(2);
/// After a longer time without a look, the age of a problem is unknown, and it counts as lasting.
const PAUSE_MAX: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(in crate::http) struct FirstSeen(Mutex<Option<Look>>);

struct Look {
    time: Mono,
    /// From when each problem is listed, by its key.
    listed_from: BTreeMap<String, Mono>,
}

impl FirstSeen {
    /// Notes all problems that there are now, and drops those that may still be brief.
    pub(in crate::http) fn retain_lasting<T>(&self, problems: &mut Vec<T>, key: impl Fn(&T) -> String, now: Mono) {
        let mut last = self.0.lock();
        let before = last.take().filter(|look| now < look.time + PAUSE_MAX);

        let mut listed_from = BTreeMap::new();
        problems.retain(|problem| {
            let key = key(problem);
            let from = before.as_ref().map_or(now, |look| look.listed_from.get(&key).copied().unwrap_or(now + BRIEF));
            listed_from.insert(key, from);
            from <= now
        });
        *last = Some(Look { time: now, listed_from });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is listed at each look: its time in milliseconds, and the problems as letters.
    fn listed<const N: usize>(looks: [(u64, &str); N]) -> [String; N] {
        let first_seen = FirstSeen::default();
        looks.map(|(ms, problems)| {
            let mut problems: Vec<char> = problems.chars().collect();
            first_seen.retain_lasting(&mut problems, char::to_string, Mono::ZERO + Duration::from_millis(ms));
            problems.into_iter().collect()
        })
    }

    #[test]
    fn a_problem_is_listed_after_two_seconds_however_often_pages_ask() {
        assert_eq!(listed([(0, ""), (100, "ab"), (200, "ab"), (2000, "ab"), (2100, "a")]), ["", "", "", "", "a"]);
        assert_eq!(listed([(0, ""), (1000, "a"), (2000, ""), (3000, "a"), (5000, "a")]), ["", "", "", "", "a"]);
    }

    #[test]
    fn a_problem_of_unknown_age_is_listed_at_once() {
        assert_eq!(listed([(0, "a"), (1, "ab"), (60_000, "ac")]), ["a", "a", "ac"]);
    }
}
