//! Selects the chains of sealed readings that a checkpoint references. The checkpoint proves that no block has changed
//! since, because the newest block links to all earlier ones.
//!
//! The first document of each day names every chain, because only that one is retained permanently. All others name the
//! chains that have grown since. A new leader does not know which these are, and names all of them once more.

use std::collections::BTreeMap;

use crate::data::ledger::document::{Anchor, Chain};
use crate::data::state::entry::Entry;
use crate::data::system::Chains;
use sensorctl_values::id::{NodeId, Voter};
use sensorctl_values::time::Wall;

/// Maximum number of chains that a document references, at about 150 bytes each. The next document references the rest.
const CHAINS_MAX: usize = 1024;
const DAY_MS: u64 = 24 * 3_600_000;

/// The length of each chain when this leader last referenced it.
#[derive(Debug, Default)]
pub(super) struct ReferencedChains(BTreeMap<Voter, u64>);

impl ReferencedChains {
    /// Of the chains that are `stored`, those to name in a document that was taken at this time.
    pub(super) fn next(&mut self, anchor: Anchor, taken_at: Wall, stored: BTreeMap<Voter, Chain>) -> Vec<Chain> {
        let mut first = 0;
        if anchor.is_followed(taken_at) {
            self.0.clear();
            // If one document cannot fit all chains, the permanently retained documents rotate through them.
            if stored.len() > CHAINS_MAX {
                first = (taken_at.as_millis() / DAY_MS) as usize * CHAINS_MAX % stored.len();
            }
        }

        let (before, after): (Vec<_>, Vec<_>) = stored.into_iter().enumerate().partition(|(index, _)| *index < first);
        let in_turn = after.into_iter().chain(before).map(|(_, chain)| chain);
        let grown = in_turn.filter(|(chain, head)| self.0.get(chain).is_none_or(|number| *number < head.number));
        let grown: Vec<(Voter, Chain)> = grown.take(CHAINS_MAX).collect();
        self.0.extend(grown.iter().map(|(chain, head)| (chain.clone(), head.number)));
        grown.into_iter().map(|(_, head)| head).collect()
    }
}

/// The chains that these gateways announce, each at its greatest length.
pub(super) fn newest<'a>(announced: impl Iterator<Item = (&'a NodeId, &'a Entry)>) -> BTreeMap<Voter, Chain> {
    let mut newest: BTreeMap<Voter, Chain> = BTreeMap::new();
    for head in
        announced.filter_map(|(_, entry)| entry.value.read::<Chains>().ok()).flat_map(|announced| announced.chains)
    {
        let chain = Voter { node: head.node.clone(), store: head.store };
        if newest.get(&chain).is_none_or(|known| known.number < head.number) {
            newest.insert(chain, head);
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::{Hash, Index, StoreId};

    const HOUR_MS: u64 = 3_600_000;

    fn heads(heads: impl IntoIterator<Item = (u128, u64)>) -> BTreeMap<Voter, Chain> {
        let head = |(store, number)| {
            let (node, store) = (NodeId::new("gw-1").unwrap(), StoreId(store));
            (Voter { node: node.clone(), store }, Chain { node, store, number, id: Hash::of(b"block") })
        };
        heads.into_iter().map(head).collect()
    }

    /// The chains that a document of this hour references. The last permanently retained document is from the first
    /// hour of `anchor`.
    fn next(named: &mut ReferencedChains, anchor: u64, hour: u64, held: BTreeMap<Voter, Chain>) -> Vec<(u128, u64)> {
        let taken_at = Wall::from_millis(anchor * 24 * HOUR_MS);
        let anchor = Anchor { index: Index(1), hash: Hash::of(b"document"), taken_at };
        let chains = named.next(anchor, Wall::from_millis(hour * HOUR_MS), held);
        chains.into_iter().map(|head| (head.store.0, head.number)).collect()
    }

    #[test]
    fn the_first_document_of_a_day_names_all_chains_and_the_others_those_that_have_grown() {
        let mut named = ReferencedChains::default();
        assert_eq!(next(&mut named, 1, 25, heads([(1, 5), (2, 7)])), [(1, 5), (2, 7)], "of a new leader");
        assert_eq!(next(&mut named, 1, 26, heads([(1, 5), (2, 8)])), [(2, 8)]);
        assert_eq!(next(&mut named, 1, 47, heads([(1, 4), (2, 8)])), [], "nobody holds more for a while");
        assert_eq!(next(&mut named, 1, 48, heads([(1, 5), (2, 8)])), [(1, 5), (2, 8)], "the first of its day");
        assert_eq!(next(&mut named, 2, 49, heads([(1, 5), (2, 8)])), []);
    }

    #[test]
    fn chains_that_do_not_fit_follow_in_the_next_document_and_are_the_first_on_another_day() {
        let all = CHAINS_MAX as u128 * 5 / 2;
        let held = || heads((0..all).map(|store| (store, 1)));
        let mut kept = std::collections::BTreeSet::new();
        for day in 1..=3 {
            let mut named = ReferencedChains::default();
            let first = next(&mut named, day - 1, day * 24, held());
            let rest = [next(&mut named, day, day * 24 + 1, held()), next(&mut named, day, day * 24 + 2, held())];
            assert_eq!((first.len(), rest[0].len(), rest[1].len()), (CHAINS_MAX, CHAINS_MAX, CHAINS_MAX / 2));
            kept.extend(first);
        }
        assert_eq!(kept.len() as u128, all, "each is in one that is kept for good");
    }
}
