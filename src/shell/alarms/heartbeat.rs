//! Requests to an outside watcher, which raises an alarm of its own when they stop.
//!
//! They are sent only while alarms work: the region has a leader and a recent checkpoint, and no firing alarm of any region
//! waits in vain for a receiver.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::alarms::web::WebClient;
use crate::config::SendConfig;
use sensorctl_core::node::Node;
use sensorctl_core::time::Now;
use sensorctl_runtime::runner::NodeHandle;

/// Time between two looks at the node, so that a stopped one is let go of soon.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// A checkpoint may be this much later than its interval says.
const GRACE: Duration = Duration::from_secs(30);

/// Runs until the node stops. `report` gets the outcome of each request.
pub(super) async fn run(node: NodeHandle, send: SendConfig, every: Duration, report: impl Fn(Result<(), String>)) {
    let (client, mut due) = (WebClient::default(), Instant::now());
    while let Ok(is_working) = node.inspect(is_working).await {
        if is_working && due <= Instant::now() {
            due = Instant::now() + every;
            report(client.get(&send).await.map_err(|refusal| refusal.why));
        }
        sleep(LOOK_INTERVAL).await;
    }
}

fn is_working(node: &Node, now: Now) -> bool {
    let Some(group) = node.group() else { return false };
    let oldest = now.wall - (node.params().consensus.checkpoint_interval + GRACE);
    let is_recent = group.committed().is_some_and(|newest| newest.header().taken_at.time.wall() > oldest);
    // Observers hear of a leader by its checkpoints alone.
    is_recent && (group.leader().is_some() || !group.is_voter()) && !node.has_undelivered_alarm(now.wall)
}
