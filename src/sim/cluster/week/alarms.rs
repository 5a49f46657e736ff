//! The guarantees about alarms: compares what the receiver knows with who is dead and what is too warm.

use super::load::SENSOR;
use super::{CHECK_INTERVAL, MINUTE, SECOND, SENDERS, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::state::Cluster;
use crate::oracles::OracleResult;
use crate::queue::SimEvent;
use sensorctl_core::alarm::about::About;
use sensorctl_core::alarm::judge::{Alarm, Ending, State};
use sensorctl_core::alarm::post::Notification;
use sensorctl_core::event::Event;

/// An excursion of this length must be notified: twice the rule's delay, and an election.
const EXCURSION_MIN: u64 = 60 * MINUTE;

impl Cluster {
    /// A gateway sends to the receiver.
    pub(in crate::cluster) fn notify_receiver(&mut self, m: usize, letter: Box<Notification>) {
        let now = self.queue.now();
        if now < self.week.receiver_down_until {
            return self.step(m, Event::Told { letter, outcome: Err("no route".to_owned()) });
        }
        let alarm = &letter.alarm;
        let region = letter.region.clone().unwrap_or_else(|| self.members[m].params.region.clone());
        let Alarm { about, state, sight, ended, number, .. } = alarm;
        let kind = if letter.unconfirmed { "unconfirmed" } else { "agreed" };
        self.trace.remark(
            now,
            self.members[m].id.as_str(),
            format_args!(
                "sends {kind} {region}:{number:?} {about} {state:?} {:?} {:?} {ended:?}",
                sight.cause, sight.value
            ),
        );
        let sensor = (0..self.members.len()).find(|m| self.sensor_subject(*m) == *about);
        let evidence = self.week.inbox.on_received(&region, alarm, sensor);
        self.check("all-clear", evidence);
        let was_replaced = |m: usize| self.lost.iter().any(|voter| voter.node == self.members[m].id);
        if *ended == Some(Ending::RuleRemoved)
            || (*ended == Some(Ending::Gone) && sensor.is_some_and(|m| !was_replaced(m)))
        {
            self.check("all-clear", Err(format!("the alarm about {about} ends as {ended:?}, and nothing was removed")));
        }
        if region == self.members[m].params.region {
            self.check("all-clear", self.is_back(alarm));
        }
        self.queue.after(SECOND / 100, SimEvent::Told { member: m, life: self.members[m].life, letter });
    }

    /// Fails if the hub, whose clocks are right, clears a subject that has been dead since its alarm began.
    fn is_back(&self, alarm: &Alarm) -> OracleResult {
        let is_subject = |m: &usize| [self.gateway_subject(*m), self.region_subject(*m)].contains(&alarm.about);
        let subjects: Vec<usize> = (0..self.members.len()).filter(is_subject).collect();
        let is_still_dead = |m: &usize| self.is_dead(*m) && truth(self.members[*m].died) < alarm.since;
        if alarm.state == State::Over && !subjects.is_empty() && subjects.iter().all(is_still_dead) {
            return Err(format!("{} is dead, and its alarm ends", alarm.about));
        }
        Ok(())
    }

    /// Nothing has changed for a while.
    pub(super) fn check_alarms(&mut self) {
        for m in 0..self.members.len() {
            self.check("notified", self.check_sensor(m));
            self.check("lost", self.check_lost(m));
            self.check("resolved", self.check_resolved(m));
            self.check("heartbeat", self.check_heartbeat(m));
        }
    }

    fn check_sensor(&self, m: usize) -> OracleResult {
        let subject = self.sensor_subject(m);
        if !self.can_notify(m) || self.is_open(&subject) {
            return Ok(());
        }
        if self.is_warm(m) == Some(true) {
            return Err(format!("{subject} is too warm, and the receiver has no open alarm"));
        }
        // A minority may lack the document that has an excursion.
        match self.week.inbox.missed(m, EXCURSION_MIN) {
            Some(from) if self.has_majority(m) => {
                Err(format!("{subject} was too warm from {} s on, and the receiver has not heard of it", from / SECOND))
            }
            _ => Ok(()),
        }
    }

    fn check_lost(&self, m: usize) -> OracleResult {
        let region = self.region_of(m);
        let hub_reports = self.region_of(0).into_iter().any(|hub| self.can_notify(hub) && self.has_majority(hub));
        let is_site_lost = hub_reports && region.iter().all(|other| self.is_dead(*other));
        let is_lost = is_site_lost || (self.is_dead(m) && region.iter().any(|other| self.can_notify(*other)));
        for (subject, is_lost) in [(self.gateway_subject(m), is_lost), (self.region_subject(m), is_site_lost)] {
            if is_lost && !self.is_open(&subject) {
                return Err(format!("{subject} is dead, and the receiver has no open alarm"));
            }
        }
        Ok(())
    }

    /// Fails if the receiver waits in vain for the end of an alarm.
    fn check_resolved(&self, m: usize) -> OracleResult {
        let is_whole =
            |m: usize| self.region_of(m).into_iter().all(|other| self.can_notify(other) && self.reaches(other, 0));
        if !is_whole(m) || !is_whole(0) {
            return Ok(());
        }
        let sensor = (self.is_warm(m) == Some(false)).then(|| self.sensor_subject(m));
        for subject in [self.gateway_subject(m), self.region_subject(m)].into_iter().chain(sensor) {
            for region in self.week.inbox.reporters(&subject) {
                if self.members.iter().position(|member| member.params.region == *region).is_some_and(is_whole) {
                    return Err(format!("{subject} is well, and the receiver has an open alarm of {region}"));
                }
            }
        }
        Ok(())
    }

    /// The heartbeat of a hub gateway stops while an alarm or a database is not served, and runs while all is well.
    fn check_heartbeat(&self, m: usize) -> OracleResult {
        let now = self.queue.now();
        let member = &self.members[m];
        let Some(node) = member.node.as_ref() else { return Ok(()) };
        if !self.region_of(0).contains(&m) {
            return Ok(());
        }
        let is_unheard = |other| self.is_warm(other) == Some(true) && !self.is_open(&self.sensor_subject(other));
        let mut reached = (0..self.members.len()).filter(|other| self.reaches(m, *other));
        let failing = reached.find(|other| is_unheard(*other) || self.target.is_down(*other, now));
        // A checkpoint at the start of a round has the stamp of an earlier one, since the clock's mark is not on disk yet.
        let beats = node.keeps_guarantees(truth(now - 2 * CHECK_INTERVAL));
        match failing {
            Some(other) if beats => {
                Err(format!("the heartbeat of {} goes on while {} cannot deliver", member.id, self.members[other].id))
            }
            None if !beats && self.is_connected() && self.can_notify(m) && self.is_at_rest() => {
                Err(format!("all is well, and {} sends no heartbeat", member.id))
            }
            _ => Ok(()),
        }
    }

    /// Whether no notification is on its way. With stretched timers one can take longer than the heartbeat allows.
    fn is_at_rest(&self) -> bool {
        (0..self.members.len()).all(|m| self.is_warm(m).is_some())
    }

    fn can_notify(&self, m: usize) -> bool {
        self.week.receiver_down_until < self.queue.now() && SENDERS.into_iter().any(|sender| self.reaches(m, sender))
    }

    /// Whether a gateway is down without having been stopped or removed.
    fn is_dead(&self, m: usize) -> bool {
        self.members[m].node.is_none() && !self.week.stopped.contains_key(&m) && !self.week.removed.contains_key(&m)
    }

    fn is_warm(&self, m: usize) -> Option<bool> {
        self.week.inbox.steady_state(m, self.members[m].life, SETTLED_AFTER)
    }

    fn is_open(&self, subject: &About) -> bool {
        self.week.inbox.reporters(subject).next().is_some()
    }

    fn sensor_subject(&self, m: usize) -> About {
        About { sensor: Some(format!("{}:{SENSOR}", self.members[m].id)), ..About::default() }
    }

    fn gateway_subject(&self, m: usize) -> About {
        About { gateway: Some(self.members[m].id.to_string()), ..About::default() }
    }

    fn region_subject(&self, m: usize) -> About {
        About { other_region: Some(self.members[m].params.region.to_string()), ..About::default() }
    }
}
