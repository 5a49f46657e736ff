//! Corrections to the history of a gateway that is gone.
//!
//! They are blocks of a further chain in that gateway's name, to which only the correcting store appends. So they are copied,
//! proved and backed up together with the readings that they correct.

use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::keeping::TailPosition;
use sensorctl_series::Series;
use sensorctl_values::id::{ChainId, NodeId, RequestId, StoreId};

/// The upper half of the store id of such a chain. The lower half is that of the correcting store.
const CORRECTION_STORE_PREFIX: u128 = u64::from_be_bytes(*b"corrects") as u128;

/// True if the chain of this store holds corrections that another gateway has made.
pub(crate) fn is_correction_chain(store: StoreId) -> bool {
    store.0 >> 64 == CORRECTION_STORE_PREFIX
}

impl History {
    /// Seals samples of `node`, and reports by [`Fact::Durable`](super::Fact::Durable) when they are on disk.
    pub(crate) fn correct_gone(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        node: NodeId,
        samples: &Series,
    ) -> Result<(), RefusedCommand> {
        if node == self.me.node || self.recent_ring.has(&node) || self.is_guest(&node) {
            return Err(RefusedCommand::NotGone(node));
        }
        let chain = ChainId {
            node,
            store: StoreId((CORRECTION_STORE_PREFIX << 64) | (self.me.store.0 & u128::from(u64::MAX))),
        };
        let number = self.chain_length(&chain);
        if self.correcting.is_some() || self.fetching.greatest_length(&chain).is_some_and(|newest| newest > number) {
            return Err(RefusedCommand::HistoryBehind);
        }
        let sealed = sensorctl_series::seal([sensorctl_series::pack(samples).as_slice()], |_| None);
        // Before every position of a real tail, so that it covers none.
        let covers = TailPosition { number: number + 1, ..TailPosition::default() };
        self.store_blocks(cx, &self.next_blocks(&chain, sealed, covers), None);
        self.correcting = Some((self.seq, request));
        Ok(())
    }
}
