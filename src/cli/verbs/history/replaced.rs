//! Finds the readings that later writes have replaced, in the blocks and tails themselves.
//!
//! Two samples can share a timestamp only where the time ranges of two payloads overlap, so only those ranges are read.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use crate::error::CliError;
use sensorctl_api::{Time, rfc3339};
use sensorctl_series::{Header, Series};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;

/// Samples compared per pass, assuming they are spread evenly over time.
const PART_SAMPLES: u64 = 500_000;

/// The replaced readings of one channel.
#[derive(Serialize)]
pub(super) struct Replaced {
    pub node: String,
    pub channel: String,
    pub readings: u64,
    pub first: Time,
    pub last: Time,
}

/// A block or a tail segment.
pub(super) struct Payload {
    /// The time range in milliseconds.
    times: Range<u64>,
    count: u64,
    content: Content,
}

enum Content {
    Block(Box<Header>),
    Segment(Vec<u8>),
}

impl Payload {
    pub(super) fn block(header: &Header) -> Self {
        let times = header.from.as_millis()..header.to.as_millis().saturating_add(1);
        Self { times, count: header.count, content: Content::Block(Box::new(header.clone())) }
    }

    /// `None` if the segment has no selected samples.
    pub(super) fn segment(bytes: &[u8], wanted: impl Fn(&NodeId, &Channel) -> bool) -> Option<Self> {
        let samples = sensorctl_series::unpack(bytes, wanted).ok()?;
        let times = samples.values().flatten().map(|sample| sample.time.as_millis());
        Some(Self {
            times: times.clone().min()?..times.clone().max()?.saturating_add(1),
            count: times.count() as u64,
            content: Content::Segment(bytes.to_vec()),
        })
    }
}

/// Scans one gateway's payloads, which are in write order. `fetch` gets a block's payload.
pub(super) async fn find(
    payloads: &[Payload],
    period: Range<Wall>,
    wanted: impl Fn(&NodeId, &Channel) -> bool,
    fetch: impl AsyncFn(&Header) -> Result<Option<Vec<u8>>, CliError>,
) -> Result<Vec<Replaced>, CliError> {
    let mut found = BTreeMap::new();
    // Cache of blocks that later time ranges may need.
    let mut fetched = BTreeMap::<usize, Vec<u8>>::new();
    for overlap in overlaps(payloads) {
        let times = overlap.start.max(period.start.as_millis())..overlap.end.min(period.end.as_millis());
        let count = within(payloads, times.clone()).map(|(_, payload)| payload.count).fold(0, u64::saturating_add);
        let parts = count / PART_SAMPLES + 1;
        let step = times.end.saturating_sub(times.start) / parts + 1;
        let starts = std::iter::successors(Some(times.start), |start| start.checked_add(step));

        for start in starts.take_while(|start| *start < times.end) {
            let end = start.saturating_add(step).min(times.end);
            fetched.retain(|index, _| payloads[*index].times.end > start);

            let mut all = Series::new();
            for (index, payload) in within(payloads, start..end) {
                let bytes = match &payload.content {
                    Content::Segment(bytes) => bytes,
                    Content::Block(_) if fetched.contains_key(&index) => &fetched[&index],
                    Content::Block(header) => {
                        &*fetched.entry(index).or_insert(fetch(header).await?.unwrap_or_default())
                    }
                };
                // Hash verification reports deleted or unreadable payloads.
                let _ = sensorctl_series::each_samples(
                    bytes,
                    &wanted,
                    Wall::from_millis(start)..Wall::from_millis(end),
                    |source, samples| all.entry(source).or_default().extend(samples),
                );
            }

            for (source, mut samples) in all {
                sensorctl_series::resolve(&mut samples);
                for sample in samples.iter().filter(|sample| sample.replaced().is_some()) {
                    let (readings, _, last) = found.entry(source.clone()).or_insert((0, sample.time, sample.time));
                    *readings += 1;
                    *last = sample.time;
                }
            }
        }
    }

    let rows = found.into_iter().map(|((node, channel), (readings, first, last))| Replaced {
        node: node.to_string(),
        channel: channel.to_string(),
        readings,
        first: rfc3339(first),
        last: rfc3339(last),
    });
    Ok(rows.collect())
}

/// The payloads that overlap a time range, each with its index.
fn within(payloads: &[Payload], times: Range<u64>) -> impl Iterator<Item = (usize, &Payload)> {
    payloads
        .iter()
        .enumerate()
        .filter(move |(_, payload)| payload.times.start < times.end && times.start < payload.times.end)
}

/// The time ranges covered by two or more payloads, in order.
fn overlaps(payloads: &[Payload]) -> Vec<Range<u64>> {
    let mut all: Vec<&Range<u64>> = payloads.iter().map(|payload| &payload.times).collect();
    all.sort_by_key(|times| times.start);

    let mut overlaps: Vec<Range<u64>> = Vec::new();
    let mut reached = 0;
    for times in all {
        let end = times.end.min(reached);
        match overlaps.last_mut() {
            Some(last) if times.start < last.end => last.end = last.end.max(end),
            _ if times.start < end => overlaps.push(times.start..end),
            _ => {}
        }
        reached = reached.max(times.end);
    }
    overlaps
}
