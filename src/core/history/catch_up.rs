//! Replicas complete their copies from each other while the gateway itself is dead. A replica that was offline would
//! otherwise show values that were replaced meanwhile.

use std::sync::Arc;
use std::time::Duration;

use crate::history::{Fact, History, MESSAGE_BYTES};
use crate::interface::cx::Cx;
use crate::interface::keeping::{Segment, TailPosition};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryFetch, Part};
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// Time between two requests to the other replica.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);

/// Limits the rate of requests for the tails of dead gateways.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// The earliest time for the next round of requests.
    due: Mono,
    /// When each other replica was last asked for the tail of each chain.
    last_requests: VecMap<(ChainId, NodeId), Mono>,
}

impl CatchUp {
    pub(super) fn new() -> Self {
        Self { due: Mono::ZERO, last_requests: VecMap::new() }
    }

    /// True if congestion may still be delaying the answer to the last request.
    fn awaits_answer(&self, cx: &Cx<'_>, chain: &ChainId, replica: &NodeId) -> bool {
        let last_request = self.last_requests.get(&(chain.clone(), replica.clone()));
        last_request.is_some_and(|sent| cx.congestion.delays(cx.now.mono, replica, *sent))
    }

    fn record_request(&mut self, now: Mono, chain: &ChainId, replica: &NodeId) {
        self.last_requests.insert((chain.clone(), replica.clone()), now);
        self.due = now + REQUEST_INTERVAL;
    }
}

impl History {
    /// True if this gateway is a replica of `node`, and `node` has recently died.
    fn replicates_dead(&self, node: &NodeId) -> bool {
        !self.live_ring.has(node)
            && self.recent_ring.has(node)
            && self.recent_ring.replicas_of(node).any(|replica| *replica == self.me.node)
    }

    /// The position of the newest segment of `chain` that is held here, in a block or in the copy of its tail.
    fn newest_stored_position(&self, chain: &ChainId) -> TailPosition {
        let covered = self.covered_by_blocks(chain);
        self.segments_after(chain, covered).last().map_or(covered, |segment| segment.position)
    }

    /// Asks the other replicas of dead gateways for newer segments.
    pub(super) fn catch_up(&mut self, cx: &Cx<'_>) {
        let now = cx.now.mono;
        if now < self.catch_up.due {
            return;
        }

        self.catch_up
            .last_requests
            .retain(|(chain, _), _| !self.live_ring.has(&chain.node) && self.recent_ring.has(&chain.node));
        let chains: Vec<ChainId> =
            self.held_chains().into_iter().filter(|chain| self.replicates_dead(&chain.node)).cloned().collect();
        for chain in chains {
            let part = Part::After(self.newest_stored_position(&chain));
            for to in self.live_ring.replicas_of(&chain.node).filter(|replica| **replica != self.me.node) {
                if self.catch_up.awaits_answer(cx, &chain, to) {
                    continue;
                }

                self.catch_up.record_request(now, &chain, to);
                let message = HistoryMessage::HistoryFetch(HistoryFetch { chain: chain.clone(), part });
                self.facts.push(Fact::Send { to: to.clone(), message });
            }
        }
    }

    /// Answers another replica's request for the copied segments that follow `after`. The answer is one message; the
    /// replica gets the rest when it asks again.
    pub(super) fn on_copy_request(&mut self, from: &NodeId, chain: ChainId, after: TailPosition) {
        let mut segments = self.segments_after(&chain, after);

        // The size is checked before a segment is counted, so that even an oversized first segment is sent.
        let mut bytes = 0;
        segments.retain(|segment| {
            let fits = bytes < MESSAGE_BYTES;
            bytes += segment.samples.len();
            fits
        });

        if !segments.is_empty() && self.live_ring.has(from) {
            self.send_tail(from.clone(), chain, segments);
        }
    }

    /// Stores the segments with which another replica has answered.
    pub(super) fn on_copy(&mut self, cx: &Cx<'_>, from: &NodeId, chain: &ChainId, mut segments: Vec<Arc<Segment>>) {
        let newest = self.newest_stored_position(chain);
        segments.retain(|segment| segment.position > newest);

        // The dead gateway may have come back since the request. Then it sends its segments itself.
        if !segments.is_empty() && self.live_ring.has(from) && self.replicates_dead(&chain.node) {
            let covered = self.covered_by_blocks(chain);
            self.copies.add_relayed(chain, covered, segments);
            self.schedule_store(cx);
        }
    }
}
