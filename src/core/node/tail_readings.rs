//! The latest readings that a crash has left in the history's tail alone.
//!
//! The level `history` flushes the tail, and the store follows within its interval. So a start publishes each own channel's
//! newest reading in the tail, and the store is written before a seal empties the tail (S9).
//!
//! A new stamp would overwrite newer readings that only a neighbour holds, so they are published after the first repair.
//! If no neighbour answers, they are *restored* meanwhile: stamped by their own times, below any newer reading.
//!
//! Invariant: a start publishes no reading that is struck, forgotten, or older than its channel's entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::replica::Replica;
use crate::data::state::entry::Key;
use crate::data::system::Metering;
use crate::interface::cx::Cx;
use crate::interface::keeping::Segment;
use crate::interface::notice::Notice;
use crate::node::Node;
use sensorctl_series::{Sample, Sealed};
use sensorctl_values::id::{Channel, NodeId, PersistSeq};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{FAST_MAX, Mono, Wall};

/// The readings are restored if no repair has ended this long after the start.
const REPAIR_WAIT: Duration = Duration::from_secs(10);

/// What the tail has and the store lacks.
#[derive(Debug, Default)]
pub(super) struct TailReadings {
    /// The tail as it was found, until its readings are published.
    segments: Vec<Arc<Segment>>,
    /// Those readings, as far as this gateway's disk tells.
    unpublished: BTreeMap<Channel, Reading>,
    /// When they are restored.
    restore_due: Mono,
    /// The stamps of the restored readings.
    restored: BTreeMap<Channel, Hlc>,
    /// The gateways that were known before this start.
    last_seen: BTreeSet<NodeId>,
    /// Seals that wait for a write of the store.
    seals: VecDeque<(PersistSeq, Vec<Sealed>)>,
}

impl TailReadings {
    /// `replica` has the entries from the store.
    pub(super) fn recover(
        cx: &Cx<'_>,
        me: &NodeId,
        replica: &Replica,
        segments: Vec<Arc<Segment>>,
        last_seen: BTreeSet<NodeId>,
    ) -> Self {
        let unpublished = newer_than_entries(cx, me, replica, &segments);
        // The segments are kept even if the store has all their readings. It may have a restored one of the last run, which
        // the first repair replaces by an older one.
        Self { segments, unpublished, last_seen, restore_due: cx.now.mono + REPAIR_WAIT, ..Self::default() }
    }

    /// The time of a sensor's unpublished reading.
    pub(super) fn time_of(&self, me: &NodeId, key: &Key) -> Option<Wall> {
        self.unpublished.get(&key.channel).filter(|_| key.origin == *me).map(|reading| reading.time)
    }
}

impl Node {
    /// The newest reading of an own channel, also if a start has not published it yet.
    pub fn own_reading(&self, channel: &Channel) -> Option<Reading> {
        let entry = self.replica().get(&Key::new(self.me.node.clone(), channel.clone()));
        let published = entry.and_then(|entry| entry.value.reading());
        let unpublished = self.tail_readings.unpublished.get(channel).cloned();
        unpublished.into_iter().chain(published).max_by_key(|reading| reading.time)
    }

    /// Publishes the tail's readings, once no other gateway can bring newer ones.
    pub(super) fn publish_tail_readings(&mut self, cx: &mut Cx<'_>) {
        if self.tail_readings.segments.is_empty() || self.start().is_none() {
            return;
        }
        if !self.replication.is_filled() && self.may_others_hold_own_entries() {
            if self.tail_readings.restore_due <= cx.now.mono {
                self.restore_tail_readings(cx);
            }
            return;
        }

        self.tail_readings.unpublished.clear();
        let segments = std::mem::take(&mut self.tail_readings.segments);
        let restored = std::mem::take(&mut self.tail_readings.restored);
        let newer = newer_than_entries(cx, &self.me.node, self.replica(), &segments);
        let (mut readings, unchecked): (Vec<_>, Vec<_>) =
            newer.into_iter().partition(|(it, _)| restored.contains_key(it));
        self.check_tail_readings(cx, &unchecked);
        readings.extend(unchecked);

        // Nobody has a newer reading than a restored one that is still there.
        for (channel, stamp) in restored {
            let entry = self.replica().get(&Key::new(self.me.node.clone(), channel.clone()));
            let reading = entry.filter(|entry| entry.stamp == stamp).and_then(|entry| entry.value.reading());
            readings.extend(reading.map(|reading| (channel, reading)));
        }
        self.replication.on_sensed(cx, readings);
    }

    fn restore_tail_readings(&mut self, cx: &mut Cx<'_>) {
        if self.tail_readings.unpublished.is_empty() {
            return;
        }
        let Some(stamp_max) = self.replication.issue(cx) else { return };
        self.tail_readings.unpublished.clear();

        let readings =
            Vec::from_iter(newer_than_entries(cx, &self.me.node, self.replica(), &self.tail_readings.segments));
        self.check_tail_readings(cx, &readings);
        let stamps = self.replication.restore_readings(cx, readings, stamp_max);
        self.tail_readings.restored = stamps.iter().cloned().collect();
        cx.notice(Notice::TailRestored { stamps });
    }

    fn check_tail_readings(&mut self, cx: &mut Cx<'_>, readings: &[(Channel, Reading)]) {
        self.alerting.on_tail_readings(&self.me.node, self.replication.replica(), readings);
        self.check_limits(cx, readings);
    }

    fn may_others_hold_own_entries(&self) -> bool {
        // A metered site gets no readings, and makes no repair with its hub.
        let is_metered =
            |node: &NodeId| self.replication.info_of(node).is_some_and(|info| info.metered == Some(Metering::On));
        let may_hold = |node: &NodeId| *node != self.me.node && !self.topology().is_removed(node) && !is_metered(node);

        !self.other_holders().is_empty() || self.tail_readings.last_seen.iter().any(may_hold)
    }

    /// The payloads of new blocks are made. They are stored after the entries, since a start looks into no block.
    pub(super) fn on_sealed(&mut self, cx: &mut Cx<'_>, sealed: Vec<Sealed>) {
        let write = self.replication.write_own(cx);
        self.tail_readings.seals.push_back((write, sealed));
    }

    /// A write of the store is durable.
    pub(super) fn store_waiting_seals(&mut self, cx: &mut Cx<'_>) {
        let Some(history) = &mut self.history else { return };
        while let Some((_, sealed)) = self.tail_readings.seals.pop_front_if(|(write, _)| cx.writes.is_durable(*write)) {
            history.on_sealed(cx, sealed);
        }
    }
}

/// Each own channel's newest reading in these segments, if it came after the channel's entry.
fn newer_than_entries(
    cx: &Cx<'_>,
    me: &NodeId,
    replica: &Replica,
    segments: &[Arc<Segment>],
) -> BTreeMap<Channel, Reading> {
    let now = cx.now.wall.max(cx.raw_wall);
    let key_of = |channel: &Channel| Key::new(me.clone(), channel.clone());
    // Later samples are from before the clock was set back.
    let times = Wall::default()..now + FAST_MAX;

    let mut searches = BTreeMap::new();
    for segment in segments {
        // A seal skips unreadable segments too.
        let _ = sensorctl_series::each_samples(
            &segment.samples,
            |node, _| node == me,
            times.clone(),
            |(_, channel), samples| {
                let search = searches.entry(channel).or_insert_with_key(|it| Search::new(replica, &key_of(it), now));
                for sample in samples {
                    search.add(sample);
                }
            },
        );
    }

    let found = searches.into_iter().filter_map(|(channel, search)| {
        let sample = search.finish()?;
        let stored = replica.get(&key_of(&channel)).and_then(|entry| entry.value.reading());
        Some((channel, to_reading(&sample, stored)))
    });
    found.collect()
}

/// Goes through one channel's samples in the order of their writing, for the newest after the published reading.
struct Search {
    /// The time of the last published reading, be it forgotten. Without one, the time before which it has expired.
    published: Wall,
    /// Whether a sample with that time has come.
    has_met_published: bool,
    /// Whether the published reading may have a later time in the history: one from a fast clock is published with the
    /// time of its arrival.
    may_be_fast: bool,
    newest: Option<Sample>,
}

impl Search {
    fn new(replica: &Replica, key: &Key, now: Wall) -> Self {
        let stored = replica.held(key).and_then(|entry| entry.value.reading()).map(|reading| reading.time);
        let forgotten = replica.forgotten_until(key);
        // The record that a channel was forgotten expires too.
        let published = stored.max(forgotten).unwrap_or_else(|| replica.horizon(now));
        Self { published, has_met_published: false, may_be_fast: forgotten == Some(published), newest: None }
    }

    fn add(&mut self, sample: Sample) {
        if sample.time == self.published && !self.has_met_published {
            self.has_met_published = true;
            self.newest = None;
        } else if sample.time <= self.published {
            self.may_be_fast = true;
        } else if self.newest.as_ref().is_none_or(|newest| newest.time <= sample.time) {
            self.newest = Some(sample);
        }
    }

    fn finish(self) -> Option<Sample> {
        let newest = self.newest.filter(|newest| !newest.is_struck())?;
        let may_be_older = self.may_be_fast && !self.has_met_published && newest.time <= self.published + FAST_MAX;
        (!may_be_older).then_some(newest)
    }
}

/// The reading of a sample. What samples lack is taken from the `stored` reading of its channel.
fn to_reading(sample: &Sample, stored: Option<Reading>) -> Reading {
    let mut reading = Reading {
        value: sample.value,
        unit: sample.unit.as_deref().map(str::to_owned),
        sigma: sample.sigma,
        quality: sample.quality,
        note: sample.note.as_deref().map(str::to_owned),
        ..Reading::new(0.0, sample.time)
    };
    sample.declared.apply(&mut reading);
    let Some(stored) = stored else { return reading };

    // These qualify a note, and not the sensor. A cached value with an earlier time could end an alarm.
    let has_same_note = reading.note.is_some() && reading.note == stored.note;
    if has_same_note {
        reading.queued_s = stored.queued_s;
    }
    if has_same_note && reading.value == stored.value {
        reading.cached_since = stored.cached_since;
    }

    let Reading { step, device, machine, meaning, .. } = stored;
    Reading { step, device, machine, meaning, ..reading }
}
