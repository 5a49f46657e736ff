//! Copies of other gateways' tails, in case those gateways lose them.
//!
//! A power failure loses up to a minute, and a destroyed gateway everything since its last block. Its replicas then
//! return what it may lack: see [`returns`](super::returns).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::data::congestion::postponed;
use crate::data::hlc::Hlc;
use crate::history::backlog::DROP_BYTES;
use crate::history::replicas::COPIES;
use crate::history::{Fact, History, REPLACED_AFTER};
use crate::interface::cx::Cx;
use crate::interface::keeping::{Keep, Segment, TailPosition};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryConfirm, HistoryFetch, HistoryReturn, HistoryTail, Medium, Part};
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::{Mono, Wall};
use sensorctl_values::vec_map::VecMap;

/// After this time missing segments are asked for again.
const REQUEST_RETRY: Duration = Duration::from_secs(5);
/// Maximum bytes of one copy. The gateway normally seals its tail long before it reaches this size.
const COPY_BYTES_MAX: usize = DROP_BYTES + (4 << 20);

/// The copies of all other gateways' tails that are held here.
#[derive(Debug)]
pub(super) struct Copies {
    tails: VecMap<ChainId, TailCopy>,
    /// When each gateway last sent its tail, if no segment of it was missing here then.
    sync_times: BTreeMap<NodeId, Wall>,
    /// Gateways that have not sent their tail since they reconnected. Segments may have been lost with the previous
    /// link.
    reconnected: BTreeSet<NodeId>,
}

/// The copy of one other gateway's tail.
#[derive(Debug, Default)]
struct TailCopy {
    segments: BTreeMap<TailPosition, Arc<Segment>>,
    bytes: usize,
    /// The last segment that a block is known to cover. That block need not be stored here.
    covered: TailPosition,
    /// For all incarnations before this one, the gateway has reported what it recovered.
    reported_before: Hlc,
    /// The earliest time for the next request to the tail's gateway.
    request_due: Mono,
    /// When missing segments were last asked for.
    requested: Option<Mono>,
    /// The segment up to which its incarnation has no gap here.
    contiguous: TailPosition,
    /// True if no segment was missing when the newest one arrived.
    is_complete: bool,
    /// True if the copy was recovered from disk, and its gateway has sent nothing since.
    is_from_disk: bool,
    /// The segments that are not on disk yet.
    unwritten: BTreeSet<TailPosition>,
    /// The newest block whose header was requested in order to learn which segments it covers.
    compared_block: u64,
}

impl Copies {
    /// Resumes from the stored copies, except one of the own chain `me`.
    pub(super) fn recover(me: &ChainId, stored: BTreeMap<ChainId, Vec<Arc<Segment>>>) -> Self {
        let mut tails = VecMap::new();
        for (chain, segments) in stored.into_iter().filter(|(chain, _)| chain != me) {
            tails.insert(chain, TailCopy::from_disk(segments));
        }
        Self { tails, sync_times: BTreeMap::new(), reconnected: BTreeSet::new() }
    }

    pub(super) fn chains(&self) -> impl Iterator<Item = &ChainId> {
        self.tails.keys()
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.tails.values().flat_map(TailCopy::segments)
    }

    pub(super) fn contains(&self, chain: &ChainId, position: TailPosition) -> bool {
        self.tails.get(chain).is_some_and(|copy| copy.contains(position))
    }

    /// False if segments of `node` are missing here, or may be missing because this gateway has just started or
    /// reconnected.
    pub(super) fn are_complete(&self, node: &NodeId) -> bool {
        !self.reconnected.contains(node)
            && self.tails.iter().all(|(chain, copy)| chain.node != *node || copy.is_complete)
    }

    /// Adds segments that another replica has sent. Unlike the gateway itself, a replica does not tell whether segments
    /// of earlier incarnations are missing. The blocks that are stored here cover the chain's tail up to `covered`.
    pub(super) fn add_relayed(&mut self, chain: &ChainId, covered: TailPosition, segments: Vec<Arc<Segment>>) {
        let copy = self.tails.entry(chain.clone()).or_insert_with(|| TailCopy { covered, ..TailCopy::default() });
        copy.is_complete &= segments.iter().all(|segment| segment.position.incarnation == copy.contiguous.incarnation);
        copy.extend(segments);
    }

    /// The items that write the segments which are not on disk yet. From now on those segments count as written.
    pub(super) fn take_unwritten(&mut self) -> Vec<Keep> {
        let unwritten = self.tails.iter_mut().map(|(chain, copy)| (chain.clone(), copy.take_unwritten()));
        unwritten
            .filter(|(_, segments)| !segments.is_empty())
            .map(|(chain, segments)| Keep::Copy { chain, segments })
            .collect()
    }

    /// Makes the next write repeat all segments, since a write has failed.
    pub(super) fn mark_unwritten(&mut self) {
        for copy in self.tails.values_mut() {
            copy.mark_unwritten();
        }
    }

    pub(super) fn on_congested(&mut self, now: Mono, peer: &NodeId) {
        for (_, copy) in self.tails.iter_mut().filter(|(chain, _)| chain.node == *peer) {
            copy.on_congested(now);
        }
    }

    /// Stops expecting a tail from the reconnected gateways that have just died.
    pub(super) fn on_deaths(&mut self, has_died: impl Fn(&NodeId) -> bool) {
        self.reconnected.retain(|node| !has_died(node));
    }
}

impl TailCopy {
    fn from_disk(segments: Vec<Arc<Segment>>) -> Self {
        let mut copy = Self { is_from_disk: true, ..Self::default() };
        copy.extend(segments);
        copy.unwritten.clear();
        copy
    }

    /// Postpones the next request while the link to the gateway is congested. A second request would bring the whole
    /// tail a second time.
    fn on_congested(&mut self, now: Mono) {
        if let Some(requested) = self.requested
            && now < self.request_due
        {
            self.request_due = postponed(self.request_due, requested, now);
        }
    }

    fn segments(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.segments.values()
    }

    fn take_unwritten(&mut self) -> Vec<Arc<Segment>> {
        std::mem::take(&mut self.unwritten).iter().filter_map(|position| self.segments.get(position)).cloned().collect()
    }

    fn mark_unwritten(&mut self) {
        self.unwritten = self.segments.keys().copied().collect();
    }

    /// Drops the segments up to `up_to`, which a block covers. Returns the dropped positions, and what the gateway may
    /// have lost: segments of earlier incarnations whose recovery it has not reported yet.
    fn drop_covered(&mut self, up_to: TailPosition) -> (Vec<TailPosition>, Vec<Arc<Segment>>) {
        self.covered = self.covered.max(up_to);
        let possibly_lost = self.take_possibly_lost(up_to.incarnation, up_to);
        let covered: Vec<_> = self.segments.extract_if(..=up_to, |_, _| true).collect();
        self.bytes -= covered.iter().map(|(_, segment)| segment.samples.len()).sum::<usize>();
        (covered.into_iter().map(|(position, _)| position).collect(), possibly_lost)
    }

    fn contains(&self, position: TailPosition) -> bool {
        self.segments.contains_key(&position)
    }

    /// True if this segment is stored, directly or in a block.
    fn has(&self, position: TailPosition) -> bool {
        (self.covered.incarnation == position.incarnation && position <= self.covered)
            || self.segments.contains_key(&position)
    }

    /// Stores the segments that are new, as far as there is room.
    fn extend(&mut self, segments: Vec<Arc<Segment>>) {
        for segment in segments {
            if !self.has(segment.position) && self.bytes + segment.samples.len() <= COPY_BYTES_MAX {
                self.bytes += segment.samples.len();
                self.unwritten.insert(segment.position);
                self.segments.insert(segment.position, segment);
            }
        }
    }

    /// Finds the first gap up to the newest segment of `incarnation`, and returns the position after which to ask for
    /// segments. `before` is the last segment that the gateway has recovered from earlier incarnations.
    fn find_gap(&mut self, incarnation: Hlc, before: TailPosition) -> Option<TailPosition> {
        // Earlier incarnations are checked until they are complete: only then does `contiguous` move to this one.
        let is_unchecked = before.incarnation < incarnation && self.contiguous.incarnation != incarnation;
        if is_unchecked && !self.has_all_up_to(before) {
            return Some(self.covered);
        }

        let known = [self.covered, self.contiguous].into_iter().filter(|position| position.incarnation == incarnation);
        self.contiguous = known.max().unwrap_or(TailPosition { incarnation, number: 0 });
        for (position, _) in self
            .segments
            .range(self.contiguous.next()..)
            .take_while(|(position, _)| position.incarnation == incarnation)
        {
            if *position != self.contiguous.next() {
                return Some(self.contiguous);
            }
            self.contiguous = *position;
        }
        None
    }

    /// Whether this segment and all before it are stored, directly or in a block.
    fn has_all_up_to(&self, mut end: TailPosition) -> bool {
        while end > self.covered {
            let is_partly_covered = self.covered.incarnation == end.incarnation;
            let first = if is_partly_covered { self.covered.next() } else { TailPosition { number: 1, ..end } };
            if !(first.number..=end.number).all(|number| self.contains(TailPosition { number, ..end })) {
                return false;
            }

            // The first segment of each incarnation references the last one recovered from the previous incarnation.
            let previous = self.segments.get(&first).and_then(|segment| segment.previous());
            let Some(previous) = previous.filter(|previous| previous.incarnation < end.incarnation) else { break };
            end = previous;
        }
        true
    }

    /// The segments from before `incarnation` that their gateway may have lost, given that it has recovered the segment
    /// `last_recovered`. This function yields each segment once per start of the gateway. The segment stays in the copy
    /// until a block covers its position.
    fn take_possibly_lost(&mut self, incarnation: Hlc, last_recovered: TailPosition) -> Vec<Arc<Segment>> {
        let reported_before = self.reported_before;
        if reported_before >= incarnation {
            return Vec::new();
        }
        self.reported_before = incarnation;

        // The first segment of each incarnation names the last segment that was recovered from the previous one.
        let ends = std::iter::successors(Some(last_recovered), |end| {
            let first = self.segments.get(&TailPosition { incarnation: end.incarnation, number: 1 })?;
            first.previous().filter(|previous| previous.incarnation < end.incarnation)
        });
        let ends: Vec<TailPosition> = ends.collect();

        // A damaged disk may lose segments that an earlier start had recovered.
        let first = reported_before.min(last_recovered.incarnation);
        let earlier = self.segments().filter(|segment| (first..incarnation).contains(&segment.position.incarnation));
        let lost = earlier.filter(|segment| {
            !ends.iter().any(|end| end.incarnation == segment.position.incarnation && segment.position <= *end)
        });
        lost.cloned().collect()
    }
}

impl History {
    /// For other gateways, the time until which their tails are known to be complete here.
    pub fn sync_times(&self) -> &BTreeMap<NodeId, Wall> {
        &self.copies.sync_times
    }

    /// The chains with data stored here.
    pub fn held_chains(&self) -> BTreeSet<&ChainId> {
        [&self.me].into_iter().chain(self.heads.keys()).chain(self.copies.tails.keys()).collect()
    }

    /// The segments of the tail of `chain` that follow `after`, from the own tail or from a copy.
    pub fn segments_after(&self, chain: &ChainId, after: TailPosition) -> Vec<Arc<Segment>> {
        let copy = self.copies.tails.get(chain).into_iter().flat_map(TailCopy::segments);
        let own = (*chain == self.me).then_some(self.tail.segments()).into_iter().flatten();
        own.chain(copy).filter(|segment| segment.position > after).cloned().collect()
    }

    /// All unsealed data, by chain. The open segment is included under the segment number 0.
    pub fn tails(&self) -> Vec<HistoryReturn> {
        let mut chains = self.held_chains();
        chains.extend(self.returns.segments().map(|(chain, _)| chain));
        chains.into_iter().map(|chain| self.tail_of(chain)).filter(|tail| !tail.segments.is_empty()).collect()
    }

    fn tail_of(&self, chain: &ChainId) -> HistoryReturn {
        let mut segments = self.segments_after(chain, TailPosition::default());
        segments.extend(
            self.returns.segments().filter(|(other, _)| *other == chain).map(|(_, segment)| Arc::clone(segment)),
        );
        segments.sort_by_key(|segment| segment.position);
        segments.dedup_by_key(|segment| segment.position);

        if *chain == self.me && !self.open_segment.is_empty() {
            let position = TailPosition { incarnation: self.tail.last.incarnation.next(), number: 0 };
            segments.push(Arc::new(Segment { position, samples: sensorctl_series::pack(self.open_segment.samples()) }));
        }
        HistoryReturn { chain: chain.clone(), segments }
    }

    /// The contiguous segments of a chain's tail after `after`.
    pub(crate) fn segments_following(&self, chain: &ChainId, mut after: TailPosition) -> Vec<Arc<Segment>> {
        let mut segments = self.segments_after(chain, after);
        let Some(copy) = self.copies.tails.get(chain) else { return segments };

        // A copy also counts as complete if its first segments are in blocks that are not stored here, as at a
        // stand-in. The result must not jump over those segments.
        let has_all = copy.is_complete && copy.covered <= after;
        let contiguous = segments.iter().take_while(|segment| {
            let begins_incarnation = segment.position.number == 1 && has_all;
            let is_next = after.next() == segment.position;
            after = segment.position;
            is_next || begins_incarnation
        });

        segments.truncate(contiguous.count());
        segments
    }

    /// The position up to which no segment of another gateway's tail is missing here.
    pub(super) fn complete_up_to(&self, chain: &ChainId) -> TailPosition {
        let contiguous = self.copies.tails.get(chain).map(|copy| copy.contiguous).unwrap_or_default();
        contiguous.max(self.covered_by_blocks(chain))
    }

    /// The chains of this region of which unsealed readings are held here. A copy is listed with its newest
    /// incarnation. Segments that are neither taken back nor adopted yet are listed with their oldest incarnation.
    pub(super) fn unsealed_copies(&self) -> Vec<(ChainId, Hlc)> {
        let copies = self.copies.tails.iter().filter_map(|(chain, copy)| {
            let covered = self.covered_by_blocks(chain);
            let mut unsealed = copy.segments().filter(|segment| segment.position > covered);
            let (newest, _) = copy.segments.last_key_value()?;
            unsealed.any(|segment| sensorctl_series::count(&segment.samples) > 0).then_some((chain, newest.incarnation))
        });

        let of_region = copies.chain(self.returns.unadopted()).filter(|(chain, _)| !self.hosting.is_guest(&chain.node));
        of_region.map(|(chain, incarnation)| (chain.clone(), incarnation)).collect()
    }

    /// Handles a new link to `node`. Messages may have been lost with the previous link.
    pub(crate) fn on_peer_up(&mut self, node: &NodeId) {
        if let Some(filling) = &mut self.filling {
            filling.on_peer_up(node);
        }
        if self.held_chains().iter().any(|chain| chain.node == *node) {
            self.copies.reconnected.insert(node.clone());
        }
    }

    /// Stores segments that a gateway sends of its own tail, asks for missing ones, and confirms them if the message
    /// asks for a confirmation.
    pub(super) fn on_tail(&mut self, cx: &mut Cx<'_>, from: &NodeId, tail: HistoryTail) {
        let HistoryTail { chain, before, segments, confirm, last: is_last } = tail;
        if chain.node != *from || chain == self.me {
            return;
        }
        let Some(last) = segments.last().map(|segment| segment.position) else {
            return;
        };

        let covered = self.covered_by_blocks(&chain);
        if self.copies.tails.get(&chain).is_some_and(|copy| copy.is_from_disk) {
            self.on_covered(cx, &chain, covered);
        }

        let copy =
            self.copies.tails.entry(chain.clone()).or_insert_with(|| TailCopy { covered, ..TailCopy::default() });
        let possibly_lost = copy.take_possibly_lost(last.incarnation, before);
        let mut positions: Vec<TailPosition> = segments.iter().map(|segment| segment.position).collect();
        copy.extend(segments);
        positions.retain(|position| copy.has(*position));

        let gap = copy.find_gap(last.incarnation, before);
        copy.is_complete = gap.is_none();
        copy.is_from_disk = false;
        self.copies.reconnected.remove(from);
        let is_complete = copy.is_complete;
        if is_complete {
            self.copies.sync_times.insert(from.clone(), cx.now.wall);
        } else {
            self.copies.sync_times.remove(from);
        }

        // Ask for what follows the first gap.
        if copy.request_due <= cx.now.mono
            && let Some(after) = gap
        {
            copy.request_due = cx.now.mono + REQUEST_RETRY;
            copy.requested = Some(cx.now.mono);
            let fetch = HistoryFetch { chain: chain.clone(), part: Part::After(after) };
            self.facts.push(Fact::Send { to: from.clone(), message: HistoryMessage::HistoryFetch(fetch) });
        }

        if !copy.unwritten.is_empty() {
            self.schedule_store(cx);
        }
        if is_complete && positions.last() == Some(&last) {
            self.watermarks.advance(cx, &chain, last, is_last);
        }
        self.returns.add(cx.now.mono, &chain, &possibly_lost);

        if positions.is_empty() {
            return;
        }
        let Some(medium) = confirm else { return };
        let to = from.clone();
        let confirm = HistoryConfirm { chain, positions, medium };
        match medium {
            Medium::Memory => self.facts.push(Fact::Send { to, message: HistoryMessage::HistoryConfirm(confirm) }),
            Medium::Disk => self.store_copies(cx, (to, confirm)),
        }
    }

    /// Drops the copied segments of `chain` up to `covers`, which blocks cover. Segments that their gateway may have
    /// lost are returned to it.
    pub(super) fn on_covered(&mut self, cx: &mut Cx<'_>, chain: &ChainId, covers: TailPosition) {
        let Some(copy) = self.copies.tails.get_mut(chain) else { return };
        let (positions, possibly_lost) = copy.drop_covered(covers);
        let unwritten =
            possibly_lost.iter().filter(|segment| copy.unwritten.remove(&segment.position)).cloned().collect();

        if covers > self.covered_by_blocks(chain) {
            self.watermarks.forget(cx.now.mono, &chain.node);
        }
        self.store_returning(cx, chain, unwritten);
        self.returns.add(cx.now.mono, chain, &possibly_lost);
        self.schedule_release(cx, chain, positions);
    }

    /// Queries the gateways for which this one was a stand-in. It asks what they have recovered: after a crash they
    /// notify only their current replicas, and the only copy of what they lost may be here. It also asks what their
    /// blocks cover, since a stand-in does not fetch those.
    pub(super) fn query_former_origins(&mut self, now: Mono) {
        for (chain, copy) in &mut self.copies.tails {
            let is_replica = self.live_ring.replicas_of(&chain.node).any(|replica| *replica == self.me.node);
            let is_former_replica = !is_replica && self.live_ring.has(&chain.node);
            if !is_former_replica {
                continue;
            }
            let Some((last, _)) = copy.segments.last_key_value() else { continue };
            let mut ask = |part| {
                let message = HistoryMessage::HistoryFetch(HistoryFetch { chain: chain.clone(), part });
                self.facts.push(Fact::Send { to: chain.node.clone(), message });
            };
            if last.incarnation >= copy.reported_before && copy.request_due <= now {
                copy.request_due = now + self.params.keep_interval;
                ask(Part::after_restart(*last));
            }
            if let Some(number) =
                self.fetching.newest_block_held_by(chain, 1 + COPIES).filter(|number| *number > copy.compared_block)
            {
                copy.compared_block = number;
                ask(Part::header(number));
            }
        }
    }

    /// Hands the copies of lost stores and long-gone gateways to [`returns`](super::returns), since no block of theirs
    /// will cover these segments. Right after a start it is not yet known which gateways are gone, unless they were
    /// removed or announce that they keep no history.
    pub(super) fn adopt_lost_copies(
        &mut self,
        cx: &mut Cx<'_>,
        is_lost: impl Fn(&ChainId) -> bool,
        has_left: impl Fn(&NodeId) -> bool,
    ) {
        let is_starting = cx.now.mono.since(*self.first_member_check.get_or_insert(cx.now.mono)) < REPLACED_AFTER;
        let lost = self.copies.tails.iter().filter(|(chain, copy)| {
            // Until it is adopted, the tail of a gateway's former store would override the corrections of its present one.
            let is_present = self.recent_ring.has(&chain.node) || self.hosting.is_guest(&chain.node);
            let is_loss_certain = !copy.is_from_disk || !is_starting || is_present;
            self.has_begun && is_lost(chain) && (is_loss_certain || has_left(&chain.node))
        });

        for chain in lost.map(|(chain, _)| chain.clone()).collect::<Vec<_>>() {
            self.on_covered(cx, &chain, self.covered_by_blocks(&chain));
            let Some(mut copy) = self.copies.tails.remove(&chain) else { continue };
            self.store_returning(cx, &chain, copy.take_unwritten());
            self.watermarks.on_copy_adopted(cx.now.mono, &chain);
            let segments: Vec<_> = copy.segments.into_values().collect();
            self.returns.add(cx.now.mono, &chain, &segments);
            self.schedule_release(cx, &chain, segments.iter().map(|segment| segment.position).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::StoreId;

    fn at(incarnation: u64, number: u64) -> TailPosition {
        TailPosition { incarnation: Hlc::from_bits(incarnation), number }
    }

    /// Three segments of each of the incarnations 1 to 3, and the first of incarnation 4.
    fn tail() -> Vec<Arc<Segment>> {
        let positions =
            (1..=3).flat_map(|incarnation| (1..=3).map(move |number| at(incarnation, number))).chain([at(4, 1)]);
        let mut previous = TailPosition::default();
        let segments = positions.map(|position| {
            let before = std::mem::replace(&mut previous, position);
            let samples = Vec::new();
            if position.number == 1 {
                Segment::first(position, samples, (StoreId(1), before))
            } else {
                Segment { position, samples }
            }
        });
        segments.map(Arc::new).collect()
    }

    fn gap(covered: TailPosition, segments: Vec<Arc<Segment>>) -> Option<TailPosition> {
        let mut copy = TailCopy { covered, ..TailCopy::default() };
        copy.extend(segments);
        copy.find_gap(at(4, 1).incarnation, at(3, 3))
    }

    #[test]
    fn a_missing_segment_of_any_earlier_incarnation_is_a_gap() {
        for missing in 0..9 {
            let mut segments = tail();
            segments.remove(missing);
            assert_eq!(gap(TailPosition::default(), segments), Some(TailPosition::default()), "segment {missing}");
        }
    }

    #[test]
    fn segments_that_a_block_covers_are_no_gap() {
        assert_eq!(gap(TailPosition::default(), tail()), None);
        for sealed in 0..9 {
            let mut segments = tail();
            let rest = segments.split_off(sealed + 1);
            assert_eq!(gap(segments[sealed].position, rest), None, "up to segment {sealed}");
        }
    }
}
