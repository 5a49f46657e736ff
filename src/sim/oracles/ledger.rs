//! C9: all gateways commit the same document at an index, for ever. Each document names the one before it and was taken
//! later, unless wrong clocks were set back. No store goes back to an older committed document.

use std::collections::BTreeMap;

use crate::oracles::OracleResult;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::hard_state::Position;
use sensorctl_values::id::{GroupId, Hash, Index, StoreId};
use std::time::Duration;

/// The committed documents of every group.
#[derive(Debug, Default)]
pub struct Ledger {
    chains: Vec<(GroupId, BTreeMap<Index, Hash>)>,
    /// For each document, its parent (the document before it) and the time at which it was taken.
    documents: BTreeMap<Hash, (Option<Hash>, Hlc)>,
    /// The maximum clock skew, in runs with wrong clocks. A document may then precede its parent by more than this.
    pub skew_max: Option<Duration>,
    /// The newest committed index on each disk.
    newest: BTreeMap<(StoreId, GroupId), Index>,
}

impl Ledger {
    /// A document became durable.
    ///
    /// # Errors
    /// If it was not taken later than its parent.
    pub fn document(&mut self, document: &Document) -> OracleResult {
        let parent = document.header().parent;
        let taken_at = document.header().taken_at.time;
        self.documents.insert(document.hash(), (parent, taken_at));

        let is_set_back = |before: &Hlc| self.skew_max.is_some_and(|skew| taken_at.wall() + skew < before.wall());
        match parent.and_then(|parent| self.documents.get(&parent)) {
            Some((_, before)) if *before >= taken_at && !is_set_back(before) => {
                Err(format!("{} was taken at {taken_at:?} and follows one of {before:?}", document.header().index))
            }
            _ => Ok(()),
        }
    }

    /// A gateway says that a document is committed. Returns true if that was known already.
    ///
    /// # Errors
    /// If another document is committed at this index, or the documents before and after do not fit.
    pub fn committed(&mut self, group: &GroupId, at: Position) -> Result<bool, String> {
        let chain = match self.chains.iter().position(|(of, _)| of == group) {
            Some(found) => &mut self.chains[found].1,
            None => {
                self.chains.push((group.clone(), BTreeMap::new()));
                &mut self.chains.last_mut().expect("pushed just now").1
            }
        };
        match chain.get(&at.index) {
            Some(hash) if *hash == at.hash => return Ok(true),
            Some(hash) => {
                return Err(format!("{group} forks at {}: {hash:?} and {:?} are committed", at.index, at.hash));
            }
            None => {}
        }

        let before = at.index.get().checked_sub(1).and_then(|before| chain.get(&Index(before)));
        let after = chain.get(&at.index.next());
        let parent = |hash: &Hash| self.documents.get(hash).and_then(|(parent, _)| *parent);
        if before.is_some_and(|before| parent(&at.hash).is_some_and(|parent| parent != *before)) {
            return Err(format!("{} of {group} does not name {} as its parent", at.index, at.index.get() - 1));
        }
        if after.is_some_and(|after| parent(after).is_some_and(|parent| parent != at.hash)) {
            return Err(format!("{} of {group} is not the parent of {}", at.index, at.index.next()));
        }

        chain.insert(at.index, at.hash);
        Ok(false)
    }

    /// True if this document is known to be committed at this index.
    pub(crate) fn is_committed(&self, group: &GroupId, index: Index, hash: Hash) -> bool {
        let chain = self.chains.iter().find(|(of, _)| of == group);
        chain.is_some_and(|(_, chain)| chain.get(&index) == Some(&hash))
    }

    /// A hard state became durable.
    ///
    /// # Errors
    /// If the same store held a newer committed document before.
    pub(crate) fn durable(&mut self, store: StoreId, group: &GroupId, committed: Option<Position>) -> OracleResult {
        let Some(at) = committed else {
            return match self.newest.get(&(store, group.clone())) {
                Some(newest) => Err(format!("store {store:?} forgets that {newest} of {group} is committed")),
                None => Ok(()),
            };
        };
        let newest = self.newest.entry((store, group.clone())).or_insert(at.index);
        if at.index < *newest {
            return Err(format!("store {store:?} rolls {group} back from {newest} to {}", at.index));
        }
        *newest = at.index;
        Ok(())
    }

    /// The newest committed document of a group.
    pub fn newest(&self, group: &GroupId) -> Option<Position> {
        let (_, chain) = self.chains.iter().find(|(of, _)| of == group)?;
        chain.last_key_value().map(|(index, hash)| Position { index: *index, hash: *hash })
    }

    /// The newest committed documents of a group, newest first, at most `few` of them.
    pub(crate) fn newest_few(&self, group: &GroupId, few: usize) -> Vec<Hash> {
        let chain = self.chains.iter().find(|(of, _)| of == group);
        chain.map(|(_, chain)| chain.values().rev().take(few).copied().collect()).unwrap_or_default()
    }

    /// Number of committed documents in all groups together.
    pub fn len(&self) -> usize {
        self.chains.iter().map(|(_, chain)| chain.len()).sum()
    }

    /// True before the first commit.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::{document, main_group};

    fn at(document: &Document) -> Position {
        Position { index: document.header().index, hash: document.hash() }
    }

    #[test]
    fn a_fork_is_detected() {
        let (one, other) = (document(1, None, "abc"), document(1, None, "ab"));
        let mut ledger = Ledger::default();
        assert_eq!(ledger.committed(&main_group(), at(&one)), Ok(false));
        assert_eq!(ledger.committed(&main_group(), at(&one)), Ok(true));
        assert!(ledger.committed(&main_group(), at(&other)).is_err());
    }

    #[test]
    fn a_document_that_names_another_parent_is_detected() {
        let (one, other) = (document(1, None, "abc"), document(1, None, "ab"));
        let two = document(2, Some(&other), "abc");
        for order in [[&one, &two], [&two, &one]] {
            let mut ledger = Ledger::default();
            [&one, &other, &two].iter().for_each(|d| ledger.document(d).unwrap());
            assert_eq!(ledger.committed(&main_group(), at(order[0])), Ok(false));
            assert!(ledger.committed(&main_group(), at(order[1])).is_err());
        }
    }

    #[test]
    fn a_document_that_was_taken_no_later_than_the_one_before_it_is_detected() {
        let (first, mut ledger) = (document(2, None, "abc"), Ledger::default());
        assert_eq!(ledger.document(&first), Ok(()));
        assert_eq!(ledger.document(&document(3, Some(&first), "abc")), Ok(()));
        for earlier in [1, 2] {
            assert!(ledger.document(&document(earlier, Some(&first), "abcd")).is_err());
        }
    }

    #[test]
    fn a_rollback_is_detected() {
        let (one, mut ledger) = (document(1, None, "abc"), Ledger::default());
        let two = document(2, Some(&one), "abc");
        assert_eq!(ledger.durable(StoreId(1), &main_group(), Some(at(&two))), Ok(()));
        assert!(ledger.durable(StoreId(1), &main_group(), Some(at(&one))).is_err());
        assert!(ledger.durable(StoreId(1), &main_group(), None).is_err());
    }
}
