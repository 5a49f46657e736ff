//! Checks the alarm guarantees: compares the notifications received with the actual dead gateways and overheated
//! sensors.

use super::load::{DEVICE, DEVICE_INDEX, PROBE, SENSOR};
use super::receivers::{RECEIVERS, office_open_for};
use super::rules::{ACKNOWLEDGED_FOR, DUTY, ESCALATE_AFTER, MANAGER, OFFICE, REPEAT, SILENT_FOR};
use super::{CHECK_INTERVAL, CLOCK_ERROR_MAX, MINUTE, SECOND, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::state::Cluster;
use crate::oracles::OracleResult;
use sensorctl_core::data::alarm::about::{About, Cause};
use sensorctl_core::data::alarm::state::Alarm;

/// An excursion of this length must be notified: twice the rule's delay, and an election.
const EXCURSION_MIN: u64 = 60 * MINUTE;

impl Cluster {
    /// Checks all alarm guarantees. Called when no fault has begun or ended for a while.
    pub(super) fn check_alarms(&mut self) {
        for m in 0..self.members.len() {
            self.check("notified", self.check_sensor(m));
            self.check("late readings", self.check_uploads(m));
            self.check("hours", self.check_office(m));
            self.check("repeated", self.check_repeated(m));
            self.check("escalated", self.check_escalated(m));
            self.check("silent", self.check_probe(m));
            self.check("lost", self.check_lost(m));
            self.check("resolved", self.check_resolved(m));
            let heartbeat = self.check_heartbeat(m);
            self.check("heartbeat", heartbeat);
        }
        self.check("two readers", self.check_device());
    }

    /// Checks that a device has one alarm while it is too warm and any of its readers runs, and none otherwise.
    fn check_device(&self) -> OracleResult {
        let [first, second] = self.week.readers[..] else { return Ok(()) };
        let subjects = [first, second].map(|m| self.device_subject(m));
        if subjects.iter().any(|subject| self.has_backlog(subject)) {
            return Ok(());
        }

        let open = subjects.iter().filter(|subject| self.is_open(DUTY, subject)).count();
        let is_whole = self.is_whole(first) && self.is_whole(0);
        match self.week.measured.steady_state(DEVICE_INDEX, 0, SETTLED_AFTER) {
            Some(true) if open == 0 && [first, second].into_iter().any(|m| self.can_notify(m, DUTY)) => {
                Err("the device is too warm, and the receiver has no open alarm".to_owned())
            }
            Some(true) if open > 1 && is_whole => Err("the receiver has two alarms about one device".to_owned()),
            Some(false) if open > 0 && is_whole => Err("the device is well, and has an open alarm".to_owned()),
            _ => Ok(()),
        }
    }

    /// Whether all gateways of a gateway's region reach the hub and the receiver on duty.
    fn is_whole(&self, m: usize) -> bool {
        self.region_of(m).into_iter().all(|other| self.can_notify(other, DUTY) && self.reaches(other, 0))
    }

    fn check_sensor(&self, m: usize) -> OracleResult {
        let subject = self.sensor_subject(m);
        if !self.can_notify(m, DUTY)
            || self.is_open(DUTY, &subject)
            || self.may_be_silenced(m)
            || self.has_backlog(&subject)
        {
            return Ok(());
        }

        if self.is_warm(m) == Some(true) {
            return Err(format!("{subject} is too warm, and the receiver has no open alarm"));
        }
        // Check only gateways in a majority: a minority may lack the checkpoint that records the excursion.
        match self.week.measured.missed(m, EXCURSION_MIN) {
            Some(from) if self.has_majority(m) => {
                Err(format!("{subject} was too warm from {} s on, and the receiver has not heard of it", from / SECOND))
            }
            _ => Ok(()),
        }
    }

    fn check_uploads(&self, m: usize) -> OracleResult {
        let subject = self.sensor_subject(m);
        // An open alarm about the limit covers the time since its start, as it does once it has ended (W12).
        let is_covered = |from: u64| {
            let mut open = self.inbox(DUTY).open(&subject);
            open.any(|(_, alarm, _)| alarm.observation.cause == Some(Cause::Above) && alarm.since <= truth(from))
        };
        match self.week.measured.missed_upload(m, self.queue.now() - SETTLED_AFTER) {
            Some(from) if self.can_notify(m, DUTY) && self.has_majority(m) && !is_covered(from) => Err(format!(
                "late readings of {subject} are too warm from {} s on, and nobody is notified",
                from / SECOND
            )),
            _ => Ok(()),
        }
    }

    /// Checks that the office receiver is notified of unacknowledged alarms that are still firing when its hours begin.
    fn check_office(&self, m: usize) -> OracleResult {
        let subject = self.sensor_subject(m);
        let now = self.queue.now();
        let is_acknowledged =
            self.week.acknowledged.get(&m).is_some_and(|at| now < at + ACKNOWLEDGED_FOR + self.delay_max(m));
        let is_office_open = office_open_for(now).is_some_and(|time| time >= SETTLED_AFTER);
        let is_due = is_office_open && self.must_fire_for(m, 0) && !is_acknowledged;

        if is_due && self.can_notify(m, OFFICE) && !self.is_open(OFFICE, &subject) && !self.has_backlog(&subject) {
            return Err(format!("{subject} is too warm, and the office has no open alarm during its hours"));
        }
        Ok(())
    }

    fn check_repeated(&self, m: usize) -> OracleResult {
        let subject = self.sensor_subject(m);
        let last = self.inbox(DUTY).open(&subject).map(|(_, _, received)| received).max();
        let is_overdue = last.is_some_and(|last| last + REPEAT + self.delay_max(m) < self.queue.now());
        if is_overdue && self.can_notify(m, DUTY) && self.is_unattended_for(m, REPEAT) {
            return Err(format!("{subject} is too warm, and its alarm is not repeated"));
        }
        Ok(())
    }

    fn check_escalated(&self, m: usize) -> OracleResult {
        let subject = self.sensor_subject(m);
        if self.can_notify(m, MANAGER) && self.is_unattended_for(m, ESCALATE_AFTER) && !self.is_open(MANAGER, &subject)
        {
            return Err(format!("{subject} is too warm, and its alarm does not escalate"));
        }
        Ok(())
    }

    /// Whether a sensor has been too warm and not silenced for this long, and for the time that a notification may take.
    fn must_fire_for(&self, m: usize, length: u64) -> bool {
        let length = length + SETTLED_AFTER;
        self.week.measured.steady_state(m, self.members[m].incarnation, length) == Some(true)
            && self.last_silence(m).is_none_or(|until| until + length < self.queue.now())
    }

    /// Whether an alarm must have fired for this long without a valid acknowledgement, and without any new fault.
    fn is_unattended_for(&self, m: usize, length: u64) -> bool {
        let length = length + self.delay_max(m);
        let since = self.queue.now().saturating_sub(length);
        self.must_fire_for(m, length)
            && self.week.changed < since
            && self.week.acknowledged.get(&m).is_none_or(|at| at + ACKNOWLEDGED_FOR < since)
    }

    /// The maximum delay of a timer in this gateway's region.
    fn delay_max(&self, m: usize) -> u64 {
        SETTLED_AFTER + if self.has_had_wrong_clock(m) { CLOCK_ERROR_MAX } else { 0 }
    }

    fn check_probe(&self, m: usize) -> OracleResult {
        let subject = self.probe_subject(m);
        let Some(run) = self.week.probes.get(&m) else { return Ok(()) };
        let is_silent = run.last + SILENT_FOR + self.delay_max(m) < self.queue.now();
        if is_silent && self.can_notify(m, DUTY) && self.has_majority(m) && !self.is_open(DUTY, &subject) {
            return Err(format!(
                "{subject} is silent since {} s, and the receiver has no open alarm",
                run.last / SECOND
            ));
        }
        Ok(())
    }

    fn check_lost(&self, m: usize) -> OracleResult {
        let region = self.region_of(m);
        let hub_reports = self.region_of(0).into_iter().any(|hub| self.can_notify(hub, DUTY) && self.has_majority(hub));
        let is_site_lost = hub_reports && region.iter().all(|other| self.is_dead(*other));

        // A replacement that has never reached its cluster is not reported as missing.
        let has_joined = self.members[m].disk.store().cluster.is_some();
        // When a site is lost, the hub reports only its voters. A replacement gateway may have no vote yet.
        let is_founder = !self.was_replaced(m) && !self.is_outpost(m);
        let is_reported_by_hub = is_site_lost && is_founder;
        let is_reported_by_region = self.is_dead(m) && region.iter().any(|other| self.can_notify(*other, DUTY));
        let is_gateway_lost = has_joined && (is_reported_by_hub || is_reported_by_region);

        for (subject, is_lost) in [(self.gateway_subject(m), is_gateway_lost), (self.region_subject(m), is_site_lost)] {
            if is_lost && !self.is_open(DUTY, &subject) && !self.has_backlog(&subject) {
                return Err(format!("{subject} is dead, and the receiver has no open alarm"));
            }
        }
        Ok(())
    }

    /// Fails if a receiver was not notified that an alarm has resolved.
    fn check_resolved(&self, m: usize) -> OracleResult {
        if !self.is_whole(m) || !self.is_whole(0) {
            return Ok(());
        }

        let sensor = (self.is_warm(m) == Some(false)).then(|| self.sensor_subject(m));
        let probe_works =
            self.week.probes.get(&m).is_some_and(|run| {
                run.first + SETTLED_AFTER <= run.last && self.queue.now() < run.last + SETTLED_AFTER
            });
        let probe = probe_works.then(|| self.probe_subject(m));

        for subject in [self.gateway_subject(m), self.region_subject(m)].into_iter().chain(sensor).chain(probe) {
            if self.has_backlog(&subject) {
                continue;
            }
            let is_catching_up = self.is_office_catching_up();
            for (receiver, _) in RECEIVERS.into_iter().filter(|(name, _)| *name != OFFICE || !is_catching_up) {
                for (region, alarm, _) in self.inbox(receiver).open(&subject) {
                    let reporter = self.members.iter().position(|member| member.params.region == *region);
                    if reporter.is_some_and(|reporter| self.is_whole(reporter)) && !self.awaits_report(m, alarm) {
                        return Err(format!("{subject} is well, and {receiver} has an open alarm of {region}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether an alarm lacks the value of a sensor that reports only changes, and that has not reported since. After its
    /// gateway was lost, its former reading counts no more (W17).
    fn awaits_report(&self, m: usize, alarm: &Alarm) -> bool {
        let lacks_value = alarm.about == self.sensor_subject(m) && alarm.observation.cause == Some(Cause::CannotTell);
        let is_due = |at: u64| alarm.since <= truth(at) && at + SETTLED_AFTER <= self.queue.now();
        lacks_value && self.week.reported.get(&m).is_some_and(|(at, _)| !is_due(*at))
    }

    /// Checks that a hub gateway's heartbeat stops while an alarm reaches nobody, and continues otherwise.
    fn check_heartbeat(&mut self, m: usize) -> OracleResult {
        let now = self.queue.now();
        let member = &self.members[m];
        let Some(node) = member.node.as_ref() else { return Ok(()) };
        if !self.region_of(0).contains(&m) {
            return Ok(());
        }

        let is_heard = |other| RECEIVERS.iter().any(|(to, _)| self.is_open(to, &self.sensor_subject(other)));
        let mut reached = (0..self.members.len()).filter(|other| self.reaches(m, *other));
        let unheard = reached.find(|other| self.must_fire_for(*other, 0) && !is_heard(*other));
        // A checkpoint at the start of a round has the stamp of an earlier one, since the clock's watermark is not on
        // disk yet.
        let beats = node.keeps_guarantees(truth(now - 2 * CHECK_INTERVAL));
        if beats && let Some(other) = unheard {
            return Err(format!(
                "the heartbeat of {} goes on while {} cannot deliver",
                member.id, self.members[other].id
            ));
        }

        // This scenario lengthens the timers, so a notification in flight may take longer than the heartbeat allows.
        if beats
            || unheard.is_some()
            || !self.is_connected()
            || !self.can_notify(m, DUTY)
            || self.is_office_catching_up()
        {
            self.week.without_heartbeat.remove(&m);
            return Ok(());
        }

        let since = *self.week.without_heartbeat.entry(m).or_insert(now);
        if since.max(self.week.changed + SETTLED_AFTER) + SETTLED_AFTER <= now {
            return Err(format!("all is well, and {} sends no heartbeat", member.id));
        }
        Ok(())
    }

    /// Whether the office has opened recently, and may still be receiving its backlog of notifications one by one.
    fn is_office_catching_up(&self) -> bool {
        office_open_for(self.queue.now()).is_some_and(|time| time < 2 * SETTLED_AFTER)
    }

    /// Whether a gateway is down without having been removed.
    pub(super) fn is_dead(&self, m: usize) -> bool {
        self.members[m].node.is_none() && !self.week.removed.contains_key(&m)
    }

    fn is_warm(&self, m: usize) -> Option<bool> {
        self.week.measured.steady_state(m, self.members[m].incarnation, SETTLED_AFTER)
    }

    fn is_open(&self, receiver: &str, subject: &About) -> bool {
        self.inbox(receiver).open(subject).next().is_some()
    }

    pub(super) fn sensor_subject(&self, m: usize) -> About {
        About { sensor: Some(format!("{}:{SENSOR}", self.members[m].id)), ..About::default() }
    }

    pub(super) fn device_subject(&self, m: usize) -> About {
        About { sensor: Some(format!("{}:{DEVICE}", self.members[m].id)), ..About::default() }
    }

    pub(super) fn probe_subject(&self, m: usize) -> About {
        About { sensor: Some(format!("{}:{PROBE}", self.members[m].id)), ..About::default() }
    }

    pub(super) fn gateway_subject(&self, m: usize) -> About {
        About { gateway: Some(self.members[m].id.to_string()), ..About::default() }
    }

    pub(super) fn region_subject(&self, m: usize) -> About {
        About { other_region: Some(self.members[m].params.region.to_string()), ..About::default() }
    }
}
