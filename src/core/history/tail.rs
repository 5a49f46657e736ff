//! This gateway's own tail: the segments that are in no durable block yet. Closes the
//! [open segment](super::open_segment), appends it to the tail, and sends it to the replicas.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::history::{Fact, History, MESSAGE_BYTES};
use crate::interface::cx::Cx;
use crate::interface::keeping::{Segment, TailPosition, missing_segments};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::HistoryTail;
use sensorctl_series::{Sample, Source};
use sensorctl_values::id::{ChainId, Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Mono;

/// If no other segment follows, the newest goes to the replicas again after this time.
pub(super) const RESEND_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Tail {
    /// In the order of their positions.
    segments: VecDeque<Arc<Segment>>,
    bytes: usize,
    sample_count: usize,
    /// Position of the newest segment, even if that is sealed. Its number is 0 until this incarnation has a segment.
    pub last: TailPosition,
    /// The position up to which earlier incarnations were recovered without a gap. Replicas return what follows it.
    pub last_recovered: TailPosition,
    /// When the newest segment goes to the replicas once more.
    pub resend_due: Mono,
}

impl Tail {
    /// Resumes from the stored segments. The gateway's blocks cover the segments up to `covered`.
    pub(super) fn recover(stored: Vec<Arc<Segment>>, covered: TailPosition) -> Self {
        let mut segments = VecDeque::from(stored);
        // A segment may have reached the disk after the block that covers it.
        segments.retain(|segment| segment.position > covered);

        let gap = missing_segments(covered, &segments).next();
        let last_recovered = segments
            .iter()
            .map(|segment| segment.position)
            .rfind(|position| gap.is_none_or(|gap| *position < gap))
            .unwrap_or(covered);

        Self {
            bytes: segments.iter().map(|segment| segment.samples.len()).sum(),
            sample_count: segments.iter().map(|segment| sensorctl_series::count(&segment.samples)).sum(),
            last: segments.back().map_or(covered, |segment| segment.position),
            last_recovered,
            resend_due: Mono::NEVER,
            segments,
        }
    }

    /// Begins the incarnation whose first stamp is `start`.
    pub(super) fn begin_incarnation(&mut self, start: Hlc) {
        // If the clock was ahead in an earlier incarnation, `start` may be lower than that incarnation's first stamp.
        self.last = TailPosition { incarnation: start.max(self.last.incarnation.next()), number: 0 };
    }

    pub(super) fn segments(&self) -> &VecDeque<Arc<Segment>> {
        &self.segments
    }

    pub(super) fn segments_after(&self, position: TailPosition) -> Vec<Arc<Segment>> {
        let first = self.segments.partition_point(|segment| segment.position <= position);
        self.segments.range(first..).cloned().collect()
    }

    /// Bytes of the packed samples of all segments.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn sample_count(&self) -> usize {
        self.sample_count
    }

    /// True if a segment is missing between `covered` and the newest segment.
    pub(super) fn has_gap(&self, covered: TailPosition) -> bool {
        missing_segments(covered, &self.segments).next().is_some()
    }

    fn push(&mut self, segment: Segment) {
        self.last = segment.position;
        self.bytes += segment.samples.len();
        self.sample_count += sensorctl_series::count(&segment.samples);
        self.segments.push_back(Arc::new(segment));
    }

    fn drop_up_to(&mut self, up_to: TailPosition) {
        while let Some(segment) = self.segments.pop_front_if(|segment| segment.position <= up_to) {
            self.bytes -= segment.samples.len();
            self.sample_count -= sensorctl_series::count(&segment.samples);
        }
    }
}

impl History {
    /// Adds a reading of one of this gateway's sensors, under the reading's own time.
    pub fn take_reading(&mut self, cx: &mut Cx<'_>, channel: &Channel, reading: &Reading) {
        self.take_samples(cx, (self.me.node.clone(), channel.clone()), [Sample::of_writer(reading)]);
    }

    pub(crate) fn take_samples(&mut self, cx: &mut Cx<'_>, source: Source, samples: impl IntoIterator<Item = Sample>) {
        self.open_segment.add(cx.now.mono, source, samples);
        if self.open_segment.is_full() {
            self.close_and_send_segment(cx);
        }
    }

    /// The position of the newest segment. New readings go into later ones.
    pub fn last_position(&self) -> TailPosition {
        self.tail.last
    }

    /// The position of the segment that has, or will have, the newest sample.
    pub(super) fn newest_sample_position(&self) -> TailPosition {
        if self.open_segment.is_empty() { self.tail.last } else { self.tail.last.next() }
    }

    /// The segments of this gateway's own tail.
    pub(crate) fn own_tail(&self) -> Vec<Arc<Segment>> {
        self.tail.segments.iter().cloned().collect()
    }

    pub(super) fn close_and_send_segment(&mut self, cx: &mut Cx<'_>) {
        if self.close_segment(cx) {
            self.send_newest_segment(cx, RESEND_AFTER);
        }
    }

    /// Moves the open segment to the tail. Returns false if no segment was appended.
    pub(super) fn close_segment(&mut self, cx: &mut Cx<'_>) -> bool {
        self.open_segment.due = Mono::NEVER;
        if !self.has_begun {
            return false;
        }

        let samples = self.open_segment.take();
        // Replicas learn of a start or a stop only together with a segment, so an empty one is made if necessary.
        let is_first = self.tail.last.number == 0;
        let must_announce_stop = self.is_leaving && self.tail.segments.is_empty();
        if samples.is_empty() && !is_first && !must_announce_stop {
            return false;
        }

        let position = self.tail.last.next();
        let samples = sensorctl_series::pack(&samples);
        if is_first {
            self.append_segment(cx, Segment::first(position, samples, (self.me.store, self.tail.last_recovered)));
        } else {
            self.append_segment(cx, Segment { position, samples });
        }
        true
    }

    /// Appends the next segment to the tail, and schedules its resend, its write and its seal.
    pub(super) fn append_segment(&mut self, cx: &mut Cx<'_>, segment: Segment) {
        self.tail.push(segment);
        self.notify_host();

        self.tail.resend_due = cx.now.mono + RESEND_AFTER;
        // The first segment of an incarnation is written at once, so that no later incarnation reuses its position.
        let write_delay = if self.tail.last.number == 1 { Duration::ZERO } else { self.params.keep_interval };
        self.storing.due = self.storing.due.min(cx.now.mono + write_delay);

        self.sealing.schedule_hourly(cx);
        if self.is_tail_long() {
            self.seal(cx);
        }
    }

    /// Drops the segments up to `up_to`, which a durable block covers.
    pub(super) fn drop_covered(&mut self, up_to: TailPosition) {
        let is_covered = self.heads.get(&self.me).is_some_and(|head| up_to <= head.covers);
        debug_assert!(is_covered, "a segment is dropped only once a durable block covers it");
        self.tail.drop_up_to(up_to);
    }

    /// Sends the newest segment to the replicas. If the message is lost and no other segment follows, only a resend
    /// tells them of the segment.
    pub(super) fn send_newest_segment(&mut self, cx: &Cx<'_>, resend_after: Duration) {
        self.tail.resend_due = Mono::NEVER;
        let Some(segment) = self.tail.segments.back().cloned() else { return };
        let replicas: Vec<NodeId> = self.replicas().cloned().collect();
        for to in replicas {
            self.send_tail(to, self.me.clone(), vec![Arc::clone(&segment)]);
        }
        self.tail.resend_due = cx.now.mono + resend_after;
    }

    /// Sends all segments of the own tail that follow `after`, in as many messages as they need.
    pub(super) fn on_tail_request(&mut self, from: &NodeId, after: TailPosition) {
        let mut segments = Vec::new();
        let mut bytes = 0;
        for segment in self.tail.segments.iter().filter(|segment| segment.position > after).cloned().collect::<Vec<_>>()
        {
            bytes += segment.samples.len();
            segments.push(segment);
            if bytes >= MESSAGE_BYTES {
                self.send_tail(from.clone(), self.me.clone(), std::mem::take(&mut segments));
                bytes = 0;
            }
        }
        if !segments.is_empty() {
            self.send_tail(from.clone(), self.me.clone(), segments);
        }
    }

    /// Sends one message with segments of the own tail, or of the copy of another chain's tail.
    pub(super) fn send_tail(&mut self, to: NodeId, chain: ChainId, segments: Vec<Arc<Segment>>) {
        let is_own = chain == self.me;
        let before = if is_own { self.tail.last_recovered } else { TailPosition::default() };
        let newest = self.newest_sample_position();
        let has_newest = is_own && segments.last().is_some_and(|segment| segment.position == newest);
        let tail = HistoryTail { chain, before, segments, confirm: None, last: self.is_leaving && has_newest };
        self.facts.push(Fact::Send { to, message: HistoryMessage::HistoryTail(tail) });
    }
}
