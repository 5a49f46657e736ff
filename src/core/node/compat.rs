//! What a node does differently while gateways of a released version are in its cluster.
//!
//! `system::compat` names the releases, and says which features a gateway has.

use std::sync::Arc;
use std::time::Duration;

use crate::data::fusion::params::Rules;
use crate::data::ledger::document::Document;
use crate::data::system::{Feature, NodeInfo};
use crate::id::{NodeId, RegionId, Voter};
use crate::interface::cx::Cx;
use crate::protocol::hierarchy::Hierarchy;
use crate::protocol::region::Region;
use crate::protocol::replication::Replication;
use crate::protocol::topology::Topology;

/// Marks a new region as outdated if one of its voters runs a version without uplinks. An outdated region keeps the
/// cluster from being quiet (H12).
///
/// Needed for the first and second 0.1.0.
pub(super) fn mark_region_if_outdated(
    hierarchy: &mut Hierarchy,
    replication: &Replication,
    region: &RegionId,
    voters: &[NodeId],
) {
    let is_outdated =
        voters.iter().filter_map(|node| replication.info_of(node)).any(|info| !info.supports(Feature::Uplinks));
    if is_outdated {
        hierarchy.regions_mut().set_outdated(region.clone());
    }
}

/// Begins a checkpoint of this region, once the cluster has ceased to be quiet (H12).
///
/// Needed for the first and second 0.1.0, which wait for a checkpoint that gossip announces.
pub(super) fn checkpoint_for_outdated_region(cx: &mut Cx<'_>, region: &mut Region) {
    if let Some(group) = region.group_mut() {
        group.checkpoint_now(cx);
    }
}

/// A gateway that announces no checkpoint interval complains after three times this.
const UNANNOUNCED_INTERVAL: Duration = Duration::from_secs(5);

/// The time between checkpoints that a gateway expects.
///
/// Needed for the first 0.1.0, which does not announce it.
pub(super) fn checkpoint_interval(info: &NodeInfo) -> Duration {
    info.checkpoint_ms.map_or(UNANNOUNCED_INTERVAL, Duration::from_millis)
}

/// True if the candidate for the top-level leader would leave the metered regions out of its documents (M2).
///
/// Needed for the first and second 0.1.0.
pub(super) fn would_drop_metered(topology: Topology<'_>, candidate: &NodeId) -> bool {
    topology.top().is_some_and(|top| !top.newest().header().metered.is_empty())
        && topology.replication.info_of(candidate).is_some_and(|info| !info.supports(Feature::Uplinks))
}

/// The fusion rules for a document, in an edition that all gateways of the region know. Their outputs compute derived
/// and calibrated values with the rules of each checkpoint, and would skip them otherwise. A gateway that has left counts
/// until its entry expires: it may only be restarting.
///
/// Needed for every version up to 0.1.5.
pub(super) fn in_common_edition(replication: &Replication, rules: Arc<Rules>) -> Arc<Rules> {
    let all_support = |feature| replication.local_members().all(|(_, info)| info.supports(feature));
    if all_support(Feature::SeventhEdition) {
        return rules;
    }

    let params = rules.to_params();
    let params = if all_support(Feature::SixthEdition) {
        params.in_sixth_edition()
    } else if all_support(Feature::FifthEdition) {
        params.in_fifth_edition()
    } else {
        params.in_fourth_edition()
    };
    Rules::new(params).map_or(rules, Arc::new)
}

/// The gateways that prevent rules which documents name by hash (N5).
///
/// Needed for 0.1.1 and every 0.1.0.
pub(super) fn members_without_rules_by_hash(replication: &Replication) -> Vec<&str> {
    let outdated = replication.members().filter(|(_, info)| !info.supports(Feature::RulesByHash) && !info.left);
    outdated.map(|(node, _)| node.as_str()).collect()
}

/// The gateways that prevent the end of an upgrade, since they cannot read the newest layout of the store.
///
/// Needed for every 0.1.0.
pub(super) fn members_without_newest_layout(replication: &Replication) -> Vec<&str> {
    let outdated = replication.members().filter(|(_, info)| !info.supports(Feature::CompressedStore) && !info.left);
    outdated.map(|(node, _)| node.as_str()).collect()
}

/// The gateways without epoch support that prevent a new epoch of `region`. A gateway of that region would not enter
/// the epoch, and a voter of `global` would leave epochs out of its documents if it led the top (H17).
///
/// Needed for every 0.1.0.
pub(super) fn members_without_epochs<'a>(topology: Topology<'a>, region: &RegionId, global: &Document) -> Vec<&'a str> {
    let mut outdated = Vec::new();
    for (node, info) in topology.replication.members() {
        let gateway = Voter { node: node.clone(), store: info.store };
        let may_lead_top = info.region != *region && global.header().voters.contains(&gateway);
        if !info.supports(Feature::Epochs) && (topology.runs_in(region, &gateway) || may_lead_top) {
            outdated.push(node.as_str());
        }
    }
    outdated
}
