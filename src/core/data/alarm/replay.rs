//! Finds the episodes of groups in the readings that the previous evaluator may not have seen (W11).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::data::alarm::episode::{Episode, Granularity, Limits, Series};
use crate::data::alarm::losses::Losses;
use crate::data::alarm::queued;
use crate::data::state::entry::{Entry, Key, Value};
use sensorctl_fusion::groups::Groups;
use sensorctl_values::time::Wall;

/// Maximum number of readings that are evaluated. Older ones only form their groups.
const EVALUATED_MAX: usize = 4000;

/// What a replay needs besides the inputs of its evaluation.
#[derive(Clone, PartialEq)]
pub(crate) struct Replay {
    pub limits: Arc<Limits>,
    /// The region's recent readings, in the order of their arrival.
    pub recent: Vec<(Key, Value)>,
    /// Readings from before this time are not evaluated.
    pub from: Wall,
    /// The episodes of the alarms that the readings continue.
    pub resumed: Vec<Episode>,
    /// The channels whose queues are superseded.
    pub superseded: BTreeSet<Key>,
}

/// The episodes of groups that a replay has found.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ReplayedEpisodes {
    pub ended: Vec<Episode>,
    /// The episodes that are still open, except those whose alarms already fire in the newest document.
    pub open: Vec<Episode>,
}

impl Replay {
    /// `entries` are the region's newest readings, with substitutes for the superseded ones.
    pub(crate) fn run(self, entries: &[(Key, Entry)], losses: &Losses) -> ReplayedEpisodes {
        let Self { limits, recent, from, resumed, superseded } = self;
        let decoded = |key: &Key, value: &Value| {
            let reading = queued::as_state(limits.watch(key, true).then(|| value.reading())??);
            Some((key.clone(), reading))
        };

        let mut recent: Vec<_> = recent.iter().filter_map(|(key, value)| decoded(key, value)).collect();
        recent.retain(|(key, reading)| reading.queued_s.is_none() || !superseded.contains(key));

        // Each sensor begins with the oldest reading that is known of that sensor.
        let newest = entries.iter().filter(|(key, _)| !superseded.contains(key));
        let mut before: BTreeMap<_, _> = newest.filter_map(|(key, entry)| decoded(key, &entry.value)).collect();
        before.extend(recent.iter().rev().cloned());

        // The excursions in queued readings are reported by their own gateway.
        let (older, mut newer): (Vec<_>, Vec<_>) =
            recent.into_iter().partition(|(_, reading)| reading.time < from || reading.queued_s.is_some());
        newer.sort_by_key(|(_, reading)| reading.time);
        before.extend(older.into_iter().chain(newer.drain(..newer.len().saturating_sub(EVALUATED_MAX))));

        let mut groups = Groups::new((*limits.fusion).clone());
        groups.set_stops(losses.stops());
        for (key, reading) in &before {
            groups.put(&limits.region, &key.origin, &key.channel, reading);
        }

        let mut series = Series::default();
        for episode in resumed {
            series.resume(episode);
        }

        series.check_groups(&limits, &mut groups, &newer, Granularity::Groups);
        ReplayedEpisodes {
            ended: series.ended,
            open: series.open.into_values().filter(|episode| !episode.is_reported).collect(),
        }
    }
}
