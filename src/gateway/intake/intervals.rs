//! Tells the history which sensors report rarely. Readings that were stored without their interval, as by 0.1.1 and
//! older, use that of the latest reading.

use std::time::Duration;

use sensorctl_runtime::runner::NodeHandle;

/// Well below the default `ttl`, which applies to a new sensor's values until the next refresh.
const REFRESH: Duration = Duration::from_secs(60);

/// Follows the intervals in the latest readings of all gateways, until the node stops.
pub(super) async fn follow(node: &NodeHandle) {
    // At a start, readings are still arriving from the disk and from other gateways.
    let mut pause = Duration::from_secs(1);
    loop {
        let intervals = node.inspect(|node, _| {
            let with_interval = node.replica().iter().filter(|(_, entry)| entry.value.mentions("interval_s"));
            with_interval.filter_map(|(key, entry)| Some((key.to_key(), entry.value.reading()?.interval_s?))).collect()
        });
        let Ok(intervals) = intervals.await else { return };
        node.rules().set_intervals(intervals);
        tokio::time::sleep(pause).await;
        pause = REFRESH.min(2 * pause);
    }
}
