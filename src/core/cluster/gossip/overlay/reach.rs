//! Nodes that must be reached: bootstrap addresses, pinned nodes, ends of temporary links, everyone in a small region,
//! lost neighbours, and now and then a dead member.

use crate::cluster::gossip::overlay::members::Membership;
use crate::cluster::gossip::overlay::{Contact, Overlay, SETTLE, WANTED_FOR};
use crate::data::system::Addr;
use crate::interface::cx::Cx;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// A node that founds no cluster dials this many bootstrap addresses at a time (O9).
pub(super) const FIRST_AT_ONCE: usize = 8;
/// Bootstrap addresses get this many times `redial_min` to answer before more are dialed.
const FIRST_WAIT: u32 = 5;
/// With this many deaths in a second, a member may have lost all neighbours that monitored it.
const DEATH_BURST: usize = 2;
/// For each death this many members are checked, counting all nodes of the region together.
const PROBES_PER_DEATH: f64 = 16.0;
/// A node tries to reach at most this many suspects at a time. In a partition, every node of one side would otherwise
/// dial every node of the other. One link that works brings the refutations of all.
pub(super) const SUSPECTS_AT_ONCE: usize = 16;

impl Overlay {
    /// Makes a temporary link to a suspect (L3), unless too many others have not answered yet.
    pub(crate) fn probe_suspect(&mut self, now: Mono, node: &NodeId) {
        let is_unreached = |wanted: &&NodeId| {
            let membership = self.members.get(wanted).map(|known| known.membership);
            matches!(membership, Some(Membership::Nowhere | Membership::Dead)) && !self.links.has(wanted)
        };

        if self.wanted.keys().filter(is_unreached).count() < SUSPECTS_AT_ONCE {
            self.want(now, node);
        }
    }

    /// Dials neighbours whose links broke, to learn whether they are gone or only the link (O3).
    pub(super) fn redial_lost(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        for lost in std::mem::take(&mut self.lost) {
            if self.links.has(&lost.node) || !self.may_dial_again(&lost.node) {
                continue;
            }
            if lost.due > now {
                self.wait_for(lost.due);
                self.lost.push(lost);
            } else if let Some(addr) = self.members.addr(&lost.node).filter(|addr| !self.is_busy(addr)) {
                self.dials.dial_lost(cx, addr, lost.node, lost.tries);
            }
        }
    }

    /// Dials bootstrap addresses: all until the first peer has been met, later only those whose node is not known to be
    /// alive. A founder must meet all of them. For others one answer is enough, so they dial a few at a time (O9).
    pub(super) fn contact(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let least = self.params.gossip.redial_min;
        let most = self.params.gossip.redial_max;
        let has_remote_link = self.links.iter().any(|(_, n)| n.foreign);

        let mut next = Mono::NEVER;
        let mut due: Vec<(Addr, Option<NodeId>)> = Vec::new();
        for (addr, contact) in &self.bootstrap {
            if !self.needs_contact(addr, contact, has_remote_link) || self.is_busy(addr) {
                continue;
            }
            if contact.retry.due <= now {
                due.push((addr.clone(), contact.node.clone()))
            } else {
                next = next.min(contact.retry.due);
            }
        }
        self.wait_for(next);

        if !self.founding && self.bootstrap.len() > FIRST_AT_ONCE && !due.is_empty() {
            if self.contact_due > now {
                return self.wait_for(self.contact_due);
            }
            self.contact_due = now + least * FIRST_WAIT;
            self.wait_for(self.contact_due);
            // Contacts that answered and have no cluster yet still count as under way.
            let under_way = self.dials.pending(|link| self.links.get(link).is_some());
            cx.rng.shuffle(&mut due);
            due.truncate(FIRST_AT_ONCE.saturating_sub(under_way));
        }

        for (addr, node) in due {
            let Some(contact) = self.bootstrap.get_mut(&addr) else { continue };
            contact.retry.back_off(now, cx.rng, least, most);
            self.dials.dial(cx, addr, node);
        }
    }

    /// True if a bootstrap address is worth a dial.
    fn needs_contact(&self, addr: &Addr, contact: &Contact, has_remote_link: bool) -> bool {
        if !self.met {
            return true;
        }

        match contact.node.as_ref().and_then(|node| self.members.get(node)) {
            // A site is never dialed: it pays for its traffic, and dials its hub itself (M3).
            Some(known) if known.foreign && known.metered => false,
            known if self.is_metered() && known.is_none_or(|known| known.foreign) => {
                // A link to another site or to an outpost would be closed at once, and could displace the link to a hub.
                let peer = contact.node.as_ref().zip(contact.region.as_ref());
                let is_usable = peer.is_none_or(|(node, region)| {
                    *region == self.params.region || self.may_be_hub(node, region, Some(addr))
                });
                self.lacks_uplink() && is_usable
            }
            // The voters keep the links to other regions, so an observer dials there only if it is alone.
            Some(known) if known.foreign && self.relies_on_voters => self.links.is_empty(),
            // Behind NAT these addresses are the only way to the other regions, once the voters that had links are gone.
            Some(known) if known.foreign && !self.founding && !has_remote_link => true,
            Some(known) => self.links.is_empty() || matches!(known.membership, Membership::Dead | Membership::Nowhere),
            None => true,
        }
    }

    /// Dials remembered members that no peer has mentioned yet (O10).
    pub(super) fn dial_last_seen(&mut self, cx: &mut Cx<'_>) {
        if self.hubs.is_some() && self.met && !self.lacks_uplink() {
            return;
        }
        let is_busy = |addr: &Addr| self.dials.is_busy(addr) || self.links.has_addr(addr);
        let (sought, due) = self.unmentioned.take_due(cx.now.mono, cx.rng, &self.params, is_busy);
        for (node, addr) in sought {
            self.dials.dial(cx, addr, Some(node));
        }
        self.wait_for(due);
    }

    /// After several deaths in a second, opens temporary links to random members (O12). A node that only the dead ones
    /// monitored may have died too.
    pub(super) fn probe_after_deaths(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        if self.deaths == 0 {
            return;
        }
        if self.poll_due == Mono::NEVER {
            self.poll_due = now + SETTLE;
        }
        if self.poll_due > now {
            return self.wait_for(self.poll_due);
        }

        self.poll_due = Mono::NEVER;
        let deaths = std::mem::take(&mut self.deaths);
        // One death leaves a member its other neighbours, and in a full mesh everybody watches everybody.
        if deaths < DEATH_BURST || self.is_small() {
            return;
        }
        let share = PROBES_PER_DEATH / self.members.near().len() as f64;
        for _ in 0..deaths {
            if self.wanted.len() < self.params.gossip.overlay_degree
                && cx.rng.chance(share)
                && let Some(node) = self.members.draw(cx.rng, false, |node| self.links.has(node))
            {
                self.wanted.insert(node, now + WANTED_FOR);
            }
        }
    }

    /// Dials pinned nodes, those that need a temporary link, and in a small region everyone.
    pub(super) fn dial_wanted(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let least = self.params.gossip.redial_min;
        let most = self.params.gossip.redial_max;
        let everyone = if self.is_small() { self.members.near() } else { &[] };
        let must = self.pinned.iter().chain(self.wanted.keys()).chain(everyone);
        let missing: Vec<NodeId> = must.filter(|node| !self.links.has(node) && self.may_dial(node)).cloned().collect();

        for node in missing {
            let Some(addr) = self.members.addr(&node) else { continue };
            if self.is_busy(&addr) {
                continue;
            }
            let retry = self.retries.entry(node.clone()).or_default();
            if retry.due <= now {
                retry.back_off(now, cx.rng, least, most);
                self.dials.dial(cx, addr, Some(node.clone()));
            }
            let due = retry.due;
            self.wait_for(due);
        }
    }

    /// Dials a dead member now and then, so that the halves of a split network find each other again (O11).
    pub(super) fn try_dead(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        if !self.members.has_dead() {
            return;
        }
        if self.dead_due <= now {
            // Only voters keep links to other regions, so an observer skips a dead member there.
            let node = self.members.draw_dead(cx.rng);
            if let Some(node) = node
                && (self.votes || self.members.get(&node).is_some_and(|known| !known.foreign))
            {
                self.dial_member(cx, &node);
            }
            let interval = self.params.gossip.redial_max / 2;
            self.dead_due = now + cx.rng.between(interval / 2, interval * 3 / 2);
        }
        self.wait_for(self.dead_due);
    }

    pub(super) fn dial_member(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        let Some(addr) = self.members.addr(node) else { return };
        if !self.links.has(node) && !self.is_busy(&addr) && self.may_dial(node) {
            self.dials.dial(cx, addr, Some(node.clone()));
        }
    }

    /// True for our own address, and for one that is being dialed or linked already.
    pub(super) fn is_busy(&self, addr: &Addr) -> bool {
        self.dials.is_busy(addr) || self.links.has_addr(addr)
    }
}
