//! Promise 1: a write is as safe as its acknowledgement says, from the moment of the acknowledgement on.

use std::collections::BTreeMap;

use crate::disk::Store;
use crate::oracles::OracleResult;
use crate::oracles::merges::Merges;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::event::Ack;
use sensorctl_values::id::{Channel, NodeId};

/// A write without an answer yet.
#[derive(Clone, Debug)]
pub(crate) struct Write {
    /// Number of the gateway on which the client writes.
    pub member: usize,
    /// Name of that gateway.
    pub node: NodeId,
    pub channels: Vec<Channel>,
    /// How safe the write must be before it is acknowledged.
    pub ack: Ack,
}

/// Writes without an answer yet, and acknowledged ones that must never be lost.
#[derive(Debug, Default)]
pub(crate) struct Acks {
    open: BTreeMap<u64, Write>,
    /// Newest stamp of each key that was acknowledged as durable.
    safe: BTreeMap<Key, Hlc>,
    /// Newest stamp of each key that was acknowledged as part of a committed checkpoint, which is on a majority of
    /// disks.
    agreed: BTreeMap<Key, Hlc>,
    /// Number of acknowledgements of each level.
    pub given: BTreeMap<&'static str, u64>,
}

impl Acks {
    /// A client asks to write.
    pub(crate) fn asked(&mut self, id: u64, write: Write) {
        self.open.insert(id, write);
        while self.open.len() > 10_000 {
            self.open.pop_first();
        }
    }

    /// The write with this number, if it has no answer yet.
    pub(crate) fn open(&self, id: u64) -> Option<&Write> {
        self.open.get(&id)
    }

    /// A write was refused.
    pub(crate) fn refused(&mut self, id: u64) {
        self.open.remove(&id);
    }

    /// A write is acknowledged. `in_checkpoint` says whether a committed checkpoint holds a key with this stamp or a
    /// newer one.
    ///
    /// # Errors
    /// If the write is less safe than the client wanted.
    pub(crate) fn answered(
        &mut self,
        id: u64,
        stamps: &[Hlc],
        store: &Store,
        merges: &Merges,
        in_checkpoint: impl Fn(&Key, Hlc) -> bool,
    ) -> OracleResult {
        let Some(write) = self.open.remove(&id) else { return Ok(()) };
        if stamps.len() != write.channels.len() {
            return Err(format!("{} stamps for {} readings", stamps.len(), write.channels.len()));
        }

        for (channel, stamp) in write.channels.iter().zip(stamps) {
            let key = Key::new(write.node.clone(), channel.clone());
            let safe = match write.ack {
                // The history's oracle checks what these promise.
                Ack::Memory | Ack::History | Ack::Default => true,
                Ack::Disk | Ack::Mirrored => store.own.get(channel).is_some_and(|entry| entry.stamp >= *stamp),
                Ack::Peers(k) => merges.holders(write.member, &key, *stamp) >= k as usize,
                Ack::Checkpoint => in_checkpoint(&key, *stamp),
            };
            if !safe {
                return Err(format!(
                    "{key} at {stamp} is acknowledged as {:?}, but has not reached that level",
                    write.ack
                ));
            }

            match write.ack {
                Ack::Disk | Ack::Mirrored => drop(self.safe.insert(key, *stamp)),
                Ack::Checkpoint => drop(self.agreed.insert(key, *stamp)),
                Ack::Memory | Ack::History | Ack::Default | Ack::Peers(_) => {}
            }
        }

        let level = match write.ack {
            Ack::Memory => "memory",
            Ack::History | Ack::Default => "history",
            Ack::Disk | Ack::Mirrored => "disk",
            Ack::Peers(_) => "peers",
            Ack::Checkpoint => "checkpoint",
        };
        *self.given.entry(level).or_default() += 1;
        Ok(())
    }

    /// A gateway starts with this store.
    ///
    /// # Errors
    /// If the store lacks an entry that was acknowledged as durable.
    pub(crate) fn recovered(&self, node: &NodeId, store: &Store) -> OracleResult {
        let own = self.safe.iter().filter(|(key, _)| key.origin == *node);
        for (key, stamp) in own {
            if store.own.get(&key.channel).is_none_or(|entry| entry.stamp < *stamp) {
                return Err(format!("{key} at {stamp} was acknowledged as durable and is lost"));
            }
        }
        Ok(())
    }

    /// A gateway has lost its disk. Entries that were only there may be lost; those in committed checkpoints may not.
    pub(crate) fn wiped(&mut self, node: &NodeId) {
        self.safe.retain(|key, _| key.origin != *node);
        self.open.retain(|_, write| write.node != *node);
    }

    /// A majority has lost its disks, which no level covers. `is_destroyed` says of which entries no copy is left.
    pub(crate) fn majority_wiped(&mut self, is_destroyed: impl Fn(&Key, Hlc) -> bool) {
        self.agreed.retain(|key, stamp| !is_destroyed(key, *stamp));
    }

    /// A gateway was forgotten, or has set its clock back. Its entries are dropped, or written again with lower stamps.
    pub(crate) fn excuse(&mut self, node: &NodeId) {
        self.wiped(node);
        self.agreed.retain(|key, _| key.origin != *node);
    }

    /// Entries that every gateway must hold in the end, each with the level of its acknowledgement.
    pub(crate) fn lasting(&self) -> impl Iterator<Item = (&Key, Hlc, &'static str)> {
        let durable = self.safe.iter().map(|(key, stamp)| (key, *stamp, "durable"));
        durable.chain(self.agreed.iter().map(|(key, stamp)| (key, *stamp, "agreed")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::state::entry::{Entry, KeyedEntry, Scope, Value};

    fn key() -> Key {
        Key::new(NodeId::new("a").unwrap(), Channel::new("t").unwrap())
    }

    fn entry(stamp: u64) -> Entry {
        Entry { value: Value::of(&1), stamp: Hlc::from_bits(stamp), scope: Scope::Global }
    }

    fn acked(ack: Ack, store: &Store, merges: &Merges, in_checkpoint: bool) -> OracleResult {
        let mut acks = Acks::default();
        acks.asked(1, Write { member: 0, node: key().origin, channels: vec![key().channel], ack });
        acks.answered(1, &[Hlc::from_bits(5)], store, merges, |_, _| in_checkpoint)
    }

    #[test]
    fn an_acknowledgement_that_promises_too_much_is_detected() {
        let (mut store, mut merges) = (Store::default(), Merges::default());
        assert_eq!(acked(Ack::Memory, &store, &merges, false), Ok(()));
        for ack in [Ack::Disk, Ack::Peers(1), Ack::Checkpoint] {
            assert!(acked(ack, &store, &merges, false).is_err(), "{ack:?}");
        }
        store.own.insert(key().channel, KeyedEntry::new(&key(), &entry(5)));
        merges.changed(1, &key(), &entry(6)).unwrap();
        for ack in [Ack::Disk, Ack::Peers(1), Ack::Checkpoint] {
            assert_eq!(acked(ack, &store, &merges, true), Ok(()), "{ack:?}");
        }
        assert!(acked(Ack::Peers(2), &store, &merges, true).is_err());
    }

    #[test]
    fn a_durable_write_that_is_lost_is_detected() {
        let mut store = Store::default();
        store.own.insert(key().channel, KeyedEntry::new(&key(), &entry(5)));
        let mut acks = Acks::default();
        acks.asked(1, Write { member: 0, node: key().origin, channels: vec![key().channel], ack: Ack::Disk });
        acks.answered(1, &[Hlc::from_bits(5)], &store, &Merges::default(), |_, _| false).unwrap();
        assert_eq!(acks.recovered(&key().origin, &store), Ok(()));
        assert!(acks.recovered(&key().origin, &Store::default()).is_err());
        acks.wiped(&key().origin);
        assert_eq!(acks.recovered(&key().origin, &Store::default()), Ok(()));
        assert_eq!(acks.lasting().count(), 0);
    }

    #[test]
    fn an_entry_in_a_checkpoint_outlives_the_disk_of_its_writer_until_the_writer_is_forgotten() {
        let mut acks = Acks::default();
        acks.asked(1, Write { member: 0, node: key().origin, channels: vec![key().channel], ack: Ack::Checkpoint });
        acks.answered(1, &[Hlc::from_bits(5)], &Store::default(), &Merges::default(), |_, _| true).unwrap();
        acks.wiped(&key().origin);
        assert_eq!(acks.lasting().collect::<Vec<_>>(), [(&key(), Hlc::from_bits(5), "agreed")]);
        acks.excuse(&key().origin);
        assert_eq!(acks.lasting().count(), 0);
    }
}
