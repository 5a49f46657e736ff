//! The name of what a sensor measures, interned so that it adds no size to a sample.
//!
//! Invariant: the number of a name never leaves the process. Payloads and JSON have the name.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU16;
use std::sync::{Arc, RwLock};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use sensorctl_values::reading::UNIT_BYTES_MAX;

/// See [`Reading::quantity`](sensorctl_values::reading::Reading::quantity).
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Quantity(NonZeroU16);

/// All names that this process has met.
struct Interned {
    names: Vec<Arc<str>>,
    by_name: BTreeMap<Arc<str>, Quantity>,
}

static INTERNED: RwLock<Interned> = RwLock::new(Interned { names: Vec::new(), by_name: BTreeMap::new() });

impl Quantity {
    /// `None` if the name is too long for a reading, or if the process has met 65,535 others.
    pub fn new(name: &str) -> Option<Self> {
        if name.len() > UNIT_BYTES_MAX {
            return None;
        }
        let known = INTERNED.read().expect("the lock is not poisoned").by_name.get(name).copied();
        known.or_else(|| INTERNED.write().expect("the lock is not poisoned").add(name))
    }

    pub fn name(self) -> Arc<str> {
        let interned = INTERNED.read().expect("the lock is not poisoned");
        Arc::clone(&interned.names[usize::from(self.0.get()) - 1])
    }
}

impl Interned {
    fn add(&mut self, name: &str) -> Option<Quantity> {
        // Another thread may have added it since the caller looked.
        if let Some(known) = self.by_name.get(name) {
            return Some(*known);
        }

        let quantity = Quantity(NonZeroU16::new(u16::try_from(self.names.len() + 1).ok()?)?);
        let name = Arc::<str>::from(name);
        self.names.push(Arc::clone(&name));
        self.by_name.insert(name, quantity);
        Some(quantity)
    }
}

impl fmt::Debug for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.name(), f)
    }
}

impl Serialize for Quantity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.name())
    }
}

impl<'de> Deserialize<'de> for Quantity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::new(&name).ok_or_else(|| de::Error::custom("the quantity is too long, or there are too many"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantity_is_compared_and_written_by_its_name() {
        let quantity = Quantity::new("soil_moisture").unwrap();

        assert_eq!(serde_json::to_string(&quantity).unwrap(), "\"soil_moisture\"");
        assert_eq!(serde_json::from_str::<Quantity>("\"soil_moisture\"").unwrap(), quantity);
        assert_ne!(Quantity::new("soil_temperature"), Some(quantity));
        assert_eq!(Quantity::new(&"x".repeat(UNIT_BYTES_MAX + 1)), None);
    }
}
