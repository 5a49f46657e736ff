//! The coverage of readings that state no interval, and come regularly but more rarely than their `ttl`.
//!
//! Invariant: the inferred interval changes no value, and no time until which a value is valid.

use std::collections::VecDeque;
use std::ops::Range;

use sensorctl_series::{Profile, Row};
use sensorctl_values::time::Wall;

/// So many equal pauses in a row establish an interval, and as many others end it.
pub(super) const IN_A_ROW: usize = 3;
/// The longest interval, as in a device profile.
const INTERVAL_MAX_MS: u64 = 86_400_000;

/// The pauses between one channel's readings. Times are milliseconds since 1970.
#[derive(Default)]
pub(super) struct Spacing {
    /// The start of the current span.
    from: u64,
    last: Option<u64>,
    /// The newest pauses, which a later one may still show to be regular.
    recent: VecDeque<Range<u64>>,
    interval_ms: Option<u64>,
    /// What earlier pauses cover of the span.
    covered_ms: u64,
    /// The readings of the span that are not usable.
    unusable: u64,
    is_settled: bool,
}

impl Spacing {
    /// Starts a later span.
    pub(super) fn restart(&mut self, from: Wall) {
        self.from = from.as_millis();
        self.covered_ms = 0;
        self.unusable = 0;
    }

    /// Whether earlier rows would not change the result.
    pub(super) fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub(super) fn interval_s(&self) -> Option<u32> {
        self.interval_ms.map(|ms| ms.div_ceil(1000) as u32)
    }

    /// Adds the next reading, minute or hour.
    pub(super) fn add(&mut self, row: &Row, profile: Profile) {
        let (Some(detail), Some(pauses)) = (row.detail, row.samples().checked_sub(1)) else { return };
        let [first, last] = [detail.first_ms, detail.last_ms].map(|ms| row.from.as_millis().saturating_add(ms));
        let mean = last.saturating_sub(first) / pauses.max(1);

        let is_stated = detail.declared.interval_s.is_some() || profile.interval_ttl_min_ms != Some(profile.ttl_ms);
        let is_frequent = pauses >= IN_A_ROW as u64 && mean < profile.ttl_ms / 2;
        if is_stated || is_frequent {
            self.covered_ms = self.covered_ms(Wall::from_millis(first));
            *self = Self { from: self.from, covered_ms: self.covered_ms, is_settled: true, ..Self::default() };
            return;
        }
        self.unusable += row.missing;

        // A rollup only has its longest pause, rounded up to minutes. The others are taken to share the rest.
        let longest = detail.gap_minutes.saturating_mul(60_000);
        let is_even = pauses < 2 || longest <= mean + mean / 10 + 60_000;
        let step = if is_even { mean } else { (mean * pauses).saturating_sub(longest) / (pauses - 1) };
        let is_plausible = is_even || self.interval_ms.is_some_and(|interval| step < 2 * interval);
        let known = if is_plausible { pauses } else { 1 };

        for index in 0..known {
            self.add_time(first + index * step, profile.ttl_ms);
        }
        self.add_time(last, profile.ttl_ms);
    }

    fn add_time(&mut self, at: u64, ttl_ms: u64) {
        let last = *self.last.get_or_insert(at);
        if at <= last {
            return;
        }

        self.last = Some(at);
        self.recent.push_back(last..at);
        if self.recent.len() < IN_A_ROW {
            return;
        }

        self.is_settled = true;
        let count_like = |length| self.recent.iter().filter(|pause| is_about(pause, length)).count();
        let mean = (at - self.recent[0].start) / IN_A_ROW as u64;
        if count_like(mean) == IN_A_ROW {
            let exceeds_ttl = self.recent.iter().any(|pause| pause.end - pause.start > ttl_ms);
            self.interval_ms = (exceeds_ttl && mean <= INTERVAL_MAX_MS).then_some(mean);
        } else if self.interval_ms.is_some_and(|interval| count_like(interval) == 0) {
            self.interval_ms = None;
        }

        self.covered_ms += self.recent.pop_front().map_or(0, |oldest| self.covered_of(&oldest));
    }

    /// The time of the span, up to `end`, in which no regular reading was overdue.
    pub(super) fn covered_ms(&self, end: Wall) -> u64 {
        let open = self.last.map(|last| last..end.as_millis().max(last));
        let recent: u64 = self.recent.iter().chain(&open).map(|pause| self.covered_of(pause)).sum();
        (self.covered_ms + recent).saturating_sub(self.unusable * self.interval_ms.unwrap_or(INTERVAL_MAX_MS))
    }

    fn covered_of(&self, pause: &Range<u64>) -> u64 {
        let Some(interval) = self.interval_ms else { return 0 };
        let end = if is_about(pause, interval) { pause.end } else { pause.end.min(pause.start + interval) };
        end.saturating_sub(pause.start.max(self.from))
    }
}

fn is_about(pause: &Range<u64>, length: u64) -> bool {
    (pause.end - pause.start).abs_diff(length) <= length / 10
}
