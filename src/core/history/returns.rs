//! Pieces that a gateway has lost go back to it, so that its own chain is whole again and all who ask it get them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::cx::Cx;
use crate::history::{Fact, History, MESSAGE_BYTES};
use crate::id::{NodeId, Voter};
use crate::keeping::{Piece, TailPosition};
use crate::message::HistoryMessage;
use crate::message::history::{HistoryConfirm, HistoryReturn, Medium};
use crate::time::Mono;

/// Pieces that their gateway has not confirmed are sent again after this time.
const SEND_AGAIN: Duration = Duration::from_secs(3);

/// Pieces on their way back.
#[derive(Debug)]
pub(super) struct Returns {
    pieces: BTreeMap<Voter, BTreeMap<TailPosition, Arc<Piece>>>,
    pub due: Mono,
}

impl Default for Returns {
    fn default() -> Self {
        Self { pieces: BTreeMap::new(), due: Mono::NEVER }
    }
}

impl Returns {
    /// True while pieces of this chain are on their way.
    pub fn has(&self, chain: &Voter) -> bool {
        self.pieces.contains_key(chain)
    }

    pub fn add(&mut self, chain: &Voter, pieces: &[Arc<Piece>]) {
        for piece in pieces {
            self.pieces.entry(chain.clone()).or_default().insert(piece.place, Arc::clone(piece));
            self.due = Mono::ZERO;
        }
    }
}

impl History {
    /// Sends each gateway the first pieces that it has lost. One that is gone for long, or cannot take them, gets none.
    pub(super) fn return_pieces(&mut self, cx: &Cx<'_>) {
        let (me, confirming) = (&self.me.node, &self.writers.confirming);
        let is_known = self.started.is_some();
        self.returns.pieces.retain(|chain, _| chain.node != *me && (!is_known || confirming.contains(&chain.node)));
        self.returns.due = if self.returns.pieces.is_empty() { Mono::NEVER } else { cx.now.mono + SEND_AGAIN };
        for (chain, all) in self.returns.pieces.iter().filter(|(chain, _)| self.ring.has(&chain.node)) {
            let mut bytes = 0;
            let fits = |piece: &&Arc<Piece>| {
                let before = bytes;
                bytes += piece.samples.len();
                before < MESSAGE_BYTES
            };
            let pieces = all.values().take_while(fits).cloned().collect();
            let message = HistoryMessage::HistoryReturn(HistoryReturn { chain: chain.clone(), pieces });
            self.facts.push(Fact::Send { to: chain.node.clone(), message });
        }
    }

    /// A keeper gives back what this gateway has lost.
    pub(super) fn on_returned(&mut self, cx: &mut Cx<'_>, from: &NodeId, returned: HistoryReturn) {
        let HistoryReturn { chain, pieces } = returned;
        if chain.node != self.me.node || !self.has_begun {
            return;
        }
        self.take_pieces(cx, &pieces);
        let places = pieces.iter().map(|piece| piece.place).collect();
        self.keep_own(cx, Some((from.clone(), HistoryConfirm { chain, places, medium: Medium::Disk })));
    }

    /// A gateway has on its disk what was given back to it.
    pub(super) fn on_return_confirmed(&mut self, cx: &Cx<'_>, confirm: &HistoryConfirm) {
        let Some(pieces) = self.returns.pieces.get_mut(&confirm.chain) else { return };
        let before = pieces.len();
        confirm.places.iter().for_each(|place| drop(pieces.remove(place)));
        if pieces.len() < before {
            self.returns.pieces.retain(|_, pieces| !pieces.is_empty());
            self.return_pieces(cx);
        }
    }
}
