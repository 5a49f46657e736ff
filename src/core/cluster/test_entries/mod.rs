//! Test entries: how long an entry takes to each gateway, without comparing clocks (E1 to E6).
//!
//! The entry `@probe` spreads by gossip like any other. This part only notes, on the monotonic clock, when it came and when
//! it left on each link, and sends answers back the way it came. [`requests`] has the clients that wait for them.
//!
//! Invariant: only differences between two readings of one gateway's clock are sent.

mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::message::test_entry::{Arrival, TestEntryAnswer};
use crate::interface::message::{GossipMessage, Message};
use crate::interface::params::Params;
use sensorctl_values::id::{LinkId, NodeId, RegionId, RequestId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

use requests::Requests;

/// Longest time for which a test entry is answered.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(180);
/// Answers are collected for this long: they share messages, and do not compete with the test entry that is still
/// spreading.
const COLLECT: Duration = Duration::from_millis(25);
/// Maximum number of tracked test entries, over all origins. Further ones are not answered.
const TEST_ENTRIES_MAX: usize = 4096;
/// Maximum number of arrivals per message.
const ARRIVALS_PER_MESSAGE: usize = 256;
/// Maximum number of arrivals accepted per test entry.
const ARRIVALS_PER_TEST_ENTRY: usize = 16_384;

/// The test entries that are under way at one gateway.
pub(crate) struct TestEntries {
    me: NodeId,
    region: RegionId,
    /// By origin and stamp.
    seen: BTreeMap<(NodeId, Hlc), TestEntryState>,
    requests: Requests,
    /// True if the entries that are being merged came in a repair.
    in_repair: bool,
    /// Nothing in `seen` is due before this.
    due: Mono,
}

/// A test entry that this gateway has got or written.
struct TestEntryState {
    received_at: Mono,
    until: Mono,
    /// The link that brought it; `None` at its origin.
    parent: Option<LinkId>,
    /// True if it came in a repair.
    by_repair: bool,
    /// The links on which it was sent on, and whether that was in a repair.
    hops: VecMap<(LinkId, bool), Hop>,
    /// Arrivals that wait for the parent, and when they are sent.
    unsent: Vec<Arrival>,
    send_due: Mono,
    /// Number of arrivals taken so far.
    taken: usize,
}

/// A test entry on one link.
struct Hop {
    sent: Mono,
    /// Measured on the first response and then reused, so that all times downstream of a link are consistent.
    round_trip_us: Option<u64>,
}

impl TestEntries {
    /// Starts without any test entries.
    pub(crate) fn new(params: &Params) -> Self {
        let me = params.node.clone();
        let region = params.region.clone();
        Self { me, region, seen: BTreeMap::new(), requests: Requests::default(), in_repair: false, due: Mono::NEVER }
    }

    /// Whether a client may start a test entry now, and wait for this many gateways (E6).
    pub(crate) fn admit(&mut self, now: Mono, awaited: usize) -> Result<(), RefusedCommand> {
        if self.seen.len() < TEST_ENTRIES_MAX && self.requests.admit(now, awaited) {
            Ok(())
        } else {
            Err(RefusedCommand::TooManyTestEntries)
        }
    }

    /// This gateway has written a test entry. The client is answered when all `awaited` have answered, or after
    /// `timeout`.
    pub(crate) fn on_written(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        stamp: Hlc,
        timeout: Duration,
        awaited: Vec<NodeId>,
    ) {
        let seen = TestEntryState::new(cx.now.mono, timeout, None);
        self.requests.open(request, stamp, (seen.received_at, seen.until), awaited);
        self.requests.on_arrivals(cx, stamp, seen.received_at, vec![self.own_arrival(&self.me, stamp)]);
        self.remember(self.me.clone(), stamp, seen);
    }

    /// This message is handled next, and may bring test entries.
    pub(crate) fn on_gossip(&mut self, message: &GossipMessage) {
        self.in_repair = matches!(message, GossipMessage::StateUpdate(_));
    }

    /// A test entry of another gateway came on `link` (E2).
    pub(crate) fn on_received(&mut self, now: Mono, link: LinkId, origin: &NodeId, stamp: Hlc, timeout: Duration) {
        if self.seen.len() < TEST_ENTRIES_MAX {
            let unsent = vec![self.own_arrival(origin, stamp)];
            let seen = TestEntryState {
                by_repair: self.in_repair,
                unsent,
                send_due: now + COLLECT,
                ..TestEntryState::new(now, timeout, Some(link))
            };
            self.remember(origin.clone(), stamp, seen);
        }
    }

    fn remember(&mut self, origin: NodeId, stamp: Hlc, seen: TestEntryState) {
        self.due = self.due.min(seen.due());
        self.seen.insert((origin, stamp), seen);
    }

    fn own_arrival(&self, origin: &NodeId, stamp: Hlc) -> Arrival {
        let before = self.seen.range((origin.clone(), Hlc::ZERO)..(origin.clone(), stamp)).next_back();
        Arrival {
            node: self.me.clone(),
            region: self.region.clone(),
            from: None,
            round_trip_us: 0,
            after_us: 0,
            error_us: 0,
            repaired: false,
            previous: before.map(|((_, stamp), _)| *stamp),
        }
    }

    /// A message is sent. Notes the test entries in it.
    #[inline]
    pub(crate) fn on_sent(&mut self, now: Mono, link: LinkId, message: &Message) {
        if !self.seen.is_empty() {
            self.note_hops(now, link, message);
        }
    }

    #[inline(never)]
    fn note_hops(&mut self, now: Mono, link: LinkId, message: &Message) {
        let (entries, by_repair) = match message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => (&update.entries, false),
            Message::Gossip(GossipMessage::StateUpdate(update)) => (&update.entries, true),
            _ => return,
        };
        for keyed in entries.iter().filter(|keyed| keyed.channel.as_str() == system::TEST_ENTRY) {
            if let Some(seen) = self.seen.get_mut(&(keyed.origin.clone(), keyed.stamp)) {
                // A link keeps the order, so the first copy is the one that is answered.
                seen.hops.entry((link, by_repair)).or_insert(Hop { sent: now, round_trip_us: None });
            }
        }
    }

    /// An answer of `peer` came on `link`. It counts only if the test entry was sent there (E3).
    pub(crate) fn on_answer(&mut self, cx: &mut Cx<'_>, link: LinkId, peer: &NodeId, answer: TestEntryAnswer) {
        let TestEntryAnswer { origin, stamp, by_repair, held_us, mut arrivals } = answer;
        let Some(seen) = self.seen.get_mut(&(origin, stamp)) else { return };
        let Some(hop) = seen.hops.get_mut(&(link, by_repair)) else { return };

        let now = cx.now.mono;
        let round_trip_us = *hop.round_trip_us.get_or_insert(micros(hop.sent, now).saturating_sub(held_us));
        let waited_us = micros(seen.received_at, hop.sent);
        let one_way_us = round_trip_us.div_ceil(2);

        arrivals.truncate(ARRIVALS_PER_TEST_ENTRY - seen.taken);
        seen.taken += arrivals.len();
        for arrival in &mut arrivals {
            if arrival.node == *peer {
                arrival.from = Some(self.me.clone());
                arrival.round_trip_us = round_trip_us;
            }
            arrival.after_us = arrival.after_us.saturating_add(waited_us + one_way_us);
            arrival.error_us = arrival.error_us.saturating_add(one_way_us);
            arrival.repaired |= by_repair;
        }

        if seen.parent.is_none() {
            return self.requests.on_arrivals(cx, stamp, seen.received_at, arrivals);
        }
        seen.unsent.append(&mut arrivals);
        seen.send_due = seen.send_due.min(now + COLLECT);
        self.due = self.due.min(seen.send_due);
    }

    /// When to call [`TestEntries::on_deadline`] next.
    pub(crate) fn deadline(&self) -> Mono {
        self.due
    }

    /// Forgets old test entries, and answers clients whose time is over. Returns the answers that are due, with their
    /// links.
    pub(crate) fn on_deadline(&mut self, cx: &mut Cx<'_>) -> Vec<(LinkId, TestEntryAnswer)> {
        let now = cx.now.mono;
        let mut answers = Vec::new();
        if now < self.due {
            return answers;
        }

        self.requests.expire(cx);
        self.seen.retain(|(origin, stamp), seen| {
            if seen.send_due <= now
                && let Some(link) = seen.parent
            {
                let by_repair = seen.by_repair;
                let held_us = micros(seen.received_at, now);
                for part in std::mem::take(&mut seen.unsent).chunks(ARRIVALS_PER_MESSAGE) {
                    let arrivals = part.to_vec();
                    answers.push((
                        link,
                        TestEntryAnswer { origin: origin.clone(), stamp: *stamp, by_repair, held_us, arrivals },
                    ));
                }
                seen.send_due = Mono::NEVER;
            }
            now < seen.until
        });

        self.due = self.seen.values().map(TestEntryState::due).min().unwrap_or(Mono::NEVER);
        answers
    }

    /// Number of test entries that are remembered.
    pub(crate) fn under_way(&self) -> usize {
        self.seen.len()
    }
}

impl TestEntryState {
    fn new(now: Mono, timeout: Duration, parent: Option<LinkId>) -> Self {
        let until = now + timeout.min(TIMEOUT_MAX);
        Self {
            received_at: now,
            until,
            parent,
            by_repair: false,
            hops: VecMap::new(),
            unsent: Vec::new(),
            send_due: Mono::NEVER,
            taken: 0,
        }
    }

    fn due(&self) -> Mono {
        self.until.min(self.send_due)
    }
}

fn micros(earlier: Mono, later: Mono) -> u64 {
    later.as_micros().saturating_sub(earlier.as_micros())
}
