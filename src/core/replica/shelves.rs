//! The shelves of all origins: found by hash for each entry that comes, and listed in the order of their names.

use std::cell::Cell;

use crate::id::NodeId;
use crate::lookup::Lookup;
use crate::replica::shelf::Shelf;

/// A shelf for each origin.
#[derive(Debug, Default)]
pub(super) struct Shelves {
    all: Lookup<NodeId, Shelf>,
    /// Positions in `all`, in the order of the origins' names.
    order: Vec<u32>,
    /// The position found last: each entry needs its shelf several times.
    last: Cell<usize>,
}

impl Shelves {
    pub fn get(&self, origin: &NodeId) -> Option<&Shelf> {
        self.get_key_value(origin).map(|(_, shelf)| shelf)
    }

    pub fn get_mut(&mut self, origin: &NodeId) -> Option<&mut Shelf> {
        self.position(origin).map(|at| self.all.value_at(at))
    }

    /// The shelf of an origin, with the name as it is held here.
    pub fn get_key_value(&self, origin: &NodeId) -> Option<&(NodeId, Shelf)> {
        self.position(origin).map(|at| &self.all.items()[at])
    }

    /// Adds an empty shelf for an origin that has none.
    pub fn add(&mut self, origin: &NodeId) -> &mut Shelf {
        self.order.insert(self.rank(origin), self.all.count() as u32);
        self.all.insert(origin.clone(), Shelf::default());
        self.all.get_mut(origin).expect("it was put in above")
    }

    pub fn remove(&mut self, origin: &NodeId) {
        let (Some(at), Some((last, _))) = (self.all.position(origin), self.all.items().last()) else { return };
        let gone = self.rank(origin);
        let moved = self.rank(last);
        self.order[moved] = at as u32;
        self.order.remove(gone);
        self.all.remove(origin);
    }

    /// All shelves in the order of names.
    pub fn iter(&self) -> impl Iterator<Item = &(NodeId, Shelf)> {
        self.from(None)
    }

    /// The same without the origins before `first`.
    pub fn from(&self, first: Option<&NodeId>) -> impl Iterator<Item = &(NodeId, Shelf)> {
        self.order[first.map_or(0, |first| self.rank(first))..].iter().map(|at| &self.all.items()[*at as usize])
    }

    /// All shelves as they lie in memory, which is the quickest way through them.
    pub fn unsorted(&self) -> &[(NodeId, Shelf)] {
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
            let (mut shelves, mut expected) = (Shelves::default(), BTreeSet::new());
            for (number, goes) in steps {
                let origin = NodeId::new(&format!("n{number}")).unwrap();
                prop_assert_eq!(shelves.get(&origin).is_some(), expected.contains(&origin));
                if goes {
                    shelves.remove(&origin);
                    expected.remove(&origin);
                } else if expected.insert(origin.clone()) {
                    shelves.add(&origin);
                }
                prop_assert!(shelves.iter().map(|(origin, _)| origin).eq(&expected));
                prop_assert!(shelves.from(Some(&origin)).map(|(origin, _)| origin).eq(expected.range(origin.clone()..)));
            }
        }
    }
}
