//! Agreed rules: how a change gets into documents, and when a gateway uses it (N1 to N4).
//!
//! The top decides, or the only region of a flat cluster. The leader of each region puts what the top has committed into its
//! next document.
//!
//! Invariant: a gateway uses a set only when a committed document of its region that has it is on its disk, and never one with
//! a lower number after that.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::alarm::judge::State;
use crate::alarm::rule::Rule;
use crate::consensus::Group;
use crate::cx::Cx;
use crate::event::{RefusedCommand, Reply};
use crate::fusion::params::Rules;
use crate::id::{NodeId, RegionId, RequestId};
use crate::ledger::document::Document;
use crate::ledger::rules::RuleSet;
use crate::ledger::rules_report::{self, RulesReport};
use crate::node::Node;
use crate::node::alarms;
use crate::node::clients::{refuse, reply};
use crate::node::topology::{Topology, topology};
use crate::params::Params;
use crate::state::entry::{Key, Value};
use crate::system;

/// The rules of this node.
#[derive(Debug)]
pub(super) struct RuleState {
    /// The set in use.
    pub set: Arc<RuleSet>,
    /// Its fusion rules with those of the file, and the gateways that they were made for.
    fusion: Arc<Rules>,
    members: Vec<(NodeId, RegionId)>,
    /// Its alarms for this region.
    pub alarms: Vec<Rule>,
    /// Digests of the rules of the file that still count.
    file: BTreeMap<String, String>,
    /// The newest set that is known to be committed, here or at the top.
    newest: Arc<RuleSet>,
    /// The number of a set that this gateway cannot use, and why.
    refused: Option<(u64, String)>,
    /// A change that waits until it is committed.
    pending: Option<(RequestId, Arc<RuleSet>)>,
}

/// The rules of a document that is being made.
#[derive(Clone, Debug)]
pub(super) struct DocumentRules {
    pub set: Option<Arc<RuleSet>>,
    pub fusion: Arc<Rules>,
}

impl RuleState {
    /// The rules of the file alone.
    pub(super) fn new(params: &Params) -> Self {
        let set = Arc::<RuleSet>::default();
        Self {
            fusion: Arc::new(params.fusion.clone()),
            members: Vec::new(),
            alarms: Vec::new(),
            file: rules_report::digests(&params.fusion, &params.alarms.rules, &set, &params.region),
            newest: set.clone(),
            refused: None,
            pending: None,
            set,
        }
    }

    /// Takes the rules of the documents on disk, at a start.
    pub(crate) fn recover_rules(&mut self, topology: Topology<'_>) {
        let on_disk = |group: &Group| {
            // The genesis of a recovered cluster has the rules of the old one.
            group.committed().or(Some(group.accepted()).filter(|first| first.header().genesis.is_some())).cloned()
        };
        if let Some(document) = topology.top().and_then(on_disk) {
            self.note_rules(&document);
        }
        if let Some(document) = topology.group().and_then(on_disk) {
            self.use_rules_of(topology, &document);
        }
    }

    /// A document of the region or the top is committed.
    pub(super) fn note_rules(&mut self, document: &Document) {
        if let Some(set) = document.header().rules.as_ref().filter(|set| set.number > self.newest.number) {
            self.newest = set.clone();
        }
    }

    /// A document of the region is committed, and on disk (N3).
    pub(crate) fn use_rules_of(&mut self, topology: Topology<'_>, document: &Document) {
        self.note_rules(document);
        if let Some(set) = document.header().rules.clone().filter(|set| set.number > self.set.number) {
            self.use_rules(topology, set);
        }
    }

    fn use_rules(&mut self, topology: Topology<'_>, set: Arc<RuleSet>) {
        let members = members_for(topology, &set);
        let Some((fusion, alarms)) = self.compile(topology, &set, &members) else { return };

        let params = topology.params;
        self.file = rules_report::digests(&params.fusion, &params.alarms.rules, &set, &params.region);
        if fusion != *self.fusion {
            self.fusion = Arc::new(fusion);
        }
        self.refused.take_if(|(number, _)| *number <= set.number);
        self.set = set;
        self.members = members;
        self.alarms = alarms;
    }

    /// The fusion rules and alarms of a set. If it cannot be used, notes why.
    fn compile(
        &mut self,
        topology: Topology<'_>,
        set: &RuleSet,
        members: &[(NodeId, RegionId)],
    ) -> Option<(Rules, Vec<Rule>)> {
        if self.refused.as_ref().is_some_and(|(number, _)| *number == set.number) {
            return None;
        }
        let fusion = set.fusion(&topology.params.fusion, members);
        let both = fusion.and_then(|fusion| Ok((fusion, set.alarms(&topology.params.region)?)));
        both.map_err(|why| self.refused = Some((set.number, why.chars().take(300).collect()))).ok()
    }

    /// The rules for the next document of the region, or of the top: the newest that it may have (N2).
    pub(crate) fn rules_for_document(&mut self, topology: Topology<'_>, is_top: bool) -> DocumentRules {
        let group = if is_top { topology.top() } else { topology.group() };
        let decides = group.map(Group::id) == topology.deciding_group().map(Group::id);
        let accepted = group.and_then(|group| group.accepted().header().rules.clone());
        let pending = if decides { self.pending.as_ref().map(|(_, set)| set.clone()) } else { None };
        let known = [pending, Some(self.newest.clone()), accepted.clone()];
        // For equal numbers the last set wins, which is the committed one.
        let set = known.into_iter().flatten().max_by_key(|set| set.number).filter(|set| set.number > 0);
        let in_use = self.fusion.clone();
        let Some(newer) = set.clone().filter(|set| set.number != self.set.number) else {
            return DocumentRules { set, fusion: in_use };
        };
        match self.compile(topology, &newer, &members_for(topology, &newer)) {
            Some((fusion, _)) => DocumentRules { set, fusion: Arc::new(fusion) },
            None => DocumentRules { set: accepted, fusion: in_use },
        }
    }

    fn answer_pending(&mut self, topology: Topology<'_>, cx: &mut Cx<'_>) {
        let Some((request, set)) = self.pending.clone() else { return };
        if self.newest == set {
            reply(cx, request, Reply::Done);
        } else if self.newest.number >= set.number {
            refuse(cx, request, RefusedCommand::RulesChanged);
        } else if topology.deciding_group().is_some_and(Group::is_leader) {
            return;
        } else {
            refuse(cx, request, RefusedCommand::Deposed);
        }
        self.pending = None;
    }

    /// The set and the alarm rules to evaluate. A replacement that is alone in its region has no document of that, and takes
    /// them from the top.
    pub(crate) fn for_alerting(&self, region: &RegionId, has_document: bool) -> (&RuleSet, Cow<'_, [Rule]>) {
        if !has_document
            && self.newest.number > self.set.number
            && let Ok(alarms) = self.newest.alarms(region)
        {
            return (&self.newest, alarms.into());
        }
        (&self.set, self.alarms.as_slice().into())
    }
}

impl Node {
    /// The fusion rules in effect: the agreed ones, and those of the file. A change makes a new `Arc`.
    #[doc(hidden)]
    pub fn fusion_rules(&self) -> &Arc<Rules> {
        &self.rule_state.fusion
    }

    /// The agreed rules in effect.
    #[doc(hidden)]
    pub fn rules_in_use(&self) -> &Arc<RuleSet> {
        &self.rule_state.set
    }

    /// The newest agreed rules that this node knows of. They are in effect a moment later.
    #[doc(hidden)]
    pub fn newest_rules(&self) -> &Arc<RuleSet> {
        &self.rule_state.newest
    }

    /// Puts a change into the next document, if it follows the newest set, and answers when that is committed (N1).
    pub(super) fn on_apply_rules(&mut self, cx: &mut Cx<'_>, request: RequestId, set: Arc<RuleSet>) {
        let Some(group) = self.topology().deciding_group().filter(|group| group.is_leader()) else {
            let leader =
                if self.top().is_some() { self.topology().top_leader() } else { self.region.leader().cloned() };
            return match leader.filter(|leader| *leader != self.me.node) {
                Some(leader) => reply(cx, request, Reply::Redirect { leader }),
                None => refuse(cx, request, RefusedCommand::NoLeader),
            };
        };
        let accepted = group.accepted().header().rules.as_ref().map_or(0, |set| set.number);
        if self.rule_state.pending.is_some() || set.number != accepted.max(self.rule_state.newest.number) + 1 {
            return refuse(cx, request, RefusedCommand::RulesChanged);
        }
        if let Err(why) =
            set.fusion(&self.params.fusion, &members_for(self.topology(), &set)).and(set.alarms(&self.params.region))
        {
            return refuse(cx, request, RefusedCommand::Rules(why));
        }
        self.rule_state.pending = Some((request, set));
        self.tick_rules(cx);
    }

    /// Does what is due about rules: called every second, and when a document is committed or a leader changes.
    pub(super) fn tick_rules(&mut self, cx: &mut Cx<'_>) {
        self.rule_state.answer_pending(topology!(self), cx);
        if self.rule_state.set.needs_members()
            && members_for(self.topology(), &self.rule_state.set) != self.rule_state.members
        {
            self.rule_state.use_rules(topology!(self), self.rule_state.set.clone());
        }
        let rule_state = &self.rule_state;
        let is_behind = |group: &Group, number: u64| {
            let is_usable = rule_state.refused.as_ref().is_none_or(|(refused, _)| *refused != number);
            is_usable && group.accepted().header().rules.as_ref().map_or(0, |set| set.number) < number
        };
        let wanted = rule_state.pending.as_ref().map_or(rule_state.newest.number, |(_, set)| set.number);
        let of_region = if self.hierarchy.is_some() { rule_state.newest.number } else { wanted };
        if let Some(group) = self.region.group_mut().filter(|group| is_behind(group, of_region)) {
            group.checkpoint_now(cx);
        }
        if let Some(hierarchy) = self.hierarchy.as_mut().filter(|hierarchy| is_behind(hierarchy.group(), wanted)) {
            hierarchy.group_mut(cx, self.region.lead()).checkpoint_now(cx);
        }
        self.report_rules(cx);
    }

    /// Publishes `@rules` if it has changed, or before it expires (N4).
    fn report_rules(&mut self, cx: &mut Cx<'_>) {
        if self.replication.start().is_none() {
            return;
        }
        let report = RulesReport {
            number: self.rule_state.set.number,
            refused: self.rule_state.refused.as_ref().map(|(_, why)| why.clone()),
            file: self.rule_state.file.clone(),
            receivers: self.alerting.receiver_states(cx.now.mono),
            flaws: self.alerting.flaws().cloned(),
            ringing: self.firing_by_rule(),
            incidents: self.alerting.incidents_to_resume(),
            resumed: alarms::resumed_incidents(self.topology()),
            degraded: self.alerting.stops_heartbeat(),
        };
        let key = Key::new(self.me.node.clone(), system::channel(rules_report::CHANNEL));
        let is_due = match self.replica().get(&key) {
            None => report != RulesReport::default(),
            Some(stored) => {
                stored.value != Value::of(&report) || stored.stamp.wall() + self.params.retain / 3 < cx.now.wall
            }
        };
        if is_due {
            self.replication.publish(cx, key.channel, Value::of(&report));
        }
    }

    fn firing_by_rule(&self) -> BTreeMap<String, u64> {
        let mut ringing = BTreeMap::new();
        let alarms = if self.is_leader() { self.alarms() } else { None };
        let alarms = alarms.into_iter().flat_map(|alarms| &alarms.alarms);
        for alarm in alarms.filter(|alarm| alarm.state == State::Ringing) {
            *ringing.entry(alarm.rule.clone()).or_default() += 1;
        }
        ringing.into_iter().take(rules_report::FIRING_MAX).collect()
    }

    /// The rule reports of all gateways, not decoded.
    pub(super) fn rules_reports(&self) -> BTreeMap<NodeId, Value> {
        self.replica()
            .of_channel(rules_report::CHANNEL)
            .map(|(node, entry)| (node.clone(), entry.value.clone()))
            .collect()
    }
}

fn members_for(topology: Topology<'_>, set: &RuleSet) -> Vec<(NodeId, RegionId)> {
    if set.needs_members() {
        topology.replication.members().map(|(node, info)| (node.clone(), info.region)).collect()
    } else {
        Vec::new()
    }
}
