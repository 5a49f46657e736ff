//! C7: when the voters change, every quorum of the old voters shares a voter with every quorum of the new ones. A new
//! voter holds everything that is committed before it votes.
//!
//! The oracle tries all quorums and looks at the disks. It does not use the rules by which the core ensures this.

use std::collections::{BTreeMap, BTreeSet};

use crate::oracles::{OracleResult, is_quorum};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::voters::Voters;
use sensorctl_core::interface::hard_state::Position;
use sensorctl_values::id::{GroupId, Hash, Index, StoreId, Voter};
use sensorctl_values::vec_map::VecSet;

/// The voters of all documents so far.
#[derive(Debug, Default)]
pub(crate) struct Configurations {
    documents: BTreeMap<Hash, Document>,
    /// Pairs of parent and document that were compared already.
    checked: BTreeSet<(Hash, Hash)>,
    /// The newest committed index that each store has ever held.
    stored: BTreeMap<(StoreId, GroupId), Index>,
}

impl Configurations {
    /// A store has recorded that `at` is committed.
    pub(crate) fn holds(&mut self, store: StoreId, group: &GroupId, at: Position) {
        let stored = self.stored.entry((store, group.clone())).or_default();
        *stored = at.index.max(*stored);
    }

    /// The leader of a region proposes `added` as a voter, while the newest committed document on its own disk is
    /// `committed`.
    ///
    /// # Errors
    /// If the disk of the new voter holds only an older one.
    pub(crate) fn adds(&self, group: &GroupId, added: &Voter, committed: Option<Position>) -> OracleResult {
        let stored = self.stored.get(&(added.store, group.clone())).copied();
        let newest = committed.map(|at| at.index);
        if newest.is_none_or(|newest| stored.is_some_and(|stored| stored >= newest)) {
            return Ok(());
        }
        Err(format!("{added:?} becomes a voter of {group} and holds {stored:?}, while {newest:?} is committed"))
    }

    /// A document became durable somewhere.
    ///
    /// # Errors
    /// If a quorum of its voters and a quorum of its parent's voters can have no voter in common, or if it gives a vote
    /// to a gateway that an operator has removed.
    pub(crate) fn document(&mut self, document: &Document) -> OracleResult {
        if self.documents.insert(document.hash(), document.clone()).is_some() {
            return Ok(());
        }
        // The top may choose any voters for a new epoch (H17).
        let index = document.header().index;
        if index.epoch() > 0 && index == index.epoch_start() {
            return Ok(());
        }

        let group = document.header().group.clone();
        let Some(parent) = document.header().parent.and_then(|parent| self.documents.get(&parent)) else {
            return Ok(());
        };
        if !self.checked.insert((parent.hash(), document.hash())) {
            return Ok(());
        }

        let (Some(old), Some(new)) = (parent.voters_in(&group), document.voters_in(&group)) else { return Ok(()) };
        let removed = &document.header().removed;
        if let Some(voter) = new.iter().find(|voter| removed.contains(*voter) && !old.contains(voter)) {
            return Err(format!("{voter:?} was removed by an operator and votes again at {index} of {group}"));
        }
        if old != new && !always_intersect(&old, &new) {
            return Err(format!(
                "quorums of {old:?} and of {new:?}, its successor at {index} of {group}, can have no voter in common"
            ));
        }
        Ok(())
    }
}

/// True if every quorum of `a` shares a voter with every quorum of `b`. Tries every set of voters: it must not be a
/// quorum of `a` while all others are a quorum of `b`.
fn always_intersect(a: &Voters, b: &Voters) -> bool {
    let all: Vec<&Voter> = a.iter().chain(b.iter()).collect::<VecSet<_>>().into_iter().collect();
    if all.len() > 16 {
        return !can_miss(a, b);
    }
    (0u32..1 << all.len()).all(|set| {
        let inside = |voter: &Voter| all.iter().position(|v| *v == voter).is_some_and(|i| set & (1 << i) != 0);
        !(is_quorum(a, inside) && is_quorum(b, |voter| !inside(voter)))
    })
}

/// True if a quorum of `a` and a quorum of `b` can have no voter in common. By counting, for sets that are too large to
/// try all quorums.
fn can_miss(a: &Voters, b: &Voters) -> bool {
    // Regions in which every majority of `a` shares a voter with every majority of `b`.
    let bound = a.regions().iter().filter(|(region, here)| {
        let in_region = b.regions().get(*region);
        in_region
            .is_some_and(|in_region| !can_share_none(here.len(), in_region.len(), here.intersection(in_region).count()))
    });
    can_share_none(a.regions().len(), b.regions().len(), bound.count())
}

/// True if a majority of `x` things and a majority of `y` things can have none in common, when `common` things belong
/// to both.
fn can_share_none(x: usize, y: usize, common: usize) -> bool {
    let [of_x, of_y] = [x, y].map(|all| (all / 2 + 1).saturating_sub(all - common));
    of_x + of_y <= common
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::samples::{document, main_group, voter};
    use sensorctl_values::id::{NodeId, RegionId, StoreId};
    use sensorctl_values::rng::Rng;

    #[test]
    fn a_newcomer_that_holds_too_little_is_detected() {
        let (group, newcomer) = (main_group(), voter("d", 4));
        let at = |index| Position { index: Index(index), hash: Hash::of(b"x") };
        let mut seen = Configurations::default();
        assert!(seen.adds(&group, &newcomer, Some(at(0))).is_err(), "an empty disk");
        seen.holds(newcomer.store, &group, at(6));
        assert!(seen.adds(&group, &newcomer, Some(at(7))).is_err());
        assert!(seen.adds(&group, &voter("d", 5), Some(at(6))).is_err(), "another disk of the same node");
        assert_eq!(seen.adds(&group, &newcomer, Some(at(6))), Ok(()));
    }

    /// Up to three regions of up to three of these voters, drawn at random.
    fn drawn(rng: &mut Rng) -> Option<Voters> {
        let mut regions: BTreeMap<RegionId, BTreeSet<Voter>> = BTreeMap::new();
        for region in 0..3 {
            for voter in 0..3 {
                if rng.chance(0.75) {
                    let node = NodeId::new(&format!("n{region}{voter}")).unwrap();
                    let region = RegionId::new(&format!("r{region}")).unwrap();
                    regions.entry(region).or_default().insert(Voter { node, store: StoreId(1) });
                }
            }
        }
        Voters::try_from(regions).ok()
    }

    #[test]
    fn counting_and_enumeration_agree() {
        let (mut rng, mut verdicts) = (Rng::new(3), [0, 0]);
        for _ in 0..400 {
            let (Some(a), Some(b)) = (drawn(&mut rng), drawn(&mut rng)) else { continue };
            assert_eq!(can_miss(&a, &b), !always_intersect(&a, &b), "{a:?} {b:?}");
            verdicts[usize::from(can_miss(&a, &b))] += 1;
        }
        assert!(verdicts.iter().all(|n| *n > 5), "{verdicts:?}");
    }

    #[test]
    fn a_vote_for_somebody_whom_an_operator_removed_is_detected() {
        let first = document(1, None, "abc");
        let removing = |voters: &str| {
            let header = document(2, Some(&first), voters).header().clone();
            Document::seal(sensorctl_core::data::ledger::document::Header {
                removed: [voter("d", u128::from('d'))].into(),
                ..header
            })
        };
        let mut seen = Configurations::default();
        assert_eq!(seen.document(&first), Ok(()));
        assert_eq!(seen.document(&removing("abc")), Ok(()));
        assert!(seen.document(&removing("abcd")).unwrap_err().contains("removed by an operator"));
    }

    #[test]
    fn two_voters_changed_at_once_are_detected() {
        let one = document(1, None, "abc");
        let mut seen = Configurations::default();
        assert_eq!(seen.document(&one), Ok(()));
        assert_eq!(seen.document(&document(2, Some(&one), "abcd")), Ok(()));
        assert_eq!(seen.document(&document(2, Some(&one), "ab")), Ok(()));
        assert!(seen.document(&document(2, Some(&one), "abd")).is_err(), "a replacement is two documents");
        assert!(seen.document(&document(2, Some(&one), "a")).is_err());
    }
}
