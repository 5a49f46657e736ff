//! Paces the start of a worker's gateways, and reports progress.
//!
//! Every gateway must learn of each new one. Many join at once, so that their announcements share messages. If all did,
//! CPU delays would make gateways suspect each other, which adds more work.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::bench::pool::nodes::Nodes;
use crate::bench::pool::orders::WorkerMessage;
use sensorctl_cli::error::CliError;

/// Bounds on the mean number of gateways that have started but are not yet known to the others. Within the bounds, the
/// limit is a quarter of all gateways.
const JOINING_MIN: usize = 10;
const JOINING_MAX: usize = 80;
/// Poll interval for the gateways' membership.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time between two reports of progress.
const REPORT: Duration = Duration::from_millis(500);
/// Joining has failed if it makes no progress for this long.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(60);

/// Holds back new gateways, and reports progress.
pub(super) struct Starting<'a> {
    sender: &'a mpsc::UnboundedSender<WorkerMessage>,
    /// What was reported last, and when.
    reported: (usize, Instant),
}

impl<'a> Starting<'a> {
    pub(super) fn new(sender: &'a mpsc::UnboundedSender<WorkerMessage>) -> Self {
        Self { sender, reported: (0, Instant::now()) }
    }

    /// Waits until the gateway with this number may start.
    pub(crate) async fn wait_for_turn(&mut self, own: &Nodes, index: usize) -> Result<(), CliError> {
        if index > JOINING_MIN {
            self.wait_until_known(own, index - (index / 4).clamp(JOINING_MIN, JOINING_MAX)).await?;
        }
        Ok(())
    }

    /// Waits until the worker's gateways know `members` gateways on average, so that a slow one does not block the
    /// rest.
    async fn wait_until_known(&mut self, own: &Nodes, members: usize) -> Result<(), CliError> {
        while let Some(known) = known(own) {
            if known > self.reported.0 && self.reported.1.elapsed() >= REPORT {
                self.reported = (known, Instant::now());
                let _ = self.sender.send(WorkerMessage::Joining { known });
            }
            if known >= members {
                break;
            }
            if self.reported.1.elapsed() > STALLED_AFTER {
                return Err(stalled(&format!("the gateways know only {known} of each other")));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// The error of a start that has been in this state for [`STALLED_AFTER`].
pub(super) fn stalled(state: &str) -> CliError {
    CliError::unreachable(format!(
        "joining has made no progress for {} s: {state}. This happens when a machine is too slow for so many gateways; \
         take fewer, or --transport sim",
        STALLED_AFTER.as_secs()
    ))
}

/// Mean number of members known to the worker's joined gateways. `None` if it has no gateway, or one has stopped
/// counting because a flood has begun.
fn known(own: &Nodes) -> Option<usize> {
    let mut joined = 0;
    let mut sum = 0;
    for arrivals in &own.received {
        let known = arrivals.lock().ok().filter(|arrivals| arrivals.flooded.keys == 0)?.flooded.members.len();
        if known > 1 {
            joined += 1;
            sum += known;
        }
    }
    (!own.received.is_empty()).then(|| sum / joined.max(1))
}
