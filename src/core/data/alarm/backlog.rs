//! A receiver's backlog: the alarms about one subject whose notifications it lacks, and which one it gets next.
//!
//! A receiver that was unreachable gets, in this order:
//!
//! 1. the end of the alarm that it knows,
//! 2. one summary for each cause of the alarms that it has missed entirely,
//! 3. the newest alarm.
//!
//! Invariant: the newest alarm is never part of a summary. Its messages close whatever an earlier attempt has opened.
//!
//! # Rule
//!
//! - **W8** A failed message stays due without a time limit. After three failures the sender reports that in `@rules`,
//!   and the leader names a sender that has not failed, or failed longest ago. A receiver gets a subject's messages one
//!   at a time, in order. If it is behind, it gets the end of the alarm it knows about, one summary per missed cause,
//!   and the newest alarm. A summary has the number of its last alarm, and its receipt covers all its alarms.

use std::collections::BTreeMap;

use crate::data::alarm::about::{About, Detail, Observation};
use crate::data::alarm::receipt::Receipt;
use crate::data::alarm::state::{Alarm, Alarms, Delivery, Ending, State};

/// A rule, its subject, and a receiver.
type BacklogKey<'a> = (&'a String, &'a About, &'a String);

impl Alarms {
    /// The backlogs of all receivers, each in the order of its alarms' starts. None is empty.
    pub(super) fn backlogs(&self) -> BTreeMap<BacklogKey<'_>, Vec<&Alarm>> {
        let mut backlogs = BTreeMap::<_, Vec<&Alarm>>::new();
        for alarm in self.alarms.iter().filter(|alarm| alarm.number.is_some()) {
            // A silence holds back an alarm only while it is active. Its end is still sent.
            if alarm.silenced && alarm.is_on() {
                continue;
            }

            for (receiver, delivery) in alarm.unsent() {
                // A missed alarm has no sender until the receiver's hours begin. In the backlog, it would delay the
                // end of an alarm that the receiver knows.
                let awaits_hours = alarm.is_missed_by(receiver) && delivery.by.is_none();
                if awaits_hours || alarm.is_held_from(receiver) {
                    continue;
                }
                backlogs.entry((&alarm.rule, &alarm.about, receiver)).or_default().push(alarm);
            }
        }
        backlogs
    }

    /// Applies the receipt of a summary to all summarized alarms. The summary had the number of the last such alarm,
    /// which is at `index`.
    pub(super) fn apply_summary_receipt(&mut self, index: usize, receipt: &Receipt) {
        let (earlier, [last, ..]) = self.alarms.split_at_mut(index) else { return };

        for alarm in earlier {
            let is_alike = alarm.has_subject_of(last) && alarm.has_cause_of(last);
            let is_in_period = receipt.since.is_some_and(|since| since <= alarm.since);
            if is_alike && is_in_period && alarm.is_missed_by(&receipt.to) {
                let delivery = Delivery { revision: alarm.revision, at: Some(receipt.at), ..Delivery::default() };
                alarm.deliveries.insert(receipt.to.clone(), delivery);
            }
        }
    }
}

impl Alarm {
    /// Whether the alarm has ended before this receiver was notified of it.
    fn is_missed_by(&self, receiver: &str) -> bool {
        !self.is_on() && self.deliveries.get(receiver).is_some_and(|delivery| !delivery.is_known())
    }

    /// Whether this receiver also lacks the notification before the latest one.
    fn has_skipped_revision(&self, receiver: &str) -> bool {
        self.deliveries[receiver].revision + 1 < self.revision
    }
}

/// The alarm as it appears in the next notification to a receiver with this backlog.
pub(super) fn next_message(backlog: &[&Alarm], receiver: &str) -> Alarm {
    let oldest = backlog[0];
    let mut alarm = summary(backlog, receiver).unwrap_or_else(|| oldest.clone());
    alarm.deliveries.clear();

    match alarm.last_wrong.take() {
        // The alarm has ended, but the receiver lacks its last firing notification. It gets that before the end.
        Some(violation) if oldest.has_skipped_revision(receiver) => Alarm {
            state: State::Ringing,
            observation: violation,
            revision: alarm.revision - 1,
            ended_at: None,
            ended: None,
            ..alarm
        },
        _ => alarm,
    }
}

/// One message about the past for the missed alarms that have the cause of the oldest. It has their worst value, and
/// the number of the last. `None` unless the backlog begins with a missed alarm, and has another missed alarm with the
/// same cause.
fn summary(backlog: &[&Alarm], receiver: &str) -> Option<Alarm> {
    let oldest = backlog[0];
    if !oldest.is_missed_by(receiver) {
        return None;
    }

    // Messages about the past may follow the newest alarm, since they are added when they are found.
    let newest = backlog.iter().rposition(|alarm| alarm.ended != Some(Ending::Past))?;
    let mut missed = backlog[..newest].to_vec();
    missed.retain(|alarm| alarm.is_missed_by(receiver) && alarm.has_cause_of(oldest));
    let [_, .., last] = missed[..] else { return None };

    let mut worst = last.violation();
    for alarm in &missed {
        if alarm.violation().is_worse_than(worst) {
            worst = alarm.violation();
        }
    }

    Some(Alarm {
        since: missed.iter().map(|alarm| alarm.since).fold(last.since, Ord::min),
        ended_at: missed.iter().filter_map(|alarm| alarm.ended_at).max(),
        observation: Observation { detail: Some(Detail::SeveralTimes), ..worst.clone() },
        ended: Some(Ending::Past),
        last_wrong: None,
        ..last.clone()
    })
}
