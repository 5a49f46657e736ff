//! Rollup scheduling: a day's minutes once it is over, and the hours of thirty days.
//!
//! Late readings outdate rollups, which are then recomputed. No record of past rollups is needed: a rollup block covers
//! all blocks with lower numbers.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Dated, Kind, Sealed, Table, pack_rows};
use sensorctl_values::time::Wall;

/// The block metadata needed for scheduling.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    /// Its number in the chain.
    pub number: u64,
    /// What it holds.
    pub kind: Kind,
    /// The earliest time in it.
    pub from: Wall,
    /// The latest.
    pub to: Wall,
    /// Samples or rows in it.
    pub count: u64,
}

/// A time range that is due for a rollup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// The resolution of the resulting rows.
    pub kind: Kind,
    /// Its beginning.
    pub from: Wall,
    /// The end, exclusive.
    pub to: Wall,
}

/// The rule for one rollup level.
struct Rule {
    kind: Kind,
    /// The kind of its input blocks.
    of: Kind,
    /// The interval that is covered entirely or not at all, in milliseconds.
    slot: u64,
    /// The period that must have ended, in milliseconds.
    group: u64,
    /// Maximum number of samples or rows in a block that spans several slots. Bounds memory use.
    count_max: u64,
}

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const MONTH: u64 = 30 * DAY;
/// Maximum number of samples from several days in one rollup.
const SPARSE_COUNT: u64 = 16_000;
const RULES: [Rule; 2] = [
    Rule { kind: Kind::Minute, of: Kind::Raw, slot: HOUR, group: DAY, count_max: 500_000 },
    Rule { kind: Kind::Hour, of: Kind::Minute, slot: DAY, group: MONTH, count_max: 3_000_000 },
];

/// The newest blocks with data for a slot.
#[derive(Default)]
struct Slot {
    newest: u64,
    summed: u64,
    count: u64,
}

impl Slot {
    fn is_outdated(&self) -> bool {
        self.newest > self.summed
    }
}

/// What is due next in a chain with these blocks, whose payloads are all held.
pub fn due(blocks: &[Mark], now: Wall) -> Option<Due> {
    all_due(blocks, now).into_iter().next()
}

/// All due minute rollups in time order; if there are none, all due hour rollups.
pub fn all_due(blocks: &[Mark], now: Wall) -> Vec<Due> {
    RULES.iter().map(|rule| rule.due(blocks, now)).find(|due| !due.is_empty()).unwrap_or_default()
}

impl Rule {
    fn due(&self, blocks: &[Mark], now: Wall) -> Vec<Due> {
        let mut slots: BTreeMap<u64, Slot> = BTreeMap::new();
        for block in blocks.iter().filter(|block| block.kind == self.of) {
            let within = self.slots_of(block);
            let count = block.count / (within.end() - within.start() + 1);
            for slot in within {
                let slot = slots.entry(slot).or_default();
                slot.newest = slot.newest.max(block.number);
                slot.count += count;
            }
        }

        // Most rollups of a full history are of samples that are gone, and need no slots.
        for block in blocks.iter().filter(|block| block.kind == self.kind && block.from <= block.to) {
            for (_, slot) in slots.range_mut(self.slots_of(block)) {
                slot.summed = slot.summed.max(block.number);
            }
        }

        let first = self.first_due(&slots, 0, now);
        std::iter::successors(first, |due| self.first_due(&slots, due.to.as_millis() / self.slot, now)).collect()
    }

    /// The first rollup that is due from the slot `from` on. It ends with the last outdated slot that fits into its block.
    fn first_due(&self, slots: &BTreeMap<u64, Slot>, from: u64, now: Wall) -> Option<Due> {
        let is_over = |slot: u64| self.group_of(slot) < now.as_millis() / self.group;
        let first = *slots.range(from..).find(|(number, slot)| slot.is_outdated() && is_over(**number))?.0;

        let mut last = first;
        let mut count = 0;
        let mut current = self.group_of(first);
        for (&number, slot) in slots.range(first..) {
            let is_same_month = number * self.slot / MONTH == first * self.slot / MONTH;
            if !is_same_month || !is_over(number) {
                break;
            }

            // Whole days with few readings share a block, since each block costs two syncs of the disk.
            let group = self.group_of(number);
            let joins = group == current || (group == current + 1 && self.is_sparse(slots, number, count));
            if !joins {
                break;
            }

            current = group;
            count += slot.count;
            if count > self.count_max && number > first {
                break;
            }
            if slot.is_outdated() {
                last = number;
            }
        }

        let [from, to] = [first, last + 1].map(|slot| Wall::from_millis(slot * self.slot));
        Some(Due { kind: self.kind, from, to })
    }

    /// True if the group that begins at the slot `from` is outdated, and small enough to join `before` samples in a block.
    fn is_sparse(&self, slots: &BTreeMap<u64, Slot>, from: u64, before: u64) -> bool {
        let group = slots.range(from..).take_while(|(number, _)| self.group_of(**number) == self.group_of(from));
        group.clone().any(|(_, slot)| slot.is_outdated())
            && before + group.map(|(_, slot)| slot.count).sum::<u64>() <= SPARSE_COUNT
    }

    fn slots_of(&self, block: &Mark) -> RangeInclusive<u64> {
        block.from.as_millis() / self.slot..=block.to.as_millis() / self.slot
    }

    fn group_of(&self, slot: u64) -> u64 {
        slot * self.slot / self.group
    }
}

impl Due {
    /// Rows of this time, ready for a block.
    pub fn seal(self, rows: &Table) -> Sealed {
        let count = rows.values().map(|rows| rows.len() as u64).sum();
        let to = Wall::from_millis(self.to.as_millis() - 1);
        Sealed { kind: self.kind, payload: pack_rows(rows), from: self.from, to, count }
    }

    /// The records within this time range.
    pub fn part<'a, T: Dated>(&self, records: &'a [T]) -> &'a [T] {
        let index = |time: Wall| records.partition_point(|record| record.time() < time);
        &records[index(self.from)..index(self.to)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(number: u64, hour: u64, count: u64) -> Mark {
        let from = Wall::from_millis(hour * HOUR + 5);
        Mark { number, kind: Kind::Raw, from, to: Wall::from_millis(hour * HOUR + HOUR + 5), count }
    }

    fn hours(due: Option<Due>) -> Option<(Kind, u64, u64)> {
        due.map(|due| (due.kind, due.from.as_millis() / HOUR, due.to.as_millis() / HOUR))
    }

    fn at(hour: u64) -> Wall {
        Wall::from_millis(hour * HOUR)
    }

    /// Computes rollups until none is due.
    fn settle(blocks: &mut Vec<Mark>, now: Wall) -> Vec<(Kind, u64, u64)> {
        let mut all = Vec::new();
        while let Some(due) = due(blocks, now) {
            let number = blocks.iter().map(|block| block.number).max().unwrap() + 1;
            let to = Wall::from_millis(due.to.as_millis() - 1);
            blocks.push(Mark { number, kind: due.kind, from: due.from, to, count: 1 });
            all.extend(hours(Some(due)));
        }
        all
    }

    #[test]
    fn a_day_is_rolled_up_once_it_is_over_and_again_after_late_readings() {
        let mut blocks = vec![raw(1, 30, 10), raw(2, 40, 10), raw(3, 49, 10)];
        assert!(due(&blocks, at(47)).is_none());
        assert_eq!(settle(&mut blocks, at(50)), [(Kind::Minute, 30, 42)]);
        blocks.push(raw(9, 35, 1));
        assert_eq!(settle(&mut blocks, at(50)), [(Kind::Minute, 35, 37)]);
        assert_eq!(settle(&mut blocks, at(72)), [(Kind::Minute, 49, 51)]);
    }

    #[test]
    fn thirty_days_are_rolled_up_to_hours() {
        let mut blocks: Vec<_> = (0..30).map(|day| raw(day + 1, day * 24, 10)).collect();
        assert!(settle(&mut blocks, at(29 * 24)).iter().all(|(kind, ..)| *kind == Kind::Minute));
        assert_eq!(settle(&mut blocks, at(30 * 24)), [(Kind::Minute, 696, 698), (Kind::Hour, 0, 720)]);
    }

    #[test]
    fn days_with_few_readings_are_rolled_up_together() {
        let mut blocks: Vec<_> = (0..5).map(|day| raw(day + 1, day * 24, 5000)).collect();
        assert_eq!(settle(&mut blocks, at(120)), [(Kind::Minute, 0, 50), (Kind::Minute, 72, 98)]);
    }

    #[test]
    fn a_large_rollup_is_split_into_blocks() {
        let mut blocks: Vec<_> = (0..23).map(|hour| raw(hour + 1, hour, 900_000)).collect();
        let all = settle(&mut blocks, at(24));
        assert!(all.len() > 5 && all.iter().all(|(_, from, to)| to - from <= 3), "{all:?}");
        assert_eq!(all.iter().map(|(_, from, to)| to - from).sum::<u64>(), 24);
    }
}
