//! Checkpoints: a leader proposes a document, voters accept it, and all learn that it is committed (C4 to C6, C9).

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::consensus::membership::without_voting;
use crate::cluster::consensus::{AfterWrite, Documents, Fact, Group, RoleState};
use crate::data::hlc::Stamp;
use crate::data::ledger::document::{Counts, Document, Header, RegionCheckpoint, TopOrigin};
use crate::data::ledger::payload::Payload;
use crate::interface::cx::Cx;
use crate::interface::hard_state::{Accepted, Position, Record};
use crate::interface::message::AgreementMessage;
use crate::interface::message::agreement::{CheckpointAck, CheckpointPropose, Refusal};
use crate::interface::notice::{Notice, StepDown};
use sensorctl_values::id::{GroupId, Hash, Index, NodeId, RegionId, Voter};

/// The contents of the next checkpoint, as the leader's node has made them.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// When it was taken: a stamp above that of the document before.
    pub taken_at: Stamp,
    /// Number of nodes and readings in it.
    pub counts: Counts,
    /// The readings, or the checkpoints of regions.
    pub contents: Contents,
    /// The fields that the group passes on without reading them.
    pub payload: Payload,
}

/// What a document is about. That differs between a region and the top.
#[derive(Clone, Debug, PartialEq)]
pub enum Contents {
    /// In a region: the hash of the body, which the node already holds. With `founds_top`, a cluster without regions
    /// gets its top level by this document. `removed` are the voters that operators have removed.
    Readings { body: Hash, founds_top: bool, removed: BTreeSet<Voter> },
    /// At the top: the newest known checkpoint of each region.
    Regions { regions: BTreeMap<RegionId, RegionCheckpoint> },
}

impl Group {
    /// A new leader first proposes the document again that it has accepted, unchanged and in its own term (C5).
    ///
    /// It cannot know whether its predecessor committed that document. Replacing it could undo a commit, and extending
    /// it at once could build on a document that a later leader replaces.
    pub(super) fn repropose(&mut self, cx: &mut Cx<'_>) {
        self.hard.accepted.ballot = self.hard.term;
        self.accepted_write = self.write_hard(cx, Vec::new());
        self.send_proposal(cx);
    }

    /// Proposes the document after the accepted one. The node calls this after [`Fact::WantCheckpoint`], when it has
    /// made the snapshot, and checks that the accepted document is still the one that the snapshot follows.
    ///
    /// Does nothing unless this node leads and its last proposal is committed in its term.
    pub fn propose(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, snapshot: Snapshot) {
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        if !leading.settled {
            return;
        }

        let change = leading.change.take();
        let next = leading.next.take();
        // A region's ledger may begin with a global document, whose lists it does not inherit.
        let inherited = (self.id == GroupId::Top).then(|| self.accepted.header());
        let metered = leading.metered.take().or_else(|| Some(inherited?.metered.clone())).unwrap_or_default();
        let mut epochs = inherited.map(|header| header.epochs.clone()).unwrap_or_default();
        epochs.append(&mut leading.epochs);

        let (body, regions, top, removed) = match snapshot.contents {
            Contents::Readings { body, founds_top, removed } => {
                (Some(body), BTreeMap::new(), self.top_origin(founds_top), removed)
            }
            Contents::Regions { regions } => (None, regions, None, BTreeSet::new()),
        };

        let voters = next.unwrap_or_else(|| self.next_voters(cx, change));
        // If the old and the new voters had disjoint quorums, each could commit its own document at one index.
        assert!(self.voters_of(&self.accepted).may_become(&voters), "neighbouring configurations intersect");

        let document = Document::seal(Header {
            group: self.id.clone(),
            index: self.hard.accepted.index.next(),
            parent: Some(self.accepted.hash()),
            anchor: Some(self.accepted.next_anchor(&self.id, self.hard.accepted.index)),
            taken_at: snapshot.taken_at,
            proposer: self.me.node.clone(),
            metered: without_voting(metered, &voters),
            voters,
            counts: snapshot.counts,
            body,
            fused: snapshot.payload.fused,
            regions,
            top,
            removed,
            history: snapshot.payload.history,
            alarms: snapshot.payload.alarms,
            rules: snapshot.payload.rules,
            genesis: None,
            epochs,
        });

        let accepted = Accepted { ballot: self.hard.term, index: document.header().index, hash: document.hash() };
        self.take_accepted(cx, documents, accepted, document);
        self.send_proposal(cx);
    }

    /// Where the top level began, if a cluster without regions got one. Every later document of the region repeats it.
    fn top_origin(&self, founds: bool) -> Option<TopOrigin> {
        match self.accepted.header().top {
            // A document cannot contain its own hash, so only its successor can name it.
            Some(TopOrigin::Here) => Some(TopOrigin::At(self.accepted.hash())),
            None if founds => Some(TopOrigin::Here),
            known => known,
        }
    }

    /// Accepts a document. Its (ballot, index), itself and its body are one write (C4, C7). Otherwise a crash could
    /// leave a voter that refuses candidates for a document which it cannot give them.
    pub(super) fn take_accepted(
        &mut self,
        cx: &mut Cx<'_>,
        documents: &mut impl Documents,
        accepted: Accepted,
        document: Document,
    ) {
        assert!(accepted.pair() >= self.hard.accepted.pair(), "the accepted pair never falls");
        debug_assert!(document.header().body.is_none_or(|body| documents.has_body(&body)), "it comes with its body");
        debug_assert_eq!(accepted.index.epoch(), self.epoch(), "a later epoch is entered only by its first document");
        let records = documents.adopt(&document);
        self.hard.accepted = accepted;
        self.accepted = document;
        self.accepted_write = self.write_hard(cx, records);
    }

    fn send_proposal(&mut self, cx: &mut Cx<'_>) {
        let accepted = self.hard.accepted;
        let resend_due = cx.now.mono + self.params.election_timeout;
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        leading.acks = BTreeSet::new();
        leading.settled = false;
        leading.resend_due = resend_due;
        self.proposed_to_all = cx.now.mono;

        let group = self.id.clone();
        let term = self.hard.term;
        cx.notice(Notice::Proposed { group, term, position: position_of(accepted) });
        // The voters write while we do. That is safe, since our own copy counts only once it is on disk.
        self.resend_proposal(|_| true);
        self.after(cx, self.accepted_write, AfterWrite::OwnAck { accepted });
    }

    /// Sends the proposal again to voters that have not acknowledged it.
    pub(super) fn resend_proposal(&mut self, wanted: impl Fn(&Voter) -> bool) {
        let RoleState::Leader(leading) = &self.role_state else { return };
        if leading.settled {
            return;
        }
        let message = AgreementMessage::CheckpointPropose(CheckpointPropose {
            group: self.id.clone(),
            term: self.hard.term,
            leader: self.me.node.clone(),
            index: self.hard.accepted.index,
            parent: self.accepted.header().parent,
            hash: self.accepted.hash(),
            document: self.accepted.shared_bytes().into(),
            difference: Vec::new(),
        });
        let voters = self.voters_of(&self.accepted);
        let missing = voters.iter().filter(|v| **v != self.me && !leading.acks.contains(*v) && wanted(v));
        let to: Vec<NodeId> = missing.map(|voter| voter.node.clone()).collect();
        if !to.is_empty() {
            self.facts.push(Fact::Ask { to, message });
        }
    }

    pub(super) fn on_own_ack(&mut self, cx: &mut Cx<'_>, accepted: Accepted) {
        // A newer document or term may have come during the write, and this write says nothing about those.
        if accepted == self.hard.accepted && accepted.ballot == self.hard.term {
            let me = self.me.clone();
            self.count_ack(cx, me);
        }
    }

    /// Handles the proposal of a leader.
    pub(crate) fn on_checkpoint_propose(
        &mut self,
        cx: &mut Cx<'_>,
        documents: &mut impl Documents,
        propose: &CheckpointPropose,
    ) {
        // After a fork, our acknowledgement would count for a ledger that we do not hold. A proposal of another epoch is
        // from before or after a recovery, and belongs to other voters.
        if self.hard.fork.is_some() || propose.index.epoch() != self.epoch() {
            return;
        }
        // We may have voted in the later term, for a candidate that lacks this document. Accepting now could commit it
        // without that leader's knowledge (C4).
        if propose.term < self.hard.term {
            return self.refuse_proposal(cx, propose, Refusal::StaleTerm);
        }
        if self.follow(cx, propose.term, &propose.leader) {
            self.answer_proposal(cx, documents, propose);
        }
    }

    /// Accepts or refuses a proposal of the present term. One whose body is missing waits for it.
    fn answer_proposal(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, propose: &CheckpointPropose) {
        let document = match self.examine(propose) {
            Ok(document) => document,
            Err(refusal) => return self.refuse_proposal(cx, propose, refusal),
        };
        // A proposal that follows our committed index must follow our document. Otherwise the group has lost that one,
        // for example because a majority was restored from old disks.
        if let Some(ours) = self.bypassed_by(&document) {
            return self.on_forked(cx, ours, Position { index: propose.index, hash: propose.hash });
        }

        let accepted = Accepted { ballot: propose.term, index: propose.index, hash: propose.hash };
        // A repeated proposal needs no second write, but is acknowledged again: the first answer may have been lost.
        if accepted != self.hard.accepted {
            // An acknowledgement promises that we hold the body too. Otherwise a committed checkpoint could lose its
            // readings with the leader's disk. `on_content` resumes here.
            if self.fetch_missing_body(documents, &document, &propose.leader) {
                self.bodyless = Some(propose.clone());
                self.proposed_body = document.header().body;
                return;
            }
            self.take_accepted(cx, documents, accepted, document);
            let group = self.id.clone();
            let term = propose.term;
            cx.notice(Notice::Accepted { group, term, position: position_of(accepted) });
        }

        self.bodyless = None;
        let ack = self.answer(propose, None);
        self.send_after(cx, self.accepted_write, propose.leader.clone(), ack);
    }

    /// Checks a proposal (C4, C7, C9, H4), and returns its document.
    fn examine(&self, propose: &CheckpointPropose) -> Result<Document, Refusal> {
        let ours = self.hard.accepted;
        // A delayed proposal must not replace its successor, which we may have acknowledged already.
        if (propose.term, propose.index) < ours.pair() {
            return Err(Refusal::Behind);
        }

        // Repeated proposals, and the first of a new leader, usually name the document that we have already parsed.
        let document = if propose.hash == self.accepted.hash() {
            self.accepted.clone()
        } else {
            Document::parse_as(&propose.document, propose.hash).map_err(|_| Refusal::Malformed)?
        };

        // In its term, a leader proposes only one document for each index.
        let equivocates = (propose.term, propose.index) == ours.pair() && propose.hash != ours.hash;
        let is_misplaced = document.index_in(&self.id) != Some(propose.index);

        // Clients may have acted on a committed document, so its index never gets another (C9).
        let undoes_commit = self.hard.committed.is_some_and(|position| {
            propose.index < position.index || (propose.index == position.index && propose.hash != position.hash)
        });

        // A larger change of voters could give parent and child disjoint quorums (C7). We can only check that if we
        // hold the parent: a voter that was away accepts a later document without those in between.
        let holds_parent = document.header().parent == Some(ours.hash) && propose.hash != ours.hash;
        let skips_a_step = holds_parent
            && document.voters_in(&self.id).is_none_or(|voters| !self.voters_of(&self.accepted).may_become(&voters));

        // A reader of global documents must never see a region go back to an older checkpoint, or vanish (H4).
        let falls_back = holds_parent && self.id == GroupId::Top && regresses(&self.accepted, &document);

        if equivocates || is_misplaced || undoes_commit || skips_a_step || falls_back {
            return Err(Refusal::Malformed);
        }
        Ok(document)
    }

    fn refuse_proposal(&mut self, cx: &Cx<'_>, propose: &CheckpointPropose, refusal: Refusal) {
        let ack = self.answer(propose, Some(refusal));
        self.send_after(cx, self.term_write, propose.leader.clone(), ack);
    }

    fn answer(&self, propose: &CheckpointPropose, refusal: Option<Refusal>) -> AgreementMessage {
        AgreementMessage::CheckpointAck(CheckpointAck {
            group: self.id.clone(),
            term: self.hard.term,
            index: propose.index,
            hash: propose.hash,
            voter: self.me.clone(),
            accepted: refusal.is_none(),
            reason: refusal,
        })
    }

    /// Handles the answer to our proposal. Only those of our own term and for this very document count (C6).
    ///
    /// A document that a quorum holds under an older ballot can still be replaced: a candidate with another document
    /// under a ballot in between would win their votes (Raft, figure 8).
    pub(crate) fn on_checkpoint_ack(&mut self, cx: &mut Cx<'_>, ack: &CheckpointAck) {
        if ack.term > self.hard.term {
            return self.move_to_term(cx, ack.term);
        }
        let ours = self.hard.accepted;
        if ack.accepted && ack.term == self.hard.term && ack.index == ours.index && ack.hash == ours.hash {
            self.count_ack(cx, ack.voter.clone());
        }
    }

    fn count_ack(&mut self, cx: &mut Cx<'_>, voter: Voter) {
        // A later leader has committed more, and we learned of that before we learned that we were deposed.
        if self.hard.committed.is_some_and(|committed| committed.index > self.hard.accepted.index) {
            return;
        }

        // The document's own voters decide on it (C7). The voter's region is checked first only to save work: without a
        // majority there, this answer cannot complete a quorum.
        let voters = self.voters_of(&self.accepted);
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        leading.acks.insert(voter.clone());
        let acked = |voter: &Voter| leading.acks.contains(voter);
        if leading.settled || !voters.counts_region_of(&voter, acked) || !voters.is_quorum(acked) {
            return;
        }

        leading.settled = true;
        leading.current = true;
        let round = leading.round;
        self.commit(cx, position_of(self.hard.accepted), self.accepted.clone(), Vec::new());
        // Heartbeats carry the commit. They go out now, or the voters would learn of it a whole interval late.
        if self.idle_interval.is_zero() {
            self.send_heartbeats(round)
        } else {
            // Start a new round, so that the next idle round is due one interval from now.
            self.start_heartbeat_round(cx)
        }
        self.start_reads(cx);

        // A leader that removes itself leads until that is committed, and then leaves the group to its voters (C7). A
        // top-level leader stays: it needs no vote at the top, and only has to remain the leader of its region (H9).
        if !voters.contains(&self.me) && self.id != GroupId::Top {
            self.become_follower(cx, StepDown::Removed);
        }
    }

    /// Persists that a document is committed, then notifies the node.
    pub(super) fn commit(&mut self, cx: &mut Cx<'_>, position: Position, document: Document, mut records: Vec<Record>) {
        // A new leader commits its predecessor's last document again, which the node must not report twice.
        if self.hard.committed == Some(position) {
            return;
        }
        let index = self.hard.committed.map(|committed| committed.index);
        assert!(index.is_none_or(|index| index < position.index), "a committed index keeps its hash for ever");

        self.hard.committed = Some(position);
        self.committed = Some(document.clone());

        let group = self.id.clone();
        let term = self.hard.term;
        cx.notice(Notice::Committed { group: group.clone(), term, position });
        records.push(Record::Committed(group, position));
        let write = self.write_hard(cx, records);
        self.after(cx, write, AfterWrite::Committed { position, document });
    }

    /// Learns that a document is committed, from a leader or from an entry. `from` may have the document.
    pub fn learn(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, position: Position, from: &NodeId) {
        // After a fork or across epochs, the document does not continue our ledger.
        if self.hard.fork.is_some() || position.index.epoch() != self.epoch() {
            return;
        }
        if let Some(ours) = self.contradicted_by(position) {
            return self.on_forked(cx, ours, position);
        }

        // Heartbeats and entries announce commits in any order. An older one must not displace the fetch of a newer.
        let is_known = self.hard.committed.is_some_and(|committed| committed.index >= position.index);
        let awaits_later = self.learning.is_some_and(|learning| learning.index > position.index);
        if is_known || awaits_later {
            return;
        }

        // A voter that has accepted the proposal holds document and body, and has nothing to fetch.
        if position == position_of(self.hard.accepted) {
            let document = self.accepted.clone();
            return self.commit(cx, position, document, Vec::new());
        }

        // Behind a slow link, a gateway that always turned to the newest checkpoint would never complete one.
        let awaited_body = self.learning.and_then(|learning| documents.document(&learning.hash)?.header().body);
        if awaited_body.is_some_and(|body| documents.is_body_arriving_slowly(&body)) {
            return;
        }
        self.learning = Some(position);
        self.try_learn(cx, documents, from);
    }

    fn try_learn(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, from: &NodeId) {
        let Some(position) = self.learning else { return };
        // During the fetch, this document or a later one may have been committed here through a proposal.
        if self.hard.committed.is_some_and(|committed| committed.index >= position.index) {
            self.learning = None;
            return;
        }
        let Some(document) = self.complete(documents, position.hash, from) else { return };
        self.learning = None;

        // Only the document itself names its parent, so a fork just before it shows no sooner.
        if let Some(ours) = self.bypassed_by(&document) {
            return self.on_forked(cx, ours, position);
        }
        if document.index_in(&self.id) == Some(position.index) {
            // It does not become the accepted document: we do not know its ballot, and a wrong one could outrank a
            // committed document.
            let records = documents.adopt(&document);
            self.commit(cx, position, document, records);
        }
    }

    /// A document or body that the group asked for is here.
    pub fn on_content(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, from: &NodeId) {
        // A proposal that has waited for its body is void if its term has ended meanwhile.
        if let Some(propose) = self.bodyless.take()
            && propose.term == self.hard.term
        {
            // This bypasses `follow`: content may come from any peer, so it does not show that the leader is alive, and
            // must not put off an election (C8).
            self.answer_proposal(cx, documents, &propose);
        }
        self.try_catch_up(cx, documents, from);
        self.try_learn(cx, documents, from);
    }

    /// The index of the next checkpoint, if this node leads.
    pub(crate) fn next_index(&self) -> Index {
        self.hard.accepted.index.next()
    }
}

/// True if a region of `before` has a lower index in `after`, or is missing.
fn regresses(before: &Document, after: &Document) -> bool {
    let after = &after.header().regions;
    before.header().regions.iter().any(|(region, at)| after.get(region).is_none_or(|now| now.index < at.index))
}

fn position_of(accepted: Accepted) -> Position {
    Position { index: accepted.index, hash: accepted.hash }
}
