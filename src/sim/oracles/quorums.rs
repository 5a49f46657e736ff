//! C4 to C6: a voter acknowledges a document only once it is durable, and a document is committed only once a quorum of
//! the voters that it names has acknowledged it in the same ballot.

use std::collections::{BTreeMap, BTreeSet};

use crate::disk::Store;
use crate::oracles::{Actor, OracleResult, is_quorum};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::hard_state::{Accepted, HardState, Position};
use sensorctl_core::interface::message::agreement::CheckpointAck;
use sensorctl_values::id::{GroupId, Hash, Index, Term, Voter};
use sensorctl_values::vec_map::VecSet;

/// All documents, and which voters have accepted and acknowledged them in which ballot.
#[derive(Debug, Default)]
pub(crate) struct Quorums {
    acks: BTreeMap<(GroupId, Hash), BTreeMap<Term, BTreeSet<Voter>>>,
    accepted: BTreeMap<(GroupId, Hash), BTreeSet<(Term, Voter)>>,
    documents: BTreeMap<Hash, Document>,
}

impl Quorums {
    /// A document became durable somewhere.
    pub(crate) fn document(&mut self, document: &Document) {
        self.documents.entry(document.hash()).or_insert_with(|| document.clone());
    }

    /// The document with this hash, if it ever was durable anywhere.
    pub(crate) fn known(&self, hash: &Hash) -> Option<&Document> {
        self.documents.get(hash)
    }

    /// All documents of a group from this index on, committed or not.
    pub(crate) fn documents_from(&self, group: &GroupId, index: Index) -> impl Iterator<Item = &Document> {
        let group = group.clone();
        self.documents.values().filter(move |d| d.index_in(&group).is_some_and(|at| at >= index))
    }

    /// A voter has accepted a document, and that is durable. This counts for the leader, which sends no acknowledgement
    /// to itself; other voters count by their acknowledgement.
    pub(crate) fn accepted(&mut self, group: &GroupId, voter: &Voter, accepted: Accepted) {
        let all = self.accepted.entry((group.clone(), accepted.hash)).or_default();
        all.insert((accepted.ballot, voter.clone()));
    }

    /// A voter has sent an acknowledgement.
    pub(crate) fn acked(&mut self, ack: &CheckpointAck) {
        let ballots = self.acks.entry((ack.group.clone(), ack.hash)).or_default();
        ballots.entry(ack.term).or_default().insert(ack.voter.clone());
    }

    /// A gateway says that a document is committed.
    ///
    /// # Errors
    /// If there is no ballot in which a quorum of its voters had made it durable.
    pub(crate) fn committed<'a>(
        &self,
        group: &GroupId,
        at: Position,
        leader_of: impl Fn(Term) -> Option<&'a Voter>,
    ) -> OracleResult {
        let key = (group.clone(), at.hash);
        let voters = self.documents.get(&at.hash).and_then(|document| document.voters_in(group));
        let voters = voters.ok_or_else(|| format!("{at:?} of {group} is committed, and durable nowhere"))?;

        let none = BTreeMap::new();
        let nobody = BTreeSet::new();
        let acks = self.acks.get(&key).unwrap_or(&none);
        let accepted = self.accepted.get(&key).unwrap_or(&nobody);
        let ballots: VecSet<Term> = acks.keys().copied().chain(accepted.iter().map(|(ballot, _)| *ballot)).collect();

        let counts = |ballot: Term, voter: &Voter| {
            acks.get(&ballot).is_some_and(|acks| acks.contains(voter))
                || (leader_of(ballot) == Some(voter) && accepted.contains(&(ballot, voter.clone())))
        };
        if ballots.iter().any(|ballot| is_quorum(&voters, |voter| counts(*ballot, voter))) {
            return Ok(());
        }
        Err(format!("{at:?} of {group} counts as committed without a quorum of its voters; acknowledged by {acks:?}"))
    }
}

/// Checks that a store holds the document that its hard state names as accepted, and the body of that.
///
/// # Errors
/// If one of them is missing.
pub(crate) fn held(store: &Store, hard: &HardState) -> OracleResult {
    let Some(document) = store.documents.get(&hard.accepted.hash) else {
        return Err(format!("{:?} is durably accepted without its document", hard.accepted));
    };
    match document.header().body {
        Some(body) if !store.bodies.contains_key(&body) => {
            Err(format!("{:?} is durably accepted without its body", hard.accepted))
        }
        _ => Ok(()),
    }
}

/// Checks an acknowledgement that a voter sends.
///
/// # Errors
/// If it names another voter, or the document is not durable as accepted.
pub(crate) fn acknowledged(actor: Actor<'_>, ack: &CheckpointAck) -> OracleResult {
    if ack.voter != *actor.voter {
        return Err(format!("{:?} acknowledges as {:?}", actor.voter, ack.voter));
    }
    let pair = (ack.term, ack.index);
    match actor.store.hard(&ack.group).map(|hard| &hard.accepted) {
        Some(accepted) if accepted.pair() == pair && accepted.hash == ack.hash => {
            match actor.store.documents.get(&ack.hash).and_then(Document::rules_body) {
                Some(rules) if !actor.store.bodies.contains_key(&rules) => {
                    Err(format!("{} acknowledges {pair:?} without its rules", ack.voter.node))
                }
                _ => Ok(()),
            }
        }
        // The voter has accepted a newer document since.
        Some(accepted) if accepted.pair() > pair => Ok(()),
        accepted => Err(format!("{} acknowledges {pair:?} {:?} and holds {accepted:?}", ack.voter.node, ack.hash)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::{document, main_group, voter};

    fn ack(name: &str, term: u64, document: &Document) -> CheckpointAck {
        CheckpointAck {
            group: main_group(),
            term: Term(term),
            index: document.header().index,
            hash: document.hash(),
            voter: voter(name, name.as_bytes()[0].into()),
            accepted: true,
            reason: None,
        }
    }

    #[test]
    fn acknowledgements_of_different_ballots_never_add_up() {
        let one = document(1, None, "abc");
        let at = Position { index: Index(1), hash: one.hash() };
        let mut quorums = Quorums::default();
        quorums.document(&one);
        quorums.acked(&ack("a", 1, &one));
        quorums.acked(&ack("b", 2, &one));
        quorums.acked(&ack("z", 2, &one));
        assert!(quorums.committed(&main_group(), at, |_| None).is_err());
        quorums.acked(&ack("a", 2, &one));
        assert_eq!(quorums.committed(&main_group(), at, |_| None), Ok(()));
    }

    #[test]
    fn only_a_leader_counts_without_an_acknowledgement() {
        let one = document(1, None, "abc");
        let at = Position { index: Index(1), hash: one.hash() };
        let (a, b) = (voter("a", 'a' as u128), voter("b", 'b' as u128));
        let mut quorums = Quorums::default();
        quorums.document(&one);
        quorums.acked(&ack("b", 2, &one));
        quorums.accepted(&main_group(), &a, Accepted { ballot: Term(2), index: Index(1), hash: one.hash() });
        assert!(quorums.committed(&main_group(), at, |_| Some(&b)).is_err(), "a raised pair is no acknowledgement");
        assert_eq!(quorums.committed(&main_group(), at, |_| Some(&a)), Ok(()));
    }

    #[test]
    fn an_acknowledgement_before_it_is_durable_is_detected() {
        let one = document(1, None, "abc");
        let a = voter("a", 'a' as u128);
        let mut hard = HardState::new(one.hash());
        let mut store = Store { hard: vec![(main_group(), hard.clone())], ..Store::default() };
        assert!(acknowledged(Actor { voter: &a, store: &store }, &ack("a", 1, &one)).is_err());
        assert!(held(&store, &hard).is_err());
        hard.accepted = Accepted { ballot: Term(1), index: Index(1), hash: one.hash() };
        store.hard = vec![(main_group(), hard.clone())];
        store.documents.insert(one.hash(), one.clone());
        assert_eq!(held(&store, &hard), Ok(()));
        assert_eq!(acknowledged(Actor { voter: &a, store: &store }, &ack("a", 1, &one)), Ok(()));
    }
}
