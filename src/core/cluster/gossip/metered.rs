//! The part of [`Gossip`] that opens uplinks, and passes entries between them and push.

use crate::cluster::gossip::{Gossip, HubGateway, Mechanism};
use crate::cluster::session::Peer;
use crate::data::replica::Replica;
use crate::data::state::entry::{Key, Scope};
use crate::data::system::node_channel;
use crate::interface::cx::Cx;
use crate::interface::message::gossip::SensorUpdate;
use crate::interface::message::uplink::{UplinkBatch, UplinkSync};
use crate::interface::message::{Message, UplinkMessage};
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::time::Mono;

impl Gossip {
    /// Sets whether our region is metered.
    pub(crate) fn set_metered(&mut self, cx: &mut Cx<'_>, metered: bool) {
        self.overlay.set_metered(cx, metered);
    }

    /// True while our region is metered.
    pub(crate) fn is_metered(&self) -> bool {
        self.overlay.is_metered()
    }

    /// True if the node is known to be of another region.
    pub(crate) fn is_foreign(&self, node: &NodeId) -> bool {
        self.overlay.is_foreign(node)
    }

    /// Sets the regions to which the uplink should lead, and the outposts at which it should not end.
    pub(crate) fn set_hub_regions(&mut self, regions: Vec<RegionId>, outposts: Vec<NodeId>) {
        self.overlay.set_hub_regions(regions, outposts);
    }

    /// Sets whether this gateway should maintain its metered region's uplink, and which hubs it may dial. An uplink
    /// to an outpost or to a gateway outside the hubs' regions is closed, unless that peer stands in for the hubs.
    pub(crate) fn want_uplink(&mut self, cx: &mut Cx<'_>, is_wanted: bool, hubs: Vec<HubGateway>) {
        let peer = self.uplinks.own().and_then(|link| self.peers.get(&link));
        let is_usable = peer.is_none_or(|peer| self.overlay.may_be_hub(&peer.node, &peer.region, peer.dialed.as_ref()));
        let is_wanted = is_wanted && is_usable;
        self.uplinks.set_may_move(peer.is_some_and(|peer| hubs.iter().any(|hub| hub.node != peer.node)));

        self.overlay.want_uplink(is_wanted, hubs);
        if !is_wanted && let Some(link) = self.uplinks.own() {
            self.decline(cx, link);
        }
    }

    /// A link to another region is up while ours is metered. It becomes the uplink or is closed.
    pub(super) fn on_hub_up(&mut self, cx: &mut Cx<'_>, replica: &Replica, peer: Peer) {
        // A site pays for each link, so it keeps only one, which it has dialed itself (M3).
        let former = self.overlay.uplink_to_leave();
        let is_replacement = former.is_some() && self.overlay.is_hub(&peer.node);
        if peer.dialed.is_none() || !(is_replacement || self.overlay.lacks_uplink()) {
            return self.decline(cx, peer.link);
        }

        self.overlay.on_uplink(peer.link);
        self.uplinks.open(cx.now.mono, peer.link, self.params.region.clone(), true, self.params.uplink.filtered);
        if let Some(former) = former {
            self.uplinks.succeed(peer.link, former);
            self.decline(cx, former);
        }
        self.uplinks.ask(cx, replica, peer.link, true);

        // Offer our `@node` entry now. A hub that does not know that we are metered dials us, and its link may replace
        // this one before the hub has requested our entries.
        self.uplinks.offer(replica, &Key::new(self.params.node.clone(), node_channel()), true, None, false);
        self.peers.insert(peer.link, peer);
    }

    /// Closes a link without making the peer suspect this node.
    fn decline(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        self.uplinks.close(link);
        cx.send(link, UplinkMessage::UplinkSync(UplinkSync { held: None, prompt: false }));
        self.overlay.part(cx, link);
    }

    /// A peer of another region makes its link an uplink, asks for entries on one, or closes it.
    pub(crate) fn on_uplink_sync(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, sync: UplinkSync) {
        let Some(peer) = self.peers.get(&link).filter(|peer| peer.region != self.params.region) else { return };
        // A request without a filter is how the peer declines the link (see `decline`).
        let Some(peer_fingerprints) = sync.held else { return self.overlay.part(cx, link) };

        if !self.uplinks.has(link) {
            self.uplinks.open(cx.now.mono, link, peer.region.clone(), false, sync.prompt);
            self.overlay.on_uplink(link);
            // The link began as an ordinary one. From now on the uplink does the work of push and repair.
            self.repair.on_link_down(cx, link);
            self.push.on_link_down(cx.now.mono, link);
        }
        self.uplinks.answer(cx, replica, link, peer_fingerprints);
    }

    /// A site takes a link for its uplink, but its request was dropped: it came while the link of the site's previous start
    /// was still in use. The link is closed, so that the site dials and asks again (M3).
    pub(crate) fn on_unexpected_batch(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        if !self.is_metered() && self.peers.get(&link).is_some_and(|peer| peer.region != self.params.region) {
            self.decline(cx, link);
        }
    }

    /// Entries came in a batch.
    pub(crate) fn on_batched(&mut self, cx: &mut Cx<'_>, replica: &mut Replica, link: LinkId, update: SensorUpdate) {
        let _ = self.merge(cx, replica, (link, Mechanism::Uplink), update.entries);
        self.push.flush(cx, replica);
    }

    /// A batch was handled. With `poll`, its sender waits for ours.
    pub(crate) fn on_batch_end(&mut self, now: Mono, link: LinkId, batch: &UplinkBatch) {
        self.uplinks.on_batch(now, link, batch);
    }

    /// A frame has come on a link in use, or a part of one. On our uplink, that is an answer (M9).
    #[inline]
    pub(crate) fn on_heard(&mut self, now: Mono, link: LinkId) {
        if self.is_metered() {
            self.uplinks.on_heard(now, link);
            self.overlay.set_unanswered(link, false);
        }
    }

    /// Part of a long frame has come. Returns true if its sender is to be told (L11).
    pub(crate) fn on_receiving(&mut self, now: Mono, link: LinkId) -> bool {
        self.on_heard(now, link);
        !self.uplinks.has(link) || self.uplinks.on_receiving(now, link)
    }

    /// Closes the uplink of a site's gateway that has a newer one elsewhere, if it ends here.
    pub(crate) fn on_site_moved(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        let link = self.peers.iter().find(|(_, peer)| peer.node == *node).map(|(link, _)| *link);
        if let Some(link) = link.filter(|link| self.uplinks.has_had_batch(*link)) {
            self.overlay.part(cx, link);
        }
    }

    /// True if the uplink of a metered site ends here.
    pub(crate) fn has_batching_sites(&self) -> bool {
        self.uplinks.has_batching_sites()
    }

    /// Sends the sites the suspicions of a gateway at once, and their end (M10).
    pub(crate) fn hasten_suspicions_of(&mut self, suspect: &NodeId) {
        self.uplinks.hasten_suspicions_of(suspect);
    }

    /// Handles the hub's digest of the entries that the site should have by now.
    pub(crate) fn on_uplink_digest(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, theirs: (u64, u64)) {
        self.uplinks.on_digest(cx, replica, link, theirs);
    }

    /// Offers a new entry to the uplinks, except the one that brought it.
    #[inline]
    pub(super) fn offer_to_uplinks(
        &mut self,
        replica: &Replica,
        key: &Key,
        scope: Scope,
        from: Option<LinkId>,
        confirm: bool,
    ) {
        if !self.uplinks.is_empty() && scope.is_global() {
            self.uplinks.offer(replica, key, !self.overlay.is_foreign(&key.origin), from, confirm);
        }
    }

    /// True if the link is an uplink.
    pub(crate) fn is_uplink(&self, link: LinkId) -> bool {
        self.uplinks.has(link)
    }

    /// True if the link is an uplink that collects entries for a while.
    pub(crate) fn is_batching(&self, link: LinkId) -> bool {
        self.uplinks.is_batching(link)
    }

    /// The uplink of this metered region, if it ends here.
    pub(crate) fn uplink_of(&self, site: &RegionId) -> Option<LinkId> {
        self.uplinks.of(site)
    }

    /// Sends a message with the next batch of an uplink.
    pub(crate) fn send_later(&mut self, link: LinkId, message: Message) {
        self.uplinks.queue(link, message);
    }

    /// Makes the next batch of an uplink due at once.
    pub(crate) fn flush_uplink_soon(&mut self, link: LinkId) {
        self.uplinks.flush_soon(link);
    }
}
