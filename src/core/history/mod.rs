//! History: a gateway's readings, stored locally and on two replicas.
//!
//! Readings are collected in *segments* (`Segment`) of about a second. The [`replicas`] get each segment
//! immediately. All [write](storing) it to disk within a minute, or at once for [`flushes`] and waiting [`writers`]. Each
//! hour the segments are [sealed](seal) into the next block of the gateway's chain, which replicas [`fetch`] in the background.
//! A replica [`returns`] what the gateway has lost, or adopts it into its own history: see [`copies`].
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
mod returns;
mod seal;
mod storing;
mod watermarks;
mod writers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::system::{Chain, Chains};
use crate::interface::cx::Cx;
use crate::interface::event::Ack;
use crate::interface::keeping::{
    Block, Head, Inventory, RecoveredHistory, Segment, TailPosition, Watermarks, missing_segments,
};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryBlock, HistoryFetch, HistoryTail, Part};
use crate::interface::params::HistoryParams;
use sensorctl_fusion::params::Rules;
use sensorctl_series::{Sample, Series, Source};
use sensorctl_values::id::{ChainId, Channel, NodeId, RegionId, RequestId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Wall};
use sensorctl_values::vec_map::{VecMap, VecSet};

use copies::TailCopy;
use fetch::Fetching;
use filling::Filling;
pub(crate) use filling::{Incarnation, Sources};
pub(crate) use flushes::FlushWait;
use flushes::Flushes;
pub use flushes::{FLUSH_INTERVAL, LIVE_WAIT_MAX};
pub(crate) use gone::is_correction_chain;
use lag::LagTracker;
pub use replicas::replicas_among;
use replicas::{COPIES, Ring};
use returns::Returns;
use seal::until_next_hour;
use storing::Storing;
pub(crate) use writers::Durability;
use writers::Writers;

/// Readings gather for this long before they go to the replicas.
const SEGMENT_INTERVAL: Duration = Duration::from_secs(1);
/// If no other segment follows, the newest goes to the replicas again after this time.
const RESEND_AFTER: Duration = Duration::from_secs(10);
/// A segment with this many readings is sent immediately, subject to `CHANNEL_SAMPLES_MIN`.
const SEGMENT_SAMPLES_MAX: usize = 8192;
/// Minimum readings per channel for an early send: a channel's packing overhead equals that of many readings.
const CHANNEL_SAMPLES_MIN: usize = 32;
/// A segment with too few readings per channel may grow to this multiple of `SEGMENT_SAMPLES_MAX`, while its names and
/// notes stay below `SEGMENT_TEXT_BYTES_MAX`.
const SEGMENT_GROWTH_MAX: usize = 4;
const SEGMENT_TEXT_BYTES_MAX: usize = 256 << 10;
/// Gateways seal within this time after the full hour, not all at once.
const SEAL_SPREAD: Duration = Duration::from_secs(120);
/// Delay before replicas are chosen, to wait for gateways that start at the same time.
const MEMBERS_DELAY: Duration = Duration::from_millis(100);

/// A replica that has been dead for this long is replaced by another gateway, which fetches its data.
pub(crate) const REPLACED_AFTER: Duration = Duration::from_secs(600);

/// Bytes of samples in one message, before base64, if there are several segments.
const MESSAGE_BYTES: usize = 256 << 10;

/// Something that the node must know.
#[derive(Debug)]
pub enum Fact {
    /// Send this message to that node.
    Send { to: NodeId, message: HistoryMessage },
    /// The chains held here have grown, or their lag has changed.
    ChainsChanged,
    /// A write's readings have reached the requested durability in the history, or the reason why not.
    Durable { request: RequestId, outcome: Result<(), String> },
    /// A write that waited for a flush has reached this level, or has failed for this reason.
    Flushed { request: RequestId, outcome: Result<Ack, String> },
}

/// The history that a node takes part in.
#[derive(Debug)]
pub struct History {
    /// This gateway's own chain.
    me: ChainId,
    params: HistoryParams,
    /// The newest samples, in no segment yet.
    fresh: Series,
    fresh_len: usize,
    fresh_text_bytes: usize,
    segment_due: Mono,
    /// When the newest segment goes to the replicas once more.
    resend_due: Mono,
    /// Segments that no durable block covers.
    tail: VecDeque<Arc<Segment>>,
    tail_bytes: usize,
    tail_samples: usize,
    /// The segments that are in our blocks.
    inventory: Inventory,
    /// Readings of local sensors for which the tail had no room, and when the last one came.
    dropped: (u64, Mono),
    /// Position of the newest segment.
    last: TailPosition,
    /// The position up to which earlier incarnations were recovered without a gap. Replicas return what follows it.
    last_recovered: TailPosition,
    /// False until this incarnation has its first stamp. Its segments have no position before that.
    has_begun: bool,
    /// True once this gateway is shutting down.
    is_leaving: bool,
    /// When the region's members were first checked.
    first_member_check: Option<Mono>,
    storing: Storing,
    writers: Writers,
    flushes: Flushes,
    returns: Returns,
    seal_due: Mono,
    /// The last segment in the block that is being made.
    sealing: Option<TailPosition>,
    /// Whether the tail is to be sealed as soon as the chain is free.
    is_seal_waiting: bool,
    /// Whether a rollup of our chain is in progress.
    is_rollup_running: bool,
    /// Whether the next rollup takes priority over sealing.
    is_rollup_needed: bool,
    /// The blocks of each write that the driver has not answered: consecutive ones of one chain.
    pending_blocks: VecMap<u64, Vec<Arc<Block>>>,
    seq: u64,
    /// The heads of all chains that are durable here.
    heads: BTreeMap<ChainId, Head>,
    /// Tails of other gateways.
    copies: VecMap<ChainId, TailCopy>,
    /// When each gateway has last sent its tail, if nothing of it was missing here then.
    sync_times: BTreeMap<NodeId, Wall>,
    watermarks: Watermarks,
    /// When the watermarks are written to disk.
    watermarks_due: Mono,
    /// Gateways that have not sent their tail since they reconnected. Segments may have been lost with the previous
    /// link.
    reconnected: BTreeSet<NodeId>,
    /// The rules and our region, if some rule retains channels.
    retention: Option<(Arc<Rules>, RegionId)>,
    /// The write with a correction for a gateway that is gone, and who waits for it.
    correcting: Option<(u64, RequestId)>,
    /// The live gateways, from which the replicas of our tail are chosen.
    live_ring: Ring,
    /// The live and recently dead gateways, from which the replicas of our blocks are chosen.
    recent_ring: Ring,
    /// The gateway of the hub that keeps our history, if we are alone in a site (M6).
    host: Option<NodeId>,
    /// Gateways whose history we host, and until when their tails are retained after a disconnect.
    guests: VecMap<ChainId, Mono>,
    catch_up_due: Mono,
    /// When each other replica was last asked for the tail of a dead gateway's chain.
    catch_up_asked: VecMap<(ChainId, NodeId), Mono>,
    fetching: Fetching,
    /// `None` once the history has caught up with the other gateways.
    filling: Option<Filling>,
    lag: LagTracker,
    /// When to recompute the replicas, after a new gateway has announced a history.
    members_due: Mono,
    /// The driver's storage error, if any.
    disk_error: Option<String>,
    facts: Vec<Fact>,
}

impl History {
    /// Resumes from what the driver has stored.
    pub fn recover(me: &ChainId, params: HistoryParams, found: RecoveredHistory) -> Self {
        let covered = found.heads.get(me).map(|head| head.covers).unwrap_or_default();
        let mut tail = VecDeque::from(found.tail);
        // A tail that was on its way to the disk may have been written after its block.
        tail.retain(|segment| segment.position > covered);
        let last = tail.back().map_or(covered, |segment| segment.position);
        let gap = missing_segments(covered, &tail).next();
        let before = tail
            .iter()
            .map(|segment| segment.position)
            .rfind(|position| gap.is_none_or(|gap| *position < gap))
            .unwrap_or(covered);
        let bytes = tail.iter().map(|segment| segment.samples.len()).sum();
        let tail_samples = tail.iter().map(|segment| sensorctl_series::count(&segment.samples)).sum();

        let mut inventory = found.inventory;
        inventory.insert_up_to((me.store, covered));
        let mut copies = VecMap::new();
        for (chain, segments) in found.copies.into_iter().filter(|(chain, _)| chain != me) {
            copies.insert(chain, TailCopy::from_disk(segments));
        }

        let mut history = Self {
            me: me.clone(),
            params,
            fresh: Series::new(),
            fresh_len: 0,
            fresh_text_bytes: 0,
            segment_due: Mono::NEVER,
            resend_due: Mono::NEVER,
            tail,
            tail_bytes: bytes,
            tail_samples,
            inventory,
            dropped: (0, Mono::ZERO),
            last,
            last_recovered: before,
            has_begun: false,
            is_leaving: false,
            first_member_check: None,
            storing: Storing::new(last),
            writers: Writers::default(),
            flushes: Flushes::default(),
            returns: Returns::default(),
            // The remainder of an earlier incarnation is sealed with the first hour of this one.
            seal_due: Mono::NEVER,
            sealing: None,
            is_seal_waiting: false,
            is_rollup_running: false,
            is_rollup_needed: false,
            pending_blocks: VecMap::new(),
            seq: 0,
            heads: found.heads,
            copies,
            sync_times: BTreeMap::new(),
            watermarks: Watermarks::new(),
            watermarks_due: Mono::NEVER,
            reconnected: BTreeSet::new(),
            retention: None,
            correcting: None,
            live_ring: Ring::default(),
            recent_ring: Ring::default(),
            host: None,
            guests: VecMap::new(),
            catch_up_due: Mono::ZERO,
            catch_up_asked: VecMap::new(),
            fetching: Fetching::default(),
            filling: found.is_filling.then(Filling::default),
            lag: LagTracker::new(found.is_filling),
            members_due: Mono::NEVER,
            disk_error: None,
            facts: Vec::new(),
        };

        history.recover_watermarks(found.watermarks, gap.is_none());
        history
    }

    /// This node has started, and this is its first stamp.
    pub fn begin(&mut self, start: Hlc) {
        // If our clock was ahead in an earlier incarnation, this one's first stamp may be lower.
        self.last = TailPosition { incarnation: start.max(self.last.incarnation.next()), number: 0 };
        self.has_begun = true;
        // The first segment is sent immediately, even if empty: it shows the replicas what we have lost.
        self.segment_due = Mono::ZERO;
        self.members_due = Mono::ZERO;
    }

    /// This gateway shuts down: it writes all that it has, and tells its replicas that nothing more will come.
    pub(crate) fn leave(&mut self, cx: &mut Cx<'_>) {
        self.is_leaving = true;
        self.close_segment(cx);
        self.send_newest_segment(cx, RESEND_AFTER);
        self.schedule_watermarks(cx.now.mono);
        self.store_unwritten(cx);
    }

    /// Takes a reading of one of our own sensors, at its own time.
    pub fn take_reading(&mut self, cx: &mut Cx<'_>, channel: &Channel, reading: &Reading) {
        self.take_samples(cx, (self.me.node.clone(), channel.clone()), [Sample::of_writer(reading)]);
    }

    pub(crate) fn take_samples(&mut self, cx: &mut Cx<'_>, source: Source, samples: impl IntoIterator<Item = Sample>) {
        let stored = self.fresh.entry(source).or_insert_with_key(|(_, channel)| {
            self.fresh_text_bytes += channel.as_str().len();
            Vec::with_capacity(1)
        });
        let before = stored.len();
        stored.extend(samples);
        self.fresh_len += stored.len() - before;
        self.fresh_text_bytes +=
            stored[before..].iter().filter_map(|sample| sample.note.as_deref()).map(str::len).sum::<usize>();

        self.segment_due = self.segment_due.min(cx.now.mono + SEGMENT_INTERVAL);
        let may_grow = self.fresh_len
            < (self.fresh.len() * CHANNEL_SAMPLES_MIN).min(SEGMENT_SAMPLES_MAX * SEGMENT_GROWTH_MAX)
            && self.fresh_text_bytes < SEGMENT_TEXT_BYTES_MAX;
        if self.fresh_len >= SEGMENT_SAMPLES_MAX && !may_grow {
            self.close_and_send_segment(cx);
        }
    }

    /// True if a new gateway has a history, and [`on_members`](Self::on_members) should be called.
    pub(crate) fn wants_members(&self, now: Mono) -> bool {
        self.members_due <= now
    }

    /// When something is due.
    pub fn deadline(&self) -> Mono {
        let own = [self.members_due, self.segment_due, self.resend_due, self.seal_due, self.watermarks_due];
        let parts =
            [self.storing.due, self.writers.due, self.flushes.deadline(), self.returns.due, self.fetching.deadline()];
        own.into_iter().chain(parts).fold(Mono::NEVER, Mono::min)
    }

    /// The link to `peer` is congested: what is awaited from it gets more time.
    pub(crate) fn on_congested(&mut self, now: Mono, peer: &NodeId) {
        self.fetching.on_congested(now, peer);
        for (_, copy) in self.copies.iter_mut().filter(|(chain, _)| chain.node == *peer) {
            copy.on_congested(now);
        }
    }

    /// Does what is due.
    pub fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        if self.segment_due <= cx.now.mono {
            self.close_and_send_segment(cx);
        }
        if self.resend_due <= cx.now.mono {
            self.send_newest_segment(cx, self.params.keep_interval);
        }
        if self.storing.due.min(self.watermarks_due) <= cx.now.mono {
            self.store_unwritten(cx);
        }
        self.tick_flushes(cx);
        if self.writers.due <= cx.now.mono {
            self.remind_replicas(cx, false);
        }
        if self.returns.due <= cx.now.mono {
            self.return_segments(cx);
        }
        if self.seal_due <= cx.now.mono {
            self.seal(cx);
        }
        self.tick_fetch(cx);
    }

    /// Makes a segment of the newest samples, and sends it to the replicas.
    fn close_and_send_segment(&mut self, cx: &mut Cx<'_>) {
        if self.close_segment(cx) {
            self.send_newest_segment(cx, RESEND_AFTER);
        }
    }

    /// Makes a segment of the newest samples. Returns false if there are none.
    fn close_segment(&mut self, cx: &mut Cx<'_>) -> bool {
        self.segment_due = Mono::NEVER;
        if !self.has_begun {
            return false;
        }

        let fresh = std::mem::take(&mut self.fresh);
        self.fresh_len = 0;
        self.fresh_text_bytes = 0;
        // A tail that is sealed has no segment that could carry the news of a stop.
        let must_announce_stop = self.is_leaving && self.tail.is_empty();
        if fresh.is_empty() && self.last.number > 0 && !must_announce_stop {
            return false;
        }

        let position = self.last.next();
        let samples = sensorctl_series::pack(&fresh);
        if position.number == 1 {
            self.append_segment(cx, Segment::first(position, samples, (self.me.store, self.last_recovered)));
        } else {
            self.append_segment(cx, Segment { position, samples });
        }
        true
    }

    /// Appends the next segment to the tail.
    fn append_segment(&mut self, cx: &mut Cx<'_>, segment: Segment) {
        self.last = segment.position;
        self.tail_bytes += segment.samples.len();
        self.tail_samples += sensorctl_series::count(&segment.samples);
        self.tail.push_back(Arc::new(segment));
        self.notify_host();

        self.resend_due = cx.now.mono + RESEND_AFTER;
        // The first is written immediately, so that no later incarnation reuses its position.
        let keep_after = if self.last.number == 1 { Duration::ZERO } else { self.params.keep_interval };
        self.storing.due = self.storing.due.min(cx.now.mono + keep_after);

        if self.seal_due == Mono::NEVER {
            self.seal_due = cx.now.mono + until_next_hour(cx.now.wall) + cx.rng.between(Duration::ZERO, SEAL_SPREAD);
        }
        if self.is_tail_long() {
            self.seal(cx);
        }
    }

    /// The position of the segment that has, or will have, the newest sample.
    fn newest_sample_position(&self) -> TailPosition {
        if self.fresh.is_empty() { self.last } else { self.last.next() }
    }

    /// Sends the newest segment to the replicas. If the message is lost and no other segment follows, only a resend
    /// tells them of the segment.
    fn send_newest_segment(&mut self, cx: &Cx<'_>, again_after: Duration) {
        self.resend_due = Mono::NEVER;
        let Some(segment) = self.tail.back().cloned() else { return };
        let replicas: Vec<NodeId> = self.replicas().cloned().collect();
        for to in replicas {
            self.send_tail(to, self.me.clone(), vec![Arc::clone(&segment)]);
        }
        self.resend_due = cx.now.mono + again_after;
    }

    fn send_tail(&mut self, to: NodeId, chain: ChainId, segments: Vec<Arc<Segment>>) {
        let before = if chain == self.me { self.last_recovered } else { TailPosition::default() };
        let has_newest = chain == self.me
            && segments.last().is_some_and(|segment| segment.position == self.newest_sample_position());
        let tail = HistoryTail { chain, before, segments, confirm: None, last: self.is_leaving && has_newest };
        self.facts.push(Fact::Send { to, message: HistoryMessage::HistoryTail(tail) });
    }

    fn drop_covered(&mut self, up_to: TailPosition) {
        let is_covered = self.heads.get(&self.me).is_some_and(|head| up_to <= head.covers);
        debug_assert!(is_covered, "a segment is dropped only once a durable block covers it");
        while let Some(segment) = self.tail.pop_front_if(|segment| segment.position <= up_to) {
            self.tail_bytes -= segment.samples.len();
            self.tail_samples -= sensorctl_series::count(&segment.samples);
        }
        if self.sealing.is_some_and(|sealing| sealing <= up_to) {
            self.sealing = None;
        }
    }

    /// True if this block is durable here and whole.
    fn has_intact_block(&self, chain: &ChainId, number: u64) -> bool {
        self.chain_length(chain) >= number && !self.fetching.is_damaged(chain, number)
    }

    fn chain_length(&self, chain: &ChainId) -> u64 {
        self.heads.get(chain).map_or(0, |head| head.number)
    }

    /// The last segment that the durable blocks of a chain cover.
    fn covered_by_blocks(&self, chain: &ChainId) -> TailPosition {
        self.heads.get(chain).map(|head| head.covers).unwrap_or_default()
    }

    /// What has happened since the last call.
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

    /// Everything that is in no block yet: segments of all tails, and the newest samples of our own.
    pub fn unsealed_data(&self) -> (Vec<Arc<Segment>>, &Series) {
        let copies = self
            .copies
            .values()
            .flat_map(TailCopy::segments)
            .chain(self.returns.segments().map(|(_, segment)| segment));
        (self.tail.iter().chain(copies).cloned().collect(), &self.fresh)
    }

    /// The segments of the own tail.
    pub(crate) fn own_tail(&self) -> Vec<Arc<Segment>> {
        self.tail.iter().cloned().collect()
    }

    /// The heads of the locally stored chains.
    pub fn heads(&self) -> &BTreeMap<ChainId, Head> {
        &self.heads
    }

    /// True if this node is to hold that chain.
    fn replicates_chain(&self, chain: &ChainId) -> bool {
        let node = &chain.node;
        if *node == self.me.node || self.is_guest(node) {
            return true;
        }

        let rank = |holder: &NodeId| self.recent_ring.successors(node).take(COPIES + 1).position(|next| next == holder);
        match rank(&self.me.node) {
            // The third successor stands in for a gateway that is gone, unless another gateway, such as the host of a
            // site, has the whole chain.
            Some(COPIES) => {
                let complete =
                    self.fetching.holders_with_block(chain, self.fetching.greatest_length(chain).unwrap_or(0));
                !self.recent_ring.has(node)
                    && !complete.iter().any(|holder| self.recent_ring.has(holder) && rank(holder).is_none())
            }
            rank => rank.is_some(),
        }
    }

    /// Hands a message to the part that it is for.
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

    /// Sets which gateways confirm segments, and how many more may soon. Call [`on_members`](Self::on_members) next.
    pub fn set_confirming_gateways(&mut self, confirming: BTreeSet<NodeId>, absent: usize) {
        self.writers.confirming = confirming;
        self.writers.absent = absent;
    }

    /// Sets which gateways take back from this one the segments that they have lost. Those of all others are adopted.
    pub(crate) fn set_return_recipients(&mut self, recipients: BTreeSet<NodeId>) {
        self.returns.recipients = recipients;
    }

    /// The set of gateways with a history has changed. `recently_alive` is `alive` plus the recently dead. `is_lost` identifies
    /// stores that will send nothing more, and `has_left` gateways that are known to keep no history here any more.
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
            // The copy of a gateway that is lost has reached its end.
            if self.live_ring.members().any(|node| !alive.has(node)) {
                self.schedule_watermarks(cx.now.mono);
            }
            self.reconnected.retain(|node| alive.has(node) || !self.live_ring.has(node));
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

        self.guests.retain(|_, until| cx.now.mono < *until);
        let guests: VecSet<ChainId> = self.guests.keys().cloned().collect();
        self.adopt_lost_copies(cx, |chain| !guests.contains(chain) && is_lost(chain), has_left);
        self.catch_up(cx);
        self.query_former_origins(cx.now.mono);
        self.update_lag(cx.now.mono);
        self.fetch_next(cx);
    }

    /// True if everything that `node` has measured is held here. A gateway that has just become its replica, or is one
    /// no more, has a part of it.
    pub fn holds_all_of(&self, node: &NodeId) -> bool {
        if *node == self.me.node {
            return true;
        }

        let mut stored = self.heads.keys().chain(self.copies.keys());
        stored.any(|chain| chain.node == *node)
            && self.replicas_of(node).any(|replica| *replica == self.me.node)
            && self.fetching.chains_of(node).all(|(chain, newest)| self.has_intact_block(chain, newest))
            && self.has_whole_copies(node)
    }

    /// For other gateways, the time until which their tails are known to be complete here.
    pub fn sync_times(&self) -> &BTreeMap<NodeId, Wall> {
        &self.sync_times
    }

    /// The gateways of this region that are to hold everything that another one of it has measured.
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

    /// The gateways that keep what this one measures.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &NodeId> {
        self.replicas_of(&self.me.node)
    }

    /// Why writes to disk currently fail, if they do.
    pub(crate) fn disk_error(&self) -> Option<&str> {
        self.disk_error.as_deref()
    }
}
