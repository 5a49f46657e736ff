//! Checks and publishes an operator's request to forget a gateway, or channels.
//!
//! Each function returns the disk write for which the reply waits.

use crate::data::state::entry::Key;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::view::Liveness;
use crate::node::region::Region;
use crate::node::replication::Replication;
use sensorctl_values::id::{NodeId, PersistSeq};
use sensorctl_values::time::Wall;

/// Drops the entries of a dead node on all nodes.
pub(super) fn forget_node(
    cx: &mut Cx<'_>,
    me: &NodeId,
    region: &Region,
    replication: &mut Replication,
    node: &NodeId,
) -> Result<PersistSeq, RefusedCommand> {
    let is_known = replication.replica().of_origin(node).next().is_some();
    let votes = region.group().is_some_and(|group| group.voters().of_node(node).is_some());
    let is_alive = node == me || replication.liveness_of(node) == Some(Liveness::Alive);
    if !is_known {
        return Err(RefusedCommand::UnknownNode(node.clone()));
    }
    if votes {
        return Err(RefusedCommand::IsVoter(node.clone()));
    }
    if is_alive {
        return Err(RefusedCommand::IsAlive(node.clone()));
    }
    replication.publish_forget(cx, node, region.part()).ok_or(RefusedCommand::DiskBehind)
}

/// Hides the entries of channels on all nodes. Their nodes may be alive: what they write from now on counts.
/// `unpublished` gives the time of a reading that this gateway has yet to publish, which is forgotten too.
pub(super) fn forget_channels(
    cx: &mut Cx<'_>,
    replication: &mut Replication,
    keys: Vec<Key>,
    unpublished: impl Fn(&Key) -> Option<Wall>,
) -> Result<PersistSeq, RefusedCommand> {
    if let Some(system) = keys.iter().find(|key| key.channel.is_system()) {
        return Err(RefusedCommand::SystemChannel(system.channel.clone()));
    }

    let replica = replication.replica();
    let known = Vec::from_iter(keys.iter().filter_map(|key| Some((key, replica.get(key)?.clone()))));
    if let (true, Some(first)) = (known.is_empty(), keys.first().cloned()) {
        if replica.of_origin(&first.origin).next().is_none() {
            return Err(RefusedCommand::UnknownNode(first.origin));
        }
        return Err(RefusedCommand::UnknownChannel(first));
    }

    for (key, entry) in known {
        replication.publish_forget_channel(cx, key, &entry, unpublished(key)).ok_or(RefusedCommand::DiskBehind)?;
    }
    Ok(replication.write_own(cx))
}
