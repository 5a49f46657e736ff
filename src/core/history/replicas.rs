//! History replica placement: a region's gateways form a ring, and each one's two successors store its readings.
//!
//! Each gateway computes this independently. If two see different rings, there are temporarily more copies, never
//! fewer.

use xxhash_rust::xxh3::xxh3_64;

use sensorctl_values::id::NodeId;

/// Copies of a history besides its gateway's own.
pub(super) const COPIES: usize = 2;

/// The gateways on the ring, in its order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ring(Vec<(u64, NodeId)>);

impl Ring {
    /// A ring of these gateways.
    pub(super) fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        let mut nodes: Vec<_> = nodes.into_iter().map(|node| (ring_position(&node), node)).collect();
        nodes.sort_unstable();
        nodes.dedup();
        Self(nodes)
    }

    /// True if this gateway is on the ring.
    pub(super) fn has(&self, node: &NodeId) -> bool {
        self.0.binary_search(&(ring_position(node), node.clone())).is_ok()
    }

    /// All gateways on the ring.
    pub(super) fn members(&self) -> impl Iterator<Item = &NodeId> {
        self.0.iter().map(|(_, node)| node)
    }

    /// The replicas of the history of `node`, which need not be on the ring itself.
    pub(super) fn replicas_of(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.successors(node).take(COPIES)
    }

    /// All other gateways, beginning with the one after `node`.
    pub(super) fn successors(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        let here = (ring_position(node), node.clone());
        let after = self.0.partition_point(|other| *other <= here);
        let (before, after) = self.0.split_at(after);
        after.iter().chain(before).map(|(_, other)| other).filter(move |other| **other != here.1)
    }
}

/// For each of `origins`, its replicas while all of `members` are alive.
pub fn replicas_among(members: impl IntoIterator<Item = NodeId>, origins: &[NodeId]) -> Vec<Vec<NodeId>> {
    let ring = Ring::new(members);
    origins.iter().map(|origin| ring.replicas_of(origin).cloned().collect()).collect()
}

fn ring_position(node: &NodeId) -> u64 {
    xxh3_64(node.as_str().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: usize) -> NodeId {
        NodeId::new(&format!("gw-{n}")).unwrap()
    }

    #[test]
    fn each_has_two_replicas_and_a_lost_one_moves_only_what_it_kept() {
        let whole = Ring::new((0..50).map(name));
        let lost = Ring::new((0..50).map(name).filter(|node| *node != name(7)));
        let mut moved = 0;
        for node in (0..50).map(name).filter(|node| *node != name(7)) {
            let [before, after] = [&whole, &lost].map(|ring| ring.replicas_of(&node).cloned().collect::<Vec<_>>());
            assert!(before.len() == COPIES && !before.contains(&node));
            assert_eq!(before != after, before.contains(&name(7)));
            moved += usize::from(before != after);
        }
        assert_eq!(moved, COPIES);
        assert_eq!(Ring::new([name(1)]).replicas_of(&name(1)).count(), 0);
    }
}
