//! The state of all regions, as their leaders publish it: leader, newest checkpoint and voters.
//!
//! The leader of the top makes global documents from it, and lets the top's voters follow those of the regions (H9).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::ledger::document::{Counts, Document, Header, RegionCheckpoint};
use crate::data::system::{CheckpointRef, LeaderClaim, RegionVoters};
use crate::data::voters::Voters;
use sensorctl_values::id::{Index, NodeId, RegionId, Term, Voter};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

/// A node's claim to lead a region or the top level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The term in which it leads.
    pub term: Term,
    /// The leader.
    pub node: NodeId,
}

/// The state of all regions.
#[derive(Clone, Debug, Default)]
pub struct Regions {
    claims: VecMap<RegionId, Claim>,
    checkpoints: VecMap<RegionId, CheckpointRef>,
    voters: VecMap<RegionId, (Index, BTreeSet<Voter>)>,
    /// The voters that each region has dropped last.
    dropped: VecMap<RegionId, Vec<Voter>>,
    /// Regions that an operator wants to add, with their first voters.
    added: BTreeMap<RegionId, BTreeSet<Voter>>,
    /// Regions that an operator wants to remove.
    removed: BTreeSet<RegionId>,
    top: Option<Claim>,
    /// Whether a region wants to be metered, as far as that is known (M1).
    metering_wanted: VecMap<RegionId, bool>,
}

/// Regions with their voters.
type Listed = BTreeMap<RegionId, BTreeSet<Voter>>;

impl Regions {
    /// Records a claim to lead a region. Returns true if the leader or term is new.
    pub fn claim(&mut self, region: &RegionId, term: Term, node: &NodeId) -> bool {
        let claim = Claim { term, node: node.clone() };
        let known = self.claims.get(region);
        // Gossip delivers claims in any order, so that of a deposed leader may come after its successor's.
        if known.is_some_and(|known| known.term > term || *known == claim) {
            return false;
        }
        self.claims.insert(region.clone(), claim);
        true
    }

    /// Records what a claim says about its region, unless a newer one is known. Call [`Regions::claim`] first.
    pub(crate) fn describe(&mut self, claim: &LeaderClaim) {
        if self.claims.get(&claim.region).is_some_and(|known| known.term > claim.term) {
            return;
        }
        self.set_wants_metering(claim.region.clone(), claim.metered);
    }

    /// Sets whether a region wants to be metered.
    pub(crate) fn set_wants_metering(&mut self, region: RegionId, metered: bool) {
        self.metering_wanted.insert(region, metered);
    }

    /// The claim to lead the top with the highest term.
    pub(crate) fn top_claim(&self) -> Option<&Claim> {
        self.top.as_ref()
    }

    /// The leader of a region, by the newest claim.
    pub fn leader(&self, region: &RegionId) -> Option<&Claim> {
        self.claims.get(region)
    }

    /// The leaders of all regions.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = &NodeId> {
        self.claims.values().map(|claim| &claim.node)
    }

    /// Records a claim to lead the top level.
    pub(crate) fn claim_top(&mut self, term: Term, node: &NodeId) {
        if self.top.as_ref().is_none_or(|known| known.term <= term) {
            self.top = Some(Claim { term, node: node.clone() });
        }
    }

    /// The leader of the top, by the newest claim. Voters know it from the group itself.
    pub(crate) fn top_leader(&self) -> Option<&NodeId> {
        self.top.as_ref().map(|claim| &claim.node)
    }

    /// The leader of a region has published its newest checkpoint.
    pub fn committed(&mut self, checkpoint: CheckpointRef) {
        if self.checkpoints.get(&checkpoint.region).is_none_or(|known| known.index < checkpoint.index) {
            self.checkpoints.insert(checkpoint.region.clone(), checkpoint);
        }
    }

    /// The newest committed checkpoint of a region.
    pub fn checkpoint(&self, region: &RegionId) -> Option<&CheckpointRef> {
        self.checkpoints.get(region)
    }

    /// The leader of a region has published its voters.
    pub(crate) fn voting(&mut self, announced: RegionVoters) {
        let is_newer = self.voters.get(&announced.region).is_none_or(|(index, _)| *index < announced.index);
        // An empty list is no valid set of voters, and the top could not follow it.
        if !is_newer || announced.voters.is_empty() {
            return;
        }

        let before = self.voters(&announced.region).into_iter().flatten();
        let dropped: Vec<Voter> = before.filter(|voter| !announced.voters.contains(voter)).cloned().collect();
        if !dropped.is_empty() {
            self.dropped.insert(announced.region.clone(), dropped);
        }
        self.voters.insert(announced.region, (announced.index, announced.voters));
    }

    /// The voters that a region has dropped last, as far as this node has seen that.
    pub(crate) fn dropped_voters(&self, region: &RegionId) -> &[Voter] {
        self.dropped.get(region).map_or(&[], Vec::as_slice)
    }

    /// The voters of a region, as its leader has published them last.
    pub fn voters(&self, region: &RegionId) -> Option<&BTreeSet<Voter>> {
        self.voters.get(region).map(|(_, voters)| voters)
    }

    /// An operator wants to add a region with these first voters.
    pub fn add(&mut self, region: RegionId, voters: BTreeSet<Voter>) {
        self.removed.remove(&region);
        self.added.insert(region, voters);
    }

    /// An operator wants to remove a region.
    pub fn remove(&mut self, region: RegionId) {
        self.added.remove(&region);
        self.removed.insert(region);
    }

    /// Drops the operator requests that `voters` fulfils.
    pub fn settle(&mut self, voters: &Voters) {
        self.settle_by(|region| voters.regions().contains_key(region));
    }

    /// Drops the operator requests that are fulfilled according to `is_listed`.
    pub(crate) fn settle_by(&mut self, is_listed: impl Fn(&RegionId) -> bool) {
        self.added.retain(|region, _| !is_listed(region));
        self.removed.retain(|region| is_listed(region));
    }

    /// Drops all operator requests, since this node no longer leads. They must be resent to the next leader. If they
    /// were kept, a later term of this node could undo what operators have decided in between.
    pub(crate) fn give_up(&mut self) {
        self.added.clear();
        self.removed.clear();
    }

    /// The region in which a node votes, or will vote soon.
    pub(super) fn home(&self, node: &NodeId) -> Option<RegionId> {
        let announced = self.voters.iter().map(|(region, (_, voters))| (region, voters));
        let mut regions = self.added.iter().chain(announced);
        regions.find(|(_, voters)| voters.iter().any(|voter| voter.node == *node)).map(|(region, _)| region.clone())
    }

    /// The desired top-level voters: the regions of `present` with their latest voters, with operator requests applied.
    pub fn wanted(&self, present: &Voters) -> BTreeMap<RegionId, BTreeSet<Voter>> {
        let stay = present.regions().iter().filter(|(region, _)| !self.removed.contains(*region));
        let stay = stay.map(|(region, had)| (region.clone(), self.voters(region).unwrap_or(had).clone()));
        stay.chain(self.added.iter().map(|(region, voters)| (region.clone(), voters.clone()))).collect()
    }

    /// The regions that should vote after this global document, and those that are listed without a vote (M2, H18).
    /// `may_vote` tells what the roster says.
    pub(crate) fn planned(&self, header: &Header, may_vote: impl Fn(&RegionId) -> bool) -> (Listed, Listed) {
        let mut voting = self.wanted(&header.voters);

        let losing_vote = voting.extract_if(.., |region, voters| {
            // The top level replaces a region's voters one at a time, which is impossible if none of the old ones is
            // left. Such a region loses its vote, and is then added again like a new one (H17).
            let is_replaced = header.epochs.contains_key(region)
                && header.voters.regions().get(region).is_some_and(|at_top| at_top.is_disjoint(voters));
            let is_excused = self.wants_metering(region) || !may_vote(region);
            is_replaced || is_excused
        });
        let mut listed: Listed = losing_vote.collect();

        for (region, had) in header.metered.iter().filter(|(region, _)| !self.removed.contains(*region)) {
            let voters = self.voters(region).unwrap_or(had);
            listed.insert(region.clone(), voters.clone());

            // A region gets its vote back only once it is known not to be metered. After a restart we may not know,
            // and a vote would send the top's heartbeats over its costly link. It also stays in `listed`, so that
            // the documents keep naming it until it votes.
            let is_unmetered = self.metering_wanted.get(region) == Some(&false);
            if is_unmetered && may_vote(region) {
                voting.insert(region.clone(), voters.clone());
            } else {
                voting.remove(region);
            }
        }
        (voting, listed)
    }

    /// True if the region's leader has said that all its gateways are metered.
    pub(crate) fn wants_metering(&self, region: &RegionId) -> bool {
        self.metering_wanted.get(region) == Some(&true)
    }

    /// The regions of the global document after `parent` (H4): the newest known checkpoint of each, and never an older
    /// one than in the parent. A checkpoint that is older than `fresh` at `now` is marked as stale.
    pub(crate) fn contents(
        &self,
        parent: &Document,
        now: Wall,
        fresh: Duration,
    ) -> BTreeMap<RegionId, RegionCheckpoint> {
        // We begin with the parent: a new leader may know less than its predecessor, and a silent region keeps its last
        // checkpoint.
        let mut regions = parent.header().regions.clone();
        for (region, known) in &self.checkpoints {
            let is_newer = regions.get(region).is_none_or(|before| before.index < known.index);
            // The voters of a replaced epoch may go on committing until they learn of the new one. Their checkpoints
            // are no part of the region's history (H17).
            let is_fenced = known.index.epoch() < parent.epoch_of(region);
            if parent.header().has_region(region) && is_newer && !is_fenced {
                let CheckpointRef { index, hash, taken_at, counts, .. } = known.clone();
                let referenced = RegionCheckpoint { index, hash, taken_at, counts, stale_ms: None, observers: None };
                regions.insert(region.clone(), referenced);
            }
        }

        for at in regions.values_mut() {
            let age = now.millis_after(at.taken_at.wall()).max(0) as u64;
            at.stale_ms = (u128::from(age) > fresh.as_millis()).then_some(age);
        }
        regions
    }
}

/// Number of nodes and readings in all regions together.
pub(crate) fn total(regions: &BTreeMap<RegionId, RegionCheckpoint>) -> Counts {
    regions.values().fold(Counts::default(), |sum, at| Counts {
        nodes: sum.nodes + at.counts.nodes,
        readings: sum.readings + at.counts.readings,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::hlc::Hlc;
    use sensorctl_values::id::{Hash, StoreId};

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    fn voter(name: &str) -> Voter {
        Voter { node: NodeId::new(name).unwrap(), store: StoreId(1) }
    }

    fn genesis() -> Document {
        let voters = BTreeMap::from([(region("eu"), vec![voter("a")]), (region("us"), vec![voter("b")])]);
        Document::genesis("lab", voters).unwrap()
    }

    fn checkpoint(name: &str, index: u64, at_ms: u64) -> CheckpointRef {
        let counts = Counts { nodes: 1, readings: 2 };
        let taken_at = Hlc::new(Wall::from_millis(at_ms), 0);
        CheckpointRef {
            region: region(name),
            index: Index(index),
            hash: Hash::of(b"x"),
            taken_at,
            counts,
            observers: None,
        }
    }

    #[test]
    fn a_region_keeps_its_newest_checkpoint_and_is_marked_stale_with_its_age() {
        let mut regions = Regions::default();
        regions.committed(checkpoint("eu", 4, 1_000));
        regions.committed(checkpoint("eu", 3, 2_000));
        regions.committed(checkpoint("us", 9, 60_000));
        regions.committed(checkpoint("elsewhere", 1, 60_000));
        let contents = regions.contents(&genesis(), Wall::from_millis(61_000), Duration::from_secs(15));
        assert_eq!(contents.len(), 2, "only regions that take part");
        assert_eq!((contents[&region("eu")].index, contents[&region("eu")].stale_ms), (Index(4), Some(60_000)));
        assert_eq!((contents[&region("us")].index, contents[&region("us")].stale_ms), (Index(9), None));
        assert_eq!(total(&contents), Counts { nodes: 2, readings: 4 });
    }

    #[test]
    fn the_top_follows_the_regions_own_voters_and_what_operators_ask() {
        let present = genesis().header().voters.clone();
        let mut regions = Regions::default();
        let report = |index, names: &[&str]| RegionVoters {
            region: region("eu"),
            index: Index(index),
            voters: names.iter().map(|n| voter(n)).collect(),
        };
        regions.voting(report(5, &["a", "c"]));
        regions.voting(report(4, &["a"]));
        assert_eq!(regions.wanted(&present)[&region("eu")].len(), 2, "the newest word counts");
        regions.add(region("asia"), BTreeSet::from([voter("d")]));
        regions.remove(region("us"));
        let wanted: Vec<RegionId> = regions.wanted(&present).into_keys().collect();
        assert_eq!(wanted, [region("asia"), region("eu")]);
        assert_eq!(regions.home(&voter("d").node), Some(region("asia")));
        regions.give_up();
        assert_eq!(regions.wanted(&present).len(), 2);
    }
}
