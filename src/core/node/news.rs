//! Reports of a region's checkpoints, sent only to the top-level leader (H13).
//!
//! Only the newest counts, so nothing is queued. A summary goes as its difference from the last one that was acknowledged.

use std::collections::VecDeque;
use std::time::Duration;

use crate::cluster::hierarchy::Claim;
use crate::data::fusion::document::Summary;
use crate::data::ledger::difference::{apply, between};
use crate::data::state::entry::{VALUE_BYTES_MAX, Value};
use crate::data::system::CheckpointRef;
use crate::interface::message::news::{RegionNews, RegionNewsAck};
use sensorctl_values::id::{Hash, Index, NodeId, RegionId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// Maximum number of unacknowledged summaries at a sender: enough for two batches of a metered region.
const UNACKNOWLEDGED_MAX: usize = 24;
/// Maximum number of summaries per region at the top-level leader, since acknowledgements may be in flight.
const BASES_MAX: usize = 4;

/// The parts of a checkpoint that count as a change: its body, rule set number and observer count.
pub(crate) type Substance = (Option<Hash>, u64, Option<u64>);

/// A region leader's outgoing reports.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    newest: Option<(CheckpointRef, Substance)>,
    changed: Index,
    /// The summary that was acknowledged last, if there is one, and those after it.
    summaries: VecDeque<(Index, Value)>,
    /// The top-level leader, and the newest checkpoint that it has acknowledged.
    to: Option<Claim>,
    acknowledged: Option<Index>,
    due: Mono,
}

impl Outbox {
    /// A checkpoint is committed. New readings count as a change only if it has come sooner than `routine_interval`.
    pub(crate) fn on_committed(
        &mut self,
        checkpoint: CheckpointRef,
        substance: Substance,
        summary: Option<Value>,
        routine_interval: Duration,
    ) {
        // A change makes global documents more frequent (H13). Sensors write all the time, so if the readings of each
        // routine checkpoint counted, the top would never be idle.
        let has_changed = self.newest.as_ref().is_none_or(|(previous, (body, rules, observers))| {
            let elapsed_ms = checkpoint.taken_at.wall().millis_after(previous.taken_at.wall()).max(0) as u64;
            let is_routine = Duration::from_millis(elapsed_ms) >= routine_interval;
            let has_early_readings = !is_routine && substance.0 != *body;
            has_early_readings || substance.1 != *rules || substance.2 != *observers
        });
        if has_changed {
            self.changed = checkpoint.index;
        }

        self.summaries.extend(summary.map(|summary| (checkpoint.index, summary)));
        if self.summaries.len() > UNACKNOWLEDGED_MAX {
            // The first one stays, since it may be the acknowledged base of the next difference.
            self.summaries.remove(1);
        }

        self.newest = Some((checkpoint, substance));
        self.due = Mono::ZERO;
    }

    /// The report to send now, if any. It is due again after `retry`.
    pub(crate) fn take(&mut self, now: Mono, me: &NodeId, leader: Claim, retry: Duration) -> Option<RegionNews> {
        // A new leader, or the same one in a new term, may hold none of our reports. It gets a whole one at once.
        if self.to.as_ref() != Some(&leader) {
            self.to = Some(leader.clone());
            self.acknowledged = None;
            self.due = Mono::ZERO;
        }

        if self.due > now {
            return None;
        }
        let (checkpoint, _) = self.newest.as_ref()?;
        self.due = now + retry;

        let whole = self.summaries.back().map(|(_, summary)| summary);
        // Only an acknowledged summary can be a base: any later one may have been lost.
        let base = self.summaries.front().filter(|(index, _)| Some(*index) == self.acknowledged).zip(whole);
        let difference = base.map(|((_, base), whole)| between(base.as_str().as_bytes(), whole.as_str().as_bytes()));
        Some(RegionNews {
            to: leader.node,
            route: vec![me.clone()],
            checkpoint: checkpoint.clone(),
            changed: self.changed,
            next_ms: 0,
            summary: if base.is_none() { whole.cloned() } else { None },
            base: base.map(|((index, _), _)| *index),
            difference: difference.unwrap_or_default(),
        })
    }

    /// The top-level leader has answered.
    pub(crate) fn on_ack(&mut self, ack: &RegionNewsAck) {
        // The leader could not apply our difference, so the whole summary goes out at once.
        if ack.lacks_base {
            self.acknowledged = None;
            self.due = Mono::ZERO;
        } else if self.acknowledged.is_none_or(|acknowledged| acknowledged < ack.index) {
            self.acknowledged = Some(ack.index);
            // The newest acknowledged summary stays at the front, as the next base.
            while self.summaries.get(1).is_some_and(|(index, _)| *index <= ack.index) {
                self.summaries.pop_front();
            }
        }

        if self.newest.as_ref().is_some_and(|(newest, _)| Some(newest.index) == self.acknowledged) {
            self.due = Mono::NEVER;
        }
    }
}

/// The reports that the top-level leader has received.
#[derive(Debug, Default)]
pub(crate) struct Inbox(VecMap<RegionId, ReceivedNews>);

/// A region's latest report.
#[derive(Debug, Default)]
pub(crate) struct ReceivedNews {
    index: Index,
    pub changed: Index,
    pub observers: Option<u64>,
    /// Time within which the next report is due.
    pub next: Duration,
    pub summary: Option<Summary>,
    bases: VecDeque<(Index, Vec<u8>)>,
}

impl Inbox {
    /// Stores a report, and returns the acknowledgement.
    pub(crate) fn on_news(&mut self, news: &RegionNews) -> RegionNewsAck {
        let CheckpointRef { region, index, observers, .. } = news.checkpoint.clone();
        let received = self.0.entry(region.clone()).or_default();
        let base = received.bases.iter().find(|(index, _)| Some(*index) == news.base);
        let patched = base.and_then(|(_, base)| apply(base, &news.difference, VALUE_BYTES_MAX).ok());
        let lacks_base = news.base.is_some() && patched.is_none();
        let text = patched.or_else(|| news.summary.as_ref().map(|summary| summary.as_str().as_bytes().to_vec()));

        // A delayed report must not replace a newer one. The same index counts again, since the repeated report may
        // bring the whole summary after a difference that lacked its base.
        if received.index <= index {
            received.index = index;
            received.changed = news.changed;
            received.observers = observers;
            received.next = Duration::from_millis(news.next_ms);
            if let Some(text) = text.filter(|text| text.len() <= VALUE_BYTES_MAX) {
                // An invalid summary stays out of the estimates, but its text is kept: the sender will use it as a
                // base.
                let summary = serde_json::from_slice::<Summary>(&text).ok();
                received.summary = summary.filter(|summary| summary.region == region && summary.check().is_ok());
                received.bases.retain(|(base, _)| *base != index);
                received.bases.push_back((index, text));
                received.bases.drain(..received.bases.len().saturating_sub(BASES_MAX));
            }
        }
        RegionNewsAck { route: news.route.clone(), region, index, lacks_base, was_whole: news.summary.is_some() }
    }

    /// A region's latest report.
    pub(crate) fn of(&self, region: &RegionId) -> Option<&ReceivedNews> {
        self.0.get(region)
    }

    /// The newest summary of each region.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = &Summary> {
        self.0.values().filter_map(|received| received.summary.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::Term;
    use sensorctl_values::time::Wall;

    const RETRY: Duration = Duration::from_secs(3);

    fn commit(outbox: &mut Outbox, index: u64, body: &[u8]) -> Summary {
        let (region, index, hash) = (RegionId::new("eu").unwrap(), Index(index), Hash::of(body));
        let taken = Wall::from_millis(index.get());
        let summary = Summary { region: region.clone(), index, taken, parts: Vec::new(), omitted: 0 };
        let (taken_at, counts) = Default::default();
        let checkpoint = CheckpointRef { region, index, hash, taken_at, counts, observers: None };
        outbox.on_committed(checkpoint, (Some(hash), 0, None), Some(Value::of(&summary)), Duration::MAX);
        summary
    }

    fn take(outbox: &mut Outbox, now: Mono, term: u64) -> Option<RegionNews> {
        let (me, leader) = (NodeId::new("me").unwrap(), Claim { term: Term(term), node: NodeId::new("top").unwrap() });
        outbox.take(now, &me, leader, RETRY)
    }

    #[test]
    fn news_are_repeated_until_acknowledged_and_then_go_as_differences() {
        let (mut outbox, mut inbox) = (Outbox::default(), Inbox::default());
        commit(&mut outbox, 1, b"a");
        assert!(take(&mut outbox, Mono::ZERO, 1).is_some() && take(&mut outbox, Mono::ZERO, 1).is_none());
        let later = Mono::ZERO + RETRY;
        let again = take(&mut outbox, later, 1).unwrap();
        outbox.on_ack(&inbox.on_news(&again));
        assert_eq!(take(&mut outbox, later + RETRY, 1), None);

        commit(&mut outbox, 2, b"b");
        let newest = commit(&mut outbox, 3, b"b");
        let news = take(&mut outbox, later, 1).unwrap();
        assert_eq!((&news.summary, news.base, news.changed), (&None, Some(Index(1)), Index(2)));
        assert!(!inbox.on_news(&news).lacks_base);
        inbox.on_news(&again);
        assert_eq!(inbox.summaries().collect::<Vec<_>>(), [&newest], "older news change nothing");
    }

    #[test]
    fn a_leader_that_lacks_the_base_or_is_new_gets_the_whole_summary() {
        let mut outbox = Outbox::default();
        commit(&mut outbox, 1, b"a");
        let first = take(&mut outbox, Mono::ZERO, 1).unwrap();
        outbox.on_ack(&Inbox::default().on_news(&first));
        commit(&mut outbox, 2, b"b");
        let ack = Inbox::default().on_news(&take(&mut outbox, Mono::ZERO, 1).unwrap());
        assert!(ack.lacks_base);
        outbox.on_ack(&ack);
        let whole = take(&mut outbox, Mono::ZERO, 1).unwrap();
        assert!(whole.summary.is_some());
        outbox.on_ack(&Inbox::default().on_news(&whole));
        assert!(take(&mut outbox, Mono::ZERO, 2).unwrap().summary.is_some());
    }
}
