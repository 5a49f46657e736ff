//! C2 and C11: a store votes at most once per term, the vote is durable before it is sent, and it carries the present
//! identity of the voter.

use std::collections::BTreeMap;

use crate::oracles::{Actor, OracleResult};
use sensorctl_core::interface::hard_state::HardState;
use sensorctl_core::interface::message::agreement::{ElectionRequest, ElectionVote};
use sensorctl_values::id::{GroupId, StoreId, Term, Voter};

/// For each store, group and term, the candidate that got the vote.
#[derive(Debug, Default)]
pub(crate) struct Votes(BTreeMap<(StoreId, GroupId, Term), Voter>);

impl Votes {
    /// The candidate that got the vote of a store in a term.
    pub(crate) fn of(&self, store: StoreId, group: &GroupId, term: Term) -> Option<&Voter> {
        self.0.get(&(store, group.clone(), term))
    }

    /// A hard state became durable.
    ///
    /// # Errors
    /// If the store has voted for another candidate in the same term.
    pub(crate) fn durable(&mut self, store: StoreId, group: &GroupId, hard: &HardState) -> OracleResult {
        match &hard.voted_for {
            Some(candidate) => self.cast(store, group, hard.term, candidate),
            None => Ok(()),
        }
    }

    /// A vote is sent to a candidate.
    ///
    /// # Errors
    /// If it carries the name of another voter, or is not durable yet.
    pub(crate) fn sent(&mut self, actor: Actor<'_>, vote: &ElectionVote) -> OracleResult {
        if vote.voter != *actor.voter {
            return Err(format!("{:?} votes as {:?}", actor.voter, vote.voter));
        }
        if !vote.granted || vote.pre {
            return Ok(());
        }
        let durable = actor.store.hard(&vote.group).filter(|hard| {
            // In a later term the disk does not show the vote any more, but it was cast.
            hard.term > vote.term || (hard.term == vote.term && hard.voted_for.is_some())
        });
        match durable {
            Some(_) if self.0.contains_key(&(vote.voter.store, vote.group.clone(), vote.term)) => Ok(()),
            _ => Err(format!(
                "{} grants its vote in term {} of {} before it is durable",
                vote.voter.node, vote.term, vote.group
            )),
        }
    }

    /// A candidate asks for votes.
    ///
    /// # Errors
    /// If it asks in the name of another voter, or before its vote for itself is durable.
    pub(crate) fn campaigns(&self, actor: Actor<'_>, request: &ElectionRequest) -> OracleResult {
        if request.candidate != *actor.voter {
            return Err(format!("{:?} campaigns as {:?}", actor.voter, request.candidate));
        }
        // All votes ever cast count here: the disk shows only the one of the present term.
        let vote = self.0.get(&(actor.voter.store, request.group.clone(), request.term));
        if request.pre || vote == Some(actor.voter) {
            return Ok(());
        }
        Err(format!("{} campaigns in term {} before its own vote is durable", actor.voter.node, request.term))
    }

    fn cast(&mut self, store: StoreId, group: &GroupId, term: Term, candidate: &Voter) -> OracleResult {
        let first = self.0.entry((store, group.clone(), term)).or_insert_with(|| candidate.clone());
        if first != candidate {
            return Err(format!("store {store:?} votes for {first:?} and for {candidate:?} in term {term} of {group}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Store;
    use crate::oracles::samples::{main_group, voter};
    use sensorctl_core::interface::hard_state::Accepted;
    use sensorctl_values::id::{Hash, Index};

    fn hard(term: u64, candidate: Option<&Voter>) -> HardState {
        HardState { term: Term(term), voted_for: candidate.cloned(), ..HardState::new(Hash::of(b"genesis")) }
    }

    fn granted(by: &Voter, term: u64) -> ElectionVote {
        let accepted = Accepted { ballot: Term(0), index: Index(0), hash: Hash::of(b"genesis") };
        let (group, voter) = (main_group(), by.clone());
        ElectionVote { group, term: Term(term), voter, pre: false, granted: true, reason: None, accepted }
    }

    #[test]
    fn a_second_vote_in_a_term_is_detected() {
        let mut votes = Votes::default();
        let (b, c) = (voter("b", 2), voter("c", 3));
        assert_eq!(votes.durable(StoreId(1), &main_group(), &hard(1, Some(&b))), Ok(()));
        assert_eq!(votes.durable(StoreId(1), &main_group(), &hard(2, Some(&c))), Ok(()));
        assert!(votes.durable(StoreId(1), &main_group(), &hard(1, Some(&c))).is_err());
    }

    #[test]
    fn a_vote_sent_before_it_is_durable_is_detected() {
        let mut votes = Votes::default();
        let (a, b) = (voter("a", 1), voter("b", 2));
        let mut store = Store { hard: vec![(main_group(), hard(1, None))], ..Store::default() };
        let actor = |store| Actor { voter: &a, store };
        assert!(votes.sent(actor(&store), &granted(&a, 1)).is_err());
        store.hard = vec![(main_group(), hard(1, Some(&b)))];
        votes.durable(a.store, &main_group(), &hard(1, Some(&b))).unwrap();
        let actor = Actor { voter: &a, store: &store };
        assert_eq!(votes.sent(actor, &granted(&a, 1)), Ok(()));
        assert!(votes.sent(actor, &granted(&voter("a", 9), 1)).is_err(), "the identity of a lost disk votes");
    }
}
