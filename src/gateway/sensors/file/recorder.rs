//! Brings one source's positions to the disk, without letting a slow disk hold up its lines.
//!
//! Lines without a time get the same times again only if their chunk is recorded. So the record is flushed before they are
//! handed on, within the limits of a live write: once a second, and with a wait of half a second.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::sensors::file::positions::Positions;
use sensorctl_core::history::{FLUSH_INTERVAL, LIVE_WAIT_MAX};
use sensorctl_runtime::task;

pub(super) struct Recorder {
    positions: Positions,
    /// A write that has taken too long to wait for.
    late_write: Option<JoinHandle<()>>,
    /// The number of requests for a flush so far.
    requested: watch::Sender<u64>,
    flushed: watch::Receiver<Flushed>,
}

/// The last flush.
#[derive(Clone, Copy)]
struct Flushed {
    /// The number of requests that it covers.
    requests: u64,
    /// How long it took; `None` if it failed.
    took: Option<Duration>,
    /// The earliest start of the next one.
    next: Instant,
}

impl Recorder {
    pub(super) fn new(positions: Positions) -> Self {
        let flushed = positions.clone();
        Self::with_flush(positions, move || flushed.flush())
    }

    /// `flush` blocks, and returns whether it has succeeded.
    fn with_flush(positions: Positions, flush: impl Fn() -> bool + Clone + Send + 'static) -> Self {
        let (requested, requests) = watch::channel(0);
        let (report, flushed) =
            watch::channel(Flushed { requests: 0, took: Some(Duration::ZERO), next: Instant::now() });
        task::spawn(flush_on_request(flush, requests, report));
        Self { positions, late_write: None, requested, flushed }
    }

    pub(super) fn positions(&self) -> &Positions {
        &self.positions
    }

    /// Hands the changed positions to the operating system, where they survive any exit of the process.
    pub(super) async fn write(&mut self) {
        let is_stuck = self.late_write.as_ref().is_some_and(|write| !write.is_finished());
        if is_stuck || !self.positions.are_kept() {
            return;
        }

        let positions = self.positions.clone();
        let mut write = task::spawn_blocking(move || positions.write());
        let is_late = timeout_at(Instant::now() + LIVE_WAIT_MAX, &mut write).await.is_err();
        self.late_write = is_late.then_some(write);
    }

    /// Writes the changed positions, and waits for their flush if that comes soon. Otherwise it follows within a second.
    pub(super) async fn flush(&mut self) {
        let deadline = Instant::now() + LIVE_WAIT_MAX;
        self.write().await;

        let last = *self.flushed.borrow();
        let request = *self.requested.borrow() + 1;
        self.requested.send_replace(request);

        if last.is_next_worth_waiting_for(request, Instant::now(), deadline) {
            let _ = timeout_at(deadline, self.flushed.wait_for(|flushed| flushed.requests >= request)).await;
        }
    }
}

impl Flushed {
    /// Whether the flush for a request is likely to end by the deadline.
    fn is_next_worth_waiting_for(self, request: u64, now: Instant, deadline: Instant) -> bool {
        // A busy file has a flush pending most of the time, and must not be slowed down to one chunk a second.
        let is_only_request = self.requests + 1 == request;
        is_only_request && self.took.is_some_and(|took| self.next.max(now) + took <= deadline)
    }
}

/// Ends once the recorder is gone, and its last request is served.
async fn flush_on_request(
    flush: impl Fn() -> bool + Clone + Send + 'static,
    mut requests: watch::Receiver<u64>,
    report: watch::Sender<Flushed>,
) {
    let mut next = Instant::now();
    while requests.changed().await.is_ok() {
        sleep_until(next).await;
        let covered = *requests.borrow_and_update();
        let began = Instant::now();
        let has_succeeded = task::spawn_blocking(flush.clone()).await.unwrap_or(false);

        next = began + FLUSH_INTERVAL;
        report.send_replace(Flushed { requests: covered, took: has_succeeded.then(|| began.elapsed()), next });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[test]
    fn lines_wait_only_for_a_flush_that_comes_within_half_a_second() {
        let now = Instant::now();
        let waits = |request, took_ms: Option<u64>, next_ms| {
            let next = now + Duration::from_millis(next_ms);
            let last = Flushed { requests: 7, took: took_ms.map(Duration::from_millis), next };
            last.is_next_worth_waiting_for(request, now, now + LIVE_WAIT_MAX)
        };

        assert!(waits(8, Some(20), 0) && waits(8, Some(20), 200));
        assert!(!waits(8, Some(20), 800), "the last one has just begun");
        assert!(!waits(8, Some(600), 0), "the disk is slow");
        assert!(!waits(8, None, 0), "the disk fails");
        assert!(!waits(9, Some(20), 0), "the file is busy, or the disk hangs");
    }

    #[tokio::test]
    async fn a_busy_file_gets_one_flush_a_second_and_its_last_lines_get_one_too() {
        let flushes = Arc::new(AtomicU64::new(0));
        let counter = flushes.clone();
        let began = Instant::now();
        let mut recorder = Recorder::with_flush(Positions::default(), move || {
            counter.fetch_add(1, Ordering::Relaxed);
            true
        });
        for _ in 0..1000 {
            recorder.flush().await;
            tokio::task::yield_now().await;
        }

        recorder.flushed.wait_for(|flushed| flushed.requests == 1000).await.unwrap();
        assert!(flushes.load(Ordering::Relaxed) <= 1 + began.elapsed().as_secs());
    }

    #[tokio::test]
    async fn a_flush_that_hangs_holds_up_no_line_for_good() {
        let disk = Arc::new(tokio::sync::Mutex::new(()));
        let hang = disk.clone().lock_owned().await;
        let mut recorder = Recorder::with_flush(Positions::default(), move || {
            drop(disk.blocking_lock());
            true
        });
        for _ in 0..1000 {
            recorder.flush().await;
        }
        assert_eq!(recorder.flushed.borrow().requests, 0);

        drop(hang);
        recorder.flushed.wait_for(|flushed| flushed.requests == 1000).await.unwrap();
    }
}
