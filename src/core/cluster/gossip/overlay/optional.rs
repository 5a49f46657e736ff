//! Nodes to which a link is kept if one can be made: the border gateways of joined regions, which may be behind NAT (B2),
//! and a site's second gateway of the hub (B8).
//!
//! Nobody knows whether a site can be dialed, and that may differ from caller to caller. So each is tried at once, and
//! one that does not answer is tried less and less often. If only one of two can be dialed, the other makes the link.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::gossip::overlay::dials::Retry;
use crate::cluster::gossip::overlay::{Overlay, SETTLE};
use crate::data::system::Addr;
use crate::interface::cx::Cx;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;

/// The first wait after a dial to a node that has never answered. It is probably behind NAT.
const UNANSWERED_WAIT_MIN: Duration = Duration::from_secs(300);
/// The longest wait. A port that is opened later is still found, without a restart.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The optional nodes, and when each is dialed next.
pub(super) type OptionalNodes = BTreeMap<NodeId, Attempts>;

/// The dials to one node.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    retry: Retry,
    has_answered: bool,
}

impl Overlay {
    /// Keeps direct links to those of these nodes that can be reached. One that was left out meanwhile, for instance
    /// while it was dead, is tried at once again.
    pub(crate) fn pin_if_reachable(&mut self, nodes: &[NodeId]) {
        let mut former = std::mem::take(&mut self.optional);
        let is_same = former.len() == nodes.len() && nodes.iter().all(|node| former.contains_key(node));
        if is_same {
            self.optional = former;
            return;
        }

        self.optional = nodes.iter().map(|node| (node.clone(), former.remove(node).unwrap_or_default())).collect();
        self.due = Mono::ZERO;
    }

    /// A connection was made to this address, so failed dials to it are an outage and not NAT.
    pub(super) fn note_answer(&mut self, addr: &Addr) {
        for (node, attempts) in &mut self.optional {
            attempts.has_answered |= self.members.get(node).is_some_and(|known| known.addr == *addr);
        }
    }

    /// A link to a node is up. If it breaks, the node is dialed soon, but not in a tight loop.
    pub(super) fn reset_attempts(&mut self, now: Mono, node: &NodeId) {
        if let Some(attempts) = self.optional.get_mut(node) {
            attempts.retry = Retry::at(now + SETTLE);
        }
    }

    /// Dials the optional nodes without a link whose turn has come.
    pub(super) fn dial_optional(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now.mono;
        let unlinked = self.optional.keys().filter(|node| !self.links.has(node) && self.may_dial(node));
        let unlinked: Vec<(NodeId, Addr)> =
            unlinked.filter_map(|node| Some((node.clone(), self.members.addr(node)?))).collect();

        for (node, addr) in unlinked {
            let Some(attempts) = self.optional.get_mut(&node) else { continue };
            if attempts.retry.due <= now {
                if self.dials.is_busy(&addr) || self.links.has_addr(&addr) {
                    continue;
                }

                let least = if attempts.has_answered { self.params.gossip.redial_min } else { UNANSWERED_WAIT_MIN };
                attempts.retry.back_off(now, cx.rng, least, WAIT_MAX);
                // Without the node's name, so that a failure is no sign of its death. Otherwise a hundred sites behind NAT
                // would publish 10,000 suspicions of each other.
                self.dials.dial(cx, addr, None);
            }
            self.due = self.due.min(attempts.retry.due);
        }
    }
}
