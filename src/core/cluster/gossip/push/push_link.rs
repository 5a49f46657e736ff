//! Per-link push state: which origins each end wants from the other, and what is queued.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::gossip::push::bits::Bits;
use crate::cluster::gossip::push::outbox::Outbox;
use crate::interface::cx::Cx;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::{Graft, Prune};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

/// Minimum number of unwanted origins for the first PRUNE to list the wanted ones instead (`all_but`).
const ALL_BUT_MIN: usize = 32;
/// Minimum ratio of unwanted to wanted origins for `all_but`.
const ALL_BUT_RATIO: usize = 4;

/// A message sent this long ago has arrived.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(5);

/// What push knows of one link.
#[derive(Debug)]
pub(super) struct PushLink {
    /// The peer at the other end.
    pub node: NodeId,
    /// When the link came up.
    pub up: Mono,
    /// True if it belongs to another region.
    pub foreign: bool,
    /// True if it is the border link to that region (B3).
    pub is_border: bool,
    /// The link closes soon, and never replaces a parent.
    pub temporary: bool,
    /// Origins that the peer does not want from us.
    pub pruned: Bits,
    /// Origins that we do not want from the peer, and have asked it not to send.
    pub prune_sent: Bits,
    pub prune_sent_at: Mono,
    /// Origins that an `all_but` PRUNE may have covered: one side did not know them yet.
    prune_uncertain: Bits,
    /// When that PRUNE was decided on, and whether it is still to be sent.
    prune_all_at: Option<Mono>,
    prune_all_due: bool,
    /// Origins for which the link may be faster than the parent, although it is pruned. They wait for a retest.
    pub untested: Bits,
    /// Origins for the next GRAFT and for the next PRUNE.
    pub grafts: BTreeSet<u32>,
    pub prunes: BTreeSet<u32>,
    pub next_control: Mono,
    pub outbox: Outbox,
    /// True while a message with entries is on its way to the network.
    pub sending: bool,
    pub next_flush: Mono,
    /// Entries of others are collected until then, so that an overloaded node sends fewer messages.
    pub paused_until: Mono,
    /// False if the link was not part of the shared tree at the last check (P19).
    pub is_shared: bool,
}

impl PushLink {
    /// A new link to `node`: both ends want everything.
    pub(super) fn new(now: Mono, node: NodeId, foreign: bool) -> Self {
        Self {
            node,
            up: now,
            foreign,
            is_border: false,
            temporary: false,
            pruned: Bits::default(),
            prune_sent: Bits::default(),
            prune_sent_at: now,
            prune_uncertain: Bits::default(),
            prune_all_at: None,
            prune_all_due: false,
            untested: Bits::default(),
            grafts: BTreeSet::new(),
            prunes: BTreeSet::new(),
            next_control: Mono::ZERO,
            outbox: Outbox::default(),
            sending: false,
            next_flush: Mono::ZERO,
            paused_until: Mono::ZERO,
            is_shared: true,
        }
    }

    /// Asks the peer of a new link not to send the `unwanted` among `origins` origins, by `all_but` if that is shorter.
    pub(crate) fn prune_at_first(&mut self, now: Mono, unwanted: &[u32], origins: usize) {
        for number in unwanted {
            self.untested.set(*number);
        }

        if unwanted.len() >= ALL_BUT_MIN && origins - unwanted.len() <= unwanted.len() / ALL_BUT_RATIO {
            for number in unwanted {
                self.prune_uncertain.set(*number);
            }
            self.prune_all_at = Some(now);
            self.prune_all_due = true;
        } else {
            for number in unwanted {
                self.send_prune(*number);
            }
        }
    }

    /// A new origin has become known.
    pub(crate) fn on_origin(&mut self, number: u32) {
        if self.prune_all_at.is_some() {
            self.prune_uncertain.set(number);
        }
    }

    /// The peer sent something of an origin, so no PRUNE covers it, unless one is still on its way.
    pub(crate) fn on_carried(&mut self, now: Mono, number: u32) {
        if self.prune_all_at.is_none_or(|at| at + DELIVERY_TIME_MAX <= now) {
            self.prune_uncertain.clear(number);
        }
    }

    /// An origin is forgotten, and another one may get its number.
    pub(super) fn on_forgotten(&mut self, number: u32) {
        for bits in [&mut self.pruned, &mut self.prune_sent, &mut self.prune_uncertain, &mut self.untested] {
            bits.clear(number);
        }
        self.grafts.remove(&number);
        self.prunes.remove(&number);
    }

    /// The peer wants nothing of an origin.
    pub(super) fn prune(&mut self, number: u32, origin: &NodeId) {
        self.pruned.set(number);
        self.outbox.drop_origin(origin);
    }

    /// True if the peer does not send us an origin, or may not.
    pub(crate) fn is_pruned_by_us(&self, number: u32) -> bool {
        self.prune_sent.has(number) || self.prune_uncertain.has(number)
    }

    /// True for a permanent link within the region on which neither end sends an origin to the other.
    pub(super) fn is_independent(&self, number: u32) -> bool {
        !self.foreign && !self.temporary && self.is_pruned_by_us(number) && self.pruned.has(number)
    }

    /// Asks the peer not to send an origin, by the next PRUNE.
    pub(crate) fn send_prune(&mut self, number: u32) {
        self.prune_sent.set(number);
        self.prune_uncertain.clear(number);
        self.grafts.remove(&number);
        self.prunes.insert(number);
    }

    /// Asks the peer to send an origin again, by the next GRAFT, if a PRUNE has stopped it or may have.
    pub(crate) fn revoke_prune(&mut self, number: u32) {
        let was_uncertain = self.prune_uncertain.clear(number);
        if self.prune_sent.clear(number) || was_uncertain {
            self.prunes.remove(&number);
            self.grafts.insert(number);
        }
    }

    /// Asks the peer to send an origin if a PRUNE may have covered it by mistake.
    pub(crate) fn graft_if_uncertain(&mut self, number: u32) {
        if self.prune_uncertain.has(number) {
            self.revoke_prune(number);
        }
    }

    /// True if there is anything to send.
    pub(crate) fn has_work(&self) -> bool {
        !self.outbox.is_empty() || !self.grafts.is_empty() || self.has_prunes()
    }

    fn has_prunes(&self) -> bool {
        self.prune_all_due || !self.prunes.is_empty()
    }

    /// When GRAFT and PRUNE are due. A GRAFT goes out at once, since the origin is cut off. PRUNEs are collected.
    pub(crate) fn control_due(&self) -> Mono {
        match (self.grafts.is_empty(), self.has_prunes()) {
            (false, _) => Mono::ZERO,
            (true, true) => self.next_control,
            (true, false) => Mono::NEVER,
        }
    }

    /// When anything is due on this link.
    pub(super) fn due(&self) -> Mono {
        if self.sending || self.outbox.is_empty() {
            self.control_due()
        } else {
            self.next_flush.max(self.paused_until).min(self.control_due())
        }
    }

    /// True if entries may be sent now.
    pub(super) fn is_due(&self, now: Mono) -> bool {
        !self.sending && !self.outbox.is_empty() && self.next_flush.max(self.paused_until) <= now
    }

    /// Counts a message against a token bucket that holds `burst` messages and fills in `period`.
    pub(super) fn pace(&mut self, now: Mono, period: Duration, burst: u32) {
        let cost = period / burst;
        let when_full = Mono::ZERO + now.since(Mono::ZERO + cost * (burst - 1));
        self.next_flush = self.next_flush.max(when_full) + cost;
    }

    /// Sends GRAFT and PRUNE. Origins have numbers below `numbers`, and `name` returns the node of a number.
    pub(crate) fn send_control(
        &mut self,
        cx: &mut Cx<'_>,
        link: LinkId,
        numbers: u32,
        name: impl Fn(u32) -> Option<NodeId>,
    ) {
        if std::mem::take(&mut self.prune_all_due) {
            // The peer still sends its own entries, whatever `all_but` says.
            self.prunes.retain(|number| name(*number).as_ref() == Some(&self.node));
            let wanted = (0..numbers).filter(|number| !self.is_pruned_by_us(*number));
            let all_but = wanted.filter_map(&name).filter(|node| *node != self.node).collect();
            cx.send(link, GossipMessage::Prune(Prune { origins: Vec::new(), all_but: Some(all_but) }));
        }

        let grafted: Vec<NodeId> = std::mem::take(&mut self.grafts).into_iter().filter_map(&name).collect();
        let pruned: Vec<NodeId> = std::mem::take(&mut self.prunes).into_iter().filter_map(&name).collect();
        if !grafted.is_empty() {
            cx.send(link, GossipMessage::Graft(Graft { origins: grafted }));
        }
        if !pruned.is_empty() {
            cx.send(link, GossipMessage::Prune(Prune { origins: pruned, all_but: None }));
        }
    }
}
