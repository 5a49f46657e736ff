//! A metered region's single uplink. Its gateways make no other cross-region dials, and other regions never dial them
//! (M3, M9).

use std::time::Duration;

use crate::cluster::gossip::overlay::Overlay;
use crate::cluster::gossip::overlay::dials::Retry;
use crate::data::system::Addr;
use crate::interface::cx::Cx;
use crate::interface::view::Liveness;
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::time::Mono;

/// The longest wait between two dials that only seek a gateway with a history. The site may be unable to reach that one.
const HOST_REDIAL_MAX: Duration = Duration::from_secs(600);

/// A gateway at which the uplink may end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HubGateway {
    pub node: NodeId,
    pub votes: bool,
    pub liveness: Option<Liveness>,
    /// True if the site wants a copy of its history at the hub, and this gateway would keep none (M6).
    pub drops_copy: bool,
}

impl HubGateway {
    /// Lower ranks are dialed first.
    fn rank(&self) -> (u8, bool, bool) {
        let doubt = match self.liveness {
            Some(Liveness::Alive) => 0,
            Some(Liveness::Suspect) | None => 1,
            Some(Liveness::Dead | Liveness::Left) => 2,
        };
        (doubt, self.drops_copy, !self.votes)
    }

    fn is_living_host(&self) -> bool {
        self.liveness == Some(Liveness::Alive) && !self.drops_copy
    }
}

/// The gateways that a metered region may dial.
#[derive(Debug, Default)]
pub(super) struct Hubs {
    gateways: Vec<HubGateway>,
    /// Those that have had their turn in this round of dials.
    tried: Vec<NodeId>,
    /// The regions of those gateways. Empty while they are unknown.
    regions: Vec<RegionId>,
    /// All outposts. An uplink that ended at one would carry no reports or queries.
    outposts: Vec<NodeId>,
    /// True if another gateway of the region has the link, or is to make it.
    is_uplink_elsewhere: bool,
    retry: Retry,
    /// For the dials that leave a working uplink, so that their long waits delay no failover.
    host_retry: Retry,
}

impl Hubs {
    /// True if this gateway keeps no copy of the site's history, while a living one would.
    fn has_better_host_than(&self, node: &NodeId) -> bool {
        self.gateways.iter().any(|hub| hub.node == *node && hub.drops_copy)
            && self.gateways.iter().any(HubGateway::is_living_host)
    }

    /// The candidates of the best rank among those that have not had their turn. None is left out of a round: after the
    /// site's own outage, all look dead.
    fn next_in_turn(&mut self, is_candidate: impl Fn(&HubGateway) -> bool) -> Vec<HubGateway> {
        let mut waiting: Vec<HubGateway> = self.gateways.iter().filter(|hub| is_candidate(hub)).cloned().collect();
        if waiting.iter().all(|hub| self.tried.contains(&hub.node)) {
            self.tried.clear();
        }
        waiting.retain(|hub| !self.tried.contains(&hub.node));

        let best = waiting.iter().map(HubGateway::rank).min();
        waiting.retain(|hub| Some(hub.rank()) == best);
        waiting
    }
}

impl Overlay {
    /// Sets whether our region is metered. A change closes all cross-region links, since they are now of the wrong
    /// kind.
    pub(crate) fn set_metered(&mut self, cx: &mut Cx<'_>, metered: bool) {
        if self.hubs.is_some() != metered {
            self.hubs = metered.then(Hubs::default);
            self.due = Mono::ZERO;
            let foreign: Vec<LinkId> = self.links.iter().filter(|(_, n)| n.foreign).map(|(link, _)| link).collect();
            for link in foreign {
                self.part(cx, link);
            }
        }
    }

    /// True while our region is metered.
    pub(crate) fn is_metered(&self) -> bool {
        self.hubs.is_some()
    }

    /// Sets whether a member's region is metered. Call before [`Overlay::on_member`].
    pub(crate) fn on_member_metered(&mut self, node: &NodeId, addr: &Addr, foreign: bool, metered: bool) {
        self.record_addr(node, addr, foreign);
        self.members.set_metered(node, metered);
    }

    /// Sets whether this gateway should maintain the uplink, and which nodes it may dial.
    pub(crate) fn want_uplink(&mut self, is_wanted: bool, gateways: Vec<HubGateway>) {
        let Some(hubs) = &mut self.hubs else { return };
        if hubs.is_uplink_elsewhere == is_wanted || hubs.gateways != gateways {
            hubs.is_uplink_elsewhere = !is_wanted;
            hubs.gateways = gateways.clone();
            self.due = Mono::ZERO;
            for hub in &gateways {
                self.note_seen(&hub.node);
            }
        }
    }

    /// Sets the regions to which the uplink should lead, and the outposts at which it should not end.
    pub(crate) fn set_hub_regions(&mut self, regions: Vec<RegionId>, outposts: Vec<NodeId>) {
        if let Some(hubs) = &mut self.hubs {
            hubs.regions = regions;
            hubs.outposts = outposts;
        }
    }

    /// Whether the uplink may lead to `node` in `region`, dialed at `addr`. No node monitors a link to another site:
    /// if that peer is removed, this site never learns of it.
    pub(crate) fn may_be_hub(&self, node: &NodeId, region: &RegionId, addr: Option<&Addr>) -> bool {
        let Some(Hubs { regions, outposts, .. }) = &self.hubs else { return true };
        let is_hub_gateway = regions.contains(region) && !outposts.contains(node);
        regions.is_empty() || is_hub_gateway || addr.is_some_and(|addr| self.stands_in_for(regions, addr))
    }

    /// True for a bootstrap address that is meant to be used in place of the hub: the first one, or any if none is the
    /// hub's. The other addresses that come with a token are those of arbitrary gateways.
    fn stands_in_for(&self, hub_regions: &[RegionId], addr: &Addr) -> bool {
        let mut listed = self.bootstrap.values().filter_map(|contact| contact.region.as_ref());
        let lists_hub = listed.any(|region| hub_regions.contains(region));
        self.params.bootstrap.first() == Some(addr) || (self.bootstrap.contains_key(addr) && !lists_hub)
    }

    /// The link has become an uplink, ours or that of another region.
    pub(crate) fn on_uplink(&mut self, link: LinkId) {
        if let Some(neighbour) = self.links.get_mut(link) {
            neighbour.uplink = true;
            neighbour.temporary = false;
        }
    }

    /// True if this gateway is to have the link of its metered region, and has none.
    pub(crate) fn lacks_uplink(&self) -> bool {
        self.hubs.as_ref().is_some_and(|hubs| !hubs.is_uplink_elsewhere)
            && !self.links.iter().any(|(_, n)| n.uplink && !n.is_closing)
    }

    /// Sets whether an answer is overdue on our uplink. While it is, other gateways of the hub are dialed (M9).
    pub(crate) fn set_unanswered(&mut self, link: LinkId, is_unanswered: bool) {
        if let Some(neighbour) = self.links.get_mut(link)
            && neighbour.is_unanswered != is_unanswered
        {
            neighbour.is_unanswered = is_unanswered;
            self.due = Mono::ZERO;
        }
    }

    /// Our uplink, if an answer is overdue on it, or if only another gateway would keep our history.
    pub(crate) fn uplink_to_leave(&self) -> Option<LinkId> {
        let hubs = self.hubs.as_ref()?;
        let mut uplinks = self.links.iter().filter(|(_, n)| n.uplink && !n.is_closing);
        uplinks.find(|(_, n)| n.is_unanswered || hubs.has_better_host_than(&n.node)).map(|(link, _)| link)
    }

    pub(crate) fn is_hub(&self, node: &NodeId) -> bool {
        self.hubs.as_ref().is_some_and(|hubs| hubs.gateways.iter().any(|hub| hub.node == *node))
    }

    /// False if a link to this node would lead into a metered region, or out of one.
    pub(super) fn may_dial(&self, node: &NodeId) -> bool {
        self.members.get(node).is_none_or(|known| !known.foreign || (!known.metered && self.hubs.is_none()))
    }

    /// Like `may_dial`, for a neighbour whose link broke. A hub may be redialed.
    pub(super) fn may_dial_again(&self, node: &NodeId) -> bool {
        self.may_dial(node) || self.lacks_uplink()
    }

    /// Dials a gateway of the hub, if the uplink is missing or is to be left.
    pub(super) fn dial_hub(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let lacks_uplink = self.lacks_uplink();
        let is_leaving = self.uplink_to_leave().is_some();
        let only_seeks_host = is_leaving && self.links.iter().all(|(_, n)| !n.is_unanswered || n.is_closing);
        let is_lasting = self.links.iter().any(|(_, n)| n.uplink && n.up + self.params.gossip.redial_max <= now);
        let least = self.params.gossip.redial_min * 10;
        let most = self.params.gossip.redial_max;

        let Some(hubs) = &mut self.hubs else { return };
        // Only a link that has lasted resets the backoff. Otherwise a hub that accepts and closes at once would be
        // redialed in a tight loop, at the site's cost.
        if is_lasting && (!is_leaving || only_seeks_host) {
            hubs.retry = Retry::default();
        }
        if is_lasting && !is_leaving {
            hubs.host_retry = Retry::default();
            hubs.tried.clear();
        }
        if !lacks_uplink && !is_leaving {
            return;
        }

        // The hub that was lost is dialed first, and has a moment to answer.
        let (retry, most) =
            if only_seeks_host { (&mut hubs.host_retry, HOST_REDIAL_MAX) } else { (&mut hubs.retry, most) };
        let is_due = retry.due <= now && (is_leaving || retry.due != Mono::ZERO);
        if retry.due <= now {
            retry.back_off(now, cx.rng, least, most);
        }
        let due = retry.due;

        // The draw is made even if no dial is due.
        let is_candidate = |hub: &HubGateway| !self.links.has(&hub.node) && (!only_seeks_host || hub.is_living_host());
        let drawn = cx.rng.pick(&hubs.next_in_turn(is_candidate)).cloned();
        if is_due && let Some(hub) = drawn {
            hubs.tried.push(hub.node.clone());
            if let Some(addr) = self.members.addr(&hub.node).filter(|addr| !self.is_busy(addr)) {
                // Without the name, a failure raises no suspicion. An observer need not be reachable from sites.
                self.dials.dial(cx, addr, (hub.votes && lacks_uplink).then_some(hub.node));
            }
        }
        self.wait_for(due);
    }
}
