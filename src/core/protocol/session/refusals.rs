//! Recently refused gateways and the reasons: for the log, once per gateway, and for `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::id::{NodeId, StoreId};
use crate::time::Mono;

/// A refusal counts as present for this long. A lost gateway is dialed again at least every ten seconds.
const REPORTED_FOR: Duration = Duration::from_secs(45);
/// Maximum number of stored refusals. Further ones are only logged.
const REMEMBERED_MAX: usize = 16;

/// The refused peers.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    logged: BTreeSet<(NodeId, StoreId)>,
    /// Refusals that an operator must fix, by peer name.
    recent: BTreeMap<NodeId, (Mono, String)>,
}

impl Refusals {
    /// Whether the refusal of this peer is new to the log.
    pub(crate) fn should_log(&mut self, peer: (NodeId, StoreId)) -> bool {
        self.logged.insert(peer)
    }

    /// Records a mutual refusal that lasts until an operator fixes it.
    pub(super) fn note(&mut self, now: Mono, peer: NodeId, why: String) {
        self.recent.retain(|_, (at, _)| now.since(*at) < REPORTED_FOR);
        if self.recent.len() < REMEMBERED_MAX || self.recent.contains_key(&peer) {
            self.recent.insert(peer, (now, why));
        }
    }

    /// A link to this peer is in use.
    pub(super) fn on_accepted(&mut self, peer: &NodeId) {
        self.recent.remove(peer);
    }

    /// What was refused lately, and why.
    pub(super) fn recent(&self, now: Mono) -> Vec<String> {
        let fresh = self.recent.values().filter(|(at, _)| now.since(*at) < REPORTED_FOR);
        fresh.map(|(_, why)| why.clone()).collect()
    }

    /// This store now belongs to another cluster, so all refusals must be re-evaluated.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}
