//! What a sensor remembers about the cache of its Zigbee bridge. The rules are in `bridge_cache`.

use serde::{Deserialize, Serialize};

use sensorctl_values::reading::note::CACHED;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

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
    /// Whether the source has missed a start of its bridge, and has not read a value of the sensor since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_missed_start: bool,
    /// Its last value, which a failure leaves as it is.
    #[serde(skip)]
    last_value: Option<f64>,
}

/// A value that may have come from the cache, against the last one.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Disputed {
    pub value: f64,
    pub since: Wall,
    /// Whether it is disputed only because the source has missed a start of the bridge. It counts as good then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_report: bool,
}

impl CacheState {
    /// Whether any of it is in the source's file.
    pub(super) fn is_stored(&self) -> bool {
        self.has_link_quality || self.disputed.is_some() || self.has_missed_start
    }

    /// Takes note of the sensor's last reading before the source has started.
    pub(super) fn restore(&mut self, reading: &Reading) {
        self.last_value = reading.value;
    }

    /// Takes note of a suspect value, and returns whether that begins a dispute.
    ///
    /// A last value that is disputed itself counts like a good one: it may be a real leak, which has raised an alarm.
    pub(super) fn dispute(&mut self, value: f64, may_be_report: bool, now: Wall) -> bool {
        let contradicts = self.last_value.is_some_and(|last| last != value);
        let is_new = contradicts && self.disputed.is_none_or(|disputed| disputed.value != value);
        if is_new {
            self.disputed = Some(Disputed { value, since: now, may_be_report });
        }
        is_new
    }

    /// Takes note of the sensor's newest reading, and returns whether that ends a dispute.
    pub(super) fn record(&mut self, reading: &Reading) -> bool {
        let Some(value) = reading.value else { return false };
        self.last_value = Some(value);
        self.disputed.take_if(|disputed| disputed.value != value).is_some()
    }

    /// Whether a reading has the disputed value, and that counts as a report of its device.
    pub(super) fn is_report(&self, reading: &Reading) -> bool {
        self.disputed.is_some_and(|disputed| disputed.may_be_report && reading.value == Some(disputed.value))
    }

    pub(super) fn mark_if_disputed(&self, reading: &mut Reading) {
        if let Some(Disputed { value, since, may_be_report }) = self.disputed
            && reading.value == Some(value)
        {
            if !may_be_report || !reading.quality.is_good() {
                reading.quality = Quality::Uncertain;
            }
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
