//! Repeats an unconfirmed alarm that a late resolution from the other side of a split may have closed (W13).
//!
//! Both sides send the backlog of their last common document. Receivers such as PagerDuty identify an incident by rule
//! and subject, so the duplicate of an old resolution closes a newer alarm.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::about::About;
use crate::data::alarm::state::{Alarm, Alarms};
use sensorctl_values::time::{Mono, Now};
use sensorctl_values::vec_map::VecSet;

/// How long the other side may take to send a resolution after this side has sent it.
const REPEAT_AFTER: Duration = Duration::from_secs(15 * 60);

/// The resolutions that were unsent when the leader was lost, and that several gateways can send.
#[derive(Debug)]
pub(super) struct SharedBacklog {
    /// By rule, subject and receiver: when this side finished sending the resolutions; `None` until then.
    sent_since: BTreeMap<(String, About, String), Option<Mono>>,
    /// The highest committed alarm number. Alarms with higher numbers are unconfirmed.
    last_agreed: u64,
}

impl SharedBacklog {
    pub(super) fn new(committed: &Alarms) -> Self {
        let sent_since = unsent_resolutions(committed)
            .filter(|(_, receiver)| {
                committed.configs.values().filter(|config| config.sends.contains(*receiver)).count() > 1
            })
            .map(|(alarm, receiver)| ((alarm.rule.clone(), alarm.about.clone(), receiver.clone()), None))
            .collect();
        Self { sent_since, last_agreed: committed.last }
    }

    /// Repeats each newer alarm about the same subject once, [`REPEAT_AFTER`] after the resolutions were sent.
    pub(super) fn repeat_newer_alarms(&mut self, alarms: &mut Alarms, now: Now) {
        if self.sent_since.is_empty() {
            return;
        }

        let unsent: VecSet<_> =
            unsent_resolutions(alarms).map(|(alarm, receiver)| (&alarm.rule, &alarm.about, receiver)).collect();
        let mut due = BTreeSet::new();
        self.sent_since.retain(|(rule, about, receiver), since| {
            let is_due =
                !unsent.contains(&(rule, about, receiver)) && *since.get_or_insert(now.mono) + REPEAT_AFTER <= now.mono;
            if is_due {
                due.insert((rule.clone(), about.clone()));
            }
            !is_due
        });

        // The other side sends the agreed alarms too, after the resolutions.
        for alarm in alarms.alarms.iter_mut().filter(|alarm| alarm.is_numbered_above(self.last_agreed)) {
            if alarm.is_firing() && due.contains(&(alarm.rule.clone(), alarm.about.clone())) {
                alarm.on_overtaken_by_end(now.wall);
            }
        }
    }
}

/// Each ended alarm, with each receiver that lacks its resolution.
fn unsent_resolutions(alarms: &Alarms) -> impl Iterator<Item = (&Alarm, &String)> {
    let ended = alarms.alarms.iter().filter(|alarm| !alarm.is_on());
    ended.flat_map(|alarm| alarm.unsent().map(move |(receiver, _)| (alarm, receiver)))
}
