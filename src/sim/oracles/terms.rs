//! C1: the stored term never decreases, even after a restart, and no leader acts in a term below its stored one.

use std::collections::BTreeMap;

use crate::disk::Store;
use crate::oracles::OracleResult;
use sensorctl_values::id::{GroupId, StoreId, Term};

/// The highest durable term of every store.
#[derive(Debug, Default)]
pub(crate) struct Terms(BTreeMap<(StoreId, GroupId), Term>);

impl Terms {
    /// A term became durable.
    ///
    /// # Errors
    /// If the store held a higher term before.
    pub(crate) fn durable(&mut self, store: StoreId, group: &GroupId, term: Term) -> OracleResult {
        let highest = self.0.entry((store, group.clone())).or_default();
        if term < *highest {
            return Err(format!("term of {group} on store {store:?} fell from {highest} to {term}"));
        }
        *highest = term;
        Ok(())
    }
}

/// Checks a message that a leader sends in a term.
///
/// # Errors
/// If the leader's own disk holds a higher term.
pub(crate) fn still_in(store: &Store, group: &GroupId, term: Term) -> OracleResult {
    match store.hard(group) {
        Some(hard) if hard.term > term => {
            Err(format!("a leader of {group} sends in term {term}, and its disk holds term {}", hard.term))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::main_group;
    use sensorctl_core::interface::hard_state::HardState;
    use sensorctl_values::id::Hash;

    #[test]
    fn a_falling_term_is_detected() {
        let mut terms = Terms::default();
        assert_eq!(terms.durable(StoreId(1), &main_group(), Term(3)), Ok(()));
        assert_eq!(terms.durable(StoreId(2), &main_group(), Term(1)), Ok(()));
        assert!(terms.durable(StoreId(1), &main_group(), Term(2)).is_err());
    }

    #[test]
    fn a_deposed_leader_that_keeps_sending_is_detected() {
        let hard = HardState { term: Term(4), ..HardState::new(Hash::of(b"genesis")) };
        let store = Store { hard: vec![(main_group(), hard)], ..Store::default() };
        assert_eq!(still_in(&store, &main_group(), Term(4)), Ok(()));
        assert!(still_in(&store, &main_group(), Term(3)).is_err());
    }
}
