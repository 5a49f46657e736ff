//! Writers waiting for their readings to reach the requested durability in the history.
//!
//! Invariant: a write is reported as durable only after the own disk, if required, and enough replicas have confirmed
//! each of its segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::history::replicas::COPIES;
use crate::history::{Fact, History};
use crate::interface::cx::Cx;
use crate::interface::keeping::{Segment, TailPosition};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryConfirm, HistoryTail, Medium};
use sensorctl_values::id::{NodeId, RequestId};
use sensorctl_values::time::Mono;

/// Initial and maximum backoff for re-requesting confirmations from replicas.
const REQUEST_RETRY: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(16)];
/// No client waits longer than this.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(200);

/// The durability that a write requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Durability {
    /// Whether the write must reach this gateway's disk. It also must if the region has fewer replicas than `copies`.
    pub own_disk: bool,
    /// Number of replicas required. There are at most two.
    pub copies: usize,
    /// The medium on which the replicas must store the readings.
    pub medium: Medium,
}

/// The writes that wait for their durability.
#[derive(Debug)]
pub(super) struct Writers {
    waiting: BTreeMap<RequestId, Writer>,
    /// When a request for confirmations is next repeated.
    pub due: Mono,
    /// The gateways of the region that confirm segments.
    confirming: BTreeSet<NodeId>,
    /// Gateways that may soon be replicas: they have just died, or have not been seen yet.
    absent: usize,
}

#[derive(Debug)]
struct Writer {
    durability: Durability,
    segments: Vec<Arc<Segment>>,
    /// Position of the write's last segment.
    last: TailPosition,
    /// The segments that each replica has confirmed.
    confirmed: BTreeMap<NodeId, BTreeSet<TailPosition>>,
    /// When each replica was last sent the segments.
    asked: BTreeMap<NodeId, Mono>,
    began: Mono,
    ask_due: Mono,
}

impl Writer {
    fn is_confirmed_by(&self, replica: &NodeId) -> bool {
        self.confirmed.get(replica).is_some_and(|positions| positions.len() == self.segments.len())
    }

    /// The number of replicas that have confirmed all segments of the write.
    fn copies(&self) -> usize {
        if self.segments.is_empty() {
            COPIES
        } else {
            self.confirmed.keys().filter(|replica| self.is_confirmed_by(replica)).count()
        }
    }
}

impl Default for Writers {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), due: Mono::NEVER, confirming: BTreeSet::new(), absent: COPIES }
    }
}

impl History {
    /// Sets the gateways that confirm segments, and the number of `absent` ones that may soon do so. Call
    /// [`on_members`](Self::on_members) next.
    pub fn set_confirming_gateways(&mut self, confirming: BTreeSet<NodeId>, absent: usize) {
        self.writers.confirming = confirming;
        self.writers.absent = absent;
    }

    /// Reports by [`Fact::Durable`] when all samples taken after the segment `after` have reached `durability`.
    pub(crate) fn await_durability(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        after: TailPosition,
        durability: Durability,
    ) {
        let durability = Durability { copies: durability.copies.min(COPIES), ..durability };
        if durability.copies == 0 {
            self.close_and_send_segment(cx);
        } else {
            // The replicas get the segment with the request to confirm it.
            self.close_segment(cx);
        }

        let segments = if durability.copies > 0 { self.tail.segments_after(after) } else { Vec::new() };
        let began = cx.now.mono;
        let confirmed = BTreeMap::new();
        let writer = Writer {
            durability,
            segments,
            last: self.tail.last,
            confirmed,
            asked: BTreeMap::new(),
            began,
            ask_due: began,
        };
        self.writers.waiting.insert(request, writer);

        self.request_confirmations(cx, request);
        self.answer_writers(cx);
    }

    /// Fails the writes that have waited too long, and repeats the requests for confirmations that are due. If there
    /// are new replicas, all requests are repeated.
    pub(super) fn remind_replicas(&mut self, cx: &mut Cx<'_>, has_new_replicas: bool) {
        let now = cx.now.mono;
        for (request, _) in self.writers.waiting.extract_if(.., |_, writer| now.since(writer.began) >= WAIT_MAX) {
            let outcome = Err("too few of the gateways that keep copies have confirmed it".to_owned());
            self.facts.push(Fact::Durable { request, outcome });
        }

        let due = self.writers.waiting.iter().filter(|(_, writer)| has_new_replicas || writer.ask_due <= now);
        for request in due.map(|(request, _)| *request).collect::<Vec<_>>() {
            self.request_confirmations(cx, request);
        }
        self.writers.due = self.writers.waiting.values().map(|writer| writer.ask_due).fold(Mono::NEVER, Mono::min);
        self.answer_writers(cx);
    }

    fn request_confirmations(&mut self, cx: &Cx<'_>, request: RequestId) {
        let Some(writer) = self.writers.waiting.get_mut(&request) else { return };
        writer.ask_due = cx.now.mono + cx.now.mono.since(writer.began).clamp(REQUEST_RETRY[0], REQUEST_RETRY[1]);
        self.writers.due = self.writers.due.min(writer.ask_due);
        if writer.copies() >= writer.durability.copies {
            return;
        }

        let mut replicas: Vec<&NodeId> = self.live_ring.replicas_of(&self.me.node).collect();
        replicas.retain(|replica| !writer.is_confirmed_by(replica));
        for to in replicas {
            if writer.asked.get(to).is_some_and(|sent| cx.congestion.delays(cx.now.mono, to, *sent)) {
                continue;
            }
            writer.asked.insert(to.clone(), cx.now.mono);

            let segments = writer.segments.clone();
            let confirm = Some(writer.durability.medium);
            let tail = HistoryTail {
                chain: self.me.clone(),
                before: self.tail.last_recovered,
                segments,
                confirm,
                last: false,
            };
            self.facts.push(Fact::Send { to: to.clone(), message: HistoryMessage::HistoryTail(tail) });
        }
    }

    /// Records a replica's confirmation that it holds segments of the own tail.
    pub(super) fn on_confirmed(&mut self, cx: &mut Cx<'_>, from: &NodeId, confirm: &HistoryConfirm) {
        for writer in self.writers.waiting.values_mut().filter(|writer| writer.durability.medium <= confirm.medium) {
            for segment in writer.segments.iter().filter(|segment| confirm.positions.contains(&segment.position)) {
                writer.confirmed.entry(from.clone()).or_default().insert(segment.position);
            }
        }
        self.answer_writers(cx);
    }

    /// Number of replicas whose confirmation is worth waiting for.
    fn copies_possible(&self) -> usize {
        let confirming = self.replicas().filter(|replica| self.writers.confirming.contains(*replica)).count();
        confirming + self.writers.absent.min(COPIES - self.replicas().count())
    }

    /// Answers the writes that have reached their durability, and writes the own tail if a waiting write needs that.
    pub(super) fn answer_writers(&mut self, cx: &mut Cx<'_>) {
        if self.writers.waiting.is_empty() {
            return;
        }

        let possible = self.copies_possible();
        let durable = self.storing.durable;
        let mut needed_on_disk = TailPosition::default();
        let finished = self.writers.waiting.extract_if(.., |_, writer| {
            // With too few replicas, the own disk must have the write.
            writer.durability.own_disk |= writer.copies().max(possible) < writer.durability.copies;
            if writer.durability.own_disk && writer.last > durable {
                needed_on_disk = needed_on_disk.max(writer.last);
                return false;
            }
            writer.copies() >= writer.durability.copies.min(possible)
        });
        for (request, writer) in finished {
            let has_copies = !writer.durability.own_disk && writer.copies() >= writer.durability.copies;
            debug_assert!(
                has_copies || writer.last <= durable,
                "a safe write is on the own disk, or on enough replicas"
            );
            self.facts.push(Fact::Durable { request, outcome: Ok(()) });
        }

        if self.writers.waiting.is_empty() {
            self.writers.due = Mono::NEVER;
        }
        if needed_on_disk > self.storing.requested {
            self.store_own_tail(cx, None);
        }
    }

    /// Fails the writes that need the local disk, after a write to it has failed.
    pub(super) fn refuse_writers(&mut self, why: &str) {
        let durable = self.storing.durable;
        let failed =
            self.writers.waiting.extract_if(.., |_, writer| writer.durability.own_disk && writer.last > durable);
        self.facts.extend(failed.map(|(request, _)| Fact::Durable { request, outcome: Err(why.to_owned()) }));
    }
}
