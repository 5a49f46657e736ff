//! The latest readings that a node holds, as rows of the API.

use std::collections::BTreeMap;

use crate::candidates::pattern_candidates;
use crate::membership::regions::Regions;
use sensorctl_api::model::{ReadingRow, Stopped};
use sensorctl_api::rfc3339;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// No row is shorter in JSON.
pub(crate) const ROW_BYTES_MIN: usize = 150;

/// A copy of the latest readings that a pattern may match. The node is held only to make it: matching the pattern's globs
/// and making rows take many times as long.
pub struct Candidates {
    pattern: Pattern,
    entries: Vec<(Key, Entry)>,
    origins: BTreeMap<NodeId, Origin>,
    now: Wall,
}

/// The latest readings that a pattern matches.
pub struct Matching(Candidates);

/// What a row says about the gateway of its reading.
struct Origin {
    region: RegionId,
    liveness: Option<Liveness>,
}

impl Candidates {
    /// Copies them from a node.
    pub fn of(node: &Node, pattern: Pattern, now: Wall) -> Self {
        let entries = pattern_candidates(node, &pattern);

        let regions = Regions::known_to(node);
        let mut origins = BTreeMap::new();
        for of_origin in entries.chunk_by(|(a, _), (b, _)| a.origin == b.origin) {
            let origin = &of_origin[0].0.origin;
            let region = regions.get(origin).unwrap_or(&node.params().region).clone();
            // The responding node is always alive.
            let liveness = if *origin == node.params().node { Some(Liveness::Alive) } else { node.liveness_of(origin) };
            origins.insert(origin.clone(), Origin { region, liveness });
        }
        Self { pattern, entries, origins, now }
    }

    /// Matches the pattern.
    pub fn matching(mut self) -> Matching {
        self.entries.retain(|(key, _)| {
            let region = &self.origins[&key.origin].region;
            self.pattern.matches(region.as_str(), key.origin.as_str(), &key.channel.written())
        });
        Matching(self)
    }
}

impl Matching {
    /// The least that their rows take in JSON.
    pub(crate) fn bytes_min(&self) -> usize {
        self.0.entries.len() * ROW_BYTES_MIN
    }

    /// Their rows, by node and channel.
    pub fn rows(&self) -> impl Iterator<Item = ReadingRow> {
        self.judged_rows(|_, _, _| None)
    }

    /// Like [`rows`](Self::rows), and `judge` says which readings are not current.
    pub(crate) fn judged_rows(
        &self,
        judge: impl Fn(&RegionId, &Key, &Reading) -> Option<Stopped>,
    ) -> impl Iterator<Item = ReadingRow> {
        let Candidates { entries, origins, now, .. } = &self.0;
        entries.iter().filter_map(move |(key, entry)| {
            let Origin { region, liveness } = &origins[&key.origin];
            let reading = entry.value.reading()?;
            let stopped = judge(region, key, &reading);
            let liveness = liveness.map(|liveness| liveness.into());
            Some(ReadingRow { liveness, stopped, ..row(key, entry, reading, region.as_str(), *now) })
        })
    }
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
        quality: reading.quality.into(),
        note: reading.note,
        stamp: entry.stamp.to_string(),
        time: rfc3339(reading.time),
        age_ms: now.millis_after(reading.time).max(0) as u64,
        liveness: None,
        stopped: None,
        unreachable: false,
    }
}
