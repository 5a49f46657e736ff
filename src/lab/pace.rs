//! Waiting for an exact moment.

use sensorctl_runtime::clock::machine_micros;

/// Blocks this thread until a moment of the machine's monotonic clock. Returns at once if the moment has passed.
///
/// The timers of the async runtime are exact to a millisecond only. That is too coarse here: latencies of some hundred
/// microseconds are measured from the moment at which a write was due.
pub fn wait_until(due_us: u64) {
    let due = libc::timespec { tv_sec: (due_us / 1_000_000) as _, tv_nsec: (due_us % 1_000_000 * 1000) as _ };
    while machine_micros() < due_us {
        sleep_until(&due);
    }
}

#[cfg(target_os = "linux")]
fn sleep_until(due: &libc::timespec) {
    // SAFETY: the pointer is valid, since the caller owns the timespec. The caller also handles an early return.
    unsafe {
        libc::clock_nanosleep(libc::CLOCK_MONOTONIC, libc::TIMER_ABSTIME, due, std::ptr::null_mut());
    }
}

#[cfg(not(target_os = "linux"))]
fn sleep_until(due: &libc::timespec) {
    let due_us = due.tv_sec as u64 * 1_000_000 + due.tv_nsec as u64 / 1000;
    std::thread::park_timeout(std::time::Duration::from_micros(due_us.saturating_sub(machine_micros())));
}

/// Asks the system to wake this thread without delay. By default Linux may wait 50 µs, to wake several threads at once.
pub fn be_punctual() {
    #[cfg(target_os = "linux")]
    // SAFETY: the call takes only numbers, and changes only this thread.
    unsafe {
        libc::prctl(libc::PR_SET_TIMERSLACK, 1, 0, 0, 0);
    }
}

/// Runs `work` on its own thread, which may block.
///
/// # Panics
/// If `work` panics.
pub async fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let paced = move || {
        be_punctual();
        work()
    };
    tokio::task::spawn_blocking(paced).await.expect("the pacing thread does not panic")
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
