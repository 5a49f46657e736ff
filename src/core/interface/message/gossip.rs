//! Messages that spread entries: push sends new ones along trees, and repair finds and sends missing ones.

use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use crate::data::hlc::Hlc;
use crate::data::state::entry::{KeyedEntry, Scope};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;

/// Push: fresh entries, own and forwarded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SensorUpdate {
    /// The newest value of each key that has changed for the receiver.
    pub entries: Vec<KeyedEntry>,
}

/// A direct neighbour of an origin holds these of its entries in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirm {
    /// The channel and stamp of each confirmed entry. The receiver is their origin.
    pub entries: Vec<(Channel, Hlc)>,
}

/// The sender gets these origins from another node. The receiver no longer sends them on this link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prune {
    /// Whose entries to stop sending.
    pub origins: Vec<NodeId>,
    /// If present, all origins that the receiver knows are pruned, except itself and these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_but: Option<Vec<NodeId>>,
}

/// The receiver is to send these origins on this link again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Graft {
    /// Whose entries to send again.
    pub origins: Vec<NodeId>,
}

/// The sender has too many links. The receiver closes this one, unless it needs it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {}

/// Repair: a summary of the sender's replica. Without symbols it opens an exchange, with symbols it answers one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateDigest {
    /// The opener's number for this exchange.
    pub session: u64,
    /// `region` if the two nodes belong to one region and compare all entries, else `global`.
    pub scope: Scope,
    /// How many entries.
    pub count: u64,
    /// Order-independent fingerprint of them all: sum of their fingerprints modulo 2^64.
    pub sum: u64,
    /// Entries stamped before this have expired at the sender.
    pub horizon: Wall,
    /// The sender's wall clock.
    pub wall: Wall,
    /// Coded symbols from number 0 on; see [`Run::encode`](crate::data::state::sketch::Run::encode).
    #[serde(default, with = "base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub symbols: Vec<u8>,
    /// Only the counts of the symbols that follow those in `symbols`.
    #[serde(default, with = "base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<u8>,
}

/// Repair: asks for symbols or entries that the sender lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateRequest {
    /// The opener's number for this exchange.
    pub session: u64,
    /// As in [`StateDigest`].
    pub scope: Scope,
    /// Entries stamped before this have expired at the sender.
    pub horizon: Wall,
    /// Asks for this many symbols from number 0 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub symbols: Option<u32>,
    /// Asks for the entries with these fingerprints, each 8 bytes, little-endian.
    #[serde(default, with = "base64_bytes", skip_serializing_if = "Vec::is_empty")]
    pub want: Vec<u8>,
    /// Asks for all entries that are not in this filter, since too many differ for symbols.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rest: Option<Rest>,
    /// True to include recent entries, which are otherwise left to push.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub young: bool,
}

/// Asks for many entries by a filter of those that the sender has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rest {
    /// A [`Filter`](crate::data::state::filter::Filter) of the fingerprints that it holds.
    #[serde(with = "base64_bytes")]
    pub filter: Vec<u8>,
    /// The filter's salt.
    pub salt: u64,
    /// True if the receiver is to ask for its missing entries in the same way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub both: bool,
}

/// Repair: entries the receiver lacks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StateUpdate {
    /// The opener's number for this exchange.
    pub session: u64,
    /// A chunk of entries; none if the two sets are equal.
    pub entries: Vec<KeyedEntry>,
    /// True when more chunks of this answer follow.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
}
