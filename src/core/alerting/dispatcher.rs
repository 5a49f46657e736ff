//! Sends the notifications that are assigned to this gateway, publishes receipts for them, and passes on those that are
//! assigned to gateways of other regions (W4, W5).
//!
//! Invariant: a notification is due until there is a receipt or an acknowledgement, however old it is.
//!
//! # Rules
//!
//! - **W4** The document names a gateway for each message. That gateway sends it on commit, unless it started later,
//!   and publishes a receipt in `@told`, which the next document records.
//! - **W5** If that gateway is dead, the leader names another; after a leader's clean shutdown, its successor first
//!   waits for its receipts. If no gateway of the region has the `[[send]]`, the leader asks a gateway of another
//!   region through `@tell` after the commit; such requests outlast its shutdown. For this purpose, every sender's
//!   `@node` reaches all regions.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerting::branch::Branch;
use crate::alerting::incidents::Incidents;
use crate::alerting::receivers::Receivers;
use crate::alerting::{Fact, Inputs, Leadership};
use crate::data::alarm::incident::Incident;
use crate::data::alarm::notification::{DELEGATED_MAX, Delegations, Notification};
use crate::data::alarm::receipt::{Receipt, Receipts};
use crate::data::alarm::state::{Alarms, Ending};
use crate::data::state::entry::Value;
use crate::data::system;
use crate::data::system::LeaderClaim;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use sensorctl_values::id::{Index, NodeId, RegionId};
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::{VecMap, VecSet};

/// A receipt for another region is remembered this long after that region's last request, since its next leader may ask
/// again.
const RECEIPT_RETAINED: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of retained receipts for other regions.
const RETAINED_MAX: usize = 4096;
/// Up to this many receipts are published one by one. More wait for the next tick, so that the cost of an alarm storm
/// stays linear.
const PUBLISHED_AT_ONCE_MAX: usize = 32;
/// Requests of other regions wait this long after a start. Their leader may have seen this gateway die, and be about to
/// name another sender.
const START_DELAY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Dispatcher {
    /// The newest document that was committed before this start, once that is known.
    index_at_start: Option<Option<Index>>,
    first_tick: Option<Mono>,
    /// A gateway that shuts down leaves its requests in place, since its region may have no next leader to repeat them.
    pub is_stopping: bool,
    in_flight: BTreeSet<DeliveryId>,
    /// In-flight deliveries whose receiver was reported as failing.
    retried: BTreeSet<DeliveryId>,
    receipts: BTreeMap<DeliveryId, StoredReceipt>,
    /// The receipts that the alarm's region has not recorded yet.
    unrecorded: BTreeSet<DeliveryId>,
    pub receivers: Receivers,
    /// Whether a firing alarm of another region is waiting for a failing receiver, while no gateway of that region runs
    /// to report this.
    pub has_undelivered_request: bool,
    /// Firing alarms of other regions that were requested at the last tick, or have been sent since.
    recent_requests: Vec<Notification>,
    /// The recent requests whose receiver's hours have ended, for the caller to take. Their region withdraws a request
    /// whether or not it has the receipt.
    pub requested_after_hours: Vec<Notification>,
    /// Unconfirmed firing alarms whose delivery has begun, for the caller to take.
    pub started_unconfirmed: Vec<Notification>,
}

/// One alarm and one of its receivers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DeliveryId {
    is_unconfirmed: bool,
    region: Option<RegionId>,
    number: u64,
    receiver: String,
}

#[derive(Debug)]
struct StoredReceipt {
    receipt: Receipt,
    /// The last time at which the alarm's region had not recorded the receipt.
    last_needed: Option<Mono>,
}

impl DeliveryId {
    fn of(notification: &Notification) -> Self {
        Self {
            is_unconfirmed: notification.unconfirmed,
            region: notification.region.clone(),
            number: notification.alarm.number.unwrap_or_default(),
            receiver: notification.to.clone(),
        }
    }
}

impl Dispatcher {
    /// Sends what is due. `branch` is this gateway's table while there is no leader.
    pub(super) fn tick(
        &mut self,
        cx: &mut Cx<'_>,
        inputs: &Inputs<'_>,
        branch: Option<&Branch>,
        incidents: &Incidents,
        of_lost_regions: Vec<Notification>,
        facts: &mut Vec<Fact>,
    ) {
        // While the newest document is from before our start, its notifications may have been sent already.
        let index_at_start = *self.index_at_start.get_or_insert(inputs.index);
        let is_current = inputs.index.is_some_and(|index| index_at_start.is_none_or(|at_start| at_start < index));
        let is_starting = cx.now.mono < *self.first_tick.get_or_insert(cx.now.mono) + START_DELAY;
        self.receivers.review(inputs);

        let (mut own, remote) = due(inputs, branch, is_current);
        if !self.is_stopping {
            request_remote(inputs, remote, facts);
        }

        // A hub that has lost its store gets no document, and its sites still need it as their sender.
        let lacks_ledger = inputs.index.is_none() && inputs.leadership == Leadership::None;
        if !is_current && branch.is_none() && !lacks_ledger {
            // In an idle region, the next document may be a minute away.
            if inputs.leadership == Leadership::Own && !inputs.params.alarms.sends.is_empty() {
                facts.push(Fact::CheckpointSoon);
            }
            return;
        }

        own.extend(requested_of_us(inputs).into_iter().chain(of_lost_regions));
        self.update_receipts(cx.now.mono, inputs, &own);
        self.publish_receipts(inputs, facts);
        self.find_requested_after_hours(&own);

        // Notifications of acknowledged alarms are skipped without a receipt. Their region withdraws them when it
        // merges the acknowledgement, or requests them again.
        let acknowledgements = LazyCell::new(|| incidents.unmerged_acknowledgements(inputs));
        own.retain(|notification| !is_acknowledged_since(inputs, notification, &acknowledgements, cx.now.wall));
        self.has_undelivered_request = self.fails_for_lost_region(inputs, &own);

        for notification in own {
            if !is_starting || notification.region.is_none() {
                self.send(cx, notification);
            }
        }
    }

    /// Whether a firing alarm of a region without a live gateway waits for a failing receiver.
    fn fails_for_lost_region(&self, inputs: &Inputs<'_>, due: &[Notification]) -> bool {
        let requests = due.iter().filter(|notification| is_firing_request(notification));
        let undelivered = requests.filter(|request| self.receivers.is_reported(&request.to) && !self.is_sent(request));
        let regions: BTreeSet<&RegionId> = undelivered.filter_map(|request| request.region.as_ref()).collect();
        !regions.is_empty() && !regions.is_subset(&inputs.live_regions().iter().collect())
    }

    fn find_requested_after_hours(&mut self, due: &[Notification]) {
        let current = due.iter().filter(|notification| is_firing_request(notification)).cloned().collect();
        let earlier = std::mem::replace(&mut self.recent_requests, current);
        let requests = earlier.iter().chain(&self.recent_requests);
        self.requested_after_hours =
            requests.filter(|request| self.receivers.off_hours.contains(&request.to)).cloned().collect();
    }

    fn is_sent(&self, notification: &Notification) -> bool {
        self.receipts.get(&DeliveryId::of(notification)).is_some_and(|stored| stored.receipt.covers(notification))
    }

    /// Sends a notification, unless that is done or under way, or the receiver takes none now.
    fn send(&mut self, cx: &mut Cx<'_>, notification: Notification) {
        let id = DeliveryId::of(&notification);
        let is_sent = self.is_sent(&notification);
        let is_new_alarm = notification.alarm.is_firing() || notification.alarm.ended == Some(Ending::Past);
        let must_wait = self.receivers.is_waiting(&id.receiver, cx.now.mono)
            || (is_new_alarm && self.receivers.off_hours.contains(&id.receiver));

        if !is_sent && !must_wait && self.in_flight.insert(id.clone()) {
            if self.receivers.was_reported(&id.receiver, cx.now.mono) {
                self.retried.insert(id);
            }
            if notification.unconfirmed && notification.alarm.is_firing() {
                self.started_unconfirmed.push(notification.clone());
            }
            cx.fx.push(Effect::Notify { notification: Box::new(notification) });
        }
    }

    /// Whether the leader may have assigned an in-flight notification to another sender, because this gateway has
    /// failed to reach the receiver.
    pub(crate) fn may_be_overtaken(&self, notification: &Notification) -> bool {
        self.retried.contains(&DeliveryId::of(notification))
    }

    pub(super) fn on_sent(
        &mut self,
        now: Now,
        notification: &Notification,
        outcome: &Result<(), String>,
        facts: &mut Vec<Fact>,
    ) {
        let id = DeliveryId::of(notification);
        self.in_flight.remove(&id);
        self.retried.remove(&id);
        self.receivers.on_outcome(&id.receiver, outcome, now);
        if outcome.is_err() {
            return;
        }

        let receipt = notification.receipt(now.wall, Ok(()));
        self.receipts.insert(id.clone(), StoredReceipt { receipt, last_needed: None });
        // This gateway's own branch takes the receipt directly.
        if id.is_unconfirmed && id.region.is_none() {
            return;
        }

        if is_firing_request(notification) {
            self.recent_requests.push(notification.clone());
        }
        self.unrecorded.insert(id);
        if self.unrecorded.len() <= PUBLISHED_AT_ONCE_MAX || self.in_flight.is_empty() {
            facts.push(Fact::Publish { channel: system::RECEIPTS, value: Value::of(&self.unrecorded_receipts()) });
        }
    }

    /// Restores the receipts that this gateway published before its start.
    pub(crate) fn recall(&mut self, earlier: Receipts) {
        for (is_unconfirmed, receipts) in [(false, earlier.marks), (true, earlier.unconfirmed)] {
            for receipt in receipts {
                let id = DeliveryId {
                    is_unconfirmed,
                    region: receipt.region.clone(),
                    number: receipt.number,
                    receiver: receipt.to.clone(),
                };
                self.receipts.entry(id).or_insert(StoredReceipt { receipt, last_needed: None });
            }
        }
    }

    /// Finds the receipts that their region has not recorded yet, and drops obsolete ones.
    fn update_receipts(&mut self, now: Mono, inputs: &Inputs<'_>, due: &[Notification]) {
        self.unrecorded.clear();
        if self.receipts.is_empty() {
            return;
        }

        let undocumented = due.iter().filter(|notification| notification.unconfirmed || notification.region.is_some());
        let due: VecSet<DeliveryId> = undocumented.map(DeliveryId::of).collect();
        let alarms: VecMap<_, _> = inputs.committed.alarms.iter().map(|alarm| (alarm.number, alarm)).collect();
        let has_room = self.receipts.len() <= RETAINED_MAX;

        self.receipts.retain(|id, stored| {
            let is_unrecorded = match (&id.region, id.is_unconfirmed) {
                (Some(_), _) => due.contains(id),
                (None, true) => return due.contains(id),
                (None, false) => alarms.get(&Some(id.number)).is_some_and(|alarm| stored.receipt.is_new_to(alarm)),
            };
            if is_unrecorded {
                self.unrecorded.insert(id.clone());
                stored.last_needed = Some(now);
                return true;
            }

            let is_recent = now < *stored.last_needed.get_or_insert(now) + RECEIPT_RETAINED;
            id.region.is_some() && !id.is_unconfirmed && has_room && is_recent
        });
    }

    fn publish_receipts(&self, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        // Agreed receipts may stay in the entry. Unconfirmed ones could be misattributed to the next leaderless period.
        if !self.unrecorded.is_empty()
            || inputs.replica.system::<Receipts>(inputs.me()).is_some_and(|published| !published.unconfirmed.is_empty())
        {
            inputs.publish_if_changed(&self.unrecorded_receipts(), facts);
        }
    }

    /// The unrecorded receipts that fit into an entry, the newest first: a site that is cut off records none for a long
    /// time.
    fn unrecorded_receipts(&self) -> Receipts {
        let mut unrecorded: Vec<_> =
            self.unrecorded.iter().filter_map(|id| Some((id, &self.receipts.get(id)?.receipt))).collect();
        unrecorded.sort_by_key(|(_, receipt)| std::cmp::Reverse(receipt.at));
        let fitting = Receipts::first(&unrecorded.iter().map(|(_, receipt)| (*receipt).clone()).collect::<Vec<_>>());

        let mut receipts = Receipts::default();
        for ((id, _), receipt) in unrecorded.into_iter().zip(fitting.marks) {
            if id.is_unconfirmed {
                receipts.unconfirmed.push(receipt);
            } else {
                receipts.marks.push(receipt);
            }
        }
        receipts
    }
}

/// Whether a notification is about a firing alarm of another region.
fn is_firing_request(notification: &Notification) -> bool {
    notification.region.is_some() && notification.alarm.is_on()
}

/// Whether a notification is about a firing alarm, and does not know of an acknowledgement that is still valid.
fn is_acknowledged_since(inputs: &Inputs<'_>, notification: &Notification, given: &[Incident], now: Wall) -> bool {
    let alarm = &notification.alarm;
    let region = notification.region.as_ref().unwrap_or(&inputs.params.region);
    let of_alarm = given.iter().filter(|given| given.region == *region && given.alarm.acknowledges(alarm, now));
    let Some(seen) = of_alarm.filter_map(|given| given.alarm.seen).max() else { return false };
    if !alarm.is_firing() || alarm.seen >= Some(seen) {
        return false;
    }

    let mut table = Alarms { alarms: vec![alarm.clone()], ..Alarms::default() };
    inputs.add_rules(&mut table, region);
    let valid_ms = table.rules_by_name().get(alarm.rule.as_str()).and_then(|rule| rule.seen_for_ms);
    valid_ms.is_none_or(|valid_ms| now < seen + Duration::from_millis(valid_ms))
}

/// The notifications of this region that this gateway sends, and those that it requests of other regions.
fn due(inputs: &Inputs<'_>, branch: Option<&Branch>, is_current: bool) -> (Vec<Notification>, Vec<Notification>) {
    let mut own = Vec::new();
    let mut remote = Vec::new();
    let requests = inputs.has_other_regions && inputs.leadership == Leadership::Own;
    let mut deliveries = inputs.committed.alarms.iter().flat_map(|alarm| alarm.deliveries.values());
    if branch.is_none() && !deliveries.any(|delivery| requests || delivery.by.as_ref() == Some(inputs.me())) {
        return (own, remote);
    }

    let prefix = if inputs.has_other_regions { format!("{}:", inputs.params.region) } else { String::new() };
    // The newest agreed notification of each delivery that a gateway of this region sends, also without a leader.
    let mut agreed = BTreeMap::new();
    for notification in inputs.committed.notifications(&prefix) {
        let is_own = notification.by == *inputs.me();
        if inputs.cluster.is_remote(&notification.by) {
            if inputs.leadership == Leadership::Own {
                remote.push(notification);
            }
        } else if inputs.is_alive(&notification.by) && (is_current || !is_own) {
            if branch.is_some() {
                agreed.insert(DeliveryId::of(&notification), notification.alarm.revision);
            }
            if is_own {
                own.push(notification);
            }
        }
    }

    let Some(branch) = branch else { return (own, remote) };
    for mut notification in branch.alarms.notifications(&prefix) {
        if !branch.is_agreed(&notification.alarm) {
            notification.id.clear();
        } else if agreed
            .get(&DeliveryId::of(&notification))
            .is_some_and(|revision| *revision >= notification.alarm.revision)
        {
            continue;
        }

        notification.unconfirmed = true;
        if notification.by == *inputs.me() {
            own.push(notification);
        } else if branch.requests_remote && inputs.cluster.is_remote(&notification.by) {
            remote.push(notification);
        }
    }
    (own, remote)
}

/// Publishes the notifications that gateways of other regions are to send. The limited slots are filled round-robin by
/// receiver, so that a failing receiver does not block the others.
fn request_remote(inputs: &Inputs<'_>, mut notifications: Vec<Notification>, facts: &mut Vec<Fact>) {
    notifications.sort_by_key(|Notification { alarm, .. }| {
        (std::cmp::Reverse(alarm.severity.unwrap_or_default()), !alarm.is_on())
    });

    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut ranked = Vec::new();
    for notification in notifications {
        let count = counts.entry(notification.to.clone()).or_default();
        *count += 1;
        ranked.push((*count, Notification { region: Some(inputs.params.region.clone()), ..notification }));
    }
    ranked.sort_by_key(|(rank, _)| *rank);

    let first = ranked.into_iter().take(DELEGATED_MAX).map(|(_, notification)| notification);
    let (unconfirmed, notifications) = first.partition(|notification| notification.unconfirmed);
    let mut request = Delegations { notifications, unconfirmed };

    // Do not republish over a metered uplink if only the measured values have changed.
    if let Some(before) = inputs.replica.system::<Delegations>(inputs.me()) {
        let identity = |one: &Notification| {
            (DeliveryId::of(one), one.by.clone(), one.alarm.rang, one.alarm.revision, one.alarm.seen)
        };
        if before.unconfirmed.iter().map(identity).eq(request.unconfirmed.iter().map(identity)) {
            request.unconfirmed = before.unconfirmed;
        }
    }
    inputs.publish_if_changed(&request, facts);
}

/// The notifications that other regions request of this gateway.
fn requested_of_us(inputs: &Inputs<'_>) -> Vec<Notification> {
    if inputs.params.alarms.sends.is_empty() {
        return Vec::new();
    }
    let mut requested = Vec::new();

    for (origin, request) in inputs.replica.system_values::<Delegations>() {
        let region = request.notifications.first().and_then(|notification| notification.region.as_ref());
        if !region.is_some_and(|region| is_superseded(inputs, origin, region)) {
            requested.extend(request.notifications);
        }
        if inputs.is_alive(origin) {
            requested.extend(request.unconfirmed);
        }
    }

    requested.retain(|Notification { by, region, .. }| {
        by == inputs.me() && region.as_ref().is_some_and(|region| *region != inputs.params.region)
    });
    requested
}

/// Whether another gateway has claimed to lead a region in a later term. A leader that has died cannot withdraw its
/// requests, and its claim may expire before they do.
fn is_superseded(inputs: &Inputs<'_>, leader: &NodeId, region: &RegionId) -> bool {
    let term = inputs.replica.system(leader).map(|claim: LeaderClaim| claim.term);
    let is_alive = inputs.is_alive(leader);
    if is_alive && term.is_none() {
        return false;
    }

    // Against a live leader, only live gateways count.
    let claims = inputs.replica.system_values::<LeaderClaim>().filter(|(node, _)| !is_alive || inputs.is_alive(node));
    let mut terms = claims.filter(|(_, claim)| claim.region == *region).map(|(_, claim)| claim.term);
    terms.any(|other| term.is_none_or(|term| term < other))
}
