//! The region's leader, as alerting and the report in `@rules` see it.

use crate::alerting::Leadership;
use crate::cluster::consensus::Group;
use crate::node::topology::Topology;

/// Who leads the region, as far as alerting can rely on it.
pub(super) fn leadership(topology: Topology<'_>) -> Leadership<'_> {
    match topology.region.leader() {
        _ if topology.is_leader() => Leadership::Own,
        Some(node) if topology.is_running(node) && !observes_lost_majority(topology) => Leadership::Other(node),
        _ => Leadership::None,
    }
}

/// Whether no leader is heard, and at least half of the voters are gone. The last leader may still run, and stays
/// known: voters remember it until the next term, and other gateways from its published claim.
fn observes_lost_majority(topology: Topology<'_>) -> bool {
    let Some(voters) = topology.group().filter(|group| !group.hears_leader()).map(Group::voters) else { return false };
    let running = voters.iter().filter(|voter| {
        let info = topology.replica().member(&voter.node);
        topology.is_running(&voter.node) && info.is_some_and(|info| info.store == voter.store)
    });
    2 * running.count() <= voters.iter().count()
}
