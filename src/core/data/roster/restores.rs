//! What the roster says about restores of a closed cluster (A10).
//!
//! A restore founds a cluster with a new id, so no ledger can fork. A [note](super::notes) about each id says when that
//! was. The cluster with the latest note supersedes the others.

use crate::data::roster::{Change, Line, Roster, RosterNote};
use sensorctl_values::id::{ClusterId, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// The founding of a cluster that continues another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Restore {
    pub at: Wall,
    pub cluster: ClusterId,
    /// Its first voter.
    pub by: NodeId,
}

impl Restore {
    /// Its note. `has_new_disk` if its first voter has its former key on another disk.
    pub fn note(&self, has_new_disk: bool) -> Change {
        (self.cluster, Line::new(RosterNote::Restored { has_new_disk }.to_grant(), &self.by, self.at))
    }
}

impl Roster {
    /// The restore that has founded this cluster.
    pub fn restore_of(&self, cluster: ClusterId) -> Option<Restore> {
        let line = self.lines.get(&cluster).filter(|line| matches!(line.note(), Some(RosterNote::Restored { .. })))?;
        Some(Restore { at: line.at, cluster, by: line.by.clone() })
    }

    /// Whether the cluster was restored from a fleet. It has only this region until the sites are back.
    pub(crate) fn awaits_sites(&self, hub: &RegionId) -> bool {
        let mut regions =
            self.lines.values().filter(|line| line.holds()).filter_map(|line| line.assignment()?.region.as_ref());
        regions.any(|region| region != hub) && self.last_restore().is_some()
    }

    /// The latest restore.
    pub fn last_restore(&self) -> Option<Restore> {
        self.lines.keys().filter_map(|cluster| self.restore_of(*cluster)).max()
    }

    /// True if a restored cluster continues this one. A cluster that 0.1.1 or older has restored has no note, and is
    /// never superseded.
    pub fn is_superseded(&self, cluster: ClusterId) -> bool {
        self.mentions(&cluster) && self.last_restore().is_some_and(|last| last.cluster != cluster)
    }

    /// The notes by which a restore supersedes the cluster `ours`.
    pub(crate) fn superseding(&self, ours: ClusterId, restore: &Restore) -> Vec<Change> {
        let former = (ours, Line::new(RosterNote::Superseded.to_grant(), &restore.by, Wall::default()));
        [restore.note(false)].into_iter().chain((!self.mentions(&ours)).then_some(former)).collect()
    }

    /// When a gateway was restored with its key on a new disk, in order.
    pub(super) fn new_disks_of(&self, node: &NodeId) -> Vec<Wall> {
        let on_new_disk = Some(RosterNote::Restored { has_new_disk: true });
        let notes = self.lines.values().filter(|line| line.by == *node && line.note() == on_new_disk);
        let mut times: Vec<Wall> = notes.map(|line| line.at).collect();
        times.sort_unstable();
        times
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::Hash;

    #[test]
    fn the_latest_restore_supersedes_all_clusters_with_a_note_in_any_order() {
        let [first, unnoted] = [b"a", b"b"].map(|name| Hash::of(name));
        let by = NodeId::new("hub-1").unwrap();
        let [early, late] =
            [1, 2].map(|ms| Restore { at: Wall::from_millis(ms), cluster: Hash::of(&[ms as u8]), by: by.clone() });
        let mut changes = Roster::default().superseding(first, &early);
        changes.extend([late.note(false), late.note(true)]);
        for changes in [changes.clone(), changes.into_iter().rev().collect()] {
            let roster = Roster::from_iter(changes);
            let are_superseded = [first, early.cluster, late.cluster, unnoted].map(|it| roster.is_superseded(it));
            assert_eq!(are_superseded, [true, true, false, false]);
            assert_eq!(roster.new_disks_of(&by), [late.at]);
        }
    }
}
