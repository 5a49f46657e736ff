//! Asks the operating system whether the wall clock is synchronized.
//!
//! A clock that starts behind the gateway's last time is right if it was ahead before. Nothing then sets it, so only
//! this ends the estimate of a gateway without neighbours.

use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::time::{CLOCKS_SET, Wall};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Two readings of the same clock differ by less than this.
const SAME_WITHIN_MS: u64 = 2000;

/// Runs until the node's time is no estimate any more.
pub(crate) async fn watch(node: NodeHandle) {
    let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
    while node.clock().is_estimate() {
        poll_timer.tick().await;
        let synchronized = synchronized_time().await;
        // The gateway may be made to see another clock than the system's.
        let own = node.clock().uncorrected().now().wall;
        if synchronized.is_some_and(|time| time.millis_after(own).unsigned_abs() < SAME_WITHIN_MS) && own >= CLOCKS_SET
        {
            return node.on_clock_synchronized().await;
        }
    }
}

/// The system's time, if it is synchronized.
async fn synchronized_time() -> Option<Wall> {
    // The usual system call filter of a systemd service kills a process that calls `adjtimex`, even to read.
    if std::env::var_os("INVOCATION_ID").is_none() {
        return kernel_time();
    }
    let mut command = Command::new("timedatectl");
    command.args(["show", "--property=NTPSynchronized", "--value"]).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(POLL_INTERVAL, command.output()).await.ok()?.ok()?;
    (output.stdout.trim_ascii() == b"yes").then(|| Clock::default().now().wall)
}

#[cfg(target_os = "linux")]
fn kernel_time() -> Option<Wall> {
    // SAFETY: `timex` has only integers, for which zero is valid.
    let mut timex: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid for the call. With `modes` at zero, the call changes nothing.
    let state = unsafe { libc::adjtimex(&raw mut timex) };
    if state == -1 || state == libc::TIME_ERROR {
        return None;
    }

    // Not `timex.time`: on 32-bit ARM its seconds end in 2038. This call has 64 bits there, and bypasses the C library too.
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    Some(Wall::from_millis(u64::try_from(time.tv_sec).ok()? * 1000))
}

#[cfg(not(target_os = "linux"))]
fn kernel_time() -> Option<Wall> {
    None
}
