//! The disk of a simulated gateway. It writes batches of records, each whole or not at all, one after the other, and
//! confirms each batch once that is durable.
//!
//! In a crash, some of the first unconfirmed batches may still be written; the others are lost. What the disk has
//! confirmed can only be lost by a wipe, or by a flipped bit, which a checksum shows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::roster::{Change, Roster};
use sensorctl_core::data::state::entry::KeyedEntry;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::hard_state::{HardState, HeldBody, Position, Record, Recovered, StoreIdentity};
use sensorctl_core::interface::keeping::Keep;
use sensorctl_core::interface::message::content::Content;
use sensorctl_values::id::{Channel, ClusterId, GroupId, Hash, Index, NodeId, PersistSeq, StoreId};
use sensorctl_values::rng::Rng;

/// What a disk holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Store {
    pub cluster: Option<ClusterId>,
    /// Hard state (term, vote and newest checkpoints) of each group.
    pub hard: Vec<(GroupId, HardState)>,
    pub documents: BTreeMap<Hash, Document>,
    pub bodies: BTreeMap<Hash, Body>,
    /// For each body, the newest committed checkpoint that names it.
    pub kept: BTreeMap<Hash, HeldBody>,
    /// Committed documents.
    pub ledger: BTreeMap<(GroupId, Index), Hash>,
    /// High-water mark of the clock: no stamp above it is issued, and a restart continues above it.
    pub clock_mark: Hlc,
    /// Entries that the gateway itself has written.
    pub own: BTreeMap<Channel, KeyedEntry>,
    /// Addresses of other gateways when they were last seen.
    pub last_seen: BTreeMap<NodeId, Addr>,
    /// Who belongs to the cluster, if it is closed.
    pub roster: Roster,
}

impl Store {
    pub(crate) fn hard(&self, group: &GroupId) -> Option<&HardState> {
        self.hard.iter().find(|(of, _)| of == group).map(|(_, hard)| hard)
    }

    /// The first gap in the ledger of a group. `None` if the ledger has no gap, or is empty.
    pub(crate) fn lacks_of_ledger(&self, group: &GroupId) -> Option<Index> {
        let first = self.hard(group).map_or(Index(0), |hard| hard.accepted.index.epoch_start());
        let stored = self.ledger.range((group.clone(), first)..).take_while(|((of, _), _)| of == group);
        (first.get()..).map(Index).zip(stored).find_map(|(next, ((_, index), _))| (*index != next).then_some(next))
    }

    fn apply(&mut self, record: &Record) {
        match record {
            Record::Cluster(cluster) => self.cluster = Some(*cluster),
            Record::NoCluster => {
                self.cluster = None;
                self.hard.clear();
            }
            Record::Hard(group, hard) => match self.hard.iter_mut().find(|(of, _)| of == group) {
                Some((_, slot)) => *slot = hard.clone(),
                None => self.hard.push((group.clone(), hard.clone())),
            },
            Record::Document(document) => {
                self.documents.insert(document.hash(), document.clone());
            }
            Record::Body(body) => {
                self.bodies.insert(body.hash(), body.clone());
            }
            Record::Committed(group, at) => {
                self.ledger.insert((group.clone(), at.index), at.hash);
            }
            Record::ClockMark(mark) => self.clock_mark = *mark,
            Record::Own(entry) => {
                self.own.insert(entry.channel.clone(), entry.clone());
            }
            Record::KeepBody(stored) => {
                self.kept.insert(stored.hash, *stored);
            }
            Record::DropBody(hash) => {
                self.bodies.remove(hash);
                self.kept.remove(hash);
            }
            Record::DropOwn(channel) => {
                self.own.remove(channel);
            }
            Record::Roster(about, line) => drop(self.roster.merge([(*about, line.clone())])),
            Record::LastSeen(addrs) => self.last_seen = addrs.clone(),
        }
    }

    /// Documents that a gateway needs at its start.
    fn needed(&self) -> Vec<Hash> {
        let mut hashes: Vec<Hash> = self.cluster.into_iter().collect();
        for (group, hard) in &self.hard {
            hashes.push(hard.accepted.hash);
            hashes.extend(hard.committed.map(|at| at.hash));
            let last = self.ledger.range((group.clone(), Index(0))..=(group.clone(), Index(u64::MAX))).next_back();
            hashes.extend(last.map(|(_, hash)| *hash));
        }
        hashes.sort();
        hashes.dedup();
        hashes
    }

    /// Bodies of these documents.
    fn bodies_of(&self, documents: &[Hash]) -> Vec<Hash> {
        documents.iter().filter_map(|hash| self.documents.get(hash)?.header().body).collect()
    }

    /// What a gateway is given at its start: the accepted, the newest committed and the first documents with their
    /// bodies, and everything else that a real store returns.
    fn recovered(&self) -> Recovered {
        let hashes = self.needed();
        let documents: Vec<Document> = hashes.iter().filter_map(|hash| self.documents.get(hash).cloned()).collect();
        let named = documents.iter().flat_map(|document| [document.header().body, document.rules_body()]).flatten();
        let bodies = named.filter_map(|hash| self.bodies.get(&hash).cloned());
        Recovered {
            cluster: self.cluster,
            hard: self.hard.clone(),
            clock_mark: self.clock_mark,
            bodies: bodies.collect(),
            documents,
            bodies_held: self.kept.values().filter(|stored| self.bodies.contains_key(&stored.hash)).copied().collect(),
            ledger: self.ledger.iter().map(|((g, i), h)| (g.clone(), Position { index: *i, hash: *h })).collect(),
            pruned: BTreeMap::new(),
            own: self.own.values().cloned().collect(),
            last_seen: self.last_seen.clone(),
            roster: self.roster.clone(),
            history: None,
        }
    }
}

/// A batch that is not durable yet.
#[derive(Debug)]
struct Batch {
    seq: PersistSeq,
    due: u64,
    records: Vec<Record>,
}

/// A disk, with the writes that it has not finished.
#[derive(Debug)]
pub(crate) struct Disk {
    identity: StoreIdentity,
    store: Store,
    pending: VecDeque<Batch>,
    /// When the disk will have finished everything that it was asked to do. It works in order.
    busy_until: u64,
    /// A bit has flipped in a hard state.
    flipped: bool,
    /// Documents and bodies in which a bit has flipped.
    corrupted: BTreeSet<Hash>,
    /// History writes fail until then.
    pub full_until: u64,
    /// History writes that are not durable yet, with their sequence numbers.
    pending_history: VecDeque<(u64, Vec<Keep>)>,
}

impl Disk {
    pub(crate) fn new(id: StoreId) -> Self {
        let identity = StoreIdentity { id, fresh: true };
        Self {
            identity,
            store: Store::default(),
            pending: VecDeque::new(),
            busy_until: 0,
            flipped: false,
            corrupted: BTreeSet::new(),
            full_until: 0,
            pending_history: VecDeque::new(),
        }
    }

    /// Initializes the roster with these entries, as after `init` or `join`.
    pub(crate) fn enroll(&mut self, lines: Vec<Change>) {
        self.store.roster.merge(lines);
    }

    /// Clears the roster, as if the cluster were unknown.
    pub(crate) fn forget_roster(&mut self) {
        self.store.roster = Roster::default();
    }

    /// What is durable now.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// True if the next start will find a wrong checksum: in a hard state, or in a document or body that it needs. Only
    /// the simulator knows this in advance.
    pub(crate) fn is_damaged(&self) -> bool {
        let needed = self.store.needed();
        let bodies = self.store.bodies_of(&needed);
        self.flipped || needed.iter().chain(&bodies).any(|hash| self.corrupted.contains(hash))
    }

    /// Begins to write a batch. Returns when it will be durable: after `latency`, or later if earlier work is not
    /// finished.
    pub(crate) fn write(&mut self, seq: PersistSeq, records: Vec<Record>, now: u64, latency: u64) -> u64 {
        self.busy_until = (now + latency).max(self.busy_until);
        self.pending.push_back(Batch { seq, due: self.busy_until, records });
        self.busy_until
    }

    /// How long a write takes if each flush takes `flush_us`. All writes that arrive during a flush share the next one,
    /// as in the runtime.
    pub(crate) fn until_flushed(&self, now: u64, flush_us: u64) -> u64 {
        let busy_for = self.busy_until.saturating_sub(now);
        let has_waiting_flush = busy_for >= flush_us;
        if has_waiting_flush { busy_for } else { busy_for + flush_us }
    }

    /// Starts a history write. Returns when it will be durable.
    pub(crate) fn keep(&mut self, seq: u64, items: Vec<Keep>, now: u64, latency: u64) -> u64 {
        self.pending_history.push_back((seq, items));
        self.read_at(now, latency)
    }

    /// Takes the next history write if its number is at most `up_to`.
    pub(crate) fn take_history_write(&mut self, up_to: u64) -> Option<(u64, Vec<Keep>)> {
        self.pending_history.pop_front_if(|(seq, _)| *seq <= up_to)
    }

    /// Number of history writes that are not durable yet.
    pub(crate) fn unkept(&self) -> usize {
        self.pending_history.len()
    }

    /// Discards the history writes that are not durable.
    pub(crate) fn forget_unkept(&mut self) {
        self.pending_history.clear();
    }

    /// Begins a read. Returns when it will be finished, which is after all earlier work.
    pub(crate) fn read_at(&mut self, now: u64, latency: u64) -> u64 {
        self.busy_until = (now + latency).max(self.busy_until);
        self.busy_until
    }

    /// The disk is stuck until then: it finishes nothing.
    pub(crate) fn delay_until(&mut self, until: u64) {
        self.busy_until = self.busy_until.max(until);
        for batch in &mut self.pending {
            batch.due = batch.due.max(until);
        }
    }

    /// A disk that was slow or stuck works again, and finishes its work within a millisecond.
    pub(crate) fn hurry(&mut self, now: u64) {
        let soon = now + 1_000;
        self.busy_until = self.busy_until.min(soon);
        for batch in &mut self.pending {
            batch.due = batch.due.min(soon);
        }
    }

    /// When the next batch becomes durable.
    pub(crate) fn next_due(&self) -> Option<u64> {
        self.pending.front().map(|batch| batch.due)
    }

    /// Makes all batches durable that are due, and shows each record to `each`. Returns the number of the last batch,
    /// if any.
    pub(crate) fn sync(&mut self, now: u64, mut each: impl FnMut(&Store, &Record)) -> Option<PersistSeq> {
        let mut last = None;
        while self.pending.front().is_some_and(|batch| batch.due <= now) {
            last = self.sync_one(&mut each);
        }
        last
    }

    /// The process or its host dies. The first `keep` unfinished batches become durable all the same, the others are
    /// lost.
    pub(crate) fn crash(&mut self, keep: usize, mut each: impl FnMut(&Store, &Record)) {
        for _ in 0..keep.min(self.pending.len()) {
            self.sync_one(&mut each);
        }
        self.pending.clear();
        self.busy_until = 0;
    }

    /// Number of batches that are not durable yet.
    pub(crate) fn unsynced(&self) -> usize {
        self.pending.len()
    }

    /// Flips a bit in a hard state, in any document, or in a body that the next start needs.
    pub(crate) fn flip(&mut self, rng: &mut Rng) {
        let bodies = self.store.bodies_of(&self.store.needed());
        let stored: Vec<Hash> = self.store.documents.keys().copied().chain(bodies).collect();
        if let Some(hash) = rng.pick(&stored)
            && rng.chance(0.5)
        {
            self.corrupted.insert(*hash);
        } else {
            self.flipped = true
        }
    }

    /// The stored documents in which a bit has flipped.
    pub(crate) fn corrupted_documents(&self) -> impl Iterator<Item = &Hash> {
        self.corrupted.iter().filter(|hash| self.store.documents.contains_key(hash))
    }

    pub(crate) fn has_intact_document(&self, hash: &Hash) -> bool {
        self.store.documents.contains_key(hash) && !self.corrupted.contains(hash)
    }

    /// Replaces the disk by an empty one with another identity.
    pub(crate) fn wipe(&mut self, id: StoreId) {
        *self = Self::new(id);
    }

    /// Identity and content of the store for a gateway that starts now.
    pub(crate) fn recover(&mut self) -> (StoreIdentity, Recovered) {
        let identity = self.identity;
        self.identity.fresh = false;
        (identity, self.store.recovered())
    }

    /// Reads a document or a body. `None` if the disk does not hold it, or a bit has flipped in it.
    pub(crate) fn load(&self, content: Content, hash: &Hash) -> Option<Vec<u8>> {
        if self.corrupted.contains(hash) {
            return None;
        }
        match content {
            Content::Document => self.store.documents.get(hash).map(|document| document.bytes().as_bytes().to_vec()),
            Content::Body => self.store.bodies.get(hash).map(|body| body.packed().to_vec()),
        }
    }

    fn sync_one(&mut self, each: &mut impl FnMut(&Store, &Record)) -> Option<PersistSeq> {
        let batch = self.pending.pop_front()?;
        for record in &batch.records {
            match record {
                Record::Document(document) => drop(self.corrupted.remove(&document.hash())),
                Record::Body(body) => drop(self.corrupted.remove(&body.hash())),
                _ => {}
            }
            self.store.apply(record);
        }

        // The oracles see the store only after the whole batch, since a batch is written whole or not at all.
        for record in &batch.records {
            each(&self.store, record);
        }
        Some(batch.seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::time::Wall;

    fn mark(millis: u64) -> Vec<Record> {
        vec![Record::ClockMark(Hlc::new(Wall::from_millis(millis), 0))]
    }

    fn marked(disk: &Disk) -> u64 {
        disk.store().clock_mark.wall().as_millis()
    }

    #[test]
    fn writes_are_durable_in_order_and_not_before_they_are_answered() {
        let mut disk = Disk::new(StoreId(1));
        assert_eq!(disk.write(PersistSeq(1), mark(1), 0, 100), 100);
        assert_eq!(disk.write(PersistSeq(2), mark(2), 10, 20), 100, "a fast write waits for the slow one before it");
        assert_eq!(disk.sync(99, |_, _| ()), None);
        assert_eq!(marked(&disk), 0);
        assert_eq!(disk.sync(100, |_, _| ()), Some(PersistSeq(2)));
        assert_eq!(marked(&disk), 2);
    }

    #[test]
    fn a_flipped_bit_is_found_where_it_is_read() {
        let genesis = crate::oracles::samples::document(0, None, "abc");
        let old = crate::oracles::samples::document(1, Some(&genesis), "ab");
        let group = genesis.header().group.clone();
        let hard = HardState::new(genesis.hash());
        let records = vec![Record::Document(genesis.clone()), Record::Document(old.clone()), Record::Hard(group, hard)];
        let (mut seen, mut rng) = (BTreeSet::new(), Rng::new(1));
        for _ in 0..50 {
            let mut disk = Disk::new(StoreId(1));
            disk.write(PersistSeq(1), records.clone(), 0, 10);
            disk.sync(10, |_, _| ());
            assert!(!disk.is_damaged());
            disk.flip(&mut rng);
            let lost = [&genesis, &old].map(|d| disk.load(Content::Document, &d.hash()).is_none());
            seen.insert((disk.is_damaged(), lost));
            disk.write(PersistSeq(2), records.clone(), 10, 10);
            disk.sync(20, |_, _| ());
            assert!(disk.load(Content::Document, &genesis.hash()).is_some(), "written anew");
        }
        let all = [(true, [false, false]), (true, [true, false]), (false, [false, true])];
        assert_eq!(seen, BTreeSet::from(all), "a hard state, what the node starts on, what it only serves");
    }

    #[test]
    fn a_crash_keeps_a_prefix_and_a_wipe_keeps_nothing() {
        let mut disk = Disk::new(StoreId(1));
        assert!(disk.recover().0.fresh);
        for n in 1..=3 {
            disk.write(PersistSeq(n), mark(n), 0, 10);
        }
        disk.crash(2, |_, _| ());
        assert_eq!((marked(&disk), disk.unsynced()), (2, 0));
        let (identity, recovered) = disk.recover();
        assert!(!identity.fresh && recovered.clock_mark.wall().as_millis() == 2);
        disk.wipe(StoreId(2));
        assert_eq!((marked(&disk), disk.identity.id, disk.recover().0.fresh), (0, StoreId(2), true));
    }
}
