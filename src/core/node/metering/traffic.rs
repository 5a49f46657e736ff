//! Bytes on a metered link within the last day.

use std::time::Duration;

use crate::interface::message::bytes_on_the_line;
use sensorctl_values::time::Mono;

const HOUR: Duration = Duration::from_secs(3600);
const HOURS: usize = 24;

/// Bytes of each of the last hours.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    began: Option<Mono>,
    /// The number of an hour since `began`, and its bytes, at that number modulo [`HOURS`].
    hours: [(u64, u64); HOURS],
}

impl Traffic {
    /// Counts a frame with this much content.
    pub(super) fn add(&mut self, now: Mono, content: usize) {
        let hour = now.since(*self.began.get_or_insert(now)).as_secs() / HOUR.as_secs();
        let slot = &mut self.hours[hour as usize % HOURS];
        let before = if slot.0 == hour { slot.1 } else { 0 };
        *slot = (hour, before + bytes_on_the_line(content));
    }

    /// The byte count for up to a day, and the period that it covers.
    pub(super) fn total(&self, now: Mono) -> (u64, Duration) {
        let age = now.since(self.began.unwrap_or(now));
        let first = (age.as_secs() / HOUR.as_secs()).saturating_sub(HOURS as u64 - 1);
        let bytes = self.hours.iter().filter(|(hour, _)| *hour >= first).map(|(_, bytes)| bytes).sum();
        (bytes, age - HOUR * first as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_day_counts() {
        let mut traffic = Traffic::default();
        assert_eq!(traffic.total(Mono::ZERO), (0, Duration::ZERO));
        (0..30).for_each(|hour| traffic.add(Mono::ZERO + HOUR * hour, 1000 - bytes_on_the_line(0) as usize));
        assert_eq!(traffic.total(Mono::ZERO + HOUR * 29 + HOUR / 2), (24_000, HOUR * 23 + HOUR / 2));
        assert_eq!(traffic.total(Mono::ZERO + HOUR * 60), (0, HOUR * 23));
    }
}
