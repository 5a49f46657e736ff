//! Reads the next readings of a chain that a target lacks, from blocks or from segments.

use std::cmp::Reverse;
use std::ops::Range;

use crate::services::delivery::blocks::{BlockStore, PendingBlocks, Seal, Unavailable};
use crate::services::delivery::chains::{ChainTask, Position, position};
use sensorctl_series::{Sample, Series, SeriesError};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;

/// A batch takes no further block or segment once it has this many readings.
const BATCH_READINGS: usize = 50_000;
/// Maximum number of time spans recorded in the progress for a partly delivered seal.
const SPANS_MAX: usize = 3;

/// The readings that a target is to get.
#[derive(Clone)]
pub struct Selection<'a> {
    /// Whether a sensor is wanted.
    pub sensors: &'a dyn Fn(&NodeId, &Channel) -> bool,
    /// The wanted times.
    pub times: Range<Wall>,
}

/// All selected readings that a target lacks within `times`, up to the position `covers`.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub readings: Series,
    pub times: Range<Wall>,
    pub covers: Position,
    /// Readings of blocks that cannot be read any more.
    pub lost: u64,
    /// Whether nothing follows in the chain.
    pub is_last: bool,
}

impl Batch {
    /// The first batch that has readings, or an empty one that covers all that was examined. Nothing up to `examined` is read.
    pub(super) fn next(
        task: &ChainTask,
        pending: &PendingBlocks,
        store: &impl BlockStore,
        selection: &Selection<'_>,
        examined: Position,
    ) -> Self {
        let covers = examined.max(task.progress.lowest_within(&selection.times));
        let mut batch = Self { times: selection.times.clone(), covers, ..Self::default() };

        for seal in pending.seals.iter().filter(|seal| seal.covers > covers) {
            let Some(of_seal) = Self::of_seal(task, seal, store, selection) else { return batch };
            batch = of_seal;
            if !batch.readings.is_empty() || batch.lost > 0 {
                return batch;
            }
        }
        if pending.is_blocked {
            return batch;
        }

        let mut count = 0;
        let sealed = batch.covers;
        for segment in task.segments.iter().filter(|segment| position(segment.position) > sealed) {
            if count >= BATCH_READINGS {
                return batch;
            }
            let segment_position = position(segment.position);
            let is_missing = |sample: &Sample| {
                task.progress.position_at(sample.time) < segment_position && !task.has_original(segment, sample.time)
            };
            match decode(&segment.samples, selection, is_missing, &mut batch.readings) {
                Ok(added) => count += added,
                Err(_) => batch.lost += 1,
            }
            batch.covers = segment_position;
        }
        Self { is_last: true, ..batch }
    }

    /// The earliest missing readings of a seal; `None` while one of its blocks is being repaired.
    fn of_seal(task: &ChainTask, seal: &Seal, store: &impl BlockStore, selection: &Selection<'_>) -> Option<Self> {
        let mut batch = Self { times: selection.times.clone(), covers: seal.covers, ..Self::default() };
        let mut read_until = selection.times.start;
        let mut count = 0;
        for block in &seal.blocks {
            let times = block.times.start.max(selection.times.start)..block.times.end.min(selection.times.end);
            if times.is_empty() || task.progress.lowest_within(&times) >= seal.covers {
                continue;
            }
            if count >= BATCH_READINGS && times.start >= read_until {
                batch.times.end = times.start;
                break;
            }
            read_until = read_until.max(times.end);

            let is_missing = |sample: &Sample| task.progress.position_at(sample.time) < seal.covers;
            let selection = Selection { times, sensors: selection.sensors };
            let mut readings = Series::new();
            match store.payload(&task.progress.chain(), block.number) {
                Ok(payload) if decode(&payload, &selection, is_missing, &mut readings).is_ok() => {}
                Err(Unavailable::Repairing) => return None,
                Ok(_) | Err(Unavailable::Gone) => batch.lost += block.count,
            }

            let sent = sent_as_segments(task, seal, &selection);
            for (source, mut samples) in readings {
                samples.retain(|sample| !contains(sent.get(&source), sample));
                count += samples.len();
                if !samples.is_empty() {
                    batch.readings.entry(source).or_default().append(&mut samples);
                }
            }
        }
        Some(batch)
    }
}

/// Records in the progress which time spans of a seal were already delivered as segments. Unlike the segments, this
/// record survives a restart.
pub(super) fn record_sent_spans(task: &mut ChainTask, seal: &Seal, store: &impl BlockStore, selection: &Selection<'_>) {
    if task.progress.lowest_within(&selection.times) >= seal.covers {
        return;
    }
    let sent = sent_as_segments(task, seal, selection);
    if sent.is_empty() {
        return;
    }

    let mut times: Vec<(Wall, bool)> = Vec::new();
    for block in &seal.blocks {
        let Ok(payload) = store.payload(&task.progress.chain(), block.number) else { return };
        let Ok(readings) = sensorctl_series::unpack(&payload, selection.sensors) else { return };
        for (source, samples) in readings {
            let sent = sent.get(&source);
            times.extend(samples.iter().map(|sample| (sample.time, contains(sent, sample))));
        }
    }

    // A time with a missing reading sorts first, and so counts as missing.
    times.sort_unstable();
    times.dedup_by_key(|(time, _)| *time);
    let mut spans: Vec<_> = times.split(|(_, is_sent)| !is_sent).filter(|span| !span.is_empty()).collect();
    spans.sort_by_key(|span| Reverse(span.len()));
    for span in spans.into_iter().take(SPANS_MAX) {
        let end = Wall::from_millis(span[span.len() - 1].0.as_millis().saturating_add(1));
        task.progress.advance_from(span[0].0..end, seal.after, seal.covers);
    }
}

/// The readings of a seal that the target got before they were sealed, as far as their segments are remembered.
fn sent_as_segments(task: &ChainTask, seal: &Seal, selection: &Selection<'_>) -> Series {
    let progress = &task.progress;
    let mut sent = Series::new();
    for segment in &task.sealed {
        let segment_position = position(segment.position);
        let is_copy = segment.is_copy() && segment_position <= seal.covers;
        if segment_position > seal.after && (is_copy || progress.has_position_in(segment_position..seal.covers)) {
            let is_sent = |sample: &Sample| {
                progress.position_at(sample.time) >= segment_position || task.has_original(segment, sample.time)
            };
            // The readings of a segment that cannot be decoded are sent again.
            let _ = decode(&segment.samples, selection, is_sent, &mut sent);
        }
    }
    for samples in sent.values_mut() {
        sensorctl_series::arrange(samples);
    }
    sent
}

fn contains(samples: Option<&Vec<Sample>>, sample: &Sample) -> bool {
    samples.is_some_and(|all| {
        all.binary_search_by_key(&sample.time, |other| other.time).is_ok_and(|at| all[at] == *sample)
    })
}

/// Appends the selected readings of a payload that pass `keep`, and returns their number.
fn decode(
    payload: &[u8],
    selection: &Selection<'_>,
    keep: impl Fn(&Sample) -> bool,
    into: &mut Series,
) -> Result<usize, SeriesError> {
    let mut count = 0;
    sensorctl_series::each_samples(payload, selection.sensors, selection.times.clone(), |source, mut samples| {
        samples.retain(|sample| selection.times.contains(&sample.time) && keep(sample));
        count += samples.len();
        if !samples.is_empty() {
            into.entry(source).or_default().append(&mut samples);
        }
    })?;
    Ok(count)
}
