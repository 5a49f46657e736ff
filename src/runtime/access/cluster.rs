//! What tells one cluster from another.
//!
//! The cluster id does not: a restore or recovery changes it, and a gateway without a ledger has none. A roster keeps
//! every key that it has had, so two rosters of one cluster share a key however old either is.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use sensorctl_core::data::roster::Roster;
use sensorctl_values::id::Hash;

/// The name and the keys of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    pub name: String,
    /// The keys of its present and former gateways. A cluster that was never closed has none.
    pub keys: BTreeSet<Hash>,
    /// Those of the keys that were removed. `None` in an identity that 0.2.0 has stored.
    #[serde(default)]
    removed: Option<BTreeSet<Hash>>,
}

impl ClusterIdentity {
    pub fn new(name: &str, roster: &Roster) -> Self {
        let lines = || roster.lines().filter(|(_, line)| line.assignment().is_some());
        let keys = lines().map(|(key, _)| *key).collect();
        let removed = lines().filter(|(_, line)| !line.holds()).map(|(key, _)| *key).collect();
        Self { name: name.to_owned(), keys, removed: Some(removed) }
    }

    /// Whether the gateway with this key belongs to the cluster now. `None` if that is not known.
    pub fn has_member(&self, key: &Hash) -> Option<bool> {
        Some(!self.removed.as_ref()?.contains(key) && self.keys.contains(key))
    }

    /// Whether `found` is this cluster, perhaps at a later time. Without a known key, the name decides.
    pub fn matches(&self, found: &Self) -> bool {
        if self.keys.is_empty() { self.name == found.name } else { !self.keys.is_disjoint(&found.keys) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_decide_and_the_name_counts_only_without_them() {
        let cluster = |name: &str, keys: &[u8]| ClusterIdentity {
            name: name.to_owned(),
            keys: keys.iter().map(|key| Hash::of(&[*key])).collect(),
            removed: None,
        };
        assert!(cluster("shop", &[1, 2]).matches(&cluster("shop", &[1, 3])), "restored from an older backup");
        assert!(cluster("shop", &[]).matches(&cluster("shop", &[1])), "closed since");
        assert!(!cluster("shop", &[1]).matches(&cluster("shop", &[2])));
        assert!(!cluster("shop", &[1]).matches(&cluster("shop", &[])));
        assert!(!cluster("shop", &[]).matches(&cluster("demo", &[])));
    }
}
