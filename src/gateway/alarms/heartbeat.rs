//! Heartbeat requests to an external monitor, which raises its own alarm when they stop.
//!
//! They are sent only while alarms are evaluated and reach somebody.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::alarms::web::WebClient;
use sensorctl_config::SendConfig;
use sensorctl_runtime::runner::NodeHandle;

/// Interval for polling the node, so that the handle of a stopped node is dropped soon.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the node stops. `report` gets the outcome of each request.
pub(super) async fn run(node: NodeHandle, send: SendConfig, every: Duration, report: impl Fn(Result<(), String>)) {
    let client = WebClient::default();
    let mut due = Instant::now();
    while let Ok(is_working) = node.inspect(|node, now| node.keeps_guarantees(now.wall)).await {
        if is_working && due <= Instant::now() {
            due = Instant::now() + every;
            report(client.get(&send).await.map_err(|refusal| refusal.why));
        }
        sleep(POLL_INTERVAL).await;
    }
}
