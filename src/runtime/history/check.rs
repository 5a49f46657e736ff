//! The background check, which reads one block after another to find damage before a query does.

use crate::history::History;
use crate::history::index::BlockKey;

/// A block that the background check has read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckedBlock {
    /// The check continues after this key.
    pub key: BlockKey,
    /// 0 if the payload is pruned or damaged.
    pub payload_bytes: usize,
}

impl History {
    /// Checks the block that follows `after`, or else the first block. Returns `None` after the last block.
    pub(crate) fn check_next(&self, after: Option<BlockKey>) -> Option<CheckedBlock> {
        let entry = self.index().next_after(after)?;

        // Loading verifies the block, and records it as damaged if that fails.
        let payload = self.load(entry).and_then(|block| block.payload);
        Some(CheckedBlock { key: entry.key, payload_bytes: payload.map_or(0, |payload| payload.len()) })
    }
}
