//! The entries that this node writes: it stamps them, puts them into the replica, and sends them to neighbours and
//! disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::replica::Share;
use crate::data::signature::is_batch;
use crate::data::state::entry::{Entry, Key, KeyedEntry, Scope, Value};
use crate::data::system;
use crate::data::system::{Forget, ForgetChannel, Metering, NodeInfo};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::hard_state::Record;
use crate::node::replication::unwritten::Unwritten;
use crate::node::replication::{Part, Replication};
use sensorctl_values::id::{Channel, LinkId, NodeId, PersistSeq};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::{FAST_MAX, Mono, Wall};

/// Own channels and the stamps under which they were written.
pub(crate) type Stamped = Vec<(Channel, Hlc)>;

/// Our own entries that are not on disk yet, and when this node started.
#[derive(Debug)]
pub(super) struct Own {
    /// The first stamp after the start, once one could be issued.
    start: Option<Hlc>,
    /// The wall clock at that moment. The stamp may be seconds ahead of it, since it is above all earlier ones.
    began: Option<Wall>,
    /// True once the node leaves.
    leaving: bool,
    /// Channels whose newest entry is still to be written to disk.
    unwritten: Unwritten,
    flush_due: Mono,
    /// Values that wait for a stamp until the clock watermark is on disk.
    unstamped: BTreeMap<Channel, (Value, Scope)>,
    /// Readings of the local sensors that wait for a stamp, the newest of each channel.
    unstamped_readings: BTreeMap<Channel, Reading>,
    /// Stamps of retracted entries that an outpost may have accepted, with their channels (G7).
    retracted: BTreeMap<Hlc, Channel>,
    /// Entries up to this stamp may be restored ones.
    restored_until: Hlc,
}

impl Default for Own {
    fn default() -> Self {
        Self {
            start: None,
            began: None,
            leaving: false,
            unwritten: Unwritten::default(),
            flush_due: Mono::NEVER,
            unstamped: BTreeMap::new(),
            unstamped_readings: BTreeMap::new(),
            retracted: BTreeMap::new(),
            restored_until: Hlc::ZERO,
        }
    }
}

impl Own {
    pub(super) fn deadline(&self) -> Mono {
        self.flush_due
    }

    pub(super) fn began(&self) -> Option<Wall> {
        self.began
    }

    /// Number of entries that wait for the disk or for a stamp.
    pub(super) fn unwritten(&self) -> usize {
        self.unwritten.len() + self.unstamped.len() + self.unstamped_readings.len()
    }
}

/// Own entries stamped while our clock was ahead. All peers reject them, so they are retracted.
pub(crate) struct Retracted {
    /// All entries with later stamps were retracted.
    pub bound: Hlc,
    entries: Vec<(Key, Entry)>,
}

impl Retracted {
    /// The channels of these entries.
    pub(crate) fn channels(&self) -> BTreeSet<&Channel> {
        self.entries.iter().map(|(key, _)| &key.channel).collect()
    }
}

impl Replication {
    /// The first stamp after the start, once one could be issued.
    pub(crate) fn start(&self) -> Option<Hlc> {
        self.own.start
    }

    /// Issues a stamp; `None` until the clock watermark is on disk.
    pub(crate) fn issue(&mut self, cx: &mut Cx<'_>) -> Option<Hlc> {
        self.clock.issue(cx)
    }

    /// The newest stamp of this node.
    pub(crate) fn last_stamp(&self) -> Hlc {
        self.clock.last()
    }

    /// Restores an own reading from a checkpoint, if the disk has none or an older one. A stamp above the clock
    /// watermark was issued while the clock was ahead, and has since been replaced by a lower one. Such a reading is
    /// restored only if the disk has none.
    pub(super) fn restore_agreed(&mut self, cx: &Cx<'_>, keyed: KeyedEntry) {
        let (key, entry) = keyed.into_parts();
        let taken = match self.replica.held(&key) {
            Some(stored) => entry.supersedes(stored) && entry.stamp <= self.clock.last(),
            None => true,
        };
        if taken {
            self.note_own_change(cx, &key.channel);
            self.replica.insert_own(key, entry);
        }
    }

    /// Restores own readings that a crash has taken from the store. Repairs spread them.
    ///
    /// Each is stamped with the earliest time at which it can have arrived, since its sensor's clock may be fast, but
    /// above the entry that it replaces. `stamp_max` has just been issued.
    pub(crate) fn restore_readings(
        &mut self,
        cx: &mut Cx<'_>,
        readings: Vec<(Channel, Reading)>,
        stamp_max: Hlc,
    ) -> Stamped {
        let mut batch = Batch::with_capacity(readings.len());
        for (channel, mut reading) in readings.into_iter().filter(|(_, reading)| reading.check().is_ok()) {
            reading.time = published_time(cx, reading.time);
            let replaced = self.replica.newest_stamp(&Key::new(self.me.node.clone(), channel.clone()));
            let stamp = Hlc::new(reading.time - FAST_MAX, 0).max(replaced.next()).min(stamp_max);
            batch.add(channel, &reading, stamp, self.params.scope);
        }

        let stamped = batch.entries.iter().map(|(channel, entry)| (channel.clone(), entry.stamp)).collect();
        self.own.restored_until = stamp_max;
        self.insert_own(cx, batch.entries, &mut Vec::new());
        stamped
    }

    /// A write is durable. Returns the first stamp after the start, once, as soon as it can be issued.
    pub(crate) fn on_persisted(&mut self, cx: &mut Cx<'_>, part: Part) -> Option<Hlc> {
        self.clock.on_persisted(cx);
        if self.own.start.is_some() {
            return None;
        }

        let start = self.issue(cx)?;
        self.own.start = Some(start);
        self.own.began = Some(cx.now.wall);

        // Entries from disk with later stamps were written while our clock was ahead. They are published again.
        let dropped = self.replica.drop_after(&self.me.node, start);
        self.republish(cx, dropped);
        self.publish_self(cx, part, false);
        self.rescope_own(cx);
        Some(start)
    }

    /// If our clock turns out to have been so far ahead that everybody refuses our stamps, restarts the clock and
    /// retracts those entries, to be published again.
    pub(crate) fn retract_future_entries(&mut self, cx: &mut Cx<'_>) -> Option<Retracted> {
        if !self.clock.has_run_ahead(cx) {
            return None;
        }
        let bound = self.clock.bound(cx);
        let entries = self.replica.drop_after(&self.me.node, bound);
        if entries.iter().any(|(key, _)| is_batch(&key.channel)) {
            self.sign_all_again();
        }
        let newest = self.replica.newest_of(&self.me.node);
        self.clock.restart(cx, newest);
        Some(Retracted { bound, entries })
    }

    /// Republishes retracted entries, with stamps that peers accept.
    pub(crate) fn republish_retracted(&mut self, cx: &mut Cx<'_>, taken: Retracted, part: Part) {
        if self.is_signing() {
            // The outpost's clock may be ahead too.
            let accepted_until = taken.bound.wall() + self.params.clock_skew_max;
            for (key, entry) in &taken.entries {
                if entry.stamp.wall() <= accepted_until && !is_batch(&key.channel) {
                    self.own.retracted.insert(entry.stamp, key.channel.clone());
                }
            }
        }
        self.republish(cx, taken.entries);
        self.publish_self(cx, part, false);
        self.clock.want_mark(cx);
    }

    /// Publishes a channel once more when the clock has passed its retracted stamp. An outpost may hold that entry
    /// without a signature, so that it can neither pass the entry on nor accept one with a lower stamp (G7).
    pub(crate) fn supersede_retracted(&mut self, cx: &mut Cx<'_>) {
        while let Some(due) = self.own.retracted.first_entry().filter(|first| first.key().wall() < cx.now.wall) {
            let (retracted, channel) = due.remove_entry();
            let current = self.replica.get(&Key::new(self.me.node.clone(), channel.clone()));
            if let Some(entry) = current.filter(|entry| entry.stamp <= retracted).cloned()
                && !self.own.unstamped.contains_key(&channel)
            {
                self.publish_scoped(cx, channel, entry.value, entry.scope);
            }
        }
    }

    fn republish(&mut self, cx: &mut Cx<'_>, dropped: Vec<(Key, Entry)>) {
        // A signature batch is only valid with its original stamp.
        for (key, entry) in dropped.into_iter().filter(|(key, _)| !is_batch(&key.channel)) {
            self.publish_scoped(cx, key.channel, entry.value, entry.scope);
        }
    }

    /// Publishes a value on one of our system channels.
    pub(crate) fn publish(&mut self, cx: &mut Cx<'_>, channel: Channel, value: Value) {
        self.publish_together(cx, vec![(channel, value)]);
    }

    /// Publishes several values, which cross each link in one message.
    pub(crate) fn publish_together(&mut self, cx: &mut Cx<'_>, values: Vec<(Channel, Value)>) {
        let scoped = values.into_iter().map(|(channel, value)| {
            let scope = self.scope_of(&channel);
            (channel, value, scope)
        });
        self.stamp_and_put(cx, scoped.collect());
    }

    fn stamp_and_put(&mut self, cx: &mut Cx<'_>, values: Vec<(Channel, Value, Scope)>) {
        let mut stamped = Vec::with_capacity(values.len());
        for (channel, value, scope) in values {
            match self.issue(cx) {
                Some(stamp) => stamped.push((channel, Entry { value, stamp, scope })),
                None => drop(self.own.unstamped.insert(channel, (value, scope))),
            }
        }
        if !stamped.is_empty() {
            self.put_own(cx, stamped, false);
        }
    }

    /// The scope of a channel: global for system channels that other regions need, otherwise as configured.
    fn scope_of(&self, channel: &Channel) -> Scope {
        system::policy(channel).scope.unwrap_or(self.params.scope)
    }

    /// The scope of our `@node` entry. Voters, metered gateways and those with alarm receivers are known in all regions,
    /// others as far as readings spread.
    fn scope_of_self(&self, part: Part) -> Scope {
        let has_receivers = !self.params.alarms.sends.is_empty();
        if part.votes || self.is_metered() || self.needs_top || has_receivers {
            Scope::Global
        } else {
            self.params.scope
        }
    }

    pub(crate) fn publish_scoped(&mut self, cx: &mut Cx<'_>, channel: Channel, value: Value, scope: Scope) {
        self.stamp_and_put(cx, vec![(channel, value, scope)]);
    }

    /// Publishes the values that waited for a stamp.
    pub(crate) fn publish_unstamped(&mut self, cx: &mut Cx<'_>) {
        for (channel, (value, scope)) in std::mem::take(&mut self.own.unstamped) {
            self.publish_scoped(cx, channel, value, scope);
        }
        let readings = std::mem::take(&mut self.own.unstamped_readings);
        self.on_sensed(cx, readings.into_iter().collect());
    }

    /// Publishes this node's identity and address: at start, on change, to refute, and to leave.
    pub(crate) fn publish_self(&mut self, cx: &mut Cx<'_>, part: Part, left: bool) {
        let Some(start) = self.own.start else { return };
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let info = NodeInfo {
            addr: self.params.addr.clone(),
            // On other machines a loopback address leads to their own gateway.
            api: self
                .params
                .api
                .clone()
                .filter(|api| !system::is_loopback(api) || system::is_loopback(&self.params.addr)),
            region: self.params.region.clone(),
            store: self.me.store,
            start,
            version: self.params.software.clone(),
            checkpoint_ms: Some(self.params.consensus.checkpoint_interval.as_millis() as u64),
            key: self.params.key,
            region_label: self.params.region_label.clone().map(Arc::new),
            signs: self.signing.signer.is_some(),
            level: system::LEVEL,
            confirms: self.keeps_history,
            filling: self.is_history_filling,
            regional: self.params.scope == Scope::Region,
            cross_ms: Some((millis(self.params.uplink.keepalive_interval), millis(self.params.uplink.silence_max))),
            metered: if self.is_metered() {
                Some(Metering::On)
            } else {
                self.params.uplink.metered.then_some(Metering::Wanted)
            },
            filtered: self.params.uplink.filtered,
            left,
        };

        let channel = system::node_channel();
        let scope = self.scope_of_self(part);
        if scope == Scope::Region && self.is_known_remotely() {
            // The node no longer votes: other regions get no further updates, and must not keep its old state.
            let gone = NodeInfo { left: true, ..info.clone() };
            self.publish_scoped(cx, channel.clone(), Value::of(&gone), Scope::Global);
        }
        self.publish_scoped(cx, channel, Value::of(&info), scope);
    }

    /// Whether our latest `@node` entry in other regions shows this node as present.
    fn is_known_remotely(&self) -> bool {
        let key = Key::new(self.me.node.clone(), system::node_channel());
        let newest = self.replica.shared_entries(&key, Share::Global).max_by_key(|entry| entry.stamp);
        newest.is_some_and(|entry| entry.value.read::<NodeInfo>().is_ok_and(|info| !info.left))
    }

    /// Republishes `@node` when a role change has changed its scope.
    pub(crate) fn republish_self(&mut self, cx: &mut Cx<'_>, part: Part) {
        let key = Key::new(self.me.node.clone(), system::node_channel());
        let due = self.scope_of_self(part);
        let changed = self.replica.get(&key).is_some_and(|entry| entry.scope != due);
        // A peer may have sent back the global entry of an earlier incarnation, in which this node was a voter.
        if changed || (due == Scope::Region && self.is_known_remotely()) {
            self.publish_self(cx, part, false);
        }
    }

    /// Republishes own readings whose scope has changed since the previous start. Regions that no longer get a reading
    /// are notified, so that they do not keep its last value.
    pub(crate) fn rescope_own(&mut self, cx: &mut Cx<'_>) {
        let scope = self.params.scope;
        let own = self.replica.of_origin(&self.me.node);
        let other = own.filter(|(key, entry)| !key.channel.is_system() && entry.scope != scope);
        let other: Vec<(Channel, Entry)> = other.map(|(key, entry)| (key.channel.clone(), entry.clone())).collect();
        for (channel, entry) in other {
            if scope == Scope::Region
                && let Some(reading) = entry.value.reading()
            {
                let quality = Quality::Bad;
                let note = Some("stays in its region".to_owned());
                let placeholder = Reading { value: None, quality, note, ..Reading::new(0.0, reading.time) };
                self.publish_scoped(cx, channel.clone(), Value::of(&placeholder), Scope::Global);
            }
            self.publish_scoped(cx, channel, entry.value, scope);
        }
    }

    /// Republishes all live entries, with stamps above the one received from a peer.
    pub(super) fn publish_live_again(&mut self, cx: &mut Cx<'_>, part: Part) {
        let own = self.replica.of_origin(&self.me.node);
        let live: Vec<Channel> =
            own.filter(|(key, _)| !key.channel.is_system()).map(|(key, _)| key.channel.clone()).collect();
        for channel in live {
            let stored = self.replica.get(&Key::new(self.me.node.clone(), channel.clone()));
            if let Some((value, scope)) = stored.map(|entry| (entry.value.clone(), entry.scope)) {
                self.publish_scoped(cx, channel, value, scope);
            }
        }
        self.publish_self(cx, part, false);
    }

    /// A peer has sent back an own entry that this node lost in a crash. Advances our clock past its stamp.
    pub(crate) fn on_own_origin(&mut self, cx: &mut Cx<'_>, key: Key, entry: Entry, part: Part) {
        let stamp = entry.stamp;
        self.note_own_change(cx, &key.channel);
        if is_batch(&key.channel) {
            // The old batch may have replaced one that was signed since this start.
            self.sign_all_again();
        }

        // Republishing another recovered entry may have replaced this one already.
        let is_current = self.replica.get(&key).is_some_and(|stored| stored.stamp == stamp);
        // A new disk has no clock mark, so the `@node` of the lost one may have the later stamp.
        let names_other_store = key.channel.as_str() == system::NODE
            && entry.value.read::<NodeInfo>().is_ok_and(|info| info.store != self.me.store);
        if is_current {
            cx.fx.push(Effect::Changed { key, entry });
        }

        if stamp > self.clock.last() {
            self.clock.observe(stamp);
            self.publish_live_again(cx, part);
        } else if is_current && names_other_store {
            self.publish_self(cx, part, self.is_leaving());
        }
    }

    /// An entry of our own is new in the replica: it is signed soon, and written to disk if its kind is persistent.
    fn note_own_change(&mut self, cx: &Cx<'_>, channel: &Channel) {
        self.signing.note(channel);
        if system::policy(channel).is_stored {
            self.flush_soon(cx, channel.clone());
        }
    }

    /// An own entry has expired or was forgotten. The next write deletes it on disk.
    pub(super) fn note_own_dropped(&mut self, cx: &Cx<'_>, channel: Channel) {
        self.signing.note(&channel);
        self.flush_soon(cx, channel);
    }

    fn flush_soon(&mut self, cx: &Cx<'_>, channel: Channel) {
        self.own.unwritten.insert(channel);
        self.own.flush_due = self.own.flush_due.min(cx.now.mono + self.params.store_interval);
    }

    /// Puts stamped entries of our own into the replica, and sends them to the neighbours.
    pub(super) fn put_own(&mut self, cx: &mut Cx<'_>, entries: Vec<(Channel, Entry)>, confirm: bool) {
        let mut keys = Vec::with_capacity(entries.len());
        self.insert_own(cx, entries, &mut keys);
        // An outpost must be able to forward what it confirms, even if this node fails now.
        let batches = self.sign(cx, confirm);
        self.insert_own(cx, batches, &mut keys);
        // Keys that come in order are appended to the outboxes without a search.
        keys.sort_by(|(a, _), (b, _)| a.channel.cmp(&b.channel));
        self.gossip.on_local(cx, &self.replica, &keys, confirm);
    }

    fn insert_own(&mut self, cx: &mut Cx<'_>, entries: Vec<(Channel, Entry)>, keys: &mut Vec<(Key, Scope)>) {
        cx.fx.reserve(entries.len());
        for (channel, entry) in entries {
            self.note_own_change(cx, &channel);
            let key = Key::new(self.me.node.clone(), channel);
            keys.push((key.clone(), entry.scope));
            self.replica.insert_own(key.clone(), entry.clone());
            cx.fx.push(Effect::Changed { key, entry });
        }
    }

    /// Publishes readings of the local sensors. Those are left out that are invalid, or older than the newest.
    pub(crate) fn on_sensed(&mut self, cx: &mut Cx<'_>, readings: Vec<(Channel, Reading)>) {
        let mut batch = Batch::with_capacity(readings.len());
        for (channel, mut reading) in readings {
            reading.time = published_time(cx, reading.time);
            if channel.is_system() || reading.check().is_err() || self.newer(cx, &batch, &channel, &reading).is_some() {
                continue;
            }
            match self.issue(cx) {
                Some(stamp) => batch.add(channel, &reading, stamp, self.params.scope),
                None => {
                    let waiting = self.own.unstamped_readings.get(&channel);
                    if waiting.is_none_or(|waiting| !is_late(cx, reading.time, waiting.time)) {
                        self.own.unstamped_readings.insert(channel, reading);
                    }
                }
            }
        }
        self.put_own(cx, batch.entries, false);
    }

    /// Publishes a client's readings. One older than the newest of its channel is skipped, and gets the stamp of the
    /// newest, which covers it. With `confirm`, neighbours confirm receipt. Returns `None` and publishes nothing until
    /// the clock watermark is on disk.
    pub(crate) fn put(&mut self, cx: &mut Cx<'_>, readings: Vec<(Channel, Reading)>, confirm: bool) -> Option<Stamped> {
        let mut batch = Batch::with_capacity(readings.len());
        let mut stamps = Vec::with_capacity(readings.len());
        let mut late = Vec::new();
        for (channel, mut reading) in readings {
            reading.time = published_time(cx, reading.time);
            if let Some(stamp) = self.newer(cx, &batch, &channel, &reading) {
                late.push((Key::new(self.me.node.clone(), channel.clone()), self.params.scope));
                stamps.push((channel, stamp));
                continue;
            }
            let stamp = self.issue(cx)?;
            stamps.push((channel.clone(), stamp));
            batch.add(channel, &reading, stamp, self.params.scope);
        }

        self.put_own(cx, batch.entries, confirm);
        if confirm && !late.is_empty() {
            self.gossip.on_local(cx, &self.replica, &late, true);
        }
        Some(stamps)
    }

    /// The stamp of the newest reading of a channel, if `reading` is older than that one.
    fn newer(&self, cx: &Cx<'_>, batch: &Batch, channel: &Channel, reading: &Reading) -> Option<Hlc> {
        if let Some((time, stamp)) = batch.newest.get(channel) {
            return is_late(cx, reading.time, *time).then_some(*stamp);
        }
        let stored = self.replica.get(&Key::new(self.me.node.clone(), channel.clone()))?;
        // Only a restored reading is later than its stamp, so most need not be decoded.
        let may_be_older = reading.time < stored.stamp.wall() || stored.stamp <= self.own.restored_until;
        let is_older = may_be_older && is_late(cx, reading.time, stored.value.reading()?.time);
        is_older.then_some(stored.stamp)
    }

    /// Asks a peer to confirm that it holds these of our entries.
    pub(crate) fn confirm_with(&mut self, cx: &mut Cx<'_>, link: LinkId, channels: &BTreeSet<Channel>) {
        let keys: Vec<Key> = channels.iter().map(|channel| Key::new(self.me.node.clone(), channel.clone())).collect();
        self.gossip.confirm_with(cx, &self.replica, link, &keys);
    }

    /// Makes all nodes drop a dead node's entries. Returns `None` and does nothing until the clock watermark is on
    /// disk.
    pub(crate) fn publish_forget(&mut self, cx: &mut Cx<'_>, node: &NodeId, part: Part) -> Option<PersistSeq> {
        let newest = self.replica.newest_of(node);
        let now = self.issue(cx)?;
        let up_to = newest.map_or(now, |newest| newest.max(now));
        self.publish(cx, system::forget_channel(node), Value::of(&Forget { up_to }));
        self.forget(cx, node, up_to, part);
        Some(self.write_own(cx))
    }

    /// Makes all nodes hide this entry, and an `unpublished` reading of this time. Returns `None` and does nothing until
    /// the clock watermark is on disk.
    pub(crate) fn publish_forget_channel(
        &mut self,
        cx: &mut Cx<'_>,
        key: &Key,
        entry: &Entry,
        unpublished: Option<Wall>,
    ) -> Option<()> {
        // Neighbours may hold a restored reading with its original stamp, which is later.
        let up_to = if key.origin == self.me.node { entry.stamp.max(self.own.restored_until) } else { entry.stamp };
        let time = entry.value.reading().map(|reading| reading.time).max(unpublished);
        self.issue(cx)?;
        let forget = ForgetChannel { origin: key.origin.clone(), channel: key.channel.clone(), up_to, time };
        self.publish(cx, system::forget_key_channel(key), Value::of(&forget));
        self.on_channel_forgotten(cx, &forget);
        Some(())
    }

    /// A channel is forgotten. If it is our own, its entry leaves the disk.
    pub(crate) fn on_channel_forgotten(&mut self, cx: &Cx<'_>, forget: &ForgetChannel) {
        if forget.origin == self.me.node {
            self.note_own_dropped(cx, forget.channel.clone());
        }
    }

    /// Writes all own entries to disk that are not there yet.
    pub(crate) fn write_own(&mut self, cx: &mut Cx<'_>) -> PersistSeq {
        self.own.flush_due = Mono::NEVER;
        let mut records = Vec::new();
        for channel in self.own.unwritten.take() {
            let key = Key::new(self.me.node.clone(), channel);
            match self.replica.get(&key) {
                Some(entry) => records.push(Record::Own(KeyedEntry::new(&key, entry))),
                None => records.push(Record::DropOwn(key.channel)),
            }
        }
        cx.write(records)
    }

    /// Piggybacks own entries on another write that is about to be synced, once they have waited half their interval.
    pub(crate) fn flush_own_early(&mut self, cx: &mut Cx<'_>) {
        if self.own.flush_due <= cx.now.mono + self.params.store_interval / 2 {
            self.write_own(cx);
        }
    }

    pub(super) fn flush_own(&mut self, cx: &mut Cx<'_>) {
        if (self.own.flush_due <= cx.now.mono || self.own.leaving) && !self.own.unwritten.is_empty() {
            self.write_own(cx);
        }
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.own.leaving
    }

    /// Publishes that this node leaves.
    pub(crate) fn leave(&mut self, cx: &mut Cx<'_>, part: Part) {
        self.publish_self(cx, part, true);
        self.own.leaving = true;
        self.flush_own(cx);
    }
}

/// Readings that are published together.
struct Batch {
    entries: Vec<(Channel, Entry)>,
    /// Time and stamp of the newest reading of each channel.
    newest: Lookup<Channel, (Wall, Hlc)>,
}

impl Batch {
    fn with_capacity(readings: usize) -> Self {
        Self { entries: Vec::with_capacity(readings), newest: Lookup::with_capacity(readings) }
    }

    fn add(&mut self, channel: Channel, reading: &Reading, stamp: Hlc, scope: Scope) {
        self.newest.insert(channel.clone(), (reading.time, stamp));
        self.entries.push((channel, Entry { value: Value::from(reading), stamp, scope }));
    }
}

/// A reading from a slightly fast clock retains its own time only in the history: no entry is later than its stamp.
fn published_time(cx: &Cx<'_>, time: Wall) -> Wall {
    let now = cx.now.wall.max(cx.raw_wall);
    if now < time && time <= now + FAST_MAX { now } else { time }
}

/// Whether a reading at `time` is older than `newest` (S6). If `newest` is in the future, our clock was set back, and
/// the incoming reading is newer. So is one that was dated by this machine's clock while that is behind.
fn is_late(cx: &Cx<'_>, time: Wall, newest: Wall) -> bool {
    let now = if time <= cx.raw_wall + FAST_MAX { cx.raw_wall } else { cx.now.wall.max(cx.raw_wall) };
    time < newest && newest <= now
}
