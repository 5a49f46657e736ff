//! One gateway of the model: its consensus state, its writes, and which of them are durable.
//!
//! At the top, the consensus state is wrapped in the [`Hierarchy`] of the program. A relay forgets everything after
//! each step, as it may do with time or in a crash. It may forward a request at any time, even when it does not lead
//! its region any more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::model::registry::{Fingerprints, Payload, Registry};
use sensorctl_core::cluster::consensus::{Contents, Documents, Fact, Group, Member as Candidate, Snapshot};
use sensorctl_core::cluster::hierarchy;
use sensorctl_core::cluster::hierarchy::{Hierarchy, Lead};
use sensorctl_core::data::congestion::Congestion;
use sensorctl_core::data::hlc::{Hlc, Stamp};
use sensorctl_core::data::ledger::document::{Counts, Document};
use sensorctl_core::data::ledger::payload;
use sensorctl_core::interface::cx::Cx;
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::hard_state::{HardState, Position, Record};
use sensorctl_core::interface::message::agreement::{ElectionVote, Heartbeat, HeartbeatAck, Refusal};
use sensorctl_core::interface::message::relay::{Carried, Relay, RelayAnswer};
use sensorctl_core::interface::message::{AgreementMessage, Message, RelayMessage};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::params::ConsensusParams;
use sensorctl_core::interface::view::Role;
use sensorctl_core::interface::writes::Writes;
use sensorctl_values::id::{GroupId, Hash, NodeId, PersistSeq, Round, StoreId, Term, Voter};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Mono, Now, Wall};

/// Time per step, longer than any timeout, so that no voter refuses a candidate for having just heard from a leader.
const STEP: Duration = Duration::from_micros(10);
const TIMEOUT: Duration = Duration::from_micros(1);

/// Longer than a relay waits for the remaining answers of its region.
const RELAY_TIMEOUT: Duration = Duration::from_millis(250);
/// All requests have the same sequence number. A response identifies its request by content.
const SEQ: u64 = 1;

/// The part of the core that a gateway runs here.
#[derive(Clone)]
enum Machine {
    Region(Box<Group>),
    /// Called with the region's leader, as in a real gateway.
    Top {
        hierarchy: Box<Hierarchy>,
        lead: Lead,
    },
}

/// The state of a gateway.
#[derive(Clone)]
pub(super) struct ModelNode {
    /// Number of the gateway.
    pub node_index: u8,
    machine: Machine,
    /// What the gateway still has after a crash.
    pub durable: HardState,
    /// Writes that are not durable yet, oldest first.
    pub unsynced: Vec<(PersistSeq, HardState)>,
    writes: Writes,
    at: Mono,
}

/// A claim of a gateway, which the search checks.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Claim {
    /// It leads in this term.
    Leads(Term),
    /// This document is committed.
    Committed { position: Position, term: Term },
    /// A voter refused the leader's proposal, and the leader has accepted that voter's newer document instead.
    Raised,
}

/// Result of a step.
pub(super) struct StepResult {
    /// The gateway after the step.
    pub member: ModelNode,
    /// Numbers of everything that it sent.
    pub sent: Vec<u32>,
    /// Everything that it claimed.
    pub claims: Vec<Claim>,
}

/// The documents that a gateway has: its own, and the one that has just arrived.
struct KnownDocuments<'a> {
    registry: &'a mut Registry,
    stored: Vec<Hash>,
}

impl Documents for KnownDocuments<'_> {
    fn document(&self, hash: &Hash) -> Option<Document> {
        self.stored.contains(hash).then(|| self.registry.document(hash).clone())
    }

    fn has_body(&self, _hash: &Hash) -> bool {
        true
    }

    fn adopt(&mut self, document: &Document) -> Vec<Record> {
        self.registry.adopt(document);
        Vec::new()
    }
}

impl Machine {
    fn group_mut(&mut self, cx: &mut Cx<'_>) -> &mut Group {
        match self {
            Self::Region(group) => group,
            Self::Top { hierarchy, lead } => hierarchy.group_mut(cx, *lead),
        }
    }

    /// Everything that the gateway wants to send or fetch. A relay forwards the responses it has without waiting for
    /// the rest, which may never come.
    fn take_facts(&mut self, cx: &mut Cx<'_>) -> Vec<hierarchy::Fact> {
        match self {
            Self::Region(group) => group.take_facts().into_iter().flat_map(addressed).collect(),
            Self::Top { hierarchy, lead } => {
                let mut facts = hierarchy.take_facts(cx, *lead, &|_| true);
                hierarchy.pass_back_due(cx.now.mono + RELAY_TIMEOUT);
                facts.extend(hierarchy.take_facts(cx, *lead, &|_| true));
                facts
            }
        }
    }
}

impl ModelNode {
    /// A gateway that starts with what its disk holds.
    pub(super) fn recover(registry: &Registry, index: u8, durable: HardState) -> Self {
        // With a limit of seven, the group always has room for two more voters, which it adds together.
        let params = ConsensusParams { election_timeout: TIMEOUT, voters_max: 7, ..ConsensusParams::default() };
        let accepted = registry.document(&durable.accepted.hash).clone();
        let committed = durable.committed.map(|at| registry.document(&at.hash).clone());

        let mut rng = Rng::new(1);
        let mut fx = Vec::new();
        let now = at(Mono::ZERO);
        let mut writes = Writes::default();
        let mut cx = Cx {
            now,
            raw_wall: now.wall,
            rng: &mut rng,
            writes: &mut writes,
            congestion: Congestion::default(),
            fx: &mut fx,
        };
        let me = registry.voters[index as usize].clone();
        let group = Group::recover(&mut cx, registry.group.clone(), me, params, durable.clone(), accepted, committed);

        let machine = match registry.group {
            GroupId::Region(_) => Machine::Region(Box::new(group)),
            GroupId::Top => {
                let hierarchy = Box::new(Hierarchy::around(registry.region_of(index), group));
                Machine::Top { hierarchy, lead: Lead { leads: false, term: Term(1) } }
            }
        };
        Self { node_index: index, machine, durable, unsynced: Vec::new(), writes, at: Mono::ZERO }
    }

    /// True if the gateway leads its region, and so may campaign (H1).
    pub(super) fn leads(&self) -> bool {
        match &self.machine {
            Machine::Region(_) => true,
            Machine::Top { lead, .. } => lead.leads,
        }
    }

    pub(super) fn group(&self) -> &Group {
        match &self.machine {
            Machine::Region(group) => group,
            Machine::Top { hierarchy, .. } => hierarchy.group(),
        }
    }

    /// Forgets everything that the gateway was relaying.
    pub(super) fn settle(&mut self, registry: &Registry) {
        if let Machine::Top { hierarchy, .. } = &mut self.machine {
            **hierarchy = Hierarchy::around(registry.region_of(self.node_index), hierarchy.group().clone());
        }
    }

    /// The gateway becomes leader of its region, or stops being leader.
    pub(crate) fn lead_region(&self, registry: &mut Registry, leads: bool) -> StepResult {
        self.act(registry, None, |machine, _, _| {
            if let Machine::Top { lead, .. } = machine {
                lead.leads = leads;
            }
        })
    }

    /// Fingerprints of everything that decides what the gateway will do.
    pub(super) fn fingerprints(&self, registry: &Registry) -> Fingerprints {
        let mut encoder = registry.encoder();
        self.group().encode_state(&self.writes, &mut encoder);
        encoder.hard(&self.durable);
        for (_, hard) in &self.unsynced {
            encoder.hard(hard);
        }
        registry.fingerprints(&encoder.tokens, &encoder.unordered)
    }

    /// True if this message can still change anything in the gateway, now or after a crash. The search drops all other
    /// messages, so that fewer states differ. Answers to outdated messages count as lost. A voter that is behind learns
    /// of newer terms from the messages of their leaders.
    pub(crate) fn is_affected_by(&self, payload: &Payload) -> bool {
        let hard = self.group().hard();
        let durable = &self.durable;
        let message = match payload {
            Payload::Message(message) | Payload::Relayed { message, .. } | Payload::Answer { message, .. } => message,
            Payload::Content { hash, .. } => return self.group().awaits(hash),
        };
        match message {
            // A heartbeat without a new commit has the same effect as the proposal that was sent with it.
            AgreementMessage::Heartbeat(m) => m.term >= durable.term && m.committed > durable.committed,
            AgreementMessage::ElectionRequest(m) => {
                m.term > durable.term || (m.term == durable.term && durable.voted_for.is_none())
            }
            AgreementMessage::ElectionVote(m) if m.granted => {
                self.group().role() == Role::Candidate && m.term == hard.term
            }
            AgreementMessage::ElectionVote(m) => {
                let newer = m.accepted.pair() > durable.accepted.pair();
                m.term > durable.term || (m.reason == Some(Refusal::Behind) && newer)
            }
            AgreementMessage::CheckpointPropose(m) => m.term >= durable.term,
            AgreementMessage::CheckpointAck(m) if m.accepted => {
                let open = self.group().is_leader() && !self.group().is_settled();
                open && m.term == hard.term && m.hash == hard.accepted.hash
            }
            AgreementMessage::CheckpointAck(m) => m.term > durable.term,
            AgreementMessage::HeartbeatAck(_) => false,
        }
    }

    /// The gateway receives something that was sent to it.
    pub(super) fn receive(&self, registry: &mut Registry, packet: u32) -> StepResult {
        match &registry.packets[packet as usize].payload {
            Payload::Message(message) => {
                let message = message.clone();
                self.act(registry, None, |machine, cx, known| machine.group_mut(cx).on_message(cx, known, &message))
            }
            Payload::Relayed { asker, message } => {
                let asker = *asker;
                let message = message.clone();
                self.receive_relayed(registry, asker, message)
            }
            Payload::Answer { via, message } => self.receive_answer(registry, *via, message.clone()),
            Payload::Content { from, hash } => {
                let from = registry.voters[*from as usize].node.clone();
                let hash = *hash;
                self.act(registry, Some(hash), |machine, cx, known| {
                    machine.group_mut(cx).on_content(cx, known, &from);
                })
            }
        }
    }

    /// Receives a voter's answer, which the relay `via` brings back.
    fn receive_answer(&self, registry: &mut Registry, via: u8, message: AgreementMessage) -> StepResult {
        let via = registry.voters[via as usize].clone();
        let asker = self.group().me().node.clone();
        let answer = answer_of(registry, self.node_index, asker, vec![message.into()]);

        self.act(registry, None, |machine, cx, known| {
            let Machine::Top { hierarchy, lead } = machine else { return };
            let answers = hierarchy.on_relay_answer(cx.now.mono, &via, answer);
            for message in answers.iter().filter_map(Carried::in_agreement) {
                hierarchy.group_mut(cx, *lead).on_message(cx, known, message);
            }
        })
    }

    /// Receives a request from another region through a relay. The first two gateways of a region relay it themselves;
    /// the others get it through the first. The production relay code decides what to forward.
    fn receive_relayed(&self, registry: &mut Registry, asker: u8, message: AgreementMessage) -> StepResult {
        let all =
            registry.neighbours(self.node_index).map(|index| registry.voters[index as usize].node.clone()).collect();
        let asker = registry.voters[asker as usize].clone();
        let question = Relay { asker: asker.node.clone(), seq: SEQ, to: all, message: message.into() };

        let via = relay_of(registry, self.node_index);
        let (from, question) = if via == self.node_index {
            (asker, question)
        } else {
            let mut relay = relay_at(registry, via);
            relay.on_relay(Mono::ZERO, &asker, &question, &|_| true);
            let me = &self.group().me().node;
            let passed = facts_of(&mut relay).into_iter().find_map(|fact| match fact {
                hierarchy::Fact::Send { to, message: Message::Relay(RelayMessage::Relay(relay)) } if to == *me => {
                    Some(relay)
                }
                _ => None,
            });
            let Some(passed) = passed else {
                return StepResult { member: self.clone(), sent: vec![], claims: vec![] };
            };
            (registry.voters[via as usize].clone(), passed)
        };

        self.act(registry, None, |machine, cx, known| {
            let Machine::Top { hierarchy, lead } = machine else { return };
            let question = hierarchy.on_relay(cx.now.mono, &from, &question, &|_| true);
            if let Some(message) = question.as_ref().and_then(Carried::in_agreement) {
                hierarchy.group_mut(cx, *lead).on_message(cx, known, message);
            }
        })
    }

    /// The election timeout of the gateway passes. If it leads, it stops leading; then it campaigns. All voters grant
    /// the pre-vote, since a campaign must do no harm at any time. That covers a leader that is taken for gone (C12).
    pub(super) fn time_out(&self, registry: &mut Registry) -> StepResult {
        let id = registry.group.clone();
        self.act(registry, None, |machine, cx, known| {
            let group = machine.group_mut(cx);
            if group.is_leader() {
                group.on_deadline(cx);
                cx.now = at(cx.now.mono + STEP);
            }
            group.on_deadline(cx);

            let term = group.hard().term.next();
            let me = group.me().clone();
            for voter in group.voters().iter().filter(|voter| **voter != me) {
                let voter = voter.clone();
                let accepted = group.hard().accepted;
                let group_id = id.clone();
                let reason = None;
                let vote = ElectionVote { group: group_id, term, voter, pre: true, granted: true, reason, accepted };
                group.on_election_vote(cx, known, &vote);
            }
        })
    }

    /// An operator tells the gateway to take over, whether it may lead or not (C13).
    pub(super) fn take_over(&self, registry: &mut Registry) -> StepResult {
        self.act(registry, None, |machine, cx, _| machine.group_mut(cx).take_over(cx))
    }

    /// The gateway learns that the top has begun epoch 1 with this voter.
    pub(super) fn enter_epoch(&self, registry: &mut Registry, voter: u8) -> StepResult {
        let region = registry.region_of(voter);
        let voter = registry.voters[voter as usize].clone();
        let taken_at = Stamp { time: Hlc::ZERO, node: voter.node.clone() };
        let first = Document::first_of_epoch(&region, 1, voter, registry.first(), taken_at);
        self.act(registry, None, |machine, cx, known| machine.group_mut(cx).enter_epoch(cx, known, first))
    }

    /// Proposes the next checkpoint.
    pub(super) fn propose(&self, registry: &mut Registry) -> StepResult {
        let snapshot = self.snapshot();
        self.act(registry, None, |machine, cx, known| machine.group_mut(cx).propose(cx, known, snapshot))
    }

    fn snapshot(&self) -> Snapshot {
        let hard = self.group().hard();
        // The time differs between terms, so that different leaders make different documents.
        let time = Hlc::new(Wall::from_millis(hard.accepted.index.get() + 1), hard.term.get() as u16);
        let taken_at = Stamp { time, node: self.group().me().node.clone() };
        let contents = match self.machine {
            Machine::Region(_) => {
                Contents::Readings { body: Hash::of(b"no body"), founds_top: false, removed: BTreeSet::new() }
            }
            Machine::Top { .. } => Contents::Regions { regions: BTreeMap::new() },
        };
        Snapshot { taken_at, counts: Counts::default(), contents, payload: payload::Payload::default() }
    }

    /// Proposes a checkpoint that removes this voter. All voters count as having answered just before that, even if
    /// they are gone now.
    pub(super) fn remove(&self, registry: &mut Registry, voter: u8) -> StepResult {
        let unwanted = BTreeSet::from([registry.voters[voter as usize].node.clone()]);
        let others = registry.voters.iter().enumerate().filter(|(index, _)| *index != self.node_index as usize);
        let answers: Vec<HeartbeatAck> = others.map(|(_, voter)| self.answer(registry, voter, None)).collect();
        let snapshot = self.snapshot();

        self.act(registry, None, |machine, cx, known| {
            let group = machine.group_mut(cx);
            for ack in &answers {
                group.on_heartbeat_ack(cx, ack);
            }
            group.plan_voters(cx, &[], &unwanted);
            group.propose(cx, known, snapshot);
        })
    }

    /// The answer of a voter to a heartbeat of this leader.
    fn answer(&self, registry: &Registry, voter: &Voter, holds: Option<Position>) -> HeartbeatAck {
        let group = registry.group.clone();
        let term = self.group().hard().term;
        HeartbeatAck { group, term, round: Round(0), voter: voter.clone(), holds }
    }

    /// Makes `newcomer` a voter. The leader proposes it once it has all committed state and a quorum responds, and
    /// until then only sends it messages. `answers` are the leader's followers, with what they store. Returns true if
    /// the leader proposed it.
    pub(super) fn add(
        &self,
        registry: &mut Registry,
        newcomer: u8,
        answers: &[(u8, Option<Position>)],
    ) -> (StepResult, bool) {
        let other = Voter { node: NodeId::new("n9").expect("a good name"), store: StoreId(9) };
        let newcomer = registry.voters[newcomer as usize].clone();
        // Voters are added in pairs. The second one never takes part.
        let members =
            [newcomer.clone(), other].map(|voter| Candidate { voter, alive: true, since: Duration::from_secs(1) });
        let answers: Vec<HeartbeatAck> = answers
            .iter()
            .map(|(index, holds)| self.answer(registry, &registry.voters[*index as usize], *holds))
            .collect();
        let snapshot = self.snapshot();

        let mut proposed = false;
        let result = self.act(registry, None, |machine, cx, known| {
            let group = machine.group_mut(cx);
            for ack in &answers {
                group.on_heartbeat_ack(cx, ack);
            }
            group.plan_voters(cx, &members, &BTreeSet::new());
            proposed = group.is_changing();
            if proposed { group.propose(cx, known, snapshot) } else { group.on_peer_up(&newcomer.node) }
        });
        (result, proposed)
    }

    /// The oldest write becomes durable.
    pub(super) fn sync(&self, registry: &mut Registry) -> StepResult {
        let mut next = self.clone();
        let (seq, hard) = next.unsynced.remove(0);
        next.durable = hard;
        next.act(registry, None, |machine, cx, _| {
            cx.writes.on_persisted(seq);
            machine.group_mut(cx).on_persisted(cx);
        })
    }

    /// All writes become durable, and also those that follow from them.
    pub(super) fn sync_all(self, registry: &mut Registry, sent: &mut Vec<u32>, claims: &mut Vec<Claim>) -> Self {
        let mut member = self;
        while !member.unsynced.is_empty() {
            let result = member.sync(registry);
            member = result.member;
            sent.extend(result.sent);
            claims.extend(result.claims);
        }
        member
    }

    /// Lets the core do something, and collects what it writes, sends and claims.
    fn act(
        &self,
        registry: &mut Registry,
        arrived: Option<Hash>,
        act: impl FnOnce(&mut Machine, &mut Cx<'_>, &mut KnownDocuments<'_>),
    ) -> StepResult {
        let mut next = self.clone();
        let mut rng = Rng::new(1);
        let mut fx = Vec::new();
        let group = next.group();
        let own = [Some(group.accepted().hash()), group.committed().map(Document::hash), arrived];
        let now = at(next.at + STEP);
        let mut cx = Cx {
            now,
            raw_wall: now.wall,
            rng: &mut rng,
            writes: &mut next.writes,
            congestion: Congestion::default(),
            fx: &mut fx,
        };
        let mut known = KnownDocuments { registry, stored: own.into_iter().flatten().collect() };

        act(&mut next.machine, &mut cx, &mut known);
        next.at = cx.now.mono;
        let facts = next.machine.take_facts(&mut cx);
        // The wait of the relay is over, so the clock moves on.
        next.at = next.at + RELAY_TIMEOUT * 2;

        let mut claims = Vec::new();
        for effect in fx {
            match effect {
                Effect::Persist { seq, records } => {
                    let hard = records.iter().rev().find_map(|record| match record {
                        Record::Hard(_, hard) => Some(hard.clone()),
                        _ => None,
                    });
                    let last = next.unsynced.last().map_or(&next.durable, |(_, hard)| hard).clone();
                    next.unsynced.push((seq, hard.unwrap_or(last)));
                }
                Effect::Notice(Notice::BecameLeader { term, .. }) => claims.push(Claim::Leads(term)),
                Effect::Notice(Notice::Committed { position, term, .. }) => {
                    claims.push(Claim::Committed { position, term });
                }
                Effect::Notice(Notice::Raised { .. }) => claims.push(Claim::Raised),
                _ => {}
            }
        }

        let sent = facts.into_iter().flat_map(|fact| route(registry, next.node_index, fact)).collect();
        StepResult { member: next, sent, claims }
    }
}

/// Makes one message for each receiver.
fn addressed(fact: Fact) -> Vec<hierarchy::Fact> {
    let send = |to, message: AgreementMessage| hierarchy::Fact::Send { to, message: message.into() };
    match fact {
        Fact::Send { to, message } => vec![send(to, message)],
        Fact::Ask { to, message } => to.into_iter().map(|to| send(to, message.clone())).collect(),
        other => vec![hierarchy::Fact::Group(other)],
    }
}

/// The ids of the messages that result from a gateway's `fact`. The model ignores some messages.
fn route(registry: &mut Registry, index: u8, fact: hierarchy::Fact) -> Vec<u32> {
    match fact {
        hierarchy::Fact::Send { to, message: Message::Agreement(message) } => {
            let to = registry.node_index(&to).zip(modelled(message));
            to.map(|(to, message)| registry.packet(to, Payload::Message(message))).into_iter().collect()
        }
        hierarchy::Fact::Send { message: Message::Relay(RelayMessage::Relay(relay)), .. } => {
            ask(registry, index, &relay)
        }
        hierarchy::Fact::Send { to, message: Message::Relay(RelayMessage::RelayAnswer(answer)) } => {
            pass_back(registry, index, &to, answer)
        }
        hierarchy::Fact::Send {
            message:
                Message::Session(_)
                | Message::Access(_)
                | Message::TestEntry(_)
                | Message::Query(_)
                | Message::News(_)
                | Message::Uplink(_)
                | Message::Gossip(_)
                | Message::Content(_)
                | Message::History(_),
            ..
        } => Vec::new(),
        hierarchy::Fact::Group(Fact::Fetch { hash, from, .. }) => {
            let from = registry.node_index(&from);
            from.map(|from| registry.packet(index, Payload::Content { from, hash })).into_iter().collect()
        }
        hierarchy::Fact::Group(_) => Vec::new(),
    }
}

/// The ids of the messages that reach the requester when a voter sends its answer to `to`: a relay, or the requester.
fn pass_back(registry: &mut Registry, index: u8, to: &NodeId, answer: RelayAnswer) -> Vec<u32> {
    let Some(asker) = registry.node_index(&answer.asker) else { return Vec::new() };
    let answers = if *to == answer.asker { answer.answers } else { relayed_answer(registry, index, to, asker, answer) };

    let messages = answers.iter().filter_map(|carried| modelled(carried.in_agreement()?.clone()));
    let via = relay_of(registry, index);
    messages.map(|message| registry.packet(asker, Payload::Answer { via, message })).collect()
}

/// A request to another region: one message per addressed voter. The relay is chosen on receipt.
fn ask(registry: &mut Registry, index: u8, relay: &Relay) -> Vec<u32> {
    // The gateway only relays this request. Each addressed voter already has its own message.
    if relay.asker != registry.voters[index as usize].node {
        return Vec::new();
    }
    let message = relay.message.in_agreement().cloned().and_then(modelled);
    let Some(message) = message else { return Vec::new() };
    let to: Vec<u8> = relay.to.iter().filter_map(|to| registry.node_index(to)).collect();
    let asker = registry.node_index(&relay.asker).unwrap_or(index);
    to.into_iter().map(|to| registry.packet(to, Payload::Relayed { asker, message: message.clone() })).collect()
}

/// The message as the model keeps it; `None` if the model leaves it out. Answers to heartbeats are left out, and so are
/// requests for pre-votes, which are always granted. All heartbeats have the same round.
fn modelled(message: AgreementMessage) -> Option<AgreementMessage> {
    match message {
        AgreementMessage::HeartbeatAck(_) => None,
        AgreementMessage::ElectionRequest(request) if request.pre => None,
        AgreementMessage::Heartbeat(beat) => Some(AgreementMessage::Heartbeat(Heartbeat { round: Round(0), ..beat })),
        other => Some(other),
    }
}

/// The relay through which a gateway receives messages of other regions. The first two gateways of a region may lead
/// it, and relay for themselves.
fn relay_of(registry: &Registry, index: u8) -> u8 {
    let first = registry.neighbours(index).start;
    if index <= first + 1 { index } else { first }
}

/// A relay that has just started. Its own votes do not matter for relaying.
fn relay_at(registry: &Registry, index: u8) -> Hierarchy {
    match ModelNode::recover(registry, index, HardState::new(registry.first())).machine {
        Machine::Top { hierarchy, .. } => *hierarchy,
        Machine::Region(_) => unreachable!("only the top relays"),
    }
}

/// What a relay sends. It leads nothing.
fn facts_of(relay: &mut Hierarchy) -> Vec<hierarchy::Fact> {
    let now = at(Mono::ZERO);
    let mut rng = Rng::new(1);
    let mut fx = Vec::new();
    let mut cx = Cx {
        now,
        raw_wall: now.wall,
        rng: &mut rng,
        writes: &mut Writes::default(),
        congestion: Congestion::default(),
        fx: &mut fx,
    };
    relay.take_facts(&mut cx, Lead { leads: false, term: Term(1) }, &|_| true)
}

/// What a relay returns after a voter has responded. It forwards the request, collects responses, and returns those it
/// has.
fn relayed_answer(registry: &Registry, voter: u8, relay: &NodeId, asker: u8, answer: RelayAnswer) -> Vec<Carried> {
    let voter = &registry.voters[voter as usize];
    let asker = &registry.voters[asker as usize];
    let via = registry.node_index(relay).expect("the relay takes part");
    let mut relay = relay_at(registry, via);

    let beat = Heartbeat {
        group: registry.group.clone(),
        term: Term(1),
        leader: asker.node.clone(),
        round: Round(0),
        committed: None,
    };
    let message = AgreementMessage::Heartbeat(beat).into();
    let to = registry.neighbours(via).map(|index| registry.voters[index as usize].node.clone()).collect();
    let question = Relay { asker: asker.node.clone(), seq: SEQ, to, message };

    relay.on_relay(Mono::ZERO, asker, &question, &|_| true);
    relay.on_relay_answer(Mono::ZERO, voter, answer);
    relay.pass_back_due(Mono::ZERO + RELAY_TIMEOUT);

    facts_of(&mut relay)
        .into_iter()
        .filter_map(|fact| match fact {
            hierarchy::Fact::Send { to, message: Message::Relay(RelayMessage::RelayAnswer(answer)) }
                if to == asker.node =>
            {
                Some(answer.answers)
            }
            _ => None,
        })
        .flatten()
        .collect()
}

fn answer_of(registry: &Registry, index: u8, asker: NodeId, answers: Vec<Carried>) -> RelayAnswer {
    RelayAnswer { asker, seq: SEQ, region: registry.region_of(index), region_term: Term(1), answers }
}

fn at(mono: Mono) -> Now {
    Now { mono, wall: Wall::from_millis(1) }
}
