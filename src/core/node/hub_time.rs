//! A site follows the clock of its hub; a hub never follows a site (T10).
//!
//! A site is a region that was added to a closed cluster. The first regions are the hub.

use crate::cluster::session::Peer;
use crate::interface::cx::Cx;
use crate::interface::message::AccessMessage;
use crate::interface::message::access::Roster;
use crate::node::Node;
use crate::node::topology::Topology;
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Wall;

impl Node {
    /// Sends the time to all neighbours that follow it, if that is due.
    pub(super) fn share_hub_time(&mut self, cx: &mut Cx<'_>) {
        if !self.has_hub_time() || !self.replication.hub_clock().take_due(cx.now) {
            return;
        }
        for node in self.sessions.peers() {
            if let Some(peer) = self.sessions.link_of(&node).and_then(|link| self.sessions.peer_on(link)) {
                send_if_follower(cx, self.topology(), &peer);
            }
        }
    }

    /// True if this node belongs to the hub, or has a link to it.
    pub(super) fn has_hub_time(&mut self) -> bool {
        !self.topology().is_site(&self.params.region) || self.replication.hub_clock().is_linked()
    }

    pub(super) fn on_hub_time(&mut self, cx: &mut Cx<'_>, link: LinkId, time: Wall) {
        let Some(peer) = self.sessions.peer_on(link) else { return };
        if !self.topology().is_site(&self.params.region) || self.access.is_outpost_on(link) {
            return;
        }
        let is_of_hub = !self.topology().is_site(&peer.region);
        self.replication.on_hub_time(cx, peer.node, time, is_of_hub);
        self.retract_future_entries(cx);
        self.share_hub_time(cx);
    }
}

/// Sends the hub's time, which this node must have. A hub sends it to sites, and a gateway there passes it on within
/// its site.
pub(super) fn send_if_follower(cx: &mut Cx<'_>, topology: Topology<'_>, peer: &Peer) {
    let follows = topology.is_site(&peer.region)
        && (peer.region == topology.params.region || !topology.is_site(&topology.params.region));
    if follows {
        let message = Roster { fingerprint: None, lines: Vec::new(), hub_time: Some(cx.now.wall) };
        cx.send(peer.link, AccessMessage::Roster(message));
    }
}

/// Whether a node's clock is compared with ours. A hub ignores the clocks of sites.
pub(super) fn counts_clock_of(topology: Topology<'_>, node: &NodeId) -> bool {
    !topology.access.roster().is_closed()
        || topology.is_site(&topology.params.region)
        || !topology.sessions.region_of(node).is_some_and(|region| topology.is_site(region))
}
