//! Timestamps for readings that have none. The history stores one reading per channel and millisecond, so no channel may
//! get the same millisecond twice.

use std::time::Duration;

use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

const STEP: Duration = Duration::from_millis(1);
/// Maximum readings per request.
pub const BATCH_MAX: usize = 10_000;
/// How far the first reading of the largest batch is backdated. Older timestamps need not be remembered.
const BACKDATED_MAX: Duration = Duration::from_millis(BATCH_MAX as u64);

/// The last timestamp that each channel was assigned.
#[derive(Debug, Default)]
pub struct Arrivals {
    channels: Lookup<Channel, Slot>,
    /// All timestamps are later than this.
    floor: Wall,
    /// The latest timestamp of all channels.
    latest: Wall,
    clock: Wall,
    pruned: Wall,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    last: Wall,
    /// Readings of the current batch that have no timestamp yet.
    pending: u32,
}

impl Arrivals {
    /// Backdates nothing to `floor` or before, where another process may have assigned timestamps.
    pub fn after(floor: Wall) -> Self {
        Self { floor, clock: floor, ..Self::default() }
    }

    /// Forgets the timestamps that cannot collide any more, and all of them if the clock was set back.
    pub fn advance(&mut self, now: Wall) {
        if now < self.clock {
            *self = Self::default();
        }
        self.clock = now;
        if self.pruned + BACKDATED_MAX <= now {
            self.pruned = now;
            let all = std::mem::take(&mut self.channels);
            for (channel, slot) in all.items().iter().filter(|(_, slot)| now <= slot.last + BACKDATED_MAX) {
                self.channels.insert(channel.clone(), *slot);
            }
        }
    }

    /// Notes the recent times that readings state themselves, so that no later batch is backdated over them.
    pub fn note_stated(&mut self, readings: &[(Channel, Reading)], arrived: Wall) {
        let recent = arrived - BACKDATED_MAX..arrived;
        for (channel, reading) in readings.iter().filter(|(_, reading)| recent.contains(&reading.time)) {
            let index = self.index_of(channel);
            let slot = self.channels.value_at(index);
            slot.last = slot.last.max(reading.time);
        }
    }

    fn index_of(&mut self, channel: &Channel) -> usize {
        self.channels.position(channel).unwrap_or_else(|| {
            self.channels.insert(channel.clone(), Slot { last: self.floor, pending: 0 });
            self.channels.count() - 1
        })
    }

    /// The latest timestamp of these channels, if it is in the future.
    pub fn reserved_until<'a>(&self, channels: impl Iterator<Item = &'a Channel>) -> Option<Wall> {
        if self.latest <= self.clock {
            return None;
        }
        channels
            .filter_map(|channel| self.channels.get(channel))
            .map(|slot| slot.last)
            .max()
            .filter(|last| self.clock < *last)
    }

    /// Replaces the arrival times of a batch by unused timestamps, in order. Each channel's last reading keeps its time
    /// if enough earlier timestamps are free for the others. Returns the latest timestamp; if that is in the future,
    /// the caller waits for it.
    pub fn assign<'a>(&mut self, batch: impl Iterator<Item = (&'a Channel, &'a mut Wall)>) -> Wall {
        let mut times = Vec::new();
        for (channel, time) in batch {
            let index = self.index_of(channel);
            self.channels.value_at(index).pending += 1;
            times.push((index, time));
        }
        let mut latest = Wall::default();
        for (index, time) in times {
            let slot = self.channels.value_at(index);
            slot.pending -= 1;
            slot.last = (*time - STEP * slot.pending).max(slot.last + STEP);
            *time = slot.last;
            latest = latest.max(slot.last);
        }
        self.latest = self.latest.max(latest);
        latest
    }
}

/// The channels and times of the readings that have their time of arrival.
pub fn untimed(readings: &mut [(Channel, Reading)], arrived: Wall) -> impl Iterator<Item = (&Channel, &mut Wall)> {
    readings
        .iter_mut()
        .map(|(channel, reading)| (&*channel, &mut reading.time))
        .filter(move |(_, time)| **time == arrived)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(arrivals: &mut Arrivals, now: u64) -> [u64; 5] {
        let reading = |(name, time)| (Channel::new(name).unwrap(), Reading::new(1.0, Wall::from_millis(time)));
        let mut readings = [("a", now), ("b", now), ("a", 7), ("a", now), ("a", now)].map(reading);
        arrivals.advance(Wall::from_millis(now));
        arrivals.assign(untimed(&mut readings, Wall::from_millis(now)));
        readings.map(|(_, reading)| reading.time.as_millis())
    }

    #[test]
    fn consecutive_batches_do_not_overlap() {
        let mut arrivals = Arrivals::default();
        assert_eq!(assign(&mut arrivals, 100), [98, 100, 7, 99, 100]);
        assert_eq!(assign(&mut arrivals, 101), [101, 101, 7, 102, 103]);
        let reserved = |name| arrivals.reserved_until([Channel::new(name).unwrap()].iter()).map(Wall::as_millis);
        assert_eq!((reserved("a"), reserved("b")), (Some(103), None));
    }

    #[test]
    fn a_batch_is_not_backdated_over_a_reading_with_its_own_time() {
        let mut arrivals = Arrivals::default();
        let stated = [(Channel::new("a").unwrap(), Reading::new(1.0, Wall::from_millis(19_999)))];
        arrivals.note_stated(&stated, Wall::from_millis(20_000));
        assert_eq!(assign(&mut arrivals, 20_000), [20_000, 20_000, 7, 20_001, 20_002]);
    }

    #[test]
    fn a_clock_that_is_set_back_causes_no_wait() {
        let mut arrivals = Arrivals::after(Wall::from_millis(9000));
        assert_eq!(assign(&mut arrivals, 9001), [9001, 9001, 7, 9002, 9003]);
        assert_eq!(assign(&mut arrivals, 100), [98, 100, 7, 99, 100]);
    }
}
