//! Passes facts from gossip and liveness to the other parts: new entries, confirmations, and the clocks of neighbours.

use std::collections::BTreeSet;

use crate::cluster::session::Peer;
use crate::cluster::{gossip, liveness};
use crate::data::hlc::Hlc;
use crate::data::state::entry::{Entry, Key, KeyedEntry, Value};
use crate::data::system;
use crate::data::system::{Addr, NodeInfo, SystemValue};
use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::hard_state::Record;
use crate::interface::view::Liveness;
use crate::node::replication::ClockReport;
use crate::node::topology::topology;
use crate::node::{Node, hub_time, quiet, test_entries};
use sensorctl_values::id::{ChainId, NodeId, RegionId};
use sensorctl_values::time::{Now, Wall};

impl Node {
    /// For large simulations: takes the `@node` entries of the other gateways without any message. The next event acts
    /// on them.
    pub fn preload_members(&mut self, members: &[KeyedEntry], now: Now) {
        self.replication.preload_members(members, now);
    }

    /// What the gateways of a region have set as `node.direct_links` (B7).
    pub fn direct_links_setting(&self, region: &RegionId) -> Option<bool> {
        self.borders.direct_links_setting(self.topology(), region)
    }

    pub(super) fn on_peer_up(&mut self, cx: &mut Cx<'_>, peer: Peer) {
        let node = peer.node.clone();
        self.access.on_peer_up(peer.link);
        if let Some(greeting) = self.access.greeting(peer.link) {
            cx.send(peer.link, greeting);
        }
        for message in self.access.answer_early_message(peer.link) {
            cx.send(peer.link, message);
        }

        if self.has_hub_time() {
            hub_time::send_if_follower(cx, self.topology(), &peer);
        }
        if let Some(history) = &mut self.history {
            history.on_peer_up(&node);
        }
        self.archive.on_peer_up(cx.now.mono, &node);
        self.replication.on_peer_up(cx, peer, &self.clients.unconfirmed());

        if let Some(group) = self.region.group_mut() {
            group.on_peer_up(&node);
        }
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.on_peer_up(&node);
        }
        if self.replication.is_metered() {
            self.tick_uplink(cx);
        }
    }

    pub(super) fn on_peer_down(&mut self, cx: &mut Cx<'_>, peer: &Peer) {
        self.replication.on_peer_down(cx, peer);
        if self.borders.has_claim_of(&peer.node) {
            self.update_borders(cx);
        }
        if let Some(history) = &mut self.history {
            history.on_guest_gone(cx, &ChainId { node: peer.node.clone(), store: peer.store });
            // On its next link, the host must be told again that it has a guest.
            if history.hosting().host() == Some(&peer.node) {
                history.set_host(cx, None);
            }
        }
        if self.replication.is_metered() {
            self.tick_uplink(cx);
        }
    }

    /// A dial failed; `refused` if the connection was refused.
    pub(super) fn on_dial_failed(&mut self, cx: &mut Cx<'_>, addr: &Addr, refused: bool) {
        let Some((node, since)) = self.replication.gossip_mut().on_dial_failed(cx, addr) else { return };

        // While a gateway of the hub hangs, a site behind NAT could not refute the suspicion in time (L12).
        if !refused && self.is_watched_at_its_site(&node) {
            return;
        }

        self.replication.on_dial_failed(cx, &node, since, refused);
        if refused {
            self.on_dial_refused(cx, &node);
        }
    }

    /// True for a gateway of another, joined region whose death is left to others to notice: its region has a running
    /// leader, to which a running top-level leader keeps a link (H15).
    fn is_watched_at_its_site(&self, node: &NodeId) -> bool {
        let topology = self.topology();
        let Some(region) = self.replication.info_of(node).map(|info| &info.region) else { return false };
        let is_at_site = *region != self.params.region && !self.params.initial_voters.contains_key(region);
        if !is_at_site || self.replication.gossip().requires_link_to(node) {
            return false;
        }

        let has_top_leader = topology.top_leader().is_some_and(|leader| !topology.is_down(&leader));
        has_top_leader && topology.has_live_leader(region)
    }

    /// Handles an event from the failure detector.
    fn on_watched(&mut self, cx: &mut Cx<'_>, fact: liveness::Fact) {
        if let (liveness::Fact::Changed { node, .. }, Some(top)) = (&fact, self.top()) {
            if top.leader() == Some(node) {
                self.tick_top(cx);
            }
            if !self.replication.is_remote(node) {
                self.pace.on_region_changed(&mut self.region);
            }
        }

        if let liveness::Fact::Changed { node, state: Liveness::Left, .. } = &fact {
            self.on_goodbye(cx, node);
        }

        if let liveness::Fact::Seek { node } = &fact {
            self.ask_hub_if_sender(node);
        } else if let liveness::Fact::Publish { channel, .. } = &fact
            && let Some(suspect) = system::suspect_in(channel)
        {
            self.tell_sites_if_sender(&suspect);
        }

        let is_about_border = match &fact {
            liveness::Fact::Changed { node, .. } => self.borders.has_claim_of(node),
            // Our own suspicion changes no state if that of another gateway came first.
            liveness::Fact::Publish { channel, .. } => {
                let border = self.borders.local_gateway(self.topology());
                border.is_some_and(|border| *channel == system::suspect_channel(&border))
            }
            liveness::Fact::Refute | liveness::Fact::Seek { .. } => false,
        };
        self.replication.on_watched(cx, fact, self.region.part());
        if is_about_border {
            self.update_borders(cx);
        }
    }

    /// A gateway has published its `@node` entry.
    fn on_member(&mut self, cx: &mut Cx<'_>, node: &NodeId, info: &NodeInfo, stamp: Hlc) {
        self.replication.on_member(cx, node, info, stamp);
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.group_mut(cx, self.region.lead()).on_voter_returned(cx.now.mono, node);
        }
        // Its `@history` may have come first. A region keeps no copies of another one's history.
        if info.region != self.params.region
            && let Some(history) = &mut self.history
            && !history.hosting().is_guest(node)
            && history.hosting().host() != Some(node)
        {
            history.forget_holder(node);
        }
    }

    /// Handles the facts of gossip and liveness. Returns true if there were any.
    pub(super) fn route_shared_facts(&mut self, cx: &mut Cx<'_>) -> bool {
        let (spread, watched) = self.replication.take_facts();
        let any = !spread.is_empty() || !watched.is_empty();
        cx.fx.reserve(spread.len());

        for fact in spread {
            match fact {
                gossip::Fact::Accepted { from, key, entry, meaning } => {
                    self.on_accepted(cx, &from, key, entry, meaning)
                }
                gossip::Fact::Refused { from, key, why } => self.replication.note_refusal(cx, from, key, why),
                gossip::Fact::Confirmed { by, confirm } => self.clients.on_confirm(cx, &by, &confirm),
                gossip::Fact::OwnOrigin { key, entry } => {
                    let is_history = key.channel.as_str() == system::HISTORY;
                    self.alerting.recall(&key.channel, &entry.value);
                    self.replication.on_own_origin(cx, key, entry, self.region.part());
                    // After our clock was set back, peers return the entry published before that: republish it.
                    if is_history {
                        self.publish_chains(cx);
                    }
                }
                gossip::Fact::ClockOffset { node, offset_ms } => self.on_clock_offset(cx, node, offset_ms, None),
                gossip::Fact::LastSeen { addrs } => {
                    cx.write(vec![Record::LastSeen(addrs)]);
                }
            }
        }

        for fact in watched {
            self.on_watched(cx, fact);
        }

        if any {
            self.replication.on_settled();
        }
        any
    }

    /// A new entry of another node was merged.
    fn on_accepted(&mut self, cx: &mut Cx<'_>, from: &NodeId, key: Key, entry: Entry, system_value: SystemValue) {
        match system_value {
            SystemValue::Reading(_) if self.replica().hides(key.borrowed(), &entry) => return,
            SystemValue::Reading(_) => {}
            _ => self.on_system_entry(cx, from, &key, &entry, system_value),
        }
        cx.fx.push(Effect::Changed { key, entry });
    }

    #[inline(never)]
    fn on_system_entry(&mut self, cx: &mut Cx<'_>, from: &NodeId, key: &Key, entry: &Entry, system_value: SystemValue) {
        match &system_value {
            SystemValue::Node(info) => self.on_member(cx, &key.origin, info, entry.stamp),
            SystemValue::Leader(claim) => {
                self.region.on_claim(&key.origin, claim.clone());
                self.on_region_entry(cx, from, &key.origin, &system_value);
                if self.is_leader() {
                    self.pin_voters(cx.now.wall);
                }
            }
            // The neighbour that sent the entry is asked for the document, and not the leader (H10).
            SystemValue::Checkpoint(checkpoint) => {
                self.on_checkpoint_ref(cx, from, checkpoint);
                self.on_region_entry(cx, from, &key.origin, &system_value);
            }
            SystemValue::Voters(_) | SystemValue::Top(_) => self.on_region_entry(cx, from, &key.origin, &system_value),
            SystemValue::Waiting(waiting) => self.pace.on_waiting(&mut self.region, waiting),
            SystemValue::SharedTree(tree) => self.replication.on_shared_tree(cx, &key.origin, entry.stamp, tree),
            SystemValue::History(chains) => {
                if !self.replication.is_remote(&key.origin)
                    && let Some(history) = self.history.as_mut()
                {
                    history.on_chains(cx, &key.origin, chains);
                }
            }
            SystemValue::TestEntry(test_entry) => test_entries::on_test_entry(
                cx,
                topology!(self),
                &mut self.test_entries,
                from,
                &key.origin,
                entry.stamp,
                test_entry,
            ),
            SystemValue::Forget(node, forget) => self.replication.forget(cx, node, forget.up_to, self.region.part()),
            SystemValue::ForgetChannel(forget) => self.replication.on_channel_forgotten(cx, forget),
            SystemValue::Suspect(node, suspicion) => {
                self.replication.on_suspicion(cx, &key.origin, entry.stamp, node, suspicion);
                self.tell_sites_if_sender(node);
                // It may be the second suspicion, at which this node takes over (B1).
                if self.borders.has_claim_of(node) && !self.replication.is_remote(node) {
                    self.update_borders(cx);
                }
            }
            SystemValue::Unknown if key.channel.as_str() == system::BORDER => {
                if !self.topology().is_outpost(&key.origin) {
                    self.borders.load(&self.replication, &key.origin);
                    self.update_borders(cx);
                }
            }
            SystemValue::Unknown if key.channel.as_str() == system::UPLINK => self.on_uplink_report(cx, &key.origin),
            SystemValue::Reading(_) | SystemValue::Summary(_) | SystemValue::Health(_) => {}
            // The leader reads these when it evaluates alarms.
            SystemValue::Alarms(_) | SystemValue::Receipts(_) | SystemValue::Delegations(_) | SystemValue::Unknown => {}
            // Outputs read these when they send.
            SystemValue::Serving(_) => {}
            // Read on demand by nodes that request or grant a restart lease.
            SystemValue::Turn(_) => {}
            // Only passed on (U5).
            SystemValue::Upgrade(_) => {}
        }
    }

    /// A neighbour has sent its wall clock. If ours turns out to have been ahead, its entries from the future are
    /// retracted and republished.
    pub(super) fn on_clock_offset(&mut self, cx: &mut Cx<'_>, node: NodeId, offset_ms: i64, used: Option<Wall>) {
        let counts = hub_time::counts_clock_of(self.topology(), &node);
        let at_site = self.topology().is_site(&self.params.region);
        self.replication.on_clock_offset(cx, node, ClockReport { offset_ms, used, counts, at_site });
        self.retract_future_entries(cx);
    }

    /// Republishes own entries whose stamps are ahead of the trusted clock.
    pub(super) fn retract_future_entries(&mut self, cx: &mut Cx<'_>) {
        if let Some(taken) = self.replication.retract_future_entries(cx) {
            self.region.retract_readings();
            self.clients.on_retracted(cx, &taken);
            self.replication.republish_retracted(cx, taken, self.region.part());
            // The newest checkpoint may have a future time too.
            if let Some(group) = self.region.group_mut() {
                group.checkpoint_within(self.params.consensus.checkpoint_interval_min());
            }
        }
    }

    /// Publishes this node's claim to be the border gateway if that has changed, and tells gossip the border links (B1, B2).
    pub(super) fn update_borders(&mut self, cx: &mut Cx<'_>) {
        if self.hierarchy.is_none() {
            return self.borders.forget_incumbent();
        }

        // After a restart, peers return the earlier claim (S4).
        self.borders.load(&self.replication, &self.me.node);
        self.borders.observe_incumbent(cx.now.mono, topology!(self));
        if let Some(claim) = self.borders.claim_to_publish(cx, self.topology()) {
            // The routes change first. By the former ones, a successor's links to other regions are all spares, which
            // would not carry its claim.
            let value = Value::of(&claim);
            let is_successor = self.borders.has_incumbent() && claim.term > 0;
            self.borders.set_claim(&self.me.node, claim);
            self.set_routes(cx);

            self.replication.publish(cx, system::channel(system::BORDER), value);
            self.borders.load(&self.replication, &self.me.node);
            // An observer has no link yet on which its claim could leave the region.
            if is_successor && !self.region.part().votes {
                self.pin_voters(cx.now.wall);
            }
        }
        self.set_routes(cx);
    }

    fn set_routes(&mut self, cx: &mut Cx<'_>) {
        let links = self.borders.links(self.topology());
        self.replication.set_borders(cx, links);
    }

    /// Keeps direct links among the voters of our region, between leaders of regions, and between border gateways (O6,
    /// H15, B2, B8).
    pub(super) fn pin_voters(&mut self, now: Wall) {
        let Some(group) = self.region.group() else { return };
        let voters = group.voters();
        let mut pinned = BTreeSet::new();
        let votes = voters.contains(&self.me);
        if votes {
            pinned.extend(voters.iter().map(|voter| voter.node.clone()).filter(|node| *node != self.me.node));
        }

        let topology = self.topology();
        let relies_on_voters = !votes && voters.iter().any(|voter| topology.runs_in(&self.params.region, voter));
        self.replication.gossip_mut().set_relies_on_voters(relies_on_voters);

        let rank = quiet::campaign_rank(self.topology());
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.set_rank(rank);
        }

        pinned.extend(quiet::leaders_to_pin(self.topology()).into_iter().filter(|node| *node != self.me.node));
        let borders = self.borders.gateways_to_pin(now, self.topology());
        pinned.extend(borders.always);
        self.replication.gossip_mut().pin_if_reachable(&borders.if_reachable);
        pinned.extend(self.history.iter().flat_map(History::replicas).cloned());
        self.replication.pin(pinned, votes);
    }
}
