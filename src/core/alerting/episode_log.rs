//! Publishes the episodes that this gateway has found in `@missed`, for the evaluator and for its own disk (W12).
//!
//! Starts and ends form a log with rising ids. A record stays until a committed document has its id, or until a
//! minority has delivered its episode. So every table can be brought up to date from the document that it begins with.
//!
//! # Rule
//!
//! - **W12** `@missed` logs the starts and ends of episodes with increasing ids. The leader records the last id adopted
//!   from each gateway, and each alarm records its episode's id. A record stays until a committed document has its id,
//!   or a branch has delivered its ended episode. If an episode starts while an earlier episode's alarm rings, that
//!   alarm is sent again and loses its acknowledgement. It adopts the new start time only if all its receivers know the
//!   earlier start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;

use crate::alerting::downtime::UploadReport;
use crate::alerting::episode_list::EpisodeList;
use crate::alerting::finder::Finder;
use crate::alerting::{Fact, Inputs, Leadership};
use crate::data::alarm::about::{Cause, Observation};
use crate::data::alarm::episode::Episode;
use crate::data::state::entry::{VALUE_BYTES_MAX, Value};
use crate::data::system;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::{Mono, Now};

/// The part of an entry that the log may fill.
const LOG_BYTES_MAX: usize = VALUE_BYTES_MAX / 2;
/// The part that the log and the other ended episodes may fill together. The rest is for ongoing episodes.
const ENDED_BYTES_MAX: usize = VALUE_BYTES_MAX * 3 / 4;
/// Room for the names of an entry's fields.
const FRAME_BYTES: usize = 384;
/// Beyond this many episodes without room in the log, those of one subject are merged.
const UNMERGED_MAX: usize = 32;
/// Up to this many episodes, each change is stored with the reading that caused it. Beyond that it waits for a tick.
const STORED_AT_ONCE_MAX: usize = 32;
/// Open episodes are published again after this time, although only their values and ends have changed.
const REFRESHED_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct EpisodeLog {
    /// The records by their ids. The record of a start has its own id in `start`.
    records: BTreeMap<u64, Episode>,
    /// The highest id given out so far.
    last_id: u64,
    /// Ended episodes without room in the log.
    unlogged: Vec<Episode>,
    /// The episodes that this gateway's branch has delivered.
    pub delivered: BTreeSet<(u64, NodeId)>,
    /// The entry as it was last published.
    published: EpisodeList,
    published_at: Mono,
    /// Whether the disk has to get the entry at the next tick, and not only with the next readings.
    must_store: bool,
}

impl EpisodeLog {
    /// Restores what was listed before this start.
    pub(super) fn recall(&mut self, earlier: EpisodeList, finder: &mut Finder) {
        self.published = earlier.clone();
        self.records.extend(earlier.episodes.into_iter().chain(earlier.starts));
        self.last_id = self.records.keys().copied().chain(earlier.last).fold(self.last_id, u64::max);

        for episode in earlier.open {
            let mut known = self.records.values().chain(&self.unlogged);
            if !known.any(|known| known.since == episode.since && known.is_like(&episode)) {
                self.unlogged.push(episode);
            }
        }

        for episode in earlier.ongoing {
            finder.resume(episode);
        }
        for episode in earlier.late {
            finder.uploads.series.resume(episode);
        }
        finder.live.has_forgotten |= earlier.is_cut;
    }

    /// Drops the records that are done, and adds new ones.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, finder: &mut Finder) {
        let adopted = inputs.committed.backfilled.get(inputs.me()).copied().unwrap_or_default();
        self.records.retain(|id, _| *id > adopted);

        for episode in finder.ended.drain(..) {
            if self.unlogged.len() < UNMERGED_MAX {
                self.unlogged.push(episode);
            } else {
                episode.merge_into(&mut self.unlogged);
            }
        }
        if inputs.leadership == Leadership::None && !self.records.is_empty() {
            self.drop_delivered(inputs, finder);
        }

        // Move the unlogged episodes into the log, as far as they fit with the longest possible id.
        let mut budget =
            ByteBudget(LOG_BYTES_MAX.saturating_sub(Value::of(&Vec::from_iter(&self.records)).as_str().len()));
        let mut next_id = || {
            self.last_id = now.wall.as_millis().max(self.last_id.max(adopted).saturating_add(1));
            self.last_id
        };
        let fitting = self.unlogged.iter().take_while(|episode| budget.take(&(u64::MAX, episode))).count();
        self.records.extend(self.unlogged.drain(..fitting).map(|episode| (next_id(), episode)));

        // An episode that was reported as past fires once it has a current reading.
        for episode in finder.live.series.open.values_mut() {
            let has_fired = !episode.is_pending && episode.start.is_none() && episode.is_valid_after(now.wall);
            if has_fired && budget.take(&(u64::MAX, &*episode)) {
                let id = next_id();
                episode.start = Some(id);
                self.records.insert(id, Episode { valid: None, previous: None, ..episode.clone() });
            }
        }
    }

    /// Drops the ended episodes that a minority has delivered. The next leader would send them again.
    fn drop_delivered(&mut self, inputs: &Inputs<'_>, finder: &Finder) {
        let sent = inputs.replica.system_values::<EpisodeList>().flat_map(|(_, list)| list.sent);
        let mut done: BTreeSet<u64> = sent.filter(|(_, node)| node == inputs.me()).map(|(id, _)| id).collect();
        done.retain(|id| finder.live.series.open.values().all(|episode| episode.start != Some(*id)));

        self.records.retain(|id, episode| !done.contains(&episode.start.unwrap_or(*id)));
        self.unlogged.retain(|episode| episode.start.is_none_or(|id| !done.contains(&id)));
    }

    /// Publishes the change that readings have caused, so that it reaches the disk with them.
    pub(super) fn on_checked(&mut self, now: Mono, finder: &mut Finder, facts: &mut Vec<Fact>) {
        let count = self.records.len() + self.unlogged.len() + finder.live.series.open.len() + finder.ended.len();
        if std::mem::take(&mut finder.live.series.has_changed) && count <= STORED_AT_ONCE_MAX {
            self.publish(now, self.to_list(finder), facts);
        }
    }

    /// Publishes the entry if it is due.
    pub(super) fn refresh(&mut self, now: Mono, inputs: &Inputs<'_>, finder: &Finder, facts: &mut Vec<Fact>) {
        let entry = self.to_list(finder);
        let is_due = match inputs.entry(inputs.me(), system::MISSED) {
            None => entry != EpisodeList::default(),
            Some(_) if entry.outline() != self.published.outline() || entry.interrupts(&self.published) => true,
            Some(stored) => self.published_at + REFRESHED_AFTER <= now && stored.value != Value::of(&entry),
        };
        if is_due {
            self.publish(now, entry, facts);
        }

        if std::mem::take(&mut self.must_store) {
            facts.push(Fact::Store);
        }
    }

    fn publish(&mut self, now: Mono, entry: EpisodeList, facts: &mut Vec<Fact>) {
        let before = &self.published;
        // A new episode is urgent too: a checkpoint may store its readings, and nobody checks them after a crash.
        let has_more = entry.open.len() > before.open.len() || entry.ongoing.len() > before.ongoing.len();
        self.must_store |= entry.last != before.last || has_more || entry.interrupts(before);

        facts.push(Fact::Publish { channel: system::MISSED, value: Value::of(&entry) });
        self.published = entry;
        self.published_at = now;
    }

    /// What fits into the entry: first the log, then the ended episodes outside it, then the ongoing ones.
    fn to_list(&self, finder: &Finder) -> EpisodeList {
        let mut budget = ByteBudget(ENDED_BYTES_MAX);
        // A log that was restored from two entries may be too long for one.
        let log =
            self.records.iter().take_while(|record| budget.take(record)).map(|(id, episode)| (*id, episode.clone()));
        let (starts, episodes) = log.partition(|(id, episode)| episode.start == Some(*id));

        let mut unlisted = self.unlogged.iter().chain(finder.unlisted()).peekable();
        let open = std::iter::from_fn(|| unlisted.next_if(|episode| budget.take(episode)));
        let mut open: Vec<Episode> = open.cloned().collect();

        // The rest of the entry is available from here on. Ended episodes that did not fit are only counted.
        budget.0 += VALUE_BYTES_MAX - ENDED_BYTES_MAX - FRAME_BYTES;
        open.extend(budget.fill(overflow_summaries(unlisted.filter(|episode| episode.start.is_none())).values()));

        let live = &finder.live.series.open;
        let ongoing = budget.fill(live.values());
        let upload = &finder.uploads.downtime.report;
        EpisodeList {
            episodes,
            starts,
            last: (self.last_id > 0).then_some(self.last_id),
            open,
            is_cut: ongoing.len() < live.len(),
            ongoing,
            sent: budget.fill(self.delivered.iter().rev()).into_iter().collect(),
            upload: UploadReport { recovered: budget.fill(upload.recovered.iter()), ..*upload },
            late: budget.fill(finder.uploads.series.open.values().filter(|episode| !episode.about.is_member())),
        }
    }
}

/// One overflow episode for each rule, with the number of its episodes.
fn overflow_summaries<'a>(episodes: impl Iterator<Item = &'a Episode>) -> BTreeMap<&'a str, Episode> {
    let mut summaries = BTreeMap::new();
    for episode in episodes {
        let summary = summaries.entry(episode.rule.as_str()).or_insert_with(|| Episode {
            rule: episode.rule.clone(),
            since: episode.since,
            peak: Observation { cause: Some(Cause::Overflow), ..Observation::default() },
            ..Episode::default()
        });
        summary.since = summary.since.min(episode.since);
        summary.until = summary.until.max(episode.until);
        *summary.peak.value.get_or_insert(0.0) += episode.peak.alarm_count();
    }
    summaries
}

/// The bytes that are left for items of JSON arrays.
pub(crate) struct ByteBudget(pub usize);

impl ByteBudget {
    /// Reserves the room for an item, and returns whether it fits. After an item that does not fit, all further items
    /// are refused.
    pub(crate) fn take(&mut self, item: &impl Serialize) -> bool {
        let left = self.0.checked_sub(Value::of(item).as_str().len() + 1);
        self.0 = left.unwrap_or_default();
        left.is_some()
    }

    /// The first items that fit.
    pub(super) fn fill<'a, T: Clone + Serialize + 'a>(&mut self, items: impl Iterator<Item = &'a T>) -> Vec<T> {
        items.take_while(|item| self.take(item)).cloned().collect()
    }
}
