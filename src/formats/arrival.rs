//! Timestamps for readings that have none. The history stores one reading per channel and millisecond, so no channel may
//! get the same millisecond twice.

use std::time::Duration;

use sensorctl_values::id::Channel;
use sensorctl_values::lookup::Lookup;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{FAST_MAX, Wall};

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
    /// The latest time that the clock has shown.
    clock: Wall,
    /// The time that it shows now.
    now: Wall,
    /// By how much it was set back, until it has caught up with the timestamps. Nobody waits for that.
    step: Duration,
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
        Self { floor, clock: floor, now: floor, ..Self::default() }
    }

    /// Forgets the timestamps that cannot collide any more, and all of them if the clock was set back by more than
    /// [`FAST_MAX`]: no reading may be further ahead than that.
    pub fn advance(&mut self, now: Wall) {
        if now + FAST_MAX < self.clock {
            *self = Self::default();
        }

        if now < self.clock {
            self.step = self.step.max(Duration::from_millis(self.clock.millis_after(now).unsigned_abs()));
        } else if self.latest <= now {
            self.step = Duration::ZERO;
        }
        self.clock = self.clock.max(now);
        self.now = now;

        if self.pruned + BACKDATED_MAX <= now {
            self.pruned = now;
            // The clock may yet be set back to the forgotten ones.
            self.floor = self.floor.max(now - BACKDATED_MAX);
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

    /// The time until which a writer of these channels has to wait, if that is in the future.
    pub fn reserved_until<'a>(&self, channels: impl Iterator<Item = &'a Channel>) -> Option<Wall> {
        if self.latest - self.step <= self.now {
            return None;
        }
        channels
            .filter_map(|channel| self.channels.get(channel))
            .map(|slot| slot.last - self.step)
            .max()
            .filter(|last| self.now < *last)
    }

    /// Replaces the arrival times of a batch by unused timestamps, in order. Each channel's last reading keeps its time
    /// if enough earlier timestamps are free for the others. Returns the time until which the caller waits:
    /// the latest timestamp, less a step of the clock.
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
        latest - self.step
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

    /// Assigns times to readings of one channel. Returns the first and the last, and how long the writer waits.
    fn write(arrivals: &mut Arrivals, now: u64, count: usize) -> (u64, u64, u64) {
        let channel = Channel::new("pump").unwrap();
        let mut times = vec![Wall::from_millis(now); count];
        arrivals.advance(Wall::from_millis(now));
        let until = arrivals.assign(times.iter_mut().map(|time| (&channel, time)));
        (times[0].as_millis(), times[count - 1].as_millis(), until.as_millis().saturating_sub(now))
    }

    #[test]
    fn after_a_step_back_of_up_to_ten_seconds_a_channel_goes_on_without_waiting_for_it() {
        let mut arrivals = Arrivals::default();
        assert_eq!(write(&mut arrivals, 50_000, 2000), (48_001, 50_000, 0));
        assert_eq!(write(&mut arrivals, 40_000, 1), (50_001, 50_001, 1));
        assert_eq!(write(&mut arrivals, 42_001, 2000), (50_002, 52_001, 0));
        assert_eq!(arrivals.reserved_until([Channel::new("pump").unwrap()].iter()), None);
    }

    #[test]
    fn a_step_back_does_not_lift_the_limit_of_one_reading_a_millisecond() {
        let mut arrivals = Arrivals::default();
        write(&mut arrivals, 50_000, 1);
        assert_eq!(write(&mut arrivals, 48_000, 500), (50_001, 50_500, 500));

        // The clock has caught up.
        assert_eq!(write(&mut arrivals, 51_000, 1500), (50_501, 52_000, 1000));
    }

    #[test]
    fn no_batch_is_backdated_over_forgotten_times_after_a_step_back() {
        let mut arrivals = Arrivals::default();
        write(&mut arrivals, 50_000, 1);
        arrivals.advance(Wall::from_millis(61_000));
        assert_eq!(write(&mut arrivals, 52_000, 5000), (51_001, 56_000, 0));
    }

    #[test]
    fn after_a_longer_step_back_readings_get_the_new_time() {
        let mut arrivals = Arrivals::after(Wall::from_millis(20_000));
        assert_eq!(assign(&mut arrivals, 20_001), [20_001, 20_001, 7, 20_002, 20_003]);
        assert_eq!(assign(&mut arrivals, 100), [98, 100, 7, 99, 100]);
    }
}
