//! What a node knows of the owners and holders of its cluster.

use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::data::system::{self, Copies, Shares};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, Voter};

pub(super) fn entry<'a>(node: &'a Node, of: &NodeId, channel: &str) -> Option<&'a Entry> {
    node.replica().get(&Key::new(of.clone(), system::channel(channel)))
}

/// The newest `@shares` of a gateway, and its stamp.
pub(super) fn shares(node: &Node, of: &NodeId) -> Option<(Hlc, Shares)> {
    let entry = entry(node, of, system::SHARES)?;
    Some((entry.stamp, entry.value.read().ok()?))
}

/// The copies that a gateway has reported since its last start. It may have gone back to a version that ignores them.
pub(super) fn copies(node: &Node, of: &NodeId) -> Option<Copies> {
    let entry = entry(node, of, system::COPIES)?;
    let is_current = node.replica().member(of).is_none_or(|info| entry.stamp >= info.start);
    entry.value.read().ok().filter(|_| is_current)
}

/// The copies of all gateways.
pub(super) fn all_copies(node: &Node) -> impl Iterator<Item = (&NodeId, Copies)> {
    node.replica().of_channel(system::COPIES).filter_map(|(holder, _)| Some((holder, copies(node, holder)?)))
}

/// Whether an owner was removed, or has a new disk.
pub(super) fn is_gone(node: &Node, owner: &Voter) -> bool {
    let is_removed = node.roster().is_closed() && node.roster().keys_of(&owner.node).next().is_none();
    is_removed || node.replica().member(&owner.node).is_some_and(|info| info.store != owner.store)
}

/// Whether this gateway may give secrets to another.
pub(super) fn may_share(node: &Node) -> bool {
    node.roster().is_closed() && node.roster().outposts().all(|outpost| *outpost != node.params().node)
}
