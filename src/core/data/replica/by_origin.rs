//! The entries of all origins: looked up by hash for each incoming entry, and listed in name order.

use std::cell::Cell;

use crate::data::replica::origin_entries::OriginEntries;
use sensorctl_values::id::NodeId;
use sensorctl_values::lookup::Lookup;

/// The `OriginEntries` of each origin.
#[derive(Debug, Default)]
pub(super) struct ByOrigin {
    all: Lookup<NodeId, OriginEntries>,
    /// Positions in `all`, in the order of the origins' names.
    order: Vec<u32>,
    /// The position found last: each entry looks up its origin several times.
    last: Cell<usize>,
}

impl ByOrigin {
    pub(super) fn get(&self, origin: &NodeId) -> Option<&OriginEntries> {
        self.get_key_value(origin).map(|(_, origin_entries)| origin_entries)
    }

    pub(super) fn get_mut(&mut self, origin: &NodeId) -> Option<&mut OriginEntries> {
        self.position(origin).map(|at| self.all.value_at(at))
    }

    /// An origin's entries, with the stored copy of its name.
    pub(super) fn get_key_value(&self, origin: &NodeId) -> Option<&(NodeId, OriginEntries)> {
        self.position(origin).map(|at| &self.all.items()[at])
    }

    /// Adds a new origin without entries.
    pub(super) fn add(&mut self, origin: &NodeId) -> &mut OriginEntries {
        self.order.insert(self.rank(origin), self.all.count() as u32);
        self.all.insert(origin.clone(), OriginEntries::default());
        self.all.get_mut(origin).expect("the origin was inserted above")
    }

    pub(super) fn remove(&mut self, origin: &NodeId) {
        let (Some(at), Some((last, _))) = (self.all.position(origin), self.all.items().last()) else { return };
        let gone = self.rank(origin);
        let moved = self.rank(last);
        self.order[moved] = at as u32;
        self.order.remove(gone);
        self.all.remove(origin);
    }

    /// All origins in name order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(NodeId, OriginEntries)> {
        self.from(None)
    }

    /// All origins in name order, starting at `first`.
    pub(super) fn from(&self, first: Option<&NodeId>) -> impl Iterator<Item = &(NodeId, OriginEntries)> {
        self.order[first.map_or(0, |first| self.rank(first))..].iter().map(|at| &self.all.items()[*at as usize])
    }

    /// All origins in memory order, which is the fastest to iterate.
    pub(super) fn unsorted(&self) -> &[(NodeId, OriginEntries)] {
        self.all.items()
    }

    fn position(&self, origin: &NodeId) -> Option<usize> {
        if self.all.items().get(self.last.get()).is_none_or(|(last, _)| last != origin) {
            self.last.set(self.all.position(origin)?);
        }
        Some(self.last.get())
    }

    /// Number of origins with a smaller name.
    fn rank(&self, origin: &NodeId) -> usize {
        self.order.partition_point(|at| self.all.items()[*at as usize].0 < *origin)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn origins_are_found_and_in_order_however_they_come_and_go(steps in prop::collection::vec((0..30, any::<bool>()), 1..100)) {
            let (mut by_origin, mut expected) = (ByOrigin::default(), BTreeSet::new());
            for (number, goes) in steps {
                let origin = NodeId::new(&format!("n{number}")).unwrap();
                prop_assert_eq!(by_origin.get(&origin).is_some(), expected.contains(&origin));
                if goes {
                    by_origin.remove(&origin);
                    expected.remove(&origin);
                } else if expected.insert(origin.clone()) {
                    by_origin.add(&origin);
                }
                prop_assert!(by_origin.iter().map(|(origin, _)| origin).eq(&expected));
                prop_assert!(by_origin.from(Some(&origin)).map(|(origin, _)| origin).eq(expected.range(origin.clone()..)));
            }
        }
    }
}
