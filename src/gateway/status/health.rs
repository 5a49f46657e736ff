//! What is wrong with this gateway: one sentence for each thing, with what to do.
//!
//! Its own `status` shows it, and it is published, so that `status` on every other gateway shows it too.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::intake::Intake;
use crate::preflight::FREE_BYTES_MIN;
use crate::status::problems::Problems;
use crate::status::{history_lag, lost_store};
use sensorctl_api::model::SourceStatus;
use sensorctl_api::problem::{self, Code};
use sensorctl_api::text::{counted, duration};
use sensorctl_core::data::system::{HistoryLag, Problem, ProblemDetails};
use sensorctl_core::interface::view::Condition;
use sensorctl_runtime::guard::Contained;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::{GroupId, NodeId, RegionId};
use sensorctl_values::time::{Mono, Now};

/// How often a gateway evaluates and publishes its health.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// How long a refused reading from the future is shown.
const FUTURE_REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(60);
/// A disk that has not answered for this long is shown, unless its last flushes explain the wait. A single flush may
/// take 2 s on an SD card.
const DISK_WAIT_MAX: Duration = Duration::from_secs(3);
/// A disk is called slow if most flushes take this long. A working SD card needs a tenth of a second.
const SLOW_FLUSH: Duration = Duration::from_millis(400);
/// A loss of readings that nobody can repair is shown for this long after it was found.
const DAMAGE_REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);
/// A contained panic is noted for this long.
const INTERNAL_ERROR_NOTED_FOR: Duration = Duration::from_secs(24 * 3600);
/// A delay between sources and node is shown from this length on.
const INTAKE_DELAY_MAX: Duration = Duration::from_secs(2);

/// Tells how the local sources are doing.
pub(crate) type SourcesStatus = Arc<dyn Fn() -> Vec<SourceStatus> + Send + Sync>;

/// The inputs of a gateway's health check. Cheap to clone.
#[derive(Clone)]
pub struct Health {
    node: NodeHandle,
    sources: SourcesStatus,
    intake: Intake,
    outputs: Problems,
    /// The count of refused future-dated entries, and when it last changed.
    future_refusals: Arc<Mutex<(u64, Mono)>>,
}

impl Health {
    /// Monitors this node, its sources and its outputs. `set_aside` is the reason why its store was replaced, if it
    /// was.
    pub fn new(
        node: NodeHandle,
        sources: SourcesStatus,
        intake: Intake,
        outputs: Problems,
        set_aside: Option<String>,
    ) -> Self {
        if let Some(why) = set_aside {
            lost_store::show(&outputs, &why, lost_store::Progress::AwaitsPeers);
        }
        Self { node, sources, intake, outputs, future_refusals: Arc::default() }
    }

    /// Publishes this gateway's problems until its node stops.
    pub(crate) async fn publish(self) {
        let mut ticks = tokio::time::interval(REPORT_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.intake.channel_limit().review().await;
            let Ok((condition, now)) = self.node.inspect(|node, now| (node.condition(now), now)).await else { return };
            self.node.report_problems(self.problems(&condition, now)).await;
        }
    }

    fn damage(&self) -> Option<String> {
        let mut damage = self.node.history().damage();
        damage.retain(|damage| damage.age() < DAMAGE_REPORTED_FOR);
        let blocks = if damage.len() == 1 { "1 block".to_owned() } else { format!("{} blocks", damage.len()) };
        (!damage.is_empty()).then(|| {
            format!(
                "its disk has lost {blocks} of the history, which it fetches anew if another gateway has a copy; \
                 `sensorctl history verify` on it names them. Check the disk, unless it is new and the others had \
                 lost the same"
            )
        })
    }

    fn gap(&self) -> Option<String> {
        let (_, age) = self.node.history().gap()?;
        (age < DAMAGE_REPORTED_FOR).then(|| {
            format!(
                "its disk has lost some of its own readings, which it fetches anew if another gateway has a copy. Check \
                 the disk. To accept the loss, run `sensorctl history accept-loss {}`",
                self.node.params().node
            )
        })
    }

    fn retained_deleted(&self, now: Now) -> Option<String> {
        let at = self.node.history().retained_deleted_at()?;
        (now.wall < at + DAMAGE_REPORTED_FOR).then(|| {
            "its history is full, and has deleted readings that a rule keeps: raise history.size_max, or shorten `keep`"
                .to_owned()
        })
    }

    /// What is wrong with this gateway.
    pub fn own_problems(&self, condition: &Condition, now: Now) -> Vec<problem::Problem> {
        let params = self.node.params();
        // A history that is filling is not among the published problems, since those ring the `unhealthy` alarm.
        let problems = self.problems(condition, now).into_iter().chain(filling(condition.history_lag.as_ref()));
        problems.map(|problem| reported(&problem, &params.node, &params.region)).collect()
    }

    fn problems(&self, condition: &Condition, now: Now) -> Vec<Problem> {
        let mut problems = Vec::new();
        problems.extend(self.wrong_clock(condition).map(|text| coded(Code::ClockWrong, "clock", "", text)));
        problems.extend(peer_problems(condition));
        problems.extend(self.storage_problems(condition, now));

        let delay = self.intake.delay();
        if delay > INTAKE_DELAY_MAX {
            let delay = duration(delay);
            let text = format!(
                "readings of its sources come {delay} late: they arrive faster than this gateway can process them"
            );
            problems.push(coded(Code::IntakeLate, "intake", "", text));
        }
        problems
            .extend(self.intake.channel_limit().problem().map(|text| coded(Code::ChannelLimit, "channels", "", text)));
        problems.extend(self.future_readings(condition, now));

        for source in (self.sources)().iter().filter(|source| !source.ok) {
            let error = source.error.as_deref().unwrap_or("no reading yet");
            let text = format!("source {} fails: {error}", source.name);
            let mut problem = coded(Code::SourceFailing, "source", &source.name, text);
            problem.details.retry_s = source.retry_s;
            problems.push(problem);
        }
        for (name, problem) in self.outputs.reported(now.mono) {
            problems.push(Problem::new("task", &name, problem.text).with_code(problem.code.as_str(), &problem.subject));
        }
        // Only the first few are published, and a new disk may lack many sources.
        problems.sort_by_key(|problem| problem.details.code == Code::SourceLacking.as_str());
        problems
    }

    fn wrong_clock(&self, condition: &Condition) -> Option<String> {
        if self.node.clock().is_estimate() {
            return Some(
                "the wall clock is behind the time at which this gateway last ran, and is not used. Readings are dated as if \
                 it had never been off, and get a note: set the system time"
                    .to_owned(),
            );
        }
        let (true, Some(offset)) = (condition.clock_unused, condition.clock_offset_ms) else { return None };

        let params = self.node.params();
        let reference = if params.initial_voters.contains_key(&params.region) {
            "the neighbours' median"
        } else {
            "the fleet's time"
        };
        Some(format!(
            "the wall clock is {} {} {reference} and is not used: correct the system time",
            duration(Duration::from_millis(offset.unsigned_abs())),
            if offset > 0 { "behind" } else { "ahead of" }
        ))
    }

    fn storage_problems(&self, condition: &Condition, now: Now) -> Vec<Problem> {
        let mut problems = Vec::new();
        if condition.disk_wait > DISK_WAIT_MAX.max(condition.disk_wait_expected) {
            let text = format!("the disk has not answered for {}", duration(condition.disk_wait));
            problems.push(coded(Code::DiskStalled, "disk slow", "", text));
        }
        let storage = self.node.storage();
        if let Some((dir, _)) = storage.dir().zip(storage.free_bytes().filter(|free| *free < FREE_BYTES_MIN)) {
            let dir = dir.display();
            let text = format!(
                "its disk is full, and it will stop once its store has to grow: free space on the disk of {dir}"
            );
            problems.push(coded(Code::DiskFull, "disk full", "", text));
        }

        if let Some(why) = &condition.history {
            let text = format!("its history is paused, and resumes once it can be written: {why}");
            problems.push(coded(Code::HistoryPaused, "history paused", "", text));
        }
        if condition.history_refuses {
            let text = "it refuses writes until its history has stored the queued readings: check its disk";
            problems.push(coded(Code::HistoryRefuses, "history refuses", "", text));
        }
        if condition.history_dropped > 0 {
            let count = condition.history_dropped;
            let text = format!("{count} readings of its sources are not in the history, which could not store them");
            problems.push(coded(Code::HistoryDropped, "history dropped", "", text));
        }

        problems.extend(self.damage().map(|text| coded(Code::HistoryDamaged, "history damaged", "", text)));
        problems.extend(self.gap().map(|text| coded(Code::HistoryGap, "history gap", "", text)));
        problems.extend(self.retained_deleted(now).map(|text| coded(Code::HistoryFull, "history full", "", text)));
        problems
    }

    /// Its subject is left out: the refusals are counted together, and name only the last origin.
    fn future_readings(&self, condition: &Condition, now: Now) -> Option<Problem> {
        let (_, count, origin) = condition.refused_entries.iter().find(|(why, ..)| *why == "future")?;
        let mut known = self.future_refusals.lock();
        if known.0 != *count {
            *known = (*count, now.mono);
        }

        let text = format!("refuses readings of {origin} from the future ({count} so far): its clock is fast");
        (now.mono.since(known.1) < FUTURE_REFUSAL_REPORTED_FOR)
            .then(|| coded(Code::FutureReadings, "future readings", "", text))
    }
}

/// A problem of this gateway. `key_kind` and `subject` make its key in `@health`, so a released `key_kind` stays.
fn coded(code: Code, key_kind: &str, subject: &str, text: impl Into<String>) -> Problem {
    Problem::new(key_kind, subject, text).with_code(code.as_str(), subject)
}

/// The problem of a gateway whose history is filling.
pub(super) fn filling(lag: Option<&HistoryLag>) -> Option<Problem> {
    history_lag::reason(lag).map(|text| coded(Code::HistoryFilling, "history filling", "", text))
}

/// A problem that this gateway of this region has published, as the API shows it.
pub(crate) fn reported(problem: &Problem, node: &NodeId, region: &RegionId) -> problem::Problem {
    let ProblemDetails { code, subject, .. } = &problem.details;
    let code = if code.is_empty() { Code::Unknown } else { code.as_str().into() };
    problem::Problem::new(code, subject, &problem.text).reported_by(node, region)
}

/// How long a flush takes, if the disk is steadily slow. That is no problem, since the gateway works all the same.
pub(crate) fn slow_flush(condition: &Condition) -> Option<Duration> {
    condition.usual_flush.filter(|flush| *flush >= SLOW_FLUSH)
}

/// A note on the panics that have failed requests or messages. The gateway itself works all the same.
pub(crate) fn internal_errors(node: &NodeHandle, now: Mono) -> Option<String> {
    let Contained { count, last, last_at } = node.guard().contained()?;
    let age = now.since(last_at);
    (age < INTERNAL_ERROR_NOTED_FOR).then(|| {
        format!(
            "{} has had {}, each of which failed one request or message. The last was {} ago: {last}. Please report \
             it, with the gateway's log",
            node.params().node,
            counted(count, "internal error"),
            duration(age)
        )
    })
}

/// The problems with other gateways.
fn peer_problems(condition: &Condition) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (group, fork) in &condition.forks {
        let ledger = match group {
            GroupId::Region(region) => format!("region {region}"),
            GroupId::Top => "the top level".to_owned(),
        };
        let text = format!(
            "checkpoint {} ({}) of {ledger} was committed and is held here, and the other gateways have lost it: most \
             of them run on older copies of their data. This gateway no longer takes part in their consensus. \
             To keep their history, stop it, delete its data directory and start it again; to keep this one, \
             `sensorctl checkpoint export {}` here, and `sensorctl cluster recover` with that file",
            fork.ours.index,
            fork.ours.hash.short(),
            fork.ours.index
        );
        problems.push(coded(Code::Fork, "fork", &group.to_string(), text));
    }

    for (peer, why) in condition.refused_peers.iter().zip(&condition.refusals) {
        problems.push(coded(Code::PeerRefused, "refusal", peer.as_str(), why));
    }
    for peer in &condition.breaking {
        let advice = if condition.stalling.contains(peer) {
            "short messages arrive and long ones do not, so lower the MTU of the interface".to_owned()
        } else {
            format!("check the network, and the log of {peer} for restarts or overload")
        };
        let text = format!("its links to {peer} break again and again: {advice}");
        problems.push(coded(Code::LinksBreaking, "breaking links", peer.as_str(), text));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_published_problem_keeps_its_code_and_one_without_is_unknown() {
        let (node, region) = ("gw-2".parse().unwrap(), "eu".parse().unwrap());
        for (problem, code, subject) in [
            (coded(Code::SourceFailing, "source", "kühl", "x"), Code::SourceFailing, "kühl"),
            (Problem::stopped("disk full"), Code::Stopped, "gw-2"),
            (Problem::new("source", "kühl", "source kühl fails: no answer"), Code::Unknown, "gw-2"),
            (Problem::from_text("x").with_code("later", ""), Code::Other("later".into()), "gw-2"),
        ] {
            let shown = reported(&problem, &node, &region);
            assert_eq!((shown.code, shown.subject.as_str(), shown.region.as_deref()), (code, subject, Some("eu")));
        }
    }
}
