//! The estimates of regions that keep their readings to themselves.
//!
//! A region's answer counts only if it is whole. So all answers are received first, and kept compressed until they are
//! merged.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::io::{Cursor, Read as _, Write as _};
use std::iter::Peekable;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use flate2::Compression;
use flate2::bufread::DeflateDecoder;
use flate2::write::DeflateEncoder;
use futures_util::StreamExt as _;

use crate::fusion::EstimateFilter;
use crate::http::error::Failure;
use crate::http::history::past::Completeness;
use crate::http::remote::{self, RemoteError, regions};
use crate::http::routes::fuse::{is_wanted, of_region};
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_api::estimate_parts::{Part, Reader};
use sensorctl_api::model::PastEstimate;
use sensorctl_api::request::Request;
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// How long a region may take to begin its answer.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The limit on all compressed answers together. A region whose answer exceeds it counts as silent.
const COMPRESSED_BYTES_MAX: usize = 96 << 20;

/// The answers of all such regions.
#[derive(Default)]
pub(super) struct OtherRegions {
    answers: Vec<Peekable<Parts>>,
    /// The time of each answer's next estimate, and the answer's index.
    next_times: BinaryHeap<Reverse<(Time, usize)>>,
    asked: BTreeSet<String>,
    /// The sensors that have gaps in an answer.
    pub sensors_with_gaps: BTreeSet<String>,
    pub completeness: Completeness,
}

impl OtherRegions {
    pub(super) async fn ask(
        api: &Api,
        wanted: &EstimateFilter,
        spans: &Spans,
        period: &Range<Wall>,
    ) -> Result<Self, Failure> {
        let call = endpoints::FUSE_HISTORY
            .with("since", rfc3339(period.start))
            .with("until", rfc3339(period.end))
            .with_encoded(&spans.query());
        let received_bytes = &AtomicUsize::new(0);

        let mut requests = Vec::new();
        for region in regions::with_own_readings(api, None).await? {
            if is_wanted(wanted, &region.id) {
                let request = of_region(call.clone(), wanted, &region.id).request;
                requests.push(async move {
                    let answer = region.first_answer(false, |node| receive(api, node, &request, received_bytes)).await;
                    let answer = answer.map_err(|errors| errors.into_iter().next().unwrap_or_else(|| region.unknown()));
                    (answer, region.id)
                });
            }
        }
        let survey = regions::survey(api, period.start, requests).await;

        let mut all = Self::default();
        all.asked.extend(survey.silent_names());
        all.completeness.silent.extend(survey.silent_names());
        for (region, _, answer) in survey.answers {
            all.asked.insert(region.to_string());
            all.add(answer);
        }
        Ok(all)
    }

    /// Whether a region was asked. This gateway has at most a part of its readings.
    pub(super) fn has_asked(&self, region: Option<&str>) -> bool {
        region.is_some_and(|region| self.asked.contains(region))
    }

    fn add(&mut self, answer: Received) {
        self.completeness.silent.extend(answer.silent);
        self.completeness.notes.extend(answer.notes);
        self.sensors_with_gaps.extend(answer.sensors_with_gaps);

        let decoder = DeflateDecoder::new(Cursor::new(answer.compressed));
        self.answers.push(Parts { decoder, reader: Reader::default() }.peekable());
        self.queue(self.answers.len() - 1);
    }

    fn queue(&mut self, index: usize) {
        if let Some(Part::Estimate(next)) = self.answers[index].peek() {
            self.next_times.push(Reverse((next.time.clone(), index)));
        }
    }

    /// The earliest estimate that is left, if it is before `end`.
    pub(super) fn next_estimate(&mut self, end: Option<&str>) -> Option<Box<PastEstimate>> {
        let Reverse((time, index)) = self.next_times.peek()?;
        if end.is_some_and(|end| time.as_str() >= end) {
            return None;
        }

        let index = *index;
        self.next_times.pop();
        let Some(Part::Estimate(estimate)) = self.answers[index].next() else { return None };
        self.queue(index);
        Some(estimate)
    }

    /// After the estimates: the next gap of any region.
    pub(super) fn next_gap(&mut self) -> Option<Part> {
        self.answers.iter_mut().find_map(|parts| parts.next_if(|part| matches!(part, Part::Gap(_))))
    }

    /// After the estimates: the next outage of any region.
    pub(super) fn next_outage(&mut self) -> Option<Part> {
        self.answers.iter_mut().find_map(|parts| parts.find(|part| matches!(part, Part::Outage(_))))
    }
}

/// A whole answer, and what must be known of it before it is merged.
#[derive(Default)]
struct Received {
    compressed: Vec<u8>,
    silent: Vec<String>,
    notes: Vec<String>,
    sensors_with_gaps: BTreeSet<String>,
}

/// `all_bytes` counts the compressed answers of all regions.
async fn receive(
    api: &Api,
    node: &NodeId,
    request: &Request,
    all_bytes: &AtomicUsize,
) -> Result<Received, RemoteError> {
    let mut counted = 0;
    let count = |length: usize| {
        let added = length - std::mem::replace(&mut counted, length);
        all_bytes.fetch_add(added, Ordering::Relaxed) + added
    };

    let received = receive_counting(api, node, request, count).await;
    if received.is_err() {
        all_bytes.fetch_sub(counted, Ordering::Relaxed);
    }
    received
}

/// `count` takes the compressed length so far, and returns that of all answers.
async fn receive_counting(
    api: &Api,
    node: &NodeId,
    request: &Request,
    mut count: impl FnMut(usize) -> usize,
) -> Result<Received, RemoteError> {
    let mut body = remote::stream(api, node, request, TIMEOUT).await?.into_data_stream();
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(3));
    let mut reader = Reader::default();
    let mut received = Received::default();

    while let Some(bytes) = body.next().await {
        let bytes = bytes.map_err(|error| RemoteError::new(node, error))?;
        encoder.write_all(&bytes).expect("writing to a Vec cannot fail");
        if count(encoder.get_ref().len()) > COMPRESSED_BYTES_MAX {
            return Err(RemoteError::new(node, "the answers of the regions are too long"));
        }

        reader.push(&bytes);
        while let Some(part) = reader.next_part().map_err(|error| RemoteError::new(node, error))? {
            match part {
                Part::Silent(silent) => received.silent = silent,
                Part::Gap(gap) => drop(received.sensors_with_gaps.insert(gap.sensor)),
                Part::End { notes } => {
                    let compressed = encoder.finish().expect("writing to a Vec cannot fail");
                    return Ok(Received { compressed, notes, ..received });
                }
                Part::Head(_) | Part::Estimate(_) | Part::Outage(_) => {}
            }
        }
    }
    Err(RemoteError::new(node, "its answer broke off"))
}

/// The estimates, gaps and outages of a received answer.
struct Parts {
    decoder: DeflateDecoder<Cursor<Vec<u8>>>,
    reader: Reader,
}

impl Iterator for Parts {
    type Item = Part;

    fn next(&mut self) -> Option<Part> {
        loop {
            match self.reader.next_part().expect("the answer was read when it arrived") {
                Some(Part::Head(_) | Part::Silent(_) | Part::End { .. }) => {}
                Some(part) => return Some(part),
                None => {
                    let mut bytes = [0; 8192];
                    let length = self.decoder.read(&mut bytes).expect("this process has compressed the answer");
                    if length == 0 {
                        return None;
                    }
                    self.reader.push(&bytes[..length]);
                }
            }
        }
    }
}
