//! Elections: pre-votes, votes and heartbeats (C1, C2, C3, C8).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::consensus::slow_links::AnswerDelay;
use crate::cluster::consensus::{AfterWrite, Campaign, Documents, Fact, Group, LastAnswer, LeaderState, RoleState};
use crate::data::ledger::document::Document;
use crate::data::voters::Voters;
use crate::interface::cx::Cx;
use crate::interface::hard_state::Position;
use crate::interface::message::AgreementMessage;
use crate::interface::message::agreement::{ElectionRequest, ElectionVote, Heartbeat, HeartbeatAck, Refusal};
use crate::interface::message::content::Content;
use crate::interface::notice::{Notice, StepDown};
use sensorctl_values::id::{GroupId, Hash, NodeId, Round, Term, Voter};
use sensorctl_values::vec_map::VecMap;

/// A voter that has granted a pre-vote does not campaign for this fraction of its shortest election timeout (a sixth).
/// That is longer than a round trip, which is at most a tenth, and much shorter than the time until the candidate asks
/// again.
const YIELD_DIVISOR: u32 = 6;

impl Group {
    /// The leader is silent: asks for pre-votes, to learn whether a campaign would succeed (C8).
    ///
    /// Without them, a voter that is cut off would raise its term at each timeout, and depose a working leader when it
    /// returns.
    pub(super) fn on_election_timeout(&mut self, cx: &mut Cx<'_>) {
        self.rearm_election(cx);
        self.is_leader_silent = true;

        // A node whose disk hangs could not even vote for itself.
        if !self.may_campaign() || Self::is_disk_hung(cx, self.params.election_timeout) {
            self.role_state = RoleState::Follower;
            return;
        }

        // The last campaign's fetch may have failed. The refusals of this one start it again (C3).
        self.catch_up_to = None;
        let term = self.hard.term.next();
        self.note_campaign(cx, term, true);
        self.campaign(cx, Campaign { term, pre: true, granted: BTreeSet::from([self.me.clone()]) });
    }

    /// An observer does not campaign. At the top the leader of a region may not be a voter yet, and campaigns all the
    /// same (H9): its peers may be as new.
    pub(crate) fn may_campaign(&self) -> bool {
        self.hard.fork.is_none() && self.eligible && (self.is_voter() || self.id == GroupId::Top)
    }

    /// Begins the next term, and votes for itself.
    pub(super) fn start_election(&mut self, cx: &mut Cx<'_>) {
        self.leader_gone_at = None;
        self.hard.term = self.hard.term.next();
        self.hard.voted_for = Some(self.me.clone());
        self.leader = None;
        self.unrefused_campaign = Some(cx.now.mono);
        let term = self.hard.term;
        self.note_campaign(cx, term, false);
        self.wait_for_votes(cx);
        self.term_write = self.write_hard(cx, Vec::new());
        self.campaign(cx, Campaign { term, pre: false, granted: BTreeSet::new() });
        // Our own vote counts only once it is on disk. After a crash we could otherwise vote again in this term.
        self.after(cx, self.term_write, AfterWrite::OwnVote { term });
    }

    fn campaign(&mut self, cx: &mut Cx<'_>, campaign: Campaign) {
        let request = self.election_request(&campaign);
        self.role_state = RoleState::Candidate(campaign);
        let electorate = self.electorate();
        let others = electorate.iter().filter(|voter| **voter != self.me).map(|voter| voter.node.clone());
        self.ask_after(cx, self.term_write, others.collect(), request);
        // A sole voter gets no answers, and is a quorum by itself.
        self.count_votes(cx);
    }

    pub(super) fn election_request(&self, campaign: &Campaign) -> AgreementMessage {
        AgreementMessage::ElectionRequest(ElectionRequest {
            group: self.id.clone(),
            term: campaign.term,
            candidate: self.me.clone(),
            accepted: self.hard.accepted,
            pre: campaign.pre,
        })
    }

    /// True if the vote request may be resent: after the pre-vote phase, only once our own vote is on disk.
    pub(super) fn is_own_vote_announced(&self, campaign: &Campaign) -> bool {
        campaign.pre || campaign.granted.contains(&self.me)
    }

    /// The voters that decide a campaign: those of the document that this candidate has accepted (C3, C7).
    pub(super) fn electorate(&self) -> Voters {
        self.voters_of(&self.accepted)
    }

    pub(super) fn on_own_vote(&mut self, cx: &mut Cx<'_>, term: Term) {
        let me = self.me.clone();
        if let RoleState::Candidate(campaign) = &mut self.role_state
            && campaign.term == term
            && !campaign.pre
        {
            campaign.granted.insert(me);
            self.count_votes(cx);
        }
    }

    fn count_votes(&mut self, cx: &mut Cx<'_>) {
        let RoleState::Candidate(campaign) = &self.role_state else { return };
        if !self.electorate().is_quorum(|voter| campaign.granted.contains(voter)) {
            return;
        }
        if campaign.pre {
            self.note_congested_leader(cx);
            self.start_election(cx);
        } else {
            self.become_leader(cx);
        }
    }

    fn become_leader(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        self.leader = Some(self.me.node.clone());
        self.leader_gone_at = None;
        self.late_vote_delay = Duration::ZERO;
        self.role_state = RoleState::Leader(Box::new(LeaderState {
            acks: BTreeSet::new(),
            settled: false,
            current: false,
            round: Round(0),
            heartbeat_due: now,
            round_began: now,
            returned: VecMap::new(),
            resend_due: now,
            checkpoint_due: now,
            checkpoint_made: now,
            last_answers: VecMap::new(),
            since: now,
            reads: Vec::new(),
            learners: BTreeSet::new(),
            change: None,
            next: None,
            metered: None,
            epochs: BTreeMap::new(),
        }));
        // A fetch that finished now would replace the accepted document, with which we have just won.
        self.catch_up_to = None;
        self.bodyless = None;

        cx.notice(Notice::BecameLeader { group: self.id.clone(), term: self.hard.term });
        self.facts.push(Fact::LeadershipChanged);
        self.start_heartbeat_round(cx);
        self.repropose(cx);
    }

    /// Answers a candidate.
    pub(crate) fn on_election_request(&mut self, cx: &mut Cx<'_>, request: &ElectionRequest) {
        // A pre-vote leaves our term alone, or the question itself would depose the leader.
        let refusal = if request.pre {
            self.refuse_pre_vote(cx, request)
        } else {
            if request.term > self.hard.term {
                self.move_to_term(cx, request.term);
            }
            self.refuse_vote(request)
        };

        if refusal.is_none() && !request.pre && self.hard.voted_for.is_none() {
            // The vote is on disk, with its term, before the answer leaves. A voter that forgot it in a crash could
            // vote again, and give the term two leaders (C2). A repeated request needs no second write.
            self.hard.voted_for = Some(request.candidate.clone());
            self.term_write = self.write_hard(cx, Vec::new());
            self.wait_for_votes(cx);
            let group = self.id.clone();
            let term = self.hard.term;
            cx.notice(Notice::Voted { group, term, candidate: request.candidate.clone() });
        }
        if let Some(reason) = refusal {
            let group = self.id.clone();
            let term = request.term;
            cx.notice(Notice::VoteRefused { group, term, candidate: request.candidate.node.clone(), reason });
        }
        if request.pre && refusal.is_none() {
            self.yield_to_candidate(cx, request);
        }

        let answer = AgreementMessage::ElectionVote(ElectionVote {
            group: self.id.clone(),
            // A grant names the campaign that it is for: in a pre-vote, that term is usually ahead of ours. A refusal
            // names our term, so that a stale candidate learns it.
            term: if refusal.is_none() { request.term } else { self.hard.term },
            voter: self.me.clone(),
            pre: request.pre,
            granted: refusal.is_none(),
            reason: refusal,
            accepted: self.hard.accepted,
        });
        self.send_after(cx, self.term_write, request.candidate.node.clone(), answer);
    }

    /// Gives way to another candidate to which we have granted a pre-vote.
    ///
    /// Two campaigns at once would split the votes and cost another election timeout. Between regions, where round
    /// trips are long, that would happen often. So the candidate with the lower accepted pair, or on a tie the lower
    /// id, gives up. A node that is not campaigning yet waits for a while.
    fn yield_to_candidate(&mut self, cx: &mut Cx<'_>, request: &ElectionRequest) {
        let now = cx.now.mono;
        match &self.role_state {
            RoleState::Candidate(campaign) if campaign.pre => {
                let ours = (self.hard.accepted.pair(), &self.me);
                if (request.accepted.pair(), &request.candidate) > ours {
                    self.role_state = RoleState::Follower;
                    self.rearm_election(cx);
                }
            }
            RoleState::Follower => {
                self.election_due = self.election_due.max(now + self.params.election_timeout / YIELD_DIVISOR);
            }
            // A candidate that has raised its term has already won its pre-vote, so it goes on.
            RoleState::Candidate(_) | RoleState::Leader(_) => {}
        }

        if matches!(self.role_state, RoleState::Follower) {
            self.wait_for_candidate_disk(cx, request.term);
        }
    }

    fn refuse_pre_vote(&self, cx: &Cx<'_>, request: &ElectionRequest) -> Option<Refusal> {
        let now = cx.now.mono;
        let is_leader_gone = self.is_leader_gone() || self.is_from_successor(request);
        let hears_leader = self.leader.is_some()
            && !is_leader_gone
            && now.since(self.leader_seen_at) < self.leader_interval + self.params.election_timeout;
        // A candidate that has only lost its own link to the leader must not depose it for everybody (C8).
        if self.is_leader() || hears_leader {
            return Some(Refusal::HearsLeader);
        }
        if self.is_vote_delayed(cx) {
            return Some(Refusal::VotedOther);
        }

        let is_vote_free = self.hard.voted_for.as_ref().is_none_or(|voted| *voted == request.candidate);
        let may_vote = request.term > self.hard.term || (request.term == self.hard.term && is_vote_free);
        if may_vote { self.refuse_behind(request) } else { Some(Refusal::StaleTerm) }
    }

    fn refuse_vote(&self, request: &ElectionRequest) -> Option<Refusal> {
        if request.term < self.hard.term {
            return Some(Refusal::StaleTerm);
        }
        if self.hard.voted_for.as_ref().is_some_and(|voted| *voted != request.candidate) {
            return Some(Refusal::VotedOther);
        }
        self.refuse_behind(request)
    }

    /// Refuses a candidate whose accepted (ballot, index) is smaller than ours (C3). Our document may be committed
    /// without our knowing, and a leader that lacks it would propose another one at the same index.
    fn refuse_behind(&self, request: &ElectionRequest) -> Option<Refusal> {
        (request.accepted.pair() < self.hard.accepted.pair()).then_some(Refusal::Behind)
    }

    /// Handles the answer of a voter to our campaign.
    pub fn on_election_vote(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, vote: &ElectionVote) {
        // A higher term shows that our own is over (C1). A granted pre-vote is the exception: it only repeats the term
        // that we asked about, which nobody need have entered.
        if vote.term > self.hard.term && !(vote.pre && vote.granted) {
            self.move_to_term(cx, vote.term);
        }

        // A pre-vote and its election have the same term. A late pre-vote must not count as a vote: it binds nobody, so
        // the voter may have given its real vote to another candidate.
        if let RoleState::Candidate(campaign) = &mut self.role_state
            && vote.granted
            && vote.pre == campaign.pre
            && vote.term == campaign.term
        {
            campaign.granted.insert(vote.voter.clone());
            return self.count_votes(cx);
        }

        self.measure_late_vote(cx.now.mono, vote);
        // This campaign may be lost, so a congested link no longer postpones the next one (see `on_congested`).
        if !vote.pre && !vote.granted {
            self.unrefused_campaign = None;
        }
        self.on_answer_for_take_over(cx, vote);
        if vote.reason == Some(Refusal::HearsLeader) {
            self.retry_pre_vote(cx.now.mono);
        }

        // A candidate that is behind fetches the newest document that a refusal has named (C3). The voter that has it
        // may be unable to win, for example at the top, where it may not lead its region. If it only kept refusing, it
        // could block every election.
        let target = self.catch_up_to.map_or(self.hard.accepted.pair(), |target| target.pair());
        if vote.reason == Some(Refusal::Behind) && vote.accepted.pair() > target.max(self.hard.accepted.pair()) {
            self.catch_up_to = Some(vote.accepted);
            self.try_catch_up(cx, documents, &vote.voter.node);
        }
    }

    /// Accepts the newer document of a voter that refused us, as soon as it is here with its body (C3).
    ///
    /// It is not acknowledged: that would count for a ballot in which this node never got the proposal.
    pub(super) fn try_catch_up(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, from: &NodeId) {
        let Some(target) = self.catch_up_to else { return };
        // During the fetch we may have won all the same, or accepted a proposal that is at least as new.
        if self.is_leader() || target.pair() <= self.hard.accepted.pair() {
            self.catch_up_to = None;
            return;
        }
        let Some(document) = self.complete(documents, target.hash, from) else { return };
        self.catch_up_to = None;
        // The hash vouches for the document, but not for the index that the voter has stated.
        if document.index_in(&self.id) != Some(target.index) {
            return;
        }

        self.take_accepted(cx, documents, target, document);
        let position = Position { index: target.index, hash: target.hash };
        cx.notice(Notice::Raised { group: self.id.clone(), ballot: target.ballot, position });
        // The reason for the refusal is gone, so waiting for the next timeout would only prolong the outage.
        if self.leader.is_none() || self.is_leader_gone() {
            self.on_election_timeout(cx);
        }
    }

    /// Returns a document if its bodies are available too. Otherwise fetches what is missing.
    pub(super) fn complete(&mut self, documents: &impl Documents, hash: Hash, from: &NodeId) -> Option<Document> {
        let Some(document) = documents.document(&hash) else {
            self.facts.push(Fact::Fetch { content: Content::Document, hash, from: from.clone() });
            return None;
        };
        (!self.fetch_missing_body(documents, &document, from)).then_some(document)
    }

    /// Fetches the rules or the readings that a document names, and returns true, if one of them is missing.
    pub(super) fn fetch_missing_body(
        &mut self,
        documents: &impl Documents,
        document: &Document,
        from: &NodeId,
    ) -> bool {
        if let Some(hash) = document.rules_body().filter(|hash| !documents.has_rules(hash)) {
            self.facts.push(Fact::FetchRules { hash, from: from.clone() });
        } else if let Some(hash) = document.header().body.filter(|hash| !documents.has_body(hash)) {
            self.facts.push(Fact::Fetch { content: Content::Body, hash, from: from.clone() });
        } else {
            return false;
        }
        true
    }

    /// Handles a heartbeat: follows the leader, and learns what is committed.
    pub(crate) fn on_heartbeat(&mut self, cx: &mut Cx<'_>, documents: &mut impl Documents, heartbeat: &Heartbeat) {
        // A leader of an earlier term is not followed, but still answered: our term makes it step down.
        if heartbeat.term >= self.hard.term {
            if !self.follow(cx, heartbeat.term, &heartbeat.leader) {
                return;
            }
            if let Some(position) = heartbeat.committed {
                self.learn(cx, documents, position, &heartbeat.leader);
            }
        }

        // Rounds begin anew in each term. If the same leader has been elected again, it would take the round of its
        // delayed heartbeat for one of the present term, and confirm reads with it (C10). No read waits for round 0.
        let round = if heartbeat.term == self.hard.term { heartbeat.round } else { Round(0) };
        let ack = AgreementMessage::HeartbeatAck(HeartbeatAck {
            group: self.id.clone(),
            term: self.hard.term,
            round,
            voter: self.me.clone(),
            holds: self.durable_commit,
        });
        self.send_after(cx, self.term_write, heartbeat.leader.clone(), ack);
    }

    /// Follows the leader of `term`, which is at least the present one. Returns false if this node leads itself.
    pub(super) fn follow(&mut self, cx: &mut Cx<'_>, term: Term, leader: &NodeId) -> bool {
        if term > self.hard.term {
            self.move_to_term(cx, term);
        }
        if self.is_leader() || *leader == self.me.node {
            return false;
        }

        self.role_state = RoleState::Follower;
        if self.leader.as_ref() != Some(leader) {
            self.leader = Some(leader.clone());
            let group = self.id.clone();
            let leader = self.leader.clone();
            cx.notice(Notice::BecameFollower { group, term, leader });
        }

        self.leader_seen_at = cx.now.mono;
        self.is_leader_silent = false;
        self.late_vote_delay = Duration::ZERO;
        self.leader_gone_at = None;
        self.rearm_election(cx);
        true
    }

    /// Handles the answer to a heartbeat.
    pub fn on_heartbeat_ack(&mut self, cx: &mut Cx<'_>, ack: &HeartbeatAck) {
        if ack.term > self.hard.term {
            return self.move_to_term(cx, ack.term);
        }
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        // An answer of an earlier term does not show that the voter still follows us. One to a round that we have not
        // begun would confirm later reads in advance.
        if ack.term != self.hard.term || ack.round > leading.round {
            return;
        }

        let first = LastAnswer { round: ack.round, at: cx.now.mono, holds: ack.holds, delay: AnswerDelay::default() };
        let last_answer = leading.last_answers.entry(ack.voter.clone()).or_insert(first);
        // Answers can overtake each other, for example through different relays.
        last_answer.round = last_answer.round.max(ack.round);
        last_answer.holds = last_answer.holds.max(ack.holds);
        last_answer.at = cx.now.mono;
        last_answer.delay.on_answer(cx.now.mono, ack.round, self.params.election_timeout);
        self.answer_reads();
    }

    /// Does what is due for a leader, or steps down (C8).
    pub(super) fn tick_leader(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        // A leader whose disk hangs can report no commit, yet its heartbeats would prevent the election of another.
        if Self::is_disk_hung(cx, self.leader_timeout()) {
            return self.become_follower(cx, StepDown::SlowDisk);
        }
        // Without a quorum nothing commits, and the others may have a new leader. Stepping down fails the waiting
        // reads, and lets the voters that still hear us grant pre-votes.
        if !self.is_quorum_active(cx) {
            return self.become_follower(cx, StepDown::NoQuorum);
        }

        let checkpoint_interval = self.params.checkpoint_interval;
        let resend_interval = self.params.election_timeout;
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        if leading.settled && leading.checkpoint_due <= now {
            leading.checkpoint_made = now;
            leading.checkpoint_due = now + checkpoint_interval;
            self.facts.push(Fact::WantCheckpoint);
        } else if !leading.settled && leading.resend_due <= now {
            leading.resend_due = now + resend_interval;
            self.resend_overdue_proposal(cx);
        }

        if matches!(&self.role_state, RoleState::Leader(leading) if leading.heartbeat_due <= now)
            && !self.retry_heartbeats(cx)
        {
            self.start_heartbeat_round(cx);
        }
    }

    /// True if a quorum has responded within an election timeout. At the start of a term, all voters count as
    /// responsive, since none has had time to answer.
    fn is_quorum_active(&self, cx: &Cx<'_>) -> bool {
        let now = cx.now.mono;
        let RoleState::Leader(leading) = &self.role_state else { return false };
        let is_responsive = |voter: &Voter| {
            let last_seen = leading.last_answers.get(voter).map_or(leading.since, |last_answer| last_answer.at);
            // A voter behind a congested link answers late, but is there. Whether the others would do better
            // without this leader is decided by `give_way_if_slow`.
            *voter == self.me
                || now.since(last_seen) < self.answer_timeout()
                || cx.congestion.affects_peer(now, &voter.node)
        };
        self.active_voter_sets().iter().all(|voters| voters.is_quorum(is_responsive))
    }

    /// Begins the next round of heartbeats.
    pub(super) fn start_heartbeat_round(&mut self, cx: &mut Cx<'_>) {
        let due = cx.now.mono + self.params.heartbeat_interval;
        let RoleState::Leader(leading) = &mut self.role_state else { return };
        leading.round = leading.round.next();
        leading.round_began = cx.now.mono;
        leading.heartbeat_due = due;
        let round = leading.round;
        for last_answer in leading.last_answers.values_mut() {
            last_answer.delay.on_round_begun(cx.now.mono, round);
        }
        self.send_heartbeats(round);
    }

    /// Sends the heartbeats of a round, with the newest committed document.
    pub(super) fn send_heartbeats(&mut self, round: Round) {
        let RoleState::Leader(leading) = &self.role_state else { return };
        let message = self.heartbeat(round);
        let to: Vec<NodeId> = self.recipients(leading).into_iter().map(|voter| voter.node).collect();
        if !to.is_empty() {
            self.facts.push(Fact::Ask { to, message });
        }
    }

    pub(super) fn heartbeat(&self, round: Round) -> AgreementMessage {
        AgreementMessage::Heartbeat(Heartbeat {
            group: self.id.clone(),
            term: self.hard.term,
            leader: self.me.node.clone(),
            round,
            committed: self.hard.committed,
        })
    }

    /// The sets of voters of which a leader needs a quorum: those of the accepted document, and of the committed one if
    /// they differ. While a change of voters is open, a rival may be elected by either set.
    pub(super) fn active_voter_sets(&self) -> Vec<Voters> {
        let accepted = self.voters_of(&self.accepted);
        let committed = self.committed.as_ref().map(|document| self.voters_of(document));
        committed.into_iter().filter(|voters| *voters != accepted).chain([accepted.clone()]).collect()
    }

    /// The recipients of a leader's heartbeats: voters and learners.
    pub(super) fn recipients(&self, leading: &LeaderState) -> BTreeSet<Voter> {
        let voters = self.active_voter_sets();
        let all = voters.iter().flat_map(Voters::iter).chain(&leading.learners);
        all.filter(|voter| **voter != self.me).cloned().collect()
    }

    fn note_campaign(&self, cx: &mut Cx<'_>, term: Term, pre: bool) {
        cx.notice(Notice::Campaign {
            group: self.id.clone(),
            term,
            leader: self.leader.clone(),
            silent_for: cx.now.mono.since(self.leader_seen_at),
            pre,
        });
    }
}
