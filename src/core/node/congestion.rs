//! Records which links are congested, so that the parts that wait for a peer go on waiting instead of asking again (L11).

use crate::data::congestion::Direction;
use crate::interface::cx::Cx;
use crate::interface::message::SessionMessage;
use crate::interface::message::session::Keepalive;
use crate::interface::view::Liveness;
use crate::node::Node;
use crate::node::topology::Topology;
use sensorctl_values::id::{LinkId, NodeId, Voter};

impl Node {
    /// Part of a long frame has come.
    pub(super) fn on_receiving(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        // A stranger must not keep a link open by sending slowly.
        if self.sessions.peer_on(link).is_none() {
            return;
        }
        self.sessions.on_frame(cx, link);
        self.replication.liveness.on_frame(cx, link);

        // The sender cannot see it, since its frame may have left for a buffer long ago.
        if self.replication.gossip_mut().on_receiving(cx.now.mono, link) {
            cx.send(link, SessionMessage::Keepalive(Keepalive { receiving: true }));
        }
        self.on_congested(cx, link, Direction::Inbound);
    }

    /// A request and its answer take one direction each, so congestion in either makes the answer late.
    pub(super) fn on_congested(&mut self, cx: &mut Cx<'_>, link: LinkId, direction: Direction) {
        let Some(peer) = self.sessions.name_on(link).cloned() else { return };
        let now = cx.now.mono;

        cx.congestion.record(now, link, &peer, direction);
        cx.congestion.forget_closed(now, |link| self.sessions.name_on(link).is_some());

        // What is already waiting for this peer gets a later timeout.
        self.archive.on_congested(now, &peer);
        if let Some(history) = &mut self.history {
            history.on_congested(now, &peer);
        }

        // If other voters can decide, a campaign does not wait for this one: their votes may be split.
        if is_needed_for_quorum(self.topology(), &peer)
            && let Some(group) = self.region.group_mut()
        {
            group.on_needed_voter_congested(now);
        }
        self.give_way_if_slow(cx);
    }

    /// Gives up the leadership of the region or of the top, if others would lead better (C15).
    fn give_way_if_slow(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        if let Some(group) = self.region.group_mut() {
            let was_heard = |node: &NodeId, within| {
                self.sessions.link_of(node).is_some()
                    && self.sessions.heard(node).is_some_and(|at| now.since(at) < within)
            };
            group.give_way_if_slow(cx, was_heard);
        }

        if let Some(hierarchy) = &mut self.hierarchy {
            let top = hierarchy.group_mut(cx, self.region.lead());
            // Most voters of the top have no link to its leader.
            top.give_way_if_slow(cx, |node, _| self.replication.liveness_of(node) == Some(Liveness::Alive));
        }
    }
}

/// True if `peer` is a voter of our region, without which the linked voters are no majority.
fn is_needed_for_quorum(topology: Topology<'_>, peer: &NodeId) -> bool {
    let Some(group) = topology.group() else { return false };
    let voters = group.voters();
    let is_other_linked = |voter: &Voter| {
        voter == topology.me || (voter.node != *peer && topology.sessions.link_of(&voter.node).is_some())
    };

    voters.of_node(peer).is_some() && !voters.is_quorum(is_other_linked)
}
