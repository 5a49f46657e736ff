//! Writes to disk: the own tail, the copies of other gateways' tails, and blocks.
//!
//! Invariant: once a write has failed, no write of segments that was requested before the failure became known counts
//! as durable. All those segments are written again.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::history::{Fact, History};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::keeping::{Block, Keep, Segment, TailPosition};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::HistoryConfirm;
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// The progress of writes to disk.
#[derive(Debug)]
pub(super) struct Storing {
    /// The newest own segment that is on disk.
    pub durable: TailPosition,
    /// The newest own segment whose write was requested.
    pub requested: TailPosition,
    /// The time of the next write of everything that is not on disk yet.
    pub due: Mono,
    /// The number of the newest write. Writes of segments and of blocks are numbered together.
    last_seq: u64,
    /// The unanswered writes other than those of blocks, the oldest first.
    in_flight: VecDeque<Write>,
    /// The blocks of each unanswered write, by its number: consecutive blocks of one chain.
    pending_blocks: VecMap<u64, Vec<Arc<Block>>>,
    releases: Vec<Release>,
    /// The driver's error, if the last write has failed.
    disk_error: Option<String>,
}

/// A write that the driver has not answered.
#[derive(Debug)]
struct Write {
    seq: u64,
    /// The newest own segment that is on disk after this write.
    tail: TailPosition,
    /// The confirmation to send once the write is durable.
    confirm: Option<(NodeId, HistoryConfirm)>,
}

/// Copied segments that may be deleted from disk once the own tail is durable up to `after`.
#[derive(Debug)]
struct Release {
    after: TailPosition,
    chain: ChainId,
    positions: Vec<TailPosition>,
}

impl Storing {
    pub(super) fn new(durable: TailPosition) -> Self {
        Self {
            durable,
            requested: durable,
            due: Mono::NEVER,
            last_seq: 0,
            in_flight: VecDeque::new(),
            pending_blocks: VecMap::new(),
            releases: Vec::new(),
            disk_error: None,
        }
    }

    /// True if no write of segments with a number up to `seq` is in flight.
    pub(super) fn is_written(&self, seq: u64) -> bool {
        self.in_flight.front().is_none_or(|write| write.seq > seq)
    }

    /// Writes consecutive blocks of one chain atomically, so that none is stored without its predecessors. `metadata`
    /// is an item about them that goes into the same write. Returns the number of the write.
    pub(super) fn write_blocks(&mut self, cx: &mut Cx<'_>, blocks: &[Arc<Block>], metadata: Option<Keep>) -> u64 {
        self.last_seq += 1;
        let items = blocks.iter().cloned().map(Keep::Block).chain(metadata).collect();
        self.pending_blocks.insert(self.last_seq, blocks.to_vec());
        cx.fx.push(Effect::Keep { seq: self.last_seq, items });
        self.last_seq
    }

    /// Writes items other than blocks. `confirm` is sent once they are durable. Returns the number of the write.
    fn write_items(&mut self, cx: &mut Cx<'_>, items: Vec<Keep>, confirm: Option<(NodeId, HistoryConfirm)>) -> u64 {
        self.last_seq += 1;
        self.in_flight.push_back(Write { seq: self.last_seq, tail: self.requested, confirm });
        cx.fx.push(Effect::Keep { seq: self.last_seq, items });
        self.last_seq
    }

    /// Defers deleting the copied segments of `chain` until the own tail is durable up to `after`.
    pub(super) fn delay_releases(&mut self, chain: &ChainId, after: TailPosition) {
        for release in self.releases.iter_mut().filter(|release| release.chain == *chain) {
            release.after = after;
        }
    }
}

impl History {
    /// The driver's error, if the last write to disk has failed.
    pub(crate) fn disk_error(&self) -> Option<&str> {
        self.storing.disk_error.as_deref()
    }

    /// Writes everything that is not on disk yet. Returns the number of the write that makes it all durable.
    pub(crate) fn store_unwritten(&mut self, cx: &mut Cx<'_>) -> u64 {
        let mut items = self.unwritten_tail(cx);
        self.storing.due = Mono::NEVER;
        items.extend(self.copies.take_unwritten());

        let durable = self.storing.durable;
        let releasable = self
            .storing
            .releases
            .extract_if(.., |release| release.after <= durable && !self.returns.has(&release.chain));
        for Release { chain, mut positions, .. } in releasable {
            // Keep segments that their gateway has sent again in the meantime.
            positions.retain(|position| !self.copies.contains(&chain, *position));
            items.push(Keep::Release { chain, positions });
        }
        if !self.storing.releases.is_empty() {
            self.schedule_store(cx);
        }

        items.extend(self.watermarks.take_due_write(cx.now.mono));
        if !items.is_empty() {
            self.storing.write_items(cx, items, None);
        }
        self.storing.last_seq
    }

    /// Writes the own tail. `confirm` is sent once it is durable. Returns the number of the write.
    pub(super) fn store_own_tail(&mut self, cx: &mut Cx<'_>, confirm: Option<(NodeId, HistoryConfirm)>) -> u64 {
        let items = self.unwritten_tail(cx);
        self.storing.write_items(cx, items, confirm)
    }

    /// Writes the copies. `confirm` is sent once they are durable.
    pub(super) fn store_copies(&mut self, cx: &mut Cx<'_>, confirm: (NodeId, HistoryConfirm)) {
        let items = self.copies.take_unwritten();
        self.storing.write_items(cx, items, Some(confirm));
    }

    /// Writes segments that leave a copy in order to be returned or adopted. No later write of the copies has them.
    pub(super) fn store_returning(&mut self, cx: &mut Cx<'_>, chain: &ChainId, segments: Vec<Arc<Segment>>) {
        if !segments.is_empty() {
            self.storing.write_items(cx, vec![Keep::Copy { chain: chain.clone(), segments }], None);
        }
    }

    /// Records that the history is no longer filling.
    pub(super) fn store_filled(&mut self, cx: &mut Cx<'_>) {
        self.storing.write_items(cx, vec![Keep::Filled], None);
    }

    /// Schedules a write within `keep_interval`.
    pub(super) fn schedule_store(&mut self, cx: &Cx<'_>) {
        self.storing.due = self.storing.due.min(cx.now.mono + self.params.keep_interval);
    }

    /// Schedules the deletion of copied segments from disk, once everything taken into the own tail so far is durable.
    pub(super) fn schedule_release(&mut self, cx: &Cx<'_>, chain: &ChainId, positions: Vec<TailPosition>) {
        if !positions.is_empty() {
            self.storing.releases.push(Release {
                after: self.newest_sample_position(),
                chain: chain.clone(),
                positions,
            });
            self.schedule_store(cx);
        }
    }

    /// Closes the open segment, and returns the item that writes the own segments whose write was not requested yet.
    fn unwritten_tail(&mut self, cx: &mut Cx<'_>) -> Vec<Keep> {
        if !self.open_segment.is_empty() {
            self.close_and_send_segment(cx);
        }
        let new = self.tail.segments_after(self.storing.requested);
        let Some(last) = new.last() else { return Vec::new() };
        self.storing.requested = last.position;
        vec![Keep::Tail(new)]
    }

    /// Handles the driver's answer to the write `seq`.
    pub fn on_kept(&mut self, cx: &mut Cx<'_>, seq: u64, outcome: Result<(), String>) {
        self.start_requested_rollup(cx);
        let blocks = self.storing.pending_blocks.remove(&seq).unwrap_or_default();
        self.fetching.on_written(cx.now.mono, seq, outcome.is_ok());
        if let Some(correction) = self.pending_correction.take_if(|correction| correction.seq == seq) {
            self.facts.push(Fact::Durable { request: correction.request, outcome: outcome.clone() });
        }

        if let Err(why) = outcome {
            return self.on_write_failed(cx, &blocks, why);
        }

        while let Some(write) = self.storing.in_flight.pop_front_if(|write| write.seq <= seq) {
            debug_assert!(write.tail <= self.storing.requested, "a write from before a failure does not count");
            self.storing.durable = self.storing.durable.max(write.tail);
            if let Some((to, confirm)) = write.confirm {
                self.facts.push(Fact::Send { to, message: HistoryMessage::HistoryConfirm(confirm) });
            }
        }

        self.storing.disk_error = None;
        self.on_blocks_stored(cx, &blocks);
        self.fetch_next(cx);
        self.answer_writers(cx);
        self.on_flushed(cx, seq);
        self.on_filling_written(cx.now.mono);
    }

    fn on_write_failed(&mut self, cx: &Cx<'_>, blocks: &[Arc<Block>], why: String) {
        self.refuse_writers(&why);
        self.on_flush_failed(cx.now.mono, &why);
        self.storing.disk_error = Some(why);
        if let Some(filling) = &mut self.filling {
            filling.on_write_failed();
        }

        self.storing.in_flight.clear();
        self.storing.requested = self.storing.durable;
        self.storing.due = self.storing.due.min(cx.now.mono + self.params.try_again);
        self.copies.mark_unwritten();
        self.watermarks.schedule_write(self.storing.due);

        if let Some(block) = blocks.last() {
            self.storing
                .pending_blocks
                .retain(|_, others| others.last().is_some_and(|other| other.chain() != block.chain()));
            if block.chain() == self.me {
                self.sealing.on_write_failed(cx.now.mono + self.params.try_again);
            }
        }
    }

    fn on_blocks_stored(&mut self, cx: &mut Cx<'_>, blocks: &[Arc<Block>]) {
        let Some(last) = blocks.last() else { return };
        let chain = last.chain();
        self.fetching.on_kept(&chain, last.header.number);
        if self.chain_length(&chain) >= last.header.number {
            // A damaged block has been repaired.
            return;
        }

        // The blocks may span several incarnations. Each block tells only where its own incarnation ends, so the head
        // advances block by block.
        for block in blocks {
            self.advance_head(cx, &chain, block);
        }
        if chain == self.me {
            self.continue_chain(cx);
        }
        if self.lag().is_some() {
            self.update_lag(cx.now.mono);
        }
        self.facts.push(Fact::ChainsChanged);
    }

    fn advance_head(&mut self, cx: &mut Cx<'_>, chain: &ChainId, block: &Block) {
        let head = block.head();
        self.heads.insert(chain.clone(), head);
        if *chain == self.me {
            self.storing.durable = self.storing.durable.max(head.covers);
            self.drop_covered(head.covers);
            self.sealing.on_block_stored(block);
            self.inventory.insert_up_to((chain.store, head.covers));
        } else {
            self.on_covered(cx, chain, head.covers);
        }
    }
}
