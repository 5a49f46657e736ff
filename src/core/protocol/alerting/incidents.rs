//! The incidents that this gateway has opened at its receivers, which it keeps on disk (W13).
//!
//! A region may lose an alarm that a receiver knows: an unconfirmed one in a restart, an agreed one with its epoch. The sender
//! then asks the region to resume it, so that it ends on evidence like any other. It does the same after a notification that may
//! have arrived after newer ones of another sender.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::alarm::about::About;
use crate::alarm::incident::Incident;
use crate::alarm::judge::{Alarm, Ending, State};
use crate::alarm::post::Notification;
use crate::alerting::listing::Room;
use crate::alerting::{Fact, Inputs};
use crate::id::RegionId;
use crate::ledger::epoch::ALARM_SPAN;
use crate::ledger::rules_report::RulesReport;
use crate::state::entry::{VALUE_BYTES_MAX, Value};
use crate::system;
use crate::time::{Mono, Now};

/// Maximum number of incidents in memory. The disk has the newest ones that fit into an entry.
const INCIDENTS_MAX: usize = 4096;
/// Up to this many, each change is stored at once. Beyond that it waits for the next tick.
const STORED_AT_ONCE_MAX: usize = 32;
/// Maximum total size of the resume requests in a report, in bytes.
const REQUEST_BYTES_MAX: usize = 8 * 1024;
/// Delay of the resume request for a possibly superseded notification. A further notification makes it unnecessary.
const NEXT_WITHIN: Duration = Duration::from_secs(60);

/// A region, a rule, its subject, and a receiver.
type IncidentKey = (RegionId, String, About, String);

#[derive(Debug, Default)]
pub(super) struct Incidents {
    all: BTreeMap<IncidentKey, Incident>,
    /// Unconfirmed alarms that are being sent. No document has them, so they are stored before the receiver answers.
    in_flight: BTreeMap<IncidentKey, Incident>,
    /// Until when each postponed resume request waits.
    postponed: BTreeMap<IncidentKey, Mono>,
    last_request: u64,
    has_changed: bool,
}

impl Incidents {
    /// Restores the incidents stored before this start.
    pub(crate) fn recall(&mut self, earlier: Vec<Incident>) {
        for incident in earlier {
            self.last_request = self.last_request.max(incident.request.unwrap_or_default());
            self.all.entry(key_of(&incident)).or_insert(incident);
            self.has_changed = true;
        }
    }

    /// Stores the unconfirmed alarms whose delivery has begun, so that they get their end after a crash.
    pub(super) fn on_sending(&mut self, home: &RegionId, notifications: &[Notification], facts: &mut Vec<Fact>) {
        for notification in notifications {
            let incident = Incident { is_unanswered: true, ..incident_of(home, notification) };
            self.in_flight.insert(key_of(&incident), incident);
        }
        if !notifications.is_empty() {
            self.store(facts);
        }
    }

    /// An attempt to send a notification has succeeded or failed.
    pub(super) fn on_attempt_ended(&mut self, home: &RegionId, notification: &Notification) {
        if notification.unconfirmed {
            self.has_changed |= self.in_flight.remove(&key_of(&incident_of(home, notification))).is_some();
        }
    }

    /// Records that a receiver has got a notification. `home` is this gateway's region. `overtaken_at` is the current
    /// time if another sender may already have delivered a newer notification.
    pub(super) fn on_sent(
        &mut self,
        home: &RegionId,
        notification: &Notification,
        overtaken_at: Option<Mono>,
        facts: &mut Vec<Fact>,
    ) {
        let Alarm { state, number, ended, .. } = notification.alarm;
        if ended == Some(Ending::Past) {
            return;
        }
        let is_doubtful = notification.unconfirmed || overtaken_at.is_some();
        let incident = Incident {
            epoch: if is_doubtful { None } else { number.map(|number| number / ALARM_SPAN) },
            may_be_overtaken: overtaken_at.is_some() && !notification.unconfirmed,
            ..incident_of(home, notification)
        };
        // An offline site cannot withdraw its request. So this may be a duplicate, whose receipt the site has not
        // recorded either.
        let is_unnoted = |known: &Incident| known.epoch.is_none() && known.alarm == incident.alarm;
        if notification.region.is_some()
            && !is_doubtful
            && state == State::Ringing
            && self.all.get(&key_of(&incident)).is_some_and(is_unnoted)
        {
            return;
        }
        match overtaken_at {
            Some(at) if !notification.unconfirmed => self.postponed.insert(key_of(&incident), at + NEXT_WITHIN),
            _ => self.postponed.remove(&key_of(&incident)),
        };
        if state == State::Ringing || is_doubtful {
            self.all.insert(key_of(&incident), incident);
        } else {
            self.all.remove(&key_of(&incident));
        }
        self.has_changed = true;
        if self.all.len() <= STORED_AT_ONCE_MAX {
            self.store(facts);
        }
    }

    /// Handles a notification that another region withdraws because the receiver's hours have ended. If the
    /// receiver already has the alarm, that region may have missed the receipt, and would hold back the resolution. So
    /// the region is asked to resume the incident.
    pub(crate) fn on_requested_after_hours(&mut self, notification: Notification) {
        let Notification { region: Some(region), to, alarm, .. } = notification else { return };
        if let Some(incident) = self.all.get_mut(&(region, alarm.rule, alarm.about, to))
            && incident.alarm.rang == alarm.rang
            && incident.epoch.take().is_some()
        {
            self.has_changed = true;
        }
    }

    /// Requests the resumption of each incident until its region's documents record it.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        let mut epochs = BTreeMap::new();
        let mut confirmed = BTreeMap::new();
        self.postponed.retain(|_, until| now.mono < *until);
        self.all.retain(|key, incident| {
            let (region, ..) = key;
            let epoch = *epochs.entry(region.clone()).or_insert_with(|| inputs.cluster.epoch_of(region));
            if incident.epoch >= Some(epoch) || self.postponed.contains_key(key) {
                return true;
            }
            let resumed = *confirmed.entry(region.clone()).or_insert_with(|| last_resumed(inputs, region));
            match incident.request {
                Some(id) if id > resumed => return true,
                Some(_) => {
                    incident.request = None;
                    incident.epoch = Some(epoch);
                }
                None => {
                    self.last_request = now.wall.as_millis().max(self.last_request.max(resumed).saturating_add(1));
                    incident.request = Some(self.last_request);
                }
            }
            self.has_changed = true;
            incident.request.is_some() || (incident.alarm.state == State::Ringing && !incident.is_unanswered)
        });
        let has_expired = !self.all.is_empty() && inputs.entry(inputs.me(), system::INCIDENTS).is_none();
        if self.has_changed || has_expired {
            self.store(facts);
        }
    }

    /// The firing alarms that this gateway has sent to a receiver.
    pub(super) fn open_at<'a>(&'a self, receiver: &'a str) -> impl Iterator<Item = &'a Incident> {
        self.all.values().filter(move |it| it.receiver == receiver && it.alarm.state == State::Ringing)
    }

    /// The oldest resume requests of each region, in order. The limited space is filled round-robin by region, so that
    /// a dead region does not block the others.
    pub(super) fn requests(&self) -> Vec<Incident> {
        let mut requested: Vec<&Incident> = self.all.values().filter(|it| it.request.is_some()).collect();
        requested.sort_by_key(|it| (&it.region, it.request));
        let regions = requested.chunk_by(|a, b| a.region == b.region);
        let mut ranked: Vec<_> = regions.flat_map(|of_region| of_region.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, it)| (*rank, Reverse(it.request)));
        Room(REQUEST_BYTES_MAX).fill(ranked.into_iter().map(|(_, it)| *it))
    }

    fn store(&mut self, facts: &mut Vec<Fact>) {
        self.has_changed = false;
        let mut newest: Vec<&Incident> = self.all.values().collect();
        newest.sort_by_key(|it| Reverse((it.epoch.is_none(), it.alarm.rang)));
        let excess: Vec<IncidentKey> = newest.iter().skip(INCIDENTS_MAX).map(|it| key_of(it)).collect();
        // Of two incidents with the same key, `recall` keeps the first.
        let value = Value::of(&Room(VALUE_BYTES_MAX - "[]".len()).fill(self.in_flight.values().chain(newest)));
        facts.push(Fact::Publish { channel: system::INCIDENTS, value });
        facts.push(Fact::Store);
        for key in excess {
            self.all.remove(&key);
        }
    }
}

fn incident_of(home: &RegionId, notification: &Notification) -> Incident {
    let Alarm { rule, about, state, since, sight, rang, severity, evidence, news, number, episode, .. } =
        notification.alarm.clone();
    // Repeats of a firing alarm are the same incident.
    let news = if state == State::Ringing { 0 } else { news };
    Incident {
        region: notification.region.as_ref().unwrap_or(home).clone(),
        receiver: notification.to.clone(),
        alarm: Alarm {
            rule,
            about,
            state,
            since,
            sight,
            rang,
            severity,
            evidence,
            news,
            number,
            episode,
            ..Alarm::default()
        },
        epoch: None,
        may_be_overtaken: false,
        is_unanswered: false,
        request: None,
    }
}

fn key_of(incident: &Incident) -> IncidentKey {
    let Incident { region, receiver, alarm, .. } = incident;
    (region.clone(), alarm.rule.clone(), alarm.about.clone(), receiver.clone())
}

/// The last request of this gateway that a committed document of a region has.
fn last_resumed(inputs: &Inputs<'_>, region: &RegionId) -> u64 {
    let reports = inputs.replica.system_values::<RulesReport>();
    let resumed = reports.filter_map(|(node, report)| Some((node, *report.resumed.get(inputs.me())?)));
    let in_region = resumed.filter(|(node, _)| inputs.info(node).is_some_and(|info| info.region == *region));
    in_region.map(|(_, id)| id).max().unwrap_or_default()
}
