//! Hash tables for lookups on every message, where a tree would be slower and larger.
//!
//! Hash order is not observable, so it cannot change the trace of a run. Hashes are the same in every run.

use std::borrow::Borrow;
use std::hash::{BuildHasher, Hash};

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

/// Finds the items of a list by their keys. It holds positions alone: `key_at` gives the key at a position.
#[derive(Clone, Debug, Default)]
pub struct Positions(HashTable<u32>);

impl Positions {
    /// The position of a key.
    pub fn find<'a, K: Eq + Hash + ?Sized + 'a>(&self, key: &K, key_at: impl Fn(usize) -> &'a K) -> Option<u32> {
        self.0.find(hash(key), |at| key_at(*at as usize) == key).copied()
    }

    /// True if a key was added at this position, and not removed.
    pub fn has(&self, key: &impl Hash, at: u32) -> bool {
        self.0.find(hash(key), |existing| *existing == at).is_some()
    }

    /// Adds the item at a position. No other item may have its key.
    pub fn add<'a, K: Hash + 'a>(&mut self, at: u32, key_at: impl Fn(usize) -> &'a K) {
        self.0.insert_unique(hash(key_at(at as usize)), at, |at| hash(key_at(*at as usize)));
    }

    /// Removes the item with this key and position.
    pub fn remove(&mut self, key: &impl Hash, at: u32) {
        if let Ok(found) = self.0.find_entry(hash(key), |existing| *existing == at) {
            found.remove();
        }
    }

    /// Number of items.
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

fn hash(key: &(impl Hash + ?Sized)) -> u64 {
    FixedState::default().hash_one(key)
}

/// A hash map whose items are stored contiguously.
#[derive(Clone, Debug)]
pub struct Lookup<K, V> {
    items: Vec<(K, V)>,
    positions: Positions,
}

impl<K, V> Default for Lookup<K, V> {
    fn default() -> Self {
        Self { items: Vec::new(), positions: Positions::default() }
    }
}

impl<K: Eq + Hash, V> Lookup<K, V> {
    /// An empty map with room for `count` keys.
    pub fn with_capacity(count: usize) -> Self {
        Self { items: Vec::with_capacity(count), positions: Positions(HashTable::with_capacity(count)) }
    }

    /// The position of a key among the [items](Self::items).
    pub fn position<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<usize>
    where
        K: Borrow<Q>,
    {
        self.positions.find(key, |at| self.items[at].0.borrow()).map(|at| at as usize)
    }

    /// The value of a key.
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.position(key).map(|at| &self.items[at].1)
    }

    /// The value of a key, mutably.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.position(key).map(|at| self.value_at(at))
    }

    /// The value at a position, mutably.
    pub fn value_at(&mut self, at: usize) -> &mut V {
        &mut self.items[at].1
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: K, value: V) {
        let items = &mut self.items;
        let key_at = |at: &u32| &items[*at as usize].0;
        match self.positions.0.entry(hash(&key), |at| *key_at(at) == key, |at| hash(key_at(at))) {
            Entry::Occupied(found) => items[*found.get() as usize].1 = value,
            Entry::Vacant(free) => {
                free.insert(items.len() as u32);
                items.push((key, value));
            }
        }
    }

    /// Removes a key, and returns its value. The last item takes its position.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let at = self.position(key)?;
        self.positions.remove(key, at as u32);
        let (_, value) = self.items.swap_remove(at);
        if let Some((moved, _)) = self.items.get(at) {
            self.positions.remove(moved, self.items.len() as u32);
            self.positions.add(at as u32, |at| &self.items[at].0);
        }
        Some(value)
    }

    /// All keys and values. Their order follows from the insertions and removals alone.
    pub fn items(&self) -> &[(K, V)] {
        &self.items
    }

    /// Number of keys.
    pub fn count(&self) -> usize {
        self.items.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_value_of_a_key_is_found_until_it_is_removed() {
        let mut lookup: Lookup<u64, &str> = Lookup::default();
        lookup.insert(1, "old");
        lookup.insert(1, "new");
        lookup.insert(2, "other");
        assert_eq!((lookup.get(&1), lookup.get(&3), lookup.count()), (Some(&"new"), None, 2));
        assert_eq!((lookup.remove(&1), lookup.remove(&1), lookup.get(&1)), (Some("new"), None, None));
        assert_eq!(lookup.get(&2), Some(&"other"), "it has moved into the gap");
    }
}
