//! The health of this gateway's receivers: when a failing one is retried, and when that is published (W8).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerting::Inputs;
use crate::data::alarm::notification::{FAILED_CHARS_MAX, ReceiverStates, SendFailure};
use crate::data::alarm::receipt::Receipts;
use sensorctl_values::time::{Mono, Now};

/// Backoff after the first failure. Doubles up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// A receiver counts as failing after this many attempts in a row.
const REPORTED_AFTER: u32 = 3;
/// A receiver stops counting as failing after this long without an attempt.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15 * 60);
/// The leader may go on naming other senders for this long after a receiver works again.
const RECOVERY: Duration = Duration::from_secs(10);
/// Maximum number of failing receivers in a report.
const REPORTED_MAX: usize = 16;

/// The receivers of this gateway that cannot be sent to.
#[derive(Debug, Default)]
pub(super) struct Receivers {
    failing: BTreeMap<String, FailingReceiver>,
    /// When each receiver that was reported as failing recovered.
    recovered: BTreeMap<String, Mono>,
    /// Receivers outside their hours, as reported by the driver.
    pub off_hours: BTreeSet<String>,
}

#[derive(Debug)]
struct FailingReceiver {
    attempts: u32,
    retry_due: Mono,
    last: SendFailure,
}

impl Receivers {
    /// Records the outcome of an attempt to send to a receiver.
    pub(crate) fn on_outcome(&mut self, name: &str, outcome: &Result<(), String>, now: Now) {
        let Err(why) = outcome else {
            if self.is_reported(name) {
                self.recovered.insert(name.to_owned(), now.mono);
            }
            self.failing.remove(name);
            return;
        };
        // Concurrent messages count as one attempt.
        if self.is_waiting(name, now.mono) {
            return;
        }

        let attempts = self.failing.get(name).map_or(0, |failing| failing.attempts).saturating_add(1);
        let retry_due = now.mono + (RETRY_MIN * 2u32.pow(attempts.min(10) - 1)).min(RETRY_MAX);
        let last = SendFailure { at: now.wall, why: why.chars().take(FAILED_CHARS_MAX).collect(), is_bypassed: false };
        self.failing.insert(name.to_owned(), FailingReceiver { attempts, retry_due, last });
    }

    /// Forgets the receivers that were removed, and notes those that another gateway has reached since their failure.
    /// This gateway may not be named as their sender again, and so would never learn that they work.
    pub(super) fn review(&mut self, inputs: &Inputs<'_>) {
        self.failing.retain(|name, _| inputs.params.alarms.sends.contains(name));

        for (name, FailingReceiver { last, .. }) in
            self.failing.iter_mut().filter(|(_, failing)| !failing.last.is_bypassed)
        {
            let others = inputs.replica.system_values::<Receipts>().filter(|(node, _)| *node != inputs.me());
            let mut receipts = others.flat_map(|(_, all)| all.marks.into_iter().chain(all.unconfirmed));
            last.is_bypassed =
                receipts.any(|receipt| receipt.to == *name && receipt.failed.is_none() && receipt.at > last.at);
        }
    }

    /// Whether it is too early for another attempt.
    pub(crate) fn is_waiting(&self, name: &str, now: Mono) -> bool {
        self.failing.get(name).is_some_and(|failing| now < failing.retry_due)
    }

    /// Whether a receiver's failure is published to the other gateways.
    pub(super) fn is_reported(&self, name: &str) -> bool {
        self.failing.get(name).is_some_and(|failing| failing.attempts >= REPORTED_AFTER)
    }

    /// Whether the leader may still consider the receiver failing.
    pub(crate) fn was_reported(&self, name: &str, now: Mono) -> bool {
        self.is_reported(name) || self.recovered.get(name).is_some_and(|at| now < *at + RECOVERY)
    }

    /// The receiver states to publish.
    pub(super) fn states(&mut self, now: Mono) -> ReceiverStates {
        self.failing.retain(|_, failing| now < failing.retry_due + FORGOTTEN_AFTER);
        let lasting = self.failing.iter().filter(|(_, failing)| failing.attempts >= REPORTED_AFTER).take(REPORTED_MAX);
        let failing = lasting.map(|(name, failing)| (name.clone(), failing.last.clone())).collect();
        ReceiverStates { failing, off_hours: self.off_hours.clone() }
    }
}
