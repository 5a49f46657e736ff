//! Watermarks: for each other gateway, the time until which the copy of its tail is known to be complete here. Tracks
//! them, and decides when they are written to disk.
//!
//! Invariant: a watermark that is found after a restart counts only if the copy that it describes is found too.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::keeping::{Keep, StoredWatermark, TailPosition, Watermark, Watermarks, missing_segments};
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::Mono;

/// Watermarks that only advance are written this often.
const WRITE_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(super) struct WatermarkTracker {
    by_node: Watermarks,
    /// When the watermarks are next written to disk.
    pub due: Mono,
}

impl WatermarkTracker {
    pub(super) fn new() -> Self {
        Self { by_node: Watermarks::new(), due: Mono::NEVER }
    }

    /// Records that the copy of `chain` is complete up to `position`. `is_last` is true if its gateway is stopping, and
    /// sends no further segment.
    pub(super) fn advance(&mut self, cx: &Cx<'_>, chain: &ChainId, position: TailPosition, is_last: bool) {
        let before = self.by_node.get(&chain.node).copied();
        if let Some(known) = before.filter(|known| known.store == chain.store) {
            // A request for a confirmation repeats segments, also the last one.
            let repeats_stop = known.position == position && known.watermark.stopped_start.is_some();
            if known.position > position || repeats_stop {
                return;
            }
        }

        let stopped_start = is_last.then(|| position.incarnation.wall());
        let watermark = Watermark { time: cx.now.wall, stopped_start };
        let stored = StoredWatermark { watermark, store: chain.store, position, is_adopted: false };
        self.by_node.insert(chain.node.clone(), stored);

        // A first watermark and a change between running and stopped are written at once. Without a watermark on disk,
        // none of that gateway's past would count as complete after a power cut.
        let has_changed = before.is_none_or(|known| known.watermark.stopped_start != stopped_start);
        self.schedule_write(cx.now.mono + if has_changed { Duration::ZERO } else { WRITE_INTERVAL });
    }

    fn end_clean_stops(&mut self, now: Mono, start_of: impl Fn(&NodeId) -> Option<Hlc>) {
        for (node, stored) in &mut self.by_node {
            let stopped_start = &mut stored.watermark.stopped_start;
            if stopped_start.take_if(|stopped| start_of(node).is_some_and(|start| start.wall() > *stopped)).is_some() {
                self.due = now;
            }
        }
    }

    /// Records that the copy of `chain` is being adopted. Its readings then stay here in the own chain, so the
    /// watermark remains valid.
    pub(super) fn on_copy_adopted(&mut self, now: Mono, chain: &ChainId) {
        if let Some(stored) = self.by_node.get_mut(&chain.node).filter(|stored| stored.store == chain.store) {
            stored.is_adopted = true;
            self.schedule_write(now);
        }
    }

    /// Removes the watermark of `node`, whose segments are dropped here although the block that covers them is not
    /// stored here.
    pub(super) fn forget(&mut self, now: Mono, node: &NodeId) {
        if self.by_node.remove(node).is_some() {
            self.due = now;
        }
    }

    /// Writes the watermarks by this time at the latest.
    pub(super) fn schedule_write(&mut self, due: Mono) {
        if !self.by_node.is_empty() {
            self.due = self.due.min(due);
        }
    }

    /// The item that writes the watermarks, if that write is due.
    pub(super) fn take_due_write(&mut self, now: Mono) -> Option<Keep> {
        if self.due > now {
            return None;
        }
        self.due = Mono::NEVER;
        Some(Keep::Watermarks(self.by_node.clone()))
    }
}

impl History {
    /// The watermark of each gateway of which this one has a copy.
    pub fn watermarks(&self) -> BTreeMap<NodeId, Watermark> {
        self.watermarks.by_node.iter().map(|(node, stored)| (node.clone(), stored.watermark)).collect()
    }

    /// Restores those of the stored watermarks whose copies are intact. An adopted copy is intact if the own tail is.
    pub(super) fn recover_watermarks(&mut self, mut stored: Watermarks, is_tail_intact: bool) {
        stored.retain(|node, watermark| {
            if watermark.is_adopted {
                return is_tail_intact;
            }
            let chain = ChainId { node: node.clone(), store: watermark.store };
            let covered = self.covered_by_blocks(&chain);
            let mut segments = self.segments_after(&chain, covered);
            segments.retain(|segment| segment.position <= watermark.position);
            let last = segments.last().map_or(covered, |segment| segment.position);
            last >= watermark.position && missing_segments(covered, &segments).next().is_none()
        });
        self.watermarks.by_node = stored;
    }

    /// Ends the clean stop of each gateway that is known to have started again. `start_of` gives its latest start.
    pub(crate) fn on_starts(&mut self, now: Mono, start_of: impl Fn(&NodeId) -> Option<Hlc>) {
        self.watermarks.end_clean_stops(now, start_of);
    }
}
