//! Finds the gateways with a new data directory whose vote is not replaced yet, in their region or at the top.
//!
//! A replacement takes two documents at each level. Between them the group has an even number of voters, and tolerates
//! one failure less than before.

use std::collections::BTreeSet;

use crate::data::ledger::document::Document;
use crate::node::topology::Topology;
use sensorctl_values::id::{NodeId, RegionId, Voter};

/// Those of one region. `global` is the newest committed global document, if this node follows them.
pub(super) fn unreplaced(topology: Topology<'_>, region: &RegionId, global: Option<&Document>) -> Vec<NodeId> {
    let Some((voters, dropped)) = voters_and_dropped(topology, region) else { return Vec::new() };
    let has_new_store = |voter: &&Voter| {
        let info = topology.replication.info_of(&voter.node);
        info.is_some_and(|info| info.store != voter.store && info.region == *region)
    };

    let at_top = global.and_then(|global| global.header().voters.regions().get(region));
    let top_is_behind = at_top.is_some_and(|at_top| *at_top != voters);
    // The leader adds a gateway to an even number of voters, if there is room (C7).
    let has_free_seat = voters.len().is_multiple_of(2) && voters.len() < topology.params.consensus.voters_max;
    let awaits_seat = |node: &NodeId| {
        let votes = voters.iter().any(|voter| voter.node == *node);
        has_free_seat && !votes && topology.is_alive(node) && !topology.is_outpost(node)
    };

    let still_voting = voters.iter().filter(has_new_store);
    let half_replaced = dropped.iter().filter(has_new_store).filter(|voter| top_is_behind || awaits_seat(&voter.node));
    let names: BTreeSet<&NodeId> = still_voting.chain(half_replaced).map(|voter| &voter.node).collect();
    names.into_iter().cloned().collect()
}

/// The committed voters of a region, and those that it has dropped last.
fn voters_and_dropped<'a>(topology: Topology<'a>, region: &RegionId) -> Option<(BTreeSet<Voter>, &'a [Voter])> {
    if *region == topology.params.region {
        let voters = topology.region.committed_voters()?;
        return Some((voters.iter().cloned().collect(), topology.region.dropped_voters()));
    }

    // A metered gateway gets little news of other regions.
    if topology.replication.is_metered() {
        return None;
    }
    let regions = topology.hierarchy?.regions();
    Some((regions.voters(region)?.clone(), regions.dropped_voters(region)))
}
