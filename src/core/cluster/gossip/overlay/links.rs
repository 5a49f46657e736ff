//! The links in use, found by their number or by the node at the other end.

use crate::data::system::Addr;
use sensorctl_values::id::{LinkId, NodeId, RegionId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// All links in use.
#[derive(Debug, Default)]
pub(super) struct Links {
    all: VecMap<LinkId, Neighbour>,
    by_node: VecMap<NodeId, LinkId>,
}

/// A peer on a link in use.
#[derive(Debug)]
pub(super) struct Neighbour {
    pub node: NodeId,
    pub addr: Addr,
    pub region: RegionId,
    pub foreign: bool,
    /// True if we dialed it.
    pub ours: bool,
    pub up: Mono,
    /// We have sent RELEASE. If the neighbour closes the link before this time, that is intentional.
    pub requested_at: Mono,
    /// The link ends soon, and does not count towards `overlay_degree`.
    pub temporary: bool,
    /// True if we are closing the link on purpose.
    pub is_closing: bool,
    /// True for the link between a metered region and its hub. It counts as no neighbour.
    pub uplink: bool,
    /// True for our own uplink while an answer is overdue on it (M9).
    pub is_unanswered: bool,
}

impl Neighbour {
    /// True if the link is neither temporary nor being closed.
    pub(super) fn is_lasting(&self) -> bool {
        !self.temporary && !self.is_closing
    }
}

impl Links {
    /// A link is in use.
    pub(super) fn insert(&mut self, link: LinkId, neighbour: Neighbour) {
        self.by_node.insert(neighbour.node.clone(), link);
        self.all.insert(link, neighbour);
    }

    /// A link is no longer in use.
    pub(super) fn remove(&mut self, link: LinkId) -> Option<Neighbour> {
        let gone = self.all.remove(&link)?;
        if self.by_node.get(&gone.node) == Some(&link) {
            self.by_node.remove(&gone.node);
        }
        Some(gone)
    }

    /// The neighbour at the other end.
    pub(super) fn get(&self, link: LinkId) -> Option<&Neighbour> {
        self.all.get(&link)
    }

    /// The neighbour at the other end, to change what is known of it.
    pub(super) fn get_mut(&mut self, link: LinkId) -> Option<&mut Neighbour> {
        self.all.get_mut(&link)
    }

    /// The link to a node.
    pub(super) fn to(&self, node: &NodeId) -> Option<LinkId> {
        self.by_node.get(node).copied()
    }

    /// True if there is a link to a node.
    pub(super) fn has(&self, node: &NodeId) -> bool {
        self.by_node.contains_key(node)
    }

    /// True if there is a link to this address.
    pub(crate) fn has_addr(&self, addr: &Addr) -> bool {
        self.all.values().any(|neighbour| neighbour.addr == *addr)
    }

    /// True if there are no links.
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// All links, in the order of their numbers.
    pub(super) fn iter(&self) -> impl Iterator<Item = (LinkId, &Neighbour)> {
        self.all.iter().map(|(link, neighbour)| (*link, neighbour))
    }
}
