//! Per-frame and per-entry counters.
//!
//! Each registry metric is a separate allocation, and touching a few costs as much as merging an entry. So these
//! counters are contiguous, and are copied to the registry on a scrape.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use sensorctl_core::interface::message::Message;

/// Number of recent arrivals used for the median lag.
const LAGS_RETAINED: usize = 512;

/// Frames and their bytes, by type and direction (`in` or `out`).
pub(super) struct Frames([[Count; 2]; Message::TYPES.len()]);

impl Default for Frames {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Default::default()))
    }
}

#[derive(Default)]
struct Count {
    frames: AtomicU64,
    bytes: AtomicU64,
}

impl Frames {
    /// Counts a frame.
    #[inline]
    pub(super) fn add(&self, direction: &str, kind: &str, bytes: usize) {
        if let Some(count) = self.count(direction, kind) {
            count.frames.fetch_add(1, Ordering::Relaxed);
            count.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Number of frames so far, and of their bytes.
    pub(super) fn get(&self, direction: &str, kind: &str) -> (u64, u64) {
        let Some(count) = self.count(direction, kind) else { return (0, 0) };
        (count.frames.load(Ordering::Relaxed), count.bytes.load(Ordering::Relaxed))
    }

    #[inline]
    fn count(&self, direction: &str, kind: &str) -> Option<&Count> {
        let index = Message::TYPES.iter().position(|known| *known == kind)?;
        Some(&self.0[index][usize::from(direction == "out")])
    }
}

/// How long after their stamps entries arrive.
pub(super) struct Lags {
    /// Lacks the last arrivals until [`Lags::catch_up`] is called.
    pub histogram: Histogram,
    last: Mutex<Ring>,
}

/// The last arrivals, in milliseconds.
struct Ring {
    millis: [u32; LAGS_RETAINED],
    /// Total arrivals, and the number already added to the histogram.
    noted: u64,
    observed: u64,
}

impl Default for Lags {
    fn default() -> Self {
        let last = Mutex::new(Ring { millis: [0; LAGS_RETAINED], noted: 0, observed: 0 });
        Self { histogram: Histogram::new(exponential_buckets(0.001, 2.0, 16)), last }
    }
}

impl Lags {
    /// Notes an arrival.
    pub(super) fn add(&self, millis: u64) {
        let mut last = self.last.lock();
        let at = last.noted as usize % LAGS_RETAINED;
        last.millis[at] = millis.try_into().unwrap_or(u32::MAX);
        last.noted += 1;
        if at + 1 == LAGS_RETAINED {
            last.flush(&self.histogram);
        }
    }

    /// Adds the pending arrivals to the histogram.
    pub(super) fn catch_up(&self) {
        self.last.lock().flush(&self.histogram);
    }

    /// Median of the last arrivals, in milliseconds.
    pub(super) fn median(&self) -> Option<u32> {
        let last = self.last.lock();
        let mut millis = last.millis[..last.noted.min(LAGS_RETAINED as u64) as usize].to_vec();
        drop(last);
        millis.sort_unstable();
        millis.get(millis.len() / 2).copied()
    }
}

impl Ring {
    #[cold]
    fn flush(&mut self, histogram: &Histogram) {
        for number in std::mem::replace(&mut self.observed, self.noted)..self.noted {
            histogram.observe(f64::from(self.millis[number as usize % LAGS_RETAINED]) / 1000.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn the_histogram_gets_every_arrival_once_and_the_median_is_of_the_last() {
        let (lags, mut registry) = (Lags::default(), Registry::default());
        registry.register("lag", "", lags.histogram.clone());
        assert_eq!(lags.median(), None);
        for (count, millis, in_all, seconds) in [(3, 1000, 3, 3), (0, 1000, 3, 3), (1200, 2000, 1203, 2403)] {
            (0..count).for_each(|_| lags.add(u64::from(millis)));
            lags.catch_up();
            let mut text = String::new();
            encode(&mut text, &registry).unwrap();
            assert!(text.contains(&format!("lag_sum {seconds}.0\nlag_count {in_all}\n")), "{text}");
            assert_eq!(lags.median(), Some(millis));
        }
    }
}
