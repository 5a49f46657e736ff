//! The sealed blocks of a chain that a target may lack.

use std::collections::VecDeque;
use std::ops::Range;

use crate::data::system::ChainProgress;
use crate::interface::keeping::{Block, TailPosition};
use crate::services::delivery::chains::{ChainTask, Position, position};
use sensorctl_series::Kind;
use sensorctl_values::id::ChainId;
use sensorctl_values::time::Wall;

/// Where blocks are read from. Its methods may block.
pub trait BlockStore {
    /// A block, with or without its payload.
    fn header(&self, chain: &ChainId, number: u64) -> Result<Block, Unavailable>;

    /// The payload of a block.
    fn payload(&self, chain: &ChainId, number: u64) -> Result<Vec<u8>, Unavailable>;
}

/// Why a block cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailable {
    /// It is damaged, and is being fetched again.
    Repairing,
    /// It was deleted, or nobody has a copy.
    Gone,
}

/// A block with readings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockInfo {
    /// Its number in the chain.
    pub number: u64,
    /// The times of its readings.
    pub times: Range<Wall>,
    /// The number of its readings.
    pub count: u64,
}

/// Blocks that were sealed together. A tail with readings of several days becomes several blocks, and only the last one
/// records which segments are in them.
#[derive(Debug)]
pub(super) struct Seal {
    /// In the order of their first readings.
    pub blocks: Vec<BlockInfo>,
    /// The last segment before these blocks, and the last in them.
    pub after: Position,
    pub covers: Position,
    last_block: u64,
}

/// The seals after a target's progress. Each header is read once.
#[derive(Debug, Default)]
pub struct PendingBlocks {
    pub(super) seals: VecDeque<Seal>,
    /// A header awaits its repair, so that nothing after `seals` can be sent.
    pub(super) is_blocked: bool,
}

impl PendingBlocks {
    /// Reads the headers that are new, and returns the number of seals that they add.
    pub fn refresh(&mut self, task: &ChainTask, store: &impl BlockStore) -> usize {
        let chain = task.progress.chain();
        self.seals.retain(|seal| seal.last_block > task.progress.block);
        self.is_blocked = false;

        let known = self.seals.len();
        let last_block = self.seals.back().map_or(task.progress.block, |seal| seal.last_block);
        if last_block >= task.head {
            return 0;
        }

        let mut after =
            position(store.header(&chain, last_block).map_or(TailPosition::default(), |block| block.covers));
        let mut blocks = Vec::new();
        for number in last_block + 1..=task.head {
            let Block { header, covers, .. } = match store.header(&chain, number) {
                Ok(block) => block,
                Err(Unavailable::Gone) => continue,
                Err(Unavailable::Repairing) => {
                    self.is_blocked = true;
                    break;
                }
            };

            if header.kind == Kind::Raw {
                let end = Wall::from_millis(header.to.as_millis().saturating_add(1));
                blocks.push(BlockInfo { number, times: header.from..end, count: header.count });
            }
            let covers = position(covers).max(after);
            if covers > after || blocks.is_empty() {
                blocks.sort_by_key(|block| block.times.start);
                self.seals.push_back(Seal { blocks: std::mem::take(&mut blocks), after, covers, last_block: number });
                after = covers;
            }
        }
        self.seals.len() - known
    }

    /// All pending blocks with readings, those of the earliest seal first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &BlockInfo> {
        self.seals.iter().flat_map(|seal| &seal.blocks)
    }

    /// For a target that stores whole blocks: moves its progress past the seals of which it has every block.
    pub fn pass_stored(&mut self, progress: &mut ChainProgress, is_stored: impl Fn(&BlockInfo) -> bool) {
        while let Some(seal) = self.seals.pop_front_if(|seal| seal.blocks.iter().all(&is_stored)) {
            progress.block = progress.block.max(seal.last_block);
            progress.advance(ChainProgress::ALL_TIMES, seal.covers);
        }
    }

    /// Moves the progress past the seals of which the target has every segment.
    pub(super) fn pass_covered(&mut self, progress: &mut ChainProgress) {
        while let Some(seal) = self.seals.pop_front_if(|seal| seal.covers <= (progress.incarnation, progress.segment)) {
            progress.block = progress.block.max(seal.last_block);
        }
    }
}

#[cfg(test)]
impl BlockStore for crate::interface::keeping::MemoryHistory {
    fn header(&self, chain: &ChainId, number: u64) -> Result<Block, Unavailable> {
        let block = self.blocks.get(&(chain.clone(), number)).ok_or(Unavailable::Gone)?;
        Ok(Block { header: block.header.clone(), covers: block.covers, payload: None })
    }

    fn payload(&self, chain: &ChainId, number: u64) -> Result<Vec<u8>, Unavailable> {
        self.blocks.get(&(chain.clone(), number)).and_then(|block| block.payload.clone()).ok_or(Unavailable::Gone)
    }
}
