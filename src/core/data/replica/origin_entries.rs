//! The entries of one origin, in channel order.
//!
//! They are kept in short sorted vectors. A tree of the standard library leaves a third of its slots empty, which costs
//! too much memory in a simulation with thousands of replicas.

use std::cell::{Cell, OnceCell};
use std::cmp::Ordering;
use std::iter;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::data::shared::Shared;
use crate::data::state::entry::Entry;
use crate::data::system::{self, NodeInfo};
use sensorctl_values::id::{Channel, Hash};

/// Decoded `@node` values. In a process with a thousand gateways, each knows all others.
static NODE_INFOS: Shared<NodeInfo> = Shared::new();

/// An entry with its channel and fingerprint.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub channel: Channel,
    pub entry: Entry,
    pub fingerprint: u64,
}

/// The entries of one origin.
#[derive(Clone, Debug, Default)]
pub(super) struct OriginEntries {
    /// Rows of at most [`ITEMS_MAX`] items, none of them empty, in the order of channels.
    rows: SmallVec<Vec<Item>, 1>,
    /// The slot found last. Channels are mostly looked up in order, so the next one is near.
    last: Cell<(u32, u32)>,
    /// Bloom filter of the items' fingerprints. It lets a search skip most origins with few entries.
    filter: u64,
    /// The value of its `@node` entry, decoded when it is first needed.
    info: OnceCell<Option<Arc<NodeInfo>>>,
}

/// Row and index of a channel's item. `Err` if there is none, with the position where it belongs.
pub(super) type Slot = Result<(usize, usize), (usize, usize)>;

/// Largest number of items in a row. A new item moves at most this many others.
const ITEMS_MAX: usize = 128;
/// Number of items tried from the slot found last, before a search.
const NEAR: usize = 3;
/// Maximum number of items for which the filter is kept. More would set nearly all of its bits.
const FILTERED_MAX: usize = 16;

impl OriginEntries {
    /// Number of items.
    pub(super) fn len(&self) -> usize {
        self.rows.iter().map(Vec::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Item> {
        self.rows.iter().flatten()
    }

    pub(super) fn get(&self, channel: &Channel) -> Option<&Item> {
        self.find(channel).ok().map(|slot| self.at(slot))
    }

    /// What the origin has published about itself.
    pub(super) fn info(&self) -> Option<&NodeInfo> {
        let info = self.info.get_or_init(|| {
            let value = &self.get(&system::node_channel())?.entry.value;
            NODE_INFOS.find_or_make(Hash::of(value.as_str().as_bytes()), || value.read().map(Arc::new)).ok()
        });
        info.as_deref()
    }

    /// The item at an occupied slot.
    pub(super) fn at(&self, (row, at): (usize, usize)) -> &Item {
        &self.rows[row][at]
    }

    /// The items from `channel` on, without that one if `beyond`.
    pub(super) fn from<'a>(&'a self, channel: &str, beyond: bool) -> impl Iterator<Item = &'a Item> {
        let is_before =
            |item: &Item| if beyond { item.channel.as_str() <= channel } else { item.channel.as_str() < channel };
        let row = self.rows.partition_point(|row| row.last().is_some_and(is_before));
        let first = self.rows.get(row).map_or(&[][..], |row| &row[row.partition_point(is_before)..]);
        first.iter().chain(self.rows.iter().skip(row + 1).flatten())
    }

    /// Puts an item at the slot that [`OriginEntries::find`] returned. Returns the replaced item.
    pub(super) fn put(&mut self, slot: Slot, item: Item) -> Option<Item> {
        if item.channel.as_str() == system::NODE {
            self.info.take();
        }
        let old = match slot {
            Ok((row, at)) => Some(std::mem::replace(&mut self.rows[row][at], item)),
            Err((row, at)) => {
                self.insert_at(row, at, item);
                None
            }
        };

        self.filter = match &self.rows[..] {
            [items] if items.len() <= FILTERED_MAX => {
                items.iter().fold(0, |filter, item| filter | bits_of(item.fingerprint))
            }
            _ => u64::MAX,
        };
        old
    }

    /// False if none of the wanted fingerprints is here. Each is given by its [`bits_of`].
    pub(crate) fn may_hold(&self, wanted: &[u64]) -> bool {
        wanted.iter().any(|bits| bits & !self.filter == 0)
    }

    /// Removes the items for which `gone` holds, and returns them in order.
    pub(super) fn extract(&mut self, mut gone: impl FnMut(&Item) -> bool) -> Vec<Item> {
        let mut taken = Vec::new();
        for row in &mut self.rows {
            taken.extend(row.extract_if(.., |item| gone(item)));
        }
        if !taken.is_empty() {
            self.info.take();
            for row in (0..self.rows.len()).rev() {
                self.compact_row(row);
            }
        }
        taken
    }

    /// Finds the slot of a channel.
    pub(super) fn find(&self, channel: &Channel) -> Slot {
        let (row, at) = self.last.get();
        let row = row as usize;
        let near = at as usize;
        if let Some(items) = self.rows.get(row) {
            for (at, item) in items.iter().enumerate().skip(near).take(NEAR) {
                match item.channel.cmp(channel) {
                    Ordering::Less => {}
                    Ordering::Equal => return self.slot_at(row, Ok(at)),
                    Ordering::Greater if at > near || (at > 0 && items[at - 1].channel < *channel) => {
                        return self.slot_at(row, Err(at));
                    }
                    Ordering::Greater => break,
                }
            }
            if items[0].channel <= *channel && self.rows.get(row + 1).is_none_or(|row| *channel < row[0].channel) {
                return self.slot_at(row, search(items, channel));
            }
        }

        let above = self.rows.partition_point(|row| row[0].channel <= *channel);
        // It belongs into the last row that begins at or below it, or else into the first row.
        let row = above.saturating_sub(1);
        self.rows.get(row).map_or(Err((0, 0)), |items| self.slot_at(row, search(items, channel)))
    }

    fn slot_at(&self, row: usize, at: Result<usize, usize>) -> Slot {
        let (Ok(near) | Err(near)) = at;
        self.last.set((row as u32, near as u32));
        at.map(|at| (row, at)).map_err(|at| (row, at))
    }

    fn insert_at(&mut self, row: usize, at: usize, item: Item) {
        let last = row + 1 == self.rows.len();
        let Some(items) = self.rows.get_mut(row) else {
            return self.add_row(0, iter::once(item).collect());
        };
        if items.len() < ITEMS_MAX {
            make_room(items);
            return items.insert(at, item);
        }
        if at == ITEMS_MAX && last {
            // Items that come in order fill one row after the other.
            return self.add_row(row + 1, iter::once(item).collect());
        }

        let mut upper = items.split_off(ITEMS_MAX / 2);
        items.shrink_to_fit();
        if at < ITEMS_MAX / 2 {
            items.insert(at, item)
        } else {
            upper.insert(at - ITEMS_MAX / 2, item)
        }
        self.add_row(row + 1, upper);
    }

    fn add_row(&mut self, at: usize, row: Vec<Item>) {
        self.rows.insert(at, row);
    }

    /// Removes an empty row, and joins a short one with the next.
    fn compact_row(&mut self, row: usize) {
        if self.rows[row].is_empty() {
            self.rows.remove(row);
        } else if row + 1 < self.rows.len() && self.rows[row].len() + self.rows[row + 1].len() <= ITEMS_MAX / 2 {
            let mut next = self.rows.remove(row + 1);
            self.rows[row].append(&mut next);
        } else if self.rows[row].len() * 2 < self.rows[row].capacity() {
            self.rows[row].shrink_to_fit();
        }
    }
}

/// The three bits that a fingerprint sets in an origin's filter.
pub(super) fn bits_of(fingerprint: u64) -> u64 {
    (1 << (fingerprint % 64)) | (1 << ((fingerprint >> 6) % 64)) | (1 << ((fingerprint >> 12) % 64))
}

/// The index of a channel in a row, or where it belongs.
fn search(items: &[Item], channel: &Channel) -> Result<usize, usize> {
    // Items that come in order belong at the end.
    match items.last() {
        Some(last) if last.channel < *channel => Err(items.len()),
        _ => items.binary_search_by(|item| item.channel.cmp(channel)),
    }
}

/// Makes room for one more item by growing a quarter. Doubling would leave a third of the memory unused.
fn make_room<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact(1 + items.len() / 4);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::data::hlc::Hlc;
    use crate::data::state::entry::{Scope, Value};

    fn item(channel: u16, fingerprint: u64) -> Item {
        let channel = Channel::new(&format!("c{channel:04}")).unwrap();
        let entry = Entry { value: Value::of(&1), stamp: Hlc::ZERO, scope: Scope::Global };
        Item { channel, entry, fingerprint }
    }

    proptest! {
        #[test]
        fn a_shelf_is_a_sorted_map(steps in prop::collection::vec((0..900u16, 0..8u8), 1..600)) {
            let (mut origin_entries, mut map) = (OriginEntries::default(), BTreeMap::new());

            for (i, (channel, what)) in steps.iter().enumerate() {
                let fresh = item(*channel, i as u64);
                let key = fresh.channel.clone();
                match what {
                    0 => {
                        let gone = origin_entries.extract(|item| item.channel == key);
                        prop_assert_eq!(gone.first().map(|item| item.fingerprint), map.remove(&key));
                    }
                    1 if i % 50 == 0 => {
                        let gone = |fingerprint: u64| fingerprint.is_multiple_of(3);
                        origin_entries.extract(|item| gone(item.fingerprint));
                        map.retain(|_, fingerprint| !gone(*fingerprint));
                    }
                    _ => {
                        let position = origin_entries.find(&key);
                        prop_assert_eq!(origin_entries.put(position, fresh).map(|i| i.fingerprint), map.insert(key, i as u64));
                    }
                }
            }

            let held: Vec<_> = origin_entries.iter().map(|i| (i.channel.clone(), i.fingerprint)).collect();
            prop_assert_eq!(held, map.iter().map(|(c, f)| (c.clone(), *f)).collect::<Vec<_>>());
            prop_assert!(map.values().all(|fingerprint| origin_entries.may_hold(&[bits_of(*fingerprint)])));
            prop_assert_eq!(origin_entries.len(), map.len());
            prop_assert!(origin_entries.rows.iter().all(|row| !row.is_empty() && row.len() <= ITEMS_MAX));

            for (channel, _) in steps.iter().take(20) {
                let at = item(*channel, 0).channel;
                prop_assert_eq!(origin_entries.get(&at).map(|i| i.fingerprint), map.get(&at).copied());
                for beyond in [false, true] {
                    let tail: Vec<_> = origin_entries.from(at.as_str(), beyond).map(|i| i.fingerprint).collect();
                    let is_in = |c: &Channel| if beyond { *c > at } else { *c >= at };
                    let expected: Vec<_> = map.iter().filter(|(c, _)| is_in(c)).map(|(_, f)| *f).collect();
                    prop_assert_eq!(tail, expected);
                }
            }
        }
    }

    #[test]
    fn rows_written_in_order_and_rows_that_shrink_stay_in_order() {
        let full = || {
            let mut origin_entries = OriginEntries::default();
            for n in 0..256u16 {
                let fresh = item(n, u64::from(n));
                let slot = origin_entries.find(&fresh.channel);
                assert!(slot.is_err() && origin_entries.put(slot, fresh).is_none());
            }
            origin_entries
        };
        let held = |origin_entries: &OriginEntries| origin_entries.iter().map(|i| i.fingerprint).collect::<Vec<u64>>();
        let rows = |origin_entries: &OriginEntries| origin_entries.rows.iter().map(Vec::len).collect::<Vec<_>>();
        let mut origin_entries = full();
        assert_eq!((rows(&origin_entries), held(&origin_entries)), (vec![128, 128], (0..256).collect()));
        origin_entries.extract(|i| (20..236).contains(&i.fingerprint));
        assert_eq!((rows(&origin_entries), held(&origin_entries)), (vec![40], (0..20).chain(236..256).collect()));
        assert!((0..20).chain(236..256).all(|n| origin_entries.get(&item(n, 0).channel).is_some()));
        let mut uneven = full();
        uneven.extract(|i| (20..128).contains(&i.fingerprint));
        assert_eq!(rows(&uneven), [20, 128]);
    }
}
