//! Times for readings that bring none. The history keeps one reading for each channel and millisecond, so those of one
//! channel that arrive together are moved a millisecond apart.

use crate::formats::Readings;
use sensorctl_core::id::Channel;
use sensorctl_core::lookup::Lookup;
use sensorctl_core::time::Wall;

/// Moves the readings whose time is `now` apart, in their order. The last of each channel keeps that time, unless the first
/// would then be at or before `previous`, when the same sender was last given times. Returns the latest time that was given,
/// or `previous`. If that is after `now`, the caller waits for it.
pub fn spread(readings: &mut Readings, now: Wall, previous: Wall) -> Wall {
    let mut later: Lookup<&Channel, u64> = Lookup::with_capacity(readings.len());
    let mut moved = Vec::with_capacity(readings.len());
    let mut most = 0;
    for (channel, reading) in readings.iter_mut().rev().filter(|(_, reading)| reading.time == now) {
        let count = later.get(&&*channel).copied().unwrap_or(0);
        later.insert(channel, count + 1);
        moved.push((&mut reading.time, count));
        most = most.max(count + 1);
    }
    if most <= 1 {
        return if most == 0 { previous } else { now.max(previous) };
    }
    let last = now.as_millis().max(previous.as_millis() + most);
    moved.into_iter().for_each(|(time, back)| *time = Wall::from_millis(last.saturating_sub(back)));
    Wall::from_millis(last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::reading::Reading;

    #[test]
    fn readings_of_one_channel_get_times_of_their_own_after_those_given_before() {
        let times = |previous| {
            let of = |(name, time)| (Channel::new(name).unwrap(), Reading::new(1.0, Wall::from_millis(time)));
            let mut readings: Readings = [("a", 100), ("b", 100), ("a", 7), ("a", 100), ("a", 100)].map(of).into();
            let last = spread(&mut readings, Wall::from_millis(100), Wall::from_millis(previous));
            (readings.iter().map(|(_, reading)| reading.time.as_millis()).collect::<Vec<_>>(), last.as_millis())
        };
        assert_eq!(times(0), (vec![98, 100, 7, 99, 100], 100));
        assert_eq!(times(99), (vec![100, 102, 7, 101, 102], 102));
    }
}
