//! The gateways whose readings have stopped, since they are or were lost or shut down. `node::losses` finds them, and
//! `alerting::stops` records them.
//!
//! # Rule
//!
//! - **W17** A gateway's readings *stop* once it has been lost for 90 s, or shut down for five minutes. They then count
//!   as expired, unless another gateway reads their sensor, and a rule without `for` fires at once. During the loss, each
//!   gateway goes by its own failure detector. The region's documents record when the loss began, and from then on only
//!   readings that were measured later count. After the return, no alarm begins for a stopped reading until its `ttl`
//!   is over.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use sensorctl_fusion::groups::{Stop, Stops};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// A gateway's readings stop once it has been dead or out of reach for this long.
pub const STOP_AFTER_LOSS: Duration = Duration::from_secs(90);
/// Like [`STOP_AFTER_LOSS`], after a clean shutdown, which is mostly a reboot.
const STOP_AFTER_SHUTDOWN: Duration = Duration::from_secs(300);

/// For evaluations that go by the `ttl` alone.
pub static NO_LOSSES: Losses = Losses(BTreeMap::new());

/// The gateways whose readings have stopped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Losses(BTreeMap<NodeId, Loss>);

/// The loss of one gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// When the gateway was lost or shut down.
    pub(crate) began: Wall,
    /// When its readings have stopped.
    pub stopped: Wall,
    pub(crate) state: LossState,
    /// Before this time, no alarm begins because of the loss.
    pub(crate) held_until: Wall,
}

/// What has become of a gateway whose readings have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LossState {
    /// It is dead or out of reach. None of its readings counts.
    Lost,
    /// It is shut down. None of its readings counts.
    ShutDown,
    /// Only a record says that it is lost, as after a start of this gateway. Its later readings count.
    Recorded,
    /// It has run again. Its later readings count.
    Returned,
}

/// What is remembered of a loss that has stopped a gateway's readings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRecord {
    /// When the loss began. The readings up to this time do not count.
    pub(crate) began: Wall,
    /// When they have stopped.
    pub(crate) stopped: Wall,
    /// Whether the gateway has run again since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_returned: bool,
}

/// The newest record of each gateway.
pub type StopRecords = BTreeMap<NodeId, StopRecord>;

/// A loss that a gateway has seen while it had no leader. It may only have been cut off itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnconfirmedStop {
    pub began: Wall,
    pub stopped: Wall,
    /// The lost gateway has restarted if it has started after this time.
    pub last_start: Wall,
}

/// The part of `@rules` that is about stopped readings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ListedStops {
    /// From a region's leader, or from each of its gateways while it has none: the records of its newest document.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: StopRecords,
    /// The losses that the gateway has seen without a leader, and that documents lack.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unconfirmed_stops: BTreeMap<NodeId, UnconfirmedStop>,
}

impl ListedStops {
    /// The JSON of a report that lists anything contains this text.
    pub(crate) const MARK: &str = "stops\":";
}

impl UnconfirmedStop {
    /// Whether the gateway has really been down, given its newest known `start`.
    pub(crate) fn is_confirmed_by(self, start: Option<Wall>) -> bool {
        start.is_some_and(|start| self.last_start < start)
    }

    pub(crate) fn to_record(self, has_returned: bool) -> StopRecord {
        StopRecord { began: self.began, stopped: self.stopped, has_returned }
    }
}

/// Adds a record, unless its gateway has one of the same loss or a later one.
pub(crate) fn keep_newest(records: &mut StopRecords, node: &NodeId, record: StopRecord) {
    if records.get(node).is_none_or(|known| known.began < record.began) {
        records.insert(node.clone(), record);
    }
}

impl Loss {
    /// The loss of a gateway that has been dead or out of reach since this time.
    pub fn lost(since: Wall) -> Self {
        let stopped = since + STOP_AFTER_LOSS;
        Self { began: since, stopped, state: LossState::Lost, held_until: stopped }
    }

    /// The loss of a gateway that was shut down at this time.
    pub fn shut_down(since: Wall) -> Self {
        let stopped = since + STOP_AFTER_SHUTDOWN;
        Self { began: since, stopped, state: LossState::ShutDown, held_until: stopped }
    }

    /// Whether this gateway's own failure detector has the other one for lost or shut down.
    fn is_detected(self) -> bool {
        matches!(self.state, LossState::Lost | LossState::ShutDown)
    }

    fn stop(self) -> Stop {
        if self.is_detected() { Stop::All(self.stopped) } else { Stop::UpTo(self.began) }
    }
}

impl From<StopRecord> for Loss {
    fn from(StopRecord { began, stopped, has_returned }: StopRecord) -> Self {
        if has_returned {
            Self { began, stopped, state: LossState::Returned, held_until: Wall::from_millis(u64::MAX) }
        } else {
            Self { began, stopped, state: LossState::Recorded, held_until: Wall::default() }
        }
    }
}

impl Losses {
    /// Whether a gateway is lost or shut down now, and none of its readings counts.
    #[cfg(test)]
    pub(crate) fn is_lost(&self, node: &NodeId) -> bool {
        self.0.get(node).is_some_and(|loss| loss.is_detected())
    }

    /// Whether a gateway's readings have stopped, and it is not known to have run since.
    pub fn lasts(&self, node: &NodeId) -> bool {
        self.0.get(node).is_some_and(|loss| loss.state != LossState::Returned)
    }

    /// The loss that has stopped a gateway's reading of this `time`. Another gateway may read its sensor.
    pub fn of_reading(&self, node: &NodeId, time: Wall) -> Option<Loss> {
        self.0.get(node).copied().filter(|loss| loss.stop().applies(time))
    }

    /// Whether the same gateways are in the same states, and hold back alarms alike after `now`. Their times are derived
    /// from a monotonic clock, and vary a little without any change.
    pub(super) fn is_like(&self, other: &Self, now: Wall) -> bool {
        let outline = |(node, loss): (&NodeId, &Loss)| (node.clone(), loss.state, loss.held_until.max(now));
        self.0.iter().map(outline).eq(other.0.iter().map(outline))
    }

    /// The stopped gateways, as the argument of [`Groups::set_stops`](sensorctl_fusion::groups::Groups::set_stops).
    pub fn stops(&self) -> Stops {
        self.0.iter().map(|(node, loss)| (node.clone(), loss.stop())).collect()
    }
}

/// Of several losses of a gateway, the last one counts.
impl FromIterator<(NodeId, Loss)> for Losses {
    fn from_iter<T: IntoIterator<Item = (NodeId, Loss)>>(gateways: T) -> Self {
        let mut losses = BTreeMap::new();
        losses.extend(gateways);
        Self(losses)
    }
}
