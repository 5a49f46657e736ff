//! The state of one output, as `sensorctl outputs` lists it and `status` reports its problems.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tracing::warn;

use crate::outputs::output::Tally;
use crate::status::problems::Problems;
use sensorctl_api::outputs::{OutputState, OutputStatus};
use sensorctl_api::problem::{self, Code};
use sensorctl_api::rfc3339;
use sensorctl_api::text::duration;
use sensorctl_runtime::clock::Clock;
use sensorctl_values::time::{Mono, Wall};

/// Skipped values are reported for this long after the last one.
const SKIPPED_REPORTED_FOR: Duration = Duration::from_secs(3600);

/// A kind of problem that lasts until it is cleared. The names of the variants are part of the keys in `@health`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Problem {
    Failing,
    Behind,
    NoSender,
    DelayedSites,
    Settings,
}

impl Problem {
    fn code(self) -> Code {
        match self {
            Self::Failing => Code::OutputFailing,
            Self::Behind => Code::OutputBehind,
            Self::NoSender => Code::OutputIncomplete,
            Self::DelayedSites => Code::OutputDelayed,
            Self::Settings => Code::OutputDiffers,
        }
    }
}

/// Records the state of one output. Cheap to clone.
#[derive(Clone)]
pub(super) struct Monitor {
    /// The output with its address, for messages.
    title: Arc<str>,
    status: Arc<Mutex<OutputStatus>>,
    problems: Problems,
    clock: Clock,
}

impl Monitor {
    pub(super) fn new(status: OutputStatus, problems: Problems, clock: Clock) -> Self {
        let title = format!("output {} ({})", status.name, status.address).into();
        Self { title, status: Arc::new(Mutex::new(status)), problems, clock }
    }

    pub(super) fn status(&self) -> OutputStatus {
        self.update(|status| status.clone())
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut OutputStatus) -> T) -> T {
        change(&mut self.status.lock())
    }

    /// The target has answered as it should.
    pub(crate) fn on_success(&self) {
        self.update(|status| status.state = OutputState::Ok);
        self.clear(Problem::Failing);
    }

    /// The target accepts nothing. That is reported if it lasts.
    pub(crate) fn on_failure(&self, why: &str) {
        let lag = self.update(|status| status.lag_ms).map(|ms| duration(Duration::from_millis(ms)));
        let waiting = lag.map(|lag| format!("; values are queued, the oldest for {lag}")).unwrap_or_default();
        self.record_failure(why);
        self.report(Problem::Failing, &format!("cannot be reached: {why}{waiting}"));
    }

    /// The target refuses this gateway until an operator intervenes.
    pub(crate) fn on_denied(&self, why: &str) {
        self.record_failure(why);
        self.report_now(Problem::Failing, &format!("fails: {why}"));
    }

    fn record_failure(&self, why: &str) {
        if self.update(|status| std::mem::replace(&mut status.state, OutputState::Failing)) != OutputState::Failing {
            warn!(output = &*self.title, err = %why, "an output fails");
        }
        self.record_error(why);
    }

    fn record_error(&self, why: &str) {
        self.update(|status| {
            status.last_error = Some(why.to_owned());
            status.last_error_at = Some(rfc3339(self.clock.now().wall));
        });
    }

    /// Counts sent and skipped values, and reports skipped ones as a problem.
    pub(super) fn count(&self, tally: &Tally) {
        let skipped = self.update(|status| {
            status.sent += tally.accepted as u64;
            status.skipped += tally.skipped as u64;
            status.skipped
        });
        let Some(why) = &tally.why else { return };
        let title = &*self.title;
        warn!(output = title, count = tally.skipped, err = %why, "values are skipped, and the target lacks them");
        self.record_error(why);
        let predicate = format!("lacks {skipped} of its values, which were skipped; the last because {why}");
        let problem = self.describe(Code::OutputSkipped, &predicate);
        self.problems.show_until(&format!("{title} skipped"), problem, self.clock.now().mono + SKIPPED_REPORTED_FOR);
    }

    /// Goes on reporting values that were skipped before the output started.
    pub(crate) fn restore_skip(&self, at: Wall, why: &str) {
        let now = self.clock.now();
        let age = Duration::from_millis(now.wall.millis_after(at).unsigned_abs());
        let title = &self.title;
        let predicate = format!("lacks values that were skipped before its restart; the last because {why}");
        self.problems.restore(
            &format!("{title} skipped"),
            self.describe(Code::OutputSkipped, &predicate),
            now.mono,
            SKIPPED_REPORTED_FOR.saturating_sub(age),
        );
    }

    /// Reports a problem once it has lasted for a minute. `predicate` follows the output's name.
    pub(super) fn report(&self, problem: Problem, predicate: &str) {
        self.problems.set(&self.key(problem), self.describe(problem.code(), predicate), self.clock.now().mono);
    }

    /// Like `report`, without the delay.
    pub(crate) fn report_now(&self, problem: Problem, predicate: &str) {
        self.problems.show_until(&self.key(problem), self.describe(problem.code(), predicate), Mono::NEVER);
    }

    pub(super) fn clear(&self, problem: Problem) {
        self.problems.end(&self.key(problem));
    }

    /// The output has stopped.
    pub(crate) fn clear_all(&self) {
        self.problems.suspend(&self.key(Problem::Failing), self.clock.now().mono);
        for problem in [Problem::Behind, Problem::NoSender, Problem::DelayedSites, Problem::Settings] {
            self.clear(problem);
        }
    }

    /// The problems that `status` reports of this output.
    pub(super) fn problems(&self) -> Vec<String> {
        self.problems.reasons_below(&self.title, self.clock.now().mono)
    }

    fn describe(&self, code: Code, predicate: &str) -> problem::Problem {
        let name = self.update(|status| status.name.clone());
        problem::Problem::new(code, name, format!("{} {predicate}", self.title))
    }

    fn key(&self, problem: Problem) -> String {
        format!("{} {problem:?}", self.title)
    }
}
