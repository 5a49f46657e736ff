//! This gateway's incidents, which it keeps on disk (W13).
//!
//! A region's documents may lack what a receiver was sent: an unconfirmed message, one of a former epoch, or one that
//! arrived after newer ones of another sender. They also lack what a branch has found. The gateway lists such incidents
//! until a committed document has merged them.
//!
//! # Rule
//!
//! - **W13** A gateway stores *incidents* in `@incidents`, and lists in `@rules` those that documents may lack, until a
//!   document has their id:
//!   - its last message about each subject and receiver, if the message was unconfirmed, of a former epoch, still
//!     requested when the receiver's hours ended, or sent within 10 s of three failures and not followed by another
//!     within a minute;
//!   - an unconfirmed message that was still unanswered when the gateway stopped;
//!   - the acknowledgements of its branch, except an outpost's;
//!   - the pending and unsent alarms of its branch, unless a broken link can explain them, or W12 covers them.
//!
//!   Every evaluation first merges the incidents, like the alarms of a restored cluster: an alarm rings if it rings on
//!   either side, and receipts, acknowledgements and unsent alarms are combined. Once confirmed, a merged alarm gets a
//!   number, and is sent again unless it is acknowledged. Until then it gets no new receivers if a broken link can
//!   explain it. An alarm that a leader may have ended has no `rang`. Until a document has an acknowledgement, senders
//!   skip that alarm's firing notifications, without a receipt. The evaluator then withdraws the repetitions and
//!   escalations.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerting::branch::{UNCONFIRMED_AFTER, has_evidence, restart_of_subject};
use crate::alerting::episode_log::ByteBudget;
use crate::alerting::{Fact, Inputs, Leadership};
use crate::data::alarm::about::About;
use crate::data::alarm::incident::Incident;
use crate::data::alarm::merge::HANDOVER;
use crate::data::alarm::notification::Notification;
use crate::data::alarm::state::{Alarm, Ending, State};
use crate::data::ledger::epoch::ALARM_SPAN;
use crate::data::state::entry::{VALUE_BYTES_MAX, Value};
use crate::data::system;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecMap;

/// Maximum number of incidents in memory. The disk has the newest ones that fit into an entry.
const INCIDENTS_MAX: usize = 4096;
/// Up to this many incidents, each change is stored at once. Beyond that it waits for the next tick.
const STORED_AT_ONCE_MAX: usize = 32;
/// Maximum total size of the incidents in a report, in bytes.
const LISTED_BYTES_MAX: usize = 32 * 1024;
/// Delay of the request for a possibly superseded notification. A further notification makes it unnecessary.
const NEXT_WITHIN: Duration = Duration::from_secs(60);

/// A region, a rule, its subject, a receiver, and for an unsent alarm the time when it fired.
type IncidentKey = (RegionId, String, About, String, Option<Wall>);

#[derive(Debug, Default)]
pub(super) struct Incidents {
    all: BTreeMap<IncidentKey, Incident>,
    /// Unconfirmed alarms that are being sent. No document has them, so they are stored before the receiver answers.
    in_flight: BTreeMap<IncidentKey, Incident>,
    /// Until when each postponed request waits.
    postponed: BTreeMap<IncidentKey, Mono>,
    /// Since when each region with an open incident has had no live gateway.
    lost_since: BTreeMap<RegionId, Mono>,
    /// The regions whose alarms this gateway repeats and escalates.
    pub lost: BTreeSet<RegionId>,
    /// The last time at which this region had no leader.
    leaderless_at: Mono,
    last_request: u64,
    has_changed: bool,
}

impl Incidents {
    /// Restores the incidents stored before this start.
    pub(crate) fn recall(&mut self, earlier: Vec<Incident>) {
        for incident in earlier {
            self.last_request = self.last_request.max(incident.request.unwrap_or_default());
            self.all.entry(key_of(&incident)).or_insert(Incident { is_region_lost: false, ..incident });
            self.has_changed = true;
        }
    }

    /// Adds an unsent incident, unless it is known and only its value has changed.
    pub(super) fn add(&mut self, incident: Incident) {
        let key = key_of(&incident);
        let state = |Incident { alarm, .. }: &Incident| (alarm.state, alarm.seen, alarm.ended_at);
        if self.all.get(&key).is_none_or(|known| state(known) != state(&incident)) {
            self.all.insert(key, incident);
            self.has_changed = true;
        }
    }

    /// Replaces the unsent incidents of a region.
    pub(super) fn set_unsent(&mut self, region: &RegionId, unsent: Vec<Incident>) {
        let unsent: VecMap<_, _> = unsent.into_iter().map(|incident| (key_of(&incident), incident)).collect();
        let count = self.all.len();
        self.all
            .retain(|key, incident| !incident.is_unanswered || incident.region != *region || unsent.contains_key(key));
        self.has_changed |= self.all.len() < count;

        for incident in unsent.into_values() {
            self.add(incident);
        }
    }

    /// Stores the unconfirmed alarms whose delivery has begun, so that they get their end after a crash.
    pub(super) fn on_sending(&mut self, home: &RegionId, notifications: &[Notification], facts: &mut Vec<Fact>) {
        for notification in notifications {
            let incident = unanswered(home, notification);
            self.in_flight.insert(key_of(&incident), incident);
        }
        if !notifications.is_empty() {
            self.store(facts);
        }
    }

    /// An attempt to send a notification has succeeded or failed.
    pub(super) fn on_attempt_ended(&mut self, home: &RegionId, notification: &Notification) {
        if notification.unconfirmed {
            self.has_changed |= self.in_flight.remove(&key_of(&unanswered(home, notification))).is_some();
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
        self.has_changed |= self.all.remove(&key_of(&unanswered(home, notification))).is_some();
        if ended == Some(Ending::Past) {
            return;
        }

        let is_doubtful = notification.unconfirmed || overtaken_at.is_some();
        let incident = Incident {
            epoch: if is_doubtful { None } else { number.map(|number| number / ALARM_SPAN) },
            // The evaluator of an alarm with a number may have ended it meanwhile.
            may_be_overtaken: is_doubtful && !notification.id.is_empty(),
            is_region_lost: state == State::Ringing
                && notification.region.as_ref().is_some_and(|region| self.lost.contains(region)),
            ..incident_of(home, notification)
        };
        let key = key_of(&incident);

        // An offline site cannot withdraw its request. So this may be a duplicate, whose receipt the site has not
        // recorded either.
        let is_firing_request = notification.region.is_some() && state == State::Ringing;
        let is_unrecorded = self
            .all
            .get(&key)
            .is_some_and(|known| known.epoch.is_none() && known.is_open() && known.alarm.rang == incident.alarm.rang);
        if is_firing_request && !is_doubtful && is_unrecorded {
            return;
        }

        match overtaken_at {
            Some(at) if !notification.unconfirmed => self.postponed.insert(key.clone(), at + NEXT_WITHIN),
            _ => self.postponed.remove(&key),
        };
        if state == State::Ringing || is_doubtful {
            self.all.insert(key, incident);
        } else {
            self.all.remove(&key);
        }

        self.has_changed = true;
        if self.all.len() <= STORED_AT_ONCE_MAX {
            self.store(facts);
        }
    }

    /// Handles a notification that another region withdraws because the receiver's hours have ended. If the
    /// receiver already has the alarm, that region may have missed the receipt, and would hold back the resolution. So
    /// the region is asked to merge the incident.
    pub(crate) fn on_requested_after_hours(&mut self, notification: Notification) {
        let Notification { region: Some(region), to, alarm, .. } = notification else { return };
        if let Some(incident) = self.all.get_mut(&(region, alarm.rule, alarm.about, to, None))
            && incident.alarm.rang == alarm.rang
            && incident.epoch.take().is_some()
        {
            self.has_changed = true;
        }
    }

    /// Requests the merge of each incident until its region's documents record it.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        if inputs.leadership == Leadership::None {
            self.leaderless_at = now.mono;
        }
        self.follow_other_regions(now, inputs);
        self.postponed.retain(|_, until| now.mono < *until);
        self.update_requests(now, inputs);

        let has_expired = !self.all.is_empty() && inputs.entry(inputs.me(), system::INCIDENTS).is_none();
        if self.has_changed || has_expired {
            self.store(facts);
        }
    }

    /// Gives a request to each incident that documents lack, and drops those that are merged and closed.
    fn update_requests(&mut self, now: Now, inputs: &Inputs<'_>) {
        let mut epochs = BTreeMap::new();
        let merged = LazyCell::new(|| last_merged(inputs, inputs.me()));

        self.all.retain(|key, incident| {
            let (region, ..) = key;
            let epoch = *epochs.entry(region.clone()).or_insert_with(|| inputs.cluster.epoch_of(region));
            let is_recorded = incident.epoch.is_some_and(|recorded| recorded >= epoch);
            if is_recorded || self.postponed.contains_key(key) {
                return true;
            }

            if incident.lacks_evidence && has_evidence(inputs, &incident.alarm) {
                incident.lacks_evidence = false;
                incident.alarm.on_subject_restarted(restart_of_subject(inputs, &incident.alarm));
            }
            if incident.lacks_evidence {
                // A gateway that has restarted may not have announced its restart yet.
                let waits = now.mono < self.leaderless_at + HANDOVER;
                self.has_changed |= !waits;
                return waits;
            }

            let last_merged = merged.get(region).copied().unwrap_or_default();
            match incident.request {
                Some(id) if id > last_merged => return true,
                Some(_) => {
                    incident.request = None;
                    incident.epoch = Some(epoch);
                }
                None => {
                    self.last_request = now.wall.as_millis().max(self.last_request.max(last_merged).saturating_add(1));
                    incident.request = Some(self.last_request);
                }
            }
            self.has_changed = true;
            incident.request.is_some() || incident.is_open()
        });
    }

    /// Notes which open incidents of other regions are acknowledged or over there, and whose region is lost (W15).
    fn follow_other_regions(&mut self, now: Now, inputs: &Inputs<'_>) {
        let live = LazyCell::new(|| inputs.live_regions());
        let firing = LazyCell::new(|| firing_by_region(inputs));
        let earlier = std::mem::take(&mut self.lost_since);

        for incident in
            self.all.values_mut().filter(|incident| incident.is_open() && incident.region != inputs.params.region)
        {
            if let Some((written, firing)) = firing.get(&incident.region) {
                let is_acknowledged = firing.get(&(incident.alarm.handle() as u32)).copied();
                let has_ended = is_acknowledged.is_none();
                let seen = incident.alarm.seen;
                incident.alarm.on_region_report(is_acknowledged == Some(true), *written, now.wall);
                self.has_changed |= incident.has_ended != has_ended || incident.alarm.seen != seen;
                incident.has_ended = has_ended;
            }

            if live.contains(&incident.region) {
                incident.is_region_lost = false;
                continue;
            }
            let since = earlier.get(&incident.region).copied().unwrap_or(now.mono);
            self.lost_since.insert(incident.region.clone(), since);
            let has_lasted = incident.is_region_lost || since + UNCONFIRMED_AFTER <= now.mono;
            incident.is_region_lost =
                !incident.has_ended && has_lasted && inputs.cluster.regions(now.wall).contains_key(&incident.region);
        }
    }

    /// The firing alarms that this gateway has sent to a receiver.
    pub(super) fn open_at<'a>(&'a self, receiver: &'a str) -> impl Iterator<Item = &'a Incident> {
        self.all.values().filter(move |incident| incident.receiver == receiver && incident.is_open())
    }

    fn listable(&self) -> impl Iterator<Item = &Incident> {
        self.all.values().filter(|incident| incident.request.is_some() || incident.is_region_lost)
    }

    /// The oldest requests of each region, in order, and then its other incidents if it is lost. The limited space is
    /// filled round-robin by region, so that a dead region does not block the others. Returns too how many of a lost
    /// region's alarms did not fit.
    pub(super) fn listed(&self, bytes: usize) -> (Vec<Incident>, u64) {
        let mut listed: Vec<&Incident> = self.listable().collect();
        listed.sort_by_key(|incident| (&incident.region, incident.request.is_none(), incident.request));
        let regions = listed.chunk_by(|a, b| a.region == b.region);
        let mut ranked: Vec<_> = regions.flat_map(|of_region| of_region.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, incident)| (*rank, Reverse(incident.request)));

        let fitting = ByteBudget(LISTED_BYTES_MAX.min(bytes)).fill(ranked.iter().map(|(_, incident)| **incident));
        let omitted = ranked[fitting.len()..].iter().filter(|(_, incident)| incident.is_region_lost).count();
        (fitting, omitted as u64)
    }

    /// The incidents that this gateway has to list, and those that other gateways list, even dead ones. An outpost's
    /// acknowledgements do not count.
    pub(super) fn of_all_gateways<'a>(&self, inputs: &'a Inputs<'_>) -> Vec<(&'a NodeId, Incident)> {
        let mut all: Vec<_> = self.listable().map(|incident| (inputs.me(), incident.clone())).collect();
        for (writer, written, report) in inputs.reports_with("incidents").filter(|(writer, ..)| *writer != inputs.me())
        {
            let is_outpost = inputs.roster.outposts().any(|outpost| outpost == writer);
            let mut was_back = BTreeMap::new();
            for mut incident in report.incidents {
                if is_outpost {
                    incident.alarm.on_listed_by_outpost();
                }
                // A dead sender cannot withdraw its report that a region is lost.
                if incident.is_region_lost && !inputs.is_alive(writer) {
                    let cached = was_back.entry(incident.region.clone());
                    incident.is_region_lost =
                        !*cached.or_insert_with(|| inputs.has_run_since(&incident.region, written));
                }
                all.push((writer, incident));
            }
        }
        all
    }

    /// The acknowledgements that gateways list, and that the documents of their regions lack.
    pub(super) fn unmerged_acknowledgements(&self, inputs: &Inputs<'_>) -> Vec<Incident> {
        let mut listed = self.of_all_gateways(inputs);
        listed.retain(|(_, incident)| incident.receiver.is_empty() && incident.alarm.seen.is_some());

        // A dead gateway goes on listing what has been merged.
        let mut merged = BTreeMap::new();
        listed.retain(|(writer, incident)| {
            let by_region = merged.entry(*writer).or_insert_with(|| last_merged(inputs, writer));
            incident.request > by_region.get(&incident.region).copied()
        });
        listed.into_iter().map(|(_, incident)| incident).collect()
    }

    fn store(&mut self, facts: &mut Vec<Fact>) {
        self.has_changed = false;
        let mut newest: Vec<&Incident> = self.all.values().collect();
        newest.sort_by_key(|incident| Reverse((incident.epoch.is_none(), incident.alarm.rang)));
        let excess: Vec<IncidentKey> = newest.iter().copied().skip(INCIDENTS_MAX).map(key_of).collect();

        // Of two incidents with the same key, `recall` keeps the first.
        let value = Value::of(&ByteBudget(VALUE_BYTES_MAX - "[]".len()).fill(self.in_flight.values().chain(newest)));
        facts.push(Fact::Publish { channel: system::INCIDENTS, value });
        facts.push(Fact::Store);

        for key in excess {
            self.all.remove(&key);
        }
    }
}

fn incident_of(home: &RegionId, notification: &Notification) -> Incident {
    let Notification { region, to, id, alarm, .. } = notification;
    let mut incident = Incident::new(region.as_ref().unwrap_or(home), to, alarm);
    if id.is_empty() {
        incident.alarm.on_reported_unconfirmed();
    }
    incident
}

fn unanswered(home: &RegionId, notification: &Notification) -> Incident {
    Incident { is_unanswered: true, ..incident_of(home, notification) }
}

fn key_of(incident: &Incident) -> IncidentKey {
    let Incident { region, receiver, alarm, is_unanswered, .. } = incident;
    let fired = is_unanswered.then(|| alarm.rang.unwrap_or_default());
    (region.clone(), alarm.rule.clone(), alarm.about.clone(), receiver.clone(), fired)
}

/// The last request of a gateway that a committed document of each region has.
fn last_merged(inputs: &Inputs<'_>, writer: &NodeId) -> BTreeMap<RegionId, u64> {
    let reports = inputs.reports_with("resumed");
    let mut merged: Vec<_> = reports
        .filter_map(|(node, _, report)| Some((*report.resumed.get(writer)?, inputs.info(node)?.region.clone())))
        .collect();
    merged.sort();
    merged.into_iter().map(|(id, region)| (region, id)).collect()
}

/// For the regions that report it, the time of the report, and whether each firing alarm is acknowledged, by its handle.
/// The newest report counts, and that of a live gateway before any other.
fn firing_by_region(inputs: &Inputs<'_>) -> BTreeMap<RegionId, (Wall, BTreeMap<u32, bool>)> {
    let mut reports: Vec<_> = inputs.reports_with("firing").collect();
    reports.sort_by_key(|(node, written, _)| (inputs.is_alive(node), *written));
    reports
        .into_iter()
        .filter_map(|(node, written, report)| {
            Some((inputs.info(node)?.region.clone(), (written, report.firing?.into_iter().collect())))
        })
        .collect()
}
