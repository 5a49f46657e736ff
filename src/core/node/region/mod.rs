//! What this node does in its region: it takes part in the group, knows the leader, and makes checkpoints.

mod naming;
mod rules;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::archive::Archive;
use crate::cluster::consensus::{Contents, Documents, Group, Member, Snapshot};
use crate::cluster::hierarchy::Lead;
use crate::data::alarm::state::Alarms;
use crate::data::fusion::document::Summary;
use crate::data::hlc::Stamp;
use crate::data::ledger::document::Document;
use crate::data::ledger::payload::Payload;
use crate::data::state::entry::{Scope, Value};
use crate::data::system;
use crate::data::system::{CheckpointRef, LeaderClaim, RegionVoters};
use crate::data::voters::Voters;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::params::Params;
use crate::interface::work::{Made, Readings, Work};
use crate::node::replication::{Part, Replication};
use sensorctl_fusion::groups::Stops;
use sensorctl_values::id::{Channel, GroupId, Hash, Index, NodeId, RegionId, Term, Voter};
use sensorctl_values::time::{Mono, Wall};
use sensorctl_values::vec_map::VecMap;

use naming::ReferencedChains;

pub(crate) use rules::{DocumentRules, Recorded};

/// How often a leader checks whether its voters should change.
const PLAN_INTERVAL: Duration = Duration::from_secs(1);

/// The region, as this node sees it.
pub(crate) struct Region {
    params: Arc<Params>,
    me: Voter,
    /// The group, once this store belongs to a cluster that has the region.
    group: Option<Group>,
    /// The newest claim to lead each region.
    claims: VecMap<RegionId, (Term, NodeId)>,
    /// Operator requests to this leader that no document reflects yet.
    requested: VecMap<NodeId, VoterRequest>,
    /// Nodes that never vote.
    non_voters: BTreeSet<NodeId>,
    plan_due: Mono,
    pending_checkpoint: PendingCheckpoint,
    /// The rules of the pending checkpoint.
    rules: Option<DocumentRules>,
    /// The summary for other regions of the proposed checkpoint, until that is committed.
    summary: Option<Summary>,
    /// The chains of sealed readings that this node has named as the region's leader.
    named: ReferencedChains,
    /// The region's voters, as this node last published them as its leader.
    published_voters: Option<BTreeSet<Voter>>,
    /// The voters by the newest committed document.
    committed_voters: Option<Voters>,
    /// The voters that a committed document has dropped last.
    dropped_voters: Vec<Voter>,
}

/// What an operator wants of a node.
#[derive(Clone, Debug)]
enum VoterRequest {
    /// This voter is to vote no more.
    Remove(Voter),
    /// The node may vote again.
    Allow,
}

/// The checkpoint that is being made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum PendingCheckpoint {
    /// There is none.
    #[default]
    Nothing,
    /// It is made from the readings in the replica.
    Readings,
    /// Some of its readings were retracted since then, so it cannot be used.
    Retracted,
}

impl Region {
    /// No group yet.
    pub(crate) fn new(params: &Arc<Params>, me: &Voter) -> Self {
        Self {
            group: None,
            claims: VecMap::new(),
            requested: VecMap::new(),
            non_voters: BTreeSet::new(),
            plan_due: Mono::ZERO,
            pending_checkpoint: PendingCheckpoint::default(),
            rules: None,
            summary: None,
            named: ReferencedChains::default(),
            published_voters: None,
            committed_voters: None,
            dropped_voters: Vec::new(),
            params: Arc::clone(params),
            me: me.clone(),
        }
    }

    /// Takes part in this group from now on.
    pub(crate) fn take_up(&mut self, group: Group) {
        self.group = Some(group);
        self.note_committed_voters();
    }

    /// Leaves the group, since this store no longer belongs to the cluster.
    pub(crate) fn let_go(&mut self) {
        self.group = None;
        self.published_voters = None;
        self.committed_voters = None;
        self.dropped_voters.clear();
    }

    /// Takes over the voters of the newest committed document.
    pub(crate) fn note_committed_voters(&mut self) {
        let Some(group) = &self.group else { return };
        let Some(voters) = group.committed().map(|document| group.voters_at(document)) else { return };

        let before = self.committed_voters.iter().flat_map(Voters::iter);
        let dropped: Vec<Voter> = before.filter(|voter| !voters.contains(voter)).cloned().collect();
        if !dropped.is_empty() {
            self.dropped_voters = dropped;
        }
        self.committed_voters = Some(voters);
    }

    /// The voters by the newest committed document.
    pub(crate) fn committed_voters(&self) -> Option<&Voters> {
        self.committed_voters.as_ref()
    }

    /// The voters that the region has dropped last, as far as this node has seen that.
    pub(crate) fn dropped_voters(&self) -> &[Voter] {
        &self.dropped_voters
    }

    /// The id of the region's group.
    pub(crate) fn id(&self) -> GroupId {
        GroupId::Region(self.params.region.clone())
    }

    /// The group, once this node takes part in it.
    pub(crate) fn group(&self) -> Option<&Group> {
        self.group.as_ref()
    }

    /// The group, mutably.
    pub(crate) fn group_mut(&mut self) -> Option<&mut Group> {
        self.group.as_mut()
    }

    /// True while this node leads the region.
    pub(crate) fn is_leader(&self) -> bool {
        self.group.as_ref().is_some_and(Group::is_leader)
    }

    /// Whether this node votes, and whether it leads.
    pub(crate) fn part(&self) -> Part {
        Part { votes: self.group.as_ref().is_some_and(Group::is_voter), leads: self.is_leader() }
    }

    /// Whether this node leads, and in which term, for the top (H1).
    pub(crate) fn lead(&self) -> Lead {
        let group = self.group.as_ref();
        Lead { leads: self.is_leader(), term: group.map_or(Term(0), |group| group.hard().term) }
    }

    /// The region's leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<&NodeId> {
        let claimed = self.claims.get(&self.params.region).map(|(_, node)| node);
        let group = self.group.as_ref()?;
        group.leader().or_else(|| if group.is_voter() { None } else { claimed })
    }

    /// The term of that leader. An observer takes no part in elections, so its own term does not follow them.
    pub(crate) fn leader_term(&self) -> Term {
        let claimed = self.claims.get(&self.params.region).map_or(Term(0), |(term, _)| *term);
        if self.part().votes { self.lead().term } else { self.lead().term.max(claimed) }
    }

    /// A node has published that it leads a region. Observers rely on that; voters know their leader from the group.
    pub(crate) fn on_claim(&mut self, origin: &NodeId, claim: LeaderClaim) {
        let newest = self.claims.entry(claim.region).or_insert((claim.term, origin.clone()));
        if claim.term >= newest.0 {
            *newest = (claim.term, origin.clone());
        }
    }

    /// When the group, or the check of its voters, is next due.
    pub(crate) fn deadline(&self) -> Mono {
        let plan_due = if self.is_leader() { self.plan_due } else { Mono::NEVER };
        self.group.as_ref().map_or(Mono::NEVER, Group::deadline).min(plan_due)
    }

    /// True once a second, when the node checks the voters and runs its other periodic jobs.
    pub(crate) fn take_tick(&mut self, now: Mono) -> bool {
        let is_due = self.plan_due <= now;
        if is_due {
            self.plan_due = now + PLAN_INTERVAL;
        }
        is_due
    }

    /// The nodes that could vote in the region, and those that must not.
    fn candidates(&self, replication: &Replication, now: Mono) -> (Vec<Member>, BTreeSet<NodeId>) {
        let mut unwanted: BTreeSet<NodeId> = self.removed(replication).into_iter().map(|voter| voter.node).collect();

        // A voter that has moved to another region no longer votes here.
        for voter in self.group.as_ref().map(Group::voters).iter().flat_map(Voters::iter) {
            if replication.info_of(&voter.node).is_some_and(|info| info.region != self.params.region && !info.left) {
                unwanted.insert(voter.node.clone());
            }
        }

        unwanted.extend(self.non_voters.iter().cloned());
        (replication.members_of_region(now), unwanted)
    }

    /// These nodes never vote.
    pub(crate) fn set_non_voters(&mut self, non_voters: BTreeSet<NodeId>) {
        self.non_voters = non_voters;
    }

    /// Lets the group plan the next change of its voters, if this node leads it.
    pub(crate) fn plan_voters(&mut self, cx: &mut Cx<'_>, replication: &Replication) {
        let (members, unwanted) = self.candidates(replication, cx.now.mono);
        if let Some(group) = &mut self.group {
            group.plan_voters(cx, &members, &unwanted);
        }
    }

    /// An operator removes a voter, or a node that could become one. The next document says so.
    pub(crate) fn take_out(&mut self, voter: Voter) {
        self.requested.insert(voter.node.clone(), VoterRequest::Remove(voter));
    }

    /// An operator lets a removed node vote again. The next document says so.
    pub(crate) fn allow_voter(&mut self, node: NodeId) {
        self.requested.insert(node, VoterRequest::Allow);
    }

    /// The voters that operators have removed, by the accepted document and by what was asked since. A node that is back
    /// on another data directory is not among them.
    fn removed(&self, replication: &Replication) -> BTreeSet<Voter> {
        let committed = self.group.as_ref().map(|group| group.accepted().header().removed.clone()).unwrap_or_default();
        let mut removed: BTreeSet<Voter> =
            committed.into_iter().filter(|voter| !self.requested.contains_key(&voter.node)).collect();
        removed.extend(self.requested.values().filter_map(|voter_request| match voter_request {
            VoterRequest::Remove(voter) => Some(voter.clone()),
            VoterRequest::Allow => None,
        }));
        removed.retain(|voter| replication.info_of(&voter.node).is_none_or(|info| info.store == voter.store));
        removed
    }

    /// This node has become the region's leader, or is no longer.
    pub(crate) fn on_leadership_changed(&mut self, now: Mono) {
        let Some(group) = &self.group else { return };
        self.published_voters = None;
        self.named = ReferencedChains::default();
        if !group.is_leader() {
            return self.requested.clear();
        }
        self.claims.insert(self.params.region.clone(), (group.hard().term, self.me.node.clone()));
        self.plan_due = now + PLAN_INTERVAL;
    }

    /// Number of live nodes of the region that do not vote.
    pub(crate) fn observers_alive(&self, replication: &Replication, now: Mono) -> u64 {
        let voters = self.group.as_ref().map(|group| group.voters());
        let alive = replication.members_of_region(now).into_iter().filter(|member| member.alive);
        alive.filter(|member| voters.as_ref().is_none_or(|voters| !voters.contains(&member.voter))).count() as u64
    }

    /// Starts to make a checkpoint from the readings in the replica, unless one is being made. With a top level,
    /// readings of other regions are left out, since those regions have checkpoints of their own.
    pub(crate) fn make_checkpoint(
        &mut self,
        cx: &mut Cx<'_>,
        replication: &mut Replication,
        top: TopLevel,
        rules: DocumentRules,
        stops: Stops,
    ) {
        if self.pending_checkpoint != PendingCheckpoint::Nothing {
            return;
        }

        let stamp = replication.issue(cx);
        let Some(group) = &self.group else { return };
        let parent = group.accepted().hash();
        let before = group.accepted().header().taken_at.time;
        let taken_at = replication.checkpoint_time(cx, stamp, before);

        let stored = replication.replica().iter().filter(|(key, _)| !key.channel.is_system());
        let stored = stored.filter(|(key, _)| top != TopLevel::Present || !replication.is_remote(key.origin));
        let readings = Readings {
            parent,
            index: group.next_index(),
            taken_at,
            entries: stored.map(|(key, entry)| (key.to_key(), entry.clone())).collect(),
            region: self.params.region.clone(),
            rules: self.params.estimates.then(|| (*rules.fusion).clone()),
            stops,
            summarized: replication.has_other_regions(),
        };

        self.pending_checkpoint = PendingCheckpoint::Readings;
        self.rules = Some(rules);
        cx.fx.push(Effect::Compute { work: Work::Checkpoint(Box::new(readings)) });
    }

    /// Some readings were retracted. A checkpoint that is being made may contain them and must not be used.
    pub(crate) fn retract_readings(&mut self) {
        if self.pending_checkpoint == PendingCheckpoint::Readings {
            self.pending_checkpoint = PendingCheckpoint::Retracted;
        }
    }

    /// Proposes the checkpoint that was made. Returns true if it no longer follows the last accepted document, so that
    /// another must be made. If a top level was requested, this checkpoint creates it.
    pub(crate) fn on_checkpoint_made(
        &mut self,
        cx: &mut Cx<'_>,
        made: Made,
        replication: &mut Replication,
        archive: &mut Archive,
        top: TopLevel,
        alarms: Option<Box<Alarms>>,
    ) -> bool {
        let rules = self.rules.take();
        let removed = self.removed(replication);
        let is_usable = std::mem::take(&mut self.pending_checkpoint) == PendingCheckpoint::Readings;
        let (members, unwanted) = self.candidates(replication, cx.now.mono);

        let Some(group) = self.group.as_mut().filter(|group| group.is_settled()) else { return false };
        if group.accepted().hash() != made.parent || !is_usable {
            return true;
        }

        group.reconsider(cx.now.mono, &members, &unwanted);
        let hash = made.body.hash();
        archive.cache_body(made.body);
        self.summary = made.summary;

        let taken_at = Stamp { time: made.taken_at, node: self.me.node.clone() };
        let founds_top = top == TopLevel::Wanted;
        let anchor = group.accepted().next_anchor(group.id(), group.hard().accepted.index);
        let history = self.named.next(anchor, made.taken_at.wall(), naming::newest(replication.chains_of_region()));
        let (rules, fused) = rules.map_or((None, None), |rules| rules.into_fields(archive, made.fused));
        let contents = Contents::Readings { body: hash, founds_top, removed };
        let payload = Payload { fused, history, alarms, rules };
        group.propose(cx, archive, Snapshot { taken_at, counts: made.counts, contents, payload });
        false
    }

    /// Announces the newest committed checkpoint to the region, unless an entry already does. The previous leader's may
    /// have expired (W7).
    pub(crate) fn share_checkpoint(&self, cx: &mut Cx<'_>, replication: &mut Replication) {
        let Some(document) = self.group().and_then(Group::committed) else { return };
        let region = self.params.region.clone();
        let header = document.header();
        let is_announced = replication
            .replica()
            .system_values::<CheckpointRef>()
            .any(|(_, known)| known.region == region && known.index >= header.index);
        if is_announced {
            return;
        }

        let index = header.index;
        let taken_at = header.taken_at.time;
        let counts = header.counts;
        let checkpoint = CheckpointRef { region, index, hash: document.hash(), taken_at, counts, observers: None };
        replication.publish_scoped(cx, system::channel(system::CHECKPOINT), Value::of(&checkpoint), Scope::Region);
    }

    /// The summary of the checkpoint that was proposed last, until it is taken.
    pub(crate) fn summary(&self) -> Option<&Summary> {
        self.summary.as_ref()
    }

    /// Takes the summary of a committed checkpoint, to publish it. There is none if another checkpoint was proposed
    /// last.
    pub(crate) fn take_summary(&mut self, index: Index, taken: Wall) -> Option<(Channel, Value)> {
        let summary = self.summary.take_if(|summary| (summary.index, summary.taken) == (index, taken))?;
        Some((system::channel(system::SUMMARY), Value::of(&summary)))
    }

    /// The voters by the newest committed document, if they are to be published.
    pub(crate) fn voters_to_publish(&mut self, index: Index) -> Option<RegionVoters> {
        let group = self.group.as_ref()?;
        let voters: BTreeSet<Voter> = group.voters_at(group.committed()?).iter().cloned().collect();
        if self.published_voters.as_ref() == Some(&voters) {
            return None;
        }
        self.published_voters = Some(voters.clone());
        Some(RegionVoters { region: self.params.region.clone(), index, voters })
    }

    /// The newest committed checkpoint, if it has this body.
    pub(crate) fn committed_with(&self, archive: &Archive, body: Hash) -> Option<Document> {
        let committed = self.group.as_ref()?.hard().committed?;
        archive.document(&committed.hash).filter(|newest| newest.header().body == Some(body))
    }
}

/// Whether the cluster has a top level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopLevel {
    /// It has none.
    None,
    /// It has none, and an operator wants one.
    Wanted,
    /// It has one.
    Present,
}
