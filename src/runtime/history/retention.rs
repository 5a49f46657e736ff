//! Makes room in a full history. Blocks with readings that a rule retains have files of their own, which go last. So do
//! the blocks of a gateway that has gone offline before it made their rollups, and blocks that may correct readings
//! which are still stored. Copies for other regions go first.
//!
//! A running gateway deletes its own blocks only once they have rollups, and exceeds the size limit meanwhile.

use std::collections::BTreeMap;
use std::io;

use tracing::{info, warn};

use crate::history::index::{Class, Entry};
use crate::history::{History, payloads, pruned};
use sensorctl_core::interface::keeping::Block;
use sensorctl_series::{Kind, Source};

/// The newest retained blocks, from which their growth is estimated.
const SAMPLED_BLOCKS: usize = 200;
/// Minimum time that the sampled blocks must cover to estimate growth.
const SAMPLED_MS_MIN: u64 = 30 * 60_000;
/// How far a history may exceed its limit while it waits for a rollup: several of the largest seals.
const EXCESS_BYTES_MAX: u64 = 32 << 20;
/// The last blocks of another gateway's chain wait for their rollups up to the size limit divided by this.
const LAST_BLOCKS_DIVISOR: u64 = 16;

impl History {
    /// From now on, deletions wait for rollups. The caller must make one whenever [`Self::needs_rollup`] is true.
    pub fn await_rollups(&self) {
        self.index().awaits_rollups = true;
    }

    /// True if a deletion waits for a rollup.
    pub fn needs_rollup(&self) -> bool {
        self.index().postponed_file.is_some()
    }

    /// Postpones the deletion of a file if a rollup needs its blocks. Returns true if so.
    fn postpone(&self, file: u32, is_rollup_running: bool) -> bool {
        let mut index = self.index();
        let must_wait = index.awaits_rollups && (is_rollup_running || index.missing_rollup(&self.0.me, file).is_some());
        if !must_wait {
            return false;
        }

        if index.bytes_within(self.0.size_max) > self.0.size_max.saturating_add(EXCESS_BYTES_MAX) {
            warn!(file = payloads(file), "the history is far over its limit: deleted readings may lack summaries");
            return false;
        }
        index.postponed_file = Some(file);
        true
    }

    /// Deletes files of payloads until the history is within its limit.
    pub(super) fn make_room(&self) -> io::Result<()> {
        // A rollup holds this lock while it reads blocks, which must not vanish meanwhile.
        let rollups = self.0.due.try_lock();
        self.index().postponed_file = None;

        while self.index().bytes_within(self.0.size_max) > self.0.size_max {
            let Some(file) = self.next_to_delete()? else { break };
            if self.postpone(file, rollups.is_none()) {
                break;
            }

            self.note_deletion(file);
            self.index().remove_file(file);
            info!(file = payloads(file), "the history is full: its oldest readings are deleted");
            // If the deletion fails, the next start finds the file again.
            if let Err(error) = pruned::record(&self.0.folder, [file]).and(self.0.folder.remove(&payloads(file))) {
                warn!(file = payloads(file), err = %error, "cannot be deleted");
            }
        }
        Ok(())
    }

    /// True if something was deleted since the last call.
    pub fn take_has_deleted(&self) -> bool {
        std::mem::take(&mut self.index().has_deleted)
    }

    /// Chooses a file, and moves the blocks out of it that must outlast it.
    fn next_to_delete(&self) -> io::Result<Option<u32>> {
        if let Some(file) = self.index().closed_files(Class::Guest).first() {
            return Ok(Some(*file));
        }

        let expendable = self.index().most_expendable(self.0.size_max);
        let closed = self.index().closed_files(Class::Retained);
        if self.0.profiles.read().is_none() {
            return Ok(expendable.or(closed.first().copied()));
        }

        let files = self.index().raw_by_file();
        let entries = |file: u32| files.get(&file).into_iter().flatten();
        let protected = |file| entries(file).rev().filter(|entry| self.is_protected(entry));
        let newest = |file| entries(file).map(|entry| entry.to).max();

        // Once its retention expires, a retained file is deleted in order with the other samples.
        let oldest = self.index().closed_files(Class::Of(Kind::Raw)).first().copied();
        let mut older =
            closed.iter().copied().filter(|file| oldest.is_none_or(|oldest| newest(*file) <= newest(oldest)));
        if let Some(expired) = older.find(|file| protected(*file).next().is_none()) {
            return Ok(Some(expired));
        }

        if let Some(file) = expendable {
            let blocks: Vec<Block> = protected(file).filter_map(|entry| self.load(*entry)).collect();
            self.write_classified(blocks.iter().map(|block| (Class::Retained, block)).collect(), &|_| false)?;
        }
        Ok(expendable.or(closed.first().copied()))
    }

    /// True if a block of samples must outlast its file.
    fn is_protected(&self, entry: &Entry) -> bool {
        // Blocks that were restored or fetched lie in the order of their chains, so older ones may be in newer files.
        self.awaits_owner(entry) || self.index().may_correct_stored(entry) || self.has_retained(entry)
    }

    /// True for the last samples of another gateway, which has made no rollups of them yet. No other gateway can make
    /// those. Earlier samples without rollups are a backlog, such as an import, that is too large to be moved.
    fn awaits_owner(&self, entry: &Entry) -> bool {
        let index = self.index();
        *index.node_of(entry.key.0) != self.0.me.node
            && index.is_among_last(entry, self.0.size_max / LAST_BLOCKS_DIVISOR)
            && !index.has_rollups(entry, |_| true)
    }

    fn has_retained(&self, entry: &Entry) -> bool {
        self.longest_keep_ms().is_some() && self.load(*entry).is_some_and(|block| self.is_retained(&block))
    }

    /// Records the loss if a file that is about to be deleted has readings that a rule retains.
    fn note_deletion(&self, file: u32) {
        let entries: Vec<Entry> = self.index().retained().filter(|entry| entry.file() == Some(file)).copied().collect();
        if entries.iter().any(|entry| self.has_retained(entry)) {
            warn!("the history is too small for what the rules keep; raise history.size_max");
            self.record_retained_deleted();
        }
    }

    /// The longest period for which any rule retains readings.
    pub(super) fn longest_keep_ms(&self) -> Option<u64> {
        let profiles = self.0.profiles.read();
        profiles.as_ref()?.0.get().longest_keep_ms()
    }

    /// True if a rule has a retention period for this channel.
    pub(super) fn retains(&self, (node, channel): &Source) -> bool {
        let profiles = self.0.profiles.read();
        profiles.as_ref().is_some_and(|(rules, region)| rules.get().keep_ms(region, node, channel).is_some())
    }

    /// True if a rule still retains readings of this block.
    pub(super) fn is_retained(&self, block: &Block) -> bool {
        self.keep_ms(block)
            .is_some_and(|keep| self.now().as_millis().saturating_sub(block.header.to.as_millis()) <= keep)
    }

    /// The longest retention of the channels in a block.
    fn keep_ms(&self, block: &Block) -> Option<u64> {
        if block.header.kind != Kind::Raw || self.longest_keep_ms().is_none() {
            return None;
        }

        let (rules, region) = self.0.profiles.read().clone()?;
        let rules = rules.get();
        let mut longest = None;
        // Only the names are read.
        let _ = sensorctl_series::unpack(block.payload.as_deref()?, |node, channel| {
            longest = longest.max(rules.keep_ms(&region, node, channel));
            false
        });
        longest
    }

    /// Projected size of the retained readings at the recent rate; `None` if there are none yet.
    pub fn retention_bytes(&self) -> Option<u64> {
        let bytes = |entry: &Entry| u64::from(entry.line.length + entry.payload.map_or(0, |(_, extent)| extent.length));
        let mut retained: Vec<Entry> = self.index().retained().copied().collect();
        retained.sort_unstable_by_key(|entry| entry.to);

        let mut by_period = BTreeMap::<u64, Vec<&Entry>>::new();
        for entry in retained.iter().rev().take(SAMPLED_BLOCKS) {
            if let Some(keep) = self.load(*entry).and_then(|block| self.keep_ms(&block)) {
                by_period.entry(keep).or_default().push(entry);
            }
        }

        let projected = by_period.iter().filter_map(|(keep, entries)| {
            let length = entries[0].to.millis_after(entries.iter().map(|entry| entry.from).min()?).unsigned_abs();
            let sampled: u64 = entries.iter().copied().map(bytes).sum();
            (length >= SAMPLED_MS_MIN).then(|| sampled as f64 * *keep as f64 / length as f64)
        });
        (!by_period.is_empty()).then(|| (projected.sum::<f64>() as u64).max(retained.iter().map(bytes).sum()))
    }
}
