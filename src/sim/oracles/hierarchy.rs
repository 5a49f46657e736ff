//! H1, H3 and H4: only region leaders campaign and lead at the top, relays pass on only what voters have really said, a
//! leader has a quorum of votes, and global documents name committed checkpoints of the regions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use xxhash_rust::xxh3::xxh3_64;

use crate::oracles::ledger::Ledger;
use crate::oracles::votes::Votes;
use crate::oracles::{Actor, OracleResult, is_quorum};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::message::relay::Carried;
use sensorctl_core::interface::notice::Notice;
use sensorctl_values::id::{GroupId, Hash, RegionId, Term, Voter};

/// Number of voters' answers that are remembered. A relay passes an answer on within seconds.
const ANNOUNCED_MAX: usize = 200_000;

/// The present region leaders, the answers of voters, and the global documents.
#[derive(Debug, Default)]
pub struct Hierarchy {
    leading: BTreeMap<Voter, GroupId>,
    announced: BTreeSet<u64>,
    announced_age: VecDeque<u64>,
    documents: BTreeMap<Hash, Document>,
}

impl Hierarchy {
    /// A gateway emits a notice: it has become leader of its region, or is not leader any more.
    pub(crate) fn on_notice(&mut self, voter: &Voter, notice: &Notice) {
        match notice {
            Notice::BecameLeader { group, .. } if *group != GroupId::Top => {
                self.leading.insert(voter.clone(), group.clone());
            }
            Notice::SteppedDown { group, .. } if self.leading.get(voter) == Some(group) => {
                self.leading.remove(voter);
            }
            _ => {}
        }
    }

    /// A process has ended or started. It leads nothing now.
    pub(crate) fn reborn(&mut self, voter: &Voter) {
        self.leading.remove(voter);
    }

    /// A gateway campaigns, or sends a message as leader.
    ///
    /// # Errors
    /// If it does that at the top, and leads no region.
    pub(crate) fn speaks(&self, group: &GroupId, voter: &Voter) -> OracleResult {
        if *group == GroupId::Top && !self.leading.contains_key(voter) {
            return Err(format!("{} campaigns or leads at the top without leading a region", voter.node));
        }
        Ok(())
    }

    /// A voter gives an answer at the top.
    pub(crate) fn on_answer(&mut self, message: &Carried) {
        let fingerprint = fingerprint(message);
        if self.announced.insert(fingerprint) {
            self.announced_age.push_back(fingerprint);
        }
        if self.announced_age.len() > ANNOUNCED_MAX
            && let Some(old) = self.announced_age.pop_front()
        {
            self.announced.remove(&old);
        }
    }

    /// A relay passes an answer on.
    ///
    /// # Errors
    /// If the voter has never given this answer.
    pub(crate) fn passed_on(&self, relay: &Voter, message: &Carried) -> OracleResult {
        if self.announced.contains(&fingerprint(message)) {
            Ok(())
        } else {
            Err(format!("{} relays an answer that the voter never gave: {message:?}", relay.node))
        }
    }

    /// A gateway has become leader.
    ///
    /// # Errors
    /// If no quorum of the voters in its accepted document has voted for it, durably.
    pub(crate) fn elected(&self, actor: Actor<'_>, group: &GroupId, term: Term, votes: &Votes) -> OracleResult {
        let Some(hard) = actor.store.hard(group) else {
            return Err(format!("{} leads {group} without a durable state of that group", actor.voter.node));
        };
        let document = actor.store.documents.get(&hard.accepted.hash);
        let Some(voters) = document.and_then(|document| document.voters_in(group)) else {
            return Err(format!("{} leads {group} without a durable document", actor.voter.node));
        };
        if is_quorum(&voters, |voter| votes.of(voter.store, group, term) == Some(actor.voter)) {
            return Ok(());
        }
        Err(format!("{} leads {group} in term {term} without a quorum of votes by {voters:?}", actor.voter.node))
    }

    /// A gateway treats this document as the first of an epoch. A committed global document must contain it.
    pub(super) fn begins_epoch(&self, region: &RegionId, first: Hash, ledger: &Ledger) -> OracleResult {
        let mut committed = self
            .documents
            .values()
            .filter(|document| ledger.is_committed(&GroupId::Top, document.header().index, document.hash()));
        if committed.any(|global| global.epoch_document(region).is_some_and(|referenced| referenced.hash() == first)) {
            return Ok(());
        }
        Err(format!("{region} begins an epoch with {first:?}, which the top has not committed"))
    }

    /// A document became durable somewhere.
    ///
    /// # Errors
    /// If it names a region checkpoint that is not committed, or an older one than its parent names.
    pub fn document(&mut self, document: &Document, ledger: &Ledger) -> OracleResult {
        let header = document.header();
        if header.group != GroupId::Top || self.documents.contains_key(&document.hash()) {
            return Ok(());
        }
        self.documents.insert(document.hash(), document.clone());

        for (region, at) in &header.regions {
            if !ledger.is_committed(&GroupId::Region(region.clone()), at.index, at.hash) {
                return Err(format!(
                    "global document {} names checkpoint {} of {region}, which is not committed",
                    header.index, at.index
                ));
            }
        }

        let Some(parent) = header.parent.and_then(|parent| self.documents.get(&parent)) else { return Ok(()) };
        for (region, before) in &parent.header().regions {
            if header.regions.get(region).is_none_or(|at| at.index < before.index) {
                return Err(format!(
                    "global document {} names an older checkpoint of a region than its parent",
                    header.index
                ));
            }
        }
        Ok(())
    }
}

fn fingerprint(message: &Carried) -> u64 {
    xxh3_64(&serde_json::to_vec(message).expect("messages are JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Store;
    use crate::oracles::samples::{document, main_group, voter, voters};
    use sensorctl_core::data::hlc::{Hlc, Stamp};
    use sensorctl_core::data::ledger::document::{Counts, Header, RegionCheckpoint};
    use sensorctl_core::interface::hard_state::{HardState, Position};
    use sensorctl_core::interface::message::AgreementMessage;
    use sensorctl_core::interface::message::agreement::HeartbeatAck;
    use sensorctl_core::interface::notice::StepDown;
    use sensorctl_values::id::{Index, NodeId, Round};

    #[test]
    fn a_top_campaign_by_a_non_leader_is_detected() {
        let (mut oracle, a) = (Hierarchy::default(), voter("a", 1));
        assert!(oracle.speaks(&GroupId::Top, &a).is_err());
        oracle.on_notice(&a, &Notice::BecameLeader { group: main_group(), term: Term(1) });
        assert_eq!(oracle.speaks(&GroupId::Top, &a), Ok(()));
        oracle.on_notice(&a, &Notice::SteppedDown { group: main_group(), term: Term(2), why: StepDown::HigherTerm });
        assert!(oracle.speaks(&GroupId::Top, &a).is_err());
    }

    #[test]
    fn a_relay_that_answers_for_its_voters_is_detected() {
        let mut oracle = Hierarchy::default();
        let ack = |round| {
            let (group, term, round, voter) = (GroupId::Top, Term(1), Round(round), voter("a", 1));
            AgreementMessage::HeartbeatAck(HeartbeatAck { group, term, round, voter, holds: None }).into()
        };
        oracle.on_answer(&ack(1));
        assert_eq!(oracle.passed_on(&voter("r", 9), &ack(1)), Ok(()));
        assert!(oracle.passed_on(&voter("r", 9), &ack(2)).is_err());
    }

    #[test]
    fn a_leader_without_a_quorum_of_durable_votes_is_detected() {
        let (genesis, a) = (document(0, None, "abc"), voter("a", 'a' as u128));
        let hard = HardState { term: Term(1), voted_for: Some(a.clone()), ..HardState::new(genesis.hash()) };
        let mut store = Store { hard: vec![(main_group(), hard.clone())], ..Store::default() };
        store.documents.insert(genesis.hash(), genesis);
        let mut votes = Votes::default();
        votes.durable(a.store, &main_group(), &hard).unwrap();
        let actor = Actor { voter: &a, store: &store };
        let oracle = Hierarchy::default();
        assert!(oracle.elected(actor, &main_group(), Term(1), &votes).is_err());
        votes.durable(voter("b", 'b' as u128).store, &main_group(), &hard).unwrap();
        assert_eq!(oracle.elected(actor, &main_group(), Term(1), &votes), Ok(()));
    }

    #[test]
    fn a_region_that_falls_or_is_not_committed_is_detected() {
        let one = document(1, None, "abc");
        let two = document(2, Some(&one), "abc");
        let mut ledger = Ledger::default();
        for committed in [&one, &two] {
            let at = Position { index: committed.header().index, hash: committed.hash() };
            ledger.committed(&main_group(), at).unwrap();
        }

        let global = |index: u64, parent: Option<Hash>, referenced: &Document| {
            let at = RegionCheckpoint {
                index: referenced.header().index,
                hash: referenced.hash(),
                taken_at: Hlc::ZERO,
                counts: Counts::default(),
                stale_ms: None,
                observers: None,
            };
            let node = NodeId::new("a").unwrap();
            Document::seal(Header {
                group: GroupId::Top,
                index: Index(index),
                parent,
                anchor: None,
                taken_at: Stamp { time: Hlc::from_bits(index), node: node.clone() },
                proposer: node,
                voters: voters("abc"),
                counts: Counts::default(),
                body: None,
                fused: None,
                regions: BTreeMap::from([(RegionId::new("main").unwrap(), at)]),
                top: None,
                removed: std::collections::BTreeSet::new(),
                history: Vec::new(),
                alarms: None,
                rules: None,
                genesis: None,
                epochs: Default::default(),
                metered: Default::default(),
            })
        };

        let mut oracle = Hierarchy::default();
        let first = global(1, Some(Hash::of(b"x")), &two);
        assert_eq!(oracle.document(&first, &ledger), Ok(()));
        assert!(oracle.document(&global(2, Some(first.hash()), &one), &ledger).is_err());
        assert!(oracle.document(&global(3, None, &document(3, Some(&two), "abc")), &ledger).is_err());
    }
}
