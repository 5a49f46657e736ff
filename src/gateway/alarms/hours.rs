//! Time-of-day schedules: periodic test messages, and receivers' active hours, since the node knows no time zones.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use sensorctl_config::hours::Hours;
use sensorctl_core::interface::event::Command;
use sensorctl_runtime::runner::NodeHandle;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until the node stops.
pub(super) async fn follow(node: NodeHandle, limited: Vec<(String, Hours)>) {
    let mut sent = None;
    while let Some(now) = wall_time(&node).await {
        let receivers: BTreeSet<String> =
            limited.iter().filter(|(_, hours)| !hours.contains(now)).map(|(name, _)| name.clone()).collect();
        if sent.as_ref() != Some(&receivers)
            && node.ask(Command::OffHours { receivers: receivers.clone() }, TIMEOUT).await.is_ok()
        {
            sent = Some(receivers);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Waits until these hours begin the next time. Returns false if the node stops first.
pub(super) async fn next_start(node: &NodeHandle, hours: &Hours) -> bool {
    let mut was_outside = false;
    while let Some(now) = wall_time(node).await {
        if was_outside && hours.contains(now) {
            return true;
        }
        was_outside = !hours.contains(now);
        tokio::time::sleep(INTERVAL).await;
    }
    false
}

async fn wall_time(node: &NodeHandle) -> Option<Timestamp> {
    let wall = node.inspect(|_, now| now.wall).await.ok()?;
    Some(Timestamp::from_millisecond(wall.as_millis() as i64).unwrap_or_default())
}
