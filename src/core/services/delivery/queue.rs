//! The readings of one chain that wait for a target, in two lanes: live readings, and the backlog.
//!
//! The lanes are split by the time of a reading, so a correction never overtakes the value that it replaces. The queue is only a
//! cache: all that must last is in [`ChainProgress`].

use std::ops::Range;

use crate::data::system::ChainProgress;
use crate::services::delivery::batch::{Batch, Selection, record_sent_spans};
use crate::services::delivery::blocks::{BlockStore, PendingBlocks};
use crate::services::delivery::chains::{ChainTask, Position};
use sensorctl_series::{Dated, Series};
use sensorctl_values::time::Wall;

/// Progress with this many steps gets no new split, so that a link which fails again and again cannot make it grow.
const STEPS_MAX: usize = 24;

/// One of the two lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// Recent readings, or all while there are few.
    Live,
    /// Earlier readings.
    Backlog,
}

/// Waiting readings, as items of the driver's type.
#[derive(Debug)]
pub struct ChainQueue<T> {
    pending: PendingBlocks,
    /// The time from which readings are live, while there is a backlog.
    split: Option<Wall>,
    /// Up to here the chain has no live reading that the target lacks.
    live_examined: Position,
    lanes: [Option<Loaded<T>>; 2],
    /// Whether more than one request waited when the whole chain was last examined.
    has_backlog: bool,
    lost: u64,
}

/// A batch that is being sent.
#[derive(Debug)]
struct Loaded<T> {
    /// In the order of their times.
    items: Vec<T>,
    sent: usize,
    times: Range<Wall>,
    covers: Position,
}

impl<T> Default for ChainQueue<T> {
    fn default() -> Self {
        let pending = PendingBlocks::default();
        Self {
            pending,
            split: None,
            live_examined: Position::default(),
            lanes: [None, None],
            has_backlog: false,
            lost: 0,
        }
    }
}

impl<T: Dated> ChainQueue<T> {
    /// Fills the lanes that are empty, and moves the progress past all that need not be sent. If more than `request_size`
    /// readings wait, those from `live_from` on get a lane of their own.
    pub fn fill(
        &mut self,
        task: &mut ChainTask,
        store: &impl BlockStore,
        selection: &Selection<'_>,
        (live_from, request_size): (Wall, usize),
        convert: impl Fn(Series) -> Vec<T>,
    ) {
        let new = self.pending.refresh(task, store);
        for seal in self.pending.seals.range(self.pending.seals.len() - new..) {
            record_sent_spans(task, seal, store, selection);
        }

        if self.split.is_none() && self.waiting(Lane::Live).is_empty() {
            let batch = Batch::next(task, &self.pending, store, selection, Position::default());
            self.has_backlog = !batch.is_last || batch.readings.values().map(Vec::len).sum::<usize>() > request_size;
            let is_all_live = batch.readings.values().flatten().all(|sample| sample.time >= live_from);
            if !self.has_backlog || (is_all_live && batch.is_last) {
                self.load(Lane::Live, batch, &mut task.progress, &convert);
            } else {
                let steps = &task.progress.steps;
                let split =
                    if steps.len() < STEPS_MAX { live_from } else { steps[steps.len() - 1].from.min(live_from) };
                self.split = Some(split.clamp(selection.times.start, selection.times.end));
                self.live_examined = Position::default();
            }
        }

        if let Some(split) = self.split {
            if self.waiting(Lane::Live).is_empty() && split < selection.times.end {
                let live = Selection { times: split..selection.times.end, sensors: selection.sensors };
                let batch = Batch::next(task, &self.pending, store, &live, self.live_examined);
                if batch.readings.is_empty() && batch.lost == 0 {
                    self.live_examined = batch.covers;
                } else {
                    self.load(Lane::Live, batch, &mut task.progress, &convert);
                }
            }

            if self.waiting(Lane::Backlog).is_empty() {
                let backlog = Selection { times: selection.times.start..split, sensors: selection.sensors };
                let batch = Batch::next(task, &self.pending, store, &backlog, Position::default());
                if batch.is_last && batch.readings.is_empty() {
                    self.split = None;
                }
                self.load(Lane::Backlog, batch, &mut task.progress, &convert);
            }
        }

        self.pending.pass_covered(&mut task.progress);
    }

    fn load(&mut self, lane: Lane, mut batch: Batch, progress: &mut ChainProgress, convert: impl Fn(Series) -> Vec<T>) {
        for samples in batch.readings.values_mut() {
            sensorctl_series::arrange(samples);
        }
        let mut items = convert(batch.readings);
        items.sort_by_key(Dated::time);
        self.lost += batch.lost;

        if items.is_empty() {
            progress.advance(batch.times, batch.covers);
        } else {
            self.lanes[lane as usize] = Some(Loaded { items, sent: 0, times: batch.times, covers: batch.covers });
        }
    }

    /// The next items of a lane, in the order of their times.
    pub fn waiting(&self, lane: Lane) -> &[T] {
        self.lanes[lane as usize].as_ref().map_or(&[], |loaded| &loaded.items[loaded.sent..])
    }

    /// The target has accepted or refused the first `count` waiting items of a lane.
    pub fn on_sent(&mut self, lane: Lane, count: usize, progress: &mut ChainProgress) {
        let Some(loaded) = &mut self.lanes[lane as usize] else { return };
        if count == 0 {
            return;
        }
        loaded.sent += count;
        let next = loaded.items.get(loaded.sent).map(Dated::time);
        progress.advance(loaded.times.start..next.unwrap_or(loaded.times.end), loaded.covers);
        if next.is_none() {
            self.lanes[lane as usize] = None;
        }
        self.pending.pass_covered(progress);
    }

    /// Empties the lanes, when another gateway may send in the meantime.
    pub fn clear(&mut self) {
        self.split = None;
        self.lanes = [None, None];
        self.has_backlog = false;
    }

    /// Whether more may wait than the lanes hold.
    pub fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// The time of the earliest reading in the lanes.
    pub fn oldest(&self) -> Option<Wall> {
        [Lane::Live, Lane::Backlog].into_iter().filter_map(|lane| self.waiting(lane).first().map(Dated::time)).min()
    }

    /// The number of readings since the last call that the history no longer had.
    pub fn take_lost(&mut self) -> u64 {
        std::mem::take(&mut self.lost)
    }
}

#[cfg(test)]
mod tests;
