//! Stamps: no origin uses one twice, not even after a restart, and a later write of a client gets a later stamp. Only a
//! reading that is older than the newest of its channel gets the stamp of that one. A restored reading is
//! stamped by its own time, which readings of other channels may have too (S9).

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use crate::oracles::OracleResult;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::replica::Replica;
use sensorctl_core::data::state::entry::{Key, KeyedEntry};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;

/// For each origin, what each stamp was used for, and what was acknowledged to clients.
#[derive(Debug, Default)]
pub(crate) struct Stamps {
    /// Hash of channel and value of each stamp.
    used: BTreeMap<NodeId, BTreeMap<Hlc, u64>>,
    /// Newest stamp acknowledged by each origin.
    acked: BTreeMap<NodeId, Hlc>,
    open: BTreeMap<u64, OpenWrite>,
    /// Origins that may use a stamp twice.
    excused: BTreeSet<NodeId>,
    /// The stamps of restored readings, which the clock has not issued.
    restored: BTreeMap<(NodeId, Channel), BTreeSet<Hlc>>,
}

/// An unanswered write.
#[derive(Debug)]
struct OpenWrite {
    node: NodeId,
    /// The stamp that its own stamps must exceed.
    floor: Hlc,
    /// For each late reading, by its position in the write: the stamp of its channel's newest reading.
    late: BTreeMap<usize, Hlc>,
}

impl Stamps {
    /// An origin has lost its disk or has set its clock back on purpose. From now on it may use a stamp twice.
    pub(crate) fn excuse(&mut self, origin: &NodeId) {
        self.excused.insert(origin.clone());
        self.used.remove(origin);
        self.acked.remove(origin);
        self.open.retain(|_, write| write.node != *origin);
    }

    /// An origin has restored readings from its tail.
    pub(crate) fn restored(&mut self, origin: &NodeId, stamps: &[(Channel, Hlc)]) {
        for (channel, stamp) in stamps {
            self.restored.entry((origin.clone(), channel.clone())).or_default().insert(*stamp);
        }
    }

    /// An origin has written an entry.
    ///
    /// # Errors
    /// If the origin has used the same stamp for another entry.
    pub(crate) fn written(&mut self, entry: &KeyedEntry) -> OracleResult {
        let restored = self.restored.get(&(entry.origin.clone(), entry.channel.clone()));
        if self.excused.contains(&entry.origin) || restored.is_some_and(|stamps| stamps.contains(&entry.stamp)) {
            return Ok(());
        }
        let what = xxh3_64(entry.channel.as_str().as_bytes()) ^ xxh3_64(entry.value.as_str().as_bytes()).rotate_left(1);
        let used = match self.used.get_mut(&entry.origin) {
            Some(used) => used,
            None => self.used.entry(entry.origin.clone()).or_default(),
        };
        if *used.entry(entry.stamp).or_insert(what) != what {
            return Err(format!("{} uses stamp {} twice, now for {}", entry.origin, entry.stamp, entry.channel));
        }
        Ok(())
    }

    /// A client writes on a gateway.
    pub(crate) fn asked(&mut self, write: u64, node: &NodeId) {
        let floor = self.acked.get(node).copied().unwrap_or(Hlc::ZERO);
        self.open.insert(write, OpenWrite { node: node.clone(), floor, late: BTreeMap::new() });
        while self.open.len() > 10_000 {
            self.open.pop_first();
        }
    }

    /// Notes which readings of an open write are older than the newest of their channels in the gateway's `replica`.
    pub(crate) fn note_late(&mut self, write: u64, readings: &[(Channel, Reading)], replica: &Replica) {
        let Some(OpenWrite { node, late, .. }) = self.open.get_mut(&write) else { return };
        for (position, (channel, reading)) in readings.iter().enumerate() {
            let Some(newest) = replica.get(&Key::new(node.clone(), channel.clone())) else { continue };
            if newest.value.reading().is_some_and(|newest| reading.time < newest.time) {
                late.insert(position, newest.stamp);
            }
        }
    }

    /// The write is acknowledged with these stamps.
    ///
    /// # Errors
    /// If the stamps do not rise, or do not exceed every stamp that was acknowledged before the client asked.
    pub(crate) fn answered(&mut self, write: u64, stamps: &[Hlc]) -> OracleResult {
        let Some(OpenWrite { node, floor, late }) = self.open.remove(&write) else { return Ok(()) };
        let issued = stamps.iter().enumerate().filter(|(position, stamp)| late.get(position) != Some(stamp));
        let issued: Vec<Hlc> = issued.map(|(_, stamp)| *stamp).collect();

        if issued.first().is_some_and(|first| *first <= floor) || !issued.is_sorted_by(|a, b| a < b) {
            return Err(format!("{node} acknowledges {stamps:?} for a write asked after {floor} was acknowledged"));
        }
        if let Some(last) = issued.last() {
            let acked = self.acked.entry(node).or_insert(*last);
            *acked = (*acked).max(*last);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::state::entry::{Scope, Value};

    fn entry(channel: &str, stamp: u64, value: &str) -> KeyedEntry {
        KeyedEntry {
            origin: NodeId::new("a").unwrap(),
            channel: Channel::new(channel).unwrap(),
            stamp: Hlc::from_bits(stamp),
            scope: Scope::Global,
            value: Value::of(&value),
            confirm: false,
            repaired: false,
        }
    }

    #[test]
    fn a_stamp_used_twice_is_detected() {
        let mut stamps = Stamps::default();
        assert_eq!(stamps.written(&entry("t", 1, "x")), Ok(()));
        assert_eq!(stamps.written(&entry("t", 1, "x")), Ok(()), "the same write again");
        assert!(stamps.written(&entry("t", 1, "y")).is_err());
        assert!(stamps.written(&entry("u", 1, "x")).is_err());
        stamps.restored(&NodeId::new("a").unwrap(), &[(Channel::new("v").unwrap(), Hlc::from_bits(1))]);
        assert_eq!(stamps.written(&entry("v", 1, "x")), Ok(()));
        assert!(stamps.written(&entry("u", 1, "x")).is_err(), "only the restored reading shares the stamp");
        stamps.excuse(&NodeId::new("a").unwrap());
        assert_eq!(stamps.written(&entry("u", 1, "z")), Ok(()));
    }

    #[test]
    fn a_later_write_with_an_earlier_stamp_is_detected() {
        let (mut stamps, a) = (Stamps::default(), NodeId::new("a").unwrap());
        stamps.asked(1, &a);
        assert_eq!(stamps.answered(1, &[Hlc::from_bits(7), Hlc::from_bits(8)]), Ok(()));
        stamps.asked(2, &a);
        assert!(stamps.answered(2, &[Hlc::from_bits(8)]).is_err());
    }

    #[test]
    fn a_late_reading_may_get_the_stamp_of_its_channel_and_no_other_old_one() {
        let answer = |given: [u64; 2]| {
            let (mut stamps, a) = (Stamps::default(), NodeId::new("a").unwrap());
            stamps.acked.insert(a.clone(), Hlc::from_bits(8));
            stamps.asked(1, &a);
            stamps.open.get_mut(&1).unwrap().late.insert(1, Hlc::from_bits(5));
            stamps.answered(1, &given.map(Hlc::from_bits))
        };
        assert_eq!([answer([9, 5]), answer([9, 10])], [Ok(()), Ok(())]);
        assert!(answer([9, 6]).is_err() && answer([5, 9]).is_err());
    }
}
