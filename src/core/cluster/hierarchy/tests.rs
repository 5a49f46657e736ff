//! The top leader's traffic by the number of regions, sender checks, and the tracked state of regions.

use std::collections::BTreeSet;

use super::*;
use crate::cluster::archive::Archive;
use crate::cluster::consensus::{Contents, Snapshot};
use crate::data::hlc::{Hlc, Stamp};
use crate::data::ledger::document::{Counts, RegionCheckpoint};
use crate::data::ledger::payload::Payload;
use crate::data::system::{CheckpointRef, RegionVoters};
use crate::data::voters::Voters;
use crate::interface::cx::with_test_cx;
use crate::interface::effect::Effect;
use crate::interface::hard_state::Accepted;
use crate::interface::message::agreement::{
    CheckpointAck, CheckpointPropose, ElectionRequest, ElectionVote, Heartbeat, HeartbeatAck,
};
use crate::interface::notice::Notice;
use crate::interface::writes::Writes;
use sensorctl_values::id::{Hash, Index, PersistSeq, Round, StoreId};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Now, Wall};

fn voter(region: usize, n: usize) -> Voter {
    Voter { node: NodeId::new(&format!("gw-{region:04}-{n}")).unwrap(), store: StoreId((region * 8 + n) as u128) }
}

fn region(n: usize) -> RegionId {
    RegionId::new(&format!("region-{n:04}")).unwrap()
}

/// A leader of `regions` regions of three voters, and bytes that go out and come in.
struct Leader {
    top: Hierarchy,
    archive: Archive,
    writes: Writes,
    rng: Rng,
    now: Mono,
    persisted: PersistSeq,
}

/// It leads its region.
const LEADS: Lead = Lead { leads: true, term: Term(1) };

/// Frames and bytes of one round.
#[derive(Debug, Default, Clone, Copy)]
struct Traffic {
    frames: usize,
    sent: usize,
    received: usize,
}

fn bytes(message: &Message) -> usize {
    let mut frame = Vec::new();
    message.encode(&mut frame);
    frame.len() + 4
}

impl Leader {
    fn new(regions: usize) -> Self {
        let all = (0..regions).map(|r| (region(r), (0..3).map(|n| voter(r, n)).collect()));
        let genesis = Document::genesis("lab", all.collect()).unwrap();
        let now = Mono::from_micros(1);
        let hard = HardState::new(genesis.hash());
        let top = with_test_cx(Now { mono: now, wall: Wall::from_millis(1) }, &mut Vec::new(), |cx| {
            let mut top = Hierarchy::recover(cx, voter(0, 0), region(0), ConsensusParams::top(), hard, genesis, None);
            for r in 1..regions {
                top.regions_mut().claim(&region(r), Term(1), &voter(r, 0).node);
            }
            // Its election timeout begins once it leads its region.
            top.group_mut(cx, LEADS);
            top
        });
        let archive = Archive::recover(&region(0), 100, Vec::new(), Vec::new(), &[]);
        Self { top, archive, writes: Writes::default(), rng: Rng::new(1), now, persisted: PersistSeq(0) }
    }

    fn act(&mut self, act: impl FnOnce(&mut Hierarchy, &mut Archive, &mut Cx<'_>)) {
        let mut fx = Vec::new();
        let now = Now { mono: self.now, wall: Wall::from_millis(1) };
        let mut cx = Cx::for_test(now, &mut self.rng, &mut self.writes, &mut fx);
        act(&mut self.top, &mut self.archive, &mut cx);
        for effect in &fx {
            if let crate::interface::effect::Effect::Persist { seq, .. } = effect {
                self.persisted = *seq;
            }
        }
        self.writes.on_persisted(self.persisted);
        let mut fx = Vec::new();
        let now = Now { mono: self.now, wall: Wall::from_millis(1) };
        let mut cx = Cx::for_test(now, &mut self.rng, &mut self.writes, &mut fx);
        self.top.group_mut(&mut cx, LEADS).on_persisted(&mut cx);
    }

    /// The facts that it has reported since the last call.
    fn facts(&mut self) -> Vec<Fact> {
        let mut facts = Vec::new();
        self.act(|top, _, cx| facts = top.take_facts(cx, LEADS, &|_| true));
        facts
    }

    /// Proposes a document that names every region's checkpoint.
    fn propose(&mut self, regions: usize, ahead: u64) {
        (0..regions).for_each(|r| self.archive.hear_checkpoint(&checkpoint(r, regions, ahead)));
        let all = (0..regions).map(|r| checkpoint(r, regions, ahead)).map(|at| {
            let CheckpointRef { region, index, hash, taken_at, counts, .. } = at;
            (region, RegionCheckpoint { index, hash, taken_at, counts, stale_ms: None, observers: None })
        });
        let time = Hlc::new(Wall::from_millis(1_700_000_000_000 + 5_000 * ahead), 2);
        let taken_at = Stamp { time, node: voter(0, 0).node };
        let contents = Contents::Regions { regions: all.collect() };
        let snapshot = Snapshot { taken_at, counts: Counts::default(), contents, payload: Payload::default() };
        self.act(|top, archive, cx| top.group_mut(cx, LEADS).propose(cx, archive, snapshot));
    }

    /// Takes what is sent and lets every voter answer, each region in one frame.
    fn round(&mut self) -> Traffic {
        let mut traffic = Traffic::default();
        let facts = self.facts();
        for fact in facts {
            let Fact::Send { to, message } = fact else { continue };
            let message = self.archive.shortened(&voter(0, 0).node, &to, message);
            traffic.frames += 1;
            traffic.sent += bytes(&message);
            let Message::Relay(RelayMessage::Relay(relay)) = message else { continue };
            let of = |node: &NodeId| {
                let regions = self.top.group().voters();
                regions.of_node(node).cloned().expect("it asks voters")
            };
            let Some(question) = relay.message.in_agreement() else { continue };
            let answers = relay.to.iter().filter_map(|node| Some(answer(question, of(node))?.into()));
            let back = RelayAnswer {
                asker: relay.asker,
                seq: relay.seq,
                region: region(1),
                region_term: Term(1),
                answers: answers.collect(),
            };
            traffic.received += bytes(&Message::Relay(RelayMessage::RelayAnswer(back.clone())));
            let received = self.top.on_relay_answer(self.now, &voter(1, 0), back);
            self.act(|top, archive, cx| received.into_iter().for_each(|carried| deliver(cx, top, archive, carried)));
        }
        traffic
    }
}

fn answer(question: &AgreementMessage, voter: Voter) -> Option<AgreementMessage> {
    Some(match question {
        AgreementMessage::Heartbeat(m) => AgreementMessage::HeartbeatAck(HeartbeatAck {
            group: GroupId::Top,
            term: m.term,
            round: m.round,
            voter,
            holds: m.committed,
        }),
        AgreementMessage::ElectionRequest(m) => AgreementMessage::ElectionVote(ElectionVote {
            group: GroupId::Top,
            term: m.term,
            voter,
            pre: m.pre,
            granted: true,
            reason: None,
            accepted: m.accepted,
        }),
        AgreementMessage::CheckpointPropose(m) => AgreementMessage::CheckpointAck(CheckpointAck {
            group: GroupId::Top,
            term: m.term,
            index: m.index,
            hash: m.hash,
            voter,
            accepted: true,
            reason: None,
        }),
        _ => return None,
    })
}

/// Delivers a relayed consensus message to the top-level group.
fn deliver(cx: &mut Cx<'_>, top: &mut Hierarchy, archive: &mut Archive, carried: Carried) {
    let Carried::Agreement(message) = carried else { panic!("{carried:?}") };
    top.group_mut(cx, LEADS).on_message(cx, archive, &message);
}

/// The only message sent, if it is a request to another region.
fn relay_in(sent: &[Fact]) -> Option<(&NodeId, &Relay)> {
    match sent {
        [Fact::Send { to, message: Message::Relay(RelayMessage::Relay(relay)) }] => Some((to, relay)),
        _ => None,
    }
}

/// The only message sent, if it is a response to another region's request.
fn answer_in(sent: &[Fact]) -> Option<(&NodeId, &RelayAnswer)> {
    match sent {
        [Fact::Send { to, message: Message::Relay(RelayMessage::RelayAnswer(answer)) }] => Some((to, answer)),
        _ => None,
    }
}

/// Bytes of a heartbeat round, of a checkpoint round, and of the document.
fn measured(regions: usize) -> (Traffic, Traffic, usize) {
    let mut leader = Leader::new(regions);
    leader.now = leader.now + std::time::Duration::from_secs(6);
    leader.act(|top, _, cx| top.on_deadline(cx, LEADS));
    for _ in 0..4 {
        leader.round();
    }
    assert!(leader.top.group().is_settled(), "{regions} regions elect it and commit the genesis");
    leader.round();
    leader.now = leader.now + std::time::Duration::from_millis(500);
    leader.act(|top, _, cx| top.on_deadline(cx, LEADS));
    let beat = leader.round();
    // First a document with all regions, then one in which each region has advanced by two checkpoints.
    leader.propose(regions, 0);
    leader.round();
    assert!(leader.top.group().is_settled());
    // The commit is announced at once.
    leader.round();
    leader.propose(regions, 2);
    let proposal = leader.round();
    assert!(leader.top.group().is_settled());
    (beat, proposal, leader.top.group().accepted().bytes().len())
}

/// What a region has committed, `ahead` checkpoints later: their ages are spread over the five seconds between them.
fn checkpoint(n: usize, regions: usize, ahead: u64) -> CheckpointRef {
    let age_ms = (n * 5_000 / regions) as u64;
    CheckpointRef {
        region: region(n),
        index: Index(12_345 + ahead),
        hash: Hash::of(format!("{n} {ahead}").as_bytes()),
        taken_at: Hlc::new(Wall::from_millis(1_700_000_000_000 + 5_000 * ahead - age_ms), 1),
        counts: Counts { nodes: 100, readings: 1_000 },
        observers: Some(97),
    }
}

/// What the leader of ten regions proposes to a voter that holds the parent.
fn proposal_fixture() -> (Document, CheckpointPropose, Document) {
    let mut leader = Leader::new(10);
    leader.now = leader.now + std::time::Duration::from_secs(6);
    leader.act(|top, _, cx| top.on_deadline(cx, LEADS));
    for _ in 0..5 {
        leader.round();
    }
    leader.propose(10, 0);
    leader.round();
    let parent = leader.top.group().accepted().clone();
    leader.propose(10, 2);
    let facts = leader.facts();
    let proposed = facts.into_iter().find_map(|fact| match fact {
        Fact::Send { to, message } => match leader.archive.shortened(&voter(0, 0).node, &to, message) {
            Message::Agreement(AgreementMessage::CheckpointPropose(propose)) => Some(propose),
            _ => None,
        },
        Fact::Group(_) => None,
    });
    (parent, proposed.expect("its own voters are told"), leader.top.group().accepted().clone())
}

#[test]
fn a_voter_makes_the_whole_of_a_difference_or_asks_for_it_and_accepts_nothing_else() {
    let (parent, propose, document) = proposal_fixture();
    assert!(propose.document.is_empty() && propose.difference.len() < document.bytes().len() / 3);
    let (mut rng, mut writes, mut fx) = (Rng::new(1), Writes::default(), Vec::new());
    let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1) };
    let cx = Cx::for_test(now, &mut rng, &mut writes, &mut fx);
    let voter = |holds: &[&Document], received: std::ops::Range<usize>| {
        let mut archive = Archive::recover(&region(0), 100, holds.iter().copied().cloned().collect(), Vec::new(), &[]);
        received.for_each(|r| archive.hear_checkpoint(&checkpoint(r, 10, 2)));
        archive
    };

    // The newest one was sent in full, since the receiver may not know it.
    let whole = voter(&[&parent], 1..10).whole(&cx, &propose).expect("it holds the parent and has heard the rest");
    assert_eq!((&*whole.document, whole.difference.len()), (document.bytes(), 0));

    let cases = [(voter(&[], 0..10), "no parent"), (voter(&[&parent], 2..10), "a region not heard of")];
    for (mut archive, why) in cases {
        assert_eq!(archive.whole(&cx, &propose), None, "{why}");
        let facts = archive.take_facts();
        let asked = |fact: &crate::cluster::archive::Fact| match fact {
            crate::cluster::archive::Fact::Send { to, message: ContentMessage::CheckpointFetch(fetch) } => {
                *to == propose.leader && fetch.hash == propose.hash && fetch.base.is_none()
            }
            _ => false,
        };
        assert!(facts.iter().any(asked), "{why}: {facts:?}");
        assert_eq!(archive.take_proposal(propose.hash), None);
    }

    let mut lie = propose.clone();
    *lie.difference.last_mut().unwrap() ^= 1;
    assert_eq!(voter(&[&parent], 0..10).whole(&cx, &lie), None, "its hash is not what was promised");
}

/// Prints the measurements, and asserts that heartbeats and documents grow linearly with the number of regions.
fn grows_with_regions(sizes: &[usize]) {
    let mut before: Option<(Traffic, usize)> = None;
    for &regions in sizes {
        let (beat, proposal, document) = measured(regions);
        println!("{regions} regions: document {document} bytes, heartbeat {beat:?}, checkpoint {proposal:?}");
        assert_eq!(beat.frames, regions - 1 + 2, "one frame a region, and one to each voter of its own");
        if let Some((last, size)) = before {
            let ratio = |now: usize, then: usize| now as f64 / then as f64;
            assert!(ratio(beat.sent + beat.received, last.sent + last.received) < 11.5);
            assert!(ratio(document, size) < 11.0);
        }
        assert!(proposal.sent / (regions - 1) < document / 4 + 3_000, "whoever holds the parent is told what differs");
        before = Some((beat, document));
    }
}

#[test]
fn heartbeats_of_the_top_leader_and_documents_grow_with_regions_and_not_faster() {
    grows_with_regions(&[10, 100]);
}

#[test]
#[ignore = "takes half a minute: `cargo test --release -- --ignored --nocapture thousand`"]
fn opt_in_heartbeats_and_documents_grow_linearly_up_to_a_thousand_regions() {
    grows_with_regions(&[10, 100, 1_000]);
}

#[test]
fn a_voter_that_has_answered_relays_to_those_that_have_not() {
    let mut leader = Leader::new(3);
    let linked = voter(1, 2).node;
    let (group, term, round) = (GroupId::Top, Term(1), Round(1));
    let question = Heartbeat { group, term, leader: voter(0, 0).node, round, committed: None };
    let silent = [voter(1, 0).node, voter(1, 1).node];
    leader.top.ask(&silent, AgreementMessage::Heartbeat(question), &|node| *node == linked);
    let sent = leader.facts();
    let relayed = |to: &NodeId, relay: &Relay| *to == linked && relay.to == silent;
    assert!(relay_in(&sent).is_some_and(|(to, relay)| relayed(to, relay)), "the only one that is linked: {sent:?}");
}

#[test]
fn a_node_that_votes_in_a_region_and_not_at_the_top_relays_to_those_who_do() {
    let mut leader = Leader::new(3);
    let linked = voter(1, 3);
    let own = [voter(1, 0), voter(1, 1), linked.clone()];
    leader.top.regions_mut().voting(RegionVoters { region: region(1), index: Index(5), voters: own.into() });
    let (silent, round) = ([voter(1, 0).node, voter(1, 1).node], Round(1));
    let question = Heartbeat { group: GroupId::Top, term: Term(1), leader: voter(0, 0).node, round, committed: None };
    leader.top.ask(&silent, AgreementMessage::Heartbeat(question), &|node| *node == linked.node);
    let sent = leader.facts();
    let relayed = |to: &NodeId, relay: &Relay| *to == linked.node && relay.to == silent;
    assert!(
        relay_in(&sent).is_some_and(|(to, relay)| relayed(to, relay)),
        "what it is asked itself, as a newcomer, goes that way: {sent:?}"
    );
}

#[test]
fn a_region_keeps_its_state_from_the_parent_document_until_a_newer_report() {
    let (_, _, parent) = proposal_fixture();
    let indices = |regions: &BTreeMap<RegionId, RegionCheckpoint>| -> Vec<(RegionId, Index)> {
        regions.iter().map(|(region, at)| (region.clone(), at.index)).collect()
    };
    let (now, fresh) = (Wall::from_millis(1_700_000_060_000), std::time::Duration::from_secs(10));
    let mut received = Regions::default();
    received.committed(checkpoint(3, 10, 1));
    let next = received.contents(&parent, now, fresh);
    assert_eq!(indices(&next), indices(&parent.header().regions), "what is older is no news, and who is silent stays");
    assert!(next.values().all(|at| at.stale_ms.is_some()), "each with its age");
    received.committed(checkpoint(3, 10, 5));
    let next = received.contents(&parent, now, fresh);
    assert_eq!(next[&region(3)].index, checkpoint(3, 10, 5).index);
}

#[test]
fn the_answer_of_a_relay_counts_for_no_other_voter_of_its_region() {
    let mut leader = Leader::new(3);
    let relay = voter(1, 0);
    let ack = HeartbeatAck { group: GroupId::Top, term: Term(1), round: Round(1), voter: relay.clone(), holds: None };
    let answers = vec![Carried::from(AgreementMessage::HeartbeatAck(ack))];
    let answer = RelayAnswer {
        asker: voter(0, 0).node,
        seq: 1,
        region: region(1),
        region_term: Term(1),
        answers: answers.clone(),
    };

    assert_eq!(leader.top.on_relay_answer(leader.now, &relay, answer), answers);
}

#[test]
fn a_voter_speaks_for_itself_and_for_nobody_else() {
    let (me, other, document) = (voter(1, 0), voter(1, 1), proposal_fixture().0);
    let (term, round, index, hash) = (Term(3), Round(1), Index(1), document.hash());
    let accepted = Accepted { ballot: term, index, hash };
    let message_from = |by: &Voter| {
        let (voter, leader) = (by.clone(), by.node.clone());
        [
            AgreementMessage::Heartbeat(Heartbeat { group: GroupId::Top, term, leader, round, committed: None }),
            AgreementMessage::HeartbeatAck(HeartbeatAck {
                group: GroupId::Top,
                term,
                round,
                voter: voter.clone(),
                holds: None,
            }),
            AgreementMessage::ElectionRequest(ElectionRequest {
                group: GroupId::Top,
                term,
                candidate: voter.clone(),
                accepted,
                pre: false,
            }),
            AgreementMessage::ElectionVote(ElectionVote {
                group: GroupId::Top,
                term,
                voter: voter.clone(),
                pre: false,
                granted: true,
                reason: None,
                accepted,
            }),
            AgreementMessage::CheckpointPropose(CheckpointPropose {
                leader: voter.node.clone(),
                ..proposal_fixture().1
            }),
            AgreementMessage::CheckpointAck(CheckpointAck {
                group: GroupId::Top,
                term,
                index,
                hash,
                voter,
                accepted: true,
                reason: None,
            }),
        ]
    };

    for (own, forged) in message_from(&me).iter().zip(&message_from(&other)) {
        assert!(own.is_from(&me) && !forged.is_from(&me), "{}", own.type_name());
    }
}

#[test]
fn the_newest_claim_to_a_region_and_to_the_top_stands() {
    let (a, b) = (voter(1, 0).node, voter(1, 1).node);
    let mut regions = Regions::default();
    let leads = |regions: &Regions| regions.leader(&region(1)).map(|claim| claim.node.clone());
    assert!(regions.claim(&region(1), Term(2), &a) && leads(&regions) == Some(a.clone()));
    assert!(!regions.claim(&region(1), Term(2), &a), "no news");
    assert!(!regions.claim(&region(1), Term(1), &b) && leads(&regions) == Some(a.clone()), "older");
    assert!(regions.claim(&region(1), Term(3), &b) && leads(&regions) == Some(b.clone()));
    regions.claim_top(Term(5), &a);
    regions.claim_top(Term(4), &b);
    assert_eq!(regions.top_leader(), Some(&a));
    regions.claim_top(Term(6), &b);
    assert_eq!(regions.top_leader(), Some(&b));
}

#[test]
fn a_region_change_request_ends_on_completion_or_leader_change() {
    let present = |names: &[usize]| {
        let of = |r: &usize| (region(*r), BTreeSet::from([voter(*r, 0)]));
        Voters::try_from(names.iter().map(of).collect::<BTreeMap<_, _>>()).unwrap()
    };
    let wanted = |regions: &Regions, now: &Voters| regions.wanted(now).into_keys().collect::<Vec<_>>();
    let mut regions = Regions::default();
    regions.add(region(3), BTreeSet::from([voter(3, 0)]));
    regions.remove(region(1));
    assert_eq!(wanted(&regions, &present(&[1, 2])), [region(2), region(3)]);
    regions.settle(&present(&[1, 2]));
    assert_eq!(wanted(&regions, &present(&[1, 2])), [region(2), region(3)], "nothing is done yet");
    regions.settle(&present(&[2, 3]));
    assert_eq!(wanted(&regions, &present(&[1, 2])), [region(1), region(2)], "both are done");
    regions.add(region(3), BTreeSet::from([voter(3, 0)]));
    regions.remove(region(1));
    regions.give_up();
    assert_eq!(wanted(&regions, &present(&[1, 2])), [region(1), region(2)]);
}

#[test]
fn a_region_comes_once_most_of_its_voters_hold_what_is_committed() {
    for (of, known) in [(1, 0), (1, 1), (2, 1), (2, 2), (3, 0), (3, 1), (3, 2)] {
        let mut leader = Leader::new(5);
        leader.now = leader.now + std::time::Duration::from_secs(6);
        leader.act(|top, _, cx| top.on_deadline(cx, LEADS));
        for _ in 0..5 {
            leader.round();
        }
        let group = leader.top.group();
        assert!(group.is_settled());
        let (term, holds) = (group.hard().term, group.hard().committed);
        let mut wanted = group.voters().regions().clone();
        wanted.insert(region(9), (0..of).map(|n| voter(9, n)).collect());
        let mut comes = false;
        leader.act(|top, archive, cx| {
            for n in 0..known {
                let ack = HeartbeatAck { group: GroupId::Top, term, round: Round(1), voter: voter(9, n), holds };
                top.group_mut(cx, LEADS).on_message(cx, archive, &AgreementMessage::HeartbeatAck(ack));
            }
            top.group_mut(cx, LEADS).plan_regions(cx, &wanted, |_| false);
            let is_change = |fx: &Effect| matches!(fx, Effect::Notice(Notice::VotersChanging { .. }));
            comes = cx.fx.iter().any(is_change);
        });
        assert_eq!(comes, 2 * known > of, "{known} of {of}");
    }
}

/// A leader of so many regions whose genesis is committed.
fn settled(regions: usize) -> Leader {
    let mut leader = Leader::new(regions);
    leader.now = leader.now + std::time::Duration::from_secs(6);
    leader.act(|top, _, cx| top.on_deadline(cx, LEADS));
    for _ in 0..5 {
        leader.round();
    }
    assert!(leader.top.group().is_settled());
    leader
}

#[test]
fn a_relayed_request_is_heard_and_passed_on_only_in_its_requesters_own_name() {
    let mut leader = Leader::new(3);
    let (me, near, asker) = (voter(0, 0), voter(0, 1), voter(1, 0));
    let (now, accepted) = (leader.now, leader.top.group().hard().accepted);
    let mut received = |from: &Voter, asker: &Voter, candidate: Voter| {
        let question = ElectionRequest { group: GroupId::Top, term: Term(9), candidate, accepted, pre: true };
        let message = AgreementMessage::ElectionRequest(question).into();
        let to = vec![me.node.clone(), near.node.clone()];
        let relay = Relay { asker: asker.node.clone(), seq: 1, to, message };
        let for_us = leader.top.on_relay(now, from, &relay, &|_| true).is_some();
        (for_us, leader.facts().len())
    };
    assert_eq!(received(&asker, &asker, asker.clone()), (true, 1));
    assert_eq!(received(&near, &asker, asker.clone()), (true, 0), "who gets it from a relay passes it on to nobody");
    assert_eq!(received(&near, &asker, voter(2, 0)), (false, 0), "the question is another's");
    assert_eq!(received(&asker, &asker, voter(2, 0)), (false, 0));
    let former = Voter { store: StoreId(99), ..asker.clone() };
    assert_eq!(received(&asker, &asker, former), (false, 0), "that store's owner is not who brings it");
    assert_eq!(received(&near, &me, me.clone()), (false, 0), "our own comes back");
}

#[test]
fn a_response_takes_the_path_of_the_newest_request() {
    let mut leader = Leader::new(3);
    let (me, near, asker) = (voter(0, 0), voter(0, 1), voter(1, 0));
    let (now, term, round) = (leader.now, Term(1), Round(1));
    let beat = Heartbeat { group: GroupId::Top, term, leader: asker.node.clone(), round, committed: None };
    let question = AgreementMessage::Heartbeat(beat);
    let (to, message) = (vec![me.node.clone()], question.clone().into());
    let relay = Relay { asker: asker.node.clone(), seq: 7, to, message };
    assert_eq!(leader.top.on_relay(now, &near, &relay, &|_| true), Some(question.clone().into()));
    let ack = AgreementMessage::HeartbeatAck(HeartbeatAck { group: GroupId::Top, term, round, voter: me, holds: None });
    leader.top.answer(asker.node.clone(), ack.clone().into());
    let sent = leader.facts();
    let back = |to: &NodeId, answer: &RelayAnswer| *to == near.node && answer.asker == asker.node && answer.seq == 7;
    assert!(answer_in(&sent).is_some_and(|(to, answer)| back(to, answer)), "through the relay: {sent:?}");
    leader.top.asked_directly(&asker.node, &question);
    leader.top.answer(asker.node.clone(), ack.clone().into());
    assert_eq!(leader.facts(), [Fact::Send { to: asker.node, message: ack.into() }]);
}

#[test]
fn voters_of_a_region_with_a_new_leader_are_told_through_it_at_once() {
    let mut leader = settled(3);
    leader.facts();
    let mut route = |r: usize, term: u64, n: usize| {
        leader.top.on_region_leader(&region(r), Term(term), &voter(r, n).node);
        let known = leader.top.regions().leader(&region(r)).map(|claim| claim.node.clone());
        (known, leader.facts())
    };
    let live_nodes: Vec<NodeId> = (0..3).map(|n| voter(1, n).node).collect();
    let (known, sent) = route(1, 2, 1);
    assert_eq!(known.as_ref(), Some(&live_nodes[1]));
    let beat =
        |carried: &Carried| matches!(carried, Carried::Agreement(m) if matches!(**m, AgreementMessage::Heartbeat(_)));
    let beats = |relay: &Relay| relay.to == live_nodes && beat(&relay.message);
    assert!(relay_in(&sent).is_some_and(|(to, relay)| *to == live_nodes[1] && beats(relay)), "{sent:?}");
    for (term, n) in [(2, 1), (1, 0)] {
        assert_eq!(route(1, term, n), (known.clone(), Vec::new()), "no news");
    }
    assert_eq!(route(0, 2, 1), (Some(voter(0, 1).node), Vec::new()), "its own region needs no relay");
}

#[test]
fn a_regions_only_voter_stays_until_another_is_there() {
    let mut leader = settled(5);
    let mut wanted = leader.top.group().voters().regions().clone();
    for (want, now) in [(0, vec![0, 2]), (0, vec![0]), (3, vec![0, 3]), (3, vec![3])] {
        wanted.insert(region(4), BTreeSet::from([voter(4, want)]));
        leader.act(|top, archive, cx| {
            let (term, holds) = (top.group().hard().term, top.group().hard().committed);
            let ack = HeartbeatAck { group: GroupId::Top, term, round: Round(1), voter: voter(4, 3), holds };
            top.group_mut(cx, LEADS).on_message(cx, archive, &AgreementMessage::HeartbeatAck(ack));
            top.group_mut(cx, LEADS).plan_regions(cx, &wanted, |_| false);
        });
        leader.propose(5, 0);
        leader.act(|top, archive, cx| {
            let (term, accepted) = (top.group().hard().term, top.group().hard().accepted);
            for voter in top.group().voters().iter().cloned() {
                let (index, hash) = (accepted.index, accepted.hash);
                let ack = CheckpointAck { group: GroupId::Top, term, index, hash, voter, accepted: true, reason: None };
                top.group_mut(cx, LEADS).on_message(cx, archive, &AgreementMessage::CheckpointAck(ack));
            }
        });
        assert!(leader.top.group().is_settled());
        let now: BTreeSet<Voter> = now.into_iter().map(|n| voter(4, n)).collect();
        assert_eq!(leader.top.group().voters().regions()[&region(4)], now);
    }
}

#[test]
fn relayed_requests_and_return_paths_are_counted() {
    let mut leader = Leader::new(3);
    let (me, near, first, second) = (voter(0, 0), voter(0, 1), voter(1, 0), voter(2, 0));
    let (now, accepted) = (leader.now, leader.top.group().hard().accepted);
    assert_eq!(leader.top.under_way(), 0);

    for (asker, under_way) in [(&first, 2), (&second, 4)] {
        let candidate = asker.clone();
        let question = ElectionRequest { group: GroupId::Top, term: Term(9), candidate, accepted, pre: true };
        let message = AgreementMessage::ElectionRequest(question).into();
        let to = vec![me.node.clone(), near.node.clone()];
        let relay = Relay { asker: asker.node.clone(), seq: 1, to, message };
        assert!(leader.top.on_relay(now, asker, &relay, &|_| true).is_some());
        assert_eq!(leader.top.under_way(), under_way);
    }

    let vote = |by: &Voter| {
        AgreementMessage::ElectionVote(ElectionVote {
            group: GroupId::Top,
            term: Term(9),
            voter: by.clone(),
            pre: true,
            granted: true,
            reason: None,
            accepted,
        })
    };

    leader.top.answer(first.node.clone(), vote(&me).into());
    assert_eq!(leader.top.under_way(), 4, "the other has yet to answer");

    let answers = vec![vote(&near).into()];
    let answer = RelayAnswer { asker: first.node, seq: 1, region: region(0), region_term: Term(1), answers };
    assert!(leader.top.on_relay_answer(now, &near, answer).is_empty(), "it is not for us");
    assert_eq!(leader.top.under_way(), 3, "the way back stays");
}

#[test]
fn only_the_leader_of_a_region_takes_over_at_the_top() {
    for leads in [false, true] {
        let mut node = Leader::new(3);
        let before = node.top.group().hard().term;

        node.act(|top, _, cx| top.group_mut(cx, Lead { leads, ..LEADS }).take_over(cx));

        assert_eq!(node.top.group().hard().term > before, leads);
    }
}
