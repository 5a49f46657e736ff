//! Tests a single group with scripted inputs, for rules that whole-node tests exercise only by chance.

mod voters;

use std::time::Duration;

use super::*;
use crate::data::hlc::Stamp;
use crate::data::ledger::document::Counts;
use crate::data::ledger::payload::Payload;
use crate::interface::cx::with_test_cx;
use crate::interface::effect::Effect;
use crate::interface::message::agreement::{
    CheckpointAck, CheckpointPropose, ElectionRequest, ElectionVote, Heartbeat, HeartbeatAck, Refusal,
};
use crate::interface::writes::Writes;
use sensorctl_values::id::{Index, RegionId, StoreId};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Now, Wall};
use std::collections::BTreeMap;

const REPLACE_AFTER: Duration = Duration::from_secs(30);

/// The documents of a node, and whether it has their bodies.
struct Shelf {
    documents: Vec<Document>,
    has_bodies: bool,
}

impl Documents for Shelf {
    fn document(&self, hash: &Hash) -> Option<Document> {
        self.documents.iter().find(|document| document.hash() == *hash).cloned()
    }

    fn has_body(&self, _hash: &Hash) -> bool {
        self.has_bodies
    }

    fn adopt(&mut self, document: &Document) -> Vec<Record> {
        self.documents.push(document.clone());
        Vec::new()
    }
}

/// One node's group of the region `main`, on a disk that answers at once.
struct Fixture {
    group: Group,
    writes: Writes,
    shelf: Shelf,
    rng: Rng,
    now: Mono,
    notices: Vec<Notice>,
    facts: Vec<Fact>,
}

fn main() -> RegionId {
    RegionId::new("main").unwrap()
}

/// A node named by a letter, on its first store.
fn voter(name: char) -> Voter {
    stored(name, 1)
}

fn stored(name: char, store: u128) -> Voter {
    Voter { node: NodeId::new(&name.to_string()).unwrap(), store: StoreId(store) }
}

fn voters(names: &str) -> Voters {
    Voters::of_region(main(), names.chars().map(voter)).unwrap()
}

fn alive(name: char) -> Member {
    Member { voter: voter(name), alive: true, since: REPLACE_AFTER * 2 }
}

impl Fixture {
    fn new(me: char, names: &str) -> Self {
        let genesis = Document::genesis("lab", BTreeMap::from([(main(), names.chars().map(voter).collect())])).unwrap();
        let (hard, params) = (HardState::new(genesis.hash()), ConsensusParams::default());
        let now = Now { mono: Mono::ZERO, wall: Wall::from_millis(1) };
        let id = GroupId::Region(main());
        let recover = |cx: &mut Cx<'_>| Group::recover(cx, id, voter(me), params, hard, genesis.clone(), None);
        let group = with_test_cx(now, &mut Vec::new(), recover);
        let (writes, shelf) = (Writes::default(), Shelf { documents: vec![genesis], has_bodies: true });
        Self { group, writes, shelf, rng: Rng::new(1), now: Mono::ZERO, notices: Vec::new(), facts: Vec::new() }
    }

    fn with(&mut self, act: impl FnOnce(&mut Group, &mut Cx<'_>, &mut Shelf)) {
        let mut fx = Vec::new();
        let now = Now { mono: self.now, wall: Wall::from_millis(1) };
        let mut cx = Cx::for_test(now, &mut self.rng, &mut self.writes, &mut fx);
        act(&mut self.group, &mut cx, &mut self.shelf);
        loop {
            let effects = std::mem::take(cx.fx);
            let newest =
                effects.iter().filter_map(|e| if let Effect::Persist { seq, .. } = e { Some(*seq) } else { None });
            let newest = newest.max();
            self.notices
                .extend(effects.into_iter().filter_map(|e| if let Effect::Notice(n) = e { Some(n) } else { None }));
            let Some(seq) = newest else { break };
            cx.writes.on_persisted(seq);
            self.group.on_persisted(&mut cx);
        }
        self.facts.extend(self.group.take_facts());
    }

    /// The hashes requested since the last call.
    fn fetches(&mut self) -> Vec<Hash> {
        let fetch = |fact| if let Fact::Fetch { hash, .. } = fact { Some(hash) } else { None };
        std::mem::take(&mut self.facts).into_iter().filter_map(fetch).collect()
    }

    /// Types of the messages sent since the last call.
    fn sent(&mut self) -> Vec<&'static str> {
        let sent = |fact| match fact {
            Fact::Send { message, .. } | Fact::Ask { message, .. } => Some(message.type_name()),
            _ => None,
        };
        std::mem::take(&mut self.facts).into_iter().filter_map(sent).collect()
    }

    /// What this node has answered.
    fn answer<T>(&self, is: impl Fn(&AgreementMessage) -> Option<T>) -> T {
        let answer = |fact: &Fact| if let Fact::Send { message, .. } = fact { is(message) } else { None };
        self.facts.iter().find_map(answer).expect("every question is answered")
    }

    fn time_out(&mut self) {
        self.now = self.now.max(self.group.deadline());
        self.with(|group, cx, _| group.on_deadline(cx));
    }

    /// What this node answers to a candidate whose accepted pair is as new as its own.
    fn asked_by(&mut self, candidate: char, term: u64, pre: bool) -> Option<Refusal> {
        let (group, accepted) = (self.group.id().clone(), self.group.hard().accepted);
        let request = ElectionRequest { group, term: Term(term), candidate: voter(candidate), accepted, pre };
        self.facts.clear();
        self.with(|group, cx, _| group.on_election_request(cx, &request));
        let answer =
            self.answer(
                |message| if let AgreementMessage::ElectionVote(vote) = message { Some(vote.clone()) } else { None },
            );
        assert_eq!(answer.granted, answer.reason.is_none());
        answer.reason
    }

    fn vote(&mut self, by: char, pre: bool, granted: bool, reason: Option<Refusal>, accepted: Accepted) {
        let term = if pre { self.group.hard().term.next() } else { self.group.hard().term };
        let group = self.group.id().clone();
        let vote = ElectionVote { group, term, voter: voter(by), pre, granted, reason, accepted };
        self.with(|group, cx, shelf| group.on_election_vote(cx, shelf, &vote));
    }

    /// Wins an election by the vote of this other node.
    fn lead(&mut self, with: char) {
        let accepted = self.group.hard().accepted;
        self.time_out();
        self.vote(with, true, true, None, accepted);
        self.vote(with, false, true, None, accepted);
        assert!(self.group.is_leader());
    }

    /// These nodes accept what is proposed.
    fn accepted_by(&mut self, names: &str) {
        let term = self.group.hard().term;
        names.chars().for_each(|name| self.accepted_in(term, name));
    }

    /// This node acknowledges the proposal for this term.
    fn accepted_in(&mut self, term: Term, name: char) {
        let (group, accepted) = (self.group.id().clone(), self.group.hard().accepted);
        let (index, hash) = (accepted.index, accepted.hash);
        let ack = CheckpointAck { group, term, index, hash, voter: voter(name), accepted: true, reason: None };
        self.with(|group, cx, _| group.on_checkpoint_ack(cx, &ack));
    }

    /// These nodes answer heartbeats, and hold what is committed.
    fn answered_by(&mut self, names: &str, holds: Option<Position>) {
        for name in names.chars() {
            let (group, term) = (self.group.id().clone(), self.group.hard().term);
            let ack = HeartbeatAck { group, term, round: Round(1), voter: voter(name), holds };
            self.with(|group, cx, _| group.on_heartbeat_ack(cx, &ack));
        }
    }

    fn plan(&mut self, members: &[Member]) {
        self.with(|group, cx, _| group.plan_voters(cx, members, &BTreeSet::new()));
    }

    /// What this leader has last proposed.
    fn proposal(&self) -> CheckpointPropose {
        let asked = |fact: &Fact| match fact {
            Fact::Ask { message: AgreementMessage::CheckpointPropose(propose), .. } => Some(propose.clone()),
            _ => None,
        };
        self.facts.iter().rev().find_map(asked).expect("a proposal")
    }

    /// What this node answers to a proposal.
    fn proposed(&mut self, propose: &CheckpointPropose) -> Option<Refusal> {
        self.facts.clear();
        self.with(|group, cx, shelf| group.on_checkpoint_propose(cx, shelf, propose));
        let answer =
            self.answer(
                |message| if let AgreementMessage::CheckpointAck(ack) = message { Some(ack.clone()) } else { None },
            );
        assert_eq!(answer.accepted, answer.reason.is_none());
        answer.reason
    }

    fn propose(&mut self) {
        self.propose_at(1);
    }

    /// Proposes a checkpoint whose stamp is `after` steps above that of the accepted document.
    fn propose_at(&mut self, after: usize) {
        let accepted = self.group.accepted().header().taken_at.time;
        let time = (0..after).fold(accepted, |time, _| time.next());
        let taken_at = Stamp { time, node: self.group.me().node.clone() };
        let contents = Contents::Readings { body: Hash::of(b"body"), founds_top: false, removed: BTreeSet::new() };
        let snapshot = Snapshot { taken_at, counts: Counts::default(), contents, payload: Payload::default() };
        self.with(|group, cx, shelf| group.propose(cx, shelf, snapshot));
    }
}

#[test]
fn a_refused_candidate_asks_for_what_is_newer_than_its_own_and_once() {
    let mut fixture = Fixture::new('a', "abcde");
    fixture.time_out();
    let other = |ballot: u64, index: u64| {
        let hash = Hash::of(&[ballot as u8, index as u8]);
        Accepted { ballot: Term(ballot), index: Index(index), hash }
    };
    let own = fixture.group.hard().accepted;
    let mut refused = |by: char, accepted: Accepted| {
        fixture.vote(by, true, false, Some(Refusal::Behind), accepted);
        fixture.fetches()
    };
    assert_eq!(refused('b', own), [], "as new as ours");
    assert_eq!(refused('b', other(2, 5)), [other(2, 5).hash]);
    assert_eq!(refused('c', other(2, 5)), [], "it is on its way");
    assert_eq!(refused('c', other(2, 4)), [], "older than what is on its way");
    assert_eq!(refused('d', other(2, 6)), [other(2, 6).hash], "C3: the newest is what wins");
    fixture.vote('e', true, false, Some(Refusal::HearsLeader), other(9, 9));
    assert_eq!(fixture.fetches(), [], "that was not the reason");
}

#[test]
fn a_refusal_does_not_count_as_a_vote() {
    let mut fixture = Fixture::new('a', "abc");
    let accepted = fixture.group.hard().accepted;
    fixture.time_out();
    fixture.vote('b', true, true, None, accepted);

    // This refusal has the campaign's term, so only `granted` tells it from a vote.
    fixture.vote('b', false, false, Some(Refusal::VotedOther), accepted);
    assert_eq!(fixture.group.role(), Role::Candidate, "b has voted for another candidate, who may win with it");

    fixture.vote('c', false, true, None, accepted);
    assert!(fixture.group.is_leader());
}

#[test]
fn a_refused_candidate_fetches_again_in_each_campaign() {
    let mut fixture = Fixture::new('a', "abcde");
    // In the last campaign, the only voter with the newest document is down.
    for index in [5, 5, 4] {
        let accepted = Accepted { ballot: Term(2), index: Index(index), hash: Hash::of(&index.to_be_bytes()) };
        fixture.time_out();
        fixture.vote('b', true, false, Some(Refusal::Behind), accepted);
        assert_eq!(fixture.fetches(), [accepted.hash]);
    }
}

#[test]
fn a_refused_candidate_takes_what_it_fetched_and_acknowledges_nothing() {
    let (mut fixture, mut leader) = (Fixture::new('a', "abc"), Fixture::new('b', "abc"));
    leader.lead('c');
    leader.propose();
    let newer = leader.group.hard().accepted;
    fixture.shelf.documents.extend(leader.shelf.documents.iter().cloned());
    fixture.time_out();
    fixture.facts.clear();
    fixture.vote('c', true, false, Some(Refusal::Behind), newer);
    assert_eq!(fixture.group.hard().accepted, newer, "C3: it campaigns with that from now on");
    // The node must not acknowledge: it never received the proposal of that ballot, and may have voted in a later term.
    assert_eq!(fixture.sent(), ["ELECTION_REQUEST"]);
}

#[test]
fn a_committed_document_that_a_voter_only_learns_gets_no_ballot() {
    let (mut fixture, mut leader) = (Fixture::new('a', "abc"), Fixture::new('b', "abc"));
    leader.lead('c');
    leader.accepted_by("c");
    leader.propose();
    leader.accepted_by("c");
    let committed = leader.group.hard().committed;
    fixture.shelf.documents.extend(leader.shelf.documents.iter().cloned());
    let accepted = fixture.group.hard().accepted;

    // With the ballot 9, it would outrank a successor that was committed in an earlier term.
    let beat = Heartbeat {
        group: fixture.group.id().clone(),
        term: Term(9),
        leader: voter('b').node,
        round: Round(1),
        committed,
    };
    fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));

    assert_eq!((fixture.group.hard().committed, fixture.group.hard().accepted), (committed, accepted));
}

#[test]
fn a_follower_asks_again_for_what_is_committed_until_it_has_it() {
    let mut fixture = Fixture::new('a', "abc");
    let heartbeat = |fixture: &mut Fixture, index: u64| {
        let committed = Some(Position { index: Index(index), hash: Hash::of(&[index as u8]) });
        let (group, leader) = (fixture.group.id().clone(), voter('b').node);
        let beat = Heartbeat { group, term: Term(1), leader, round: Round(1), committed };
        fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));
        fixture.fetches()
    };
    assert_eq!(heartbeat(&mut fixture, 5), [Hash::of(&[5])]);
    assert_eq!(heartbeat(&mut fixture, 5), [Hash::of(&[5])], "whoever was asked may be gone");
    assert_eq!(heartbeat(&mut fixture, 4), [], "less than what is on its way");
    assert_eq!(heartbeat(&mut fixture, 6), [Hash::of(&[6])]);
}

#[test]
fn a_campaign_says_who_timed_out_on_whom_after_how_long() {
    let mut fixture = Fixture::new('a', "abc");
    let (group, leader) = (fixture.group.id().clone(), voter('b').node);
    let beat = Heartbeat { group, term: Term(4), leader: leader.clone(), round: Round(1), committed: None };
    fixture.now = fixture.now + Duration::from_secs(1);
    fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));
    let last_seen = fixture.now;
    fixture.time_out();
    let waited = fixture.now.since(last_seen);
    assert!(waited >= ConsensusParams::default().election_timeout);
    let accepted = fixture.group.hard().accepted;
    fixture.vote('c', true, true, None, accepted);
    let notices = fixture.notices.iter().filter_map(|notice| match notice {
        Notice::Campaign { term, leader, silent_for, pre, .. } => Some((*term, leader.clone(), *silent_for, *pre)),
        _ => None,
    });
    let notices: Vec<_> = notices.collect();
    assert_eq!(notices, [(Term(5), Some(leader), waited, true), (Term(5), None, waited, false)]);
}

#[test]
fn a_node_reports_its_role() {
    assert_eq!(Fixture::new('z', "abc").group.role(), Role::Observer);
    let mut fixture = Fixture::new('a', "abc");
    assert_eq!(fixture.group.role(), Role::Follower);
    fixture.time_out();
    assert_eq!(fixture.group.role(), Role::Candidate);
    fixture.lead('b');
    assert_eq!(fixture.group.role(), Role::Leader);
    fixture.with(|group, cx, _| group.leave(cx));
    assert_eq!(fixture.group.role(), Role::Follower);
    assert_eq!(fixture.group.deadline(), Mono::NEVER, "it campaigns no more");
}

#[test]
fn a_leader_that_is_no_longer_eligible_steps_down_and_campaigns_when_it_is_again() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.with(|group, cx, _| group.set_eligible(cx, true));
    assert_eq!(fixture.group.role(), Role::Leader);

    fixture.with(|group, cx, _| group.set_eligible(cx, false));
    assert_eq!(fixture.group.role(), Role::Follower, "H1");

    fixture.with(|group, cx, _| group.set_eligible(cx, true));
    fixture.time_out();
    assert_eq!(fixture.group.role(), Role::Candidate);
}

#[test]
fn a_take_over_asks_for_votes_only_if_its_node_is_still_eligible_after_the_write() {
    for is_eligible in [true, false] {
        let mut fixture = Fixture::new('a', "abc");
        fixture.with(|group, cx, _| {
            group.prepare_take_over(cx);
            group.set_eligible(cx, is_eligible);
        });

        assert_eq!(fixture.facts.iter().any(|fact| matches!(fact, Fact::Ask { .. })), is_eligible, "H1");
        assert_eq!(fixture.group.is_preparing_take_over(fixture.now), is_eligible);
    }
}

#[test]
fn a_heartbeat_of_an_older_term_is_answered_with_the_newer_and_not_followed() {
    let mut fixture = Fixture::new('a', "abc");
    let last_seen = |fixture: &mut Fixture, leader: char, term: u64| {
        let (group, leader) = (fixture.group.id().clone(), voter(leader).node);
        let beat = Heartbeat { group, term: Term(term), leader, round: Round(1), committed: None };
        fixture.facts.clear();
        fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));
        let notices = |fact: &Fact| match fact {
            Fact::Send { to, message: AgreementMessage::HeartbeatAck(ack) } => Some((to.clone(), ack.term)),
            _ => None,
        };
        fixture.facts.iter().filter_map(notices).collect::<Vec<_>>()
    };
    assert_eq!(last_seen(&mut fixture, 'b', 4), [(voter('b').node, Term(4))]);
    let due = fixture.group.deadline();
    fixture.now = fixture.now + Duration::from_millis(100);
    assert_eq!(last_seen(&mut fixture, 'c', 3), [(voter('c').node, Term(4))], "it learns that it is deposed");
    assert_eq!(fixture.group.leader(), Some(&voter('b').node));
    assert_eq!(fixture.group.deadline(), due, "nor is it waited for");
}

#[test]
fn an_answer_to_an_older_ballot_does_not_count_for_the_same_document_proposed_again() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    let first = fixture.group.hard().term;
    fixture.accepted_by("b");
    fixture.propose();
    let (proposed, before) = (fixture.group.hard().accepted, fixture.group.hard().committed);
    let term = first.next();
    fixture.with(|group, cx, _| group.move_to_term(cx, term));
    fixture.lead('b');
    let again = fixture.group.hard().accepted;
    assert!(again.hash == proposed.hash && again.ballot > proposed.ballot, "{again:?}");
    fixture.accepted_in(first, 'c');
    assert_eq!(fixture.group.hard().committed, before, "what c accepted in {first} may have been replaced since");
    fixture.accepted_by("c");
    assert_eq!(fixture.group.hard().committed.map(|at| at.hash), Some(proposed.hash));
}

#[test]
fn a_node_that_votes_alone_leads_once_its_own_vote_is_durable() {
    let mut fixture = Fixture::new('a', "a");
    fixture.now = fixture.group.deadline();
    fixture.with(|group, cx, _| {
        group.on_deadline(cx);
        assert_eq!(group.role(), Role::Candidate, "the disk has not answered");
    });
    assert_eq!(fixture.group.role(), Role::Leader);
}

#[test]
fn a_deposed_leader_that_has_learned_of_a_later_commit_takes_late_answers_for_nothing() {
    let (mut old, mut new) = (Fixture::new('a', "abc"), Fixture::new('b', "abc"));
    old.lead('c');
    new.lead('c');
    old.propose();
    for _ in 0..2 {
        new.accepted_by("c");
        new.propose();
    }
    let later = new.group.hard().committed.unwrap();
    assert!(later.index > old.group.hard().accepted.index);
    old.shelf.documents.extend(new.shelf.documents.iter().cloned());
    old.with(|group, cx, shelf| group.learn(cx, shelf, later, &voter('b').node));
    assert!(old.group.is_leader() && old.group.hard().committed == Some(later));
    old.accepted_by("c");
    assert_eq!(old.group.hard().committed, Some(later));
}

#[test]
fn a_leader_knows_what_each_of_the_others_holds() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.propose();
    fixture.accepted_by("b");
    let committed = fixture.group.hard().committed;
    assert!(committed.is_some());
    fixture.answered_by("b", committed);
    let holds = |fixture: &Fixture, name| fixture.group.holds(&voter(name).node);
    assert_eq!((holds(&fixture, 'b'), holds(&fixture, 'c')), (committed, None));
    assert_eq!(Fixture::new('a', "abc").group.holds(&voter('b').node), None, "who does not lead is told nothing");
}

#[test]
fn what_is_held_back_for_the_disk_is_counted() {
    let mut fixture = Fixture::new('a', "abc");
    let group = fixture.group.id().clone();
    fixture.now = fixture.group.deadline();
    fixture.with(|group, cx, _| group.on_deadline(cx));
    assert_eq!(fixture.group.deferred(), 0, "a pre-vote writes nothing");
    let (term, accepted) = (fixture.group.hard().term.next(), fixture.group.hard().accepted);
    let vote = ElectionVote { group, term, voter: voter('b'), pre: true, granted: true, reason: None, accepted };
    fixture.with(|group, cx, shelf| {
        group.on_election_vote(cx, shelf, &vote);
        assert_eq!(group.deferred(), 2, "the two others are asked once its own vote is durable");
    });
    assert_eq!(fixture.group.deferred(), 0);
}

#[test]
fn the_lesser_of_two_concurrent_candidates_yields() {
    let mut fixture = Fixture::new('b', "abc");
    fixture.time_out();
    assert_eq!((fixture.asked_by('a', 1, true), fixture.group.role()), (None, Role::Candidate), "a is the lesser");
    assert_eq!((fixture.asked_by('c', 1, true), fixture.group.role()), (None, Role::Follower));
    let mut late = Fixture::new('b', "abc");
    late.now = late.group.deadline();
    let wait = ConsensusParams::default().election_timeout / 6;
    assert_eq!(late.asked_by('a', 1, true), None);
    assert_eq!(late.group.deadline(), late.now + wait, "whoever does not ask yet lets it come first");
    assert_eq!(late.asked_by('a', 1, false), None);
    late.time_out();
    late.vote('c', true, true, None, late.group.hard().accepted);
    let term = late.group.hard().term;
    assert_eq!(late.asked_by('c', term.0, true), Some(Refusal::StaleTerm), "its own vote binds it");
    assert_eq!(late.group.role(), Role::Candidate, "a campaign that binds goes on");
}

#[test]
fn a_pre_vote_is_refused_while_a_leader_is_heard_and_for_what_could_not_be_voted() {
    let mut fixture = Fixture::new('a', "abc");
    let beat = |fixture: &mut Fixture| {
        let (group, leader) = (fixture.group.id().clone(), voter('b').node);
        let beat = Heartbeat { group, term: Term(4), leader, round: Round(1), committed: None };
        fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));
    };
    beat(&mut fixture);
    let timeout = ConsensusParams::default().election_timeout;
    fixture.now = fixture.now + (timeout - Duration::from_micros(1));
    assert_eq!(fixture.asked_by('c', 5, true), Some(Refusal::HearsLeader));
    fixture.now = fixture.now + Duration::from_micros(1);
    assert_eq!(
        (fixture.asked_by('c', 5, true), fixture.asked_by('c', 4, true)),
        (None, None),
        "it is free in its term"
    );
    assert_eq!(fixture.asked_by('c', 3, true), Some(Refusal::StaleTerm));
    assert_eq!(fixture.asked_by('c', 3, false), Some(Refusal::StaleTerm));
    assert_eq!(fixture.asked_by('b', 4, false), None);
    assert_eq!(fixture.asked_by('c', 4, false), Some(Refusal::VotedOther), "C2");
    assert_eq!((fixture.asked_by('c', 4, true), fixture.asked_by('b', 4, true)), (Some(Refusal::StaleTerm), None));
    let mut leader = Fixture::new('a', "abc");
    leader.lead('b');
    assert_eq!(leader.asked_by('c', 9, true), Some(Refusal::HearsLeader), "nobody stands aside for a guess");
    assert!(leader.group.is_leader());
}

#[test]
fn a_proposal_that_waits_for_its_body_does_not_keep_its_leader_in_office() {
    let mut leader = Fixture::new('b', "abc");
    leader.lead('c');
    leader.accepted_by("c");
    leader.propose();
    let propose = leader.proposal();
    let mut fixture = Fixture::new('a', "abc");
    fixture.shelf.has_bodies = false;
    fixture.with(|group, cx, shelf| group.on_checkpoint_propose(cx, shelf, &propose));
    assert_eq!(fixture.asked_by('c', 2, true), Some(Refusal::HearsLeader));

    fixture.now = fixture.now + ConsensusParams::default().election_timeout;
    fixture.with(|group, cx, shelf| group.on_content(cx, shelf, &voter('c').node));
    assert_eq!(fixture.asked_by('c', 2, true), None);

    fixture.facts.clear();
    fixture.shelf.has_bodies = true;
    fixture.with(|group, cx, shelf| group.on_content(cx, shelf, &voter('c').node));
    assert_eq!((fixture.sent(), fixture.group.accepted().hash()), (vec!["CHECKPOINT_ACK"], propose.hash));
}

#[test]
fn a_candidate_that_is_behind_gets_no_vote_although_its_term_is_adopted() {
    let mut fixture = Fixture::new('a', "abc");
    let (group, accepted) = (fixture.group.id().clone(), fixture.group.hard().accepted);
    fixture.lead('b');
    assert!(accepted.pair() < fixture.group.hard().accepted.pair());
    let request = ElectionRequest { group, term: Term(9), candidate: voter('c'), accepted, pre: false };
    fixture.facts.clear();
    fixture.with(|group, cx, _| group.on_election_request(cx, &request));
    let vote = fixture
        .answer(|message| if let AgreementMessage::ElectionVote(vote) = message { Some(vote.clone()) } else { None });
    assert_eq!((vote.term, vote.granted, vote.reason), (Term(9), false, Some(Refusal::Behind)), "C3");
}

#[test]
fn a_leader_resends_a_proposal_until_committed_and_schedules_the_next() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.facts.clear();
    let params = ConsensusParams::default();
    let due = |fixture: &mut Fixture, at: Mono| {
        fixture.now = at;
        fixture.answered_by("bc", None);
        fixture.facts.clear();
        fixture.with(|group, cx, _| group.on_deadline(cx));
        let wanted = fixture.facts.contains(&Fact::WantCheckpoint);
        (fixture.sent().contains(&"CHECKPOINT_PROPOSE"), wanted)
    };
    let led = fixture.now;
    assert_eq!(due(&mut fixture, led + (params.election_timeout - Duration::from_micros(1))), (false, false));
    assert_eq!(due(&mut fixture, led + params.election_timeout), (true, false), "nobody has answered");
    assert_eq!(due(&mut fixture, led + params.election_timeout + params.election_timeout / 2), (false, false));
    assert_eq!(due(&mut fixture, led + params.election_timeout * 2), (true, false));
    fixture.accepted_by("b");
    let first = led + params.election_timeout * 3;
    assert_eq!(due(&mut fixture, first), (false, true), "it is committed, and the next has waited");
    let mut at = first;
    while at + params.election_timeout / 2 < first + params.checkpoint_interval {
        at = at + params.election_timeout / 2;
        assert_eq!(due(&mut fixture, at), (false, false), "{at:?}");
    }
    assert_eq!(due(&mut fixture, first + params.checkpoint_interval), (false, true));
}

#[test]
fn a_proposal_that_does_not_hold_together_is_refused_and_nothing_is_accepted() {
    let (mut fixture, mut leader) = (Fixture::new('a', "abc"), Fixture::new('b', "abc"));
    leader.lead('c');
    leader.accepted_by("c");
    leader.propose();
    let first = leader.proposal();
    let refused = |fixture: &mut Fixture, propose: CheckpointPropose, why: Refusal| {
        let before = fixture.group.hard().accepted;
        assert_eq!(fixture.proposed(&propose), Some(why), "{propose:?}");
        assert_eq!(fixture.group.hard().accepted, before);
    };
    let (index, hash) = (first.index.next(), Hash::of(b"another"));
    refused(&mut fixture, CheckpointPropose { index, ..first.clone() }, Refusal::Malformed);
    refused(&mut fixture, CheckpointPropose { hash, ..first.clone() }, Refusal::Malformed);
    assert_eq!((fixture.proposed(&first), fixture.group.hard().accepted.hash), (None, first.hash));
    assert_eq!(fixture.proposed(&first), None, "once more");

    // A term has only one leader, so a second claim is ignored.
    let mut rival = Fixture::new('c', "abc");
    rival.lead('b');
    rival.accepted_by("b");
    rival.propose_at(5);
    let other = rival.proposal();
    assert!((other.term, other.index) == (first.term, first.index) && other.hash != first.hash);
    refused(&mut fixture, other.clone(), Refusal::Malformed);

    // What is committed at an index stays there, whatever is proposed later.
    leader.accepted_by("c");
    let committed = leader.group.hard().committed.unwrap();
    let heartbeat = |fixture: &mut Fixture| {
        let (group, leader) = (fixture.group.id().clone(), voter('b').node);
        let beat = Heartbeat { group, term: first.term, leader, round: Round(1), committed: Some(committed) };
        fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));
    };
    heartbeat(&mut fixture);
    assert_eq!(fixture.group.hard().committed, Some(committed));
    let later = first.term.next();
    refused(&mut fixture, CheckpointPropose { term: later, ..other }, Refusal::Malformed);
    let genesis = fixture.shelf.documents[0].clone();
    let (index, hash, document) = (Index(0), genesis.hash(), genesis.bytes().into());
    refused(
        &mut fixture,
        CheckpointPropose { term: later, index, hash, document, ..first.clone() },
        Refusal::Malformed,
    );
    assert_eq!(fixture.proposed(&CheckpointPropose { term: later, ..first.clone() }), None, "the same in a later term");
    refused(&mut fixture, first, Refusal::StaleTerm);
}

#[test]
fn a_voter_that_has_missed_two_changes_of_voters_takes_the_next_proposal_all_the_same() {
    let (mut leader, mut late) = (Fixture::new('a', "abc"), Fixture::new('c', "abc"));
    let members: Vec<Member> = "abcde".chars().map(alive).collect();
    leader.lead('b');
    leader.accepted_by("b");
    for _ in 0..2 {
        leader.accepted_by("bd");
        let committed = leader.group.hard().committed;
        leader.answered_by("bcde", committed);
        leader.plan(&members);
        leader.propose();
    }
    assert_eq!(leader.group.voters(), voters("abcde"));
    let proposal = leader.proposal();
    assert_eq!(late.proposed(&proposal), None);
}

#[test]
fn a_leader_whom_no_quorum_answers_or_whose_disk_does_not_leads_no_more() {
    let timeout = ConsensusParams::default().election_timeout_max();
    let why = |fixture: &Fixture| {
        fixture.notices.iter().find_map(|n| if let Notice::SteppedDown { why, .. } = n { Some(*why) } else { None })
    };
    let mut alone = Fixture::new('a', "abc");
    alone.lead('b');
    alone.now = alone.now + timeout;
    alone.with(|group, cx, _| group.on_deadline(cx));
    assert_eq!(why(&alone), Some(StepDown::NoQuorum));
    let mut stuck = Fixture::new('a', "abc");
    stuck.lead('b');
    stuck.accepted_by("b");
    stuck.with(|group, cx, _| {
        cx.write(Vec::new());
        cx.now.mono = cx.now.mono + timeout;
        let (id, term) = (group.id().clone(), group.hard().term);
        let ack = HeartbeatAck { group: id, term, round: Round(1), voter: voter('b'), holds: None };
        group.on_heartbeat_ack(cx, &ack);
        group.on_deadline(cx);
    });
    assert_eq!(why(&stuck), Some(StepDown::SlowDisk));
}

#[test]
fn an_answer_of_an_earlier_term_confirms_no_read() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    let first = fixture.group.hard().term;
    fixture.with(|group, cx, _| group.move_to_term(cx, first.next()));
    fixture.lead('b');
    fixture.accepted_by("b");
    fixture.with(|group, cx, _| group.read_latest(cx, RequestId(7)));
    let beat = |fact: &Fact| match fact {
        Fact::Ask { message: AgreementMessage::Heartbeat(beat), .. } => Some(beat.round),
        _ => None,
    };
    let round = fixture.facts.iter().rev().find_map(beat).unwrap();
    let term = fixture.group.hard().term;
    for (term, confirmed) in [(first, false), (term, true)] {
        let ack = HeartbeatAck { group: fixture.group.id().clone(), term, round, voter: voter('b'), holds: None };
        fixture.with(|group, cx, _| group.on_heartbeat_ack(cx, &ack));
        assert_eq!(fixture.facts.iter().any(|fact| matches!(fact, Fact::ReadReady { .. })), confirmed);
    }
}

#[test]
fn the_answer_to_a_delayed_heartbeat_of_an_earlier_term_confirms_no_read() {
    let (mut leader, mut follower) = (Fixture::new('a', "abc"), Fixture::new('b', "abc"));
    let newest_heartbeat = |leader: &Fixture| {
        let RoleState::Leader(leading) = &leader.group.role_state else { panic!("it leads") };
        leader.group.heartbeat(leading.round)
    };
    let mut answer = |heartbeat: AgreementMessage| {
        follower.facts.clear();
        follower.with(|group, cx, shelf| group.on_message(cx, shelf, &heartbeat));
        follower.answer(|message| Some(message.clone()))
    };
    let is_confirmed_by = |leader: &mut Fixture, ack: &AgreementMessage| {
        leader.with(|group, cx, shelf| group.on_message(cx, shelf, ack));
        leader.facts.iter().any(|fact| matches!(fact, Fact::ReadReady { .. }))
    };

    // The second heartbeat of the first term is delayed until the leader has been elected again.
    leader.lead('c');
    leader.with(|group, cx, _| group.start_heartbeat_round(cx));
    let delayed = newest_heartbeat(&leader);
    leader.with(|group, cx, _| group.step_down(cx));
    leader.lead('c');
    leader.accepted_by("c");
    answer(newest_heartbeat(&leader));
    let early_answer = answer(delayed);

    // The follower has answered before this read began, and may have elected another leader since.
    leader.with(|group, cx, _| group.read_latest(cx, RequestId(7)));

    assert!(!is_confirmed_by(&mut leader, &early_answer));
    let present_answer = answer(newest_heartbeat(&leader));
    assert!(is_confirmed_by(&mut leader, &present_answer));
}

#[test]
fn nothing_is_read_from_a_leader_that_has_committed_nothing_in_its_term() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.lead('b');
    fixture.with(|group, cx, _| group.read_latest(cx, RequestId(7)));
    let confirmed = |fixture: &mut Fixture| {
        let beat = |fact: &Fact| match fact {
            Fact::Ask { message: AgreementMessage::Heartbeat(beat), .. } => Some(beat.round),
            _ => None,
        };
        let round = fixture.facts.iter().rev().find_map(beat).unwrap_or(Round(0));
        let (group, term) = (fixture.group.id().clone(), fixture.group.hard().term);
        let ack = HeartbeatAck { group, term, round, voter: voter('b'), holds: None };
        fixture.with(|group, cx, _| group.on_heartbeat_ack(cx, &ack));
        fixture.facts.iter().any(|fact| matches!(fact, Fact::ReadReady { .. }))
    };
    assert!(!confirmed(&mut fixture), "what was committed before it may not have come to it");
    fixture.accepted_by("b");
    assert!(confirmed(&mut fixture), "the same read, once a document of its own is committed");
}

#[test]
fn a_refused_pre_vote_teaches_its_term_and_a_granted_one_does_not() {
    let mut fixture = Fixture::new('a', "abc");
    fixture.time_out();
    let (id, accepted) = (fixture.group.id().clone(), fixture.group.hard().accepted);
    let mut after = |granted: bool| {
        let (group, voter, reason) = (id.clone(), voter('b'), (!granted).then_some(Refusal::StaleTerm));
        let vote = ElectionVote { group, term: Term(9), voter, pre: true, granted, reason, accepted };
        fixture.with(|group, cx, shelf| group.on_election_vote(cx, shelf, &vote));
        (fixture.group.hard().term, fixture.group.role())
    };
    assert_eq!(after(true), (Term(0), Role::Candidate), "nobody has entered that term");
    assert_eq!(after(false), (Term(9), Role::Follower));
}

#[test]
fn a_document_is_awaited_from_when_it_is_asked_for_until_it_is_here() {
    let mut leader = Fixture::new('b', "abc");
    leader.lead('c');
    leader.accepted_by("c");
    leader.propose();
    leader.accepted_by("c");
    let (newer, committed) = (leader.group.hard().accepted, leader.group.hard().committed.unwrap());
    assert_eq!(newer.hash, committed.hash);
    let (mut refused, mut follower, from) = (Fixture::new('a', "abc"), Fixture::new('a', "abc"), voter('b').node);
    refused.time_out();
    refused.vote('c', true, false, Some(Refusal::Behind), newer);
    follower.with(|group, cx, shelf| group.learn(cx, shelf, committed, &from));
    let awaits = |fixture: &Fixture| [newer.hash, Hash::of(b"another")].map(|hash| fixture.group.awaits(&hash));
    for mut fixture in [refused, follower] {
        assert_eq!(awaits(&fixture), [true, false]);
        fixture.shelf.documents.extend(leader.shelf.documents.iter().cloned());
        fixture.with(|group, cx, shelf| group.on_content(cx, shelf, &from));
        assert_eq!(awaits(&fixture), [false, false]);
    }
}

/// Numbers nodes by their letters, and documents by the start of their hashes.
struct Letters;

impl Names for Letters {
    fn node(&self, node: &NodeId) -> u8 {
        node.as_str().as_bytes()[0] - b'a'
    }

    fn document(&self, hash: &Hash) -> u32 {
        hash.as_bytes().first_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes))
    }
}

fn encoded(group: &Group, writes: &Writes) -> (Vec<Token>, Vec<Vec<Token>>) {
    let names = Letters;
    let mut encoder = Encoder::new(&names);
    group.encode_state(writes, &mut encoder);
    (encoder.tokens, encoder.unordered)
}

#[test]
fn what_is_committed_is_encoded() {
    let mut fixture = Fixture::new('a', "abc");
    let genesis = fixture.group.hard().accepted;
    let mut last_seen = |committed: Option<Position>| {
        let (group, leader) = (fixture.group.id().clone(), voter('b').node);
        let beat = Heartbeat { group, term: Term(1), leader, round: Round(1), committed };
        fixture.with(|group, cx, shelf| group.on_heartbeat(cx, shelf, &beat));
        (fixture.group.hard().committed, encoded(&fixture.group, &fixture.writes))
    };
    let (none, before) = last_seen(None);
    assert_eq!(last_seen(None), (none, before.clone()), "nothing has happened");
    let (committed, after) = last_seen(Some(Position { index: genesis.index, hash: genesis.hash }));
    assert!(none.is_none() && committed.is_some());
    assert_ne!(after, before);
}

#[test]
fn deferred_actions_are_encoded_once() {
    let asked_by = |candidates: &str| {
        let (mut fixture, mut seen) = (Fixture::new('a', "abc"), None);
        let (id, accepted) = (fixture.group.id().clone(), fixture.group.hard().accepted);
        fixture.with(|group, cx, _| {
            for candidate in candidates.chars().map(voter) {
                let request = ElectionRequest { group: id.clone(), term: Term(1), candidate, accepted, pre: false };
                group.on_election_request(cx, &request);
            }
            seen = Some(encoded(group, cx.writes));
        });
        seen.unwrap()
    };
    let (one, two) = (asked_by("b"), asked_by("bc"));
    assert_eq!(one.0, two.0, "its vote is given to the first");
    assert_ne!(one.1, two.1, "only the second waits for a refusal");
    assert_eq!(asked_by("bb"), one, "what is said twice is said");
}
