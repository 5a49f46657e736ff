//! The only module that reads a clock.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use sensorctl_values::time::{Mono, Now, Wall};

/// Monotonic and wall time of this process.
///
/// `offset_ms` shifts the wall reading: a test aid (`clock_offset` in a node's configuration) that shows
/// what a wrong clock does without touching the machine's.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    offset_ms: i64,
    /// Set in the clock of a running gateway.
    correction: Option<&'static Correction>,
}

/// The time that a node uses in place of the machine's wall clock.
#[derive(Debug, Default)]
pub(crate) struct Correction {
    /// Milliseconds by which that time is ahead of the monotonic clock; zero while the machine's clock is used.
    ahead_ms: AtomicI64,
    is_estimate: AtomicBool,
}

impl Correction {
    /// Clocks are `Copy` and may outlive their node, so these few bytes are never freed.
    pub(crate) fn leak() -> &'static Self {
        Box::leak(Box::default())
    }

    /// When the machine's clocks showed `raw`, the node's time was `used`.
    pub(crate) fn set(&self, raw: Now, used: Wall, is_estimate: bool) {
        let ahead_ms = if used == raw.wall { 0 } else { used.as_millis() as i64 - millis(raw.mono) };
        // Rounding moves the difference by a millisecond, which must not make the time go back.
        if self.ahead_ms.load(Ordering::Relaxed).abs_diff(ahead_ms) > 1 {
            self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
        }
        self.is_estimate.store(is_estimate, Ordering::Relaxed);
    }
}

fn millis(mono: Mono) -> i64 {
    (mono.as_micros() / 1000) as i64
}

/// Clock readings this close together count as simultaneous.
const SIMULTANEOUS_WITHIN: Duration = Duration::from_millis(1);
/// Maximum attempts to read both clocks simultaneously.
const READINGS_MAX: usize = 10;

impl Clock {
    /// A clock whose wall reading is off by that many milliseconds.
    pub const fn new(offset_ms: i64) -> Self {
        Self { offset_ms, correction: None }
    }

    /// This clock with the wall time that a node uses.
    pub(crate) const fn corrected_by(self, correction: &'static Correction) -> Self {
        Self { correction: Some(correction), ..self }
    }

    /// This clock with the machine's own wall time.
    #[must_use]
    pub const fn uncorrected(self) -> Self {
        Self::new(self.offset_ms)
    }

    /// True if the wall time is counted from the last one before the gateway's start, since the machine's is behind that.
    pub fn is_estimate(&self) -> bool {
        self.correction.is_some_and(|correction| correction.is_estimate.load(Ordering::Relaxed))
    }

    /// Reads both clocks at one instant. Preemption between the two reads would look like a backward wall clock step,
    /// so they are repeated if they took long.
    #[expect(clippy::disallowed_methods, reason = "time enters the program here and nowhere else")]
    pub fn now(&self) -> Now {
        let mut mono = origin().elapsed();
        let mut since_epoch = Duration::ZERO;
        for _ in 0..READINGS_MAX {
            since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let began = std::mem::replace(&mut mono, origin().elapsed());
            if mono - began < SIMULTANEOUS_WITHIN {
                break;
            }
        }
        let mono = Mono::from_micros(mono.as_micros() as u64);
        let wall = match self.correction.map(|correction| correction.ahead_ms.load(Ordering::Relaxed)) {
            None | Some(0) => (since_epoch.as_millis() as i64).saturating_add(self.offset_ms),
            Some(ahead_ms) => millis(mono).saturating_add(ahead_ms),
        };
        Now { mono, wall: Wall::from_millis(wall.max(0) as u64) }
    }
}

/// Turns a monotonic reading of [`Clock`] into the runtime's.
pub(crate) fn instant(mono: Mono) -> Instant {
    let far = std::time::Duration::from_secs(365 * 24 * 3600);
    origin() + mono.since(Mono::ZERO).min(far)
}

/// The time of the first call, which is the origin of monotonic readings.
#[expect(clippy::disallowed_methods, reason = "time enters the program here and nowhere else")]
fn origin() -> Instant {
    static ORIGIN: OnceLock<Instant> = OnceLock::new();
    *ORIGIN.get_or_init(Instant::now)
}

/// Microseconds of the machine's monotonic clock: comparable between processes on one machine, and nowhere else.
pub fn machine_micros() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}
