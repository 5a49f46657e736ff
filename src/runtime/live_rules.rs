//! The fusion rules in effect, and the intervals that sensors state, for tasks that cannot wait for the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Channel, NodeId};

/// Follows the fusion rules of a node. Cheap to clone, and keeps nothing of the node alive.
#[derive(Clone, Debug, Default)]
pub struct LiveRules {
    rules: Arc<RwLock<Arc<Rules>>>,
    intervals: Arc<RwLock<BTreeMap<Key, u32>>>,
}

impl LiveRules {
    /// Follows these rules, until others are set.
    pub fn new(rules: Arc<Rules>) -> Self {
        Self { rules: Arc::new(RwLock::new(rules)), intervals: Arc::default() }
    }

    /// The current rules. Compare two results with [`Arc::ptr_eq`] to detect a change.
    pub fn get(&self) -> Arc<Rules> {
        self.rules.read().clone()
    }

    pub(crate) fn set(&self, rules: Arc<Rules>) {
        *self.rules.write() = rules;
    }

    /// Replaces the intervals of the sensors that state one, in seconds.
    pub fn set_intervals(&self, intervals: BTreeMap<Key, u32>) {
        *self.intervals.write() = intervals;
    }

    /// The longest interval that any sensor states.
    pub fn longest_interval_s(&self) -> Option<u32> {
        self.intervals.read().values().copied().max()
    }

    pub(crate) fn interval_s(&self, node: &NodeId, channel: &Channel) -> Option<u32> {
        let key = Key::new(node.clone(), channel.clone());
        self.intervals.read().get(&key).copied()
    }
}
