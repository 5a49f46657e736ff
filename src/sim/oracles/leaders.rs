//! Each group has at most one leader per term, and the leader proposes at most one document at each index in its term
//! (C5).

use std::collections::BTreeMap;

use crate::oracles::OracleResult;
use sensorctl_core::interface::hard_state::Position;
use sensorctl_values::id::{GroupId, Hash, Index, Term, Voter};

/// All leaders so far, and what they have proposed.
#[derive(Debug, Default)]
pub(crate) struct Leaders {
    of: BTreeMap<(GroupId, Term), Voter>,
    proposed: BTreeMap<(GroupId, Term, Index), Hash>,
}

impl Leaders {
    /// A voter says that it is leader now.
    ///
    /// # Errors
    /// If another voter leads in the same term.
    pub(crate) fn became(&mut self, group: &GroupId, term: Term, leader: &Voter) -> OracleResult {
        let first = self.of.entry((group.clone(), term)).or_insert_with(|| leader.clone());
        if first != leader {
            return Err(format!("both {first:?} and {leader:?} lead {group} in term {term}"));
        }
        Ok(())
    }

    /// A voter sends a message as leader.
    ///
    /// # Errors
    /// If it does not lead in that term.
    pub(crate) fn speaks(&self, group: &GroupId, term: Term, leader: &Voter) -> OracleResult {
        match self.of.get(&(group.clone(), term)) {
            Some(known) if known == leader => Ok(()),
            known => Err(format!("{leader:?} acts as leader of {group} in term {term}; the leader is {known:?}")),
        }
    }

    /// A leader proposes a document.
    ///
    /// # Errors
    /// If it has proposed another document at the same index and in the same term.
    pub(crate) fn proposes(&mut self, group: &GroupId, term: Term, at: Position) -> OracleResult {
        let first = *self.proposed.entry((group.clone(), term, at.index)).or_insert(at.hash);
        if first != at.hash {
            let second = at.hash;
            return Err(format!("{first:?} and {second:?} are proposed at {} in term {term} of {group}", at.index));
        }
        Ok(())
    }

    /// The leader of a term.
    pub(crate) fn of(&self, group: &GroupId, term: Term) -> Option<&Voter> {
        self.of.get(&(group.clone(), term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::{main_group, voter};

    #[test]
    fn a_second_leader_of_a_term_is_detected() {
        let mut leaders = Leaders::default();
        let (a, b) = (voter("a", 1), voter("b", 2));
        assert_eq!(leaders.became(&main_group(), Term(1), &a), Ok(()));
        assert_eq!(leaders.became(&main_group(), Term(2), &b), Ok(()));
        assert_eq!(leaders.speaks(&main_group(), Term(1), &a), Ok(()));
        assert!(leaders.became(&main_group(), Term(1), &b).is_err());
        assert!(leaders.speaks(&main_group(), Term(1), &b).is_err());
    }

    #[test]
    fn two_documents_proposed_at_one_index_of_a_term_are_detected() {
        let mut leaders = Leaders::default();
        let at = |bytes: &[u8]| Position { index: Index(3), hash: Hash::of(bytes) };
        assert_eq!(leaders.proposes(&main_group(), Term(1), at(b"x")), Ok(()));
        assert_eq!(leaders.proposes(&main_group(), Term(2), at(b"y")), Ok(()));
        assert!(leaders.proposes(&main_group(), Term(1), at(b"y")).is_err());
    }
}
