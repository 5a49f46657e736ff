//! Says which readings have stopped, since their gateway is or was lost (W17).
//!
//! Invariant: during a loss the times are those of this gateway's failure detector, so a new leader does not count again.

use crate::alerting::listed_stops;
use crate::data::alarm::losses::{Loss, Losses, StopRecords, keep_newest};
use crate::interface::view::{Liveness, Presence};
use crate::node::Node;
use crate::node::topology::Topology;
use sensorctl_fusion::groups::{Stop, Stops};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::{Now, Wall};

impl Node {
    /// The gateways whose readings have stopped by now.
    pub fn losses(&self, now: Now) -> Losses {
        let topology = self.topology();
        // A view takes long to make, and no region is cut off while all gateways of the others run.
        let mut remote = self.replica().members().map(|(node, _)| node).filter(|node| self.replication.is_remote(node));
        let may_be_cut_off = remote.any(|node| self.liveness_of(node) == Some(Liveness::Dead));
        let cut_off_since = if may_be_cut_off { self.view(now).cut_off_since } else { None };

        let detected = self.replica().origins().filter_map(|node| {
            // A site keeps the readings of other regions from before it had an uplink.
            if !self.gets_readings_of(node) {
                return Some((node.clone(), Loss::lost(Wall::default())));
            }
            let cut_off_since = cut_off_since.filter(|_| self.replication.is_remote(node));
            Some((node.clone(), loss_of(topology, node, cut_off_since, now)?))
        });
        let recorded = self.stop_records(now.wall).into_iter().map(|(node, record)| (node, Loss::from(record)));
        recorded.chain(detected).collect()
    }

    /// The records of all regions, and the unconfirmed losses that their next leaders are about to adopt.
    fn stop_records(&self, now: Wall) -> StopRecords {
        let topology = self.topology();
        let own = self.alerting.leading().or(topology.committed_alarms());
        let mut records = own.map(|alarms| alarms.stops.clone()).unwrap_or_default();

        for (writer, listed) in listed_stops(self.replica(), self.roster(), now) {
            let Some(region) = self.replication.info_of(writer).map(|info| &info.region) else { continue };
            let is_running = *writer == self.me.node || topology.is_running(writer);
            let unconfirmed = listed.unconfirmed_stops.into_iter();
            let confirmed =
                unconfirmed.filter(|(node, stop)| is_running && stop.is_confirmed_by(start_of(topology, node)));

            for (node, record) in confirmed.map(|(node, stop)| (node, stop.to_record(true))).chain(listed.stops) {
                if self.replication.info_of(&node).is_some_and(|info| info.region == *region) {
                    keep_newest(&mut records, &node, record);
                }
            }
        }
        records
    }

    /// The readings that the estimates of the next document leave out.
    pub(super) fn stops_for_next_document(&self) -> Stops {
        let alarms = self.alerting.leading().or(self.topology().accepted_alarms());
        let records = alarms.into_iter().flat_map(|alarms| &alarms.stops);
        records.map(|(node, record)| (node.clone(), Stop::UpTo(record.began))).collect()
    }
}

/// The loss of a gateway, once its readings have stopped. `cut_off_since` is set if its region is out of reach: it may
/// still count as alive then.
pub(super) fn loss_of(topology: Topology<'_>, node: &NodeId, cut_off_since: Option<Wall>, now: Now) -> Option<Loss> {
    if *node == topology.me.node {
        return None;
    }

    let presence = match topology.replication.liveness_of(node) {
        Some(liveness) => Presence::of_gateway(liveness, topology.in_state_since(node, now)?, cut_off_since),
        // Its readings have outlasted its `@node`, or have come before it.
        None => {
            let since = topology.replica().newest_of(node)?.wall().max(topology.replication.began()?);
            Presence::of_gateway(Liveness::Dead, since, None)
        }
    };
    presence.loss(now.wall)
}

/// When a gateway has last started. A link tells that before its `@node` does.
pub(super) fn start_of(topology: Topology<'_>, node: &NodeId) -> Option<Wall> {
    let peer = topology.any_link_of(node).and_then(|link| topology.sessions.peer_on(link));
    let announced = topology.replication.info_of(node).map(|info| info.start);
    Some(announced.max(peer.map(|peer| peer.start))?.wall())
}
