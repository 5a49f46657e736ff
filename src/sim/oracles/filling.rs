//! Filling: when it ends, a new disk has every reading that it is to hold, and that was intact on another member's disk
//! when it began. No gateway that knows the new store calls it healthy earlier.
//!
//! A reading that no other member has any more at the end is not required. Filling ends once all holders run and are
//! linked.

use std::collections::{BTreeMap, BTreeSet};

use crate::oracles::OracleResult;
use crate::oracles::history::Times;
use sensorctl_values::id::{NodeId, Voter};

/// Readings on disks, by the gateway in whose chain or tail they are.
pub(crate) type Stored = BTreeMap<NodeId, Times>;

/// Filling ends within this time after the last fault, in microseconds. A replica adopts segments after half of it.
const ENDS_WITHIN_US: u64 = 120_000_000;

/// The stores that are filling.
#[derive(Debug, Default)]
pub(crate) struct Filling {
    /// What the other members had when each began.
    at_start: BTreeMap<Voter, Stored>,
    begun: BTreeSet<Voter>,
    /// When a gateway was last seen to be down or cut off, in microseconds.
    obstructed: u64,
}

impl Filling {
    pub(crate) fn has_begun(&self, store: &Voter) -> bool {
        self.begun.contains(store)
    }

    pub(crate) fn begin(&mut self, store: &Voter, elsewhere: Stored) {
        self.begun.insert(store.clone());
        self.at_start.retain(|former, _| former.node != store.node);
        self.at_start.insert(store.clone(), elsewhere);
    }

    pub(crate) fn is_filling(&self, store: &Voter) -> bool {
        self.at_start.contains_key(store)
    }

    /// Some gateway does not run, is cut off, or lacks its links.
    pub(crate) fn on_obstacle(&mut self, now: u64) {
        self.obstructed = now;
    }

    /// Whether every filling should have ended by `now`, if no fault has struck or ended after `calm_since`.
    pub(crate) fn is_overdue(&self, now: u64, calm_since: u64) -> bool {
        self.obstructed.max(calm_since) + ENDS_WITHIN_US < now
    }

    /// The stores that have not ended their filling, and had something to copy.
    pub(crate) fn stores(&self) -> impl Iterator<Item = &Voter> {
        self.at_start.iter().filter(|(_, stored)| stored.values().any(|all| !all.is_empty())).map(|(store, _)| store)
    }

    /// A store that has `own` ends its filling. `elsewhere` is what the other members have now of the chains that it is
    /// to hold.
    pub(crate) fn end(&mut self, store: &Voter, own: &Times, elsewhere: &Stored) -> OracleResult {
        for (chain, at_start) in self.at_start.remove(store).unwrap_or_default() {
            let Some(remaining) = elsewhere.get(&chain) else { continue };
            let lacking: Vec<_> = at_start.intersection(remaining).filter(|reading| !own.contains(*reading)).collect();
            if let Some(((origin, channel), time)) = lacking.first() {
                return Err(format!(
                    "{} ends its filling without {} readings in the history of {chain}, such as {origin}/{channel} of \
                     {time:?}",
                    store.node,
                    lacking.len()
                ));
            }
        }
        Ok(())
    }
}
