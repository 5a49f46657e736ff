//! In-memory index of blocks and their locations, so that a lookup by time needs no disk read.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use crate::history::damage::Damage;
use crate::history::headers::{Extent, Line};
use crate::history::written::Written;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_series::{Due, Header, Kind, Mark};
use sensorctl_values::id::{ChainId, Hash, NodeId};
use sensorctl_values::time::Wall;

/// The number that the index has given to a block's chain, and the block's number in that chain.
pub(crate) type BlockKey = (u32, u64);

/// A block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub key: BlockKey,
    pub id: Hash,
    /// Its line in the file of headers.
    pub line: Extent,
    /// File and location of its payload, while that is stored.
    pub payload: Option<(u32, Extent)>,
    /// Payload checksum, set once the hash is verified. Hashing would dominate the time of a short query.
    pub sum: Option<u64>,
    /// A hash of the names of its channels, set once a search has read them.
    pub names: Option<u64>,
    pub from: Wall,
    pub to: Wall,
    pub kind: Kind,
    /// False for rollups without tallies, which 0.1.0 computed.
    pub is_current: bool,
    /// True if its payload was last written to a file for retained samples.
    pub is_retained: bool,
    /// True for a copy of a block of another region.
    pub is_guest: bool,
    /// True if it came with its payload.
    had_payload: bool,
    count: u64,
}

impl Entry {
    pub(super) fn is_gone(&self, kind: Kind) -> bool {
        self.kind == kind && self.payload.is_none()
    }

    /// The number of the file that has its payload.
    pub(super) fn file(&self) -> Option<u32> {
        self.payload.map(|(file, _)| file)
    }

    fn mark(&self) -> Mark {
        Mark { number: self.key.1, kind: self.kind, from: self.from, to: self.to, count: self.count }
    }

    pub(super) fn new(line: &Line, extent: Extent) -> Self {
        let header @ &Header { number, kind, from, to, count, .. } = &line.block.header;
        let is_current = kind == Kind::Raw || line.has_tallies;
        let payload = line.extent();
        Self {
            key: (0, number),
            id: header.id(),
            line: extent,
            payload,
            sum: None,
            names: None,
            from,
            to,
            kind,
            is_current,
            is_retained: line.is_retained,
            is_guest: line.is_guest,
            had_payload: payload.is_some(),
            count,
        }
    }
}

/// What the payloads of one file have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Of(Kind),
    /// Samples that a rule retains.
    Retained,
    /// Blocks of any kind that the hub keeps for sites. They only use the room that its own region leaves.
    Guest,
}

/// A file of payloads of one class. The class is irrelevant while it is empty.
#[derive(Clone, Copy, Debug, Default)]
struct PayloadFile {
    bytes: u64,
    class: Option<Class>,
    /// The latest time in it.
    to: Wall,
}

const DAY_MS: u64 = 24 * 3_600_000;
/// The size limit divided by this is the most that headers count for.
pub const HEADERS_DIVISOR: u64 = 4;

/// Shares of the size limit: minute and hour rollups outlast their samples.
const SHARES: [(Kind, f64); 3] = [(Kind::Raw, 0.6), (Kind::Minute, 0.3), (Kind::Hour, HOUR_SHARE)];
const HOUR_SHARE: f64 = 0.1;

#[derive(Debug, Default)]
pub(super) struct Index {
    /// Chains, numbered in order of appearance because their names are long.
    chains: Vec<ChainId>,
    /// The latest incarnation in each chain. Of two stores of one gateway, the newer has the later incarnation.
    incarnations: Vec<Hlc>,
    blocks: BTreeMap<BlockKey, Entry>,
    /// Blocks by start time, in two sets: those that span at most a day, and longer ones.
    by_time: [BTreeSet<(Wall, BlockKey)>; 2],
    /// The longest block duration in each set of `by_time`, in milliseconds.
    longest: [u64; 2],
    files: BTreeMap<u32, PayloadFile>,
    /// Length of the file of headers.
    pub headers: u64,
    /// The part of `headers` that is about guests.
    guest_headers: u64,
    /// Whether a file was deleted since this flag was last taken.
    pub has_deleted: bool,
    /// Whether own blocks are deleted only after their rollups are stored.
    pub awaits_rollups: bool,
    /// The file that is deleted as soon as its blocks have rollups.
    pub postponed_file: Option<u32>,
    /// When readings were last deleted that a rule still retained.
    pub retained_deleted_at: Option<Wall>,
    /// The deleted blocks that left no summaries. `None` if they must be found again.
    pub unsummarized: Option<Vec<Entry>>,
    pub written: Written,
    pub damage: BTreeMap<BlockKey, Damage>,
}

impl Index {
    /// Adds a payload file or updates its length.
    pub(crate) fn set_file(&mut self, number: u32, bytes: u64, class: Option<Class>) {
        let file = self.files.entry(number).or_default();
        file.bytes = bytes;
        file.class = class;
    }

    /// Adds a block. Its payload counts only if the payload file exists.
    pub(super) fn insert(&mut self, line: &Line, extent: Extent) {
        let mut entry = Entry::new(line, extent);
        if !self.register_payload(&entry) {
            entry.payload = None;
        }
        if line.is_guest {
            self.guest_headers += u64::from(extent.length);
        }
        entry.key.0 = self.register_chain(&line.block.header, line.block.covers.incarnation);

        self.damage.remove(&entry.key);
        if let Some(old) = self.blocks.insert(entry.key, entry) {
            for blocks in &mut self.by_time {
                blocks.remove(&(old.from, old.key));
            }
        }

        let length = entry.to.as_millis().saturating_sub(entry.from.as_millis());
        let class = usize::from(length > DAY_MS);
        self.by_time[class].insert((entry.from, entry.key));
        self.longest[class] = self.longest[class].max(length);

        if entry.kind != Kind::Raw && entry.payload.is_none() {
            self.hide_repeats(class, &entry);
        }
        self.unsummarized = None;
    }

    /// Notes a block's time and class in its payload file. Returns false if no file contains the whole payload.
    fn register_payload(&mut self, entry: &Entry) -> bool {
        let Some((number, extent)) = entry.payload else { return false };
        let Some(file) = self.files.get_mut(&number) else { return false };
        if extent.at + u64::from(extent.length) > file.bytes {
            return false;
        }

        file.to = file.to.max(entry.to);
        file.class = Some(match (entry.is_guest, entry.is_retained) {
            (true, _) => Class::Guest,
            (false, true) => Class::Retained,
            (false, false) => Class::Of(entry.kind),
        });
        true
    }

    /// Notes the chain of a block and its latest incarnation. Returns the chain's number.
    fn register_chain(&mut self, header: &Header, incarnation: Hlc) -> u32 {
        let known = self.chains.iter().position(|chain| chain.node == header.node && chain.store == header.store);
        let chain = known.unwrap_or_else(|| {
            self.chains.push(ChainId { node: header.node.clone(), store: header.store });
            self.chains.len() - 1
        });

        self.incarnations.resize(self.chains.len(), Hlc::default());
        self.incarnations[chain] = self.incarnations[chain].max(incarnation);
        chain as u32
    }

    /// Leaves earlier deleted rollups of the same time out of all searches by time: the newest one says all that they
    /// do. A full history of version 0.1.1 made thousands of them.
    fn hide_repeats(&mut self, length: usize, newest: &Entry) {
        let earlier = (newest.from, (newest.key.0, 0))..(newest.from, newest.key);
        let repeats = self.by_time[length].extract_if(earlier, |(_, key)| {
            let entry = &self.blocks[key];
            entry.is_gone(newest.kind) && entry.to == newest.to && entry.is_current <= newest.is_current
        });
        // The iterator removes only what it yields.
        repeats.for_each(drop);
    }

    /// Notes the block before this one as damaged if its header is missing.
    pub(crate) fn find_hole_before(&mut self, header: &Header) {
        let chain = ChainId { node: header.node.clone(), store: header.store };
        if header.number <= 1 {
            return;
        }
        let Some(next) = self.get(&chain, header.number) else { return };
        let key = (next.key.0, header.number - 1);
        if !self.blocks.contains_key(&key) {
            let before = self.blocks.range((key.0, 0)..key).next_back().map(|(_, entry)| entry);
            let time = before
                .map_or((Wall::default(), next.to), |before| (before.from.min(next.from), before.to.max(next.to)));
            self.damage.entry(key).or_insert_with(|| Damage::new(chain, key.1, header.parent, time));
        }
    }

    /// The blocks whose predecessor is missing.
    pub(crate) fn after_holes(&self) -> Vec<Entry> {
        let after_holes = self.blocks.values().filter(|entry| {
            let (chain, number) = entry.key;
            number > 1 && !self.blocks.contains_key(&(chain, number - 1))
        });
        after_holes.copied().collect()
    }

    /// The block that follows `key`, or the first block if `key` is `None`.
    pub(crate) fn next_after(&self, key: Option<BlockKey>) -> Option<Entry> {
        let first = key.map_or((0, 0), |(chain, number)| (chain, number + 1));
        self.blocks.range(first..).next().map(|(_, entry)| *entry)
    }

    pub(crate) fn incarnation_of(&self, entry: &Entry) -> Hlc {
        self.incarnations[entry.key.0 as usize]
    }

    /// The gateway of the chain with this number.
    pub(crate) fn node_of(&self, chain: u32) -> &NodeId {
        &self.chains[chain as usize].node
    }

    /// The blocks of a chain that determine which rollups are due. A rollup counts as done even after it is deleted.
    /// Damaged minute rollups, and those in an outdated format, are recomputed while their samples are stored.
    pub(crate) fn current_marks(&self, owner: &ChainId) -> Vec<Mark> {
        let counting = self.blocks_of(owner).filter(|entry| match entry.kind {
            Kind::Raw => entry.payload.is_some(),
            Kind::Minute => {
                let is_usable = entry.is_current && !self.damage.contains_key(&entry.key);
                is_usable
                    || self.overlapping(entry.from, entry.to, Some(owner)).any(|(_, other)| other.is_gone(Kind::Raw))
            }
            Kind::Hour => true,
        });
        counting.map(|entry| entry.mark()).collect()
    }

    /// All blocks of a chain, unordered.
    fn blocks_of(&self, chain: &ChainId) -> impl Iterator<Item = Entry> {
        self.overlapping(Wall::default(), Wall::from_millis(u64::MAX), Some(chain)).map(|(_, entry)| entry)
    }

    /// The other chains in a gateway's name: those of its former stores, and corrections that others have made.
    pub(super) fn former_chains(&self, owner: &ChainId) -> Vec<ChainId> {
        self.chains.iter().filter(|chain| chain.node == owner.node && *chain != owner).cloned().collect()
    }

    /// The first rollup that a gateway's blocks in this file lack, even if its day or month is not over.
    pub(super) fn missing_rollup(&self, owner: &ChainId, file: u32) -> Option<Due> {
        if let Some(own) = self.missing_rollups(owner, file).first() {
            return Some(*own);
        }

        let former = self.former_chains(owner);
        former.iter().flat_map(|chain| self.missing_rollups(chain, file)).find(|due| !self.has_rollup(owner, due))
    }

    /// True if one block of this chain covers the whole of a due rollup.
    fn has_rollup(&self, chain: &ChainId, due: &Due) -> bool {
        self.overlapping(due.from, due.to, Some(chain)).any(|(_, entry)| {
            entry.kind == due.kind && entry.from <= due.from && due.to.as_millis() - 1 <= entry.to.as_millis()
        })
    }

    /// The rollups that a chain lacks for its blocks in this file.
    fn missing_rollups(&self, chain: &ChainId, file: u32) -> Vec<Due> {
        let (kind, rollup) = match self.files.get(&file).and_then(|file| file.class) {
            Some(Class::Retained | Class::Of(Kind::Raw)) => (Kind::Raw, Kind::Minute),
            Some(Class::Of(Kind::Minute)) => (Kind::Minute, Kind::Hour),
            Some(Class::Of(Kind::Hour) | Class::Guest) | None => return Vec::new(),
        };
        let due_in = |is_selected: &dyn Fn(u32) -> bool| {
            let relevant = self.blocks_of(chain).filter(|entry| {
                let is_input = entry.kind == kind && entry.file().is_some_and(is_selected);
                is_input || entry.kind == rollup
            });
            let marks: Vec<_> = relevant.map(|entry| entry.mark()).collect();
            sensorctl_series::all_due(&marks, Wall::from_millis(u64::MAX)).into_iter().filter(|due| due.kind == rollup)
        };

        let needed: Vec<Due> = due_in(&|number| number == file).collect();
        if needed.is_empty() {
            return needed;
        }

        // The blocks of all files determine how much fits into one rollup.
        due_in(&|_| true).filter(|due| needed.iter().any(|part| part.from < due.to && due.from < part.to)).collect()
    }

    /// True if rollups that `counts` accepts cover all the samples of a block. They follow it in its chain, or are in
    /// the chain of a later store of its gateway.
    pub(super) fn has_rollups(&self, samples: &Entry, counts: impl Fn(&Entry) -> bool) -> bool {
        let end = Wall::from_millis(samples.to.as_millis().saturating_add(1));
        let all = self.overlapping(samples.from, end, None).map(|(_, entry)| entry);
        let mut rollups: Vec<Entry> =
            all.filter(|entry| entry.kind != Kind::Raw && self.follows(entry, samples) && counts(entry)).collect();
        rollups.sort_unstable_by_key(|rollup| rollup.from);

        let mut next = samples.from;
        for rollup in rollups {
            if rollup.from <= next {
                next = next.max(Wall::from_millis(rollup.to.as_millis().saturating_add(1)));
            }
        }
        next >= end
    }

    /// True if `later` comes after `earlier` in one chain, or is in the chain of a later store of the same gateway.
    fn follows(&self, later: &Entry, earlier: &Entry) -> bool {
        if later.key.0 == earlier.key.0 {
            return later.key > earlier.key;
        }
        self.node_of(later.key.0) == self.node_of(earlier.key.0)
            && self.incarnation_of(later) > self.incarnation_of(earlier)
    }

    /// True if the stored payloads that follow a block in its chain take at most these bytes.
    pub(super) fn is_among_last(&self, entry: &Entry, bytes_max: u64) -> bool {
        let later = self.blocks.range((entry.key.0, entry.key.1 + 1)..(entry.key.0 + 1, 0));
        let mut lengths = later.filter_map(|(_, block)| block.payload).map(|(_, extent)| u64::from(extent.length));
        lengths.try_fold(bytes_max, u64::checked_sub).is_some()
    }

    /// The region's blocks of a kind whose payloads were deleted to make room.
    pub(super) fn deleted(&self, kind: Kind) -> impl Iterator<Item = &Entry> {
        self.blocks.values().filter(move |entry| entry.kind == kind && !entry.is_guest && self.is_deleted(entry))
    }

    pub(super) fn is_deleted(&self, entry: &Entry) -> bool {
        entry.payload.is_none() && !self.damage.contains_key(&entry.key)
    }

    /// The guests of which blocks were deleted to make room.
    pub(super) fn pruned_guests(&self) -> BTreeSet<NodeId> {
        let pruned = self.blocks.values().filter(|entry| entry.is_guest && entry.had_payload && self.is_deleted(entry));
        pruned.map(|entry| self.node_of(entry.key.0).clone()).collect()
    }

    /// For each former store of a gateway, the time of its last sample in a block.
    pub(super) fn ends_of_former_stores(&self, owner: &ChainId) -> Vec<Wall> {
        let former = self.former_chains(owner);
        let samples = former.iter().map(|chain| self.blocks_of(chain).filter(|entry| entry.kind == Kind::Raw));
        samples.filter_map(|blocks| blocks.map(|entry| entry.to).max()).collect()
    }

    /// True if an earlier block of the same chain has samples of this block's time in another file that may be deleted.
    /// This block may correct those.
    pub(super) fn may_correct_stored(&self, samples: &Entry) -> bool {
        let chain = &self.chains[samples.key.0 as usize];
        let mut same_time = self.overlapping(samples.from, samples.to + Duration::from_millis(1), Some(chain));
        same_time.any(|(key, other)| {
            key < samples.key && other.file() != samples.file() && self.is_in_class(&other, Class::Of(Kind::Raw))
        })
    }

    /// True if the block's payload is in a file of this class.
    fn is_in_class(&self, entry: &Entry, class: Class) -> bool {
        entry.file().and_then(|file| self.files.get(&file)).is_some_and(|file| file.class == Some(class))
    }

    /// The earliest block of a kind within this time whose payload is gone.
    pub(crate) fn first_gone(&self, kind: Kind, from: Wall, to: Wall) -> Option<Entry> {
        let first =
            |length| self.in_order(length, from, to, |_| true).find(|entry| entry.is_gone(kind) && !entry.is_guest);
        [0, 1].into_iter().filter_map(first).min_by_key(|entry| entry.from).copied()
    }

    pub(crate) fn has_file(&self, number: u32) -> bool {
        self.files.contains_key(&number)
    }

    pub(super) fn get(&self, chain: &ChainId, number: u64) -> Option<Entry> {
        let chain = self.chains.iter().position(|existing| existing == chain)?;
        self.blocks.get(&(chain as u32, number)).copied()
    }

    /// Records the checksum of a verified payload.
    pub(crate) fn set_sum(&mut self, chain: &ChainId, number: u64, sum: u64) {
        let chain = self.chains.iter().position(|existing| existing == chain);
        if let Some(entry) = chain.and_then(|chain| self.blocks.get_mut(&(chain as u32, number))) {
            entry.sum = Some(sum);
        }
    }

    /// Records the hash of a block's channel names.
    pub(super) fn set_names(&mut self, read: &Entry, names: u64) {
        if let Some(entry) = self.blocks.get_mut(&read.key).filter(|entry| entry.id == read.id) {
            entry.names = Some(names);
        }
    }

    /// Marks a block that could not be read at this entry. Returns false if it is already marked or the entry is
    /// outdated.
    pub(crate) fn mark_damaged(&mut self, read: &Entry) -> bool {
        let Some(entry) = self.blocks.get_mut(&read.key) else { return false };
        let has_lost_payload = read.payload.is_some() && entry.payload.is_none();
        if entry.line != read.line || has_lost_payload {
            return false;
        }

        entry.payload = None;
        if self.damage.contains_key(&entry.key) {
            return false;
        }

        let damage =
            Damage::new(self.chains[entry.key.0 as usize].clone(), entry.key.1, entry.id, (entry.from, entry.to));
        self.damage.insert(entry.key, damage);
        true
    }

    /// All blocks that overlap `from..to`, with their chain and number, unordered. `owner` restricts them to one chain.
    pub(super) fn overlapping(
        &self,
        from: Wall,
        to: Wall,
        owner: Option<&ChainId>,
    ) -> impl Iterator<Item = (BlockKey, Entry)> {
        let owner = owner.map(|owner| self.chains.iter().position(|chain| chain == owner));
        let is_selected = move |chain: u32| owner.is_none_or(|owner| owner == Some(chain as usize));
        let all = [0, 1].into_iter().flat_map(move |class| self.in_order(class, from, to, is_selected));
        all.map(|entry| (entry.key, *entry))
    }

    fn in_order(
        &self,
        length: usize,
        from: Wall,
        to: Wall,
        is_selected: impl Fn(u32) -> bool,
    ) -> impl Iterator<Item = &Entry> {
        self.in_order_after(length, from, to, None).filter(move |entry| is_selected(entry.key.0))
    }

    /// The blocks of one set of `by_time` that overlap `from..to` and follow `after`, in order.
    pub(super) fn in_order_after(
        &self,
        length: usize,
        from: Wall,
        to: Wall,
        after: Option<&Entry>,
    ) -> impl Iterator<Item = &Entry> + use<'_> {
        let first = Wall::from_millis(from.as_millis().saturating_sub(self.longest[length]));
        let start = after.map_or(Bound::Included((first, (0, 0))), |entry| Bound::Excluded((entry.from, entry.key)));
        let keys = self.by_time[length].range((start, Bound::Unbounded)).take_while(move |(begin, _)| *begin < to);
        keys.map(|(_, key)| &self.blocks[key]).filter(move |entry| entry.to >= from)
    }

    /// The first time at or after `from` that a block covers.
    pub(super) fn next_time(&self, from: Wall) -> Option<Wall> {
        let first = |class| self.in_order(class, from, Wall::from_millis(u64::MAX), |_| true).next();
        [0, 1].into_iter().filter_map(first).map(|entry| entry.from.max(from)).min()
    }

    /// The blocks with samples in `from..to`, ordered by number.
    pub(super) fn between(&self, from: Wall, to: Wall, owner: Option<&ChainId>) -> Vec<Entry> {
        let all = self.overlapping(from, to, owner);
        let mut found: Vec<_> = all.filter(|(_, entry)| entry.kind == Kind::Raw && entry.payload.is_some()).collect();
        found.sort_by_key(|((chain, number), _)| (*number, *chain));
        found.into_iter().map(|(_, entry)| entry).collect()
    }

    /// The blocks of a chain whose payloads are stored.
    pub(super) fn marks(&self, owner: &ChainId) -> Vec<Mark> {
        self.blocks_of(owner).filter(|entry| entry.payload.is_some()).map(|entry| entry.mark()).collect()
    }

    /// The end of a prefix of `from..to` that holds about `samples_max` samples. The prefix ends at a block's start, so
    /// its last block may exceed the limit.
    pub(super) fn part(&self, from: Wall, to: Wall, samples_max: u64) -> Wall {
        let mut found = self.between(from, to, None);
        found.sort_by_key(|entry| entry.from);
        let mut samples = 0;
        for entry in found {
            if samples >= samples_max && entry.from > from {
                return entry.from;
            }
            samples += entry.count;
        }
        to
    }

    /// The time since which no samples or rollups of this kind were deleted.
    pub(super) fn earliest(&self, kind: Kind) -> Option<Wall> {
        let deleted = self.deleted(kind);
        let after =
            deleted.map(|entry| Wall::from_millis(entry.to.as_millis().saturating_add(1))).max().unwrap_or_default();

        let existing =
            self.blocks.values().filter(|entry| entry.kind == kind && entry.payload.is_some() && !entry.is_guest);
        let later = existing.clone().filter(|entry| entry.to >= after).map(|entry| entry.from.max(after)).min();
        later.or((existing.count() > 0).then_some(after))
    }

    /// Bytes of all payloads and headers.
    pub(super) fn bytes(&self) -> u64 {
        self.headers + self.files.values().map(|file| file.bytes).sum::<u64>()
    }

    /// The bytes that count against a size limit. Headers are never deleted, so they count for a quarter of it at most.
    /// What cannot be deleted of guests does not count: their headers, and their active file.
    pub(super) fn bytes_within(&self, size_max: u64) -> u64 {
        let own_headers = self.headers.saturating_sub(self.guest_headers);
        let active = self.of_class(Class::Guest).next_back().map_or(0, |(_, file)| file.bytes);
        self.bytes() - self.headers - active + own_headers.min(size_max / HEADERS_DIVISOR)
    }

    /// File and offset for the next payload of this class, with files limited to `bytes_max`.
    pub(super) fn room(&self, class: Class, bytes_max: u64) -> (u32, u64) {
        let newest = self.of_class(class).next_back().filter(|(_, file)| file.bytes < bytes_max);
        let fresh = self.files.last_key_value().map_or(1, |(number, _)| number + 1);
        newest.map_or((fresh, 0), |(number, file)| (number, file.bytes))
    }

    fn of_class(&self, class: Class) -> impl DoubleEndedIterator<Item = (u32, &PayloadFile)> {
        let these = self.files.iter().filter(move |(_, file)| file.class.unwrap_or(Class::Of(Kind::Raw)) == class);
        these.map(|(number, file)| (*number, file))
    }

    /// The files of a class except the active one, in ascending order of their newest time.
    pub(crate) fn closed_files(&self, class: Class) -> Vec<u32> {
        let mut files: Vec<_> = self.of_class(class).rev().skip(1).map(|(number, file)| (file.to, number)).collect();
        files.sort_unstable();
        files.into_iter().map(|(_, number)| number).collect()
    }

    /// The oldest closed file of the kind that exceeds its share most. Hour rollups within their share outlast even
    /// retained samples, of which they are the last trace.
    pub(crate) fn most_expendable(&self, size_max: u64) -> Option<u32> {
        let bytes = |kind| self.of_class(Class::Of(kind)).map(|(_, file)| file.bytes).sum::<u64>();
        let mut kinds = SHARES.map(|(kind, share)| (bytes(kind) as f64 / share, kind)).to_vec();

        let are_hours_within_share = bytes(Kind::Hour) as f64 <= size_max as f64 * HOUR_SHARE;
        if are_hours_within_share && !self.closed_files(Class::Retained).is_empty() {
            kinds.retain(|(_, kind)| *kind != Kind::Hour);
        }

        kinds.sort_by(|a, b| b.0.total_cmp(&a.0));
        kinds.iter().find_map(|(_, kind)| self.closed_files(Class::Of(*kind)).first().copied())
    }

    /// The blocks of samples in each file.
    pub(crate) fn raw_by_file(&self) -> BTreeMap<u32, Vec<Entry>> {
        let mut files = BTreeMap::<_, Vec<_>>::new();
        for entry in self.blocks.values().filter(|entry| entry.kind == Kind::Raw) {
            if let Some(file) = entry.file() {
                files.entry(file).or_default().push(*entry);
            }
        }
        files
    }

    /// The blocks in the files for retained samples.
    pub(super) fn retained(&self) -> impl Iterator<Item = &Entry> {
        self.blocks.values().filter(|entry| self.is_in_class(entry, Class::Retained))
    }

    /// Forgets the payloads of a file.
    pub(super) fn remove_file(&mut self, file: u32) {
        self.has_deleted = true;
        self.unsummarized = None;
        self.files.remove(&file);
        for entry in self.blocks.values_mut() {
            entry.payload = entry.payload.filter(|(number, _)| *number != file);
        }
    }
}
