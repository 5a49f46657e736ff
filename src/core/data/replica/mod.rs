//! The replica: the newest entry of every key, in the memory of one node.
//!
//! It also keeps a sketch of all fingerprints, by which repair finds what two replicas differ in.
//!
//! Invariants: the sketch always matches the entries. Each change updates it, so that no repair has to go through all of
//! them. An entry of a forgotten channel is held like any other, and hidden from all who read (S7).

mod origin_entries;
mod by_origin;

use std::collections::BTreeMap;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::data::hlc::Hlc;
use crate::data::replica::by_origin::ByOrigin;
use crate::data::replica::origin_entries::{Item, OriginEntries, Slot, bits_of};
use crate::data::state::entry::{Entry, EntryRefusal, Key, KeyRef, KeyedEntry, Scope};
use crate::data::state::sketch;
use crate::data::state::sketch::{Sketch, Symbol};
use crate::data::system;
use crate::data::system::{ForgetChannel, NodeInfo, SystemChannel, SystemValue};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::time::Wall;

/// The result of merging an entry that a peer sent.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// It was merged: it is the newest of its key.
    New { key: Key, entry: Entry, meaning: SystemValue },
    /// The replica has it already, or a newer one.
    Duplicate,
    /// It was not merged.
    Refused { key: Key, why: EntryRefusal },
}

/// The entries that two nodes compare in a repair (R9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Share {
    /// Between nodes of one region: all.
    All,
    /// Between nodes of different regions: those of global scope.
    Global,
}

/// The newest entry of every key that this node knows.
#[derive(Debug)]
pub struct Replica {
    by_origin: ByOrigin,
    /// Number of origins that have each system channel. Some channels are looked up every second, and usually no origin
    /// has them.
    system_counts: Lookup<Channel, usize>,
    len: usize,
    forgotten: BTreeMap<NodeId, Hlc>,
    /// The forgotten channels of each origin.
    hidden: BTreeMap<NodeId, BTreeMap<Channel, Hidden>>,
    /// For keys whose newest entry has the scope of the region: the newest global entry, with its fingerprint. Other
    /// regions still hold that one, and global entries must be the same everywhere (S5).
    last_global: BTreeMap<Key, (u64, Entry)>,
    /// Sketches of the global entries, and of those with the scope of the region.
    global: Sketch,
    region: Sketch,
    /// Number of symbols in each sketch that is not empty.
    symbols: usize,
    symbols_max: usize,
    skew_max: Duration,
    retain: Duration,
    /// Entries stamped before this have been dropped.
    expired_to: Wall,
    /// How often entries were dropped or hidden.
    removals: u64,
}

/// Which entries of a forgotten channel are hidden.
#[derive(Clone, Copy, Debug)]
struct Hidden {
    /// Those up to this stamp.
    up_to: Hlc,
    /// Later entries are hidden too if they repeat the reading with this time.
    time: Option<Wall>,
    /// This record expires `retain` after this time, so it lasts at least as long as the entry.
    published_at: Wall,
}

impl Hidden {
    fn covers(&self, entry: &Entry, retain: Duration) -> bool {
        if entry.stamp <= self.up_to {
            return true;
        }

        // A gateway that is cut off has not heard of the forget, and renews the reading after two fifths of `retain`
        // (S8). If the same reading is repeated sooner, it was written deliberately.
        entry.stamp.wall() >= self.up_to.wall() + retain / 3
            && self.time.is_some()
            && entry.value.reading().map(|reading| reading.time) == self.time
    }
}

/// A sketch that is not empty has at least this many symbols.
const SYMBOLS_MIN: usize = 64;
/// Beyond this many fingerprints, scanning an origin's entries is faster than querying its filter.
const FILTERED_FOR_MAX: usize = 128;
/// Entries expire in this many batches within `retain`, since going through all of them costs time.
const EXPIRY_BATCHES: u64 = 256;

impl Replica {
    /// An empty replica.
    ///
    /// It refuses stamps more than `skew_max` ahead, drops entries older than `retain`, and has sketches of at most
    /// `symbols_max` symbols.
    pub fn new(skew_max: Duration, retain: Duration, symbols_max: usize) -> Self {
        Self {
            by_origin: ByOrigin::default(),
            system_counts: Lookup::default(),
            len: 0,
            forgotten: BTreeMap::new(),
            hidden: BTreeMap::new(),
            last_global: BTreeMap::new(),
            global: Sketch::default(),
            region: Sketch::default(),
            symbols: SYMBOLS_MIN.min(symbols_max),
            symbols_max,
            skew_max,
            retain,
            expired_to: Wall::default(),
            removals: 0,
        }
    }

    /// The newest entry of a key, unless it is forgotten.
    pub fn get(&self, key: &Key) -> Option<&Entry> {
        self.held(key).filter(|entry| !self.hides(key.borrowed(), entry))
    }

    /// What a gateway has published about itself.
    pub fn member(&self, node: &NodeId) -> Option<&NodeInfo> {
        self.by_origin.get(node)?.info()
    }

    /// All gateways that have published something about themselves, in the order of their names.
    pub fn members(&self) -> impl Iterator<Item = (&NodeId, &NodeInfo)> {
        self.by_origin.iter().filter_map(|(origin, origin_entries)| Some((origin, origin_entries.info()?)))
    }

    /// A gateway's value on a system channel.
    pub(crate) fn system<T: SystemChannel>(&self, node: &NodeId) -> Option<T> {
        self.get(&Key::new(node.clone(), crate::data::system::channel(T::NAME)))?.value.read().ok()
    }

    /// The values of all gateways on a system channel.
    pub(crate) fn system_values<T: SystemChannel>(&self) -> impl Iterator<Item = (&NodeId, T)> {
        self.of_channel(T::NAME).filter_map(|(node, entry)| Some((node, entry.value.read().ok()?)))
    }

    /// The newest entry of a key, forgotten or not: what other nodes are sent and compared with.
    pub fn held(&self, key: &Key) -> Option<&Entry> {
        Some(&self.by_origin.get(&key.origin)?.get(&key.channel)?.entry)
    }

    /// True if an entry is forgotten together with its channel.
    pub fn hides(&self, key: KeyRef<'_>, entry: &Entry) -> bool {
        let hidden = self.hidden.get(key.origin).and_then(|channels| channels.get(key.channel));
        hidden.is_some_and(|hidden| hidden.covers(entry, self.retain))
    }

    /// If a channel was forgotten, the time of its last reading then.
    pub(crate) fn forgotten_until(&self, key: &Key) -> Option<Wall> {
        let hidden = self.hidden.get(&key.origin)?.get(&key.channel)?;
        Some(hidden.time.unwrap_or(hidden.up_to.wall()))
    }

    /// The stamp above which an entry of this key is shown: that of the held entry, or of a forgotten one.
    pub(crate) fn newest_stamp(&self, key: &Key) -> Hlc {
        let forgotten = self.hidden.get(&key.origin).and_then(|channels| channels.get(&key.channel)).map(|it| it.up_to);
        self.held(key).map(|entry| entry.stamp).max(forgotten).unwrap_or_default()
    }

    /// A key's entries that two nodes compare: the newest and, if that is region-scoped, also the newest global one.
    pub(crate) fn shared_entries(&self, key: &Key, share: Share) -> impl Iterator<Item = &Entry> {
        let newest = self.held(key).filter(|entry| share.includes(entry.scope));
        newest.into_iter().chain(self.last_global.get(key).map(|(_, entry)| entry))
    }

    /// All entries in key order, except forgotten ones.
    pub fn iter(&self) -> impl Iterator<Item = (KeyRef<'_>, &Entry)> {
        let items = self
            .by_origin
            .iter()
            .flat_map(|(origin, origin_entries)| origin_entries.iter().map(move |item| parts(origin, item)));
        items.filter(|(key, entry)| !self.hides(*key, entry))
    }

    /// The origins that have entries, in order.
    pub(crate) fn origins(&self) -> impl Iterator<Item = &NodeId> {
        self.by_origin.iter().map(|(origin, _)| origin)
    }

    /// Entries of one origin in channel order, except forgotten ones.
    pub fn of_origin(&self, origin: &NodeId) -> impl Iterator<Item = (KeyRef<'_>, &Entry)> {
        self.stored_of(origin).filter(|(key, entry)| !self.hides(*key, entry))
    }

    /// Entries of one origin in channel order, forgotten or not.
    pub(crate) fn stored_of(&self, origin: &NodeId) -> impl Iterator<Item = (KeyRef<'_>, &Entry)> {
        let origin_entries = self.by_origin.get_key_value(origin);
        origin_entries
            .into_iter()
            .flat_map(|(origin, origin_entries)| origin_entries.iter().map(move |item| parts(origin, item)))
    }

    /// Entries of one origin whose channels begin with `prefix`.
    pub(crate) fn of_prefix<'a>(&'a self, origin: &NodeId, prefix: &'a str) -> impl Iterator<Item = &'a Entry> {
        let items =
            self.by_origin.get(origin).into_iter().flat_map(move |origin_entries| origin_entries.from(prefix, false));
        items.take_while(move |item| item.channel.as_str().starts_with(prefix)).map(|item| &item.entry)
    }

    /// The newest stamp of an origin, also of what is forgotten.
    pub fn newest_of(&self, origin: &NodeId) -> Option<Hlc> {
        self.by_origin.get(origin)?.iter().map(|item| item.entry.stamp).max()
    }

    /// The entry of one system channel, of every origin that has one, in the order of origins.
    pub fn of_channel<'a>(&'a self, channel: &'a str) -> impl Iterator<Item = (&'a NodeId, &'a Entry)> {
        let counted = self.system_counts.position(channel).map(|at| &self.system_counts.items()[at]);
        counted.into_iter().flat_map(|(channel, count)| {
            self.by_origin
                .iter()
                .filter_map(|(origin, origin_entries)| Some((origin, &origin_entries.get(channel)?.entry)))
                .take(*count)
        })
    }

    /// True if an operator has had this gateway forgotten, and it has not returned since.
    pub(crate) fn is_forgotten(&self, node: &NodeId) -> bool {
        self.member(node).is_none() && self.of_channel(system::forget_channel(node).as_str()).next().is_some()
    }

    /// A number that changes whenever an entry expires or is forgotten, for which there is no effect.
    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Number of entries of one origin.
    pub fn count_of(&self, origin: &NodeId) -> usize {
        self.by_origin.get(origin).map_or(0, |origin_entries| origin_entries.len())
    }

    /// Number of an origin's channels, without system channels and forgotten ones.
    pub fn channel_count(&self, origin: &NodeId) -> usize {
        let Some(entries) = self.by_origin.get(origin) else { return 0 };
        let forgotten = self.hidden.get(origin).into_iter().flatten().filter(|(channel, hidden)| {
            !channel.is_system() && entries.get(channel).is_some_and(|item| hidden.covers(&item.entry, self.retain))
        });
        entries.len() - self.of_prefix(origin, "@").count() - forgotten.count()
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of all fingerprints, and their sum modulo 2^64.
    pub fn summary(&self) -> (u64, u64) {
        self.summary_of(Share::All)
    }

    /// Number of the fingerprints that two nodes compare, and their sum modulo 2^64.
    pub fn summary_of(&self, share: Share) -> (u64, u64) {
        let (count, sum) = self.global.summary();
        match share {
            Share::Global => (count, sum),
            Share::All => {
                let (more, added) = self.region.summary();
                (count + more, sum.wrapping_add(added))
            }
        }
    }

    /// The first symbols of the entries that two nodes compare, at most `most`; none if there are no entries.
    pub(crate) fn symbols_of(&self, share: Share, most: usize) -> Vec<Symbol> {
        match share {
            Share::All if self.global.is_empty() => self.region.first(most),
            // Both sketches have the same length.
            Share::All => sketch::union(self.global.first(most), &self.region.first(most)),
            Share::Global => self.global.first(most),
        }
    }

    /// Number of symbols of the entries that two nodes compare.
    pub(crate) fn symbols_len(&self, share: Share) -> usize {
        match share {
            Share::All if self.global.is_empty() => self.region.len(),
            Share::All | Share::Global => self.global.len(),
        }
    }

    /// The entries that two nodes compare, with their fingerprints: the newest ones, origin by origin, then the global
    /// ones shadowed by region-scoped entries.
    pub fn fingerprints(&self, share: Share) -> impl Iterator<Item = (u64, KeyRef<'_>, &Entry)> {
        self.fingerprints_on(share, |_| true)
    }

    /// Like `fingerprints`, but includes the newest entries only of origins for which `is_wanted` returns true.
    fn fingerprints_on(
        &self,
        share: Share,
        is_wanted: impl Fn(&OriginEntries) -> bool,
    ) -> impl Iterator<Item = (u64, KeyRef<'_>, &Entry)> {
        let by_origin = self.by_origin.unsorted().iter().filter(move |(_, origin_entries)| is_wanted(origin_entries));
        let items =
            by_origin.flat_map(|(origin, origin_entries)| origin_entries.iter().map(move |item| (origin, item)));
        let newest = items.filter(move |(_, item)| share.includes(item.entry.scope)).map(|(origin, item)| {
            let (key, entry) = parts(origin, item);
            (item.fingerprint, key, entry)
        });
        newest.chain(self.last_global.iter().map(|(key, (fingerprint, entry))| (*fingerprint, key.borrowed(), entry)))
    }

    /// The entries with the `wanted` fingerprints (ascending), in key order. Scans all origins: an index would cost
    /// more on each insert than it saves in the rare repairs.
    pub(crate) fn with_fingerprints(&self, share: Share, wanted: &[u64]) -> Vec<(KeyRef<'_>, &Entry)> {
        let mut likely = [false; 256];
        for print in wanted {
            likely[usize::from(*print as u8)] = true;
        }

        let mut found = Vec::new();
        let bits: Vec<u64> = wanted.iter().copied().map(bits_of).collect();
        self.fingerprints_on(share, |origin_entries| bits.len() > FILTERED_FOR_MAX || origin_entries.may_hold(&bits))
            .for_each(|(print, key, entry)| {
                if likely[usize::from(print as u8)] && wanted.binary_search(&print).is_ok() {
                    found.push((key, entry));
                }
            });
        found.sort_by_key(|(key, _)| *key);
        found
    }

    /// One entry of each key, with its fingerprint, to fill another replica: first the system channels, then the
    /// others, both in key order. `from` is the position at which an interrupted stream goes on.
    pub fn stream<'a>(&'a self, share: Share, from: &'a Cursor) -> impl Iterator<Item = (u64, KeyRef<'a>, &'a Entry)> {
        let system = from.system.then(|| self.scan(from.after.as_ref(), true));
        let after = if from.system { None } else { from.after.as_ref() };
        let rest = self.scan(after, false);
        system.into_iter().flatten().chain(rest).filter_map(move |(fingerprint, key, entry)| {
            if share.includes(entry.scope) {
                return Some((fingerprint, key, entry));
            }
            let (fingerprint, entry) = self.last_global.get(&key.to_key())?;
            Some((*fingerprint, key, entry))
        })
    }

    fn scan<'a>(&'a self, after: Option<&'a Key>, system: bool) -> impl Iterator<Item = (u64, KeyRef<'a>, &'a Entry)> {
        self.by_origin.from(after.map(|key| &key.origin)).flat_map(move |(origin, origin_entries)| {
            let (from, beyond) = match after {
                Some(key) if key.origin == *origin => (key.channel.as_str(), true),
                _ if system => (system::FIRST, false),
                _ => ("", false),
            };
            // System channels are contiguous.
            let items = origin_entries.from(from, beyond).take_while(move |item| !system || item.channel.is_system());
            items.filter(move |item| item.channel.is_system() == system).map(move |item| {
                let (key, entry) = parts(origin, item);
                (item.fingerprint, key, entry)
            })
        })
    }

    /// Adds an entry of our own.
    pub(crate) fn insert_own(&mut self, key: Key, entry: Entry) {
        self.seek_and_put(key, entry);
    }

    /// Merges an entry that a peer sent, unless it must be refused. `wall` is the present time.
    ///
    /// The returned key shares its names with those in the replica, which saves memory.
    pub fn admit(&mut self, keyed: KeyedEntry, wall: Wall) -> Outcome {
        let (mut key, entry) = keyed.into_parts();
        let ahead = entry.stamp.wall().millis_after(wall);
        if ahead > self.skew_max.as_millis() as i64 {
            return Outcome::Refused { key, why: EntryRefusal::Future { ahead_ms: ahead as u64 } };
        }
        if entry.stamp.wall() < self.horizon(wall) {
            return Outcome::Refused { key, why: EntryRefusal::Expired };
        }
        if self.forgotten.get(&key.origin).is_some_and(|up_to| entry.stamp <= *up_to) {
            return Outcome::Refused { key, why: EntryRefusal::Forgotten };
        }

        let mut slot = Err((0, 0));
        if let Some((origin, origin_entries)) = self.by_origin.get_key_value(&key.origin) {
            key.origin = origin.clone();
            slot = origin_entries.find(&key.channel);
            if let Some(stored) = slot.ok().map(|slot| origin_entries.at(slot)) {
                if !entry.supersedes(&stored.entry) {
                    let is_shadowed = stored.entry.scope == Scope::Region && entry.scope == Scope::Global;
                    if is_shadowed && system::understand(&key.channel, &entry.value).is_ok() {
                        key.channel = stored.channel.clone();
                        self.put_last_global(key, entry);
                    }
                    return Outcome::Duplicate;
                }
                key.channel = stored.channel.clone();
            }
        }

        match system::understand(&key.channel, &entry.value) {
            Ok(system_value) => {
                self.put(key.clone(), entry.clone(), slot);
                Outcome::New { key, entry, meaning: system_value }
            }
            Err(_) => Outcome::Refused { key, why: EntryRefusal::Malformed },
        }
    }

    /// Drops entries of `origin` stamped up to `up_to`, and refuses them from now on.
    pub fn forget(&mut self, origin: &NodeId, up_to: Hlc) -> Vec<Key> {
        let bound = self.forgotten.entry(origin.clone()).or_insert(up_to);
        *bound = up_to.max(*bound);
        self.drop_of(origin, |entry| entry.stamp <= up_to).into_iter().map(|(key, _)| key).collect()
    }

    /// Entries stamped before this have expired, by the clock `wall`.
    pub fn horizon(&self, wall: Wall) -> Wall {
        let batch = (self.retain.as_millis() as u64 / EXPIRY_BATCHES).max(1);
        Wall::from_millis((wall - self.retain).as_millis() / batch * batch)
    }

    /// The readings that [`Replica::expire`] would drop.
    pub(crate) fn expiring(&self, wall: Wall) -> Vec<(Key, Entry)> {
        let horizon = self.horizon(wall);
        if horizon <= self.expired_to {
            return Vec::new();
        }
        let old = self.iter().filter(|(key, entry)| entry.stamp.wall() < horizon && !key.channel.is_system());
        old.map(|(key, entry)| (key.to_key(), entry.clone())).collect()
    }

    /// Drops entries that have expired by the clock `wall`. Costs nothing most of the time.
    pub(crate) fn expire(&mut self, wall: Wall) -> Vec<Key> {
        let horizon = self.horizon(wall);
        if horizon <= self.expired_to {
            return Vec::new();
        }
        self.expired_to = horizon;
        for channels in self.hidden.values_mut() {
            channels.retain(|_, hidden| hidden.published_at >= horizon);
        }
        self.hidden.retain(|_, channels| !channels.is_empty());
        self.drop_where(|_, entry| entry.stamp.wall() < horizon)
    }

    /// Drops entries of `origin` stamped after `bound`, and returns those that are not forgotten.
    pub(crate) fn drop_after(&mut self, origin: &NodeId, bound: Hlc) -> Vec<(Key, Entry)> {
        let mut dropped = self.drop_of(origin, |entry| entry.stamp > bound);
        dropped.retain(|(key, entry)| !self.hides(key.borrowed(), entry));
        dropped
    }

    /// True while the replica stores an entry that `forget` hides.
    pub(crate) fn is_hiding(&self, forget: &ForgetChannel) -> bool {
        let key = Key::new(forget.origin.clone(), forget.channel.clone());
        self.held(&key).is_some_and(|entry| self.hides(key.borrowed(), entry))
    }

    /// Hides a channel, by a forget entry published at `published_at`.
    fn hide(&mut self, forget: ForgetChannel, published_at: Wall) {
        let ForgetChannel { origin, channel, up_to, time } = forget;
        self.removals += 1;
        let published_at = published_at.max(up_to.wall());
        let hidden =
            self.hidden.entry(origin).or_default().entry(channel).or_insert(Hidden { up_to, time, published_at });
        if up_to > hidden.up_to {
            hidden.up_to = up_to;
            hidden.time = time;
        }
        hidden.published_at = published_at.max(hidden.published_at);
    }

    /// Drops entries of all origins except `own` that are stamped after `bound`. Returns their number.
    pub(crate) fn drop_future(&mut self, own: &NodeId, bound: Wall) -> usize {
        self.drop_where(|origin, entry| origin != own && entry.stamp.wall() > bound).len()
    }

    fn drop_where(&mut self, gone: impl Fn(&NodeId, &Entry) -> bool) -> Vec<Key> {
        let origins: Vec<NodeId> = self.by_origin.iter().map(|(origin, _)| origin.clone()).collect();
        let dropped = origins.into_iter().flat_map(|origin| self.drop_of(&origin, |entry| gone(&origin, entry)));
        dropped.map(|(key, _)| key).collect()
    }

    /// Drops the entries of `origin` that `gone` selects, and returns them.
    pub(crate) fn drop_of(&mut self, origin: &NodeId, gone: impl Fn(&Entry) -> bool) -> Vec<(Key, Entry)> {
        let Some(origin_entries) = self.by_origin.get_mut(origin) else { return Vec::new() };
        let items = origin_entries.extract(|item| gone(&item.entry));
        if origin_entries.is_empty() {
            self.by_origin.remove(origin);
        }

        self.len -= items.len();
        self.removals += u64::from(!items.is_empty());
        for item in &items {
            self.sketch(item.entry.scope).remove(item.fingerprint);
            match self.system_counts.get_mut(&item.channel) {
                Some(1) => drop(self.system_counts.remove(&item.channel)),
                Some(count) => *count -= 1,
                None => {}
            }
        }
        self.restore_last_global(origin, &gone);
        items.into_iter().map(|item| (Key::new(origin.clone(), item.channel), item.entry)).collect()
    }

    /// Stores the newest global entry shadowed by a region-scoped one.
    fn put_last_global(&mut self, key: Key, entry: Entry) {
        if self.last_global.get(&key).is_some_and(|(_, stored)| !entry.supersedes(stored)) {
            return;
        }
        let print = fingerprint(&key.origin, &key.channel, &entry);
        if let Some((old, _)) = self.last_global.insert(key, (print, entry)) {
            self.global.remove(old);
        }
        if self.global.is_empty() { self.grow_sketches(Scope::Global) } else { self.global.insert(print) }
    }

    /// After entries of `origin` were dropped, restores the global entries that they shadowed, except those that `gone`
    /// selects.
    fn restore_last_global(&mut self, origin: &NodeId, gone: impl Fn(&Entry) -> bool) {
        if self.last_global.is_empty() {
            return;
        }
        let below = self.last_global.iter().filter(|(key, _)| key.origin == *origin);
        let loose = below.filter(|(key, (_, entry))| gone(entry) || self.get(key).is_none());
        for key in loose.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            let Some((print, entry)) = self.last_global.remove(&key) else { continue };
            self.global.remove(print);
            if !gone(&entry) {
                self.seek_and_put(key, entry);
            }
        }
    }

    fn seek_and_put(&mut self, key: Key, entry: Entry) {
        let slot =
            self.by_origin.get(&key.origin).map_or(Err((0, 0)), |origin_entries| origin_entries.find(&key.channel));
        self.put(key, entry, slot);
    }

    /// Inserts an entry at its slot.
    fn put(&mut self, key: Key, entry: Entry, slot: Slot) {
        if key.channel.as_str().starts_with(system::FORGET_CHANNEL)
            && let Ok(SystemValue::ForgetChannel(forget)) = system::understand(&key.channel, &entry.value)
        {
            self.hide(*forget, entry.stamp.wall());
        }

        let scope = entry.scope;
        let fingerprint = fingerprint(&key.origin, &key.channel, &entry);
        let full_key = key.clone();
        let item = Item { channel: key.channel, entry, fingerprint };
        let origin_entries = match self.by_origin.get_mut(&key.origin) {
            Some(origin_entries) => origin_entries,
            None => self.by_origin.add(&key.origin),
        };

        match origin_entries.put(slot, item) {
            // Other regions still hold the old entry, so it stays as the last global one.
            Some(old) if (old.entry.scope, scope) == (Scope::Global, Scope::Region) => {
                self.last_global.insert(full_key, (old.fingerprint, old.entry));
            }
            Some(old) => {
                self.sketch(old.entry.scope).remove(old.fingerprint);
                if scope == Scope::Global
                    && let Some((below, _)) = self.last_global.remove(&full_key)
                {
                    self.global.remove(below);
                }
            }
            None => {
                self.len += 1;
                if full_key.channel.is_system() {
                    let count = self.system_counts.get(&full_key.channel).map_or(1, |count| count + 1);
                    self.system_counts.insert(full_key.channel, count);
                }
            }
        }

        let has_outgrown_sketches = self.symbols < self.symbols_max && self.len * 2 > self.symbols;
        if self.sketch(scope).is_empty() || has_outgrown_sketches {
            return self.grow_sketches(scope);
        }
        self.sketch(scope).insert(fingerprint);
    }

    /// Rebuilds the sketches with more symbols, if the entries have outgrown them. As with a growing vector, that
    /// happens rarely.
    fn grow_sketches(&mut self, scope: Scope) {
        if self.len * 2 > self.symbols {
            self.symbols = (self.len * 4).next_power_of_two().min(self.symbols_max).max(self.symbols);
        }
        for grown in [Scope::Global, Scope::Region] {
            if grown == scope || !self.sketch(grown).is_empty() {
                let mut sketch = Sketch::default();
                let items = self.by_origin.unsorted().iter().flat_map(|(_, origin_entries)| origin_entries.iter());
                let items = items.filter(|item| item.entry.scope == grown);
                let shadowed = (grown == Scope::Global).then(|| self.last_global.values()).into_iter().flatten();
                let shadowed = shadowed.map(|(fingerprint, _)| *fingerprint);
                sketch.grow(self.symbols, items.map(|item| item.fingerprint).chain(shadowed));
                *self.sketch(grown) = sketch;
            }
        }
    }

    /// Brings the sketches up to date. To be called about once a second.
    pub(crate) fn flush_sketches(&mut self) {
        self.global.flush();
        self.region.flush();
        debug_assert_eq!(
            self.summary().0,
            (self.len + self.last_global.len()) as u64,
            "the sketches match the entries"
        );
    }

    fn sketch(&mut self, scope: Scope) -> &mut Sketch {
        match scope {
            Scope::Global => &mut self.global,
            Scope::Region => &mut self.region,
        }
    }
}

impl Share {
    /// True if entries of this scope are compared.
    pub fn includes(self, scope: Scope) -> bool {
        self == Self::All || scope == Scope::Global
    }

    /// The entries that a node of `region` compares with one of `other`.
    pub(crate) fn between(region: &sensorctl_values::id::RegionId, other: &sensorctl_values::id::RegionId) -> Self {
        if region == other { Self::All } else { Self::Global }
    }
}

/// A position in a stream of all entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// True while system channels are sent, which come first.
    pub system: bool,
    /// The last key that was sent.
    pub after: Option<Key>,
}

impl Cursor {
    /// The beginning.
    pub(crate) fn start() -> Self {
        Self { system: true, after: None }
    }

    /// The position after `key`.
    pub(crate) fn after(key: KeyRef<'_>) -> Self {
        Self { system: key.channel.is_system(), after: Some(key.to_key()) }
    }
}

fn parts<'a>(origin: &'a NodeId, item: &'a Item) -> (KeyRef<'a>, &'a Entry) {
    (KeyRef { origin, channel: &item.channel }, &item.entry)
}

/// The fingerprint of an entry, 64 bits. All nodes compute the same one.
///
/// XXH3 of the value's text, seeded by XXH3 of the channel, seeded by XXH3 of the origin, seeded by the stamp; the
/// value's seed has its lowest bit flipped for region scope.
pub fn fingerprint(origin: &NodeId, channel: &Channel, entry: &Entry) -> u64 {
    let by_origin = xxh3_64_with_seed(origin.as_str().as_bytes(), entry.stamp.bits());
    let by_key = xxh3_64_with_seed(channel.as_str().as_bytes(), by_origin);
    xxh3_64_with_seed(entry.value.as_str().as_bytes(), by_key ^ u64::from(entry.scope == Scope::Region))
}

#[cfg(test)]
mod tests;
