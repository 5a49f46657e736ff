//! Decides whether the region is metered, which of its gateways has the uplink, and which sites have had none for too long
//! (M1, M3, M7). Counts the traffic of the uplink.

mod traffic;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::data::state::entry::Key;
use crate::data::system;
use crate::data::system::UplinkReport;
use crate::interface::message::Message;
use crate::node::metering::traffic::Traffic;
use crate::node::topology::Topology;
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// If its region has had no uplink for this long, a gateway dials although it does not lead.
const LEADER_FIRST: Duration = Duration::from_secs(3);

/// If a region has had no uplink for this long, the top-level leader suspects all its gateways.
const VACANT_MAX: Duration = Duration::from_secs(15);

/// Minimum and maximum interval between traffic reports. Within these, it equals the period measured so far.
const REPORT_INTERVALS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(3600)];

/// This node's metering state.
#[derive(Debug, Default)]
pub(crate) struct Metering {
    /// When another gateway of the region was last seen to have the uplink.
    other_uplink_seen: Mono,
    traffic: Traffic,
    report_due: Mono,
    /// For the top-level leader: when the gateways of each region without an uplink are suspected.
    vacant: VecMap<RegionId, Mono>,
}

impl Metering {
    /// Whether our region is to have a single uplink, once the top has committed the loss of its vote.
    pub(crate) fn is_wanted(topology: Topology<'_>) -> bool {
        topology.params.uplink.metered || may_filter(topology)
    }

    /// Whether our region has a single uplink now, as a metered or a filtered one (M1, M8).
    pub(crate) fn is_metered(topology: Topology<'_>) -> bool {
        if !Self::is_wanted(topology) {
            return false;
        }

        // Until the loss of its vote is committed, the top may need the region.
        let region = &topology.params.region;
        let header = topology.top().map(|top| top.committed().unwrap_or(top.accepted()).header());
        if header.is_some_and(|header| header.metered.contains_key(region)) {
            return true;
        }

        match header {
            Some(header) => !header.has_region(region),
            None => topology.group().is_none() && !topology.params.initial_voters.contains_key(region),
        }
    }

    /// The report to publish: when the peer of our uplink has changed, and periodically for its traffic.
    pub(crate) fn take_due_report(&mut self, topology: Topology<'_>, now: Mono) -> Option<UplinkReport> {
        let key = Key::new(topology.me.node.clone(), system::channel(system::UPLINK));
        let published = topology.replica().get(&key).and_then(|entry| topology.reported_hub(&key.origin, entry));
        let report = self.own_report(topology, now);
        if published == report.hub && (report.hub.is_none() || now < self.report_due) {
            return None;
        }
        self.report_due = now + Duration::from_secs(report.seconds).clamp(REPORT_INTERVALS[0], REPORT_INTERVALS[1]);
        Some(report)
    }

    pub(crate) fn own_report(&self, topology: Topology<'_>, now: Mono) -> UplinkReport {
        let hub =
            topology.own_uplink().and_then(|link| topology.sessions.peer_on(link)).map(|peer| (peer.node, peer.start));
        let (bytes, time) = self.traffic.total(now);
        UplinkReport { start: topology.replication.start().unwrap_or_default(), hub, bytes, seconds: time.as_secs() }
    }

    /// True if this gateway is to have the region's uplink (M3).
    pub(crate) fn wants_uplink(&mut self, topology: Topology<'_>, now: Mono) -> bool {
        let me = &topology.me.node;

        // An outpost carries no reports or queries of others. So it dials the hub only while its region has no uplink,
        // and its link keeps no other gateway from dialing.
        let is_outpost = topology.is_outpost(me);
        let other = topology.replica().of_channel(system::UPLINK).find(|(node, entry)| {
            *node != me
                && !topology.replication.is_remote(node)
                && topology.reported_hub(node, entry).is_some()
                && (is_outpost || !topology.is_outpost(node))
        });

        let Some((other, _)) = other else {
            return topology.own_uplink().is_some()
                || topology.is_leader()
                || self.other_uplink_seen == Mono::ZERO
                || self.other_uplink_seen + LEADER_FIRST <= now;
        };
        self.other_uplink_seen = now;
        topology.own_uplink().is_some() && !is_outpost && me < other
    }

    /// The gateways of metered regions without an uplink, which only the top-level leader can suspect (M7).
    pub(crate) fn take_suspects(&mut self, topology: Topology<'_>, now: Mono) -> Vec<NodeId> {
        let top = topology.top().filter(|top| top.is_leader()).map(Group::newest);
        let sites: Vec<RegionId> = top
            .iter()
            .flat_map(|top| top.header().metered.keys())
            .filter(|site| topology.is_region_metered(site))
            .cloned()
            .collect();
        let uplinks = if sites.is_empty() { BTreeMap::new() } else { topology.uplinks() };

        let vacant = &mut self.vacant;
        vacant.retain(|site, _| sites.contains(site) && !uplinks.contains_key(site));
        let mut overdue = Vec::new();
        for site in sites.into_iter().filter(|site| !uplinks.contains_key(site)) {
            let due = vacant.entry(site.clone()).or_insert(now + VACANT_MAX);
            if *due <= now {
                *due = now + VACANT_MAX;
                overdue.push(site);
            }
        }

        if overdue.is_empty() {
            return Vec::new();
        }
        let members = topology.replication.members().filter(|(_, info)| overdue.contains(&info.region));
        members.map(|(node, _)| node.clone()).collect()
    }

    /// Counts a frame that is sent or received, if the link is our uplink.
    #[inline]
    pub(crate) fn count_frame(&mut self, topology: Topology<'_>, now: Mono, link: LinkId, message: &Message) {
        if topology.replication.is_metered() && topology.own_uplink() == Some(link) {
            let mut frame = Vec::new();
            message.encode(&mut frame);
            self.traffic.add(now, frame.len());
        }
    }
}

/// Whether the region's gateways want a filtered uplink. A gateway that is not known yet counts
/// as agreeing: otherwise each start would fetch all readings of the fleet.
fn may_filter(topology: Topology<'_>) -> bool {
    let replication = topology.replication;
    let region = &topology.params.region;
    // A region that is about to get a vote must be reachable before the top can commit that.
    topology.params.uplink.filtered
        && !topology.access.roster().may_vote(region, topology.params.initial_voters.contains_key(region))
        && replication.local_members().all(|(node, info)| info.filtered || info.left || *node == topology.me.node)
}
