//! Waits for a condition. The pause between attempts leaves the processor to the gateways: many attempts start a process.

#![allow(clippy::disallowed_methods, reason = "real processes are waited for in real time")]

use std::time::{Duration, Instant};

use crate::harness::TIMEOUT;

/// The pause doubles from the first to the longest, so that a condition that holds soon costs no time.
const PAUSE_FIRST: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Polls until `attempt` returns a value. After [`TIMEOUT`] the test fails, and prints `logs`.
pub(crate) fn until_some<T>(what: &str, logs: impl Fn() -> String, mut attempt: impl FnMut() -> Option<T>) -> T {
    let mut pause = PAUSE_FIRST;
    continuously_until(what, logs, || {
        let found = attempt();
        if found.is_none() {
            std::thread::sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
        found
    })
}

/// Like [`until_some`] without the pause, for an attempt that has to act all the time, and blocks or pauses by itself.
pub(crate) fn continuously_until<T>(
    what: &str,
    logs: impl Fn() -> String,
    mut attempt: impl FnMut() -> Option<T>,
) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(begun.elapsed() < TIMEOUT, "{what}: not within {} s\n{}", TIMEOUT.as_secs(), logs());
    }
}

/// Polls until a condition holds.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    until_some(what, String::new, || holds().then_some(()));
}
