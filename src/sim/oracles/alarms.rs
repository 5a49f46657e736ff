//! Alarms: each receiver is notified, and not twice.
//!
//! A message may come twice if its gateway died after it had sent the first, or seemed dead to the others. Alarm
//! numbers are per region.

use std::collections::{BTreeMap, BTreeSet};

use crate::oracles::OracleResult;
use crate::oracles::alarm_truth::AlarmTruth;
use crate::oracles::rules::AgreedRules;
use sensorctl_core::data::alarm::about::About;
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::alarm::state::{Alarm, Ending, State};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_values::id::{GroupId, Index, RegionId};
use sensorctl_values::time::Wall;

/// A process: its gateway's index and its incarnation.
pub(crate) type Process = (usize, u32);

/// An alarm: its region and number.
type Number = (RegionId, u64);

/// The alarms in committed documents, and the notifications sent.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// The rule and subject of each alarm number.
    named: BTreeMap<Number, (String, About)>,
    /// When each alarm began.
    since: BTreeMap<Number, Wall>,
    /// The messages about the past that each receiver has got.
    summaries: Vec<(RegionId, String, Alarm)>,
    /// The last message recorded as sent, by alarm and receiver, and the newest document that records it.
    done: BTreeMap<(Number, String), (Index, u64)>,
    /// The deliveries that wait behind the held end of an earlier alarm, in the newest document with their alarm, and
    /// the number of that earlier one.
    held: BTreeMap<(Number, String), u64>,
    /// The newest document in which each alarm is acknowledged.
    acknowledged: BTreeMap<Number, Index>,
    /// Who has sent each message first.
    sent: BTreeMap<(Number, String, u64), Process>,
    /// Pairs of an alarm and a receiver that was notified of it.
    notified: BTreeSet<(Number, String)>,
    /// Rules with subjects, and the receivers whose last message about them was an unconfirmed firing alarm.
    unconfirmed: BTreeSet<(RegionId, (String, About), String)>,
    /// The unconfirmed firing alarms that receivers have got, each with its start.
    unconfirmed_starts: BTreeSet<(RegionId, (String, About), String, Wall)>,
    /// The agreed rules, which change while alarms fire.
    pub rules: AgreedRules,
    pub(crate) truth: AlarmTruth,
    /// The receivers that the rules name only for escalations.
    pub(crate) escalation_receivers: BTreeSet<String>,
}

impl Alarms {
    /// A document is committed.
    ///
    /// # Errors
    /// If a number means another alarm than before, or a message that was sent is to be sent again.
    pub(crate) fn committed(&mut self, document: &Document) -> OracleResult {
        let index = document.header().index;
        // The first document of an epoch has no rules.
        if document.header().rules.is_some() || (self.rules.newest() > 0 && index != index.epoch_start()) {
            self.rules.committed(document)?;
        }

        let (GroupId::Region(region), Some(alarms)) = (&document.header().group, &document.header().alarms) else {
            return Ok(());
        };
        for alarm in &alarms.alarms {
            let Some(number) = alarm.number.map(|number| (region.clone(), number)) else { continue };
            let identity = (alarm.rule.clone(), alarm.about.clone());
            let known = self.named.entry(number.clone()).or_insert_with(|| identity.clone());
            if *known != identity {
                return Err(format!("alarm {number:?} was {known:?}, and is {identity:?} in document {index}"));
            }

            self.since.insert(number.clone(), alarm.since);
            if alarm.seen.is_some() {
                let newest = self.acknowledged.entry(number.clone()).or_insert(index);
                *newest = index.max(*newest);
            }
            for (to, delivery) in &alarm.deliveries {
                let done = self.done.entry((number.clone(), to.clone())).or_insert((index, delivery.revision));
                let is_forgotten = index > done.0 && delivery.revision < done.1;
                let was_forgotten = index < done.0 && delivery.revision > done.1;
                if is_forgotten || was_forgotten {
                    return Err(format!("document {index} has forgotten that {to} was notified of alarm {number:?}"));
                }
                if index < done.0 {
                    continue;
                }
                *done = (index, delivery.revision);

                let due = (number.clone(), to.clone());
                match held_behind(&alarms.alarms, alarm, to) {
                    Some(earlier) => self.held.insert(due, earlier),
                    // An alarm that ends in a hold loses its receivers, so it keeps this mark.
                    None => self.held.remove(&due),
                };
            }
        }
        Ok(())
    }

    /// A process has sent a message about an alarm of `region`. `is_excused` says whether an earlier sender may have
    /// seemed dead before this.
    ///
    /// # Errors
    /// If another process already sent the message, and the duplicate is not excused.
    pub(crate) fn sent(
        &mut self,
        notification: &Notification,
        region: &RegionId,
        by: Process,
        is_excused: impl Fn(Process) -> bool,
    ) -> OracleResult {
        let number = (region.clone(), notification.alarm.number.unwrap_or_default());
        let first = self.sent.insert((number.clone(), notification.to.clone(), notification.alarm.revision), by);
        self.notified.insert((number, notification.to.clone()));
        match first.filter(|first| !is_excused(*first)) {
            Some(first) => {
                Err(format!("{first:?} and {by:?} both notified {} of alarm {}", notification.to, notification.id))
            }
            None => Ok(()),
        }
    }

    /// A receiver has got a notification about an alarm of `region`, which may be unconfirmed.
    pub(crate) fn on_received(&mut self, notification: &Notification, region: &RegionId) {
        let Notification { alarm, to, .. } = notification;
        let key = (region.clone(), (alarm.rule.clone(), alarm.about.clone()), to.clone());
        if !notification.id.is_empty()
            && let Some(number) = alarm.number
        {
            self.notified.insert(((region.clone(), number), to.clone()));
        }
        if notification.unconfirmed && alarm.state == State::Ringing {
            self.unconfirmed_starts.insert((key.0.clone(), key.1.clone(), key.2.clone(), alarm.since));
            self.unconfirmed.insert(key);
        } else if alarm.ended == Some(Ending::Past) {
            self.summaries.push((region.clone(), to.clone(), alarm.clone()));
        } else {
            self.unconfirmed.remove(&key);
        }
    }

    /// Whether the receiver has got a message about the past that spans the alarm's start.
    fn is_summarized(&self, (number, receiver): &(Number, String)) -> bool {
        let ((rule, about), since) = (&self.named[number], self.since[number]);
        self.summaries.iter().any(|(region, to, summary)| {
            (region, to, &summary.rule, &summary.about) == (&number.0, receiver, rule, about)
                && summary.since <= since
                && summary.ended_at.is_some_and(|ended_at| since <= ended_at)
        })
    }

    /// Whether an alarm only assigns a number to an unconfirmed alarm that its receiver already got (W13).
    fn is_resumed(&self, due: &(Number, String)) -> bool {
        let (number, to) = due;
        let key = (number.0.clone(), self.named[number].clone(), to.clone());
        let is_open = self.done[due].1 == 1 && self.unconfirmed.contains(&key);
        // Its end may have come unconfirmed too.
        is_open || self.unconfirmed_starts.contains(&(key.0, key.1, key.2, self.since[number]))
    }

    /// Whether an alarm was held back as flapping from a receiver that knows the one before it, and lacks its end.
    fn is_held(&self, due: &(Number, String)) -> bool {
        let ((region, _), to) = due;
        self.held.get(due).is_some_and(|earlier| self.is_known(&((region.clone(), *earlier), to.clone())))
    }

    /// Whether this is an escalation that a later document no longer lists, and has as acknowledged. All other
    /// receivers are owed their first message.
    fn is_withdrawn(&self, due: &(Number, String)) -> bool {
        let (listed, revision) = self.done[due];
        let is_acknowledged = self.acknowledged.get(&due.0).is_some_and(|acknowledged| listed < *acknowledged);
        revision == 0 && is_acknowledged && self.escalation_receivers.contains(&due.1)
    }

    fn is_known(&self, due: &(Number, String)) -> bool {
        self.notified.contains(due)
            || (self.done.contains_key(due) && (self.is_resumed(due) || self.is_summarized(due)))
    }

    /// A receiver that was never notified of an alarm, although a committed document requires it.
    pub(crate) fn missing_notification(&self) -> Option<String> {
        let (number, to) =
            self.done.keys().find(|due| !self.is_known(due) && !self.is_held(due) && !self.is_withdrawn(due))?;
        Some(format!("{to} was never notified of alarm {number:?}"))
    }

    /// Number of alarms that fired.
    pub(crate) fn rang(&self) -> usize {
        self.named.len()
    }
}

/// The number of the alarm behind whose held end `alarm` waits for a receiver.
fn held_behind(alarms: &[Alarm], alarm: &Alarm, to: &str) -> Option<u64> {
    if alarm.state != State::Ringing || !alarm.held.contains(to) {
        return None;
    }
    let mut waiting = alarms.iter().filter(|earlier| earlier.is_end_held && earlier.held.contains(to));
    waiting.find(|earlier| earlier.rule == alarm.rule && earlier.about == alarm.about)?.number
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::document;
    use sensorctl_core::data::alarm::about::Observation;
    use sensorctl_core::data::alarm::state;
    use sensorctl_core::data::alarm::state::Delivery;
    use sensorctl_core::data::ledger::document::Header;
    use sensorctl_values::id::NodeId;

    fn alarm(rule: &str, notified: u64) -> Alarm {
        Alarm {
            rule: rule.into(),
            about: About::default(),
            state: State::Ringing,
            since: Wall::default(),
            observation: Observation::default(),
            number: Some(7),
            rang: None,
            ended_at: None,
            seen: None,
            revision: 1,
            revision_at: None,
            deliveries: BTreeMap::from([("duty".into(), Delivery { revision: notified, ..Delivery::default() })]),
            ..Alarm::default()
        }
    }

    fn saying(index: u64, alarm: Alarm) -> Document {
        let alarms = state::Alarms { alarms: vec![alarm], ..state::Alarms::default() };
        let sample = document(index, None, "a").header().clone();
        Document::seal(Header { alarms: Some(Box::new(alarms)), ..sample })
    }

    #[test]
    fn a_number_with_two_meanings_and_a_forgotten_message_are_detected() {
        let mut alarms = Alarms::default();
        assert_eq!(alarms.committed(&saying(1, alarm("warm", 1))), Ok(()));
        assert!(alarms.committed(&saying(2, alarm("cold", 1))).unwrap_err().contains("7) was"));
        assert!(alarms.committed(&saying(2, alarm("warm", 0))).unwrap_err().contains("forgotten"));
    }

    #[test]
    fn an_unconfirmed_alarm_and_its_end_count_only_for_the_alarm_with_that_start() {
        for (since, is_notified) in [(Wall::default(), true), (Wall::from_millis(1), false)] {
            let mut alarms = Alarms::default();
            assert_eq!(alarms.committed(&saying(1, alarm("warm", 2))), Ok(()));
            for state in [State::Ringing, State::Over] {
                let alarm = Alarm { state, since, ..alarm("warm", 0) };
                let by = NodeId::new("a").unwrap();
                let notification =
                    Notification { by, region: None, id: String::new(), to: "duty".into(), unconfirmed: true, alarm };
                alarms.on_received(&notification, &RegionId::new("main").unwrap());
            }
            assert_eq!(alarms.missing_notification().is_none(), is_notified);
        }
    }

    #[test]
    fn a_held_alarm_is_not_owed_to_a_receiver_that_knows_the_one_before_it() {
        for (is_known, is_held) in [(true, true), (false, true), (true, false)] {
            let held = BTreeSet::from(["duty".to_owned()]);
            let earlier =
                Alarm { state: State::Over, revision: 2, is_end_held: true, held: held.clone(), ..alarm("warm", 1) };
            let later =
                Alarm { number: Some(8), held: if is_held { held } else { BTreeSet::new() }, ..alarm("warm", 0) };
            let table = state::Alarms { alarms: vec![earlier, later], ..state::Alarms::default() };
            let header = Header { alarms: Some(Box::new(table)), ..document(1, None, "a").header().clone() };

            let mut alarms = Alarms::default();
            assert_eq!(alarms.committed(&Document::seal(header)), Ok(()));
            if is_known {
                alarms.notified.insert(((RegionId::new("main").unwrap(), 7), "duty".into()));
            }
            assert_eq!(alarms.missing_notification().is_none(), is_known && is_held);
        }
    }

    #[test]
    fn only_an_acknowledgement_withdraws_a_message_and_only_an_escalation() {
        let cases = [(true, false, true), (true, false, false), (true, true, true), (false, false, true)];
        for (is_acknowledged, is_listed, is_escalation) in cases {
            let mut later = Alarm { seen: is_acknowledged.then(Wall::default), ..alarm("warm", 0) };
            later.deliveries.retain(|_, _| is_listed);

            let mut alarms = Alarms::default();
            alarms.escalation_receivers.extend(is_escalation.then(|| "duty".to_owned()));
            assert_eq!(alarms.committed(&saying(1, alarm("warm", 0))), Ok(()));
            assert_eq!(alarms.committed(&saying(2, later)), Ok(()));
            assert_eq!(alarms.missing_notification().is_none(), is_acknowledged && !is_listed && is_escalation);
        }
    }

    #[test]
    fn a_message_that_comes_twice_or_never_is_detected() {
        let mut alarms = Alarms::default();
        assert_eq!(alarms.committed(&saying(1, alarm("warm", 0))), Ok(()));
        assert!(alarms.missing_notification().is_some());
        let [main, other] = ["main", "other"].map(|region| RegionId::new(region).unwrap());
        let by = NodeId::new("a").unwrap();
        let notification = Notification {
            by,
            region: None,
            id: "7".into(),
            to: "duty".into(),
            unconfirmed: false,
            alarm: alarm("warm", 0),
        };
        assert_eq!(alarms.sent(&notification, &other, (0, 1), |_| false), Ok(()));
        assert!(alarms.missing_notification().is_some(), "that was another alarm 7");
        assert_eq!(alarms.sent(&notification, &main, (0, 1), |_| false), Ok(()));
        assert_eq!(alarms.missing_notification(), None);
        assert_eq!(alarms.sent(&notification, &main, (0, 2), |first| first == (0, 1)), Ok(()));
        assert!(alarms.sent(&notification, &main, (0, 2), |_| false).is_err());
    }
}
