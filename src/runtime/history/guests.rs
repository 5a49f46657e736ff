//! Copies of the history of other regions, which a hub keeps for its sites. A full history deletes them first.

use std::collections::BTreeSet;

use crate::history::History;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

pub(super) type GuestFilter = Box<dyn Fn(&NodeId) -> bool + Send + Sync>;

impl History {
    /// From now on, the blocks of gateways that pass this test are stored as copies for other regions.
    pub(crate) fn set_guests(&self, is_guest: impl Fn(&NodeId) -> bool + Send + Sync + 'static) {
        self.0.guests.get_or_init(|| Box::new(is_guest));
    }

    pub(super) fn is_guest(&self, node: &NodeId) -> bool {
        *node != self.0.me.node && self.0.guests.get().is_some_and(|is_guest| is_guest(node))
    }

    /// The gateways of other regions whose oldest blocks were deleted here to make room.
    pub fn pruned_guests(&self) -> BTreeSet<NodeId> {
        self.index().pruned_guests()
    }

    /// The time until which the blocks of all former disks of this gateway are here, if it has got any back.
    pub fn recovered_until(&self) -> Option<Wall> {
        self.index().ends_of_former_stores(&self.0.me).into_iter().min()
    }
}
