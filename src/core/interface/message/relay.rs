//! Relaying of the top group's messages between regions: one request per region, and its voters' responses in one
//! frame.
//!
//! A relay forwards and collects, and never responds on a voter's behalf. It carries exactly what a direct link would,
//! so no consensus rule depends on the relay.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::interface::message::{AgreementMessage, ContentMessage, Message, Tag};
use sensorctl_values::id::{NodeId, RegionId, Term, Voter};

/// A request for voters of one region. A node that gets it from the requester forwards it to the other recipients. A
/// forwarded copy names only its recipient, and is not forwarded again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Relay {
    /// The requester: the leader or candidate named in the request.
    pub asker: NodeId,
    /// The requester's sequence number.
    pub seq: u64,
    /// The recipients.
    pub to: Vec<NodeId>,
    /// HEARTBEAT, ELECTION_REQUEST, CHECKPOINT_PROPOSE or CHECKPOINT_FETCH.
    pub message: Carried,
}

/// Responses to a relayed request: a voter's own to the relay, or the collected ones to the requester.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RelayAnswer {
    /// The requester.
    pub asker: NodeId,
    /// The requester's sequence number.
    pub seq: u64,
    /// The answering region. For the log: nothing depends on it (H2).
    pub region: RegionId,
    /// The responder's term in its region. For the log as well.
    pub region_term: Term,
    /// HEARTBEAT_ACK, ELECTION_VOTE, CHECKPOINT_ACK or CHECKPOINT_BODY, each as its voter sent it.
    pub answers: Vec<Carried>,
}

/// A nested message. Limited to the kinds that relays carry, which bounds the nesting depth.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Carried {
    /// Between the voters of the top group.
    Agreement(Box<AgreementMessage>),
    /// Between their archives.
    Content(Box<ContentMessage>),
}

impl Carried {
    /// The message, if it is a consensus message.
    pub fn in_agreement(&self) -> Option<&AgreementMessage> {
        match self {
            Self::Agreement(message) => Some(message),
            Self::Content(_) => None,
        }
    }

    /// True if it may come from this sender. A consensus message must come from the node that it names.
    pub fn is_from(&self, sender: &Voter) -> bool {
        match self {
            Self::Agreement(message) => message.is_from(sender),
            Self::Content(_) => true,
        }
    }
}

impl From<Carried> for Message {
    fn from(carried: Carried) -> Self {
        match carried {
            Carried::Agreement(message) => Self::Agreement(*message),
            Carried::Content(message) => Self::Content(*message),
        }
    }
}

impl From<AgreementMessage> for Carried {
    fn from(message: AgreementMessage) -> Self {
        Self::Agreement(Box::new(message))
    }
}

impl From<ContentMessage> for Carried {
    fn from(message: ContentMessage) -> Self {
        Self::Content(Box::new(message))
    }
}

impl<'de> Deserialize<'de> for Carried {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let raw = Box::<serde_json::value::RawValue>::deserialize(d)?;
        let Tag { kind } = serde_json::from_str(raw.get()).map_err(D::Error::custom)?;
        let frame = raw.get().as_bytes();
        let carried = if AgreementMessage::TYPES.contains(&kind.as_str()) {
            AgreementMessage::decode_as(&kind, frame).map(Self::from)
        } else if ContentMessage::TYPES.contains(&kind.as_str()) {
            ContentMessage::decode_as(&kind, frame).map(Self::from)
        } else {
            let kind: String = kind.chars().take(64).collect();
            return Err(D::Error::custom(format!("{kind:?} is not relayed")));
        };
        carried.map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_within_a_relay_is_refused_however_deep() {
        let inner = r#"{"type":"RELAY","asker":"a","seq":1,"to":["b"],"message":"#;
        let nested = format!("{}{}", inner.repeat(100_000), "}".repeat(100_000));
        assert!(Message::decode(nested.as_bytes()).is_err());
        let two = format!("{inner}{inner}{{\"type\":\"KEEPALIVE\"}}}}}}");
        let error = Message::decode(two.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("\"RELAY\" is not relayed"), "{error}");
    }
}
