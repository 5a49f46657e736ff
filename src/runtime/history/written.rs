//! Tracks the bytes that a history writes, since writes wear out flash cards.

use std::collections::VecDeque;

use crate::clock::Clock;
use crate::history::folder::PAGE_BYTES;

const HOUR_MICROS: u64 = 3_600_000_000;

/// Bytes written in each hour of the last 24.
#[derive(Debug, Default)]
pub(super) struct Written(VecDeque<(u64, u64)>);

impl Written {
    /// Counts whole pages.
    pub(super) fn add(&mut self, bytes: u64) {
        let now = Clock::default().now().mono.as_micros() / HOUR_MICROS;
        let bytes = bytes.next_multiple_of(PAGE_BYTES as u64);
        match self.0.back_mut().filter(|(hour, _)| *hour == now) {
            Some((_, sum)) => *sum += bytes,
            None => self.0.push_back((now, bytes)),
        }
        self.0.retain(|(hour, _)| hour + 24 > now);
    }

    /// The sum of the last 24 hours.
    pub(crate) fn within_a_day(&mut self) -> u64 {
        self.add(0);
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }
}
