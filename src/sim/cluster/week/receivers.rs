//! The receivers of a week, and the checks of each notification that one of them gets.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use super::load::{CHANGES_ONLY, REPORT_INTERVAL};
use super::rules::{DUTY, MANAGER, OFFICE, SILENT_FOR};
use super::{CLOCK_ERROR_MAX, HOUR, ROUND, SECOND, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::state::Cluster;
use crate::oracles::OracleResult;
use crate::oracles::alarm_truth::Absence;
use crate::oracles::inbox::Inbox;
use crate::queue::SimEvent;
use sensorctl_core::alarm::about::{About, Cause};
use sensorctl_core::alarm::notification::Notification;
use sensorctl_core::alarm::state::{Alarm, Ending, State};
use sensorctl_core::event::{Command, Event};

const OFFICE_HOURS: Range<u64> = 8 * HOUR..18 * HOUR;
/// Each receiver, and the gateways of the hub that send to it. The only gateway of a hub sends to all.
pub(super) const RECEIVERS: [(&str, Range<usize>); 3] = [(DUTY, 0..2), (OFFICE, 0..2), (MANAGER, 1..3)];

/// The longest backlog about a subject: an end, a summary for each of four causes, and the newest start and end.
const BACKLOG_MAX: u64 = 7;

/// For how long the office has been open. `None` outside its hours.
pub(super) fn office_open_for(now: u64) -> Option<u64> {
    let time_of_day = now % (24 * HOUR);
    OFFICE_HOURS.contains(&time_of_day).then(|| time_of_day - OFFICE_HOURS.start)
}

impl Cluster {
    pub(super) fn inbox(&self, receiver: &str) -> &Inbox {
        &self.week.inboxes[receiver]
    }

    /// Whether the notifications of a gateway can reach a receiver.
    pub(super) fn can_notify(&self, m: usize, receiver: &str) -> bool {
        let mut senders =
            (0..self.members.len()).filter(|sender| self.members[*sender].params.alarms.sends.contains(receiver));
        !self.is_down(receiver) && senders.any(|sender| self.reaches(m, sender))
    }

    /// Whether old notifications about a subject are still arriving. Each takes two rounds, and a receiver that is
    /// behind gets only a few.
    pub(super) fn has_backlog(&self, subject: &About) -> bool {
        let now = self.queue.now();
        let Some(times) = self.week.backlog.get(subject) else { return false };
        now < (times.end + 4 * ROUND).min(times.start + 2 * BACKLOG_MAX * ROUND)
    }

    fn is_down(&self, receiver: &str) -> bool {
        let is_affected = receiver == DUTY || (receiver == MANAGER && self.week.is_manager_down_too);
        is_affected && self.queue.now() <= self.week.duty_down_until
    }

    /// Tells a gateway whether the office is closed, as its driver would.
    pub(in crate::cluster) fn report_hours(&mut self, m: usize) {
        let is_closed = office_open_for(self.queue.now()).is_none();
        let state = (self.members[m].incarnation, is_closed);
        if self.members[m].params.alarms.sends.contains(OFFICE) && self.week.off_hours.insert(m, state) != Some(state) {
            let receivers = BTreeSet::from_iter(is_closed.then(|| OFFICE.to_owned()));
            let request = self.request();
            self.ask(m, request, Command::OffHours { receivers });
        }
    }

    /// A gateway sends to a receiver.
    pub(in crate::cluster) fn notify_receiver(&mut self, m: usize, notification: Box<Notification>) {
        let now = self.queue.now();
        let Notification { to, alarm, .. } = &*notification;
        if self.is_down(to) {
            return self.step(m, Event::Notified { notification, outcome: Err("no route".to_owned()) });
        }

        let region = notification.region.clone().unwrap_or_else(|| self.members[m].params.region.clone());
        let Alarm { about, state, observation, ended, number, .. } = alarm;
        let kind = if notification.unconfirmed { "unconfirmed" } else { "agreed" };
        self.trace.remark(
            now,
            self.members[m].id.as_str(),
            format_args!(
                "sends {kind} {region}:{number:?} to {to}: {about} {state:?} {:?} {:?} {ended:?}",
                observation.cause, observation.value
            ),
        );

        let sensor = (0..self.members.len()).find(|m| self.sensor_subject(*m) == *about);
        if let Some(sensor) = sensor {
            self.check("hours", self.check_hours(to, alarm));
            self.check("silences", self.check_silence(sensor, alarm));
            if to == DUTY {
                self.week.measured.on_notified(sensor, alarm);
            }
        }

        if alarm.news_at.is_some_and(|due| due < truth(now.saturating_sub(SETTLED_AFTER))) {
            let times = self.week.backlog.entry(about.clone()).or_insert(now..now);
            *times = if now < times.end + 4 * ROUND { times.start..now } else { now..now };
        }

        let is_measured = sensor.is_some() || self.week.readers.iter().any(|m| self.device_subject(*m) == *about);
        let inbox = self.week.inboxes.get_mut(to.as_str()).expect("rules name only the receivers of the week");
        let evidence = inbox.on_received(now, &region, alarm, is_measured);
        self.check("all-clear", evidence);
        self.note_absences();
        self.check("cause", self.check_cause(m, alarm));
        self.check("all-clear", self.check_ending(alarm));
        if region == self.members[m].params.region {
            self.check("all-clear", self.check_is_back(alarm));
        }

        self.queue.after(
            SECOND / 100,
            SimEvent::Notified { member: m, incarnation: self.members[m].incarnation, notification },
        );
    }

    /// Fails if a gateway sends an alarm about something that has not happened.
    fn check_cause(&self, sender: usize, alarm: &Alarm) -> OracleResult {
        let kinds = [
            Self::sensor_subject,
            Self::probe_subject,
            Self::device_subject,
            Self::gateway_subject,
            Self::region_subject,
        ];
        let subjects: Vec<usize> =
            (0..self.members.len()).filter(|m| kinds.iter().any(|subject| subject(self, *m) == alarm.about)).collect();
        let witnesses: Vec<usize> = subjects.iter().flat_map(|m| self.region_of(*m)).chain([sender]).collect();

        let ttl = Duration::from_millis(self.members[sender].params.fusion.params().ttl_ms);
        let pause_min = if alarm.observation.cause == Some(Cause::Silent) {
            Duration::from_micros(SILENT_FOR)
        } else if subjects.iter().any(|m| CHANGES_ONLY.contains(m) && self.sensor_subject(*m) == alarm.about) {
            Duration::from_micros(2 * REPORT_INTERVAL)
        } else {
            ttl
        };

        let absence = Absence {
            now: truth(self.queue.now()),
            subjects: &subjects,
            witnesses: &witnesses,
            noticed_within: Duration::from_micros(SETTLED_AFTER),
            pause_min,
        };
        self.oracles.alarms.truth.check_cause(alarm, &absence)
    }

    /// Fails if the office is notified outside its hours. Notifications that were in flight at closing time are
    /// allowed.
    fn check_hours(&self, receiver: &str, alarm: &Alarm) -> OracleResult {
        let now = self.queue.now();
        let is_closed = [now, now - ROUND].into_iter().all(|time| office_open_for(time).is_none());
        let wakes_somebody = alarm.state == State::Ringing || alarm.ended == Some(Ending::Past);
        if receiver == OFFICE && is_closed && wakes_somebody {
            return Err(format!("the office gets an alarm about {} outside its hours", alarm.about));
        }
        Ok(())
    }

    /// Fails if an alarm that fired during a silence is sent before the silence ends, although the region must know of
    /// the silence.
    fn check_silence(&self, m: usize, alarm: &Alarm) -> OracleResult {
        let now = self.queue.now();
        let mut silences =
            self.week.silences.iter().filter(|requested| requested.member == m && now < requested.times.end);
        let is_silenced = silences.any(|requested| {
            let has_fired_since =
                requested.known_since.zip(alarm.rang).is_some_and(|(known, fired)| fired > truth(known));
            has_fired_since && self.oracles.alarms.rules.has_silence(&requested.silence)
        });

        if is_silenced && alarm.state == State::Ringing && !self.has_had_wrong_clock(m) {
            return Err(format!("{} is silenced, and its alarm is sent", alarm.about));
        }
        Ok(())
    }

    /// Fails if an alarm ends because of a removal although nothing was removed, or if a probe's alarm ends without a
    /// new reading.
    fn check_ending(&self, alarm: &Alarm) -> OracleResult {
        let Alarm { about, ended, .. } = alarm;
        let owner = (0..self.members.len()).find(|m| [self.sensor_subject(*m), self.probe_subject(*m)].contains(about));
        let is_unexplained = match ended {
            Some(Ending::RuleRemoved) => true,
            Some(Ending::Gone) => {
                owner.is_some_and(|m| !self.was_replaced(m) && !self.week.acknowledged.contains_key(&m))
            }
            _ => false,
        };
        if is_unexplained {
            return Err(format!("the alarm about {about} ends as {ended:?}, and nothing was removed"));
        }

        let probe = owner.filter(|m| self.probe_subject(*m) == *about).and_then(|m| self.week.probes.get(&m));
        let is_still_silent = probe.is_some_and(|run| truth(run.last.saturating_sub(CLOCK_ERROR_MAX)) < alarm.since);
        if alarm.state == State::Over && ended.is_none() && is_still_silent {
            return Err(format!("{about} is silent, and its alarm is cleared"));
        }
        Ok(())
    }

    /// Whether a gateway has lost a disk, or was removed.
    pub(super) fn was_replaced(&self, m: usize) -> bool {
        self.lost.iter().any(|voter| voter.node == self.members[m].id)
    }

    /// Fails if the hub, whose clocks are right, clears a subject that has been dead since its alarm began.
    fn check_is_back(&self, alarm: &Alarm) -> OracleResult {
        let subjects: Vec<usize> = (0..self.members.len())
            .filter(|m| [self.gateway_subject(*m), self.region_subject(*m)].contains(&alarm.about))
            .collect();
        let are_still_dead = subjects.iter().all(|m| self.is_dead(*m) && truth(self.members[*m].died) < alarm.since);
        if alarm.state == State::Over && !subjects.is_empty() && are_still_dead {
            return Err(format!("{} is dead, and its alarm ends", alarm.about));
        }
        Ok(())
    }
}
