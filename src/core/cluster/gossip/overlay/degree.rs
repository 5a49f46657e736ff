//! How many neighbours a node has, and which. It picks them at random (O2), asks some to leave if there are too many
//! (O4), and replaces one now and then, so that the graph stays random (O5).

use std::time::Duration;

use crate::cluster::gossip::overlay::links::Neighbour;
use crate::cluster::gossip::overlay::{Overlay, dials};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::Release;
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

/// How long a neighbour may take to give up a link after RELEASE.
const REQUESTED_FOR: Duration = Duration::from_secs(5);
/// Time until a gateway of another region is asked again.
const REMOTE_RETRY: Duration = Duration::from_secs(60);
/// A gateway that has just joined may be about to get a vote, and would then need its links to other regions.
const BOOTSTRAP_KEPT_FOR: Duration = Duration::from_secs(15);
/// On average at most this many nodes of a region replace a neighbour in one `swap_interval`. Each time all trees over
/// that link change, and a larger region has more of them.
const SWAPPING: usize = 100;

/// How long a node keeps the links to other regions that it needs, after it has failed to dial a gateway there.
pub(super) const REMOTE_HOLD: Duration = Duration::from_secs(3600);
/// Maximum backoff before picking another remote gateway, while such dials fail and some cross-region link is up.
pub(super) const FAR_RETRY_MAX: Duration = Duration::from_secs(600);

impl Overlay {
    /// A peer with too many links asks us to close this one (O4). We do, unless the link is pinned, is our last one
    /// within the region, or is a voter's last one to other regions. A voter that fails to dial some gateways of other
    /// regions keeps its target number of cross-region links.
    pub(crate) fn on_release(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let Some(asking) = self.links.get(link) else { return };
        let is_in_full_mesh = !asking.foreign && self.is_small();
        if is_in_full_mesh || self.is_kept(&asking.node) || asking.is_closing {
            return;
        }

        // Among sites that only dial out, a replacement link would go to the same hub again.
        let is_scarce = asking.foreign && asking.ours && cx.now.mono < self.remote_hold_until;
        if is_scarce && !asking.temporary && self.count(true).0 <= self.remote_links_wanted() {
            return;
        }

        let is_needed = !asking.foreign || self.votes;
        let has_substitute =
            self.links.iter().any(|(id, other)| id != link && other.foreign == asking.foreign && other.is_lasting());
        if !is_needed || has_substitute {
            self.part(cx, link);
        }
    }

    /// Closes a link on purpose.
    pub(crate) fn part(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(link) {
            neighbour.is_closing = true;
            cx.fx.push(Effect::Hangup { link });
        }
    }

    pub(super) fn is_kept(&self, node: &NodeId) -> bool {
        self.is_pinned(node) || self.wanted.contains_key(node)
    }

    pub(crate) fn is_pinned(&self, node: &NodeId) -> bool {
        self.pinned.contains(node) || self.optional.contains_key(node)
    }

    pub(crate) fn requires_link_to(&self, node: &NodeId) -> bool {
        self.pinned.contains(node)
    }

    pub(super) fn is_small(&self) -> bool {
        self.members.near().len() <= self.params.gossip.overlay_degree
    }

    /// Neighbours in our region, or in others if `foreign`, that count towards the wanted number: not pinned, not
    /// temporary, not being closed.
    fn free(&self, foreign: bool) -> impl Iterator<Item = (LinkId, &Neighbour)> {
        self.links
            .iter()
            .filter(move |(_, n)| n.foreign == foreign && n.is_lasting() && !n.uplink && !self.is_kept(&n.node))
    }

    /// Number of [`Self::free`] links to other regions that we want. Only voters keep any.
    fn remote_links_wanted(&self) -> usize {
        if !self.votes || self.hubs.is_some() {
            return 0;
        }
        // Beside a border link, the others are only spares, and pinned ones serve as well (B5).
        let bordered = self.links.iter().filter(|(_, n)| self.bordered_regions.contains(&n.region));
        let pinned = bordered.filter(|(_, n)| self.is_pinned(&n.node)).count();
        self.params.gossip.cross_links.saturating_sub(pinned)
    }

    /// Number of [`Self::free`] neighbours, and of those among them that we dialed.
    fn count(&self, foreign: bool) -> (usize, usize) {
        self.free(foreign).fold((0, 0), |(all, ours), (_, neighbour)| (all + 1, ours + usize::from(neighbour.ours)))
    }

    /// Makes a temporary link permanent if it is pinned, if it is the only one within the region, or if the region is
    /// small enough for a full mesh.
    pub(super) fn promote_needed_links(&mut self) {
        let needs_near_links = self.free(false).next().is_none() || self.is_small();
        let temporary = self.links.iter().filter(|(_, n)| n.temporary);
        let needed = temporary.filter(|(_, n)| (needs_near_links && !n.foreign) || self.is_pinned(&n.node));
        let needed: Vec<LinkId> = needed.map(|(link, _)| link).collect();

        for link in needed {
            self.on_permanent(link);
            self.made_permanent.push(link);
        }
    }

    /// Ends temporary links whose time is over, unless there are too few others.
    pub(super) fn close_expired_links(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let expired: Vec<NodeId> =
            self.wanted.iter().filter(|(_, until)| **until <= now).map(|(node, _)| node.clone()).collect();
        for node in expired {
            self.wanted.remove(&node);
            let Some(link) = self.links.to(&node) else { continue };
            // An intra-region link that has become permanent now carries trees, so it stays.
            let is_foreign = self.links.get(link).is_some_and(|neighbour| neighbour.foreign);
            if is_foreign && !self.is_temporary(link) && self.is_spare(link) && !self.is_kept(&node) {
                self.request_close(cx, link);
            }
        }

        let unneeded =
            self.links.iter().filter(|(_, n)| n.temporary && n.ours && !n.is_closing && !self.is_kept(&n.node));
        let unneeded: Vec<(LinkId, Mono)> = unneeded.map(|(link, n)| (link, n.requested_at)).collect();
        for (link, requested_at) in unneeded {
            // The peer may still need the link, so it is asked again later.
            if requested_at <= now {
                self.request_close(cx, link);
            }
            self.wait_for(if requested_at <= now { now + REQUESTED_FOR } else { requested_at });
        }

        if let Some(until) = self.wanted.values().min().copied() {
            self.wait_for(until);
        }
    }

    /// True if we dialed this link and have enough neighbours without it.
    pub(super) fn is_spare(&self, link: LinkId) -> bool {
        let Some(neighbour) = self.links.get(link) else { return false };
        let foreign = neighbour.foreign;
        let enough = if foreign { self.remote_links_wanted() } else { self.params.gossip.overlay_degree };
        let others = self.free(foreign).filter(|(id, _)| *id != link).count();
        neighbour.ours && others >= enough && (foreign || !self.is_small())
    }

    /// Dials random members until half of the wanted neighbours are ones that we dialed. Dials more if too few other
    /// nodes dial us (O2).
    pub(super) fn pick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let under_way = self.dials.fresh(now, |link| self.links.get(link).is_some());
        if under_way > 0 {
            self.wait_for(now + dials::COUNTS_AS_NEIGHBOUR_FOR);
        }

        let near = self.missing_near(now);
        let mut far = self.remote_links_wanted().saturating_sub(self.count(true).0);
        // Back off only while some link to another region works. Without one we are cut off, and keep dialing.
        if far > 0 && self.far_retry.due > now && self.links.iter().any(|(_, n)| n.foreign && !n.uplink) {
            far = 0;
            self.wait_for(self.far_retry.due);
        }

        let wanted = (near + far).saturating_sub(under_way);
        if wanted == 0 {
            return;
        }
        if self.pick_due > now {
            return self.wait_for(self.pick_due);
        }

        for n in 0..wanted {
            let drawn = self.members.draw(cx.rng, n >= near, |node| self.links.has(node));
            if let Some(node) = drawn {
                self.dial_member(cx, &node);
            }
        }
        self.pick_due = now + self.params.gossip.redial_min;
        self.wait_for(self.pick_due);
    }

    /// Number of members of our region that are to be dialed.
    fn missing_near(&mut self, now: Mono) -> usize {
        if !self.met || self.is_small() {
            return 0;
        }

        let degree = self.params.gossip.overlay_degree;
        let (all, ours) = self.count(false);
        // A node that many others dial needs to dial none itself: it would soon ask some of them to leave.
        let missing = if all < degree + degree / 2 { (degree / 2).saturating_sub(ours) } else { 0 };
        if missing > 0 || all >= degree {
            return missing;
        }
        // We have dialed our half, but too few have dialed us. They may yet, so we add only one in each round.
        self.wait_for(self.settle_due.max(now + super::SETTLE));
        usize::from(self.settle_due <= now)
    }

    /// Asks neighbours to give up their links if there are too many (O4), once the last changes have `settled`.
    ///
    /// They are drawn at random. If the newest had to go, the oldest nodes would end up linked only to each other. Each
    /// neighbour decides for itself, so that none loses its only link.
    pub(super) fn shed(&mut self, cx: &mut Cx<'_>, settled: bool) {
        let degree = self.params.gossip.overlay_degree;
        let limits = [(false, degree * 2), (true, self.params.gossip.cross_links * 3)];
        for (foreign, limit) in limits {
            let mut candidates: Vec<LinkId> = self.free(foreign).map(|(link, _)| link).collect();
            if candidates.len() <= limit || (!foreign && self.is_small()) {
                continue;
            }

            if settled {
                cx.rng.shuffle(&mut candidates);
                candidates.drain(..limit);
                // Ask rarely: a remote gateway that kept its link after a request needs that link, and each request
                // costs it traffic.
                let may_ask = |n: &Neighbour| {
                    !foreign || n.requested_at == Mono::ZERO || n.requested_at + REMOTE_RETRY <= cx.now.mono
                };
                candidates.retain(|link| self.links.get(*link).is_some_and(may_ask));
                for link in candidates {
                    self.request_close(cx, link);
                }
            }
            self.wait_for(self.settle_due);
        }
    }

    /// The links to other regions that we have dialed and do not need: all of an observer (O6), and a voter's spares
    /// beyond `cross_links` (B5).
    fn unneeded_remote_links(&self) -> Vec<(LinkId, &Neighbour)> {
        let dialed = self.free(true).filter(|(_, n)| n.ours);
        if self.relies_on_voters {
            return dialed.collect();
        }
        // Few founders are all linked anyway, so their border links cost nothing that would have to be saved.
        if !self.votes || self.founders.are_few() {
            return Vec::new();
        }
        let surplus = self.count(true).0.saturating_sub(self.remote_links_wanted());
        dialed.filter(|(_, n)| self.bordered_regions.contains(&n.region)).take(surplus).collect()
    }

    /// Asks the peers of [`Self::unneeded_remote_links`] to close them.
    pub(super) fn release_remote_links(&mut self, cx: &mut Cx<'_>) {
        let links: Vec<(LinkId, Mono)> =
            self.unneeded_remote_links().into_iter().map(|(link, neighbour)| (link, release_due(neighbour))).collect();
        for (link, due) in links {
            if due <= cx.now.mono {
                self.request_close(cx, link);
                self.wait_for(cx.now.mono + REMOTE_RETRY);
            } else {
                self.wait_for(due);
            }
        }
    }

    /// The peers that have been sent RELEASE, and may still close their links.
    pub(crate) fn released_peers(&self, now: Mono) -> Vec<NodeId> {
        self.links.iter().filter(|(_, n)| n.requested_at > now).map(|(_, n)| n.node.clone()).collect()
    }

    fn request_close(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(link) {
            neighbour.requested_at = cx.now.mono + REQUESTED_FOR;
            cx.send(link, GossipMessage::Release(Release {}));
        }
    }

    /// Gives up one neighbour that we dialed, every `swap_interval`. Then another one is picked (O5).
    pub(super) fn swap(&mut self, cx: &mut Cx<'_>) {
        if self.swap_due <= cx.now.mono {
            self.postpone_swap(cx);
            let picks: Vec<LinkId> = self.free(false).filter(|(_, n)| n.ours).map(|(link, _)| link).collect();
            // A full mesh has nobody to swap in, and a node with too few neighbours needs them all.
            let spare = !self.is_small() && self.count(false).0 >= self.params.gossip.overlay_degree;
            let near = self.members.near().len();
            let is_its_turn = near <= SWAPPING || cx.rng.below(near) < SWAPPING;
            if let Some(link) = cx.rng.pick(&picks)
                && spare
                && is_its_turn
            {
                self.request_close(cx, *link);
            }
        }
        self.wait_for(self.swap_due);
    }

    pub(super) fn postpone_swap(&mut self, cx: &mut Cx<'_>) {
        let interval = self.params.gossip.swap_interval;
        self.swap_due = cx.now.mono + cx.rng.between(interval / 2, interval * 3 / 2);
    }
}

/// When the peer of an unneeded link to another region is asked to close it.
fn release_due(neighbour: &Neighbour) -> Mono {
    if neighbour.requested_at == Mono::ZERO {
        neighbour.up + BOOTSTRAP_KEPT_FOR
    } else {
        neighbour.requested_at + REMOTE_RETRY
    }
}
