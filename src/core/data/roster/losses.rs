//! Readings that a restored backup lacks. They are [notes](super::notes), so every gateway knows of them, and later
//! backups have them.
//!
//! A note's author is the gateway whose readings are lost, and its time is that of the backup. That gateway removes the
//! note if it returns with a disk from before the backup.
//!
//! Other notes say which lost blocks an operator has accepted.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::data::roster::{Change, Grant, Line, Roster, RosterNote};
use sensorctl_series::Header;
use sensorctl_values::id::{ChainId, Hash, NodeId};
use sensorctl_values::time::Wall;

/// A period in which readings of a gateway may be missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryLoss {
    /// The subject of its note.
    pub id: Hash,
    /// The gateway whose readings may be missing.
    pub node: NodeId,
    /// The times of those readings.
    pub period: Range<Wall>,
    /// When the restored backup was made.
    pub backed_up: Wall,
}

impl HistoryLoss {
    /// The loss of a block's payload.
    pub fn of_block(header: &Header, backed_up: Wall) -> Self {
        let period = header.from..Wall::from_millis(header.to.as_millis().saturating_add(1));
        Self { id: Self::id_of_block(header.id()), node: header.node.clone(), period, backed_up }
    }

    /// The subject of the note about the block with this id.
    pub fn id_of_block(block: Hash) -> Hash {
        Hash::of(format!("lost block {block}").as_bytes())
    }

    /// The change that adds its note to a roster.
    pub fn to_change(&self) -> Change {
        (self.id, Line::new(RosterNote::HistoryLoss(self.period.clone()).to_grant(), &self.node, self.backed_up))
    }

    /// The loss of what a gateway has measured after its last reading in a backup.
    fn after_backup(node: &NodeId, period: Range<Wall>, backed_up: Wall) -> Self {
        let id = Hash::of(format!("lost after backup {node} {}", period.start.as_millis()).as_bytes());
        Self { id, node: node.clone(), period, backed_up }
    }

    /// Whether it was made by [`Self::after_backup`], and is not the loss of a block. Only the id tells them apart.
    fn is_after_backup(&self) -> bool {
        *self == Self::after_backup(&self.node, self.period.clone(), self.backed_up)
    }

    /// The loss that a line records, if it is such a note.
    fn of_line(id: &Hash, line: &Line) -> Option<Self> {
        let RosterNote::HistoryLoss(period) = line.note()? else { return None };
        Some(Self { id: *id, node: line.by.clone(), period, backed_up: line.at })
    }
}

/// Consecutive blocks that no gateway has, and that answers do not name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedLoss {
    pub chain: ChainId,
    pub first: u64,
    pub last: u64,
}

impl AcceptedLoss {
    /// The note that records it.
    pub fn note(&self) -> (Hash, Grant) {
        let Self { chain, first, last } = self;
        let id = Hash::of(format!("accepted loss {} {} {first} {last}", chain.node, chain.store).as_bytes());
        (id, RosterNote::AcceptedLoss { first: *first }.to_grant())
    }

    /// True if `other` is this loss, or what remains of it after its first blocks have come back.
    pub fn covers(&self, other: &Self) -> bool {
        self.chain == other.chain && self.first <= other.first && self.last == other.last
    }
}

impl Line {
    /// True if it is the note of a loss, also if that was removed.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(self.note(), Some(RosterNote::HistoryLoss(_) | RosterNote::AcceptedLoss { .. }))
    }
}

impl Roster {
    /// The losses that still hold.
    pub fn losses(&self) -> impl Iterator<Item = HistoryLoss> {
        self.lines.iter().filter(|(_, line)| line.holds()).filter_map(|(id, line)| HistoryLoss::of_line(id, line))
    }

    /// Whether a note covers this loss. A removed note counts too, since rosters that version 0.1.7 has stored may have one.
    pub fn accepts(&self, loss: &AcceptedLoss) -> bool {
        self.lines.iter().any(|(id, line)| {
            let Some(RosterNote::AcceptedLoss { first }) = line.note() else { return false };
            let noted = AcceptedLoss { first, ..loss.clone() };
            noted.covers(loss) && noted.note().0 == *id
        })
    }

    /// The changes that record which readings of `node` are lost when a backup is restored at the time `now`.
    ///
    /// The backup was made at `backed_up`, and has the gateway's readings up to `until`. If several backups are restored
    /// after one loss, the newest counts.
    pub fn restoring(&self, node: &NodeId, until: Wall, backed_up: Wall, now: Wall) -> Vec<Change> {
        let note_until = |end: Wall| HistoryLoss::after_backup(node, until..end, backed_up).to_change();

        let Some(recorded) = self.first_loss_ending_after(node, until) else {
            // A gateway that has got a new disk since the backup has lost nothing after that.
            let disk_replaced = self.disk_losses().get(node).copied().filter(|at| *at > until);
            let end = disk_replaced.unwrap_or(now);
            return if until < end { vec![note_until(end)] } else { Vec::new() };
        };

        // A backup that is at least as new has been restored already.
        if until <= recorded.period.start {
            return Vec::new();
        }

        // This backup has the beginning of the recorded period, so a shorter loss replaces that one.
        let mut changes = self.removing([recorded.id], node, now);
        changes.push(note_until(recorded.period.end));
        changes
    }

    /// The earliest loss that a restore has recorded for a gateway, of those that end after `time`.
    fn first_loss_ending_after(&self, node: &NodeId, time: Wall) -> Option<HistoryLoss> {
        let of_restores = self.losses().filter(|loss| loss.node == *node && loss.is_after_backup());
        of_restores.filter(|loss| time < loss.period.end).min_by_key(|loss| loss.period.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::StoreId;

    #[test]
    fn an_accepted_loss_covers_no_further_blocks_and_is_no_loss_itself() {
        let node = NodeId::new("gw-1").unwrap();
        let loss = |store, first, last| AcceptedLoss {
            chain: ChainId { node: node.clone(), store: StoreId(store) },
            first,
            last,
        };
        let mut roster = Roster::default();
        let (id, grant) = loss(1, 5, 9).note();
        roster.merge([(id, Line::new(grant, &node, Wall::from_millis(1)))]);

        assert!(roster.accepts(&loss(1, 5, 9)) && roster.accepts(&loss(1, 7, 9)));
        assert!([loss(1, 4, 9), loss(1, 5, 10), loss(2, 5, 9)].iter().all(|other| !roster.accepts(other)));
        assert_eq!(roster.losses().count(), 0);
    }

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

        assert_eq!(restore(20, 50), [(20, 50)], "the first restore");
        assert_eq!(restore(10, 60), [(20, 50)], "an older backup");
        assert_eq!(restore(30, 70), [(30, 50)], "a newer backup");
        assert_eq!(restore(80, 90), [(30, 50), (80, 90)], "a backup from after the loss");
    }
}
