//! Decides which unsealed readings of an earlier backup the new one still needs.
//!
//! Invariant: a segment is copied only if it has a reading that the new file would otherwise lack. A restored segment
//! overrides what is stored for the same times, so any other copy would undo later strikes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_series::{Header, Kind, Source};
use sensorctl_values::time::Wall;

/// The tails of an earlier backup, and their readings that were not found elsewhere so far.
pub(super) struct Unsealed {
    tails: Vec<HistoryReturn>,
    unfound: BTreeMap<Source, BTreeSet<Wall>>,
}

impl Unsealed {
    pub(super) fn new(tails: Vec<HistoryReturn>) -> Self {
        let mut unfound = BTreeMap::<Source, BTreeSet<Wall>>::new();
        for segment in tails.iter().flat_map(|tail| &tail.segments) {
            for (source, samples) in sensorctl_series::unpack(&segment.samples, |_, _| true).unwrap_or_default() {
                unfound.entry(source).or_default().extend(samples.iter().map(|sample| sample.time));
            }
        }
        Self { tails, unfound }
    }

    /// The new file has this block. Without a payload, retention has deleted its readings.
    pub(super) fn on_block(&mut self, header: &Header, payload: Option<&[u8]>) {
        let period = header.from..=header.to;
        if header.kind != Kind::Raw || period.is_empty() || !self.overlaps(&period) {
            return;
        }
        if let Some(payload) = payload {
            self.on_samples(payload);
            return;
        }
        for (_, times) in self.unfound.iter_mut().filter(|((node, _), _)| *node == header.node) {
            times.retain(|time| !period.contains(time));
        }
    }

    /// The new file has these packed samples.
    pub(super) fn on_samples(&mut self, packed: &[u8]) {
        for (source, samples) in sensorctl_series::unpack(packed, |_, _| true).unwrap_or_default() {
            if let Some(times) = self.unfound.get_mut(&source) {
                for sample in samples {
                    times.remove(&sample.time);
                }
            }
        }
    }

    /// The segments that the new file needs.
    pub(super) fn into_needed(mut self) -> Vec<HistoryReturn> {
        let mut tails = std::mem::take(&mut self.tails);
        for tail in &mut tails {
            // Later segments of the same tail may replace or strike a reading, so each is compared with the same set.
            tail.segments.retain(|segment| self.has_unfound(&segment.samples));
            for segment in &tail.segments {
                self.on_samples(&segment.samples);
            }
        }
        tails.retain(|tail| !tail.segments.is_empty());
        tails
    }

    fn has_unfound(&self, packed: &[u8]) -> bool {
        sensorctl_series::unpack(packed, |_, _| true).unwrap_or_default().iter().any(|(source, samples)| {
            self.unfound.get(source).is_some_and(|times| samples.iter().any(|sample| times.contains(&sample.time)))
        })
    }

    fn overlaps(&self, period: &RangeInclusive<Wall>) -> bool {
        self.unfound.values().any(|times| times.range(period.clone()).next().is_some())
    }
}
