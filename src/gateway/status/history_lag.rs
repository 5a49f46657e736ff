//! What `status` says of a gateway whose history lacks blocks that others have.

use crate::api::model::{HistoryCopy, NodeStatus};
use crate::text::first_few;
use sensorctl_core::system::HistoryLag;

/// Maximum gateways named in the note.
const LISTED_MAX: usize = 8;

pub(crate) fn copy(HistoryLag { is_filling, blocks, blocks_total }: HistoryLag) -> HistoryCopy {
    HistoryCopy { filling: is_filling, blocks, blocks_total }
}

/// The reason for a gateway whose history is filling.
pub(super) fn reason(lag: Option<HistoryLag>) -> Option<String> {
    let copy = copy(lag?);
    copy.filling.then(|| format!("its new history is {copy}. Keep the disks of the other gateways until it has all"))
}

/// The note on the gateways that are behind for another reason.
pub(crate) fn note(nodes: &[NodeStatus]) -> Option<String> {
    let mut behind = Vec::new();
    for node in nodes {
        if let Some(copy) = node.own.history_copy.filter(|copy| !copy.filling) {
            behind.push(format!("{} has {copy}", node.id));
        }
    }
    (!behind.is_empty()).then(|| format!("copies of the history are behind: {}", first_few(behind, LISTED_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::model::OwnStatus;

    #[test]
    fn filling_is_a_reason_and_another_lag_is_a_note() {
        let texts = |is_filling| {
            let lag = HistoryLag { is_filling, blocks: 999, blocks_total: 1000 };
            let own = OwnStatus { history_copy: Some(copy(lag)), ..OwnStatus::default() };
            (reason(Some(lag)), note(&[NodeStatus { id: "gw-2".into(), own, ..NodeStatus::default() }]))
        };

        let (reason, note) = texts(true);
        assert!(reason.unwrap().contains("99% copied (999 of 1000 blocks)") && note.is_none());
        let (reason, note) = texts(false);
        assert!(note.unwrap().ends_with("gw-2 has 99% copied (999 of 1000 blocks)") && reason.is_none());
    }
}
