//! The latest readings that a node holds, as rows of the API.

use crate::api::model::{ReadingRow, Stopped};
use crate::api::rfc3339;
use crate::membership::regions::Regions;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::{Entry, Key};
use sensorctl_core::time::Wall;
use sensorctl_core::view::Liveness;

/// Rows of what the node holds, by node and channel.
pub fn matching(node: &Node, pattern: &Pattern, now: Wall) -> Vec<ReadingRow> {
    judged(node, pattern, now, |_, _, _| None)
}

/// Like [`matching`], and `judge` says which readings are not current.
pub(crate) fn judged(
    node: &Node,
    pattern: &Pattern,
    now: Wall,
    judge: impl Fn(&RegionId, &Key, &Reading) -> Option<Stopped>,
) -> Vec<ReadingRow> {
    let regions = Regions::known_to(node);
    let own = &node.params().region;
    let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
    entries
        .filter_map(|(key, entry)| {
            let region = regions.get(key.origin).unwrap_or(own);
            if !pattern.matches(region.as_str(), key.origin.as_str(), &key.channel.written()) {
                return None;
            }
            let key = key.to_key();
            let reading = entry.value.reading()?;
            let stopped = judge(region, &key, &reading);
            let row = row(&key, entry, reading, region.as_str(), now);
            Some(ReadingRow { liveness: liveness(node, &key.origin), stopped, ..row })
        })
        .collect()
}

/// The liveness of a reading's gateway. The responding node is always alive.
fn liveness(node: &Node, origin: &NodeId) -> Option<String> {
    let liveness = if *origin == node.params().node { Some(Liveness::Alive) } else { node.liveness_of(origin) };
    liveness.map(|liveness| liveness.as_str().to_owned())
}

/// A row of `get`, or `None` if the entry is no reading.
pub(crate) fn reading_row(key: &Key, entry: &Entry, region: &str, now: Wall) -> Option<ReadingRow> {
    if key.channel.is_system() {
        return None;
    }
    Some(row(key, entry, entry.value.reading()?, region, now))
}

fn row(key: &Key, entry: &Entry, reading: Reading, region: &str, now: Wall) -> ReadingRow {
    ReadingRow {
        node: key.origin.to_string(),
        region: region.to_owned(),
        channel: key.channel.to_string(),
        value: reading.value,
        unit: reading.unit,
        sigma: reading.sigma,
        quality: reading.quality.as_str().to_owned(),
        note: reading.note,
        stamp: entry.stamp.to_string(),
        time: rfc3339(reading.time),
        age_ms: now.millis_after(reading.time).max(0) as u64,
        liveness: None,
        stopped: None,
    }
}
