//! A consensus group: voters that elect a leader and commit a chain of checkpoint documents (rules C1 to C15 of the
//! protocol page).
//!
//! Each region has a group, and so has the top. They differ in what makes a quorum (see
//! [`crate::data::voters::Voters`]) and in their timeouts. A group decides which document has which index. It knows
//! neither readings nor links, nor which nodes are alive.
//!
//! Invariants: no message leaves that depends on a write which is not durable. A document is accepted only together
//! with its body.
//!
//! Source: ballots after Lamport, The Part-Time Parliament, 1998, over one slot with parent hashes; terms,
//! pre-vote and read rounds after Ongaro, Consensus: Bridging Theory and Practice, 2014.

mod checkpoint;
mod election;
mod epoch;
mod fork;
mod idle;
mod membership;
mod encoding;
mod reads;
mod slow_disks;
mod slow_links;
mod succession;
mod take_over;
#[cfg(test)]
mod tests;

pub use checkpoint::{Contents, Snapshot};
pub use encoding::{Encoder, Names, Token};
pub use membership::Member;
pub(crate) use membership::VoterChange;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::consensus::slow_links::AnswerDelay;
use crate::cluster::consensus::take_over::TakeOverCheck;
use crate::data::ledger::document::Document;
use crate::data::voters::Voters;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{Accepted, HardState, Position, Record};
use crate::interface::message::AgreementMessage;
use crate::interface::message::agreement::CheckpointPropose;
use crate::interface::message::content::Content;
use crate::interface::notice::{Notice, StepDown};
use crate::interface::params::ConsensusParams;
use crate::interface::view::Role;
use sensorctl_values::id::{GroupId, Hash, NodeId, PersistSeq, RegionId, RequestId, Round, Term, Voter};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// Something that the node has to do for the group.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// Send this answer to that node.
    Send { to: NodeId, message: AgreementMessage },
    /// Send the same request to these nodes.
    Ask { to: Vec<NodeId>, message: AgreementMessage },
    /// Fetch this document or body, if possible from that node, and call [`Group::on_content`] when it is there.
    Fetch { content: Content, hash: Hash, from: NodeId },
    /// Get the body of a set of rules, and then call [`Group::on_content`].
    FetchRules { hash: Hash, from: NodeId },
    /// The next checkpoint is due: make one and call [`Group::propose`].
    WantCheckpoint,
    /// This document is committed, and that is on disk.
    Committed { position: Position, document: Document },
    /// This node has become the leader, or is no longer.
    LeadershipChanged,
    /// The answer to a linearizable read.
    ReadReady { request: RequestId, latest: Option<Position> },
    /// A linearizable read failed, since this node does not lead.
    ReadFailed { request: RequestId },
}

/// The documents and bodies that the node holds, as far as a group needs them.
pub trait Documents {
    /// The document of this hash, if it is available.
    fn document(&self, hash: &Hash) -> Option<Document>;
    /// True if the body of this hash is available: on disk, or in memory, to be written with its document.
    fn has_body(&self, hash: &Hash) -> bool;
    /// True if the body of a set of rules is available for use.
    fn has_rules(&self, hash: &Hash) -> bool {
        self.has_body(hash)
    }
    /// True while the body of this hash is coming over a congested link.
    fn is_body_arriving_slowly(&self, _hash: &Hash) -> bool {
        false
    }
    /// Keeps a document whose body is available. Returns the records that must be written for both; none if they are on
    /// disk or on their way there.
    fn adopt(&mut self, document: &Document) -> Vec<Record>;
}

/// A group, as one of its members sees it.
#[derive(Clone, Debug)]
pub struct Group {
    id: GroupId,
    me: Voter,
    params: ConsensusParams,
    hard: HardState,
    accepted: Document,
    committed: Option<Document>,
    /// The newest document whose commit this node has persisted.
    durable_commit: Option<Position>,
    role_state: RoleState,
    leader: Option<NodeId>,
    /// True from an election timeout until a leader is heard again.
    is_leader_silent: bool,
    leader_seen_at: Mono,
    /// Since when the leader of the present term is known to be gone (C12).
    leader_gone_at: Option<Mono>,
    election_due: Mono,
    /// When this node last raised its term, unless a voter has refused it since. Only such a campaign is worth waiting
    /// for behind a congested link.
    unrefused_campaign: Option<Mono>,
    /// How long a vote took that came too late for its campaign; zero once there is a leader (C14).
    late_vote_delay: Duration,
    /// The newest term for which this node has granted a pre-vote (C14).
    awaited_term: Option<Term>,
    take_over_check: Option<TakeOverCheck>,
    /// When the leadership last changed because the leader's links were congested (C15).
    congestion_handover: Option<Mono>,
    /// When this node last sent its proposal to all voters that lack it.
    proposed_to_all: Mono,
    /// The write that made the present term and vote durable.
    term_write: PersistSeq,
    /// The write that made the present accepted pair, document and body durable.
    accepted_write: PersistSeq,
    /// What is done as soon as each write is durable.
    deferred: VecMap<PersistSeq, Vec<AfterWrite>>,
    /// A proposal whose body is being fetched.
    bodyless: Option<CheckpointPropose>,
    /// The body that the last such proposal has named.
    proposed_body: Option<Hash>,
    /// The accepted document of a voter that refused its vote. We fetch it (C3).
    catch_up_to: Option<Accepted>,
    /// A committed document that is being fetched.
    learning: Option<Position>,
    /// True if this node may campaign. At the top it must lead its region for that (H1).
    eligible: bool,
    /// Added to each election timeout, so that others campaign first (H11).
    election_delay: Duration,
    /// Time between this node's heartbeats to voters that answer; zero if it is `heartbeat_interval` (H14).
    idle_interval: Duration,
    /// The idle interval of the current leader, unless it is suspected.
    leader_interval: Duration,
    facts: Vec<Fact>,
}

/// Something that is done as soon as a write is durable.
#[derive(Clone, Debug)]
enum AfterWrite {
    Send {
        to: NodeId,
        message: AgreementMessage,
    },
    Ask {
        to: Vec<NodeId>,
        message: AgreementMessage,
    },
    /// Count our own vote.
    OwnVote {
        term: Term,
    },
    /// Count our own acknowledgement.
    OwnAck {
        accepted: Accepted,
    },
    /// Tell the node that this document is committed.
    Committed {
        position: Position,
        document: Document,
    },
}

/// The role of this node, with the state that only this role has.
#[derive(Clone, Debug)]
enum RoleState {
    Follower,
    Candidate(Campaign),
    Leader(Box<LeaderState>),
}

/// A campaign to become leader.
#[derive(Clone, Debug)]
struct Campaign {
    /// The term for which votes are asked: the next one if `pre`, else the present one.
    term: Term,
    /// True for a pre-vote, which binds nobody (C8).
    pre: bool,
    granted: BTreeSet<Voter>,
}

/// Leader-only state.
#[derive(Clone, Debug)]
struct LeaderState {
    /// Voters that have acknowledged the accepted document in this term (C6).
    acks: BTreeSet<Voter>,
    /// True once the accepted document is committed in our term. The next one is proposed only then, since its parent
    /// could otherwise still be replaced (C5).
    settled: bool,
    /// True once something is committed in our term: then we know everything that is committed (C10).
    current: bool,
    round: Round,
    heartbeat_due: Mono,
    /// When the present round began.
    round_began: Mono,
    /// Voters that have just come back, and until when they get every heartbeat (H14).
    returned: VecMap<NodeId, Mono>,
    resend_due: Mono,
    checkpoint_due: Mono,
    /// When the last checkpoint was due.
    checkpoint_made: Mono,
    last_answers: VecMap<Voter, LastAnswer>,
    since: Mono,
    reads: Vec<Read>,
    /// Nodes that are to become voters. They get heartbeats as well.
    learners: BTreeSet<Voter>,
    /// The change of voters that the next document makes.
    change: Option<VoterChange>,
    /// At the top: all voters of the next document, if they change.
    next: Option<Voters>,
    /// At the top: regions that the next document lists as metered, unless they vote in it (M2).
    metered: Option<BTreeMap<RegionId, BTreeSet<Voter>>>,
    /// At the top: epochs that the next document begins (H17).
    epochs: BTreeMap<RegionId, String>,
}

/// The last answer of a voter to our heartbeats.
#[derive(Clone, Copy, Debug)]
struct LastAnswer {
    round: Round,
    at: Mono,
    holds: Option<Position>,
    delay: AnswerDelay,
}

/// A linearizable read that waits until a quorum has answered the heartbeats of `round`.
#[derive(Clone, Copy, Debug)]
struct Read {
    request: RequestId,
    /// `None` until the leader has committed something in its term.
    round: Option<Round>,
}

impl Group {
    /// Continues from the state on disk. `accepted` and `committed` are the documents that `hard` names.
    ///
    /// # Panics
    /// If they are other documents.
    pub fn recover(
        cx: &mut Cx<'_>,
        id: GroupId,
        me: Voter,
        params: ConsensusParams,
        hard: HardState,
        accepted: Document,
        committed: Option<Document>,
    ) -> Self {
        assert_eq!(accepted.hash(), hard.accepted.hash, "a store gives back the document it accepted");
        assert_eq!(committed.as_ref().map(Document::hash), hard.committed.map(|position| position.hash));

        let id_is_region = matches!(id, GroupId::Region(_));
        let mut group = Self {
            id,
            me,
            params,
            durable_commit: hard.committed,
            hard,
            accepted,
            committed,
            role_state: RoleState::Follower,
            leader: None,
            is_leader_silent: false,
            leader_seen_at: cx.now.mono,
            leader_gone_at: None,
            election_due: Mono::ZERO,
            unrefused_campaign: None,
            late_vote_delay: Duration::ZERO,
            awaited_term: None,
            take_over_check: None,
            congestion_handover: None,
            proposed_to_all: Mono::ZERO,
            term_write: PersistSeq(0),
            accepted_write: PersistSeq(0),
            deferred: VecMap::new(),
            bodyless: None,
            proposed_body: None,
            catch_up_to: None,
            learning: None,
            // At the top, a node may campaign only once it has won its own region (H1).
            eligible: id_is_region,
            election_delay: Duration::ZERO,
            idle_interval: Duration::ZERO,
            leader_interval: Duration::ZERO,
            facts: Vec::new(),
        };

        group.rearm_election(cx);
        group
    }

    /// True if this node leads and its last proposal is committed in its own term.
    pub fn is_settled(&self) -> bool {
        matches!(&self.role_state, RoleState::Leader(leading) if leading.settled)
    }

    /// Takes the facts since the last call, in order.
    pub fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// Which group this is.
    pub fn id(&self) -> &GroupId {
        &self.id
    }

    /// The identity under which this node votes.
    pub fn me(&self) -> &Voter {
        &self.me
    }

    /// True if this node leads and its next checkpoint changes the voters.
    pub fn is_changing(&self) -> bool {
        matches!(&self.role_state, RoleState::Leader(leading) if leading.change.is_some())
    }

    /// True if this node leads the top and its next checkpoint changes voters or regions.
    pub(crate) fn is_changing_regions(&self) -> bool {
        let RoleState::Leader(leading) = &self.role_state else { return false };
        leading.next.is_some() || leading.metered.is_some() || !leading.epochs.is_empty()
    }

    /// True while the group waits for this document.
    pub fn awaits(&self, hash: &Hash) -> bool {
        self.catch_up_to.is_some_and(|target| target.hash == *hash)
            || self.learning.is_some_and(|target| target.hash == *hash)
    }

    /// True if this is the body of a proposal that `from` has made as the present leader, and that waits for it.
    pub(crate) fn awaits_proposed_body(&self, hash: &Hash, from: &NodeId) -> bool {
        let is_present = |propose: &CheckpointPropose| propose.term == self.hard.term && propose.leader == *from;
        self.bodyless.as_ref().is_some_and(is_present) && self.proposed_body == Some(*hash)
    }

    /// The state that is on disk, or on its way there.
    pub fn hard(&self) -> &HardState {
        &self.hard
    }

    /// The document that was accepted last. Its voters count (C7).
    pub fn accepted(&self) -> &Document {
        &self.accepted
    }

    /// The newest document known to be committed.
    pub fn committed(&self) -> Option<&Document> {
        self.committed.as_ref()
    }

    /// The leader of the present term, as far as this node knows.
    pub fn leader(&self) -> Option<&NodeId> {
        self.leader.as_ref()
    }

    /// Whether this node votes, and has heard from a leader since its last election timeout.
    pub(crate) fn hears_leader(&self) -> bool {
        self.is_voter() && self.leader.is_some() && !self.is_leader_silent
    }

    /// Number of things that wait for a write.
    pub(crate) fn deferred(&self) -> usize {
        self.deferred.values().map(Vec::len).sum()
    }

    /// The newest committed document that `node` has reported to this leader.
    pub fn holds(&self, node: &NodeId) -> Option<Position> {
        let RoleState::Leader(leading) = &self.role_state else { return None };
        leading
            .last_answers
            .iter()
            .find(|(voter, _)| voter.node == *node)
            .and_then(|(_, last_answer)| last_answer.holds)
    }

    /// True while this node leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role_state, RoleState::Leader(_))
    }

    /// The role of this node.
    pub fn role(&self) -> Role {
        match &self.role_state {
            RoleState::Leader(_) => Role::Leader,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Follower if self.is_voter() => Role::Follower,
            RoleState::Follower => Role::Observer,
        }
    }

    /// The voters, by the newest document that this node knows.
    pub fn voters(&self) -> Voters {
        self.voters_of(self.newest())
    }

    /// True if this node votes, with its present data directory.
    pub fn is_voter(&self) -> bool {
        self.voters().contains(&self.me)
    }

    /// The group's next deadline.
    pub fn deadline(&self) -> Mono {
        match &self.role_state {
            RoleState::Leader(leading) => {
                // Only one proposal is open at a time, so a checkpoint that falls due meanwhile has to wait.
                let work = if leading.settled { leading.checkpoint_due } else { leading.resend_due };
                leading.heartbeat_due.min(work)
            }
            RoleState::Candidate(_) | RoleState::Follower => self.election_due,
        }
    }

    /// Acts on whatever is due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        if self.is_leader() {
            self.tick_leader(cx);
        } else if self.election_due <= cx.now.mono && !self.wait_for_idle_leader(cx) {
            self.on_election_timeout(cx);
        }
    }

    /// Does what waited for the disk.
    pub fn on_persisted(&mut self, cx: &mut Cx<'_>) {
        while let Some((_, durable)) = self.deferred.pop_first_if(|seq| cx.writes.is_durable(*seq)) {
            for deferred_action in durable {
                self.on_durable(cx, deferred_action);
            }
        }
        self.ask_for_take_over(cx);
    }

    fn on_durable(&mut self, cx: &mut Cx<'_>, deferred_action: AfterWrite) {
        match deferred_action {
            AfterWrite::Send { to, message } => self.facts.push(Fact::Send { to, message }),
            // The campaign may have ended during the write. Its request would then only take votes from other
            // candidates.
            AfterWrite::Ask { to, message } if self.is_request_current(&message) => {
                self.facts.push(Fact::Ask { to, message })
            }
            AfterWrite::Ask { .. } => {}
            AfterWrite::OwnVote { term } => self.on_own_vote(cx, term),
            AfterWrite::OwnAck { accepted } => self.on_own_ack(cx, accepted),
            AfterWrite::Committed { position, document } => {
                self.durable_commit = Some(position);
                self.facts.push(Fact::Committed { position, document });
            }
        }
    }

    /// Handles a message of this group. The caller has checked that it comes from the node that it names.
    pub fn on_message(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, message: &AgreementMessage) {
        // A forked node would vote for a history that contradicts its own. And the terms of another epoch are not
        // comparable: a former voter that adopted one would take part in the new epoch with its old ledger.
        if self.hard.fork.is_some() || self.is_of_another_epoch(message) {
            return;
        }
        match message {
            AgreementMessage::Heartbeat(m) => self.on_heartbeat(cx, documents, m),
            AgreementMessage::HeartbeatAck(m) => self.on_heartbeat_ack(cx, m),
            AgreementMessage::ElectionRequest(m) => self.on_election_request(cx, m),
            AgreementMessage::ElectionVote(m) => self.on_election_vote(cx, documents, m),
            AgreementMessage::CheckpointPropose(m) => self.on_checkpoint_propose(cx, documents, m),
            AgreementMessage::CheckpointAck(m) => self.on_checkpoint_ack(cx, m),
        }
    }

    fn is_request_current(&self, message: &AgreementMessage) -> bool {
        let (RoleState::Candidate(campaign), AgreementMessage::ElectionRequest(request)) = (&self.role_state, message)
        else {
            return false;
        };
        (campaign.term, campaign.pre) == (request.term, request.pre)
    }

    /// There is a new link to a peer: sends it at once what it may have missed.
    pub fn on_peer_up(&mut self, peer: &NodeId) {
        self.remind(|voter| voter.node == *peer);
    }

    /// Resends what some voters may have missed: a leader's heartbeat and proposal, or a candidate's vote request.
    pub(crate) fn remind(&mut self, wanted: impl Fn(&Voter) -> bool) {
        match &self.role_state {
            RoleState::Leader(leading) => {
                let to: Vec<NodeId> =
                    self.recipients(leading).into_iter().filter(&wanted).map(|voter| voter.node).collect();
                if !to.is_empty() {
                    let message = self.heartbeat(leading.round);
                    self.facts.push(Fact::Ask { to, message });
                    self.resend_proposal(wanted);
                }
            }
            // A candidate at the top often dials other regions only when it campaigns (H15), so its first request may
            // have found no link. A region's voters are always linked.
            RoleState::Candidate(campaign) if self.id == GroupId::Top => {
                let electorate = self.electorate();
                let silent = electorate.iter().filter(|voter| **voter != self.me && !campaign.granted.contains(*voter));
                let to: Vec<NodeId> = silent.filter(|voter| wanted(voter)).map(|voter| voter.node.clone()).collect();
                let message = self.election_request(campaign);
                if !to.is_empty() && self.is_own_vote_announced(campaign) {
                    self.facts.push(Fact::Ask { to, message });
                }
            }
            RoleState::Candidate(_) | RoleState::Follower => {}
        }
    }

    /// Sets whether this node may campaign (H1). If not, it stops leading and campaigning.
    pub(crate) fn set_eligible(&mut self, cx: &mut Cx<'_>, eligible: bool) {
        if self.eligible == eligible {
            return;
        }
        self.eligible = eligible;
        if self.is_leader() {
            // The leader that is gone is this node. If its region elects it again, it need not wait for an election
            // timeout to find that out (H19).
            self.leader_gone_at = Some(cx.now.mono);
        }
        self.become_follower(cx, StepDown::LostRegion);
        self.rearm_election(cx);
    }

    /// Lets others campaign first, by this much.
    pub(crate) fn set_election_delay(&mut self, delay: Duration) {
        self.election_delay = delay;
    }

    /// Stops leading, and campaigns again after the next election timeout.
    pub(crate) fn step_down(&mut self, cx: &mut Cx<'_>) {
        self.become_follower(cx, StepDown::LostRegion);
        self.rearm_election(cx);
    }

    /// The node leaves: it stops leading, and campaigns no more.
    pub fn leave(&mut self, cx: &mut Cx<'_>) {
        self.become_follower(cx, StepDown::Leaving);
        self.eligible = false;
        self.election_due = Mono::NEVER;
    }

    /// How long a leader goes on without a quorum or its disk (C8): the longest election timeout.
    fn leader_timeout(&self) -> Duration {
        self.params.election_timeout_max()
    }

    /// The newer of the accepted and the committed document.
    pub fn newest(&self) -> &Document {
        // The committed one is newer if this node has only learned it, as an observer does, or a voter that missed the
        // proposal.
        let Some(committed) = &self.committed else { return &self.accepted };
        let accepted_index = self.accepted.index_in(&self.id);
        let is_newer =
            committed.index_in(&self.id).is_some_and(|index| accepted_index.is_none_or(|accepted| accepted < index));
        if is_newer { committed } else { &self.accepted }
    }

    /// The voters of this group, by one of its documents.
    pub(crate) fn voters_at(&self, document: &Document) -> Voters {
        self.voters_of(document)
    }

    /// Makes the next checkpoint due at once.
    pub(crate) fn checkpoint_now(&mut self, cx: &Cx<'_>) {
        if let RoleState::Leader(leading) = &mut self.role_state {
            leading.checkpoint_due = cx.now.mono;
        }
    }

    /// Makes the next checkpoint due at this time at the latest.
    pub(crate) fn checkpoint_by(&mut self, at: Mono) {
        if let RoleState::Leader(leading) = &mut self.role_state {
            leading.checkpoint_due = leading.checkpoint_due.min(at);
        }
    }

    /// Since when this node leads.
    pub(crate) fn leads_since(&self) -> Option<Mono> {
        let RoleState::Leader(leading) = &self.role_state else { return None };
        Some(leading.since)
    }

    /// Makes the next checkpoint due this long after the last one, unless it is due sooner.
    pub(crate) fn checkpoint_within(&mut self, interval: Duration) {
        if let RoleState::Leader(leading) = &mut self.role_state {
            leading.checkpoint_due = leading.checkpoint_due.min(leading.checkpoint_made + interval);
        }
    }

    fn voters_of(&self, document: &Document) -> Voters {
        document.voters_in(&self.id).expect("a group holds only documents that have a position in its ledger")
    }

    /// Sends a request once `write` is durable.
    fn ask_after(&mut self, cx: &Cx<'_>, write: PersistSeq, to: Vec<NodeId>, message: AgreementMessage) {
        if to.is_empty() {
            return;
        }
        if cx.writes.is_durable(write) {
            self.facts.push(Fact::Ask { to, message });
        } else {
            self.deferred.entry(write).or_default().push(AfterWrite::Ask { to, message });
        }
    }

    /// Sends as soon as `write` is durable.
    fn send_after(&mut self, cx: &Cx<'_>, write: PersistSeq, to: NodeId, message: AgreementMessage) {
        if cx.writes.is_durable(write) {
            self.facts.push(Fact::Send { to, message });
        } else {
            self.deferred.entry(write).or_default().push(AfterWrite::Send { to, message });
        }
    }

    /// Does `deferred_action` as soon as `write` is durable.
    fn after(&mut self, cx: &mut Cx<'_>, write: PersistSeq, deferred_action: AfterWrite) {
        if cx.writes.is_durable(write) {
            self.on_durable(cx, deferred_action);
        } else {
            self.deferred.entry(write).or_default().push(deferred_action);
        }
    }

    /// Writes the hard state as a whole, together with `records`.
    fn write_hard(&mut self, cx: &mut Cx<'_>, mut records: Vec<Record>) -> PersistSeq {
        records.push(Record::Hard(self.id.clone(), self.hard.clone()));
        cx.write(records)
    }

    /// Moves to a higher term as a follower. That is not a vote (C1).
    fn move_to_term(&mut self, cx: &mut Cx<'_>, term: Term) {
        assert!(term > self.hard.term, "a term never falls");
        self.become_follower(cx, StepDown::HigherTerm);
        self.hard.term = term;
        self.hard.voted_for = None;
        self.leader = None;
        self.term_write = self.write_hard(cx, Vec::new());
        self.leader_gone_at = None;
    }

    fn become_follower(&mut self, cx: &mut Cx<'_>, why: StepDown) {
        // Requests that are still queued speak for a role that has ended: a heartbeat would make voters wait for a
        // leader that no longer leads. But a removed leader still announces the commit that removed it, since no other
        // node knows of that commit.
        if why != StepDown::Removed && !matches!(self.role_state, RoleState::Follower) {
            self.facts.retain(|fact| !matches!(fact, Fact::Ask { .. }));
        }

        match std::mem::replace(&mut self.role_state, RoleState::Follower) {
            RoleState::Follower => {}
            RoleState::Candidate(_) => self.rearm_election(cx),
            RoleState::Leader(leading) => {
                let failed = leading.reads.iter().map(|read| Fact::ReadFailed { request: read.request });
                self.facts.extend(failed);
                self.facts.push(Fact::LeadershipChanged);
                self.leader = None;
                cx.notice(Notice::SteppedDown { group: self.id.clone(), term: self.hard.term, why });
                self.rearm_election(cx);
            }
        }
    }

    fn rearm_election(&mut self, cx: &mut Cx<'_>) {
        let least = self.params.election_timeout;
        let most = self.params.election_timeout_max();
        // With equal timeouts, all voters would campaign at once and split the votes, again and again.
        self.election_due = cx.now.mono + self.election_delay + cx.rng.between(least, most);
    }
}
