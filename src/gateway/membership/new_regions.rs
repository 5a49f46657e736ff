//! Keeps the regions in step with the roster: adds a region when its first gateway has joined with a token, recovers one whose
//! voters were replaced or removed, and removes the keys of a removed one.
//!
//! Only the roster counts, so a mistyped `region` in a configuration file adds nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use tracing::info;

use sensorctl_core::data::roster::Grant;
use sensorctl_core::interface::event::{Command, RefusedCommand, Reply};
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::id::{Hash, NodeId, RegionId};
use sensorctl_values::time::Now;

/// Interval for checking the roster for regions to add, recover or clean up.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a change may take to be committed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until the node stops. It acts only while the node leads the cluster.
pub(crate) async fn run(node: NodeHandle) {
    // The name of a removed region is not used again.
    let mut removed = BTreeSet::new();
    let mut stranded = Vec::new();
    let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
    poll_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        poll_timer.tick().await;
        let Ok((about, now_stranded)) =
            node.inspect(|node, now| (keys_of_removed(node), stranded_regions(node, now))).await
        else {
            return;
        };
        if !about.is_empty() {
            let _ = node.ask(Command::Revoke { about }, TIMEOUT).await;
        }

        // Act only on the second poll: the report of a region's voters may lag behind that of its gateways.
        for region in now_stranded.iter().filter(|region| stranded.contains(*region)) {
            if let Ok(Reply::Done) = node.ask(Command::RecoverRegion { region: region.clone() }, TIMEOUT).await {
                info!(%region, "gave a region new voters, since its majority was replaced or removed");
            }
        }
        stranded = now_stranded;

        let Ok((found, has_top)) = node.inspect(|node, now| (first_gateways(node, now), node.top().is_some())).await
        else {
            return;
        };
        let Some((region, first)) = found.into_iter().find(|(region, _)| !removed.contains(region)) else { continue };

        let command =
            if has_top { Command::AddRegion { region: region.clone(), voters: vec![first] } } else { Command::Grow };
        match node.ask(command, TIMEOUT).await {
            Ok(Reply::Done) if has_top => info!(%region, "added the region of a new gateway"),
            Ok(Reply::Done) => poll_timer.reset_immediately(),
            Ok(Reply::Refused { why: RefusedCommand::KnownRegion(region) }) => drop(removed.insert(region)),
            Ok(_) | Err(AskError::TimedOut(_)) => {}
            Err(AskError::Stopped) => return,
        }
    }
}

/// The gateways that were let in for a region which the cluster lacks, if this node leads the cluster.
fn first_gateways(node: &Node, now: Now) -> Vec<(RegionId, NodeId)> {
    let roster = node.roster();
    let leads_cluster = node.top().or(node.group()).is_some_and(|group| group.is_leader());
    if !leads_cluster || !roster.is_closed() {
        return Vec::new();
    }

    let view = node.view(now);
    let first = view.members.iter().filter(|member| {
        let assigned = member.key.filter(|key| !roster.is_outpost(key)).and_then(|key| roster.gateway(&key));
        member.liveness == Liveness::Alive
            && assigned.is_some_and(|assigned| assigned.region.as_ref() == Some(&member.region))
            && view.regions.iter().all(|region| region.id != member.region)
    });
    first.map(|member| (member.region.clone(), member.node.clone())).collect()
}

/// True if the top has removed this region.
pub(crate) fn is_removed(node: &Node, region: &RegionId) -> bool {
    let header = node.top().and_then(|top| top.committed()).map(|document| document.header());
    header.is_some_and(|header| header.regions.contains_key(region) && !header.has_region(region))
}

fn leads_closed_top(node: &Node) -> bool {
    node.roster().is_closed() && node.top().is_some_and(|top| top.is_leader())
}

/// The keys and tokens that are bound to removed regions, if this node leads the cluster.
fn keys_of_removed(node: &Node) -> Vec<Hash> {
    if !leads_closed_top(node) {
        return Vec::new();
    }
    let mut keys = Vec::new();
    for (key, line) in node.roster().lines().filter(|(_, line)| line.holds()) {
        let region = match &line.grant {
            Grant::Gateway(assigned) | Grant::Outpost(assigned) => &assigned.region,
            Grant::Newcomers { region, .. } => region,
            Grant::Client { .. } | Grant::Closed(_) => continue,
        };
        if region.as_ref().is_some_and(|region| is_removed(node, region)) {
            keys.push(*key);
        }
    }
    keys
}

/// The regions that can never have a majority again, if this node leads the cluster. A voter that is only dead may return.
fn stranded_regions(node: &Node, now: Now) -> Vec<RegionId> {
    if !leads_closed_top(node) {
        return Vec::new();
    }

    let view = node.view(now);
    let removed = node.roster().removed_names();
    let stranded = view.regions.iter().filter(|region| {
        let gone = region.voters.iter().filter(|voter| {
            let member = view.members.iter().find(|member| member.node == voter.node);
            let is_replaced_or_moved =
                member.is_some_and(|member| member.store != voter.store || member.region != region.id);
            removed.contains(&voter.node) || is_replaced_or_moved
        });
        region.leader.is_none() && 2 * gone.count() >= region.voters.len()
    });
    stranded.map(|region| region.id.clone()).collect()
}
