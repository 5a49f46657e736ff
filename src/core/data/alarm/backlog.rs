//! What a receiver gets next about a subject, also if it is behind.
//!
//! It gets the end of the alarm that it knows, one summary for each cause of the alarms that it has missed, and last the
//! newest alarm.
//!
//! Invariant: the newest alarm is never part of a summary. Its messages close whatever an earlier attempt has opened.

use std::collections::BTreeMap;

use crate::alarm::about::{About, Detail, Observation};
use crate::alarm::notification::Receipt;
use crate::alarm::state::{Alarm, Alarms, Delivery, Ending, State};

impl Alarms {
    /// The alarms with a due notification, by rule, subject and receiver, each in the order of their starts.
    pub(super) fn backlogs(&self) -> BTreeMap<(&String, &About, &String), Vec<&Alarm>> {
        let mut backlogs = BTreeMap::<_, Vec<&Alarm>>::new();
        for alarm in self.alarms.iter().filter(|alarm| alarm.number.is_some() && !(alarm.silenced && alarm.is_on())) {
            for (to, delivery) in alarm.told.iter().filter(|(_, delivery)| delivery.news < alarm.news) {
                // A notification postponed until the receiver's hours must not delay the end of an alarm that the
                // receiver knows.
                if !alarm.is_held_from(to) && (!is_missed(alarm, delivery) || delivery.by.is_some()) {
                    backlogs.entry((&alarm.rule, &alarm.about, to)).or_default().push(alarm);
                }
            }
        }
        backlogs
    }

    /// Applies the receipt of a summary to the alarms before the one at `index`, whose number the summary had.
    pub(super) fn settle_summarized(&mut self, index: usize, mark: &Receipt) {
        let (earlier, [last, ..]) = self.alarms.split_at_mut(index) else { return };
        let is_summarized = |alarm: &&mut Alarm| {
            (&alarm.rule, &alarm.about, alarm.violation().cause) == (&last.rule, &last.about, last.violation().cause)
                && mark.since.is_some_and(|since| since <= alarm.since)
                && alarm.told.get(&mark.to).is_some_and(|delivery| is_missed(alarm, delivery))
        };
        for alarm in earlier.iter_mut().filter(is_summarized) {
            let delivery = Delivery { news: alarm.news, at: Some(mark.at), ..Delivery::default() };
            alarm.told.insert(mark.to.clone(), delivery);
        }
    }
}

/// Whether an alarm has ended before its receiver heard of it.
fn is_missed(alarm: &Alarm, delivery: &Delivery) -> bool {
    !alarm.is_on() && !delivery.is_known()
}

/// The alarm as it appears in the next notification to `to`. The backlog is not empty.
pub(super) fn next_message(backlog: &[&Alarm], to: &str) -> Alarm {
    let first = backlog[0];
    let newest = backlog.iter().rposition(|alarm| alarm.ended != Some(Ending::Past)).unwrap_or_default();
    let mut missed = backlog[..newest].to_vec();
    missed.retain(|alarm| is_missed(alarm, &alarm.told[to]) && alarm.violation().cause == first.violation().cause);
    let mut alarm = match missed[..] {
        [_, .., last] if is_missed(first, &first.told[to]) => {
            debug_assert!(missed.iter().all(|alarm| !std::ptr::eq(*alarm, backlog[newest])));
            summary(&missed, last)
        }
        _ => first.clone(),
    };
    alarm.told.clear();
    match alarm.last_wrong.take() {
        Some(observation) if first.told[to].news + 1 < alarm.news => {
            Alarm { state: State::Ringing, sight: observation, news: alarm.news - 1, over: None, ended: None, ..alarm }
        }
        _ => alarm,
    }
}

/// One message about the past, with the worst value of `missed`, and the number of the `last` of them.
fn summary(missed: &[&Alarm], last: &Alarm) -> Alarm {
    let violations = missed.iter().map(|alarm| alarm.violation());
    let worst = violations.fold(last.violation(), |worst, it| if it.excess() > worst.excess() { it } else { worst });
    Alarm {
        since: missed.iter().map(|alarm| alarm.since).fold(last.since, Ord::min),
        over: missed.iter().filter_map(|alarm| alarm.over).max(),
        sight: Observation { detail: Some(Detail::SeveralTimes), ..worst.clone() },
        ended: Some(Ending::Past),
        last_wrong: None,
        ..last.clone()
    }
}
