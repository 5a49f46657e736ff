//! Encodes the state of a group as tokens, so that the model recognises a state that it has seen before.
//!
//! The model gives nodes and documents their numbers. So it can rename them, and finds states that differ only in names
//! to be equal. A write is encoded as the number of unanswered writes up to it. The clock, heartbeat rounds and reads
//! are left out, since the model does not follow them.

use std::collections::BTreeSet;

use crate::cluster::consensus::{AfterWrite, Group, RoleState, VoterChange};
use crate::interface::hard_state::{Accepted, HardState, Position};
use crate::interface::message::AgreementMessage;
use crate::interface::message::agreement::{CheckpointPropose, Refusal};
use crate::interface::writes::Writes;
use sensorctl_values::id::{Hash, NodeId, Voter};

/// One token of an encoded state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    /// A number or an enum variant.
    Number(u64),
    /// A node.
    Node(u8),
    /// A set of nodes, one bit each.
    Nodes(u64),
    /// A document.
    Document(u32),
}

/// The numbers that the model gives to nodes and documents.
pub trait Names {
    /// The number of a node, below 64.
    fn node(&self, node: &NodeId) -> u8;
    /// The number of a document.
    fn document(&self, hash: &Hash) -> u32;
}

/// Stands for a value that is `None`.
const ABSENT: u64 = 0;

// Tags of messages. Without them, two kinds with equal fields would look like the same state.
const HEARTBEAT: u64 = 1;
const HEARTBEAT_ACK: u64 = 2;
const PRE_VOTE_REQUEST: u64 = 3;
const VOTE_REQUEST: u64 = 4;
const PRE_VOTE: u64 = 5;
const VOTE: u64 = 6;
const PROPOSE: u64 = 7;
const PROPOSE_ACK: u64 = 8;

// Tags of the actions that wait for a write, other than messages.
const OWN_VOTE: u64 = 20;
const OWN_ACK: u64 = 21;
const COMMITTED: u64 = 22;

// Tags of roles. A leader's two flags are added to its tag, so it takes the numbers from 3 to 6.
const FOLLOWER: u64 = 0;
const PRE_CANDIDATE: u64 = 1;
const CANDIDATE: u64 = 2;
const LEADER: u64 = 3;

/// Encodes states and messages.
pub struct Encoder<'a, N> {
    names: &'a N,
    /// The tokens so far.
    pub tokens: Vec<Token>,
    /// Parts whose order does not matter. Each is there once.
    pub unordered: Vec<Vec<Token>>,
}

impl<'a, N: Names> Encoder<'a, N> {
    /// An encoder without tokens.
    pub fn new(names: &'a N) -> Self {
        Self { names, tokens: Vec::with_capacity(48), unordered: Vec::new() }
    }

    /// Adds a number.
    pub fn number(&mut self, number: u64) {
        self.tokens.push(Token::Number(number));
    }

    fn node(&mut self, node: Option<&NodeId>) {
        self.tokens.push(node.map_or(Token::Number(ABSENT), |node| Token::Node(self.names.node(node))));
    }

    fn nodes(&mut self, voters: &BTreeSet<Voter>) {
        let bits = voters.iter().map(|voter| 1 << self.names.node(&voter.node));
        self.tokens.push(Token::Nodes(bits.fold(0, |all, bit| all | bit)));
    }

    fn document(&mut self, hash: &Hash) {
        self.tokens.push(Token::Document(self.names.document(hash)));
    }

    fn accepted(&mut self, accepted: Option<&Accepted>) {
        let Some(accepted) = accepted else { return self.number(ABSENT) };
        // Ballot 0 exists, and must differ from `ABSENT`.
        self.number(1 + accepted.ballot.get());
        self.document(&accepted.hash);
    }

    fn position(&mut self, position: Option<&Position>) {
        match position {
            Some(position) => self.document(&position.hash),
            None => self.number(ABSENT),
        }
    }

    /// Adds a durable state.
    pub fn hard(&mut self, hard: &HardState) {
        self.number(hard.term.get());
        self.node(hard.voted_for.as_ref().map(|voter| &voter.node));
        self.accepted(Some(&hard.accepted));
        self.position(hard.committed.as_ref());
        self.position(hard.fork.as_ref().map(|fork| &fork.theirs));
    }

    fn propose(&mut self, propose: &CheckpointPropose) {
        self.number(propose.term.get());
        self.node(Some(&propose.leader));
        self.document(&propose.hash);
    }

    /// Adds a message.
    pub fn message(&mut self, message: &AgreementMessage) {
        match message {
            AgreementMessage::Heartbeat(m) => {
                self.number(HEARTBEAT);
                self.number(m.term.get());
                self.node(Some(&m.leader));
                self.position(m.committed.as_ref());
            }
            AgreementMessage::HeartbeatAck(m) => {
                self.number(HEARTBEAT_ACK);
                self.number(m.term.get());
                self.node(Some(&m.voter.node));
                self.position(m.holds.as_ref());
            }
            AgreementMessage::ElectionRequest(m) => {
                self.number(if m.pre { PRE_VOTE_REQUEST } else { VOTE_REQUEST });
                self.number(m.term.get());
                self.node(Some(&m.candidate.node));
                self.accepted(Some(&m.accepted));
            }
            AgreementMessage::ElectionVote(m) => {
                self.number(if m.pre { PRE_VOTE } else { VOTE });
                self.number(m.term.get());
                self.node(Some(&m.voter.node));
                self.refusal(m.reason, m.granted);
                self.accepted(Some(&m.accepted));
            }
            AgreementMessage::CheckpointPropose(m) => {
                self.number(PROPOSE);
                self.propose(m);
            }
            AgreementMessage::CheckpointAck(m) => {
                self.number(PROPOSE_ACK);
                self.number(m.term.get());
                self.node(Some(&m.voter.node));
                self.refusal(m.reason, m.accepted);
                self.document(&m.hash);
            }
        }
    }

    fn refusal(&mut self, reason: Option<Refusal>, has_granted: bool) {
        // 0 and 1 are the answers without a reason, so the reasons begin at 2.
        self.number(reason.map_or(u64::from(has_granted), |reason| 2 + reason as u64));
    }

    fn addressed(&mut self, to: &NodeId, message: &AgreementMessage) {
        self.node(Some(to));
        self.message(message);
    }

    fn deferred_action(&mut self, deferred_action: &AfterWrite) {
        match deferred_action {
            AfterWrite::Send { to, message } => self.addressed(to, message),
            AfterWrite::Ask { to, message } => {
                for node in to {
                    self.addressed(node, message);
                }
            }
            AfterWrite::OwnVote { term } => {
                self.number(OWN_VOTE);
                self.number(term.get());
            }
            AfterWrite::OwnAck { accepted } => {
                self.number(OWN_ACK);
                self.accepted(Some(accepted));
            }
            AfterWrite::Committed { position, .. } => {
                self.number(COMMITTED);
                self.position(Some(position));
            }
        }
    }
}

impl Group {
    /// Adds everything on which the further steps of this group depend.
    pub fn encode_state<N: Names>(&self, writes: &Writes, encoder: &mut Encoder<'_, N>) {
        encoder.node(Some(&self.me.node));
        encoder.hard(&self.hard);

        match &self.role_state {
            RoleState::Follower => encoder.number(FOLLOWER),
            RoleState::Candidate(campaign) => {
                encoder.number(if campaign.pre { PRE_CANDIDATE } else { CANDIDATE });
                encoder.number(campaign.term.get());
                encoder.nodes(&campaign.granted);
            }
            RoleState::Leader(leading) => {
                encoder.number(LEADER + 2 * u64::from(leading.settled) + u64::from(leading.current));
                encoder.nodes(&leading.acks);
                encoder.nodes(&leading.learners);
                match &leading.change {
                    None => encoder.number(ABSENT),
                    Some(VoterChange::Add(voter) | VoterChange::Remove(voter)) => encoder.node(Some(&voter.node)),
                }
            }
        }

        encoder.number(u64::from(self.eligible));
        encoder.node(self.leader.as_ref());

        encoder.number(writes.ahead(self.term_write));
        encoder.number(writes.ahead(self.accepted_write));
        for (write, deferred_action) in &self.deferred {
            for deferred_action in deferred_action {
                let mut item = Encoder::new(encoder.names);
                item.number(writes.ahead(*write));
                item.deferred_action(deferred_action);
                // Duplicates count once, or each repeated request would make a new state, without end.
                if !encoder.unordered.contains(&item.tokens) {
                    encoder.unordered.push(item.tokens);
                }
            }
        }

        match &self.bodyless {
            Some(propose) => encoder.propose(propose),
            None => encoder.number(ABSENT),
        }
        encoder.accepted(self.catch_up_to.as_ref());
        encoder.position(self.learning.as_ref());
    }
}
