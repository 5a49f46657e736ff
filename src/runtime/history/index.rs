//! In-memory index of blocks and their locations, so that a lookup by time needs no disk read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::history::damage::Damage;
use crate::history::headers::{Extent, Line};
use crate::history::written::Written;
use sensorctl_core::hlc::Hlc;
use sensorctl_core::id::{Hash, NodeId, Voter};
use sensorctl_core::series::{self, Due, Header, Kind, Mark};
use sensorctl_core::time::Wall;

/// A block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    /// Chain number in the index, and block number.
    pub key: (u32, u64),
    pub id: Hash,
    /// Its line in the file of headers.
    pub line: Extent,
    /// File and location of its payload, while that is stored.
    pub payload: Option<(u32, Extent)>,
    /// Payload checksum, set once the hash is verified. Hashing would dominate the time of a short query.
    pub sum: Option<u64>,
    pub from: Wall,
    pub to: Wall,
    pub kind: Kind,
    /// False for rollups that an earlier release computed.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Of(Kind),
    /// Samples that a rule retains.
    Retained,
    /// Blocks of any kind that the hub keeps for sites. They only use the room that its own region leaves.
    Guest,
}

/// A file of payloads of one class. The class is irrelevant while it is empty.
#[derive(Clone, Copy, Debug, Default)]
struct Segment {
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
    chains: Vec<Voter>,
    /// The latest incarnation in each chain. Of two stores of one gateway, the newer has the later incarnation.
    incarnations: Vec<Hlc>,
    blocks: BTreeMap<(u32, u64), Entry>,
    /// Blocks by start time, in two sets: those that span at most a day, and longer ones.
    by_time: [BTreeSet<(Wall, (u32, u64))>; 2],
    /// The longest block duration in each set of `by_time`, in milliseconds.
    longest: [u64; 2],
    segments: BTreeMap<u32, Segment>,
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
    pub damage: BTreeMap<(u32, u64), Damage>,
}

impl Index {
    /// Adds a payload file or updates its length.
    pub(crate) fn set_segment(&mut self, number: u32, bytes: u64, class: Option<Class>) {
        let segment = self.segments.entry(number).or_default();
        segment.bytes = bytes;
        segment.class = class;
    }

    /// Adds a block. Its payload counts only if the payload file exists.
    pub(super) fn insert(&mut self, line: &Line, extent: Extent) {
        let header = &line.block.header;
        let mut entry = Entry::new(line, extent);
        entry.payload = entry.payload.filter(|(number, extent)| {
            let segment = self.segments.get_mut(number);
            segment.filter(|segment| extent.at + u64::from(extent.length) <= segment.bytes).is_some_and(|segment| {
                segment.to = segment.to.max(entry.to);
                segment.class = Some(match (line.is_guest, line.is_retained) {
                    (true, _) => Class::Guest,
                    (false, true) => Class::Retained,
                    (false, false) => Class::Of(entry.kind),
                });
                true
            })
        });
        self.guest_headers += if line.is_guest { u64::from(extent.length) } else { 0 };
        let is_match = |chain: &Voter| (&chain.node, chain.store) == (&header.node, header.store);
        let chain = self.chains.iter().position(is_match).unwrap_or_else(|| {
            self.chains.push(Voter { node: header.node.clone(), store: header.store });
            self.chains.len() - 1
        });
        entry.key.0 = chain as u32;
        self.incarnations.resize(self.chains.len(), Hlc::default());
        self.incarnations[chain] = self.incarnations[chain].max(line.block.covers.life);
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

    /// Leaves earlier deleted rollups of the same time out of all searches by time: the newest one says all that they
    /// do. A full history of version 0.1.1 made thousands of them.
    fn hide_repeats(&mut self, length: usize, newest: &Entry) {
        let earlier = (newest.from, (newest.key.0, 0))..(newest.from, newest.key);
        let is_repeat =
            |it: &Entry| it.is_gone(newest.kind) && it.to == newest.to && it.is_current <= newest.is_current;
        self.by_time[length].extract_if(earlier, |(_, key)| is_repeat(&self.blocks[key])).for_each(drop);
    }

    /// Notes the block before this one as damaged if its header is missing.
    pub(crate) fn find_hole_before(&mut self, header: &Header) {
        let chain = Voter { node: header.node.clone(), store: header.store };
        if header.number <= 1 {
            return;
        }
        let Some(next) = self.get(&chain, header.number) else { return };
        let key = (next.key.0, header.number - 1);
        if !self.blocks.contains_key(&key) {
            let before = self.blocks.range((key.0, 0)..key).next_back().map(|(_, entry)| entry);
            let time = before.map_or((Wall::default(), next.to), |it| (it.from.min(next.from), it.to.max(next.to)));
            self.damage.entry(key).or_insert_with(|| Damage::new(chain, key.1, header.parent, time));
        }
    }

    /// The blocks whose predecessor is missing.
    pub(crate) fn after_holes(&self) -> Vec<Entry> {
        let lacks = |(chain, number): &(u32, u64)| *number > 1 && !self.blocks.contains_key(&(*chain, number - 1));
        self.blocks.values().filter(|entry| lacks(&entry.key)).copied().collect()
    }

    /// The block that follows `key`, or the first block if `key` is `None`.
    pub(crate) fn next_after(&self, key: Option<(u32, u64)>) -> Option<Entry> {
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
    pub(crate) fn current_marks(&self, owner: &Voter) -> Vec<Mark> {
        let lacks_samples =
            |rows: &Entry| self.overlapping(rows.from, rows.to, Some(owner)).any(|(_, it)| it.is_gone(Kind::Raw));
        let counts = |entry: &Entry| match entry.kind {
            Kind::Raw => entry.payload.is_some(),
            Kind::Minute => entry.is_current && !self.damage.contains_key(&entry.key) || lacks_samples(entry),
            Kind::Hour => true,
        };
        let all = self.overlapping(Wall::default(), Wall::from_millis(u64::MAX), Some(owner));
        let counting = all.filter(|(_, entry)| counts(entry));
        counting.map(|(_, entry)| entry.mark()).collect()
    }

    /// The other chains in a gateway's name: those of its former stores, and corrections that others have made.
    pub(super) fn former_chains(&self, owner: &Voter) -> Vec<Voter> {
        self.chains.iter().filter(|chain| chain.node == owner.node && *chain != owner).cloned().collect()
    }

    /// The first rollup that a gateway's blocks in this file lack, even if its day or month is not over.
    pub(super) fn missing_rollup(&self, owner: &Voter, file: u32) -> Option<Due> {
        let is_made = |due: &Due| {
            let covers = |it: &Entry| it.from <= due.from && due.to.as_millis() - 1 <= it.to.as_millis();
            self.overlapping(due.from, due.to, Some(owner)).any(|(_, it)| it.kind == due.kind && covers(&it))
        };
        let of_former = |chain: &Voter| self.missing_rollups(chain, file).into_iter().find(|due| !is_made(due));
        let own = self.missing_rollups(owner, file).first().copied();
        own.or_else(|| self.former_chains(owner).iter().find_map(of_former))
    }

    /// The rollups that a chain lacks for its blocks in this file.
    fn missing_rollups(&self, chain: &Voter, file: u32) -> Vec<Due> {
        let (kind, rollup) = match self.segments.get(&file).and_then(|segment| segment.class) {
            Some(Class::Retained | Class::Of(Kind::Raw)) => (Kind::Raw, Kind::Minute),
            Some(Class::Of(Kind::Minute)) => (Kind::Minute, Kind::Hour),
            Some(Class::Of(Kind::Hour) | Class::Guest) | None => return Vec::new(),
        };
        let end = Wall::from_millis(u64::MAX);
        let due = |in_file: &dyn Fn(u32) -> bool| {
            let is_input = |it: &Entry| it.kind == kind && it.payload.is_some_and(|(file, _)| in_file(file));
            let all = self.overlapping(Wall::default(), end, Some(chain)).map(|(_, entry)| entry);
            let marks: Vec<_> = all.filter(|it| it.kind == rollup || is_input(it)).map(|it| it.mark()).collect();
            series::all_due(&marks, end).into_iter().filter(|due| due.kind == rollup)
        };
        let needed: Vec<Due> = due(&|it| it == file).collect();
        if needed.is_empty() {
            return needed;
        }
        // The blocks of all files determine how much fits into one rollup.
        due(&|_| true).filter(|due| needed.iter().any(|it| it.from < due.to && due.from < it.to)).collect()
    }

    /// True if rollups that `counts` accepts cover all the samples of a block. They follow it in its chain, or are in
    /// the chain of a later store of its gateway.
    pub(super) fn has_rollups(&self, samples: &Entry, counts: impl Fn(&Entry) -> bool) -> bool {
        let follows = |it: &Entry| {
            if it.key.0 == samples.key.0 {
                return it.key > samples.key;
            }
            self.node_of(it.key.0) == self.node_of(samples.key.0)
                && self.incarnation_of(it) > self.incarnation_of(samples)
        };
        let end = Wall::from_millis(samples.to.as_millis().saturating_add(1));
        let all = self.overlapping(samples.from, end, None).map(|(_, entry)| entry);
        let mut rollups: Vec<Entry> = all.filter(|it| it.kind != Kind::Raw && follows(it) && counts(it)).collect();
        rollups.sort_unstable_by_key(|rollup| rollup.from);
        let mut next = samples.from;
        for rollup in rollups {
            if rollup.from <= next {
                next = next.max(Wall::from_millis(rollup.to.as_millis().saturating_add(1)));
            }
        }
        next >= end
    }

    /// True if the stored payloads that follow a block in its chain take at most these bytes.
    pub(super) fn is_among_last(&self, entry: &Entry, bytes_max: u64) -> bool {
        let later = self.blocks.range((entry.key.0, entry.key.1 + 1)..(entry.key.0 + 1, 0));
        let mut lengths = later.filter_map(|(_, it)| it.payload).map(|(_, extent)| u64::from(extent.length));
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
    pub(super) fn ends_of_former_stores(&self, owner: &Voter) -> Vec<Wall> {
        let end = |chain: &Voter| {
            let blocks = self.overlapping(Wall::default(), Wall::from_millis(u64::MAX), Some(chain));
            blocks.filter(|(_, entry)| entry.kind == Kind::Raw).map(|(_, entry)| entry.to).max()
        };
        self.former_chains(owner).iter().filter_map(end).collect()
    }

    /// True if an earlier block of the same chain has samples of this block's time in another file that may be deleted.
    /// This block may correct those.
    pub(super) fn may_correct_stored(&self, samples: &Entry) -> bool {
        let file = |entry: &Entry| entry.payload.map(|(file, _)| file);
        let is_plain = |file: u32| self.segments.get(&file).is_some_and(|it| it.class == Some(Class::Of(Kind::Raw)));
        let chain = &self.chains[samples.key.0 as usize];
        let mut same_time = self.overlapping(samples.from, samples.to + Duration::from_millis(1), Some(chain));
        same_time.any(|(key, it)| key < samples.key && file(&it) != file(samples) && file(&it).is_some_and(is_plain))
    }

    /// The earliest block of a kind within this time whose payload is gone.
    pub(crate) fn first_gone(&self, kind: Kind, from: Wall, to: Wall) -> Option<Entry> {
        let first =
            |length| self.in_order(length, from, to, |_| true).find(|entry| entry.is_gone(kind) && !entry.is_guest);
        [0, 1].into_iter().filter_map(first).min_by_key(|entry| entry.from).copied()
    }

    pub(crate) fn has_segment(&self, number: u32) -> bool {
        self.segments.contains_key(&number)
    }

    pub(super) fn get(&self, chain: &Voter, number: u64) -> Option<Entry> {
        let chain = self.chains.iter().position(|existing| existing == chain)?;
        self.blocks.get(&(chain as u32, number)).copied()
    }

    /// Records the checksum of a verified payload.
    pub(crate) fn set_sum(&mut self, chain: &Voter, number: u64, sum: u64) {
        let chain = self.chains.iter().position(|existing| existing == chain);
        if let Some(entry) = chain.and_then(|chain| self.blocks.get_mut(&(chain as u32, number))) {
            entry.sum = Some(sum);
        }
    }

    /// Marks a block that could not be read at this entry. Returns false if it is already marked or the entry is
    /// outdated.
    pub(crate) fn mark_damaged(&mut self, read: &Entry) -> bool {
        let is_current = |existing: &&mut Entry| {
            existing.line == read.line && (read.payload.is_none() || existing.payload.is_some())
        };
        let Some(entry) = self.blocks.get_mut(&read.key).filter(is_current) else { return false };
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
        owner: Option<&Voter>,
    ) -> impl Iterator<Item = ((u32, u64), Entry)> {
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
        let first = Wall::from_millis(from.as_millis().saturating_sub(self.longest[length]));
        let keys = self.by_time[length].range((first, (0, 0))..).take_while(move |(begin, _)| *begin < to);
        keys.filter(move |(_, (chain, _))| is_selected(*chain))
            .map(|(_, key)| &self.blocks[key])
            .filter(move |entry| entry.to >= from)
    }

    /// The first time at or after `from` that a block covers.
    pub(super) fn next_time(&self, from: Wall) -> Option<Wall> {
        let first = |class| self.in_order(class, from, Wall::from_millis(u64::MAX), |_| true).next();
        [0, 1].into_iter().filter_map(first).map(|entry| entry.from.max(from)).min()
    }

    /// The blocks with samples in `from..to`, ordered by number.
    pub(super) fn between(&self, from: Wall, to: Wall, owner: Option<&Voter>) -> Vec<Entry> {
        let raw = |entry: &Entry| entry.kind == Kind::Raw && entry.payload.is_some();
        let mut found: Vec<_> = self.overlapping(from, to, owner).filter(|(_, entry)| raw(entry)).collect();
        found.sort_by_key(|((chain, number), _)| (*number, *chain));
        found.into_iter().map(|(_, entry)| entry).collect()
    }

    /// The blocks of a chain whose payloads are stored.
    pub(super) fn marks(&self, owner: &Voter) -> Vec<Mark> {
        let all = self.overlapping(Wall::default(), Wall::from_millis(u64::MAX), Some(owner));
        let existing = all.filter(|(_, entry)| entry.payload.is_some());
        existing.map(|(_, entry)| entry.mark()).collect()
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
        self.headers + self.segments.values().map(|segment| segment.bytes).sum::<u64>()
    }

    /// The bytes that count against a size limit. Headers are never deleted, so they count for a quarter of it at most.
    /// What cannot be deleted of guests does not count: their headers, and their active file.
    pub(super) fn bytes_within(&self, size_max: u64) -> u64 {
        let own_headers = self.headers.saturating_sub(self.guest_headers);
        let active = self.of_class(Class::Guest).next_back().map_or(0, |(_, segment)| segment.bytes);
        self.bytes() - self.headers - active + own_headers.min(size_max / HEADERS_DIVISOR)
    }

    /// File and offset for the next payload of this class, with files limited to `bytes_max`.
    pub(super) fn room(&self, class: Class, bytes_max: u64) -> (u32, u64) {
        let newest = self.of_class(class).next_back().filter(|(_, segment)| segment.bytes < bytes_max);
        let fresh = self.segments.last_key_value().map_or(1, |(number, _)| number + 1);
        newest.map_or((fresh, 0), |(number, segment)| (number, segment.bytes))
    }

    fn of_class(&self, class: Class) -> impl DoubleEndedIterator<Item = (u32, &Segment)> {
        let these =
            self.segments.iter().filter(move |(_, segment)| segment.class.unwrap_or(Class::Of(Kind::Raw)) == class);
        these.map(|(number, segment)| (*number, segment))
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
        let bytes = |kind| self.of_class(Class::Of(kind)).map(|(_, segment)| segment.bytes).sum::<u64>();
        let mut kinds = SHARES.map(|(kind, share)| (bytes(kind) as f64 / share, kind)).to_vec();
        if bytes(Kind::Hour) as f64 <= size_max as f64 * HOUR_SHARE && !self.closed_files(Class::Retained).is_empty() {
            kinds.retain(|(_, kind)| *kind != Kind::Hour);
        }
        kinds.sort_by(|a, b| b.0.total_cmp(&a.0));
        kinds.iter().find_map(|(_, kind)| self.closed_files(Class::Of(*kind)).first().copied())
    }

    /// The blocks of samples in each file.
    pub(crate) fn raw_by_file(&self) -> BTreeMap<u32, Vec<Entry>> {
        let mut files = BTreeMap::<_, Vec<_>>::new();
        for entry in self.blocks.values().filter(|entry| entry.kind == Kind::Raw) {
            if let Some((file, _)) = entry.payload {
                files.entry(file).or_default().push(*entry);
            }
        }
        files
    }

    /// The blocks in the files for retained samples.
    pub(super) fn retained(&self) -> impl Iterator<Item = &Entry> {
        let is_retained = |file| self.segments.get(&file).is_some_and(|it| it.class == Some(Class::Retained));
        self.blocks.values().filter(move |entry| entry.payload.is_some_and(|(file, _)| is_retained(file)))
    }

    /// Forgets the payloads of a file.
    pub(super) fn remove_file(&mut self, file: u32) {
        self.has_deleted = true;
        self.unsummarized = None;
        self.segments.remove(&file);
        for entry in self.blocks.values_mut() {
            entry.payload = entry.payload.filter(|(number, _)| *number != file);
        }
    }
}
