//! The checks of each notification that a receiver gets in a week.

use std::time::Duration;

use super::load::{CHANGES_ONLY, REPORT_INTERVAL};
use super::receivers::office_open_for;
use super::rules::{DUTY, OFFICE, SILENT_FOR};
use super::{CLOCK_ERROR_MAX, ROUND, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::state::Cluster;
use crate::oracles::OracleResult;
use crate::oracles::alarm_truth::Absence;
use sensorctl_core::data::alarm::about::Cause;
use sensorctl_core::data::alarm::state::{Alarm, Ending, State};
use sensorctl_values::id::RegionId;

impl Cluster {
    /// Puts an alarm of `region` into the inbox of the receiver `to`, and checks that it was right to send it.
    pub(super) fn check_notification(&mut self, sender: usize, region: &RegionId, to: &str, alarm: &Alarm) {
        let sensor_owner = (0..self.members.len()).find(|m| self.sensor_subject(*m) == alarm.about);
        if let Some(owner) = sensor_owner {
            self.check("hours", self.check_hours(to, alarm));
            self.check("silences", self.check_silence(owner, alarm));
            if to == DUTY {
                self.week.measured.on_notified(owner, alarm);
            }
        }

        let is_measured =
            sensor_owner.is_some() || self.week.readers.iter().any(|m| self.device_subject(*m) == alarm.about);
        let now = self.queue.now();
        let inbox = self.week.inboxes.get_mut(to).expect("rules name only the receivers of the week");
        let evidence = inbox.on_received(now, region, alarm, is_measured);
        self.check("all-clear", evidence);

        self.note_absences();
        self.check("cause", self.check_cause(sender, alarm));
        self.check("all-clear", self.check_ending(alarm));
        if *region == self.members[sender].params.region {
            self.check("all-clear", self.check_is_back(alarm));
        }
    }

    /// Fails if a gateway sends an alarm about something that has not happened.
    fn check_cause(&self, sender: usize, alarm: &Alarm) -> OracleResult {
        // The gateways that the alarm is about, and all that may have seen them fail.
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

        // The shortest pause between readings that justifies this alarm.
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
    fn check_silence(&self, owner: usize, alarm: &Alarm) -> OracleResult {
        let now = self.queue.now();
        let mut silences =
            self.week.silences.iter().filter(|requested| requested.member == owner && now < requested.times.end);
        let is_silenced = silences.any(|requested| {
            let has_fired_since =
                requested.known_since.zip(alarm.rang).is_some_and(|(known, fired)| fired > truth(known));
            has_fired_since && self.oracles.alarms.rules.has_silence(&requested.silence)
        });

        if is_silenced && alarm.state == State::Ringing && !self.has_had_wrong_clock(owner) {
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
