//! Routing: which receivers an alarm goes to, and which gateway sends to each (W5, W8, W9).
//!
//! Invariant: a receiver whose gateways are offline, or whose hours are unknown, is still due its notifications.
//!
//! # Rule
//!
//! - **W9** A message is undelivered if its sender fails, or it has been due for a minute. The alarm then escalates,
//!   and the leader reports it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::notification::{ReceiverStates, SendFailure};
use crate::data::alarm::rule::Rule;
use crate::data::alarm::state::{Alarm, Alarms, Delivery};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// A notification that has waited this long counts as undelivered, also if no attempt has failed.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);
/// The escalated receivers wait for at most this long until the first ones have an alarm.
const FIRST_RECEIVERS_WITHIN: Duration = Duration::from_secs(10);
/// Maximum length of a receiver's error text stored with each alarm in a document, in characters.
const ALARM_ERROR_CHARS_MAX: usize = 100;

impl Alarms {
    /// Assigns each due notification to the first gateway in `alive` that has the receiver.
    pub fn address(&mut self, alive: &[NodeId]) {
        let newest = self.alarms.iter().filter_map(|alarm| alarm.revision_at).max();
        self.route(alive, &BTreeMap::new(), newest.unwrap_or_default());
    }

    /// Like [`Alarms::address`], but also considers the receiver states that the gateways in `alive` report.
    pub(crate) fn route(&mut self, alive: &[NodeId], reports: &BTreeMap<NodeId, ReceiverStates>, now: Wall) {
        self.route_where(alive, reports, |_, _| true, now);
    }

    /// Like [`Alarms::route`], but an alarm gets only the receivers that `is_due` accepts.
    pub(crate) fn route_where(
        &mut self,
        alive: &[NodeId],
        reports: &BTreeMap<NodeId, ReceiverStates>,
        is_due: impl Fn(&Alarm, &str) -> bool,
        now: Wall,
    ) {
        if self.alarms.iter().all(|alarm| alarm.number.is_none()) {
            return;
        }

        let mut alarms = std::mem::take(&mut self.alarms);
        let senders = Senders::new(&self.configs, alive, reports);
        let rules = self.rules_by_name();

        for alarm in alarms.iter_mut().filter(|alarm| alarm.number.is_some()) {
            let rule = rules.get(alarm.rule.as_str()).map(|rule| (rule, self.receivers_of(rule)));
            if !alarm.is_provisional()
                && let Some((rule, first)) = &rule
            {
                if alarm.needs_attention() {
                    senders.add_receivers(alarm, first, &is_due);
                }
                if update_escalation(alarm, rule, now) {
                    senders.add_receivers(alarm, &rule.escalate, &is_due);
                }
                if alarm.seen.is_some() {
                    // An escalation that was not sent in time is withdrawn, so its receivers get no end either.
                    let is_escalation = |name: &String| rule.escalate.contains(name) && !first.contains(name);
                    alarm.deliveries.retain(|name, delivery| delivery.is_known() || !is_escalation(name));
                }
            }

            senders.assign(alarm, now);

            let Some((rule, first)) = rule else { continue };
            // After a hold an alarm can escalate at once, while the first receivers still get the end of the last one.
            let awaits_first =
                first.iter().filter_map(|name| alarm.deliveries.get(name)).any(|delivery| is_under_way(delivery, now));
            for (name, delivery) in alarm.deliveries.iter_mut().filter(|(name, _)| !first.contains(name)) {
                let must_wait = if rule.escalate.contains(name) {
                    awaits_first && !delivery.is_known() && delivery.due == Some(now)
                } else {
                    // A receiver that was removed gets no notification, unless it is configured again.
                    senders.of(name).is_empty()
                };
                if must_wait {
                    delivery.postpone();
                }
            }
        }
        self.alarms = alarms;
    }

    /// The receivers of a rule before it escalates.
    pub(crate) fn receivers_of(&self, rule: &Rule) -> Vec<String> {
        if !rule.send.is_empty() {
            return rule.send.clone();
        }
        let all: VecSet<&String> = self.configs.values().flat_map(|config| &config.sends).collect();
        let first: Vec<String> = all.into_iter().filter(|name| !rule.escalate.contains(name)).cloned().collect();
        if first.is_empty() { rule.escalate.clone() } else { first }
    }

    /// Whether an unacknowledged alarm fires while no gateway has any receiver.
    pub(crate) fn fires_without_receivers(&self) -> bool {
        self.configs.values().all(|config| config.sends.is_empty()) && self.alarms.iter().any(Alarm::needs_attention)
    }

    /// Whether a firing alarm cannot reach a receiver, and reaches no other.
    pub(crate) fn reaches_nobody(&self, now: Wall) -> bool {
        self.alarms.iter().filter(|alarm| alarm.is_firing() && !alarm.silenced).any(|alarm| {
            let failed: Vec<&String> = undelivered(alarm, now).map(|(to, _)| to).collect();
            let mut others = alarm.deliveries.iter().filter(|(to, _)| !failed.contains(to));
            // A merge may have brought the receipt of an earlier alarm, whose end the receiver has got since.
            !failed.is_empty()
                && !others.any(|(_, delivery)| delivery.revision > 0 || delivery.at.is_some_and(|at| at >= alarm.since))
        })
    }

    /// The receivers that a firing alarm cannot reach, each with the rule of one such alarm.
    pub(crate) fn undelivered(&self, now: Wall) -> BTreeMap<&String, &String> {
        let firing = self.alarms.iter().filter(|alarm| alarm.is_firing() && !alarm.silenced);
        firing.flat_map(|alarm| undelivered(alarm, now).map(|(to, _)| (to, &alarm.rule))).collect()
    }
}

impl Alarm {
    /// Whether the alarm fires, and is neither silenced nor acknowledged.
    fn needs_attention(&self) -> bool {
        self.is_firing() && !self.silenced && self.seen.is_none()
    }
}

/// Whether a receiver is about to hear of an alarm for the first time.
fn is_under_way(delivery: &Delivery, now: Wall) -> bool {
    let is_recent = delivery.due.is_some_and(|due| now < due + FIRST_RECEIVERS_WITHIN);
    is_recent && !delivery.is_known() && delivery.failed.is_none() && delivery.by.is_some()
}

/// The receivers whose notification has failed or is overdue.
fn undelivered(alarm: &Alarm, now: Wall) -> impl Iterator<Item = (&String, &Delivery)> {
    alarm.unsent().filter(move |(_, delivery)| {
        delivery.failed.is_some() || delivery.due.is_some_and(|due| due + OVERDUE_AFTER <= now)
    })
}

/// Starts or stops the alarm's escalation timer. Returns true if the further receivers are due.
fn update_escalation(alarm: &mut Alarm, rule: &Rule, now: Wall) -> bool {
    let is_held = alarm.is_on() && !alarm.held.is_empty();
    if alarm.seen.is_some() || alarm.silenced || is_held {
        alarm.escalates = None;
        return false;
    }
    if !alarm.is_firing() {
        // An alarm that has ended escalates only if a failing receiver has never heard of it.
        return undelivered(alarm, now).any(|(_, delivery)| delivery.revision == 0);
    }

    let from_now = rule.escalate_after_ms.map(|after| now + Duration::from_millis(after));
    // A running timer is kept, but never ends later than a new one would.
    alarm.escalates = alarm.escalates.or(from_now).min(from_now);
    let is_nobody_on_duty = alarm.deliveries.is_empty();
    is_nobody_on_duty || alarm.escalates.is_some_and(|at| at <= now) || undelivered(alarm, now).next().is_some()
}

/// For each receiver the live gateways that have it, in the order of preference.
struct Senders<'a>(BTreeMap<&'a str, Vec<Sender<'a>>>);

struct Sender<'a> {
    node: &'a NodeId,
    is_off_hours: bool,
    failure: Option<&'a SendFailure>,
}

impl<'a> Senders<'a> {
    fn new(
        configs: &'a BTreeMap<NodeId, AlarmConfig>,
        alive: &'a [NodeId],
        reports: &'a BTreeMap<NodeId, ReceiverStates>,
    ) -> Self {
        let mut senders: BTreeMap<&str, Vec<Sender<'_>>> = BTreeMap::new();
        for node in alive {
            let report = reports.get(node);
            for name in configs.get(node).into_iter().flat_map(|config| &config.sends) {
                let is_off_hours = report.is_some_and(|report| report.off_hours.contains(name));
                let failure = report.and_then(|report| report.failing.get(name));
                senders.entry(name).or_default().push(Sender { node, is_off_hours, failure });
            }
        }
        // Gateways may configure different hours for the same receiver. Among gateways that fail to reach it, the one
        // whose last failure is oldest is tried next.
        for list in senders.values_mut() {
            list.sort_by_key(|sender| (sender.is_off_hours, sender.failure.map(|failure| failure.at)));
        }
        Self(senders)
    }

    fn of(&self, receiver: &str) -> &[Sender<'a>] {
        self.0.get(receiver).map_or(&[], Vec::as_slice)
    }

    fn is_off_hours(&self, receiver: &str) -> bool {
        self.of(receiver).first().is_some_and(|best| best.is_off_hours)
    }

    fn add_receivers(&self, alarm: &mut Alarm, receivers: &[String], is_due: impl Fn(&Alarm, &str) -> bool) {
        for name in receivers {
            if !self.is_off_hours(name) && is_due(alarm, name) {
                alarm.deliveries.entry(name.clone()).or_default();
            }
        }
    }

    /// Names a sender for each notification of an alarm that is due.
    fn assign(&self, alarm: &mut Alarm, now: Wall) {
        let is_firing = alarm.is_firing();
        let held: Vec<String> = alarm.held.iter().filter(|to| alarm.is_held_from(to)).cloned().collect();

        for (name, delivery) in alarm.deliveries.iter_mut().filter(|(_, delivery)| delivery.revision < alarm.revision) {
            let is_off_hours = self.is_off_hours(name);
            let awaits_hours = is_off_hours && (is_firing || !delivery.is_known());
            let is_silenced = is_firing && alarm.silenced;
            if awaits_hours || is_silenced || held.contains(name) {
                delivery.postpone();
                continue;
            }

            if is_off_hours {
                // The receiver gets the end of an alarm that it knows, without the repeats that it missed.
                delivery.revision = alarm.revision - 1;
            }
            debug_assert!(delivery.revision < alarm.revision, "only a receipt completes a notification");
            delivery.due = Some(delivery.due.map_or(now, |due| due.min(now)));

            // The sender stays the same while it works.
            let senders = self.of(name);
            let current = senders.iter().find(|sender| Some(sender.node) == delivery.by.as_ref());
            let working = current.filter(|sender| sender.failure.is_none() && sender.is_off_hours == is_off_hours);
            if let Some(sender) = working.or(senders.first()) {
                delivery.by = Some(sender.node.clone());
                delivery.failed =
                    sender.failure.map(|failure| failure.why.chars().take(ALARM_ERROR_CHARS_MAX).collect());
            }
        }
    }
}
