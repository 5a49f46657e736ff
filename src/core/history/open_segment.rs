//! The open segment: this gateway's newest samples, which are collected for about a second before they join the tail.

use std::time::Duration;

use sensorctl_series::{Sample, Series, Source};
use sensorctl_values::time::Mono;

/// A segment is closed this long after its first sample.
const SEGMENT_INTERVAL: Duration = Duration::from_secs(1);
/// A segment with this many samples is closed at once, subject to `CHANNEL_SAMPLES_MIN`.
const SEGMENT_SAMPLES_MAX: usize = 8192;
/// Minimum mean number of samples per channel for an early close: a channel's packing overhead equals that of many
/// samples.
const CHANNEL_SAMPLES_MIN: usize = 32;
/// A segment with too few samples per channel may grow to this multiple of `SEGMENT_SAMPLES_MAX`, while its channel
/// names and notes stay below `SEGMENT_TEXT_BYTES_MAX`.
const SEGMENT_GROWTH_MAX: usize = 4;
const SEGMENT_TEXT_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct OpenSegment {
    samples: Series,
    sample_count: usize,
    /// Bytes of the channel names and notes in `samples`.
    text_bytes: usize,
    /// When the segment is closed at the latest.
    pub due: Mono,
}

impl OpenSegment {
    pub(super) fn new() -> Self {
        Self { samples: Series::new(), sample_count: 0, text_bytes: 0, due: Mono::NEVER }
    }

    pub(super) fn samples(&self) -> &Series {
        &self.samples
    }

    pub(super) fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    /// True if the segment is to be closed before it is due.
    pub(super) fn is_full(&self) -> bool {
        let count_max = (self.samples.len() * CHANNEL_SAMPLES_MIN).min(SEGMENT_SAMPLES_MAX * SEGMENT_GROWTH_MAX);
        let may_grow = self.sample_count < count_max && self.text_bytes < SEGMENT_TEXT_BYTES_MAX;
        self.sample_count >= SEGMENT_SAMPLES_MAX && !may_grow
    }

    pub(super) fn add(&mut self, now: Mono, source: Source, samples: impl IntoIterator<Item = Sample>) {
        let of_source = self.samples.entry(source).or_insert_with_key(|(_, channel)| {
            self.text_bytes += channel.as_str().len();
            Vec::with_capacity(1)
        });
        let first_new = of_source.len();
        of_source.extend(samples);

        let added = &of_source[first_new..];
        self.sample_count += added.len();
        self.text_bytes += added.iter().filter_map(|sample| sample.note.as_deref()).map(str::len).sum::<usize>();
        self.due = self.due.min(now + SEGMENT_INTERVAL);
    }

    /// Takes the samples, and leaves an empty segment.
    pub(super) fn take(&mut self) -> Series {
        std::mem::replace(self, Self::new()).samples
    }
}
