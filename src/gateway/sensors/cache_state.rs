//! What a sensor remembers about the cache of its Zigbee bridge. The rules are in `bridge_cache`.

use serde::{Deserialize, Serialize};

use sensorctl_core::reading::note::CACHED;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::time::Wall;

/// A cache does not keep changing. After so many changes in a row, the link quality is being filtered out.
pub(super) const CHANGES_MAX: u8 = 3;

/// What is known about a sensor's values in the cache. It is stored with the sensor.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CacheState {
    /// Whether its device has ever sent a link quality in JSON.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_link_quality: bool,
    /// Whether the device had no known bridge then. If it has none now, a link quality without this mark is that of another
    /// device, which once fed the same picked channel.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub heard_without_bridge: bool,
    /// How many messages of its device in a row have lacked that, and have changed a value.
    #[serde(skip_serializing_if = "is_zero")]
    pub cached_changes: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disputed: Option<Disputed>,
    /// Its last value that was not from the cache.
    #[serde(skip)]
    pub last_good: Option<f64>,
}

/// An on/off value that has come from the cache, against the last good one.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Disputed {
    pub value: f64,
    pub since: Wall,
}

impl CacheState {
    /// Whether any of it is in the source's file.
    pub(super) fn is_stored(&self) -> bool {
        self.has_link_quality || self.disputed.is_some()
    }

    /// Takes note of the sensor's last reading before the source has started.
    pub(super) fn restore(&mut self, reading: &Reading) {
        if !reading.may_be_cached() {
            self.last_good = reading.value;
        }
    }

    /// Takes note of the sensor's newest reading, and returns whether that ends a dispute.
    pub(super) fn record(&mut self, reading: &Reading) -> bool {
        let Some(value) = reading.value else { return false };
        let has_ended = self.disputed.take_if(|disputed| disputed.value != value).is_some();
        if has_ended || !reading.may_be_cached() {
            self.last_good = Some(value);
        }
        has_ended
    }

    pub(super) fn mark_if_disputed(&self, reading: &mut Reading) {
        if let Some(Disputed { value, since }) = self.disputed
            && reading.value == Some(value)
        {
            reading.quality = Quality::Uncertain;
            reading.note = Some(CACHED.to_owned());
            reading.cached_since = Some(since);
            reading.queued_s = None;
        }
    }

    /// What is wrong with this device, if it has failed.
    pub(super) fn describe(&self, device: &str) -> Option<String> {
        (self.cached_changes >= CHANGES_MAX).then(|| {
            format!(
                "{device} has stopped sending linkquality, so its reports cannot be told from zigbee2mqtt's cache; \
                 remove linkquality from filtered_attributes there"
            )
        })
    }
}

fn is_zero(count: &u8) -> bool {
    *count == 0
}
