//! Finds the next time at which wanted channels have readings, without reading each block for each query.
//!
//! Most blocks of a chain have the same channels. The index remembers a hash of each block's names once it was read, and a
//! search matches the names of only one block for each hash. Nothing of this is stored.

use std::collections::BTreeMap;
use std::hash::Hasher as _;
use std::time::Duration;

use xxhash_rust::xxh3::Xxh3;

use crate::history::index::{Entry, Index};
use crate::history::{History, SeriesFilter, Unsealed};
use sensorctl_series::Kind;
use sensorctl_values::time::Wall;

/// The state of one query's search.
pub struct ChannelSearch<'a> {
    history: &'a History,
    wanted: SeriesFilter<'a>,
    /// For each hash of names, whether one of them is wanted.
    verdicts: BTreeMap<u64, bool>,
    /// For each set of the index, short blocks and long ones: the time before which it has nothing more.
    searched: [Wall; 2],
}

impl<'a> ChannelSearch<'a> {
    pub fn new(history: &'a History, wanted: SeriesFilter<'a>) -> Self {
        Self { history, wanted, verdicts: BTreeMap::new(), searched: [Wall::default(); 2] }
    }

    /// The first time in `from..until` that may have wanted samples, or rollups of deleted ones. `from` must not fall
    /// from call to call.
    pub fn next_time(&mut self, from: Wall, until: Wall, unsealed: &Unsealed) -> Option<Wall> {
        let mut end = unsealed.next_time(from).map_or(until, |time| time.min(until));

        // Long blocks are few, and what they have ends the search among the many short ones.
        for length in [1, 0] {
            let from = from.max(self.searched[length]);
            let mut after = None;
            while from < end
                && let Some(entry) = self.next_candidate(length, from, end, after.as_ref())
            {
                if self.has_wanted(entry) {
                    end = entry.from.max(from);
                }
                after = Some(entry);
            }
            self.searched[length] = from.max(end);
        }
        (end < until).then_some(end)
    }

    /// The next block in a set of the index that is not known to lack the wanted channels.
    fn next_candidate(&self, length: usize, from: Wall, to: Wall, after: Option<&Entry>) -> Option<Entry> {
        let index = self.history.index();
        let mut blocks = index.in_order_after(length, from, to, after);
        let candidate = blocks.find(|entry| self.verdict(entry) != Some(false) && has_readings(&index, entry));
        candidate.copied()
    }

    fn verdict(&self, entry: &Entry) -> Option<bool> {
        self.verdicts.get(&entry.names?).copied()
    }

    /// A block that cannot be read counts as wanted, so that the query treats it as it does any such block.
    fn has_wanted(&mut self, entry: Entry) -> bool {
        if let Some(verdict) = self.verdict(&entry) {
            return verdict;
        }
        let Some(payload) = self.history.load(entry).and_then(|block| block.payload) else { return true };
        let mut hasher = Xxh3::new();
        if sensorctl_series::hash_names(&payload, &mut hasher).is_err() {
            return true;
        }

        let names = hasher.finish();
        self.history.index().set_names(&entry, names);
        *self
            .verdicts
            .entry(names)
            .or_insert_with(|| sensorctl_series::has_channel(&payload, self.wanted).unwrap_or(true))
    }
}

/// Whether a query for readings uses this block: its samples, or its rollups in the place of samples that are gone.
fn has_readings(index: &Index, entry: &Entry) -> bool {
    let end = entry.to + Duration::from_millis(1);
    entry.payload.is_some() && (entry.kind == Kind::Raw || index.first_gone(Kind::Raw, entry.from, end).is_some())
}
