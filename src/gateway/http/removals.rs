//! Completes the removals that no command can finish.
//!
//! A gateway that was removed after a backup can join the restored cluster until another gateway brings its removal
//! (A10). Its key is refused from then on, but it would stay a member that is offline for good. And a gateway that has
//! revoked its own key reaches nobody who could delete its entries.

use std::time::Duration;

use crate::http::state::Api;
use sensorctl_core::interface::event::Command;
use sensorctl_core::node::Node;
use sensorctl_values::id::NodeId;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// As a leader, takes away the votes and the entries of such gateways. Runs until the node stops.
pub(super) async fn complete_removals(api: Api) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let next = |node: &Node, _| [after_restore(node), after_own_revocation(node)];
        let Ok(commands) = api.node.inspect(next).await else { return };
        for command in commands.into_iter().flatten() {
            // If it is refused, the next round tries again.
            let _ = api.node.ask(command, COMMAND_TIMEOUT).await;
        }
    }
}

/// The leader of the cluster does this, since such a gateway may have been its region's last.
fn after_own_revocation(node: &Node) -> Vec<Command> {
    if !node.top().or(node.group()).is_some_and(|group| group.is_leader()) {
        return Vec::new();
    }

    let roster = node.roster();
    let has_revoked_itself = |name: &NodeId| {
        let keys =
            roster.lines().filter(|(_, line)| line.assignment().is_some_and(|assignment| assignment.node == *name));
        keys.filter_map(|(_, line)| line.removed.as_ref()).max().is_some_and(|(_, by)| by == name)
    };
    let with_entries =
        roster.removed_names().into_iter().filter(|name| node.replica().of_origin(name).next().is_some());
    with_entries.filter(|name| has_revoked_itself(name)).map(|name| Command::Forget { node: name.clone() }).collect()
}

fn after_restore(node: &Node) -> Vec<Command> {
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
