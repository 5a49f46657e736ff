//! Which of a gateway's sources owns each device-named channel. Two brokers may each have a `fridge`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use sensorctl_values::id::Channel;

/// The owners of all such channels. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Owners(Arc<Mutex<BTreeMap<Channel, Owner>>>);

struct Owner {
    /// The source's name, while the source runs.
    source: Weak<String>,
    /// The `device` of its readings.
    reading_device: Option<Arc<str>>,
    /// The sensor's key within the source.
    key: Option<Arc<str>>,
}

/// The channel claims of one source, released when it stops.
#[derive(Default)]
pub(super) struct Claims {
    owners: Owners,
    pub source: Arc<String>,
}

impl Claims {
    pub(super) fn new(owners: Owners, source: &str) -> Self {
        Self { owners, source: Arc::new(source.to_owned()) }
    }

    /// Takes a channel, unless another source feeds it from another sensor.
    pub(super) fn claim(&self, channel: &Channel, reading_device: Option<&Arc<str>>, key: Option<&Arc<str>>) -> bool {
        let mut owners = self.owners.0.lock();
        match owners.get(channel) {
            Some(owner) if self.is_other(owner) => owner.reading_device.as_ref() == reading_device,
            _ => {
                owners.insert(
                    channel.clone(),
                    Owner {
                        source: Arc::downgrade(&self.source),
                        reading_device: reading_device.cloned(),
                        key: key.cloned(),
                    },
                );
                true
            }
        }
    }

    /// The key of the sensor that had this channel in a stopped source, which may be this source under a former name.
    pub(crate) fn former_key(&self, channel: &Channel) -> Option<Arc<str>> {
        let owners = self.owners.0.lock();
        owners.get(channel).filter(|owner| owner.source.strong_count() == 0)?.key.clone()
    }

    pub(super) fn release(&self, channel: &Channel) {
        let mut owners = self.owners.0.lock();
        if !owners.get(channel).is_some_and(|owner| self.is_other(owner)) {
            owners.remove(channel);
        }
    }

    fn is_other(&self, owner: &Owner) -> bool {
        owner.source.upgrade().is_some_and(|source| source != self.source)
    }
}
