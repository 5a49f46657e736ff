//! The persistent part of a history: what the driver writes, and what it returns when a node starts.
//!
//! A gateway's newest readings are its *tail*, in numbered segments ([`Segment`]). Each hour they are sealed into a
//! [`Block`], the next in its store's *chain*.

mod identity;
mod memory;
mod watermark;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use crate::data::hlc::Hlc;
use sensorctl_series::Header;
use sensorctl_values::id::{ChainId, Hash};

pub use identity::{Inventory, missing_segments};
pub use memory::MemoryHistory;
pub use watermark::{StoredWatermark, Watermark, Watermarks};

/// A position in a tail: the gateway's incarnation, and the segment number within it. Each start begins a new
/// incarnation, since a crash may have lost the last segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TailPosition {
    /// The first stamp after the start.
    #[serde(rename = "life")]
    pub incarnation: Hlc,
    /// The segment number, starting at 1.
    pub number: u64,
}

impl TailPosition {
    /// The next position.
    pub const fn next(self) -> Self {
        Self { incarnation: self.incarnation, number: self.number + 1 }
    }
}

/// A segment of a tail, with about one second of readings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its position in the tail.
    #[serde(rename = "place")]
    pub position: TailPosition,
    /// The samples: see [`unpack`](sensorctl_series::unpack).
    #[serde(with = "base64_bytes")]
    pub samples: Vec<u8>,
}

/// A sealed block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// Its header.
    pub header: Header,
    /// The last tail segment covered by this block or an earlier one.
    pub covers: TailPosition,
    /// Its payload; absent once pruned.
    #[serde(skip)]
    pub payload: Option<Vec<u8>>,
}

impl Block {
    /// The gateway and store that sealed it.
    pub fn chain(&self) -> ChainId {
        ChainId { node: self.header.node.clone(), store: self.header.store }
    }

    /// Its position in the chain.
    pub fn head(&self) -> Head {
        Head { number: self.header.number, id: self.header.id(), covers: self.covers }
    }
}

/// The head of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Number of its newest block.
    pub number: u64,
    /// That block's id.
    pub id: Hash,
    /// The last segment of the tail that is in a block.
    pub covers: TailPosition,
}

/// An item to store. A failure to store it is not fatal.
#[derive(Clone, Debug, PartialEq)]
pub enum Keep {
    /// New segments of this store's own tail.
    Tail(Vec<Arc<Segment>>),
    /// A block, of its own or of another chain. Segments of the own tail that an own block covers may be deleted.
    Block(Arc<Block>),
    /// These blocks of the same write lack their payload because of damage, and not because it was pruned.
    Damaged { chain: ChainId, numbers: Vec<u64> },
    /// New segments of another store's tail.
    Copy { chain: ChainId, segments: Vec<Arc<Segment>> },
    /// These segments of another store's tail may be deleted.
    Release { chain: ChainId, positions: Vec<TailPosition> },
    /// The segments in the own blocks so far. Replaces the one before.
    Inventory(Inventory),
    /// How far the copies reach. Replaces the one before, once the copies of the same write are durable.
    Watermarks(Watermarks),
    /// The history has caught up with the other gateways: see [`RecoveredHistory::is_filling`].
    Filled,
}

/// The history recovered when a node starts.
#[derive(Clone, Debug, Default)]
pub struct RecoveredHistory {
    /// The head of each chain.
    pub heads: BTreeMap<ChainId, Head>,
    /// Segments of the own tail that no block covers.
    pub tail: Vec<Arc<Segment>>,
    /// Segments of the tails of other stores.
    pub copies: BTreeMap<ChainId, Vec<Arc<Segment>>>,
    pub inventory: Inventory,
    pub watermarks: Watermarks,
    /// True if the history has begun empty, and has not caught up with the other gateways since.
    pub is_filling: bool,
}
