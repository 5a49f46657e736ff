//! The sensors of one group in one region.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use crate::grouping::MemberWithUnit;
use crate::partial::Sensor;

/// Members in the order of their sensors. They are boxed, since a tree node has room for eleven.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    repr: Repr,
    /// The revision of all groups at the last change of this one.
    pub revision: u64,
}

#[derive(Clone, Debug)]
enum Repr {
    /// Most groups never have a second member, and need no tree.
    One(BySensor),
    Tree(BTreeSet<BySensor>),
}

#[derive(Clone, Debug)]
struct BySensor(Box<MemberWithUnit>);

impl Default for Repr {
    fn default() -> Self {
        Self::Tree(BTreeSet::new())
    }
}

impl Members {
    /// Adds a member, or replaces that of the same sensor.
    pub(crate) fn insert(&mut self, held: MemberWithUnit) {
        let new = BySensor(Box::new(held));
        self.repr = match std::mem::take(&mut self.repr) {
            Repr::One(old) if old != new => Repr::Tree(BTreeSet::from([old, new])),
            Repr::Tree(mut tree) if !tree.is_empty() => {
                tree.replace(new);
                Repr::Tree(tree)
            }
            Repr::One(_) | Repr::Tree(_) => Repr::One(new),
        };
    }

    pub(crate) fn remove(&mut self, sensor: &Sensor) {
        match &mut self.repr {
            Repr::One(one) if one.0.member.sensor == *sensor => self.repr = Repr::default(),
            Repr::One(_) => {}
            Repr::Tree(tree) => {
                tree.remove(sensor);
            }
        }
    }

    pub(crate) fn get(&self, sensor: &Sensor) -> Option<&MemberWithUnit> {
        match &self.repr {
            Repr::One(one) => (one.0.member.sensor == *sensor).then_some(&one.0),
            Repr::Tree(tree) => Some(&tree.get(sensor)?.0),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &MemberWithUnit> + Clone {
        let (one, tree) = match &self.repr {
            Repr::One(one) => (Some(one), Default::default()),
            Repr::Tree(tree) => (None, tree.iter()),
        };
        one.into_iter().chain(tree).map(|member| &*member.0)
    }

    /// The member, if there is exactly one.
    pub(crate) fn only(&self) -> Option<&MemberWithUnit> {
        if self.len() == 1 { self.iter().next() } else { None }
    }

    pub(crate) fn have_no_value(&self) -> bool {
        self.iter().all(|current| current.member.value.is_none())
    }

    pub(crate) fn len(&self) -> usize {
        match &self.repr {
            Repr::One(_) => 1,
            Repr::Tree(tree) => tree.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Borrow<Sensor> for BySensor {
    fn borrow(&self) -> &Sensor {
        &self.0.member.sensor
    }
}

impl Ord for BySensor {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.member.sensor.cmp(other.borrow())
    }
}

impl PartialOrd for BySensor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for BySensor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for BySensor {}
