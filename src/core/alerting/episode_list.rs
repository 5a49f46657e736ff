//! The value of `@missed`: the episodes that one gateway has found. `episode_log` writes it, and `intake` reads it (W12).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::alerting::downtime::UploadReport;
use crate::data::alarm::episode::Episode;
use crate::data::system;
use sensorctl_values::id::NodeId;

/// The episodes that one gateway publishes. Every field is optional: an entry that 0.1.1 has stored has no `starts`,
/// for example.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EpisodeList {
    /// The log, by id: `episodes` has the records of ended episodes, and `starts` those of episodes that have fired and
    /// were still open.
    pub episodes: Vec<(u64, Episode)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub starts: Vec<(u64, Episode)>,
    /// The highest id so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    /// Episodes that are not in the log yet. They count as ended after a restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<Episode>,
    /// The open episodes of the live series.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ongoing: Vec<Episode>,
    /// The open episodes of uploads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub late: Vec<Episode>,
    /// Whether some of `ongoing` did not fit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_cut: bool,
    #[serde(rename = "backlog", skip_serializing_if = "UploadReport::is_empty")]
    pub upload: UploadReport,
    /// The episodes of any gateway that this gateway has delivered without a leader.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub sent: BTreeSet<(u64, NodeId)>,
}

impl system::SystemChannel for EpisodeList {
    const NAME: &'static str = system::MISSED;
}

impl EpisodeList {
    /// The list without what changes at every reading.
    pub(super) fn outline(&self) -> Self {
        let mut outline = self.clone();
        let Self { open, ongoing, late, .. } = &mut outline;
        for episode in [open, ongoing, late].into_iter().flatten() {
            (episode.until, episode.valid, episode.lag_ms, episode.peak) = Default::default();
        }
        outline
    }

    /// Whether an open episode of `before` has ended, or has lost its value while it was pending. Unless that change is
    /// stored, the episode would continue and fire after a crash.
    pub(super) fn interrupts(&self, before: &Self) -> bool {
        before.ongoing.iter().any(|old| {
            let Some(new) = self.ongoing.iter().find(|new| new.since == old.since && new.is_like(old)) else {
                return true;
            };
            new.is_pending && old.valid.is_some_and(|valid| !new.is_valid_at(valid))
        })
    }
}
