//! The samples that are in no block yet, as a query needs them.

use std::ops::Range;
use std::sync::Arc;

use crate::history::SeriesFilter;
use sensorctl_core::interface::keeping::Segment;
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_series::{Picker, Sample, Source};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// Maximum samples cached unpacked. Further segments are unpacked on each use.
const UNPACKED_MAX: usize = 10_000;

/// The segments with wanted samples, oldest first.
#[derive(Default)]
pub struct Unsealed(Vec<Part>);

struct Part {
    /// The gateway whose tail contains the segment.
    of: NodeId,
    /// Its earliest and its latest time.
    from: Wall,
    to: Wall,
    segment: Arc<Segment>,
    unpacked: Option<Vec<(Source, Vec<Sample>)>>,
}

impl Unsealed {
    /// For a query that reads only `within` this time.
    pub fn new(tails: Vec<HistoryReturn>, wanted: SeriesFilter<'_>, within: Range<Wall>) -> Self {
        let mut picker = Picker::new(wanted);
        let mut count = 0;
        let mut parts = Vec::new();
        for HistoryReturn { chain, segments } in tails {
            for segment in segments {
                let samples = picker.unpack(&segment.samples, within.clone()).unwrap_or_default();
                let ends = samples.values().flat_map(|all| all.first().into_iter().chain(all.last()));
                let times = ends.map(|sample| sample.time);
                let (Some(from), Some(to)) = (times.clone().min(), times.max()) else { continue };

                count += samples.values().map(Vec::len).sum::<usize>();
                let unpacked = (count <= UNPACKED_MAX).then(|| samples.into_iter().collect());
                parts.push(Part { of: chain.node.clone(), from, to, segment, unpacked });
            }
        }
        parts.sort_by_key(|part| part.segment.position);
        Self(parts)
    }

    /// The first time at or after `from` that may have a sample.
    pub(super) fn next_time(&self, from: Wall) -> Option<Wall> {
        self.0.iter().filter(|part| part.to >= from).map(|part| part.from.max(from)).min()
    }

    /// Number of parts. At equal timestamps, the sample in the later part wins.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Passes a part's wanted samples in a time range to `take`, with the gateway that owns the tail.
    pub(super) fn each(
        &self,
        part: usize,
        (from, to): (Wall, Wall),
        wanted: SeriesFilter<'_>,
        mut take: impl FnMut(&NodeId, Source, Vec<Sample>),
    ) {
        let part = &self.0[part];
        if part.from >= to || part.to < from {
            return;
        }

        let Some(unpacked) = &part.unpacked else {
            // The segment was already decoded successfully.
            let _ = sensorctl_series::each_samples(&part.segment.samples, wanted, from..to, |source, all| {
                take(&part.of, source, all)
            });
            return;
        };
        for (source, all) in unpacked.iter().filter(|((node, channel), _)| wanted(node, channel)) {
            let within = all.iter().filter(|sample| (from..to).contains(&sample.time));
            take(&part.of, source.clone(), within.cloned().collect());
        }
    }
}
