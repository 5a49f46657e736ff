//! Coordinates gossip and liveness for links between regions.

use crate::cluster::gossip::Gossip;
use crate::interface::cx::Cx;
use crate::interface::message::gossip::SensorUpdate;
use crate::interface::message::uplink::UplinkSync;
use crate::node::replication::{Part, Replication};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;

impl Replication {
    /// Gossip, for its uplinks.
    pub(crate) fn gossip(&self) -> &Gossip {
        &self.gossip
    }

    /// Mutable access to gossip, for its uplinks.
    pub(crate) fn gossip_mut(&mut self) -> &mut Gossip {
        &mut self.gossip
    }

    /// True while our region is metered.
    pub(crate) fn is_metered(&self) -> bool {
        self.gossip.is_metered()
    }

    /// Sets whether our region is metered, and publishes a change.
    pub(crate) fn set_metered(&mut self, cx: &mut Cx<'_>, metered: bool, part: Part) {
        if self.is_metered() != metered {
            self.gossip.set_metered(cx, metered);
            self.publish_self(cx, part, self.is_leaving());
        }
    }

    /// Gives a link the timers of a metered uplink, if it is one.
    pub(super) fn time_uplink(&mut self, link: LinkId) {
        if self.gossip.is_batching(link) {
            self.liveness.on_metered(link);
        }
    }

    pub(crate) fn on_uplink_sync(&mut self, cx: &mut Cx<'_>, link: LinkId, sync: UplinkSync) {
        self.gossip.on_uplink_sync(cx, &self.replica, link, sync);
        self.time_uplink(link);
    }

    pub(crate) fn on_uplink_digest(&mut self, cx: &mut Cx<'_>, link: LinkId, theirs: (u64, u64)) {
        self.gossip.on_uplink_digest(cx, &self.replica, link, theirs);
    }

    pub(crate) fn on_batched(&mut self, cx: &mut Cx<'_>, link: LinkId, update: SensorUpdate) {
        self.gossip.on_batched(cx, &mut self.replica, link, update);
    }

    /// A peer has repeated HELLO on a link in use (T9).
    pub(crate) fn on_repeated_hello(&mut self, now: Mono, link: LinkId) {
        self.liveness.speed_up_keepalives(now, link);
    }

    /// Suspects a gateway that no link leads to (M7).
    pub(crate) fn suspect(&mut self, now: Mono, node: &NodeId) {
        self.liveness.suspect(now, node);
    }
}
