//! The persistent part of a history: what the driver writes, and what it returns when a node starts.
//!
//! A gateway's newest readings are its *tail*, in numbered segments ([`Segment`]). Each hour they are sealed into a
//! [`Block`], the next in its store's *chain*.

mod identity;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::hlc::Hlc;
use crate::id::{Hash, Voter};
use crate::series::{Header, Kind, Mark, Sealed, Series, Source, Span, Table};
use crate::time::Wall;
use crate::{base64_bytes, series};

#[doc(hidden)]
pub use identity::{Inventory, missing_segments};

/// A position in a tail: the gateway's incarnation, and the segment number within it. Each start begins a new
/// incarnation, since a crash may have lost the last segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TailPosition {
    /// The first stamp after the start.
    pub life: Hlc,
    /// The segment number, starting at 1.
    pub number: u64,
}

impl TailPosition {
    /// The next position.
    pub const fn next(self) -> Self {
        Self { life: self.life, number: self.number + 1 }
    }
}

/// A segment of a tail, with about one second of readings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Its position in the tail.
    pub place: TailPosition,
    /// The samples: see [`unpack`](crate::series::unpack).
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
    pub fn chain(&self) -> Voter {
        Voter { node: self.header.node.clone(), store: self.header.store }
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
    /// New segments of another store's tail.
    Copy { chain: Voter, pieces: Vec<Arc<Segment>> },
    /// These segments of another store's tail may be deleted.
    Release { chain: Voter, places: Vec<TailPosition> },
    /// The segments in the own blocks so far. Replaces the one before.
    #[doc(hidden)]
    Inventory(Inventory),
}

/// The history recovered when a node starts.
#[derive(Clone, Debug, Default)]
pub struct RecoveredHistory {
    /// The head of each chain.
    pub heads: BTreeMap<Voter, Head>,
    /// Segments of the own tail that no block covers.
    pub tail: Vec<Arc<Segment>>,
    /// Segments of the tails of other stores.
    pub copies: BTreeMap<Voter, Vec<Arc<Segment>>>,
    #[doc(hidden)]
    pub inventory: Inventory,
}

/// A history in memory: blocks of all chains, and the tail of its own.
#[derive(Clone, Debug, Default)]
pub struct MemoryHistory {
    pub blocks: BTreeMap<(Voter, u64), Arc<Block>>,
    pub tail: Vec<Arc<Segment>>,
    pub copies: BTreeMap<(Voter, TailPosition), Arc<Segment>>,
    #[doc(hidden)]
    pub inventory: Inventory,
}

impl MemoryHistory {
    /// Stores these items for the store `me`.
    pub fn keep(&mut self, me: &Voter, items: Vec<Keep>) {
        for item in items {
            match item {
                Keep::Tail(pieces) => {
                    // After a failed write, the whole tail is written again.
                    self.tail.retain(|stored| pieces.iter().all(|segment| segment.place != stored.place));
                    self.tail.extend(pieces);
                }
                Keep::Block(block) => {
                    if block.chain() == *me {
                        self.tail.retain(|segment| segment.place > block.covers);
                    }
                    self.blocks.insert((block.chain(), block.header.number), block);
                }
                Keep::Copy { chain, pieces } => {
                    self.copies.extend(pieces.into_iter().map(|segment| ((chain.clone(), segment.place), segment)));
                }
                Keep::Inventory(inventory) => self.inventory = inventory,
                Keep::Release { chain, places } => {
                    places.into_iter().for_each(|position| drop(self.copies.remove(&(chain.clone(), position))));
                }
            }
        }
    }

    /// Computes the due rollup of the chain of `me`.
    pub fn sum_up(&self, me: &Voter, now: Wall) -> Option<Sealed> {
        let own: Vec<&Block> =
            self.blocks.values().filter(|block| block.chain() == *me).map(|block| &**block).collect();
        let mark = |block: &&Block| {
            let &Header { number, kind, from, to, count, .. } = &block.header;
            Mark { number, kind, from, to, count }
        };
        let due = series::due(&own.iter().map(mark).collect::<Vec<_>>(), now)?;
        let of = |kind: Kind| {
            let these = own.iter().filter(move |block| block.header.kind == kind);
            these.filter_map(|block| block.payload.as_deref())
        };
        let mut table = Table::new();
        if due.kind == Kind::Minute {
            let mut samples = Series::new();
            for payload in of(Kind::Raw) {
                append(&mut samples, series::unpack(payload, |_, _| true).unwrap_or_default());
            }
            for (source, mut samples) in samples {
                series::resolve(&mut samples);
                table.insert(source, series::rows(due.part(&samples), Span::Minute));
            }
        } else {
            let mut minutes = Table::new();
            for payload in of(Kind::Minute) {
                append(&mut minutes, series::unpack_rows(payload, |_, _| true).unwrap_or_default());
            }
            for (source, mut minutes) in minutes {
                series::arrange(&mut minutes);
                table.insert(source, series::coarser(due.part(&minutes), Span::Hour));
            }
        }
        Some(due.seal(&table))
    }

    /// What a gateway is given when it starts.
    pub fn found(&self) -> RecoveredHistory {
        // The last block of a chain comes last.
        let heads = self.blocks.iter().map(|((chain, _), block)| (chain.clone(), block.head())).collect();
        let mut copies: BTreeMap<Voter, Vec<_>> = BTreeMap::new();
        for ((chain, _), segment) in &self.copies {
            copies.entry(chain.clone()).or_default().push(Arc::clone(segment));
        }
        RecoveredHistory { heads, tail: self.tail.clone(), copies, inventory: self.inventory.clone() }
    }
}

/// Adds records of later blocks to those of earlier ones.
fn append<T>(into: &mut BTreeMap<Source, Vec<T>>, later: BTreeMap<Source, Vec<T>>) {
    for (source, mut records) in later {
        into.entry(source).or_default().append(&mut records);
    }
}
