//! The outbox of one link holds keys and not values. Sending takes the newest value of each key, so a slow neighbour
//! costs no memory for old values (P12).

use std::collections::{BTreeMap, VecDeque};

use crate::data::replica::Replica;
use crate::data::state::entry::{Key, KeyedEntry, Travel};
use crate::data::system::has_priority;
use sensorctl_values::id::{Channel, NodeId};

/// Bytes of an entry on the wire besides its names and value, roughly.
const ENTRY_OVERHEAD: usize = 72;
/// An empty queue keeps room for this many keys.
const IDLE_CAPACITY: usize = 8;

/// Keys whose newest entry a peer is to get. System channels go first.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    system: Queue,
    readings: Queue,
}

/// Keys that are sent in rounds, each round in key order. A key that comes again waits for the next round, so that busy
/// channels cannot keep later ones from a slow link.
#[derive(Debug, Default)]
struct Queue {
    /// The rest of this round. A key without a mark was removed.
    round: VecDeque<(Key, Option<Travel>)>,
    /// Keys that are not in `round`, and smaller than its last one.
    next: BTreeMap<Key, Travel>,
    len: usize,
}

impl Outbox {
    fn queue_of(&mut self, channel: &Channel) -> &mut Queue {
        if has_priority(channel) { &mut self.system } else { &mut self.readings }
    }

    /// Adds a key.
    pub(super) fn add(&mut self, key: &Key, mark: Travel) {
        self.queue_of(&key.channel).add(key, mark);
    }

    /// True if the key waits.
    pub(super) fn has(&self, key: &Key) -> bool {
        let queue = if has_priority(&key.channel) { &self.system } else { &self.readings };
        queue.index_of(key).map_or_else(|| queue.next.contains_key(key), |at| queue.round[at].1.is_some())
    }

    /// Removes a key.
    pub(super) fn remove(&mut self, key: &Key) {
        self.queue_of(&key.channel).remove(key);
    }

    /// Removes the keys of an origin that the peer has pruned.
    pub(crate) fn drop_origin(&mut self, origin: &NodeId) {
        for queue in [&mut self.system, &mut self.readings].into_iter().filter(|queue| queue.len > 0) {
            // Entries to be confirmed go to every neighbour, also to those that pruned the origin (P13).
            // Nor does a PRUNE concern the shared tree.
            let gone = queue.of_origin(origin).filter(|(_, mark)| matches!(mark, Travel::OnTree | Travel::Overtaking));
            let gone: Vec<Key> = gone.map(|(key, _)| key.clone()).collect();
            for key in &gone {
                queue.remove(key);
            }
        }
    }

    /// True if nothing waits.
    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Takes keys with their newest entries, until these have `bytes_max` bytes; at least one.
    pub(super) fn take(&mut self, replica: &Replica, bytes_max: usize) -> Vec<KeyedEntry> {
        let mut entries = Vec::with_capacity(self.len().min(bytes_max / ENTRY_OVERHEAD + 1));
        let mut bytes = 0;
        for queue in [&mut self.system, &mut self.readings] {
            let first = entries.len();
            let is_one_round = queue.next.is_empty();
            while bytes < bytes_max
                && let Some((key, travel)) = queue.pop()
            {
                // The entry may be forgotten by now.
                let Some(entry) = replica.held(&key) else { continue };
                bytes += key.origin.as_str().len() + key.channel.as_str().len() + entry.value.as_str().len();
                bytes += ENTRY_OVERHEAD;
                entries.push(KeyedEntry::new(&key, entry).with_travel(travel));
            }

            if !is_one_round {
                // Sorted entries are faster for the peer to look up.
                entries[first..].sort_by(|a, b| (&a.origin, &a.channel).cmp(&(&b.origin, &b.channel)));
            }
        }
        entries
    }

    /// Number of keys.
    pub(super) fn len(&self) -> usize {
        self.system.len + self.readings.len
    }
}

impl Queue {
    fn add(&mut self, key: &Key, mark: Travel) {
        if self.round.back().is_none_or(|(last, _)| last < key) {
            self.len += 1;
            return self.round.push_back((key.clone(), Some(mark)));
        }

        let index = self.index_of(key);
        let new = || {
            self.len += 1;
            mark
        };
        let waiting = match index {
            Some(at) => self.round[at].1.get_or_insert_with(new),
            None => self.next.entry(key.clone()).or_insert_with(new),
        };

        // A writer still waits for the confirmation, so a later value must not remove the request.
        if *waiting != Travel::ToConfirm {
            *waiting = mark;
        }
    }

    fn remove(&mut self, key: &Key) {
        if self.len == 0 {
            return;
        }
        let removed = match self.index_of(key) {
            Some(at) => self.round[at].1.take(),
            None => self.next.remove(key),
        };
        self.len -= usize::from(removed.is_some());
        self.finish_round();
    }

    fn pop(&mut self) -> Option<(Key, Travel)> {
        loop {
            let (key, mark) = self.round.pop_front()?;
            self.len -= usize::from(mark.is_some());
            self.finish_round();
            if let Some(mark) = mark {
                return Some((key, mark));
            }
        }
    }

    /// Starts the next round if this one is over, and frees capacity if the queue is empty.
    fn finish_round(&mut self) {
        if self.len == 0 {
            self.round.clear();
            self.round.shrink_to(IDLE_CAPACITY);
        } else if self.round.is_empty() {
            self.round.extend(std::mem::take(&mut self.next).into_iter().map(|(key, mark)| (key, Some(mark))));
        }
    }

    fn index_of(&self, key: &Key) -> Option<usize> {
        self.round.binary_search_by(|(existing, _)| existing.cmp(key)).ok()
    }

    fn of_origin(&self, origin: &NodeId) -> impl Iterator<Item = (&Key, &Travel)> {
        let first = Key::new(origin.clone(), Channel::new("%").expect("the smallest name of a channel"));
        let round = self.round.range(self.round.partition_point(|(key, _)| *key < first)..);
        let round = round.take_while(move |(key, _)| key.origin == *origin);
        let next = self.next.range(first..).take_while(move |(key, _)| key.origin == *origin);
        round.filter_map(|(key, mark)| Some((key, mark.as_ref()?))).chain(next)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_key_that_waits_is_taken_once(steps in prop::collection::vec((0..3, 0..5, 0..8), 1..120)) {
            let (mut outbox, mut expected) = (Outbox::default(), BTreeMap::new());
            for (origin, channel, step) in steps {
                let key = Key::new(format!("n{origin}").parse().unwrap(), format!("c{channel}").parse().unwrap());
                match step {
                    0 => {
                        outbox.remove(&key);
                        expected.remove(&key);
                    }
                    1 => {
                        outbox.drop_origin(&key.origin);
                        expected.retain(|held: &Key, confirm| *confirm || held.origin != key.origin);
                    }
                    2 | 3 => match outbox.readings.pop() {
                        Some((key, mark)) => prop_assert_eq!(expected.remove(&key), Some(mark == Travel::ToConfirm)),
                        None => prop_assert!(expected.is_empty()),
                    },
                    _ => {
                        outbox.add(&key, if step == 4 { Travel::ToConfirm } else { Travel::OnTree });
                        *expected.entry(key).or_default() |= step == 4;
                    }
                }
                prop_assert_eq!(outbox.len(), expected.len());
            }
        }
    }
}
