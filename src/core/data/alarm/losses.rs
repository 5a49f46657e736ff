//! The gateways whose readings have stopped, since they are lost or shut down. `node::losses` finds them.
//!
//! # Rule
//!
//! - **W17** A reading has *stopped* if its `ttl` is over, or if its gateway or region has been lost or shut down for
//!   45 s, and no other gateway reads its sensor. It then counts as expired. An alarm that lacks a value because of a
//!   loss fires no sooner than 90 s after it, or five minutes after a shutdown. Documents record the loss. The old
//!   readings of a gateway that has returned count after 45 s, and in a mean with an alarm only while it has no live
//!   sensor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::about::About;
use sensorctl_fusion::groups::{Stop, Stops};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// A gateway that is away for less than this may be restarting, so its readings still count.
pub const RESTART_MAX: Duration = Duration::from_secs(45);
/// No alarm fires for a missing value until its gateway has been lost for this long.
const ALARM_AFTER_LOSS: Duration = Duration::from_secs(90);
/// Like [`ALARM_AFTER_LOSS`], after a clean shutdown, which is mostly a reboot.
const ALARM_AFTER_SHUTDOWN: Duration = Duration::from_secs(300);

/// For evaluations that go by the `ttl` alone.
pub static NO_LOSSES: Losses = Losses { gateways: BTreeMap::new(), withheld: BTreeMap::new() };

/// The gateways whose readings have stopped.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Losses {
    pub(crate) gateways: BTreeMap<NodeId, Loss>,
    /// For each group with an alarm: the gateways that have returned during it.
    pub(crate) withheld: BTreeMap<About, BTreeSet<NodeId>>,
}

/// The loss of one gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// When the gateway's readings have stopped.
    pub stopped: Wall,
    pub state: LossState,
}

/// What has become of a gateway whose readings have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossState {
    /// The gateway has been dead or out of reach since this time.
    Lost(Wall),
    /// The gateway was shut down at this time.
    ShutDown(Wall),
    /// The gateway is not known to have run for [`RESTART_MAX`] again. Its old readings are still stopped.
    Returning,
    /// The gateway's old readings count again, except where they are withheld.
    Back,
}

impl Loss {
    /// The loss of a gateway that has been dead or out of reach since this time.
    pub fn lost(since: Wall) -> Self {
        Self { stopped: since + RESTART_MAX, state: LossState::Lost(since) }
    }

    /// The loss of a gateway that was shut down at this time.
    pub fn shut_down(since: Wall) -> Self {
        Self { stopped: since + RESTART_MAX, state: LossState::ShutDown(since) }
    }

    /// The earliest time at which an alarm fires for a value that is missing because of this loss.
    pub(crate) fn alarms_from(self) -> Wall {
        match self.state {
            LossState::Lost(since) => since + ALARM_AFTER_LOSS,
            LossState::ShutDown(since) => since + ALARM_AFTER_SHUTDOWN,
            LossState::Returning | LossState::Back => Wall::from_millis(u64::MAX),
        }
    }

    fn stop(self) -> Stop {
        Stop { at: self.stopped, is_back: matches!(self.state, LossState::Returning | LossState::Back) }
    }
}

impl Losses {
    /// Whether a loss of this gateway is recorded.
    pub fn contains(&self, node: &NodeId) -> bool {
        self.gateways.contains_key(node)
    }

    /// The loss that has stopped a gateway's reading of this `time`, as of `now`. Another gateway may read its sensor.
    pub fn of_reading(&self, node: &NodeId, time: Wall, now: Wall) -> Option<Loss> {
        self.gateways.get(node).copied().filter(|loss| loss.state != LossState::Back && loss.stop().applies(time, now))
    }

    /// The stopped gateways, as the argument of [`Groups::set_stops`](sensorctl_fusion::groups::Groups::set_stops).
    pub fn stops(&self) -> Stops {
        let stopped = self.gateways.iter().filter(|(_, loss)| loss.state != LossState::Back);
        stopped.map(|(node, loss)| (node.clone(), loss.stop())).collect()
    }

    /// The stops that hold only for a group with an alarm.
    pub(crate) fn withheld_from(&self, group: &About) -> Option<Stops> {
        let nodes = self.withheld.get(group)?.iter();
        Some(nodes.filter_map(|node| Some((node.clone(), self.gateways.get(node)?.stop()))).collect())
    }

    /// When a loss has stopped a gateway's reading of this `time`, also if the gateway is back.
    pub(crate) fn stop_of(&self, node: &NodeId, time: Wall, now: Wall) -> Option<Wall> {
        self.gateways.get(node).filter(|loss| loss.stop().applies(time, now)).map(|loss| loss.stopped)
    }
}

impl FromIterator<(NodeId, Loss)> for Losses {
    fn from_iter<T: IntoIterator<Item = (NodeId, Loss)>>(gateways: T) -> Self {
        Self { gateways: gateways.into_iter().collect(), withheld: BTreeMap::new() }
    }
}
