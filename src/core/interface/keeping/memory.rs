//! A history store for tests. Gateways and the simulator use the store of the runtime.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::interface::keeping::{Block, Inventory, Keep, RecoveredHistory, Segment, TailPosition, Watermarks};
use sensorctl_series::{Header, Kind, Mark, Sealed, Series, Source, Span, Table};
use sensorctl_values::id::ChainId;
use sensorctl_values::time::Wall;

/// A history in memory: blocks of all chains, and the tail of its own.
#[derive(Clone, Debug, Default)]
pub struct MemoryHistory {
    pub blocks: BTreeMap<(ChainId, u64), Arc<Block>>,
    pub tail: Vec<Arc<Segment>>,
    pub copies: BTreeMap<(ChainId, TailPosition), Arc<Segment>>,
    pub inventory: Inventory,
    pub watermarks: Watermarks,
    pub is_filled: bool,
}

impl MemoryHistory {
    /// Stores these items for the store `me`.
    pub fn keep(&mut self, me: &ChainId, items: Vec<Keep>) {
        for item in items {
            match item {
                Keep::Tail(segments) => {
                    // After a failed write, the whole tail is written again.
                    self.tail.retain(|stored| segments.iter().all(|segment| segment.position != stored.position));
                    self.tail.extend(segments);
                }
                Keep::Block(block) => {
                    if block.chain() == *me {
                        self.tail.retain(|segment| segment.position > block.covers);
                    }
                    self.blocks.insert((block.chain(), block.header.number), block);
                }
                Keep::Copy { chain, segments } => {
                    self.copies
                        .extend(segments.into_iter().map(|segment| ((chain.clone(), segment.position), segment)));
                }
                Keep::Inventory(inventory) => self.inventory = inventory,
                Keep::Watermarks(watermarks) => self.watermarks = watermarks,
                Keep::Damaged { .. } => {}
                Keep::Filled => self.is_filled = true,
                Keep::Release { chain, positions } => {
                    for position in positions {
                        self.copies.remove(&(chain.clone(), position));
                    }
                }
            }
        }
    }

    /// Computes the due rollup of the chain of `me`.
    pub fn sum_up(&self, me: &ChainId, now: Wall) -> Option<Sealed> {
        let own: Vec<&Block> =
            self.blocks.values().filter(|block| block.chain() == *me).map(|block| &**block).collect();
        let marks = own.iter().map(|block| {
            let &Header { number, kind, from, to, count, .. } = &block.header;
            Mark { number, kind, from, to, count }
        });
        let due = sensorctl_series::due(&marks.collect::<Vec<_>>(), now)?;

        let payloads_of = |kind: Kind| {
            let blocks = own.iter().filter(move |block| block.header.kind == kind);
            blocks.filter_map(|block| block.payload.as_deref())
        };
        let mut table = Table::new();
        if due.kind == Kind::Minute {
            let mut samples = Series::new();
            for payload in payloads_of(Kind::Raw) {
                append(&mut samples, sensorctl_series::unpack(payload, |_, _| true).unwrap_or_default());
            }
            for (source, mut samples) in samples {
                sensorctl_series::resolve(&mut samples);
                table.insert(source, sensorctl_series::rows(due.part(&samples), Span::Minute));
            }
        } else {
            let mut minutes = Table::new();
            for payload in payloads_of(Kind::Minute) {
                append(&mut minutes, sensorctl_series::unpack_rows(payload, |_, _| true).unwrap_or_default());
            }
            for (source, mut minutes) in minutes {
                sensorctl_series::arrange(&mut minutes);
                table.insert(source, sensorctl_series::coarser(due.part(&minutes), Span::Hour));
            }
        }
        Some(due.seal(&table))
    }

    /// What a gateway is given when it starts.
    pub fn found(&self) -> RecoveredHistory {
        // The last block of a chain comes last.
        let heads = self.blocks.iter().map(|((chain, _), block)| (chain.clone(), block.head())).collect();
        let mut copies: BTreeMap<ChainId, Vec<_>> = BTreeMap::new();
        for ((chain, _), segment) in &self.copies {
            copies.entry(chain.clone()).or_default().push(Arc::clone(segment));
        }
        let inventory = self.inventory.clone();
        let watermarks = self.watermarks.clone();
        RecoveredHistory { heads, tail: self.tail.clone(), copies, inventory, watermarks, is_filling: !self.is_filled }
    }
}

/// Adds records of later blocks to those of earlier ones.
fn append<T>(into: &mut BTreeMap<Source, Vec<T>>, later: BTreeMap<Source, Vec<T>>) {
    for (source, mut records) in later {
        into.entry(source).or_default().append(&mut records);
    }
}
