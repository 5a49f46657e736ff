//! Alerting: evaluates the alarm rules of a region, and notifies receivers (W1 to W17).
//!
//! It reads [`Inputs`] and returns [`Fact`]s. The rules and the states of an alarm are in `crate::data::alarm`.
//!
//! ```text
//!                     reading ───────────────────────┐
//! sensor's               │                           │
//! gateway    reread: checked before a restart?       │ replica: the newest
//!                        │                           │ readings of the region
//!            finder: live series, or upload          │
//!                        │ episode                   │
//!                   episode_log                      │
//! ───────────────────────┼─ @missed ─────────────────┼─────────────────────────
//! evaluator              ▼                           ▼
//!                     intake ──────────────────► evaluator ◄─── presence
//!                                                    │ alarm: pending, firing, resolved
//!            marks it as sent ──────────────────► routing: receivers, and a sender for each
//!                        ▲                           │
//! ───────────────────────┼─ @told ───────────────────┼─ committed document ────
//! sender                 │ receipt                   ▼
//!                        └────────────────────── dispatcher
//!                                       notification │  ▲ accepted
//!                                                    ▼  │
//!                                                 receiver
//! ```
//!
//! # Terms
//!
//! - An *episode* is a time in which a value was beyond a limit, as the sensor's own gateway has found it.
//! - An *upload* is a batch of readings that arrive late or out of order.
//! - A *table* is the alarms of one region. The *evaluator* is the gateway that advances it: the region's leader, or
//!   each gateway on a *branch* of its own while there is none.
//! - A *notification* is one message to one receiver, and a *receipt* says that it was sent.
//! - A *backlog* is the notifications that wait for a receiver.
//!
//! # Modules
//!
//! On the sensor's gateway:
//!
//! - [`reread`]: the readings that a source repeats after a restart.
//! - [`finder`]: checks the readings, as a [`live`] series or as an [`upload`].
//! - [`members`]: the other sensors of the groups that an upload is about. [`neighbours`] selects them.
//! - [`downtime`]: what the upload after a restart says about the pending alarms of groups.
//! - [`queue`]: what the readings that a broker has queued say about the past.
//! - [`other_readers`]: what other gateways have read of the same devices.
//! - [`raised`]: the alarms that an upload or another reader must not raise again.
//! - [`episode_log`]: publishes the episodes as an [`episode_list`].
//!
//! On the evaluator:
//!
//! - [`evaluator`]: evaluates the rules, and advances the table.
//! - [`intake`]: adopts the listed episodes.
//! - [`replay`]: keeps the readings that the previous evaluator may not have seen.
//! - [`presence`]: which gateways and regions should exist, and whether they are lost.
//! - [`stops`]: records the losses that have stopped readings.
//! - [`branch`]: the table of a gateway without a leader.
//! - [`shared_backlog`]: resolutions that both sides of a split may send.
//!
//! On the sender:
//!
//! - [`dispatcher`] and [`receivers`]: send notifications, and try again.
//! - [`incidents`]: what this gateway knows and documents may lack, for the evaluator to merge.
//! - [`lost_regions`]: repeats and escalates the alarms of regions in which no gateway runs.
//!
//! # Rules
//!
//! | rules | about | stated in |
//! |---|---|---|
//! | W1 | the alarms of files | [`inputs`] |
//! | W2, W3 | evaluation, and documents | [`evaluator`] |
//! | W4, W5 | senders and receipts | [`dispatcher`] |
//! | W6, W10 | lost gateways and regions | [`presence`] |
//! | W7 | alarms without a leader | [`branch`] |
//! | W8, W9 | receivers that fail | `data/alarm/backlog.rs`, `data/alarm/routing.rs` |
//! | W11, W12 | episodes | [`finder`], [`episode_log`] |
//! | W13, W15 | what documents lack | [`incidents`], [`lost_regions`] |
//! | W14 | the heartbeat | `node/alarms/queries.rs` |
//! | W16 | several readers of a device | [`other_readers`] |
//! | W17 | readings of lost gateways | [`losses`](crate::data::alarm::losses) |
//!
//! Invariant: missing information never resolves an alarm, and never drops a notification.

mod inputs;

mod reread;
mod finder;
mod live;
mod upload;
mod members;
mod neighbours;
mod downtime;
mod queue;
mod other_readers;
mod raised;
mod episode_log;
mod episode_list;

mod evaluator;
mod intake;
mod replay;
mod other_reporters;
mod presence;
mod stops;
mod branch;
mod shared_backlog;

mod dispatcher;
mod receivers;
mod incidents;
mod lost_regions;

use std::collections::{BTreeMap, BTreeSet};

use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::incident::Incident;
use crate::data::alarm::losses::{ListedStops, StopRecords};
use crate::data::alarm::notification::{Notification, ReceiverStates};
use crate::data::alarm::state::Alarms;
use crate::data::ledger::rules_report::RuleWarnings;
use crate::data::replica::Replica;
use crate::data::state::entry::{Entry, Key, Value};
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::work::EvaluationOutput;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

use dispatcher::Dispatcher;
use episode_log::EpisodeLog;
use evaluator::Evaluator;
use finder::Finder;
use incidents::Incidents;
use reread::RereadFilter;

pub(crate) use episode_log::ByteBudget;
pub(crate) use inputs::{Cluster, Inputs, Leadership, RegionState};
pub(crate) use stops::listed_stops;

/// Something that the node has to act on.
#[derive(Debug, PartialEq)]
pub(crate) enum Fact {
    /// Write this entry under our own name.
    Publish { channel: &'static str, value: Value },
    /// Write our entries to disk now.
    Store,
    /// A notification is due or was sent: the next document is due immediately.
    CheckpointNow,
    /// A new leader should know what has changed.
    CheckpointSoon,
    /// Nobody leads, and the other gateways of the region need its newest document to evaluate.
    ShareCheckpoint,
    /// Suspect this gateway, so that it either answers or counts as dead.
    Challenge(NodeId),
}

/// The alarms of one gateway.
#[derive(Debug, Default)]
pub(crate) struct Alerting {
    evaluator: Evaluator,
    reread: RereadFilter,
    finder: Finder,
    episode_log: EpisodeLog,
    dispatcher: Dispatcher,
    incidents: Incidents,
    facts: Vec<Fact>,
}

impl Alerting {
    /// Takes the facts since the last call, in order.
    pub(crate) fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// Does what is due: called every second, and when a document is committed.
    pub(crate) fn tick(&mut self, cx: &mut Cx<'_>, inputs: &Inputs<'_>) {
        self.publish_config(inputs);
        self.list_episodes(cx.now, inputs, false);
        self.evaluator.recent.follow(self.finder.limits.as_ref());
        self.incidents.tick(cx.now, inputs, &mut self.facts);
        self.evaluator.stops.tick(cx.now, inputs, &mut self.facts);
        self.evaluator.tick(cx, inputs, &self.finder.superseded, &self.incidents, &mut self.facts);
        self.dispatch(cx, inputs);
    }

    /// Lists all remaining episodes, since this gateway is about to stop.
    pub(crate) fn flush(&mut self, now: Now, inputs: &Inputs<'_>) {
        self.dispatcher.is_stopping = true;
        self.list_episodes(now, inputs, true);
    }

    fn list_episodes(&mut self, now: Now, inputs: &Inputs<'_>, is_final: bool) {
        self.finder.tick(now, inputs, is_final);
        self.episode_log.delivered =
            self.evaluator.branch.as_ref().map(|branch| branch.delivered.clone()).unwrap_or_default();
        self.episode_log.tick(now, inputs, &mut self.finder);
        self.episode_log.refresh(now.mono, inputs, &self.finder, &mut self.facts);
    }

    /// Applies the result of an evaluation.
    pub(crate) fn on_evaluated(&mut self, cx: &mut Cx<'_>, inputs: &Inputs<'_>, evaluation: EvaluationOutput) {
        self.evaluator.on_evaluated(cx.now, inputs, evaluation, &self.finder, &mut self.incidents, &mut self.facts);
        if inputs.leadership == Leadership::None {
            self.incidents.tick(cx.now, inputs, &mut self.facts);
            self.dispatch(cx, inputs);
        }
    }

    fn dispatch(&mut self, cx: &mut Cx<'_>, inputs: &Inputs<'_>) {
        let is_sender = inputs.has_other_regions && !inputs.params.alarms.sends.is_empty();
        let lost = if is_sender { self.lost_regions(inputs, cx.now.wall) } else { BTreeMap::new() };
        self.incidents.lost = lost.keys().cloned().collect();

        self.dispatcher.tick(
            cx,
            inputs,
            self.evaluator.branch.as_ref(),
            &self.incidents,
            lost_regions::due(inputs, &lost),
            &mut self.facts,
        );

        let started = std::mem::take(&mut self.dispatcher.started_unconfirmed);
        self.incidents.on_sending(&inputs.params.region, &started, &mut self.facts);
        for notification in self.dispatcher.requested_after_hours.drain(..) {
            self.incidents.on_requested_after_hours(notification);
        }
    }

    /// Records the outcome of an attempt to send. A failed notification stays due, here or on the gateway that the
    /// leader names next (W8).
    pub(crate) fn on_sent(
        &mut self,
        now: Now,
        home: &RegionId,
        notification: &Notification,
        outcome: &Result<(), String>,
    ) {
        self.incidents.on_attempt_ended(home, notification);
        if outcome.is_ok() {
            let overtaken_at = self.dispatcher.may_be_overtaken(notification).then_some(now.mono);
            self.incidents.on_sent(home, notification, overtaken_at, &mut self.facts);
        }

        if let Some(branch) = &mut self.evaluator.branch
            && outcome.is_ok()
            && notification.unconfirmed
            && notification.region.is_none()
        {
            branch.sent.push(notification.receipt(now.wall, Ok(())));
        }

        self.dispatcher.on_sent(now, notification, outcome, &mut self.facts);
    }

    /// The leader has changed, or this node was re-elected. Its newest document was taken at this time.
    pub(crate) fn on_leadership_changed(&mut self, newest_document: Wall, now: Wall) {
        self.evaluator.stops.on_leadership_changed(newest_document, now);
        self.evaluator.on_leadership_changed();
    }

    /// Assigns no notification before this time, since receipts may be on their way (W5).
    pub(crate) fn await_receipts(&mut self, until: Mono) {
        self.evaluator.receipts_due = until;
    }

    /// An entry has changed.
    #[inline]
    pub(crate) fn on_changed(&mut self, now: Mono, key: &Key, entry: &Entry) {
        if !key.channel.is_system() {
            self.evaluator.on_reading(now, key, entry);
            self.finder.superseded.on_reading(now, key, entry);
        } else if key.channel.as_str() == system::ALARMS {
            self.finder.has_uncommitted_config = true;
        }
    }

    /// This gateway has taken readings. Late ones may never become entries.
    #[inline]
    pub(crate) fn on_own_readings(
        &mut self,
        now: Now,
        me: &NodeId,
        replica: &Replica,
        readings: &[(Channel, Reading)],
    ) {
        if self.finder.limits.is_none() {
            self.evaluator.recent.on_early(now.mono, me, readings);
        }
        self.finder.check(now, me, replica, &self.reread.unchecked(me, replica, readings));
        self.episode_log.on_checked(now.mono, &mut self.finder, &mut self.facts);
    }

    /// A start is about to publish these readings from the history's tail.
    pub(crate) fn on_tail_readings(&mut self, me: &NodeId, replica: &Replica, readings: &[(Channel, Reading)]) {
        self.reread.on_tail_readings(me, replica, readings);
    }

    /// These readings have expired from the replica.
    pub(crate) fn on_expired(&mut self, now: Mono, entries: Vec<(Key, Entry)>) {
        self.evaluator.on_expired(now, entries);
    }

    /// An entry that this gateway wrote before its start is back, from its disk or from a peer.
    pub(crate) fn recall(&mut self, channel: &Channel, value: &Value) {
        match channel.as_str() {
            system::RECEIPTS => self.dispatcher.recall(value.read().unwrap_or_default()),
            system::INCIDENTS => self.incidents.recall(value.read().unwrap_or_default()),
            system::STOPS => self.evaluator.stops.recall(value.read().unwrap_or_default()),
            system::MISSED => self.episode_log.recall(value.read().unwrap_or_default(), &mut self.finder),
            _ => {}
        }
    }

    /// As the leader, acknowledges an alarm. Returns false if none fires with this number.
    pub(crate) fn acknowledge(&mut self, inputs: &Inputs<'_>, number: u64, by: Option<String>, now: Wall) -> bool {
        let is_firing = self.evaluator.leading_mut(inputs).acknowledge(number, by, now);
        if is_firing {
            self.facts.push(Fact::CheckpointNow);
        }
        is_firing
    }

    /// Stores the acknowledgement of an alarm whose region has no leader. Returns false if none fires with this number.
    pub(crate) fn acknowledge_unconfirmed(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        region: &RegionId,
        number: u64,
        by: Option<String>,
    ) -> bool {
        let mut lost = self.lost_regions(inputs, now.wall);
        let own = self.evaluator.branch.as_ref().map_or(inputs.committed, |branch| &branch.shown);
        let table = if *region == inputs.params.region { own } else { lost.entry(region.clone()).or_default() };
        let Some(alarm) = table.position_of_firing(number).map(|index| &table.alarms[index]) else { return false };

        let mut incident = Incident::unsent(region, "", alarm);
        incident.alarm.on_acknowledged(by.clone(), now.wall);
        if *region == inputs.params.region
            && let Some(branch) = &mut self.evaluator.branch
        {
            branch.alarms.acknowledge(incident.alarm.handle(), by, now.wall);
        }

        self.incidents.add(incident);
        self.incidents.tick(now, inputs, &mut self.facts);
        true
    }

    /// The firing alarms of the regions in which no gateway runs.
    pub(crate) fn lost_regions(&self, inputs: &Inputs<'_>, now: Wall) -> BTreeMap<RegionId, Alarms> {
        lost_regions::tables(inputs, &self.incidents.of_all_gateways(inputs), now)
    }

    /// These receivers are outside their hours.
    pub(crate) fn set_off_hours(&mut self, receivers: BTreeSet<String>) {
        self.dispatcher.receivers.off_hours = receivers;
    }

    /// A test message has reached this receiver.
    pub(crate) fn on_receiver_works(&mut self, now: Now, name: &str) {
        self.dispatcher.receivers.on_outcome(name, &Ok(()), now);
    }

    /// Whether this gateway cannot deliver a firing alarm of a region that is down (W14).
    pub(crate) fn stops_heartbeat(&self) -> bool {
        self.dispatcher.has_undelivered_request
    }

    /// The states of this gateway's receivers, to publish for the other gateways.
    pub(crate) fn receiver_states(&mut self, now: Mono) -> ReceiverStates {
        self.dispatcher.receivers.states(now)
    }

    /// The firing alarms that this gateway has sent to a receiver. Another gateway may have sent their ends.
    pub(crate) fn open_incidents<'a>(&'a self, receiver: &'a str) -> impl Iterator<Item = &'a Incident> {
        self.incidents.open_at(receiver)
    }

    /// The incidents that this gateway lists for the others, in at most this many bytes, and how many alarms of
    /// lost regions did not fit.
    pub(crate) fn listed_incidents(&self, bytes: usize) -> (Vec<Incident>, u64) {
        self.incidents.listed(bytes)
    }

    /// What this gateway lists of stopped readings, given the records that it is to pass on.
    pub(crate) fn listed_stops(&self, records: Option<&StopRecords>) -> ListedStops {
        self.evaluator.stops.listed(records)
    }

    /// The alarms as this gateway has evaluated them since it leads.
    pub(crate) fn leading(&self) -> Option<&Alarms> {
        self.evaluator.leading()
    }

    /// This gateway's evaluated alarms, as leader or while there is no leader.
    pub(crate) fn evaluated(&self) -> Option<&Alarms> {
        self.leading().or_else(|| Some(&self.evaluator.branch.as_ref()?.shown))
    }

    /// Warnings about ineffective rules, while this gateway leads. Without a leader, only about undelivered alarms.
    pub(crate) fn warnings(&self) -> Option<&RuleWarnings> {
        self.evaluator.warnings()
    }

    /// Publishes the rules and receivers of our configuration, unless they are published already (W1).
    fn publish_config(&mut self, inputs: &Inputs<'_>) {
        let own = &inputs.params.alarms;
        let published = inputs.entry(inputs.me(), system::ALARMS);
        let is_known = published.is_some() || inputs.accepted.configs.contains_key(inputs.me());
        if own.rules.is_empty() && own.sends.is_empty() && !is_known {
            return;
        }

        let config = AlarmConfig { since: inputs.started, rules: own.rules.clone(), sends: own.sends.clone() };
        inputs.publish_if_changed(&config, &mut self.facts);
    }
}
