//! Records what a restored backup lacks, so that queries name it.
//!
//! A gateway that is alone in its region has a [file](lost) for this. In a region of several, any of them may answer for
//! the others, so their losses go on the roster.

use std::collections::BTreeMap;
use std::path::Path;

use crate::backup_file::{BackupTime, Contents};
use crate::error::CliError;
use crate::local::restore::Restored;
use crate::print::output::print_note;
use crate::print::time;
use sensorctl_config::NodeConfig;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::roster::{Closed, HistoryLoss, Roster};
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::history::lost;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// The earliest start of a loss on the roster. A loss from time zero stands for a disk that awaits its restore.
const START_MIN: Wall = Wall::from_millis(1);

/// The history of one region, restored on one gateway.
pub(crate) struct Losses<'a> {
    config: &'a NodeConfig,
    backup: &'a Contents,
    region: Option<&'a RegionId>,
    restored: &'a Restored,
    times: Vec<BackupTime>,
    backed_up: Wall,
}

impl<'a> Losses<'a> {
    /// `region` is `None` for the region of the backup's `checkpoint`.
    pub(crate) fn new(
        config: &'a NodeConfig,
        backup: &'a Contents,
        checkpoint: &Document,
        region: Option<&'a RegionId>,
        restored: &'a Restored,
    ) -> Self {
        let times = backup.times(region, checkpoint);
        // The region may have been copied from an earlier file.
        let backed_up = times.iter().map(|time| time.until).max().unwrap_or_default();
        Self { config, backup, region, restored, times, backed_up }
    }

    /// True if the gateway's disk is older than the backup.
    pub(crate) fn is_disk_intact(&self) -> bool {
        self.restored.disk_since.is_some_and(|since| since <= self.backed_up)
    }

    /// Updates the losses on a roster, and returns true if it has changed. A repair adds none.
    pub(crate) fn add_to(&self, roster: &mut Roster, is_repair: bool) -> bool {
        let me = &self.config.params.node;
        let now = Clock::default().now().wall;
        let mut changes = roster.removing(self.restored.blocks.iter().copied().map(HistoryLoss::id_of_block), me, now);
        if !is_repair {
            let lost_blocks = self.backup.lost_blocks.iter().filter(|(region, _)| region.as_ref() == self.region);
            for (_, header) in lost_blocks.filter(|(_, header)| self.restored.blocks.contains(&header.id())) {
                let mut loss = HistoryLoss::of_block(header, self.backed_up);
                loss.period.start = loss.period.start.max(START_MIN);
                changes.retain(|(id, _)| *id != loss.id);
                changes.push(loss.to_change());
            }

            // A gateway that is alone has a file for its own losses, and one with an intact disk has none.
            let is_alone = self.times.iter().all(|time| time.node == *me);
            let omits_own = is_alone || self.is_disk_intact();
            for time in self.times.iter().filter(|time| !time.is_former) {
                if time.node != *me || !omits_own {
                    changes.extend(roster.restoring(&time.node, time.until.max(START_MIN), self.backed_up, now));
                }
            }
        }

        if !changes.is_empty() && roster.lines().next().is_none() {
            // Only the backup can tell that the cluster was open.
            if self.backup.roster.is_none() || self.backup.roster_lines().is_closed() {
                return false;
            }
            // The first line would close the cluster. This one keeps it open, and any other closing overrides it.
            changes.push(roster.closing(Closed { links: false, api: false }, me, Wall::default()));
        }
        !roster.merge(changes).is_empty()
    }

    /// Shortens the lost periods in the data directory, and prints all that remain.
    pub(crate) fn record_and_print(&self, dir: &Path, roster: &Roster) -> Result<(), CliError> {
        let params = &self.config.params;
        let mut own: Vec<Wall> =
            self.times.iter().filter(|time| time.node == params.node).map(|time| time.until).collect();
        if own.is_empty() && !self.times.is_empty() {
            // The gateway has moved here, or has another name than its predecessor.
            own.push(self.backed_up);
        }
        own.sort_unstable();

        let mut earlier = self.backup.roster_lines().disks_replaced_alone(&params.node, &params.initial_voters);
        for until in own.into_iter().rev() {
            earlier.retain(|disk| disk.end <= until);
            lost::on_restored(dir, until, &earlier)?;
        }

        for period in lost::periods(dir) {
            let [from, to] = [period.start, period.end].map(|time| time::minute_at(time.as_millis()));
            print_note(&format!(
                "readings from {from} to {to} may have existed only on the lost disk; queries report this gap"
            ));
        }

        let mut starts = BTreeMap::<NodeId, Wall>::new();
        for loss in roster.losses().filter(|loss| loss.backed_up == self.backed_up) {
            let start = starts.entry(loss.node).or_insert(loss.period.start);
            *start = loss.period.start.min(*start);
        }
        for (node, start) in starts {
            print_note(&format!(
                "the backup lacks readings of {node} since {}; queries report this gap, unless {node} has kept its disk",
                time::minute_at(start.as_millis())
            ));
        }
        Ok(())
    }
}
