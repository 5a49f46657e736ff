//! Gives alerting its inputs, and acts on its facts.
//!
//! # Rule
//!
//! - **W14** No heartbeat is sent while a ringing alarm is undelivered and no other receiver has it. If the alarm's
//!   region is down, its sender reports the failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::alerting::{Alerting, Cluster, Fact, Inputs, Leadership, RegionState};
use crate::cluster::consensus::Group;
use crate::data::alarm::incident::Incident;
use crate::data::alarm::losses::Loss;
use crate::data::alarm::notification::Notification;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::Alarms;
use crate::data::ledger::document::Document;
use crate::data::ledger::rules_report::RulesReport;
use crate::data::system;
use crate::data::system::Outline;
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::view::Liveness;
use crate::interface::work::EvaluationOutput;
use crate::node::commands::index_or_redirect;
use crate::node::rules::RuleState;
use crate::node::topology::{Topology, topology};
use crate::node::{Node, losses, uplink};
use sensorctl_values::id::{Channel, NodeId, RegionId, RequestId, StoreId, Voter};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};

/// A global document's list of overdue regions is trusted until the next document is this late.
const GLOBAL_LATE_MAX: Duration = Duration::from_secs(60);
/// The heartbeat stops when a checkpoint of the region is this late.
const CHECKPOINT_LATE_MAX: Duration = Duration::from_secs(30);

impl Node {
    /// The alarms as this node evaluates them, or as last agreed. While the region has no leader, they may fire without
    /// a number.
    pub fn alarms(&self) -> Option<&Alarms> {
        self.alerting.evaluated().or(self.topology().committed_alarms())
    }

    /// The alarm rules that count in this region: the agreed ones, and those of files.
    pub fn alarm_rules(&self) -> Vec<CheckedRule> {
        self.with_rules_of_files(self.rule_state.applied.alarms.clone())
    }

    /// The alarm rules that count in another region. `None` if they are those of this one, as most often.
    pub fn differing_alarm_rules(&self, region: &RegionId) -> Option<Vec<CheckedRule>> {
        let set = self.rules_in_use();
        if set.tables.iter().all(|table| table.applies_in(region) == table.applies_in(&self.params.region)) {
            return None;
        }
        Some(self.with_rules_of_files(set.checked_alarms(region, |_| true).ok()?))
    }

    fn with_rules_of_files(&self, agreed: Arc<[CheckedRule]>) -> Vec<CheckedRule> {
        let configs = self.alarms().map(|alarms| alarms.configs.clone()).unwrap_or_default();
        let units = self.alarms().map(|alarms| alarms.units.clone()).unwrap_or_default();
        Alarms { configs, units, agreed, ..Alarms::default() }.rules()
    }

    /// Whether the heartbeat is sent: the region has a leader and a recent checkpoint, and every firing alarm reaches
    /// somebody (W14).
    pub fn keeps_guarantees(&self, now: Wall) -> bool {
        let Some(group) = self.group() else { return false };
        let oldest = now - (self.params.consensus.checkpoint_interval + CHECKPOINT_LATE_MAX);
        let is_recent = group.committed().is_some_and(|newest| newest.header().taken_at.time.wall() > oldest);
        // Observers learn of a leader only from its checkpoints.
        let has_leader = is_recent && (group.leader().is_some() || !group.is_voter());

        let is_degraded =
            self.alerting.stops_heartbeat() || reports_of_live_members(self.topology()).any(|report| report.degraded);
        has_leader && !is_degraded && !has_undelivered(self.topology(), &self.alerting, now)
    }

    /// The alarms that this gateway has sent to a receiver, unless they are known to have ended. For receivers that
    /// forget them.
    pub fn open_notifications(&self, receiver: &str) -> Vec<Notification> {
        let open = self.alerting.open_incidents(receiver).filter(|incident| self.still_fires(incident));
        open.map(|Incident { region, alarm, .. }| {
            let prefix = if self.topology().count_regions() > 1 { format!("{region}:") } else { String::new() };
            Notification {
                by: self.params.node.clone(),
                region: (*region != self.params.region).then(|| region.clone()),
                id: alarm.number.map(|number| format!("{prefix}{number}")).unwrap_or_default(),
                to: receiver.to_owned(),
                unconfirmed: false,
                alarm: alarm.clone(),
            }
        })
        .collect()
    }

    fn still_fires(&self, incident: &Incident) -> bool {
        match self.alarms() {
            Some(own) if incident.region == self.params.region => {
                own.alarms.iter().any(|alarm| alarm.is_on() && incident.is_about(alarm))
            }
            _ => !incident.has_ended,
        }
    }

    /// The firing alarms of the regions in which no gateway runs, as their senders know them (W15).
    pub fn alarms_of_lost_regions(&self, now: Wall) -> BTreeMap<RegionId, Alarms> {
        with_inputs(self.topology(), &self.rule_state, self.quiet.outline(), |inputs| {
            self.alerting.lost_regions(inputs, now)
        })
        .unwrap_or_default()
    }

    /// Whether [`Node::alarms`] are unconfirmed, since nobody leads the region.
    pub fn are_alarms_unconfirmed(&self) -> bool {
        leadership(self.topology()) == Leadership::None
    }

    /// Does what is due about alarms: called every second, and when a document is committed.
    pub(super) fn tick_alarms(&mut self, cx: &mut Cx<'_>) {
        self.tick_rules(cx);
        self.replication.fusion.clone_from(self.rule_state.fusion());
        self.alerting.on_expired(cx.now.mono, self.replication.take_expired());
        self.with_alerting(cx, |alerting, cx, inputs| alerting.tick(cx, inputs));
    }

    /// Checks own readings against the rules' limits.
    pub(super) fn check_limits(&mut self, cx: &mut Cx<'_>, readings: &[(Channel, Reading)]) {
        self.alerting.on_own_readings(cx.now, &self.params.node, topology!(self).replica(), readings);
        if self.replication.is_leaving() {
            // The process may end before the next tick.
            self.flush_alarms(cx);
        }
        self.route_alerting_facts(cx);
    }

    /// Stores the excursions that no document has yet, before an orderly stop.
    pub(super) fn flush_alarms(&mut self, cx: &mut Cx<'_>) {
        self.with_alerting(cx, |alerting, cx, inputs| alerting.flush(cx.now, inputs));
    }

    pub(super) fn on_evaluated(&mut self, cx: &mut Cx<'_>, evaluation: EvaluationOutput) {
        self.with_alerting(cx, |alerting, cx, inputs| alerting.on_evaluated(cx, inputs, evaluation));
    }

    pub(super) fn on_notified(&mut self, cx: &mut Cx<'_>, notification: &Notification, outcome: &Result<(), String>) {
        self.alerting.on_sent(cx.now, &self.params.region, notification, outcome);
        self.route_alerting_facts(cx);
    }

    /// Acknowledges a firing alarm. The next document records that, and without a leader this gateway's disk does.
    pub(super) fn on_acknowledge_alarm(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        number: u64,
        by: Option<String>,
    ) {
        if self.are_alarms_unconfirmed() {
            return self.acknowledge_unconfirmed(cx, request, &self.params.region.clone(), number, by);
        }
        if index_or_redirect(cx, self.topology(), request).is_none() {
            return;
        }

        match self.with_alerting(cx, |alerting, cx, inputs| alerting.acknowledge(inputs, number, by, cx.now.wall)) {
            Some(true) => {
                // The site may be switched off before the next tick.
                self.tick_rules(cx);
                cx.reply(request, Reply::Done);
            }
            Some(false) | None => cx.refuse(request, RefusedCommand::UnknownAlarm(number)),
        }
    }

    /// Acknowledges an alarm of a region without a leader. Outposts take no acknowledgements.
    pub(super) fn acknowledge_unconfirmed(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        region: &RegionId,
        number: u64,
        by: Option<String>,
    ) {
        let is_listed = !self.topology().is_outpost(&self.me.node)
            && self.with_alerting(cx, |alerting, cx, inputs| {
                alerting.acknowledge_unconfirmed(cx.now, inputs, region, number, by)
            }) == Some(true);

        // A leader that this gateway cannot reach may know the number.
        let write = if is_listed { Ok(self.replication.write_own(cx)) } else { Err(RefusedCommand::NoLeader) };
        self.clients.await_disk_or_refuse(cx, request, write);
    }

    /// Applies what the driver reports of receivers, and publishes the result in `@rules`.
    pub(super) fn update_alerting(&mut self, cx: &mut Cx<'_>, request: RequestId, update: impl FnOnce(&mut Alerting)) {
        update(&mut self.alerting);
        self.tick_rules(cx);
        cx.reply(request, Reply::Done);
    }

    /// Calls alerting with its inputs. `None` until the node has started.
    fn with_alerting<T>(
        &mut self,
        cx: &mut Cx<'_>,
        call: impl FnOnce(&mut Alerting, &mut Cx<'_>, &Inputs<'_>) -> T,
    ) -> Option<T> {
        let result = with_inputs(topology!(self), &self.rule_state, self.quiet.outline(), |inputs| {
            call(&mut self.alerting, cx, inputs)
        });
        self.route_alerting_facts(cx);
        result
    }

    fn route_alerting_facts(&mut self, cx: &mut Cx<'_>) {
        for fact in self.alerting.take_facts() {
            match (fact, self.region.group_mut()) {
                (Fact::Publish { channel, value }, _) => self.replication.publish(cx, system::channel(channel), value),
                (Fact::Store, _) => drop(self.replication.write_own(cx)),
                (Fact::ShareCheckpoint, _) => self.region.share_checkpoint(cx, &mut self.replication),
                (Fact::Challenge(node), _) => self.replication.suspect(cx.now.mono, &node),
                (Fact::CheckpointNow, Some(group)) => {
                    group.checkpoint_now(cx);
                    uplink::flush_soon(self.replication.gossip_mut(), &self.params.region);
                }
                (Fact::CheckpointSoon, Some(group)) => {
                    group.checkpoint_within(self.params.consensus.checkpoint_interval_min())
                }
                (Fact::CheckpointNow | Fact::CheckpointSoon, None) => {}
            }
        }
    }
}

/// Calls a function with the inputs of alerting. `None` until the node has started.
fn with_inputs<T>(
    topology: Topology<'_>,
    rules: &RuleState,
    outline: Option<&Outline>,
    call: impl FnOnce(&Inputs<'_>) -> T,
) -> Option<T> {
    let Topology { params, access, .. } = topology;
    let none = Alarms::default();
    let committed = topology.group().and_then(Group::committed);
    let index = committed.map(|document| document.header().index);
    let (rule_set, agreed_rules) = rules.for_alerting(&params.region, index);

    Some(call(&Inputs {
        params,
        started: topology.replication.began()?,
        replica: topology.replica(),
        roster: access.roster(),
        cluster: &ClusterState { topology, outline },
        leadership: leadership(topology),
        index,
        taken_at: committed.map(|document| document.header().taken_at.time.wall()),
        committed: topology.committed_alarms().unwrap_or(&none),
        accepted: topology.accepted_alarms().unwrap_or(&none),
        rule_set,
        agreed_rules,
        fusion: rules.fusion(),
        has_other_regions: topology.count_regions() > 1 || access.roster().awaits_sites(&params.region),
    }))
}

/// Whether a firing alarm of any region reaches none of its receivers.
pub(super) fn has_undelivered(topology: Topology<'_>, alerting: &Alerting, now: Wall) -> bool {
    let own = alerting.evaluated().or(topology.committed_alarms());
    if own.is_some_and(|alarms| alarms.fires_without_receivers() || alarms.reaches_nobody(now)) {
        return true;
    }

    let mut reported = reports_of_live_members(topology).filter_map(|report| report.flaws);
    reported.any(|warnings| !warnings.undelivered.is_empty() && !warnings.reaches_others)
}

/// The alarms for the next document.
pub(super) fn for_next_document(topology: Topology<'_>, alerting: &Alerting) -> Option<Box<Alarms>> {
    let alarms = alerting.leading().or_else(|| topology.accepted_alarms())?;
    let alarms = Alarms { agreed: Arc::default(), ..alarms.clone() };
    (alarms != Alarms::default()).then(|| Box::new(alarms))
}

/// Answers the questions of alerting about other gateways and regions.
struct ClusterState<'a> {
    topology: Topology<'a>,
    /// The newest global checkpoint that gossip has announced. This node may lack its document (H16).
    outline: Option<&'a Outline>,
}

impl ClusterState<'_> {
    /// Whether a region's report is overdue according to the newest global document. `None` if that document is stale
    /// itself.
    fn is_overdue(&self, region: &RegionId, now: Wall) -> Option<bool> {
        let by_document = self.topology.top()?.committed().map(Document::header).map(|header| {
            let is_stale = header.regions.get(region).is_none_or(|referenced| referenced.stale_ms.is_some());
            (header.taken_at.time.wall(), is_stale)
        });
        let by_outline = self.outline.map(|outline| (outline.taken_at, outline.stale.contains(region)));
        let (taken, is_stale) = by_document.max(by_outline)?;

        let interval = self.topology.params.top.checkpoint_interval * self.topology.params.uplink.idle_factor;
        (now < taken + interval + GLOBAL_LATE_MAX).then_some(is_stale)
    }
}

impl Cluster for ClusterState<'_> {
    fn liveness(&self, node: &NodeId) -> Option<Liveness> {
        self.topology.replication.liveness_of(node)
    }

    fn loss_of(&self, node: &NodeId, now: Now) -> Option<Loss> {
        losses::loss_of(self.topology, node, None, now)
    }

    fn is_remote(&self, node: &NodeId) -> bool {
        if self.topology.replication.is_remote(node) {
            return true;
        }
        if self.topology.top().is_none() {
            return false;
        }
        // What others say about a gateway gives it a liveness even after its `@node` has expired.
        let is_known = self.topology.replica().member(node).is_some() || self.topology.is_running(node);
        if *node == self.topology.me.node || is_known {
            return false;
        }

        match self.region_of(node) {
            Some(region) => region != self.topology.params.region,
            None => self.topology.committed_alarms().is_some_and(|alarms| alarms.departed.contains_key(node)),
        }
    }

    fn region_of(&self, node: &NodeId) -> Option<RegionId> {
        if let Some(info) = self.topology.replica().member(node) {
            return Some(info.region.clone());
        }

        // The `@node` of a dead gateway expires before its readings and its alarms do.
        let mut listed = self.topology.top().into_iter().flat_map(|top| top.newest().header().all_regions());
        let voting =
            listed.find(|(_, voters)| voters.iter().any(|voter| voter.node == *node)).map(|(region, _)| region);
        let roster = self.topology.access.roster();
        voting
            .or_else(|| roster.keys_of(node).find_map(|key| roster.gateway(&key)?.region.as_ref()))
            .cloned()
            .or_else(|| self.topology.restored_region_of(node))
    }

    fn is_hub_of(&self, hub: &RegionId, site: &RegionId) -> bool {
        let has_no_vote = self.topology.top().is_some_and(|top| !top.voters().regions().contains_key(site));
        has_no_vote && self.topology.preferred_regions().contains(hub)
    }

    fn is_restored_here(&self, node: &NodeId) -> bool {
        self.topology.restored_region_of(node).is_some_and(|region| region == self.topology.params.region)
    }

    fn epoch_of(&self, region: &RegionId) -> u64 {
        self.topology.top().and_then(Group::committed).map_or(0, |global| global.epoch_of(region))
    }

    fn peers(&self) -> BTreeMap<NodeId, Mono> {
        let sessions = self.topology.sessions;
        sessions.peers().into_iter().filter_map(|peer| Some((peer.clone(), sessions.heard(&peer)?))).collect()
    }

    fn regions(&self, now: Wall) -> BTreeMap<RegionId, RegionState> {
        let absent = self.topology.absent_regions();
        let mut hubs = self.topology.preferred_regions();
        if hubs.is_empty() && !absent.is_empty() {
            hubs.push(self.topology.params.region.clone());
        }
        let state = |region: &RegionId, voters| RegionState {
            voters,
            is_hub: hubs.contains(region),
            needs_hub: self.topology.is_region_metered(region),
            is_overdue: self.is_overdue(region, now),
        };

        let mut regions = BTreeMap::new();
        if let Some(hierarchy) = self.topology.hierarchy {
            for (region, listed) in hierarchy.group().newest().header().all_regions() {
                let voters = hierarchy.regions().voters(region).unwrap_or(listed);
                regions.insert(region.clone(), state(region, voters.clone()));
            }
        }
        for (region, nodes) in absent {
            let voters = nodes.into_iter().map(|node| Voter { node, store: StoreId(0) }).collect();
            regions.insert(region, RegionState { voters, is_hub: false, needs_hub: false, is_overdue: None });
        }
        if let Some(group) = self.topology.group() {
            let own = &self.topology.params.region;
            regions.insert(own.clone(), state(own, group.voters().iter().cloned().collect()));
        }
        regions
    }
}

fn leadership(topology: Topology<'_>) -> Leadership<'_> {
    match topology.region.leader() {
        _ if topology.is_leader() => Leadership::Own,
        Some(node) if topology.is_running(node) && !observes_lost_majority(topology) => Leadership::Other(node),
        _ => Leadership::None,
    }
}

fn reports_of_live_members(topology: Topology<'_>) -> impl Iterator<Item = RulesReport> {
    topology.replica().system_values().filter(move |(node, _)| topology.is_running(node)).map(|(_, report)| report)
}

/// Whether no leader is heard, and at least half of the voters are gone. The last leader may still run, and stays
/// known: voters remember it until the next term, and other gateways from its published claim.
fn observes_lost_majority(topology: Topology<'_>) -> bool {
    let Some(voters) = topology.group().filter(|group| !group.hears_leader()).map(Group::voters) else { return false };
    let running = voters.iter().filter(|voter| {
        let info = topology.replica().member(&voter.node);
        topology.is_running(&voter.node) && info.is_some_and(|info| info.store == voter.store)
    });
    2 * running.count() <= voters.iter().count()
}
