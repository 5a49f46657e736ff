//! The estimates of the ledger, from one checkpoint to the next.

use crate::outputs::points::{Point, points};
use sensorctl_core::archive::THINNED_AFTER;
use sensorctl_core::hard_state::Position;
use sensorctl_core::id::{GroupId, Index};
use sensorctl_core::time::{Now, Wall};
use sensorctl_runtime::storage::{ReadError, Storage};

/// Points that make a request, together with those of their checkpoint.
const POINTS: usize = 2_000;

/// Points of checkpoints that follow each other.
#[derive(Default)]
pub struct Batch {
    pub points: Vec<Point>,
    /// The last checkpoint; `None` if there is none yet.
    pub last: Option<Index>,
    /// Whether the next one is missing and may still come.
    pub has_hole: bool,
}

impl Batch {
    pub fn read(
        storage: &Storage,
        group: &GroupId,
        cluster: &str,
        after: Index,
        now: Now,
        may_skip: bool,
    ) -> Result<Self, ReadError> {
        let mut batch = Self::default();
        let held = |position: &Position| storage.document(&position.hash);
        let mut before = match storage.position(group, after)? {
            Some(position) => held(&position)?,
            None => None,
        };
        let mut next = after.next();
        for position in storage.positions(group, next, Index(u64::MAX))? {
            // Right after a commit, the document may still be on its way to the disk.
            let Some(document) = held(&position)? else { break };
            let age_ms = now.wall.millis_after(document.header().taken_at.time.wall());
            let is_thinned = age_ms >= i64::try_from(THINNED_AFTER.as_millis()).unwrap_or(i64::MAX);
            if position.index != next && !is_thinned && !may_skip {
                batch.has_hole = true;
                break;
            }
            batch.points.extend(points(cluster, &document, before.as_ref()));
            (batch.last, next, before) = (Some(position.index), position.index.next(), Some(document));
            if batch.points.len() >= POINTS {
                break;
            }
        }
        Ok(batch)
    }
}

/// When a checkpoint was taken, if it is held.
pub fn taken_at(storage: &Storage, group: &GroupId, index: Index) -> Result<Option<Wall>, ReadError> {
    let Some(position) = storage.position(group, index)? else { return Ok(None) };
    Ok(storage.document(&position.hash)?.map(|document| document.header().taken_at.time.wall()))
}
