//! Merges an alarm of another table: of a gateway without a leader, of a former epoch, or of a restored cluster (W13).
//!
//! What fires on either side fires, and receipts and acknowledgements are united. A merge sends nothing again by itself.
//! It marks the alarm as unverified, and the next evaluation decides.
//!
//! Invariant: a rule and subject have at most one active alarm.

use std::time::Duration;

use crate::data::alarm::state::{Alarm, Alarms, Delivery, Ending, State, end, is_later, resolve};
use sensorctl_values::time::Wall;

/// A table may begin its own alarm for a condition this long before it learns of the other side's.
pub(crate) const HANDOVER: Duration = Duration::from_secs(10);

impl Alarms {
    /// Merges `theirs`. Returns the alarm if this table lacked it, and it fires now under the next number.
    pub(crate) fn merge(&mut self, theirs: Alarm, now: Wall) -> Option<&mut Alarm> {
        // An acknowledgement of an alarm that has ended meanwhile says nothing about the next one.
        if theirs.deliveries.is_empty()
            && let Some(ended) = self.alarms.iter_mut().find(|ours| !ours.is_on() && theirs.acknowledges(ours, now))
        {
            ended.take_acknowledgement(&theirs);
            return None;
        }

        let active = self.alarms.iter().position(|ours| ours.is_on() && ours.has_subject_of(&theirs));
        let firing = active.filter(|index| self.alarms[*index].is_firing());
        let is_end_delivered = !theirs.deliveries.is_empty() && theirs.unsent().next().is_none();

        match (theirs.state, active, firing) {
            (State::Waiting, None, _) => self.alarms.push(theirs),
            (State::Waiting, Some(index), None) if theirs.continues_as(&self.alarms[index], now) => {
                self.alarms[index].since = self.alarms[index].since.min(theirs.since);
            }
            (State::Ringing, _, Some(index)) => {
                let follows_end = self.alarms.iter().any(|ours| ours.has_subject_of(&theirs) && ours.owes_end());
                self.alarms[index].unite(theirs, follows_end, now);
            }
            (State::Ringing, pending, None) => return self.adopt_firing(theirs, pending, now),
            (State::Over, _, Some(index)) if is_end_delivered => self.alarms[index].unite_with_end(theirs, now),
            (State::Over, ..) if !is_end_delivered => self.adopt_ended(theirs, active, now),
            _ => {}
        }
        None
    }

    /// Adds a firing alarm, unless this table has ended it. It takes the place of a pending one.
    fn adopt_firing(&mut self, mut theirs: Alarm, pending: Option<usize>, now: Wall) -> Option<&mut Alarm> {
        let mut ended = self.alarms.iter_mut().rev().filter(|ours| !ours.is_on() && ours.has_subject_of(&theirs));
        if let Some(ours) = ended.find(|ours| ours.is_unsent_end_of(&theirs)) {
            for (receiver, their) in theirs.deliveries {
                let revision = their.revision.min(ours.revision.saturating_sub(1));
                let delivery = ours.deliveries.entry(receiver).or_insert(Delivery { revision, ..their });
                delivery.at = delivery.at.or(their.at);
            }
            if ours.seen.is_some() {
                ours.drop_repetitions();
            }
            return None;
        }

        for ours in self.alarms.iter_mut().filter(|ours| ours.has_subject_of(&theirs)) {
            ours.skip_end_before(&theirs);
        }

        if let Some(index) = pending {
            // A pending alarm with another cause keeps its delay. Their alarm is then kept only to send its end to its
            // receivers.
            if self.alarms[index].observation.cause != theirs.observation.cause {
                end(&mut theirs, Some(Ending::Replaced), now);
                self.adopt_ended(theirs, pending, now);
                return None;
            }
            if theirs.deliveries.is_empty() && !theirs.continues_as(&self.alarms[index], now) {
                return None;
            }
            self.alarms.remove(index);
        }
        Some(self.insert(theirs, None, now))
    }

    /// Adds an ended alarm that a receiver lacks, before the `active` one. Several gateways may have found the same
    /// alarm.
    fn adopt_ended(&mut self, theirs: Alarm, active: Option<usize>, now: Wall) {
        if theirs.ended == Some(Ending::Past)
            && let Some(ours) = self.alarms.iter_mut().find(|ours| ours.overlaps(&theirs))
        {
            for receiver in theirs.deliveries.into_keys() {
                ours.deliveries.entry(receiver).or_default();
            }
        } else {
            self.insert(theirs, active, now);
        }
    }

    /// Gives an alarm the next number. Receivers get a subject's alarms in the order of the list.
    fn insert(&mut self, alarm: Alarm, before: Option<usize>, now: Wall) -> &mut Alarm {
        debug_assert!(!alarm.is_on() || !self.active().contains(&(alarm.rule.as_str(), &alarm.about)));
        self.last += 1;
        let index = before.unwrap_or(self.alarms.len());
        self.alarms.insert(index, Alarm { number: Some(self.last), revision_at: Some(now), ..alarm });
        &mut self.alarms[index]
    }
}

impl Alarm {
    fn is_known(&self) -> bool {
        self.deliveries.values().any(Delivery::is_known)
    }

    /// Whether this alarm has fired with the subject and cause of an `ended` one, and their times overlap.
    fn overlaps(&self, ended: &Self) -> bool {
        self.has_subject_of(ended)
            && self.rang.is_some()
            && self.has_cause_of(ended)
            && ended.ended_at.is_some_and(|ended_at| self.since <= ended_at)
            && self.ended_at.or(self.evidence).is_none_or(|until| ended.since <= until)
    }

    /// Skips this alarm's end for the receivers that have the start of a `later` alarm, since the end would close that
    /// one.
    fn skip_end_before(&mut self, later: &Self) {
        if self.ended_at.is_some_and(|ended_at| ended_at < later.since) {
            for (receiver, delivery) in &mut self.deliveries {
                if delivery.is_known() && later.deliveries.get(receiver).is_some_and(Delivery::is_known) {
                    delivery.revision = self.revision;
                }
            }
        }
    }

    /// Whether `ours` stands for the same condition as this alarm of the other side, and not for a later one.
    fn continues_as(&self, ours: &Self, now: Wall) -> bool {
        let is_same = match self.episode.zip(ours.episode) {
            Some((theirs, ours)) => theirs == ours,
            None => self.seen.is_some_and(|seen| ours.since <= seen) || now < ours.since + HANDOVER,
        };
        is_same && self.has_cause_of(ours) && self.has_problems_of(ours)
    }

    /// Whether this is an acknowledged copy of `ours`, which has had no further excursion or problem since.
    pub(crate) fn acknowledges(&self, ours: &Self, now: Wall) -> bool {
        let is_copy = self.has_subject_of(ours) && self.rang == ours.rang;
        self.is_firing() && self.seen.is_some() && is_copy && self.continues_as(ours, now)
    }

    /// Takes the acknowledgement of `theirs`, unless this alarm has that or a later one.
    fn take_acknowledgement(&mut self, theirs: &Self) {
        if self.seen > theirs.seen {
            return;
        }

        if self.seen < theirs.seen && self.rang == theirs.rang {
            self.drop_repetitions();
        }
        self.seen = theirs.seen;
        self.seen_by.clone_from(&theirs.seen_by);
    }

    /// Whether this ended alarm will close `theirs` at its receivers. An end that the receivers already have may have
    /// arrived before the start of `theirs`, and a message about the past closes nothing.
    fn is_unsent_end_of(&self, theirs: &Self) -> bool {
        let closes_nothing = self.ended == Some(Ending::Past) && theirs.is_known();
        let is_same = self.rang == theirs.rang && !closes_nothing;
        let ends_after_their_start =
            self.last_wrong.is_some() && self.ended_at.is_some_and(|ended_at| ended_at >= theirs.since);
        let all_lack_end = theirs
            .deliveries
            .keys()
            .all(|to| self.deliveries.get(to).map_or(is_same, |delivery| delivery.revision < self.revision));

        (is_same || ends_after_their_start) && all_lack_end
    }

    /// Merges an alarm that fires on both sides. With `follows_end`, this table is yet to send the end of an earlier
    /// alarm about the subject.
    fn unite(&mut self, theirs: Self, follows_end: bool, now: Wall) {
        if theirs.seen.is_some() && theirs.continues_as(self, now) {
            self.take_acknowledgement(&theirs);
        } else if is_later(theirs.rang, self.rang)
            && self.seen.take_if(|seen| is_later(theirs.rang, Some(*seen))).is_some()
        {
            // The other side has resolved this alarm and fired a new one, which nobody has acknowledged.
            self.is_unverified = true;
        }

        // An end that the other side has sent before this start says nothing about the present.
        self.evidence = self.evidence.max(theirs.evidence);

        let is_same = self.rang == theirs.rang;
        if is_same {
            self.raise_revision(theirs.revision);
        }
        for (receiver, their) in theirs.deliveries {
            let delivery = self.deliveries.entry(receiver).or_default();
            delivery.at = delivery.at.or(their.at);
            // This table sends its own start, since it may have sent an earlier end after the other side's start.
            if is_same && delivery.revision > 0 {
                delivery.revision = delivery.revision.max(their.revision);
            }
        }

        // A receiver gets the number of this alarm by one more message, unless somebody has acknowledged it.
        if self.seen.is_some() && !follows_end {
            for delivery in
                self.deliveries.values_mut().filter(|delivery| delivery.revision == 0 && delivery.is_known())
            {
                delivery.revision = self.revision;
            }
        }
    }

    /// Merges an ended alarm, whose receivers have got its end, into this firing one.
    fn unite_with_end(&mut self, theirs: Self, now: Wall) {
        if self.rang != theirs.rang {
            // That end may have come after our start.
            self.is_unverified |= theirs
                .deliveries
                .keys()
                .any(|to| self.deliveries.get(to).is_some_and(|delivery| delivery.revision == self.revision));
            return;
        }

        if is_later(self.episode, theirs.episode) && self.revision > theirs.revision {
            // This alarm has been sent again for the next episode.
            return;
        }

        let is_same_episode = self.episode.is_some() && self.episode == theirs.episode;
        if is_same_episode && theirs.ended.is_none() && !is_later(self.evidence, theirs.evidence) {
            // The sensor's gateway has ended this episode.
            let repeated_to = self.receivers_of_repetition_after(&theirs);
            self.raise_revision(theirs.revision - 1);
            resolve(self, theirs.observation, theirs.evidence, now);
            self.ended_at = self.evidence.or(self.ended_at);
            for (receiver, their) in theirs.deliveries {
                // A repetition that arrives after their end opens the alarm again, so that receiver gets our end too.
                let revision = self.revision - u64::from(repeated_to.contains(&receiver));
                self.deliveries.insert(receiver, Delivery { revision, ..their });
            }
            return;
        }

        // If the condition holds again, it is a new excursion for the receivers.
        self.raise_revision(theirs.revision);
        self.seen.take_if(|seen| theirs.evidence.is_none_or(|resolved| *seen < resolved));
        self.evidence = self.evidence.max(theirs.evidence);
        self.has_reported_gap = false;
        self.is_unverified = true;
    }

    /// The receivers that may get a message of this firing alarm after the other side's `end`: one that the other side
    /// does not know of, and that is unsent or was sent later.
    fn receivers_of_repetition_after(&self, end: &Self) -> Vec<String> {
        if self.revision < end.revision {
            return Vec::new();
        }

        let is_later_than_end = |to: &String, ours: &Delivery| {
            ours.revision < self.revision || end.deliveries.get(to).is_some_and(|their| is_later(ours.at, their.at))
        };
        self.deliveries.iter().filter(|(to, ours)| is_later_than_end(to, ours)).map(|(to, _)| to.clone()).collect()
    }

    /// Skips the revisions that the other side has used: receivers drop a message whose revision they have.
    fn raise_revision(&mut self, used: u64) {
        let next = self.revision.max(used);
        for delivery in self.deliveries.values_mut().filter(|delivery| delivery.revision == self.revision) {
            delivery.revision = next;
        }
        self.revision = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::alarm::about::Observation;

    fn at(second: u64) -> Wall {
        Wall::from_millis(second * 1000)
    }

    /// An alarm that fired at `second`, with the revision that each receiver has.
    fn firing(second: u64, deliveries: &[(&str, u64)]) -> Alarm {
        let delivery =
            |revision| Delivery { revision, at: (revision > 0).then_some(at(second)), ..Delivery::default() };
        let deliveries = deliveries.iter().map(|(to, revision)| ((*to).to_owned(), delivery(*revision))).collect();
        let (since, rang) = (at(second), Some(at(second)));
        Alarm { state: State::Ringing, number: Some(1), revision: 1, since, rang, deliveries, ..Alarm::default() }
    }

    #[test]
    fn the_order_of_merges_does_not_matter_and_a_repeated_one_changes_nothing() {
        let past =
            Alarm { state: State::Over, ended: Some(Ending::Past), ended_at: Some(at(5)), ..firing(1, &[("a", 0)]) };
        let acknowledged = Alarm { seen: Some(at(30)), ..firing(20, &[]) };
        let sides = [firing(20, &[("a", 1)]), firing(20, &[("b", 0)]), acknowledged, past];
        for start in [None, Some(Alarm { since: at(25), ..Alarm::default() }), Some(firing(22, &[]))] {
            let orders = (0..256).map(|n| [n % 4, n / 4 % 4, n / 16 % 4, n / 64]);
            for order in orders.filter(|order| (0..4).all(|side| order.contains(&side))) {
                let mut alarms = Alarms { alarms: start.iter().cloned().collect(), last: 1, ..Alarms::default() };
                for side in order.into_iter().chain(order) {
                    alarms.merge(sides[side].clone(), at(100));
                }
                let unsent =
                    |it: &Alarm| Vec::from_iter(it.deliveries.iter().map(|(to, it)| (to.clone(), it.revision == 0)));
                let result: Vec<_> = alarms.alarms.iter().map(|it| (it.state, it.seen, unsent(it))).collect();
                let expected = [
                    (State::Over, None, vec![("a".to_owned(), true)]),
                    (State::Ringing, Some(at(30)), vec![("a".to_owned(), false), ("b".to_owned(), true)]),
                ];
                assert_eq!(result, expected, "{start:?}, {order:?}");
            }
        }
    }

    #[test]
    fn an_end_at_one_receiver_is_not_sent_to_another_that_has_the_next_alarm() {
        let agreed = Alarm { episode: Some(1), seen: Some(at(2)), ..firing(1, &[("a", 1), ("b", 1)]) };
        let end = Alarm { state: State::Over, revision: 2, evidence: Some(at(10)), seen: None, ..agreed.clone() };
        let end = Alarm { deliveries: firing(1, &[("b", 2)]).deliveries, ..end };
        let next = Alarm { episode: Some(2), evidence: Some(at(15)), ..firing(15, &[("a", 1)]) };
        for sides in [[&end, &next], [&next, &end]] {
            let mut alarms = Alarms { alarms: vec![agreed.clone()], last: 1, ..Alarms::default() };
            for side in sides {
                alarms.merge(side.clone(), at(100));
            }
            assert!(
                !alarms.alarms.iter().any(|it| !it.is_on() && it.deliveries["a"].revision < it.revision),
                "{alarms:?}"
            );
            assert!(alarms.alarms.iter().any(|it| it.is_on() && it.seen.is_none()), "{alarms:?}");
        }
    }

    #[test]
    fn an_end_is_sent_again_only_if_a_repetition_may_have_overtaken_it() {
        // Our revision, the one that the receiver has got from us, and when. The other side's end was sent at 10.
        for (revision, delivered, second, is_sent_again) in
            [(1, 1, 1, false), (1, 0, 1, false), (2, 2, 5, false), (2, 2, 15, true), (2, 1, 1, true), (3, 1, 1, true)]
        {
            let agreed = Alarm { episode: Some(1), ..firing(1, &[]) };
            let ours = Alarm { revision, deliveries: firing(second, &[("a", delivered)]).deliveries, ..agreed.clone() };
            let end = Alarm { state: State::Over, revision: 2, evidence: Some(at(10)), ..agreed };
            let mut alarms = Alarms { alarms: vec![ours], last: 1, ..Alarms::default() };

            alarms.merge(Alarm { deliveries: firing(10, &[("a", 2)]).deliveries, ..end }, at(100));

            let merged = &alarms.alarms[0];
            let unsent = merged.revision - merged.deliveries["a"].revision;
            assert_eq!(
                (merged.state, unsent),
                (State::Over, u64::from(is_sent_again)),
                "{revision}, {delivered}, {second}"
            );
        }
    }

    #[test]
    fn a_receiver_that_has_the_start_gets_an_end_and_not_only_a_message_about_the_past() {
        let past =
            Alarm { state: State::Over, ended: Some(Ending::Past), ended_at: Some(at(5)), ..firing(1, &[("a", 0)]) };
        let mut alarms = Alarms::default();
        alarms.merge(past, at(6));
        assert!(alarms.merge(firing(1, &[("a", 1)]), at(7)).is_some());
    }

    #[test]
    fn a_start_that_the_other_side_has_sent_is_sent_again_after_an_earlier_end() {
        let ended = Alarm { state: State::Over, ended_at: Some(at(5)), revision: 2, ..firing(1, &[("a", 1)]) };
        let mut alarms = Alarms { alarms: vec![ended, firing(10, &[("a", 0)])], ..Alarms::default() };
        alarms.merge(Alarm { seen: Some(at(15)), ..firing(10, &[("a", 1)]) }, at(20));
        assert_eq!(alarms.alarms[1].deliveries["a"].revision, 0);
    }

    #[test]
    fn an_old_acknowledgement_does_not_cover_a_later_alarm() {
        let mut alarms = Alarms { alarms: vec![firing(50, &[])], ..Alarms::default() };
        alarms.merge(Alarm { seen: Some(at(30)), ..firing(20, &[]) }, at(100));
        assert_eq!(alarms.alarms[0].seen, None);
    }

    #[test]
    fn only_an_end_after_the_start_of_an_alarm_closes_it() {
        for (ended_at, alarms_after) in [(at(2), 2), (at(4), 1)] {
            let ended = Alarm { state: State::Over, ended_at: Some(ended_at), revision: 2, ..firing(1, &[("a", 1)]) };
            let ended = Alarm { last_wrong: Some(Observation::default()), ..ended };
            let mut alarms = Alarms { alarms: vec![ended], last: 1, ..Alarms::default() };
            alarms.merge(firing(3, &[("a", 1)]), at(5));
            assert_eq!(alarms.alarms.len(), alarms_after, "{ended_at:?}");
        }
    }
}
