//! Readings that a restored backup lacks. They are [notes](super::notes), so every gateway knows of them, and later
//! backups have them.
//!
//! A note's author is the gateway whose readings are lost, and its time is that of the backup. That gateway removes the
//! note if it returns with a disk from before the backup.

use std::ops::Range;

use crate::data::roster::{Change, Line, Roster, RosterNote};
use crate::id::{Hash, NodeId};
use crate::series::Header;
use crate::time::Wall;

/// A period in which readings of a gateway may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The subject of its note.
    pub id: Hash,
    pub node: NodeId,
    pub period: Range<Wall>,
    /// When the restored backup was made.
    pub backed_up: Wall,
}

impl Loss {
    /// The loss of a block's payload.
    pub fn of_block(header: &Header, backed_up: Wall) -> Self {
        let period = header.from..Wall::from_millis(header.to.as_millis().saturating_add(1));
        Self { id: Self::id_of_block(header.id()), node: header.node.clone(), period, backed_up }
    }

    /// The subject of the note about the block with this id.
    pub fn id_of_block(block: Hash) -> Hash {
        Hash::of(format!("lost block {block}").as_bytes())
    }

    /// Its note.
    pub fn to_change(&self) -> Change {
        (self.id, Line::new(RosterNote::Loss(self.period.clone()).to_grant(), &self.node, self.backed_up))
    }

    fn after_backup(node: &NodeId, period: Range<Wall>, backed_up: Wall) -> Self {
        let id = Hash::of(format!("lost after backup {node} {}", period.start.as_millis()).as_bytes());
        Self { id, node: node.clone(), period, backed_up }
    }

    fn is_after_backup(&self) -> bool {
        *self == Self::after_backup(&self.node, self.period.clone(), self.backed_up)
    }

    fn of_line(id: &Hash, line: &Line) -> Option<Self> {
        let RosterNote::Loss(period) = line.note()? else { return None };
        Some(Self { id: *id, node: line.by.clone(), period, backed_up: line.at })
    }
}

impl Line {
    /// True if it is the note of a loss, also if that was removed.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self.note(), Some(RosterNote::Loss(_)))
    }
}

#[doc(hidden)]
impl Roster {
    /// The losses that still hold.
    pub fn losses(&self) -> impl Iterator<Item = Loss> {
        self.lines.iter().filter(|(_, line)| line.holds()).filter_map(|(id, line)| Loss::of_line(id, line))
    }

    /// The changes that record a restore at the time `now`, from a backup that has a gateway's readings `until` a time.
    /// Of several backups that are restored after one loss, the newest counts.
    pub fn restoring(&self, node: &NodeId, until: Wall, backed_up: Wall, now: Wall) -> Vec<Change> {
        let known = self.losses().filter(|loss| loss.node == *node && loss.is_after_backup());
        let known = known.filter(|loss| until < loss.period.end).min_by_key(|loss| loss.period.start);
        let (end, mut changes) = match known {
            Some(loss) if until <= loss.period.start => return Vec::new(),
            Some(loss) => (loss.period.end, self.removing([loss.id], node, now)),
            // A gateway that has a new disk already has lost nothing since.
            None => (self.disk_losses().get(node).copied().filter(|at| *at > until).unwrap_or(now), Vec::new()),
        };
        if until < end {
            changes.push(Loss::after_backup(node, until..end, backed_up).to_change());
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_restored_backup_sets_the_start_of_a_loss() {
        let node = NodeId::new("gw-1").unwrap();
        let mut roster = Roster::default();
        let mut restore = |until, now| {
            let [until, now] = [until, now].map(Wall::from_millis);
            roster.merge(roster.restoring(&node, until, until, now));
            let mut periods: Vec<_> =
                roster.losses().map(|loss| (loss.period.start.as_millis(), loss.period.end.as_millis())).collect();
            periods.sort_unstable();
            periods
        };
        assert_eq!(restore(20, 50), [(20, 50)]);
        assert_eq!(restore(10, 60), [(20, 50)]);
        assert_eq!(restore(30, 70), [(30, 50)]);
        assert_eq!(restore(80, 90), [(30, 50), (80, 90)]);
    }
}
