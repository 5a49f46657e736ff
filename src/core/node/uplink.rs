//! Routes the messages of uplinks, and acts on the decisions of `metering` (rules M1 to M9 of the protocol page).

use crate::cluster::gossip::Gossip;
use crate::cluster::session::Sessions;
use crate::data::state::entry::{Scope, Value};
use crate::data::system;
use crate::data::system::{Chains, UplinkReport};
use crate::history::History;
use crate::interface::cx::Cx;
use crate::interface::message::uplink::{UplinkBatch, UplinkDigest};
use crate::interface::message::{GossipMessage, Message, UplinkMessage};
use crate::interface::notice::Notice;
use crate::node::Node;
use crate::node::metering::Metering;
use crate::node::topology::topology;
use sensorctl_values::id::{LinkId, NodeId, RegionId, Voter};
use sensorctl_values::time::Mono;

impl Node {
    /// Decides whether our region is metered now (M1).
    pub(super) fn tick_metering(&mut self, cx: &mut Cx<'_>) {
        let is_metered = Metering::is_metered(self.topology());
        self.replication.set_metered(cx, is_metered, self.region.part());
        // A site keeps no global ledger (H16), and none of its neighbours could fill a gap in it.
        if is_metered {
            self.ledgers.drop_global_gaps(&mut self.archive);
        }
    }

    /// Does what is due about uplinks: called every second, and when a link of a metered gateway comes or goes.
    pub(super) fn tick_uplink(&mut self, cx: &mut Cx<'_>) {
        self.tick_metering(cx);
        if self.replication.is_metered() {
            let is_wanted = self.metering.wants_uplink(topology!(self), cx.now.mono);
            let regions = self.topology().preferred_regions();
            let outposts = self.access.roster().outposts().cloned().collect();
            let hubs = self.topology().hub_gateways(self.history.is_some() && self.wants_host());

            let gossip = self.replication.gossip_mut();
            gossip.set_hub_regions(regions, outposts);
            gossip.want_uplink(cx, is_wanted, hubs);

            // Only the gateway that has the uplink sees the hub's answers.
            if self.topology().uplink_end(&self.params.region).is_some_and(|holder| holder != self.me.node) {
                self.stop_waiting_for_senders();
            }
        }

        if (self.params.uplink.metered || self.params.uplink.filtered)
            && let Some(report) = self.metering.take_due_report(topology!(self), cx.now.mono)
        {
            self.replication.publish(cx, system::channel(system::UPLINK), Value::of(&report));
        }

        self.choose_host(cx);
        for node in self.metering.take_suspects(topology!(self), cx.now.mono) {
            self.replication.suspect(cx.now.mono, &node);
        }
    }

    /// A site's gateway has published its `@uplink`. If it has left this gateway, its last message on the former link
    /// may never arrive (M9).
    pub(super) fn on_uplink_report(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        let hub = self.replica().system(node).and_then(|report: UplinkReport| report.hub);
        if self.replication.is_remote(node) && hub.is_some_and(|(hub, _)| hub != self.me.node) {
            self.replication.gossip_mut().on_site_moved(cx, node);
            self.replication.liveness.on_site_moved(node);
        }
    }

    /// False for a gateway of another region while ours has an uplink: its readings here are from before that.
    pub fn gets_readings_of(&self, origin: &NodeId) -> bool {
        !self.replication.is_metered() || !self.replication.is_remote(origin)
    }

    /// The gateways that may keep the history of a site's only gateway: its uplink's first (M6).
    pub fn hosts_of(&self, node: &NodeId) -> Vec<NodeId> {
        let hub = self.replica().system(node).and_then(|report: UplinkReport| report.hub).map(|(hub, _)| hub);
        let others = self.topology().hubs().into_iter().filter(|other| Some(other) != hub.as_ref());
        hub.clone().into_iter().chain(others).collect()
    }

    /// Lets the hub keep our history while we are alone in the region (M6).
    pub(super) fn choose_host(&mut self, cx: &mut Cx<'_>) {
        let host = self.wanted_host();
        if let Some(history) = &mut self.history
            && history.set_host(cx, host)
        {
            send_chains_to_host(cx, &self.me.node, &self.sessions, self.replication.gossip_mut(), history);
            flush_soon(self.replication.gossip_mut(), &self.params.region);
        }
    }

    /// True if this gateway is alone in a site whose history the hub is to keep.
    fn wants_host(&self) -> bool {
        let is_metered = self.params.uplink.metered;
        let wants_copy = self.access.roster().has_copy_at_hub(&self.params.region, is_metered);
        let stays_in_region = self.params.scope == Scope::Region && !is_metered;
        wants_copy && !stays_in_region && self.topology().is_alone_in(&self.params.region, &self.me.node)
    }

    /// False if it is known that no hub keeps a copy of our history.
    pub(super) fn may_have_copy_at_hub(&self) -> bool {
        let has_joined_a_hub = !self.params.initial_voters.contains_key(&self.params.region);
        if !(has_joined_a_hub || self.replication.has_other_regions()) || !self.wants_host() {
            return false;
        }

        let keeps_history = |hub: &NodeId| self.replication.info_of(hub).is_none_or(|info| info.confirms);
        if let Some(host) = self.history.as_ref().and_then(|history| history.hosting().host()) {
            return keeps_history(host);
        }

        let mut hubs = self.topology().hubs();
        let knows_hubs = !hubs.is_empty() || (self.hierarchy.is_some() && !has_joined_a_hub);
        if !knows_hubs || !self.replication.is_filled() {
            return true;
        }

        hubs.retain(|hub| *hub != self.me.node);
        // The documents of a new disk may be from before the site lost its vote, so the settings decide.
        if Metering::is_wanted(self.topology()) {
            hubs.iter().any(keeps_history)
        } else {
            hubs.iter().any(|hub| self.replica().system::<Chains>(hub).is_some())
        }
    }

    fn wanted_host(&self) -> Option<NodeId> {
        if !self.wants_host() {
            return None;
        }

        let topology = self.topology();
        if self.params.uplink.metered || self.replication.is_metered() {
            return topology.own_uplink().and_then(|link| self.sessions.name_on(link)).cloned();
        }

        // The present host comes first, so that it stays.
        let mut candidates = self.history.as_ref()?.hosting().host().cloned().into_iter().chain(topology.hubs());
        candidates.find(|hub| {
            self.sessions.link_of(hub).is_some()
                && self.replica().system::<Chains>(hub).is_some()
                && self.replication.info_of(hub).is_some()
        })
    }

    /// Counts a frame that is sent on our uplink, and times the test entries in it (E2).
    #[inline]
    pub(super) fn on_sent_metered(&mut self, now: Mono, link: LinkId, message: &Message) {
        self.metering.count_frame(topology!(self), now, link, message);
        if let Message::Uplink(UplinkMessage::UplinkBatch(batch)) = message
            && self.replication.is_metered()
        {
            for message in &batch.messages(self.params.frame_bytes_max).unwrap_or_default() {
                self.test_entries.on_sent(now, link, message);
            }
        }
    }

    #[inline(never)]
    pub(super) fn on_uplink_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: UplinkMessage) {
        match message {
            UplinkMessage::UplinkSync(sync) => self.replication.on_uplink_sync(cx, link, sync),
            UplinkMessage::UplinkBatch(_) if !self.replication.gossip().is_uplink(link) => {
                self.replication.gossip_mut().on_unexpected_batch(cx, link)
            }
            UplinkMessage::UplinkBatch(batch) => self.on_batch(cx, link, &batch),
            UplinkMessage::UplinkDigest(UplinkDigest { entries, history }) => {
                let is_site = self.access.roster().has_copy_at_hub(&self.params.region, false);
                let is_uplink = self.replication.gossip().is_uplink(link);
                if is_uplink && let Some(theirs) = entries {
                    self.replication.on_uplink_digest(cx, link, theirs);
                }
                if let Some(chains) = history
                    && (is_uplink || self.access.may_change_roster(link))
                    && let Some(peer) = self.topology().sender_on(link)
                    && let Some(history) = &mut self.history
                {
                    on_chains_of_site(cx, self.replication.gossip_mut(), history, link, &peer, chains, is_site);
                }
            }
        }
    }

    fn on_batch(&mut self, cx: &mut Cx<'_>, link: LinkId, batch: &UplinkBatch) {
        let messages = match batch.messages(self.params.frame_bytes_max) {
            Ok(messages) => messages,
            Err(why) => return cx.notice(Notice::Rejected { link, why }),
        };

        for message in messages {
            let Message::Gossip(mut message) = message else {
                self.on_message(cx, link, message);
                continue;
            };
            if self.access.is_outpost_on(link) {
                self.verify_entries(cx, link, &mut message);
            }
            if let GossipMessage::SensorUpdate(update) = message {
                self.replication.on_batched(cx, link, update);
            }
        }
        self.replication.gossip_mut().on_batch_end(cx.now.mono, link, batch);
        self.stop_waiting_for_senders();
    }
}

/// Sends a message. On an uplink it goes with the next batch, which is due at once if it `is_urgent`.
pub(super) fn send_or_batch(cx: &mut Cx<'_>, gossip: &mut Gossip, link: LinkId, message: Message, is_urgent: bool) {
    if !gossip.is_uplink(link) {
        return cx.send(link, message);
    }
    gossip.send_later(link, message);
    if is_urgent {
        gossip.flush_uplink_soon(link);
    }
}

/// Sends what our `region` has collected for its hub now, if the uplink ends here.
pub(super) fn flush_soon(gossip: &mut Gossip, region: &RegionId) {
    if let Some(link) = gossip.uplink_of(region) {
        gossip.flush_uplink_soon(link);
    }
}

/// Tells the host, if there is one, which blocks of our history there are to fetch.
pub(super) fn send_chains_to_host(
    cx: &mut Cx<'_>,
    me: &NodeId,
    sessions: &Sessions,
    gossip: &mut Gossip,
    history: &History,
) {
    if let Some(link) = history.hosting().host().and_then(|host| sessions.link_of(host)) {
        send_chains(cx, gossip, link, history.chains_of(me));
    }
}

/// A site's only gateway, or its host, reports how much of that gateway's history it stores.
fn on_chains_of_site(
    cx: &mut Cx<'_>,
    gossip: &mut Gossip,
    history: &mut History,
    link: LinkId,
    peer: &Voter,
    chains: Chains,
    is_site: bool,
) {
    if history.hosting().host() == Some(&peer.node) {
        history.on_chains(cx, &peer.node, &chains);
    } else if !gossip.is_metered() && !is_site && history.on_guest(cx, peer.chain(), chains) {
        send_chains(cx, gossip, link, history.chains_of(&peer.node));
    }
}

fn send_chains(cx: &mut Cx<'_>, gossip: &mut Gossip, link: LinkId, chains: Chains) {
    let digest = UplinkDigest { entries: None, history: Some(chains) };
    send_or_batch(cx, gossip, link, UplinkMessage::UplinkDigest(digest).into(), false);
}
