//! Which bodies are kept on disk: those of the newest checkpoints, and one for each hour of the last week.
//!
//! The rule applies twice: to the checkpoints of this region's ledger, and to those that global documents name. The body
//! of a set of rules is kept until the region has committed a newer set, and as long as the readings of a checkpoint with it.
//!
//! Invariant: the bodies that an accepted document names are kept, whether the document belongs to this region or to one
//! that the node has left. The node may have to propose that document again, and must then be able to send its body.

use std::collections::{BTreeMap, BTreeSet};

use crate::data::ledger::document::Document;
use crate::interface::hard_state::HeldBody;
use sensorctl_values::id::{Hash, Index};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

/// How far back one body an hour is kept, in hours.
const HOURS_RETAINED: usize = 7 * 24;
const HOUR_MS: u64 = 3_600_000;

/// The bodies on disk, and the reasons to keep them.
#[derive(Debug)]
pub(super) struct Retention {
    newest_retained: usize,
    /// Bodies that are on disk, or whose write has been asked for.
    written: BTreeSet<Hash>,
    /// Bodies of documents that are not committed yet, with the document's index.
    tentative: VecMap<Hash, Index>,
    /// Bodies of the rule sets that the region has not replaced yet, with the number of the set.
    rules: VecMap<Hash, u64>,
    /// Those of them that the accepted documents of the region and the top name.
    pub accepted_rules: [Option<Hash>; 2],
    of_region: Rotation,
    of_globals: Rotation,
    /// Bodies of documents that were accepted in a region which this node has left.
    elsewhere: BTreeSet<Hash>,
}

/// Bodies in the order in which the documents that name them were taken.
#[derive(Debug, Default)]
struct Rotation {
    newest: BTreeMap<(Wall, Index), HeldBody>,
    /// One body for each hour before that, by hours since 1970.
    hourly: BTreeMap<u64, HeldBody>,
}

impl Rotation {
    /// Adds a body. Returns those that have left `newest` or `hourly`; some of them may still be kept for their hour.
    fn add(&mut self, at: (Wall, Index), stored: HeldBody, newest_retained: usize) -> Vec<HeldBody> {
        self.newest.insert(at, stored);
        // An earlier checkpoint has a later time if the clocks were ahead (C9). Its body is not among the newest.
        let mut leaving: Vec<_> = self.newest.extract_if(at.., |(_, index), _| *index < at.1).collect();
        while self.newest.len() > newest_retained.max(1) {
            leaving.extend(self.newest.pop_first());
        }

        let mut gone = Vec::new();
        for ((taken_at, _), old) in leaving {
            // The first body of an hour is the one kept for that hour.
            self.hourly.entry(taken_at.as_millis() / HOUR_MS).or_insert(old);
            gone.push(old);
        }
        while self.hourly.len() > HOURS_RETAINED {
            gone.extend(self.hourly.pop_first().map(|(_, old)| old));
        }
        gone
    }

    fn all(&self) -> impl Iterator<Item = &HeldBody> {
        self.newest.values().chain(self.hourly.values())
    }
}

impl Retention {
    /// Starts with the bodies on disk. `left` are documents accepted in regions that this node has left.
    pub(super) fn recover<'a>(
        newest_retained: usize,
        stored: &[HeldBody],
        left: impl Iterator<Item = &'a Document>,
    ) -> Self {
        let mut retention = Self {
            newest_retained,
            written: stored.iter().flat_map(bodies_of).collect(),
            tentative: VecMap::new(),
            rules: VecMap::new(),
            accepted_rules: [None; 2],
            of_region: Rotation::default(),
            of_globals: Rotation::default(),
            elsewhere: left.filter_map(|document| document.header().body).collect(),
        };
        for stored in stored {
            retention.of_region.newest.insert((stored.taken_at, stored.index), *stored);
            if let Some((taken_at, index)) = stored.global {
                retention.of_globals.newest.insert((taken_at, index), *stored);
            }
        }
        retention
    }

    /// True if the body is on disk, or its write has been asked for.
    pub(super) fn is_written(&self, hash: &Hash) -> bool {
        self.written.contains(hash)
    }

    /// Notes that a body is on disk, or that its write has been asked for.
    pub(super) fn write(&mut self, hash: Hash) {
        self.written.insert(hash);
    }

    /// Keeps a body for a document that is accepted and not committed yet.
    pub(super) fn want(&mut self, hash: Hash, index: Index) {
        self.tentative.insert(hash, index);
    }

    /// Keeps the body of a set of rules until the region commits a set with a higher number.
    pub(super) fn want_rules(&mut self, hash: Hash, number: u64) {
        let highest = self.rules.entry(hash).or_insert(number);
        *highest = number.max(*highest);
    }

    /// A region's checkpoint that names the body `hash` is committed. Returns the reason to keep that body, and the
    /// bodies that are not kept any longer. The body `accepted` stays in any case.
    pub(super) fn on_committed(
        &mut self,
        document: &Document,
        hash: Hash,
        accepted: Option<Hash>,
    ) -> (HeldBody, Vec<Hash>) {
        let header = document.header();
        let global = self.find(&hash).and_then(|stored| stored.global);
        let rules = document.rules_body();
        let stored = HeldBody { index: header.index, taken_at: header.taken_at.time.wall(), hash, global, rules };

        // The bodies that lose one reason to be kept: replaced rules, superseded proposals, and old checkpoints.
        let number = header.rules.as_ref().map_or(0, |set| set.number);
        let mut gone = Vec::new();
        self.rules.retain(|hash, of| {
            let is_replaced = *of < number && !self.accepted_rules.contains(&Some(*hash));
            gone.extend(is_replaced.then_some(*hash));
            !is_replaced
        });
        self.tentative.retain(|hash, index| {
            let is_superseded = *index <= stored.index && Some(*hash) != accepted;
            gone.extend(is_superseded.then_some(*hash));
            !is_superseded
        });
        for old in self.of_region.add((stored.taken_at, stored.index), stored, self.newest_retained) {
            if Some(old.hash) == accepted {
                self.tentative.insert(old.hash, old.index);
            }
            gone.extend(bodies_of(&old));
        }

        let dropped = self.drop_unless_retained(gone);
        debug_assert!(accepted.is_none_or(|body| !dropped.contains(&body)), "the accepted document keeps its body");
        (stored, dropped)
    }

    /// The committed document `global` names the checkpoint `referenced` of this region. Returns the reason to keep that
    /// checkpoint's body, and the bodies that are not kept any longer; `None` if the body is not on disk.
    pub(super) fn on_referenced(&mut self, global: &Document, referenced: &Document) -> Option<(HeldBody, Vec<Hash>)> {
        let hash = referenced.header().body.filter(|hash| self.is_written(hash))?;
        let at = (global.header().taken_at.time.wall(), global.header().index);
        let taken_at = referenced.header().taken_at.time.wall();
        let index = referenced.header().index;
        let rules = referenced.rules_body();
        let known = self.find(&hash).copied().unwrap_or(HeldBody { index, taken_at, hash, global: None, rules });
        let stored = HeldBody { global: Some(at), ..known };

        let gone = self.of_globals.add(at, stored, self.newest_retained).iter().flat_map(bodies_of).collect();
        Some((stored, self.drop_unless_retained(gone)))
    }

    fn find(&self, hash: &Hash) -> Option<&HeldBody> {
        let both = [&self.of_globals, &self.of_region];
        both.into_iter().find_map(|rotation| rotation.newest.values().rev().find(|stored| stored.hash == *hash))
    }

    /// Of the bodies in `gone`, those that no other reason keeps.
    fn drop_unless_retained(&mut self, mut gone: Vec<Hash>) -> Vec<Hash> {
        gone.sort_unstable();
        gone.dedup();
        gone.retain(|hash| !self.is_kept(hash) && self.written.contains(hash));
        self.written.retain(|hash| !gone.contains(hash));
        gone
    }

    fn is_kept(&self, hash: &Hash) -> bool {
        self.of_region.all().chain(self.of_globals.all()).flat_map(bodies_of).any(|stored| stored == *hash)
            || self.rules.contains_key(hash)
            || self.tentative.contains_key(hash)
            || self.elsewhere.contains(hash)
    }
}

/// The readings of a checkpoint, and its rules if it names them by hash.
fn bodies_of(stored: &HeldBody) -> impl Iterator<Item = Hash> + use<> {
    std::iter::once(stored.hash).chain(stored.rules)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::hlc::{Hlc, Stamp};
    use crate::data::ledger::document::{Counts, Header};
    use crate::data::ledger::rules::RuleSet;
    use crate::data::voters::Voters;
    use sensorctl_values::id::{GroupId, NodeId, RegionId, StoreId, Voter};

    /// A region's checkpoint with a body of its own, or a global document.
    fn document(group: GroupId, index: u64, seconds: u64) -> Document {
        let node = NodeId::new("a").unwrap();
        let voter = Voter { node: node.clone(), store: StoreId(1) };
        let home = RegionId::new("eu").unwrap();
        let body = (group != GroupId::Top).then(|| Hash::of(format!("{group} {index}").as_bytes()));
        Document::seal(Header {
            group,
            index: Index(index),
            parent: None,
            anchor: None,
            taken_at: Stamp { time: Hlc::new(Wall::from_millis(seconds * 1000), 0), node: node.clone() },
            proposer: node,
            voters: Voters::of_region(home, [voter]).unwrap(),
            counts: Counts::default(),
            body,
            fused: None,
            regions: BTreeMap::new(),
            top: None,
            removed: std::collections::BTreeSet::new(),
            history: Vec::new(),
            alarms: None,
            rules: None,
            genesis: None,
            epochs: Default::default(),
            metered: Default::default(),
        })
    }

    fn region(name: &str, index: u64, seconds: u64) -> (Document, Hash) {
        let document = document(GroupId::Region(RegionId::new(name).unwrap()), index, seconds);
        let body = document.header().body.unwrap();
        (document, body)
    }

    fn commit(retention: &mut Retention, (document, body): &(Document, Hash)) -> Vec<Hash> {
        retention.write(*body);
        retention.on_committed(document, *body, None).1
    }

    #[test]
    fn the_newest_stay_after_the_clocks_were_set_back() {
        let mut retention = Retention::recover(3, &[], std::iter::empty());
        let all: Vec<_> = (0..10).map(|i| region("eu", i, if i < 5 { 7200 + i } else { i })).collect();
        let gone: Vec<Hash> = all.iter().flat_map(|one| commit(&mut retention, one)).collect();
        let kept: Vec<usize> = (0..10).filter(|i| !gone.contains(&all[*i].1)).collect();
        assert_eq!(kept, [0, 5, 7, 8, 9]);
    }

    #[test]
    fn replaced_rules_stay_until_no_accepted_document_names_them() {
        let with_second_set = |index| {
            let (document, body) = region("eu", index, index);
            let rules = Some(RuleSet { number: 2, ..RuleSet::default() }.into());
            (Document::seal(Header { rules, ..document.header().clone() }), body)
        };
        let mut retention = Retention::recover(3, &[], std::iter::empty());
        let first_set = Hash::of(b"rules");
        retention.write(first_set);
        retention.want_rules(first_set, 1);
        retention.accepted_rules = [None, Some(first_set)];
        assert_eq!(commit(&mut retention, &with_second_set(1)), []);
        retention.accepted_rules = [None; 2];
        assert_eq!(commit(&mut retention, &with_second_set(2)), [first_set]);
    }

    #[test]
    fn the_newest_stay_and_one_an_hour() {
        let mut retention = Retention::recover(3, &[], std::iter::empty());
        let all: Vec<_> = (0..1000).map(|i| region("eu", i, i * 60)).collect();
        let gone: Vec<Hash> = all.iter().flat_map(|one| commit(&mut retention, one)).collect();
        let kept: Vec<u64> = (0..1000).filter(|i| !gone.contains(&all[*i as usize].1)).collect();
        assert_eq!(kept, (0..997).step_by(60).chain(997..1000).collect::<Vec<_>>());
    }

    #[test]
    fn checkpoints_of_the_newest_global_documents_are_retained_across_restarts() {
        let all: Vec<_> = (1..=20).map(|i| region("eu", i, i)).collect();
        let mut retention = Retention::recover(3, &[], std::iter::empty());
        let mut held = BTreeMap::new();
        let mut gone = Vec::new();
        for (i, one) in all.iter().enumerate() {
            gone.extend(commit(&mut retention, one));
            if i % 5 == 0 {
                let global = document(GroupId::Top, i as u64, i as u64 + 1);
                let (kept, dropped) = retention.on_referenced(&global, &one.0).unwrap();
                held.insert(kept.hash, kept);
                gone.extend(dropped);
            }
        }
        // Global documents referenced 1, 6, 11 and 16. The first body of each hour is kept in any case.
        let kept = |gone: &[Hash]| (1..=20u64).filter(|i| !gone.contains(&all[*i as usize - 1].1)).collect::<Vec<_>>();
        assert_eq!(kept(&gone), [1, 6, 11, 16, 18, 19, 20]);
        let held: Vec<HeldBody> = held.into_values().filter(|held| !gone.contains(&held.hash)).collect();
        let mut again = Retention::recover(3, &held, std::iter::empty());
        let gone: Vec<Hash> = (21..=25).flat_map(|i| commit(&mut again, &region("eu", i, i))).collect();
        assert_eq!(held.iter().filter(|held| gone.contains(&held.hash)).count(), 0);
    }

    #[test]
    fn a_node_that_has_moved_keeps_what_it_accepted_before_and_its_new_region_s_newest() {
        let old = region("eu", 5000, 1);
        let at =
            HeldBody { index: Index(5000), taken_at: Wall::from_millis(1000), hash: old.1, global: None, rules: None };
        let mut retention = Retention::recover(2, &[at], std::iter::once(&old.0));
        let new: Vec<_> = (1..=9).map(|i| region("us", i, 8000 + i)).collect();
        let gone: Vec<Hash> = new.iter().flat_map(|one| commit(&mut retention, one)).collect();
        assert!(!gone.contains(&old.1) && !gone.contains(&new[7].1) && !gone.contains(&new[8].1));
        assert_eq!(gone.len(), 6, "the first of its hour stays");
    }

    #[test]
    fn a_week_of_hours_stays_after_a_restart_too() {
        let held = |i: u64| {
            let (document, hash) = region("eu", i, i * 3600);
            let taken_at = document.header().taken_at.time.wall();
            HeldBody { index: document.header().index, taken_at, hash, global: None, rules: None }
        };
        let held: Vec<HeldBody> = (0..300).map(held).collect();
        let mut retention = Retention::recover(1, &held, std::iter::empty());
        assert_eq!(commit(&mut retention, &region("eu", 300, 300 * 3600)).len(), 300 - HOURS_RETAINED);
    }

    #[test]
    fn a_body_that_a_later_checkpoint_names_again_remains_that_of_its_global_document() {
        let mut retention = Retention::recover(3, &[], std::iter::empty());
        let (first, (again, _)) = (region("eu", 1, 1), region("eu", 2, 3));
        commit(&mut retention, &first);
        assert!(retention.on_referenced(&document(GroupId::Top, 7, 2), &first.0).is_some());
        let (held, _) = retention.on_committed(&again, first.1, None);
        assert_eq!((held.index, held.global), (Index(2), Some((Wall::from_millis(2000), Index(7)))));
    }
}
