//! A process-wide cache of parsed items, by hash, shared between nodes.
//!
//! A simulation runs thousands of nodes in one process; without this table each would keep its own copy of every
//! document. The table keeps nothing alive: an item is gone once its last holder drops it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use sensorctl_values::id::Hash;

/// Minimum table size at which dead references are purged.
const CLEAN_AT_LEAST: usize = 64;

/// Weak references to items, by hash.
pub(crate) struct Shared<T: ?Sized>(Mutex<Table<T>>);

struct Table<T: ?Sized> {
    items: BTreeMap<Hash, Weak<T>>,
    /// The size that triggers the next purge.
    clean_at: usize,
}

impl<T: ?Sized> Shared<T> {
    /// An empty table.
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(Table { items: BTreeMap::new(), clean_at: CLEAN_AT_LEAST }))
    }

    /// The item with this hash, if it is still alive.
    pub(crate) fn find(&self, hash: Hash) -> Option<Arc<T>> {
        self.table().items.get(&hash)?.upgrade()
    }

    /// Registers an item for as long as it is alive.
    pub(crate) fn offer(&self, hash: Hash, item: &Arc<T>) {
        let mut table = self.table();
        table.items.insert(hash, Arc::downgrade(item));
        if table.items.len() >= table.clean_at {
            table.items.retain(|_, item| item.strong_count() > 0);
            table.clean_at = (2 * table.items.len()).max(CLEAN_AT_LEAST);
        }
    }

    /// The item with this hash, which is made and registered unless it is alive.
    pub(crate) fn find_or_make<E>(&self, hash: Hash, make: impl FnOnce() -> Result<Arc<T>, E>) -> Result<Arc<T>, E> {
        self.find(hash).map_or_else(|| make().inspect(|item| self.offer(hash, item)), Ok)
    }

    fn table(&self) -> MutexGuard<'_, Table<T>> {
        self.0.lock().expect("no holder panics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_is_found_while_referenced_and_its_slot_is_freed_later() {
        let shared = Shared::new();
        let hash = |n: usize| Hash::of(&n.to_le_bytes());
        let held = Arc::new(0);
        shared.offer(hash(0), &held);
        (1..CLEAN_AT_LEAST).for_each(|n| shared.offer(hash(n), &Arc::new(n)));
        assert_eq!(shared.find(hash(0)), Some(held));
        assert_eq!(shared.find(hash(1)), None);
        // The last one was still held when the table was cleaned.
        assert_eq!(shared.table().items.len(), 2);
    }
}
