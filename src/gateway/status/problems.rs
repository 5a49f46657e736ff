//! Unreachable outputs, for status reports.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use sensorctl_core::time::Mono;
use sensorctl_core::vec_map::VecMap;

/// A grace period, so that a restarting target is not reported.
const REPORTED_AFTER: Duration = Duration::from_secs(60);
/// The period of a problem that is hidden until it occurs again.
const SUSPENDED: Range<Mono> = Mono::NEVER..Mono::NEVER;

/// The problems of outputs, keyed by output and kind of problem. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Problems(Arc<Mutex<VecMap<String, Problem>>>);

/// The period in which a problem is shown, and its reason.
type Problem = (Range<Mono>, String);

impl Problems {
    /// Records that an output cannot reach its target.
    pub fn begin(&self, output: &str, why: &str, now: Mono) {
        self.set(output, format!("{output} cannot be reached: {why}"), now);
    }

    /// Records a problem, described in a sentence.
    pub fn set(&self, problem: &str, sentence: String, now: Mono) {
        let mut problems = self.lock();
        let period = match problems.remove(problem) {
            Some((period, _)) if period == SUSPENDED => now..Mono::NEVER,
            Some((period, _)) => period,
            None => now + REPORTED_AFTER..Mono::NEVER,
        };
        problems.insert(problem.to_owned(), (period, sentence));
    }

    /// Hides a problem whose task has stopped. If it was reported, it gets no new grace period from the next task.
    pub(crate) fn suspend(&self, problem: &str, now: Mono) {
        let mut problems = self.lock();
        if problems.remove(problem).is_some_and(|(period, _)| period == SUSPENDED || period.contains(&now)) {
            problems.insert(problem.to_owned(), (SUSPENDED, String::new()));
        }
    }

    /// Shows a problem from now until `until`.
    pub(crate) fn show_until(&self, problem: &str, sentence: String, until: Mono) {
        self.lock().insert(problem.to_owned(), (Mono::ZERO..until, sentence));
    }

    /// Something went wrong before this start. It is shown after a delay, since commands wait for a healthy start.
    pub(crate) fn restore(&self, problem: &str, sentence: String, now: Mono, remaining: Duration) {
        self.lock().entry(problem.to_owned()).or_insert((now + REPORTED_AFTER..now + remaining, sentence));
    }

    /// Clears a problem.
    pub fn end(&self, problem: &str) {
        self.lock().remove(problem);
    }

    /// A sentence for each problem that is currently reported.
    pub fn reasons(&self, now: Mono) -> Vec<String> {
        self.reasons_below("", now)
    }

    /// Like `reasons`, for the problems whose names begin with `prefix`.
    pub(crate) fn reasons_below(&self, prefix: &str, now: Mono) -> Vec<String> {
        let named = self.named_reasons(now).into_iter();
        named.filter(|(name, _)| name.starts_with(prefix)).map(|(_, sentence)| sentence).collect()
    }

    /// Like `reasons`, each with the name of its problem.
    pub(crate) fn named_reasons(&self, now: Mono) -> Vec<(String, String)> {
        let problems = self.lock();
        let active = problems.iter().filter(|(_, (period, _))| period.contains(&now));
        active.map(|(name, (_, sentence))| (name.clone(), sentence.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, VecMap<String, Problem>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_that_outlasts_a_reload_is_reported_at_once() {
        let at = |s| Mono::ZERO + Duration::from_secs(s);
        let problems = Problems::default();
        problems.begin("db", "refused", at(0));
        problems.suspend("db", at(70));
        assert_eq!(problems.reasons(at(70)), Vec::<String>::new());
        problems.begin("db", "refused", at(71));
        assert_eq!(problems.reasons(at(71)), ["db cannot be reached: refused"]);
    }

    #[test]
    fn only_persistent_problems_are_reported() {
        let at = |s| Mono::ZERO + Duration::from_secs(s);
        let problems = Problems::default();
        problems.begin("the MQTT broker", "refused", at(0));
        assert_eq!(problems.reasons(at(59)), Vec::<String>::new());
        problems.begin("the MQTT broker", "no answer", at(50));
        assert_eq!(problems.reasons(at(60)), ["the MQTT broker cannot be reached: no answer"]);
        problems.end("the MQTT broker");
        assert_eq!(problems.reasons(at(99)), Vec::<String>::new());
    }
}
