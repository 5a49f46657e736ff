//! Caches shared by the nodes of one process, if there are many.
//!
//! They all receive the same values, and hold one copy of each. After a checkpoint they all make the same body from the same
//! bytes, and compare the same two bodies for their neighbours. The result of a [`Work`] depends on nothing else, so the first
//! node does it for all.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64;

use sensorctl_core::data::state::entry::{KeyedEntry, Value};
use sensorctl_core::interface::work::{Done, Work};

/// Minimum nodes for sharing. With fewer, it costs more than it saves.
const NODES_MIN: usize = 10;
/// Number of cached results. More than one is needed: a node that missed a checkpoint starts from a different body than
/// the other nodes.
const RESULTS_CACHED: usize = 8;
/// Number of value cache slots. A value evicts an earlier one that hashes to the same slot.
const VALUES_CACHED: usize = 16 * 1024;
/// Longer values are not shared, which bounds the cache's memory.
const VALUE_BYTES_MAX: usize = 1024;

static OF_PROCESS: LazyLock<SharedCache> = LazyLock::new(SharedCache::default);

/// The last values and results. The process and each of its nodes hold a clone.
#[derive(Clone, Default)]
pub(super) struct SharedCache(Arc<Cache>);

#[derive(Default)]
struct Cache {
    values: OnceLock<Vec<Mutex<Option<Value>>>>,
    results: Mutex<VecDeque<(Work, Done)>>,
}

impl SharedCache {
    /// The cache of this process.
    pub(super) fn of_process() -> Self {
        OF_PROCESS.clone()
    }

    fn is_worthwhile(&self) -> bool {
        Arc::strong_count(&self.0) > NODES_MIN
    }

    /// Replaces values by equal ones that other nodes hold.
    pub(super) fn share(&self, entries: &mut [KeyedEntry]) {
        if !self.is_worthwhile() {
            return;
        }
        let slots = self.0.values.get_or_init(|| (0..VALUES_CACHED).map(|_| Mutex::default()).collect());
        for value in
            entries.iter_mut().map(|entry| &mut entry.value).filter(|value| value.as_str().len() <= VALUE_BYTES_MAX)
        {
            let slot = &slots[xxh3_64(value.as_str().as_bytes()) as usize % VALUES_CACHED];
            match &mut *slot.lock() {
                Some(existing) if existing == value => *value = existing.clone(),
                slot => *slot = Some(value.clone()),
            }
        }
    }

    /// Does the work, unless another node has just done the same.
    pub(super) fn run(&self, work: Work) -> Done {
        if !self.is_worthwhile() || !matches!(work, Work::Body { .. } | Work::Compare { .. }) {
            return work.run();
        }
        if let Some((_, done)) = self.results().iter().find(|(known, _)| *known == work) {
            return done.clone();
        }
        let done = work.clone().run();
        let mut results = self.results();
        results.push_front((work, done.clone()));
        results.truncate(RESULTS_CACHED);
        done
    }

    fn results(&self) -> MutexGuard<'_, VecDeque<(Work, Done)>> {
        self.0.results.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::ledger::body::Body;
    use sensorctl_core::interface::work::Source;

    #[test]
    fn equal_values_are_held_once_and_none_is_changed() {
        let nodes = vec![SharedCache::default(); NODES_MIN + 1];
        let entry =
            |n| serde_json::from_str(&format!(r#"{{"origin":"a","channel":"t","stamp":[1,0],"value":{n}}}"#)).unwrap();
        let sent: Vec<KeyedEntry> = [0].into_iter().chain(0..=VALUES_CACHED).map(entry).collect();
        let mut stored = sent.clone();
        nodes[0].share(&mut stored);
        assert!(stored == sent && std::ptr::eq(stored[0].value.as_str(), stored[1].value.as_str()));
    }

    #[test]
    fn nodes_share_a_body_only_if_they_were_sent_the_same_bytes() {
        let (right, wrong) = (Body::of_text(b"right"), Body::of_text(b"wrong"));
        let make = |node: &SharedCache, sent: &Body| {
            let work = Work::Body { hash: right.hash(), from: Source::Packed(sent.packed().to_vec()) };
            let Done::Body { body, .. } = node.run(work) else { panic!("a body was asked for") };
            body
        };
        let process = SharedCache::default();
        let first = process.clone();
        assert_eq!(make(&first, &right).as_ref(), Ok(&right));
        assert!(process.results().is_empty(), "it is alone");
        let others = vec![process; NODES_MIN];
        assert!(std::ptr::eq(make(&first, &right).unwrap().packed(), make(&others[0], &right).unwrap().packed()));
        assert!(make(&others[0], &wrong).is_err());
    }
}
