//! The fusion rules in effect, for tasks that cannot wait for the node.

use std::sync::{Arc, PoisonError, RwLock};

use sensorctl_core::fusion::params::Rules;

/// Follows the fusion rules of a node. Cheap to clone, and keeps nothing of the node alive.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct LiveRules(Arc<RwLock<Arc<Rules>>>);

impl LiveRules {
    pub(crate) fn new(rules: Arc<Rules>) -> Self {
        Self(Arc::new(RwLock::new(rules)))
    }

    /// The rules as of now. They have changed if [`Arc::ptr_eq`] says so.
    pub fn get(&self) -> Arc<Rules> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, rules: Arc<Rules>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = rules;
    }
}
