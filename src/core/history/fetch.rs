//! Block transfer between the holders of a chain: one block at a time, in order, one chunk per request. So a gateway
//! that was offline for days catches up without delaying new data.
//!
//! Missing blocks are written in [batches](super::batch), and repairs singly. Nothing is fetched during such a write, so
//! other writes wait for one of them at most.
//!
//! The transfer continues past a block that is damaged on all holders. The store then counts that block as damaged here
//! too, so that query results report it, and it is repaired if a holder with an intact copy returns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::data::congestion::postponed;
use crate::data::system::{Chain, Chains};
use crate::history::batch::Batch;
use crate::history::{Fact, History, MEMBERS_DELAY};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::keeping::{Block, Keep};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryBlock, HistoryFetch, Part};
use sensorctl_series::Header;
use sensorctl_values::id::{ChainId, Hash, NodeId};
use sensorctl_values::time::Mono;

/// Bytes of a payload in one message, before base64.
const CHUNK_BYTES: usize = 64 << 10;
/// The longest payload that is accepted. A tail is sealed long before it has this size.
const PAYLOAD_BYTES_MAX: u64 = 16 << 20;
/// After this time without an answer another holder is asked.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of other gateways' requests that wait for a read from disk.
const REQUESTS_MAX: usize = 64;

/// The state of block transfers, both to and from this gateway.
#[derive(Debug)]
pub(super) struct Fetching {
    /// The length of each chain at each gateway that stores it.
    holders: BTreeMap<ChainId, BTreeMap<NodeId, u64>>,
    in_flight: Option<BlockDownload>,
    batch: Batch,
    write_state: WriteState,
    /// When the awaited chunk times out, or the pause after a failed write ends.
    due: Mono,
    /// When the chunk that is awaited was requested.
    chunk_requested_at: Mono,
    /// Holders that have left a request unanswered since this gateway last had nothing to fetch.
    pub(super) silent_holders: BTreeSet<NodeId>,
    /// Blocks whose payload is damaged here, each with its id.
    damaged: BTreeMap<(ChainId, u64), Hash>,
    /// Blocks that are not requested again until a gateway dies or returns, since no reachable holder has their
    /// payload.
    postponed: BTreeSet<(ChainId, u64)>,
    /// For each chain, the blocks after its head that were skipped because no running holder has their headers.
    skipped: BTreeMap<ChainId, RangeInclusive<u64>>,
    /// The blocks of the batch whose payload is damaged on all running holders.
    damaged_in_batch: Vec<u64>,
    /// The chains in which a block was left out since the start, or fetched without its damaged payload.
    incomplete: BTreeSet<ChainId>,
    /// Requests that wait for a read from disk: requester, chain, block number and byte offset.
    pending_reads: Vec<(NodeId, ChainId, u64, u64)>,
    /// The block that was last read for another gateway, cached for its next chunks.
    last_read_block: Option<(ChainId, u64, Arc<Block>)>,
}

impl Default for Fetching {
    fn default() -> Self {
        let holders = BTreeMap::new();
        let damaged = BTreeMap::new();
        Self {
            holders,
            in_flight: None,
            batch: Batch::default(),
            write_state: WriteState::Idle,
            due: Mono::NEVER,
            chunk_requested_at: Mono::ZERO,
            silent_holders: BTreeSet::new(),
            damaged,
            postponed: BTreeSet::new(),
            skipped: BTreeMap::new(),
            damaged_in_batch: Vec::new(),
            incomplete: BTreeSet::new(),
            pending_reads: Vec::new(),
            last_read_block: None,
        }
    }
}

/// A block that is being fetched.
#[derive(Debug)]
struct BlockDownload {
    chain: ChainId,
    number: u64,
    from: NodeId,
    missing: MissingPayload,
    payload: Vec<u8>,
}

/// The answers of the holders that lack a block's payload.
#[derive(Debug, Default)]
struct MissingPayload {
    holders: BTreeSet<NodeId>,
    /// The block without its payload, if one of them has its header.
    header: Option<Box<Block>>,
    /// True if one of them has deleted the payload to make room.
    is_pruned: bool,
}

/// The state of the write of fetched blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteState {
    Idle,
    /// The driver has not answered the write with this number.
    Pending(u64),
    /// The write has failed, and its blocks are fetched again after a pause.
    Failed,
}

impl Fetching {
    pub(super) fn deadline(&self) -> Mono {
        self.due
    }

    /// Extends the timeout of a chunk that is awaited from `peer`, whose link is congested.
    pub(super) fn on_congested(&mut self, now: Mono, peer: &NodeId) {
        if self.in_flight.as_ref().is_some_and(|in_flight| in_flight.from == *peer) {
            self.due = postponed(self.due, self.chunk_requested_at, now);
        }
    }

    /// A random one of `holders`, but a silent one only if all are. A holder may be alive and yet have no link to this
    /// gateway, and each request to it would cost a timeout.
    fn pick_holder(&mut self, cx: &mut Cx<'_>, holders: &[NodeId]) -> Option<NodeId> {
        if holders.iter().all(|holder| self.silent_holders.contains(holder)) {
            self.silent_holders.retain(|silent| !holders.contains(silent));
        }

        let answering: Vec<&NodeId> = holders.iter().filter(|holder| !self.silent_holders.contains(*holder)).collect();
        cx.rng.pick(&answering).map(|holder| (*holder).clone())
    }

    /// Records that `holder` has these chains at least up to the given blocks.
    pub(super) fn add_chains(&mut self, holder: &NodeId, chains: &[Chain]) {
        for chain in chains {
            let id = ChainId { node: chain.node.clone(), store: chain.store };
            let number = self.holders.entry(id).or_default().entry(holder.clone()).or_default();
            *number = chain.number.max(*number);
        }
    }

    /// The length of a chain at one gateway.
    fn length_at(&self, chain: &ChainId, holder: &NodeId) -> u64 {
        self.holders.get(chain).and_then(|holders| holders.get(holder)).copied().unwrap_or(0)
    }

    /// The greatest length of a chain at any holder.
    pub(super) fn greatest_length(&self, chain: &ChainId) -> Option<u64> {
        self.holders.get(chain)?.values().max().copied()
    }

    /// The greatest length of a chain at the holders that `is_counted` accepts; 0 if there is none.
    pub(super) fn greatest_length_among(&self, chain: &ChainId, is_counted: impl Fn(&NodeId) -> bool) -> u64 {
        let holders = self.holders.get(chain).into_iter().flatten();
        holders.filter(|(holder, _)| is_counted(holder)).map(|(_, number)| *number).max().unwrap_or(0)
    }

    /// The chains that other gateways hold.
    pub(super) fn chains(&self) -> impl Iterator<Item = &ChainId> {
        self.holders.keys()
    }

    /// A gateway's chains, each with its greatest length at any holder.
    pub(crate) fn chains_of(&self, node: &NodeId) -> impl Iterator<Item = (&ChainId, u64)> {
        let chains = self.holders.iter().filter(move |(chain, _)| chain.node == *node);
        chains.filter_map(|(chain, holders)| Some((chain, *holders.values().max()?)))
    }

    /// The gateways that hold a chain of `node`.
    pub(super) fn holders_of(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.holders.iter().filter(move |(chain, _)| chain.node == *node).flat_map(|(_, holders)| holders.keys())
    }

    /// True if the payload of this block is lost here.
    pub(super) fn is_damaged(&self, chain: &ChainId, number: u64) -> bool {
        self.damaged.contains_key(&(chain.clone(), number))
    }

    /// Records that a block is durable here, and so no longer damaged.
    pub(super) fn on_kept(&mut self, chain: &ChainId, number: u64) {
        self.damaged.remove(&(chain.clone(), number));
    }

    /// Ends the write of fetched blocks, if that is the write `seq`.
    pub(super) fn on_written(&mut self, now: Mono, seq: u64, is_durable: bool) {
        if self.write_state != WriteState::Pending(seq) {
            return;
        }
        if is_durable {
            self.write_state = WriteState::Idle;
        } else {
            self.write_state = WriteState::Failed;
            self.due = now + ANSWER_TIMEOUT;
        }
    }

    /// The newest block of a chain that this many gateways hold.
    pub(crate) fn newest_block_held_by(&self, chain: &ChainId, holders: usize) -> Option<u64> {
        let mut numbers: Vec<u64> = self.holders.get(chain)?.values().copied().collect();
        numbers.sort_unstable();
        numbers.into_iter().nth_back(holders.checked_sub(1)?)
    }

    /// The gateways that hold `chain` at least up to the block `number`.
    pub(super) fn holders_with_block(&self, chain: &ChainId, number: u64) -> Vec<NodeId> {
        let holders = self.holders.get(chain).into_iter().flatten();
        holders.filter(|(_, newest)| **newest >= number).map(|(node, _)| node.clone()).collect()
    }
}

impl History {
    /// Records the chains that `holder` announces, in place of its previous announcement.
    pub(crate) fn on_chains(&mut self, cx: &mut Cx<'_>, holder: &NodeId, announced: &Chains) {
        if *holder == self.me.node {
            return;
        }
        if !self.live_ring.has(holder) {
            self.members_due = self.members_due.min(cx.now.mono + MEMBERS_DELAY);
        }

        let skipped = self.fetching.skipped.keys();
        let before: Vec<_> = skipped.map(|chain| (chain.clone(), self.fetching.length_at(chain, holder))).collect();
        self.forget_holder(holder);
        self.fetching.add_chains(holder, &announced.chains);

        if let Some(filling) = &self.filling {
            // The holder's answer to an inquiry may be newer than this announcement.
            self.fetching.add_chains(holder, filling.holdings_of(holder).map_or(&[], |holdings| &holdings.chains));
        }

        // The holder may now have a block that was skipped.
        for (chain, number) in before {
            if self.fetching.length_at(&chain, holder) != number {
                self.fetching.skipped.remove(&chain);
            }
        }
        self.fetch_next(cx);
    }

    /// Forgets which chains `node` holds, so that nothing more is fetched from it.
    pub(crate) fn forget_holder(&mut self, node: &NodeId) {
        self.fetching.holders.retain(|_, holders| {
            holders.remove(node);
            !holders.is_empty()
        });
    }

    /// After gateways have died or returned: retries postponed and skipped blocks, and abandons a request to a dead
    /// holder.
    pub(super) fn on_holders_changed(&mut self) {
        self.fetching.postponed.clear();
        self.fetching.skipped.clear();
        if self.fetching.in_flight.as_ref().is_some_and(|in_flight| !self.is_reachable(&in_flight.from)) {
            self.fetching.in_flight = None;
        }
    }

    /// True if `holder` is a live gateway of the region, a guest or the host.
    pub(super) fn is_reachable(&self, holder: &NodeId) -> bool {
        self.live_ring.has(holder) || self.hosting.is_guest(holder) || self.hosting.host() == Some(holder)
    }

    /// The gateways that can be asked for a block now.
    fn sources_of(&self, chain: &ChainId, number: u64) -> Vec<NodeId> {
        if self.fetching.postponed.contains(&(chain.clone(), number)) {
            return Vec::new();
        }
        self.fetching.holders_with_block(chain, number).into_iter().filter(|holder| self.is_reachable(holder)).collect()
    }

    /// The newest block of a chain that is stored here, or was skipped.
    pub(super) fn fetched_up_to(&self, chain: &ChainId) -> u64 {
        let head = self.chain_length(chain);
        self.fetching.skipped.get(chain).filter(|skipped| *skipped.start() == head + 1).map_or(head, |it| *it.end())
    }

    /// True if a gateway has announced a block that is to be held here, and is missing or may be damaged here.
    pub(super) fn may_hold_more(&self, holder: &NodeId) -> bool {
        self.fetching.chains().filter(|chain| self.replicates_chain(chain)).any(|chain| {
            let theirs = self.fetching.length_at(chain, holder);
            let mut damaged = self.fetching.damaged.range((chain.clone(), 0)..=(chain.clone(), theirs));
            let is_incomplete = theirs > 0 && self.fetching.incomplete.contains(chain);
            theirs > self.chain_length(chain) || is_incomplete || damaged.next().is_some()
        })
    }

    /// True if no running gateway can replace this block, which is damaged here.
    pub fn is_beyond_repair(&self, chain: &ChainId, number: u64) -> bool {
        self.fetching.is_damaged(chain, number) && self.sources_of(chain, number).is_empty()
    }

    /// True while a running holder can be asked for a block that is damaged here.
    pub(super) fn has_repairs(&self) -> bool {
        self.fetching.damaged.keys().any(|(chain, number)| !self.sources_of(chain, *number).is_empty())
    }

    /// The id that the next block of a chain has as its parent.
    fn head_id(&self, chain: &ChainId) -> Hash {
        self.heads.get(chain).map_or(Header::no_parent(), |head| head.id)
    }

    /// Resumes fetching after a request has timed out, or after the pause that follows a failed write.
    pub(super) fn tick_fetch(&mut self, cx: &mut Cx<'_>) {
        if self.fetching.due <= cx.now.mono {
            let unanswered = self.fetching.in_flight.take();
            self.fetching.silent_holders.extend(unanswered.map(|in_flight| in_flight.from));
            self.fetching.write_state = WriteState::Idle;
            self.fetch_next(cx);
        }
    }

    /// Records that the payload of a block is damaged here, so that it is fetched from another holder.
    pub fn on_damaged(&mut self, cx: &mut Cx<'_>, chain: ChainId, number: u64, id: Hash) {
        self.fetching.damaged.insert((chain, number), id);
        self.fetch_next(cx);
    }

    /// Asks for the next block that is missing, if none is under way.
    pub(super) fn fetch_next(&mut self, cx: &mut Cx<'_>) {
        if self.fetching.in_flight.is_some() || self.fetching.write_state != WriteState::Idle {
            return;
        }
        self.fetching.due = Mono::NEVER;

        if let Some(last) = self.fetching.batch.last() {
            let chain = last.chain();
            let number = last.header.number + 1;
            let holders = self.sources_of(&chain, number);
            if holders.is_empty() || self.fetching.batch.is_full(cx.now.mono) {
                return self.write_batch(cx);
            }
            return self.request_block(cx, chain, number, holders, MissingPayload::default());
        }

        let chains = self.fetching.holders.keys().filter(|chain| self.replicates_chain(chain));
        let missing = chains.map(|chain| (chain, self.fetched_up_to(chain) + 1));
        let damaged = self.fetching.damaged.keys().map(|(chain, number)| (chain, *number));
        let mut next =
            missing.chain(damaged).map(|(chain, number)| (chain.clone(), number, self.sources_of(chain, number)));
        let Some((chain, number, holders)) = next.find(|(.., holders)| !holders.is_empty()) else {
            return self.fetching.silent_holders.clear();
        };
        self.request_block(cx, chain, number, holders, MissingPayload::default());
    }

    fn request_block(
        &mut self,
        cx: &mut Cx<'_>,
        chain: ChainId,
        number: u64,
        holders: Vec<NodeId>,
        missing: MissingPayload,
    ) {
        // A guest is the last choice, since its link may be metered.
        let is_near =
            |holder: &&NodeId| !self.hosting.is_guest(holder) && !self.fetching.silent_holders.contains(*holder);
        let near: Vec<NodeId> = holders.iter().filter(is_near).cloned().collect();
        let Some(from) = self.fetching.pick_holder(cx, if near.is_empty() { &holders } else { &near }) else { return };
        self.fetching.in_flight = Some(BlockDownload { chain, number, from, missing, payload: Vec::new() });
        self.request_chunk(cx);
    }

    fn request_chunk(&mut self, cx: &mut Cx<'_>) {
        let Some(in_flight) = &self.fetching.in_flight else { return };
        let part = Part::Block(in_flight.number, in_flight.payload.len() as u64);
        let message = HistoryMessage::HistoryFetch(HistoryFetch { chain: in_flight.chain.clone(), part });
        self.facts.push(Fact::Send { to: in_flight.from.clone(), message });
        self.fetching.chunk_requested_at = cx.now.mono;
        self.fetching.due = cx.now.mono + ANSWER_TIMEOUT;
    }

    /// Handles a chunk of a block, or the header that a stand-in has asked for.
    pub(super) fn on_block(&mut self, cx: &mut Cx<'_>, from: &NodeId, chunk: HistoryBlock) {
        if chunk.is_header() {
            let block = if chunk.chain.node == *from { chunk.block } else { None };
            return block.map_or((), |block| self.on_covered(cx, &chunk.chain, block.covers));
        }

        let Some(mut in_flight) = self.fetching.in_flight.take_if(|in_flight| {
            in_flight.from == *from
                && (&in_flight.chain, in_flight.number) == (&chunk.chain, chunk.number)
                && in_flight.payload.len() as u64 == chunk.offset
        }) else {
            return;
        };

        let Some(block) = chunk.block else {
            in_flight.missing.holders.insert(from.clone());
            return self.on_payload_missing(cx, in_flight);
        };

        let chain = in_flight.chain.clone();
        if !self.is_expected_block(&block, &chain, in_flight.number) {
            // The holder has a different chain under the same id.
            return self.skip_holder(cx, &chain, from);
        }

        if chunk.pruned {
            in_flight.missing.holders.insert(from.clone());
            in_flight.missing.header = Some(block);
            in_flight.missing.is_pruned |= !chunk.damaged;
            return self.on_payload_missing(cx, in_flight);
        }

        in_flight.payload.extend_from_slice(&chunk.data);
        let length = in_flight.payload.len() as u64;
        if length < block.header.len && !chunk.data.is_empty() {
            self.fetching.in_flight = Some(in_flight);
            return self.request_chunk(cx);
        }
        if !block.header.holds(&in_flight.payload) {
            return self.skip_holder(cx, &chain, from);
        }

        self.on_block_complete(cx, Block { payload: Some(in_flight.payload), ..*block });
    }

    /// A holder has sent a wrong block: continues with the other holders of the chain.
    fn skip_holder(&mut self, cx: &mut Cx<'_>, chain: &ChainId, holder: &NodeId) {
        if let Some(holders) = self.fetching.holders.get_mut(chain) {
            holders.remove(holder);
        }
        self.fetch_next(cx);
    }

    /// True if `block` is the one that was requested: the block that is damaged here, or the next of the chain.
    fn is_expected_block(&self, block: &Block, chain: &ChainId, number: u64) -> bool {
        let header = &block.header;
        if let Some(id) = self.fetching.damaged.get(&(chain.clone(), number)) {
            return header.id() == *id;
        }

        let follows = match self.fetching.batch.last() {
            Some(last) => header.parent == last.header.id(),
            None => self.follows_head(block),
        };
        follows && block.chain() == *chain && header.number == number && header.len <= PAYLOAD_BYTES_MAX
    }

    /// True if a block is the next after the head of its chain, or after skipped ones, whose ids are unknown.
    fn follows_head(&self, block: &Block) -> bool {
        let chain = block.chain();
        block.header.parent == self.head_id(&chain) || block.header.number > self.chain_length(&chain) + 1
    }

    /// Handles a holder's answer that it lacks the payload of a block, or the whole block. Asks another holder, waits
    /// for one that is away, or continues without the payload.
    fn on_payload_missing(&mut self, cx: &mut Cx<'_>, BlockDownload { chain, number, missing, .. }: BlockDownload) {
        let others =
            self.fetching.holders_with_block(&chain, number).into_iter().filter(|node| !missing.holders.contains(node));
        let (alive, dead): (Vec<_>, Vec<_>) = others.partition(|node| self.is_reachable(node));
        if !alive.is_empty() {
            return self.request_block(cx, chain, number, alive, missing);
        }

        // Later blocks do not depend on a repair, so the repair can wait indefinitely. A block that is damaged on all
        // its holders stays damaged, so that query results report it.
        let is_repair = self.fetching.is_damaged(&chain, number);
        let is_lost = is_repair && !missing.is_pruned;
        let awaits_holder = dead.iter().any(|node| is_repair || self.recent_ring.has(node));
        if is_lost || awaits_holder {
            self.fetching.postponed.insert((chain, number));
            return self.fetch_next(cx);
        }

        let Some(block) = missing.header else { return self.skip_block(cx, chain, number) };
        if !missing.is_pruned {
            self.fetching.damaged_in_batch.push(number);
            self.fetching.incomplete.insert(chain);
        }
        self.on_block_complete(cx, *block);
    }

    /// Continues past a block of which no running holder has the header.
    fn skip_block(&mut self, cx: &mut Cx<'_>, chain: ChainId, number: u64) {
        // The batch is written first, and then this block is requested once more.
        if self.fetching.batch.last().is_some() {
            return self.write_batch(cx);
        }

        if number == self.fetched_up_to(&chain) + 1 {
            self.fetching.skipped.insert(chain.clone(), self.chain_length(&chain) + 1..=number);
            self.fetching.incomplete.insert(chain);
        }
        self.fetch_next(cx);
    }

    fn on_block_complete(&mut self, cx: &mut Cx<'_>, block: Block) {
        if self.fetching.is_damaged(&block.chain(), block.header.number) {
            return self.write_fetched(cx, &[Arc::new(block)], None);
        }
        self.fetching.batch.push(cx.now.mono, block);
        self.fetch_next(cx);
    }

    fn write_batch(&mut self, cx: &mut Cx<'_>) {
        let blocks = self.fetching.batch.take();
        let numbers = std::mem::take(&mut self.fetching.damaged_in_batch);
        // This gateway may have appended to a chain of its own meanwhile.
        let Some(first) = blocks.first().filter(|first| self.follows_head(first)) else { return self.fetch_next(cx) };

        let damaged = (!numbers.is_empty()).then(|| Keep::Damaged { chain: first.chain(), numbers });
        self.write_fetched(cx, &blocks, damaged);
    }

    /// Writes fetched blocks. There is no timeout: the driver answers each write, and a second one would only queue up
    /// behind a slow disk.
    fn write_fetched(&mut self, cx: &mut Cx<'_>, blocks: &[Arc<Block>], damaged: Option<Keep>) {
        let seq = self.storing.write_blocks(cx, blocks, damaged);
        self.fetching.write_state = WriteState::Pending(seq);
        self.fetching.due = Mono::NEVER;
    }

    /// Answers a request for a chunk from the cached block, or asks the driver to read the block.
    pub(super) fn on_block_request(
        &mut self,
        cx: &mut Cx<'_>,
        from: &NodeId,
        chain: ChainId,
        number: u64,
        offset: u64,
    ) {
        if let Some((cached, other_number, block)) = &self.fetching.last_read_block
            && (cached, *other_number) == (&chain, number)
        {
            let message = chunk(&chain, number, offset, Some(block), self.fetching.is_damaged(&chain, number));
            return self.facts.push(Fact::Send { to: from.clone(), message });
        }
        if self.fetching.pending_reads.len() < REQUESTS_MAX {
            let is_being_read = self
                .fetching
                .pending_reads
                .iter()
                .any(|(_, other, other_number, _)| (other, *other_number) == (&chain, number));
            self.fetching.pending_reads.push((from.clone(), chain.clone(), number, offset));
            if !is_being_read {
                cx.fx.push(Effect::ReadBlock { chain, number });
            }
        }
    }

    /// Answers the requests for a block that the driver has read. `block` is `None` if the driver does not have it.
    pub(crate) fn on_block_read(&mut self, chain: ChainId, number: u64, block: Option<Arc<Block>>) {
        let is_damaged = self.fetching.is_damaged(&chain, number);
        let requested = self
            .fetching
            .pending_reads
            .extract_if(.., |(_, other, other_number, _)| (&*other, *other_number) == (&chain, number));
        for (to, _, _, offset) in requested {
            self.facts.push(Fact::Send { to, message: chunk(&chain, number, offset, block.as_deref(), is_damaged) });
        }
        self.fetching.last_read_block = block.map(|block| (chain, number, block));
    }
}

/// The message with the chunk of `block` that begins at `offset`.
pub(super) fn chunk(
    chain: &ChainId,
    number: u64,
    offset: u64,
    block: Option<&Block>,
    is_damaged: bool,
) -> HistoryMessage {
    let payload = block.and_then(|block| block.payload.as_deref());
    let from = usize::try_from(offset).unwrap_or(usize::MAX);
    let data = payload.and_then(|payload| payload.get(from..)).unwrap_or_default();
    HistoryMessage::HistoryBlock(HistoryBlock {
        chain: chain.clone(),
        number,
        block: block.map(|block| Box::new(Block { payload: None, ..block.clone() })),
        pruned: block.is_some() && payload.is_none(),
        damaged: is_damaged && payload.is_none(),
        offset,
        data: data[..data.len().min(CHUNK_BYTES)].to_vec(),
        holdings: None,
    })
}
