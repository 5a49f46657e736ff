//! Corrections to the history of a gateway that is gone, such as one that was removed, or has been dead for longer than
//! [`REPLACED_AFTER`](super::REPLACED_AFTER).
//!
//! Only a chain's own store may append to it. So the correcting gateway writes a separate *correction chain*, under the
//! name of the gateway that is gone and with a store id derived from its own. Replicas are chosen by name, so the
//! corrections are copied, verified and backed up together with the readings that they correct.

use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::keeping::TailPosition;
use sensorctl_series::Series;
use sensorctl_values::id::{ChainId, NodeId, RequestId, StoreId};

/// The upper 64 bits of the store id of every correction chain: eight ASCII letters. The ids of real stores are random,
/// so they do not begin like this in practice. Stored blocks carry this value, so it must not change.
const CORRECTION_STORE_PREFIX: u128 = u64::from_be_bytes(*b"corrects") as u128;

/// True if `store` is the store id of a correction chain.
pub(crate) fn is_correction_chain(store: StoreId) -> bool {
    store.0 >> 64 == CORRECTION_STORE_PREFIX
}

/// The store id of the correction chains that `author` writes: the prefix, then the lower 64 bits of `author`.
fn correction_store(author: StoreId) -> StoreId {
    let lower_half = author.0 & u128::from(u64::MAX);
    StoreId((CORRECTION_STORE_PREFIX << 64) | lower_half)
}

/// A correction whose blocks are being written to disk.
#[derive(Debug)]
pub(super) struct PendingCorrection {
    /// The number of the write.
    pub seq: u64,
    /// The request that is answered when the write ends.
    pub request: RequestId,
}

impl History {
    /// Appends `samples` to this gateway's correction chain for `node`. Reports by
    /// [`Fact::Durable`](super::Fact::Durable) when they are on disk.
    ///
    /// # Errors
    /// [`RefusedCommand::NotGone`] if `node` may still correct its history itself. [`RefusedCommand::HistoryBehind`]
    /// while another correction is being written, or blocks of the correction chain have yet to be fetched.
    pub(crate) fn correct_gone(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        node: NodeId,
        samples: &Series,
    ) -> Result<(), RefusedCommand> {
        let is_present = node == self.me.node || self.recent_ring.has(&node) || self.hosting.is_guest(&node);
        if is_present {
            return Err(RefusedCommand::NotGone(node));
        }

        // Appending to anything but the newest block would fork the chain.
        let chain = ChainId { node, store: correction_store(self.me.store) };
        let length = self.chain_length(&chain);
        let is_longer_elsewhere = self.fetching.greatest_length(&chain).is_some_and(|greatest| greatest > length);
        if self.pending_correction.is_some() || is_longer_elsewhere {
            return Err(RefusedCommand::HistoryBehind);
        }

        // Every block names the last tail segment that it covers, but a correction chain has no tail. The default
        // incarnation, 0, is lower than that of any real segment, so no segment counts as covered.
        let covers = TailPosition { number: length + 1, ..TailPosition::default() };
        let sealed = sensorctl_series::seal([sensorctl_series::pack(samples).as_slice()], |_| None);
        let blocks = self.next_blocks(&chain, sealed, covers);

        let seq = self.storing.write_blocks(cx, &blocks, None);
        self.pending_correction = Some(PendingCorrection { seq, request });
        Ok(())
    }
}
