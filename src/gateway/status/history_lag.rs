//! What `status` says of a gateway whose history lacks blocks that others have.

use sensorctl_api::model::{HistoryCopy, NodeStatus};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_core::data::system::HistoryLag;

/// Maximum gateways named in the note.
const LISTED_MAX: usize = 8;

pub(crate) fn copy(lag: &HistoryLag) -> HistoryCopy {
    HistoryCopy { filling: lag.is_filling, blocks: lag.blocks, blocks_total: lag.blocks_total }
}

/// The reason for a gateway whose history is filling.
pub(super) fn reason(lag: Option<&HistoryLag>) -> Option<String> {
    let lag = lag.filter(|lag| lag.is_filling)?;
    let progress = format!("its new history is {}. Keep the disks of the other gateways until it has all", copy(lag));

    Some(if let Some(first) = lag.waits_for.first() {
        let names = first_few(&lag.waits_for, LISTED_MAX);
        format!(
            "{progress}. It waits for {names}, which must run and be reachable from it; if {first} is lost, run \
             `sensorctl remove {first}`"
        )
    } else if lag.waits_for_hub {
        format!(
            "{progress}. It waits for the copy at the hub, which must run and be reachable from it; a site that has \
             joined the cluster can do without that by `sensorctl regions copy REGION off`"
        )
    } else {
        progress
    })
}

/// The note on the gateways that are behind for another reason.
pub(crate) fn note(nodes: &[NodeStatus]) -> Option<Problem> {
    let mut behind = Vec::new();
    let mut gateways = Vec::new();
    for node in nodes {
        if let Some(copy) = node.own.history_copy.filter(|copy| !copy.filling) {
            behind.push(format!("{} has {copy}", node.id));
            gateways.push(node.id.clone());
        }
    }
    if behind.is_empty() {
        return None;
    }

    let text = format!("copies of the history are behind: {}", first_few(behind, LISTED_MAX));
    Some(Problem { gateways, ..Problem::new(Code::HistoryBehind, "", text) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::model::OwnStatus;

    #[test]
    fn filling_is_a_reason_and_another_lag_is_a_note() {
        let texts = |is_filling| {
            let lag = HistoryLag { is_filling, blocks: 999, blocks_total: 1000, ..HistoryLag::default() };
            let own = OwnStatus { history_copy: Some(copy(&lag)), ..OwnStatus::default() };
            (reason(Some(&lag)), note(&[NodeStatus { id: "gw-2".into(), own, ..NodeStatus::default() }]))
        };

        let (reason, note) = texts(true);
        assert!(reason.unwrap().contains("99% copied (999 of 1000 blocks)") && note.is_none());
        let (reason, note) = texts(false);
        assert!(note.unwrap().text.ends_with("gw-2 has 99% copied (999 of 1000 blocks)") && reason.is_none());
    }

    #[test]
    fn the_reason_names_what_the_filling_waits_for_and_the_way_out() {
        let waits_for = ["gw-3", "gw-4"].map(|name| name.parse().unwrap()).to_vec();
        let text = reason(Some(&HistoryLag { waits_for, ..HistoryLag::filling() })).unwrap();
        assert!(text.contains("waits for gw-3, gw-4") && text.contains("`sensorctl remove gw-3`"), "{text}");

        let text = reason(Some(&HistoryLag { waits_for_hub: true, ..HistoryLag::filling() })).unwrap();
        assert!(text.contains("the hub") && text.contains("`sensorctl regions copy"), "{text}");
    }
}
