//! Metered regions: when a region is one, which of its gateways has the link to the hub, and how the top-level leader
//! notices that none has (rules M1 to M7 of the protocol page).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::consensus::Group;
use crate::cx::Cx;
use crate::hlc::Hlc;
use crate::id::{GroupId, LinkId, NodeId, RegionId};
use crate::message::session::ErrorCode;
use crate::message::uplink::{UplinkBatch, UplinkDigest};
use crate::message::{GossipMessage, Message, UplinkMessage};
use crate::node::Node;
use crate::node::traffic::Traffic;
use crate::notice::Notice;
use crate::roster::Setting;
use crate::state::entry::{Entry, Key, Value};
use crate::system;
use crate::system::{Chains, UplinkReport};
use crate::time::Mono;
use crate::vec_map::VecMap;
use crate::view::Liveness;

/// If its region has had no uplink for this long, a gateway dials although it does not lead.
const LEADER_FIRST: Duration = Duration::from_secs(3);
/// If a region has had none for this long, the top-level leader suspects all its gateways.
const VACANT_MAX: Duration = Duration::from_secs(15);
/// Shortest and longest time between two reports of the traffic. In between, it is as long as the count is old.
const REPORT_AGAIN: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(3600)];

/// This node's metering state.
#[derive(Debug, Default)]
pub(super) struct Metered {
    /// True if the hub runs a version without uplinks.
    is_hub_outdated: bool,
    /// When another gateway of the region was last seen to have the uplink.
    spared: Mono,
    traffic: Traffic,
    report_due: Mono,
    /// For the top-level leader: when the gateways of each region without an uplink are suspected.
    vacant: VecMap<RegionId, Mono>,
}

impl Node {
    /// Decides whether our region is metered now (M1).
    pub(super) fn tick_metering(&mut self, cx: &mut Cx<'_>) {
        let region = &self.params.region;
        let top = self.top();
        // Until the loss of its vote is committed, the top may need the region.
        let header = top.map(|top| top.committed().unwrap_or(top.accepted()).header());
        let is_new = || match header {
            Some(header) => !header.has_region(region) && self.is_quiet(),
            None => self.group().is_none() && !self.params.initial_voters.contains_key(region),
        };
        let is_listed = header.is_some_and(|header| header.metered.contains_key(region));
        let is_metered = self.params.uplink.metered && (is_listed || (!self.metered.is_hub_outdated && is_new()));
        self.replication.set_metered(cx, is_metered, self.region.part());
        // A site keeps no global ledger (H16), and none of its neighbours could fill a gap in it.
        match is_metered.then(|| self.archive.drop_gaps(&GroupId::Top)).flatten() {
            Some(Some(floor)) => drop(self.ledger_top.insert(GroupId::Top, floor)),
            Some(None) => drop(self.ledger_top.remove(&GroupId::Top)),
            None => {}
        }
    }

    /// A peer has refused a message. A hub that knows no uplinks is of no use as one.
    pub(super) fn on_error_of_hub(&mut self, cx: &mut Cx<'_>, link: LinkId, code: ErrorCode) {
        if code == ErrorCode::UnknownType && self.own_uplink() == Some(link) {
            self.metered.is_hub_outdated = true;
            self.replication.gossip_mut().want_uplink(cx, false, Vec::new());
            self.tick_metering(cx);
        }
    }

    fn own_uplink(&self) -> Option<LinkId> {
        self.replication.gossip().uplink_of(&self.params.region)
    }

    /// Does what is due about uplinks: called every second, and when a link of a metered gateway comes or goes.
    pub(super) fn tick_uplink(&mut self, cx: &mut Cx<'_>) {
        self.tick_metering(cx);
        if self.replication.is_metered() {
            let is_wanted = self.wants_uplink(cx.now.mono) && !self.has_uplink_to_site();
            let hubs = self.hubs();
            self.replication.gossip_mut().want_uplink(cx, is_wanted, hubs);
        }
        if self.params.uplink.metered {
            self.report_uplink(cx);
            self.choose_host(cx);
        }
        self.watch_sites(cx.now.mono);
    }

    /// True if this gateway is to have the region's uplink (M3).
    fn wants_uplink(&mut self, now: Mono) -> bool {
        let me = &self.me.node;
        let reports = self.replica().of_channel(system::UPLINK).filter(|(node, _)| *node != me);
        let mut others =
            reports.filter(|(node, entry)| !self.replication.is_remote(node) && self.hub_by(node, entry).is_some());
        let other = others.next().map(|(node, _)| node.clone());
        drop(others);
        // An outpost passes nothing on, so it dials only to find its region.
        let is_outpost = self.is_outpost(me);
        if other.is_some() {
            self.metered.spared = now;
        }
        match other {
            Some(other) => self.own_uplink().is_some() && !is_outpost && (*me < other || self.is_outpost(&other)),
            None => self.is_leader() || self.metered.spared == Mono::ZERO || self.metered.spared + LEADER_FIRST <= now,
        }
    }

    /// True if our uplink leads to another site, whose address was only remembered. Nobody watches over such a link: if that
    /// gateway is removed, this site never learns of it.
    fn has_uplink_to_site(&self) -> bool {
        let Some(peer) = self.own_uplink().and_then(|link| self.sessions.peer_on(link)) else { return false };
        let hubs = self.preferred_regions();
        let is_configured = peer.dialed.is_some_and(|addr| self.params.bootstrap.contains(&addr));
        !is_configured && !hubs.is_empty() && !hubs.contains(&peer.region)
    }

    /// The hub that a live gateway has a link to, by its report.
    fn hub_by(&self, node: &NodeId, entry: &Entry) -> Option<(NodeId, Hlc)> {
        let is_alive = *node == self.me.node || self.replication.liveness_of(node) == Some(Liveness::Alive);
        if !is_alive {
            return None;
        }
        let report = entry.value.read::<UplinkReport>().ok()?;
        if self.replication.info_of(node).is_some_and(|info| info.start == report.start) { report.hub } else { None }
    }

    /// The gateways that a metered region may dial: the voters of the first regions.
    fn hubs(&self) -> Vec<NodeId> {
        let Some(hierarchy) = &self.hierarchy else { return Vec::new() };
        let regions = self.preferred_regions();
        let listed = hierarchy.group().voters();
        let voters = |region| hierarchy.regions().voters(region).or_else(|| listed.regions().get(region));
        regions.iter().filter_map(voters).flatten().map(|voter| voter.node.clone()).collect()
    }

    /// The gateways that may keep the history of a metered region's only gateway: its hub first (M6).
    #[doc(hidden)]
    pub fn hosts_of(&self, node: &NodeId) -> Vec<NodeId> {
        let report = self.replica().get(&Key::new(node.clone(), system::channel(system::UPLINK)));
        let hub = report.and_then(|entry| entry.value.read::<UplinkReport>().ok()?.hub).map(|(hub, _)| hub);
        let others = self.hubs().into_iter().filter(|other| Some(other) != hub.as_ref());
        hub.clone().into_iter().chain(others).collect()
    }

    /// Publishes the peer of our uplink, and periodically its traffic.
    fn report_uplink(&mut self, cx: &mut Cx<'_>) {
        let key = Key::new(self.me.node.clone(), system::channel(system::UPLINK));
        let published = self.replica().get(&key).and_then(|entry| self.hub_by(&key.origin, entry));
        let report = self.own_report(cx.now.mono);
        if published != report.hub || (report.hub.is_some() && self.metered.report_due <= cx.now.mono) {
            self.metered.report_due =
                cx.now.mono + Duration::from_secs(report.seconds).clamp(REPORT_AGAIN[0], REPORT_AGAIN[1]);
            self.replication.publish(cx, key.channel, Value::of(&report));
        }
    }

    fn own_report(&self, now: Mono) -> UplinkReport {
        let hub = self.own_uplink().and_then(|link| self.sessions.peer_on(link)).map(|peer| (peer.node, peer.start));
        let (bytes, time) = self.metered.traffic.total(now);
        UplinkReport { start: self.replication.start().unwrap_or_default(), hub, bytes, seconds: time.as_secs() }
    }

    /// For each metered region that has an uplink now, the gateway at its end and what that reports.
    pub(super) fn uplinks(&self, now: Mono) -> BTreeMap<RegionId, (NodeId, UplinkReport)> {
        let is_alive = |(hub, start): (NodeId, _)| {
            let lives = hub == self.me.node || self.replication.liveness_of(&hub) == Some(Liveness::Alive);
            self.replication.is_metered()
                || (lives && self.replication.info_of(&hub).is_some_and(|info| info.start == start))
        };
        let uplink = |(node, entry): (&NodeId, &Entry)| {
            let report = if *node == self.me.node { self.own_report(now) } else { entry.value.read().ok()? };
            if !self.hub_by(node, entry).is_some_and(is_alive) {
                return None;
            }
            let region = self.replication.info_of(node)?.region;
            Some((region, (node.clone(), report)))
        };
        self.replica().of_channel(system::UPLINK).filter_map(uplink).collect()
    }

    /// True if a region has no vote at the top, and its gateways say that they are metered.
    pub(super) fn is_region_metered(&self, region: &RegionId) -> bool {
        let Some(hierarchy) = &self.hierarchy else { return false };
        let Some(voters) = hierarchy.group().newest().header().metered.get(region) else { return false };
        if hierarchy.regions().wants_metering(region) {
            return true;
        }
        let infos = voters.iter().filter_map(|voter| self.replication.info_of(&voter.node));
        let reported = infos.map(|info| info.metered.is_some()).max();
        // Their entries expire when they are silent for long.
        let roster = self.access.roster();
        reported.or_else(|| roster.setting(Setting::Metered(region))).unwrap_or_else(|| roster.may_vote(region, false))
    }

    /// The gateway at our end of a metered region's uplink.
    pub(super) fn uplink_end(&self, site: &RegionId) -> Option<NodeId> {
        let is_metered = self.is_region_metered(site);
        let is_own = *site == self.params.region;
        let (holder, report) = (is_metered || is_own).then(|| self.uplinks(Mono::ZERO).remove(site))??;
        if is_own { Some(holder) } else { report.hub.map(|(hub, _)| hub) }
    }

    /// As the top-level leader, suspects the gateways of metered regions that have no uplink. Nobody else would (M7).
    fn watch_sites(&mut self, now: Mono) {
        let top = self.top().filter(|top| top.is_leader()).map(Group::newest);
        let sites: Vec<RegionId> = top
            .iter()
            .flat_map(|top| top.header().metered.keys())
            .filter(|site| self.is_region_metered(site))
            .cloned()
            .collect();
        let uplinks = if sites.is_empty() { BTreeMap::new() } else { self.uplinks(now) };
        let vacant = &mut self.metered.vacant;
        vacant.retain(|site, _| sites.contains(site) && !uplinks.contains_key(site));
        let mut overdue = Vec::new();
        for site in sites.into_iter().filter(|site| !uplinks.contains_key(site)) {
            let due = vacant.entry(site.clone()).or_insert(now + VACANT_MAX);
            if *due <= now {
                *due = now + VACANT_MAX;
                overdue.push(site);
            }
        }
        if !overdue.is_empty() {
            let members = self.replication.members().filter(|(_, info)| overdue.contains(&info.region));
            let members: Vec<NodeId> = members.map(|(node, _)| node.clone()).collect();
            members.iter().for_each(|node| self.replication.suspect(now, node));
        }
    }

    /// Lets the hub keep our history while we are alone in the region (M6).
    fn choose_host(&mut self, cx: &mut Cx<'_>) {
        let is_alone = self.replication.members_at_home().all(|(node, info)| *node == self.me.node || info.left);
        let host =
            if is_alone { self.own_uplink().and_then(|link| self.sessions.name_on(link)).cloned() } else { None };
        if self.history.as_mut().is_some_and(|history| history.set_host(cx, host)) {
            self.send_chains_to_host(cx);
            self.flush_uplink_soon();
        }
    }

    /// Tells the host which blocks there are to fetch.
    pub(super) fn send_chains_to_host(&mut self, cx: &mut Cx<'_>) {
        let hosted = self.history.as_ref().filter(|history| history.host().is_some());
        if let Some((history, link)) = hosted.zip(self.own_uplink()) {
            self.send_chains(cx, link, history.chains_of(&self.me.node));
        }
    }

    fn send_chains(&mut self, cx: &mut Cx<'_>, link: LinkId, chains: Chains) {
        let digest = UplinkDigest { entries: None, history: Some(chains) };
        self.send_or_batch(cx, link, UplinkMessage::UplinkDigest(digest).into(), false);
    }

    /// Sends a message. On an uplink it goes with the next batch, which is due at once if it `is_urgent`.
    pub(super) fn send_or_batch(&mut self, cx: &mut Cx<'_>, link: LinkId, message: Message, is_urgent: bool) {
        let gossip = self.replication.gossip_mut();
        if !gossip.is_uplink(link) {
            return cx.send(link, message);
        }
        gossip.send_later(link, message);
        if is_urgent {
            gossip.flush_uplink_soon(link);
        }
    }

    /// Sends what our region has collected for its hub now, if the uplink ends here.
    pub(super) fn flush_uplink_soon(&mut self) {
        if let Some(link) = self.own_uplink() {
            self.replication.gossip_mut().flush_uplink_soon(link);
        }
    }

    /// Counts a frame that is sent on our uplink, and times the probes in it (E2).
    #[inline]
    pub(super) fn on_sent_metered(&mut self, now: Mono, link: LinkId, message: &Message) {
        self.count_metered(now, link, message);
        if let (Message::Uplink(UplinkMessage::UplinkBatch(batch)), true) = (message, self.params.uplink.metered) {
            let messages = batch.messages(self.params.frame_bytes_max).unwrap_or_default();
            messages.iter().for_each(|message| self.probes.on_sent(now, link, message));
        }
    }

    /// Counts a frame that is sent or received, if the link is our uplink.
    #[inline]
    pub(super) fn count_metered(&mut self, now: Mono, link: LinkId, message: &Message) {
        if self.params.uplink.metered && self.own_uplink() == Some(link) {
            let mut frame = Vec::new();
            message.encode(&mut frame);
            self.metered.traffic.add(now, frame.len());
        }
    }

    #[inline(never)]
    pub(super) fn on_uplink_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: UplinkMessage) {
        match message {
            UplinkMessage::UplinkSync(sync) => self.replication.on_uplink_sync(cx, link, sync),
            _ if !self.replication.gossip().is_uplink(link) => {}
            UplinkMessage::UplinkBatch(batch) => self.on_batch(cx, link, &batch),
            UplinkMessage::UplinkDigest(UplinkDigest { entries, history }) => {
                entries.into_iter().for_each(|theirs| self.replication.on_uplink_digest(cx, link, theirs));
                history.into_iter().for_each(|chains| self.on_chains_of_site(cx, link, chains));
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
        self.replication.gossip_mut().on_batch_end(link, batch.poll);
    }

    /// A site's only gateway, or its host, reports how much of that gateway's history it stores.
    fn on_chains_of_site(&mut self, cx: &mut Cx<'_>, link: LinkId, chains: Chains) {
        let Some((peer, history)) = self.sender_on(link).zip(self.history.as_mut()) else { return };
        if history.host() == Some(&peer.node) {
            history.on_chains(cx, &peer.node, &chains);
        } else if !self.replication.is_metered() && history.on_guest(cx, peer.clone(), chains) {
            let stored = history.chains_of(&peer.node);
            self.send_chains(cx, link, stored);
        }
    }
}
