//! The problems of outputs, receivers and other tasks, for status reports.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use sensorctl_api::problem::{Code, Problem};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// A grace period, so that a restarting target is not reported.
const REPORTED_AFTER: Duration = Duration::from_secs(60);
/// The period of a problem that is hidden until it occurs again.
const SUSPENDED: Range<Mono> = Mono::NEVER..Mono::NEVER;

/// The problems of tasks, by name. Cheap to clone.
///
/// The key of a problem in `@health` is a hash of its name, so a released name stays.
#[derive(Clone, Debug, Default)]
pub struct Problems(Arc<Mutex<VecMap<String, Entry>>>);

/// A problem, after the period in which it is shown.
type Entry = (Range<Mono>, Problem);

impl Problems {
    /// Records that the target with this name cannot be reached.
    pub fn begin(&self, name: &str, code: Code, subject: &str, why: &str, now: Mono) {
        self.set(name, Problem::new(code, subject, format!("{name} cannot be reached: {why}")), now);
    }

    /// Records a problem, which is shown once it has lasted.
    pub fn set(&self, name: &str, problem: Problem, now: Mono) {
        let mut problems = self.lock();
        let period = match problems.remove(name) {
            Some((period, _)) if period == SUSPENDED => now..Mono::NEVER,
            Some((period, _)) => period,
            None => now + REPORTED_AFTER..Mono::NEVER,
        };
        problems.insert(name.to_owned(), (period, problem));
    }

    /// Hides a problem whose task has stopped. If it was reported, it gets no new grace period from the next task.
    pub(crate) fn suspend(&self, name: &str, now: Mono) {
        let mut problems = self.lock();
        if problems.remove(name).is_some_and(|(period, _)| period == SUSPENDED || period.contains(&now)) {
            problems.insert(name.to_owned(), (SUSPENDED, Problem::default()));
        }
    }

    /// Shows a problem from now until `until`.
    pub(crate) fn show_until(&self, name: &str, problem: Problem, until: Mono) {
        self.lock().insert(name.to_owned(), (Mono::ZERO..until, problem));
    }

    /// Something went wrong before this start. It is shown after a delay, since commands wait for a healthy start.
    pub(crate) fn restore(&self, name: &str, problem: Problem, now: Mono, remaining: Duration) {
        self.lock().entry(name.to_owned()).or_insert((now + REPORTED_AFTER..now + remaining, problem));
    }

    /// Clears a problem.
    pub fn end(&self, name: &str) {
        self.lock().remove(name);
    }

    /// A sentence for each problem that is currently reported.
    pub fn reasons(&self, now: Mono) -> Vec<String> {
        self.reasons_below("", now)
    }

    /// Like `reasons`, for the problems whose names begin with `prefix`.
    pub(crate) fn reasons_below(&self, prefix: &str, now: Mono) -> Vec<String> {
        let reported = self.reported(now).into_iter();
        reported.filter(|(name, _)| name.starts_with(prefix)).map(|(_, problem)| problem.text).collect()
    }

    /// The problems that are currently reported, each after its name.
    pub(crate) fn reported(&self, now: Mono) -> Vec<(String, Problem)> {
        let problems = self.lock();
        let active = problems.iter().filter(|(_, (period, _))| period.contains(&now));
        active.map(|(name, (_, problem))| (name.clone(), problem.clone())).collect()
    }

    fn lock(&self) -> MutexGuard<'_, VecMap<String, Entry>> {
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
        problems.begin("db", Code::OutputFailing, "db", "refused", at(0));
        problems.suspend("db", at(70));
        assert_eq!(problems.reasons(at(70)), Vec::<String>::new());
        problems.begin("db", Code::OutputFailing, "db", "refused", at(71));
        assert_eq!(problems.reasons(at(71)), ["db cannot be reached: refused"]);
    }

    #[test]
    fn only_persistent_problems_are_reported() {
        let at = |s| Mono::ZERO + Duration::from_secs(s);
        let problems = Problems::default();
        problems.begin("the MQTT broker", Code::OutputFailing, "db", "refused", at(0));
        assert_eq!(problems.reasons(at(59)), Vec::<String>::new());
        problems.begin("the MQTT broker", Code::OutputFailing, "db", "no answer", at(50));
        assert_eq!(problems.reasons(at(60)), ["the MQTT broker cannot be reached: no answer"]);
        problems.end("the MQTT broker");
        assert_eq!(problems.reasons(at(99)), Vec::<String>::new());
    }
}
