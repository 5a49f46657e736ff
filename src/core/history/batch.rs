//! Fetched blocks that wait to be written together. A write flushes the disk, which takes far longer than a fetch.
//!
//! Invariant: a batch has consecutive blocks of one chain, each of them verified.

use std::sync::Arc;
use std::time::Duration;

use crate::interface::keeping::Block;
use sensorctl_values::time::Mono;

/// A batch is full with this many blocks or bytes. These bound its memory, and how long other writes wait behind it.
pub(super) const BLOCKS_MAX: usize = 512;
pub(super) const BYTES_MAX: u64 = 4 << 20;
/// A batch takes further blocks for this long, so that a copy over a slow link reaches the disk too.
pub(super) const OPEN_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Batch {
    blocks: Vec<Arc<Block>>,
    bytes: u64,
    /// When the first block was added.
    opened: Option<Mono>,
}

impl Batch {
    pub(super) fn push(&mut self, now: Mono, block: Block) {
        self.opened.get_or_insert(now);
        self.bytes += block.payload.as_ref().map_or(0, |payload| payload.len() as u64);
        self.blocks.push(Arc::new(block));
    }

    pub(super) fn last(&self) -> Option<&Block> {
        self.blocks.last().map(|block| &**block)
    }

    pub(super) fn is_full(&self, now: Mono) -> bool {
        let is_old = self.opened.is_some_and(|opened| now.since(opened) >= OPEN_TIME_MAX);
        is_old || self.blocks.len() >= BLOCKS_MAX || self.bytes >= BYTES_MAX
    }

    /// Takes the blocks, and leaves an empty batch.
    pub(super) fn take(&mut self) -> Vec<Arc<Block>> {
        std::mem::take(self).blocks
    }
}
