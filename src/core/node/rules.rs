//! Agreed rules: how a change gets into documents, and when a gateway uses it (N1 to N5).
//!
//! The top decides, or the only region of a flat cluster. The leader of each region puts what the top has committed into its
//! next document.
//!
//! Invariant: a gateway uses a set only when a committed document of its region that has it is on its disk, and never one with
//! a lower number after that.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::alerting::{Alerting, ByteBudget, Leadership};
use crate::cluster::archive::Archive;
use crate::cluster::consensus::Group;
use crate::cluster::hierarchy::Hierarchy;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::{Alarm, Alarms, State};
use crate::data::ledger::document::Document;
use crate::data::ledger::rules::{RuleSet, RuleSetError};
use crate::data::ledger::rules_body::Compiled;
use crate::data::ledger::rules_report;
use crate::data::ledger::rules_report::RulesReport;
use crate::data::replica::{Replica, Share};
use crate::data::state::entry::{Key, Scope, VALUE_BYTES_MAX, Value};
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::params::Params;
use crate::node::Node;
use crate::node::leadership::leadership;
use crate::node::region::{DocumentRules, Recorded, Region};
use crate::node::topology::{Topology, topology};
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Index, NodeId, RegionId, RequestId};
use sensorctl_values::time::Now;

/// The rules of this node.
#[derive(Debug)]
pub(super) struct RuleState {
    /// The set in use.
    pub set: Arc<RuleSet>,
    /// The set as this gateway applies it, and the gateways that it was compiled for.
    pub applied: Compiled,
    members: Vec<(NodeId, RegionId)>,
    needs_members: bool,
    /// A newer set that was compiled for a document. It is found again while it is held here.
    proposed: Option<Compiled>,
    /// Digests of the rules of the file that still count.
    file: BTreeMap<String, String>,
    /// The newest set that is known to be committed, here or at the top.
    newest: Arc<RuleSet>,
    /// The number of a set that this gateway cannot use, and why.
    refused: Option<(u64, String)>,
    /// A change that waits until it is committed.
    pending: Option<(RequestId, Arc<RuleSet>)>,
}

impl RuleState {
    /// The rules of the file alone.
    pub(super) fn new(params: &Params) -> Self {
        let set = Arc::<RuleSet>::default();
        Self {
            applied: Compiled::of_file(&params.fusion),
            members: Vec::new(),
            needs_members: false,
            proposed: None,
            file: rules_report::digests(&params.fusion, &params.alarms.rules, &set, &params.region),
            newest: set.clone(),
            refused: None,
            pending: None,
            set,
        }
    }

    /// Takes the rules of the documents on disk, at a start.
    pub(crate) fn recover_rules(&mut self, topology: Topology<'_>, archive: &Archive) {
        if let Some(document) = topology.top().and_then(document_on_disk) {
            self.note_rules(archive, &document);
        }
        if let Some(document) = topology.group().and_then(document_on_disk) {
            self.use_rules_of(topology, archive, &document);
        }
    }

    /// A document of the region or the top is committed.
    pub(super) fn note_rules(&mut self, archive: &Archive, document: &Document) {
        let named = document.header().rules.as_ref().filter(|set| set.number == self.newest.number);
        debug_assert!(named.is_none_or(|set| *set == self.newest.in_document()), "a number means one set");
        if let Some(set) = rules_after(self.newest.number, archive, document) {
            self.newest = set;
        }
    }

    /// A document of the region is committed, and on disk (N3).
    pub(crate) fn use_rules_of(&mut self, topology: Topology<'_>, archive: &Archive, document: &Document) {
        self.note_rules(archive, document);
        if let Some(set) = rules_after(self.set.number, archive, document) {
            self.use_rules(topology, set);
        }
    }

    fn use_rules(&mut self, topology: Topology<'_>, set: Arc<RuleSet>) {
        debug_assert!(set.number >= self.set.number, "a gateway never goes back to older rules");
        let members = members_for(topology, &set);
        let Some(mut applied) = self.compile(topology, &set, &members) else { return };

        let params = topology.params;
        self.file = rules_report::digests(&params.fusion, &params.alarms.rules, &set, &params.region);
        // A new `Arc` makes everything start over that depends on the fusion rules.
        if applied.fusion == self.applied.fusion {
            applied.fusion = self.applied.fusion.clone();
        }
        self.refused.take_if(|(number, _)| *number <= set.number);
        self.needs_members = set.needs_members();
        self.set = set;
        self.members = members;
        self.applied = applied;
        self.proposed = None;
    }

    /// Compiles a set. If it cannot be used, notes why.
    fn compile(&mut self, topology: Topology<'_>, set: &RuleSet, members: &[(NodeId, RegionId)]) -> Option<Compiled> {
        if self.refused.as_ref().is_some_and(|(number, _)| *number == set.number) {
            return None;
        }
        let compiled = self.try_compile(topology.params, set, members);
        compiled.map_err(|why| self.refused = Some((set.number, why.to_string().chars().take(300).collect()))).ok()
    }

    /// A change of alarms or silences leaves the fusion rules as they are, which in a fleet take long to compile.
    fn try_compile(
        &self,
        params: &Params,
        set: &RuleSet,
        members: &[(NodeId, RegionId)],
    ) -> Result<Compiled, RuleSetError> {
        if members == self.members && set.fusion_tables().eq(self.set.fusion_tables()) {
            return Ok(self.applied.with_alarms(set.shared_alarms(&params.region)?));
        }
        set.compile(&params.fusion, &params.region, members)
    }

    /// The rules for the next document of the region, or of the top: the newest that it may have (N2).
    pub(crate) fn rules_for_document(
        &mut self,
        topology: Topology<'_>,
        archive: &Archive,
        is_top: bool,
    ) -> DocumentRules {
        self.follow_members(topology);

        let group = if is_top { topology.top() } else { topology.group() };
        let decides = group.map(Group::id) == topology.deciding_group().map(Group::id);
        let accepted = group.map(Group::accepted);
        let pending = if decides { self.pending.as_ref().map(|(_, set)| set.clone()) } else { None };
        let known = [pending, Some(self.newest.clone()), accepted.and_then(|document| archive.rules_of(document))];
        // For equal numbers the last set wins, which is the committed one.
        let set = known.into_iter().flatten().max_by_key(|set| set.number).unwrap_or_default();

        let accepted = accepted.and_then(|document| document.header().rules.clone());
        let members = if set.number == self.set.number { self.members.clone() } else { members_for(topology, &set) };
        let fusion = if accepted.as_ref().is_some_and(|accepted| accepted.number > set.number) {
            None
        } else if set.number == self.set.number {
            Some(self.fusion().clone())
        } else {
            self.proposed = self.compile(topology, &set, &members);
            self.proposed.as_ref().map(|compiled| compiled.fusion.clone())
        };

        // A leader that cannot use the newest set repeats the accepted one.
        let Some(fusion) = fusion else {
            let recorded = if self.set.body.is_some() { Recorded::Nothing } else { Recorded::All };
            return DocumentRules { set: accepted, fusion: self.fusion().clone(), recorded };
        };

        let mut rules = DocumentRules { set: None, fusion, recorded: Recorded::All };
        if set.body.is_some() {
            let local = members.into_iter().filter(|(_, region)| !is_top && *region == topology.params.region);
            rules.fusion = Arc::new(rules.fusion.recorded_as(topology.params.fusion.to_params()));
            rules.recorded = Recorded::File(local.map(|(node, _)| node).collect());
        }
        DocumentRules { set: (set.number > 0).then_some(set), ..rules }
    }

    fn answer_pending(&mut self, topology: Topology<'_>, cx: &mut Cx<'_>) {
        let Some((request, set)) = self.pending.clone() else { return };
        if self.newest == set {
            cx.reply(request, Reply::Done);
        } else if self.newest.number >= set.number {
            cx.refuse(request, RefusedCommand::RulesChanged);
        } else if topology.deciding_group().is_some_and(Group::is_leader) {
            return;
        } else {
            cx.refuse(request, RefusedCommand::Deposed);
        }
        self.pending = None;
    }

    /// The rule set and the alarm rules to evaluate. A replacement gateway that is alone in its region has no document
    /// of the region, and then only the first of a new epoch, which has no rules. It takes those of the top level.
    pub(crate) fn for_alerting(&self, region: &RegionId, committed: Option<Index>) -> (&RuleSet, Arc<[CheckedRule]>) {
        if committed.is_none_or(|index| index.epoch() > 0 && self.set.number == 0)
            && self.newest.number > self.set.number
            && let Ok(alarms) = self.newest.shared_alarms(region)
        {
            return (&self.newest, alarms);
        }
        (&self.set, self.applied.alarms.clone())
    }

    /// The fusion rules in effect.
    pub(super) fn fusion(&self) -> &Arc<Rules> {
        &self.applied.fusion
    }

    /// Makes a set the pending change of the deciding `group`, if it is valid and follows the newest set (N1).
    fn begin_change(
        &mut self,
        topology: Topology<'_>,
        group: &Group,
        request: RequestId,
        set: Arc<RuleSet>,
    ) -> Result<(), RefusedCommand> {
        let accepted = group.accepted().header().rules.as_ref().map_or(0, |set| set.number);
        if self.pending.is_some() || set.number != accepted.max(self.newest.number) + 1 {
            return Err(RefusedCommand::RulesChanged);
        }

        let params = topology.params;
        let compiled = self.try_compile(params, &set, &members_for(topology, &set));
        self.proposed = Some(compiled.map_err(|why| RefusedCommand::Rules(why.to_string()))?);
        self.pending = Some((request, set));
        Ok(())
    }

    /// Compiles the set in use again if it depends on the gateways, and those have changed.
    fn follow_members(&mut self, topology: Topology<'_>) {
        if self.needs_members && members_for(topology, &self.set) != self.members {
            self.use_rules(topology, self.set.clone());
        }
    }

    /// Asks for a checkpoint in each group whose accepted document lacks the set that it should have.
    fn request_checkpoints(&self, cx: &mut Cx<'_>, region: &mut Region, hierarchy: Option<&mut Hierarchy>) {
        let is_behind = |group: &Group, number: u64| {
            let is_usable = self.refused.as_ref().is_none_or(|(refused, _)| *refused != number);
            is_usable && group.accepted().header().rules.as_ref().map_or(0, |set| set.number) < number
        };

        let wanted = self.pending.as_ref().map_or(self.newest.number, |(_, set)| set.number);
        let of_region = if hierarchy.is_some() { self.newest.number } else { wanted };
        if let Some(group) = region.group_mut().filter(|group| is_behind(group, of_region)) {
            group.checkpoint_now(cx);
        }
        if let Some(hierarchy) = hierarchy.filter(|hierarchy| is_behind(hierarchy.group(), wanted)) {
            hierarchy.group_mut(cx, region.lead()).checkpoint_now(cx);
        }
    }

    /// The `@rules` entry to publish: if it has changed, or before it expires (N4).
    fn due_report(&self, topology: Topology<'_>, alerting: &mut Alerting, now: Now) -> Option<(Value, Scope)> {
        // Nothing is published before the node may issue stamps. A node that leaves lets its last report stand: senders
        // in other regions need to know which alarms were acknowledged.
        if topology.replication.start().is_none() || topology.replication.is_leaving() {
            return None;
        }

        let led = if topology.is_leader() { topology.committed_alarms() } else { None };
        let firing = || alerting.evaluated().or(led).into_iter().flat_map(|alarms| &alarms.alarms);
        let ringing = firing_by_rule(firing(), rules_report::FIRING_BYTES_MAX);
        let silenced = firing_by_rule(firing().filter(|alarm| alarm.silenced), rules_report::HANDLED_BYTES_MAX);
        let acknowledged = firing().filter(|alarm| !alarm.silenced && alarm.seen.is_some());
        let acknowledged = firing_by_rule(acknowledged, rules_report::HANDLED_BYTES_MAX);

        let recorded = match leadership(topology) {
            Leadership::Other(_) => None,
            Leadership::Own | Leadership::None => topology.committed_alarms().map(|alarms| &alarms.stops),
        };

        let mut report = RulesReport {
            number: self.set.number,
            refused: self.refused.as_ref().map(|(_, why)| why.clone()),
            file: self.file.clone(),
            receivers: alerting.receiver_states(now.mono),
            flaws: alerting.warnings().cloned(),
            ringing,
            silenced,
            acknowledged,
            firing: alerting
                .evaluated()
                .filter(|alarms| alarms.last > 0 && topology.count_regions() > 1)
                .map(Alarms::firing_handles),
            incidents: Vec::new(),
            omitted_incidents: 0,
            resumed: led.map(|alarms| alarms.resumed.clone()).unwrap_or_default(),
            degraded: alerting.stops_heartbeat(),
            stops: alerting.listed_stops(recorded),
        };

        let used = Value::of(&report).as_str().len() + r#","incidents":[],"omitted_incidents":9999"#.len();
        (report.incidents, report.omitted_incidents) = alerting.listed_incidents(VALUE_BYTES_MAX.saturating_sub(used));

        let key = Key::new(topology.me.node.clone(), system::channel(rules_report::CHANNEL));
        let scope = scope_of_report(topology.replica(), &key, &report);
        let is_due = match topology.replica().get(&key) {
            None => report != RulesReport::default(),
            Some(stored) => {
                let is_too_narrow = stored.scope == Scope::Region && scope == Scope::Global;
                is_too_narrow
                    || stored.value != Value::of(&report)
                    || stored.stamp.wall() + topology.params.retain / 3 < now.wall
            }
        };
        is_due.then(|| (Value::of(&report), scope))
    }
}

impl Node {
    /// The fusion rules in effect: the agreed ones, and those of the file. A change makes a new `Arc`.
    pub fn fusion_rules(&self) -> &Arc<Rules> {
        self.rule_state.fusion()
    }

    /// The agreed rules in effect.
    pub fn rules_in_use(&self) -> &Arc<RuleSet> {
        &self.rule_state.set
    }

    /// The newest agreed rules that this node knows of. They are in effect a moment later.
    pub fn newest_rules(&self) -> &Arc<RuleSet> {
        &self.rule_state.newest
    }

    /// Puts a change into the next document, and answers when that is committed (N1).
    pub(super) fn on_apply_rules(&mut self, cx: &mut Cx<'_>, request: RequestId, set: Arc<RuleSet>) {
        let topology = topology!(self);
        let Some(group) = topology.deciding_group().filter(|group| group.is_leader()) else {
            let leader = if self.top().is_some() { topology.top_leader() } else { self.region.leader().cloned() };
            return match leader.filter(|leader| *leader != self.me.node) {
                Some(leader) => cx.reply(request, Reply::Redirect { leader }),
                None => cx.refuse(request, RefusedCommand::NoLeader),
            };
        };
        match self.rule_state.begin_change(topology, group, request, set) {
            Ok(()) => self.tick_rules(cx),
            Err(why) => cx.refuse(request, why),
        }
    }

    /// Does what is due about rules: called every second, and when a document is committed or a leader changes.
    pub(super) fn tick_rules(&mut self, cx: &mut Cx<'_>) {
        self.rule_state.answer_pending(topology!(self), cx);
        self.rule_state.follow_members(topology!(self));
        self.rule_state.request_checkpoints(cx, &mut self.region, self.hierarchy.as_mut());
        if let Some((report, scope)) = self.rule_state.due_report(topology!(self), &mut self.alerting, cx.now) {
            self.replication.publish_scoped(cx, system::channel(rules_report::CHANNEL), report, scope);
        }
    }
}

/// A report goes as far as its gateway is known, so that a change of rules does not make every gateway of a fleet write
/// to all others. It goes everywhere if it is about alarms, or replaces one that was.
fn scope_of_report(replica: &Replica, key: &Key, report: &RulesReport) -> Scope {
    let mut elsewhere = replica.shared_entries(key, Share::Global).filter_map(|entry| entry.value.read().ok());
    if report.is_about_alarms() || elsewhere.any(|former: RulesReport| former.is_about_alarms()) {
        return Scope::Global;
    }
    replica.get(&Key::new(key.origin.clone(), system::node_channel())).map_or(Scope::Global, |entry| entry.scope)
}

/// The document on disk whose rules count: the committed one, or else the genesis. That of a recovered cluster has the
/// rules of the old one.
fn document_on_disk(group: &Group) -> Option<Document> {
    group.committed().or(Some(group.accepted()).filter(|first| first.header().genesis.is_some())).cloned()
}

/// The rules of a document, if their number is higher than this one.
fn rules_after(number: u64, archive: &Archive, document: &Document) -> Option<Arc<RuleSet>> {
    document.header().rules.as_ref().filter(|set| set.number > number)?;
    archive.rules_of(document)
}

/// The rule reports of all gateways, not decoded.
pub(super) fn reports(replica: &Replica) -> BTreeMap<NodeId, Value> {
    replica.of_channel(rules_report::CHANNEL).map(|(node, entry)| (node.clone(), entry.value.clone())).collect()
}

/// The number of firing alarms of each rule, for as many rules as fit into `bytes_max`.
fn firing_by_rule<'a>(alarms: impl Iterator<Item = &'a Alarm>, bytes_max: usize) -> BTreeMap<String, u64> {
    let mut firing = BTreeMap::new();
    for alarm in alarms.filter(|alarm| alarm.state == State::Ringing) {
        *firing.entry(alarm.rule.clone()).or_default() += 1;
    }
    let mut budget = ByteBudget(bytes_max);
    firing.into_iter().take_while(|counted| budget.take(counted)).collect()
}

fn members_for(topology: Topology<'_>, set: &RuleSet) -> Vec<(NodeId, RegionId)> {
    if set.needs_members() {
        topology.replication.members().map(|(node, info)| (node.clone(), info.region.clone())).collect()
    } else {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_keeps_the_rules_of_the_top_in_the_first_document_of_an_epoch() {
        let region = RegionId::new("kiosk").unwrap();
        let params = Params::new("lab", NodeId::new("kiosk-1").unwrap(), region.clone(), "kiosk-1".into());
        let mut rules = RuleState::new(&params);
        rules.newest = Arc::new(RuleSet { number: 3, ..RuleSet::default() });
        for (committed, number) in [(None, 3), (Some(Index(10_000_000_000)), 3), (Some(Index(7)), 0)] {
            assert_eq!(rules.for_alerting(&region, committed).0.number, number, "{committed:?}");
        }
    }
}
