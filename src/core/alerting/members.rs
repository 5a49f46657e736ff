//! The readings of a group's other sensors, with which an upload is combined when the group's past is evaluated (W11).
//!
//! A gateway knows only the newest reading of other sensors, so that reading counts for the whole upload.
//!
//! Invariant: a sensor that may have an upload of its own has no vote, so that uploads do not outvote each other.

use std::collections::BTreeMap;

use crate::alerting::Inputs;
use crate::alerting::downtime::RECEIVED_WITHIN;
use crate::alerting::episode_list::EpisodeList;
use crate::alerting::neighbours::Neighbours;
use crate::data::alarm::episode::Limits;
use crate::data::alarm::queued;
use crate::data::replica::Replica;
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::Groups;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// What this gateway knows about its own sensors with late readings.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The reading that each sensor had before the upload that is arriving.
    previous: BTreeMap<Channel, Option<Reading>>,
    /// When the last late reading of each sensor arrived.
    received: BTreeMap<Channel, Wall>,
}

impl Members {
    /// Remembers a sensor's reading before another one replaces it.
    pub(super) fn keep_previous(&mut self, replica: &Replica, key: &Key) {
        self.previous
            .entry(key.channel.clone())
            .or_insert_with(|| replica.get(key)?.value.reading().map(queued::as_state));
    }

    /// A late reading of a group's sensor is about to be published.
    pub(super) fn on_late(&mut self, replica: &Replica, key: &Key, now: Wall) {
        self.keep_previous(replica, key);
        self.received.insert(key.channel.clone(), now);
    }

    /// Drops the previous readings, once no upload is arriving.
    pub(super) fn forget_previous(&mut self) {
        self.previous.clear();
    }

    /// Forgets the sensors that are gone.
    pub(super) fn prune(&mut self, inputs: &Inputs<'_>) {
        if self.received.len() > inputs.replica.count_of(inputs.me()) {
            self.received
                .retain(|channel, _| inputs.replica.get(&Key::new(inputs.me().clone(), channel.clone())).is_some());
        }
    }

    /// The groups of an upload's sensors and of the `followed` ones, as they were when it begins at `from`. Without
    /// `inputs`, the groups have only the upload's sensors.
    pub(super) fn groups_at<'a>(
        &self,
        from: Wall,
        upload: impl Iterator<Item = (&'a Key, &'a Reading)>,
        followed: &[Key],
        limits: &Limits,
        inputs: Option<&Inputs<'_>>,
    ) -> Groups {
        let mut firsts = BTreeMap::new();
        for (key, reading) in upload {
            firsts.entry(key).or_insert(reading);
        }

        let mut members = BTreeMap::new();
        if let Some(inputs) = inputs {
            let neighbours = Neighbours::of_sensors(limits, firsts.keys().copied().chain(followed));
            members.extend(self.without_upload(from, newest(limits, inputs, &neighbours), limits, inputs));
        }
        for (key, first) in firsts {
            members.remove(key);
            members.extend(self.before(key, first, from, limits).map(|reading| (key.clone(), reading)));
        }

        let mut groups = Groups::new((*limits.fusion).clone());
        for (key, reading) in &members {
            groups.put(&limits.region, &key.origin, &key.channel, reading);
        }
        groups
    }

    /// What a sensor showed before its `first` reading of an upload.
    fn before(&self, key: &Key, first: &Reading, from: Wall, limits: &Limits) -> Option<Reading> {
        let previous = self.previous.get(&key.channel).and_then(Option::as_ref).filter(|previous| {
            previous.time <= first.time && from <= limits.expiry(key, previous) && previous.usable_value().is_some()
        });
        match previous {
            // Queued readings are evaluated at their arrival, when the previous one may have expired.
            Some(previous) if first.queued_s.is_some() => Some(Reading { time: first.time, ..previous.clone() }),
            Some(previous) => Some(previous.clone()),
            None if first.queued_s.is_some() || is_within_ttl(key, first, from, limits) => Some(first.clone()),
            None => None,
        }
    }

    /// Keeps the newest `readings` of the sensors that are not known to have late readings since `from`.
    fn without_upload(
        &self,
        from: Wall,
        mut readings: Vec<(Key, Reading)>,
        limits: &Limits,
        inputs: &Inputs<'_>,
    ) -> Vec<(Key, Reading)> {
        let received: BTreeMap<&NodeId, Wall> = inputs
            .replica
            .system_values::<EpisodeList>()
            .filter_map(|(node, list)| Some((node, list.upload.received? + RECEIVED_WITHIN)))
            .collect();

        readings.retain(|(key, reading)| {
            let node = &key.origin;
            let received = if node == inputs.me() { self.received.get(&key.channel) } else { received.get(node) };
            // A dead gateway may get an upload when it is back.
            let may_have_upload = received.is_some_and(|time| from <= *time) || !inputs.is_alive(node);
            // While its gateway ran, the evaluator has evaluated whatever else the sensor has shown.
            let has_run = inputs.info(node).is_some_and(|info| info.start.wall() <= from);

            !may_have_upload && (has_run || is_within_ttl(key, reading, from, limits))
        });
        readings
    }
}

/// The newest reading of each of the `neighbours` that is in a watched group of this region.
pub(super) fn newest(limits: &Limits, inputs: &Inputs<'_>, neighbours: &Neighbours<'_>) -> Vec<(Key, Reading)> {
    let mut readings = Vec::new();
    for (key, entry) in inputs.replica.iter() {
        let key = key.to_key();
        if !inputs.cluster.is_remote(&key.origin) && neighbours.includes(&key) && limits.watch(&key, true) {
            readings.extend(entry.value.reading().map(|reading| (key, queued::as_state(reading))));
        }
    }
    readings
}

/// Whether a reading was taken at most its `ttl` after `from`.
fn is_within_ttl(key: &Key, reading: &Reading, from: Wall, limits: &Limits) -> bool {
    reading.time.millis_after(from) <= limits.expiry(key, reading).millis_after(reading.time)
}
