//! What this gateway has found without a leader, and the next leader has to know (W7).
//!
//! A minority may only be cut off from the others, so a condition is passed on only if this gateway has evidence of it.
//! The limits of sensors are left to their own gateways.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::alarm::about::{About, Cause};
use crate::alarm::episode::Episode;
use crate::alarm::judge::{Alarm, State};
use crate::alerting::Inputs;
use crate::alerting::evaluator::Unconfirmed;
use crate::id::NodeId;
use crate::time::{Mono, Now};

/// A new leader has this long to start an alarm of its own for a condition that goes on.
pub(super) const HANDOVER: Duration = Duration::from_secs(10);

/// An unconfirmed alarm that the owner has found itself.
#[derive(Debug)]
struct Condition {
    episode: Episode,
    is_on: bool,
    is_delivered: bool,
    has_evidence: bool,
}

#[derive(Debug, Default)]
pub(super) struct Branch {
    /// The conditions of the last evaluation without a leader, and when they were observed.
    conditions: Vec<Condition>,
    observed: Mono,
    /// The ids of the episodes that have reached all their receivers, each with its gateway.
    pub sent: BTreeSet<(u64, NodeId)>,
}

impl Branch {
    /// Follows the alarms of a gateway without a leader.
    pub(super) fn observe(&mut self, now: Now, inputs: &Inputs<'_>, unconfirmed: &Unconfirmed) {
        let is_new = |it: &&Alarm| !unconfirmed.is_agreed(it) && !it.is_provisional() && it.episode.is_none();
        let condition = |alarm: &Alarm| {
            let episode = Episode::of(alarm, now.wall);
            let has_evidence = has_evidence(inputs, &episode);
            Condition { episode, is_on: alarm.is_on(), is_delivered: alarm.is_delivered(), has_evidence }
        };
        self.conditions = unconfirmed.alarms.alarms.iter().filter(is_new).map(condition).collect();
        self.observed = now.mono;
        self.sent.clone_from(&unconfirmed.delivered);
    }

    /// The conditions that go on. The next leader counts their delay from their start.
    pub(super) fn ongoing(&self) -> impl Iterator<Item = &Episode> {
        self.conditions.iter().filter(|it| it.is_on && it.has_evidence).map(|it| &it.episode)
    }

    /// The conditions that have fired, and have not reached all their receivers.
    pub(super) fn undelivered(&self) -> impl Iterator<Item = &Episode> {
        self.conditions.iter().filter(|it| it.is_due() && it.has_evidence).map(|it| &it.episode)
    }

    /// Takes the undelivered conditions for which the next leader has raised no alarm.
    pub(super) fn take_ended(&mut self, now: Mono, inputs: &Inputs<'_>) -> Vec<Episode> {
        let mut ended = Vec::new();
        if now == self.observed {
            return ended;
        }
        self.sent.clear();
        self.conditions.retain(|condition| {
            let Episode { rule, about, .. } = &condition.episode;
            let mut agreed = inputs.committed.alarms.iter().filter(|it| it.rule == *rule && it.about == *about);
            match agreed.find(|it| it.is_on() && condition.is_on) {
                Some(alarm) if alarm.state == State::Ringing => false,
                // A gateway that has restarted may be yet to say so.
                _ if now < self.observed + HANDOVER => true,
                _ => {
                    let is_due = condition.is_due() && has_evidence(inputs, &condition.episode);
                    ended.extend(is_due.then(|| condition.episode.clone()));
                    false
                }
            }
        });
        ended
    }
}

impl Condition {
    fn is_due(&self) -> bool {
        self.episode.is_due() && !self.is_delivered
    }
}

/// Whether a broken link cannot explain the condition.
fn has_evidence(inputs: &Inputs<'_>, episode: &Episode) -> bool {
    let About { sensor, gateway, group, .. } = &episode.about;
    match episode.peak.cause {
        Some(Cause::Above | Cause::Below) => group.is_some(),
        Some(Cause::Disagree | Cause::Unhealthy) => true,
        Some(Cause::Silent | Cause::CannotTell) => {
            sensor.as_deref().and_then(|it| it.split_once(':')).is_some_and(|(node, _)| node == inputs.me().as_str())
        }
        Some(Cause::Lost) => {
            let info = gateway.as_deref().and_then(|name| inputs.info(&NodeId::new(name).ok()?));
            info.is_some_and(|info| episode.since < info.start.wall())
        }
        _ => false,
    }
}
