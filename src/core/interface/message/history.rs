//! Messages that replicate a gateway's history.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use crate::data::hlc::Hlc;
use crate::data::system::Chain;
use crate::interface::keeping::{Block, Segment, TailPosition};
use sensorctl_values::id::ChainId;

/// The newest readings of the sender, as soon as there are some, or those that were asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryTail {
    /// The chain that they belong to.
    pub chain: ChainId,
    /// The last segment that the sender has recovered from its earlier incarnations.
    #[serde(default)]
    pub before: TailPosition,
    /// The segments, in their order.
    #[serde(rename = "pieces")]
    pub segments: Vec<Arc<Segment>>,
    /// If set, a writer waits for the receiver to confirm that it has the segments on this medium.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<Medium>,
    /// True if the sender is shutting down, and no segment follows these.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last: bool,
}

/// Where a gateway holds segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Medium {
    Memory,
    Disk,
}

/// The sender holds these segments: as a replica, or as the gateway to which they were returned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryConfirm {
    /// The chain that they belong to.
    pub chain: ChainId,
    #[serde(rename = "places")]
    pub positions: Vec<TailPosition>,
    pub medium: Medium,
}

/// Segments of the receiver that it has lost, in a crash or with its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReturn {
    /// The store in whose tail they were.
    pub chain: ChainId,
    #[serde(rename = "pieces")]
    pub segments: Vec<Arc<Segment>>,
}

/// Asks for a part of a chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryFetch {
    /// The gateway that owns the history.
    pub chain: ChainId,
    /// The requested part.
    #[serde(flatten)]
    pub part: Part,
}

/// A part of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    /// The segments of the tail after this one.
    After(TailPosition),
    /// A chunk of a block: its number, and the byte offset in its payload.
    Block(u64, u64),
}

/// The offset that stands for a block without its payload.
const HEADER_ONLY: u64 = u64::MAX;
/// The lowest block number that stands for an inquiry.
const FIRST_INQUIRY: u64 = 1 << 63;

impl Part {
    /// The block number that identifies an inquiry and its answer.
    pub(crate) fn inquiry_id(random: u64) -> u64 {
        random | FIRST_INQUIRY
    }

    /// Whether a request for this block asks for the receiver's [`Holdings`].
    pub(crate) fn is_inquiry(number: u64) -> bool {
        number >= FIRST_INQUIRY
    }

    /// The segments of the incarnations after that of `position`: no segment of its own has a higher number.
    pub(crate) fn after_restart(position: TailPosition) -> Self {
        Self::After(TailPosition { number: u64::MAX, ..position })
    }

    /// A block without its payload.
    pub(crate) fn header(number: u64) -> Self {
        Self::Block(number, HEADER_ONLY)
    }
}

/// A chunk of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryBlock {
    /// The gateway that owns the history.
    pub chain: ChainId,
    /// The block's number.
    pub number: u64,
    /// The block without its payload; absent if the sender does not hold it.
    pub block: Option<Box<Block>>,
    /// True if its payload is gone.
    #[serde(rename = "thinned", default, skip_serializing_if = "std::ops::Not::not")]
    pub pruned: bool,
    /// True if its payload is gone because of damage, and was not deleted to make room.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
    /// Where in the payload the chunk begins.
    pub offset: u64,
    /// The chunk.
    #[serde(with = "base64_bytes")]
    pub data: Vec<u8>,
    /// The answer to an inquiry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holdings: Option<Box<Holdings>>,
}

/// What a gateway holds, as it tells one that is filling.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Holdings {
    /// The heads of its chains.
    pub chains: Vec<Chain>,
    /// The chains of other stores of which it has unsealed readings, each with the incarnation that they are from.
    pub tails: Vec<(ChainId, Hlc)>,
    /// True if it may yet get more of the receiver's blocks from the gateways of its own region.
    pub is_fetching: bool,
}

impl HistoryBlock {
    pub(crate) fn answer_to_inquiry(chain: ChainId, id: u64, holdings: Holdings) -> Self {
        let holdings = Some(Box::new(holdings));
        Self {
            chain,
            number: id,
            block: None,
            pruned: false,
            damaged: false,
            offset: HEADER_ONLY,
            data: Vec::new(),
            holdings,
        }
    }

    /// Whether it answers [`Part::header`].
    pub(crate) fn is_header(&self) -> bool {
        self.offset == HEADER_ONLY
    }
}
