//! The sensors of one group in one region.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use crate::partial::Sensor;
use crate::places::Held;

/// Members in the order of their sensors. They are boxed, since most groups have one and a tree node has room for eleven.
#[derive(Clone, Debug, Default)]
pub(super) struct Members(BTreeSet<BySensor>);

#[derive(Clone, Debug)]
struct BySensor(Box<Held>);

impl Members {
    /// Adds a member, or replaces that of the same sensor.
    pub(crate) fn insert(&mut self, held: Held) {
        self.0.replace(BySensor(Box::new(held)));
    }

    pub(crate) fn remove(&mut self, sensor: &Sensor) {
        self.0.remove(sensor);
    }

    pub(crate) fn get(&self, sensor: &Sensor) -> Option<&Held> {
        Some(&self.0.get(sensor)?.0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Held> + Clone {
        self.0.iter().map(|member| &*member.0)
    }

    /// The member, if there is exactly one.
    pub(crate) fn only(&self) -> Option<&Held> {
        if self.len() == 1 { self.iter().next() } else { None }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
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
