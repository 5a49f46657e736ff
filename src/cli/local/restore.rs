//! Adds the history and the record of alarms in a backup to those of a stopped gateway.
//!
//! Invariant: the whole backup fits, or nothing is written. A history that is full would delete its oldest readings.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use crate::backup_file::read_file;
use crate::error::CliError;
use crate::print::output::{print_note, size};
use sensorctl_api::events::Event;
use sensorctl_config::NodeConfig;
use sensorctl_core::interface::keeping::Keep;
use sensorctl_gateway::events::alarm_record;
use sensorctl_runtime::history::{self, History};
use sensorctl_runtime::storage::Depth;
use sensorctl_values::id::{ChainId, Hash, RegionId, StoreId};
use sensorctl_values::time::Wall;

/// The history of one region in a backup.
pub(crate) struct Part<'a> {
    pub file: &'a Path,
    /// `None` for the region of the backup's checkpoint.
    pub region: Option<&'a RegionId>,
}

/// What a restore has done.
#[derive(Default)]
pub(crate) struct Restored {
    /// The ids of the blocks that were added or repaired.
    pub blocks: BTreeSet<Hash>,
    /// Since when the disk has kept this gateway's history.
    pub disk_since: Option<Wall>,
}

/// Adds a region's events of alarms to the log in a data directory. Returns how many the log has lacked.
pub(crate) fn alarm_record(dir: &Path, events: &[Event]) -> Result<usize, CliError> {
    alarm_record::restore(dir, events)
        .map_err(|error| CliError::because("the record of alarms is not restored", &error))
}

impl Part<'_> {
    /// `store` is the store that the gateway will use afterwards.
    pub(crate) fn restore(&self, config: &NodeConfig, store: StoreId) -> Result<Restored, CliError> {
        let node = &config.params.node;
        let Some(bytes_max) = config.history_bytes_max else {
            print_note(&format!("{node} has history.keep = false, so the history in the backup is not restored"));
            return Ok(Restored::default());
        };

        let dir = config.data_dir.as_deref();
        let me = ChainId { node: node.clone(), store };
        let (history, found) = History::open(dir, &me, history::room(dir, bytes_max), Depth::Disk);
        self.check_space(&history, &me)?;

        let disk_since = history.first_run(found.heads.keys(), found.tail.first().map(|segment| segment.position));
        let mut blocks = BTreeSet::new();
        self.each_new(&history, &me, |item| {
            if let Keep::Block(block) = &item {
                blocks.insert(block.header.id());
            }
            history.keep(&[item])
        })?;
        Ok(Restored { blocks, disk_since })
    }

    /// Fails if the history would exceed its size limit with the parts that it lacks.
    fn check_space(&self, history: &History, me: &ChainId) -> Result<(), CliError> {
        let usage = history.usage();
        let mut added = 0;
        let mut headers = 0;
        self.each_new(history, me, |item| {
            // As in a running gateway, readings count once they are sealed.
            if let Keep::Block(block) = item {
                added += block.payload.as_ref().map_or(0, |payload| payload.len() as u64);
                headers += serde_json::to_vec(&block.header).map_or(0, |line| line.len() as u64);
            }
            Ok(())
        })?;
        // Headers are never deleted, so they count against the limit only in part.
        added += headers.min(usage.size_max / history::HEADERS_DIVISOR);

        let needed = usage.bytes + added;
        if added > 0 && needed > usage.size_max {
            let why = format!(
                "the history needs {} and does not fit the {} of {}",
                size(needed),
                size(usage.size_max),
                me.node
            );
            let enough = (needed + needed / 4).next_multiple_of(1_000_000);
            return Err(CliError::failed(why)
                .hint(format!("set size_max = {enough} in [history] of its file, and run this again")));
        }
        Ok(())
    }

    /// Visits the parts of the backup that the gateway's history lacks.
    fn each_new(
        &self,
        history: &History,
        me: &ChainId,
        mut visit: impl FnMut(Keep) -> Result<(), String>,
    ) -> Result<(), CliError> {
        let read = read_file(self.file, |region, mut item| {
            if region != self.region || matches!(&item, Keep::Copy { chain, .. } if chain == me) {
                return Ok(());
            }
            if let Keep::Block(block) = &mut item
                && let Some(stored) = history.block(&block.chain(), block.header.number)
            {
                if stored.payload.is_some() || block.payload.is_none() {
                    return Ok(());
                }
                Arc::make_mut(block).covers = stored.covers;
            }
            visit(item)
        });
        read.map(drop).map_err(|why| CliError::failed(format!("the history is not restored: {why}")))
    }
}
