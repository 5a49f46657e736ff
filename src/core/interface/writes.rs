//! Tracks this node's writes: which were requested, and up to which they are durable.
//!
//! Invariant: no write counts as durable before the driver has confirmed it.

use std::collections::VecDeque;
use std::time::Duration;

use crate::id::PersistSeq;
use crate::time::Mono;

/// All writes of one node, in one order.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    last: PersistSeq,
    durable: PersistSeq,
    unanswered: VecDeque<(PersistSeq, Mono)>,
}

impl Writes {
    /// Numbers a write that is asked for now (see [`Cx::write`](crate::interface::cx::Cx::write)).
    pub fn ask(&mut self, now: Mono) -> PersistSeq {
        self.last = self.last.next();
        self.unanswered.push_back((self.last, now));
        self.last
    }

    /// Records that everything up to `seq` is durable.
    pub fn on_persisted(&mut self, seq: PersistSeq) {
        assert!(seq <= self.last, "the driver confirms only what was asked for");
        self.durable = self.durable.max(seq);
        while self.unanswered.front().is_some_and(|(requested, _)| *requested <= seq) {
            self.unanswered.pop_front();
        }
    }

    /// True once the write is durable.
    pub fn is_durable(&self, seq: PersistSeq) -> bool {
        seq <= self.durable
    }

    /// How many unanswered writes there are up to and including this one.
    pub fn ahead(&self, seq: PersistSeq) -> u64 {
        seq.get().saturating_sub(self.durable.get())
    }

    /// How long the oldest unanswered write has been waiting; zero if none is.
    pub fn oldest_wait(&self, now: Mono) -> Duration {
        self.unanswered.front().map_or(Duration::ZERO, |(_, requested)| now.since(*requested))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_writes_up_to_each_are_counted() {
        let mut writes = Writes::default();
        let asked = [(); 3].map(|()| writes.ask(Mono::ZERO));
        assert_eq!(asked.map(|seq| writes.ahead(seq)), [1, 2, 3]);
        writes.on_persisted(asked[1]);
        assert_eq!(asked.map(|seq| writes.ahead(seq)), [0, 0, 1]);
    }
}
