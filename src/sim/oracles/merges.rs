//! Merge: while a process runs, an entry in its replica is only ever replaced by a newer one.

use std::collections::BTreeMap;

use crate::oracles::OracleResult;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_values::id::NodeId;

/// What each gateway holds, and has held.
#[derive(Debug, Default)]
pub(crate) struct Merges {
    /// Number of gateways that are watched completely; all of them if `None`. Of the others, only the channels of
    /// clients are.
    watched: Option<usize>,
    /// For each gateway, its present entries.
    held: Vec<BTreeMap<Key, Entry>>,
    /// For each gateway, the newest stamp of each key that any of its processes ever held.
    ever: Vec<BTreeMap<Key, Hlc>>,
}

impl Merges {
    /// Watches only the first `members` completely, and of the others only the channels that clients write.
    pub(crate) fn limit(&mut self, members: usize) {
        self.watched = Some(members);
    }

    /// A gateway starts a new process, or has dropped entries on purpose: older entries may follow.
    pub(crate) fn reborn(&mut self, member: usize) {
        self.grow(member);
        self.held[member].clear();
    }

    /// An entry in the replica of a gateway has changed.
    ///
    /// # Errors
    /// If the gateway held a newer one.
    pub(crate) fn changed(&mut self, member: usize, key: &Key, entry: &Entry) -> OracleResult {
        if self.watched.is_some_and(|watched| member >= watched) && !key.channel.as_str().starts_with("put") {
            return Ok(());
        }

        self.grow(member);
        match self.held[member].get_mut(key) {
            Some(stored) if stored.supersedes(entry) => {
                return Err(format!("{key} goes back from {} to {}", stored.stamp, entry.stamp));
            }
            Some(stored) => *stored = entry.clone(),
            None => {
                self.held[member].insert(key.clone(), entry.clone());
            }
        }

        match self.ever[member].get_mut(key) {
            Some(ever) => *ever = entry.stamp.max(*ever),
            None => {
                self.ever[member].insert(key.clone(), entry.stamp);
            }
        }
        Ok(())
    }

    /// Number of gateways, without `except`, that have ever held this stamp of a key or a newer one.
    pub(crate) fn holders(&self, except: usize, key: &Key, stamp: Hlc) -> usize {
        let others = self.ever.iter().enumerate().filter(|(member, _)| *member != except);
        others.filter_map(|(_, ever)| ever.get(key)).filter(|stored| **stored >= stamp).count()
    }

    /// An operator had an origin forgotten: older entries of it may follow.
    pub(crate) fn forgotten(&mut self, origin: &NodeId) {
        for stored in &mut self.held {
            stored.retain(|key, _| key.origin != *origin);
        }
    }

    /// One gateway has dropped entries of an origin: older ones may follow.
    pub(crate) fn dropped(&mut self, member: usize, origin: &NodeId) {
        self.grow(member);
        self.held[member].retain(|key, _| key.origin != *origin);
    }

    fn grow(&mut self, member: usize) {
        while self.held.len() <= member {
            self.held.push(BTreeMap::new());
            self.ever.push(BTreeMap::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::state::entry::{Scope, Value};
    use sensorctl_values::id::Channel;

    #[test]
    fn a_merge_that_goes_back_is_detected() {
        let key = Key::new(NodeId::new("a").unwrap(), Channel::new("t").unwrap());
        let entry = |stamp| Entry { value: Value::of(&1), stamp: Hlc::from_bits(stamp), scope: Scope::Global };
        let mut merges = Merges::default();
        assert_eq!(merges.changed(1, &key, &entry(2)), Ok(()));
        assert_eq!(merges.changed(0, &key, &entry(1)), Ok(()));
        assert!(merges.changed(1, &key, &entry(1)).is_err());
        assert_eq!(merges.holders(0, &key, Hlc::from_bits(2)), 1);
        merges.reborn(1);
        assert_eq!(merges.changed(1, &key, &entry(1)), Ok(()), "memory does not outlive a process");
        assert_eq!(merges.holders(0, &key, Hlc::from_bits(2)), 1, "but it did hold it");
    }
}
