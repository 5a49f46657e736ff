//! The alarms that a gateway evaluates while its region has no leader (W7).
//!
//! A branch begins as the table of the newest document, and is dropped as soon as there is a leader. Whatever the next
//! leader needs from the branch is continuously listed as incidents.
//!
//! # Rule
//!
//! - **W7** After ten seconds without a leader, each gateway evaluates a *branch* of the newest document's alarms.
//!   Gateways do not wait for each other, since they may disagree about who leads. The first living gateway with the
//!   receiver sends, and the region's first living gateway asks other regions. These messages are `unconfirmed`; for an
//!   alarm that began in a branch, `id` and `number` are null. An observer counts as leaderless while the leader is
//!   dead, or half of the voters are dead or replaced.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::shared_backlog::SharedBacklog;
use crate::data::alarm::about::Cause;
use crate::data::alarm::finding::Verdict;
use crate::data::alarm::incident::Incident;
use crate::data::alarm::receipt::{Receipt, Receipts};
use crate::data::alarm::rule::position_of;
use crate::data::alarm::state::{Alarm, Alarms, Delivery, State, is_later};
use crate::data::ledger::rules_report::RuleWarnings;
use crate::interface::work::EvaluationOutput;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::{Now, Wall};
use sensorctl_values::vec_map::VecMap;

/// Unconfirmed evaluation begins after this time without a leader. An election is over sooner.
pub(super) const UNCONFIRMED_AFTER: Duration = Duration::from_secs(10);
/// Maximum number of delivered episodes that are remembered.
const DELIVERED_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Branch {
    pub alarms: Alarms,
    /// The alarms for display, without uncommitted numbers.
    pub shown: Alarms,
    /// Whether this gateway is the one that requests notifications of other regions.
    pub requests_remote: bool,
    /// The last alarm number in documents when the branch began.
    last_agreed: u64,
    /// What this gateway has sent since the last evaluation.
    pub sent: Vec<Receipt>,
    /// The ids of the listed episodes that have reached all their receivers, each with its gateway.
    pub delivered: BTreeSet<(u64, NodeId)>,
    shared_backlog: SharedBacklog,
    /// The receivers that the branch's alarms cannot reach, if there are any.
    pub warnings: Option<RuleWarnings>,
}

impl Branch {
    pub(super) fn new(committed: &Alarms) -> Self {
        Self {
            alarms: committed.clone(),
            shown: committed.clone(),
            requests_remote: false,
            last_agreed: committed.last,
            sent: Vec::new(),
            delivered: BTreeSet::new(),
            shared_backlog: SharedBacklog::new(committed),
            warnings: None,
        }
    }

    /// Whether documents know an alarm by its number.
    pub(super) fn is_agreed(&self, alarm: &Alarm) -> bool {
        alarm.number.is_some_and(|number| number <= self.last_agreed)
    }

    /// Before an evaluation is applied: applies the receipts, and marks as unknown the findings that a minority cannot
    /// be sure of.
    pub(super) fn prepare(&mut self, now: Now, receipts: Receipts, evaluation: &mut EvaluationOutput) {
        self.shared_backlog.repeat_newer_alarms(&mut self.alarms, now);

        // A minority may lack the sensors that triggered an agreed alarm, so a partial group does not resolve it.
        let last_agreed = self.last_agreed;
        let agreed = self.alarms.alarms.iter_mut().filter(|alarm| alarm.is_on());
        for alarm in agreed.filter(|alarm| alarm.number.is_some_and(|number| number <= last_agreed)) {
            let subject = position_of(&evaluation.rules, &alarm.rule).map(|index| (index, alarm.about.clone()));
            let Some(finding) = subject.and_then(|subject| evaluation.found.get_mut(&subject)) else { continue };
            if !finding.is_partial || finding.verdict != Verdict::Right {
                continue;
            }

            finding.verdict = Verdict::Unknown;
            if finding.contradicted_until.is_none() {
                alarm.on_partial_group_within();
            }
        }

        let agreed = receipts.marks.into_iter().filter(|receipt| receipt.number <= self.last_agreed);
        self.alarms.apply_receipts(&agreed.chain(receipts.unconfirmed).chain(self.sent.drain(..)).collect::<Vec<_>>());

        let delivered = self.alarms.alarms.iter().filter(|alarm| alarm.is_delivered());
        self.delivered.extend(delivered.filter_map(|alarm| Some((alarm.episode?, alarm.about.sensor_key()?.origin))));
        while self.delivered.len() > DELIVERED_MAX {
            self.delivered.pop_first();
        }
    }

    /// After an evaluation was applied: updates what is shown, and which receivers cannot be reached.
    pub(super) fn finish(&mut self, inputs: &Inputs<'_>, now: Wall) {
        self.shown = self.alarms.clone();
        for alarm in self.shown.alarms.iter_mut().filter(|alarm| alarm.is_numbered_above(self.last_agreed)) {
            alarm.on_reported_unconfirmed();
        }

        let mut undelivered = self.alarms.undelivered(now);
        undelivered.retain(|receiver, _| {
            let mut deliveries = self.alarms.alarms.iter().filter_map(|alarm| alarm.deliveries.get(*receiver));
            deliveries.any(|delivery| self.is_ours(inputs, delivery))
        });
        self.warnings = (!undelivered.is_empty()).then(|| RuleWarnings {
            undelivered: RuleWarnings::listed(undelivered),
            reaches_others: !self.alarms.reaches_nobody(now),
            ..RuleWarnings::default()
        });
    }

    /// Whether this gateway sends or requests a notification. This gateway has no receipts for the other notifications.
    fn is_ours(&self, inputs: &Inputs<'_>, delivery: &Delivery) -> bool {
        match &delivery.by {
            Some(by) if !inputs.cluster.is_remote(by) => by == inputs.me(),
            _ => self.requests_remote,
        }
    }

    /// Whether a receiver lacks an alarm, and no other live gateway is to send it.
    fn is_unsent(&self, inputs: &Inputs<'_>, delivery: &Delivery) -> bool {
        let has_sender = delivery.by.as_ref().is_some_and(|by| inputs.is_alive(by));
        !delivery.is_known() && (!has_sender || self.is_ours(inputs, delivery))
    }

    /// The acknowledgements, pending alarms and unsent alarms that no document has. The limits of sensors are left to
    /// their own gateways (W12).
    pub(super) fn incidents(&self, inputs: &Inputs<'_>) -> Vec<Incident> {
        let region = &inputs.params.region;
        let acknowledged: VecMap<_, _> =
            inputs.committed.alarms.iter().map(|alarm| ((alarm.number, alarm.rang), alarm.seen)).collect();

        let mut incidents = Vec::new();
        for alarm in self.alarms.alarms.iter().filter(|alarm| !alarm.is_provisional()) {
            let is_new = !self.is_agreed(alarm) && alarm.episode.is_none();
            let has_evidence = is_new && has_evidence(inputs, alarm);

            // A pending alarm or an acknowledgement, which has no receiver.
            let is_listed = match alarm.state {
                State::Waiting => (has_evidence && alarm.about.sensor.is_none()) || is_own_absence(inputs, alarm),
                State::Ringing => {
                    is_later(alarm.seen, acknowledged.get(&(alarm.number, alarm.rang)).copied().flatten())
                }
                State::Over | State::Unknown => false,
            };
            if is_listed {
                incidents.push(Incident::unsent(region, "", alarm));
            }

            // A lost gateway gives the evidence only when it has restarted.
            let may_get_evidence = is_new && alarm.about.gateway.is_some();
            if has_evidence || may_get_evidence {
                for (to, _) in alarm.deliveries.iter().filter(|(_, delivery)| self.is_unsent(inputs, delivery)) {
                    let mut incident =
                        Incident { lacks_evidence: !has_evidence, ..Incident::unsent(region, to, alarm) };
                    incident.alarm.on_subject_restarted(restart_of_subject(inputs, alarm));
                    incidents.push(incident);
                }
            }
        }
        incidents
    }
}

/// Whether a broken link cannot explain an alarm. A minority may only be cut off from the others.
pub(super) fn has_evidence(inputs: &Inputs<'_>, alarm: &Alarm) -> bool {
    match alarm.violation().cause {
        Some(Cause::Above | Cause::Below) => alarm.about.group.is_some() || alarm.episode.is_some(),
        Some(Cause::Disagree | Cause::Unhealthy) => true,
        Some(Cause::Lost) => restart_of_subject(inputs, alarm).is_some(),
        _ => is_own_absence(inputs, alarm),
    }
}

/// When the gateway that an alarm reports as lost has started again. Its outage has ended by then.
pub(super) fn restart_of_subject(inputs: &Inputs<'_>, alarm: &Alarm) -> Option<Wall> {
    if alarm.violation().cause != Some(Cause::Lost) {
        return None;
    }
    let gateway = alarm.about.gateway.as_deref()?;
    Some(inputs.info(&NodeId::new(gateway).ok()?)?.start.wall()).filter(|start| alarm.since < *start)
}

/// Whether an alarm is about a sensor of this gateway that gives no value.
fn is_own_absence(inputs: &Inputs<'_>, alarm: &Alarm) -> bool {
    matches!(alarm.violation().cause, Some(Cause::Silent | Cause::CannotTell))
        && alarm.about.sensor_key().is_some_and(|key| key.origin == *inputs.me())
}
