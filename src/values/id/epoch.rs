//! Each epoch of a region has its own range of indexes and terms.

use crate::id::{Index, Term};

/// Indexes and terms in an epoch: enough for ten checkpoints a second during 31 years.
pub const SPAN: u64 = 10_000_000_000;

impl Index {
    /// The epoch that it belongs to; 0 unless its region was recovered.
    pub const fn epoch(self) -> u64 {
        self.0 / SPAN
    }

    /// The first index of its epoch.
    pub const fn epoch_start(self) -> Self {
        Self(self.epoch() * SPAN)
    }

    /// The term in which its epoch begins. Nobody leads in it.
    pub const fn epoch_term(self) -> Term {
        Term(self.epoch() * SPAN)
    }
}

impl Term {
    pub const fn epoch(self) -> u64 {
        self.0 / SPAN
    }
}
