//! A sensor's last value, which is kept to resume or repeat it.

use serde::{Deserialize, Serialize};

use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// The last reading of a sensor that had a value.
#[derive(Serialize, Deserialize)]
pub(super) struct Held {
    pub value: f64,
    pub sigma: Option<f64>,
    pub quality: Quality,
    pub note: Option<String>,
    /// The time of the channel's newest reading.
    pub time: Wall,
    pub is_suspended: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queued_s: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached_since: Option<Wall>,
}

impl Held {
    /// Takes note of a sensor's reading. The repeat of an older one changes nothing.
    pub(super) fn update(held: &mut Option<Self>, reading: &Reading) {
        if held.as_ref().is_some_and(|held| held.is_suspended && reading.time < held.time) {
            return;
        }
        let Reading { value, sigma, quality, time, queued_s, cached_since, .. } = *reading;
        *held = value.map(|value| Self {
            value,
            sigma,
            quality,
            note: reading.note.clone(),
            time,
            is_suspended: false,
            queued_s,
            cached_since,
        });
    }

    /// Only a suspended value is stored with the source. The gateway has the others as its latest readings.
    pub(super) fn is_not_stored(held: &Option<Self>) -> bool {
        held.as_ref().is_none_or(|held| !held.is_suspended)
    }

    pub(super) fn reading(&self) -> Reading {
        let Self { value, sigma, quality, time, queued_s, cached_since, .. } = *self;
        Reading { sigma, quality, note: self.note.clone(), queued_s, cached_since, ..Reading::new(value, time) }
    }
}
