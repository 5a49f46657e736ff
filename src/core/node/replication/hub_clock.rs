//! The hub's clock as a site knows it, and when it is sent on (T10).

use std::time::Duration;

use crate::node::replication::wall_offset::{STEP_MS, wall_offset};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecMap;

/// The time is sent again this often, since clocks drift.
const SEND_INTERVAL: Duration = Duration::from_secs(600);

/// The hub's clock as this node knows it. All numbers are milliseconds by which a wall clock is ahead of our monotonic
/// clock.
#[derive(Debug, Default)]
pub(crate) struct HubClock {
    /// What each neighbour has sent last.
    samples: VecMap<NodeId, Sample>,
    /// The sample in use. It outlasts its link, so that stamps do not jump back while the uplink is down.
    chosen: Option<Sample>,
    /// The clock that this node has sent last, and when.
    sent: Option<(i64, Mono)>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    hub: i64,
    /// Our own wall clock at that time.
    own: i64,
    /// False if another gateway of the site has passed it on.
    is_of_hub: bool,
}

impl HubClock {
    /// Milliseconds by which the hub's clock is ahead of ours. `own` is the offset of our wall clock from our monotonic
    /// clock.
    pub(super) fn offset(&self, own: i64) -> Option<i64> {
        let chosen = self.chosen?;
        // The machine may have slept, and then the monotonic clock has stood still.
        if self.samples.is_empty() && chosen.own.abs_diff(own) > STEP_MS {
            return None;
        }
        Some(chosen.hub.saturating_sub(own))
    }

    pub(super) fn on_time(&mut self, now: Now, from: NodeId, time: Wall, is_of_hub: bool) {
        let own = wall_offset(now);
        let sample = Sample { hub: time.millis_after(now.wall).saturating_add(own), own, is_of_hub };
        self.samples.insert(from, sample);
        // If two hub gateways disagree, use the one nearer to our clock.
        let of_hub = self.samples.values().filter(|sample| sample.is_of_hub);
        let nearest = of_hub.min_by_key(|sample| sample.hub.abs_diff(own)).copied();
        self.chosen = nearest.or(Some(sample));
    }

    pub(super) fn on_peer_down(&mut self, node: &NodeId) {
        self.samples.remove(node);
    }

    /// True if this node has the time from the hub itself.
    pub(crate) fn is_linked(&self) -> bool {
        self.samples.values().any(|sample| sample.is_of_hub)
    }

    /// True if this node has ever got the hub's time.
    pub(crate) fn is_known(&self) -> bool {
        self.chosen.is_some()
    }

    /// True if the trusted time is due to be sent. Records it as sent.
    pub(crate) fn take_due(&mut self, now: Now) -> bool {
        let is_due = self
            .sent
            .is_none_or(|(sent, at)| sent.abs_diff(wall_offset(now)) > STEP_MS || at + SEND_INTERVAL <= now.mono);
        if is_due {
            self.sent = Some((wall_offset(now), now.mono));
        }
        is_due
    }
}
