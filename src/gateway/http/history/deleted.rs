//! How an answer names the readings that full histories have deleted without leaving summaries.
//!
//! A gateway that has deleted them still has all the rest, so its answer counts. They are missing only if every gateway
//! that holds them has deleted some.

use std::ops::Range;

use sensorctl_api::gap::Gap;
use sensorctl_api::model::HistoryPage;
use sensorctl_api::{Time, rfc3339};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// The name under which an answer lists a gateway's deleted readings, and their earliest time.
pub(super) fn describe(node: &NodeId, period: &Range<Wall>) -> (String, Wall) {
    (Gap::Deleted { node: node.as_str(), until: &rfc3339(period.end) }.to_string(), period.start)
}

/// Removes the entry that [`describe`] has made from the answer about one gateway, and returns it.
pub(super) fn take(page: &mut HistoryPage) -> Option<(String, Wall)> {
    let at = page.silent.iter().position(|name| matches!(Gap::parse(name), Gap::Deleted { .. }))?;
    let name = page.silent.remove(at);
    let since = page.missing_since.get(&name).and_then(Time::wall).unwrap_or_default();
    Some((name, since))
}
