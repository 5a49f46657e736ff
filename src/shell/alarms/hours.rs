//! Tells the node which receivers are outside their hours, since it knows no time zones.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use crate::alarms::TIMEOUT;
use crate::config::hours::Hours;
use sensorctl_core::event::Command;
use sensorctl_runtime::runner::NodeHandle;

const INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the node stops.
pub(super) async fn follow(node: NodeHandle, limited: Vec<(String, Hours)>) {
    let mut told = BTreeSet::new();
    while let Ok(wall) = node.inspect(|_, now| now.wall).await {
        let now = Timestamp::from_millisecond(wall.as_millis() as i64).unwrap_or_default();
        let receivers: BTreeSet<String> =
            limited.iter().filter(|(_, hours)| !hours.contains(now)).map(|(name, _)| name.clone()).collect();
        if receivers != told && node.ask(Command::OffHours { receivers: receivers.clone() }, TIMEOUT).await.is_ok() {
            told = receivers;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
