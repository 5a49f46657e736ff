//! Recently refused gateways and the reasons: for the log, once per gateway, and for `status`.

use std::time::Duration;

use sensorctl_values::id::{NodeId, StoreId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// A refusal counts as present for this long. A lost gateway is dialed again at least every ten seconds.
const REPORTED_FOR: Duration = Duration::from_secs(45);
/// The gateways of a cluster that was restored follow within this time. Until then their refusals are no problem.
pub(super) const FOLLOWS_WITHIN: Duration = Duration::from_secs(30);
/// Maximum number of stored refusals. Further ones are only logged.
const REMEMBERED_MAX: usize = 16;

/// The refused peers.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    logged: VecSet<(NodeId, StoreId)>,
    /// Refusals that an operator must fix, by peer name.
    recent: VecMap<NodeId, Refusal>,
}

#[derive(Debug)]
struct Refusal {
    last: Mono,
    /// It is reported once it has happened at this time or later.
    counts_from: Mono,
    why: String,
}

impl Refusals {
    /// Whether the refusal of this peer is new to the log.
    pub(crate) fn should_log(&mut self, peer: (NodeId, StoreId)) -> bool {
        self.logged.insert(peer)
    }

    /// Records a mutual refusal. If it still happens after the time of `grace`, it lasts until an operator fixes it.
    pub(super) fn note(&mut self, now: Mono, peer: NodeId, why: String, grace: Duration) {
        self.recent.retain(|_, refusal| now.since(refusal.last) < REPORTED_FOR);
        if self.recent.len() < REMEMBERED_MAX || self.recent.contains_key(&peer) {
            let counts_from = self.recent.get(&peer).map_or(now + grace, |refusal| refusal.counts_from);
            self.recent.insert(peer, Refusal { last: now, counts_from, why });
        }
    }

    /// A link to this peer is in use.
    pub(super) fn on_accepted(&mut self, peer: &NodeId) {
        self.recent.remove(peer);
    }

    /// What was refused lately, and why.
    pub(super) fn recent(&self, now: Mono) -> Vec<(&NodeId, &str)> {
        let fresh = self
            .recent
            .iter()
            .filter(|(_, refusal)| refusal.counts_from <= refusal.last && now.since(refusal.last) < REPORTED_FOR);
        fresh.map(|(peer, refusal)| (peer, refusal.why.as_str())).collect()
    }

    /// This store now belongs to another cluster, so all refusals must be re-evaluated.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_with_a_grace_time_is_reported_only_if_it_goes_on() {
        let at = |seconds: u64| Mono::from_micros(seconds * 1_000_000);
        let mut refusals = Refusals::default();
        for (second, reported) in [(100, 0), (110, 0), (130, 1)] {
            refusals.note(at(second), NodeId::new("shop-1").unwrap(), "another cluster".to_owned(), FOLLOWS_WITHIN);
            assert_eq!(refusals.recent(at(second + 25)).len(), reported, "after {second} s");
        }
    }
}
