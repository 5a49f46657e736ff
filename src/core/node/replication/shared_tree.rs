//! The entry `@shared-tree`, by which the root tells its region whether to use the root's tree (P16).

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::gossip::SharedTreeState;
use crate::data::hlc::Hlc;
use crate::data::state::entry::{Key, Scope, Value};
use crate::data::system;
use crate::data::system::SharedTree;
use crate::interface::cx::Cx;
use crate::node::replication::Replication;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// An older entry, such as one that a new gateway gets by repair, identifies the root but not the current load.
const AGE_MAX: Duration = Duration::from_secs(30);

impl Replication {
    /// What this node knows of the shared tree.
    pub(crate) fn shared_tree(&self, now: Mono) -> SharedTreeState<'_> {
        self.gossip.shared_tree(now)
    }

    /// Sets the voters that put other regions' system entries on the shared tree. An empty set turns P20 off.
    pub(crate) fn share_foreign(&mut self, voters: BTreeSet<NodeId>) {
        self.gossip.share_foreign(voters);
    }

    /// Tells the region that this node is the root, and whether to use its tree.
    pub(crate) fn publish_shared_tree(&mut self, cx: &mut Cx<'_>, used: bool) {
        self.publish_scoped(cx, system::channel(system::SHARED_TREE), Value::of(&SharedTree { used }), Scope::Region);
        self.restore_shared_tree(cx);
    }

    /// Records our own entry, which may be from before this start.
    pub(crate) fn restore_shared_tree(&mut self, cx: &Cx<'_>) {
        let key = Key::new(self.me.node.clone(), system::channel(system::SHARED_TREE));
        if let Some((stamp, Ok(tree))) = self.replica.get(&key).map(|entry| (entry.stamp, entry.value.read())) {
            self.on_shared_tree(cx, &key.origin, stamp, &tree);
        }
    }

    /// `root` announced at `stamp` whether to use its tree.
    pub(crate) fn on_shared_tree(&mut self, cx: &Cx<'_>, root: &NodeId, stamp: Hlc, tree: &SharedTree) {
        let is_fresh = stamp.wall() >= cx.now.wall - AGE_MAX;
        self.gossip.on_shared_tree(cx.now.mono, root, stamp, tree.used && is_fresh);
    }
}
