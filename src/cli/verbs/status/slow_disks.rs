//! The note on slow disks, which `status` and `doctor` show.

use std::cmp::Reverse;
use std::time::Duration;

use sensorctl_api::model::NodeStatus;
use sensorctl_api::text::{duration, first_few};

const NAMED_MAX: usize = 5;

/// Names the gateways whose disks are steadily slow, the slowest first.
pub(crate) fn note(nodes: &[NodeStatus]) -> Option<String> {
    let mut slow: Vec<(&str, u64)> =
        nodes.iter().filter_map(|node| Some((node.id.as_str(), node.own.slow_flush_ms?))).collect();
    if slow.is_empty() {
        return None;
    }
    slow.sort_by_key(|(_, flush_ms)| Reverse(*flush_ms));

    let times = slow.iter().map(|(id, flush_ms)| format!("{} on {id}", duration(Duration::from_millis(*flush_ms))));
    Some(format!(
        "slow disk: a flush takes {}. Confirmed writes and elections take longer; check or replace the disk or SD card",
        first_few(times, NAMED_MAX)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::model::OwnStatus;

    fn node(id: &str, slow_flush_ms: Option<u64>) -> NodeStatus {
        NodeStatus {
            id: id.to_owned(),
            own: OwnStatus { slow_flush_ms, ..OwnStatus::default() },
            ..NodeStatus::default()
        }
    }

    #[test]
    fn only_slow_disks_are_named_with_their_times() {
        assert_eq!(note(&[node("gw-1", None)]), None);

        let text = note(&[node("gw-1", Some(600)), node("gw-2", None), node("gw-3", Some(1_200))]).unwrap();
        assert!(text.starts_with("slow disk: a flush takes 1.2 s on gw-3, 600 ms on gw-1."), "{text}");
    }
}
