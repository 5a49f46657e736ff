//! Probes: how long an entry takes to each gateway, without comparing clocks (E1 to E6).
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
use crate::id::{LinkId, NodeId, RegionId, RequestId};
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::message::probe::{Arrival, ProbeAnswer};
use crate::interface::message::{GossipMessage, Message};
use crate::interface::params::Params;
use crate::time::Mono;
use crate::vec_map::VecMap;

use requests::Requests;

/// Longest time for which a probe is answered.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(180);
/// Answers are collected for this long: they share messages, and do not compete with the probe that is still spreading.
const COLLECT: Duration = Duration::from_millis(25);
/// Maximum number of tracked probes, over all origins. Further ones are not answered.
const PROBES_MAX: usize = 4096;
/// Maximum number of arrivals per message.
const ARRIVALS_PER_MESSAGE: usize = 256;
/// Maximum number of arrivals accepted per probe.
const ARRIVALS_PER_PROBE: usize = 16_384;

/// The probes that are under way at one gateway.
pub(crate) struct Probes {
    me: NodeId,
    region: RegionId,
    /// By origin and stamp.
    seen: BTreeMap<(NodeId, Hlc), ProbeState>,
    requests: Requests,
    /// True if the entries that are being merged came in a repair.
    in_repair: bool,
    /// Nothing in `seen` is due before this.
    due: Mono,
}

/// A probe that this gateway has got or written.
struct ProbeState {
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

/// A probe on one link.
struct Hop {
    sent: Mono,
    /// Measured on the first response and then reused, so that all times downstream of a link are consistent.
    round_trip_us: Option<u64>,
}

impl Probes {
    /// Starts without any probes.
    pub(crate) fn new(params: &Params) -> Self {
        let me = params.node.clone();
        let region = params.region.clone();
        Self { me, region, seen: BTreeMap::new(), requests: Requests::default(), in_repair: false, due: Mono::NEVER }
    }

    /// Whether a client may start a probe now, and wait for this many gateways (E6).
    pub(crate) fn admit(&mut self, now: Mono, awaited: usize) -> Result<(), RefusedCommand> {
        if self.seen.len() < PROBES_MAX && self.requests.admit(now, awaited) {
            Ok(())
        } else {
            Err(RefusedCommand::TooManyProbes)
        }
    }

    /// This gateway has written a probe. The client is answered when all `awaited` have answered, or after `timeout`.
    pub(crate) fn on_written(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        stamp: Hlc,
        timeout: Duration,
        awaited: Vec<NodeId>,
    ) {
        let seen = ProbeState::new(cx.now.mono, timeout, None);
        self.requests.open(request, stamp, (seen.received_at, seen.until), awaited);
        self.requests.on_arrivals(cx, stamp, seen.received_at, vec![self.own_arrival(&self.me, stamp)]);
        self.remember(self.me.clone(), stamp, seen);
    }

    /// This message is handled next, and may bring probes.
    pub(crate) fn on_gossip(&mut self, message: &GossipMessage) {
        self.in_repair = matches!(message, GossipMessage::StateUpdate(_));
    }

    /// A probe of another gateway came on `link` (E2).
    pub(crate) fn on_received(&mut self, now: Mono, link: LinkId, origin: &NodeId, stamp: Hlc, timeout: Duration) {
        if self.seen.len() < PROBES_MAX {
            let unsent = vec![self.own_arrival(origin, stamp)];
            let seen = ProbeState {
                by_repair: self.in_repair,
                unsent,
                send_due: now + COLLECT,
                ..ProbeState::new(now, timeout, Some(link))
            };
            self.remember(origin.clone(), stamp, seen);
        }
    }

    fn remember(&mut self, origin: NodeId, stamp: Hlc, seen: ProbeState) {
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

    /// A message is sent. Notes the probes in it.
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
        for keyed in entries.iter().filter(|keyed| keyed.channel.as_str() == system::PROBE) {
            if let Some(seen) = self.seen.get_mut(&(keyed.origin.clone(), keyed.stamp)) {
                // A link keeps the order, so the first copy is the one that is answered.
                seen.hops.entry((link, by_repair)).or_insert(Hop { sent: now, round_trip_us: None });
            }
        }
    }

    /// An answer of `peer` came on `link`. It counts only if the probe was sent there (E3).
    pub(crate) fn on_answer(&mut self, cx: &mut Cx<'_>, link: LinkId, peer: &NodeId, answer: ProbeAnswer) {
        let ProbeAnswer { origin, stamp, by_repair, held_us, mut arrivals } = answer;
        let Some(seen) = self.seen.get_mut(&(origin, stamp)) else { return };
        let Some(hop) = seen.hops.get_mut(&(link, by_repair)) else { return };

        let now = cx.now.mono;
        let round_trip_us = *hop.round_trip_us.get_or_insert(micros(hop.sent, now).saturating_sub(held_us));
        let waited_us = micros(seen.received_at, hop.sent);
        let one_way_us = round_trip_us.div_ceil(2);

        arrivals.truncate(ARRIVALS_PER_PROBE - seen.taken);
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

    /// When to call [`Probes::on_deadline`] next.
    pub(crate) fn deadline(&self) -> Mono {
        self.due
    }

    /// Forgets old probes, and answers clients whose time is over. Returns the answers that are due, with their links.
    pub(crate) fn on_deadline(&mut self, cx: &mut Cx<'_>) -> Vec<(LinkId, ProbeAnswer)> {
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
                        ProbeAnswer { origin: origin.clone(), stamp: *stamp, by_repair, held_us, arrivals },
                    ));
                }
                seen.send_due = Mono::NEVER;
            }
            now < seen.until
        });

        self.due = self.seen.values().map(ProbeState::due).min().unwrap_or(Mono::NEVER);
        answers
    }

    /// Number of probes that are remembered.
    pub(crate) fn under_way(&self) -> usize {
        self.seen.len()
    }
}

impl ProbeState {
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
