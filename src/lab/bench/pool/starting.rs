//! The pace at which a worker starts its gateways, and how far the start is.
//!
//! Each new gateway has to become known to all others. Many join at the same time, so that this news shares messages. If all
//! did, it would wait for the processor so long that gateways would suspect each other, which is more work still.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::bench::pool::nodes::Nodes;
use crate::bench::pool::orders::WorkerMessage;

/// Bounds of the gateways that have started and are not known to the others yet, on average. Between them it is a quarter of all.
const JOINING_MIN: usize = 10;
const JOINING_MAX: usize = 80;
/// Time between two looks at what the gateways know.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Time between two reports of progress.
const REPORT: Duration = Duration::from_millis(500);

/// Holds back new gateways, and reports progress.
pub struct Starting<'a> {
    sender: &'a mpsc::UnboundedSender<WorkerMessage>,
    /// What was reported last, and when.
    reported: (usize, Instant),
}

impl<'a> Starting<'a> {
    pub fn new(sender: &'a mpsc::UnboundedSender<WorkerMessage>) -> Self {
        Self { sender, reported: (0, Instant::now()) }
    }

    /// Waits until the gateway with this number may start.
    pub async fn wait_for_turn(&mut self, own: &Nodes, index: usize) {
        if index > JOINING_MIN {
            self.wait_until_known(own, index - (index / 4).clamp(JOINING_MIN, JOINING_MAX)).await;
        }
    }

    /// Waits until the gateways of the worker know `members` gateways on average. So one that is slow holds nobody up.
    async fn wait_until_known(&mut self, own: &Nodes, members: usize) {
        while let Some(known) = known(own) {
            if known > self.reported.0 && self.reported.1.elapsed() >= REPORT {
                self.reported = (known, Instant::now());
                let _ = self.sender.send(WorkerMessage::Joining { known });
            }
            if known >= members {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Mean number of gateways that those of a worker have heard of, among those that have joined. `None` if it has no gateway,
/// or one that has stopped counting since a flood has begun.
fn known(own: &Nodes) -> Option<usize> {
    let mut joined = 0;
    let mut sum = 0;
    for arrivals in &own.held {
        let known = arrivals.lock().ok().filter(|arrivals| arrivals.flooded.keys == 0)?.flooded.members.len();
        if known > 1 {
            joined += 1;
            sum += known;
        }
    }
    (!own.held.is_empty()).then(|| sum / joined.max(1))
}
