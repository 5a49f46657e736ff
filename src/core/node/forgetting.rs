//! Checks and publishes an operator's request to forget a gateway, or one of its channels.
//!
//! Each function returns the disk write for which the reply waits.

use crate::data::state::entry::Key;
use crate::id::{NodeId, PersistSeq};
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::view::Liveness;
use crate::protocol::region::Region;
use crate::protocol::replication::Replication;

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

/// Hides the entry of one channel on all nodes. Its node may be alive: what it writes from now on counts.
pub(super) fn forget_channel(
    cx: &mut Cx<'_>,
    replication: &mut Replication,
    key: Key,
) -> Result<PersistSeq, RefusedCommand> {
    if key.channel.is_system() {
        return Err(RefusedCommand::SystemChannel(key.channel));
    }
    if replication.replica().of_origin(&key.origin).next().is_none() {
        return Err(RefusedCommand::UnknownNode(key.origin));
    }
    let Some(entry) = replication.replica().get(&key).cloned() else {
        return Err(RefusedCommand::UnknownChannel(key));
    };
    replication.publish_forget_channel(cx, &key, &entry).ok_or(RefusedCommand::DiskBehind)
}
