//! Waiting for an exact moment.

use rustix::thread::{Timespec, nanosleep};

use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::task;

/// Blocks this thread until a moment of the machine's monotonic clock. Returns at once if the moment has passed.
///
/// The timers of the async runtime are exact to a millisecond only. That is too coarse here: latencies of some hundred
/// microseconds are measured from the moment at which a write was due.
pub(crate) fn wait_until(due_us: u64) {
    // A signal may end the sleep early.
    while let Some(left_us) = due_us.checked_sub(machine_micros()).filter(|left_us| *left_us > 0) {
        let left = Timespec { tv_sec: (left_us / 1_000_000) as _, tv_nsec: (left_us % 1_000_000 * 1000) as _ };
        let _ = nanosleep(&left);
    }
}

/// Asks the system to wake this thread without delay. By default Linux may wait 50 µs, to wake several threads at once.
pub(crate) fn minimize_timer_slack() {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(Some(std::num::NonZeroU64::MIN));
}

/// Runs `work` on its own thread, which may block.
///
/// # Panics
/// If `work` panics.
pub(crate) async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = task::spawn_blocking(move || {
        minimize_timer_slack();
        work()
    });
    thread.await.expect("the pacing thread does not panic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_never_ends_early() {
        let due = machine_micros() + 2_000;
        wait_until(due);
        assert!(machine_micros() >= due);
        let before = machine_micros();
        wait_until(0);
        assert!(machine_micros() >= before, "a moment in the past ends the wait at once");
    }
}
