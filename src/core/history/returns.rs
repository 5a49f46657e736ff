//! Returns lost segments to their gateway, so that its chain and its query results are complete again. The replica adopts
//! into its own chain those that the gateway does not take back: it is gone, keeps no history, does not confirm them in
//! time, or accepts none from an outpost.
//!
//! Invariant: a chain takes a segment only if it has none with the same identity. Of two samples for the same time, the
//! one that was written later still wins afterwards.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::history::{Fact, History, MESSAGE_BYTES};
use crate::interface::cx::Cx;
use crate::interface::keeping::{Segment, TailPosition};
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryConfirm, HistoryReturn, Medium};
use sensorctl_series::{Sample, Series, Source};
use sensorctl_values::id::{ChainId, Channel, NodeId};
use sensorctl_values::time::{Mono, Wall};

/// Segments that their gateway has not confirmed are sent again after this time.
const RESEND_INTERVAL: Duration = Duration::from_secs(3);
/// Segments are adopted after this time if their gateway is not a recipient. The delay lets a gateway that has just
/// started become known.
const ADOPT_UNKNOWN_AFTER: Duration = Duration::from_secs(6);
/// Segments are adopted after this time in any case.
const ADOPT_AFTER: Duration = Duration::from_secs(60);
/// Bytes of the newest corrections that stay in memory after they are sealed.
const CORRECTION_BYTES_MAX: usize = 1 << 20;

/// Segments being returned to their gateways.
#[derive(Debug)]
pub(super) struct Returns {
    chains: BTreeMap<ChainId, PendingReturn>,
    /// The newest own segments with corrections, which may be sealed before the readings that they correct return.
    corrections: VecDeque<Arc<Segment>>,
    /// When segments are next sent or adopted.
    pub due: Mono,
    /// The gateways that take their segments back from this one.
    recipients: BTreeSet<NodeId>,
}

/// The segments of one chain that their gateway has not confirmed yet.
#[derive(Debug)]
struct PendingReturn {
    segments: BTreeMap<TailPosition, Arc<Segment>>,
    since: Mono,
    /// The position of the first segment in the last message, and when that message was sent.
    sent: Option<(TailPosition, Mono)>,
    /// True if all these segments have been adopted. They are still offered, so that their gateway's chain becomes
    /// complete.
    is_adopted: bool,
}

impl Default for Returns {
    fn default() -> Self {
        Self { chains: BTreeMap::new(), corrections: VecDeque::new(), due: Mono::NEVER, recipients: BTreeSet::new() }
    }
}

impl Returns {
    /// True while segments of `chain` wait to be returned.
    pub(super) fn has(&self, chain: &ChainId) -> bool {
        self.chains.contains_key(chain)
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = (&ChainId, &Arc<Segment>)> {
        self.chains.iter().flat_map(|(chain, pending)| pending.segments.values().map(move |segment| (chain, segment)))
    }

    /// The chains with segments that are neither taken back nor adopted yet, each with the oldest incarnation of those.
    pub(super) fn unadopted(&self) -> impl Iterator<Item = (&ChainId, Hlc)> {
        let unadopted = self.chains.iter().filter(|(_, pending)| !pending.is_adopted);
        unadopted.filter_map(|(chain, pending)| Some((chain, pending.segments.keys().next()?.incarnation)))
    }

    /// Queues those of `segments` that have samples for their return.
    pub(super) fn add(&mut self, now: Mono, chain: &ChainId, segments: &[Arc<Segment>]) {
        for segment in segments.iter().filter(|segment| sensorctl_series::count(&segment.samples) > 0) {
            let pending = self.chains.entry(chain.clone()).or_insert(PendingReturn {
                segments: BTreeMap::new(),
                since: now,
                sent: None,
                is_adopted: false,
            });
            let is_new = pending.segments.insert(segment.position, Arc::clone(segment)).is_none();
            pending.is_adopted &= !is_new;
            self.due = Mono::ZERO;
        }
    }
}

impl History {
    /// Sets the gateways to which lost segments are returned. The segments of all other gateways are adopted.
    pub(crate) fn set_return_recipients(&mut self, recipients: BTreeSet<NodeId>) {
        self.returns.recipients = recipients;
    }

    /// Sends each gateway one message with the oldest of the segments that it has lost.
    pub(super) fn return_segments(&mut self, cx: &mut Cx<'_>) {
        if self.has_begun {
            self.adopt_overdue_segments(cx);
        }
        self.returns.due = if self.returns.chains.is_empty() { Mono::NEVER } else { cx.now.mono + RESEND_INTERVAL };

        for (chain, pending) in &mut self.returns.chains {
            let node = &chain.node;
            let can_take = *node != self.me.node && self.live_ring.has(node) && self.returns.recipients.contains(node);
            let first = pending.segments.keys().next().copied();
            let is_on_its_way = pending
                .sent
                .is_some_and(|(position, at)| Some(position) == first && cx.congestion.delays(cx.now.mono, node, at));
            if !can_take || is_on_its_way {
                continue;
            }
            pending.sent = first.map(|position| (position, cx.now.mono));

            let mut bytes = 0;
            let fitting = pending.segments.values().take_while(|segment| {
                let fits = bytes < MESSAGE_BYTES;
                bytes += segment.samples.len();
                fits
            });
            let segments = fitting.cloned().collect();
            let message = HistoryMessage::HistoryReturn(HistoryReturn { chain: chain.clone(), segments });
            self.facts.push(Fact::Send { to: chain.node.clone(), message });
        }
    }

    /// Adopts the segments that their gateway has not taken back in time.
    fn adopt_overdue_segments(&mut self, cx: &mut Cx<'_>) {
        for (chain, mut pending) in std::mem::take(&mut self.returns.chains) {
            let waited = cx.now.mono.since(pending.since);
            let is_refused = !self.returns.recipients.contains(&chain.node) && waited >= ADOPT_UNKNOWN_AFTER;
            let is_final = is_refused || chain.node == self.me.node;
            if !pending.is_adopted && (is_final || waited >= ADOPT_AFTER) {
                self.take_segments(cx, &chain, pending.segments.values(), None);
                self.storing.delay_releases(&chain, self.tail.last);
                pending.is_adopted = true;
            }
            if !is_final {
                self.returns.chains.insert(chain, pending);
            }
        }
    }

    /// Appends to the own tail those `segments` of `chain` that the own chain lacks. The new segments are sent to the
    /// replicas, and to the `sender`, which is about to drop its copy.
    fn take_segments<'a>(
        &mut self,
        cx: &mut Cx<'_>,
        chain: &ChainId,
        segments: impl IntoIterator<Item = &'a Arc<Segment>>,
        sender: Option<&NodeId>,
    ) {
        self.close_and_send_segment(cx);
        let before = self.tail.last;

        let mut unsealed: BTreeSet<_> = self.tail.segments().iter().map(|segment| segment.id(self.me.store)).collect();
        let mut taken = Vec::new();
        for segment in segments {
            let id = segment.id(chain.store);
            if !self.inventory.contains(id) && unsealed.insert(id) {
                self.append_segment(cx, segment.copied_to(self.tail.last.next(), chain.store));
                taken.push(segment);
            }
        }

        // Only the gateway's own segments can override its later samples. For segments adopted from another gateway,
        // that gateway's chain takes precedence anyway.
        if chain.node == self.me.node
            && let Some(newest) = taken.iter().map(|segment| segment.id(chain.store).1).max()
        {
            for (source, samples) in self.replacing_samples(&taken, newest) {
                self.take_samples(cx, source, samples);
            }
            self.close_segment(cx);
        }

        for replica in self.replicas().chain(sender).cloned().collect::<BTreeSet<_>>() {
            self.on_tail_request(&replica, before);
        }
    }

    /// The own samples that were written after the segments `taken`, and replace samples in them. Of several samples
    /// for one time, the last in the chain counts, so these must be appended again after `taken`. `newest` is the
    /// original position of the last segment of `taken`.
    fn replacing_samples(&self, taken: &[&Arc<Segment>], newest: TailPosition) -> Series {
        let mut end = Wall::default();
        each_samples(
            taken.iter().copied(),
            |_, _| true,
            Wall::from_millis(u64::MAX),
            |_, samples| {
                end = samples.iter().map(|sample| sample.time + Duration::from_millis(1)).fold(end, Wall::max);
            },
        );

        let corrections = self.returns.corrections.iter();
        let sealed = corrections
            .filter(|segment| self.tail.segments().front().is_none_or(|first| segment.position < first.position));
        let segments = sealed.chain(self.tail.segments());
        let segments = segments.filter(|segment| segment.id(self.me.store).1 > newest);
        let mut later = Series::new();
        each_samples(
            segments,
            |node, _| *node == self.me.node,
            end,
            |source, samples| {
                later.entry(source).or_default().extend(samples);
            },
        );
        for samples in later.values_mut() {
            samples.sort_by_key(|sample| sample.time);
        }

        let mut replacements = Series::new();
        let has_later = |node: &NodeId, channel: &Channel| later.contains_key(&(node.clone(), channel.clone()));
        each_samples(taken.iter().copied(), has_later, end, |source, samples| {
            let later = &later[&source];
            for sample in samples {
                let last = later[..later.partition_point(|other| other.time <= sample.time)].last();
                if let Some(last) = last.filter(|last| last.time == sample.time && **last != sample) {
                    replacements.entry(source.clone()).or_default().push(last.clone());
                }
            }
        });
        replacements
    }

    /// Marks the samples taken after the segment `before` as a correction: keeps them in memory, and seals them soon.
    pub(crate) fn on_corrected(&mut self, cx: &mut Cx<'_>, before: TailPosition) {
        self.close_and_send_segment(cx);
        let corrections = &mut self.returns.corrections;
        corrections.extend(self.tail.segments().iter().filter(|segment| segment.position > before).cloned());
        let mut bytes: usize = corrections.iter().map(|segment| segment.samples.len()).sum();
        while let Some(oldest) = corrections.pop_front_if(|_| bytes > CORRECTION_BYTES_MAX) {
            bytes -= oldest.samples.len();
        }
        self.sealing.schedule_for_correction(cx.now.mono);
    }

    /// Takes back lost segments from a replica, and confirms them once they are on disk.
    pub(super) fn on_returned(&mut self, cx: &mut Cx<'_>, from: &NodeId, returned: HistoryReturn) {
        let HistoryReturn { chain, segments } = returned;
        if chain.node != self.me.node || !self.has_begun {
            return;
        }
        self.take_segments(cx, &chain, &segments, Some(from));
        let positions = segments.iter().map(|segment| segment.position).collect();
        self.store_own_tail(cx, Some((from.clone(), HistoryConfirm { chain, positions, medium: Medium::Disk })));
    }

    /// Drops the returned segments that their gateway has confirmed, and sends it the next ones.
    pub(super) fn on_return_confirmed(&mut self, cx: &mut Cx<'_>, confirm: &HistoryConfirm) {
        let Some(PendingReturn { segments, .. }) = self.returns.chains.get_mut(&confirm.chain) else { return };
        let before = segments.len();
        for position in &confirm.positions {
            segments.remove(position);
        }
        if segments.len() < before {
            self.returns.chains.retain(|_, pending| !pending.segments.is_empty());
            self.return_segments(cx);
        }
    }
}

/// Calls `take` with the samples before `end` of each wanted channel, segment by segment. Unreadable segments are
/// skipped, as they are by a seal.
fn each_samples<'a>(
    segments: impl Iterator<Item = &'a Arc<Segment>>,
    wanted: impl Fn(&NodeId, &Channel) -> bool,
    end: Wall,
    mut take: impl FnMut(Source, Vec<Sample>),
) {
    for segment in segments {
        let _ = sensorctl_series::each_samples(&segment.samples, &wanted, Wall::default()..end, &mut take);
    }
}
