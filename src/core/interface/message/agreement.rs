//! Consensus messages: heartbeats, elections, checkpoints.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::data::base64_bytes;
use crate::interface::hard_state::{Accepted, Position};
use crate::interface::message::AgreementMessage;
use sensorctl_values::id::{GroupId, Hash, Index, NodeId, Round, Term, Voter};

/// Text that is cheap to clone: a document goes to many at once.
#[derive(Clone, PartialEq, Eq)]
pub struct Text(Arc<str>);

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<Arc<str>> for Text {
    fn from(text: Arc<str>) -> Self {
        Self(text)
    }
}

impl Deref for Text {
    type Target = str;
    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self(String::deserialize(d)?.into()))
    }
}

impl AgreementMessage {
    /// The consensus group.
    pub fn group(&self) -> &GroupId {
        match self {
            Self::Heartbeat(m) => &m.group,
            Self::HeartbeatAck(m) => &m.group,
            Self::ElectionRequest(m) => &m.group,
            Self::ElectionVote(m) => &m.group,
            Self::CheckpointPropose(m) => &m.group,
            Self::CheckpointAck(m) => &m.group,
        }
    }

    /// True if `sender` is the leader, candidate or voter that the message names.
    pub fn is_from(&self, sender: &Voter) -> bool {
        match self {
            Self::Heartbeat(m) => m.leader == sender.node,
            Self::HeartbeatAck(m) => m.voter == *sender,
            Self::ElectionRequest(m) => m.candidate == *sender,
            Self::ElectionVote(m) => m.voter == *sender,
            Self::CheckpointPropose(m) => m.leader == sender.node,
            Self::CheckpointAck(m) => m.voter == *sender,
        }
    }
}

/// A leader's heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The consensus group.
    pub group: GroupId,
    /// The leader's term.
    pub term: Term,
    /// The leader.
    pub leader: NodeId,
    /// Number of this heartbeat in the leader's count.
    pub round: Round,
    /// The newest committed document.
    pub committed: Option<Position>,
}

/// Answers a heartbeat. The voter's own round echo confirms a leader for linearizable reads (C10).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatAck {
    /// The consensus group.
    pub group: GroupId,
    /// The responder's term.
    pub term: Term,
    /// The heartbeat's round.
    pub round: Round,
    /// The responder.
    pub voter: Voter,
    /// The newest committed document whose body the responder holds durably.
    pub holds: Option<Position>,
}

/// A candidate asks for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionRequest {
    /// The consensus group.
    pub group: GroupId,
    /// The term it campaigns in; in a pre-vote, the term it would campaign in.
    pub term: Term,
    /// The candidate.
    pub candidate: Voter,
    /// What it has accepted.
    pub accepted: Accepted,
    /// True for a pre-vote, which is not binding.
    pub pre: bool,
}

/// Answers a candidate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionVote {
    /// The consensus group.
    pub group: GroupId,
    /// Granted: the term granted. Refused: the refuser's term.
    pub term: Term,
    /// The responder.
    pub voter: Voter,
    /// Answer to a pre-vote.
    pub pre: bool,
    /// True if granted.
    pub granted: bool,
    /// The reason, if the vote was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Refusal>,
    /// What the responder has accepted: a candidate refused for being behind fetches it (C3).
    pub accepted: Accepted,
}

/// A leader proposes a document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointPropose {
    /// The consensus group.
    pub group: GroupId,
    /// The leader's term, the ballot of this proposal.
    pub term: Term,
    /// The leader.
    pub leader: NodeId,
    /// The document's index in this group's ledger.
    pub index: Index,
    /// The document before it.
    pub parent: Option<Hash>,
    /// Its identity.
    pub hash: Hash,
    /// The document's exact bytes; empty if `difference` is sent instead.
    pub document: Text,
    /// The delta from the parent. A receiver that cannot apply it fetches the full document.
    #[serde(default, with = "base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub difference: Vec<u8>,
}

/// Answers a proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointAck {
    /// The consensus group.
    pub group: GroupId,
    /// Accepted: the ballot. Refused: the refuser's term.
    pub term: Term,
    /// The document's index in this group's ledger.
    pub index: Index,
    /// The document answered about.
    pub hash: Hash,
    /// The responder.
    pub voter: Voter,
    /// True if pair, document and body are durable.
    pub accepted: bool,
    /// The reason, if the proposal was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Refusal>,
}

/// Why a vote or a proposal was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The refuser has seen a higher term.
    StaleTerm,
    /// It has voted for another candidate in this term.
    VotedOther,
    /// It has accepted something newer; the answer names it.
    Behind,
    /// It has a live leader.
    HearsLeader,
    /// The proposal is inconsistent.
    Malformed,
    /// A reason that a newer version knows.
    #[serde(other)]
    Other,
}
