//! Deletions that are a loss: of readings that a rule still retains, and of readings that left no summaries.

use std::collections::BTreeMap;
use std::ops::Range;

use tracing::warn;

use crate::history::History;
use crate::history::folder::Folder;
use crate::history::index::{Entry, Index};
use sensorctl_series::Kind;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// Has the time at which retained readings were last deleted.
const RETAINED_DELETED: &str = "retained-deleted";

impl History {
    /// When readings were last deleted that a rule still retained.
    pub fn retained_deleted_at(&self) -> Option<Wall> {
        self.index().retained_deleted_at
    }

    pub(super) fn record_retained_deleted(&self) {
        let now = self.now();
        self.index().retained_deleted_at = Some(now);
        if let Err(error) = self.0.folder.replace(RETAINED_DELETED, now.as_millis().to_string().as_bytes(), None) {
            warn!(file = RETAINED_DELETED, err = %error, "cannot be written");
        }
    }

    /// For each gateway, the part of `times` in which its readings were deleted and should have left summaries, but
    /// did not. The summaries of readings that no rule retains end with the hour rollups, which is no loss.
    pub fn unsummarized(&self, times: Range<Wall>) -> BTreeMap<NodeId, Range<Wall>> {
        let retained_from = self.longest_keep_ms().map(|keep| self.now().as_millis().saturating_sub(keep));
        let mut index = self.index();
        let entries = index.unsummarized.take().unwrap_or_else(|| find_unsummarized(&index));
        let mut periods = BTreeMap::<NodeId, Range<Wall>>::new();
        for entry in entries.iter().filter(|entry| entry.from < times.end && entry.to >= times.start) {
            let is_retained = entry.is_retained && retained_from.is_some_and(|from| entry.to.as_millis() >= from);
            if is_retained || !index.has_rollups(entry, |_| true) {
                let period = periods.entry(index.node_of(entry.key.0).clone()).or_insert(entry.from..entry.to);
                *period = period.start.min(entry.from).max(times.start)..period.end.max(entry.to).min(times.end);
            }
        }
        index.unsummarized = Some(entries);
        periods
    }
}

/// The deleted samples without a stored rollup that were retained, or are newer than all deleted hour rollups.
fn find_unsummarized(index: &Index) -> Vec<Entry> {
    let hours_end = index.deleted(Kind::Hour).map(|entry| entry.to).max();
    let expected =
        index.deleted(Kind::Raw).filter(|entry| entry.is_retained || hours_end.is_none_or(|end| entry.to > end));
    expected.filter(|entry| !index.has_rollups(entry, |rollup| rollup.payload.is_some())).copied().collect()
}

/// The time that [`History::record_retained_deleted`] has written.
pub(super) fn retained_deleted_at(folder: &Folder) -> Option<Wall> {
    String::from_utf8(folder.read(RETAINED_DELETED).ok()?).ok()?.parse().ok().map(Wall::from_millis)
}
