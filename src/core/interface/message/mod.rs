//! All messages between nodes: one JSON object per frame, tagged by `type`.
//!
//! The names HEARTBEAT, ELECTION_REQUEST, ELECTION_VOTE, CHECKPOINT_PROPOSE, CHECKPOINT_ACK,
//! SENSOR_UPDATE and STATE_UPDATE are public vocabulary. `tests/wire.rs` pins the bytes of each.

pub mod access;
pub mod session;
pub mod gossip;
pub mod agreement;
pub mod content;
pub mod relay;
pub mod history;
pub mod query;
pub(crate) mod news;
pub mod uplink;
pub mod test_entry;
mod quick;

use serde::{Deserialize, Serialize};

use access::Roster;
use agreement::{CheckpointAck, CheckpointPropose, ElectionRequest, ElectionVote, Heartbeat, HeartbeatAck};
use content::{CheckpointBody, CheckpointFetch};
use gossip::{Confirm, Graft, Prune, Release, SensorUpdate, StateDigest, StateRequest, StateUpdate};
use history::{HistoryBlock, HistoryConfirm, HistoryFetch, HistoryReturn, HistoryTail};
use news::{RegionNews, RegionNewsAck};
use query::{Query, QueryAnswer};
use relay::{Relay, RelayAnswer};
use session::{ErrorMessage, Hello, Keepalive};
use test_entry::TestEntryAnswer;
use uplink::{UplinkBatch, UplinkDigest, UplinkSync};

/// Why a frame is not a valid message. At worst its connection is closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Not a JSON object with a `type`, or fields that are not that type's.
    #[error("malformed message: {0}")]
    Malformed(String),
    /// A type this version does not know: answered by ERROR and counted, the connection stays.
    #[error("unknown message type {0:?}")]
    UnknownType(String),
}

macro_rules! messages {
    ($($(#[$about:meta])* $group:ident($kind:ident) {
        $($(#[$doc:meta])* $variant:ident($payload:ident) = $name:literal),* $(,)?
    })*) => {
        /// A message, grouped by the component that handles it. On the wire the types are flat, tagged by `type`.
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[serde(untagged)]
        pub enum Message {
            $($(#[$about])* $group($kind),)*
        }

        impl Message {
            /// All message types, as they are named on the wire.
            pub const TYPES: &'static [&'static str] = &[$($($name,)*)*];

            /// The type, as it is named on the wire.
            pub fn type_name(&self) -> &'static str {
                match self { $(Self::$group(message) => message.type_name(),)* }
            }

            /// Reads the message of type `kind` from `frame`.
            fn decode_as(kind: &str, frame: &[u8]) -> Result<Self, DecodeError> {
                match kind {
                    $($($name)|* => $kind::decode_as(kind, frame).map(Self::$group),)*
                    other => Err(unknown(other)),
                }
            }
        }

        $(
            $(#[$about])*
            #[derive(Clone, Debug, PartialEq, Serialize)]
            #[serde(tag = "type")]
            pub enum $kind {
                $($(#[$doc])* #[serde(rename = $name)] $variant($payload),)*
            }

            impl $kind {
                /// The types of these, as they are named on the wire.
                pub const TYPES: &'static [&'static str] = &[$($name),*];

                /// The type, as it is named on the wire.
                pub fn type_name(&self) -> &'static str {
                    match self { $(Self::$variant(_) => $name,)* }
                }

                /// Reads the message of type `kind` from `frame`.
                fn decode_as(kind: &str, frame: &[u8]) -> Result<Self, DecodeError> {
                    match kind {
                        $($name => serde_json::from_slice(frame).map(Self::$variant).map_err(malformed),)*
                        other => Err(unknown(other)),
                    }
                }
            }

            impl From<$kind> for Message {
                fn from(message: $kind) -> Self {
                    Self::$group(message)
                }
            }
        )*
    };
}

messages! {
    /// Connection setup, keepalive and teardown.
    Session(SessionMessage) {
        /// First frame each way.
        Hello(Hello) = "HELLO",
        /// Keepalive on an idle link.
        Keepalive(Keepalive) = "KEEPALIVE",
        /// Says what was refused, and what to do.
        Error(ErrorMessage) = "ERROR",
    }
    /// How the replicated state spreads.
    Gossip(GossipMessage) {
        /// Push: fresh readings, own and forwarded.
        SensorUpdate(SensorUpdate) = "SENSOR_UPDATE",
        /// A neighbour holds these entries.
        Confirm(Confirm) = "CONFIRM",
        /// Send me no more of these origins on this link.
        Prune(Prune) = "PRUNE",
        /// Send me these origins on this link again.
        Graft(Graft) = "GRAFT",
        /// Asks the peer to close this link unless it needs it.
        Release(Release) = "RELEASE",
        /// Repair: count, fingerprint and first symbols of a set.
        StateDigest(StateDigest) = "STATE_DIGEST",
        /// Repair: what the sender lacks, symbols or entries.
        StateRequest(StateRequest) = "STATE_REQUEST",
        /// Repair: entries.
        StateUpdate(StateUpdate) = "STATE_UPDATE",
    }
    /// Consensus messages between the voters of a group.
    Agreement(AgreementMessage) {
        /// A leader's heartbeat.
        Heartbeat(Heartbeat) = "HEARTBEAT",
        /// Answers a heartbeat with its round.
        HeartbeatAck(HeartbeatAck) = "HEARTBEAT_ACK",
        /// A candidate asks for a vote.
        ElectionRequest(ElectionRequest) = "ELECTION_REQUEST",
        /// The response to a vote request.
        ElectionVote(ElectionVote) = "ELECTION_VOTE",
        /// A leader proposes a document.
        CheckpointPropose(CheckpointPropose) = "CHECKPOINT_PROPOSE",
        /// The response to a proposal.
        CheckpointAck(CheckpointAck) = "CHECKPOINT_ACK",
    }
    /// Transfer of documents and bodies between archives.
    Content(ContentMessage) {
        /// Asks for a document or body by hash.
        CheckpointFetch(CheckpointFetch) = "CHECKPOINT_FETCH",
        /// A chunk of a document or body.
        CheckpointBody(CheckpointBody) = "CHECKPOINT_BODY",
    }
    /// Envelopes that carry the top group's messages across regions.
    Relay(RelayMessage) {
        /// A request of the top group to the voters of one region.
        Relay(Relay) = "RELAY",
        /// The voters' responses.
        RelayAnswer(RelayAnswer) = "RELAY_ANSWER",
    }
    /// Reports from region leaders to the top-level leader.
    News(NewsMessage) {
        /// A region's newest checkpoint.
        RegionNews(RegionNews) = "REGION_NEWS",
        /// The top-level leader acknowledges the report.
        RegionNewsAck(RegionNewsAck) = "REGION_NEWS_ACK",
    }
    /// Messages between a metered region and its hub.
    Uplink(UplinkMessage) {
        /// Makes the link an uplink, and asks for missing entries.
        UplinkSync(UplinkSync) = "UPLINK_SYNC",
        /// Several messages, deflated.
        UplinkBatch(UplinkBatch) = "UPLINK_BATCH",
        /// Number and sum of the entries that both ends are to hold.
        UplinkDigest(UplinkDigest) = "UPLINK_DIGEST",
    }
    /// Who belongs to a closed cluster.
    Access(AccessMessage) {
        /// Keys and tokens, and what each may do.
        Roster(Roster) = "ROSTER",
    }
    /// History replication.
    History(HistoryMessage) {
        /// The newest readings of a gateway.
        HistoryTail(HistoryTail) = "HISTORY_TAIL",
        /// Asks for a part of a chain.
        HistoryFetch(HistoryFetch) = "HISTORY_FETCH",
        /// A chunk of a block.
        HistoryBlock(HistoryBlock) = "HISTORY_BLOCK",
        /// The sender holds these segments.
        HistoryConfirm(HistoryConfirm) = "HISTORY_CONFIRM",
        /// Segments that the receiver has lost.
        HistoryReturn(HistoryReturn) = "HISTORY_RETURN",
    }
    /// Requests to the API of another gateway.
    Query(QueryMessage) {
        /// A request on its way to the gateway that is asked.
        Query(Query) = "QUERY",
        /// A part of the answer on its way back.
        QueryAnswer(QueryAnswer) = "QUERY_ANSWER",
    }
    /// Propagation latency measurement.
    TestEntry(TestEntryMessage) {
        /// A test entry's arrival times at the sender and its downstream nodes.
        TestEntryAnswer(TestEntryAnswer) = "PROBE_ANSWER",
    }
}

impl Message {
    /// Writes the message as the content of one frame.
    ///
    /// # Panics
    /// If a message cannot be written as JSON, which no value of it can cause.
    pub fn encode(&self, into: &mut Vec<u8>) {
        match self {
            // Most frames of an idle cluster are keepalives, so they are encoded as an empty object.
            Self::Session(SessionMessage::Keepalive(Keepalive { receiving: false })) => {
                into.extend_from_slice(KEEPALIVE)
            }
            Self::Gossip(GossipMessage::SensorUpdate(update)) => quick::write(update, into),
            _ => serde_json::to_writer(into, self).expect("messages are JSON"),
        }
    }

    /// Reads the content of one frame. Unknown fields are ignored.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        if frame == KEEPALIVE {
            return Ok(SessionMessage::Keepalive(Keepalive::default()).into());
        }
        if let Some(update) = quick::sensor_update(frame) {
            return Ok(GossipMessage::SensorUpdate(update).into());
        }
        // Our own frames begin with their type, so most are read in one pass.
        if let Some(rest) = frame.strip_prefix(br#"{"type":""#)
            && let Some(end) = rest.iter().position(|byte| *byte == b'"')
            && let Ok(kind) = std::str::from_utf8(&rest[..end])
            && Self::TYPES.contains(&kind)
        {
            return Self::decode_as(kind, frame);
        }
        let tag: Tag = serde_json::from_slice(frame).map_err(malformed)?;
        Self::decode_as(&tag.kind, frame)
    }
}

/// An estimate of what a frame with this much content costs on a network.
pub fn bytes_on_the_line(content: usize) -> u64 {
    // Its length, a TLS record, the headers of TCP, IPv4 and Ethernet, and an acknowledgement.
    const FRAME: u64 = 4 + 22 + 66 + 66;
    // Each further packet, with half an acknowledgement.
    const PACKET: u64 = 99;
    const PAYLOAD: u64 = 1448;
    FRAME + content as u64 + content as u64 / PAYLOAD * PACKET
}

/// A message's type tag, at any position in the frame.
#[derive(Deserialize)]
struct Tag {
    #[serde(rename = "type")]
    kind: String,
}

/// A keepalive on the wire; `{"type":"KEEPALIVE"}` is understood as well.
const KEEPALIVE: &[u8] = b"{}";

fn unknown(kind: &str) -> DecodeError {
    DecodeError::UnknownType(kind.chars().take(64).collect())
}

fn malformed(error: serde_json::Error) -> DecodeError {
    DecodeError::Malformed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_may_stand_anywhere_and_unknown_fields_are_ignored() {
        let frame = br#"{"origins":["gw-1"],"new":{"a":[1]},"type":"PRUNE"}"#;
        let Message::Gossip(GossipMessage::Prune(prune)) = Message::decode(frame).unwrap() else {
            panic!("not a PRUNE")
        };
        assert_eq!(prune.origins.len(), 1);
    }

    #[test]
    fn a_keepalive_is_an_empty_object_or_says_so_in_full() {
        for frame in [&b"{}"[..], br#"{"type":"KEEPALIVE"}"#] {
            assert_eq!(Message::decode(frame), Ok(SessionMessage::Keepalive(Keepalive::default()).into()));
        }
    }

    #[test]
    fn an_unknown_type_is_distinguished_from_garbage() {
        assert_eq!(Message::decode(br#"{"type":"DANCE"}"#), Err(DecodeError::UnknownType("DANCE".into())));
        for garbage in [&b""[..], b"{", b"[]", b"{\"type\":7}", b"\xff\xfe", br#"{"type":"PRUNE"}"#] {
            assert!(matches!(Message::decode(garbage), Err(DecodeError::Malformed(_))), "{garbage:?}");
        }
    }
}
