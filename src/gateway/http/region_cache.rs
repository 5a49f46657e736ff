//! What the page's polls remember, so that they seldom cross a site's uplink.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::time::Mono;

/// The last answers of regions, by region and request.
pub(in crate::http) struct RegionCache<T>(Mutex<BTreeMap<(RegionId, String), Cached<T>>>);

/// An answer, and how long it counts.
pub(in crate::http) struct Cached<T> {
    pub gateway: NodeId,
    pub answer: T,
    /// A digest of what was known of the region before it was asked.
    pub revision: u64,
    pub expires: Mono,
}

/// When each kind of work may be done again.
#[derive(Default)]
pub(in crate::http) struct Throttle(Mutex<BTreeMap<(Duration, usize), Mono>>);

impl<T: Clone> RegionCache<T> {
    /// The gateway that has answered and its answer, if that still counts.
    pub(in crate::http) fn get(&self, key: &(RegionId, String), revision: u64, now: Mono) -> Option<(NodeId, T)> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = all.get(key).filter(|cached| cached.revision == revision && now < cached.expires)?;
        Some((cached.gateway.clone(), cached.answer.clone()))
    }

    /// Forgets all answers of a region.
    pub(in crate::http) fn forget(&self, region: &RegionId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|(known, _), _| known != region);
    }

    /// Replaces an answer, or forgets it.
    pub(in crate::http) fn set(&self, key: (RegionId, String), answer: Option<Cached<T>>, now: Mono) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|known, cached| *known != key && now < cached.expires);
        if let Some(answer) = answer {
            all.insert(key, answer);
        }
    }
}

impl<T> Default for RegionCache<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl Throttle {
    /// True once in each `interval` for the charts of this span and number of rooms.
    pub(in crate::http) fn admits(&self, charts: (Duration, usize), interval: Duration, now: Mono) -> bool {
        let mut due = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        due.retain(|_, due| now < *due);
        if due.contains_key(&charts) {
            return false;
        }

        due.insert(charts, now + interval);
        true
    }
}
