//! Remembers which readings of a table were stored before it was imported, so that `--undo` leaves them.
//!
//! The history itself cannot show this, since writing the same value again changes nothing. So the list is saved in the
//! client's home folder.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::client::home::{read_json, write_json};
use crate::context::Context;
use crate::print::output::print_note;
use crate::verbs::import::plan::Plan;

/// For each channel, ascending ranges of its rows, which are numbered in the order of time.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Overlap(BTreeMap<String, Vec<RangeInclusive<usize>>>);

impl Overlap {
    /// The file for this table and gateway.
    pub(super) fn path(cx: &Context, node: &str, plan: &Plan) -> PathBuf {
        cx.home.imports_dir().join(format!("{}.json", plan.digest(node)))
    }

    /// `None` if the table was not imported from here.
    pub(super) fn load(path: &Path) -> Option<Self> {
        read_json(path).ok().flatten()
    }

    /// An import needs no writable home folder, so a failure is only reported if it matters.
    pub(super) fn save(&self, path: &Path) {
        if let Err(error) = write_json(path, self)
            && !self.0.is_empty()
        {
            print_note(&format!(
                "--undo would also strike out the readings that are stored already: {}",
                error.message
            ));
        }
    }

    /// Adds a row that is after the others of its channel.
    pub(super) fn add(&mut self, channel: String, row: usize) {
        let ranges = self.0.entry(channel).or_default();
        let first = ranges.pop_if(|last| last.end() + 1 == row).map_or(row, |last| *last.start());
        ranges.push(first..=row);
    }

    pub(super) fn contains(&self, channel: &str, row: usize) -> bool {
        let Some(ranges) = self.0.get(channel) else { return false };
        ranges.get(ranges.partition_point(|range| *range.end() < row)).is_some_and(|range| range.contains(&row))
    }

    pub(super) fn count(&self) -> usize {
        self.0.values().flatten().map(|range| range.size_hint().0).fold(0, usize::saturating_add)
    }
}
