//! The receivers of a week: their hours, their outages, and how a notification reaches them.

use std::collections::BTreeSet;
use std::ops::Range;

use super::rules::{DUTY, MANAGER, OFFICE};
use super::{HOUR, ROUND, SECOND, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::state::Cluster;
use crate::oracles::inbox::Inbox;
use crate::queue::SimEvent;
use sensorctl_core::data::alarm::about::About;
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::alarm::state::Alarm;
use sensorctl_core::interface::event::{Command, Event};

const OFFICE_HOURS: Range<u64> = 8 * HOUR..18 * HOUR;
/// Each receiver, and the gateways of the hub that send to it. The only gateway of a hub sends to all.
pub(super) const RECEIVERS: [(&str, Range<usize>); 3] = [(DUTY, 0..2), (OFFICE, 0..2), (MANAGER, 1..3)];

/// The longest backlog about a subject: an end, a summary for each of four causes, and the newest start and end.
const BACKLOG_MAX: u64 = 7;
/// A backlog has ended once none of its notifications has arrived for this long.
const BACKLOG_PAUSE_MAX: u64 = 4 * ROUND;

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
        now < (times.end + BACKLOG_PAUSE_MAX).min(times.start + 2 * BACKLOG_MAX * ROUND)
    }

    fn is_down(&self, receiver: &str) -> bool {
        let is_affected = receiver == DUTY || (receiver == MANAGER && self.week.is_manager_down_too);
        is_affected && self.queue.now() <= self.week.duty_down_until
    }

    /// Tells a gateway whether the office is closed, as its driver would.
    pub(in crate::cluster) fn report_hours(&mut self, m: usize) {
        let is_closed = office_open_for(self.queue.now()).is_none();
        // A restarted process has forgotten the hours, and gets them again.
        let state = (self.members[m].incarnation, is_closed);
        let sends_to_office = self.members[m].params.alarms.sends.contains(OFFICE);
        if sends_to_office && self.week.off_hours.insert(m, state) != Some(state) {
            let receivers = BTreeSet::from_iter(is_closed.then(|| OFFICE.to_owned()));
            let request = self.request();
            self.ask(m, request, Command::OffHours { receivers });
        }
    }

    /// Gateway `m` sends a notification, and learns the outcome.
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

        self.note_backlog(alarm);
        self.check_notification(m, &region, to, alarm);

        self.queue.after(
            SECOND / 100,
            SimEvent::Notified { member: m, incarnation: self.members[m].incarnation, notification },
        );
    }

    /// Records a notification that is long overdue. It extends the backlog about its subject, or begins a new one.
    fn note_backlog(&mut self, alarm: &Alarm) {
        let now = self.queue.now();
        if alarm.revision_at.is_some_and(|due| due < truth(now.saturating_sub(SETTLED_AFTER))) {
            let times = self.week.backlog.entry(alarm.about.clone()).or_insert(now..now);
            *times = if now < times.end + BACKLOG_PAUSE_MAX { times.start..now } else { now..now };
        }
    }
}
