//! The overlay: which links a node makes, keeps and gives up (rules O1 to O13 of the protocol page).
//!
//! It knows the other nodes ([`members`]), the links in use ([`links`]) and the dials under way ([`dials`]). It does
//! not know what the links carry.
//!
//! - [`degree`]: how many neighbours a node has, and which.
//! - [`reach`]: nodes that must be reached, and lost and dead ones that are tried again.
//! - [`optional`]: nodes that may be behind NAT, and are linked if that is possible.
//! - [`founders`]: which of the links stay by which the cluster was founded.
//! - [`hub`]: the one link of a metered region.
//! - [`last_seen`] and [`unmentioned`]: addresses of earlier neighbours, for a node that comes back when its bootstrap
//!   addresses do not answer.
//!
//! Invariants: a node gives up neither a pinned link nor its only one. The number of dials under way is bounded.
//! Nothing here goes through all members.

mod members;
mod links;
mod dials;
mod last_seen;
mod unmentioned;
mod reach;
mod optional;
mod degree;
mod founders;
mod hub;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::gossip::overlay::dials::{Dials, Retry};
use crate::cluster::gossip::overlay::founders::Founders;
use crate::cluster::gossip::overlay::hub::Hubs;
use crate::cluster::gossip::overlay::last_seen::LastSeen;
use crate::cluster::gossip::overlay::links::{Links, Neighbour};
use crate::cluster::gossip::overlay::members::{Members, Membership};
use crate::cluster::gossip::overlay::optional::OptionalNodes;
use crate::cluster::gossip::overlay::unmentioned::Unmentioned;
use crate::cluster::session::Peer;
use crate::data::system::Addr;
use crate::interface::cx::Cx;
use crate::interface::params::Params;
use crate::interface::view::Liveness;
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

pub(crate) use hub::HubGateway;

/// Time between rounds that correct the number of neighbours. Others dial us as well, and need this time to do so.
const SETTLE: Duration = Duration::from_secs(1);
/// A lost neighbour that accepts a connection and drops it is dialed again after these times.
const REDIAL_DELAYS: [Duration; 3] = [Duration::from_millis(10), Duration::from_millis(40), Duration::from_millis(160)];
/// How long a temporary link is kept.
const WANTED_FOR: Duration = Duration::from_secs(10);

/// All links of this node, and the nodes to which it could make others.
#[derive(Debug)]
pub(super) struct Overlay {
    params: Params,
    members: Members,
    links: Links,
    dials: Dials,
    bootstrap: VecMap<Addr, Contact>,
    founders: Founders,
    last_seen: LastSeen,
    unmentioned: Unmentioned,
    /// Set while our region is metered.
    hubs: Option<Hubs>,
    /// Nodes to which a direct link is kept (O6).
    pinned: BTreeSet<NodeId>,
    /// Nodes that count as pinned, except that they are rarely dialed (B2).
    optional: OptionalNodes,
    /// Nodes to which a temporary link is made (O7), and until when it is needed.
    wanted: BTreeMap<NodeId, Mono>,
    /// Regions with which ours has a border link (B5).
    bordered_regions: VecSet<RegionId>,
    /// Needed cross-region links are not released before this time, since there may be no replacements.
    remote_hold_until: Mono,
    /// When a member of another region is picked next. Failed dials back off, since outbound-only sites stay
    /// unreachable.
    far_retry: Retry,
    /// When nodes that must be reached are dialed again.
    retries: BTreeMap<NodeId, Retry>,
    /// When a link to each peer last broke within [`SETTLE`] of its start. Only recent breaks are kept.
    early_breaks: BTreeMap<NodeId, Mono>,
    /// Deaths in our region since the last check for members that nobody watches (O12).
    deaths: usize,
    /// When that check is due, if there were any.
    poll_due: Mono,
    /// Temporary links that have become permanent.
    made_permanent: Vec<LinkId>,
    /// Neighbours whose links broke. They are dialed to learn whether they are gone or only the link (O3).
    lost: Vec<Lost>,
    votes: bool,
    /// True for an observer while a voter of its region runs, and so keeps the links to other regions (O6).
    relies_on_voters: bool,
    /// True for a first voter until it belongs to a cluster.
    founding: bool,
    /// True once a link has been in use.
    met: bool,
    contact_due: Mono,
    pick_due: Mono,
    settle_due: Mono,
    dead_due: Mono,
    swap_due: Mono,
    due: Mono,
}

/// A neighbour whose link broke.
#[derive(Debug)]
struct Lost {
    node: NodeId,
    /// When it is dialed.
    due: Mono,
    /// Number of dials since then.
    tries: usize,
}

/// A bootstrap address.
#[derive(Debug, Default)]
struct Contact {
    /// The node that answered there last, and its region.
    node: Option<NodeId>,
    region: Option<RegionId>,
    retry: Retry,
}

impl Overlay {
    /// Starts with the bootstrap addresses and those where members were last seen before this start.
    pub(super) fn new(params: &Params, last_seen: BTreeMap<NodeId, Addr>) -> Self {
        let bootstrap = params.bootstrap.iter().filter(|addr| **addr != params.addr);
        Self {
            params: params.clone(),
            members: Members::default(),
            links: Links::default(),
            dials: Dials::new(params.addr.clone()),
            bootstrap: bootstrap.map(|addr| (addr.clone(), Contact::default())).collect(),
            founders: Founders::new(params),
            unmentioned: Unmentioned::new(&last_seen),
            last_seen: LastSeen::recover(last_seen),
            pinned: BTreeSet::new(),
            optional: OptionalNodes::new(),
            wanted: BTreeMap::new(),
            bordered_regions: VecSet::new(),
            remote_hold_until: Mono::ZERO,
            hubs: None,
            far_retry: Retry::default(),
            retries: BTreeMap::new(),
            early_breaks: BTreeMap::new(),
            deaths: 0,
            poll_due: Mono::NEVER,
            made_permanent: Vec::new(),
            lost: Vec::new(),
            votes: false,
            relies_on_voters: false,
            founding: params.initial_voters.values().flatten().any(|node| *node == params.node),
            met: false,
            contact_due: Mono::ZERO,
            pick_due: Mono::ZERO,
            settle_due: Mono::ZERO,
            dead_due: Mono::ZERO,
            swap_due: Mono::NEVER,
            due: Mono::ZERO,
        }
    }

    /// A link is ready for use. Returns false if both ends give it up at once, since it was needed only to found the
    /// cluster (O8).
    pub(super) fn on_link_up(&mut self, cx: &mut Cx<'_>, peer: &Peer) -> bool {
        if !self.met {
            self.met = true;
            self.unmentioned.on_met(cx.now.mono);
        }

        let foreign = peer.region != self.params.region;
        for addr in peer.dialed.iter().chain([&peer.addr]) {
            if let Some(contact) = self.bootstrap.get_mut(addr) {
                let region = Some(peer.region.clone());
                *contact = Contact { node: Some(peer.node.clone()), region, retry: Retry::default() };
            }
        }
        self.retries.remove(&peer.node);
        self.reset_attempts(cx.now.mono, &peer.node);
        self.record_addr(&peer.node, &peer.addr, foreign);

        let neighbour = Neighbour {
            node: peer.node.clone(),
            addr: peer.addr.clone(),
            region: peer.region.clone(),
            foreign,
            ours: peer.dialed.is_some(),
            up: cx.now.mono,
            requested_at: Mono::ZERO,
            temporary: false,
            is_closing: false,
            uplink: false,
            is_unanswered: false,
        };
        self.links.insert(peer.link, neighbour);
        let wanted = self.wanted.contains_key(&peer.node) && !self.is_pinned(&peer.node);
        if wanted && self.is_spare(peer.link) {
            self.on_temporary(peer.link);
        }

        self.note_seen(&peer.node);
        if self.swap_due == Mono::NEVER {
            self.postpone_swap(cx);
        }
        self.due = Mono::ZERO;

        let stays = !peer.founding || !foreign || self.founders.stays(&self.params.node, &peer.node);
        if !stays {
            self.part(cx, peer.link);
        }
        stays
    }

    /// Marks a link as temporary: it does not count towards `overlay_degree`.
    pub(crate) fn on_temporary(&mut self, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(link) {
            neighbour.temporary = true;
            self.due = Mono::ZERO;
        }
    }

    /// Marks a link as permanent.
    pub(crate) fn on_permanent(&mut self, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(link) {
            neighbour.temporary = false;
        }
    }

    /// Takes the temporary links that have become permanent since the last call.
    pub(crate) fn take_made_permanent(&mut self) -> Vec<LinkId> {
        std::mem::take(&mut self.made_permanent)
    }

    /// True if the link is temporary.
    pub(crate) fn is_temporary(&self, link: LinkId) -> bool {
        self.links.get(link).is_some_and(|neighbour| neighbour.temporary)
    }

    /// A link is no longer in use. True if one of the two ends gave it up on purpose.
    pub(super) fn on_link_down(&mut self, cx: &mut Cx<'_>, link: LinkId) -> bool {
        let now = cx.now.mono;
        let Some(gone) = self.links.remove(link) else { return true };
        let parted = gone.requested_at > now || gone.is_closing;

        // A broken link to another region is replaced at once, whatever backoff earlier dials have caused.
        if gone.foreign && !parted {
            self.far_retry = Retry::default();
        } else if gone.foreign && gone.ours && now.since(gone.up) < SETTLE {
            // The peer declined the link because it is metered or becoming metered. It would decline an immediate
            // redial too.
            self.postpone_dials(&gone, now + SETTLE);
        }

        if !parted {
            // Avoid a tight redial loop if the link breaks immediately.
            let is_early = now.since(gone.up) < SETTLE;
            let wait = if is_early { self.params.gossip.redial_min * 2 } else { Duration::ZERO };
            self.early_breaks.retain(|_, at| now.since(*at) < SETTLE);
            if is_early && self.early_breaks.insert(gone.node.clone(), now).is_some() {
                self.lost.retain(|lost| lost.node != gone.node);
                self.postpone_dials(&gone, now + wait);
            }
            self.lost.push(Lost { node: gone.node, due: now + wait, tries: 0 });
        }

        self.due = Mono::ZERO;
        parted
    }

    /// Delays the dials to a former neighbour that is a bootstrap peer, or to which a link is required.
    fn postpone_dials(&mut self, gone: &Neighbour, until: Mono) {
        let retry = Retry::at(until);
        if self.is_kept(&gone.node) || (self.is_small() && !gone.foreign) {
            self.retries.insert(gone.node.clone(), retry);
        }
        for contact in self.bootstrap.values_mut().filter(|contact| contact.node.as_ref() == Some(&gone.node)) {
            contact.retry = retry;
        }
    }

    /// A dial succeeded. The address is not redialed while that link is open, in use or not.
    pub(super) fn on_connected(&mut self, link: LinkId, addr: &Addr) {
        self.dials.on_connected(link, addr);
        self.note_answer(addr);
    }

    /// A connection is gone. If it was dialed to a lost neighbour and never got into use, the neighbour may be dead all
    /// the same, since the port of a dying process may be closed last. So it is dialed again.
    pub(super) fn on_disconnected(&mut self, now: Mono, link: LinkId) {
        let used = self.links.get(link).is_some();
        if let Some((node, tries)) = self.dials.on_disconnected(link)
            && !used
            && let Some(wait) = REDIAL_DELAYS.get(tries)
        {
            self.lost.push(Lost { node, due: now + *wait, tries: tries + 1 });
        }
        self.due = Mono::ZERO;
    }

    /// A dial failed. Returns the member that was dialed, if it still has this address, and when the dial began.
    pub(super) fn on_dial_failed(&mut self, cx: &mut Cx<'_>, addr: &Addr) -> Option<(NodeId, Mono)> {
        let (node, since) = self.dials.on_failed(addr)?;
        let wait = cx.rng.between(self.params.gossip.redial_min / 2, self.params.gossip.redial_min * 3 / 2);
        self.pick_due = self.pick_due.max(cx.now.mono + wait);
        self.due = Mono::ZERO;

        // A failure at an address that the member has left says nothing about the member.
        let node = node.filter(|node| self.members.get(node).is_some_and(|known| known.addr == *addr));
        if node.as_ref().and_then(|node| self.members.get(node)).is_some_and(|member| member.foreign) {
            // That region may only dial out, so the links that we have could be hard to replace.
            self.remote_hold_until = cx.now.mono + degree::REMOTE_HOLD;
            self.far_retry.back_off(cx.now.mono, cx.rng, self.params.gossip.redial_min, degree::FAR_RETRY_MAX);
        }
        node.map(|node| (node, since))
    }

    /// This address is our own.
    pub(super) fn on_self_dialed(&mut self, addr: &Addr) {
        self.dials.on_self_dialed(addr);
    }

    /// A member published its address. `liveness` says whether it is thought to be alive.
    pub(super) fn on_member(&mut self, node: &NodeId, addr: &Addr, region: &RegionId, liveness: Option<Liveness>) {
        if *node == self.params.node {
            return;
        }
        self.record_addr(node, addr, *region != self.params.region);
        if self.pinned.contains(node) {
            self.due = Mono::ZERO;
        }
        if let Some(contact) = self.bootstrap.get_mut(addr) {
            contact.node = Some(node.clone());
            contact.region = Some(region.clone());
        }
        if let Some(liveness) = liveness {
            self.on_liveness(node, liveness);
        }
    }

    fn record_addr(&mut self, node: &NodeId, addr: &Addr, foreign: bool) {
        self.unmentioned.on_mentioned(node);
        self.last_seen.on_moved(node, addr);
        // The backoff was for the former address.
        if self.members.record_addr(node, addr, foreign) {
            self.retries.remove(node);
            self.optional.entry(node.clone()).and_modify(|attempts| *attempts = Default::default());
            self.due = Mono::ZERO;
        }
    }

    /// A member's liveness has changed.
    pub(super) fn on_liveness(&mut self, node: &NodeId, liveness: Liveness) {
        let Some(known) = self.members.get(node) else { return };
        let membership = match liveness {
            // A site is never dialed, so it is in no pool from which members are drawn (M3).
            _ if known.foreign && known.metered => Membership::Nowhere,
            Liveness::Alive if known.foreign => Membership::Far,
            Liveness::Alive => Membership::Near,
            Liveness::Dead => Membership::Dead,
            Liveness::Suspect | Liveness::Left => Membership::Nowhere,
        };
        if membership != known.membership {
            self.deaths += usize::from(membership == Membership::Dead && !known.foreign);
            self.members.move_to_pool(node, membership);
            self.due = Mono::ZERO;
        }
        self.note_seen(node);
    }

    /// Records a live member's address for the next start (O10). If the list is full, a neighbour evicts a
    /// non-neighbour, a local member a remote one, and any member a dead one.
    fn note_seen(&mut self, node: &NodeId) {
        let Some(known) = self.members.get(node) else { return };
        let linked = self.links.has(node);
        if !linked && known.membership != Membership::Near && !self.is_hub(node) {
            return;
        }

        self.last_seen.note(node, &known.addr, |existing| {
            let is_dead = self.members.has_dead()
                && self.members.get(existing).is_some_and(|member| member.membership == Membership::Dead);
            if is_dead || !linked {
                return is_dead;
            }

            let is_farther = !known.foreign && self.members.get(existing).is_some_and(|member| member.foreign);
            is_farther || !self.links.has(existing)
        });
        if self.last_seen.is_changed() {
            self.due = Mono::ZERO;
        }
    }

    /// Takes the remembered addresses if it is time to write them to disk.
    pub(crate) fn take_last_seen(&mut self, now: Mono) -> Option<BTreeMap<NodeId, Addr>> {
        match self.last_seen.take_due(now) {
            Ok(addrs) => Some(addrs),
            Err(due) => {
                self.wait_for(due);
                None
            }
        }
    }

    /// A node's entries were forgotten, or are too old to be kept.
    pub(super) fn on_forgotten(&mut self, node: &NodeId) {
        self.members.forget(node);
        self.retries.remove(node);
        self.unmentioned.on_mentioned(node);
        self.last_seen.on_forgotten(node);
        if self.last_seen.is_changed() {
            self.due = Mono::ZERO;
        }
    }

    /// Keeps direct links to these nodes (O6).
    pub(super) fn pin(&mut self, nodes: BTreeSet<NodeId>) {
        if self.pinned != nodes {
            self.retries.retain(|node, _| nodes.contains(node));
            self.pinned = nodes;
            self.due = Mono::ZERO;
        }
    }

    /// Sets the regions with which ours has a border link.
    pub(super) fn set_bordered_regions(&mut self, regions: VecSet<RegionId>) {
        self.bordered_regions = regions;
        self.due = Mono::ZERO;
    }

    /// Since when there is a permanent link to a node.
    pub(super) fn linked_since(&self, node: &NodeId) -> Option<Mono> {
        let neighbour = self.links.get(self.links.to(node)?)?;
        let lasts = neighbour.is_lasting() && !neighbour.uplink;
        lasts.then_some(neighbour.up)
    }

    /// Makes a temporary link to a node, if there is none (O7).
    pub(super) fn want(&mut self, now: Mono, node: &NodeId) {
        if self.may_dial(node) && self.wanted.insert(node.clone(), now + WANTED_FOR).is_none() {
            self.due = Mono::ZERO;
        }
    }

    /// Sets whether this node votes. Voters maintain links to other regions (O6).
    pub(super) fn set_votes(&mut self, votes: bool) {
        self.votes = votes;
    }

    pub(super) fn set_relies_on_voters(&mut self, relies: bool) {
        if self.relies_on_voters != relies {
            self.relies_on_voters = relies;
            self.due = Mono::ZERO;
        }
    }

    /// Our store belongs to a cluster.
    pub(super) fn on_joined(&mut self) {
        self.founding = false;
    }

    /// Draws a live member to which there is no link, for a repair (R1): of any region, or of ours if `at_home`.
    pub(crate) fn draw_any(&self, rng: &mut Rng, at_home: bool) -> Option<NodeId> {
        let is_linked = |node: &NodeId| self.links.has(node);
        if at_home { self.members.draw(rng, false, is_linked) } else { self.members.draw_any(rng, is_linked) }
    }

    pub(crate) fn is_dead(&self, node: &NodeId) -> bool {
        self.members.get(node).is_some_and(|known| known.membership == Membership::Dead)
    }

    /// True if the node is known to be of another region.
    pub(crate) fn is_foreign(&self, node: &NodeId) -> bool {
        self.members.get(node).is_some_and(|known| known.foreign)
    }

    /// Number of known members, and of dials under way or planned.
    pub(crate) fn count_stored(&self) -> (usize, usize) {
        let waits = self.retries.len() + self.wanted.len() + self.lost.len() + self.unmentioned.len();
        (self.members.len(), self.dials.len() + waits)
    }

    /// The overlay's next deadline.
    pub(super) fn deadline(&self) -> Mono {
        self.due
    }

    /// Makes and gives up the links that are due.
    pub(super) fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        if self.due > now {
            return;
        }
        self.due = Mono::NEVER;

        self.promote_needed_links();
        self.close_expired_links(cx);
        self.redial_lost(cx);
        self.contact(cx);
        self.dial_last_seen(cx);
        self.probe_after_deaths(cx);
        self.dial_wanted(cx);
        self.dial_optional(cx);
        self.dial_hub(cx);
        self.pick(cx);
        self.try_dead(cx);

        let settled = self.settle_due <= now;
        if settled {
            self.settle_due = now + SETTLE;
        }
        self.shed(cx, settled);
        self.release_remote_links(cx);
        self.swap(cx);
    }

    fn wait_for(&mut self, at: Mono) {
        self.due = self.due.min(at);
    }
}
