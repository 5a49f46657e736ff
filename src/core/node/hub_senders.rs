//! Keeps a metered site's alarms from waiting for a gateway of the hub that hangs (M10).

use crate::node::Node;
use crate::node::topology::Topology;
use crate::node::uplink::flush_soon;
use sensorctl_values::id::NodeId;

impl Node {
    /// At the hub: sends the sites a new suspicion at once, if their alarms may be waiting for the suspect.
    pub(super) fn tell_sites_if_sender(&mut self, suspect: &NodeId) {
        if self.replication.gossip().has_batching_sites() && is_accused_sender(self.topology(), suspect) {
            self.replication.gossip_mut().hasten_suspicions_of(suspect);
        }
    }

    /// At a site, which cannot ask the suspect itself (L3): polls the hub, whose answer brings any refutation.
    pub(super) fn ask_hub_if_sender(&mut self, suspect: &NodeId) {
        if self.params.uplink.metered && is_accused_sender(self.topology(), suspect) {
            flush_soon(self.replication.gossip_mut(), &self.params.region);
        }
    }

    /// At a site whose uplink works: stops waiting for the refutations of such suspects.
    pub(super) fn stop_waiting_for_senders(&mut self) {
        if !self.params.uplink.metered {
            return;
        }

        for suspect in self.replication.liveness.awaited_suspects() {
            if is_accused_sender(self.topology(), &suspect) {
                self.replication.liveness.stop_waiting_for(&suspect);
            }
        }
    }
}

/// True for a gateway of the hub that has a receiver, and that another gateway of its region suspects. The suspicion of
/// a site or an outpost says more about that one's own link.
fn is_accused_sender(topology: Topology<'_>, node: &NodeId) -> bool {
    let replication = topology.replication;
    let Some(home) = replication.info_of(node).map(|info| &info.region) else { return false };
    let is_colleague = |accuser| {
        replication.info_of(accuser).is_some_and(|info| info.region == *home) && !topology.is_outpost(accuser)
    };

    topology.preferred_regions().contains(home)
        && replication.accusers_of(node).any(is_colleague)
        && replication.has_receivers(node)
}
