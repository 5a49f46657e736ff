//! The history of a gateway on its way to those that keep it too.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base64_bytes;
use crate::id::Voter;
use crate::keeping::{Block, Piece, TailPosition};

/// The newest readings of the sender, as soon as there are some, or those that were asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryTail {
    /// Whose they are.
    pub chain: Voter,
    /// The last piece of its earlier lives that it has not forgotten.
    #[serde(default)]
    pub before: TailPosition,
    /// The pieces, in their order.
    pub pieces: Vec<Arc<Piece>>,
    /// A writer waits until the receiver confirms that it has them there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<Medium>,
}

/// Where a gateway holds pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[doc(hidden)]
pub enum Medium {
    Memory,
    Disk,
}

/// The sender holds these pieces: as a keeper, or as the gateway to which they were returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct HistoryConfirm {
    /// Whose they are.
    pub chain: Voter,
    pub places: Vec<TailPosition>,
    pub medium: Medium,
}

/// Pieces of the receiver that it has lost, in a crash or with its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct HistoryReturn {
    /// The store in whose tail they were.
    pub chain: Voter,
    pub pieces: Vec<Arc<Piece>>,
}

/// Asks for a part of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryFetch {
    /// Whose history.
    pub chain: Voter,
    /// What of it.
    #[serde(flatten)]
    pub part: Part,
}

/// A part of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// The pieces of the tail after this one.
    After(TailPosition),
    /// A chunk of the block with this number, from a byte of its payload on.
    Block(u64, u64),
}

/// A chunk of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryBlock {
    /// Whose history.
    pub chain: Voter,
    /// The block's number.
    pub number: u64,
    /// The block without its payload; absent if the sender does not hold it.
    pub block: Option<Box<Block>>,
    /// True if its payload is gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub thinned: bool,
    /// Where in the payload the chunk begins.
    pub offset: u64,
    /// The chunk.
    #[serde(with = "base64_bytes")]
    pub data: Vec<u8>,
}
