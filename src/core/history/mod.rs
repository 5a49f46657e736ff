//! History: a gateway's readings, stored locally and on two replicas.
//!
//! Readings are collected in *segments* of about a second, which form the gateway's [`tail`]. The [`replicas`] get each
//! segment immediately, and hold it in their [`copies`] of that tail. The gateway and its replicas [write](storing)
//! segments to disk within a minute, or at once for [`flushes`] and waiting [`writers`]. Each hour the tail is
//! [sealed](seal) into the next block of the gateway's *chain*, which the replicas [`fetch`] in the background. A replica
//! [`returns`] the segments that the gateway has lost, or *adopts* them: it appends them to its own tail.
//!
//! Other terms:
//!
//! - A chain belongs to one *store*, so a gateway that gets a new disk begins a new chain.
//! - An *incarnation* is one run of a gateway, from its start to its stop or crash. Segments are numbered within it.
//! - A block *covers* the segments that were sealed into it or into an earlier block of its chain.
//! - A *holder* of a chain is a gateway that stores blocks of it.
//! - A *stand-in* is a gateway that acts as a replica in place of one that is away.
//!
//! Does no I/O: the driver stores tail and blocks, and a failure there affects only the history.
//!
//! Invariant: a segment is dropped only once a block that is durable here covers it, or it is durable in another tail.
//! A chain takes each segment once, however often it is offered.

mod backlog;
mod batch;
mod catch_up;
mod copies;
mod fetch;
mod filling;
mod flushes;
mod gone;
mod hosting;
mod replicas;
mod lag;
mod open_segment;
mod returns;
mod seal;
mod storing;
mod tail;
mod watermarks;
mod writers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::system::{Chain, Chains};
use crate::interface::cx::Cx;
use crate::interface::event::Ack;
use crate::interface::keeping::{Head, Inventory, RecoveredHistory, Segment, TailPosition};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryBlock, HistoryFetch, Part};
use crate::interface::params::HistoryParams;
use sensorctl_series::Series;
use sensorctl_values::id::{ChainId, NodeId, RequestId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecSet;

use backlog::DroppedReadings;
use catch_up::CatchUp;
use copies::Copies;
use fetch::Fetching;
use filling::Filling;
pub(crate) use filling::{Incarnation, Sources};
pub(crate) use flushes::FlushWait;
use flushes::Flushes;
pub use flushes::{FLUSH_INTERVAL, LIVE_WAIT_MAX};
use gone::PendingCorrection;
pub(crate) use gone::is_correction_chain;
use hosting::Hosting;
use lag::LagTracker;
use open_segment::OpenSegment;
pub use replicas::replicas_among;
use replicas::{COPIES, Ring};
use returns::Returns;
use seal::Sealing;
use storing::Storing;
use tail::{RESEND_AFTER, Tail};
use watermarks::WatermarkTracker;
pub(crate) use writers::Durability;
use writers::Writers;

/// Delay before replicas are chosen, to wait for gateways that start at the same time.
const MEMBERS_DELAY: Duration = Duration::from_millis(100);

/// A replica that has been dead for this long is replaced by another gateway, which fetches its data.
pub(crate) const REPLACED_AFTER: Duration = Duration::from_secs(600);

/// A message takes no further segment once it has this many bytes of samples, counted before base64.
const MESSAGE_BYTES: usize = 256 << 10;

/// An output of the history, on which the node acts.
#[derive(Debug)]
pub enum Fact {
    /// A message to send to another gateway.
    Send { to: NodeId, message: HistoryMessage },
    /// The chains held here have grown, or their lag has changed.
    ChainsChanged,
    /// A write's readings have reached the requested durability in the history, or the reason why not.
    Durable { request: RequestId, outcome: Result<(), String> },
    /// A write that waited for a flush has reached this level, or has failed for this reason.
    Flushed { request: RequestId, outcome: Result<Ack, String> },
}

/// One gateway's part of the history: its own readings, and its copies of other gateways' readings.
#[derive(Debug)]
pub struct History {
    /// This gateway's own chain.
    me: ChainId,
    params: HistoryParams,
    /// False until this incarnation has its first stamp. Its segments have no position before that.
    has_begun: bool,
    /// True once this gateway is shutting down.
    is_leaving: bool,
    /// The output since the last call of [`take_facts`](Self::take_facts).
    facts: Vec<Fact>,

    // The data that is held here.
    open_segment: OpenSegment,
    tail: Tail,
    copies: Copies,
    /// The heads of all chains that are durable here.
    heads: BTreeMap<ChainId, Head>,
    /// The identities of the segments that are in this gateway's own blocks.
    inventory: Inventory,

    // The gateways of the region that keep a history.
    /// The live gateways. The replicas of each tail are chosen from this ring.
    live_ring: Ring,
    /// The live gateways, and those that died less than [`REPLACED_AFTER`] ago. The replicas of blocks are chosen from
    /// this ring, so that a short outage moves no blocks.
    recent_ring: Ring,
    /// When [`on_members`](Self::on_members) was first called.
    first_member_check: Option<Mono>,
    /// When [`on_members`](Self::on_members) is to be called again, ahead of the node's periodic call.
    members_due: Mono,

    // The state of each job, which the module of that job defines.
    storing: Storing,
    writers: Writers,
    flushes: Flushes,
    sealing: Sealing,
    fetching: Fetching,
    returns: Returns,
    catch_up: CatchUp,
    hosting: Hosting,
    watermarks: WatermarkTracker,
    lag: LagTracker,
    dropped: DroppedReadings,
    /// `None` once the history has caught up with the other gateways.
    filling: Option<Filling>,
    pending_correction: Option<PendingCorrection>,
}

impl History {
    /// Resumes from what the driver has stored.
    pub fn recover(me: &ChainId, params: HistoryParams, found: RecoveredHistory) -> Self {
        let covered = found.heads.get(me).map(|head| head.covers).unwrap_or_default();
        let tail = Tail::recover(found.tail, covered);
        let is_tail_intact = !tail.has_gap(covered);
        let storing = Storing::new(tail.last);

        let mut inventory = found.inventory;
        inventory.insert_up_to((me.store, covered));

        let mut history = Self {
            me: me.clone(),
            params,
            has_begun: false,
            is_leaving: false,
            facts: Vec::new(),
            open_segment: OpenSegment::new(),
            tail,
            copies: Copies::recover(me, found.copies),
            heads: found.heads,
            inventory,
            live_ring: Ring::default(),
            recent_ring: Ring::default(),
            first_member_check: None,
            members_due: Mono::NEVER,
            storing,
            writers: Writers::default(),
            flushes: Flushes::default(),
            sealing: Sealing::new(),
            fetching: Fetching::default(),
            returns: Returns::default(),
            catch_up: CatchUp::new(),
            hosting: Hosting::new(),
            watermarks: WatermarkTracker::new(),
            lag: LagTracker::new(found.is_filling),
            dropped: DroppedReadings::new(),
            filling: found.is_filling.then(Filling::default),
            pending_correction: None,
        };

        history.recover_watermarks(found.watermarks, is_tail_intact);
        history
    }

    /// Begins this incarnation. `start` is the node's first stamp.
    pub fn begin(&mut self, start: Hlc) {
        self.tail.begin_incarnation(start);
        self.has_begun = true;
        // The first segment is sent immediately, even if empty: it tells the replicas which segments were recovered, so
        // that they can return the rest.
        self.open_segment.due = Mono::ZERO;
        self.members_due = Mono::ZERO;
    }

    /// Prepares for a shutdown: writes everything to disk, and tells the replicas that no more segments will come.
    pub(crate) fn leave(&mut self, cx: &mut Cx<'_>) {
        self.is_leaving = true;
        self.close_segment(cx);
        self.send_newest_segment(cx, RESEND_AFTER);
        self.watermarks.schedule_write(cx.now.mono);
        self.store_unwritten(cx);
    }

    /// True if [`on_members`](Self::on_members) should be called now, ahead of the node's periodic call.
    pub(crate) fn wants_members(&self, now: Mono) -> bool {
        self.members_due <= now
    }

    /// The time at which [`on_deadline`](Self::on_deadline) or [`wants_members`](Self::wants_members) is next due.
    pub fn deadline(&self) -> Mono {
        let deadlines = [
            self.members_due,
            self.open_segment.due,
            self.tail.resend_due,
            self.sealing.due,
            self.watermarks.due,
            self.storing.due,
            self.writers.due,
            self.flushes.deadline(),
            self.returns.due,
            self.fetching.deadline(),
        ];
        deadlines.into_iter().fold(Mono::NEVER, Mono::min)
    }

    /// Extends the timeouts of requests to `peer`, whose link is congested.
    pub(crate) fn on_congested(&mut self, now: Mono, peer: &NodeId) {
        self.fetching.on_congested(now, peer);
        self.copies.on_congested(now, peer);
    }

    /// Runs the jobs whose deadlines have passed.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        if self.open_segment.due <= cx.now.mono {
            self.close_and_send_segment(cx);
        }
        if self.tail.resend_due <= cx.now.mono {
            self.send_newest_segment(cx, self.params.keep_interval);
        }
        if self.storing.due.min(self.watermarks.due) <= cx.now.mono {
            self.store_unwritten(cx);
        }
        self.tick_flushes(cx);
        if self.writers.due <= cx.now.mono {
            self.remind_replicas(cx, false);
        }
        if self.returns.due <= cx.now.mono {
            self.return_segments(cx);
        }
        if self.sealing.due <= cx.now.mono {
            self.seal(cx);
        }
        self.tick_fetch(cx);
    }

    /// True if this block is durable here and not damaged.
    fn has_intact_block(&self, chain: &ChainId, number: u64) -> bool {
        self.chain_length(chain) >= number && !self.fetching.is_damaged(chain, number)
    }

    /// The number of the newest block of `chain` that is durable here; 0 if there is none.
    fn chain_length(&self, chain: &ChainId) -> u64 {
        self.heads.get(chain).map_or(0, |head| head.number)
    }

    /// The last segment that the durable blocks of a chain cover.
    fn covered_by_blocks(&self, chain: &ChainId) -> TailPosition {
        self.heads.get(chain).map(|head| head.covers).unwrap_or_default()
    }

    /// Takes the facts that have arisen since the last call.
    pub fn take_facts(&mut self) -> Vec<Fact> {
        std::mem::take(&mut self.facts)
    }

    /// The locally stored chains, for publication.
    pub fn chains(&self) -> Chains {
        let chains = self.heads.iter().map(|(chain, head)| Chain {
            node: chain.node.clone(),
            store: chain.store,
            number: head.number,
            id: head.id,
        });
        Chains { chains: chains.collect() }
    }

    /// Everything that is in no block yet: the segments of all tails, and the samples of the open segment.
    pub fn unsealed_data(&self) -> (Vec<Arc<Segment>>, &Series) {
        let returning = self.returns.segments().map(|(_, segment)| segment);
        let segments = self.tail.segments().iter().chain(self.copies.segments()).chain(returning);
        (segments.cloned().collect(), self.open_segment.samples())
    }

    /// The heads of the locally stored chains.
    pub fn heads(&self) -> &BTreeMap<ChainId, Head> {
        &self.heads
    }

    /// True if this gateway is to store the blocks of `chain`.
    fn replicates_chain(&self, chain: &ChainId) -> bool {
        let node = &chain.node;
        if *node == self.me.node || self.hosting.is_guest(node) {
            return true;
        }

        let rank = |holder: &NodeId| self.recent_ring.successors(node).take(COPIES + 1).position(|next| next == holder);
        match rank(&self.me.node) {
            // A gateway that is gone no longer holds its own chain, so its third successor keeps the third copy. That
            // is unnecessary if a gateway other than the three successors, such as the host of a site, has the whole
            // chain.
            Some(COPIES) => {
                let complete =
                    self.fetching.holders_with_block(chain, self.fetching.greatest_length(chain).unwrap_or(0));
                !self.recent_ring.has(node)
                    && !complete.iter().any(|holder| self.recent_ring.has(holder) && rank(holder).is_none())
            }
            rank => rank.is_some(),
        }
    }

    /// Dispatches a message from another gateway.
    pub fn on_message(&mut self, cx: &mut Cx<'_>, from: &NodeId, message: HistoryMessage) {
        match message {
            HistoryMessage::HistoryTail(tail) if tail.chain.node != *from => {
                self.on_copy(cx, from, &tail.chain, tail.segments)
            }
            HistoryMessage::HistoryTail(tail) => self.on_tail(cx, from, tail),
            HistoryMessage::HistoryFetch(HistoryFetch { chain, part: Part::After(after) }) if chain == self.me => {
                self.on_tail_request(from, after);
            }
            HistoryMessage::HistoryFetch(HistoryFetch { chain, part: Part::After(after) }) => {
                self.on_copy_request(from, chain, after)
            }
            HistoryMessage::HistoryFetch(HistoryFetch { chain, part: Part::Block(id, _) }) if Part::is_inquiry(id) => {
                self.on_inquiry(from, chain, id);
            }
            HistoryMessage::HistoryFetch(HistoryFetch { chain, part: Part::Block(number, offset) }) => {
                self.on_block_request(cx, from, chain, number, offset);
            }
            HistoryMessage::HistoryBlock(HistoryBlock { number, holdings: Some(holdings), .. }) => {
                self.on_holdings(cx, from, number, *holdings);
            }
            HistoryMessage::HistoryBlock(chunk) => self.on_block(cx, from, chunk),
            HistoryMessage::HistoryConfirm(confirm) if confirm.chain == self.me => {
                self.on_confirmed(cx, from, &confirm)
            }
            HistoryMessage::HistoryConfirm(confirm) if confirm.chain.node == *from => {
                self.on_return_confirmed(cx, &confirm);
            }
            HistoryMessage::HistoryConfirm(_) => {}
            HistoryMessage::HistoryReturn(returned) => self.on_returned(cx, from, returned),
        }
    }

    /// Updates the rings, and runs the jobs that depend on them. The node calls this periodically. `alive` has the live
    /// gateways that keep a history, and `recently_alive` also the recently dead ones. `is_lost` identifies stores that
    /// will send nothing more, and `has_left` gateways that are known to keep no history in this region any more.
    pub(crate) fn on_members(
        &mut self,
        cx: &mut Cx<'_>,
        alive: BTreeSet<NodeId>,
        recently_alive: BTreeSet<NodeId>,
        is_lost: impl Fn(&ChainId) -> bool,
        has_left: impl Fn(&NodeId) -> bool,
    ) {
        self.members_due = Mono::NEVER;
        let before: VecSet<NodeId> = self.replicas().cloned().collect();
        let alive = Ring::new(alive);
        let recently_alive = Ring::new(recently_alive);
        if alive != self.live_ring || recently_alive != self.recent_ring {
            // The watermark of a gateway that has died advances no further, so its final value is written now.
            if self.live_ring.members().any(|node| !alive.has(node)) {
                self.watermarks.schedule_write(cx.now.mono);
            }
            self.copies.on_deaths(|node| self.live_ring.has(node) && !alive.has(node));
            self.live_ring = alive;
            self.recent_ring = recently_alive;
            self.on_holders_changed();
        }

        // A new replica gets the whole tail.
        let new: Vec<NodeId> = self.replicas().filter(|replica| !before.contains(*replica)).cloned().collect();
        for replica in &new {
            self.on_tail_request(replica, TailPosition::default());
        }
        self.remind_replicas(cx, !new.is_empty());

        self.hosting.drop_expired_guests(cx.now.mono);
        let guests = self.hosting.guests();
        self.adopt_lost_copies(cx, |chain| !guests.contains(chain) && is_lost(chain), has_left);
        self.catch_up(cx);
        self.query_former_origins(cx.now.mono);
        self.update_lag(cx.now.mono);
        self.fetch_next(cx);
    }

    /// True if everything that `node` has measured is held here. False on a gateway that has just become its replica,
    /// or no longer is one, since that has only a part.
    pub fn holds_all_of(&self, node: &NodeId) -> bool {
        if *node == self.me.node {
            return true;
        }

        let mut stored = self.heads.keys().chain(self.copies.chains());
        stored.any(|chain| chain.node == *node)
            && self.replicas_of(node).any(|replica| *replica == self.me.node)
            && self.fetching.chains_of(node).all(|(chain, newest)| self.has_intact_block(chain, newest))
            && self.copies.are_complete(node)
    }

    /// The live gateways of this region that are to hold everything that `node` has measured.
    pub fn replicas_of(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.live_ring.replicas_of(node)
    }

    /// The gateways of this region that are alive and keep a history.
    pub fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.live_ring.members()
    }

    /// Other gateways that hold blocks of `node`.
    pub(crate) fn holders_of(&self, node: &NodeId) -> BTreeSet<NodeId> {
        self.fetching.holders_of(node).cloned().collect()
    }

    /// The replicas of this gateway's own history.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &NodeId> {
        self.replicas_of(&self.me.node)
    }
}
