//! Completes removals that a restore has undone (A10).
//!
//! A gateway that was removed after the backup can join the restored cluster until another gateway brings its removal.
//! Its key is refused from then on, but it would stay a member that is offline for good.

use std::time::Duration;

use crate::http::state::Api;
use sensorctl_core::event::Command;
use sensorctl_core::id::NodeId;
use sensorctl_core::node::Node;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// As the leader of a region, takes away the votes and the entries of such gateways. Runs until the node stops.
pub(super) async fn complete_removals(api: Api) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if api.keyring.roster().last_restore().is_none() {
            continue;
        }
        let Ok(commands) = api.node.inspect(|node, _| next_commands(node)).await else { return };
        for command in commands {
            // If it is refused, the next round tries again.
            let _ = api.node.ask(command, COMMAND_TIMEOUT).await;
        }
    }
}

fn next_commands(node: &Node) -> Vec<Command> {
    let (Some(restore), Some(group)) = (node.roster().last_restore(), node.group().filter(|group| group.is_leader()))
    else {
        return Vec::new();
    };
    let params = node.params();
    let removed = node.roster().removed_gateways(&params.initial_voters).into_iter();
    let removed = removed.filter(|(_, gateway)| gateway.at < restore.at && gateway.region == params.region);
    let next = |name: NodeId| {
        if group.voters().of_node(&name).is_some() {
            return Some(Command::RemoveVoter { node: name });
        }
        let has_entries = node.replica().of_origin(&name).next().is_some();
        has_entries.then_some(Command::Forget { node: name })
    };
    removed.filter_map(|(name, _)| next(name)).collect()
}
