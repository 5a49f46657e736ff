//! The estimates of the ledger, from one checkpoint to the next.
//!
//! Documents have the estimates of groups. Derived values, calibrated single sensors and groups for which a document has no room
//! are computed here, from the checkpoint's readings and rules.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::outputs::points::{Point, of_estimates};
use sensorctl_core::cluster::archive::PRUNED_AFTER;
use sensorctl_core::data::fusion::document::Fused;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::state::entry::{Entry, Key, KeyedEntry};
use sensorctl_core::interface::hard_state::Position;
use sensorctl_fusion::estimate::Estimate;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::{Rules, SensorRule};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::storage::ReadError;
use sensorctl_values::id::{GroupId, Index, RegionId};
use sensorctl_values::time::Wall;

/// Limits on the points and checkpoints in a batch, unless it is for a file. No checkpoint is added once either is
/// reached.
const POINTS_MAX: usize = 2_000;
const CHECKPOINTS_MAX: usize = 500;
/// A file ends at each checkpoint whose index is a multiple of this.
const CHECKPOINTS_IN_A_FILE: u64 = 30;
/// The readings of a checkpoint may arrive this long after its document.
const BODY_DELAY_MAX: Duration = Duration::from_secs(20);

/// Which checkpoints to read.
pub(super) struct Request {
    pub after: Index,
    pub times: Range<Wall>,
    /// Read all checkpoints of the next file, or none if it is not complete.
    pub for_file: bool,
    /// Go on although checkpoints are missing.
    pub skips_holes: bool,
    /// Up to this checkpoint, go on although the readings of checkpoints are missing.
    pub skips_bodies_until: Index,
}

/// Points of checkpoints that follow each other.
#[derive(Default)]
pub(super) struct Batch {
    pub points: Vec<Point>,
    pub checkpoints: Vec<Checkpoint>,
    /// Whether the next checkpoint is missing and may still come.
    pub has_hole: bool,
    /// If the batch ends before checkpoints whose readings this gateway lacks: the last of those.
    pub lacks_bodies_until: Option<Index>,
    /// Whether further checkpoints can be read at once.
    pub has_more: bool,
}

/// A checkpoint in a batch.
pub(super) struct Checkpoint {
    pub index: Index,
    /// The number of the batch's points up to and including its own.
    pub end: usize,
    /// Values that cannot be computed, since its readings are no longer stored.
    pub lost: usize,
}

impl Batch {
    /// Reads from the store, and blocks meanwhile.
    pub(super) fn read(node: &NodeHandle, request: &Request) -> Result<Self, ReadError> {
        let storage = node.storage();
        let group = GroupId::Region(node.params().region.clone());
        let mut next = request.after.next();

        let mut positions = storage.positions(&group, next, Index(u64::MAX))?;
        let (Some(first), Some(last)) = (positions.first(), positions.last()) else { return Ok(Self::default()) };
        let newest = last.index;
        if request.for_file {
            let end = Index(first.index.get().next_multiple_of(CHECKPOINTS_IN_A_FILE));
            if newest < end {
                return Ok(Self::default());
            }
            positions.retain(|position| position.index <= end);
        }

        // An estimate that only the previous checkpoint has gets an end marker.
        let mut before = Vec::new();
        if let Some(position) = storage.position(&group, request.after)?
            && let Some(document) = storage.document(&position.hash)?
        {
            (before, _) = estimates(node, &document)?;
        }

        let mut batch = Self::default();
        let now = node.clock().now().wall;
        for (offset, position) in positions.iter().enumerate() {
            // Right after a commit, the document may still be on its way to the disk.
            let Some(document) = storage.document(&position.hash)? else { break };
            let at = document.header().taken_at.time.wall();
            let is_consecutive = position.index == next || position.index == position.index.epoch_start();
            if !is_consecutive && now < at + PRUNED_AFTER && !request.skips_holes {
                batch.has_hole = true;
                break;
            }

            let mut lost = 0;
            if request.times.contains(&at) {
                let current;
                (current, lost) = estimates(node, &document)?;
                if lost > 0 && now < at + BODY_DELAY_MAX && !request.skips_holes {
                    batch.has_hole = true;
                    break;
                }
                if lost > 0 && position.index > request.skips_bodies_until {
                    batch.lacks_bodies_until =
                        Some(last_without_body(node, &positions[offset..])?.unwrap_or(position.index));
                    break;
                }

                batch.points.extend(of_estimates(&node.params().cluster, at, &current, &before));
                before = current;
            }

            batch.checkpoints.push(Checkpoint { index: position.index, end: batch.points.len(), lost });
            next = position.index.next();
            let is_full = batch.points.len() >= POINTS_MAX || batch.checkpoints.len() >= CHECKPOINTS_MAX;
            if is_full && !request.for_file {
                break;
            }
        }

        let is_incomplete = batch.lacks_bodies_until.is_none() && batch.checkpoints.len() < positions.len();
        if request.for_file && is_incomplete {
            return Ok(Self { has_hole: batch.has_hole, ..Self::default() });
        }
        batch.has_more = batch.checkpoints.last().is_some_and(|last| last.index < newest);
        Ok(batch)
    }
}

/// The end of the leading run of checkpoints whose readings are not stored.
fn last_without_body(node: &NodeHandle, positions: &[Position]) -> Result<Option<Index>, ReadError> {
    let mut last = None;
    for position in positions.iter().take(CHECKPOINTS_MAX) {
        let body = node.storage().document(&position.hash)?.and_then(|document| document.header().body);
        match body {
            Some(hash) if node.storage().body(&hash)?.is_none() => last = Some(position.index),
            _ => break,
        }
    }
    Ok(last)
}

/// All estimates of a checkpoint, and a lower bound on the number that cannot be computed.
fn estimates(node: &NodeHandle, document: &Document) -> Result<(Vec<Estimate>, usize), ReadError> {
    let header = document.header();
    let Some(fused) = &header.fused else { return Ok((Vec::new(), 0)) };
    let expected = fused.params.derived.len() + fused.omitted as usize;
    let needs_readings =
        expected > 0 || fused.members.is_some() || fused.params.sensors.iter().any(SensorRule::has_record);

    let mut all = Vec::new();
    let mut lost = 0;
    if let Some(hash) = &header.body
        && needs_readings
    {
        let entries = node.storage().body(hash)?.and_then(|body| body.entries().ok());
        let readings: Option<Vec<_>> = entries.map(|all| all.into_iter().map(KeyedEntry::into_parts).collect());
        let rules = readings.as_ref().map(|readings| node.storage().fusion_rules(document, readings)).transpose()?;
        match readings.zip(rules.flatten()) {
            Some((readings, rules)) => {
                all = compute(fused, &rules, readings, &node.params().region, header.taken_at.time.wall());
            }
            None => lost = expected.max(1),
        }
    }

    // For duplicate subjects, the later estimate wins.
    all.extend(fused.estimates.iter().cloned());
    Ok((all, lost))
}

/// The estimates that a document may lack.
fn compute(fused: &Fused, rules: &Rules, readings: Vec<(Key, Entry)>, region: &RegionId, at: Wall) -> Vec<Estimate> {
    let mut groups = Groups::new(rules.clone());
    groups.set_stops(fused.stops());
    let mut calibrated = BTreeSet::new();
    for (key, entry) in readings.into_iter().filter(|(key, _)| !key.channel.is_system()) {
        let Some(reading) = entry.value.reading() else { continue };
        groups.put(region, &key.origin, &key.channel, &reading);
        if rules.calibrated(region, &key.origin, &key.channel, &reading).is_some() {
            calibrated.insert((key.origin, key.channel));
        }
    }

    let keys = groups.subjects().into_iter().map(|(key, _)| key);
    let lacking = keys.filter(|key| match (&key.rule, groups.lone(key, Some(region))) {
        (Some(name), _) => rules.is_derived(name) || fused.omitted > 0,
        (None, Some(lone)) => calibrated.contains(&(lone.sensor.node.clone(), lone.sensor.channel.clone())),
        (None, None) => fused.omitted > 0,
    });
    lacking.map(|key| groups.estimate(&key, Some(region), at)).collect()
}
