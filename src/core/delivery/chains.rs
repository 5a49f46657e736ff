//! Which readings a gateway sends, chain by chain: blocks whole, and what is in none yet piece by piece.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::delivery::Table;
use crate::history::History;
use crate::id::{NodeId, Voter};
use crate::keeping::{Piece, TailPosition};
use crate::node::Node;
use crate::pattern::Pattern;
use crate::series::Kind;
use crate::state::entry::KeyRef;
use crate::system::ChainProgress;

/// A chain that this gateway sends, and what of it is still to be sent: first its blocks, then its pieces.
#[derive(Debug)]
pub struct ChainTask {
    /// Everything up to here is with the target.
    pub passed: ChainProgress,
    /// The newest block.
    head: u64,
    pieces: Vec<Arc<Piece>>,
}

/// Blocks that were sealed together.
#[derive(Debug, PartialEq, Eq)]
pub struct BlockGroup {
    /// The numbers of those with readings.
    pub blocks: Vec<u64>,
    /// False if the target has had all their readings piece by piece.
    pub is_new: bool,
    /// The last piece that is in them.
    covers: TailPosition,
    last: u64,
}

impl ChainTask {
    fn place(&self) -> TailPosition {
        TailPosition { life: self.passed.life, number: self.passed.piece }
    }

    /// True if the chain has blocks after those that the target has.
    pub fn has_blocks(&self) -> bool {
        self.passed.block < self.head
    }

    /// The next blocks to send. `covers` says of a block what it holds and the last piece in it.
    ///
    /// A tail with readings of several days becomes several blocks, and only the last one says which pieces are in them.
    pub fn next_blocks(&self, covers: impl Fn(u64) -> Option<(Kind, TailPosition)>) -> Option<BlockGroup> {
        let after = self.passed.block;
        let before = covers(after).map(|(_, covers)| covers).unwrap_or_default();
        let mut group = BlockGroup { blocks: Vec::new(), is_new: false, covers: before, last: after };
        for number in after + 1..=self.head {
            let Some((kind, covers)) = covers(number) else { continue };
            if kind == Kind::Raw {
                group.blocks.push(number);
            }
            group.last = number;
            if covers > before {
                return Some(BlockGroup { covers, is_new: covers > self.place(), ..group });
            }
        }
        // The last block of an incomplete group is still to come.
        (group.blocks.is_empty() && group.last > after).then_some(group)
    }

    /// The target has these blocks.
    pub fn pass_blocks(&mut self, group: &BlockGroup) {
        self.passed.block = group.last;
        self.pass(group.covers);
    }

    /// The pieces to send after all blocks.
    pub fn pieces(&self) -> Vec<Arc<Piece>> {
        self.pieces.iter().filter(|piece| piece.place > self.place()).cloned().collect()
    }

    /// The target has the pieces up to this one.
    pub fn pass(&mut self, place: TailPosition) {
        let place = place.max(self.place());
        (self.passed.life, self.passed.piece) = (place.life, place.number);
    }
}

/// What this gateway is to send. A gateway sends what it has measured itself, and one of its keepers does if it cannot.
pub(super) fn tasks(node: &Node, table: &Table) -> Vec<ChainTask> {
    let Some(history) = node.history() else { return Vec::new() };
    let me = &node.params().node;
    let is_mine = |chain: &&Voter| {
        let mut candidates = [&chain.node].into_iter().chain(history.keepers_of(&chain.node));
        candidates.find(|candidate| table.reaching.contains(*candidate)) == Some(me)
    };
    let task = |chain: &Voter| {
        let passed = table.readings.get(chain).cloned().unwrap_or_else(|| begin(history, table, chain));
        let (head, covers) = history.heads().get(chain).map(|head| (head.number, head.covers)).unwrap_or_default();
        let pieces =
            history.pieces_following(chain, covers.max(TailPosition { life: passed.life, number: passed.piece }));
        ChainTask { passed, head, pieces }
    };
    history.held().into_iter().filter(is_mine).map(task).collect()
}

/// Where a chain begins of which the target has nothing: with the first start of its gateway since the target was named,
/// or now if the gateway has run since before that.
fn begin(history: &History, table: &Table, chain: &Voter) -> ChainProgress {
    let covered = history.heads().get(chain).map(|head| head.covers).unwrap_or_default();
    let newest = history.pieces_after(chain, covered).last().map_or(covered, |piece| piece.place);
    let place = table.since.map_or(newest, |life| newest.min(TailPosition { life, number: 0 }));
    ChainProgress { node: chain.node.clone(), store: chain.store, block: 0, life: place.life, piece: place.number }
}

/// The gateways of the region whose sensors are wanted, and whose readings nobody was told to send.
pub fn unsent(node: &Node, table: &Table, wanted: &Pattern) -> Vec<NodeId> {
    let Some(history) = node.history() else { return Vec::new() };
    let region = node.params().region.as_str();
    let is_wanted = |key: &KeyRef<'_>| {
        !key.channel.is_system() && wanted.matches(region, key.origin.as_str(), &key.channel.written())
    };
    let origins: BTreeSet<&NodeId> =
        node.replica().iter().filter(|(key, _)| is_wanted(key)).map(|(key, _)| key.origin).collect();
    let is_sent =
        |of: &&NodeId| [*of].into_iter().chain(history.keepers_of(of)).any(|node| table.configured.contains(node));
    let members = history.members().filter(|member| origins.contains(member));
    members.filter(|member| !is_sent(member)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hlc::Hlc;
    use crate::id::StoreId;

    #[test]
    fn blocks_that_were_sealed_together_are_sent_together() {
        let life = Hlc::from_bits(1);
        // The tail of each midnight has readings of two days, and the day before is summed up afterwards.
        let blocks = [(Kind::Raw, 10), (Kind::Raw, 10), (Kind::Raw, 20), (Kind::Minute, 20), (Kind::Raw, 20)];
        let covers = |number: u64| {
            let (kind, number) = *blocks.get((number as usize).checked_sub(1)?)?;
            Some((kind, TailPosition { life, number }))
        };
        let next = |block, head| {
            let passed =
                ChainProgress { node: NodeId::new("gw-1").unwrap(), store: StoreId(1), block, life, piece: 10 };
            let group = ChainTask { passed, head, pieces: Vec::new() }.next_blocks(covers)?;
            Some((group.blocks, group.is_new, group.last))
        };
        assert_eq!(next(0, 5), Some((vec![1], false, 1)));
        assert_eq!(next(1, 5), Some((vec![2, 3], true, 3)));
        assert_eq!(next(3, 4), Some((vec![], false, 4)));
        assert_eq!(next(3, 5), None, "the last block of the tail is still to come");
        assert_eq!(next(5, 5), None);
    }
}
