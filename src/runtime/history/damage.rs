//! Tracks the blocks that this disk has lost. They are found at startup, by a query, or by the background check.
//!
//! A block counts as damaged until it is written again: with its payload, or without it if no gateway has that any
//! more. A payload that was deleted to make room is no damage: see `pruned`.

use std::time::Duration;

use crate::clock::Clock;
use crate::history::History;
use sensorctl_values::id::{ChainId, Hash};
use sensorctl_values::time::{Mono, Wall};

/// A block that is lost here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub chain: ChainId,
    /// The block's number in its chain.
    pub number: u64,
    /// The time it covers. If its header is lost too, this comes from the neighbouring blocks.
    pub from: Wall,
    pub to: Wall,
    /// The id that a block from another gateway must have to replace it.
    pub(super) id: Hash,
    found_at: Mono,
    /// True once [`History::take_damaged`] has returned it.
    is_reported: bool,
    /// True if an operator has accepted its loss.
    is_accepted: bool,
}

impl Damage {
    pub(super) fn new(chain: ChainId, number: u64, id: Hash, (from, to): (Wall, Wall)) -> Self {
        Self {
            chain,
            number,
            from,
            to,
            id,
            found_at: Clock::default().now().mono,
            is_reported: false,
            is_accepted: false,
        }
    }

    /// The time since it was found.
    pub fn age(&self) -> Duration {
        Clock::default().now().mono.since(self.found_at)
    }
}

impl History {
    /// The blocks that are lost here, and whose loss is not accepted.
    pub fn damage(&self) -> Vec<Damage> {
        self.index().damage.values().filter(|damage| !damage.is_accepted).cloned().collect()
    }

    /// The blocks that are lost here, and whose loss is accepted.
    pub fn accepted_damage(&self) -> Vec<Damage> {
        self.index().damage.values().filter(|damage| damage.is_accepted).cloned().collect()
    }

    /// Accepts the loss of the selected blocks, until the next start.
    pub fn accept_damage(&self, is_selected: impl Fn(&Damage) -> bool) {
        for damage in self.index().damage.values_mut() {
            damage.is_accepted = damage.is_accepted || is_selected(damage);
        }
    }

    /// Chain, number and id of the blocks found damaged since the last call, so that they can be fetched from other
    /// gateways.
    pub fn take_damaged(&self) -> Vec<(ChainId, u64, Hash)> {
        let mut index = self.index();
        let mut unreported = Vec::new();
        for damage in index.damage.values_mut().filter(|damage| !damage.is_reported) {
            damage.is_reported = true;
            unreported.push((damage.chain.clone(), damage.number, damage.id));
        }
        unreported
    }
}
