//! Members that this node knew before it was stopped, and that no peer has mentioned since its start (O10).
//!
//! They are dialed a few at a time, at the addresses where they were last seen. If no bootstrap address answers, one of
//! these may.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::gossip::overlay::dials::Retry;
use crate::data::system::Addr;
use crate::interface::params::Params;
use sensorctl_values::id::NodeId;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Mono;

/// Number of addresses that are dialed at a time. One answer is enough.
pub(super) const AT_ONCE: usize = 2;
/// After the first peer has been met, it has this long to mention the others.
pub(super) const MENTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Remembered members with their last addresses, until a peer mentions them.
#[derive(Debug)]
pub(super) struct Unmentioned {
    addrs: BTreeMap<NodeId, (Addr, Retry)>,
    due: Mono,
    /// When these members expire on all nodes, since `retain` has passed.
    until: Mono,
}

impl Unmentioned {
    /// Starts with the addresses that were kept on disk.
    pub(super) fn new(last_seen: &BTreeMap<NodeId, Addr>) -> Self {
        let addrs = last_seen.iter().map(|(node, addr)| (node.clone(), (addr.clone(), Retry::default()))).collect();
        Self { addrs, due: Mono::ZERO, until: Mono::ZERO }
    }

    /// The first peer has been met.
    pub(crate) fn on_met(&mut self, now: Mono) {
        self.due = now + MENTION_TIMEOUT;
    }

    /// A peer has mentioned a member, or that it was forgotten.
    pub(crate) fn on_mentioned(&mut self, node: &NodeId) {
        self.addrs.remove(node);
    }

    /// Number of remembered members that nobody has mentioned yet.
    pub(super) fn len(&self) -> usize {
        self.addrs.len()
    }

    /// The members to dial now, and when to call this again.
    pub(crate) fn take_due(
        &mut self,
        now: Mono,
        rng: &mut Rng,
        params: &Params,
        is_busy: impl Fn(&Addr) -> bool,
    ) -> (Vec<(NodeId, Addr)>, Mono) {
        if self.addrs.is_empty() {
            return (Vec::new(), Mono::NEVER);
        }

        if self.until == Mono::ZERO {
            self.until = now + params.retain;
        }
        if self.until <= now {
            self.addrs.clear();
            return (Vec::new(), Mono::NEVER);
        }

        let mut sought = Vec::new();
        if self.due <= now {
            let free = self.addrs.iter().filter(|(_, (addr, retry))| retry.due <= now && !is_busy(addr));
            let mut free: Vec<NodeId> = free.map(|(node, _)| node.clone()).collect();
            rng.shuffle(&mut free);

            let least = params.gossip.redial_min * 2;
            let most = params.gossip.redial_max;
            for node in free.into_iter().take(AT_ONCE) {
                let Some((addr, retry)) = self.addrs.get_mut(&node) else { continue };
                retry.back_off(now, rng, least, most);
                sought.push((node, addr.clone()));
            }
            self.due = now + params.gossip.redial_min;
        }

        let next = self.addrs.values().map(|(_, retry)| retry.due).min().unwrap_or(Mono::NEVER);
        (sought, next.max(self.due))
    }
}
