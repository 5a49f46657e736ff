//! Tails of other gateways, held for the case that those forget them.
//!
//! A gateway that loses power forgets up to a minute, one that burns forgets everything since its last block. Its keepers
//! then take what is in no block into their own history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::cx::Cx;
use crate::history::{Fact, History, MESSAGE_BYTES};
use crate::hlc::Hlc;
use crate::id::{NodeId, Voter};
use crate::keeping::{Piece, TailPosition};
use crate::message::HistoryMessage;
use crate::message::history::{HistoryFetch, HistoryTail, Part};
use crate::series;
use crate::time::Mono;

/// After this time missing pieces are asked for again.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// Bytes of one gateway's tail that are held at most. It is sealed long before.
const COPY_BYTES_MAX: usize = 16 << 20;

/// The tail of another gateway.
#[derive(Debug, Default)]
pub(super) struct Copy {
    pieces: BTreeMap<TailPosition, Arc<Piece>>,
    bytes: usize,
    /// Everything up to here is in a block.
    covered: TailPosition,
    /// Of all lives before this one its gateway has said what it remembers: nothing else of them is in here.
    settled: Hlc,
    ask_due: Mono,
}

impl Copy {
    pub fn pieces(&self) -> impl Iterator<Item = &Arc<Piece>> {
        self.pieces.values()
    }

    /// A block has everything up to here that its gateway remembers. Returns what that may have forgotten: pieces of
    /// earlier lives, if it has not said yet how much of them it remembers.
    pub fn drop_covered(&mut self, up_to: TailPosition) -> Vec<Arc<Piece>> {
        self.covered = self.covered.max(up_to);
        let settled = self.settled;
        self.settled = settled.max(up_to.life);
        let covered = self.pieces.extract_if(..=up_to, |_, _| true);
        let doubtful = covered.filter(|(place, _)| (settled..up_to.life).contains(&place.life));
        let doubtful = doubtful.map(|(_, piece)| piece).collect();
        self.bytes = self.pieces.values().map(|piece| piece.samples.len()).sum();
        doubtful
    }

    fn insert(&mut self, piece: Arc<Piece>) {
        let is_new = self.covered.life != piece.place.life || piece.place > self.covered;
        if is_new && self.bytes + piece.samples.len() <= COPY_BYTES_MAX && !self.pieces.contains_key(&piece.place) {
            self.bytes += piece.samples.len();
            self.pieces.insert(piece.place, piece);
        }
    }

    /// The last piece before the first that is missing in this life. `before` is the last one of earlier lives.
    fn gap(&self, life: Hlc, before: TailPosition) -> Option<TailPosition> {
        if before.life < life && before > self.covered && !self.pieces.contains_key(&before) {
            return Some(self.covered);
        }
        let mut last = if self.covered.life == life { self.covered } else { TailPosition { life, number: 0 } };
        for place in self.pieces.keys().filter(|place| place.life == life) {
            if *place != last.next() {
                return Some(last);
            }
            last = *place;
        }
        None
    }

    /// Takes out the pieces of earlier lives that their gateway has forgotten. The others stay until a block has them.
    fn forgotten(&mut self, life: Hlc, remembered: TailPosition) -> Vec<Arc<Piece>> {
        let settled = self.settled;
        self.settled = settled.max(life);
        let is_forgotten = |place: &TailPosition| place.life != remembered.life || *place > remembered;
        let is_new = |place: &TailPosition| (settled..life).contains(&place.life);
        let forgotten = self.pieces.extract_if(.., |place, _| is_new(place) && is_forgotten(place));
        let forgotten = forgotten.map(|(_, piece)| piece).collect();
        self.bytes = self.pieces.values().map(|piece| piece.samples.len()).sum();
        forgotten
    }
}

impl History {
    /// The chains of which something is held here.
    pub fn held(&self) -> BTreeSet<&Voter> {
        [&self.me].into_iter().chain(self.heads.keys()).chain(self.copies.keys()).collect()
    }

    /// The pieces after this one of a chain's tail.
    pub fn pieces_after(&self, chain: &Voter, after: TailPosition) -> Vec<Arc<Piece>> {
        let copy = self.copies.get(chain).into_iter().flat_map(Copy::pieces);
        let own = self.tail.iter().filter(|_| *chain == self.me);
        own.chain(copy).filter(|piece| piece.place > after).cloned().collect()
    }

    /// A gateway sends pieces of its tail.
    pub(super) fn on_tail(&mut self, cx: &mut Cx<'_>, from: &NodeId, tail: HistoryTail) {
        let HistoryTail { chain, before, pieces } = tail;
        let Some(last) = pieces.last().map(|piece| piece.place).filter(|_| chain.node == *from && chain != self.me)
        else {
            return;
        };
        let covered = self.heads.get(&chain).map(|head| head.covers).unwrap_or_default();
        let copy = self.copies.entry(chain.clone()).or_insert_with(|| Copy { covered, ..Copy::default() });
        let forgotten = copy.forgotten(last.life, before);
        pieces.into_iter().for_each(|piece| copy.insert(piece));
        if let Some(after) = copy.gap(last.life, before).filter(|_| copy.ask_due <= cx.now.mono) {
            copy.ask_due = cx.now.mono + ASK_AGAIN;
            let message = HistoryMessage::HistoryFetch(HistoryFetch { chain, part: Part::After(after) });
            self.facts.push(Fact::Send { to: from.clone(), message });
        }
        self.adopt(cx, forgotten);
    }

    /// A keeper asks for the tail after this piece.
    pub(super) fn on_tail_asked(&mut self, from: &NodeId, after: TailPosition) {
        let (mut pieces, mut bytes) = (Vec::new(), 0);
        for piece in self.tail.iter().filter(|piece| piece.place > after).cloned().collect::<Vec<_>>() {
            bytes += piece.samples.len();
            pieces.push(piece);
            if bytes >= MESSAGE_BYTES {
                self.send_tail(from.clone(), self.me.clone(), std::mem::take(&mut pieces));
                bytes = 0;
            }
        }
        if !pieces.is_empty() {
            self.send_tail(from.clone(), self.me.clone(), pieces);
        }
    }

    /// Asks those whose tails we kept in place of others what they remember: after a death they tell only their keepers,
    /// and we alone may hold what they have forgotten.
    pub(super) fn ask_former(&mut self, now: Mono) {
        for (chain, copy) in &mut self.copies {
            let is_keeper = self.ring.keepers_of(&chain.node).any(|keeper| *keeper == self.me.node);
            let is_former = !is_keeper && self.ring.has(&chain.node);
            let Some((last, _)) = copy.pieces.last_key_value().filter(|_| is_former) else { continue };
            if last.life >= copy.settled && copy.ask_due <= now {
                copy.ask_due = now + self.params.keep_interval;
                // Only a later life has an answer to this.
                let part = Part::After(TailPosition { number: u64::MAX, ..*last });
                let fetch = HistoryFetch { chain: chain.clone(), part };
                self.facts.push(Fact::Send { to: chain.node.clone(), message: HistoryMessage::HistoryFetch(fetch) });
            }
        }
    }

    /// The store of this gateway is lost, or the gateway is gone for long: what its blocks lack is ours to keep.
    pub(super) fn on_lost(&mut self, cx: &mut Cx<'_>, chain: &Voter) {
        if let Some(copy) = self.copies.remove(chain) {
            self.adopt(cx, copy.pieces.into_values().collect());
        }
    }

    pub(super) fn adopt(&mut self, cx: &mut Cx<'_>, pieces: Vec<Arc<Piece>>) {
        for piece in pieces {
            for (source, samples) in series::unpack(&piece.samples, |_, _| true).unwrap_or_default() {
                self.take_samples(cx, source, samples);
            }
        }
    }
}
