//! Adds a region when its first gateway has joined with a token.
//!
//! Only the roster counts, so a mistyped `region` in a configuration file adds nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use tracing::info;

use sensorctl_core::event::{Command, RefusedCommand, Reply};
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::node::Node;
use sensorctl_core::time::Now;
use sensorctl_core::view::{Liveness, MemberView};
use sensorctl_runtime::runner::{AskError, NodeHandle};

/// Time between two looks for such gateways.
const LOOK: Duration = Duration::from_secs(1);
/// How long a change may take to be committed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until the node stops. It acts only while the node leads the cluster.
pub async fn run(node: NodeHandle) {
    // The name of a removed region is not used again.
    let mut removed = BTreeSet::new();
    let mut looks = tokio::time::interval(LOOK);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Ok((found, has_top)) = node.inspect(|node, now| (first_gateways(node, now), node.top().is_some())).await
        else {
            return;
        };
        let Some((region, first)) = found.into_iter().find(|(region, _)| !removed.contains(region)) else { continue };
        let command =
            if has_top { Command::AddRegion { region: region.clone(), voters: vec![first] } } else { Command::Grow };
        match node.ask(command, TIMEOUT).await {
            Ok(Reply::Done) if has_top => info!(%region, "added the region of a new gateway"),
            Ok(Reply::Done) => looks.reset_immediately(),
            Ok(Reply::Refused { why: RefusedCommand::KnownRegion(region) }) => drop(removed.insert(region)),
            Ok(_) | Err(AskError::TimedOut(_)) => {}
            Err(AskError::Stopped) => return,
        }
    }
}

/// The gateways that were let in for a region which the cluster lacks, if this node leads the cluster.
fn first_gateways(node: &Node, now: Now) -> Vec<(RegionId, NodeId)> {
    let roster = node.roster();
    if !node.top().or(node.group()).is_some_and(|group| group.is_leader()) || !roster.is_closed() {
        return Vec::new();
    }
    let view = node.view(now);
    let is_first = |member: &&MemberView| {
        let assigned = member.key.filter(|key| !roster.is_outpost(key)).and_then(|key| roster.gateway(&key));
        member.liveness == Liveness::Alive
            && assigned.is_some_and(|assigned| assigned.region.as_ref() == Some(&member.region))
            && view.regions.iter().all(|region| region.id != member.region)
    };
    view.members.iter().filter(is_first).map(|member| (member.region.clone(), member.node.clone())).collect()
}
