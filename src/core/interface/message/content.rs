//! Documents and bodies, asked for by hash and answered in chunks.

use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use sensorctl_values::id::Hash;

/// The kind of content requested by hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Content {
    /// A checkpoint document.
    Document,
    /// A snapshot body, packed.
    Body,
}

/// Asks for a document or body by hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointFetch {
    /// Document or body.
    pub content: Content,
    /// Its identity.
    pub hash: Hash,
    /// Number of bytes already received.
    pub offset: u64,
    /// Content of the same kind that the requester has, as the base for a delta.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<Hash>,
}

/// A chunk of what was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointBody {
    /// Document or body.
    pub content: Content,
    /// Its identity.
    pub hash: Hash,
    /// Where the chunk begins.
    pub offset: u64,
    /// Length of the whole; absent if the responder does not hold it (any more).
    pub total: Option<u64>,
    /// If present, `data` is a delta against this base, in one chunk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<Hash>,
    /// The chunk.
    #[serde(with = "base64_bytes")]
    pub data: Vec<u8>,
}
