//! Which topics of rooms name their region. A topic is the id of its entity in Home Assistant, so the choice is made once
//! for each room, and kept.
//!
//! | the estimate is of | its topic ends in |
//! |---|---|
//! | the room's first region | `<group>` |
//! | another region | `<region>/<group>` |
//! | all regions | `<group>`, or `global/<group>` if the room has a first region |
//!
//! A room has a first region if no other region had estimates when it was first published.
//!
//! The broker retains the choices for all gateways, and each keeps a copy on disk for a broker that forgets them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;

use sensorctl_fusion::estimate::Subject;
use sensorctl_fusion::groups::GLOBAL;
use sensorctl_runtime::{file, task};
use sensorctl_values::id::RegionId;

const FILE: &str = "mqtt-rooms.json";
/// Bytes of all rooms' names, so that the choices fit into one message. For further rooms nothing is kept.
const NAMES_BYTES_MAX: usize = 64 << 10;

/// The choices, by `<quantity>/<group>`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Layout {
    first_regions: BTreeMap<String, Option<RegionId>>,
    /// The rooms whose estimate across regions has been published.
    across_regions: BTreeSet<String>,
}

impl Layout {
    /// Makes the choices for the rooms that have none. `has_regional_topic` tells whether an estimate's topic has to
    /// name its region.
    pub(super) fn choose(&mut self, rooms: &[&Subject], has_regional_topic: impl Fn(&Subject) -> bool) {
        let mut bytes: usize = self.first_regions.keys().map(String::len).sum();
        // An estimate across regions comes first, since it leaves the short topic to no region.
        let (across, regional): (Vec<&Subject>, Vec<&Subject>) = rooms.iter().partition(|room| room.region.is_none());
        for subject in across.into_iter().chain(regional) {
            let room = room_of(subject);
            if !self.first_regions.contains_key(&room) {
                bytes += room.len();
                if bytes > NAMES_BYTES_MAX {
                    continue;
                }
                let first = if has_regional_topic(subject) { None } else { subject.region.clone() };
                self.first_regions.insert(room.clone(), first);
            }
            if subject.region.is_none() {
                self.across_regions.insert(room);
            }
        }
    }

    /// The level that precedes the group in a room's topic. `has_several_regions` decides if no choice is kept.
    pub(super) fn region_level<'a>(&self, subject: &'a Subject, has_several_regions: bool) -> Option<&'a str> {
        match (self.first_regions.get(&room_of(subject)), &subject.region) {
            (Some(first), region) if first == region => None,
            (Some(_), None) => Some(GLOBAL),
            (Some(_), Some(region)) => Some(region.as_str()),
            (None, Some(region)) if has_several_regions => Some(region.as_str()),
            (None, _) => None,
        }
    }

    /// Whether a room's estimate across regions has been published.
    pub(super) fn has_estimate_across_regions(&self, subject: &Subject) -> bool {
        self.across_regions.contains(&room_of(subject))
    }

    /// Takes over the choices that the broker has. They count before the own ones, so that all gateways agree.
    pub(super) fn adopt(&mut self, of_broker: &Self) {
        self.first_regions.extend(of_broker.first_regions.clone());
        self.across_regions.extend(of_broker.across_regions.clone());
    }
}

fn room_of(subject: &Subject) -> String {
    format!("{}/{}", subject.quantity, subject.group)
}

/// A gateway's copy of the choices.
pub(super) struct StoredLayout {
    pub current: Layout,
    written: Layout,
    /// `None` without a data directory.
    path: Option<PathBuf>,
}

impl StoredLayout {
    /// Reads the copy in a data directory. Without a readable one, the broker's choices count.
    pub(super) fn open(data_dir: Option<&Path>) -> Self {
        let path = data_dir.map(|dir| dir.join(FILE));
        let bytes = path.as_ref().and_then(|path| std::fs::read(path).ok());
        let written: Layout = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Self { current: written.clone(), written, path }
    }

    /// Writes the choices if they have changed.
    pub(super) async fn save(&mut self) {
        if self.current == self.written {
            return;
        }
        self.written = self.current.clone();
        let Some(path) = self.path.clone() else { return };
        let bytes = serde_json::to_vec(&self.current).expect("the choices are JSON");
        if let Ok(Err(error)) = task::spawn_blocking(move || file::replace(&path, &bytes)).await {
            warn!(file = FILE, err = %error, "the topics of rooms are kept only by the MQTT broker");
        }
    }
}
