//! Records the losses that have stopped the readings of this region's gateways (W17).
//!
//! The leader records what its own failure detector finds. A gateway without a leader may only be cut off, so it keeps
//! its losses apart, on its disk and in `@rules`. The next evaluator adopts one if the lost gateway has restarted, and
//! the region had no majority at the stop.
//!
//! Invariant: a record is replaced only by that of a later loss, and dropped only when it stops no reading.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::alerting::branch::UNCONFIRMED_AFTER;
use crate::alerting::episode_log::ByteBudget;
use crate::alerting::{Fact, Inputs, Leadership};
use crate::data::alarm::losses::{ListedStops, Loss, Losses, StopRecord, StopRecords, UnconfirmedStop, keep_newest};
use crate::data::alarm::merge::HANDOVER;
use crate::data::ledger::rules_report;
use crate::data::replica::Replica;
use crate::data::roster::Roster;
use crate::data::state::entry::Value;
use crate::data::system;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::{Mono, Now, Wall};

/// After a split, the links to all gateways are back within this time.
const RECONNECT_WITHIN: Duration = Duration::from_secs(45);
/// A gateway that has started is linked within this time, if the network works.
const LINKED_WITHIN: Duration = Duration::from_secs(30);
/// The clocks of gateways and devices may differ by this much.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(10);
/// How often the leader looks for records that stop no reading any more.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum size of each of the two lists in `@rules`, in bytes: about a hundred gateways.
const LISTED_BYTES_MAX: usize = 8 * 1024;

#[derive(Debug, Default)]
pub(super) struct StopRecorder {
    /// The losses that this gateway has seen without a leader.
    unconfirmed: BTreeMap<NodeId, UnconfirmedStop>,
    /// Until when each of those is listed for the leader.
    listed_until: BTreeMap<NodeId, Mono>,
    leaderless_since: Option<Mono>,
    /// The last time at which this gateway had been without a leader for longer than an election takes.
    cut_off_at: Option<Mono>,
    /// The time from this gateway's newest document to the last change of the leader, in which no majority is known.
    without_majority: Range<Wall>,
    prune_due: Mono,
}

impl StopRecorder {
    /// Restores the losses that were stored before this start.
    pub(super) fn recall(&mut self, earlier: BTreeMap<NodeId, UnconfirmedStop>) {
        for (node, stop) in earlier {
            self.unconfirmed.entry(node).or_insert(stop);
        }
    }

    pub(super) fn on_leadership_changed(&mut self, newest_document: Wall, now: Wall) {
        self.without_majority = newest_document..now + CLOCK_ERROR_MAX;
    }

    /// Brings the unconfirmed losses up to date, and stores them.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        if inputs.leadership == Leadership::None {
            if *self.leaderless_since.get_or_insert(now.mono) + UNCONFIRMED_AFTER <= now.mono {
                self.cut_off_at = Some(now.mono);
                self.note_unconfirmed(now, inputs);
            }
        } else {
            self.leaderless_since = None;
        }
        self.drop_settled(now, inputs);

        let is_stored = match inputs.entry(inputs.me(), system::STOPS) {
            Some(entry) => entry.value == Value::of(&self.unconfirmed),
            None => self.unconfirmed.is_empty(),
        };
        if !is_stored {
            facts.extend([Fact::Publish { channel: system::STOPS, value: Value::of(&self.unconfirmed) }, Fact::Store]);
        }
    }

    fn note_unconfirmed(&mut self, now: Now, inputs: &Inputs<'_>) {
        let mut budget = ByteBudget(LISTED_BYTES_MAX.saturating_sub(Value::of(&self.unconfirmed).as_str().len()));
        for (node, loss) in detected(now, inputs) {
            let is_recorded = inputs.committed.stops.get(node).is_some_and(|it| is_same_loss(inputs, node, *it));
            let is_noted = self.unconfirmed.get(node).is_some_and(|it| is_same_loss(inputs, node, it.to_record(false)));
            if is_recorded || is_noted {
                continue;
            }

            let StopRecord { began, stopped, .. } = new_record(inputs, node, loss);
            // After a power cut of all gateways, each may have started a little later than this one.
            let last_start = inputs.cluster.start_of(node).unwrap_or(stopped - LINKED_WITHIN);
            let stop = UnconfirmedStop { began, stopped, last_start };
            if self.unconfirmed.contains_key(node) || budget.take(&(node, stop)) {
                self.unconfirmed.insert(node.clone(), stop);
            }
        }
    }

    /// Drops the unconfirmed losses that are recorded, that a split explains, or that a leader has not adopted in time.
    fn drop_settled(&mut self, now: Now, inputs: &Inputs<'_>) {
        let earlier = std::mem::take(&mut self.listed_until);
        self.unconfirmed.retain(|node, stop| {
            let is_recorded = inputs.committed.stops.get(node).is_some_and(|record| stop.began <= record.began);
            let has_returned = inputs.is_alive(node) && has_returned(inputs, node, stop.began);
            let is_split = has_returned && !stop.is_confirmed_by(inputs.cluster.start_of(node));
            if is_recorded || is_split || !has_readings(inputs, node) {
                return false;
            }
            if inputs.leadership == Leadership::None || !has_returned {
                return true;
            }

            let until = earlier.get(node).copied().unwrap_or(now.mono + HANDOVER);
            self.listed_until.insert(node.clone(), until);
            now.mono < until
        });
    }

    /// What this gateway lists in `@rules`, given the records that it is to pass on.
    pub(super) fn listed(&self, records: Option<&StopRecords>) -> ListedStops {
        let mut budget = ByteBudget(LISTED_BYTES_MAX);
        let records = records.into_iter().flatten().map(|(node, record)| (node.clone(), *record));
        let stops = records.take_while(|listed| budget.take(listed)).collect();
        ListedStops { stops, unconfirmed_stops: self.unconfirmed.clone() }
    }

    /// As the leader: brings the records of the next document up to date, and returns the losses to evaluate by.
    pub(super) fn lead(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        records: &mut StopRecords,
        facts: &mut Vec<Fact>,
    ) -> Losses {
        let mut losses = self.adopt(now, inputs, records, self.without_majority.clone());

        // The gateways that this one has missed during a split may be about to reconnect.
        let reconnecting = self.cut_off_at.map(|at| (at + RECONNECT_WITHIN).since(now.mono));
        let held_until = reconnecting.filter(|rest| !rest.is_zero()).map(|rest| now.wall + rest);

        for (node, loss) in detected(now, inputs) {
            let known = records.get(node).copied().filter(|record| is_same_loss(inputs, node, *record));
            if let (None, Some(held_until)) = (known, held_until) {
                losses.push((node.clone(), Loss { held_until, ..loss }));
                continue;
            }

            let record = known.unwrap_or_else(|| new_record(inputs, node, loss));
            records.insert(node.clone(), record);
            losses.push((node.clone(), Loss { stopped: record.stopped, ..loss }));
        }

        note_returns(now, inputs, records);
        if self.prune_due <= now.mono {
            self.prune_due = now.mono + PRUNE_INTERVAL;
            records.retain(|node, record| {
                !inputs.cluster.is_remote(node) && has_reading_up_to(inputs, node, record.began)
            });
        }

        let agreed = &inputs.accepted.stops;
        if records.iter().any(|(node, record)| agreed.get(node).is_none_or(|it| it.began != record.began)) {
            facts.push(Fact::CheckpointNow);
        } else if records != agreed {
            facts.push(Fact::CheckpointSoon);
        }
        to_losses(records).chain(losses).collect()
    }

    /// Without a leader: brings the records of a branch up to date, and returns the losses to evaluate by.
    pub(super) fn follow(&self, now: Now, inputs: &Inputs<'_>, records: &mut StopRecords) -> Losses {
        let without_majority = inputs.taken_at.unwrap_or_default()..now.wall + CLOCK_ERROR_MAX;
        let mut listed = self.adopt(now, inputs, records, without_majority);
        listed.retain(|(node, _)| !self.unconfirmed.contains_key(node));
        note_returns(now, inputs, records);

        let mut all = records.clone();
        for (node, stop) in &self.unconfirmed {
            keep_newest(&mut all, node, stop.to_record(false));
        }
        let detected = detected(now, inputs).map(|(node, loss)| {
            let known = all.get(node).filter(|record| is_same_loss(inputs, node, **record));
            (node.clone(), Loss { stopped: known.map_or(loss.stopped, |record| record.stopped), ..loss })
        });
        to_losses(&all).chain(listed).chain(detected).collect()
    }

    /// Adopts the unconfirmed losses of gateways that have restarted, if their readings have stopped in a time
    /// `without_majority`. A majority would have recorded the loss, had it seen that too.
    ///
    /// Returns the losses of those that have not shown yet that they run. Their readings neither end nor begin an alarm.
    fn adopt(
        &self,
        now: Now,
        inputs: &Inputs<'_>,
        records: &mut StopRecords,
        without_majority: Range<Wall>,
    ) -> Vec<(NodeId, Loss)> {
        let reports = listed_stops(inputs.replica, inputs.roster, now.wall);
        let local = reports.filter(|(writer, _)| *writer != inputs.me() && !inputs.cluster.is_remote(writer));
        let listed = local.flat_map(|(_, listed)| listed.unconfirmed_stops);
        let own = self.unconfirmed.clone().into_iter().filter(|(_, stop)| stop.began <= now.wall);

        let mut undecided = Vec::new();
        for (node, stop) in listed.chain(own) {
            // The newest document may be a minute older than the majority's end, so that alone does not rule out a split.
            let was_within_reach = if node == *inputs.me() {
                stop.began + CLOCK_ERROR_MAX < without_majority.start
            } else {
                inputs.started < stop.began && !self.unconfirmed.contains_key(&node)
            };
            if was_within_reach
                || !without_majority.contains(&stop.stopped)
                || records.get(&node).is_some_and(|known| stop.began <= known.began)
            {
                continue;
            }
            if !stop.is_confirmed_by(inputs.cluster.start_of(&node)) {
                if !has_returned(inputs, &node, stop.began) {
                    let held_until = Wall::from_millis(u64::MAX);
                    undecided.push((node, Loss { held_until, ..Loss::from(stop.to_record(false)) }));
                }
            } else if has_reading_up_to(inputs, &node, stop.began) {
                records.insert(node, stop.to_record(true));
            }
        }
        undecided
    }
}

/// What gateways list of stopped readings. An outpost is believed only about outposts, and nobody about the future.
pub(crate) fn listed_stops<'a>(
    replica: &'a Replica,
    roster: &'a Roster,
    now: Wall,
) -> impl Iterator<Item = (&'a NodeId, ListedStops)> {
    let is_outpost = |node: &NodeId| roster.outposts().any(|outpost| outpost == node);
    let reports = replica.of_channel(rules_report::CHANNEL);
    // Most reports list nothing, and are not decoded.
    let listing = reports.filter(|(_, entry)| entry.value.mentions(ListedStops::MARK));
    listing.filter_map(move |(writer, entry)| {
        let mut listed: ListedStops = entry.value.read().ok()?;
        let is_believed = |node: &NodeId, began: Wall| began <= now && (!is_outpost(writer) || is_outpost(node));
        listed.stops.retain(|node, record| is_believed(node, record.began));
        listed.unconfirmed_stops.retain(|node, stop| is_believed(node, stop.began));
        Some((writer, listed))
    })
}

/// The gateways of this region whose readings have stopped by this gateway's failure detector.
fn detected<'a>(now: Now, inputs: &'a Inputs<'a>) -> impl Iterator<Item = (&'a NodeId, Loss)> {
    let local = inputs.replica.origins().filter(|node| !inputs.cluster.is_remote(node));
    let lost = local.filter_map(move |node| Some((node, inputs.cluster.loss_of(node, now)?)));
    lost.filter(|(node, _)| has_readings(inputs, node))
}

fn new_record(inputs: &Inputs<'_>, node: &NodeId, loss: Loss) -> StopRecord {
    // By a clock that was ahead, the last readings are from after the loss.
    let times = inputs.replica.of_origin(node).filter_map(|(_, entry)| Some(entry.value.reading()?.time));
    let last = times.filter(|time| *time <= loss.began + CLOCK_ERROR_MAX).fold(newest_entry(inputs, node), Wall::max);
    StopRecord { began: loss.began.max(last), stopped: loss.stopped, has_returned: false }
}

/// Whether a gateway that is lost now has not run since this record. This one may have seen only the rest of the loss.
fn is_same_loss(inputs: &Inputs<'_>, node: &NodeId, record: StopRecord) -> bool {
    !record.has_returned && newest_entry(inputs, node) <= record.began
}

fn note_returns(now: Now, inputs: &Inputs<'_>, records: &mut StopRecords) {
    for (node, record) in records {
        // A record from a clock that was ahead would stop readings that are yet to be measured.
        if now.wall < record.began {
            (record.began, record.stopped) = (now.wall, now.wall);
        }
        record.has_returned = record.has_returned || has_returned(inputs, node, record.began);
    }
}

/// Whether a gateway has shown that it runs after a loss that `began` then. The absence of suspicions does not.
fn has_returned(inputs: &Inputs<'_>, node: &NodeId, began: Wall) -> bool {
    node == inputs.me()
        || (inputs.is_alive(node) && inputs.cluster.peers().contains_key(node))
        || began < newest_entry(inputs, node)
}

fn newest_entry(inputs: &Inputs<'_>, node: &NodeId) -> Wall {
    inputs.replica.newest_of(node).map(|stamp| stamp.wall()).unwrap_or_default()
}

pub(super) fn has_readings(inputs: &Inputs<'_>, node: &NodeId) -> bool {
    inputs.replica.of_origin(node).any(|(key, _)| !key.channel.is_system())
}

/// Whether the newest reading of one of a gateway's sensors is of this time, or older.
fn has_reading_up_to(inputs: &Inputs<'_>, node: &NodeId, time: Wall) -> bool {
    let entries = || inputs.replica.of_origin(node).filter(|(key, _)| !key.channel.is_system()).map(|(_, entry)| entry);
    // Stamps need no decoding. Only a reading that was renewed or came late has a newer one.
    entries().any(|entry| entry.stamp.wall() <= time)
        || entries().any(|entry| entry.value.reading().is_some_and(|reading| reading.time <= time))
}

fn to_losses(records: &StopRecords) -> impl Iterator<Item = (NodeId, Loss)> {
    records.iter().map(|(node, record)| (node.clone(), Loss::from(*record)))
}
